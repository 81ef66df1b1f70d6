//! Tells a scheduler that a task's output is incomplete, because the sandbox's disk was full or the task has removed a file.

use crate::v1::{Label, Labels, TaskStatus};

const LABEL_KEY: &str = "mesos.lost_output_bytes";

/// Returns the labels of a terminal update whose task has lost this many bytes, or `None` if it has lost none.
pub fn labels(n_bytes: u64) -> Option<Labels> {
    let label = || Label { key: LABEL_KEY.to_owned(), value: Some(n_bytes.to_string()) };
    (n_bytes > 0).then(|| Labels { labels: vec![label()] })
}

/// Returns whether an update has those [`labels`].
pub fn is_reported(status: &TaskStatus) -> bool {
    status.labels.iter().flat_map(|it| &it.labels).any(|label| label.key == LABEL_KEY)
}
