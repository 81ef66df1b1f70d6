//! Persistent volumes: disk that is reserved for one instance, with everything else that the instance uses.

use std::cmp::Reverse;

use api::v1::offer::{Operation, operation};
use api::v1::resource::disk_info::{Persistence, Source, source};
use api::v1::resource::{DiskInfo, ReservationInfo, reservation_info};
use api::v1::{Label, Labels, Offer, Resource, Volume, volume};
use serde::{Deserialize, Serialize};

use super::instance::LocalVolume;
use super::pool::{Access, OWNER, Pool, owner_of};
use super::{Instance, Moment, Phase, Services};
use crate::services::definition::{PathId, Persistent};

/// An agent that does not offer the volumes for so long has them no more.
const FREED_AFTER: u64 = 60;
/// An agent that is away for so long does not come back.
const GIVEN_UP_AFTER: u64 = 7 * 24 * 60 * 60;

/// The volumes of an instance that nobody needs any more.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Unneeded {
    agent_id: String,
    role: String,
    since: Moment,
    /// When its agent has last offered something else only.
    missing_since: Option<Moment>,
}

/// Takes the disk for a new volume.
pub(super) fn take_disk(pool: &mut Pool, volume: &Persistent, access: Access<'_>) -> Option<Resource> {
    if volume.kind() == "root" {
        let mut taken = pool.take("disk", volume.size as f64, access)?;
        // A volume is on one disk, with one reservation.
        return (taken.len() == 1).then(|| taken.remove(0));
    }
    let kind = if volume.kind() == "path" { source::Type::Path } else { source::Type::Mount };
    let fits = |resource: &Resource| {
        let source = resource
            .disk
            .as_ref()
            .filter(|disk| disk.persistence.is_none())
            .and_then(|it| it.source.as_ref());
        let size = api::resources::amount(resource);
        access.allows(resource)
            && source.is_some_and(|source| source.r#type() == kind && is_wanted(source, volume))
            && size >= volume.size as f64
            && volume.max_size.is_none_or(|most| size <= most as f64)
    };
    let at = pool.0.iter().position(fits)?;
    if kind == source::Type::Mount {
        return Some(pool.0.remove(at));
    }
    let mut taken = pool.0[at].clone();
    let size = volume.size as f64;
    pool.0[at].scalar.as_mut()?.value -= size;
    taken.scalar.as_mut()?.value = size;
    Some(taken)
}

fn is_wanted(source: &Source, volume: &Persistent) -> bool {
    let root = match source.r#type() {
        source::Type::Path => source.path.as_ref().and_then(|it| it.root.as_deref()),
        _ => source.mount.as_ref().and_then(|it| it.root.as_deref()),
    };
    let has_profile = volume.profile_name.as_ref().is_none_or(|it| source.profile.as_ref() == Some(it));
    let mut constraints = volume.constraints.iter();
    has_profile
        && constraints.all(|it| {
            super::constraints::matches(it.value.as_deref(), root.unwrap_or_default()) == Some(true)
        })
}

/// The reservation of an instance.
pub(super) fn reserve(resource: &mut Resource, role: &str, principal: Option<&str>, instance: &str) {
    let label = Label { key: OWNER.to_owned(), value: Some(instance.to_owned()) };
    resource.reservations.push(ReservationInfo {
        r#type: Some(reservation_info::Type::Dynamic as i32),
        role: Some(role.to_owned()),
        principal: principal.map(str::to_owned),
        labels: Some(Labels { labels: vec![label] }),
    });
}

/// Makes a volume of reserved disk.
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

/// The disk of a volume.
pub(super) fn plain(volume: &Resource) -> Resource {
    let source = volume.disk.as_ref().and_then(|it| it.source.clone());
    let disk = source.map(|source| Box::new(DiskInfo { source: Some(source), ..DiskInfo::default() }));
    Resource { disk, ..volume.clone() }
}

/// The volume with this id in an offer.
pub(super) fn find(pool: &mut Pool, volume: &LocalVolume) -> Option<Resource> {
    let at = pool.0.iter().position(|it| persistence_id(it) == Some(volume.persistence_id.as_str()))?;
    Some(pool.0.remove(at))
}

fn persistence_id(resource: &Resource) -> Option<&str> {
    Some(resource.disk.as_ref()?.persistence.as_ref()?.id.as_str())
}

pub(super) fn reserving(resources: Vec<Resource>) -> Operation {
    Operation {
        r#type: Some(operation::Type::Reserve as i32),
        reserve: Some(operation::Reserve { resources, ..operation::Reserve::default() }),
        ..Operation::default()
    }
}

pub(super) fn creating(volumes: Vec<Resource>) -> Operation {
    Operation {
        r#type: Some(operation::Type::Create as i32),
        create: Some(operation::Create { volumes }),
        ..Operation::default()
    }
}

