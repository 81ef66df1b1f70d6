//! Brings the services of a stack to its latest revision, and decides how that revision ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Request, Stack};
use crate::core::rollout::Halt;
use crate::core::{ManagedService, Services, Timestamp, Transition};
use crate::spec::{FailureAction, PathId, ServiceSpec};
use crate::stacks::{Action, Cause, Failure, FailureReason, NoRollback, RevisionState};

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
}

impl Services {
    /// Notes that a stack has to be stored and reconciled.
    pub(in crate::core) fn stack_changed(&mut self, id: &PathId) {
        for set in [&mut self.dirty.stacks, &mut self.unfinished, &mut self.to_reconcile] {
            set.insert(id.clone());
        }
    }

    /// Reconciles the stacks in which something has happened.
    pub(in crate::core) fn reconcile(&mut self, now: Timestamp) {
        while !self.to_reconcile.is_empty() {
            let mut has_removals = false;
            for id in std::mem::take(&mut self.to_reconcile) {
                self.reconcile_stack(&id, now);
                has_removals |= self.due_removals(&id).next().is_some();
                self.finish(&id);
            }
            if has_removals {
                self.begin_removals(now);
            }
        }
    }

    fn reconcile_stack(&mut self, id: &PathId, now: Timestamp) {
        let Some(stack) = self.stacks.get(id).filter(|it| it.latest().state != RevisionState::Good) else {
            return;
        };
        let members: Vec<_> = stack.latest().services.keys().cloned().collect();
        let is_resolved = stack.unresolved().next().is_none();
        self.request_pulls(id, now);
        self.scale_in_place(id, now);
        // A failure that an earlier revision has left must stop this revision before anything moves.
        self.supervise(id, &members, now);
        if is_resolved && !self.to_reconcile.contains(id) {
            while self.move_targets(id, &members, now) {}
            self.supervise(id, &members, now);
        }
    }

    /// Applies a scaling to the spec that a service has now, if the service cannot move to its latest spec yet.
    fn scale_in_place(&mut self, id: &PathId, now: Timestamp) {
        let changes = self.stacks.get(id).into_iter().flat_map(|it| &it.latest().changes);
        let scaled: Vec<_> =
            changes.filter(|(_, it)| **it == Action::Scale).map(|(id, _)| id.clone()).collect();
        for service in scaled {
            let is_behind = |it: &&mut ManagedService| {
                it.status.is_started && it.status.template_id != it.latest_template_id()
            };
            let Some(managed) = self.all.get_mut(&service).filter(is_behind) else { continue };
            let (before, wanted) = (managed.status.wanted, managed.latest_spec().instances);
            if managed.status.schedule.is_none()
                && !managed.is_once()
                && managed.status.requested.unwrap_or(before) != wanted
            {
                managed.status.wanted = wanted;
                managed.begin_lifecycle(false);
                self.recall_spares(&service, wanted.saturating_sub(before));
                self.dirty.services.insert(service.clone());
                self.converge(&service, now);
            }
        }
    }

    /// Moves each service to its latest spec if it may. Returns whether any has moved.
    fn move_targets(&mut self, id: &PathId, members: &[PathId], now: Timestamp) -> bool {
        let mut has_moved = false;
        for service in members {
            let (Some(stack), Some(managed)) = (self.stacks.get(id), self.all.get(service)) else { continue };
            if managed.has_moved()
                || self.is_blocked(stack, managed)
                || self.waits_for(stack, service).is_some()
            {
                continue;
            }
            let result = stack.spec(service).map(|it| it.result.clone()).unwrap_or_default();
            self.move_target(service, stack.latest().cause.is_rollback(), result, now);
            self.converge(service, now);
            has_moved = true;
        }
        has_moved
    }

    /// Returns whether a failure keeps a service from moving to a new template. A new service has nothing to lose.
    pub(super) fn is_blocked(&self, stack: &Stack, managed: &ManagedService) -> bool {
        self.halt_of(stack).is_some()
            && managed.status.is_started
            && managed.status.template_id != managed.latest_template_id()
    }

