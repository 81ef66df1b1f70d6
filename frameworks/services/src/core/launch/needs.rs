//! Finds the users and privileges that a spec asks for.

use mesos_api::v1::Offer;
use mesos_auth::admission::Needs;

use super::super::{Instance, Task, Timestamp};
use super::{InstanceResources, task};
use crate::spec::{PathId, ServiceSpec};

/// Builds the task of a placeholder instance, so that the result cannot differ from what the master finds at launch.
pub(crate) fn needs_of(spec: &ServiceSpec) -> Needs {
    let instance =
        Instance { task: Some(Task::new(Vec::new(), false, Timestamp::default())), ..Instance::default() };
    Needs::of_task(
        &task(
            &PathId::root(),
            spec,
            &instance,
            &Offer::default(),
            InstanceResources::default(),
            |_, _, _| Vec::new(),
        ),
        None,
    )
}
