//! Deployments, which apply a change to apps in ordered steps.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};

use super::dependencies::{OrderError, STEPS_MAX};
use super::{Effect, Services, Timestamp, event, managed};
use crate::access::Audience;
use crate::definition::extensions::lifecycle::DependencyCondition;
use crate::definition::{App, PathId};

/// A change in progress.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Deployment {
    pub(crate) id: String,
    pub(crate) version: Timestamp,
    pub(crate) steps: Vec<Step>,
    /// The index of the current step.
    pub(crate) current: usize,
    /// The index of the action that was last found incomplete. The next check starts there, because a step
    /// may have thousands of actions.
    #[serde(skip)]
    pub(super) waits_at: Cell<usize>,
    /// The cached JSON plan for events, and who may see it.
    #[serde(skip)]
    pub(super) shown_plan: OnceCell<Arc<(Value, Audience)>>,
    /// What dependents wait for, by dependency.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) awaited: BTreeMap<PathId, DependencyCondition>,
    /// The definitions before the change, for rollback. `None` if the service did not exist.
    pub(crate) before: BTreeMap<PathId, Option<App>>,
}

/// Actions that run in parallel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) actions: Vec<Action>,
}

/// One action on one service. Serialized in Marathon's format: `{"action": "StartApplication", "app": "/shop"}`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Action {
    pub(crate) kind: ActionKind,
    pub(crate) id: PathId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ActionKind {
    Start,
    Stop,
    Scale,
    Restart,
}

const KINDS: [(ActionKind, &str); 4] = [
    (ActionKind::Start, "StartApplication"),
    (ActionKind::Stop, "StopApplication"),
    (ActionKind::Scale, "ScaleApplication"),
    (ActionKind::Restart, "RestartApplication"),
];

impl Action {
    /// Marathon's name for the action, such as `StartApplication`.
    pub(crate) fn name(&self) -> &'static str {
        let names = KINDS.iter().find(|(kind, ..)| *kind == self.kind);
        names.map_or("", |(_, name)| name)
    }
}

impl Serialize for Action {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        json!({"action": self.name(), "app": self.id}).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Action {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Action, D::Error> {
        let action: Map<String, Value> = Map::deserialize(deserializer)?;
        let text = |name: &str| action.get(name).and_then(Value::as_str).unwrap_or_default();
        let id = PathId::resolve(text("app"), &PathId::root());
        let kind = KINDS.iter().find(|(_, name)| *name == text("action"));
        let (kind, ..) = kind.ok_or_else(|| D::Error::custom("unknown action"))?;
        Ok(Action { kind: *kind, id: id.map_err(D::Error::custom)? })
    }
}

impl Deployment {
    pub(crate) fn affects(&self, service: &PathId) -> bool {
        self.before.contains_key(service)
    }

    pub(crate) fn actions(&self) -> &[Action] {
        self.steps.get(self.current).map_or(&[], |step| &step.actions)
    }

    /// Returns the actions of the steps that have not begun.
    pub(super) fn later_actions(&self) -> impl Iterator<Item = &Action> {
        self.steps.iter().skip(self.current + 1).flat_map(|step| &step.actions)
    }

    fn event(&self, services: &Services, kind: &str, now: Timestamp, fields: Value) -> Effect {
        // Some clients require `original` and `target`, even if empty.
        let plan = || json!({"id": self.id, "version": self.version, "original": {}, "target": {}, "steps": self.steps});
        let after = self.before.keys().filter_map(|id| Some(&**services.all.get(id)?.service()));
        let affected = self.before.values().flatten().chain(after);
        let plan = self.shown_plan.get_or_init(|| Arc::new((plan(), Audience::of(affected)))).clone();
        Effect::DeploymentEvent { event: event(kind, now, fields), plan }
    }