    /// Returns the dependency that keeps a service from moving to a new template.
    pub(super) fn waits_for(&self, stack: &Stack, id: &PathId) -> Option<&PathId> {
        let managed = self
            .all
            .get(id)
            .filter(|it| !it.status.is_started || it.status.template_id != it.latest_template_id())?;
        // A rollback must not wait for a dependency that is down, or the failed spec would keep running.
        let must_be_up =
            managed.latest_spec().update.rollout.is_some() && !stack.latest().cause.is_rollback();
        self.unmet_need(id, must_be_up)
    }

    /// Records which services are ready or have failed, and ends the revision accordingly.
    fn supervise(&mut self, id: &PathId, members: &[PathId], now: Timestamp) {
        self.note_changed_data(id);
        let is_pending = |it: &&PathId| self.all.get(*it).is_some_and(|it| !it.is_done());
        let pending: Vec<_> = members.iter().filter(is_pending).cloned().collect();
        pending.iter().for_each(|service| self.observe(id, service, now));
        let can_roll_back =
            self.stacks.get(id).is_some_and(|it| it.last_good.is_some() && it.changed_data.is_none());
        if can_roll_back {
            self.excuse_crashes(&pending);
        }
        let pending =
            || pending.iter().filter_map(|it| self.all.get_key_value(it)).filter(|(_, it)| !it.is_done());
        let Some(stack) = self.stacks.get(id) else { return };
        let revision = stack.latest();

        let rolling = pending().filter(|(_, it)| it.has_moved() && it.counts().new < it.rollout_target());
        let last_progress = rolling.filter_map(|(_, managed)| managed.status.rollout.progressed_at()).max();
        let is_alone = revision.changes.values().filter(|it| **it != Action::Remove).count() <= 1;
        let counts_crashes = can_roll_back
            || is_alone
            || last_progress.is_some_and(|at| now.secs_since(at) >= PEER_GRACE_SECS);
        let failure = |(service, managed): (&PathId, &ManagedService)| {
            let reason = managed.failure_reason(self.waits_for(stack, service), counts_crashes, now)?;
            Some((service.clone(), reason))
        };
        let failures: Vec<_> =
            pending().filter(|(_, it)| it.status.rollout.failure().is_none()).filter_map(failure).collect();
        let pending: Vec<_> = pending().map(|(service, _)| service.clone()).collect();
        let (is_deploying, is_good) =
            (revision.state == RevisionState::Deploying, revision.state == RevisionState::Good);
        failures.into_iter().for_each(|(service, reason)| self.fail_service(&service, reason));

        let failure = pending.iter().find_map(|it| self.all.get(it)?.status.rollout.failure().cloned());
        match failure {
            _ if is_good => {}
            _ if pending.is_empty() => self.end_revision(id, RevisionState::Good),
            Some(failure) if is_deploying => self.fail_revision(id, failure, now),
            _ => {}
        }
        let halt = self.stacks.get(id).and_then(|it| self.halt_of(it));
        for service in &pending {
            let Some(managed) = self.all.get_mut(service) else { continue };
            if managed.set_halt(halt) {
                self.dirty.services.insert(service.clone());
                self.converge(service, now);
            }
        }
    }

    /// Does not count the crashes so far while a service is starting that the others may need.
    fn excuse_crashes(&mut self, pending: &[PathId]) {
        let is_starting = |it: &ManagedService| {
            it.has_moved() && !it.is_done() && it.ongoing_crashes().is_none() && !it.has_stable_canaries()
        };
        if pending.iter().filter_map(|it| self.all.get(it)).any(is_starting) {
            pending.iter().for_each(|it| _ = self.all.get_mut(it).map(ManagedService::excuse_crashes));
        }
    }

