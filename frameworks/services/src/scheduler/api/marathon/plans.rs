//! Marathon's deployments, derived from revisions. The revisions that one request has created are one deployment.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::{Value, json};

use crate::access::Audience;
use crate::core::{Revision, Services, Timestamp, Transition};
use crate::spec::PathId;
use crate::stacks::{Action, FailureReason, RevisionState};

/// Actions that run in parallel.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct DeploymentStep {
    pub(super) actions: Vec<StepAction>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct StepAction {
    pub(super) action: &'static str,
    pub(super) app: PathId,
}

/// Orders actions as Marathon does: dependencies start first and stop last. `level` is a service's depth among the dependencies.
pub(super) fn steps<'a>(
    actions: impl Iterator<Item = (&'a PathId, Action)>,
    level: impl Fn(&PathId) -> usize,
) -> Vec<DeploymentStep> {
    let mut begins: BTreeMap<(usize, bool), Vec<StepAction>> = BTreeMap::new();
    let mut ends: BTreeMap<usize, Vec<StepAction>> = BTreeMap::new();
    for (id, action) in actions {
        let named = |action| StepAction { action, app: id.clone() };
        let mut begin =
            |is_second, action| begins.entry((level(id), is_second)).or_default().push(named(action));
        match action {
            Action::Create => {
                begin(false, "StartApplication");
                begin(true, "ScaleApplication");
            }
            Action::Scale | Action::Update | Action::Retry => begin(true, "ScaleApplication"),
            Action::Replace | Action::Pull => begin(true, "RestartApplication"),
            Action::Remove => ends.entry(level(id)).or_default().push(named("StopApplication")),
            Action::Unchanged => {}
        }
    }
    begins.into_values().chain(ends.into_values().rev()).map(|actions| DeploymentStep { actions }).collect()
}

impl Services {
    /// Returns the revision of a stack that Marathon's clients see as in progress. As in Marathon, a failure does not end it.
    pub(super) fn deploying_revision(&self, stack: &PathId) -> Option<&Revision> {
        let revision = self.stacks.get(self.unfinished.get(stack)?)?.latest();
        let is_cancelled =
            matches!(&revision.state, RevisionState::Failed(it, _) if it.reason == FailureReason::Cancelled);
        (!is_cancelled).then_some(revision)
    }

    /// Returns the revision in progress that has changed the service `id`, or waits for it.
    pub(super) fn deployment_of(&self, id: &PathId) -> Option<&Revision> {
        let managed = self.all.get(id)?;
        self.deploying_revision(&managed.stack)
            .filter(|it| it.changes.contains_key(id) || self.is_pending(id))
    }

    pub(super) fn is_pending(&self, id: &PathId) -> bool {
        self.all.get(id).is_some_and(|it| !it.is_done())
            || self.stack_of(id).is_some_and(|it| it.latest().is_removing(id))
    }

    /// Returns the stacks and the revisions of each deployment, by its ID.
    pub(super) fn deployments(&self) -> BTreeMap<&str, Vec<(&PathId, &Revision)>> {
        let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (stack, revision) in
            self.unfinished.iter().filter_map(|it| Some((it, self.deploying_revision(it)?)))
        {
            all.entry(revision.request_id.as_str()).or_default().push((stack, revision));
        }
        all
    }

    /// Returns what a revision does to its services, including what it has taken over unfinished.
    pub(super) fn actions_of<'a>(
        &'a self,
        revision: &'a Revision,
    ) -> impl Iterator<Item = (&'a PathId, Action)> {
        revision.members().filter_map(|id| {
            let unfinished = || if revision.is_removing(id) { Action::Remove } else { Action::Replace };
            Some((id, revision.changes.get(id).copied().or_else(|| self.is_pending(id).then(unfinished))?))
        })
    }
}

/// Turns the transitions of revisions into the events of deployments.
#[derive(Default)]
pub(super) struct DeploymentEvents {
    by_id: BTreeMap<String, Tracked>,
    /// The ID of each stack's deployment.
    of_stack: BTreeMap<PathId, String>,
}

