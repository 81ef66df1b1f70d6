//! The task log, `meta/tasks.log`: all that a restarted agent knows about executors, tasks, status updates and containers.
//!
//! # Rules
//!
//! 1. The [`State`] is the sum of the log's records. Compaction replaces the log with that state.
//! 2. A record is written before anyone is told what it says.
//! 3. The log has reserved disk space. A launch must leave that reserve intact, and other records may use it up. So on a full
//!    disk new tasks are refused, while the others can still end and free their sandboxes.
//! 4. The log is not fsynced, because no task survives a reboot. After one, its intact beginning is used.
//! 5. Any other damage is an error. If the agent continues nevertheless, it is as after a reboot: all containers are killed,
//!    and their tasks are gone. A task is never said not to have started on the word of a damaged log.

pub(crate) mod record;
mod state;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use mesos_api::v1::AgentId;
use mesos_checkpoint::{CheckpointError, Damage, Disk, Log};

pub(crate) use self::record::Record;
pub(crate) use self::state::State;

/// The delay before a failed write is retried.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The reserve, and what is added to it for each executor. An update and its acknowledgement take about 500 bytes.
const RESERVE_BYTES: u64 = 256 << 10;
const RESERVE_BYTES_PER_EXECUTOR: u64 = 4 << 10;
/// The log is compacted when it has doubled, and grown by this much.
const GROWTH_BYTES: u64 = 4 << 20;

/// A handle to the task log. Every method blocks.
#[derive(Clone)]
pub(crate) struct TaskLog(Arc<Mutex<Writer>>);

struct Writer {
    disk: Arc<dyn Disk>,
    log: Log,
    state: State,
    /// The length at which the log is compacted next.
    compact_at: u64,
    /// Whether the state has changes that the log lacks.
    is_behind: bool,
}

impl TaskLog {
    /// Replays the log, as far as it is intact, for the agent with this ID. Writes nothing.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        path: PathBuf,
        agent_id: Option<&AgentId>,
    ) -> Result<(TaskLog, Option<Damage>), CheckpointError> {
        let mut state = State::default();
        let replay = |bytes: &[u8]| Record::from_bytes(bytes).map(|record| state.apply(record)).is_some();
        let (log, damage) = Log::open(&*disk, path, replay)?;
        state.retain_agent(agent_id);
        let writer = Writer { disk, log, state, compact_at: GROWTH_BYTES, is_behind: false };
        Ok((TaskLog(Arc::new(Mutex::new(writer))), damage))
    }

    pub(crate) fn state(&self) -> State {
        self.lock().state.clone()
    }

    /// Writes all of the records or none, and leaves the reserve intact. Without records, this tests whether a launch would
    /// succeed, and creates or repairs the file.
    pub(crate) fn admit(&self, records: Vec<Record>) -> Result<(), CheckpointError> {
        let mut writer = self.lock();
        if records.is_empty() {
            writer.write(&[])?;
        }
        writer.reserve(records.iter().map(Record::encoded_len).sum())?;
        writer.commit(records)
    }

    /// Writes all of the records or none.
    pub(crate) fn commit(&self, records: Vec<Record>) -> Result<(), CheckpointError> {
        self.lock().commit(records)
    }

    /// Writes a record. After an error, it is part of the next write that succeeds.
    pub(crate) fn commit_eventually(&self, record: Record) -> Result<(), CheckpointError> {
        let mut writer = self.lock();
        writer.commit(vec![record.clone()]).inspect_err(|_| {
            writer.state.apply(record);
            writer.is_behind = true;
        })
    }

    fn lock(&self) -> MutexGuard<'_, Writer> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Writer {
    fn commit(&mut self, mut records: Vec<Record>) -> Result<(), CheckpointError> {
        records.retain(|record| self.state.is_changed_by(record));
        if records.is_empty() {
            return Ok(());
        }
        self.write(&records)?;
        records.into_iter().for_each(|record| self.state.apply(record));
        if self.log.length() >= self.compact_at {
            // On a full disk, the log keeps growing into its reserve.
            let _ = self.replace(&[]);
        }
        let _ = self.reserve(0);
        Ok(())
    }

    fn write(&mut self, records: &[Record]) -> Result<(), CheckpointError> {
        let records: Vec<_> = records.iter().map(Record::to_bytes).collect();
        if !self.is_behind && self.log.append(&*self.disk, &records).is_ok() {
            return Ok(());
        }
        self.replace(&records)
    }

    /// Replaces the log with the state, followed by `records`.
    fn replace(&mut self, records: &[Vec<u8>]) -> Result<(), CheckpointError> {
        let mut all = self.state.compact();
        all.extend_from_slice(records);
        let replaced = self.log.replace(&*self.disk, &all);
        self.compact_at = 2 * self.log.length() + GROWTH_BYTES;
        self.is_behind &= replaced.is_err();
        replaced
    }

    /// Reserves space for the updates of all executors, and for another `bytes`.
    fn reserve(&mut self, bytes: usize) -> Result<(), CheckpointError> {
        let reserve = RESERVE_BYTES + RESERVE_BYTES_PER_EXECUTOR * self.state.executors.len() as u64;
        self.log.reserve(&*self.disk, reserve + bytes as u64)
    }
}
