//! The actor that runs a check of a task periodically.

use std::sync::Arc;
use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::{Context, Deferred, Process, Promise, Stalls};
use mesos_api::v1::CommandInfo;

use super::{CheckPlan, Probe, ProbeResult, docker, probe_network};
use crate::docker::Shim;

/// A check command that the executor must run in a nested container.
pub struct CheckCommand {
    /// What to run.
    pub command: CommandInfo,
    /// How long it may run.
    pub timeout: Duration,
    /// Abandoned if the check could not run for a reason unrelated to the task.
    pub done: Promise<ProbeResult>,
}

/// A probe that the agent must run as a [session](super::session).
pub struct ProbeRequest {
    pub(crate) probe: Probe,
    pub(crate) timeout: Duration,
    /// As in [`CheckCommand`].
    pub(crate) done: Promise<ProbeResult>,
}

/// Where the probes of a task run.
#[derive(Clone)]
pub enum ProbeLocation {
    /// For a command task: all probes are sessions in its container.
    Session(Deferred<ProbeRequest>),
    /// For a task of a group: commands run in a nested container, and other probes in the executor, which shares the
    /// task's network.
    Nested(Deferred<CheckCommand>),
    /// All probes run in the Docker container.
    Docker(Arc<Shim>),
}

/// Runs probes sequentially and reports each result until it is terminated.
pub(super) struct Checker {
    pub(super) plan: CheckPlan,
    pub(super) found: Deferred<ProbeResult>,
    pub(super) location: ProbeLocation,
}

impl Checker {
    fn probe(&mut self, ctx: &mut Context<Self>) {
        let (timeout, stalls) = (self.plan.timeout, ctx.stalls());
        let (done, result) = Promise::new();
        match (self.plan.probe.clone(), &self.location) {
            (probe, ProbeLocation::Session(agent)) => _ = agent.call(ProbeRequest { probe, timeout, done }),
            (Probe::Command(command), ProbeLocation::Nested(executor)) => {
                executor.call(CheckCommand { command, timeout, done });
            }
            (probe, ProbeLocation::Nested(_)) => {
                drop(ctx.try_blocking(move || done.set(probe_network(&probe, timeout))))
            }
            (probe, ProbeLocation::Docker(shim)) => {
                let shim = shim.clone();
                drop(ctx.try_blocking(move || docker::probe(&shim, &probe, timeout).map(|it| done.set(it))));
            }
        }
        ctx.then(result, move |checker, result, ctx| {
            // A probe that could not run says nothing about the task, but checks must not stop.
            result.into_iter().for_each(|result| checker.report(result, stalls, ctx));
            ctx.delay(checker.plan.interval, Self::probe);
        });
    }

    /// `stalls` are the counters at the start of the probe. A failure does not count if this process was stalled since.
    fn report(&self, result: ProbeResult, stalls: Stalls, ctx: &mut Context<Self>) {
        if result.is_healthy(&[]) || ctx.stalls() == stalls {
            self.found.call(result);
        }
    }
}

impl Process for Checker {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.delay(self.plan.delay, Self::probe);
    }
}
