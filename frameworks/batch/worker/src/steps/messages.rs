//! What a client and a step server send to each other.

use std::collections::BTreeMap;
use std::path::PathBuf;

use mesos_batch_api::protocol::Allocation;
use mesos_batch_api::{Exit, State, Usage};
use serde::{Deserialize, Serialize};

use super::mpi::{FromExchange, ToExchange, World};
use super::{PlacementError, StepNode, StepRequest};

/// The first message of a connection.
#[derive(Serialize, Deserialize)]
pub(super) struct Open {
    /// The attempt, so that a late client cannot act on the next task of an array. `None` is the current attempt.
    pub(super) sequence: Option<u64>,
    pub(super) purpose: Purpose,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Purpose {
    /// Asks for [`Reply::Allocation`].
    Describe,
    /// Keeps a job without a main process running, until the client sends its [`Exit`].
    Hold,
    /// Asks for [`Reply::Granted`]. The step has its resources until the client sends a [`StepResult`].
    Create(StepRequest),
    /// Starts ranks. [`ToNode`] and [`FromNode`] follow.
    Launch(NodeLaunch),
}

#[derive(Serialize, Deserialize)]
pub(super) enum Reply {
    Allocation(Box<Allocation>),
    Accepted,
    /// Other steps have the resources. Another reply follows.
    Waiting,
    Granted(Grant),
    Refused(PlacementError),
    /// The attempt has ended or is being terminated.
    Ended,
    /// The nodes would not have the same files, or a node lacks PMIx.
    Failed(String),
}

/// The resources of a step.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Grant {
    /// Counts from 0 in each attempt.
    pub id: u32,
    /// In the order of the job's nodes, and of the ranks.
    pub nodes: Vec<StepNode>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct StepResult {
    pub(super) exit: Exit,
    pub(super) usage: Usage,
    /// The step's state, if `exit` does not tell it.
    #[serde(default)]
    pub(super) state: Option<State>,
}

impl StepResult {
    pub(super) fn killed() -> StepResult {
        StepResult { exit: Exit { code: 0, signal: nix::libc::SIGKILL }, ..StepResult::default() }
    }
}

/// The ranks of a step on one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeLaunch {
    /// See [`Grant::id`].
    pub step: u32,
    /// The program, which is searched for in the `PATH` of `env` and then in `directory`, and its arguments.
    pub argv: Vec<String>,
    /// The environment of all ranks. Later entries win.
    pub env: Vec<(String, String)>,
    /// The working directory. A relative path starts in the worker's sandbox.
    pub directory: PathBuf,
    /// By default, the worker's.
    pub umask: Option<u32>,
    /// The soft limits of `srun`, as in [`Program::rlimits`](mesos_batch_api::Program::rlimits).
    pub rlimits: BTreeMap<String, Option<u64>>,
    /// Whether output files are appended to instead of truncated.
    pub appends: bool,
    /// Whether output is forwarded in whole lines, so that the lines of different ranks do not mix.
    pub is_line_buffered: bool,
    /// CPUs per rank for affinity. Ignored unless the ranks together use exactly the worker's CPUs.
    pub cpus_per_rank: Option<usize>,
    /// See [`StepNode::gpus`].
    pub gpus: Vec<u32>,
    /// `None` for `--mpi=none`.
    #[serde(default)]
    pub world: Option<World>,
    /// The processes to start.
    pub ranks: Vec<RankSpec>,
}

/// One process of a step.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RankSpec {
    /// Counts from 0 over all nodes of the step.
    pub rank: u32,
    /// Overrides [`NodeLaunch::env`].
    pub env: Vec<(String, String)>,
    /// The part of [`NodeLaunch::gpus`] that the rank sees.
    pub gpus: Vec<u32>,
    /// The prefix of each line of output.
    pub label: String,
    /// Connects all three streams to the client through a pseudoterminal.
    pub terminal: Option<WindowSize>,
    /// Ignored with a terminal.
    pub stdin: Source,
    /// Ignored with a terminal.
    pub stdout: Sink,
    /// Ignored with a terminal.
    pub stderr: Sink,
}

/// Where a rank's stdin comes from.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub enum Source {
    /// [`Relay::input`](super::Relay::input).
    #[default]
    Client,
    /// A file on the rank's node, relative to the working directory.
    File(PathBuf),
}

/// Where a rank's stdout or stderr goes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub enum Sink {
    /// [`Relay::events`](super::Relay::events).
    #[default]
    Client,
    /// A file on the rank's node, relative to the working directory.
    File(PathBuf),
}

/// An output stream of a rank.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum Stream {
    /// Also all output of a terminal.
    Stdout,
    /// Also the reason why a rank did not start.
    Stderr,
}

/// Columns and rows.
pub type WindowSize = (u16, u16);

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum ToNode {
    /// Carries stdin, or no data at its end. The client then waits for [`FromNode::InputTaken`], so that signals never
    /// queue behind input.
    Input,
    Signal(i32),
    Resize(WindowSize),
    Mpi(FromExchange),
}

#[derive(Serialize, Deserialize)]
pub(super) enum FromNode {
    /// Carries output.
    Output(Stream),
    /// Output could not be written to its file, for this reason.
    OutputLost(String),
    InputTaken,
    Exited {
        rank: u32,
        exit: Exit,
    },
    /// The job is being terminated, with this notice.
    Terminating(String),
    Mpi(ToExchange),
    /// A rank has failed, and the kernel has killed a process of the job for lack of memory.
    OutOfMemory,
    /// All ranks have exited, and all output has been sent.
    Done(Usage),
}
