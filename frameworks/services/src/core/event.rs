//! What has happened to a service, for the subscribers of an API.

use mesos_api::v1::TaskState;

use super::ids::InstanceId;
use super::{Effect, Instance, Services, Timestamp};
use crate::spec::{HealthCheck, PathId};

/// Something that has happened to a service.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Event {
    /// The root for a task that belongs to no service.
    pub(crate) service: PathId,
    pub(crate) at: Timestamp,
    pub(crate) kind: EventKind,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum EventKind {
    /// Has the instance as it was then.
    Instance(Box<Instance>, InstanceEvent),
    CheckAdded(HealthCheck),
    CheckRemoved(HealthCheck),
    /// The last instance of a deleted service has terminated.
    Removed,
    OrphanTerminated {
        instance_id: InstanceId,
        state: TaskState,
    },
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum InstanceEvent {
    /// Its task has a new state.
    TaskChanged,
    /// See [`Instance::condition`].
    ConditionChanged,
    /// See [`Instance::is_healthy`].
    HealthChanged,
    /// One health check has a different result than before.
    CheckChanged {
        has_passed: bool,
    },
    CheckFailed(HealthCheck),
    /// It has failed a health check too often.
    Killed,
}

impl Services {
    pub(super) fn event(&mut self, id: &PathId, kind: EventKind, at: Timestamp) {
        self.effects.push(Effect::Event(Event { service: id.clone(), at, kind }, self.audience(id)));
    }

    pub(super) fn instance_event(&mut self, instance_id: &InstanceId, event: InstanceEvent, at: Timestamp) {
        let Some((id, instance)) = self.instance(instance_id) else { return };
        self.event(&id.clone(), EventKind::Instance(Box::new(instance.clone()), event), at);
    }
}
