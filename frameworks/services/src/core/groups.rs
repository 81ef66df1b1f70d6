//! Groups: the tree of services by ID path, with settings that apply to all members.

use std::collections::{BTreeMap, BTreeSet};

use mesos_auth::Permissions;
use serde::{Deserialize, Serialize};

use super::{ManagedService, Request, Services, Timestamp};
use crate::access::{may_view_group, may_view_service};
use crate::definition::{App, Invalid, PathId, length_of};

/// Limits on the count and total size of retained deleted definitions. Every group change rewrites all of
/// them.
const REMOVED_MAX: usize = 100;
const REMOVED_BYTES_MAX: usize = 512 << 10;

/// The settings of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Group {
    /// Services and groups that must be running before this group's services start.
    pub(crate) dependencies: Vec<PathId>,
    /// Whether new services get the group's name as their role. Top-level groups only.
    pub(crate) enforce_role: bool,
    pub(crate) version: Timestamp,
}

/// Why an earlier version of a group cannot be reconstructed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum HistoryError {
    /// The definition that this service had then is no longer retained.
    DefinitionEvicted(PathId),
    /// Some services that were deleted since then, from any group, are no longer known.
    DeletionsEvicted,
}

/// The last definition of a deleted service.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct DeletedService {
    pub(super) id: PathId,
    pub(super) service: App,
    /// When this definition was created, and when it was deleted.
    pub(super) since: Timestamp,
    pub(super) until: Timestamp,
    /// When the service was created. Its definitions from before `since` are not kept.
    pub(super) created: Timestamp,
}

impl DeletedService {
    /// Returns whether the service had an earlier definition at `time`.
    fn had_other_definition(&self, time: Timestamp) -> bool {
        (self.created..self.since).contains(&time)
    }
}

