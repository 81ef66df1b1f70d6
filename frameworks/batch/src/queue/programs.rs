//! The programs of jobs, stored by content hash and decoded only for a launch.
//!
//! A program is split in two blobs: the command, which often differs between a user's jobs, and the rest with the
//! environment, which rarely does. If a few variables do differ, as `PWD` does, the rest has only those, and a third blob has the others:
//! the rest of an earlier job. Blobs are not shared between owners, so each counts against one owner's limit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use std::time::Duration;

use libprocess::Time;
use mesos_api::Timestamp;
use mesos_api::clock::ClockStep;
use mesos_api::expiry::Expiry;
use mesos_batch_api::{JobId, Program};
use mesos_host::{Entry, LoadError};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::store::{entry, take_numbered, take_prefixed};
use super::tasks::Counts;

const BLOB_KEY: &str = "queue/blob/";
const RETAINED_KEY: &str = "queue/retained/";
/// How many ended jobs of one owner can be retried, and how much memory they may hold.
const RETAINED_MAX: usize = 2000;
const RETAINED_BYTES_MAX: usize = 32 << 20;

/// How many environments of one owner later jobs can build on.
const BASES_MAX: usize = 4;
/// A job builds on an environment only if the difference is at most this fraction of its own.
const DIFFERENCE_MAX: f64 = 0.25;

type Environment = BTreeMap<String, String>;

/// The hashes of a program's blobs: the command, the rest, and optionally the rest whose environment it builds on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ProgramRef(Vec<String>);

/// A program that is ready to be stored.
pub(super) struct EncodedProgram {
    pub(super) reference: ProgramRef,
    texts: [String; 2],
    /// The size of the whole program.
    n_bytes: usize,
    /// Its environment, if the rest has all of it.
    base: Option<Environment>,
}

impl EncodedProgram {
    pub(super) fn n_bytes(&self) -> usize {
        self.n_bytes
    }
}

fn hash(owner: &str, text: &str) -> String {
    let hash = Sha256::new().chain_update(owner).chain_update([0]).chain_update(text).finalize();
    BASE64_URL_SAFE_NO_PAD.encode(&hash[..24])
}

/// Returns the variables that turn `base` into `env`, unless they are too many, or one would have to be removed.
fn difference(env: &Environment, base: &Environment) -> Option<Environment> {
    if base.keys().any(|name| !env.contains_key(name)) {
        return None;
    }
    let size = |(name, value): (&String, &String)| name.len() + value.len();
    let changed = || env.iter().filter(|(name, value)| base.get(*name) != Some(value));
    let is_small = (changed().map(size).sum::<usize>() as f64)
        < DIFFERENCE_MAX * env.iter().map(size).sum::<usize>() as f64;
    is_small.then(|| changed().map(|(name, value)| (name.clone(), value.clone())).collect())
}

/// What is needed, besides the history, to run an ended job again.
#[derive(Serialize, Deserialize)]
pub(super) struct Retained {
    pub(super) owner: String,
    pub(super) program: ProgramRef,
    pub(super) restarts: Counts,
    pub(super) expires_at: Timestamp,
    pub(super) lifetime_secs: u64,
    /// The ID of the job's shipment.
    pub(super) shipment: Option<u64>,
    /// Whether the owner has discarded that shipment, without which the job cannot start.
    #[serde(rename = "is_released")]
    pub(super) is_discarded: bool,
}

/// The blobs that some jobs refer to.
#[derive(Default)]
struct References {
    counts: BTreeMap<String, usize>,
    n_bytes: usize,
}

impl References {
    fn add(&mut self, program: &ProgramRef, blobs: &BTreeMap<String, String>) {
        for hash in &program.0 {
            *self.counts.entry(hash.clone()).or_insert_with(|| {
                self.n_bytes += blobs.get(hash).map_or(0, String::len);
                0
            }) += 1;
        }
    }

    fn remove(&mut self, program: &ProgramRef, blobs: &BTreeMap<String, String>) {
        for hash in &program.0 {
            if let Some(count @ 2..) = self.counts.get_mut(hash) {
                *count -= 1;
            } else if self.counts.remove(hash).is_some() {
                self.n_bytes -= blobs.get(hash).map_or(0, String::len);
            }
        }
    }
}

/// The programs of one owner.
#[derive(Default)]
struct Account {
    active: References,
    retained: References,
    expiries: BTreeSet<(Timestamp, JobId)>,
    /// The latest whole environments, with the hashes of their blobs. Not stored.
    bases: VecDeque<(String, Environment)>,
}

#[derive(Default)]
pub(super) struct Programs {
    /// JSON, by hash.
    blobs: BTreeMap<String, String>,
    accounts: BTreeMap<String, Account>,
    retained: BTreeMap<JobId, Retained>,
    dirty_blobs: BTreeSet<String>,
    dirty_retained: BTreeSet<JobId>,
}

