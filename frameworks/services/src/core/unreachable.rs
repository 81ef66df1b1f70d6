//! Orphans: tasks that have no instance. They are killed as soon as they report.
//!
//! An unreachable agent keeps its tasks and its service table, so it still serves the published ports of an instance that the
//! scheduler has given up. Such an orphan is stored until its task is known to have ended. Meanwhile its ports are compared with the
//! latest specs: an old version behind the same port is what any upgrade has for a while, but any other difference means that a
//! revision has not taken effect.

use mesos_api::v1::{TaskState, TaskStatus};
use mesos_discovery::Protocol;
use serde::{Deserialize, Serialize};

use super::instance::{has_terminated, instance_of};
use super::{Effect, EventKind, Instance, Services, Timestamp};
use crate::spec::{PathId, ServiceSpec};

/// An orphan with published ports. Its key is its task ID.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Orphan {
    service: PathId,
    agent_id: String,
    machine: String,
    ports: Vec<Forward>,
    /// Whether its agent has returned.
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

/// A port that leads to an orphan, against the latest specs. It names no service, which may be another team's.
#[derive(Debug, thiserror::Error)]
#[error(
    "port {port}/{protocol} may still lead to an old instance on {machine}, until its agent responds or an admin marks it as gone"
)]
pub(crate) struct StalePort<'a> {
    port: u16,
    protocol: Protocol,
    machine: &'a str,
    /// Whether the orphan is being killed.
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

impl Orphan {
    /// Returns what remains of an instance that is given up now, if its task may still serve a published port.
    pub(super) fn of(service: &PathId, instance: &Instance, spec: &ServiceSpec) -> Option<Orphan> {
        let is_unreachable = instance.condition().state == TaskState::TaskUnreachable;
        let may_run = is_unreachable && !instance.is_waiting() && !spec.needs_lease();
        let ports = may_run.then(|| Forward::all_of(spec)).filter(|it| !it.is_empty())?;
        let (service, agent_id) = (service.clone(), instance.agent_id.clone());
        Some(Orphan { service, agent_id, machine: instance.machine(), ports, is_being_killed: false })
    }
}

impl Services {
    /// Handles an update for an orphan.
    pub(super) fn handle_orphan(&mut self, status: &TaskStatus, now: Timestamp) {
        let (task_id, state) = (status.task_id.to_string(), status.state());
        let agent_id = status.agent_id.as_ref().map(|it| it.as_str());
        // After a failover, the master forwards any agent's update for a task that it does not know.
        if let Some(orphan) = self.orphans.get_mut(&task_id).filter(|it| agent_id == Some(&it.agent_id)) {
            orphan.is_being_killed = state != TaskState::TaskUnreachable;
            if has_terminated(state) {
                self.orphans.remove(&task_id);
                self.dirty.orphans.insert(task_id.clone());
            }
        }
        if has_terminated(state) {
            let kind = EventKind::OrphanTerminated { instance_id: instance_of(&task_id).to_owned(), state };
            self.event(&PathId::root(), kind, now);
        } else if let Some(agent_id) = agent_id.filter(|_| state != TaskState::TaskUnreachable) {
            self.effects.push(Effect::Kill { task_id, agent_id: agent_id.to_owned(), grace: None });
        }
    }

    /// Returns the task ID and agent ID of every stored orphan.
    pub(super) fn orphan_tasks(&self) -> impl Iterator<Item = (String, &str)> {
        self.orphans.iter().map(|(task_id, it)| (task_id.clone(), &*it.agent_id))
    }

    /// Returns the ports of orphans that the services which `is_meant` selects have closed, redirected or taken over.
    pub(crate) fn stale_ports(
        &self,
        is_meant: impl Fn(&PathId) -> bool,
    ) -> impl Iterator<Item = StalePort<'_>> {
        let mut wanted = Vec::new();
        for id in self.index.addressed().take_while(|_| !self.orphans.is_empty()).filter(|it| is_meant(it)) {
            let spec = self.all.get(id).filter(|it| !it.is_being_deleted).map(|it| it.latest_spec());
            let spec = spec.filter(|it| it.instances > 0);
            wanted.extend(spec.into_iter().flat_map(|it| Forward::all_of(it)).map(|it| (id, it)));
        }
        let ports = self.orphans.values().flat_map(|orphan| orphan.ports.iter().map(move |it| (orphan, it)));
        let stale =
            ports.filter(move |(orphan, old)| match wanted.iter().find(|(_, it)| it.has_port_of(old)) {
                Some((id, new)) => **id != orphan.service || !new.includes(old),
                None => is_meant(&orphan.service),
            });
        stale.map(|(orphan, it)| StalePort {
            port: it.port,
            protocol: it.protocol,
            machine: &orphan.machine,
            is_closing: orphan.is_being_killed,
        })
    }
}
