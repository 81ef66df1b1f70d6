//! Deployments: a change of some apps and pods, in steps.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value, json};

use super::dependencies::{OrderError, STEPS_MAX};
use super::{Effect, Moment, Services, event, managed};
use crate::services::definition::{PathId, Service};

/// A change that is not complete yet.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Deployment {
    pub(crate) id: String,
    pub(crate) version: Moment,
    pub(crate) steps: Vec<Step>,
    /// The index of the step that is being carried out.
    pub(crate) current: usize,
    /// The index of the action that was last found incomplete. The next search begins there: a step may have thousands.
    #[serde(skip)]
    pub(super) waits_at: Cell<usize>,
    /// The plan as events show it.
    #[serde(skip)]
    pub(super) shown_plan: OnceCell<Arc<Value>>,
    /// The services before the change, to revert it. `None` if there was none.
    pub(crate) before: BTreeMap<PathId, Option<Service>>,
}

/// Actions that are carried out together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) actions: Vec<Action>,
}

/// Written as clients read it: `{"action": "StartPod", "pod": "/shop"}`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Action {
    pub(crate) kind: Kind,
    pub(crate) is_pod: bool,
    pub(crate) id: PathId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Start,
    Stop,
    Scale,
    Restart,
}

const KINDS: [(Kind, &str, &str); 4] = [
    (Kind::Start, "StartApplication", "StartPod"),
    (Kind::Stop, "StopApplication", "StopPod"),
    (Kind::Scale, "ScaleApplication", "ScalePod"),
    (Kind::Restart, "RestartApplication", "RestartPod"),
];

impl Serialize for Action {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let names = KINDS.iter().find(|(kind, ..)| *kind == self.kind);
        let name = names.map(|(_, app, pod)| if self.is_pod { pod } else { app });
        let what = if self.is_pod { "pod" } else { "app" };
        json!({"action": name, what: self.id}).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Action {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Action, D::Error> {
        let action: Map<String, Value> = Map::deserialize(deserializer)?;
        let text = |name: &str| action.get(name).and_then(Value::as_str).unwrap_or_default();
        let is_pod = action.contains_key("pod");
        let id = PathId::resolve(text(if is_pod { "pod" } else { "app" }), &PathId::root());
        let kind = KINDS.iter().find(|(_, app, pod)| [app, pod].contains(&&text("action")));
        let (kind, ..) = kind.ok_or_else(|| D::Error::custom("an action that does not exist"))?;
        Ok(Action { kind: *kind, is_pod, id: id.map_err(D::Error::custom)? })
    }
}

impl Deployment {
    pub(crate) fn affects(&self, service: &PathId) -> bool {
        self.before.contains_key(service)
    }

    pub(crate) fn actions(&self) -> &[Action] {
        self.steps.get(self.current).map_or(&[], |step| &step.actions)
    }

    fn event(&self, kind: &str, now: Moment, fields: Value) -> Effect {
        // Some clients need the two empty objects.
        let plan = || json!({"id": self.id, "version": self.version, "original": {}, "target": {}, "steps": self.steps});
        let plan = self.shown_plan.get_or_init(|| Arc::new(plan())).clone();
        Effect::DeploymentEvent { event: event(kind, now, fields), plan }
    }

    /// An event about the current step.
    fn step_event(&self, kind: &str, now: Moment) -> Effect {
        self.event(kind, now, json!({"currentStep": {"actions": self.actions()}}))
    }
}

impl Services {
    pub(super) fn is_step_done(&self, deployment: &Deployment) -> bool {
        let is_done = |action: &Action| match (action.kind, self.all.get(&action.id)) {
            (Kind::Stop, managed) => managed.is_none(),
            (Kind::Start, _) | (_, None) => true,
            (Kind::Scale | Kind::Restart, Some(managed)) => managed.is_settled(),
        };
        let actions = deployment.actions();
        let mut order = (0..actions.len()).map(|n| (deployment.waits_at.get() + n) % actions.len());
        order.find(|n| !is_done(&actions[*n])).inspect(|n| deployment.waits_at.set(*n)).is_none()
    }

    /// The step of the deployment at this index is done.
    pub(super) fn next_step(&mut self, n: usize, now: Moment) {
        self.unstored.deployments = true;
        let deployment = &mut self.deployments[n];
        self.effects.push(deployment.step_event("deployment_step_success", now));
        deployment.current += 1;
        if deployment.current < deployment.steps.len() {
            return self.begin_step(n, now);
        }
        let deployment = self.deployments.remove(n);
        self.effects.push(deployment.event("deployment_success", now, json!({"id": deployment.id})));
    }

