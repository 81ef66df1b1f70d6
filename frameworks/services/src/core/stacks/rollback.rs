//! When a failed release is rolled back.
//!
//! The stack returns to its last good revision, except for each *new writer*: a changed service with a writable volume that has
//! started. Its old version may not fit the data. A one-off service is no such writer, because the old versions of the other services
//! have already run beside it.
//!
//! Nothing is rolled back if:
//!
//! 1. there is no good revision, nothing would change, or the failed revision is a rollback itself;
//! 2. the policy of the failed service asks for something else;
//! 3. the failed service is a new writer, or another old version would start on a volume that a new writer has had;
//! 4. a volume was abandoned or restored meanwhile.
//!
//! Every service keeps today's scale, except for one that has failed because it was scaled up.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Edits, Request, Revision, Stack};
use crate::core::{ManagedService, Services, Timestamp};
use crate::spec::{FailureAction, PathId, ServiceSpec};
use crate::stacks::{Cause, Failure, FailureReason, NoRollback, RevisionState};

/// What may have happened to the data of a stack since its last good revision.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct DataChanges {
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    new_writers: BTreeSet<PathId>,
    /// The paths of the named volumes that the new writers have had.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    written_volumes: BTreeSet<String>,
    /// A service whose data may fit no earlier version of any service.
    #[serde(rename = "changed_data")]
    unknown_state: Option<PathId>,
}

impl DataChanges {
    /// Returns whether the last good version of `service` may start again.
    pub(super) fn fit_old_version_of(&self, service: &PathId) -> bool {
        self.unknown_state.is_none() && !self.new_writers.contains(service)
    }

    fn add_writer(&mut self, id: &PathId, managed: &ManagedService) {
        self.new_writers.insert(id.clone());
        for spec in managed.live_specs() {
            self.written_volumes.extend(written_volumes(id, spec));
        }
    }
}

fn written_volumes(id: &PathId, spec: &ServiceSpec) -> impl Iterator<Item = String> {
    spec.template.volumes.values().filter(|mount| !mount.read_only).map(|mount| mount.path(id))
}

fn is_writer(spec: &ServiceSpec) -> bool {
    spec.template.writes_volumes() && !spec.mode.is_once()
}

impl Stack {
    /// Returns whether a failure would return every service to a good revision.
    pub(super) fn can_roll_back_wholly(&self) -> bool {
        self.last_good.is_some() && self.data.unknown_state.is_none() && self.data.new_writers.is_empty()
    }

    /// Notes that the data of `service` was abandoned or restored, unless the latest revision is good.
    pub(in crate::core) fn forbid_rollback(&mut self, service: &PathId) {
        if self.latest().state != RevisionState::Good {
            self.data.unknown_state.get_or_insert_with(|| service.clone());
        }
    }

    /// Returns whether the service has an instance that writes with another template than in the `good` revision.
    fn has_new_writer(&self, id: &PathId, managed: &ManagedService, good: &Revision) -> bool {
        let is_as_good = |template_id| {
            let Some(good) = self.spec_in(good, id) else { return false };
            // An instance may have the spec of a superseded revision.
            self.versions(id).any(|(_, spec)| spec.template_id == template_id && good.has_same_template(spec))
        };
        let mut instances = managed.instances.values();
        instances.any(|instance| is_writer(managed.spec_of(instance)) && !is_as_good(instance.template_id))
    }

    /// Takes the new writers out of `request`, and keeps it from pruning what they need.
    fn keep_new_writers(&self, request: &mut Request) {
        let mut kept = Vec::from_iter(&self.data.new_writers);
        while let Some(id) = kept.pop() {
            request.services.remove(id);
            let Some(spec) = self.spec_in(self.latest(), id) else { continue };
            kept.extend(spec.written.needs.keys().filter(|need| request.services.get(*need) == Some(&None)));
        }
    }

