//! Who may start steps in a slot from outside, and which attempt a job token stands for.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_batch_api::protocol::{AttemptId, ClientKeys, PublicKey};
use mesos_batch_api::{Job, JobId, State};
use serde::{Deserialize, Serialize};

use super::slot::Stop;
use super::{LimitError, Queue};

/// The maximum number of keys of one slot.
pub(super) const CLIENTS_MAX: usize = 1024;
/// A key that no worker reports as connected is dropped after this many ticks.
const IDLE_TICKS_MAX: u32 = 60;

/// What a client has authenticated with. Its key ends with that.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Credential {
    /// An account, and the ID of its token in a managed cluster.
    Account(String, Option<String>),
    /// A job token.
    Job(AttemptId),
    /// Nothing that can be revoked.
    None,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Client {
    credential: Credential,
    #[serde(skip)]
    n_idle_ticks: u32,
}

/// The clients of one slot.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Clients {
    pub(super) version: u64,
    by_key: BTreeMap<PublicKey, Client>,
}

impl Clients {
    pub(super) fn admit(&mut self, key: PublicKey, credential: Credential) -> Result<(), LimitError> {
        if self.by_key.len() >= CLIENTS_MAX {
            return Err(LimitError::Clients(CLIENTS_MAX));
        }
        self.by_key.insert(key, Client { credential, n_idle_ticks: 0 });
        self.version += 1;
        Ok(())
    }

    pub(super) fn keep_alive(&mut self, connected: &[PublicKey]) {
        for key in connected {
            self.by_key.get_mut(key).into_iter().for_each(|client| client.n_idle_ticks = 0);
        }
    }

    pub(super) fn keys(&self) -> ClientKeys {
        ClientKeys { version: self.version, keys: self.by_key.keys().cloned().collect() }
    }
}

/// A running attempt on one node.
pub struct LiveAttempt<'a> {
    /// Its job.
    pub job: &'a Job,
    /// Its node.
    pub agent_id: &'a str,
    /// The worker's key. `None` until the worker has reported to this leader.
    pub key: Option<&'a PublicKey>,
}

impl Queue {
    /// Returns `None` unless the attempt is assigned to a live worker, and has no outcome there.
    pub fn live_attempt(&self, AttemptId { task_id, sequence }: &AttemptId) -> Option<LiveAttempt<'_>> {
        let (id, n) = self.live_worker(task_id, None)?;
        let slot = self.slots.get(&id).filter(|it| it.attempts.contains_key(sequence) && !it.is_condemned)?;
        let worker = slot.workers.get(n).filter(|it| !it.outcomes.contains_key(sequence))?;
        let key = worker.report.as_ref().and_then(|it| it.endpoint.as_ref()).map(|it| &it.key);
        Some(LiveAttempt { job: self.job(slot.job)?, agent_id: &worker.node.agent_id, key })
    }

    /// Drops the keys that are idle, or whose credential `is_valid` rejects. Call this about once per second.
    pub fn expire_clients(&mut self, is_valid: impl Fn(&Queue, &Job, &Credential) -> bool) {
        let mut expired = Vec::new();
        for (id, slot) in self.slots.iter().filter(|(_, slot)| !slot.clients.by_key.is_empty()) {
            let Some(job) = self.job(slot.job) else { continue };
            let has_ended =
                |it: &Client| it.n_idle_ticks >= IDLE_TICKS_MAX || !is_valid(self, job, &it.credential);
            expired.extend(
                slot.clients.by_key.iter().filter(|(_, it)| has_ended(it)).map(|(key, _)| (*id, key.clone())),
            );
        }
        for (id, key) in expired {
            let Some(slot) = self.slots.get_mut(&id) else { continue };
            slot.clients.by_key.remove(&key);
            slot.clients.version += 1;
            slot.notify();
            self.touch_slot(id);
        }
        // A silent worker says nothing about its connections.
        for slot in self.slots.values_mut().filter(|slot| slot.has_recent_reports()) {
            slot.clients.by_key.values_mut().for_each(|client| client.n_idle_ticks += 1);
        }
    }

    /// Cancels a job whose owner has lost the right to run it.
    pub fn revoke(&mut self, id: JobId, why: &str, now: Timestamp) {
        self.stop_attempts(id, Stop::Cancelled(None), now, |_, _| true);
        self.end_pending(id, &(0..=u32::MAX).into(), now, |row| {
            (row.state, row.message) = (State::Cancelled, why.to_owned())
        });
    }
}
