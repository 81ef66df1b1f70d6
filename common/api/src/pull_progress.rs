//! Reports the progress of an image pull to a scheduler.
//!
//! A report is a status update from the agent that repeats the task's state. It has no UUID, so it is neither stored
//! nor acknowledged. Its message describes the pull, and is absent once the pull has finished. Apache Mesos sends no
//! such updates, so a framework has to opt in.

use crate::v1::task_status::Source;
use crate::v1::{FrameworkInfo, Label, TaskState, TaskStatus};

const LABEL_KEY: &str = "mesos.pull_progress";

/// Returns the `FrameworkInfo` label that requests reports.
pub fn label() -> Label {
    Label { key: LABEL_KEY.to_owned(), value: Some("true".to_owned()) }
}

/// Returns whether the framework has the [`label`].
pub fn is_requested(framework: &FrameworkInfo) -> bool {
    framework.labels.as_ref().is_some_and(|it| it.labels.contains(&label()))
}

/// Returns whether a status update is a progress report.
pub fn is_report(status: &TaskStatus) -> bool {
    status.source() == Source::Agent
        && status.uuid.is_none()
        && matches!(status.state(), TaskState::TaskStaging | TaskState::TaskStarting)
}
