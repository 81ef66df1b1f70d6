//! Unacknowledged status updates, in one queue per task. The head of each queue is retried until it is
//! acknowledged.
//!
//! Does no I/O and reads no clock. Each call records effects, which the actor collects with
//! [`Streams::take_effects`] and executes in order. An update is written before it is sent.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use libprocess::Backoff;
use mesos_api::internal::StatusUpdate;
use mesos_api::v1::task_status::Source;
use mesos_api::v1::{ContainerId, FrameworkId, TaskId, TaskStatus};
use prost::Message as _;

use crate::task_log::record::{Acknowledged, Record, Update};
use crate::task_state::{self, ACKNOWLEDGED_UUIDS_MAX};

/// The initial retry interval.
pub(super) const RETRY_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// The cap on the retry interval, which doubles with each retry.
pub(super) const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(600);
const RETRY_BACKOFF: Backoff = Backoff::new(RETRY_INTERVAL_MIN, RETRY_INTERVAL_MAX);
/// Maximum unacknowledged updates per task, so that a faulty executor cannot exhaust the agent's memory.
pub(super) const PENDING_MAX: usize = 10_000;
/// Maximum streams per framework. Beyond it, executor updates for further tasks are rejected. The limit is
/// needed because executors may report on tasks that the agent does not know.
pub(super) const STREAMS_MAX: usize = 100_000;
/// Maximum bytes of unacknowledged updates per framework. Beyond it, terminal updates are truncated and other
/// updates are rejected.
pub(super) const BYTES_MAX: usize = 64 << 20;
/// Bytes of `message` kept in a truncated terminal update.
const MESSAGE_BYTES_MAX: usize = 1 << 10;

/// Identifies a task. Task ids are unique only within a framework.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TaskKey {
    pub framework_id: FrameworkId,
    pub task_id: TaskId,
}

/// An action for the actor to execute after a call.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Effect {
    /// Append a record to the task log. Later effects wait until it is written.
    Append(Record),
    /// Send the update to the master.
    Forward(Box<StatusUpdate>),
    /// Call [`Streams::timeout`] when this much time has passed.
    Retry {
        key: TaskKey,
        /// The update that is not acknowledged yet.
        uuid: Vec<u8>,
        after: Duration,
    },
}

/// The reason an update is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UpdateError {
    /// Without a uuid it could not be acknowledged.
    #[error("the status update of task `{task}` has no uuid")]
    NoUuid { task: String },
    /// Too many tasks of the framework have unacknowledged updates.
    #[error(
        "cannot store the update of task `{task}`: {STREAMS_MAX} tasks of its framework have unacknowledged ones"
    )]
    TooManyTasks { task: String },
    /// The framework's unacknowledged updates exceed the byte limit.
    #[error(
        "cannot store the update of task `{task}`: its framework has {BYTES_MAX} bytes of unacknowledged ones"
    )]
    TooManyBytes { task: String },
    /// The task has too many unacknowledged updates.
    #[error("task `{task}` already has {PENDING_MAX} status updates that its framework has not acknowledged")]
    TooManyPending { task: String },
}

/// An acknowledgement that matches no update, because it is a duplicate or arrived late.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AcknowledgeError {
    /// The task has no unacknowledged update.
    #[error("task `{task}` of framework `{framework}` has no unacknowledged status updates")]
    UnknownTask { framework: String, task: String },
    /// The UUID does not match the oldest pending update.
    #[error("the update acknowledged for task `{task}` is not the one that was sent")]
    NotTheHead { task: String },
}

#[derive(Debug)]
struct Stream {
    /// The container of the task's executor; `None` for frameworks without checkpointing.
    checkpoint: Option<ContainerId>,
    /// The unacknowledged updates, oldest first. Only the first one is sent.
    pending: VecDeque<StatusUpdate>,
    acknowledged: VecDeque<Vec<u8>>,
    backoff: Backoff,
}

impl Default for Stream {
    fn default() -> Stream {
        Stream {
            checkpoint: None,
            pending: VecDeque::new(),
            acknowledged: VecDeque::new(),
            backoff: RETRY_BACKOFF,
        }
    }
}

impl Stream {
    fn contains(&self, uuid: &[u8]) -> bool {
        self.pending.iter().any(|update| update.uuid.as_deref() == Some(uuid))
            || self.acknowledged.iter().any(|known| known == uuid)
    }

    fn send_head(&mut self, key: &TaskKey, backoff: Backoff, effects: &mut Vec<Effect>) {
        let Some(head) = self.pending.front() else { return };
        self.backoff = backoff;
        effects.push(Effect::Forward(Box::new(head.clone())));
        effects.push(Effect::Retry {
            key: key.clone(),
            uuid: head.uuid.clone().unwrap_or_default(),
            after: backoff.delay(),
        });
    }
}

