//! Dependency conditions: what a service must reach before a deployment continues with its dependents.

use std::collections::BTreeMap;

use super::deployment::{ActionKind, ServiceChange};
use super::{Action, Deployment, ManagedService, Services};
use crate::definition::extensions::lifecycle::{DependencyCondition, Restart};
use crate::definition::{Invalid, PathId, Service};

/// Returns a service's own dependencies with their conditions.
fn conditions_of(service: &Service) -> impl Iterator<Item = (PathId, DependencyCondition)> {
    service.dependencies().iter().filter_map(|it| {
        let condition = service.extensions().lifecycle.conditions.get(it).copied().unwrap_or_default();
        Some((PathId::resolve(it, &PathId::root()).ok()?, condition))
    })
}

/// Returns the strictest condition that `dependents` have for each service, unless it is the default.
pub(super) fn awaited<'a>(
    dependents: impl Iterator<Item = &'a Service>,
) -> BTreeMap<PathId, DependencyCondition> {
    let mut awaited = BTreeMap::new();
    for (id, condition) in dependents.flat_map(conditions_of) {
        let strictest = awaited.entry(id).or_insert(condition);
        *strictest = condition.max(*strictest);
    }
    awaited.retain(|_, it| *it != DependencyCondition::Healthy);
    awaited
}

impl Deployment {
    /// Returns whether an action that starts instances lets the next step begin.
    pub(super) fn is_satisfied(&self, action: &Action, managed: &ManagedService) -> bool {
        match self.awaited.get(&action.id) {
            Some(DependencyCondition::Completed) => managed.wanted == 0 && managed.is_settled(),
            _ => managed.is_settled() || self.may_overlap(action, managed),
        }
    }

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
    /// Rejects a service that awaits a completion which this change cannot bring about.
    pub(super) fn check_conditions(
        &self,
        service: &Service,
        definitions: &BTreeMap<PathId, Option<Service>>,
        changes: &BTreeMap<PathId, (ServiceChange, bool)>,
    ) -> Result<(), Invalid> {
        for (id, _) in conditions_of(service).filter(|(_, it)| *it == DependencyCondition::Completed) {
            let existing = self.all.get(&id);
            let definition = definitions.get(&id).map_or(existing.map(|it| &**it.service()), Option::as_ref);
            let why = match definition {
                None => "is not an app; deploy it, or remove the condition",
                Some(it) if it.extensions().lifecycle.restart == Restart::Always => {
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
}