impl Programs {
    /// The caller then [acquires](Self::acquire) the programs of the jobs that have not ended.
    pub(super) fn load(entries: &mut BTreeMap<String, String>) -> Result<Programs, LoadError> {
        let mut programs =
            Programs { blobs: take_prefixed(entries, BLOB_KEY).collect(), ..Programs::default() };
        for loaded in take_numbered(entries, RETAINED_KEY) {
            let (id, retained, _) = loaded?;
            programs.insert_retained(id, retained);
        }
        Ok(programs)
    }

    pub(super) fn take_dirty(&mut self) -> Vec<Entry> {
        let blobs = take(&mut self.dirty_blobs).into_iter();
        let retained = take(&mut self.dirty_retained).into_iter();
        (blobs.map(|hash| (format!("{BLOB_KEY}{hash}"), self.blobs.get(&hash).cloned())))
            .chain(retained.filter_map(|id| entry(format!("{RETAINED_KEY}{id}"), self.retained.get(&id))))
            .collect()
    }

    /// Returns the size of the programs of an owner's jobs that have not ended.
    pub(super) fn n_bytes(&self, owner: &str) -> usize {
        self.accounts.get(owner).map_or(0, |account| account.active.n_bytes)
    }

    /// Returns the number of an owner's blobs and retained programs, and their size in bytes.
    pub(super) fn stored(&self, owner: &str) -> (usize, usize) {
        self.accounts.get(owner).map_or((0, 0), |Account { active, retained, expiries, .. }| {
            (active.counts.len() + retained.counts.len() + expiries.len(), active.n_bytes + retained.n_bytes)
        })
    }

    pub(super) fn encode(&self, owner: &str, mut program: Program) -> serde_json::Result<EncodedProgram> {
        let varying = (take(&mut program.command), take(&mut program.label), take(&mut program.output));
        let (command, rest) = (serde_json::to_string(&varying)?, serde_json::to_string(&program)?);
        let (command_hash, rest_hash) = (hash(owner, &command), hash(owner, &rest));
        let n_bytes = command.len() + rest.len();
        if !self.blobs.contains_key(&rest_hash)
            && let Some((base_hash, env)) = self.find_base(owner, &program)
        {
            let difference = serde_json::to_string(&Program { env, ..program })?;
            let reference = ProgramRef(vec![command_hash, hash(owner, &difference), base_hash]);
            return Ok(EncodedProgram { reference, texts: [command, difference], n_bytes, base: None });
        }
        let reference = ProgramRef(vec![command_hash, rest_hash]);
        Ok(EncodedProgram { reference, texts: [command, rest], n_bytes, base: Some(program.env) })
    }

    /// Returns the hash of a stored environment that is similar to the program's, and how the program's differs from it.
    fn find_base(&self, owner: &str, program: &Program) -> Option<(String, Environment)> {
        for (hash, base) in &self.accounts.get(owner)?.bases {
            if self.blobs.contains_key(hash)
                && let Some(env) = difference(&program.env, base)
            {
                return Some((hash.clone(), env));
            }
        }
        None
    }

    /// The caller must [acquire](Self::acquire) the program.
    pub(super) fn insert(
        &mut self,
        owner: &str,
        EncodedProgram { reference, texts, base, .. }: EncodedProgram,
    ) {
        if let Some(env) = base {
            let (bases, rest) =
                (&mut self.accounts.entry(owner.to_owned()).or_default().bases, &reference.0[1]);
            bases.retain(|(hash, _)| hash != rest);
            bases.push_front((rest.clone(), env));
            bases.truncate(BASES_MAX);
        }
        for (hash, text) in reference.0.into_iter().zip(texts) {
            if self.blobs.insert(hash.clone(), text).is_none() {
                self.dirty_blobs.insert(hash);
            }
        }
    }

    /// Adds the reference of a job that has not ended.
    pub(super) fn acquire(&mut self, owner: &str, program: &ProgramRef) {
        self.accounts.entry(owner.to_owned()).or_default().active.add(program, &self.blobs);
    }

    pub(super) fn read(&self, ProgramRef(hashes): &ProgramRef) -> Option<Program> {
        let [command, rest, base @ ..] = &hashes[..] else { return None };
        let decode = |hash: &String| serde_json::from_str::<Program>(self.blobs.get(hash)?).ok();
        let mut program = decode(rest)?;
        if let Some(base) = base.first() {
            let mut env = decode(base)?.env;
            env.append(&mut program.env);
            program.env = env;
        }
        (program.command, program.label, program.output) =
            serde_json::from_str(self.blobs.get(command)?).ok()?;
        Some(program)
    }

    pub(super) fn retained(&self, id: JobId) -> Option<&ProgramRef> {
        self.retained.get(&id).map(|retained| &retained.program)
    }

    pub(super) fn is_discarded(&self, id: JobId) -> bool {
        self.retained.get(&id).is_some_and(|it| it.is_discarded)
    }

    /// Iterates over the ended jobs that have a shipment, and can be retried with it.
    pub(super) fn with_shipments(&self) -> impl Iterator<Item = JobId> {
        self.retained.iter().filter(|(_, it)| it.shipment.is_some() && !it.is_discarded).map(|(id, _)| *id)
    }

