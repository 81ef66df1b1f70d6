//! Loads the previous agent's checkpoints into a [`RecoveredState`]. `workload/recovery.rs` resumes from that
//! state.

mod fingerprint;
mod read;
mod reconfigured;
pub(crate) mod resources;

use std::path::PathBuf;

use libprocess::Time;
use mesos_api::internal::{LastRegistration, StatusUpdate, WorkDirEpoch};
use mesos_api::v1::{
    AgentInfo, ContainerId, ContainerInfo, DrainConfig, ExecutorInfo, FrameworkInfo, Operation, Resource,
    Task,
};
use mesos_detector::Lineage;

pub(crate) use self::fingerprint::Fingerprint;
pub(crate) use self::read::read;
pub(crate) use self::reconfigured::reconfigured;

/// The state read from the previous agent's checkpoints.
#[derive(Debug, Default)]
pub(crate) struct RecoveredState {
    /// The checkpointed `AgentInfo`, including the ID. `None` if the agent never registered.
    pub(crate) info: Option<AgentInfo>,
    /// `None` if no agent, or only that of Apache Mesos, has registered from the work directory.
    pub(crate) last_registration: Option<LastRegistration>,
    pub(crate) epoch: Option<WorkDirEpoch>,
    /// The fingerprint of the work directory at the last registration.
    pub(crate) fingerprint: Fingerprint,
    /// Whether the machine has rebooted since, in which case no container is still running.
    pub(crate) rebooted: bool,
    /// The newest restored lineage that the agent has seen.
    pub(crate) lineage: Option<Lineage>,
    /// Set if the agent was being drained.
    pub(crate) drain: Option<DrainConfig>,
    /// When the drain started, if known.
    pub(crate) drained_since: Option<Time>,
    /// Dynamic reservations and volumes.
    pub(crate) resources: Vec<Resource>,
    /// Operations whose status updates are unacknowledged.
    pub(crate) operations: Vec<Operation>,
    /// Frameworks with executors that had not terminated.
    pub(crate) frameworks: Vec<RecoveredFramework>,
    /// Frameworks whose executors had all terminated, oldest first.
    pub(crate) completed: Vec<RecoveredFramework>,
    /// Standalone containers and their nested containers, each with its user.
    pub(crate) standalone: Vec<(RecoveredContainer, Option<String>)>,
    /// Directories to garbage collect, each with the time at which it became unused. `None` means now.
    pub(crate) over: Vec<(PathBuf, Option<Time>)>,
    /// Errors from unreadable checkpoints, tolerated with `--strict=false`.
    pub(crate) unreadable: Vec<String>,
}

impl RecoveredState {
    /// Returns the containers that the agent takes over, whether or not they still run.
    pub(crate) fn containers(&self) -> impl Iterator<Item = &ContainerId> {
        let executors = self.frameworks.iter().filter(|_| !self.rebooted).flat_map(|it| &it.executors);
        let of_executors = executors
            .flat_map(|it| std::iter::once(&it.container_id).chain(it.nested.iter().map(|it| &it.id)));
        self.standalone.iter().map(|(it, _)| &it.id).chain(of_executors)
    }

    /// Forgets the nested containers that were never started, so that their launch can be repeated.
    pub(crate) fn retain_nested(&mut self, was_started: impl Fn(&ContainerId) -> bool) {
        self.standalone.retain(|(it, _)| it.id.parent.is_none() || was_started(&it.id));
        for executor in self.frameworks.iter_mut().flat_map(|it| &mut it.executors) {
            executor.nested.retain(|it| was_started(&it.id));
        }
    }
}

#[derive(Debug)]
pub(crate) struct RecoveredFramework {
    pub(crate) info: FrameworkInfo,
    /// The libprocess address of the scheduler driver.
    pub(crate) pid: Option<String>,
    pub(crate) executors: Vec<RecoveredExecutor>,
    /// Terminated executors, oldest first.
    pub(crate) completed: Vec<RecoveredExecutor>,
}

/// The latest run of a checkpointed executor.
#[derive(Debug)]
pub(crate) struct RecoveredExecutor {
    pub(crate) info: ExecutorInfo,
    pub(crate) for_command_task: bool,
    pub(crate) container_id: ContainerId,
    /// The libprocess address that the executor registered with.
    pub(crate) address: Option<String>,
    /// Whether the executor had subscribed over HTTP.
    pub(crate) http: bool,
    /// Nested containers, including terminated ones.
    pub(crate) nested: Vec<RecoveredContainer>,
    pub(crate) tasks: Vec<RecoveredTask>,
}

/// A checkpointed nested or standalone container.
#[derive(Debug)]
pub(crate) struct RecoveredContainer {
    pub(crate) id: ContainerId,
    /// The `ContainerInfo` from the launch request.
    pub(crate) info: Option<ContainerInfo>,
}

#[derive(Debug)]
pub(crate) struct RecoveredTask {
    /// The task, with all its checkpointed updates applied.
    pub(crate) task: Task,
    /// The path of the task's update log.
    pub(crate) file: PathBuf,
    /// Updates that the framework has not acknowledged, oldest first.
    pub(crate) pending: Vec<StatusUpdate>,
    /// UUIDs of the acknowledged updates.
    pub(crate) acknowledged: Vec<Vec<u8>>,
}
