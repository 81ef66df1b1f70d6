//! Finds the users and privileges that a definition asks for.

use mesos_api::v1::Offer;
use mesos_auth::admission::Needs;

use super::super::{Instance, Task, Timestamp};
use super::{InstanceResources, task};
use crate::definition::{App, PathId};

/// Builds the task of a placeholder instance, so that the result cannot differ from what the master finds at launch.
pub(crate) fn needs_of(app: &App) -> Needs {
    let instance =
        Instance { task: Some(Task::new(Vec::new(), false, Timestamp::default())), ..Instance::default() };
    Needs::of_task(
        &task(&PathId::root(), app, &instance, &Offer::default(), InstanceResources::default()),
        None,
    )
}
