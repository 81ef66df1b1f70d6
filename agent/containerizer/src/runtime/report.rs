//! What the containerizer tells the agent about a container.

use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{ContainerId, NetworkInfo, Resource, TaskState, TaskStatus};
use mesos_supervisor::{Captured, Cause};

/// A container lifecycle event, sent by the containerizer to the agent.
#[derive(Debug, Clone)]
pub struct Report {
    /// The container that the event is about.
    pub container_id: ContainerId,
    /// The event.
    pub kind: ReportKind,
}

/// The kind of a container lifecycle event.
#[derive(Debug, Clone)]
pub enum ReportKind {
    /// The container waits for an image. Repeated every few seconds, with a description of the progress.
    Pulling(String),
    /// The images are in the store. Sent only after `Pulling`.
    Pulled,
    /// The container's first process has started.
    Forked {
        /// The pid of the first process.
        pid: u32,
        /// The container's own networks. Empty on the host network.
        networks: Vec<NetworkInfo>,
    },
    /// A command task's files are fetched, and it waits for [`Containerizer::start`](super::Containerizer::start).
    Ready,
    /// A command task's program has been executed. Also sent after recovery, and before the termination of a program that
    /// has exited at once. The status has only the results of checks.
    Running(Box<TaskStatus>),
    /// A check of a command task has a result to report.
    Checked {
        /// Has only a reason, a message and the results of checks.
        status: Box<TaskStatus>,
        /// Whether the task has failed too many health checks.
        must_be_killed: bool,
    },
    /// The container has terminated and all of its processes have exited.
    Terminated(Termination),
}

/// How a container terminated.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Termination {
    /// The raw wait status of the first process, if known. See waitpid(2).
    pub status: Option<i32>,
    /// The terminal state for the container's tasks, if the containerizer determines it, for example after a
    /// limit was exceeded.
    pub state: Option<TaskState>,
    /// The reason for the tasks' terminal status updates.
    pub reason: Option<Reason>,
    /// A human-readable description.
    pub message: String,
    /// The resources whose limits the container exceeded.
    pub limited_resources: Vec<Resource>,
    /// What has become of its output.
    pub output: Captured,
    /// Set if the container ended with its program. `None` if it could not be set up, or was destroyed.
    pub program: Option<ProgramEnd>,
}

/// How a container's program ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProgramEnd {
    /// execve(2) failed, with this message.
    NotExecuted(String),
    /// It exited with [`Termination::status`].
    Exited {
        /// Why it was asked to, if it was.
        cause: Option<Cause>,
        /// A likely cause of a failure, such as the wrong user for its image.
        hint: Option<String>,
    },
}
