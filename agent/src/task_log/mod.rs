//! The task log, `meta/tasks.log`: all that a restarted agent knows about executors, tasks, status updates and containers.
//!
//! # Rules
//!
//! 1. The [`State`] is the sum of the log's records. Compaction replaces the log with that state.
//! 2. The log is never older than what someone has been told. A record is written first, or else the log is deleted, and
//!    written anew once the disk recovers.
//! 3. The log has reserved disk space. A launch must leave that reserve intact, and other records may use it up. So on a full
//!    disk new tasks are refused, while the others can still end and free their sandboxes.
//! 4. Appends are not fsynced, because no task survives a reboot. After one, the log's intact beginning is used.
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

/// Records are only in memory.
#[derive(Debug)]
pub(crate) struct Unwritten {
    pub error: CheckpointError,
    /// Whether the outdated log could not even be deleted. Nobody may be told of the records then.
    pub is_stale: bool,
}

/// A handle to the task log. Every method blocks.
#[derive(Clone)]
pub(crate) struct TaskLog(Arc<Mutex<Writer>>);

struct Writer {
    disk: Arc<dyn Disk>,
    log: Log,
    state: State,
    /// The length at which the log is compacted next.
    compact_at: u64,
    /// Whether the log differs from the state.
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
        let writer = Writer { disk, log, state, compact_at: GROWTH_BYTES, is_behind: damage.is_some() };
        Ok((TaskLog(Arc::new(Mutex::new(writer))), damage))
    }

    pub(crate) fn state(&self) -> State {
        self.lock().state.clone()
    }

    /// Writes the records of a launch, and leaves the reserve intact. After an error, nothing has changed. Without records,
    /// this tests whether a launch would succeed.
    pub(crate) fn admit(&self, mut records: Vec<Record>) -> Result<(), CheckpointError> {
        let mut writer = self.lock();
        records.retain(|record| writer.state.is_changed_by(record));
        if writer.is_behind {
            writer.replace()?;
        }
        let n_bytes = records.iter().map(Record::encoded_len).sum();
        if writer.reserve(n_bytes).is_err() {
            // The file may have been deleted, or compaction may free enough space.
            writer.replace()?;
            writer.reserve(n_bytes)?;
        }
        writer.append(&records)?;
        writer.apply(records);
        Ok(())
    }

    /// Writes records that cannot be refused. After an error, they are part of the next write that succeeds.
    pub(crate) fn commit(&self, mut records: Vec<Record>) -> Result<(), Unwritten> {
        let mut writer = self.lock();
        records.retain(|record| writer.state.is_changed_by(record));
        if records.is_empty() {
            return Ok(());
        }
        writer.is_behind = writer.is_behind || writer.append(&records).is_err();
        writer.apply(records);
        writer.catch_up()
    }

    /// Retries what [`commit`](Self::commit) could not write.
    pub(crate) fn catch_up(&self) -> Result<(), Unwritten> {
        self.lock().catch_up()
    }

    fn lock(&self) -> MutexGuard<'_, Writer> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Writer {
    fn append(&mut self, records: &[Record]) -> Result<(), CheckpointError> {
        self.log.append(&*self.disk, &records.iter().map(Record::to_bytes).collect::<Vec<_>>())
    }

    fn apply(&mut self, records: Vec<Record>) {
        records.into_iter().for_each(|record| self.state.apply(record));
        // On a full disk, both fail, and the log grows into its reserve.
        if self.log.length() >= self.compact_at {
            let _ = self.replace();
        }
        let _ = self.reserve(0);
    }

    fn catch_up(&mut self) -> Result<(), Unwritten> {
        if !self.is_behind || self.replace().is_ok() {
            return Ok(());
        }
        // This also frees space for the new log.
        let is_stale = self.log.remove(&*self.disk).is_err();
        self.replace().map_err(|error| Unwritten { error, is_stale })
    }

    /// Replaces the log with the state.
    fn replace(&mut self) -> Result<(), CheckpointError> {
        let replaced = self.log.replace(&*self.disk, &self.state.compact());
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
