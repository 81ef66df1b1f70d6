//! Builds and sends the status updates of the built-in executors.

use mesos_api::try_eprintln;
use mesos_api::v1::framework_info::capability;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{FrameworkInfo, TaskId, TaskInfo, TaskState, TaskStatus};
use mesos_containerizer::host::environment::variables;
use mesos_driver::{Executor, ExecutorCalls, HEALTH_DETAILS_VARIABLE};

/// A status of a task. [`send`] adds the ids and the time.
pub(super) fn status(
    task_id: &TaskId,
    state: TaskState,
    reason: Option<Reason>,
    message: &str,
) -> TaskStatus {
    TaskStatus {
        task_id: task_id.clone(),
        state: state as i32,
        message: (!message.is_empty()).then(|| message.to_owned()),
        reason: reason.map(|reason| reason as i32),
        ..Default::default()
    }
}

/// Sends a status update. The driver resends it after a reconnection, until the agent has acknowledged it.
pub(super) fn send<E: Executor>(status: TaskStatus, calls: &mut ExecutorCalls<'_, E>) {
    if let Err(error) = calls.send_status_update(status) {
        try_eprintln!("{error}");
    }
}

/// Whether the framework has the `TASK_KILLING_STATE` capability.
pub fn supports_killing(framework: &FrameworkInfo) -> bool {
    framework.capabilities.iter().any(|it| it.r#type == Some(capability::Type::TaskKillingState as i32))
}

/// Whether the task sets [`HEALTH_DETAILS_VARIABLE`].
pub fn reports_health_details(task: &TaskInfo) -> bool {
    let mut environment = task.command.iter().flat_map(|it| &it.environment).flat_map(variables);
    environment.any(|it| it == (HEALTH_DETAILS_VARIABLE, "1"))
}
