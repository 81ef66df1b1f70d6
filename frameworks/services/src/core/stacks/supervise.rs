//! Watches the services of the latest revision, and decides whether it is good or has failed.

use super::Stack;
use super::rollback::DataChanges;
use crate::core::rollout::Halt;
use crate::core::{ManagedService, Services, Timestamp, Transition};
use crate::spec::{FailureAction, PathId};
use crate::stacks::{Action, Failure, FailureReason, RevisionState};

/// Services that are deployed together often crash until their peers listen. Unless a rollback could end the outage, their
/// crashes fail the revision only after this many seconds without progress.
const PEER_GRACE_SECS: u64 = 30;

/// Why a service cannot be promoted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PromoteError {
    #[error("has no canaries")]
    NoCanaries,
    #[error("has canaries that are not stable yet; wait for them, or force the promotion")]
    Unstable,
    #[error("has another version in revision {latest} than in revision {seen}, so nothing was promoted")]
    OtherRevision { seen: u64, latest: u64 },
}

/// A request to continue an upgrade past its canaries.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Promotion {
    /// The revision whose canaries the client has seen.
    pub(crate) revision: Option<u64>,
    /// Whether the canaries need not be stable.
    pub(crate) is_forced: bool,
}

impl Services {
    /// Records which services are ready or have failed, and ends the revision accordingly.
    pub(super) fn supervise(&mut self, id: &PathId, members: &[PathId], now: Timestamp) {
        self.note_new_writers(id);
        let observed = self.unready(members);
        for service in &observed {
            self.observe(id, service, now);
        }
        if self.stacks.get(id).is_some_and(Stack::can_roll_back_wholly) {
            self.excuse_crashes(&observed);
        }
        let unready = self.unready(&observed);
        for (service, reason) in self.new_failures(id, &unready, now) {
            self.fail_service(&service, reason);
        }
        self.conclude(id, &unready, now);

        for service in &unready {
            let halt = self.stacks.get(id).and_then(|stack| self.halt_of(stack, service));
            let Some(managed) = self.all.get_mut(service) else { continue };
            if managed.set_halt(halt) {
                self.dirty.services.insert(service.clone());
                self.converge(service, now);
            }
        }
    }

    /// Returns the `services` that have not been ready with their latest spec.
    fn unready(&self, services: &[PathId]) -> Vec<PathId> {
        let is_unready = |id: &&PathId| self.all.get(*id).is_some_and(|managed| !managed.is_done());
        services.iter().filter(is_unready).cloned().collect()
    }

    /// Updates the progress of a service that has not been ready yet.
    fn observe(&mut self, stack_id: &PathId, id: &PathId, now: Timestamp) {
        let Some(stack) = self.stacks.get(stack_id) else { return };
        // A dependency in the same revision has a deadline of its own, and so has a pull. A run takes as long as it takes.
        let is_supervised = |need: &PathId| {
            let is_in_revision = stack.latest().services.contains_key(need);
            self.all
                .get(need)
                .is_some_and(|needed| needed.is_in_run() || (is_in_revision && !needed.is_done()))
        };
        let is_excused = self.all.get(id).is_some_and(|managed| !managed.has_moved())
            && self.waits_for(stack, id).is_none_or(is_supervised);
        let Some(managed) = self.all.get_mut(id) else { return };
        managed.observe_progress(is_excused, now);
        if managed.has_moved() && managed.is_settled() {
            managed.finish_rollout();
            self.dirty.services.insert(id.clone());
            self.record_result(id);
        }
    }

    /// Does not count the crashes so far while a service is starting that the others may need.
    fn excuse_crashes(&mut self, services: &[PathId]) {
        let is_starting = |managed: &ManagedService| {
            managed.has_moved()
                && !managed.is_done()
                && managed.ongoing_crashes().is_none()
                && !managed.has_stable_canaries()
        };
        if !services.iter().filter_map(|id| self.all.get(id)).any(is_starting) {
            return;
        }
        for id in services {
            if let Some(managed) = self.all.get_mut(id) {
                managed.excuse_crashes();
            }
        }
    }

    /// Returns the `unready` services that fail now, with their reasons.
    fn new_failures(&self, id: &PathId, unready: &[PathId], now: Timestamp) -> Vec<(PathId, FailureReason)> {
        let Some(stack) = self.stacks.get(id) else { return Vec::new() };
        let counts_crashes = self.counts_crashes(stack, unready, now);
        let mut failures = Vec::new();
        for service in unready {
            let Some(managed) = self.all.get(service) else { continue };
            if managed.status.rollout.failure().is_some() {
                continue;
            }
            let reason = match self.waits_for(stack, service) {
                Some(need) if self.all.get(need).is_some_and(ManagedService::is_stopped_early) => {
                    Some(FailureReason::DependencyStopped(need.to_string()))
                }
                need => managed.failure_reason(need, counts_crashes, now),
            };
            failures.extend(reason.map(|reason| (service.clone(), reason)));
        }
        failures
    }

