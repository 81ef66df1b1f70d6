//! One master's copy of the shipments.
//!
//! ```text
//! OWNER/cache/HASH                 every chunk of the owner
//! OWNER/SHIPMENT/HASH              a hard link to the chunk, so that the filesystem counts the references
//! OWNER/SHIPMENT/NAME.record
//! OWNER/SHIPMENT/team-TEAM.record  empty; the team is charged for the shipment
//! ```
//!
//! A disk that has a record also has all its chunks. A save that a later one supersedes is not listed, and the next sweep deletes it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use libprocess::Time;
use mesos_api::expiry::{Clocks, Countdowns, Expiry};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::writes::{Writes, sync};
use super::{Quota, Replicate};
use crate::chunks::Manifest;
use crate::protocol::{
    ArchiveKind, ArchiveName, DISCARDED, Data, Hash, LIMIT_BYTES_MAX, NAMES_MAX, OBJECT_BYTES_MAX, Operation,
    Reply, StoreError, hash, hex,
};
use crate::tree::if_present;

const CACHE: &str = "cache";
const RECORD_SUFFIX: &str = ".record";
const TEAM_PREFIX: &str = "team-";
const NAME_BYTES_MAX: usize = 80;
/// How long a shipment is kept after its last write or active job, and an unreferenced chunk after its upload.
const RETENTION: Duration = Duration::from_hours(7 * 24);
/// How long a chunk that no record lists may belong to an upload in progress. A longer upload is repeated.
const UPLOAD_SECS_MAX: i64 = 3600;
/// What each directory entry is charged in addition to its content, so that the quota bounds inodes too.
const ENTRY_BYTES: u64 = 4096;
/// The maximum number of summaries in a reply.
pub(crate) const SUMMARIES_MAX: usize = 256;

/// Returns the hash that stands for an owner on the disks.
pub(crate) fn owner_key(owner: &str) -> u128 {
    hash(owner.as_bytes())[..16].iter().fold(0, |key, byte| key << 8 | u128::from(*byte))
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ShipmentKey {
    pub(crate) owner: u128,
    pub(crate) id: u64,
}

impl ShipmentKey {
    fn of(directory: &Path) -> Option<ShipmentKey> {
        let mut numbers = directory.iter().rev().map_while(|it| u128::from_str_radix(it.to_str()?, 16).ok());
        Some(ShipmentKey { id: numbers.next()?.try_into().ok()?, owner: numbers.next()? })
    }
}

/// What the masters compare of a shipment.
#[derive(Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) key: ShipmentKey,
    /// The hash of the names of its records.
    pub(crate) digest: Hash,
    /// The start of its retention.
    pub(crate) modified: SystemTime,
}

impl From<io::Error> for StoreError {
    fn from(error: io::Error) -> StoreError {
        StoreError::Disk(error.to_string())
    }
}

/// Describes what the disk of a directory lacks, such as `3 MB free`, if it counts as full. May block.
pub type Shortage = fn(&Path) -> Option<String>;

pub(crate) struct Disk {
    /// If `None`, the first request creates `temporary`.
    root: Option<PathBuf>,
    temporary: Option<TempDir>,
    limit: u64,
    shortage: Shortage,
    /// `None` until it is measured.
    usage: Option<Usage>,
    /// Of the shipments that no job needs, by directory.
    countdowns: Countdowns<PathBuf>,
    writes: Writes,
}

/// In bytes.
#[derive(Default)]
struct Usage {
    total: u64,
    /// A chunk counts once for each team whose shipments have it.
    by_team: BTreeMap<u128, u64>,
}

/// The directories that a request concerns, and who is charged for it.
struct Paths {
    owner: PathBuf,
    shipment: PathBuf,
    quota: Option<Quota>,
}

impl Paths {
    fn new(root: &Path, owner: u128, shipment: u64) -> Paths {
        let owner = root.join(format!("{owner:032x}"));
        Paths { shipment: owner.join(format!("{shipment:016x}")), owner, quota: None }
    }

