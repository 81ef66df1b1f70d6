//! The results of one-off services. A service runs whenever it moves to another template, unless its spec has a result.
//!
//! A spec gets its result when the service completes with it, and a rollback restores the result with the spec. A deploy that
//! returns to an earlier template starts without one: the data may have been restored since.

use std::collections::BTreeSet;

use super::{Request, Stack};
use crate::core::spec::Spec;
use crate::core::{Services, Timestamp};
use crate::spec::{PathId, ServiceSpec};
use crate::stacks::Cause;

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

impl Services {
    pub(super) fn predict_run(&self, id: &PathId, spec: &Spec) -> OneOff {
        let current = self.all.get(id).filter(|it| it.is_started && !it.is_being_deleted);
        let has_same_tag =
            self.current_spec(id).is_some_and(|it| it.written.has_same_template(&spec.written));
        let (n_ended, has_failed) = match current {
            Some(managed) if managed.template_id == spec.template_id => {
                (managed.exits.len(), managed.has_given_up())
            }
            Some(managed)
                if has_same_tag && !spec.is_resolved() && managed.exits.len() >= spec.written.instances =>
            {
                return OneOff::DependsOnDigest;
            }
            _ => (spec.result.len(), false),
        };
        match has_failed {
            _ if n_ended < spec.written.instances => OneOff::Runs,
            true => OneOff::Failed,
            false => OneOff::Completed,
        }
    }

    /// Runs those completed one-off services of a stack again, in a new revision, whose results were in the lost volumes at `paths`.
    pub(in crate::core) fn discard_results(&mut self, id: &PathId, paths: &BTreeSet<String>, now: Timestamp) {
        let Some(stack) = self.stacks.get(id) else { return };
        let mut request = Request { cause: Cause::Restart, ..Request::default() };
        for service in self.users_of(stack, paths) {
            let has_completed = self.all.get(service).is_some_and(|it| it.is_once() && it.has_completed());
            if let Some(spec) = stack.spec(service).filter(|it| has_completed && it.written.mode.is_once()) {
                request.services.insert(service.clone(), Some(ServiceSpec::clone(&spec.written)));
            }
        }
        let Some(first) = request.services.keys().next() else { return };
        let request_id = format!("{}-rerun", stack.latest().request_id);
        match self.plan(&request) {
            Ok(edits) => _ = self.store(&request, edits, &request_id, now),
            Err(error) => return tracing::warn!(stack = %id, %error, "cannot run the one-off services again"),
        }
        // An automatic rollback would restore the results, but not the volume.
        if let Some(stack) = self.stacks.get_mut(id) {
            stack.note_changed_data(first);
        }
    }

    /// Returns the services of `stack` that mount one of the volumes at `paths`, or need such a service, directly or not.
    fn users_of<'a>(&self, stack: &'a Stack, paths: &BTreeSet<String>) -> BTreeSet<&'a PathId> {
        let mut users = BTreeSet::new();
        loop {
            let n_before = users.len();
            for (id, spec) in stack.specs_of(stack.latest()) {
                let mounts = self.all.get(id).is_some_and(|it| paths.iter().any(|path| it.mounts(id, path)));
                if mounts || spec.written.needs.keys().any(|need| users.contains(need)) {
                    users.insert(id);
                }
            }
            if users.len() == n_before {
                return users;
            }
        }
    }

    /// Stores the result of a one-off service that has completed in the spec that it has completed with.
    pub(super) fn record_result(&mut self, id: &PathId) {
        let Some(managed) = self.all.get(id).filter(|it| it.is_once()) else { return };
        let Some(specs) = self.stacks.get_mut(&managed.stack).and_then(|it| it.specs.get_mut(id)) else {
            return;
        };
        if let Some(spec) = specs.get_mut(&managed.target) {
            spec.result = managed.exits.completed_agents().to_vec();
            self.dirty.specs.insert((managed.stack.clone(), id.clone(), managed.target));
        }
    }
}
