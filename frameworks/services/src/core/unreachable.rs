//! The unreachable tasks that may still run.
//!
//! An unreachable agent keeps its tasks, and serves their published ports. So such a task is stored apart from its instance, which may
//! be replaced or removed, until it has ended or is back under control. Meanwhile it is compared with the latest specs. An old version
//! of a service that is still wanted, behind the same ports, is what any upgrade has for a while. Anything else is a [`Leftover`].

use std::collections::BTreeSet;

use mesos_api::v1::{TaskState, TaskStatus};
use mesos_discovery::PublishedPort;
use serde::{Deserialize, Serialize};

use super::Services;
use super::ids::AgentId;
use super::instance::has_terminated;
use crate::spec::{PathId, ServiceSpec};

/// Published ports, each with the port in the container that it leads to.
type Ports = BTreeSet<(PublishedPort, u16)>;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct UnreachableTask {
    service: PathId,
    agent_id: AgentId,
    machine: String,
    ports: Ports,
    /// Whether it has returned as an orphan.
    #[serde(skip)]
    is_being_killed: bool,
}

/// An unreachable task that keeps a revision from taking effect. Those that need an admin sort first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum Leftover<'a> {
    /// It names no service, which may be another team's.
    #[error("port {port} may still lead to an old instance on {machine}, {UNTIL}")]
    Port { port: PublishedPort, machine: &'a str },
    #[error("an instance of {service} may still run on {machine}, {UNTIL}")]
    Instance { service: &'a PathId, machine: &'a str },
    #[error("an old instance is being killed")]
    Ending,
}

const UNTIL: &str = "until its agent responds or an admin marks it as gone";

fn ports_of(spec: &ServiceSpec) -> Ports {
    let network = &spec.template.network;
    network.published_ports().into_iter().map(|(port, index)| (port, network.ports[index].target)).collect()
}

impl Services {
    /// Stores or forgets the task of a status update. Call it before the update changes the instance.
    pub(super) fn track_reachability(&mut self, status: &TaskStatus) {
        let (task_id, state) = (status.task_id.as_str(), status.state());
        if state == TaskState::TaskUnreachable {
            self.store_unreachable(task_id);
        }
        let Some(task) = self.unreachable.get_mut(task_id) else { return };
        // After a failover, the master forwards any agent's update for a task that it does not know yet.
        if status.agent_id.as_ref().is_none_or(|agent| task.agent_id != *agent) {
            return;
        }
        let is_back = state != TaskState::TaskUnreachable;
        task.is_being_killed = is_back;
        if has_terminated(state) || is_back && self.is_current_task(task_id) {
            self.unreachable.remove(task_id);
            self.dirty.unreachable.insert(task_id.to_owned());
        }
    }

    /// Stores the current task of an instance, unless it has a lease and so has stopped.
    pub(super) fn store_unreachable(&mut self, task_id: &str) {
        if self.unreachable.contains_key(task_id) || !self.is_current_task(task_id) {
            return;
        }
        let Some((service, instance)) = self.instance(task_id) else { return };
        let spec = self.all[service].spec_of(instance);
        let task = UnreachableTask {
            service: service.clone(),
            agent_id: instance.agent_id.clone(),
            machine: instance.machine(),
            ports: ports_of(spec),
            is_being_killed: false,
        };
        if !spec.needs_lease() {
            self.unreachable.insert(task_id.to_owned(), task);
            self.dirty.unreachable.insert(task_id.to_owned());
        }
    }

    fn is_current_task(&self, task_id: &str) -> bool {
        self.instance(task_id).is_some_and(|(_, it)| !it.is_waiting() && it.task_id() == task_id)
    }

    /// Returns the task ID and agent ID of every stored task that has no instance any more.
    pub(super) fn unreachable_orphans(&self) -> impl Iterator<Item = (String, &str)> {
        let orphans = self.unreachable.iter().filter(|(task_id, _)| !self.is_current_task(task_id));
        orphans.map(|(task_id, it)| (task_id.clone(), &*it.agent_id))
    }

    /// Returns the machines on which unreachable tasks of `stack` may still run.
    pub(crate) fn unreachable_machines(&self, stack: &PathId) -> BTreeSet<String> {
        self.unreachable
            .values()
            .filter(|it| !it.is_being_killed && it.service.is_in_stack(stack))
            .map(|it| it.machine.clone())
            .collect()
    }

    /// Returns a task whose service `stack` has stopped or removed, or whose port it has closed, changed or taken over.
    pub(crate) fn leftover(&self, stack: &PathId) -> Option<Leftover<'_>> {
        let wanted = |id: &PathId| {
            let spec = self.all.get(id).filter(|it| !it.is_being_deleted)?.latest_spec();
            (spec.instances > 0).then(|| ports_of(spec))
        };
        let members = self
            .index
            .addressed()
            .take_while(|_| !self.unreachable.is_empty())
            .filter(|it| it.is_in_stack(stack));
        let claimed =
            BTreeSet::from_iter(members.filter_map(wanted).flatten().map(|(it, _)| (it.port, it.protocol)));
        let leftovers = self.unreachable.values().filter_map(|task| {
            let (service, machine) = (&task.service, task.machine.as_str());
            let port = |it: &(PublishedPort, u16)| Leftover::Port { port: it.0, machine };
            let leftover = if !service.is_in_stack(stack) {
                task.ports.iter().find(|(it, _)| claimed.contains(&(it.port, it.protocol))).map(port)?
            } else if let Some(wanted) = wanted(service) {
                task.ports.difference(&wanted).next().map(port)?
            } else {
                task.ports.first().map_or(Leftover::Instance { service, machine }, port)
            };
            Some(if task.is_being_killed { Leftover::Ending } else { leftover })
        });
        leftovers.min()
    }
}
