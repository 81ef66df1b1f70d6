//! Runs a job on a cluster and waits for its result.

use std::io;
use std::ops::Range;

use libprocess::{Node, Promise, SpawnError};
use mesos_api::v1::FrameworkInfo;
use mesos_auth::Account;
use mesos_detector::Masters;
use mesos_driver::run::{Cancel, ExecutorCommand, NoMaster, ProgressObserver, WaitErrors, wait_for_result};
use mesos_driver::{SchedulerDriver, SchedulerOptions};

use super::Job;
use super::scheduler::WorkScheduler;
use crate::ledger::Ledger;

/// An error that aborts a run.
#[derive(Debug, thiserror::Error)]
pub enum WorkError {
    /// The run was cancelled.
    #[error("cancelled")]
    Cancelled,
    /// See [`NoMaster`].
    #[error("gave up waiting for a master")]
    NoMaster(#[from] NoMaster),
    /// The master rejected the framework.
    #[error("the master rejected the framework: {0}")]
    Refused(String),
    /// Too many tasks failed in a row.
    #[error("{n} tasks failed in a row; last error: {last}")]
    Failing {
        /// The number of consecutive failures.
        n: u32,
        /// The reason for the last failure.
        last: String,
    },
    /// The input could not be read.
    #[error("could not read the input")]
    Input(#[source] io::Error),
    /// See [`SpawnError`].
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The scheduler terminated without a result.
    #[error("the scheduler terminated unexpectedly")]
    Terminated,
}

/// The result of a run.
pub struct Finished<J: Job> {
    pub ledger: Ledger<J::Result>,
    /// Number of tasks that were lost or failed, and were retried.
    pub tasks_failed: u64,
}

/// The cluster that runs a job.
pub struct Cluster<'a> {
    /// The scheduler's node, which the masters must be able to reach.
    pub node: &'a Node,
    /// Where to find the leading master.
    pub masters: Masters,
    /// The credential for authenticating with the master.
    pub account: Option<Account>,
}

/// Computes `job` on a cluster, with a task for each of `ranges`. Blocks until the result is complete.
pub fn run<J: Job>(
    cluster: Cluster<'_>,
    job: J,
    ranges: Vec<Range<u64>>,
    executor: ExecutorCommand,
    progress: Box<dyn ProgressObserver>,
    cancel: &Cancel,
) -> Result<Finished<J>, WorkError> {
    let framework =
        FrameworkInfo { user: mesos_driver::user(), name: job.name().to_owned(), ..Default::default() };
    let (promise, future) = Promise::new();
    let scheduler = WorkScheduler::new(job, ranges, executor, progress, promise);
    let Cluster { node, masters, account } = cluster;
    let options = SchedulerOptions { account, ..SchedulerOptions::default() };
    let driver = SchedulerDriver::start_with(node, scheduler, framework, masters, options)?;
    let errors = WaitErrors { terminated: WorkError::Terminated, cancelled: WorkError::Cancelled };
    wait_for_result(driver, future, cancel, errors)
}