#[derive(Debug)]
pub(super) struct Streams {
    /// True while the agent has no master. Nothing is sent until [`Streams::resume`].
    paused: bool,
    streams: BTreeMap<TaskKey, Stream>,
    effects: Vec<Effect>,
    /// The size of each framework's streams, for the limits.
    amounts: BTreeMap<FrameworkId, FrameworkUsage>,
}

/// The size of all streams of one framework.
#[derive(Debug, Default)]
struct FrameworkUsage {
    /// The number of its tasks with a stream.
    n_streams: usize,
    /// The encoded size of its unacknowledged updates.
    bytes: usize,
}

impl Default for Streams {
    /// Paused, because a new agent is not registered yet.
    fn default() -> Streams {
        Streams { paused: true, streams: BTreeMap::new(), effects: Vec::new(), amounts: BTreeMap::new() }
    }
}

impl Streams {
    /// Adds an update, and sends it immediately if its task has no earlier unacknowledged update. Idempotent:
    /// a duplicate succeeds without effect, so the caller may acknowledge it again.
    pub(super) fn update(
        &mut self,
        mut update: StatusUpdate,
        checkpoint: Option<ContainerId>,
    ) -> Result<(), UpdateError> {
        let key =
            TaskKey { framework_id: update.framework_id.clone(), task_id: update.status.task_id.clone() };
        let task = || key.task_id.to_string();
        let uuid = match &update.uuid {
            Some(uuid) if !uuid.is_empty() => uuid.clone(),
            _ => return Err(UpdateError::NoUuid { task: task() }),
        };
        let known = self.streams.get(&key);
        if known.is_some_and(|stream| stream.contains(&uuid)) {
            return Ok(());
        }
        let of_executor = update.status.source == Some(Source::Executor as i32);
        let amount = self.amounts.entry(key.framework_id.clone()).or_default();
        if known.is_none() && of_executor && amount.n_streams >= STREAMS_MAX {
            return Err(UpdateError::TooManyTasks { task: task() });
        }
        // A task's first terminal update is exempt from the limits below.
        let ends = |update: &StatusUpdate| task_state::of(&update.status).is_terminal();
        let is_the_end = ends(&update) && !known.is_some_and(|stream| stream.pending.iter().any(ends));
        if !is_the_end && known.is_some_and(|stream| stream.pending.len() >= PENDING_MAX) {
            return Err(UpdateError::TooManyPending { task: task() });
        }
        if amount.bytes + update.encoded_len() > BYTES_MAX {
            if !is_the_end {
                if amount.n_streams == 0 {
                    self.amounts.remove(&key.framework_id);
                }
                return Err(UpdateError::TooManyBytes { task: task() });
            }
            tracing::warn!(
                task = task(),
                "the framework has too many unacknowledged updates; truncating a terminal update"
            );
            shorten(&mut update.status);
        }
        amount.n_streams += usize::from(known.is_none());
        amount.bytes += update.encoded_len();
        let stream = self.streams.entry(key.clone()).or_default();
        // An agent-generated update for a task with an unknown executor has no container, so keep the stream's.
        stream.checkpoint = stream.checkpoint.take().or(checkpoint);
        if let Some(container_id) = stream.checkpoint.clone() {
            let record = Update { container_id, update: update.clone() };
            self.effects.push(Effect::Append(Record::Update(record.into())));
        }
        stream.pending.push_back(update);
        if stream.pending.len() == 1 && !self.paused {
            stream.send_head(&key, RETRY_BACKOFF, &mut self.effects);
        }
        Ok(())
    }

    /// Adds updates recovered from checkpoints.
    pub(super) fn recover(&mut self, recovered: Vec<RecoveredUpdates>) {
        for recovered in recovered {
            let amount = self.amounts.entry(recovered.framework_id.clone()).or_default();
            amount.n_streams += 1;
            amount.bytes += recovered.pending.iter().map(StatusUpdate::encoded_len).sum::<usize>();
            let stream = Stream {
                checkpoint: Some(recovered.container_id),
                pending: recovered.pending.into(),
                acknowledged: recovered.acknowledged.into(),
                backoff: RETRY_BACKOFF,
            };
            self.streams
                .insert(TaskKey { framework_id: recovered.framework_id, task_id: recovered.task_id }, stream);
        }
    }

