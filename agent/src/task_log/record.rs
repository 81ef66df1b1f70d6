//! The records of the task log. They are protobuf messages, so that a later release can add fields.

use std::collections::BTreeMap;

use mesos_api::internal::StatusUpdate;
use mesos_api::v1::{AgentId, ContainerId, ContainerInfo, ExecutorInfo, FrameworkInfo, Task, TaskId};
use prost::{Message, Oneof};

/// One change. An executor is identified by its container.
#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Record {
    /// Adds or replaces a framework.
    #[prost(message, tag = "1")]
    Framework(Box<FrameworkCheckpoint>),
    /// Adds an executor: without tasks when it is launched, and with all it has when the log is compacted.
    #[prost(message, tag = "2")]
    Executor(Box<ExecutorCheckpoint>),
    #[prost(message, tag = "3")]
    Task(Box<NewTask>),
    #[prost(message, tag = "4")]
    Registered(Registered),
    #[prost(message, tag = "5")]
    Update(Box<Update>),
    #[prost(message, tag = "6")]
    Acknowledged(Acknowledged),
    #[prost(message, tag = "7")]
    Completed(Completed),
    /// Adds a nested or standalone container.
    #[prost(message, tag = "8")]
    Container(Box<ContainerCheckpoint>),
    /// Removes such a container, with those that are nested in it.
    #[prost(message, tag = "9")]
    ContainerRemoved(ContainerId),
    /// No container has survived, for this reason, and earlier records may be missing.
    #[prost(string, tag = "10")]
    Lost(String),
    /// The master has learned what has become of the tasks whose records were lost.
    #[prost(message, tag = "11")]
    Reconciled(()),
}

#[derive(Clone, PartialEq, Message)]
struct Envelope {
    #[prost(oneof = "Record", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11")]
    record: Option<Record>,
}

impl Record {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.encoded_len());
        self.encode(&mut bytes);
        bytes
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Record> {
        Envelope::decode(bytes).ok()?.record
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct FrameworkCheckpoint {
    /// With its ID.
    #[prost(message, required, tag = "1")]
    pub info: FrameworkInfo,
    /// The libprocess address of the scheduler driver.
    #[prost(string, optional, tag = "2")]
    pub pid: Option<String>,
}

/// One run of an executor.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ExecutorCheckpoint {
    #[prost(message, required, tag = "1")]
    pub agent_id: AgentId,
    #[prost(message, required, tag = "2")]
    pub container_id: ContainerId,
    /// With its framework's ID.
    #[prost(message, required, tag = "3")]
    pub info: ExecutorInfo,
    #[prost(bool, tag = "4")]
    pub for_command_task: bool,
    /// See [`Registered`].
    #[prost(bool, tag = "5")]
    pub has_registered: bool,
    #[prost(string, optional, tag = "6")]
    pub address: Option<String>,
    /// The tasks whose terminal update is not acknowledged, by ID.
    #[prost(btree_map = "string, message", tag = "7")]
    pub tasks: BTreeMap<String, TaskCheckpoint>,
    /// The most recent other tasks, oldest first.
    #[prost(message, repeated, tag = "8")]
    pub completed: Vec<Task>,
    /// Including terminated containers. Parents precede their children.
    #[prost(message, repeated, tag = "9")]
    pub nested: Vec<ContainerCheckpoint>,
    /// See [`Record::Lost`].
    #[prost(string, optional, tag = "10")]
    pub lost: Option<String>,
    /// See [`Completed`].
    #[prost(double, optional, tag = "11")]
    pub completed_at: Option<f64>,
    #[prost(uint32, optional, tag = "12")]
    pub team_number: Option<u32>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TaskCheckpoint {
    /// With all its updates applied.
    #[prost(message, required, tag = "1")]
    pub task: Task,
    /// The updates that the framework has not acknowledged, oldest first.
    #[prost(message, repeated, tag = "2")]
    pub pending: Vec<StatusUpdate>,
    /// The UUIDs of the most recent other updates.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub acknowledged: Vec<Vec<u8>>,
}

/// A nested or standalone container.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ContainerCheckpoint {
    #[prost(message, required, tag = "1")]
    pub id: ContainerId,
    /// From the launch request, without secrets.
    #[prost(message, optional, tag = "2")]
    pub info: Option<ContainerInfo>,
    /// `None` for the agent's user.
    #[prost(string, optional, tag = "3")]
    pub user: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct NewTask {
    #[prost(message, required, tag = "1")]
    pub container_id: ContainerId,
    #[prost(message, required, tag = "2")]
    pub task: Task,
}

/// From now on, the executor's tasks may have run. For a command task, its program is about to be executed.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Registered {
    #[prost(message, required, tag = "1")]
    pub container_id: ContainerId,
    /// The libprocess address of a driver.
    #[prost(string, optional, tag = "2")]
    pub address: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Update {
    #[prost(message, required, tag = "1")]
    pub container_id: ContainerId,
    #[prost(message, required, tag = "2")]
    pub update: StatusUpdate,
}

/// The framework has acknowledged an update.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Acknowledged {
    #[prost(message, required, tag = "1")]
    pub container_id: ContainerId,
    #[prost(message, required, tag = "2")]
    pub task_id: TaskId,
    #[prost(bytes = "vec", tag = "3")]
    pub uuid: Vec<u8>,
}

/// The container has terminated, and no acknowledgement is outstanding.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Completed {
    #[prost(message, required, tag = "1")]
    pub container_id: ContainerId,
    /// In seconds since the epoch.
    #[prost(double, tag = "2")]
    pub time: f64,
}
