//! The actor that drives [`Streams`]: checkpoints status updates, forwards them to the master and retries
//! them.
//!
//! **Invariant:** a task's checkpoint is never older than what the master or the executor has received. While the task log
//! can be neither written nor deleted, the updates of checkpointed tasks wait.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::{Context, Deferred, Future, Process, Promise, Timer};
use mesos_api::error::with_causes;
use mesos_api::internal::StatusUpdate;
use mesos_api::v1::{ContainerId, FrameworkId};

use super::streams::{AcknowledgeError, Effect, RecoveredUpdates, Streams, TaskKey, UpdateError};
use crate::task_log::{RETRY_INTERVAL, Record, TaskLog, Unwritten};

type Then = Box<dyn FnOnce(&mut StatusUpdateManager, &mut Context<StatusUpdateManager>) + Send>;

/// Records that are written together, and what waits for them.
#[derive(Default)]
struct Batch {
    records: Vec<Record>,
    waiting: Waiting,
}

#[derive(Default)]
struct Waiting {
    /// Forwarded together, before the callbacks run.
    updates: Vec<StatusUpdate>,
    then: Vec<Then>,
}

/// All status updates that await acknowledgement.
pub(crate) struct StatusUpdateManager {
    streams: Streams,
    log: TaskLog,
    /// What is written next.
    batch: Batch,
    is_writing: bool,
    /// Sends updates to the master.
    forward: Deferred<Vec<StatusUpdate>>,
    /// Called with the error when a record cannot be written.
    on_write_error: Deferred<String>,
    /// The retry timer for each task's oldest update.
    timers: BTreeMap<TaskKey, Timer>,
}

impl StatusUpdateManager {
    /// Creates a manager without updates, paused until the agent is registered. It calls `forward` with the updates to
    /// send, and `on_write_error` with the error when a record cannot be written.
    pub(crate) fn new(
        forward: Deferred<Vec<StatusUpdate>>,
        on_write_error: Deferred<String>,
        log: TaskLog,
    ) -> StatusUpdateManager {
        StatusUpdateManager {
            streams: Streams::default(),
            log,
            batch: Batch::default(),
            is_writing: false,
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
        checkpoint: Option<ContainerId>,
        ctx: &mut Context<Self>,
    ) -> Future<Result<(), UpdateError>> {
        let key =
            TaskKey { framework_id: update.framework_id.clone(), task_id: update.status.task_id.clone() };
        if let Err(error) = self.streams.update(update, checkpoint) {
            return Future::ready(Err(error));
        }
        let (promise, stored) = Promise::new();
        let on_disk = self.streams.is_on_disk(&key);
        self.perform(ctx);
        self.after_writes(on_disk, |_, _| promise.set(Ok(())), ctx);
        self.flush(ctx);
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
        let (promise, result) = Promise::new();
        self.perform(ctx);
        self.after_writes(on_disk, move |_, _| promise.set(Ok(was_last)), ctx);
        self.flush(ctx);
        result
    }

    /// Calls `f` once all updates so far have been written.
    pub(crate) fn after_updates(&mut self, f: impl FnOnce() + Send + 'static, ctx: &mut Context<Self>) {
        self.batch.waiting.then.push(Box::new(|_, _| f()));
        self.flush(ctx);
    }

    /// Stops forwarding while the agent is disconnected.
    pub(crate) fn pause(&mut self) {
        self.streams.pause();
    }

    /// Resumes forwarding, and resends the oldest update of every task.
    pub(crate) fn resume(&mut self, ctx: &mut Context<Self>) {
        self.streams.resume();
        self.perform(ctx);
        self.flush(ctx);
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
        let mut due = Vec::new();
        for effect in self.streams.take_effects() {
            match effect {
                Effect::Append(record) => self.batch.records.push(record),
                Effect::Forward(update) => {
                    let key = TaskKey {
                        framework_id: update.framework_id.clone(),
                        task_id: update.status.task_id.clone(),
                    };
                    let on_disk = self.streams.is_on_disk(&key);
                    let updates = if on_disk { &mut self.batch.waiting.updates } else { &mut due };
                    updates.push(*update);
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
        self.resume_waiting(Waiting { updates: due, then: Vec::new() }, ctx);
    }

    fn resume_waiting(&mut self, Waiting { updates, then }: Waiting, ctx: &mut Context<Self>) {
        if !updates.is_empty() {
            self.forward.call(updates);
        }
        then.into_iter().for_each(|then| then(self, ctx));
    }

    /// Calls `f` after all earlier writes, or immediately if the task is not checkpointed.
    fn after_writes(
        &mut self,
        on_disk: bool,
        f: impl FnOnce(&mut Self, &mut Context<Self>) + Send + 'static,
        ctx: &mut Context<Self>,
    ) {
        if on_disk {
            self.batch.waiting.then.push(Box::new(f));
        } else {
            f(self, ctx);
        }
    }

    /// Starts writing the batch, unless an earlier one is being written.
    fn flush(&mut self, ctx: &mut Context<Self>) {
        if self.is_writing {
            return;
        }
        let batch = std::mem::take(&mut self.batch);
        if batch.records.is_empty() {
            self.resume_waiting(batch.waiting, ctx);
        } else {
            self.is_writing = true;
            let (Batch { records, waiting }, log) = (batch, self.log.clone());
            Self::wait_for(ctx.try_blocking(move || log.commit(records)), waiting, ctx);
        }
    }

    fn wait_for(written: Future<Result<(), Unwritten>>, waiting: Waiting, ctx: &mut Context<Self>) {
        ctx.then(written, |manager, written, ctx| match written {
            Ok(written) => {
                if let Err(Unwritten { error, is_stale }) = written {
                    manager.on_write_error.call(with_causes(&error));
                    if is_stale {
                        ctx.delay(RETRY_INTERVAL, |manager, ctx| {
                            let log = manager.log.clone();
                            Self::wait_for(ctx.try_blocking(move || log.catch_up()), waiting, ctx);
                        });
                        return;
                    }
                }
                manager.resume_waiting(waiting, ctx);
                manager.is_writing = false;
                manager.flush(ctx);
            }
            Err(error) => {
                tracing::error!(%error, "cannot checkpoint status updates; terminating the agent");
                ctx.terminate_self();
            }
        });
    }

    fn retry_after(&mut self, after: Duration, key: TaskKey, uuid: Vec<u8>, ctx: &mut Context<Self>) {
        let at = key.clone();
        let timer = ctx.delay(after, move |manager, ctx| {
            manager.streams.timeout(&key, &uuid);
            manager.perform(ctx);
            manager.flush(ctx);
        });
        if let Some(earlier) = self.timers.insert(at, timer) {
            earlier.cancel();
        }
    }
}

impl Process for StatusUpdateManager {}
