//! Lets a scheduler name the metrics in which agents report what its tasks use. Not part of Apache Mesos.
//!
//! Task IDs change with every restart, so a time series needs a name that outlasts them. See `docs/metrics.md`.

use crate::v1::{Label, Labels};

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
