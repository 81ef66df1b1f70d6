//! The example framework `particles`: finds where thrown particles land, from a file of trajectories.
//!
//! Each line of the file is a parabola `a,b,c`, y = a·x² + b·x + c. A particle lands at the larger root: left or right of
//! the origin. The origin itself counts as right. Without a real root the particle never lands.

pub mod chunk;
pub mod generate;
mod job;
mod landings;
mod parabola;
pub mod plot;
mod tally;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, io};

use job::{Fingerprint, ParticlesJob, ParticlesWork};
use libprocess::Node;
use mesos_auth::Account;
use mesos_compute::ledger::split;
use mesos_compute::{Cluster, WorkError, run as run_job, run_executor};
use mesos_detector::Masters;
use mesos_driver::run::{Cancel, ExecutorCommand, ProgressObserver};
use mesos_driver::{ExecutorError, Outcome};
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
    /// The file is empty.
    #[error("`{path}` is empty")]
    Empty {
        /// The path of the file.
        path: PathBuf,
    },
    /// A line is not a parabola, and [`Options::strict`] is set.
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
    /// See [`WorkError`].
    #[error(transparent)]
    Work(#[from] WorkError),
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

/// Counts the particles of a file on the cluster of `masters`, which must be able to reach `node`. Blocks
/// until the run finishes or is cancelled, and leaves no task or executor behind.
///
/// # Errors
///
/// Fails if the file is unreadable or empty, a line is malformed in strict mode, or the run is cancelled or
/// fails.
pub fn run(
    node: &Node,
    masters: impl Into<Masters>,
    options: Options,
    progress: impl ProgressObserver,
    cancel: &Cancel,
) -> Result<Summary, ParticlesError> {
    let started = node.clock().now();
    let Options { input, tasks, strict, executor, account } = options;
    let cluster = Cluster { node, masters: masters.into(), account };
    let (path, fingerprint) = open(&input)?;
    let ranges = split(fingerprint.length(), tasks.max(1));
    let tasks = ranges.len() as u64;
    let job = ParticlesJob { path, fingerprint, n_tasks: tasks };
    let finished = run_job(cluster, job, ranges, executor, Box::new(progress), cancel)?;
    let mut tally = Tally::default();
    for (_, part) in finished.ledger.parts() {
        tally.append(part);
    }
    if let (Some(first), true) = (tally.first_malformed.first(), strict) {
        return Err(ParticlesError::Malformed {
            path: input,
            line: first.line + 1,
            reason: first.reason.clone(),
            n_malformed: tally.malformed,
        });
    }
    let elapsed = node.clock().now() - started;
    Ok(Summary { tally, tasks, tasks_failed: finished.tasks_failed, elapsed })
}

/// Returns the file's absolute path, which executors need because their working directory differs, and its
/// fingerprint.
fn open(input: &Path) -> Result<(PathBuf, Fingerprint), ParticlesError> {
    let unreadable = |source| ParticlesError::Input { path: input.to_owned(), source };
    let path = input.canonicalize().map_err(unreadable)?;
    let fingerprint =
        File::open(&path).and_then(|mut file| Fingerprint::of(&mut file)).map_err(unreadable)?;
    match fingerprint.length() {
        0 => Err(ParticlesError::Empty { path: input.to_owned() }),
        _ => Ok((path, fingerprint)),
    }
}

/// Runs the executor until the agent shuts it down. Call this only in a process that an agent launched as an
/// executor.
///
/// # Errors
///
/// Fails if the executor environment is missing or invalid, or the driver cannot start.
pub fn executor() -> Result<Outcome, ExecutorError> {
    run_executor::<ParticlesWork>()
}
