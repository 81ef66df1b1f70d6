//! Framework messages between the scheduler and its workers. Any of them may be lost or duplicated.

/// The command that a worker runs, sent as its task's `data`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Program {
    /// The argv. `{}` is replaced with the array task's index.
    #[prost(string, repeated, tag = "1")]
    pub(super) command: Vec<String>,
    #[prost(string, tag = "2")]
    pub(super) directory: String,
    /// Verifies that `directory` on the agent is the submitter's directory, not another with the same path.
    #[prost(message, optional, tag = "3")]
    pub(super) marker: Option<Marker>,
    /// `{}` in a value is replaced with the array task's index.
    #[prost(btree_map = "string, string", tag = "4")]
    pub(super) env: std::collections::BTreeMap<String, String>,
}

/// A file that the scheduler writes for this run.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Marker {
    /// Relative to the program's working directory.
    #[prost(string, tag = "1")]
    pub(super) path: String,
    #[prost(string, tag = "2")]
    pub(super) content: String,
}

/// A message from the scheduler to a worker.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct WorkerCommand {
    /// Indices to append to the worker's queue. The worker ignores duplicates.
    #[prost(uint64, repeated, tag = "1")]
    pub(super) indices: Vec<u64>,
    /// Indices whose results the scheduler has written to disk, so the worker can drop them.
    #[prost(uint64, repeated, tag = "2")]
    pub(super) stored: Vec<u64>,
    /// Number of queued array tasks to return, so that idle workers can take them.
    #[prost(uint64, tag = "3")]
    pub(super) n_to_return: u64,
}

/// A message from a worker to the scheduler.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Report {
    #[prost(message, repeated, tag = "1")]
    pub(super) results: Vec<ArrayTaskResult>,
    /// Indices that the worker has not started and is returning.
    #[prost(uint64, repeated, tag = "2")]
    pub(super) returned: Vec<u64>,
    /// Number of unfinished array tasks. Set only in periodic reports.
    #[prost(uint64, optional, tag = "3")]
    pub(super) n_left: Option<u64>,
    /// Set if the working directory is unusable on this agent.
    #[prost(string, optional, tag = "4")]
    pub(super) wrong_directory: Option<String>,
}

/// The result of one array task.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct ArrayTaskResult {
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
    /// The exit code, unless the process was killed by a signal.
    #[prost(int32, optional, tag = "2")]
    pub(super) exit: Option<i32>,
    #[prost(int32, optional, tag = "3")]
    pub(super) signal: Option<i32>,
    /// Why the array task failed to start or was abandoned.
    #[prost(string, optional, tag = "4")]
    pub(super) error: Option<String>,
    #[prost(uint64, tag = "5")]
    pub(super) micros: u64,
    /// The captured stdout, truncated to a limit.
    #[prost(bytes = "vec", tag = "6")]
    pub(super) stdout: Vec<u8>,
    #[prost(bytes = "vec", tag = "7")]
    pub(super) stderr: Vec<u8>,
}

impl ArrayTaskResult {
    /// Returns the combined size of stdout and stderr in bytes.
    pub(super) fn size(&self) -> usize {
        self.stdout.len() + self.stderr.len()
    }
}
