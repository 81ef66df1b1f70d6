//! The messages between an agent and its supervisor.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Capture, Captured, Failure, Stop};

/// The version of these messages, and of the state that a supervisor passes to its successor. From 1.0.0 on, a release
/// that changes it must first greet with the previous version, and read that version's state. [`Request::Hello`] and [`Event::Unsupported`]
/// never change.
pub(crate) const VERSION: u32 = 4;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// The first request. `program` is the agent's binary. If `has_descriptor` is set, it is executed through the
    /// descriptor that comes with the request.
    Hello {
        version: u32,
        program: PathBuf,
        has_descriptor: bool,
    },
    /// Comes with the descriptors of [`Files`](crate::Files). Answered in order, with [`Event::Created`].
    Create(Box<Spec>),
    Start(String),
    Signal(String, Delivery),
    /// With the grace period.
    Stop(String, Duration),
    Kill(String),
    Acknowledge(String),
    /// Replaces the lease.
    Renew(Lease),
    /// Answered with [`Event::Pong`].
    Ping,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Event {
    /// Answers `Hello` with all containers.
    Welcome(BTreeMap<String, Status>),
    /// Answers `Hello` with the version that the supervisor speaks.
    Unsupported(u32),
    /// Follows `Welcome` with the reason for which the supervisor has not executed the agent's binary.
    NotUpgraded(String),
    /// The pid of the container's first process.
    Created(Result<u32, Refusal>),
    Running(String),
    Exited(String, Exit),
    Pong,
}

/// A container to create.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Spec {
    /// Unique among the containers that have not exited.
    pub name: String,
    /// The name of the container that this one is nested in.
    pub parent: Option<String>,
    /// Whether the exit is kept until it is acknowledged.
    pub is_checkpointed: bool,
    /// What a restarted agent needs to know about the running container. It may hold secrets, and never reaches a disk.
    pub record: String,
    /// How the first process appears in process listings.
    pub title: Title,
    /// How the output is written to the sandbox. `None` if the agent reads it.
    pub capture: Option<Capture>,
    /// `None` for a container that stops itself, such as an executor.
    pub deadlines: Option<Deadlines>,
    /// Whether the container runs only while the lease holds. See [`Client::renew`](crate::Client::renew).
    pub is_leased: bool,
}

/// When leased containers end, by `CLOCK_MONOTONIC`. The default has expired.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Lease {
    /// They are asked to exit, and no longer start.
    pub(crate) stop_at: Duration,
    pub(crate) kill_at: Duration,
}

/// When and how the supervisor stops a container.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Deadlines {
    /// How the program is asked to exit.
    pub stop: Stop,
    /// How long the program may run.
    pub time_limit: Option<Duration>,
    /// How long the container keeps running without an agent.
    pub agent_timeout: Duration,
    /// The grace period after that.
    pub grace: Duration,
}

/// Why a container was asked to exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// An agent called [`Client::stop`](crate::Client::stop).
    Requested,
    /// See [`Deadlines::time_limit`].
    TimeLimit,
    /// See [`Deadlines::agent_timeout`].
    AgentDown,
    /// See [`Spec::is_leased`].
    Lease,
}

/// The command line `mesos containerizer VERB ID`, and the environment `MESOS_DIRECTORY=SANDBOX`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Title {
    /// `launch` or `fetch`.
    pub verb: String,
    /// The container's ID. It is truncated to about 250 bytes.
    pub id: String,
    /// The sandbox's path on the host.
    pub sandbox: PathBuf,
}

/// Why a container was not created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// A container with this name has not exited yet.
    #[error("a container with this ID is still running")]
    Exists,
    /// The parent container is unknown or has exited.
    #[error("the parent container is not running")]
    NoParent,
    /// A system call failed, with this message.
    #[error("{0}")]
    Os(String),
}

/// A signal and the processes that get it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delivery {
    /// All of the container's processes get the signal with this number.
    All(i32),
    /// The program is asked to exit.
    Stop(Stop),
}

/// What the supervisor knows about a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The first process, in the supervisor's PID namespace. Meaningless once the container has exited.
    pub pid: u32,
    /// How far the container has come.
    pub state: State,
    /// [`Spec::record`]. Empty once the first process has exited.
    pub record: String,
}

/// The lifecycle of a container, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// The first process waits to be started.
    Created,
    /// The first process is setting up the container.
    Starting,
    /// The program has been executed.
    Running,
    /// The first process has exited. Other processes or unwritten output may be left.
    Exiting(Exit),
    /// Nothing is left.
    Exited(Exit),
}

impl State {
    /// Returns whether the first process has yet to exit.
    pub fn is_alive(&self) -> bool {
        matches!(self, State::Created | State::Starting | State::Running)
    }

    /// Returns whether the container was ever started, so that its program may have run.
    pub fn was_started(&self) -> bool {
        match self {
            State::Created => false,
            State::Starting | State::Running => true,
            State::Exiting(exit) | State::Exited(exit) => exit.was_started,
        }
    }
}

/// How a container's first process exited.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// The raw wait status. See waitpid(2).
    pub status: i32,
    /// See [`State::was_started`].
    pub was_started: bool,
    /// The first reason for which it was asked to exit, if any.
    pub cause: Option<Cause>,
    /// Set if the status is not the program's.
    pub failure: Option<Failure>,
    /// What has become of its output.
    pub output: Captured,
}