struct Tracked {
    version: Timestamp,
    actions: BTreeMap<PathId, Action>,
    audience: Audience,
    /// The stacks whose revisions have not ended.
    stacks: BTreeSet<PathId>,
    has_failed: bool,
}

impl DeploymentEvents {
    /// Tracks the deployments that an earlier scheduler has begun.
    pub(crate) fn new(services: &Services) -> DeploymentEvents {
        let mut events = DeploymentEvents::default();
        let deploying = services.unfinished.iter().filter_map(|id| services.start_of(id));
        events.follow(deploying.collect(), Timestamp::default());
        events
    }

    pub(crate) fn follow(&mut self, transitions: Vec<Transition>, now: Timestamp) -> Vec<(Value, Audience)> {
        let (mut started, mut touched) = (Vec::new(), BTreeSet::new());
        for transition in transitions {
            let (Transition::Started { stack, .. } | Transition::Ended { stack, .. }) = &transition else {
                continue;
            };
            if let Some(id) = self.of_stack.remove(stack)
                && let Some(deployment) = self.by_id.get_mut(&id)
            {
                deployment.stacks.remove(stack);
                deployment.has_failed |= !matches!(transition, Transition::Ended { is_good: true, .. });
                touched.insert(id);
            }
            if let Transition::Started { stack, request_id, version, changes, audience } = transition {
                let deployment = self.by_id.entry(request_id.clone()).or_insert_with(|| {
                    started.push(request_id.clone());
                    let (actions, stacks) = Default::default();
                    Tracked { version, actions, audience: audience.clone(), stacks, has_failed: false }
                });
                deployment.actions.extend(changes);
                deployment.audience.restrict(audience);
                deployment.stacks.insert(stack.clone());
                self.of_stack.insert(stack, request_id);
            }
        }
        let mut events = Vec::new();
        for (id, deployment) in started.iter().filter_map(|id| self.by_id.get_key_value(id)) {
            events.push(deployment.event(id, "deployment_info", now));
        }
        for id in touched {
            let Some(deployment) = self.by_id.get(&id).filter(|it| it.stacks.is_empty()) else { continue };
            let kinds = match deployment.has_failed {
                true => ["deployment_step_failure", "deployment_failed"],
                false => ["deployment_step_success", "deployment_success"],
            };
            events.extend(kinds.map(|kind| deployment.event(&id, kind, now)));
            self.by_id.remove(&id);
        }
        events
    }
}

impl Tracked {
    fn event(&self, id: &str, kind: &str, now: Timestamp) -> (Value, Audience) {
        let steps = steps(self.actions.iter().map(|(id, action)| (id, *action)), |_| 0);
        // Some clients require `original` and `target`, even if empty.
        let plan = json!({"id": id, "version": self.version, "original": {}, "target": {}, "steps": steps});
        let mut event = json!({"eventType": kind, "timestamp": now, "plan": plan});
        match kind {
            "deployment_success" | "deployment_failed" => event["id"] = id.into(),
            _ => event["currentStep"] = json!({"actions": steps.last().map_or(&[][..], |it| &it.actions)}),
        }
        (event, self.audience.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_start_first_and_stop_last() {
        let ids = ["/db", "/web", "/old/a", "/old/b"].map(|it| PathId::resolve(it, &PathId::root()).unwrap());
        let actions = ids.iter().zip([Action::Replace, Action::Create, Action::Remove, Action::Remove]);
        let steps = steps(actions, |id| usize::from(matches!(id.as_str(), "/web" | "/old/b")));
        let shown: Vec<_> = steps
            .iter()
            .flat_map(|it| &it.actions)
            .map(|it| format!("{:.4} {}", it.action, it.app))
            .collect();
        assert_eq!(shown, ["Rest /db", "Star /web", "Scal /web", "Stop /old/b", "Stop /old/a"]);
        assert_eq!(steps.len(), 5);
    }
}
