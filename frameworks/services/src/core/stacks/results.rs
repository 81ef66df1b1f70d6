//! The results of one-off services. A service runs whenever it moves to another template, unless its spec has a result.
//!
//! A spec gets its result when the service completes with it, and a rollback restores the result with the spec. A deploy that
//! returns to an earlier template starts without one: the data may have been restored since.

use crate::core::Services;
use crate::core::spec::Spec;
use crate::spec::PathId;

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
        let current = self.all.get(id).filter(|it| it.status.is_started && !it.is_being_deleted);
        let has_same_tag =
            self.current_spec(id).is_some_and(|it| it.written.has_same_template(&spec.written));
        let (n_ended, has_failed) = match current {
            Some(managed) if managed.status.template_id == spec.template_id => {
                (managed.status.exits.len(), managed.has_given_up())
            }
            Some(managed)
                if has_same_tag
                    && !spec.is_resolved()
                    && managed.status.exits.len() >= spec.written.instances =>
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

    /// Stores the result of a one-off service that has completed in the spec that it has completed with.
    pub(super) fn record_result(&mut self, id: &PathId) {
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
