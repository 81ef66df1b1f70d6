//! Runs a job on a cluster and waits for its result.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use api::v1::{CommandInfo, FrameworkId, FrameworkInfo};
use auth::Account;
use detector::Masters;
use libprocess::{Future, Node, Promise, SpawnError};

use super::scheduler::WorkScheduler;
use super::{Job, Progress};
use crate::driver::{Scheduler, SchedulerDriver, SchedulerOptions};
use crate::ledger::Ledger;

/// How often a run checks whether it was cancelled.
const CANCEL_POLL: Duration = Duration::from_millis(20);
/// The time that a driver has to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The command with which agents start the executor.
#[derive(Clone, Debug)]
pub struct ExecutorCommand {
    /// The path of the program, which must be the same on every agent.
    pub program: PathBuf,
    /// The arguments, without the program's name.
    pub arguments: Vec<String>,
}

impl ExecutorCommand {
    /// This program, with an argument that makes it the executor.
    pub fn this_program(argument: &str) -> io::Result<ExecutorCommand> {
        Ok(ExecutorCommand { program: std::env::current_exe()?, arguments: vec![argument.to_owned()] })
    }

    pub(crate) fn to_command_info(&self) -> CommandInfo {
        let program = path_text(&self.program);
        let mut arguments = vec![program.clone()];
        arguments.extend(self.arguments.iter().cloned());
        CommandInfo { shell: Some(false), value: Some(program), arguments, ..Default::default() }
    }
}

fn path_text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Cancels a run from another thread.
#[derive(Clone, Debug, Default)]
pub struct Cancel(Arc<AtomicBool>);

impl Cancel {
    /// A new one, not cancelled.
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

/// How long a run waits until a master has registered the framework.
const MASTER_TIMEOUT: Duration = Duration::from_secs(60);

/// No master has registered the framework, because none answers or leads.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NoMaster(String);

impl NoMaster {
    /// The error of a run that has waited too long. `None` while it should wait on: always, once the framework was
    /// registered, because it may have tasks.
    pub(crate) fn after_timeout(
        why: &str,
        since_start: Duration,
        framework: Option<&FrameworkId>,
    ) -> Option<NoMaster> {
        (framework.is_none() && since_start > MASTER_TIMEOUT).then(|| NoMaster(why.to_owned()))
    }
}

/// Why a run has no result.
#[derive(Debug, thiserror::Error)]
pub enum WorkError {
    /// The run was cancelled.
    #[error("cancelled")]
    Cancelled,
    /// See [`NoMaster`].
    #[error("gave up waiting for a master")]
    NoMaster(#[from] NoMaster),
    /// The master refused the framework.
    #[error("the master refuses the framework: {0}")]
    Refused(String),
    /// Too many tasks failed one after the other.
    #[error("{n} tasks failed one after the other; the last one: {last}")]
    Failing {
        /// The number of tasks.
        n: u32,
        /// Why the last one failed.
        last: String,
    },
    /// The input could not be read.
    #[error("could not read the input")]
    Input(#[source] io::Error),
    /// See [`SpawnError`].
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// The scheduler ended without a result.
    #[error("the scheduler ended unexpectedly")]
    Ended,
}

/// The result of a run.
pub(crate) struct Finished<J: Job> {
    pub(crate) ledger: Ledger<J::Result>,
    /// Tasks that were lost or failed, and ran again.
    pub(crate) tasks_failed: u64,
}

/// The cluster that runs a job.
pub(crate) struct Cluster<'a> {
    /// The masters must be able to reach it.
    pub(crate) node: &'a Node,
    pub(crate) masters: Masters,
    /// The framework's account there.
    pub(crate) account: Option<Account>,
}

/// Computes `job` on a cluster, with a task for each of `ranges`. Blocks until the result is complete.
pub(crate) fn run<J: Job>(
    cluster: Cluster<'_>,
    job: J,
    ranges: Vec<Range<u64>>,
    executor: ExecutorCommand,
    progress: Box<dyn Progress>,
    cancel: &Cancel,
) -> Result<Finished<J>, WorkError> {
    let framework = FrameworkInfo { user: crate::user(), name: job.name().to_owned(), ..Default::default() };
    let (promise, future) = Promise::new();
    let scheduler = WorkScheduler::new(job, ranges, executor, progress, promise);
    let Cluster { node, masters, account } = cluster;
    let options = SchedulerOptions { account, ..SchedulerOptions::default() };
    let driver = SchedulerDriver::start_with(node, scheduler, framework, masters, options)?;
    finish(driver, future, cancel, [WorkError::Ended, WorkError::Cancelled])
}

/// Waits for the result of a scheduler, and ends its driver. The errors are for a scheduler that ends without a result, and for a run that
/// was cancelled.
pub(crate) fn finish<S: Scheduler, T: Send + 'static, E: Send + 'static>(
    driver: SchedulerDriver<S>,
    result: Future<Result<T, E>>,
    cancel: &Cancel,
    [ended, cancelled]: [E; 2],
) -> Result<T, E> {
    let (sender, receiver) = channel();
    // Fails only when the run was cancelled.
    result.settled(move |result| _ = sender.send(result));
    let result = loop {
        match receiver.recv_timeout(CANCEL_POLL) {
            Ok(Ok(result)) => break result,
            Ok(Err(_)) | Err(RecvTimeoutError::Disconnected) => break Err(ended),
            Err(RecvTimeoutError::Timeout) if cancel.is_cancelled() => break Err(cancelled),
            Err(RecvTimeoutError::Timeout) => {}
        }
    };
    driver.stop(false);
    if driver.gone().wait(STOP_TIMEOUT).is_err() {
        tracing::warn!("the driver did not end in time");
    }
    result
}
