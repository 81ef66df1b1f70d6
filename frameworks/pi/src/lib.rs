//! The example framework `pi`: computes π with random points (Monte Carlo) on a cluster.
//!
//! A point follows from the seed of the run and its own number. So the result does not depend on the number of tasks, on
//! their agents, or on tasks that ran twice.

mod estimate;
mod job;
pub mod kernel;
pub mod plot;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use auth::Account;
use detector::Masters;
use libprocess::Node;

pub use estimate::Estimate;

use crate::driver::{ExecutorError, Outcome};
use crate::ledger::split;
use crate::work::{Cancel, Cluster, ExecutorCommand, Progress, WorkError, run as run_job, run_executor};
use job::{PiJob, PiWork};

/// The size of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The number of tasks. There are fewer if there are fewer points.
    pub tasks: u64,
    /// The average number of points of a task.
    pub points_per_task: u64,
    /// The same seed gives the same points.
    pub seed: u64,
    /// The program that runs [`executor`].
    pub executor: ExecutorCommand,
    /// The framework's account at the masters.
    pub account: Option<Account>,
}

/// The run has no points, or more than 2^63.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{tasks} tasks with {points_per_task} points each: a run needs at least one point, and at most 2^63")]
pub struct WrongSize {
    tasks: u64,
    points_per_task: u64,
}

/// Why a run has no result.
#[derive(Debug, thiserror::Error)]
pub enum PiError {
    /// See [`WrongSize`].
    #[error(transparent)]
    WrongSize(#[from] WrongSize),
    /// See [`WorkError`].
    #[error(transparent)]
    Work(#[from] WorkError),
}

/// The result. Its text is `pi = 3.14159 ± 0.00026 (20 tasks, 40000000 points, 1.2 s)`.
#[derive(Clone, Debug)]
pub struct Summary {
    /// π and its standard error.
    pub estimate: Estimate,
    /// The estimates from the first points up to the end of each range of points that a task computed.
    pub steps: Vec<Estimate>,
    /// The number of ranges of points that tasks computed.
    pub tasks: u64,
    /// Tasks that were lost or failed, and ran again.
    pub tasks_failed: u64,
    /// The duration of the run.
    pub elapsed: Duration,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { estimate, tasks, elapsed, .. } = self;
        let elapsed = elapsed.as_secs_f64();
        write!(f, "pi = {estimate} ({tasks} tasks, {} points, {elapsed:.1} s)", estimate.points)
    }
}

/// Computes π on the cluster of `masters`, which must be able to reach `node`. Blocks until the run has finished or was
/// cancelled. No task or executor is left then.
pub fn run(
    node: &Node,
    masters: impl Into<Masters>,
    options: Options,
    progress: impl Progress,
    cancel: &Cancel,
) -> Result<Summary, PiError> {
    let started = node.clock().now();
    let Options { tasks, points_per_task, seed, executor, account } = options;
    let cluster = Cluster { node, masters: masters.into(), account };
    let points = tasks.checked_mul(points_per_task).filter(|points| (1..=1 << 63).contains(points));
    let points = points.ok_or(WrongSize { tasks, points_per_task })?;
    let ranges = split(points, tasks);
    let tasks = ranges.len() as u64;
    let job = PiJob { seed, points, points_per_task };
    let finished = run_job(cluster, job, ranges, executor, Box::new(progress), cancel)?;
    let mut estimate = Estimate { inside: 0, points: 0 };
    let steps = finished.ledger.parts().map(|(range, inside)| {
        estimate = Estimate { inside: estimate.inside + inside, points: range.end };
        estimate
    });
    let steps = steps.collect();
    Ok(Summary {
        estimate,
        steps,
        tasks,
        tasks_failed: finished.tasks_failed,
        elapsed: node.clock().now() - started,
    })
}

/// Runs the executor until the agent shuts it down. For programs that an agent has started.
pub fn executor() -> Result<Outcome, ExecutorError> {
    run_executor::<PiWork>()
}