    fn cached(&self, hash: &Hash) -> PathBuf {
        self.owner.join(CACHE).join(hex(hash))
    }
}

impl Disk {
    pub(crate) fn new(root: Option<PathBuf>, limit: u64, shortage: Shortage) -> Disk {
        Disk {
            root,
            temporary: None,
            limit,
            shortage,
            usage: None,
            countdowns: Countdowns::default(),
            writes: Writes::default(),
        }
    }

    /// Returns a reply for each message. The writes are fsynced together, before this returns.
    pub(crate) fn perform_all(&mut self, messages: &[Replicate]) -> Vec<Reply> {
        let mut replies = vec![Reply::Missing; messages.len()];
        let is_record =
            |position: &usize| matches!(messages[*position].request.operation, Operation::PutRecord(..));
        let (records, others): (Vec<_>, Vec<_>) = (0..messages.len()).partition(is_record);
        // The chunks of a record are durable before it is.
        for group in [others, records] {
            for &position in &group {
                replies[position] = self.perform(&messages[position]).unwrap_or_else(Reply::Failed);
            }
            if let Err(error) = self.writes.finish() {
                for position in group {
                    if replies[position] == Reply::Stored {
                        replies[position] = Reply::Failed(StoreError::Disk(error.to_string()));
                    }
                }
            }
        }
        replies
    }

    fn perform(&mut self, message: &Replicate) -> Result<Reply, StoreError> {
        let paths = Paths {
            quota: message.quota,
            ..Paths::new(&self.root()?, message.owner, message.request.shipment)
        };
        let reply = self.apply(&paths, &message.request.operation)?;
        if let (Reply::Stored, Some(modified)) = (&reply, message.modified) {
            self.writes.commit();
            if_present(File::open(&paths.shipment).and_then(|it| it.set_modified(modified)))?;
        }
        Ok(reply)
    }

    fn apply(&mut self, paths: &Paths, operation: &Operation) -> Result<Reply, StoreError> {
        let found = |bytes: Option<Vec<u8>>| bytes.map_or(Reply::Missing, |bytes| Reply::Data(bytes.into()));
        match operation {
            Operation::LinkChunk(hash) => self.link(paths, hash),
            Operation::PutChunk(Data(bytes)) => {
                let hash = hash(bytes);
                self.put(paths, &paths.cached(&hash), bytes)?;
                self.add_link(paths, &hash)
            }
            Operation::GetChunk(expected) => {
                let bytes = read_chunk(&paths.shipment, expected)?;
                // Another master may have an intact copy, and the next upload must not link to this one.
                if bytes.as_ref().is_some_and(|bytes| hash(bytes) != *expected) {
                    if_present(fs::remove_file(paths.cached(expected)))?;
                    return Err(io::Error::other(format!("the chunk {} is corrupt", hex(expected))).into());
                }
                Ok(found(bytes))
            }
            Operation::PutRecord(name, Data(bytes)) => {
                let path = record_path(&paths.shipment, name)?;
                if name.starts_with(TEAM_PREFIX) && paths.quota.is_some() {
                    return Err(StoreError::Invalid);
                }
                let is_here = |chunk: &Hash| paths.shipment.join(hex(chunk)).exists();
                let limit = paths.quota.map_or(LIMIT_BYTES_MAX, |it| it.limit);
                let manifest = Manifest::read(bytes, limit, |list| read_chunk(&paths.shipment, list))?;
                if !manifest.is_some_and(|it| it.into_set().iter().all(is_here)) {
                    return Ok(Reply::Missing);
                }
                // Discarding has to work when the quota is exhausted.
                if name == DISCARDED {
                    if_present(File::create(path))?;
                } else {
                    self.put(paths, &path, bytes)?;
                }
                self.writes.sync_directory(&paths.shipment);
                Ok(Reply::Stored)
            }
            Operation::GetRecord(name) => {
                Ok(found(if_present(fs::read(record_path(&paths.shipment, name)?))?))
            }
            Operation::ListAfter(after) => {
                let names = records(&paths.shipment)?.0.into_iter().filter(|name| name > after);
                Ok(Reply::Names(names.take(NAMES_MAX).collect()))
            }
            Operation::Repair(_) | Operation::Limit => Err(StoreError::Invalid),
        }
    }

