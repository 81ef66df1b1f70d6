//! Executes the workload's effects in order. Checkpoints are written before the messages that depend on them
//! are sent.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use libprocess::daemon::DaemonContext;
use libprocess::{Context, Future};
use mesos_api::internal::{ExitedExecutorMessage, ReconnectExecutorMessage};
use mesos_api::v1::task_status::Source;
use mesos_api::v1::{ContainerId, TaskState};
use mesos_checkpoint::journal;
use mesos_containerizer::{Containerizer, Report, ReportKind};

use super::detached::detached;
use super::full_disk::WriteFailed;
use super::hung_disk::delivered_by;
use super::{Agent, metrics, to_executor};
use crate::workload::{Effect, ExecutorAddress, ExecutorEvent, ExecutorNotification, Timeout};

/// How long after an agent stall the handling of executor exits is deferred. The executor's last status
/// updates may still be unread, and its finished tasks would otherwise be reported as failed.
const CATCH_UP: std::time::Duration = std::time::Duration::from_secs(1);

impl Agent {
    pub(super) fn perform(&mut self, effects: Vec<Effect>, ctx: &mut Context<Self>) {
        let mut write_failed: Option<WriteFailed> = None;
        for effect in effects {
            match effect {
                Effect::Write(write) => self.write(write),
                Effect::Record(record) => self.record(record),
                Effect::Admit(admission) => {
                    let write_failed = write_failed.get_or_insert_default().clone();
                    self.admit(*admission, write_failed);
                }
                Effect::UnscheduleGc { paths } => self.unschedule_gc(paths),
                Effect::Resize { container_id, resources, limits } => {
                    journal::wait(self, move |agent, _| match &agent.helpers {
                        Some(helpers) => helpers.containerizer.update(&container_id, resources, limits),
                        None => Future::ready(()),
                    });
                }
                other => {
                    let write_failed = write_failed.clone();
                    let tasks = delivered_by(&other);
                    self.undelivered.extend(tasks.iter().cloned());
                    journal::then(self, move |agent, ctx| {
                        // The tasks of a group are dropped together.
                        let is_wanted = tasks.iter().all(|task| agent.undelivered.remove(task));
                        if is_wanted && !write_failed.is_some_and(|failed| failed.load(Ordering::Relaxed)) {
                            agent.execute_effect(other, ctx);
                        }
                    });
                }
            }
        }
        journal::run(self, ctx);
    }

    /// Unschedules directories from garbage collection. Later journal items wait until that is done.
    pub(super) fn unschedule_gc(&mut self, paths: Vec<PathBuf>) {
        journal::wait(self, move |agent, ctx| match &agent.helpers {
            Some(helpers) => ctx.dispatch(&helpers.collector, move |gc, _| gc.unschedule(&paths)).flatten(),
            None => Future::ready(()),
        });
    }

    fn execute_effect(&mut self, effect: Effect, ctx: &mut Context<Self>) {
        let Some(helpers) = &self.helpers else { return };
        match effect {
            // `perform` handles these.
            Effect::Write(_)
            | Effect::Record(_)
            | Effect::Admit(_)
            | Effect::UnscheduleGc { .. }
            | Effect::Resize { .. } => {}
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
            Effect::TaskEnded { container_id, status } => {
                let isolators = self.flags.own_isolators.clone();
                let tell = move || isolators.ask(|it| it.task_ended(&container_id, &status)).for_each(drop);
                // Until the update is on disk, a restarted agent may report another outcome.
                let agent = ctx.pid();
                self.after_updates(move || agent.call(|_, ctx| drop(detached(ctx, tell))), ctx);
            }
            Effect::Stop { container_id, grace } => helpers.containerizer.stop(&container_id, grace),
            Effect::Destroy { container_id } => helpers.containerizer.destroy(&container_id),
            Effect::AcknowledgeExit { container_id } => helpers.containerizer.acknowledge(&container_id),
            Effect::ExecutorNotification(tell) => self.notify_executor(*tell, ctx),
            Effect::Store { update, checkpoint, then } => {
                if let Some(counter) = metrics::terminal_counter(&update) {
                    ctx.metrics().counter(counter).inc();
                }
                if then.is_none() && update.status.source() == Source::Executor {
                    self.count("valid_status_updates", ctx);
                }
                let stored = ctx
                    .dispatch(&helpers.updates, move |manager, ctx| manager.update(*update, checkpoint, ctx))
                    .flatten();
                ctx.then(stored, |agent, stored, ctx| match (stored, then) {
                    (Ok(Ok(())), Some(tell)) => agent.notify_executor(*tell, ctx),
                    (Ok(Err(error)), _) => tracing::warn!(%error, "refusing a status update"),
                    _ => {}
                });
            }
            Effect::AcknowledgeIgnored(tell) => {
                let notify = ctx.defer(|agent: &mut Self, tell, ctx| agent.notify_executor(tell, ctx));
                self.after_updates(move || _ = notify.call(*tell), ctx);
            }
            Effect::ExitedExecutor { framework_id, executor_id, status } => {
                let slave_id = self.workload.agent_id();
                self.report_exit(ExitedExecutorMessage { slave_id, framework_id, executor_id, status }, ctx);
            }
            Effect::After { delay, container_id, timeout } => {
                let id = container_id.clone();
                let timer = ctx.timeout(delay, move |agent, ctx| {
                    agent.act(ctx, |workload| match timeout {
                        Timeout::Registration => workload.registration_timeout(&container_id),
                        Timeout::Kill => workload.kill_timeout(&container_id),
                        Timeout::Shutdown => workload.shutdown_timeout(&container_id),
                    });
                });
                self.timers.entry(id).or_default().push(timer);
            }
            Effect::ScheduleGc { paths } => {
                helpers.collector.call(move |collector, ctx| collector.schedule(paths, ctx));
            }
            Effect::ForgetUpdates { framework_id } => {
                helpers.updates.call(move |manager, _| manager.forget(&framework_id));
            }
        }
    }