    /// Updates the progress of a service that has not been ready yet.
    fn observe(&mut self, stack_id: &PathId, id: &PathId, now: Timestamp) {
        let Some(stack) = self.stacks.get(stack_id) else { return };
        // A dependency in the same revision has a deadline of its own, and so has a pull.
        let is_supervised = |need: &PathId| {
            stack.latest().services.contains_key(need) && self.all.get(need).is_some_and(|it| !it.is_done())
        };
        let is_excused = self.all.get(id).is_some_and(|it| !it.has_moved())
            && self.waits_for(stack, id).is_none_or(is_supervised);
        let Some(managed) = self.all.get_mut(id) else { return };
        managed.observe_progress(is_excused, now);
        if managed.has_moved() && managed.is_settled() {
            managed.finish_rollout();
            self.dirty.services.insert(id.clone());
            self.record_result(id);
        }
    }

    /// Records that a changed one-off service, or a changed service with a writable volume, has been launched.
    fn note_changed_data(&mut self, id: &PathId) {
        let Some(stack) = self.stacks.get_mut(id).filter(|it| it.changed_data.is_none()) else { return };
        let Some(good) = stack.last_good() else { return };
        // An instance may have the spec of a superseded revision, or belong to a service that is leaving.
        let has_changed_data = |service: &&PathId| {
            let Some(managed) = self.all.get(*service) else { return false };
            let is_as_good = |template_id| {
                let spec = stack.versions(service).map(|(_, it)| it).find(|it| it.template_id == template_id);
                // A restart keeps the template, but another run of a one-off service changes the data again.
                spec.zip(stack.spec_in(good, service)).is_some_and(|(spec, good)| {
                    if managed.is_once() {
                        good.template_id == template_id
                    } else {
                        good.has_same_template(spec)
                    }
                })
            };
            managed
                .instances
                .values()
                .any(|it| managed.spec_of(it).may_change_data() && !is_as_good(it.template_id))
        };
        let found = stack.latest().members().find(has_changed_data).cloned();
        if found.is_some() {
            stack.changed_data = found;
            self.dirty.stacks.insert(id.clone());
        }
    }

    /// Returns the spec for a one-off command beside the service `id`: the one that it runs, or else waits with. `None` until
    /// its image is resolved, because the image may add volumes.
    pub(crate) fn spec_to_lend(&self, id: &PathId) -> Option<Arc<ServiceSpec>> {
        match self.all.get(id).filter(|it| it.status.is_started) {
            Some(managed) => Some(managed.target_spec().clone()),
            None => self.spec(id).filter(|it| it.is_resolved()).map(|it| it.effective(id)),
        }
    }

    /// Records that a one-off command gets the template that the service `id` runs, and its volumes.
    pub(super) fn lend_template(&mut self, id: &PathId) {
        let Some(managed) = self.all.get(id).filter(|it| it.target_spec().may_change_data()) else { return };
        let Some(stack) = self.stacks.get_mut(&managed.stack) else { return };
        if stack
            .last_good()
            .and_then(|it| stack.spec_in(it, id))
            .is_none_or(|it| it.template_id != managed.status.template_id)
        {
            stack.note_changed_data(id);
            self.dirty.stacks.insert(managed.stack.clone());
        }
    }

    pub(super) fn fail_service(&mut self, id: &PathId, reason: FailureReason) {
        let Some(managed) = self.all.get_mut(id) else { return };
        tracing::warn!(service = %id, %reason, "a service has failed to deploy");
        let fault = if managed.has_moved() { managed.suspect() } else { None };
        managed.status.rollout.fail(Failure { service: id.to_string(), reason, fault });
        self.dirty.services.insert(id.clone());
    }

    fn end_revision(&mut self, id: &PathId, state: RevisionState) {
        let Some(stack) = self.stacks.get_mut(id) else { return };
        if state == RevisionState::Good && !stack.hides_failure() {
            (stack.last_good, stack.changed_data) = (Some(stack.latest().number), None);
        } else if state != RevisionState::Good {
            self.transitions.push(Transition::Ended { stack: id.clone(), is_good: false });
        }
        stack.latest_mut().state = state;
        self.stack_changed(id);
    }

    /// Returns what the update policy of the failed service asks for. A service without a policy keeps trying.
    fn action_on(&self, failure: &Failure) -> FailureAction {
        let failed = PathId::resolve(&failure.service, &PathId::root()).ok().and_then(|it| self.all.get(&it));
        match failed.and_then(|it| it.latest_spec().update.rollout) {
            _ if failure.reason == FailureReason::Cancelled => FailureAction::Pause,
            Some(policy) => policy.on_failure,
            None => FailureAction::Continue,
        }
    }

