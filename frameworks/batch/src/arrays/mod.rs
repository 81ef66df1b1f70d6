//! Job arrays: runs a command once per index. This is the framework behind `mesos submit`.
//!
//! An array task is not a Mesos task, which would cost a container each. Instead, an
//! agent gets one *worker* per core: an executor that runs many array tasks in sequence. The scheduler sends
//! it indices, and it sends back results. Framework messages may be lost, so both sides retry.
//!
//! | file | |
//! | --- | --- |
//! | `indices` | index ranges such as `1-100,200` |
//! | `plan` | the state machine that assigns array tasks to workers |
//! | `scheduler` | the scheduler that connects the plan to the cluster |
//! | `worker`, `runner` | the executor, and how it runs an array task |
//! | `results` | the results directory on the submitter's disk |

mod indices;
mod messages;
mod plan;
mod results;
mod runner;
mod scheduler;
mod worker;

use std::collections::BTreeMap;

pub use indices::{ArrayIndices, ArrayIndicesError};
use libprocess::{Node, Promise, SpawnError};
use mesos_api::resources::Resources;
use mesos_api::v1::framework_info::{Capability, capability};
use mesos_api::v1::{FrameworkInfo, Label, Labels, Volume, environment};
use mesos_auth::Account;
use mesos_detector::Masters;
use mesos_driver::run::{
    Cancel, ExecutorCommand, FAILOVER_TIMEOUT, NoMaster, ProgressObserver, WaitErrors, wait_for_result,
};
use mesos_driver::{ExecutorDriver, ExecutorError, Outcome, SchedulerDriver, SchedulerOptions};
pub use results::{Inputs, Outcome as ArrayTaskOutcome, Results, ResultsError, State, Summary, state};

/// Options for running a job array.
#[derive(Clone, Debug)]
pub struct Options {
    /// The name of the framework, and of its tasks.
    pub name: String,
    /// A framework label, by which a later run of the same array can find this run.
    pub label: Label,
    /// The program and its arguments. `{}` is replaced with the array task's index.
    pub command: Vec<String>,
    /// Environment variables of the program. `{}` in a value is replaced too.
    pub env: BTreeMap<String, String>,
    /// Variables that the agent resolves for each worker, and that the program inherits.
    pub secret_env: Vec<environment::Variable>,
    /// The volumes of each worker.
    pub volumes: Vec<Volume>,
    /// The working directory. Agents that lack it get no array tasks.
    pub directory: String,
    /// Whether `directory` must be the same shared directory that holds the results, rather than any
    /// directory with that path.
    pub is_shared: bool,
    /// The number of agents in the cluster, if known. The run fails once that many lack the directory. If
    /// unknown, it keeps waiting.
    pub n_agents: Option<usize>,
    /// Resources per array task, such as `cpus:1;mem:128`.
    pub resources: Resources,
    /// Maximum number of concurrent array tasks.
    pub at_once_max: Option<usize>,
    /// The role to which resources are allocated.
    pub role: String,
    /// The command that starts a worker.
    pub executor: ExecutorCommand,
    /// The credential for authenticating with the master.
    pub account: Option<Account>,
}

/// An error that aborts a run. Results written before it stay on disk.
#[derive(Debug, thiserror::Error)]
pub enum ArrayError {
    /// The resources per array task do not cover the worker's overhead.
    #[error("insufficient resources `{0}`: an array task needs at least {min}", min = scheduler::RESOURCES_MIN)]
    InsufficientResources(String),
    /// The run was cancelled.
    #[error("cancelled")]
    Cancelled,
    /// See [`NoMaster`].
    #[error("gave up waiting for a master")]
    NoMaster(#[from] NoMaster),
    /// The master rejected the framework.
    #[error("the master rejected the framework: {0}")]
    Refused(String),
    /// Too many workers failed in a row.
    #[error("{n} executors failed in a row; last error: {last}")]
    Failing {
        /// The number of consecutive failures.
        n: u32,
        /// The reason for the last failure.
        last: String,
    },
    /// No agent has the working directory.
    #[error(
        "no agent has the directory `{0}`; submit from a file system that agents share, or pass a directory on the agents with --chdir"
    )]
    NoDirectory(String),
    /// The results could not be written.
    #[error(transparent)]
    Results(#[from] ResultsError),
    /// See [`SpawnError`].
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The scheduler terminated without a result.
    #[error("the scheduler terminated unexpectedly")]
    SchedulerTerminated,
}

/// Runs every index in `indices` that has not already succeeded according to `results`. Blocks until all have
/// finished.
///
/// # Errors
///
/// See [`ArrayError`]. Failed array tasks are not errors; they are listed in the summary.
pub fn run(
    node: &Node,
    masters: Masters,
    indices: ArrayIndices,
    results: Results,
    options: Options,
    progress: impl ProgressObserver,
    cancel: &Cancel,
) -> Result<Summary, ArrayError> {
    let gpus = (options.resources.gpus().to_f64() > 0.0).then_some(capability::Type::GpuResources);
    let capabilities = std::iter::once(capability::Type::MultiRole).chain(gpus);
    let framework = FrameworkInfo {
        user: mesos_driver::user(),
        name: options.name.clone(),
        roles: vec![options.role.clone()],
        capabilities: capabilities.map(|it| Capability { r#type: Some(it as i32) }).collect(),
        // Workers survive agent restarts. If this program exits, the master shuts them down.
        checkpoint: Some(true),
        failover_timeout: Some(FAILOVER_TIMEOUT.as_secs_f64()),
        labels: Some(Labels { labels: vec![options.label.clone()] }),
        ..FrameworkInfo::default()
    };
    let (promise, future) = Promise::new();
    let account = options.account.clone();
    let scheduler = scheduler::ArrayScheduler::new(options, indices, results, Box::new(progress), promise)?;
    let options = SchedulerOptions { account, ..SchedulerOptions::default() };
    let driver = SchedulerDriver::start_with(node, scheduler, framework, masters, options)?;
    let errors = WaitErrors { terminated: ArrayError::SchedulerTerminated, cancelled: ArrayError::Cancelled };
    wait_for_result(driver, future, cancel, errors)
}

/// Runs a worker until the agent shuts it down. Call this only in a process that an agent launched as an
/// executor.
///
/// # Errors
///
/// See [`ExecutorError`].
pub fn executor() -> Result<Outcome, ExecutorError> {
    ExecutorDriver::run(worker::Worker::default())
}