    /// Returns whether crashes fail the revision by now. See [`PEER_GRACE_SECS`].
    fn counts_crashes(&self, stack: &Stack, unready: &[PathId], now: Timestamp) -> bool {
        let n_changed = stack.latest().changes.values().filter(|action| **action != Action::Remove).count();
        if stack.can_roll_back_wholly() || n_changed <= 1 {
            return true;
        }
        let is_rolling = |managed: &&ManagedService| {
            managed.has_moved() && managed.counts().new < managed.rollout_target()
        };
        let rolling = unready.iter().filter_map(|id| self.all.get(id)).filter(is_rolling);
        let last_progress = rolling.filter_map(|managed| managed.status.rollout.progressed_at()).max();
        last_progress.is_some_and(|at| now.secs_since(at) >= PEER_GRACE_SECS)
    }

    pub(super) fn fail_service(&mut self, id: &PathId, reason: FailureReason) {
        let Some(managed) = self.all.get_mut(id) else { return };
        tracing::warn!(service = %id, %reason, "a service has failed to deploy");
        let fault = if managed.has_moved() { managed.suspect() } else { None };
        managed.status.rollout.fail(Failure { service: id.to_string(), reason, fault });
        self.dirty.services.insert(id.clone());
    }

    /// Ends the latest revision once no service is `unready`, or one has failed. A failed revision can still become good.
    fn conclude(&mut self, id: &PathId, unready: &[PathId], now: Timestamp) {
        let Some(stack) = self.stacks.get(id) else { return };
        let state = &stack.latest().state;
        if unready.is_empty() && *state != RevisionState::Good {
            self.end_revision(id, RevisionState::Good);
        } else if *state == RevisionState::Deploying
            && let Some(failure) =
                unready.iter().find_map(|service| self.all.get(service)?.status.rollout.failure())
        {
            self.fail_revision(id, failure.clone(), now);
        }
    }

    pub(super) fn end_revision(&mut self, id: &PathId, state: RevisionState) {
        let Some(stack) = self.stacks.get_mut(id) else { return };
        if state != RevisionState::Good {
            self.transitions.push(Transition::Ended { stack: id.clone(), is_good: false });
        } else if !stack.hides_failure() {
            stack.last_good = Some(stack.latest().number);
            stack.data = DataChanges::default();
        }
        stack.latest_mut().state = state;
        self.stack_changed(id);
    }

    /// Returns what the update policy of the failed service asks for. A service without a policy keeps trying.
    pub(super) fn action_on(&self, failure: &Failure) -> FailureAction {
        if failure.reason == FailureReason::Cancelled {
            return FailureAction::Pause;
        }
        let id = PathId::resolve(&failure.service, &PathId::root()).ok();
        let policy = id.and_then(|id| self.all.get(&id)?.latest_spec().update.rollout);
        policy.map_or(FailureAction::Continue, |policy| policy.on_failure)
    }

    /// Returns whether a failure keeps the stack's instances from being replaced.
    pub(super) fn halts_upgrades(&self, stack: &Stack) -> bool {
        let RevisionState::Failed(failure, _) = &stack.latest().state else { return false };
        self.action_on(failure) != FailureAction::Continue
    }

    /// Returns how a failure limits the replacement of a service's instances.
    fn halt_of(&self, stack: &Stack, service: &PathId) -> Option<Halt> {
        let RevisionState::Failed(failure, _) = &stack.latest().state else { return None };
        match self.action_on(failure) {
            FailureAction::Continue => None,
            FailureAction::Pause if stack.data.fit_old_version_of(service) => Some(Halt::Paused),
            _ if failure.reason == FailureReason::Cancelled => Some(Halt::Paused),
            _ => Some(Halt::Frozen),
        }
    }

    /// Lets an upgrade continue past its canaries.
    pub(crate) fn promote(
        &mut self,
        id: &PathId,
        promotion: Promotion,
        now: Timestamp,
    ) -> Result<(), PromoteError> {
        let (Some(managed), Some(stack)) = (self.all.get(id), self.stack_of(id)) else {
            return Err(PromoteError::NoCanaries);
        };
        if managed.n_canaries().is_none() {
            return Err(PromoteError::NoCanaries);
        }
        if let Some(number) = promotion.revision {
            let seen = stack.revision(number).and_then(|revision| stack.spec_in(revision, id));
            let seen = seen.map(|spec| spec.template_id);
            if seen != Some(managed.status.template_id) || seen != Some(managed.latest_template_id()) {
                return Err(PromoteError::OtherRevision { seen: number, latest: stack.latest().number });
            }
        }
        if !promotion.is_forced && !managed.has_stable_canaries() {
            return Err(PromoteError::Unstable);
        }
        if let Some(managed) = self.all.get_mut(id) {
            managed.promote();
        }
        self.dirty.services.insert(id.clone());
        self.drive(id, now);
        Ok(())
    }

    /// Fails the latest revision of a stack without a rollback. Its instances stay as they are.
    pub(crate) fn cancel(&mut self, id: &PathId, now: Timestamp) {
        let Some(stack) = self.stacks.get_mut(id).filter(|stack| stack.latest().state != RevisionState::Good)
        else {
            return;
        };
        stack.latest_mut().state = RevisionState::Deploying;
        for service in stack.latest().services.keys().cloned().collect::<Vec<_>>() {
            if self.all.get(&service).is_some_and(|managed| !managed.is_done()) {
                self.fail_service(&service, FailureReason::Cancelled);
            }
        }
        self.stack_changed(id);
        self.reconcile(now);
    }
}
