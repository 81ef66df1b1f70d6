//! What tasks use: the history that agents keep, and the names of the metrics. Not part of Apache Mesos.
//!
//! Task IDs change with every restart, so a metric needs a name that outlasts them: a [`Group`]. See `docs/metrics.md`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::v1::{Label, Labels};

/// Agents take a sample whenever their clock reads a multiple of this, so that the samples of all agents can be summed up.
pub const INTERVAL_SECS: u64 = 15;
/// How long an agent keeps a sample, in memory.
pub const HISTORY_SECS: u64 = 3 * 60 * 60;

/// What one or more containers have used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Sample {
    /// In Unix seconds.
    pub time: u64,
    /// The mean number of busy CPUs since the previous sample.
    pub cpus: f32,
    /// Resident memory, in MiB.
    pub mem: f32,
    /// The sum of the utilization of its GPUs, each from 0 to 1. Absent if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpus: Option<f32>,
    /// The memory that it uses on its GPUs, in MiB. Absent if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpu_mem: Option<f32>,
}

impl Sample {
    /// Adds the amounts of another container.
    pub fn add(&mut self, other: Sample) {
        (self.cpus, self.mem) = (self.cpus + other.cpus, self.mem + other.mem);
        self.gpus = self.gpus.into_iter().chain(other.gpus).reduce(|sum, it| sum + it);
        self.gpu_mem = self.gpu_mem.into_iter().chain(other.gpu_mem).reduce(|sum, mem| sum + mem);
    }
}

/// The body of `GET /usage`, which takes a [`Subject`](crate::logs::Subject).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct UsageHistory {
    /// By the ID of the service, job or task, the sums over its containers, oldest first. They are 15 s apart, except while none ran.
    pub series: BTreeMap<String, Vec<Sample>>,
    /// Which containers are missing from the sums, and why. For display.
    pub warnings: Vec<String>,
}

/// A kind of workload whose tasks are summed up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Group {
    label_key: &'static str,
    /// The start of the names of its metrics, with a trailing slash.
    pub prefix: &'static str,
    /// The argument of `Metrics::label` that turns the workload's name into a Prometheus label.
    pub pattern: &'static str,
}

impl Group {
    /// The instances of a service, by its ID.
    pub const SERVICE: Group =
        Group { label_key: "mesos.service", prefix: "services/", pattern: "services/{service}" };
    /// The jobs of the queue, by their role.
    pub const QUEUE_ROLE: Group =
        Group { label_key: "mesos.queue_role", prefix: "batch/roles/", pattern: "batch/roles/{role}" };
    /// All groups.
    pub const ALL: [Group; 2] = [Group::SERVICE, Group::QUEUE_ROLE];

    /// Returns the label for a task of the workload `name`. It must follow the labels that users choose.
    pub fn label(self, name: &str) -> Label {
        Label { key: self.label_key.to_owned(), value: Some(name.to_owned()) }
    }
}

/// Returns the group and the name of the workload that a task with these labels belongs to.
pub fn workload(labels: &Labels) -> Option<(Group, &str)> {
    labels
        .labels
        .iter()
        .rev()
        .find_map(|label| Some((Group::ALL.into_iter().find(|it| it.label_key == label.key)?, label.value())))
}
