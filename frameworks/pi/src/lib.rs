//! The example framework `pi`: a distributed Monte Carlo estimate of π.
//!
//! Each point is determined by the run's seed and its own index. The result therefore does not depend on the
//! number of tasks, their placement, or retries.
//!
//! Read `scheduler.rs` and `executor.rs` first. `examples/` has the `main` function that makes this crate a program.

mod estimate;
mod executor;
pub mod kernel;
pub mod plot;
mod scheduler;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

pub use estimate::Estimate;
use libprocess::{Node, Promise};
use mesos_api::v1::FrameworkInfo;
use mesos_api::v1::framework_info::{Capability, capability};
use mesos_driver::run::{
    Cancel, ExecutorCommand, FAILOVER_TIMEOUT, ProgressObserver, RunError, WaitErrors, wait_for_result,
};
use mesos_driver::{
    Account, ExecutorDriver, ExecutorError, Masters, Outcome, SchedulerDriver, SchedulerOptions,
};

/// The size of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The number of tasks.
    pub tasks: u64,
    /// The number of points of a task.
    pub points_per_task: u64,
    /// The random seed. The same seed gives the same points.
    pub seed: u64,
    /// The program that runs [`executor`].
    pub executor: ExecutorCommand,
    /// The role to which resources are allocated. `None` is `*`.
    pub role: Option<String>,
    /// The credential for authenticating with the master.
    pub account: Option<Account>,
}

/// The run has no points, or more than 2^63.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{tasks} tasks with {points_per_task} points each: a run needs at least one point, and at most 2^63")]
pub struct WrongSize {
    tasks: u64,
    points_per_task: u64,
}

/// An error that aborts a run.
#[derive(Debug, thiserror::Error)]
pub enum PiError {
    /// See [`WrongSize`].
    #[error(transparent)]
    WrongSize(#[from] WrongSize),
    /// See [`RunError`].
    #[error(transparent)]
    Run(#[from] RunError),
}

/// The result of a run. Displays as `pi = 3.14159 ± 0.00026 (20 tasks, 40000000 points, 1.2 s)`.
#[derive(Clone, Debug)]
pub struct Summary {
    /// π and its standard error.
    pub estimate: Estimate,
    /// The cumulative estimate at the end of each task's range.
    pub steps: Vec<Estimate>,
    /// The number of ranges of points that tasks computed.
    pub tasks: u64,
    /// Number of tasks that were lost or failed, and were retried.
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

/// Computes π on the cluster of `masters`. Blocks until the run finishes
/// or is cancelled, and leaves no task or executor behind.
///
/// # Errors
///
/// Returns `PiError::WrongSize` if the number of points is out of range, and `PiError::Run` if the run is
/// cancelled or fails.
pub fn run(
    node: &Node,
    masters: impl Into<Masters>,
    options: Options,
    progress: impl ProgressObserver,
    cancel: &Cancel,
) -> Result<Summary, PiError> {
    let started = node.clock().now();
    let Options { tasks, points_per_task, .. } = options;
    let points = tasks.checked_mul(points_per_task).filter(|points| (1..=1 << 63).contains(points));
    points.ok_or(WrongSize { tasks, points_per_task })?;

    let (promise, result) = Promise::new();
    let driver_options = SchedulerOptions { account: options.account.clone(), ..SchedulerOptions::default() };
    let role = options.role.clone();
    let scheduler = scheduler::PiScheduler::new(options, Box::new(progress), promise);
    #[allow(deprecated, reason = "frameworks without MULTI_ROLE use `role`")]
    let framework = FrameworkInfo {
        user: mesos_driver::user(),
        name: "pi".to_owned(),
        role,
        failover_timeout: Some(FAILOVER_TIMEOUT.as_secs_f64()),
        // Without it, agents that have a GPU make no offers.
        capabilities: vec![Capability { r#type: Some(capability::Type::GpuResources.into()) }],
        ..Default::default()
    };
    let driver = SchedulerDriver::start_with(node, scheduler, framework, masters, driver_options)
        .map_err(RunError::from)?;
    let (mut batches, tasks_failed) = wait_for_result(driver, result, cancel, WaitErrors::default())?;

    batches.sort_by_key(|batch| batch.end);
    let (mut estimate, mut steps) = (Estimate { inside: 0, points: 0 }, Vec::new());
    for batch in batches {
        estimate = Estimate { inside: estimate.inside + batch.inside, points: batch.end };
        steps.push(estimate);
    }
    Ok(Summary { estimate, steps, tasks, tasks_failed, elapsed: node.clock().now() - started })
}

/// Runs the executor until the agent shuts it down. Call this only in a process that an agent launched as an
/// executor.
///
/// # Errors
///
/// Fails if the executor environment is missing or invalid, or the driver cannot start.
pub fn executor() -> Result<Outcome, ExecutorError> {
    ExecutorDriver::run(executor::PiExecutor::default())
}
