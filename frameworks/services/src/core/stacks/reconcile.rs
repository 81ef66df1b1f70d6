//! Moves the services of a stack to its latest revision.

use std::sync::Arc;

use super::Stack;
use crate::core::{ManagedService, Services, Timestamp, Transition};
use crate::spec::{PathId, ServiceSpec};
use crate::stacks::{Action, RevisionState};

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
                has_removals |= !self.due_removals(&id).is_empty();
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
        self.halts_upgrades(stack)
            && managed.status.is_started
            && managed.status.template_id != managed.latest_template_id()
    }

    /// Returns the one-off service or the dependency that keeps a service from moving to a new template.
    pub(super) fn waits_for(&self, stack: &Stack, id: &PathId) -> Option<&PathId> {
        let managed = self.all.get(id)?;
        if managed.status.is_started && managed.status.template_id == managed.latest_template_id() {
            return None;
        }
        // A rollback must not wait for a dependency that is down, or the failed spec would keep running.
        let must_be_up =
            managed.latest_spec().update.rollout.is_some() && !stack.latest().cause.is_rollback();
        self.awaited_run(stack, id).or_else(|| self.unmet_need(id, must_be_up))
    }

    /// Returns the spec for a one-off command beside the service `id`: the one that it runs, or else waits with. `None` until
    /// its image is resolved, because the image may add volumes.
    pub(crate) fn spec_to_lend(&self, id: &PathId) -> Option<Arc<ServiceSpec>> {
        match self.all.get(id).filter(|it| it.status.is_started) {
            Some(managed) => Some(managed.target_spec().clone()),
            None => self.spec(id).filter(|it| it.is_resolved()).map(|it| it.effective(id)),
        }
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
}
