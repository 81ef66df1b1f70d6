//! Marathon's groups: the tree of services by ID path. The core does not know them: their settings are passed down into the specs
//! of their members.

use std::collections::{BTreeMap, BTreeSet};

use mesos_auth::Permissions;
use mesos_auth::share::ShareExceeded;
use mesos_host::{Entry, LoadError};
use serde::{Deserialize, Serialize};

use super::definition::{inherited, set_inherited};
use super::history::Deletions;
use super::{Group, GroupEdits};
use crate::access::may_view_group;
use crate::core::{Request, Services, Timestamp, Transition, check_shares};
use crate::spec::{Budget, Invalid, PathId, ServiceSpec};
use crate::stacks::Action;

/// The key of the store entry that has all of [`Groups`].
const KEY: &str = "groups";
/// The maximum number of groups, and of groups with settings plus their dependencies.
const GROUPS_MAX: usize = 20_000;

/// What the groups need besides the services.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Groups {
    /// A group without settings exists while it has members.
    pub(crate) settings: BTreeMap<PathId, Group>,
    pub(super) deletions: Deletions,
    #[serde(skip)]
    is_dirty: bool,
}

impl Groups {
    /// Takes the groups out of the scheduler's entries.
    pub(crate) fn load(entries: &mut BTreeMap<String, String>) -> Result<Groups, LoadError> {
        let Some(text) = entries.remove(KEY) else { return Ok(Groups::default()) };
        serde_json::from_str(&text).map_err(|source| LoadError::Corrupt { key: KEY.to_owned(), source })
    }

    /// Returns the entry if it has changed since the last call.
    pub(crate) fn take_dirty(&mut self) -> Option<Entry> {
        std::mem::take(&mut self.is_dirty).then(|| (KEY.to_owned(), serde_json::to_string(self).ok()))
    }

    /// Applies the edits of a request that the core has accepted.
    pub(crate) fn store(&mut self, edits: &GroupEdits, version: Timestamp) {
        for (id, group) in edits {
            self.is_dirty = true;
            match group {
                Some(group) => _ = self.settings.insert(id.clone(), Group { version, ..group.clone() }),
                None => _ = self.settings.remove(id),
            }
        }
    }

    /// Records deleted services, and removes the empty groups whose IDs new services take.
    pub(crate) fn follow(&mut self, transitions: &[Transition]) {
        let mut deletions = Vec::new();
        for transition in transitions {
            match transition {
                Transition::Deleted(deletion) => deletions.push((**deletion).clone()),
                Transition::Started { changes, .. } => {
                    let new = changes.iter().filter(|(_, it)| **it == Action::Create);
                    let replaced =
                        new.flat_map(|(id, _)| self.within(id)).map(|(id, _)| (id.clone(), None)).collect();
                    self.store(&replaced, Timestamp::default());
                }
                Transition::Ended { .. } => {}
            }
        }
        if !deletions.is_empty() {
            self.deletions.extend(deletions);
            self.is_dirty = true;
        }
    }

