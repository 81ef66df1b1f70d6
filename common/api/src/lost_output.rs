//! Tells a scheduler that a task's output is incomplete, because the sandbox's disk was full or the task has removed a file.

use crate::v1::{Label, TaskStatus};

const LABEL_KEY: &str = "mesos.lost_output_bytes";

/// Returns the label of a terminal update whose task has lost this many bytes.
pub fn label(n_bytes: u64) -> Label {
    Label { key: LABEL_KEY.to_owned(), value: Some(n_bytes.to_string()) }
}

/// Returns whether an update has that [`label`].
pub fn is_reported(status: &TaskStatus) -> bool {
    status.labels.iter().flat_map(|it| &it.labels).any(|label| label.key == LABEL_KEY)
}
