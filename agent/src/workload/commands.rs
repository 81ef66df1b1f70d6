//! Runs command tasks without an executor process. Frameworks still get the updates of Apache's command executor.
//!
//! | the container reports | the task's updates |
//! | --- | --- |
//! | `Ready` | none. This stands for the executor's registration, so the task is sent, which starts its program |
//! | `Running` | `TASK_STARTING` and `TASK_RUNNING` |
//! | `Checked` | its current state, with the result |
//! | `Terminated`, with its program | the terminal update |
//!
//! Which updates are missing follows from the task's recorded state, and why the task was stopped from the supervisor. A
//! restarted agent therefore needs no other state. If a container does not end with its program, its task fails as if its
//! executor had exited.

use std::sync::Arc;
use std::time::Duration;

use mesos_api::v1::task_status::{Reason, Source};
use mesos_api::v1::{ContainerId, ContainerInfo, KillPolicy, Labels, Task, TaskInfo, TaskState, TaskStatus};
use mesos_api::{empty_output, lost_output};
use mesos_containerizer::docker::is_for_docker;
use mesos_containerizer::{Captured, Cause, ProgramEnd, TaskConfig, Termination};
use mesos_executors::kill::{KillReason, SHUTDOWN_SLACK, grace, terminal_state};
use mesos_executors::{reports_health_details, supports_killing};

use super::{Admission, Effect, Executor, ExecutorAddress, ExecutorState, FrameworkState, Workload};
use crate::flags::Flags;
use crate::task_log::record::{Record, Registered};
use crate::task_state;

/// Returns whether a command task with this container runs without an executor process.
pub(super) fn needs_no_executor(container: Option<&ContainerInfo>, flags: &Flags) -> bool {
    !is_for_docker(container.or(flags.containers.default_container_info.as_ref()))
}

pub(super) fn task_config(task: &TaskInfo, executor: &Executor, flags: &Flags) -> Arc<TaskConfig> {
    Arc::new(TaskConfig {
        info: task.clone(),
        reports_details: reports_health_details(task),
        agent_timeout: if executor.checkpoint { *flags.recovery_timeout } else { Duration::ZERO },
        grace: shutdown_grace(executor, flags),
        last_status: None,
    })
}

fn shutdown_grace(executor: &Executor, flags: &Flags) -> Duration {
    executor.shutdown_grace(*flags.executor_shutdown_grace_period).saturating_sub(SHUTDOWN_SLACK)
}

impl Workload {
    /// Returns the task of a container that has no executor process, from its start until its terminal update.
    pub(crate) fn command_in(&self, container_id: &ContainerId) -> Option<&Task> {
        self.executor_of(container_id).filter(|it| it.has_no_process())?.launched.values().next()
    }

    /// Starts the task of a container that is ready for it, unless it has been killed.
    pub(crate) fn command_ready(&mut self, container_id: &ContainerId) {
        let Some(executor) =
            self.executor_mut(container_id).filter(|it| it.state == ExecutorState::Registering)
        else {
            return;
        };
        if executor.queued.is_empty() {
            return self.shut_down(container_id);
        }
        executor.address = Some(ExecutorAddress::Container(container_id.clone()));
        executor.state = ExecutorState::Running;
        let (framework_id, info) = (executor.framework_id.clone(), executor.info.clone());
        if executor.checkpoint {
            let tasks = executor.queued.keys().cloned().collect();
            // Without this record, a restarted agent knows that the task has never run, even if the supervisor has died.
            let container_id = container_id.clone();
            let records =
                vec![Record::Registered(Registered { container_id: container_id.clone(), address: None })];
            self.effects.push(Effect::Admit(Box::new(Admission {
                records,
                container_id,
                tasks,
                starts: false,
            })));
        }
        self.send_queued(&framework_id, &info);
    }

    /// Reports that the program runs. `status` has its labels and the results of its checks.
    pub(crate) fn command_running(&mut self, container_id: &ContainerId, status: TaskStatus) {
        if let Some(executor) =
            self.executor_mut(container_id).filter(|it| it.state == ExecutorState::Recovering)
        {
            executor.state = ExecutorState::Running;
        }
        self.report_starting(container_id, TaskStatus { labels: None, ..status.clone() });
        if self.command_state(container_id) == Some(TaskState::TaskStarting) {
            self.report_command(container_id, TaskState::TaskRunning, status);
        }
    }

    /// Reports the result of a check. The task's state does not change.
    pub(crate) fn command_checked(
        &mut self,
        container_id: &ContainerId,
        status: TaskStatus,
        must_be_killed: bool,
    ) {
        let Some(state) = self.command_state(container_id) else { return };
        self.report_command(container_id, state, status);
        if must_be_killed {
            self.kill_command(container_id, None);
        }
    }

