//! Persistent volumes. An instance that has volumes also reserves all its other resources.

use std::cmp::Reverse;

use mesos_api::release::Reservation;
use mesos_api::resources::{Entry, Scalar};
use mesos_api::v1::offer::{Operation, operation};
use mesos_api::v1::resource::disk_info::{Persistence, Source, source};
use mesos_api::v1::resource::{DiskInfo, ReservationInfo, reservation_info};
use mesos_api::v1::{Label, Labels, Resource, Volume, volume};
use mesos_driver::OfferRemainder;

use super::ids::InstanceId;
use super::instance::{Data, LocalVolume};
use super::pool::{Access, OWNER};
use super::{Instance, Life, Services, Timestamp};
use crate::spec::{DiskKind, PathId, PersistentVolume};

/// Takes the disk for a new volume.
pub(super) fn take_disk(
    pool: &mut OfferRemainder,
    volume: &PersistentVolume,
    access: Access<'_>,
) -> Option<Resource> {
    if volume.disk == DiskKind::Root {
        let mut taken = pool.take_scalar("disk", volume.size as f64, |it| access.allows(it))?;
        // A volume must come from a single disk resource with a single reservation.
        return (taken.len() == 1).then(|| taken.remove(0));
    }
    let kind = if volume.disk == DiskKind::Path { source::Type::Path } else { source::Type::Mount };
    let fits = |resource: &Entry| {
        let source =
            resource.disk().filter(|disk| disk.persistence.is_none()).and_then(|it| it.source.as_ref());
        let size = resource.scalar().map_or(0.0, Scalar::to_f64);
        let has_source = source.is_some_and(|source| source.r#type() == kind && is_wanted(source, volume));
        let has_size = size >= volume.size as f64 && volume.max_size.is_none_or(|most| size <= most as f64);
        access.allows(resource) && has_source && has_size
    };
    pool.take_one(Some(Scalar::from_f64(volume.size as f64).ok()?), fits)
}

fn is_wanted(source: &Source, volume: &PersistentVolume) -> bool {
    let root = match source.r#type() {
        source::Type::Path => source.path.as_ref().and_then(|it| it.root.as_deref()),
        _ => source.mount.as_ref().and_then(|it| it.root.as_deref()),
    };
    let has_profile = volume.profile.as_ref().is_none_or(|it| source.profile.as_ref() == Some(it));
    let mut constraints = volume.constraints.iter();
    has_profile
        && constraints.all(|it| {
            super::constraints::matches(it.value.as_deref(), root.unwrap_or_default())
                == Some(it.operator == "LIKE")
        })
}

/// Adds a dynamic reservation for `instance` to `resource`.
pub(super) fn reserve(resource: &mut Resource, role: &str, principal: Option<&str>, instance: &str) {
    let label = Label { key: OWNER.to_owned(), value: Some(instance.to_owned()) };
    resource.reservations.push(ReservationInfo {
        r#type: Some(reservation_info::Type::Dynamic as i32),
        role: Some(role.to_owned()),
        principal: principal.map(str::to_owned),
        labels: Some(Labels { labels: vec![label] }),
    });
}

/// Converts reserved disk into a persistent volume.
pub(super) fn make(disk: &Resource, volume: &LocalVolume, principal: Option<&str>) -> Resource {
    let info = DiskInfo {
        persistence: Some(Persistence {
            id: volume.persistence_id.clone(),
            principal: principal.map(str::to_owned),
        }),
        volume: Some(Volume {
            container_path: volume.container_path.clone(),
            mode: volume::Mode::Rw as i32,
            ..Volume::default()
        }),
        source: disk.disk.as_ref().and_then(|it| it.source.clone()),
    };
    Resource { disk: Some(Box::new(info)), ..disk.clone() }
}

/// Returns a volume's underlying disk resource.
pub(super) fn plain(volume: &Resource) -> Resource {
    let source = volume.disk.as_ref().and_then(|it| it.source.clone());
    let disk = source.map(|source| Box::new(DiskInfo { source: Some(source), ..DiskInfo::default() }));
    Resource { disk, shared: None, ..volume.clone() }
}

