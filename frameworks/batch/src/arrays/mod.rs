//! Runs a command many times, with another number each time: an array of steps. The framework behind `mesos submit`.
//!
//! A step is no task of Mesos: that would cost a container each. An agent gets a *worker* for each core, an executor that runs many
//! steps one after the other. The scheduler sends it numbers, and it sends back results. These messages may be lost, so both sides
//! repeat them.
//!
//! | file | |
//! | --- | --- |
//! | `steps` | the numbers: `1-100,200` |
//! | `plan` | which worker gets which steps: a state machine |
//! | `scheduler` | the actor between that and the cluster |
//! | `worker`, `runner` | the executor, and how it runs a step |
//! | `results` | what is on the disk of the user: outcomes and output |

mod messages;
mod plan;
mod results;
mod runner;
mod scheduler;
mod steps;
mod worker;

use api::resources::{ParseError, Resources};
use api::v1::FrameworkInfo;
use auth::Account;
use detector::Masters;
use libprocess::{Node, Promise, SpawnError};

pub use results::{Outcome as StepOutcome, Results, ResultsError, State, Summary, state};
pub use steps::Steps;

use crate::driver::{ExecutorDriver, ExecutorError, Outcome, SchedulerDriver, SchedulerOptions};
use crate::work::{Cancel, ExecutorCommand, NoMaster, Progress, finish};

/// How to run the steps.
#[derive(Clone, Debug)]
pub struct Options {
    /// The name of the framework, and of its tasks.
    pub name: String,
    /// The program and its arguments. `{}` stands for the number of the step.
    pub command: Vec<String>,
    /// Where it runs. Agents without this directory get no steps.
    pub directory: String,
    /// Whether `directory` has to be the one that holds the results. Otherwise any directory with that path will do.
    pub is_shared: bool,
    /// How many agents the cluster has, if that is known. The run fails when so many lack the directory; otherwise it waits.
    pub n_agents: Option<usize>,
    /// What each step has while it runs: `cpus:1;mem:128`.
    pub resources: String,
    /// How many steps run at once, at most.
    pub at_once_max: Option<usize>,
    /// The role that gets the resources.
    pub role: String,
    /// The command of the workers.
    pub executor: ExecutorCommand,
    /// The framework's account at the masters.
    pub account: Option<Account>,
}

/// Why a run has no result. What was finished until then stays on the disk.
#[derive(Debug, thiserror::Error)]
pub enum ArrayError {
    /// The text of the resources is not valid.
    #[error("`{text}` is not a list of resources; write for example cpus:1;mem:128")]
    Resources {
        /// The text.
        text: String,
        /// The error of the parser.
        source: ParseError,
    },
    /// A worker needs some itself.
    #[error("`{0}` is too little: a step needs at least {min}", min = scheduler::LEAST)]
    TooLittle(String),
    /// The run was cancelled.
    #[error("cancelled")]
    Cancelled,
    /// See [`NoMaster`].
    #[error("gave up waiting for a master")]
    NoMaster(#[from] NoMaster),
    /// The master refused the framework.
    #[error("the master refuses the framework: {0}")]
    Refused(String),
    /// Too many workers ended one after the other.
    #[error("{n} executors have ended one after the other; the last one: {last}")]
    Failing {
        /// The number of executors.
        n: u32,
        /// Why the last one has ended.
        last: String,
    },
    /// No agent has the directory of the steps.
    #[error(
        "no agent has the directory `{0}`; submit from a file system that agents share, or name a directory of theirs with --chdir"
    )]
    NoDirectory(String),
    /// The results cannot be kept.
    #[error(transparent)]
    Results(#[from] ResultsError),
    /// See [`SpawnError`].
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The scheduler ended without a result.
    #[error("the scheduler ended unexpectedly")]
    Ended,
}

/// Runs those of `steps` on the cluster of `masters` that have not succeeded by these results. Blocks until all have ended. The
/// masters must be able to reach `node`.
///
/// # Errors
/// See [`ArrayError`].
pub fn run(
    node: &Node,
    masters: Masters,
    steps: Steps,
    results: Results,
    options: Options,
    progress: impl Progress,
    cancel: &Cancel,
) -> Result<Summary, ArrayError> {
    let framework = FrameworkInfo {
        user: crate::user(),
        name: options.name.clone(),
        roles: vec![options.role.clone()],
        capabilities: vec![api::v1::framework_info::Capability {
            r#type: Some(api::v1::framework_info::capability::Type::MultiRole as i32),
        }],
        // The workers go on if their agents restart. If this program ends, the master ends them.
        checkpoint: Some(true),
        ..FrameworkInfo::default()
    };
    let needed = Resources::parse(&options.resources, "*")
        .map_err(|source| ArrayError::Resources { text: options.resources.clone(), source })?;
    let (promise, future) = Promise::new();
    let account = options.account.clone();
    let scheduler =
        scheduler::ArrayScheduler::new(options, needed, steps, results, Box::new(progress), promise)?;
    let options = SchedulerOptions { account, ..SchedulerOptions::default() };
    let driver = SchedulerDriver::start_with(node, scheduler, framework, masters, options)?;
    finish(driver, future, cancel, [ArrayError::Ended, ArrayError::Cancelled])
}

/// Runs a worker until the agent shuts it down. For programs that an agent has started.
///
/// # Errors
/// See [`ExecutorError`].
pub fn executor() -> Result<Outcome, ExecutorError> {
    ExecutorDriver::run(worker::Worker::default())
}
