//! Builds the Mesos task of an instance.

mod checks;
mod container;
mod environment;
mod needs;
mod placeholders;
mod process;
mod task;

use std::collections::BTreeSet;

pub(crate) use environment::{ExtraVariables, variable_name};
use mesos_api::v1::{Label, Labels, Resource, Secret};
pub(crate) use needs::needs_of;
pub(super) use task::{pull_task, task};

use super::ports::AssignedPort;

/// The resources taken from an offer for one instance.
#[derive(Default)]
pub(super) struct InstanceResources {
    pub(super) task: Vec<Resource>,
    pub(super) executor: Vec<Resource>,
    pub(super) volumes: Vec<Resource>,
    /// The GPU that a fraction of `gpus` in `task` is part of.
    pub(super) shared_gpu: Option<mesos_api::gpus::SharedGpu>,
    /// The names of the named volumes that shipped files have filled before.
    pub(super) filled_volumes: BTreeSet<String>,
}

fn labels(labels: &crate::spec::Labels) -> Labels {
    let label = |(key, value): (&String, &String)| Label { key: key.clone(), value: Some(value.clone()) };
    Labels { labels: labels.iter().map(label).collect() }
}

/// Builds a secret reference, which the agent resolves. The value never passes through the scheduler's messages or store.
fn secret(name: &str) -> Secret {
    mesos_api::secrets::reference(name.trim_start_matches('/'))
}