    /// Sends an event to an executor: as a libprocess message, or over its HTTP stream.
    pub(super) fn notify_executor(&mut self, tell: ExecutorNotification, ctx: &mut Context<Self>) {
        if matches!(tell.event, ExecutorEvent::Kill { .. } | ExecutorEvent::Shutdown)
            && let Ok(executor) = self.workload.caller(&tell.framework_id, &tell.executor_id)
            && let Some(helpers) = &self.helpers
        {
            helpers.containerizer.wake(&executor.container_id);
        }
        if let (ExecutorEvent::Registered { container_id, .. }, Some(helpers)) = (&tell.event, &self.helpers)
        {
            helpers.containerizer.has_started(container_id);
            self.launch_ended(true);
        }
        match tell.address.clone() {
            ExecutorAddress::Process(to) => self.send_to_driver(to, tell, ctx),
            ExecutorAddress::Stream { container_id } => {
                self.stream_event(&container_id, &to_executor::event_of(tell.event));
            }
            ExecutorAddress::Container(container_id) => {
                if let (ExecutorEvent::Launch { .. }, Some(helpers)) = (&tell.event, &self.helpers) {
                    helpers.containerizer.start(&container_id);
                }
            }
        }
    }

    /// Writes an event to an executor's HTTP stream. If the stream is closed, later tasks are queued until
    /// the executor resubscribes.
    pub(crate) fn stream_event(
        &mut self,
        container_id: &ContainerId,
        event: &mesos_api::v1::executor::Event,
    ) {
        if !self.streams.send(container_id, event) {
            self.workload.stream_closed(container_id);
        }
    }

    fn container_report(&mut self, report: Report, ctx: &mut Context<Self>) {
        let caught_up = ctx.stalls().last_end.map(|end| end + CATCH_UP).filter(|at| *at > ctx.now());
        if let (Some(at), ReportKind::Terminated(_)) = (caught_up, &report.kind) {
            ctx.delay(at - ctx.now(), |agent, ctx| agent.apply_container_report(report, ctx));
        } else {
            self.apply_container_report(report, ctx);
        }
    }

    fn apply_container_report(&mut self, report: Report, ctx: &mut Context<Self>) {
        let container_id = report.container_id;
        match report.kind {
            ReportKind::Pulling(progress) => {
                // A pull has its own timeout. The only timer of a registering executor is for its registration.
                if self.workload.is_registering(&container_id) {
                    for timer in self.timers.remove(&container_id).into_iter().flatten() {
                        timer.cancel();
                    }
                }
                self.report_pull(&container_id, Some(&progress), ctx);
            }
            ReportKind::Pulled => {
                self.act(ctx, |workload| workload.pulled(&container_id));
                self.report_pull(&container_id, None, ctx);
            }
            ReportKind::Forked { pid, networks } => self.workload.forked(&container_id, pid, networks),
            ReportKind::Ready => self.act(ctx, |workload| workload.command_ready(&container_id)),
            ReportKind::Running(status) => {
                self.launch_ended(true);
                self.act(ctx, |workload| workload.command_running(&container_id, *status));
            }
            ReportKind::Checked { status, must_be_killed } => {
                self.act(ctx, |workload| workload.command_checked(&container_id, *status, must_be_killed));
            }
            ReportKind::Terminated(termination) => {
                ctx.metrics().counter("slave/executors_terminated").inc();
                self.streams.close(&container_id);
                self.drivers.forget(&container_id);
                self.forget_nested(&container_id);
                for timer in self.timers.remove(&container_id).into_iter().flatten() {
                    timer.cancel();
                }
                if termination.reason == Some(mesos_api::v1::task_status::Reason::ContainerLaunchFailed) {
                    ctx.metrics().counter("slave/container_launch_errors").inc();
                }
                let is_staging = self
                    .workload
                    .command_in(&container_id)
                    .is_some_and(|it| it.state() == TaskState::TaskStaging);
                if is_staging && termination.program.is_none()
                    || self.workload.executor_of(&container_id).is_some_and(|executor| !executor.was_sent)
                {
                    self.launch_ended(false);
                }
                if termination.status.is_none() {
                    // No process ran, perhaps because the disk is full.
                    self.check_disk(ctx);
                }
                self.act(ctx, |workload| workload.terminated(&container_id, termination));
                self.exit_if_shut_down(ctx);
            }
        }
    }

    pub(crate) fn containerizer(&self) -> Option<Arc<dyn Containerizer>> {
        self.helpers.as_ref().map(|helpers| helpers.containerizer.clone())
    }
}