    /// Kills the task. `policy` overrides its own.
    pub(super) fn kill_command(&mut self, container_id: &ContainerId, policy: Option<KillPolicy>) {
        if let Some(task) = self.command_in(container_id) {
            self.stop_command(container_id, grace(policy, task.kill_policy));
        }
    }

    /// Kills the task because its executor is being shut down.
    pub(super) fn shut_down_command(&mut self, container_id: &ContainerId) {
        if let Some(executor) = self.executor_of(container_id) {
            self.stop_command(container_id, shutdown_grace(executor, &self.settings.flags));
        }
    }

    fn stop_command(&mut self, container_id: &ContainerId, grace: Duration) {
        self.effects.push(Effect::Stop { container_id: container_id.clone(), grace });
        let Some(task) = self.command_in(container_id) else { return };
        if self.framework(&task.framework_id).is_some_and(|it| supports_killing(&it.info))
            && task_state::of_task(task) != TaskState::TaskKilling
        {
            self.report_command(container_id, TaskState::TaskKilling, last_results(task));
        }
    }

    /// Sends the terminal update if the container has ended with its program.
    pub(super) fn command_terminated(&mut self, container_id: &ContainerId, termination: &mut Termination) {
        let Some(results) = self.command_in(container_id).map(last_results) else { return };
        let (state, reason, message) = match termination.program.take() {
            None => return,
            Some(ProgramEnd::NotExecuted(why)) => {
                let (.., message) = terminal_state("Command", termination.status, None);
                (TaskState::TaskFailed, None, format!("{message} ({why})"))
            }
            Some(ProgramEnd::Exited { cause: Some(Cause::AgentDown), .. }) => {
                (termination.state, termination.reason) =
                    (Some(TaskState::TaskGone), Some(Reason::AgentRestarted));
                termination.message =
                    "the task was stopped, because its agent was down for longer than --recovery_timeout"
                        .to_owned();
                return;
            }
            Some(ProgramEnd::Exited { cause, hint }) => {
                let why = cause.map(|it| {
                    if it == Cause::TimeLimit { KillReason::MaxCompletionTime } else { KillReason::Killed }
                });
                let (state, reason, message) = terminal_state("Command", termination.status, why);
                match hint.filter(|_| state == TaskState::TaskFailed && reason.is_none()) {
                    Some(hint) => (state, reason, format!("{message} ({hint})")),
                    None => (state, reason, message),
                }
            }
        };
        let framework = self.command_in(container_id).and_then(|task| self.framework(&task.framework_id));
        let (message, label) = match termination.output {
            Captured::Lost(n) => (
                format!(
                    "{message}; {n} bytes of its output are lost: the disk was full, or the task has removed the file"
                ),
                Some(lost_output::label(n)),
            ),
            Captured::Empty if framework.is_some_and(|it| empty_output::is_requested(&it.info)) => {
                (message, Some(empty_output::label()))
            }
            Captured::Empty | Captured::Complete => (message, None),
        };
        self.report_starting(container_id, results.clone());
        let labels = label.map(|label| Labels { labels: vec![label] });
        let status = TaskStatus { reason: reason.map(Into::into), message: Some(message), labels, ..results };
        self.report_command(container_id, state, status);
    }

    pub(super) fn command_state(&self, container_id: &ContainerId) -> Option<TaskState> {
        self.command_in(container_id).map(task_state::of_task)
    }

    fn report_starting(&mut self, container_id: &ContainerId, status: TaskStatus) {
        if self.command_state(container_id) == Some(TaskState::TaskStaging) {
            self.report_command(container_id, TaskState::TaskStarting, status);
        }
    }

    /// Stores an update in the executor's name, with the details in `status`.
    fn report_command(&mut self, container_id: &ContainerId, state: TaskState, status: TaskStatus) {
        let Some(task) = self.command_in(container_id) else { return };
        let (framework_id, task_id) = (task.framework_id.clone(), task.task_id.clone());
        if !self.framework(&framework_id).is_some_and(|it| it.state == FrameworkState::Running) {
            return;
        }
        let executor_id = self.executor_of(container_id).map(|it| it.id().clone());
        let mut update = self.agent_update(&framework_id, &task_id, executor_id, state, None, "");
        let TaskStatus { reason, message, labels, healthy, check_status, .. } = status;
        let source = Some(Source::Executor.into());
        update.status =
            TaskStatus { source, reason, message, labels, healthy, check_status, ..update.status };
        self.apply_drain_reason(&framework_id, &mut update.status);
        self.store(update, None);
    }
}

/// Returns a status with only the latest results of the task's checks.
fn last_results(task: &Task) -> TaskStatus {
    let last = task.statuses.last();
    TaskStatus {
        healthy: last.and_then(|it| it.healthy),
        check_status: last.and_then(|it| it.check_status),
        ..TaskStatus::default()
    }
}