    /// Describes the first [`SUMMARIES_MAX`] shipments whose keys sort after `after`.
    pub(crate) fn summaries(&self, after: Option<ShipmentKey>) -> io::Result<Vec<Summary>> {
        let Some(root) = &self.root else { return Ok(Vec::new()) };
        let mut shipments = BTreeMap::new();
        for owner in entries(root)? {
            shipments.extend(
                entries(&owner)?.into_iter().filter_map(|path| Some((ShipmentKey::of(&path)?, path))),
            );
        }
        let summarize = |(key, path): (_, PathBuf)| {
            let digest = hash(records(&path)?.0.join(" ").as_bytes());
            Ok(Summary { key, digest, modified: path.metadata()?.modified()? })
        };
        shipments
            .into_iter()
            .filter(|(key, _)| Some(*key) > after)
            .take(SUMMARIES_MAX)
            .map(summarize)
            .collect()
    }

    /// Deletes the discarded and expired shipments, except for those in `active`, which has owners and IDs.
    pub(crate) fn sweep(&mut self, active: &[(String, u64)], now: Clocks) -> Result<(), StoreError> {
        let Some(root) = &self.root else { return Ok(()) };
        let active: BTreeSet<_> =
            active.iter().map(|(owner, id)| Paths::new(root, owner_key(owner), *id).shipment).collect();
        self.usage = None;
        let mut unused = Vec::new();
        for owner in entries(root)? {
            for shipment in entries(&owner)?.into_iter().filter(|it| !it.ends_with(CACHE)) {
                if !records(&shipment)?.1.is_empty() {
                    collect_garbage(&shipment, UPLOAD_SECS_MAX)?;
                }
                if active.contains(&shipment) {
                    File::open(shipment)?.set_modified(UNIX_EPOCH + (now.wall - Time::EPOCH))?;
                } else if record_path(&shipment, DISCARDED)?.exists() {
                    fs::remove_dir_all(shipment)?;
                } else {
                    let written =
                        shipment.metadata()?.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
                    unused.push((shipment, Expiry::after(Time::EPOCH + written, RETENTION)));
                }
            }
        }
        self.countdowns.expired(unused, now).into_iter().try_for_each(fs::remove_dir_all)?;
        // An unreferenced chunk only saves an upload, so its date suffices.
        let is_old = |it: &Metadata| {
            it.modified().is_ok_and(|at| at + RETENTION < UNIX_EPOCH + (now.wall - Time::EPOCH))
        };
        Ok(entries(root)?.iter().try_for_each(|owner| evict(owner, is_old))?)
    }

    fn root(&mut self) -> io::Result<PathBuf> {
        if let Some(root) = &self.root {
            return Ok(root.clone());
        }
        let temporary = self.temporary.insert(TempDir::with_prefix("mesos-shipping-")?);
        Ok(self.root.insert(temporary.path().to_owned()).clone())
    }

    fn link(&mut self, paths: &Paths, hash: &Hash) -> Result<Reply, StoreError> {
        if paths.cached(hash).exists() {
            self.reserve(paths, ENTRY_BYTES)?;
        }
        // The reservation may have evicted the chunk.
        if paths.cached(hash).exists() { self.add_link(paths, hash) } else { Ok(Reply::Missing) }
    }

    fn add_link(&mut self, paths: &Paths, hash: &Hash) -> Result<Reply, StoreError> {
        create_durably(&paths.shipment)?;
        self.writes.link(paths.cached(hash), paths.shipment.join(hex(hash)));
        self.writes.sync_directory(&paths.shipment);
        Ok(Reply::Stored)
    }