/// Whether an instance holds volumes that belong to one of the wanted instances of its service.
fn is_member(instance: &Instance) -> bool {
    let is_replaced = instance.is_wiped || matches!(instance.phase, Phase::Inactive(_));
    !instance.volumes.is_empty() && instance.spare_since.is_none() && !is_replaced
}

fn last_change(instance: &Instance) -> Option<Moment> {
    instance.tasks.iter().map(|task| task.since).max()
}

impl Services {
    /// Marks instances as spare while more have volumes than are wanted, so that each of the others restarts on its own data.
    /// First those that were killed last, which is what scaling down does; then those that have not run for longest.
    pub(super) fn set_spares_aside(&mut self, id: &PathId, now: Moment) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let mut members: Vec<_> = managed.instances.values_mut().filter(|it| is_member(it)).collect();
        let n_too_many = members.len().saturating_sub(managed.wanted);
        members.retain(|it| n_too_many > 0 && (it.is_leaving() || it.is_waiting()));
        members.sort_by_key(|it| match it.phase {
            Phase::Leaving(killed_at) => (Reverse(Some(killed_at)), None),
            _ => (Reverse(None), last_change(it)),
        });
        for instance in members.into_iter().take(n_too_many) {
            instance.spare_since = Some(now);
            self.unstored.instances.insert(instance.id.clone());
        }
    }

    /// A service was scaled up by `n`: takes back the spare instances with the most recent data.
    pub(super) fn recall_spares(&mut self, id: &PathId, n: usize) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let n_members = managed.instances.values().filter(|it| is_member(it)).count();
        let n = n.min(managed.wanted.saturating_sub(n_members));
        let spares = managed.instances.values_mut().filter(|it| it.spare_since.is_some() && !it.is_wiped);
        let mut spares: Vec<_> = spares.collect();
        spares.sort_by_key(|it| Reverse((it.spare_since, last_change(it))));
        for instance in spares.into_iter().take(n) {
            instance.spare_since = None;
            self.unstored.instances.insert(instance.id.clone());
        }
    }

    /// The volumes of this instance are deleted with the next offer of its agent.
    pub(super) fn free(&mut self, instance: &Instance, now: Moment) {
        let Instance { agent_id, role, .. } = instance.clone();
        let unneeded = Unneeded { agent_id, role, since: now, missing_since: None };
        self.unneeded.insert(instance.id.clone(), unneeded);
        self.unstored.deployments = true;
    }

    /// The roles whose offers may have volumes to delete.
    pub(super) fn roles_to_free(&self) -> impl Iterator<Item = &str> {
        self.unneeded.values().map(|it| &*it.role)
    }

    /// Deletes volumes in this offer that nobody needs, and gives their resources back.
    pub(super) fn clean(&mut self, offer: &Offer, now: Moment) -> Vec<Operation> {
        let mut operations = Vec::new();
        let role = offer.allocation_info.as_ref().and_then(|it| it.role.as_deref());
        let is_here =
            |it: &Unneeded| offer.agent_id.as_str() == it.agent_id && role.is_none_or(|role| role == it.role);
        let before = self.unneeded.len();
        self.unneeded.retain(|instance, unneeded| {
            if !is_here(unneeded) {
                return now.secs_since(unneeded.since) < GIVEN_UP_AFTER;
            }
            let own = offer.resources.iter().filter(|it| owner_of(it) == Some(instance.as_str()));
            let (volumes, mut rest): (Vec<_>, Vec<_>) =
                own.cloned().partition(|it| persistence_id(it).is_some());
            if volumes.is_empty() && rest.is_empty() {
                // The master may not have heard yet that the tasks have ended, or that the volumes were deleted.
                return now.secs_since(*unneeded.missing_since.get_or_insert(now)) < FREED_AFTER;
            }
            unneeded.missing_since = None;
            rest.extend(volumes.iter().map(plain));
            if !volumes.is_empty() {
                operations.push(Operation {
                    r#type: Some(operation::Type::Destroy as i32),
                    destroy: Some(operation::Destroy { volumes }),
                    ..Operation::default()
                });
            }
            operations.push(Operation {
                r#type: Some(operation::Type::Unreserve as i32),
                unreserve: Some(operation::Unreserve { resources: rest }),
                ..Operation::default()
            });
            true
        });
        self.unstored.deployments |= before != self.unneeded.len();
        operations
    }

    /// Ends an instance and deletes its volumes.
    pub(in crate::services) fn wipe(&mut self, id: &str, now: Moment) {
        let Some(owner) = self.owners.get(id).cloned() else { return };
        let Some(instance) = self.all.get_mut(&owner).and_then(|it| it.instances.get_mut(id)) else { return };
        instance.is_wiped = true;
        if instance.is_waiting() {
            return self.retire(&owner, id, now);
        }
        self.kill(id, now);
    }
}