    /// Returns how a failure limits the replacement of the stack's instances.
    fn halt_of(&self, stack: &Stack) -> Option<Halt> {
        let RevisionState::Failed(failure, _) = &stack.latest().state else { return None };
        match self.action_on(failure) {
            FailureAction::Continue => None,
            FailureAction::Pause if stack.changed_data.is_none() => Some(Halt::Paused),
            _ if failure.reason == FailureReason::Cancelled => Some(Halt::Paused),
            _ => Some(Halt::Frozen),
        }
    }

    fn fail_revision(&mut self, id: &PathId, failure: Failure, now: Timestamp) {
        let rollback = self.automatic_rollback(id, &failure).and_then(|request| {
            let edits = self.plan(&request).map_err(|error| NoRollback::Refused(error.to_string()))?;
            Ok((request, edits))
        });
        match rollback {
            Ok((request, edits)) => {
                self.end_revision(id, RevisionState::RolledBack(failure));
                let request_id = format!("{}-rollback", self.stacks[id].latest().request_id);
                self.store(&request, edits, &request_id, now);
            }
            Err(why) => self.end_revision(id, RevisionState::Failed(failure, why)),
        }
    }

    fn automatic_rollback(&self, id: &PathId, failure: &Failure) -> Result<Request, NoRollback> {
        let stack = &self.stacks[id];
        let good = stack.last_good().ok_or(NoRollback::NoGoodRevision)?;
        let mut request = self.rollback_request(id, good.number).ok_or(NoRollback::NoGoodRevision)?;
        // What a client has stopped stays stopped. A removal has also deleted the service's persistent volumes.
        let is_removed = |service| {
            !self.has_service(service) || stack.latest().removals.get(service).is_some_and(|it| !it.is_pruned)
        };
        good.services.keys().filter(|it| is_removed(*it)).for_each(|it| _ = request.services.remove(it));
        for scaling in
            stack.revisions().iter().filter(|it| it.number > good.number && it.cause == Cause::Scale)
        {
            for service in scaling.changes.keys() {
                let specs = request.services.get_mut(service).and_then(Option::as_mut);
                if let Some((written, scaled)) = specs.zip(stack.spec_in(scaling, service)) {
                    written.instances = stack
                        .spec_in(good, service)
                        .map_or(0, |it| it.written.instances)
                        .min(scaled.written.instances);
                }
            }
        }

        let is_as_good = |(service, spec): (&PathId, &crate::core::spec::Spec)| {
            let restored =
                request.services.get(service).and_then(Option::as_ref).zip(stack.spec_in(good, service));
            restored.is_some_and(|(written, good)| {
                (good.template_id, written.instances) == (spec.template_id, spec.written.instances)
            })
        };
        if matches!(stack.latest().cause, Cause::AutomaticRollback(_))
            || stack.specs_of(stack.latest()).all(is_as_good)
        {
            Err(NoRollback::NoGoodRevision)
        } else if self.action_on(failure) != FailureAction::Rollback {
            Err(NoRollback::NotWanted)
        } else if let Some(service) = &stack.changed_data {
            Err(NoRollback::ChangedData(service.to_string()))
        } else {
            Ok(Request { cause: Cause::AutomaticRollback(good.number), ..request })
        }
    }

    /// Returns the request that makes the content of a kept revision the next revision.
    pub(crate) fn rollback_request(&self, id: &PathId, number: u64) -> Option<Request> {
        let stack = self.stacks.get(id)?;
        let revision = stack.revision(number)?;
        let mut services: BTreeMap<_, _> = stack
            .latest()
            .members()
            .filter(|it| stack.latest().services.contains_key(*it) || stack.latest().is_pruning(it))
            .map(|it| (it.clone(), None))
            .collect();
        services.extend(
            stack
                .specs_of(revision)
                .map(|(service, it)| (service.clone(), Some(ServiceSpec::clone(&it.written)))),
        );
        let (source, restored) = (revision.source.clone(), revision.services.clone());
        Some(Request {
            services,
            restored,
            cause: Cause::Rollback,
            prunes: true,
            source,
            ..Request::default()
        })
    }

