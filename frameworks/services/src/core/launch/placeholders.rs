//! Gives the [placeholders](crate::spec::placeholders) of a spec the values of one instance.

use std::borrow::Cow;

use crate::core::Instance;
use crate::spec::placeholders::{self, Placeholder};
use crate::spec::{EnvValue, PathId, ServiceSpec};

/// The length of a task's ID in Swarm.
const TASK_ID_LENGTH: usize = 25;
/// See sethostname(2).
const HOSTNAME_BYTES_MAX: usize = 64;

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
