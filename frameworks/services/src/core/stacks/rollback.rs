//! When a revision is rolled back, and to what.
//!
//! A failed revision is replaced by the last good one, unless:
//!
//! 1. there is none, or the failed revision has nothing else than it, or is a rollback itself;
//! 2. the failed service's policy asks for something else;
//! 3. a changed one-off service, or a changed service with a writable volume, has started since. The old code may not fit the data.

use std::collections::BTreeMap;

use super::{Edits, Request, Revision, Stack};
use crate::core::spec::Spec;
use crate::core::{ManagedService, Services, Timestamp};
use crate::spec::{FailureAction, PathId, ServiceSpec};
use crate::stacks::{Cause, Failure, NoRollback, RevisionState};

impl Stack {
    /// Returns whether there is a good revision, and its code fits the data.
    pub(super) fn can_roll_back(&self) -> bool {
        self.last_good.is_some() && self.changed_data.is_none()
    }

    /// Notes that the instances of `service` may have changed data, unless the latest revision is good.
    pub(in crate::core) fn note_changed_data(&mut self, service: &PathId) {
        if self.latest().state != RevisionState::Good {
            self.changed_data.get_or_insert_with(|| service.clone());
        }
    }

    /// Returns the revision that a rollback without a number restores. After a rollback that is the current revision, so that
    /// `deploy || rollback` does not go back twice.
    pub(crate) fn rollback_target(&self) -> Option<&Revision> {
        let latest = self.latest();
        if self.last_good != Some(latest.number) || matches!(latest.cause, Cause::AutomaticRollback(_)) {
            return self.last_good();
        }
        let mut good = self.revisions.iter().rev().filter(|revision| revision.state == RevisionState::Good);
        good.find(|revision| !self.have_same_content(revision, latest))
    }

    fn have_same_content(&self, one: &Revision, other: &Revision) -> bool {
        let is_same = |((_, one), (_, other)): ((_, &Spec), (_, &Spec))| {
            one.written.instances == other.written.instances && one.has_same_template(other)
        };
        one.services.keys().eq(other.services.keys())
            && self.specs_of(one).zip(self.specs_of(other)).all(is_same)
    }

    /// Returns whether the service has an instance that may write data with another template than in the `good` revision.
    fn may_have_changed_data(&self, id: &PathId, managed: &ManagedService, good: &Revision) -> bool {
        let is_as_good = |template_id| {
            let Some(good) = self.spec_in(good, id) else { return false };
            // An instance may have the spec of a superseded revision.
            let Some((_, spec)) = self.versions(id).find(|(_, spec)| spec.template_id == template_id) else {
                return false;
            };
            // A restart keeps the template, but another run of a one-off service changes the data again.
            if managed.is_once() { good.template_id == template_id } else { good.has_same_template(spec) }
        };
        let mut instances = managed.instances.values();
        instances
            .any(|instance| managed.spec_of(instance).may_change_data() && !is_as_good(instance.template_id))
    }

    /// Lowers the instances in `request` as far as clients have scaled down since the `good` revision.
    fn keep_scale_downs(&self, good: &Revision, request: &mut Request) {
        let scalings = self
            .revisions
            .iter()
            .filter(|revision| revision.number > good.number && revision.cause == Cause::Scale);
        for scaling in scalings {
            for id in scaling.changes.keys() {
                if let Some(Some(restored)) = request.services.get_mut(id)
                    && let Some(scaled) = self.spec_in(scaling, id)
                {
                    let n_when_good = self.spec_in(good, id).map_or(0, |spec| spec.written.instances);
                    restored.instances = n_when_good.min(scaled.written.instances);
                }
            }
        }
    }

    /// Returns whether `request`, which restores the `good` revision, would leave each service of the latest revision as it is.
    fn is_restored_already(&self, good: &Revision, request: &Request) -> bool {
        self.specs_of(self.latest()).all(|(id, spec)| {
            let (Some(Some(restored)), Some(good)) = (request.services.get(id), self.spec_in(good, id))
            else {
                return false;
            };
            good.template_id == spec.template_id && restored.instances == spec.written.instances
        })
    }
}

