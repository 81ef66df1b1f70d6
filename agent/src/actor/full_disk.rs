//! Handles a full or failing disk. The agent keeps running: it rejects tasks that need a checkpoint, and
//! writes all other checkpoints once the disk recovers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use libprocess::Context;
use mesos_api::error::with_causes;
use mesos_checkpoint::journal::{Journal, Journaled};
use mesos_checkpoint::{CheckpointError, Write, journal};

use super::Agent;
use crate::task_log::{RETRY_INTERVAL, Record, TaskLog};
use crate::workload::Admission;

/// Set when a write fails, so that the remaining effects of the same event are skipped.
pub(super) type WriteFailed = Arc<AtomicBool>;

/// Disk health and the checkpoints that have not been written yet.
#[derive(Default)]
pub(crate) struct Checkpoints {
    /// The last disk error, or `None` while the disk is healthy.
    refusal: Option<String>,
    /// Writes to retry once the disk recovers, by path. A later write to a file replaces an earlier one.
    unwritten: BTreeMap<PathBuf, Write>,
    /// While `unwritten` is being flushed: the paths that were written again, whose entries are stale.
    replaced_meanwhile: Option<BTreeSet<PathBuf>>,
    /// Whether a timer for the next disk check is pending.
    retry_scheduled: bool,
}

impl Checkpoints {
    /// Returns the disk error while checkpoints cannot be written.
    pub(crate) fn refusal(&self) -> Option<&str> {
        self.refusal.as_deref()
    }
}

impl Agent {
    /// Writes a checkpoint. If that fails, it is retried later.
    pub(super) fn write(&mut self, write: Write) {
        self.checkpoints.unwritten.remove(write.path());
        if let Some(replaced_meanwhile) = &mut self.checkpoints.replaced_meanwhile {
            replaced_meanwhile.insert(write.path().to_owned());
        }
        journal::write(self, write);
    }

    /// Records a failed write and rechecks the disk periodically until it recovers.
    pub(super) fn disk_failed(&mut self, reason: String, ctx: &mut Context<Self>) {
        if self.checkpoints.refusal.is_none() {
            tracing::error!(reason, "cannot write checkpoints; tasks that need one are rejected");
        }
        self.checkpoints.refusal = Some(reason);
        if !std::mem::replace(&mut self.checkpoints.retry_scheduled, true) {
            ctx.delay(RETRY_INTERVAL, |agent, ctx| {
                agent.checkpoints.retry_scheduled = false;
                agent.check_disk(ctx);
            });
        }
    }

    /// Probes the disk and, if it accepts writes, flushes the unwritten checkpoints.
    pub(super) fn check_disk(&mut self, ctx: &mut Context<Self>) {
        journal::wait(self, |agent, ctx| {
            let mut unwritten = std::mem::take(&mut agent.checkpoints.unwritten);
            agent.checkpoints.replaced_meanwhile = Some(BTreeSet::new());
            let (disk, meta) = (agent.journal.disk(), agent.workload.settings.layout.meta());
            let log = agent.task_log.clone();
            let tried = ctx.try_blocking(move || {
                let mut refusal = disk.probe(&meta).and_then(|()| log.admit(Vec::new())).err();
                while refusal.is_none()
                    && let Some(write) = unwritten.first_entry()
                {
                    match disk.write(write.get()) {
                        Ok(()) => drop(write.remove()),
                        Err(error) => refusal = Some(error),
                    }
                }
                (refusal, unwritten)
            });
            ctx.map(tried.outcome(), move |agent, tried, ctx| {
                let replaced_meanwhile = agent.checkpoints.replaced_meanwhile.take().unwrap_or_default();
                if let Ok((refusal, mut unwritten)) = tried {
                    unwritten.retain(|path, _| !replaced_meanwhile.contains(path));
                    unwritten.append(&mut agent.checkpoints.unwritten);
                    agent.checkpoints.unwritten = unwritten;
                    match refusal {
                        Some(error) => agent.disk_failed(with_causes(&error), ctx),
                        None => agent.disk_recovered(),
                    }
                }
            })
        });
        journal::run(self, ctx);
    }

    fn disk_recovered(&mut self) {
        if let Some(helpers) = &self.helpers {
            helpers.identity.call(|identity, ctx| drop(identity.store(ctx)));
        }
        if self.checkpoints.refusal.take().is_some() {
            tracing::info!("checkpoints can be written again");
        }
    }

    /// Appends a record to the task log. If that fails, it is written once the disk recovers.
    pub(super) fn record(&mut self, record: Record) {
        self.write_task_log(|log| log.commit(vec![record]).map_err(|it| it.error), |_, _, _| {});
    }

    /// Writes the records that tasks need before they may run.
    pub(super) fn admit(&mut self, admission: Admission, write_failed: WriteFailed) {
        let Admission { records, container_id, tasks, starts } = admission;
        self.write_task_log(
            |log| log.admit(records),
            move |agent, reason, ctx| {
                write_failed.store(true, Ordering::Relaxed);
                agent.act(ctx, |workload| workload.not_recorded(&container_id, &tasks, starts, reason));
            },
        );
    }

    /// Later items of the journal wait for the write.
    pub(super) fn write_task_log(
        &mut self,
        write: impl FnOnce(&TaskLog) -> Result<(), CheckpointError> + Send + 'static,
        failed: impl FnOnce(&mut Self, &str, &mut Context<Self>) + Send + 'static,
    ) {
        journal::wait(self, move |agent, ctx| {
            let log = agent.task_log.clone();
            let done = ctx.try_blocking(move || write(&log));
            ctx.map(done.outcome(), move |agent, done, ctx| match done {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    let reason = with_causes(&error);
                    failed(agent, &reason, ctx);
                    agent.disk_failed(reason, ctx);
                }
                Err(_) => agent.write_panicked(ctx),
            })
        });
    }
}

impl Journaled for Agent {
    fn journal(&mut self) -> &mut Journal<Self> {
        &mut self.journal
    }

    fn write_failed(&mut self, write: Write, error: &CheckpointError, ctx: &mut Context<Self>) {
        self.checkpoints.unwritten.insert(write.path().to_owned(), write);
        self.disk_failed(with_causes(error), ctx);
    }

    fn write_panicked(&mut self, ctx: &mut Context<Self>) {
        self.fail("the agent panicked while it wrote a checkpoint".to_owned(), ctx);
    }
}
