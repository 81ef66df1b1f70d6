//! The published ports that unreachable tasks may still serve.
//!
//! An unreachable agent keeps its tasks and its service table. So a task with published ports is stored apart from its instance,
//! which may be replaced or removed, until it has ended or is back under control. Meanwhile its ports are compared with the latest
//! specs: an old version behind the same port is what any upgrade has for a while, but any other difference means that a revision has
//! not taken effect.

use mesos_api::v1::{TaskState, TaskStatus};
use mesos_discovery::Protocol;
use serde::{Deserialize, Serialize};

use super::Services;
use super::instance::has_terminated;
use crate::spec::{PathId, ServiceSpec};

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct UnreachableTask {
    service: PathId,
    agent_id: String,
    machine: String,
    ports: Vec<Forward>,
    /// Whether it has returned as an orphan.
    #[serde(skip)]
    is_being_killed: bool,
}

/// A published port, and where it leads.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Forward {
    port: u16,
    protocol: Protocol,
    target: u16,
    loopback_only: bool,
}

/// A port that leads to an unreachable task, against the latest specs. It names no service, which may be another team's.
#[derive(Debug, thiserror::Error)]
#[error(
    "port {port}/{protocol} may still lead to an old instance on {machine}, until its agent responds or an admin marks it as gone"
)]
pub(crate) struct StalePort<'a> {
    port: u16,
    protocol: Protocol,
    machine: &'a str,
    /// Whether the task has returned, and is being killed.
    pub(crate) is_closing: bool,
}

impl Forward {
    fn all_of(spec: &ServiceSpec) -> Vec<Forward> {
        let network = &spec.template.network;
        let mut all = Vec::new();
        for (it, index) in network.published_ports() {
            let target = network.ports[index].target;
            all.push(Forward {
                port: it.port,
                protocol: it.protocol,
                target,
                loopback_only: it.loopback_only,
            });
        }
        all
    }

    fn has_port_of(&self, other: &Forward) -> bool {
        (self.port, self.protocol) == (other.port, other.protocol)
    }

    /// Returns whether it admits every connection that `other` does, to the same target.
    fn includes(&self, other: &Forward) -> bool {
        self.has_port_of(other) && self.target == other.target && (!self.loopback_only || other.loopback_only)
    }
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
        if status.agent_id.as_ref().is_none_or(|it| it.as_str() != task.agent_id) {
            return;
        }
        let is_back = state != TaskState::TaskUnreachable;
        task.is_being_killed = is_back;
        if has_terminated(state) || is_back && self.is_current_task(task_id) {
            self.unreachable.remove(task_id);
            self.dirty.unreachable.insert(task_id.to_owned());
        }
    }

    /// Stores the current task of an instance, if it has published ports. A task with a lease has stopped by now.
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
            ports: Forward::all_of(spec),
            is_being_killed: false,
        };
        if !task.ports.is_empty() && !spec.needs_lease() {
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

    /// Returns the ports of unreachable tasks that the services which `is_meant` selects have closed, redirected or taken over.
    pub(crate) fn stale_ports(
        &self,
        is_meant: impl Fn(&PathId) -> bool,
    ) -> impl Iterator<Item = StalePort<'_>> {
        let mut wanted = Vec::new();
        for id in
            self.index.addressed().take_while(|_| !self.unreachable.is_empty()).filter(|it| is_meant(it))
        {
            let spec = self.all.get(id).filter(|it| !it.is_being_deleted).map(|it| it.latest_spec());
            let spec = spec.filter(|it| it.instances > 0);
            wanted.extend(spec.into_iter().flat_map(|it| Forward::all_of(it)).map(|it| (id, it)));
        }
        let ports = self.unreachable.values().flat_map(|task| task.ports.iter().map(move |it| (task, it)));
        let stale =
            ports.filter(move |(task, old)| match wanted.iter().find(|(_, it)| it.has_port_of(old)) {
                Some((id, new)) => **id != task.service || !new.includes(old),
                None => is_meant(&task.service),
            });
        stale.map(|(task, it)| StalePort {
            port: it.port,
            protocol: it.protocol,
            machine: &task.machine,
            is_closing: task.is_being_killed,
        })
    }
}