    /// Returns a service whose old version `request` would start on a volume that a new writer has had.
    fn old_writer_on_new_data<'a>(&self, good: &'a Revision, request: &Request) -> Option<&'a PathId> {
        good.services.keys().find(|id| {
            let Some(old) = self.spec_in(good, id) else { return false };
            let is_unchanged = self.spec_in(self.latest(), id).is_some_and(|new| new.has_same_template(old));
            let starts = request.services.contains_key(*id) && !is_unchanged;
            starts
                && is_writer(&old.written)
                && written_volumes(id, &old.effective(id))
                    .any(|path| self.data.written_volumes.contains(&path))
        })
    }

    /// Takes back the instances that the failed service has got since the `good` revision, if they are why it has failed.
    fn undo_failed_scale_up(&self, good: &Revision, failure: &Failure, request: &mut Request) {
        let Some((id, when_good)) = self.specs_of(good).find(|(id, _)| id.as_str() == failure.service) else {
            return;
        };
        let is_same_version = self.spec(id).is_some_and(|spec| spec.template_id == when_good.template_id);
        if let Some(Some(restored)) = request.services.get_mut(id)
            && (is_same_version || failure.reason == FailureReason::Unplaced)
        {
            restored.instances = restored.instances.min(when_good.written.instances);
        }
    }

    /// Returns whether `request`, which restores the `good` revision, would leave each service of the latest revision as it is.
    fn is_restored_already(&self, good: &Revision, request: &Request) -> bool {
        self.specs_of(self.latest()).all(|(id, spec)| match request.services.get(id) {
            None => true,
            Some(None) => false,
            Some(Some(restored)) => {
                let is_same_version =
                    self.spec_in(good, id).is_some_and(|good| good.template_id == spec.template_id);
                is_same_version && restored.instances == spec.written.instances
            }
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
        stack.undo_failed_scale_up(good, failure, &mut request);
        // What a client has removed stays so. That has also deleted the volumes of its instances.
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
        let failed_writer = stack.data.new_writers.iter().find(|writer| writer.as_str() == failure.service);
        if let Some(service) = stack.data.unknown_state.as_ref().or(failed_writer) {
            return Err(NoRollback::ChangedData(service.to_string()));
        }

        stack.keep_new_writers(&mut request);
        if let Some(service) = stack.old_writer_on_new_data(good, &request) {
            return Err(NoRollback::ChangedData(service.to_string()));
        }
        // The new writers may be all that has changed.
        if let Some(writer) = stack.data.new_writers.first()
            && stack.is_restored_already(good, &request)
        {
            return Err(NoRollback::ChangedData(writer.to_string()));
        }
        let edits = self.plan(&request).map_err(|error| NoRollback::Refused(error.to_string()))?;
        Ok((request, edits))
    }

    /// Records the new writers of a stack. They may include a service that is leaving.
    pub(super) fn note_new_writers(&mut self, id: &PathId) {
        let Some(stack) = self.stacks.get_mut(id) else { return };
        let Some(good) = stack.last_good() else { return };
        let mut found = Vec::new();
        for service in stack.latest().members() {
            if let Some(managed) = self.all.get(service)
                && !stack.data.new_writers.contains(service)
                && stack.has_new_writer(service, managed, good)
            {
                found.push((service.clone(), managed));
            }
        }
        for (service, managed) in found {
            stack.data.add_writer(&service, managed);
            self.dirty.stacks.insert(id.clone());
        }
    }

    /// Records that a one-off command gets the template that the service `id` runs, and its volumes.
    pub(super) fn lend_template(&mut self, id: &PathId) {
        let Some(managed) = self.all.get(id) else { return };
        let Some(stack) = self.stacks.get_mut(&managed.stack) else { return };
        let good_spec = stack.last_good().and_then(|good| stack.spec_in(good, id));
        let is_changed = good_spec.is_none_or(|spec| spec.template_id != managed.status.template_id);
        if is_changed && is_writer(managed.target_spec()) && stack.latest().state != RevisionState::Good {
            stack.data.add_writer(id, managed);
            self.dirty.stacks.insert(managed.stack.clone());
        }
    }
}
