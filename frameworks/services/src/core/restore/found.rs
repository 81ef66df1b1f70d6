//! The tasks and reservations that the agents report after a restore, by instance.

use std::collections::BTreeMap;

use mesos_api::v1::master::response::get_agents::Agent;
use mesos_api::v1::{self, Offer, Resource};
use mesos_host::Inventory;

use crate::core::Instance;
use crate::core::instance::{LocalVolume, instance_of};
use crate::core::pool::owner_of;
use crate::spec::{PathId, ServiceSpec};

/// The running tasks, by instance ID.
pub(super) type RunningTasks<'a> = BTreeMap<&'a str, Vec<&'a v1::Task>>;

/// The resources that are reserved for one instance or named volume.
pub(super) struct Reservation<'a> {
    pub(super) agent: &'a Agent,
    pub(super) role: &'a str,
    pub(super) volumes: Vec<LocalVolume>,
}

pub(super) struct Found<'a> {
    pub(super) inventory: &'a Inventory<'a>,
    pub(super) running: RunningTasks<'a>,
    /// The scheduler's reservations, by the ID of their instance or named volume.
    pub(super) reservations: BTreeMap<&'a str, Reservation<'a>>,
}

impl<'a> Found<'a> {
    pub(super) fn new(inventory: &'a Inventory<'a>) -> Found<'a> {
        let mut running = RunningTasks::new();
        for (task_id, task) in &inventory.tasks {
            running.entry(instance_of(task_id)).or_default().push(task);
        }
        let mut reservations = BTreeMap::new();
        for &agent in inventory.agents.values() {
            for resource in &agent.total_resources {
                let Some(innermost) = resource.reservations.last() else { continue };
                if innermost.principal() == inventory.principal
                    && let Some(owner) = owner_of(&resource.reservations)
                {
                    let empty = Reservation { agent, role: innermost.role(), volumes: Vec::new() };
                    reservations.entry(owner).or_insert(empty).volumes.extend(local_volume(resource));
                }
            }
        }
        Found { inventory, running, reservations }
    }

    /// Returns whether the instance's stored launch is still running.
    pub(super) fn runs(&self, instance: &Instance) -> bool {
        !instance.is_waiting() && self.inventory.tasks.contains_key(instance.task_id().as_str())
    }

    /// Returns whether the agent has registered with the restored master.
    pub(super) fn has_agent(&self, agent_id: &str) -> bool {
        self.inventory.agents.contains_key(agent_id)
    }
}

fn local_volume(resource: &Resource) -> Option<LocalVolume> {
    let disk = resource.disk.as_ref()?;
    let persistence_id = disk.persistence.as_ref()?.id.clone();
    let uuid = persistence_id.rsplit('#').next()?.to_owned();
    Some(LocalVolume { container_path: disk.volume.as_ref()?.container_path.clone(), uuid, persistence_id })
}

/// Assigns `instance` to `agent`.
pub(super) fn place(agent: &Agent, instance: &mut Instance, service: &ServiceSpec) {
    let info = agent.agent_info.clone();
    let offer = Offer {
        agent_id: info.id.unwrap_or_default(),
        hostname: info.hostname,
        attributes: info.attributes,
        domain: info.domain,
        ..Offer::default()
    };
    instance.set_agent(&offer, service);
    instance.agent_address = libprocess::Upid::parse_ip(agent.pid()).map(|pid| pid.address().ip());
}

/// Returns `/shop/web` for `shop_web.instance-<uuid>`.
pub(super) fn name_of(instance: &str) -> String {
    format!("/{}", instance.rsplit_once(".instance-").map_or(instance, |(name, _)| name).replace('_', "/"))
}

pub(super) fn service_of(instance: &str) -> Option<PathId> {
    PathId::resolve(&name_of(instance), &PathId::root()).ok()
}

/// Returns how often the task's instance has been launched, which is the last part of its ID.
pub(super) fn launch_number(task: &v1::Task) -> Option<u32> {
    task.task_id.as_str().rsplit('.').next()?.parse().ok()
}
