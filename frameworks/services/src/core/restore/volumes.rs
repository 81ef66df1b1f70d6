//! Compares the volumes in a backup with those that the agents have.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::v1::Resource;
use mesos_host::{Consequence, Difference};

use super::found::{Found, Reservation, name_of, place, service_of};
use crate::core::instance::instance_of;
use crate::core::named_volumes::NamedVolume;
use crate::core::volumes::persistence_id;
use crate::core::{Instance, InstanceId, Life, Services, Task, Timestamp};
use crate::spec::{PathId, is_copy, parse_persistence_id};
use crate::stacks::VolumeState;

impl Services {
    /// Lists the volumes that the services need, and that their agents no longer have.
    pub(super) fn destroyed_volumes(&self, defined: &BTreeSet<PathId>, found: &Found<'_>) -> Vec<Difference> {
        let is_gone =
            |owner: &str, agent: &str| found.has_agent(agent) && !found.reservations.contains_key(owner);
        let mut differences = Vec::new();
        for id in defined {
            let Some(managed) = self.all.get(id) else { continue };
            let lost = |volume: &str, host: &str| {
                let detail = format!("it no longer exists, so {id} runs without its data");
                Consequence::Lost.of(format!("volume {volume} on {host}"), detail)
            };
            for volume in self.named_volumes.of(id, managed.latest_spec()) {
                if is_gone(&volume.id, &volume.agent_id) && !self.has_newer_copy(&volume.id, found) {
                    differences.push(lost(&volume.id, &volume.host));
                }
            }
            for instance in managed.instances.values() {
                if !instance.is_discarded() && is_gone(&instance.id, &instance.agent_id) {
                    let volumes = instance.volumes.iter();
                    differences.extend(volumes.map(|volume| lost(&volume.persistence_id, &instance.host)));
                }
            }
        }
        differences
    }

    /// Returns whether the named volume has been copied to another agent since the backup.
    fn has_newer_copy(&self, volume_id: &str, found: &Found<'_>) -> bool {
        found.reservations.keys().any(|other| {
            self.named_volume(other).is_none()
                && is_copy(other)
                && parse_persistence_id(other) == parse_persistence_id(volume_id)
        })
    }

    /// Returns whether a reservation is for a named volume that nobody has deleted.
    fn is_named_volume(&self, owner: &str) -> bool {
        parse_persistence_id(owner).is_some() && !self.releases.contains(owner)
    }

    /// Decides which volume has each name. Lists the volumes that are newly attached, and all that are detached.
    pub(super) fn compare_named_volumes(&mut self, found: &Found<'_>) -> Vec<Difference> {
        let mut volumes = BTreeMap::new();
        for (id, reservation) in &found.reservations {
            if self.is_named_volume(id)
                && let Some(volume) = self.found_volume(id, reservation, found)
            {
                volumes.insert((*id).to_owned(), volume);
            }
        }
        let mut used = BTreeSet::new();
        for (task_id, task) in &found.inventory.tasks {
            // A holder may mount an unfinished copy, or the source of a finished move.
            let is_holder = service_of(instance_of(task_id)).is_some_and(|id| id.is_volume_holder());
            if !is_holder {
                used.extend(task.resources.iter().filter_map(persistence_id));
            }
        }
        let attached = self.named_volume_states().filter(|(_, state)| *state == VolumeState::Attached);
        let attached_before = BTreeSet::from_iter(attached.map(|(volume, _)| volume.id.clone()));

        self.reconcile_after_restore(volumes, &used, |agent| found.has_agent(agent));

        let mut differences = Vec::new();
        for (volume, state) in self.named_volume_states() {
            if state == VolumeState::Detached || !attached_before.contains(&volume.id) {
                differences.push(self.describe_volume(volume, state));
            }
        }
        differences
    }

    fn found_volume(
        &self,
        id: &str,
        reservation: &Reservation<'_>,
        found: &Found<'_>,
    ) -> Option<NamedVolume> {
        let is_volume = |resource: &Resource| persistence_id(resource) == Some(id);
        let mut orphans = BTreeSet::new();
        for (task_id, task) in &found.inventory.tasks {
            if self.instance(task_id).is_none() && task.resources.iter().any(is_volume) {
                orphans.insert((*task_id).to_owned());
            }
        }
        let agent = reservation.agent;
        let disk = agent.total_resources.iter().find(|resource| is_volume(resource))?;
        Some(NamedVolume {
            id: id.to_owned(),
            agent_id: agent.agent_info.id.as_ref()?.into(),
            host: agent.agent_info.hostname.clone(),
            role: reservation.role.to_owned(),
            size: disk.scalar.as_ref()?.value as u64,
            orphans,
            ..NamedVolume::default()
        })
    }

