//! The summary of a task that list views show.

use mesos_api::v1::TaskState;
use mesos_api::v1::task_status::Reason;
use prost::Message;

/// Maximum length of a status message in a list, in characters.
const MESSAGE_MAX: usize = 200;

/// What lists show of a task.
#[derive(Debug, Default, PartialEq)]
pub struct TaskSummary {
    /// The name that its framework gave it.
    pub name: Box<str>,
    /// When the task entered its current state, in seconds since the Unix epoch.
    pub since: Option<f64>,
    /// When the task started running.
    pub started: Option<f64>,
    /// A human-readable reason for a terminal or unreachable state.
    pub reason: Box<str>,
    /// The result of its last health check, if any.
    pub healthy: Option<bool>,
    /// The message of its last status, if that says that it is unhealthy.
    pub symptom: Option<Box<str>>,
    /// The task's own user. `None` means that it runs as the framework's user.
    pub user: Option<Box<str>>,
}

/// The subset of [`Task`](api::v1::Task) that a summary needs.
#[derive(Clone, PartialEq, prost::Message)]
struct PartialTask {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "8")]
    statuses: Vec<PartialTaskStatus>,
    #[prost(string, optional, tag = "14")]
    user: Option<String>,
}

/// The subset of [`TaskStatus`](api::v1::TaskStatus) that a summary needs.
#[derive(Clone, PartialEq, prost::Message)]
struct PartialTaskStatus {
    #[prost(enumeration = "TaskState", tag = "2")]
    state: i32,
    #[prost(string, tag = "4")]
    message: String,
    #[prost(double, tag = "6")]
    timestamp: f64,
    #[prost(bool, optional, tag = "8")]
    healthy: Option<bool>,
    #[prost(enumeration = "Reason", optional, tag = "10")]
    reason: Option<i32>,
}

impl TaskSummary {
    /// Builds a summary from an encoded `Task`.
    pub(super) fn read(task: &[u8], state: TaskState) -> TaskSummary {
        // Cannot fail: the bytes were encoded by this master or validated earlier.
        let task = PartialTask::decode(task).unwrap_or_default();
        let last = task.statuses.last();
        let running = task.statuses.iter().find(|status| status.state() == TaskState::TaskRunning);
        let ended = last.filter(|_| state.is_terminal() || state == TaskState::TaskUnreachable);
        TaskSummary {
            name: task.name.into(),
            since: last.map(|status| status.timestamp),
            started: running.map(|status| status.timestamp),
            reason: ended.map(describe_termination).unwrap_or_default().into(),
            healthy: last.and_then(|status| status.healthy),
            symptom: last
                .filter(|status| status.healthy == Some(false))
                .map(|status| status.message.chars().take(MESSAGE_MAX).collect()),
            user: task.user.map(Into::into),
        }
    }
}

/// Describes why a task terminated. Prefers the status message, except for resource limit violations.
fn describe_termination(status: &PartialTaskStatus) -> String {
    let reason = status.reason.map(|_| status.reason());
    match reason {
        Some(Reason::ContainerLimitationMemory) => return "memory limit exceeded".to_owned(),
        Some(Reason::ContainerLimitationDisk) => return "disk limit exceeded".to_owned(),
        _ => {}
    }
    let line = status.message.lines().next().unwrap_or_default();
    let line = line.strip_prefix("Command exited").map_or(line.to_owned(), |rest| format!("exited{rest}"));
    match (line.is_empty(), reason) {
        (true, Some(reason)) => {
            let name = reason.as_str_name();
            name.strip_prefix("REASON_").unwrap_or(name).to_ascii_lowercase().replace('_', " ")
        }
        _ => line.chars().take(MESSAGE_MAX).collect(),
    }
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::{Task, TaskStatus};

    use super::*;

    #[test]
    fn summary_uses_time_and_reason_of_last_status() {
        let status = |state: TaskState, at: f64, message: &str, reason: Option<Reason>| TaskStatus {
            state: state.into(),
            timestamp: Some(at),
            message: Some(message.to_owned()),
            reason: reason.map(Into::into),
            ..TaskStatus::default()
        };
        let ended = |message: &str, reason: Option<Reason>| {
            let running = status(TaskState::TaskRunning, 10.0, "", None);
            let statuses = vec![running, status(TaskState::TaskFailed, 12.5, message, reason)];
            let task = Task { name: "web".into(), statuses, ..Task::default() };
            TaskSummary::read(&task.encode_to_vec(), TaskState::TaskFailed)
        };
        let failed = ended("Command exited with status 1\nmore", Some(Reason::CommandExecutorFailed));
        assert_eq!(
            failed,
            TaskSummary {
                name: "web".into(),
                since: Some(12.5),
                started: Some(10.0),
                reason: "exited with status 1".into(),
                healthy: None,
                symptom: None,
                user: None,
            }
        );
        assert_eq!(&*ended("…", Some(Reason::ContainerLimitationMemory)).reason, "memory limit exceeded");
        assert_eq!(&*ended("", Some(Reason::ExecutorTerminated)).reason, "executor terminated");
        assert_eq!(TaskSummary::read(&[], TaskState::TaskStaging), TaskSummary::default());
    }
}