    /// Creates the file unless it exists. Charges for a link too.
    fn put(&mut self, paths: &Paths, path: &Path, bytes: &[u8]) -> Result<(), StoreError> {
        if bytes.len() > OBJECT_BYTES_MAX {
            return Err(StoreError::Invalid);
        }
        self.reserve(paths, bytes.len() as u64 + 2 * ENTRY_BYTES)?;
        if !path.exists() {
            let cache = paths.owner.join(CACHE);
            create_durably(&cache)?;
            create_durably(&paths.shipment)?;
            // After a crash, the temporary file is evicted like an unreferenced chunk.
            self.writes.create(path, bytes, &cache)?;
        }
        Ok(())
    }

    /// Charges the team. If there is no room, first deletes what nobody needs.
    fn reserve(&mut self, paths: &Paths, n_bytes: u64) -> Result<(), StoreError> {
        let root = self.root()?;
        if let Err(error) = self.charge(&root, paths.quota, n_bytes) {
            // The room is measured again, which must count the writes so far.
            self.writes.commit();
            collect_garbage(&paths.shipment, UPLOAD_SECS_MAX)?;
            if !matches!(error, StoreError::TeamFull { .. }) {
                entries(&root)?.iter().try_for_each(|owner| evict(owner, |_| true))?;
            }
            self.usage = None;
            if let Err(error) = self.charge(&root, paths.quota, n_bytes) {
                // This upload has failed, and must not keep the room from others.
                self.usage = None;
                return collect_garbage(&paths.shipment, 0).and(Err(error));
            }
        }
        if let Some(Quota { team, .. }) = paths.quota
            && let path = record_path(&paths.shipment, &format!("{TEAM_PREFIX}{team:032x}"))?
            && !path.exists()
        {
            if entries(&paths.shipment)?.iter().any(|it| team_of(it).is_some()) {
                return Err(StoreError::Invalid);
            }
            // The write that follows fsyncs the directory.
            create_durably(&paths.shipment)?;
            File::create(path)?;
        }
        Ok(())
    }

    fn charge(&mut self, root: &Path, quota: Option<Quota>, n_bytes: u64) -> Result<(), StoreError> {
        create_durably(root)?;
        if let Some(lack) = (self.shortage)(root) {
            return Err(io::Error::other(format!("its disk has {lack}")).into());
        }
        let usage = match &mut self.usage {
            Some(usage) => usage,
            none => none.insert(measure(root)?),
        };
        if usage.total + n_bytes > self.limit {
            return Err(StoreError::Full { limit: self.limit });
        }
        if let Some(Quota { team, limit }) = quota {
            let used = usage.by_team.entry(team).or_default();
            if *used + n_bytes > limit {
                return Err(StoreError::TeamFull { limit });
            }
            *used += n_bytes;
        }
        usage.total += n_bytes;
        Ok(())
    }
}

fn record_path(shipment: &Path, name: &str) -> Result<PathBuf, StoreError> {
    let is_valid =
        name.len() <= NAME_BYTES_MAX && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
    is_valid.then(|| shipment.join(format!("{name}{RECORD_SUFFIX}"))).ok_or(StoreError::Invalid)
}

fn record_name(path: &Path) -> Option<&str> {
    path.file_name()?.to_str()?.strip_suffix(RECORD_SUFFIX)
}

/// Returns the sorted names of the current records and of the superseded saves.
fn records(shipment: &Path) -> io::Result<(Vec<String>, Vec<String>)> {
    let mut names =
        Vec::from_iter(entries(shipment)?.iter().filter_map(|it| record_name(it).map(str::to_owned)));
    names.sort_unstable();
    let save = |name: &String| ArchiveName::parse(name).filter(|it| it.kind == ArchiveKind::Save);
    let latest = ArchiveName::latest_saves(names.iter().filter_map(save));
    Ok(names
        .into_iter()
        .partition(|name| save(name).is_none_or(|it| latest.get(&(it.index, it.node)) == Some(&it))))
}

