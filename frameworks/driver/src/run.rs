//! Runs a scheduler to completion from a blocking program, with cancellation and progress reports.

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use libprocess::{Future, SpawnError};
use mesos_api::try_eprintln;
use mesos_api::v1::FrameworkId;

pub use crate::command::ExecutorCommand;
pub use crate::scheduler::AuthFailure;
use crate::{Outcome, QueueError, Scheduler, SchedulerDriver};

/// The `failover_timeout` of a framework that lives as long as its program. A master cannot tell a reset connection from
/// a killed program, so this is both the time to reconnect and the time for which a killed program's tasks keep running.
pub const FAILOVER_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a run checks whether it was cancelled.
const CANCEL_POLL: Duration = Duration::from_millis(20);
/// How long to wait for a driver to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A cancellation token for stopping a run from another thread.
#[derive(Clone, Debug, Default)]
pub struct Cancel(Arc<AtomicBool>);

impl Cancel {
    /// Creates a token that is not cancelled.
    pub fn new() -> Cancel {
        Cancel::default()
    }

    /// Cancels the run: the master removes the framework and its executors.
    pub fn cancel(&self) {
        self.0.store(true, Ordering::Release);
    }

    /// Whether [`cancel`](Self::cancel) was called.
    pub fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// Timeout for the framework's first registration.
const MASTER_TIMEOUT: Duration = Duration::from_secs(60);

/// The framework could not register, because no master is reachable or leading.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NoMaster(String);

impl NoMaster {
    /// Returns the error once the registration timeout has expired. A framework that has been registered
    /// never times out, because it may have running tasks.
    pub fn after_timeout(
        why: &str,
        since_start: Duration,
        framework: Option<&FrameworkId>,
    ) -> Option<NoMaster> {
        (framework.is_none() && since_start > MASTER_TIMEOUT).then(|| NoMaster(why.to_owned()))
    }
}

/// The usual reasons why a framework stops without a result.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The run was cancelled.
    #[error("cancelled")]
    Cancelled,
    /// See [`NoMaster`].
    #[error("gave up waiting for a master")]
    NoMaster(#[from] NoMaster),
    /// The master rejected the framework. Holds the message of [`Scheduler::error`].
    #[error("the master rejected the framework: {0}")]
    Refused(String),
    /// See [`QueueError`].
    #[error(transparent)]
    Queue(#[from] QueueError),
    /// The scheduler could not read the input of its tasks.
    #[error("could not read the input")]
    Input(#[source] std::io::Error),
    /// See [`SpawnError`].
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The scheduler terminated without a result.
    #[error("the scheduler terminated unexpectedly")]
    Terminated,
}

impl Default for WaitErrors<RunError> {
    fn default() -> Self {
        WaitErrors { terminated: RunError::Terminated, cancelled: RunError::Cancelled }
    }
}

/// The errors that [`wait_for_result`] returns if the scheduler delivers no result.
#[derive(Debug)]
pub struct WaitErrors<E> {
    /// Returned if the scheduler terminates without a result.
    pub terminated: E,
    /// Returned if the run is cancelled.
    pub cancelled: E,
}

/// Waits for a scheduler's result, then stops its driver.
///
/// # Errors
///
/// Returns the scheduler's own error, or one of `errors`.
pub fn wait_for_result<S: Scheduler, T: Send + 'static, E: Send + 'static>(
    driver: SchedulerDriver<S>,
    result: Future<Result<T, E>>,
    cancel: &Cancel,
    errors: WaitErrors<E>,
) -> Result<T, E> {
    let (sender, receiver) = channel();
    // Fails only when the run was cancelled.
    result.on_complete(move |result| _ = sender.send(result));
    let result = loop {
        match receiver.recv_timeout(CANCEL_POLL) {
            Ok(Ok(result)) => break result,
            Ok(Err(_)) | Err(RecvTimeoutError::Disconnected) => break Err(errors.terminated),
            Err(RecvTimeoutError::Timeout) if cancel.is_cancelled() => break Err(errors.cancelled),
            Err(RecvTimeoutError::Timeout) => {}
        }
    };
    driver.stop(false);
    if driver.terminated().wait(STOP_TIMEOUT).is_err() {
        tracing::warn!("the driver did not stop in time");
    }
    result
}

/// Receives progress reports from a run. The methods run on the scheduler's actor and must not block.
pub trait ProgressObserver: Send + 'static {
    /// Called with the latest progress counters.
    fn changed(&mut self, state: &ProgressCounters);

    /// Called with a message for the user.
    fn note(&mut self, text: &str) {
        let _ = text;
    }
}

/// Ignores the progress.
impl ProgressObserver for () {
    fn changed(&mut self, _: &ProgressCounters) {}
}

/// Prints the messages for the user to stderr, and ignores the counters.
#[derive(Clone, Copy, Debug)]
pub struct PrintNotes;

impl ProgressObserver for PrintNotes {
    fn changed(&mut self, _: &ProgressCounters) {}

    fn note(&mut self, text: &str) {
        try_eprintln!("{text}");
    }
}

/// Returns the exit status of a scheduler or executor program, after printing the reason for a failure to stderr.
pub fn exit_code(result: Result<Outcome, Box<dyn std::error::Error>>) -> ExitCode {
    match result {
        Ok(Outcome::Stopped) => return ExitCode::SUCCESS,
        Ok(Outcome::Aborted(reason)) => try_eprintln!("aborted: {}", reason.unwrap_or_default()),
        Err(error) => try_eprintln!("{}", mesos_api::error::with_causes(&*error)),
    }
    ExitCode::FAILURE
}

/// The progress of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProgressCounters {
    /// Units with a result: points, or bytes of a file.
    pub done: u64,
    /// Total number of units.
    pub total: u64,
    /// Running executors.
    pub executors: usize,
    /// Tasks that were launched and have not terminated.
    pub tasks_running: usize,
    /// Tasks that have finished.
    pub tasks_finished: u64,
    /// Tasks that were lost or failed. Their ranges are retried.
    pub tasks_failed: u64,
}
