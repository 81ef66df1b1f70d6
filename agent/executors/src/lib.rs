//! The built-in executors. The launcher runs each as a separate process, which exchanges libprocess messages
//! with the agent.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test waits with a deadline"))]
#![cfg_attr(not(test), deny(clippy::print_stderr, reason = "panics on a full disk; use `try_eprintln!`"))]

mod agent_call;
mod checks;
pub mod command;
pub mod default;
mod reaper;
mod status;

use std::net::IpAddr;
use std::process::ExitCode;

use mesos_api::error::with_causes;
use mesos_api::try_eprintln;
use mesos_containerizer::rootless::EXECUTOR_PORT_VARIABLE;
use mesos_containerizer::tracker::process_tree;
use mesos_driver::{EnvironmentError, Executor, ExecutorDriver, ExecutorEnvironment, ExecutorError};

pub use self::agent_call::{AgentCall, AgentCallResponse};

/// The `CommandInfo.value` that selects the batch queue's worker, which is built into the agent's binary.
pub const BATCH_WORKER_COMMAND: &str = "mesos-batch-worker";

/// Why the executor did not start.
#[derive(Debug, thiserror::Error)]
enum StartupError {
    #[error(transparent)]
    Environment(#[from] EnvironmentError),
    #[error("cannot start the thread that reaps orphans")]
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
    let environment = environment()?;
    reaper::start().map_err(StartupError::Reaper)?;
    ExecutorDriver::run_on_this_thread(executor(&environment), environment)?;
    process_tree::kill_descendants(std::process::id());
    Ok(())
}

/// Reads the settings that the agent has passed to a built-in executor.
///
/// # Errors
/// [`EnvironmentError`] if a variable is missing or invalid.
pub fn environment() -> Result<ExecutorEnvironment, EnvironmentError> {
    let mut environment = ExecutorEnvironment::read(variable)?;
    // The executor runs on the agent's host, so it can listen on the agent's address.
    environment.ip = environment.ip.or(Some(environment.agent.address().ip()));
    environment.port = variable(EXECUTOR_PORT_VARIABLE).and_then(|port| port.parse().ok()).unwrap_or(0);
    Ok(environment)
}

/// Reads an environment variable. The executor shares its environment with its task, so it ignores `LIBPROCESS_PORT` and
/// an invalid `LIBPROCESS_IP`, which may be meant for the task.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| match name {
        "LIBPROCESS_PORT" => false,
        "LIBPROCESS_IP" => value.parse::<IpAddr>().is_ok(),
        _ => true,
    })
}