    /// Takes the effects of all calls so far, in order.
    pub(super) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Handles the acknowledgement of update `uuid` and sends the task's next update, if any. Returns true
    /// for the terminal update, which closes the stream.
    pub(super) fn acknowledge(&mut self, key: &TaskKey, uuid: &[u8]) -> Result<bool, AcknowledgeError> {
        let task = || key.task_id.to_string();
        let unknown =
            || AcknowledgeError::UnknownTask { framework: key.framework_id.to_string(), task: task() };
        let stream = self.streams.get_mut(key).ok_or_else(unknown)?;
        let head = match stream.pending.front() {
            Some(head) if head.uuid.as_deref() == Some(uuid) => head,
            Some(_) => return Err(AcknowledgeError::NotTheHead { task: task() }),
            None => return Err(unknown()),
        };
        let terminal = task_state::of(&head.status).is_terminal();
        if let Some(container_id) = stream.checkpoint.clone() {
            let record = Acknowledged { container_id, task_id: key.task_id.clone(), uuid: uuid.to_vec() };
            self.effects.push(Effect::Append(Record::Acknowledged(record)));
        }
        let amount = self.amounts.entry(key.framework_id.clone()).or_default();
        if terminal {
            // Drop the updates that came after the terminal one.
            let bytes: usize = stream.pending.iter().map(StatusUpdate::encoded_len).sum();
            self.streams.remove(key);
            amount.n_streams = amount.n_streams.saturating_sub(1);
            amount.bytes = amount.bytes.saturating_sub(bytes);
            if amount.n_streams == 0 {
                self.amounts.remove(&key.framework_id);
            }
            return Ok(true);
        }
        amount.bytes = amount.bytes.saturating_sub(head.encoded_len());
        stream.pending.pop_front();
        stream.acknowledged.push_back(uuid.to_vec());
        if stream.acknowledged.len() > ACKNOWLEDGED_UUIDS_MAX {
            stream.acknowledged.pop_front();
        }
        if !self.paused {
            stream.send_head(key, RETRY_BACKOFF, &mut self.effects);
        }
        Ok(false)
    }

    /// Handles a retry timeout. Resends the update unless it has been acknowledged or the streams are paused.
    pub(super) fn timeout(&mut self, key: &TaskKey, uuid: &[u8]) {
        if self.paused {
            return;
        }
        if let Some(stream) = self.streams.get_mut(key)
            && stream.pending.front().is_some_and(|head| head.uuid.as_deref() == Some(uuid))
        {
            stream.send_head(key, stream.backoff.after(1), &mut self.effects);
        }
    }

    /// Stops sending until [`Streams::resume`].
    pub(super) fn pause(&mut self) {
        self.paused = true;
    }

    /// Resends the oldest update of every task. Called on registration, which may be with a new master.
    pub(super) fn resume(&mut self) {
        self.paused = false;
        for (key, stream) in &mut self.streams {
            stream.send_head(key, RETRY_BACKOFF, &mut self.effects);
        }
    }

    /// Drops all updates of a removed framework.
    pub(super) fn forget(&mut self, framework_id: &FrameworkId) {
        self.streams.retain(|key, _| key.framework_id != *framework_id);
        self.amounts.remove(framework_id);
    }

    /// Whether the task's updates are written to disk before they are sent.
    pub(super) fn is_on_disk(&self, key: &TaskKey) -> bool {
        self.streams.get(key).is_some_and(|stream| stream.checkpoint.is_some())
    }

    /// Whether every update is acknowledged.
    #[cfg(test)]
    pub(super) fn is_settled(&self) -> bool {
        self.streams.values().all(|stream| stream.pending.is_empty())
    }
}

/// Truncates a terminal update's message and drops its optional fields.
fn shorten(status: &mut TaskStatus) {
    let mut message = status.message.take().unwrap_or_default();
    let end = (0..=MESSAGE_BYTES_MAX.min(message.len())).rev().find(|at| message.is_char_boundary(*at));
    message.truncate(end.unwrap_or_default());
    message += " (the rest of this update is left out: the framework has too many unacknowledged ones)";
    *status = TaskStatus {
        task_id: std::mem::take(&mut status.task_id),
        state: status.state,
        message: Some(message),
        source: status.source,
        reason: status.reason,
        agent_id: status.agent_id.take(),
        executor_id: status.executor_id.take(),
        timestamp: status.timestamp,
        uuid: status.uuid.take(),
        ..Default::default()
    };
}

/// The checkpointed status updates of one task.
#[derive(Debug)]
pub(crate) struct RecoveredUpdates {
    pub(crate) framework_id: FrameworkId,
    pub(crate) task_id: TaskId,
    /// The container of its executor.
    pub(crate) container_id: ContainerId,
    /// Unacknowledged updates, oldest first.
    pub(crate) pending: Vec<StatusUpdate>,
    pub(crate) acknowledged: Vec<Vec<u8>>,
}
