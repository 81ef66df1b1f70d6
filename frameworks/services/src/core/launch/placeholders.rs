//! Gives the [placeholders](crate::spec::placeholders) of a spec the values of one instance.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::core::{Instance, ManagedService};
use crate::spec::placeholders::{self, Placeholder};
use crate::spec::{EnvValue, PathId, ServiceSpec};

/// The length of a task's ID in Swarm.
const TASK_ID_LENGTH: usize = 25;
/// See sethostname(2).
const HOSTNAME_BYTES_MAX: usize = 64;

impl ManagedService {
    /// Gives a new instance the lowest slot that is free. If all are taken, it shares the slot of an instance that is to be replaced.
    pub(in crate::core) fn assign_slot(&self, instance: &mut Instance) {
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

/// Returns the spec of the service `id` as `instance` sees it.
pub(super) fn expanded<'a>(id: &PathId, spec: &'a ServiceSpec, instance: &Instance) -> Cow<'a, ServiceSpec> {
    if !spec.template.has_placeholders() {
        return Cow::Borrowed(spec);
    }
    let expand = |text: &mut String| {
        // Validation has refused the expressions that fail here.
        if let Ok(new) = placeholders::expand(text, |placeholder| value(placeholder, id, spec, instance)) {
            *text = new;
        }
    };
    let mut expanded = spec.clone();
    for name in &spec.template.process.expanded_env {
        if let Some(EnvValue::Text(text)) = expanded.template.process.env.get_mut(name) {
            expand(text);
        }
    }
    if let Some(hostname) = &mut expanded.template.network.hostname {
        expand(hostname);
        hostname.truncate(hostname.floor_char_boundary(HOSTNAME_BYTES_MAX));
    }
    Cow::Owned(expanded)
}

fn value(placeholder: Placeholder, id: &PathId, spec: &ServiceSpec, instance: &Instance) -> String {
    match placeholder {
        Placeholder::ServiceId => id.joined("-"),
        Placeholder::ServiceName => {
            let below_team = id.parts().skip(usize::from(spec.team(id).is_some()));
            Vec::from_iter(below_team).join("_")
        }
        Placeholder::NodeId => instance.agent_id.to_string(),
        Placeholder::NodeHostname => instance.host.clone(),
        Placeholder::TaskId => {
            // The ID of an instance ends with a UUID.
            instance.id.chars().rev().filter(|character| *character != '-').take(TASK_ID_LENGTH).collect()
        }
        Placeholder::TaskName => {
            let parts = [Placeholder::ServiceName, Placeholder::TaskSlot, Placeholder::TaskId];
            parts.map(|part| value(part, id, spec, instance)).join(".")
        }
        Placeholder::TaskSlot if spec.mode.is_global() => instance.agent_id.to_string(),
        Placeholder::TaskSlot => instance.slot.unwrap_or(1).to_string(),
    }
}