    /// Begins the current step of the deployment at this index.
    pub(super) fn begin_step(&mut self, n: usize, now: Moment) {
        self.effects.push(self.deployments[n].step_event("deployment_info", now));
        let actions = self.deployments[n].actions().to_vec();
        for action in actions {
            let Some(managed) = self.all.get_mut(&action.id) else { continue };
            let (old, wanted_before) = (managed.enforced().clone(), managed.wanted);
            managed.enforced = managed.latest();
            let new = managed.enforced().clone();
            match action.kind {
                Kind::Start => managed.wanted = 0,
                Kind::Stop => (managed.is_leaving, managed.wanted) = (true, 0),
                Kind::Scale => managed.wanted = new.instances(),
                Kind::Restart => {
                    managed.config = managed.latest_config();
                    managed.wanted = new.instances();
                    managed.delay = managed::Delay::default();
                }
            }
            let n_more = managed.wanted.saturating_sub(wanted_before);
            self.recall_spares(&action.id, n_more);
            self.unstored.services.insert(action.id.clone());
            match action.kind {
                Kind::Start => self.tell_checks(None, Some(&new), now),
                Kind::Stop => self.tell_checks(Some(&old), None, now),
                Kind::Restart => self.tell_checks(Some(&old), Some(&new), now),
                Kind::Scale => {}
            }
            self.settle(&action.id, now);
        }
    }

    /// Ends a deployment where it is.
    pub(in crate::services) fn give_up(&mut self, id: &str, now: Moment) -> Option<Deployment> {
        let n = self.deployments.iter().position(|it| it.id == id)?;
        let deployment = self.deployments.remove(n);
        self.unstored.deployments = true;
        self.effects.push(deployment.step_event("deployment_step_failure", now));
        self.effects.push(deployment.event("deployment_failed", now, json!({"id": id})));
        Some(deployment)
    }
}

/// What a change does to one service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Start { instances: usize },
    Scale,
    Restart,
    Stop,
}

/// The steps of a change: what others need comes first, and ends last. `level` is the depth of a service's dependencies.
///
/// # Errors
/// `TooManySteps`. Steps that only stop services are not limited, so that everything can be deleted.
pub(crate) fn steps(
    changes: &BTreeMap<PathId, (Change, bool)>,
    level: impl Fn(&PathId) -> usize,
) -> Result<Vec<Step>, OrderError> {
    let mut begins: BTreeMap<(usize, bool), Vec<Action>> = BTreeMap::new();
    let mut ends: BTreeMap<usize, Vec<Action>> = BTreeMap::new();
    for (app, (change, is_pod)) in changes {
        let action = |kind| Action { kind, is_pod: *is_pod, id: app.clone() };
        let mut begin =
            |is_second, kind| begins.entry((level(app), is_second)).or_default().push(action(kind));
        match change {
            Change::Start { instances } => {
                begin(false, Kind::Start);
                if *instances > 0 {
                    begin(true, Kind::Scale);
                }
            }
            Change::Scale => begin(true, Kind::Scale),
            Change::Restart => begin(true, Kind::Restart),
            Change::Stop => ends.entry(level(app)).or_default().push(action(Kind::Stop)),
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
    fn what_others_need_is_started_first_and_stopped_last() {
        let changes = [
            (id("/db"), (Change::Restart, false)),
            (id("/web"), (Change::Start { instances: 1 }, true)),
            (id("/old/a"), (Change::Stop, false)),
            (id("/old/b"), (Change::Stop, false)),
        ];
        let level = |id: &PathId| usize::from(matches!(id.as_str(), "/web" | "/old/b"));
        let steps = steps(&changes.into(), level).unwrap();
        let action = |kind: &str, what: &str, id: &str| json!({"actions": [{"action": kind, what: id}]});
        let shown = json!([
            action("RestartApplication", "app", "/db"),
            action("StartPod", "pod", "/web"),
            action("ScalePod", "pod", "/web"),
            action("StopApplication", "app", "/old/b"),
            action("StopApplication", "app", "/old/a"),
        ]);
        assert_eq!(json!(steps), shown);
        assert_eq!(serde_json::from_value::<Vec<Step>>(shown).unwrap(), steps);
    }
}
