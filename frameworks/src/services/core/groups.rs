//! Groups: services by the parts of their paths, with settings that hold for all of them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Managed, Moment, Request, Services};
use crate::services::definition::{PathId, Service};

/// How many deleted definitions are kept.
const REMOVED_MAX: usize = 100;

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
    /// The services in a group and in the groups within it.
    pub(in crate::services) fn within<'a>(
        &'a self,
        group: &'a PathId,
    ) -> impl Iterator<Item = (&'a PathId, &'a Managed)> {
        let from = self.all.range::<PathId, _>(group..);
        from.take_while(|(id, _)| id.as_str().starts_with(group.as_str()))
            .filter(|(id, managed)| !managed.is_leaving && id.is_within(group))
    }

    pub(in crate::services) fn has_group(&self, group: &PathId) -> bool {
        let has_settings = self.groups.keys().any(|it| it.is_within(group));
        *group == PathId::root() || has_settings || self.within(group).any(|(id, _)| id != group)
    }

    /// The groups directly in this one.
    pub(in crate::services) fn groups_in(&self, group: &PathId) -> BTreeSet<PathId> {
        let depth = group.parts().count();
        let of_services = self.within(group).map(|(id, _)| id.parent());
        let groups = of_services.chain(self.groups.keys().filter(|it| it.is_within(group)).cloned());
        groups.filter_map(|it| it.first(depth + 1)).collect()
    }

    /// All times at which something in a group has changed.
    pub(in crate::services) fn versions_of_group(&self, group: &PathId) -> BTreeSet<Moment> {
        let services = self.within(group).flat_map(|(_, managed)| managed.versions.keys().copied());
        let groups = self.groups.iter().filter(|(id, _)| id.is_within(group)).map(|(_, it)| it.version);
        let removed = self.removed.iter().filter(|it| it.id.is_within(group)).map(|it| it.until);
        services.chain(groups).chain(removed).filter(|it| *it > Moment::default()).collect()
    }

    /// The changes that bring a group back to how it was at that time.
    pub(in crate::services) fn back_to(
        &self,
        group: &PathId,
        time: Moment,
    ) -> BTreeMap<PathId, Option<Service>> {
        let was_there = |it: &&Removed| it.id.is_within(group) && it.since <= time && time < it.until;
        let removed =
            self.removed.iter().filter(was_there).map(|it| (it.id.clone(), Some(it.service.clone())));
        let services = self
            .within(group)
            .map(|(id, managed)| (id.clone(), managed.at(time).map(|it| Service::clone(it))));
        removed.chain(services).collect()
    }

    pub(super) fn note_removed(&mut self, id: &PathId, until: Moment) {
        let Some(managed) = self.all.get(id).filter(|managed| !managed.is_leaving) else { return };
        let (since, service) = (managed.latest(), Service::clone(managed.service()));
        self.removed.push(Removed { id: id.clone(), service, since, until });
        let n_too_many = self.removed.len().saturating_sub(REMOVED_MAX);
        self.removed.drain(..n_too_many);
        self.unstored.groups = true;
    }

    /// What a service has to wait for, with the dependencies of its groups.
    pub(super) fn needs(&self, id: &PathId, service: &Service, request: &Request) -> Vec<PathId> {
        let own = service.dependencies().iter().filter_map(|it| PathId::resolve(it, &PathId::root()).ok());
        let groups = self.groups.iter().filter(|(id, _)| !request.groups.contains_key(id));
        let changed = request.groups.iter().filter_map(|(id, group)| Some((id, group.as_ref()?)));
        let groups = groups.chain(changed).filter(|(group, _)| id.is_within(group));
        let of_groups = groups.flat_map(|(_, group)| &group.dependencies).filter(|need| !id.is_within(need));
        own.chain(of_groups.cloned()).collect()
    }
}
