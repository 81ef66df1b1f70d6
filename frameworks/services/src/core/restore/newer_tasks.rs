//! Makes the tasks that were launched after a backup instances again, if their specs have not changed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use mesos_api::v1;

use super::found::{Found, launch_number, name_of, place, service_of};
use crate::core::instance::instance_of;
use crate::core::receipt::Receipt;
use crate::core::volumes::persistence_id;
use crate::core::{Instance, InstanceId, Services, Spec, Task};
use crate::spec::{PathId, ServiceSpec, parse_persistence_id};

impl Services {
    pub(super) fn take_back_newer_tasks(&mut self, defined: &BTreeSet<PathId>, found: &Found<'_>) {
        let ambiguous = self.with_several_new_digests(found);
        self.reclaim_addresses(&live_addresses(found));
        for (instance, tasks) in &found.running {
            if let [task] = tasks[..]
                && let Some(id) = service_of(instance)
                && defined.contains(&id)
            {
                self.take_back(&id, task, ambiguous.contains(&id), found);
            }
        }
    }

    /// Returns the services whose tasks have got more than one digest since the backup.
    fn with_several_new_digests(&self, found: &Found<'_>) -> BTreeSet<PathId> {
        let mut digests: BTreeMap<PathId, BTreeSet<_>> = BTreeMap::new();
        for (task_id, task) in &found.inventory.tasks {
            let is_in_backup = self.instance(task_id).is_some_and(|(_, instance)| found.runs(instance));
            if !is_in_backup
                && let Some(id) = service_of(instance_of(task_id))
                && let Some(image) = Receipt::of(task).and_then(|receipt| receipt.image)
            {
                digests.entry(id).or_default().insert(image.digest);
            }
        }
        digests.retain(|_, digests| digests.len() > 1);
        digests.into_keys().collect()
    }

    /// Makes a task an instance again, if it was launched from the latest spec of its service `id`. A tag that is not resolved yet
    /// gets the task's digest, unless the digest `is_ambiguous`.
    fn take_back(
        &mut self,
        id: &PathId,
        task: &v1::Task,
        is_ambiguous: bool,
        found: &Found<'_>,
    ) -> Option<()> {
        let now = found.inventory.now;
        let receipt = Receipt::of(task)?;
        let agent = found.inventory.agents.get(task.agent_id.as_str())?;
        let launches = launch_number(task)?;
        let instance_id = InstanceId::from(instance_of(task.task_id.as_str()));
        let stored = self.all.get(id)?.instances.get(&instance_id).cloned();

        let latest = self.spec(id)?;
        let image_of_task = if latest.is_resolved() || is_ambiguous { None } else { receipt.image };
        let spec =
            Spec { image: latest.image.clone().or(image_of_task.clone()), ..latest.clone() }.effective(id);
        let is_unchanged = self.template_hash(&spec) == receipt.template
            && spec.mode.schedule().is_none()
            && has_own_volumes(task, stored.as_ref(), &spec)
            && self.unmounted_volumes(id, &[&spec], task).is_empty();
        if !is_unchanged {
            return None;
        }

        if let Some(image) = image_of_task {
            self.resolve(id, image);
        }
        if !self.spec(id)?.is_resolved() {
            return None;
        }
        if !self.all.get(id)?.has_moved() {
            // Whatever the service had to wait for has happened since the backup.
            self.move_target(id, false, Vec::new(), now);
        }

        let managed = self.all.get_mut(id)?;
        let is_checked = !spec.template.health_checks.is_empty();
        let mut instance = Instance {
            id: instance_id.clone(),
            launches,
            role: spec.role()?.to_owned(),
            version: managed.latest(),
            template_id: managed.latest_template_id(),
            staged_at: now,
            sequence: managed.next_sequence(),
            overlay_ip: receipt.overlay_ip,
            task: Some(Task {
                state: Some(task.state()),
                started_at: Some(now),
                ..Task::new(receipt.ports, is_checked, now)
            }),
            volumes: stored.map(|instance| instance.volumes).unwrap_or_default(),
            ..Instance::default()
        };
        place(agent, &mut instance, &spec);
        managed.instances.insert(instance_id.clone(), instance);
        self.owners.insert(instance_id.clone(), id.clone());
        self.named_volumes.remove_orphan(task.task_id.as_str());
        self.dirty.volumes = true;
        self.dirty.instances.insert(instance_id);
        Some(())
    }

    /// Returns the IDs of the named volumes that `task` mounts, and that one of `specs` would not.
    pub(super) fn unmounted_volumes<'a>(
        &self,
        id: &PathId,
        specs: &[&ServiceSpec],
        task: &'a v1::Task,
    ) -> Vec<&'a str> {
        let mut unmounted = Vec::new();
        for used in task.resources.iter().filter_map(persistence_id) {
            let mounts =
                |spec: &&ServiceSpec| self.named_volumes.of(id, spec).iter().any(|volume| volume.id == used);
            if parse_persistence_id(used).is_some() && !specs.iter().all(mounts) {
                unmounted.push(used);
            }
        }
        unmounted
    }
}

/// Returns whether the task runs on the volumes of its `stored` instance, or needs none.
fn has_own_volumes(task: &v1::Task, stored: Option<&Instance>, spec: &ServiceSpec) -> bool {
    match stored {
        Some(stored) => stored.is_waiting() && !stored.is_discarded() && stored.agent_id == task.agent_id,
        None => !spec.template.has_persistent_volumes(),
    }
}

/// Returns the addresses that the running tasks have or know, each with the ID of its instance or service.
fn live_addresses(found: &Found<'_>) -> BTreeMap<Ipv4Addr, String> {
    let mut live = BTreeMap::new();
    for (task_id, task) in &found.inventory.tasks {
        let Some(receipt) = Receipt::of(task) else { continue };
        let instance = instance_of(task_id);
        if let Some(address) = receipt.virtual_ip {
            live.insert(address, name_of(instance));
        }
        if let Some(address) = receipt.overlay_ip {
            live.insert(address, instance.to_owned());
        }
    }
    live
}
