//! Dependency conditions: what a service must reach before a deployment continues with its dependents.

use std::collections::{BTreeMap, BTreeSet};

use super::deployment::{ActionKind, ServiceChange};
use super::{Action, ChangeError, Deployment, ManagedService, Services};
use crate::definition::extensions::lifecycle::{DependencyCondition, Restart};
use crate::definition::{App, Invalid, PathId};

/// Returns a service's own dependencies with their conditions.
fn conditions_of(service: &App) -> impl Iterator<Item = (PathId, DependencyCondition)> {
    service.dependencies.iter().filter_map(|it| {
        let condition = service.extensions.lifecycle.conditions.get(it).copied().unwrap_or_default();
        Some((PathId::resolve(it, &PathId::root()).ok()?, condition))
    })
}

impl Deployment {
    /// Returns whether an action may continue during the next step, because its dependents only need it started. An
    /// upgrade may not: its dependents stay untouched if it fails.
    pub(super) fn may_overlap(&self, action: &Action, managed: &ManagedService) -> bool {
        let next = self.steps.get(self.current + 1).and_then(|step| step.actions.first());
        self.awaited.get(&action.id) == Some(&DependencyCondition::Started)
            && action.kind == ActionKind::Scale
            && next.is_some_and(|it| it.kind != ActionKind::Stop)
            && managed.fallback_version().is_none()
            && !managed.has_given_up()
            && managed.placed_instances().filter(|it| it.is_running()).count() >= managed.wanted
    }
}

impl Services {
    /// Returns the strictest condition on each changed service, unless it is the default. A completion is also awaited
    /// for the unchanged services of the same group.
    pub(super) fn awaited(
        &self,
        changes: &BTreeMap<PathId, ServiceChange>,
    ) -> BTreeMap<PathId, DependencyCondition> {
        let may_complete = |id: &PathId| {
            changes.contains_key(id)
                && self
                    .all
                    .get(id)
                    .is_some_and(|it| it.service().extensions.lifecycle.restart != Restart::Always)
        };
        let mut awaited = BTreeMap::new();
        let changed = changes.keys().filter_map(|id| self.all.get(id));
        for (id, condition) in changed.flat_map(|it| conditions_of(it.service())) {
            let strictest = awaited.entry(id).or_insert(condition);
            *strictest = condition.max(*strictest);
        }
        let groups: BTreeSet<_> = changes.keys().filter(|id| may_complete(id)).map(PathId::parent).collect();
        for (member, managed) in groups.iter().flat_map(|group| self.within(group)) {
            let conditions = conditions_of(managed.service());
            awaited.extend(
                conditions.filter(|(id, it)| {
                    *it == DependencyCondition::Completed && id.parent() == member.parent()
                }),
            );
        }
        awaited.retain(|id, condition| match condition {
            DependencyCondition::Started => true,
            DependencyCondition::Healthy => false,
            DependencyCondition::Completed => may_complete(id),
        });
        awaited
    }

    /// Rejects a service that awaits a completion which this change cannot bring about.
    pub(super) fn check_conditions(
        &self,
        service: &App,
        definitions: &BTreeMap<PathId, Option<App>>,
        changes: &BTreeMap<PathId, ServiceChange>,
    ) -> Result<(), Invalid> {
        for (id, _) in conditions_of(service).filter(|(_, it)| *it == DependencyCondition::Completed) {
            let existing = self.all.get(&id);
            let definition = definitions.get(&id).map_or(existing.map(|it| &**it.service()), Option::as_ref);
            let why = match definition {
                None => "is not an app; deploy it, or remove the condition",
                Some(it) if it.extensions.lifecycle.restart == Restart::Always => {
                    "is always restarted, so it never completes; set its restart policy to no or on-failure"
                }
                _ if changes.contains_key(&id)
                    || existing.is_some_and(|it| it.wanted == 0 && it.is_settled()) =>
                {
                    continue;
                }
                _ => "has not completed; wait for it, or restart it if it has failed",
            };
            return Err(Invalid::value("/extensions/lifecycle/conditions", format!("{id} {why}")));
        }
        Ok(())
    }

    /// Rejects a service that runs to completion, such as a migration, while a dependency outside this change is down. A
    /// deployment waits only for the services that it changes, and nothing would repeat the failed run.
    pub(super) fn check_running_dependencies(
        &self,
        service: &App,
        changes: &BTreeMap<PathId, ServiceChange>,
    ) -> Result<(), ChangeError> {
        let lifecycle = &service.extensions.lifecycle;
        if lifecycle.restart != Restart::No || lifecycle.schedule.is_some() || service.instances == 0 {
            return Ok(());
        }
        let is_down = |it: &ManagedService| {
            it.wanted > 0 && !it.placed_instances().any(|instance| self.is_up(instance))
        };
        let mut unchanged = conditions_of(service).filter(|(id, condition)| {
            *condition == DependencyCondition::Healthy && !changes.contains_key(id)
        });
        match unchanged.find(|(id, _)| self.all.get(id).is_some_and(is_down)) {
            Some((id, _)) => Err(ChangeError::DependencyDown(id)),
            None => Ok(()),
        }
    }
}
