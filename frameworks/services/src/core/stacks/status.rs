//! Derives what clients see of a stack. Nothing here is stored.

use std::collections::BTreeSet;

use super::Stack;
use crate::core::{ManagedService, Services};
use crate::spec::PathId;
use crate::stacks::{Cause, Failure, FailureReason, Outcome, Phase, RevisionState, ServiceStatus};

/// The number of instances whose endpoints a status lists.
const ENDPOINTS_MAX: usize = 4;

/// Describes the revision `number`, which has gone back to the revision `to` after `failure`.
fn rolled_back(stack: &Stack, failure: Failure, number: u64, to: u64) -> Outcome {
    let mut kept = BTreeSet::new();
    let mut applied = BTreeSet::new();
    if let (Some(rollback), Some(good)) = (stack.revision(number), stack.revision(to)) {
        applied.extend(stack.one_offs_since(good).into_iter().map(ToString::to_string));
        kept.extend(stack.changed_between(good, rollback).map(ToString::to_string));
    }
    Outcome::RolledBack { failure, to, kept, applied }
}

impl Services {
    /// Returns where a service is in the latest revision of its stack.
    pub(crate) fn phase(&self, id: &PathId) -> Phase {
        let (Some(managed), Some(stack)) = (self.all.get(id), self.stack_of(id)) else {
            return Phase::Leaving;
        };
        let revision = stack.latest();
        if !revision.services.contains_key(id) {
            return Phase::Leaving;
        } else if managed.is_done() {
            return self.phase_when_done(managed);
        } else if let Some(failure) = managed.status.rollout.failure() {
            return Phase::Failed(failure.reason.clone());
        }
        match &revision.state {
            RevisionState::Failed(failure, _) if !managed.has_moved() || managed.is_halted() => {
                Phase::Blocked(failure.service.clone())
            }
            _ if !managed.has_moved() && stack.unresolved().next().is_some() => Phase::Pulling,
            _ if managed.has_stable_canaries() => Phase::Canary,
            _ => self.waits_for(stack, id).map_or(Phase::Rolling, |need| Phase::Waiting(need.to_string())),
        }
    }

    fn phase_when_done(&self, managed: &ManagedService) -> Phase {
        let n_staying =
            managed.instances.values().filter(|it| self.is_up(it) && !it.is_being_killed()).count();
        match &managed.status.schedule {
            Some(schedule) => Phase::Scheduled(schedule.status().clone()),
            None if managed.has_given_up() => Phase::Failed(FailureReason::Exited),
            None if managed.has_completed() => Phase::Completed,
            None if n_staying < managed.status.wanted || self.has_only_unhealthy(managed) => Phase::Degraded,
            None => Phase::Ready,
        }
    }

    /// Returns whether instances run, but none passes its health checks. After a failover, that is unknown until they are checked.
    fn has_only_unhealthy(&self, managed: &ManagedService) -> bool {
        let mut up = managed.instances.values().filter(|it| self.is_up(it)).peekable();
        up.peek().is_some() && up.all(|it| !it.is_healthy() && !it.checks.awaits_result())
    }

    fn n_up(&self, managed: &ManagedService) -> usize {
        managed.instances.values().filter(|it| self.is_up(it)).count()
    }

    /// Returns the progress of the pull that a service waits for.
    pub(crate) fn pull_progress(&self, id: &PathId) -> Option<String> {
        let tasks = self.all.get(id)?.instances.values().flat_map(|it| &it.task);
        let of_revision = self.pulls.get(id).and_then(|it| it.describe(&self.pulled_spec(id, it)?.written));
        of_revision.into_iter().chain(tasks.filter_map(|it| it.pull_progress.clone())).next()
    }

    /// Returns the status of a service, without its addresses.
    pub(crate) fn service_status(&self, id: &PathId) -> Option<ServiceStatus> {
        let managed = self.all.get(id)?;
        let current = || {
            managed
                .instances
                .values()
                .filter(|it| it.template_id == managed.status.template_id && it.is_active())
        };
        let is_private = managed.target_spec().is_private_port(0);
        let serving = managed.instances.values().filter(|it| !is_private && self.is_up(it));
        let endpoints =
            serving.filter_map(|it| Some(format!("{}:{}", it.host, it.task.as_ref()?.ports.first()?)));
        Some(ServiceStatus {
            phase: self.phase(id),
            revision: self.stack_of(id).map_or(0, |stack| stack.latest().number),
            wanted: managed.rollout_target(),
            running: self.n_up(managed),
            healthy: current().filter(|it| it.is_healthy()).count(),
            stable: managed.counts().new,
            outdated: managed.outdated_instances().count(),
            is_checked: !managed.target_spec().template.health_checks.is_empty(),
            digest: self.current_spec(id).and_then(|it| Some(it.image.as_ref()?.digest.clone())),
            pull_progress: self.pull_progress(id),
            fault: managed.fault(),
            has_crashed: managed.has_given_up() || managed.ongoing_crashes().is_some(),
            endpoints: endpoints.take(ENDPOINTS_MAX).collect(),
            urls: Vec::new(),
            needs: managed.latest_spec().needs.keys().map(ToString::to_string).collect(),
            image_volumes: self.current_spec(id).map(|spec| spec.image_volumes(id)).unwrap_or_default(),
            addresses: None,
        })
    }

    /// Returns how revision `number` has ended, or `None` while a client should wait.
    pub(crate) fn outcome(&self, stack: &Stack, number: u64) -> Option<Outcome> {
        let Some(revision) = stack.revision(number) else { return Some(Outcome::Superseded) };
        let is_latest = number == stack.latest().number;
        let has_removed = !revision.removals.iter().any(|(id, it)| {
            is_latest && self.all.contains_key(id) && (!it.is_pruned || revision.state == RevisionState::Good)
        });
        match revision.state.clone() {
            _ if !has_removed => None,
            // A removal takes effect whatever the other services do.
            _ if revision.cause == Cause::Remove => Some(Outcome::Good),
            RevisionState::Good => Some(Outcome::Good),
            RevisionState::Superseded => Some(Outcome::Superseded),
            RevisionState::Failed(failure, kept) => Some(Outcome::Failed { failure, kept }),
            RevisionState::RolledBack(failure) => {
                let Some(Cause::AutomaticRollback(to)) = stack.revision(number + 1).map(|it| it.cause) else {
                    return Some(Outcome::Superseded);
                };
                Some(match self.outcome(stack, number + 1)? {
                    Outcome::Good => rolled_back(stack, failure, number + 1, to),
                    Outcome::Failed { failure: then, .. } => Outcome::RollbackFailed { failure, then },
                    other => other,
                })
            }
            RevisionState::Deploying => {
                let phases = || revision.services.keys().map(|id| self.phase(id));
                let is_at_rest = !phases().any(|it| matches!(it, Phase::Pulling | Phase::Rolling));
                (is_at_rest && phases().any(|it| it == Phase::Canary)).then_some(Outcome::AwaitingPromotion)
            }
        }
    }
}
