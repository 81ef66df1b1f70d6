//! Splits a job into tasks and adds up their results. Shared by `pi` and `particles`.
//!
//! A [`Job`] consists of numbered units: points, or bytes. A task computes a range of them. The scheduler assigns ranges
//! to executors, runs lost tasks again, and counts each unit once. An executor uses one core and computes one task after
//! the other. It sends partial results as framework messages, which may be lost, and the final result with the task's
//! last status update, which arrives.

mod executor;
mod plan;
mod run;
mod scheduler;
#[cfg(test)]
pub(crate) mod testing;

pub use executor::{Step, Work, run_executor};
pub use run::{Cancel, ExecutorCommand, NoMaster, WorkError};
pub(crate) use run::{Cluster, finish, run};

use std::io;
use std::ops::Range;

/// A job, from the scheduler's side.
pub(crate) trait Job: Send + 'static {
    /// The result for a range.
    type Result: Send + 'static;

    /// The name of the framework, and the prefix of its task and executor ids.
    fn name(&self) -> &'static str;

    /// The number of units.
    fn length(&self) -> u64;

    /// The longest queue of tasks at one executor. Short tasks need a long queue, so that an executor need not wait for
    /// offers. Long tasks need a short one, so that agents that register later get some of them.
    fn tasks_at_once(&self) -> usize;

    /// The data of the task for a range. `payload` is the result of [`fetch`](Self::fetch).
    fn task_data(&self, range: &Range<u64>, payload: Option<Vec<u8>>) -> Vec<u8>;

    /// Reads and checks an executor's answer. Any process may have sent it.
    fn read_answer(&self, data: &[u8]) -> Result<Answer<Self::Result>, String>;

    /// Reads the input of a range, for executors that cannot read it themselves. `None` if the job has no input.
    fn fetch(&self, range: Range<u64>) -> Option<Fetch> {
        let _ = range;
        None
    }
}

/// Reads the input of a range. May block.
pub(crate) type Fetch = Box<dyn FnOnce() -> io::Result<Vec<u8>> + Send>;

/// The answer of an executor.
pub(crate) enum Answer<R> {
    /// The result for a range: that of the task, or its first part.
    Result(Range<u64>, R),
    /// The executor cannot read the input.
    NoInput,
}

/// Follows the progress of a run. The scheduler's actor calls these methods; they must not block.
pub trait Progress: Send + 'static {
    /// The numbers have changed.
    fn changed(&mut self, state: &RunState);

    /// A message for the user.
    fn note(&mut self, text: &str) {
        let _ = text;
    }
}

/// Ignores the progress.
impl Progress for () {
    fn changed(&mut self, _: &RunState) {}
}

/// The progress of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunState {
    /// Units with a result: points, or bytes of a file.
    pub done: u64,
    /// Units in all.
    pub total: u64,
    /// Running executors.
    pub executors: usize,
    /// Tasks that were launched and have not ended.
    pub tasks_running: usize,
    /// Tasks that have finished.
    pub tasks_finished: u64,
    /// Tasks that were lost or failed. Their ranges run again.
    pub tasks_failed: u64,
}
