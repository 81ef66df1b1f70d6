//! Runs a scenario: a master, its agents and frameworks on the simulation host.

pub(crate) mod agent;
mod faults;
mod framework;
mod hosts;
mod samples;
mod start;
mod work;

use std::time::Duration;

use faults::Faults;
use framework::Framework;
use libprocess::sim::Simulation;
use libprocess::{Pid, Time};
use mesos_driver::SchedulerProcess;
use samples::Samples;
pub use start::RunError;

use crate::results::{Outcome, dominant, part};
use crate::scenario::Scenario;

/// The run is considered stuck if tasks are pending but none has made progress for this long, on top of the longest wait
/// that a framework chooses.
const STUCK_AFTER: Duration = Duration::from_secs(3600);

/// The progress of a run.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// The virtual time since the start.
    pub now: Duration,
    /// The completed fraction, from 0 to 1.
    pub done: f64,
}

/// Runs a scenario to completion, calling `progress` periodically.
///
/// # Errors
///
/// Fails if the cluster does not start, or if the master rejects its flags, a quota or a framework.
pub fn run(scenario: &Scenario, progress: &mut dyn FnMut(Progress)) -> Result<Outcome, RunError> {
    let mut cluster = Cluster::start(scenario)?;
    let mut samples = Samples::new(scenario.end);
    let mut faults = Faults::new(scenario);
    let mut last_running = Duration::ZERO;
    let mut note = None;
    let waits =
        scenario.frameworks.iter().flat_map(|it| it.jobs.iter().map(|jobs| jobs.patience).chain([it.refuse]));
    let stuck_after = STUCK_AFTER.saturating_add(waits.max().unwrap_or_default());
    loop {
        let now = cluster.now();
        let state = cluster.look(scenario)?;
        if samples.is_due(now) {
            samples.add(now, &state, &cluster.total);
        }
        if state.is_working || state.n_arriving > 0 || faults.has_restarts() {
            last_running = now;
        }
        let by_time = scenario.end.map(|end| now.as_secs_f64() / end.as_secs_f64().max(f64::MIN_POSITIVE));
        let by_tasks = state.n_finished as f64 / cluster.n_tasks.max(1) as f64;
        progress(Progress { now, done: by_time.unwrap_or(0.0).max(by_tasks).min(1.0) });
        if state.is_done || scenario.end.is_some_and(|end| now >= end) {
            break;
        }
        if now - last_running >= stuck_after {
            note = Some(
                "It ended early, because tasks wait and none has made progress for an hour. See docs/simulate.md#starvation"
                    .to_owned(),
            );
            break;
        }
        let next = samples.next().min(faults.next()).min(scenario.end.unwrap_or(Duration::MAX));
        cluster.sim.run_for(next.saturating_sub(now));
        faults.inject(&mut cluster)?;
    }
    Ok(cluster.outcome(scenario, samples, note))
}

struct Cluster {
    sim: Simulation,
    hosts: std::sync::Arc<hosts::Hosts>,
    agents: start::Agents,
    frameworks: Vec<Pid<SchedulerProcess<Framework>>>,
    /// The total resources of all agents.
    total: mesos_api::resources::Quantities,
    n_tasks: u64,
    began: Time,
}

/// A snapshot of all frameworks.
#[derive(Default)]
struct State {
    held: Vec<mesos_api::resources::Quantities>,
    is_working: bool,
    n_arriving: usize,
    n_finished: u64,
    is_done: bool,
}

impl Cluster {
    /// The time since the start of the run.
    fn now(&self) -> Duration {
        self.sim.now() - self.began
    }

    fn look(&mut self, scenario: &Scenario) -> Result<State, RunError> {
        let mut state = State { is_done: true, ..State::default() };
        for (pid, framework) in self.frameworks.iter().zip(&scenario.frameworks) {
            let counts =
                scenario.until.as_ref().is_none_or(|until| until.get_ref() == framework.name.get_ref());
            let seen = self.sim.with(pid, |process| {
                let it = process.scheduler();
                state.held.push(it.work.record.held().clone());
                state.is_working |= it.work.is_working();
                state.n_arriving += it.n_arriving();
                state.n_finished += it.work.record.n_finished();
                state.is_done &= it.is_done() || !counts;
                it.error.take()
            });
            let name = framework.name.get_ref();
            if let Some(why) = seen.unwrap_or_else(|| Some("its scheduler exited".to_owned())) {
                return Err(RunError::Framework { name: name.clone(), why });
            }
        }
        Ok(state)
    }

    fn outcome(mut self, scenario: &Scenario, samples: Samples, note: Option<String>) -> Outcome {
        let now = self.now();
        let mut used: Vec<(String, f64)> =
            self.total.iter().map(|(name, _)| (name.as_str().to_owned(), 0.0)).collect();
        let mut frameworks = Vec::new();
        for (pid, framework) in self.frameworks.iter().zip(&scenario.frameworks) {
            let total = &self.total;
            let outcome = self.sim.with(pid, |process| {
                let work = &mut process.scheduler().work;
                for (name, amount) in work.record.average(now) {
                    let sum = used.iter_mut().find(|(known, _)| known == name.as_str());
                    sum.into_iter().for_each(|(_, sum)| *sum += part(amount, total.get(&name)));
                }
                work.outcome(framework.name.get_ref(), total, now)
            });
            frameworks.extend(outcome);
        }
        Outcome {
            title: scenario.title.clone(),
            duration: now,
            note,
            used,
            frameworks,
            samples: samples.into_inner(),
        }
    }
}

impl State {
    fn shares(&self, total: &mesos_api::resources::Quantities) -> Vec<f64> {
        self.held.iter().map(|held| dominant(held, total)).collect()
    }
}
