//! The built-in executors, for task groups and for tasks in Docker containers. The launcher runs each as a separate process, which exchanges libprocess messages
//! with the agent.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test waits with a deadline"))]
#![cfg_attr(not(test), deny(clippy::print_stderr, reason = "panics on a full disk; use `try_eprintln!`"))]

mod agent_call;
pub mod default;
pub mod docker;
pub mod kill;
mod reaper;
mod status;

use std::process::ExitCode;

use mesos_api::error::with_causes;
use mesos_api::try_eprintln;
use mesos_driver::{EnvironmentError, Executor, ExecutorDriver, ExecutorEnvironment, ExecutorError};

pub use self::agent_call::{AgentCall, AgentCallResponse};
pub use self::status::{reports_health_details, supports_killing};

/// Why the executor did not start.
#[derive(Debug, thiserror::Error)]
enum StartupError {
    #[error(transparent)]
    Environment(#[from] EnvironmentError),
    #[error("cannot arrange for orphans to be reaped")]
    Reaper(#[source] std::io::Error),
    #[error(transparent)]
    Driver(#[from] ExecutorError),
}

/// Runs an executor until it terminates, then kills all processes that it left running.
fn run<E: Executor>(executor: impl FnOnce(&ExecutorEnvironment) -> E) -> ExitCode {
    match run_to_completion(executor) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            try_eprintln!("{}", with_causes(&error));
            ExitCode::FAILURE
        }
    }
}

fn run_to_completion<E: Executor>(
    executor: impl FnOnce(&ExecutorEnvironment) -> E,
) -> Result<(), StartupError> {
    let environment = ExecutorEnvironment::of_built_in()?;
    reaper::start().map_err(StartupError::Reaper)?;
    ExecutorDriver::run_on_this_thread(executor(&environment), environment)?;
    mesos_process_tree::kill_descendants();
    Ok(())
}
