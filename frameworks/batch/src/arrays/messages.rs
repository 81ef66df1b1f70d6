//! What scheduler and workers send each other. Any of it may be lost, or arrive twice.

/// What a worker runs: the data of its task.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Program {
    /// `{}` stands for the number of the step.
    #[prost(string, repeated, tag = "1")]
    pub(super) command: Vec<String>,
    #[prost(string, tag = "2")]
    pub(super) directory: String,
    /// What shows that the agent's `directory` is the user's, and not another one with the same path.
    #[prost(message, optional, tag = "3")]
    pub(super) marker: Option<Marker>,
}

/// A file that the scheduler has written for this run.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Marker {
    /// Relative to the directory of the program.
    #[prost(string, tag = "1")]
    pub(super) path: String,
    #[prost(string, tag = "2")]
    pub(super) content: String,
}

/// From the scheduler to a worker.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Orders {
    /// Steps to run after those that it has. It ignores those that it has had.
    #[prost(uint64, repeated, tag = "1")]
    pub(super) steps: Vec<u64>,
    /// Steps whose results are on the user's disk. The worker can forget them.
    #[prost(uint64, repeated, tag = "2")]
    pub(super) stored: Vec<u64>,
    /// How many steps to give back, because others have nothing to do.
    #[prost(uint64, tag = "3")]
    pub(super) n_to_return: u64,
}

/// From a worker to the scheduler.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Report {
    #[prost(message, repeated, tag = "1")]
    pub(super) results: Vec<StepResult>,
    /// Steps that it has not begun, and gives back.
    #[prost(uint64, repeated, tag = "2")]
    pub(super) returned: Vec<u64>,
    /// The steps that it has not finished, in a report that comes regularly. `None` in others.
    #[prost(uint64, optional, tag = "3")]
    pub(super) n_left: Option<u64>,
    /// Why no step can run on this agent.
    #[prost(string, optional, tag = "4")]
    pub(super) wrong_directory: Option<String>,
}

/// The result of a step.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct StepResult {
    #[prost(uint64, tag = "1")]
    pub(super) step: u64,
    /// The exit status, unless a signal has ended it.
    #[prost(int32, optional, tag = "2")]
    pub(super) exit: Option<i32>,
    #[prost(int32, optional, tag = "3")]
    pub(super) signal: Option<i32>,
    /// Why it did not start or was given up.
    #[prost(string, optional, tag = "4")]
    pub(super) error: Option<String>,
    #[prost(uint64, tag = "5")]
    pub(super) micros: u64,
    /// What it has written, up to a limit.
    #[prost(bytes = "vec", tag = "6")]
    pub(super) stdout: Vec<u8>,
    #[prost(bytes = "vec", tag = "7")]
    pub(super) stderr: Vec<u8>,
}

impl StepResult {
    /// The bytes of its output.
    pub(super) fn size(&self) -> usize {
        self.stdout.len() + self.stderr.len()
    }
}