    /// Builds an event about the current step.
    fn step_event(&self, services: &Services, kind: &str, now: Timestamp) -> Effect {
        self.event(services, kind, now, json!({"currentStep": {"actions": self.actions()}}))
    }
}

impl Services {
    pub(super) fn is_step_done(&self, deployment: &Deployment) -> bool {
        let is_done = |action: &Action| match (action.kind, self.all.get(&action.id)) {
            (ActionKind::Stop, managed) => managed.is_none(),
            (ActionKind::Start, _) | (_, None) => true,
            (ActionKind::Scale, Some(managed)) if managed.is_scaled_after_cancel() => true,
            (ActionKind::Scale | ActionKind::Restart, Some(managed)) => {
                managed.is_settled() || deployment.may_overlap(action, managed)
            }
        };
        let actions = deployment.actions();
        let mut order = (0..actions.len()).map(|n| (deployment.waits_at.get() + n) % actions.len());
        order.find(|n| !is_done(&actions[*n])).inspect(|n| deployment.waits_at.set(*n)).is_none()
    }

    /// Returns whether a change of the service `id` has completed the step. Cheap if the step waits for another service.
    pub(super) fn is_step_done_by(&self, deployment: &Deployment, id: &PathId) -> bool {
        deployment.actions().get(deployment.waits_at.get()).is_none_or(|it| it.id == *id)
            && self.is_step_done(deployment)
    }

    /// Completes the current step of deployment `n`, then starts the next step or finishes the deployment.
    pub(super) fn next_step(&mut self, n: usize, now: Timestamp) {
        self.dirty.deployments = true;
        self.effects.push(self.deployments[n].step_event(self, "deployment_step_success", now));
        let deployment = &mut self.deployments[n];
        for action in deployment.actions() {
            if self.all.get_mut(&action.id).is_some_and(|managed| managed.finish_rollout()) {
                self.dirty.services.insert(action.id.clone());
            }
        }
        let continues = |action: &&Action| {
            self.all.get(&action.id).is_some_and(|it| deployment.may_overlap(action, it) && !it.is_settled())
        };
        let continuing: Vec<_> = deployment.actions().iter().filter(continues).cloned().collect();
        deployment.current += 1;
        if let Some(step) = deployment.steps.get_mut(deployment.current) {
            step.actions.extend(continuing);
            return self.begin_step(n, now);
        }
        let deployment = self.deployments.remove(n);
        self.effects.push(deployment.event(self, "deployment_success", now, json!({"id": deployment.id})));
    }

    /// Starts the current step of deployment `n`.
    pub(super) fn begin_step(&mut self, n: usize, now: Timestamp) {
        self.effects.push(self.deployments[n].step_event(self, "deployment_info", now));
        let actions = self.deployments[n].actions().to_vec();
        for action in actions {
            let Some(managed) = self.all.get_mut(&action.id) else { continue };
            let (old, wanted_before) = (managed.enforced().clone(), managed.wanted);
            if action.kind != ActionKind::Stop && managed.continue_run(now) {
                self.dirty.instances.extend(managed.instances.keys().cloned());
                self.dirty.services.insert(action.id.clone());
                self.settle(&action.id, now);
                continue;
            }
            managed.finish_run(now);
            if action.kind == ActionKind::Restart {
                managed.begin_upgrade(now);
            }
            managed.enforced = managed.latest();
            let new = managed.enforced().clone();
            match action.kind {
                ActionKind::Start => managed.wanted = 0,
                ActionKind::Stop => (managed.is_being_deleted, managed.wanted) = (true, 0),
                ActionKind::Scale => managed.wanted = new.instances,
                ActionKind::Restart => {
                    managed.config = managed.latest_config();
                    managed.wanted = new.instances;
                    managed.delay = managed::LaunchBackoff::default();
                }
            }
            // No run starts before the dependencies of a new service are deployed.
            if action.kind != ActionKind::Start {
                managed.begin_schedule(now);
            }
            managed.begin_lifecycle(action.kind == ActionKind::Restart);
            managed.exits.must_complete =
                self.deployments[n].awaited.get(&action.id) == Some(&DependencyCondition::Completed);
            let n_more = managed.wanted.saturating_sub(wanted_before);
            self.recall_spares(&action.id, n_more);
            self.dirty.services.insert(action.id.clone());
            match action.kind {
                ActionKind::Start => self.emit_check_events(&action.id, None, Some(&new), now),
                ActionKind::Stop => self.emit_check_events(&action.id, Some(&old), None, now),
                ActionKind::Restart => self.emit_check_events(&action.id, Some(&old), Some(&new), now),
                ActionKind::Scale => {}
            }
            self.settle(&action.id, now);
        }
    }

