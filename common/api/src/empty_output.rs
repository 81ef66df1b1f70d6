//! Tells a scheduler that a command task has ended with an empty `stdout` and `stderr`, so that it need not read the sandbox.
//!
//! Apache Mesos sends no such label, so a framework has to opt in.

use crate::v1::{FrameworkInfo, Label, TaskStatus};

/// Returns the label with which a `FrameworkInfo` opts in, and with which a terminal update answers.
pub fn label() -> Label {
    Label { key: "mesos.empty_output".to_owned(), value: Some("true".to_owned()) }
}

/// Returns whether the framework has the [`label`].
pub fn is_requested(framework: &FrameworkInfo) -> bool {
    framework.labels.as_ref().is_some_and(|it| it.labels.contains(&label()))
}

/// Returns whether the update has the [`label`].
pub fn is_reported(status: &TaskStatus) -> bool {
    status.labels.as_ref().is_some_and(|it| it.labels.contains(&label()))
}
