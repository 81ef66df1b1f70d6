//! Deletes the services that have left their stacks. A pruned service waits until the revision is good, and until its run has
//! ended if it is a one-off service. Each service waits for its dependents.

use std::collections::{BTreeMap, BTreeSet};

use crate::core::{Services, Timestamp};
use crate::spec::PathId;
use crate::stacks::RevisionState;

impl Services {
    /// Returns the services of a stack that may be deleted now, unless others need them.
    pub(super) fn due_removals(&self, id: &PathId) -> Vec<&PathId> {
        let Some(stack) = self.stacks.get(id) else { return Vec::new() };
        let revision = stack.latest();
        let is_good = revision.state == RevisionState::Good;
        let is_due = |service: &&PathId| {
            let Some(managed) = self.all.get(*service) else { return false };
            let is_held = revision.is_pruning(service) && (!is_good || managed.is_in_run());
            !managed.is_being_deleted && !is_held
        };
        revision.removals.keys().filter(is_due).collect()
    }

    /// Deletes the services that are due, except those that another service in removal still depends on.
    pub(super) fn begin_removals(&mut self, now: Timestamp) {
        let due: BTreeSet<_> = self.unfinished.iter().flat_map(|stack| self.due_removals(stack)).collect();
        let mut dependents: BTreeMap<&PathId, Vec<&PathId>> = BTreeMap::new();
        for (id, managed) in &self.all {
            let is_leaving = managed.is_being_deleted || due.contains(id);
            // A service without instances needs nothing, which also ends any cycle.
            if is_leaving && !managed.instances.is_empty() {
                for path in managed.latest_spec().needs.keys() {
                    dependents.entry(path).or_default().push(id);
                }
            }
        }
        let is_needed = |id: &PathId| {
            let paths = id.ancestors().chain([id.clone()]);
            paths.filter_map(|path| dependents.get(&path)).flatten().any(|other| *other != id)
        };
        let unneeded: Vec<_> = due.into_iter().filter(|id| !is_needed(id)).cloned().collect();
        for id in &unneeded {
            self.delete(id, now);
        }
    }
}
