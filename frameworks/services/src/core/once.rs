//! One-off tasks for jobs. They support every app feature except ports and health checks.

use mesos_api::process_options;
use mesos_api::v1::{Offer, TaskInfo};
use mesos_driver::OfferRemainder;

use super::host_ports::HostPorts;
use super::offers::take;
use super::{Instance, Timestamp, constraints, launch};
use crate::definition::{App, Constraint, PathId, Service};

/// Returns whether the offer's agent satisfies the constraints of a task that has no other instances.
pub fn satisfies_constraints(constraints: &[Constraint], offer: &Offer) -> bool {
    constraints::are_satisfied(constraints, offer, std::iter::empty(), None)
}

/// Builds a task for `app` if it fits. The task's environment contains only the app's own variables.
pub fn app_task(
    name: &str,
    task_id: &str,
    app: App,
    offer: &Offer,
    remainder: &mut OfferRemainder,
) -> Option<TaskInfo> {
    let service = Service::App(Box::new(app));
    let mut instance = Instance {
        id: task_id.to_owned(),
        agent_id: offer.agent_id.to_string(),
        host: offer.hostname.clone(),
        role: service.role().unwrap_or("*").to_owned(),
        ..Instance::default()
    };
    let mut left = remainder.clone();
    let taken =
        take(&service, &mut instance, &mut left, &mut HostPorts::default(), None, Timestamp::default())
            .ok()?;
    *remainder = left;
    let app = service.as_app()?;
    let mut task = launch::task(&PathId::root(), app, &instance, offer, taken);
    (task.name, task.task_id, task.discovery) = (name.to_owned(), task_id.into(), None);
    let variables = task.command.iter_mut().flat_map(|command| &mut command.environment);
    let is_kept = |name: &String| app.env.contains_key(name) || name == process_options::VARIABLE;
    variables.for_each(|it| it.variables.retain(|variable| is_kept(&variable.name)));
    Some(task)
}
