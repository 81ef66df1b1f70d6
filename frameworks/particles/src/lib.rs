//! The example framework `particles`: finds where thrown particles land, from a file of trajectories.
//!
//! Each line of the file is a parabola `a,b,c`, y = a·x² + b·x + c. A particle lands at the larger root: left or right of
//! the origin. The origin itself counts as right. Without a real root the particle never lands.
//!
//! Read `scheduler.rs` and `executor.rs` first. `examples/` has the `main` function that makes this crate a program.
//!
//! The result does not depend on how the work was split, or on which tasks ran twice.

#![cfg_attr(not(test), deny(clippy::print_stderr, reason = "panics on a full disk; use `try_eprintln!`"))]

pub mod chunk;
mod executor;
pub mod generate;
mod input;
mod landings;
mod parabola;
pub mod plot;
mod scheduler;
mod tally;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, io};

use libprocess::{Node, Promise};
use mesos_api::v1::FrameworkInfo;
use mesos_api::v1::framework_info::{Capability, capability};
use mesos_driver::run::{
    Cancel, ExecutorCommand, FAILOVER_TIMEOUT, ProgressObserver, RunError, WaitErrors, wait_for_result,
};
use mesos_driver::{
    Account, ExecutorDriver, ExecutorError, Masters, Outcome, SchedulerDriver, SchedulerOptions,
};
use tally::Tally;

/// The input, and how to split it.
#[derive(Clone, Debug)]
pub struct Options {
    /// The path of the file.
    pub input: PathBuf,
    /// The number of tasks. There are fewer if the file has fewer bytes.
    pub tasks: u64,
    /// Whether a malformed line is an error.
    pub strict: bool,
    /// The program that runs [`executor`].
    pub executor: ExecutorCommand,
    /// The role to which resources are allocated. `None` is `*`.
    pub role: Option<String>,
    /// The credential for authenticating with the master.
    pub account: Option<Account>,
}

/// An error that aborts a run.
#[derive(Debug, thiserror::Error)]
pub enum ParticlesError {
    /// The file cannot be read.
    #[error("could not read `{path}`")]
    Input {
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file is empty, or has only blank lines.
    #[error("`{path}` is empty")]
    Empty {
        /// The path of the file.
        path: PathBuf,
    },
    /// A line is not a parabola, and [`Options::strict`] is set or no line is a parabola.
    #[error("`{path}`, line {line}: {reason} (malformed lines: {n_malformed})")]
    Malformed {
        /// The path of the file.
        path: PathBuf,
        /// The number of the first malformed line, from 1.
        line: u64,
        /// Why the line is malformed.
        reason: String,
        /// The number of malformed lines.
        n_malformed: u64,
    },
    /// See [`RunError`].
    #[error(transparent)]
    Run(#[from] RunError),
}

/// The result of a run. Displays as `left = 2, right = 3, never = 1 (20 tasks, 7 lines, 1 malformed, 1.2 s)`.
#[derive(Clone, Debug)]
pub struct Summary {
    /// The counts, the plot data and the malformed lines.
    pub tally: Tally,
    /// The number of ranges of the file that tasks computed.
    pub tasks: u64,
    /// Number of tasks that were lost or failed, and were retried.
    pub tasks_failed: u64,
    /// The duration of the run.
    pub elapsed: Duration,
}

impl Summary {
    /// Returns a message for each of the first malformed lines, such as ``line 5: 1 fields instead of the
    /// three of `a,b,c` ``. If there are more, the last message gives their number.
    pub fn malformed_lines(&self) -> Vec<String> {
        let named = self.tally.first_malformed.iter();
        let mut lines: Vec<String> = named.map(|it| format!("line {}: {}", it.line + 1, it.reason)).collect();
        let more = self.tally.malformed.saturating_sub(lines.len() as u64);
        if more > 0 {
            lines.push(format!("and {more} more"));
        }
        lines
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tally { left, right, never, lines, malformed, .. } = &self.tally;
        let (tasks, elapsed) = (self.tasks, self.elapsed.as_secs_f64());
        write!(f, "left = {left}, right = {right}, never = {never} ")?;
        write!(f, "({tasks} tasks, {lines} lines, {malformed} malformed, {elapsed:.1} s)")
    }
}

/// Counts the particles of a file on the cluster of `masters`. Blocks
/// until the run finishes or is cancelled, and leaves no task or executor behind.
///
/// # Errors
///
/// Fails if the file is unreadable or empty, all lines are malformed, a line is malformed in strict mode, or the run is
/// cancelled or fails.
pub fn run(
    node: &Node,
    masters: impl Into<Masters>,
    options: Options,
    progress: impl ProgressObserver,
    cancel: &Cancel,
) -> Result<Summary, ParticlesError> {
    let started = node.clock().now();
    let Options { input: path, tasks, strict, executor, role, account } = options;
    let input = match input::Input::new(&path) {
        Ok(input) if input.length > 0 => input,
        Ok(_) => return Err(ParticlesError::Empty { path }),
        Err(source) => return Err(ParticlesError::Input { path, source }),
    };
    let tasks = tasks.clamp(1, input.length);

    let (promise, result) = Promise::new();
    let driver_options = SchedulerOptions { account, ..SchedulerOptions::default() };
    let scheduler = scheduler::ParticlesScheduler::new(input, tasks, executor, Box::new(progress), promise);
    #[allow(deprecated, reason = "frameworks without MULTI_ROLE use `role`")]
    let framework = FrameworkInfo {
        user: mesos_driver::user(),
        name: "particles".to_owned(),
        role,
        failover_timeout: Some(FAILOVER_TIMEOUT.as_secs_f64()),
        // Without it, agents that have a GPU make no offers.
        capabilities: vec![Capability { r#type: Some(capability::Type::GpuResources.into()) }],
        ..Default::default()
    };
    let driver = SchedulerDriver::start_with(node, scheduler, framework, masters, driver_options)
        .map_err(RunError::from)?;
    let (mut parts, tasks_failed) = wait_for_result(driver, result, cancel, WaitErrors::default())?;

    parts.sort_by_key(|part| part.range.start);
    let mut tally = Tally::default();
    parts.iter().for_each(|part| tally.append(&part.tally));
    if let (Some(first), true) = (tally.first_malformed.first(), strict || tally.particles() == 0) {
        return Err(ParticlesError::Malformed {
            path,
            line: first.line + 1,
            reason: first.reason.clone(),
            n_malformed: tally.malformed,
        });
    }
    if tally.particles() == 0 {
        return Err(ParticlesError::Empty { path });
    }
    let elapsed = node.clock().now() - started;
    Ok(Summary { tally, tasks, tasks_failed, elapsed })
}

/// Runs the executor until the agent shuts it down. Call this only in a process that an agent launched as an
/// executor.
///
/// # Errors
///
/// Fails if the executor environment is missing or invalid, or the driver cannot start.
pub fn executor() -> Result<Outcome, ExecutorError> {
    ExecutorDriver::run(executor::ParticlesExecutor::default())
}
