//! Tracks the assignment of GPUs to containers. Each GPU belongs to at most one container.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::v1::ContainerId;

/// The free and assigned GPUs, by minor number.
#[derive(Debug)]
pub(super) struct Assignments {
    free: BTreeSet<u32>,
    held: BTreeMap<ContainerId, BTreeSet<u32>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AssignmentChange {
    pub(super) gained: Vec<u32>,
    pub(super) lost: Vec<u32>,
}

impl Assignments {
    pub(super) fn new(gpus: Vec<u32>) -> Assignments {
        Assignments { free: gpus.into_iter().collect(), held: BTreeMap::new() }
    }

    /// Returns how many GPUs a container could hold now.
    pub(super) fn n_available(&self, container: &ContainerId) -> usize {
        self.held.get(container).map_or(0, BTreeSet::len) + self.free.len()
    }

    /// Changes a container's GPU count to `n`. If too few are free, changes nothing and returns the number of
    /// free GPUs as the error.
    pub(super) fn resize(&mut self, container: &ContainerId, n: usize) -> Result<AssignmentChange, usize> {
        let has = self.held.get(container).map_or(0, BTreeSet::len);
        if n > self.n_available(container) {
            return Err(self.free.len());
        }
        let held = self.held.entry(container.clone()).or_default();
        let gained: Vec<_> = self.free.iter().copied().take(n.saturating_sub(has)).collect();
        let lost: Vec<_> = held.iter().copied().take(has.saturating_sub(n)).collect();
        for gpu in &gained {
            self.free.remove(gpu);
            held.insert(*gpu);
        }
        for gpu in &lost {
            held.remove(gpu);
            self.free.insert(*gpu);
        }
        Ok(AssignmentChange { gained, lost })
    }

    pub(super) fn held(&self, container: &ContainerId) -> Vec<u32> {
        self.held.get(container).into_iter().flatten().copied().collect()
    }

    /// Restores a recovered container's GPUs. Ignores GPUs that this agent does not manage.
    pub(super) fn restore(&mut self, container: &ContainerId, gpus: impl Iterator<Item = u32>) {
        let ours = gpus.filter(|gpu| self.free.remove(gpu)).collect();
        self.held.insert(container.clone(), ours);
    }

    /// Frees the GPUs of a terminated container.
    pub(super) fn release(&mut self, container: &ContainerId) {
        self.free.extend(self.held.remove(container).unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_gpu_has_one_owner_at_most_and_none_is_lost(
            steps in prop::collection::vec((0..4_u8, prop::option::of(0..5_usize)), 0..40)
        ) {
            let mut assignments = Assignments::new(vec![0, 1, 2, 5]);
            let mut sizes = BTreeMap::new();
            for (container, size) in steps {
                let id = ContainerId::from(container.to_string());
                match size {
                    Some(n) => match assignments.resize(&id, n) {
                        Ok(_) => drop(sizes.insert(id, n)),
                        Err(free) => prop_assert!(n > free + sizes.get(&id).copied().unwrap_or(0)),
                    },
                    None => {
                        assignments.release(&id);
                        sizes.remove(&id);
                    }
                }
                let held = assignments.held.iter().map(|(id, gpus)| (id.clone(), gpus.len())).collect();
                prop_assert_eq!(&sizes, &held);
                let all: Vec<u32> = assignments.held.values().flatten().chain(&assignments.free).copied().collect();
                prop_assert_eq!(all.len(), 4);
                prop_assert_eq!(all.into_iter().collect::<BTreeSet<_>>(), BTreeSet::from([0, 1, 2, 5]));
            }
        }
    }
}
