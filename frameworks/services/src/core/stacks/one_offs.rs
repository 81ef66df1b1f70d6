//! When a one-off service runs, such as a migration.
//!
//! 1. It runs whenever it moves to another template, unless its spec has a *result*. A spec gets its result when the service
//!    completes with it. A deploy that returns to an earlier template starts without one: the data may have been restored since.
//! 2. A run ends by itself, or because somebody stops or removes the service. Until then, no later deploy replaces any service of
//!    the stack, because the run may need it.
//! 3. A rollback runs none. It restores each result with its spec, and is refused if one is missing.

use std::collections::BTreeSet;

use super::{Edits, Request, Revision, Stack};
use crate::core::spec::Spec;
use crate::core::{ManagedService, Services};
use crate::spec::{Invalid, PathId};
use crate::stacks::{Action, Cause, FailureReason, RevisionState};

/// Whether a one-off service runs with a spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OneOff {
    Runs,
    Completed,
    /// It keeps the spec that it has failed with.
    Failed,
    /// It has ended with this template, but its tag is resolved again.
    DependsOnDigest,
}

impl ManagedService {
    /// Returns whether it is a one-off service with a run that nobody has stopped.
    pub(super) fn is_in_run(&self) -> bool {
        self.is_once() && self.status.wanted > 0 && self.has_live_task()
    }

    /// Returns whether it is a one-off service that was stopped before it had completed.
    pub(super) fn is_stopped_early(&self) -> bool {
        self.is_once() && self.has_moved() && self.target_spec().instances == 0 && !self.has_completed()
    }
}

impl Stack {
    /// Returns the one-off services that have completed or failed with another template, in the revisions after `base`.
    pub(crate) fn one_offs_since(&self, base: &Revision) -> BTreeSet<&PathId> {
        let mut applied = BTreeSet::new();
        for revision in self.revisions.iter().filter(|revision| revision.number > base.number) {
            let exited = match &revision.state {
                RevisionState::RolledBack(failure) | RevisionState::Failed(failure, _)
                    if failure.reason == FailureReason::Exited =>
                {
                    Some(failure.service.as_str())
                }
                _ => None,
            };
            for (id, spec) in self.specs_of(revision).filter(|(_, spec)| spec.written.mode.is_once()) {
                let has_run = !spec.result.is_empty() || exited == Some(id.as_str());
                let is_as_in_base =
                    self.spec_in(base, id).is_some_and(|old| old.template_id == spec.template_id);
                if has_run && !is_as_in_base {
                    applied.insert(id);
                }
            }
        }
        applied
    }
}

/// Rule 3.
pub(super) fn check_rollback_runs_none(request: &Request, edits: &Edits) -> Result<(), Invalid> {
    for (id, edit) in edits.values().flatten() {
        let starts_run = edit.one_off == Some(OneOff::Runs) && edit.action != Action::Unchanged;
        if starts_run && request.cause == Cause::Rollback && request.restored.contains_key(id) {
            let why = format!(
                "{id} has not completed in that revision, and a rollback runs no one-off service; deploy that version instead"
            );
            return Err(Invalid::value("/revision", why));
        }
    }
    Ok(())
}

impl Services {
    /// Rule 2: returns the one-off service whose run has to end before the service `id` gets its latest template.
    pub(super) fn awaited_run(&self, stack: &Stack, id: &PathId) -> Option<&PathId> {
        let (id, managed) = self.all.get_key_value(id)?;
        let spec = stack.spec(id)?;
        if managed.is_in_run() {
            let is_stopped = spec.written.instances == 0;
            return if is_stopped { None } else { Some(id) };
        }
        // Whoever restarts or goes back wants to end an outage.
        let cause = stack.latest().cause;
        if (cause == Cause::Restart || cause.is_rollback()) && stack.latest().changes.contains_key(id) {
            return None;
        }
        let deployed_at = spec.changed_at.max(spec.template_id);
        self.index.one_offs_within(&managed.stack).find(|other| {
            self.all.get(*other).is_some_and(|other| {
                other.stack == managed.stack && other.status.target < deployed_at && other.is_in_run()
            })
        })
    }

    pub(super) fn predict_run(&self, id: &PathId, spec: &Spec) -> OneOff {
        let wanted = spec.written.instances;
        if let Some(managed) = self.all.get(id)
            && managed.status.is_started
            && !managed.is_being_deleted
        {
            let has_ended = managed.status.exits.len() >= wanted;
            if managed.status.template_id == spec.template_id {
                return match (has_ended, managed.has_given_up()) {
                    (false, _) => OneOff::Runs,
                    (true, true) => OneOff::Failed,
                    (true, false) => OneOff::Completed,
                };
            }
            let has_same_tag =
                self.current_spec(id).is_some_and(|current| current.written.has_same_template(&spec.written));
            if has_ended && has_same_tag && !spec.is_resolved() {
                return OneOff::DependsOnDigest;
            }
        }
        if spec.result.len() < wanted { OneOff::Runs } else { OneOff::Completed }
    }

    /// Stores the result of a one-off service that has completed in the spec that it has completed with.
    pub(in crate::core) fn record_result(&mut self, id: &PathId) {
        let Some(managed) = self.all.get(id).filter(|it| it.is_once()) else { return };
        let Some(specs) = self.stacks.get_mut(&managed.stack).and_then(|it| it.specs.get_mut(id)) else {
            return;
        };
        if let Some(spec) = specs.get_mut(&managed.status.target) {
            spec.result = managed.status.exits.completed_agents().to_vec();
            self.dirty.specs.insert((managed.stack.clone(), id.clone(), managed.status.target));
        }
    }
}
