//! Carries out the effects of the workload in order. Checkpoints are written before messages that depend on them are
//! sent.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::internal::{ExitedExecutorMessage, ReconnectExecutorMessage, StatusUpdate, StatusUpdateMessage};
use api::v1::ContainerId;
use libprocess::{Context, Future};

use super::full_disk::WriteFailed;
use super::{Agent, metrics, to_executor};
use crate::checkpoint::journal;
use crate::containers::{Containerizer, Report, ReportKind};
use crate::status_updates::TaskKey;
use crate::workload::{Effect, ExecutorEvent, Link, Tell, Timeout};

impl Agent {
    pub(super) fn perform(&mut self, effects: Vec<Effect>, ctx: &mut Context<Self>) {
        let mut write_failed: Option<WriteFailed> = None;
        for effect in effects {
            match effect {
                Effect::Write(write) => self.write(write),
                Effect::Record(record) => {
                    let write_failed = write_failed.get_or_insert_default().clone();
                    self.record(*record, write_failed);
                }
                Effect::Keep { paths } => journal::wait(self, move |agent, ctx| match &agent.helpers {
                    Some(helpers) => {
                        ctx.dispatch(&helpers.collector, move |gc, _| gc.unschedule(&paths)).flatten()
                    }
                    None => Future::ready(()),
                }),
                Effect::Resize { container_id, resources, limits } => {
                    journal::wait(self, move |agent, _| match &agent.helpers {
                        Some(helpers) => helpers.containerizer.update(&container_id, resources, limits),
                        None => Future::ready(()),
                    });
                }
                other => {
                    let write_failed = write_failed.clone();
                    journal::then(self, move |agent, ctx| {
                        if !write_failed.is_some_and(|failed| failed.load(Ordering::Relaxed)) {
                            agent.carry_out(other, ctx);
                        }
                    });
                }
            }
        }
        journal::run(self, ctx);
    }

    fn carry_out(&mut self, effect: Effect, ctx: &mut Context<Self>) {
        let Some(helpers) = &self.helpers else { return };
        match effect {
            // `perform` handles these.
            Effect::Write(_) | Effect::Record(_) | Effect::Keep { .. } | Effect::Resize { .. } => {}
            Effect::Launch(config) => {
                let report = ctx.defer(|agent, report: Report, ctx| agent.container_report(report, ctx));
                helpers.containerizer.launch(*config, report);
            }
            Effect::Recover(config) if config.id.parent.is_some() => self.recover_nested(*config, ctx),
            Effect::Recover(config) => {
                let report = ctx.defer(|agent, report: Report, ctx| agent.container_report(report, ctx));
                helpers.containerizer.recover(*config, report);
            }
            Effect::Reconnect { to } => {
                ctx.send(&to, ReconnectExecutorMessage { slave_id: self.workload.agent_id() });
            }
            Effect::Destroy { container_id } => helpers.containerizer.destroy(&container_id),
            Effect::Tell(tell) => self.tell(*tell, ctx),
            Effect::Store { update, file, then } => {
                if let Some(counter) = metrics::end_counter(&update) {
                    ctx.metrics().counter(counter).inc();
                }
                let stored = ctx
                    .dispatch(&helpers.updates, move |manager, ctx| manager.update(*update, file, ctx))
                    .flatten();
                ctx.then(stored, |agent, stored, ctx| match (stored, then) {
                    (Ok(Ok(())), Some(tell)) => agent.tell(*tell, ctx),
                    (Ok(Err(error)), _) => tracing::warn!(%error, "refusing a status update"),
                    _ => {}
                });
            }
            Effect::ExitedExecutor { framework_id, executor_id, status } => {
                let slave_id = self.workload.agent_id();
                if let Some(master) = self.registration.registered_with() {
                    ctx.send(master, ExitedExecutorMessage { slave_id, framework_id, executor_id, status });
                }
            }
            Effect::After { delay, container_id, timeout } => {
                let id = container_id.clone();
                let timer = ctx.delay(delay, move |agent, ctx| {
                    agent.turn(ctx, |workload| match timeout {
                        Timeout::Registration => workload.registration_timeout(&container_id),
                        Timeout::Shutdown => workload.shutdown_timeout(&container_id),
                    });
                });
                self.timers.entry(id).or_default().push(timer);
            }
            Effect::Collect { paths } => {
                helpers.collector.call(move |collector, ctx| collector.schedule(paths, ctx));
            }
            Effect::ForgetUpdates { framework_id } => {
                helpers.updates.call(move |manager, _| manager.forget(&framework_id));
            }
        }
    }

