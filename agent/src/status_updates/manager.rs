//! The actor that drives [`Streams`]: checkpoints status updates, forwards them to the master and retries
//! them.
//!
//! **Invariant:** a task's checkpoint is never older than what the master or the executor has received. An
//! update is written before it is sent. If the disk is full, `task.info` is deleted instead, so that a
//! restarted agent ignores the task. If that also fails, nothing is sent until the disk recovers. `task.info`
//! is then rewritten with the task's current state; the updates that could not be written stay missing.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Deferred, Future, Process, Promise, Timer};
use mesos_api::error::with_causes;
use mesos_api::internal::StatusUpdate;
use mesos_api::v1::FrameworkId;
use mesos_checkpoint::journal::{Journal, Journaled};
use mesos_checkpoint::{CheckpointError, Disk, TASK_INFO, Write, journal};

use super::streams::{AcknowledgeError, Effect, Streams, TaskKey, UpdateError};
use crate::workload::RecoveredUpdates;

/// All status updates that await acknowledgement.
pub(crate) struct StatusUpdateManager {
    streams: Streams,
    journal: Journal<StatusUpdateManager>,
    /// Sends an update to the master.
    forward: Deferred<StatusUpdate>,
    /// Called with the error when a record cannot be written.
    on_write_error: Deferred<String>,
    /// The retry timer for each task's oldest update.
    timers: BTreeMap<TaskKey, Timer>,
}

impl StatusUpdateManager {
    /// Creates a manager without updates, paused until the agent is registered. It calls `forward` with each update to
    /// send, and `on_write_error` with the error when a record cannot be written.
    pub(crate) fn new(
        forward: Deferred<StatusUpdate>,
        on_write_error: Deferred<String>,
        disk: Arc<dyn Disk>,
    ) -> StatusUpdateManager {
        StatusUpdateManager {
            streams: Streams::default(),
            journal: Journal::new(disk),
            forward,
            on_write_error,
            timers: BTreeMap::new(),
        }
    }

    /// Adds updates recovered from checkpoints. They are sent once the agent is registered.
    pub(crate) fn recover(&mut self, recovered: Vec<RecoveredUpdates>) {
        self.streams.recover(recovered);
    }

    /// Enqueues an update. The future resolves once it is checkpointed.
    pub(crate) fn update(
        &mut self,
        update: StatusUpdate,
        file: Option<PathBuf>,
        ctx: &mut Context<Self>,
    ) -> Future<Result<(), UpdateError>> {
        let key =
            TaskKey { framework_id: update.framework_id.clone(), task_id: update.status.task_id.clone() };
        if let Err(error) = self.streams.update(update, file) {
            return Future::ready(Err(error));
        }
        let (promise, stored) = Promise::new();
        let on_disk = self.streams.is_on_disk(&key);
        self.perform(ctx);
        self.after_writes(on_disk, |_, _| promise.set(Ok(())), ctx);
        stored
    }

    /// Handles a framework's acknowledgement. Resolves to true if the update was terminal.
    pub(crate) fn acknowledge(
        &mut self,
        key: &TaskKey,
        uuid: &[u8],
        ctx: &mut Context<Self>,
    ) -> Future<Result<bool, AcknowledgeError>> {
        let on_disk = self.streams.is_on_disk(key);
        let was_last = match self.streams.acknowledge(key, uuid) {
            Ok(was_last) => was_last,
            Err(error) => return Future::ready(Err(error)),
        };
        if let Some(timer) = self.timers.remove(key) {
            timer.cancel();
        }
        let (promise, settled) = Promise::new();
        self.perform(ctx);
        self.after_writes(on_disk, move |_, _| promise.set(Ok(was_last)), ctx);
        settled
    }

    /// Stops forwarding while the agent is disconnected.
    pub(crate) fn pause(&mut self) {
        self.streams.pause();
    }

    /// Resumes forwarding, and resends the oldest update of every task.
    pub(crate) fn resume(&mut self, ctx: &mut Context<Self>) {
        self.streams.resume();
        self.perform(ctx);
    }

    /// Drops all updates of a removed framework.
    pub(crate) fn forget(&mut self, framework_id: &FrameworkId) {
        self.streams.forget(framework_id);
        self.timers.retain(|key, timer| {
            let keep = key.framework_id != *framework_id;
            if !keep {
                timer.cancel();
            }
            keep
        });
    }

    fn perform(&mut self, ctx: &mut Context<Self>) {
        for effect in self.streams.take_effects() {
            match effect {
                Effect::Append { file, record } => {
                    let description = file.with_file_name(TASK_INFO);
                    journal::write(self, Write::record(file, description, &*record));
                }
                Effect::Forward(update) => {
                    let key = TaskKey {
                        framework_id: update.framework_id.clone(),
                        task_id: update.status.task_id.clone(),
                    };
                    let on_disk = self.streams.is_on_disk(&key);
                    let forward = self.forward.clone();
                    self.after_writes(
                        on_disk,
                        move |_, _| {
                            forward.call(*update);
                        },
                        ctx,
                    );
                }
                Effect::Retry { key, uuid, after } => {
                    let on_disk = self.streams.is_on_disk(&key);
                    self.after_writes(
                        on_disk,
                        move |manager, ctx| manager.retry_after(after, key, uuid, ctx),
                        ctx,
                    );
                }
            }
        }
        journal::run(self, ctx);
    }

    /// Calls `f` after all earlier writes, or immediately if the task is not checkpointed.
    fn after_writes(
        &mut self,
        on_disk: bool,
        f: impl FnOnce(&mut Self, &mut Context<Self>) + Send + 'static,
        ctx: &mut Context<Self>,
    ) {
        if on_disk {
            journal::then(self, f);
            journal::run(self, ctx);
        } else {
            f(self, ctx);
        }
    }

    fn retry_after(&mut self, after: Duration, key: TaskKey, uuid: Vec<u8>, ctx: &mut Context<Self>) {
        let at = key.clone();
        let timer = ctx.delay(after, move |manager, ctx| {
            manager.streams.timeout(&key, &uuid);
            manager.perform(ctx);
        });
        if let Some(earlier) = self.timers.insert(at, timer) {
            earlier.cancel();
        }
    }
}

impl Journaled for StatusUpdateManager {
    fn journal(&mut self) -> &mut Journal<Self> {
        &mut self.journal
    }

    fn write_failed(&mut self, _write: &Write, error: &CheckpointError, _ctx: &mut Context<Self>) -> bool {
        self.on_write_error.call(with_causes(error));
        !matches!(error, CheckpointError::LeftOut { .. })
    }

    fn write_panicked(&mut self, ctx: &mut Context<Self>) {
        tracing::error!("panicked while checkpointing status updates; terminating the agent");
        ctx.terminate_self();
    }
}

impl Process for StatusUpdateManager {}
