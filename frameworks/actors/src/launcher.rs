//! The interface between an actor's proxy and whatever runs its instances: a Mesos framework, or an emulation of one.
//!
//! Only the launcher differs between one process, a cluster and a simulation.

use std::collections::BTreeSet;

use libprocess::{Deferred, Future, Promise, Upid};
use mesos_api::inspection::Inspection;

use crate::error::SpawnError;
use crate::host::Ending;
use crate::spec::TaskSpec;

pub(crate) trait Launcher: Send + Sync {
    /// Refuses a task that this launcher cannot run as specified.
    fn check(&self, _spec: &TaskSpec) -> Result<(), SpawnError> {
        Ok(())
    }

    /// Starts a [host](crate::host::Host) as soon as an agent has room for it.
    fn launch(&self, request: LaunchRequest);

    /// Cancels a launch, or kills its host. Idempotent.
    fn kill(&self, task_id: String);

    /// Releases everything that the launcher holds.
    fn shutdown(&self) -> Future<()>;
}

/// Asks for a host for one instance of an actor.
pub(crate) struct LaunchRequest {
    /// Unique to the instance. It is also the process ID of the host, so that no message reaches another instance.
    pub(crate) task_id: String,
    pub(crate) proxy: Upid,
    pub(crate) spec: TaskSpec,
    /// The IDs of agents to use only as a last resort.
    pub(crate) avoided: BTreeSet<String>,
    pub(crate) events: Deferred<InstanceEvent>,
}

pub(crate) enum InstanceEvent {
    /// The host is waiting for [`Start`](crate::host::Start).
    HostStarted(Upid, Placement),
    /// The actor has exited.
    Exited(Ending),
    /// The executor could not be started, or has died.
    Crashed(Placement, String),
    /// The instance is gone through no fault of its own: its agent was lost or drained, or its launch was dropped.
    Lost(String),
    FrameworkRemoved(String),
    /// The master asks for the endpoint with this path.
    Inspect(String, Promise<Inspection>),
}

/// Where an instance of an actor runs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Placement {
    /// The ID of the instance's task, for `mesos logs` and `mesos why`.
    pub task_id: String,
    /// The ID of the agent. In a simulation, the address of its node.
    pub agent_id: String,
    /// The hostname of the agent.
    pub hostname: String,
}
