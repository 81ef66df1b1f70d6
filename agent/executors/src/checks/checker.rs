//! The actor that runs a check of a task periodically.

use std::sync::Arc;
use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::{Context, Deferred, Process, Promise, Stalls, Timer};
use mesos_api::try_eprintln;
use mesos_api::v1::CommandInfo;
use mesos_containerizer::docker::Shim;
use mesos_containerizer::output_tail::OutputTail;

use super::{CheckPlan, Probe, ProbeResult, docker, probe_network};
use crate::command::running::CommandLaunch;
use crate::reaper::OwnChild;

/// A check command that the executor must run in a nested container.
pub(crate) struct CheckCommand {
    pub(crate) command: CommandInfo,
    pub(crate) timeout: Duration,
    /// Abandoned if the check could not run for a reason unrelated to the task.
    pub(crate) done: Promise<ProbeResult>,
}

/// Where to run the probes of a task that is not a child process of its executor.
#[derive(Clone)]
pub(crate) enum ProbeLocation {
    /// Command probes run in a nested container.
    Nested(Deferred<CheckCommand>),
    /// All probes run in the Docker container.
    Docker(Arc<Shim>),
}

/// Runs probes sequentially and reports each result until it is terminated.
pub(super) struct Checker {
    plan: CheckPlan,
    found: Deferred<ProbeResult>,
    /// `None` if the probes run in the executor's own container.
    location: Option<ProbeLocation>,
    /// The sequence number, pid and timeout timer of the running command. The number prevents a stale timer
    /// from killing a new command.
    running: Option<(u64, u32, Timer)>,
    runs: u64,
    timed_out: bool,
    /// Why the previous probe had no result. Repeating it would bury the task's own stderr.
    last_reason: Option<String>,
    /// The stall counters at the start of the probe.
    stalls: Stalls,
}

impl Checker {
    pub(super) fn new(
        plan: CheckPlan,
        found: Deferred<ProbeResult>,
        location: Option<ProbeLocation>,
    ) -> Checker {
        Checker {
            plan,
            found,
            location,
            running: None,
            runs: 0,
            timed_out: false,
            last_reason: None,
            stalls: Stalls::default(),
        }
    }

    fn probe(&mut self, ctx: &mut Context<Self>) {
        let timeout = self.plan.timeout;
        self.stalls = ctx.stalls();
        match (self.plan.probe.clone(), &self.location) {
            (probe, Some(ProbeLocation::Docker(container))) => {
                let container = container.clone();
                self.probe_with(move || docker::probe(&container, &probe, timeout), ctx);
            }
            (Probe::Command(command), Some(ProbeLocation::Nested(location))) => {
                let (done, found) = Promise::new();
                location.call(CheckCommand { command, timeout, done });
                ctx.then(found, |checker, found, ctx| match found {
                    Ok(result) => checker.report(result, ctx),
                    Err(_) => drop(ctx.delay(checker.plan.interval, Self::probe)),
                });
            }
            (Probe::Command(command), None) => {
                let started = ctx.blocking(move || CommandLaunch { command, role: None }.start_check());
                ctx.then(started, |checker, started, ctx| match started {
                    Ok(Ok((child, output))) => checker.started(child, output, ctx),
                    Ok(Err(error)) => checker.report(ProbeResult::Inconclusive(error.to_string()), ctx),
                    Err(_) => {}
                });
            }
            (probe, _) => self.probe_with(move || Some(probe_network(&probe, timeout)), ctx),
        }
    }

    /// Runs a probe on a blocking thread. The probe returns `None` if it could not run for a reason unrelated
    /// to the task.
    fn probe_with(
        &self,
        probe: impl FnOnce() -> Option<ProbeResult> + Send + 'static,
        ctx: &mut Context<Self>,
    ) {
        let found = ctx.blocking(probe);
        ctx.then(found, |checker, found, ctx| match found {
            Ok(Some(result)) => checker.report(result, ctx),
            // A probe that panicked says nothing about the task, but checks must not stop.
            Ok(None) | Err(_) => drop(ctx.delay(checker.plan.interval, Self::probe)),
        });
    }

    fn started(&mut self, child: OwnChild, output: OutputTail, ctx: &mut Context<Self>) {
        let pid = child.pid;
        self.runs += 1;
        let run = self.runs;
        self.timed_out = false;
        let timer = ctx.timeout(self.plan.timeout, move |checker, ctx| {
            if let Some((_, pid, _)) = checker.running.as_ref().filter(|(number, ..)| *number == run) {
                checker.timed_out = true;
                let pid = *pid;
                drop(ctx.blocking(move || mesos_process_tree::kill_tree(pid)));
            }
        });
        self.running = Some((run, pid, timer));
        let exit = ctx.reap(pid);
        ctx.then(exit, move |checker, status, ctx| {
            drop(child);
            if let Some((.., timer)) = checker.running.take() {
                timer.cancel();
            }
            if checker.timed_out {
                let timeout = mesos_api::duration::format(checker.plan.timeout);
                checker
                    .report(ProbeResult::Inconclusive(format!("the check timed out after {timeout}")), ctx);
            } else {
                let status = status.ok().flatten();
                checker.probe_with(move || Some(ProbeResult::of_exit(status, output.into_line())), ctx);
            }
        });
    }

    fn report(&mut self, result: ProbeResult, ctx: &mut Context<Self>) {
        let previous = self.last_reason.take();
        if let ProbeResult::Inconclusive(reason) = &result {
            if previous.as_ref() != Some(reason) {
                try_eprintln!("a check of the task had no result: {reason}");
            }
            self.last_reason = Some(reason.clone());
        }
        if result.is_healthy(&[]) || ctx.stalls() == self.stalls {
            self.found.call(result);
        } else {
            try_eprintln!("a failed check of the task does not count, because the executor was stalled");
        }
        ctx.delay(self.plan.interval, Self::probe);
    }
}

impl Process for Checker {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.delay(self.plan.delay, Self::probe);
    }

    fn finalize(&mut self, _ctx: &mut Context<Self>) {
        if let Some((_, pid, _)) = self.running.take() {
            mesos_process_tree::kill_tree(pid);
        }
    }
}
