//! Groups: services by the parts of their paths, with settings that hold for all of them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Managed, Moment, Request, Services};
use crate::services::definition::{PathId, Service, length_of};

/// How many deleted definitions are kept, and their bytes. Every change of a group writes all of them again.
const REMOVED_MAX: usize = 100;
const REMOVED_BYTES_MAX: usize = 512 << 10;

/// The settings of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Group {
    /// Services and groups that have to run before those in this one.
    pub(crate) dependencies: Vec<PathId>,
    /// New services get the name of the group as their role. Only for groups that are in no other one.
    pub(crate) enforce_role: bool,
    pub(crate) version: Moment,
}

/// The last definition of a deleted service.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Removed {
    pub(super) id: PathId,
    pub(super) service: Service,
    /// When this definition was new, and when it was deleted.
    pub(super) since: Moment,
    pub(super) until: Moment,
}

impl Services {
    /// The services in a group and in the groups within it. A service with the id of the group is not in it.
    pub(in crate::services) fn within<'a>(
        &'a self,
        group: &'a PathId,
    ) -> impl Iterator<Item = (&'a PathId, &'a Managed)> {
        let from = self.all.range::<PathId, _>(group..);
        from.take_while(|(id, _)| id.as_str().starts_with(group.as_str()))
            .filter(move |(id, managed)| !managed.is_leaving && id.is_within(group) && **id != *group)
    }

    /// The settings of a group and of the groups within it.
    pub(in crate::services) fn settings_within<'a>(
        &'a self,
        group: &'a PathId,
    ) -> impl Iterator<Item = (&'a PathId, &'a Group)> {
        let from = self.groups.range::<PathId, _>(group..);
        from.take_while(|(id, _)| id.as_str().starts_with(group.as_str()))
            .filter(|(id, _)| id.is_within(group))
    }

    pub(in crate::services) fn has_group(&self, group: &PathId) -> bool {
        let has_settings = self.settings_within(group).next().is_some();
        *group == PathId::root() || has_settings || self.within(group).next().is_some()
    }

    /// The groups directly in this one.
    pub(in crate::services) fn groups_in(&self, group: &PathId) -> BTreeSet<PathId> {
        let depth = group.parts().count();
        let of_services = self.within(group).map(|(id, _)| id.parent());
        let groups = of_services.chain(self.settings_within(group).map(|(id, _)| id.clone()));
        groups.filter_map(|it| it.first(depth + 1)).collect()
    }

    /// All times at which something in a group has changed.
    pub(in crate::services) fn versions_of_group(&self, group: &PathId) -> BTreeSet<Moment> {
        let services = self.within(group).flat_map(|(_, managed)| managed.versions.keys().copied());
        let groups = self.settings_within(group).map(|(_, it)| it.version);
        let removed = self.removed.iter().filter(|it| it.id.is_within(group)).map(|it| it.until);
        services.chain(groups).chain(removed).filter(|it| *it > Moment::default()).collect()
    }

    /// The changes that bring the apps of a group back to how they were at that time. Pods stay as they are.
    ///
    /// # Errors
    /// An app that may have existed then, but whose definition of that time is not kept.
    pub(in crate::services) fn back_to(
        &self,
        group: &PathId,
        time: Moment,
    ) -> Result<BTreeMap<PathId, Option<Service>>, PathId> {
        let was_there = |it: &&Removed| {
            it.id.is_within(group) && !it.service.is_pod() && it.since <= time && time < it.until
        };
        let removed = self.removed.iter().filter(was_there);
        let mut changes: BTreeMap<_, _> =
            removed.map(|it| (it.id.clone(), Some(it.service.clone()))).collect();
        for (id, managed) in self.within(group).filter(|(_, it)| !it.service().is_pod()) {
            match managed.at(time) {
                Some(service) => _ = changes.insert(id.clone(), Some(Service::clone(service))),
                // If it was deleted and created again since then, it gets the deleted definition.
                None if managed.is_younger_than(time) => _ = changes.entry(id.clone()).or_insert(None),
                None => return Err(id.clone()),
            }
        }
        Ok(changes)
    }

    pub(super) fn note_removed(&mut self, id: &PathId, until: Moment) {
        let Some(managed) = self.all.get(id).filter(|managed| !managed.is_leaving) else { return };
        let (since, service) = (managed.latest(), Service::clone(managed.service()));
        self.removed.push(Removed { id: id.clone(), service, since, until });
        self.unstored.groups = true;
    }

    /// Forgets the oldest deleted definitions beyond the limits.
    pub(super) fn trim_removed(&mut self) {
        let mut n_bytes = 0;
        let fits = |removed: &&Removed| {
            n_bytes += length_of(removed);
            n_bytes <= REMOVED_BYTES_MAX
        };
        let n_kept = self.removed.iter().rev().take(REMOVED_MAX).take_while(fits).count();
        self.removed.drain(..self.removed.len() - n_kept);
    }

    /// What a service has to wait for, with the dependencies of its groups.
    pub(super) fn needs(&self, id: &PathId, service: &Service, request: &Request) -> Vec<PathId> {
        let own = service.dependencies().iter().filter_map(|it| PathId::resolve(it, &PathId::root()).ok());
        let settings = |group: PathId| {
            request.groups.get(&group).map_or_else(|| self.groups.get(&group), Option::as_ref)
        };
        let of_groups = id.ancestors().filter_map(settings).flat_map(|group| &group.dependencies);
        let of_groups = of_groups.filter(|need| !id.is_within(need));
        own.chain(of_groups.cloned()).collect()
    }
}