fn read_chunk(shipment: &Path, hash: &Hash) -> io::Result<Option<Vec<u8>>> {
    if_present(fs::read(shipment.join(hex(hash))))
}

/// Returns the file names of the chunks that these records list.
fn chunks_of(shipment: &Path, records: &[String]) -> Result<BTreeSet<String>, StoreError> {
    let (mut chunks, mut lists) = (BTreeSet::new(), BTreeSet::new());
    for name in records {
        // Records can share a continuation, and reading it once bounds the work by what is stored.
        let once =
            |list: &Hash| if lists.insert(*list) { read_chunk(shipment, list) } else { Ok(Some(Vec::new())) };
        let manifest = Manifest::read(&fs::read(record_path(shipment, name)?)?, LIMIT_BYTES_MAX, once)?;
        chunks.extend(manifest.into_iter().flat_map(Manifest::into_set));
    }
    Ok(chunks.iter().map(|it| hex(it)).collect())
}

fn team_of(path: &Path) -> Option<u128> {
    u128::from_str_radix(record_name(path)?.strip_prefix(TEAM_PREFIX)?, 16).ok()
}

/// Deletes the superseded saves with the chunks that only they need, and the chunks that no record has listed for `age_secs`.
fn collect_garbage(shipment: &Path, age_secs: i64) -> Result<(), StoreError> {
    let (current, superseded) = records(shipment)?;
    let (needed, obsolete) = (chunks_of(shipment, &current)?, chunks_of(shipment, &superseded)?);
    superseded.iter().try_for_each(|it| Ok::<_, StoreError>(fs::remove_file(record_path(shipment, it)?)?))?;
    // link(2) sets the ctime of the chunk and of the directory, so the latter is the time of the latest write.
    let latest = if_present(shipment.metadata())?.map_or(0, |it| it.ctime());
    for chunk in entries(shipment)?.iter().filter(|it| record_name(it).is_none()) {
        let name = chunk.file_name().unwrap_or_default().to_string_lossy();
        let is_old = age_secs == 0 || chunk.metadata()?.ctime() + age_secs < latest;
        if !needed.contains(&*name) && (is_old || obsolete.contains(&*name)) {
            fs::remove_file(chunk)?;
        }
    }
    Ok(())
}

fn create_durably(directory: &Path) -> io::Result<()> {
    let Some(parent) = directory.parent().filter(|_| !directory.exists()) else { return Ok(()) };
    create_durably(parent)?;
    DirBuilder::new().mode(0o700).create(directory)?;
    sync(parent)
}

/// A missing directory has no entries.
fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    if_present(fs::read_dir(directory))?.into_iter().flatten().map(|entry| Ok(entry?.path())).collect()
}

fn evict(owner: &Path, is_due: impl Fn(&Metadata) -> bool) -> io::Result<()> {
    for path in entries(&owner.join(CACHE))? {
        let chunk = path.metadata()?;
        if chunk.nlink() == 1 && is_due(&chunk) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn measure(root: &Path) -> io::Result<Usage> {
    let (mut usage, mut counted) = (Usage::default(), BTreeSet::new());
    for owner in entries(root)? {
        for directory in entries(&owner)? {
            let files = entries(&directory)?;
            let teams = Vec::from_iter(files.iter().filter_map(|it| team_of(it)));
            for path in &files {
                let file = path.symlink_metadata()?;
                let mut size_for =
                    |team| ENTRY_BYTES + if counted.insert((team, file.ino())) { file.len() } else { 0 };
                usage.total += size_for(None);
                teams.iter().for_each(|it| *usage.by_team.entry(*it).or_default() += size_for(Some(*it)));
            }
        }
    }
    Ok(usage)
}