    fn describe_volume(&self, volume: &NamedVolume, state: VolumeState) -> Difference {
        let object = format!("volume {} on {}", volume.id, volume.host);
        if state != VolumeState::Detached {
            let mut mounted =
                self.all.iter().flat_map(|(id, managed)| self.named_volumes.of(id, managed.latest_spec()));
            let mut detail = "the named volume keeps its data".to_owned();
            if !mounted.any(|other| other.id == volume.id) {
                detail += ", but no service mounts it; to use it, deploy the newer spec before you accept";
            }
            Consequence::Adopt.of(object, detail)
        } else if self.named_volumes.blocks_start(volume) {
            let doubt = if is_copy(&volume.id) { "an unfinished copy" } else { "outdated" };
            let advice = "its services wait for `mesos volumes attach`, after you accept";
            Consequence::Keep.of(object, format!("detached, because it may be {doubt}; {advice}"))
        } else {
            Consequence::Keep.of(object, "detached; a task mounts another volume with its name")
        }
    }

    /// Lists the other reservations that the backup does not account for, and adopts those that a service can use.
    pub(super) fn compare_reservations(
        &mut self,
        defined: &BTreeSet<PathId>,
        found: &Found<'_>,
    ) -> Vec<Difference> {
        let mut differences = Vec::new();
        for (owner, reservation) in &found.reservations {
            if self.is_named_volume(owner) {
                continue;
            }
            let Some((consequence, detail)) = self.compare_reservation(owner, reservation, defined) else {
                continue;
            };
            let host = &reservation.agent.agent_info.hostname;
            for volume in &reservation.volumes {
                differences
                    .push(consequence.of(format!("volume {} on {host}", volume.persistence_id), &detail));
            }
            differences.push(consequence.of(format!("reservation of {owner} on {host}"), &detail));
        }
        differences
    }

    /// Returns `None` if the reservation's instance is known and keeps it.
    fn compare_reservation(
        &mut self,
        owner: &str,
        reservation: &Reservation<'_>,
        defined: &BTreeSet<PathId>,
    ) -> Option<(Consequence, String)> {
        let name = name_of(owner);
        let known = self.instance(owner);
        let is_deleted = known.is_some_and(|(id, instance)| instance.is_discarded() || !defined.contains(id));
        if is_deleted || self.releases.contains(owner) {
            return Some((Consequence::Delete, format!("{name} or this instance was deleted")));
        }
        if known.is_some() {
            return None;
        }
        if let Some(id) = service_of(owner)
            && defined.contains(&id)
            && self.adopt(id, owner.into(), reservation)
        {
            return Some((Consequence::Adopt, format!("{name} keeps its data")));
        }
        let advice =
            format!("unused; to use it, deploy {name} with the same role and volumes before you accept");
        Some((Consequence::Keep, advice))
    }

    /// Adds a stopped instance on existing volumes. Returns false if they do not match the spec.
    fn adopt(&mut self, id: PathId, instance_id: InstanceId, reservation: &Reservation<'_>) -> bool {
        let Some(managed) = self.all.get_mut(&id) else { return false };
        let service = managed.latest_spec().clone();
        let mut volumes = Vec::new();
        for (path, _) in service.template.persistent_volumes() {
            let Some(volume) = reservation.volumes.iter().find(|volume| volume.container_path == path) else {
                return false;
            };
            volumes.push(volume.clone());
        }
        if volumes.is_empty() || service.role() != Some(reservation.role) {
            return false;
        }
        let mut instance = Instance {
            id: instance_id.clone(),
            launches: 1,
            role: reservation.role.to_owned(),
            version: managed.latest(),
            template_id: managed.latest_template_id(),
            staged_at: managed.latest(),
            task: Some(Task::new(Vec::new(), false, Timestamp(0))),
            volumes,
            life: Life::Waiting,
            ..Instance::default()
        };
        place(reservation.agent, &mut instance, &service);
        managed.instances.insert(instance_id.clone(), instance);
        self.owners.insert(instance_id, id);
        true
    }
}
