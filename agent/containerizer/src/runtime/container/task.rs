//! What the container of a command task does in place of an executor: reports that the program runs, and checks it.

use std::collections::BTreeMap;

use libprocess::{Context, Timer};
use mesos_api::v1::{ContainerId, TaskInfo, TaskStatus};
use nix::sys::signal::Signal;
use prost::Message as _;

use super::{Container, Request, State};
use crate::checks::{
    CheckAction, KILLED_CHECK_DELAY, ProbeLocation, ProbeRequest, ProbeResult, TaskChecks, session,
};
use crate::host::environment::variables;
use crate::host::output_tail::OutputTail;
use crate::plan::{ContainerConfig, Stdio};
use crate::runtime::report::{ProgramEnd, Report, ReportKind, Termination};

/// A task whose program has been executed.
pub(crate) struct CommandTask {
    /// Has only the checks.
    info: TaskInfo,
    checks: TaskChecks,
    probes: BTreeMap<ContainerId, RunningProbe>,
}

/// A session that runs a probe.
struct RunningProbe {
    request: ProbeRequest,
    output: OutputTail,
    /// Starts when the session does, so that a slow agent does not fail the check.
    timeout: Option<Timer>,
}

impl CommandTask {
    pub(super) fn start_checks(&mut self, ctx: &mut Context<Container>) {
        let health = ctx.defer(|container: &mut Container, result: ProbeResult, ctx| {
            container.report_check(|task| task.checks.on_health_result(&result, ctx.now()));
        });
        let check = ctx.defer(|container: &mut Container, result: ProbeResult, _| {
            container.report_check(|task| task.checks.on_check_result(&task.info, &result));
        });
        let location = ProbeLocation::Session(ctx.defer(Container::run_probe));
        self.checks.start(&self.info, health, check, location, ctx);
    }

    pub(super) fn stop_checks(&mut self, ctx: &mut Context<Container>) {
        self.checks.stop(ctx);
    }
}

impl Container {
    /// Reports that the program of a command task has been executed. Returns `None` for other containers.
    pub(super) fn report_running(&self) -> Option<Box<CommandTask>> {
        let config = self.config.task.as_ref()?;
        let record = self.record.clone().unwrap_or_default();
        let info = TaskInfo::decode(&*record.checks).unwrap_or_default();
        let mut checks = TaskChecks::new(&info, record.reports_details);
        config.last_status.iter().for_each(|last| checks.resume(last));
        let mut status = TaskStatus::default();
        checks.describe(&mut status);
        self.send_report(ReportKind::Running(Box::new(status)));
        Some(Box::new(CommandTask { info, checks, probes: BTreeMap::new() }))
    }

    /// Returns the task, unless its container is ending. A check then fails through no fault of the task.
    fn checked_task(&mut self) -> Option<&mut CommandTask> {
        if let State::Running(task) = &mut self.state { task.as_deref_mut() } else { None }
    }

    fn report_check(&mut self, judge: impl FnOnce(&mut CommandTask) -> Option<CheckAction>) {
        let Some(task) = self.checked_task() else { return };
        let Some(action @ (CheckAction::Report(reason) | CheckAction::Kill(reason))) = judge(task) else {
            return;
        };
        let mut status = Box::new(TaskStatus { reason: Some(reason.into()), ..Default::default() });
        task.checks.describe(&mut status);
        self.send_report(ReportKind::Checked {
            status,
            must_be_killed: matches!(action, CheckAction::Kill(_)),
        });
    }

    fn run_probe(&mut self, request: ProbeRequest, ctx: &mut Context<Self>) {
        let mut output = OutputTail::default();
        // If the agent is out of descriptors, that is not the task's fault.
        let Ok(pipe) = output.pipe() else { return };
        let command = session::command(&request.probe, request.timeout, &self.shared.settings.launcher);
        let own = command.environment.iter().flat_map(variables);
        let config = ContainerConfig {
            id: self.config.id.child(format!("check-{}", ctx.uuid())),
            environment: own.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            command,
            sandbox: self.config.sandbox.clone(),
            user: self.config.user.clone(),
            stdio: Some(Stdio::writing_to(&pipe)),
            ..ContainerConfig::default()
        };
        let Some(task) = self.checked_task() else { return };
        task.probes.insert(config.id.clone(), RunningProbe { request, output, timeout: None });
        let report = ctx.defer(move |container: &mut Self, report, ctx| {
            // The session opens the pipe by its descriptor's number, which must not be reused while the session exists.
            let _held = &pipe;
            container.probe_reported(report, ctx);
        });
        self.shared.containerizer.call(Request::Launch(Box::new(config), report));
    }

    fn probe_reported(&mut self, Report { container_id: id, kind }: Report, ctx: &mut Context<Self>) {
        let Some(task) = self.checked_task() else { return };
        match (kind, task.probes.get_mut(&id)) {
            (ReportKind::Forked { .. }, Some(probe)) => {
                probe.timeout = Some(ctx.timeout(probe.request.timeout, move |container, _| {
                    container.shared.containerizer.call(Request::Destroy(id));
                }));
            }
            (ReportKind::Terminated(ended), _) => {
                task.probes.remove(&id).into_iter().for_each(|probe| probe.finish(ended.clone(), ctx));
            }
            _ => {}
        }
    }
}

impl RunningProbe {
    fn finish(self, ended: Termination, ctx: &mut Context<Container>) {
        let RunningProbe { request: ProbeRequest { probe, timeout, done }, output, timeout: timer } = self;
        // The agent could not launch the session, which says nothing about the task.
        let Some(timer) = timer else { return };
        let has_timed_out = !timer.cancel();
        match (ended.program, ended.status) {
            (Some(ProgramEnd::NotExecuted(why)), _) => done.set(ProbeResult::Inconclusive(why)),
            (Some(ProgramEnd::Exited { .. }), Some(status)) if status != Signal::SIGKILL as i32 => {
                drop(ctx.try_blocking(move || done.set(session::result(&probe, status, output.into_line()))));
            }
            _ if has_timed_out => done.set(ProbeResult::timed_out(timeout)),
            _ => {
                let result = ProbeResult::Inconclusive(format!("the check has no result: {}", ended.message));
                ctx.timeout(KILLED_CHECK_DELAY, |_, _| done.set(result));
            }
        }
    }
}
