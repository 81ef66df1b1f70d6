//! Loads the previous agent's checkpoints into a [`RecoveredState`]. `workload/recovery.rs` resumes from that
//! state.

mod read;
mod reconfigured;
pub(crate) mod resources;

use std::path::PathBuf;

use libprocess::Time;
use mesos_api::internal::AllocatedIds;
use mesos_api::v1::{AgentInfo, ContainerId, DrainConfig, FrameworkInfo, Operation, Resource};
use mesos_detector::Lineage;

pub(crate) use self::read::read;
pub(crate) use self::reconfigured::reconfigured;
use crate::identity::{Fingerprint, Identity};
use crate::task_log::record::{ContainerCheckpoint, ExecutorCheckpoint};

/// What the agent has found in its work directory: mostly the previous agent's checkpoints.
#[derive(Debug, Default)]
pub(crate) struct RecoveredState {
    /// The checkpointed `AgentInfo`, including the ID. `None` if the agent never registered.
    pub(crate) info: Option<AgentInfo>,
    pub(crate) identity: Identity,
    /// The work directory's fingerprint now. Empty on a simulated host.
    pub(crate) fingerprint: Fingerprint,
    /// Why the task log may lack tasks that have run: the machine has rebooted, or the log was damaged.
    pub(crate) lost: Option<String>,
    /// The newest restored lineage that the agent has seen.
    pub(crate) lineage: Option<Lineage>,
    pub(crate) allocated_ids: Option<AllocatedIds>,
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
    /// Standalone containers and their nested containers.
    pub(crate) standalone: Vec<ContainerCheckpoint>,
    /// Directories to garbage collect, each with the time at which it became unused. `None` means now.
    pub(crate) over: Vec<(PathBuf, Option<Time>)>,
    /// Why the task log could not be created or repaired.
    pub(crate) write_error: Option<String>,
    /// Errors from unreadable checkpoints, tolerated with `--strict=false`.
    pub(crate) unreadable: Vec<String>,
}

impl RecoveredState {
    /// Returns whether an executor may still be running.
    pub(crate) fn has_survivors(&self) -> bool {
        self.frameworks.iter().flat_map(|it| &it.executors).any(|it| it.lost.is_none())
    }

    /// Returns the containers that the agent takes over, whether or not they still run.
    pub(crate) fn containers(&self) -> impl Iterator<Item = &ContainerId> {
        let executors = self.frameworks.iter().flat_map(|it| &it.executors).filter(|it| it.lost.is_none());
        let of_executors = executors
            .flat_map(|it| std::iter::once(&it.container_id).chain(it.nested.iter().map(|it| &it.id)));
        self.standalone.iter().map(|it| &it.id).chain(of_executors)
    }

    /// Forgets the nested containers that were never started, so that their launch can be repeated.
    pub(crate) fn retain_nested(&mut self, was_started: impl Fn(&ContainerId) -> bool) {
        self.standalone.retain(|it| it.id.parent.is_none() || was_started(&it.id));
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
    pub(crate) executors: Vec<ExecutorCheckpoint>,
    /// Terminated executors, oldest first.
    pub(crate) completed: Vec<ExecutorCheckpoint>,
}