impl Services {
    /// Returns the services in a group and its subgroups, excluding a service whose ID equals the group's.
    pub(crate) fn within<'a>(
        &'a self,
        group: &'a PathId,
    ) -> impl Iterator<Item = (&'a PathId, &'a ManagedService)> {
        let from = self.all.range::<PathId, _>(group..);
        from.take_while(|(id, _)| id.as_str().starts_with(group.as_str()))
            .filter(move |(id, managed)| !managed.is_being_deleted && id.is_within(group) && **id != *group)
    }

    /// Returns the settings of a group and its subgroups.
    pub(crate) fn settings_within<'a>(
        &'a self,
        group: &'a PathId,
    ) -> impl Iterator<Item = (&'a PathId, &'a Group)> {
        let from = self.groups.range::<PathId, _>(group..);
        from.take_while(|(id, _)| id.as_str().starts_with(group.as_str()))
            .filter(|(id, _)| id.is_within(group))
    }

    pub(crate) fn has_group(&self, group: &PathId) -> bool {
        self.has_visible_group(group, &Permissions::default())
    }

    /// Like [`within`](Self::within), but only the services that `client` may see.
    pub(crate) fn visible_within<'a>(
        &'a self,
        group: &'a PathId,
        client: &'a Permissions,
    ) -> impl Iterator<Item = (&'a PathId, &'a ManagedService)> {
        self.within(group).filter(move |(_, managed)| may_view_service(client, managed.service()))
    }

    fn visible_settings<'a>(
        &'a self,
        group: &'a PathId,
        client: &'a Permissions,
    ) -> impl Iterator<Item = (&'a PathId, &'a Group)> {
        self.settings_within(group).filter(move |(id, _)| may_view_group(client, id))
    }

    pub(crate) fn has_visible_group(&self, group: &PathId, client: &Permissions) -> bool {
        let has_settings = self.visible_settings(group, client).next().is_some();
        *group == PathId::root() || has_settings || self.visible_within(group, client).next().is_some()
    }

    /// Returns the direct subgroups of a group that `client` may see.
    pub(crate) fn groups_in(&self, group: &PathId, client: &Permissions) -> BTreeSet<PathId> {
        let depth = group.parts().count();
        let of_services = self.visible_within(group, client).map(|(id, _)| id.parent());
        let groups = of_services.chain(self.visible_settings(group, client).map(|(id, _)| id.clone()));
        groups.filter_map(|it| it.first(depth + 1)).collect()
    }

    /// Returns every time at which something in the group changed that `client` may see.
    pub(crate) fn versions_of_group(&self, group: &PathId, client: &Permissions) -> BTreeSet<Timestamp> {
        let services = self
            .visible_within(group, client)
            .flat_map(|(id, _)| self.versions(id))
            .map(|(version, _)| version);
        let groups = self.visible_settings(group, client).map(|(_, it)| it.version);
        let removed = self.removed.iter().filter(|it| it.id.is_within(group));
        let removed =
            removed.filter(|it| may_view_service(client, &it.service)).flat_map(|it| [it.since, it.until]);
        services.chain(groups).chain(removed).filter(|it| *it > Timestamp::default()).collect()
    }

    /// Returns the definitions that a group had at `time`, of the services for which `selects` is true.
    ///
    /// # Errors
    ///
    /// Fails if the result could be incomplete.
    pub(crate) fn definitions_at<'a>(
        &'a self,
        group: &'a PathId,
        time: Timestamp,
        selects: impl Fn(&App) -> bool,
    ) -> Result<BTreeMap<&'a PathId, &'a App>, HistoryError> {
        if self.last_evicted_deletion.is_some_and(|deletion| deletion > time) {
            return Err(HistoryError::DeletionsEvicted);
        }
        let deleted =
            || self.removed.iter().filter(|it| it.id.parent().is_within(group) && selects(&it.service));
        let deleted_since = deleted().filter(|it| (it.since..it.until).contains(&time));
        let mut definitions: BTreeMap<_, _> = deleted_since.map(|it| (&it.id, &it.service)).collect();
        for (id, managed) in self.within(group).filter(|(_, it)| selects(it.service())) {
            match self.versions(id).rev().find(|(version, _)| *version <= time) {
                Some((_, service)) => _ = definitions.insert(id, service),
                // A service that was deleted and recreated since then keeps its deleted definition.
                None if managed.created > time => {}
                None => return Err(HistoryError::DefinitionEvicted(id.clone())),
            }
        }
        if let Some(lost) =
            deleted().find(|it| it.had_other_definition(time) && !definitions.contains_key(&it.id))
        {
            return Err(HistoryError::DefinitionEvicted(lost.id.clone()));
        }
        definitions.retain(|_, service| selects(service));
        Ok(definitions)
    }

    pub(crate) fn has_service(&self, id: &PathId) -> bool {
        self.all.get(id).is_some_and(|it| !it.is_being_deleted)
    }

    /// Returns whether a service in `group` exists, and is not deleted by `request`.
    fn keeps_members(&self, group: &PathId, request: &Request) -> bool {
        self.within(group).any(|(id, _)| !matches!(request.services.get(id), Some(None)))
    }

    /// Rejects a request that gives a service and a group the same ID.
    pub(super) fn check_distinct_ids(&self, request: &Request) -> Result<(), Invalid> {
        let services = || request.services.iter().filter(|(_, it)| it.is_some()).map(|(id, _)| id);
        let named = || request.groups.iter().filter(|(_, it)| it.is_some()).map(|(id, _)| id);
        let implied = services().chain(named()).flat_map(PathId::ancestors);
        let kept = services().filter(|id| self.keeps_members(id, request));
        let clash = implied
            .chain(named().chain(kept).cloned())
            .find(|group| request.services.get(group).map_or(self.has_service(group), Option::is_some));
        clash.map_or(Ok(()), |id| {
            let why = format!("Groups and Applications may not have the same identifier. Delete the existing {id}, or choose another id");
            Err(Invalid::value("/id", why))
        })
    }

    /// Removes the empty groups whose IDs the new services of `request` take, as Marathon does.
    pub(super) fn remove_replaced_groups(&mut self, request: &Request) {
        let new = request.services.iter().filter(|(id, it)| it.is_some() && !self.has_service(id));
        let replaced: Vec<_> =
            new.flat_map(|(id, _)| self.settings_within(id)).map(|(id, _)| id.clone()).collect();
        for group in &replaced {
            self.groups.remove(group);
            self.dirty.groups = true;
        }
    }

    /// Returns the changes that roll a group's apps back to `time`.
    ///
    /// # Errors
    ///
    /// See [`definitions_at`](Self::definitions_at).
    pub(crate) fn rollback_to(
        &self,
        group: &PathId,
        time: Timestamp,
    ) -> Result<BTreeMap<PathId, Option<App>>, HistoryError> {
        let apps = self.within(group);
        let mut changes: BTreeMap<_, _> = apps.map(|(id, _)| (id.clone(), None)).collect();
        let earlier = self.definitions_at(group, time, |_| true)?;
        changes.extend(earlier.into_iter().map(|(id, app)| (id.clone(), Some(app.clone()))));
        Ok(changes)
    }

    /// Returns the kept specs of a service by version, oldest first.
    pub(crate) fn versions<'a>(
        &'a self,
        id: &'a PathId,
    ) -> impl DoubleEndedIterator<Item = (Timestamp, &'a App)> {
        let specs = self.stack_of(id).into_iter().flat_map(|stack| stack.versions(id));
        specs.map(|(version, spec)| (*version, &*spec.app))
    }

    /// Returns whether `time` identifies a state of the group. A time after the last change does not: a rollback to it
    /// would restore nothing.
    pub(crate) fn has_group_version(&self, group: &PathId, time: Timestamp) -> bool {
        let everything = Permissions::default();
        let first = self.versions_of_group(group, &everything).first().copied();
        let last = self.versions_of_group(&PathId::root(), &everything).last().copied();
        first.zip(last).is_some_and(|(first, last)| (first..=last).contains(&time))
    }

    pub(super) fn record_deletion(&mut self, id: &PathId) {
        let (Some(managed), Some(stack)) = (self.all.get(id), self.stack_of(id)) else { return };
        let until = stack.latest().version;
        let (since, service) = (managed.latest(), App::clone(managed.service()));
        let created = managed.created;
        self.removed.push(DeletedService { id: id.clone(), service, since, until, created });
        self.dirty.groups = true;
    }

    /// Evicts the oldest deleted definitions that exceed the limits.
    pub(super) fn trim_removed(&mut self) {
        let mut n_bytes = 0;
        let fits = |removed: &&DeletedService| {
            n_bytes += length_of(removed);
            n_bytes <= REMOVED_BYTES_MAX
        };
        let n_kept = self.removed.iter().rev().take(REMOVED_MAX).take_while(fits).count();
        let evicted = self.removed.drain(..self.removed.len() - n_kept);
        self.last_evicted_deletion = evicted.map(|it| it.until).max().or(self.last_evicted_deletion);
    }

    /// Returns a service's dependencies, including those inherited from its groups.
    pub(super) fn effective_dependencies(
        &self,
        id: &PathId,
        service: &App,
        request: &Request,
    ) -> Vec<PathId> {
        let own = service.dependencies.iter().filter_map(|it| PathId::resolve(it, &PathId::root()).ok());
        let settings = |group: PathId| {
            request.groups.get(&group).map_or_else(|| self.groups.get(&group), Option::as_ref)
        };
        let of_groups = id.ancestors().filter_map(settings).flat_map(|group| &group.dependencies);
        let of_groups = of_groups.filter(|need| !id.is_within(need));
        own.chain(of_groups.cloned()).collect()
    }
}
