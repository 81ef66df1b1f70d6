//! The actor that runs a check of a task periodically.

use std::sync::Arc;
use std::time::Duration;

use api::v1::CommandInfo;
use libprocess::{Context, Deferred, Process, Promise, Stalls, Timer};

use super::{Finding, Plan, Probe, docker, probe_network};
use crate::containers::docker::Supervisor;
use crate::containers::tracker::process_tree;
use crate::executors::command::running::Start;
use crate::executors::reaper::OwnChild;

/// A command that the executor has to run for a check.
pub(in crate::executors) struct Run {
    pub(in crate::executors) command: CommandInfo,
    pub(in crate::executors) timeout: Duration,
    /// Abandoned if there was no result, for a reason that says nothing of the task.
    pub(in crate::executors) done: Promise<Finding>,
}

/// Where the probes of a task run that is not a child of its executor.
#[derive(Clone)]
pub(in crate::executors) enum Elsewhere {
    /// Commands run in another container of the agent.
    Nested(Deferred<Run>),
    /// All probes run in the container.
    Docker(Arc<Supervisor>),
}

/// Runs one probe after the other, and reports each result, until it is terminated.
pub(super) struct Checker {
    plan: Plan,
    found: Deferred<Finding>,
    /// `None` if the probes run here.
    elsewhere: Option<Elsewhere>,
    /// The number, pid and timer of the running command. The number keeps an old timer from killing a new command.
    running: Option<(u64, u32, Timer)>,
    runs: u64,
    timed_out: bool,
    /// As they were when the probe started.
    stalls: Stalls,
}

impl Checker {
    pub(super) fn new(plan: Plan, found: Deferred<Finding>, elsewhere: Option<Elsewhere>) -> Checker {
        Checker {
            plan,
            found,
            elsewhere,
            running: None,
            runs: 0,
            timed_out: false,
            stalls: Stalls::default(),
        }
    }

    fn probe(&mut self, ctx: &mut Context<Self>) {
        let timeout = self.plan.timeout;
        self.stalls = ctx.stalls();
        match (self.plan.probe.clone(), &self.elsewhere) {
            (probe, Some(Elsewhere::Docker(container))) => {
                let container = container.clone();
                self.probe_with(move || docker::probe(&container, &probe, timeout), ctx);
            }
            (Probe::Command(command), Some(Elsewhere::Nested(elsewhere))) => {
                let (done, found) = Promise::new();
                elsewhere.call(Run { command, timeout, done });
                ctx.then(found, |checker, found, ctx| match found {
                    Ok(finding) => checker.tell(finding, ctx),
                    Err(_) => drop(ctx.delay(checker.plan.interval, Self::probe)),
                });
            }
            (Probe::Command(command), None) => {
                let started = ctx.blocking(move || Start { command, role: None }.start());
                ctx.then(started, |checker, started, ctx| match started {
                    Ok(Ok(child)) => checker.started(child, ctx),
                    Ok(Err(error)) => checker.tell(Finding::Nothing(error.to_string()), ctx),
                    Err(_) => {}
                });
            }
            (probe, _) => self.probe_with(move || Some(probe_network(&probe, timeout)), ctx),
        }
    }

    /// Runs a probe on another thread. It returns `None` if there was no result, for a reason that says nothing of the task.
    fn probe_with(&self, probe: impl FnOnce() -> Option<Finding> + Send + 'static, ctx: &mut Context<Self>) {
        let found = ctx.blocking(probe);
        ctx.then(found, |checker, found, ctx| match found {
            Ok(Some(finding)) => checker.tell(finding, ctx),
            Ok(None) => drop(ctx.delay(checker.plan.interval, Self::probe)),
            Err(_) => {}
        });
    }

    fn started(&mut self, child: OwnChild, ctx: &mut Context<Self>) {
        let pid = child.pid;
        self.runs += 1;
        let run = self.runs;
        self.timed_out = false;
        let timer = ctx.timeout(self.plan.timeout, move |checker, ctx| {
            if let Some((_, pid, _)) = checker.running.as_ref().filter(|(number, ..)| *number == run) {
                checker.timed_out = true;
                let pid = *pid;
                drop(ctx.blocking(move || process_tree::kill_tree(pid)));
            }
        });
        self.running = Some((run, pid, timer));
        let exit = ctx.reap(pid);
        ctx.then(exit, move |checker, status, ctx| {
            drop(child);
            if let Some((.., timer)) = checker.running.take() {
                timer.cancel();
            }
            let finding = if checker.timed_out {
                let timeout = api::duration::format(checker.plan.timeout);
                Finding::Nothing(format!("the check did not end within {timeout}"))
            } else {
                Finding::of_exit(status.ok().flatten())
            };
            checker.tell(finding, ctx);
        });
    }

    fn tell(&mut self, finding: Finding, ctx: &mut Context<Self>) {
        if let Finding::Nothing(reason) = &finding {
            eprintln!("a check of the task had no result: {reason}");
        }
        if finding.is_healthy(&[]) || ctx.stalls() == self.stalls {
            self.found.call(finding);
        } else {
            eprintln!("a failed check of the task does not count, because the executor was stalled");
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
            process_tree::kill_tree(pid);
        }
    }
}
