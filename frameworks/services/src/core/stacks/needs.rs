//! The dependencies of a service: whether they can hold, and whether they hold now.

use std::collections::BTreeMap;

use super::{ChangeError, Edits, Request};
use crate::core::dependencies::{OrderError, levels};
use crate::core::{ManagedService, Services};
use crate::definition::extensions::lifecycle::DependencyCondition;
use crate::definition::{App, Invalid, PathId};
use crate::stacks::Action;

impl Services {
    /// Returns the first service that `id` has to wait for. Unless `must_be_up`, it is enough that a dependency has been ready.
    pub(super) fn unmet_need(&self, id: &PathId, must_be_up: bool) -> Option<&PathId> {
        let service = self.all.get(id)?.service();
        self.effective_dependencies(id, service, &Request::default()).into_iter().find_map(|path| {
            let conditions = &service.extensions.lifecycle.conditions;
            let condition = conditions.get(path.as_str()).copied().unwrap_or_default();
            let from = self.all.range::<PathId, _>(&path..);
            let near = from.take_while(|(other, _)| other.as_str().starts_with(path.as_str()));
            let mut needed =
                near.filter(|(other, it)| *other != id && other.is_within(&path) && !it.is_being_deleted);
            let holds = |it: &ManagedService| !must_be_up && it.is_done() || self.meets(it, condition);
            needed.find(|(_, it)| !holds(it)).map(|(other, _)| other)
        })
    }

    /// Returns whether the instances of the latest spec meet `condition`.
    fn meets(&self, managed: &ManagedService, condition: DependencyCondition) -> bool {
        if !managed.is_started || managed.config != managed.latest_config() {
            return false;
        } else if managed.schedule.is_some() {
            return true;
        }
        let up = managed.placed_instances().filter(|it| it.config == managed.config && self.is_up(it));
        let n = match condition {
            DependencyCondition::Started => up.count(),
            DependencyCondition::Healthy => up.filter(|it| managed.is_ready(it) == Some(true)).count(),
            DependencyCondition::Completed => 0,
        };
        // One instance is enough for a service that is past its upgrade.
        let needed = if managed.is_done() { managed.wanted.min(1) } else { managed.wanted };
        n >= needed && !managed.has_given_up()
    }

    /// Refuses cycles, and conditions that nothing could meet. `changed` has the specs that `edits` change.
    pub(super) fn check_needs(
        &self,
        edits: &Edits,
        changed: &BTreeMap<PathId, Option<App>>,
        request: &Request,
    ) -> Result<(), ChangeError> {
        let after = |id: &PathId| match changed.get(id) {
            Some(new) => new.as_ref(),
            None => self.spec(id).map(|it| &*it.app),
        };
        for (stack, edits) in edits {
            let members = self.stacks.get(stack).into_iter().flat_map(|it| it.latest().services.keys());
            let new = edits.iter().filter(|(_, it)| it.action == Action::Create).map(|(id, _)| id);
            for (id, service) in members.chain(new).filter_map(|id| Some((id, after(id)?))) {
                for (path, condition) in &service.extensions.lifecycle.conditions {
                    let Ok(need) = PathId::resolve(path, &PathId::root()) else { continue };
                    let why = match after(&need) {
                        None => "which would not exist; remove both, or the dependency",
                        Some(it)
                            if *condition == DependencyCondition::Completed
                                && !it.extensions.lifecycle.once =>
                        {
                            "which never completes; make it a one-off service with `lifecycle.once`"
                        }
                        Some(_) => continue,
                    };
                    if changed.contains_key(id) || changed.contains_key(&need) {
                        let why = format!("{id} waits for {need}, {why}");
                        return Err(Invalid::value("/extensions/lifecycle/conditions", why).into());
                    }
                }
            }
        }
        // Any new cycle passes through a service that changes or whose group gains dependencies.
        let groups =
            request.groups.iter().filter(|(_, it)| it.as_ref().is_some_and(|it| !it.dependencies.is_empty()));
        let in_groups = groups.flat_map(|(group, _)| self.within(group)).map(|(id, _)| id);
        let roots = changed.iter().filter(|(_, it)| it.is_some()).map(|(id, _)| id).chain(in_groups);
        self.dependency_levels(roots, changed, request)?;
        Ok(())
    }

    /// Returns the length of the longest dependency chain of each of `roots`. `changed` has the specs that differ from the
    /// latest.
    pub(crate) fn dependency_levels<'a>(
        &'a self,
        roots: impl Iterator<Item = &'a PathId>,
        changed: &'a BTreeMap<PathId, Option<App>>,
        request: &Request,
    ) -> Result<BTreeMap<&'a PathId, usize>, OrderError> {
        let starting_with = |path: &PathId| {
            let has_prefix = |id: &&PathId| id.as_str().starts_with(path.as_str());
            let old = self.all.range::<PathId, _>(path..).map(|(id, _)| id).take_while(has_prefix);
            let new = changed.range::<PathId, _>(path..).map(|(id, _)| id).take_while(has_prefix);
            old.chain(new.filter(|id| !self.all.contains_key(*id))).collect()
        };
        let dependencies_of = |id: &PathId| {
            let service = changed.get(id).map_or(self.all.get(id).map(|it| &**it.service()), Option::as_ref);
            service.map(|it| self.effective_dependencies(id, it, request)).unwrap_or_default()
        };
        levels(roots, starting_with, dependencies_of)
    }
}
