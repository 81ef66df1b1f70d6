//! Finds the users and privileges that a definition asks for.

use mesos_api::v1::Offer;
use mesos_auth::admission::Needs;

use super::super::{Instance, Task, Timestamp};
use super::{InstanceResources, group, task};
use crate::definition::{PathId, Service};

/// Returns the needs of each task. It builds the tasks of a placeholder instance, so that the result cannot differ from
/// what the master finds at launch.
pub(crate) fn needs_of(service: &Service) -> Vec<Needs> {
    let tasks =
        service.tasks().into_iter().map(|it| Task::new(it.name, Vec::new(), false, Timestamp::default()));
    let instance = Instance { tasks: tasks.collect(), ..Instance::default() };
    let resources = InstanceResources {
        tasks: vec![Vec::new(); instance.tasks.len()],
        executor: Vec::new(),
        volumes: Vec::new(),
    };
    let (id, offer) = (PathId::root(), Offer::default());
    match service {
        Service::App(app) => vec![Needs::of_task(&task(&id, app, &instance, &offer, resources), None)],
        Service::Pod(pod) => {
            let launch = group(&id, pod, &instance, &offer, resources).launch_group.unwrap_or_default();
            launch.task_group.tasks.iter().map(|task| Needs::of_task(task, Some(&launch.executor))).collect()
        }
    }
}
