//! The dependencies of a service: whether they can hold, and whether they hold now.

use std::collections::BTreeMap;

use super::{ChangeError, Edits};
use crate::core::dependencies::{OrderError, levels};
use crate::core::{ManagedService, Services};
use crate::spec::Condition;
use crate::spec::{Invalid, PathId, ServiceSpec};
use crate::stacks::{Action, Cause};

impl Services {
    /// Returns the first service that `id` has to wait for. Unless `must_be_up`, it is enough that a dependency has been ready.
    pub(super) fn unmet_need(&self, id: &PathId, must_be_up: bool) -> Option<&PathId> {
        let service = self.all.get(id)?.latest_spec();
        service.needs.iter().find_map(|(path, &condition)| {
            let from = self.all.range::<PathId, _>(path..);
            let near = from.take_while(|(other, _)| other.as_str().starts_with(path.as_str()));
            let mut needed =
                near.filter(|(other, it)| *other != id && other.is_within(path) && !it.is_being_deleted);
            let holds = |it: &ManagedService| !must_be_up && it.is_done() || self.meets(it, condition);
            needed.find(|(_, it)| !holds(it)).map(|(other, _)| other)
        })
    }

    /// Returns whether the instances of the latest spec meet `condition`.
    fn meets(&self, managed: &ManagedService, condition: Condition) -> bool {
        if !managed.status.is_started || managed.status.template_id != managed.latest_template_id() {
            return false;
        } else if managed.status.schedule.is_some() {
            return true;
        }
        if condition == Condition::Completed {
            return managed.has_completed();
        }
        let up = managed
            .placed_instances()
            .filter(|it| it.template_id == managed.status.template_id && self.is_up(it));
        let n = if condition == Condition::Started {
            up.count()
        } else {
            up.filter(|instance| managed.is_ready(instance) == Some(true)).count()
        };
        // One instance is enough for a service that is past its upgrade.
        let needed = if managed.is_done() { managed.status.wanted.min(1) } else { managed.status.wanted };
        n >= needed && !managed.has_given_up()
    }

    /// Refuses cycles, and conditions that nothing could meet. `changed` has the specs that `edits` change.
    pub(super) fn check_needs(
        &self,
        edits: &Edits,
        changed: &BTreeMap<PathId, Option<ServiceSpec>>,
        cause: Cause,
    ) -> Result<(), ChangeError> {
        // A run can always be stopped. The services that wait for it then fail.
        let is_release = matches!(cause, Cause::Deploy | Cause::Update);
        let after = |id: &PathId| match changed.get(id) {
            Some(new) => new.as_ref(),
            None => self.spec(id).map(|it| &*it.written),
        };
        for (stack, edits) in edits {
            let members = self.stacks.get(stack).into_iter().flat_map(|it| it.latest().services.keys());
            let new = edits.iter().filter(|(_, it)| it.action == Action::Create).map(|(id, _)| id);
            for (id, service) in members.chain(new).filter_map(|id| Some((id, after(id)?))) {
                for (need, condition) in
                    service.needs.iter().filter(|(_, it)| **it != Condition::HealthyIfPresent)
                {
                    let why = match after(need) {
                        None => "which would not exist; remove both, or the dependency",
                        Some(it) if *condition == Condition::Completed && !it.mode.is_once() => {
                            "which never completes; make it a one-off service"
                        }
                        Some(it) if *condition == Condition::Completed && it.instances == 0 && is_release => {
                            "which cannot complete without instances"
                        }
                        Some(_) => continue,
                    };
                    if changed.contains_key(id) || changed.contains_key(need) {
                        let why = format!("{id} waits for {need}, {why}");
                        return Err(Invalid::value("/needs", why).into());
                    }
                }
            }
        }
        // Any new cycle passes through a service that changes.
        let roots = changed.iter().filter(|(_, it)| it.is_some()).map(|(id, _)| id);
        self.dependency_levels(roots, changed)?;
        Ok(())
    }

    /// Returns the length of the longest dependency chain of each of `roots`. `changed` has the specs that differ from the
    /// latest.
    pub(crate) fn dependency_levels<'a>(
        &'a self,
        roots: impl Iterator<Item = &'a PathId>,
        changed: &'a BTreeMap<PathId, Option<ServiceSpec>>,
    ) -> Result<BTreeMap<&'a PathId, usize>, OrderError> {
        let starting_with = |path: &PathId| {
            let has_prefix = |id: &&PathId| id.as_str().starts_with(path.as_str());
            let old = self.all.range::<PathId, _>(path..).map(|(id, _)| id).take_while(has_prefix);
            let new = changed.range::<PathId, _>(path..).map(|(id, _)| id).take_while(has_prefix);
            old.chain(new.filter(|id| !self.all.contains_key(*id))).collect()
        };
        let dependencies_of = |id: &PathId| {
            let service =
                changed.get(id).map_or(self.all.get(id).map(|it| &**it.latest_spec()), Option::as_ref);
            service.map(|it| it.needs.keys().cloned().collect()).unwrap_or_default()
        };
        levels(roots, starting_with, dependencies_of)
    }
}