/// Takes an existing volume from the offer by its persistence ID.
pub(super) fn find(pool: &mut OfferRemainder, volume: &LocalVolume) -> Option<Resource> {
    pool.take_one(None, |it| it.persistence().is_some_and(|it| it.id == volume.persistence_id))
}

pub(super) fn persistence_id(resource: &Resource) -> Option<&str> {
    Some(resource.disk.as_ref()?.persistence.as_ref()?.id.as_str())
}

pub(super) fn reserve_operation(resources: Vec<Resource>) -> Operation {
    Operation {
        r#type: Some(operation::Type::Reserve as i32),
        reserve: Some(operation::Reserve { resources, ..operation::Reserve::default() }),
        ..Operation::default()
    }
}

pub(super) fn create_operation(volumes: Vec<Resource>) -> Operation {
    Operation {
        r#type: Some(operation::Type::Create as i32),
        create: Some(operation::Create { volumes }),
        ..Operation::default()
    }
}

/// Returns whether an instance has volumes and counts toward its service's target instance count.
pub(super) fn is_member(instance: &Instance) -> bool {
    let is_replaced = instance.is_discarded() || matches!(instance.life, Life::Replaced { .. });
    !instance.volumes.is_empty() && instance.spare_since.is_none() && !is_replaced
}

fn last_change(instance: &Instance) -> Option<Timestamp> {
    instance.task.as_ref().map(|task| task.since)
}

impl Services {
    /// Marks instances as spare while more have volumes than the target count, so that each remaining
    /// instance restarts on its own data. Picks the most recently killed first, which is what a scale-down
    /// produces, then those that have been stopped longest.
    pub(super) fn mark_spares(&mut self, id: &PathId, now: Timestamp) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let mut members: Vec<_> = managed.instances.values_mut().filter(|it| is_member(it)).collect();
        let n_too_many = members.len().saturating_sub(managed.status.wanted);
        members.retain(|it| n_too_many > 0 && (it.is_being_killed() || it.is_waiting()));
        members.sort_by_key(|it| match it.life {
            Life::Killing { since: time } | Life::Withdrawn { kill_at: time } => (Reverse(Some(time)), None),
            _ => (Reverse(None), last_change(it)),
        });
        for instance in members.into_iter().take(n_too_many) {
            instance.spare_since = Some(now);
            self.dirty.instances.insert(instance.id.clone());
        }
    }

    /// After a scale-up by `n`, reactivates the spare instances with the most recent data.
    pub(super) fn recall_spares(&mut self, id: &PathId, n: usize) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let n_members = managed.instances.values().filter(|it| is_member(it)).count();
        let n = n.min(managed.status.wanted.saturating_sub(n_members));
        let spares =
            managed.instances.values_mut().filter(|it| it.spare_since.is_some() && !it.is_discarded());
        let mut spares: Vec<_> = spares.collect();
        spares.sort_by_key(|it| Reverse((it.spare_since, last_change(it))));
        for instance in spares.into_iter().take(n) {
            instance.spare_since = None;
            self.dirty.instances.insert(instance.id.clone());
        }
    }

    /// Schedules an instance's volumes for destruction.
    pub(super) fn free(&mut self, instance: &Instance, now: Timestamp) {
        let Instance { id, agent_id, role, .. } = instance.clone();
        self.releases.add(id.to_string(), Reservation { agent_id: agent_id.to_string(), role }, now);
    }

    /// Kills an instance and destroys its volumes.
    pub(crate) fn wipe(&mut self, id: &InstanceId, now: Timestamp) {
        let Some(owner) = self.owners.get(id).cloned() else { return };
        let Some(instance) = self.all.get_mut(&owner).and_then(|it| it.instances.get_mut(id)) else { return };
        instance.data = Data::Discarded;
        if instance.is_waiting() {
            return self.retire(&owner, id, now);
        }
        self.kill(id, now);
    }
}
