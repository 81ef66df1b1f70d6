//! The environment variables that programs written for Marathon expect.

use crate::core::{Timestamp, variable_name};
use crate::spec::{PathId, Resources, TaskTemplate};

/// Labels with a longer key or value are not exported as variables.
const LABEL_MAX: usize = 512;

pub(crate) fn variables(id: &PathId, version: Timestamp, template: &TaskTemplate) -> Vec<(String, String)> {
    let mut all = Vec::new();
    let mut set = |name: &str, value: String| all.push((format!("MARATHON_APP_{name}"), value));
    set("ID", id.to_string());
    set("VERSION", version.to_string());
    let Resources { cpus, mem, disk, gpus, .. } = template.resources;
    for (name, amount) in [("CPUS", cpus), ("MEM", mem), ("DISK", disk), ("GPUS", gpus.n_devices().into())] {
        set(&format!("RESOURCE_{name}"), amount.to_string());
    }
    template.image.iter().for_each(|it| set("DOCKER_IMAGE", it.name.clone()));
    let labels = template.labels.iter().filter(|(key, value)| key.len().max(value.len()) <= LABEL_MAX);
    set("LABELS", labels.clone().map(|(key, _)| variable_name(key)).collect::<Vec<_>>().join(" "));
    labels.for_each(|(key, value)| set(&format!("LABEL_{}", variable_name(key)), value.clone()));
    all
}
