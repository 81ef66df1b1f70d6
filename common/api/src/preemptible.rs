//! Tasks that use what is idle, and give way to all other tasks. Not part of Apache Mesos.
//!
//! The batch queue launches such a task without an offer, with revocable resources and the label of a [`Preemptible`]. The
//! resources stay on offer to others. When one of them takes the resources, the master sends the queue `TASK_KILLING` with
//! `REASON_CONTAINER_PREEMPTED`, and kills the task if it outlasts its grace period.

use serde::{Deserialize, Serialize};

use crate::v1::{Label, Labels};

/// What the master needs in order to preempt a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preemptible {
    /// Equal for the tasks that give way together, and higher for later ones.
    pub gang: u64,
    /// The number of those tasks.
    pub n_tasks: u32,
    /// When they were launched, in Unix milliseconds.
    pub since_ms: u64,
    /// How long they may take to stop.
    pub grace_secs: u64,
}

impl Preemptible {
    /// The key of the [label](Self::label).
    pub const LABEL_KEY: &str = "mesos.preemptible";

    /// Returns the task's label.
    pub fn label(&self) -> Label {
        Label { key: Self::LABEL_KEY.to_owned(), value: serde_json::to_string(self).ok() }
    }

    /// Reads the labels of a task. They count only if the task's resources are revocable.
    pub fn of_labels(labels: Option<&Labels>) -> Option<Preemptible> {
        let label = labels?.labels.iter().rfind(|label| label.key == Self::LABEL_KEY)?;
        serde_json::from_str(label.value()).ok()
    }
}
