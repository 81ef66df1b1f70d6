//! Splits a job into tasks and combines their results. Shared by `pi` and `particles`.
//!
//! A [`Job`] consists of numbered units: points, or bytes. A task computes a range of them. The scheduler
//! assigns ranges to executors, retries lost tasks, and counts each unit exactly once. An executor uses one
//! core and runs its tasks sequentially. It sends partial results as best-effort framework messages, and the
//! final result in the task's terminal status update, which is delivered reliably.

mod executor;
pub mod ledger;
mod plan;
mod run;
mod scheduler;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

use std::io;
use std::ops::Range;

pub use executor::{Step, Work, run_executor};
pub use run::{Cluster, WorkError, run};

/// A job, from the scheduler's side.
pub trait Job: Send + 'static {
    /// The result for a range.
    type Result: Send + 'static;
    /// Why an executor's result is invalid.
    type Error: std::error::Error;

    /// The name of the framework, and the prefix of its task and executor ids.
    fn name(&self) -> &'static str;

    /// The number of units.
    fn length(&self) -> u64;

    /// Returns the maximum queue length per executor. Short tasks need a long queue, so that executors do not
    /// wait for offers. Long tasks need a short one, so that agents that register later get some work.
    fn tasks_at_once(&self) -> usize;

    /// The data of the task for a range. `payload` is the result of [`fetch`](Self::fetch).
    fn task_data(&self, range: &Range<u64>, payload: Option<Vec<u8>>) -> Vec<u8>;

    /// Decodes and validates an executor's result. The data is untrusted.
    fn read_answer(&self, data: &[u8]) -> Result<TaskOutput<Self::Result>, Self::Error>;

    /// Reads the input of a range, for executors that cannot read it themselves. `None` if the job has no input.
    fn fetch(&self, range: Range<u64>) -> Option<Fetch> {
        let _ = range;
        None
    }
}

/// Reads the input of a range. May block.
pub type Fetch = Box<dyn FnOnce() -> io::Result<Vec<u8>> + Send>;

/// A decoded message from an executor.
pub enum TaskOutput<R> {
    /// The result for the task's range, or for a prefix of it.
    Result(Range<u64>, R),
    /// The executor cannot read the input.
    NoInput,
}
