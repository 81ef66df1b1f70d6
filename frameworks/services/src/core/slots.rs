//! Numbers the instances of a service from 1, as Swarm does.

use std::collections::BTreeSet;

use super::{Instance, ManagedService};

impl ManagedService {
    /// Gives a new instance the lowest slot that is free. If all are taken, it shares the slot of an instance that is to be replaced.
    pub(super) fn assign_slot(&self, instance: &mut Instance) {
        if instance.slot.is_some() || !self.spec_of(instance).template.has_placeholders() {
            return;
        }
        let mut taken = BTreeSet::new();
        let mut staying = BTreeSet::new();
        for other in self.instances.values() {
            taken.extend(other.slot);
            let is_leaving = other.is_being_killed() || other.is_evicted || other.is_unreachable();
            if other.template_id == instance.template_id && !is_leaving {
                staying.extend(other.slot);
            }
        }
        let free = (1..=self.status.wanted).find(|slot| !taken.contains(slot));
        instance.slot = free.or_else(|| (1..).find(|slot| !staying.contains(slot)));
    }
}