    /// Cancels a deployment without rolling it back.
    pub(crate) fn cancel_deployment(&mut self, id: &str, now: Timestamp) -> Option<Deployment> {
        let n = self.deployments.iter().position(|it| it.id == id)?;
        let deployment = self.deployments.remove(n);
        self.dirty.deployments = true;
        self.effects.push(deployment.step_event(self, "deployment_step_failure", now));
        self.effects.push(deployment.event(self, "deployment_failed", now, json!({"id": id})));
        Some(deployment)
    }
}

/// What a change does to one service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServiceChange {
    Start { instances: usize },
    Scale,
    Restart,
    Stop,
}

/// Orders changes into steps: dependencies start first and stop last. `level` returns a service's depth in
/// the dependency graph.
///
/// # Errors
///
/// `TooManySteps` if there are more than `STEPS_MAX` steps. Stop steps do not count, so that everything can
/// always be deleted.
pub(crate) fn steps(
    changes: &BTreeMap<PathId, ServiceChange>,
    level: impl Fn(&PathId) -> usize,
) -> Result<Vec<Step>, OrderError> {
    let mut begins: BTreeMap<(usize, bool), Vec<Action>> = BTreeMap::new();
    let mut ends: BTreeMap<usize, Vec<Action>> = BTreeMap::new();
    for (app, change) in changes {
        let action = |kind| Action { kind, id: app.clone() };
        let mut begin =
            |is_second, kind| begins.entry((level(app), is_second)).or_default().push(action(kind));
        match change {
            ServiceChange::Start { instances } => {
                begin(false, ActionKind::Start);
                if *instances > 0 {
                    begin(true, ActionKind::Scale);
                }
            }
            ServiceChange::Scale => begin(true, ActionKind::Scale),
            ServiceChange::Restart => begin(true, ActionKind::Restart),
            ServiceChange::Stop => ends.entry(level(app)).or_default().push(action(ActionKind::Stop)),
        }
    }
    if begins.len() > STEPS_MAX {
        return Err(OrderError::TooManySteps);
    }
    Ok(begins.into_values().chain(ends.into_values().rev()).map(|actions| Step { actions }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> PathId {
        PathId::resolve(text, &PathId::root()).unwrap()
    }

    #[test]
    fn dependencies_start_first_and_stop_last() {
        let changes = [
            (id("/db"), ServiceChange::Restart),
            (id("/web"), ServiceChange::Start { instances: 1 }),
            (id("/old/a"), ServiceChange::Stop),
            (id("/old/b"), ServiceChange::Stop),
        ];
        let level = |id: &PathId| usize::from(matches!(id.as_str(), "/web" | "/old/b"));
        let steps = steps(&changes.into(), level).unwrap();
        let action = |kind: &str, what: &str, id: &str| json!({"actions": [{"action": kind, what: id}]});
        let shown = json!([
            action("RestartApplication", "app", "/db"),
            action("StartApplication", "app", "/web"),
            action("ScaleApplication", "app", "/web"),
            action("StopApplication", "app", "/old/b"),
            action("StopApplication", "app", "/old/a"),
        ]);
        assert_eq!(json!(steps), shown);
        assert_eq!(serde_json::from_value::<Vec<Step>>(shown).unwrap(), steps);
    }
}