    fn due_removals<'a>(&'a self, id: &PathId) -> impl Iterator<Item = &'a PathId> + use<'a> {
        let revision = self.stacks.get(id).map(Stack::latest);
        let is_good = revision.is_some_and(|it| it.state == RevisionState::Good);
        let removals = revision.into_iter().flat_map(|it| &it.removals);
        let due =
            removals.filter(move |(service, it)| (is_good || !it.is_pruned) && self.has_service(service));
        due.map(|(service, _)| service)
    }

    /// Deletes the services that are due, except those that another service in removal still depends on.
    fn begin_removals(&mut self, now: Timestamp) {
        let due: BTreeSet<_> = self.unfinished.iter().flat_map(|it| self.due_removals(it)).collect();
        let mut dependents: BTreeMap<PathId, Vec<&PathId>> = BTreeMap::new();
        for (id, managed) in self.all.iter().filter(|(id, it)| it.is_being_deleted || due.contains(id)) {
            let needs = managed.latest_spec().needs.keys().cloned();
            // A service without instances needs nothing, which also ends any cycle.
            for path in needs.filter(|_| !managed.instances.is_empty()) {
                dependents.entry(path).or_default().push(id);
            }
        }
        let is_needed = |id: &PathId| {
            let paths = id.ancestors().chain([id.clone()]);
            paths.filter_map(|path| dependents.get(&path)).flatten().any(|other| *other != id)
        };
        let free: Vec<_> = due.into_iter().filter(|id| !is_needed(id)).cloned().collect();
        free.iter().for_each(|id| self.delete(id, now));
    }

    /// Returns whether the latest revision is good, and its removals are complete.
    pub(in crate::core) fn is_at_rest(&self, stack: &Stack) -> bool {
        let revision = stack.latest();
        revision.state == RevisionState::Good && !revision.removals.keys().any(|it| self.all.contains_key(it))
    }

    /// Stops reconciling a stack that is at rest, and deletes it if it has no service left.
    fn finish(&mut self, id: &PathId) {
        let Some(stack) = self.stacks.get(id).filter(|it| self.is_at_rest(it)) else { return };
        if stack.latest().services.is_empty() {
            self.dirty
                .specs
                .extend(stack.spec_keys().into_iter().map(|(it, version)| (id.clone(), it, version)));
            self.stacks.remove(id);
            self.dirty.stacks.insert(id.clone());
        }
        if self.unfinished.remove(id) {
            self.transitions.push(Transition::Ended { stack: id.clone(), is_good: true });
        }
    }

    /// Lets an upgrade continue past its canaries. `force` does not wait for them to be stable.
    pub(crate) fn promote(&mut self, id: &PathId, force: bool, now: Timestamp) -> Result<(), PromoteError> {
        let managed =
            self.all.get_mut(id).filter(|it| it.n_canaries().is_some()).ok_or(PromoteError::NoCanaries)?;
        if !force && !managed.has_stable_canaries() {
            return Err(PromoteError::Unstable);
        }
        managed.promote();
        self.dirty.services.insert(id.clone());
        self.drive(id, now);
        Ok(())
    }

    /// Fails the latest revision of a stack without a rollback. Its instances stay as they are.
    pub(crate) fn cancel(&mut self, id: &PathId, now: Timestamp) {
        let Some(stack) = self.stacks.get_mut(id).filter(|it| it.latest().state != RevisionState::Good)
        else {
            return;
        };
        stack.latest_mut().state = RevisionState::Deploying;
        for service in stack.latest().services.keys().cloned().collect::<Vec<_>>() {
            if self.all.get(&service).is_some_and(|it| !it.is_done()) {
                self.fail_service(&service, FailureReason::Cancelled);
            }
        }
        self.stack_changed(id);
        self.reconcile(now);
    }
}