    /// Returns the settings of a group and its subgroups.
    pub(super) fn within<'a>(&'a self, group: &'a PathId) -> impl Iterator<Item = (&'a PathId, &'a Group)> {
        let from = self.settings.range::<PathId, _>(group..);
        from.take_while(|(id, _)| id.as_str().starts_with(group.as_str()))
            .filter(|(id, _)| id.is_within(group))
    }

    pub(super) fn visible_within<'a>(
        &'a self,
        group: &'a PathId,
        client: &'a Permissions,
    ) -> impl Iterator<Item = (&'a PathId, &'a Group)> {
        self.within(group).filter(move |(id, _)| may_view_group(client, id))
    }

    pub(super) fn exists(&self, services: &Services, group: &PathId) -> bool {
        self.is_visible(services, group, &Permissions::default())
    }

    pub(super) fn is_visible(&self, services: &Services, group: &PathId, client: &Permissions) -> bool {
        let has_settings = self.visible_within(group, client).next().is_some();
        *group == PathId::root() || has_settings || services.visible_within(group, client).next().is_some()
    }

    /// Returns the direct subgroups of a group that `client` may see.
    pub(super) fn children(
        &self,
        services: &Services,
        group: &PathId,
        client: &Permissions,
    ) -> BTreeSet<PathId> {
        let depth = group.parts().count();
        let of_services = services.visible_within(group, client).map(|(id, _)| id.parent());
        let groups = of_services.chain(self.visible_within(group, client).map(|(id, _)| id.clone()));
        groups.filter_map(|it| it.first(depth + 1)).collect()
    }

    /// Returns the number of groups at or below `group` after a request, and the size of their settings. Each segment of an ID is a
    /// group that `GET /v2/groups` lists.
    fn count(
        &self,
        services: &Services,
        group: &PathId,
        request: &Request,
        edits: &GroupEdits,
    ) -> [usize; 2] {
        let kept = self.within(group).filter(|(id, _)| !edits.contains_key(*id));
        let changed = edits
            .iter()
            .filter(|(id, _)| id.is_within(group))
            .filter_map(|(id, it)| Some((id, it.as_ref()?)));

        let (mut paths, mut size) = (BTreeSet::new(), 0);
        let named = kept
            .chain(changed)
            .inspect(|(_, it)| size += 1 + it.dependencies.len())
            .map(|(id, _)| id.as_str());
        let parents =
            services.within_after(group, request).filter_map(|(id, _)| Some(id.as_str().rsplit_once('/')?.0));
        for mut path in named.chain(parents) {
            while path.len() > 1 && paths.insert(path) {
                path = path.rsplit_once('/').map_or("", |(parent, _)| parent);
            }
        }
        [paths.len(), size]
    }

    /// Checks the groups that a request adds to the top-level group of a team.
    pub(crate) fn check_share(
        &self,
        services: &Services,
        team: &PathId,
        request: &Request,
        edits: &GroupEdits,
    ) -> Result<(), ShareExceeded> {
        let tables =
            [("groups", GROUPS_MAX as u64), ("settings and dependencies of groups", GROUPS_MAX as u64)];
        check_shares(team, tables, |group, is_after| match is_after {
            true => self.count(services, group, request, edits),
            false => self.count(services, group, &Request::default(), &GroupEdits::new()),
        })
    }

    /// Checks the limits, and that no group gets the ID of a service.
    pub(crate) fn check(
        &self,
        services: &Services,
        request: &Request,
        edits: &GroupEdits,
    ) -> Result<(), Invalid> {
        let named = || edits.iter().filter(|(_, it)| it.is_some()).map(|(id, _)| id);
        let mut implied = named().flat_map(|id| id.ancestors().chain([id.clone()]));
        if let Some(id) = implied.find(|it| services.has_service_after(it, request)) {
            return Err(Invalid::same_id(&id));
        }
        let mut parents = request.services.iter().filter(|(_, it)| it.is_some()).map(|(id, _)| id.parent());
        if named().next().is_none() && parents.all(|it| self.exists(services, &it)) {
            return Ok(());
        }
        let why = match self.count(services, &PathId::root(), request, edits).map(|it| it > GROUPS_MAX) {
            [_, true] => {
                format!("there can be at most {GROUPS_MAX} groups and dependencies of groups; delete some")
            }
            [true, _] => format!(
                "there can be at most {GROUPS_MAX} groups, and each part of an id is one; delete some"
            ),
            _ => return Ok(()),
        };
        Err(Invalid::value("/groups", why))
    }

    /// Gives the specs of `request` the role and the dependencies of their groups. Adds the other services whose dependencies
    /// `edits` change.
    pub(crate) fn pass_down(
        &self,
        services: &Services,
        request: &mut Request,
        edits: &GroupEdits,
    ) -> Result<(), Invalid> {
        let settings =
            |group: &PathId| edits.get(group).map_or_else(|| self.settings.get(group), Option::as_ref);
        let mut budget = Budget::default();
        // Each member has a copy of the dependencies, so the limits of specs and requests apply.
        let mut inherit = |id: &PathId, spec: &mut ServiceSpec| {
            let needs = id.ancestors().filter_map(|it| settings(&it)).flat_map(|it| &it.dependencies);
            set_inherited(spec, needs.filter(|need| !id.is_within(need)));
            let valid =
                if inherited(spec).is_empty() { Ok(()) } else { spec.validate_within(id, &mut budget) };
            valid.map_err(|why| {
                Invalid::value(
                    "/dependencies",
                    format!("{id} cannot inherit its groups' dependencies: {}", why.describe()),
                )
            })
        };
        for (id, spec) in request.services.iter_mut().filter_map(|(id, it)| Some((id, it.as_mut()?))) {
            inherit(id, spec)?;
            let group = id.first(1).filter(|it| it != id && settings(it).is_some_and(|it| it.enforce_role));
            if let Some(group) = group.filter(|_| spec.needs_role()) {
                spec.template.role = Some(group.joined("/"));
            }
        }
        let dependencies =
            |group: Option<&Group>| group.map(|it| it.dependencies.clone()).unwrap_or_default();
        let changed = edits
            .iter()
            .filter(|(id, new)| dependencies(new.as_ref()) != dependencies(self.settings.get(*id)));
        let members: BTreeMap<_, _> = changed.flat_map(|(group, _)| services.within(group)).collect();
        for (id, managed) in members {
            if request.services.contains_key(id) {
                continue;
            }
            let mut spec = ServiceSpec::clone(managed.latest_spec());
            inherit(id, &mut spec)?;
            if spec != **managed.latest_spec() {
                request.services.insert(id.clone(), Some(spec));
            }
        }
        Ok(())
    }
}