    /// Sends an event to an executor: as a libprocess message, or over its HTTP stream.
    pub(super) fn tell(&mut self, tell: Tell, ctx: &mut Context<Self>) {
        if matches!(tell.event, ExecutorEvent::Kill { .. } | ExecutorEvent::Shutdown)
            && let Ok(executor) = self.workload.caller(&tell.framework_id, &tell.executor_id)
            && let Some(helpers) = &self.helpers
        {
            helpers.containerizer.wake(&executor.container_id);
        }
        if let (ExecutorEvent::Registered { container_id, .. }, Some(helpers)) = (&tell.event, &self.helpers)
        {
            helpers.containerizer.has_started(container_id);
        }
        match tell.link {
            Link::Process(to) => {
                let agent_id = self.workload.agent_id();
                to_executor::send(&to, agent_id, tell.framework_id, tell.executor_id, tell.event, ctx);
            }
            Link::Stream { container_id } => {
                self.stream_event(&container_id, &to_executor::event_of(tell.event));
            }
        }
    }

    /// Writes an event to an executor's stream. If the stream is closed, later tasks wait until the executor subscribes
    /// again.
    pub(crate) fn stream_event(&mut self, container_id: &ContainerId, event: &api::v1::executor::Event) {
        if !self.streams.send(container_id, event) {
            self.workload.stream_closed(container_id);
        }
    }

    fn container_report(&mut self, report: Report, ctx: &mut Context<Self>) {
        let container_id = report.container_id;
        match report.kind {
            ReportKind::Forked { pid, networks } => self.workload.forked(&container_id, pid, networks),
            ReportKind::Ended(termination) => {
                ctx.metrics().counter("slave/executors_terminated").inc();
                self.streams.close(&container_id);
                self.forget_nested(&container_id);
                for timer in self.timers.remove(&container_id).into_iter().flatten() {
                    timer.cancel();
                }
                if termination.reason == Some(api::v1::task_status::Reason::ContainerLaunchFailed) {
                    ctx.metrics().counter("slave/container_launch_errors").inc();
                }
                if termination.status.is_none() {
                    // No process ran, perhaps because the disk is full.
                    self.check_disk(ctx);
                }
                self.turn(ctx, |workload| workload.terminated(&container_id, termination));
                self.end_if_shut_down(ctx);
            }
        }
    }

    /// Sends a stored update to the master. The status update manager repeats the call until the update is
    /// acknowledged.
    pub(super) fn forward(&mut self, mut update: StatusUpdate, ctx: &mut Context<Self>) {
        let latest = self.workload.latest_state(&update);
        if let Some(latest) = latest {
            update.latest_state = Some(latest as i32);
        }
        if let Some(master) = self.registration.registered_with() {
            let pid = Some(ctx.upid().to_string());
            ctx.send(master, StatusUpdateMessage { update, pid });
        }
    }

    pub(super) fn acknowledged(&mut self, key: TaskKey, uuid: Vec<u8>, ctx: &mut Context<Self>) {
        let Some(helpers) = &self.helpers else { return };
        let at = key.clone();
        let settled = ctx
            .dispatch(&helpers.updates, move |manager, ctx| manager.acknowledge(&at, &uuid, ctx))
            .flatten();
        ctx.then(settled, move |agent, settled, ctx| match settled {
            Ok(Ok(true)) => {
                agent.turn(ctx, |workload| workload.end_acknowledged(&key.framework_id, &key.task_id));
                agent.end_if_shut_down(ctx);
            }
            Ok(Err(error)) => tracing::info!(%error, "ignoring an acknowledgement"),
            Ok(Ok(false)) | Err(_) => {}
        });
    }

    /// Calls `f` when all status updates so far are on disk.
    pub(crate) fn after_updates(&mut self, f: impl FnOnce() + Send + 'static, ctx: &mut Context<Self>) {
        journal::then(self, |agent, _| {
            let Some(helpers) = &agent.helpers else { return };
            helpers.updates.call(|manager, ctx| {
                journal::then(manager, |_, _| f());
                journal::run(manager, ctx);
            });
        });
        journal::run(self, ctx);
    }

    pub(super) fn pause_updates(&mut self) {
        if let Some(helpers) = &self.helpers {
            helpers.updates.call(|manager, _| manager.pause());
        }
    }

    pub(super) fn resume_updates(&mut self) {
        if let Some(helpers) = &self.helpers {
            helpers.updates.call(|manager, ctx| manager.resume(ctx));
        }
    }

    pub(crate) fn containerizer(&self) -> Option<Arc<dyn Containerizer>> {
        self.helpers.as_ref().map(|helpers| helpers.containerizer.clone())
    }
}