impl Services {
    /// Ends the latest revision of a stack with a failure, and rolls it back if the rules allow.
    pub(super) fn fail_revision(&mut self, id: &PathId, failure: Failure, now: Timestamp) {
        match self.automatic_rollback(id, &failure) {
            Ok((request, edits)) => {
                self.end_revision(id, RevisionState::RolledBack(failure));
                let request_id = format!("{}-rollback", self.stacks[id].latest().request_id);
                self.store(&request, edits, &request_id, now);
            }
            Err(why) => self.end_revision(id, RevisionState::Failed(failure, why)),
        }
    }

    fn automatic_rollback(&self, id: &PathId, failure: &Failure) -> Result<(Request, Edits), NoRollback> {
        let stack = &self.stacks[id];
        let good = stack.last_good().ok_or(NoRollback::NoGoodRevision)?;
        let mut request = self.rollback_request(id, good.number).ok_or(NoRollback::NoGoodRevision)?;
        request.cause = Cause::AutomaticRollback(good.number);
        // What a client has stopped or removed stays so. A removal has also deleted the service's persistent volumes.
        stack.keep_scale_downs(good, &mut request);
        for service in good.services.keys() {
            let is_being_removed = stack.latest().is_removing(service) && !stack.latest().is_pruning(service);
            if is_being_removed || !self.has_service(service) {
                request.services.remove(service);
            }
        }

        if matches!(stack.latest().cause, Cause::AutomaticRollback(_))
            || stack.is_restored_already(good, &request)
        {
            return Err(NoRollback::NoGoodRevision);
        }
        if self.action_on(failure) != FailureAction::Rollback {
            return Err(NoRollback::NotWanted);
        }
        if let Some(service) = &stack.changed_data {
            return Err(NoRollback::ChangedData(service.to_string()));
        }
        let edits = self.plan(&request).map_err(|error| NoRollback::Refused(error.to_string()))?;
        Ok((request, edits))
    }

    /// Returns the request that makes the content of a kept revision the next revision.
    pub(crate) fn rollback_request(&self, id: &PathId, number: u64) -> Option<Request> {
        let stack = self.stacks.get(id)?;
        let revision = stack.revision(number)?;
        let latest = stack.latest();
        let mut services = BTreeMap::new();
        // The services that the revision lacks are pruned.
        for service in latest.members() {
            if latest.services.contains_key(service) || latest.is_pruning(service) {
                services.insert(service.clone(), None);
            }
        }
        for (service, spec) in stack.specs_of(revision) {
            services.insert(service.clone(), Some(ServiceSpec::clone(&spec.written)));
        }
        Some(Request {
            services,
            restored: revision.services.clone(),
            cause: Cause::Rollback,
            prunes: true,
            source: revision.source.clone(),
            ..Request::default()
        })
    }

    /// Records that a service of the stack may have changed data. It may be one that is leaving.
    pub(super) fn note_changed_data(&mut self, id: &PathId) {
        let Some(stack) = self.stacks.get_mut(id).filter(|stack| stack.can_roll_back()) else { return };
        let Some(good) = stack.last_good() else { return };
        let has_changed_data = |service: &&PathId| {
            self.all.get(*service).is_some_and(|managed| stack.may_have_changed_data(service, managed, good))
        };
        let found = stack.latest().members().find(has_changed_data).cloned();
        if found.is_some() {
            stack.changed_data = found;
            self.dirty.stacks.insert(id.clone());
        }
    }

    /// Records that a one-off command gets the template that the service `id` runs, and its volumes.
    pub(super) fn lend_template(&mut self, id: &PathId) {
        let Some(managed) = self.all.get(id) else { return };
        let Some(stack) = self.stacks.get_mut(&managed.stack) else { return };
        let good_spec = stack.last_good().and_then(|good| stack.spec_in(good, id));
        let is_changed = good_spec.is_none_or(|spec| spec.template_id != managed.status.template_id);
        if is_changed && managed.target_spec().may_change_data() {
            stack.note_changed_data(id);
            self.dirty.stacks.insert(managed.stack.clone());
        }
    }
}
