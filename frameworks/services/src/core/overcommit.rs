//! Tells a replacement from growth. An instance that replaces another may overcommit the CPUs that jobs hold, so that a service gets
//! back up, and can be upgraded, while the queue is busy. Growth waits for its turn.

use std::cmp::Reverse;

use mesos_api::resources::Scalar;
use serde::{Deserialize, Serialize};

use super::capacity::Demand;
use super::{ManagedService, Timestamp};

/// The size that a service has reached, and still asks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Established {
    pub(super) count: usize,
    /// Of each instance.
    cpus: f64,
}

impl Established {
    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }
}

impl ManagedService {
    pub(super) fn record_established(&mut self) {
        let started = self.instances.values().filter(|instance| instance.has_run());
        let mut sizes =
            Vec::from_iter(started.map(|instance| Demand::of(self.spec_of(instance), &self.stack).cpus));
        sizes.sort_by_key(|cpus| Reverse(*cpus));
        // A migration that has completed wants no instance, but its next version replaces it.
        let asked_for = match self.status.requested {
            Some(requested) if self.is_once() && self.status.schedule.is_none() => {
                requested.max(self.status.wanted)
            }
            _ => self.status.wanted,
        };
        let old = self.status.established;
        let count = old.count.max(sizes.len()).min(asked_for);
        // A larger size counts once all instances have run with it. Otherwise an upgrade could grow at the expense of jobs.
        let of_all = count.checked_sub(1).and_then(|last| sizes.get(last));
        self.status.established = Established { count, cpus: of_all.map_or(old.cpus, |cpus| cpus.to_f64()) };
    }

    /// Returns the most CPUs that the next instance of `template_id` may overcommit.
    pub(super) fn cpus_to_overcommit(&self, template_id: Timestamp) -> Scalar {
        let in_place = self.placed_instances().filter(|instance| {
            instance.template_id == template_id && instance.is_active() && !instance.is_evicted
        });
        let Established { count, cpus } = self.status.established;
        if in_place.count() < count { Scalar::from_f64(cpus).unwrap_or_default() } else { Scalar::ZERO }
    }
}