    /// Marks the owner's ended jobs that have this shipment.
    pub(super) fn discard(&mut self, owner: &str, shipment: u64) {
        for (_, id) in self.accounts.get(owner).into_iter().flat_map(|it| &it.expiries) {
            if let Some(retained) = self.retained.get_mut(id).filter(|it| it.shipment == Some(shipment)) {
                retained.is_discarded = true;
                self.dirty_retained.insert(*id);
            }
        }
    }

    /// Keeps the program of a job that has ended, in place of the job's reference.
    pub(super) fn retain(&mut self, id: JobId, retained: Retained, now: Timestamp) {
        let owner = retained.owner.clone();
        self.accounts.entry(owner.clone()).or_default().active.remove(&retained.program, &self.blobs);
        self.insert_retained(id, retained);
        self.dirty_retained.insert(id);
        self.evict(&owner, now);
    }

    /// Takes the program of an ended job. Its blobs stay, so that the caller can [acquire](Self::acquire) it.
    pub(super) fn take_retained(&mut self, id: JobId) -> Option<Retained> {
        let retained = self.retained.remove(&id)?;
        let account = self.accounts.get_mut(&retained.owner)?;
        account.retained.remove(&retained.program, &self.blobs);
        account.expiries.remove(&(retained.expires_at, id));
        self.dirty_retained.insert(id);
        Some(retained)
    }

    pub(super) fn expire(&mut self, now: Timestamp) {
        let owners: Vec<String> = self.accounts.keys().cloned().collect();
        owners.iter().for_each(|owner| self.evict(owner, now));
        self.accounts.retain(|_, account| !account.active.counts.is_empty() || !account.expiries.is_empty());
    }

    /// Starts the [countdowns](mesos_api::expiry) of the programs that an earlier leader has retained.
    pub(super) fn start(&mut self, now: Timestamp) {
        let time = |at: Timestamp| Time::EPOCH + Duration::from_millis(at.0);
        self.move_expiries(|it| {
            let expiry =
                Expiry { date: time(it.expires_at), lifetime: Duration::from_secs(it.lifetime_secs) };
            it.expires_at = Timestamp::of(time(now) + expiry.countdown(time(now)));
        });
    }

    pub(super) fn clock_stepped(&mut self, step: ClockStep) {
        self.move_expiries(|it| step.apply(&mut it.expires_at));
    }

    fn move_expiries(&mut self, change: impl Fn(&mut Retained)) {
        for (id, retained) in &mut self.retained {
            let Some(Account { expiries, .. }) = self.accounts.get_mut(&retained.owner) else { continue };
            expiries.remove(&(retained.expires_at, *id));
            change(retained);
            expiries.insert((retained.expires_at, *id));
        }
    }

    fn insert_retained(&mut self, id: JobId, retained: Retained) {
        let account = self.accounts.entry(retained.owner.clone()).or_default();
        account.retained.add(&retained.program, &self.blobs);
        account.expiries.insert((retained.expires_at, id));
        self.retained.insert(id, retained);
    }

    fn evict(&mut self, owner: &str, now: Timestamp) {
        while let Some(Account { retained, expiries, .. }) = self.accounts.get(owner)
            && let Some(&(expires_at, id)) = expiries.first()
            && (expires_at <= now || expiries.len() > RETAINED_MAX || retained.n_bytes > RETAINED_BYTES_MAX)
            && let Some(evicted) = self.take_retained(id)
        {
            let Account { active, retained, .. } = &self.accounts[owner];
            for hash in evicted.program.0 {
                if !active.counts.contains_key(&hash) && !retained.counts.contains_key(&hash) {
                    self.blobs.remove(&hash);
                    self.dirty_blobs.insert(hash);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_in_their_own_directories_store_their_environment_once() {
        let program = |n: u32| {
            let mut env: Environment = (0..100).map(|n| (format!("MODULE_{n}"), "x".repeat(100))).collect();
            env.insert("PWD".to_owned(), format!("/run/{n}"));
            Program { env, directory: format!("/run/{n}"), ..Program::default() }
        };
        let (mut programs, mut references) = (Programs::default(), Vec::new());
        for n in 0..100 {
            let encoded = programs.encode("alice", program(n)).unwrap();
            references.push(encoded.reference.clone());
            programs.insert("alice", encoded);
            programs.acquire("alice", &references[n as usize]);
        }
        assert!(programs.n_bytes("alice") < 20_000, "{}", programs.n_bytes("alice"));

        // The first job ends and expires, and another leader takes over.
        let (owner, restarts, first) = ("alice".to_owned(), Counts::default(), references[0].clone());
        let expired = Retained {
            owner,
            program: first,
            restarts,
            expires_at: Timestamp(0),
            lifetime_secs: 0,
            shipment: None,
            is_discarded: false,
        };
        programs.retain(1, expired, Timestamp(1));
        let mut stored =
            programs.take_dirty().into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
        assert_eq!(Programs::load(&mut stored).unwrap().read(&references[7]), Some(program(7)));
    }
}
