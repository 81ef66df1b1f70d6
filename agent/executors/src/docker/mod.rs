//! The executor of a command task in a Docker container, which is also that container's shim. Other command tasks have no
//! executor process.

mod runtime;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use libprocess::{Time, Timer};
use mesos_api::try_eprintln;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{
    AgentInfo, ExecutorInfo, FrameworkInfo, KillPolicy, NetworkInfo, TaskId, TaskInfo, TaskState, TaskStatus,
};
use mesos_containerizer::checks::{CheckAction, ProbeLocation, ProbeResult, TaskChecks};
use mesos_containerizer::docker::{Shim, ShimConfig};
use mesos_driver::{Executor, ExecutorCalls};

use super::kill::{self, KillReason, SHUTDOWN_SLACK};
use super::status::{reports_health_details, send, status, supports_killing};

/// How long the executor waits for the agent to acknowledge the task's terminal update before it exits
/// anyway.
const ACK_TIMEOUT: Duration = Duration::from_secs(60);
/// The acknowledgement timeout during a shutdown, when the agent may never acknowledge.
const ACK_TIMEOUT_AT_SHUTDOWN: Duration = Duration::from_secs(1);
/// The grace period for a task that exceeded its `max_completion_time`. Without it, SIGKILL could overtake
/// SIGTERM.
const LAST_GRACE: Duration = Duration::from_millis(100);

/// `mesos executor command`: runs until the agent has acknowledged the task's terminal update.
pub fn main() -> ExitCode {
    let Some(config) = ShimConfig::from_environment() else {
        try_eprintln!("`mesos executor command` must be started by an agent, for a Docker container");
        return ExitCode::FAILURE;
    };
    let shim = Arc::new(Shim::new(config));
    if let Err(error) = shim.clone().die_with_supervisor() {
        try_eprintln!("cannot watch the supervisor: {error}");
        return ExitCode::FAILURE;
    }
    super::run(|_| DockerExecutor { supports_killing: false, shim, task: None, shutting_down: false })
}

/// The executor's task and its state.
struct RunningTask {
    task: TaskInfo,
    /// The task's own IP addresses, once it has started.
    networks: Vec<NetworkInfo>,
    kill_reason: Option<KillReason>,
    /// The deadline for SIGKILL, and its timer.
    deadline: Option<(Time, Timer)>,
    is_terminal: bool,
    checked: TaskChecks,
}

struct DockerExecutor {
    /// Whether its framework supports TASK_KILLING.
    supports_killing: bool,
    shim: Arc<Shim>,
    task: Option<RunningTask>,
    /// Whether the executor is shutting down.
    shutting_down: bool,
}

impl DockerExecutor {
    /// Reports TASK_RUNNING with `data` for the framework, and starts the checks.
    fn started(&mut self, data: Option<Vec<u8>>, calls: &mut ExecutorCalls<'_, Self>) {
        let Some(running) = &self.task else { return };
        let (max_completion_time, kill_reason) = (running.task.max_completion_time, running.kill_reason);
        let too_late = running.deadline.as_ref().is_some_and(|(at, _)| *at <= calls.now());
        let status = status(&running.task.task_id, TaskState::TaskRunning, None, "");
        self.send(TaskStatus { data, ..status }, calls);
        self.start_checks(calls);
        if kill_reason.is_some() {
            // The task was killed while starting. Its grace period may already have expired.
            self.terminate(too_late, calls);
        }
        if let Some(limit) = max_completion_time.and_then(|time| u64::try_from(time.nanoseconds).ok()) {
            calls.after(Duration::from_nanos(limit), |executor, calls| {
                executor.stop_task(KillReason::MaxCompletionTime, LAST_GRACE, calls);
            });
        }
    }

    /// Handles the task's termination: kills its remaining processes and sends the terminal update.
    fn finish_task(
        &mut self,
        state: TaskState,
        reason: Option<Reason>,
        message: &str,
        calls: &mut ExecutorCalls<'_, Self>,
    ) {
        let Some(running) = &mut self.task else { return };
        running.is_terminal = true;
        running.checked.stop(calls.context());
        if let Some((_, timer)) = running.deadline.take() {
            timer.cancel();
        }
        let task_id = running.task.task_id.clone();
        self.terminate(true, calls);
        self.report(&task_id, state, reason, message, calls);
        self.schedule_exit(calls);
    }

    /// Schedules the executor's exit in case the terminal update is never acknowledged. The timeout is
    /// extended while the agent is unreachable.
    fn schedule_exit(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        let timeout = if self.shutting_down { ACK_TIMEOUT_AT_SHUTDOWN } else { ACK_TIMEOUT };
        calls.timeout(timeout, |executor, calls| {
            if executor.shutting_down || !calls.is_waiting_for_agent() {
                calls.stop();
            } else {
                executor.schedule_exit(calls);
            }
        });
    }

    fn start_checks(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        let Some(running) = &mut self.task else { return };
        let health = calls.defer(|executor: &mut Self, found: ProbeResult, calls| {
            let now = calls.now();
            executor.report_check(|checked, _| checked.on_health_result(&found, now), calls);
        });
        let check = calls.defer(|executor: &mut Self, found: ProbeResult, calls| {
            executor.report_check(|checked, task| checked.on_check_result(task, &found), calls);
        });
        running.checked.start(
            &running.task,
            health,
            check,
            ProbeLocation::Docker(self.shim.clone()),
            calls.context(),
        );
    }

    /// Reports a check result. The task's state does not change.
    fn report_check(
        &mut self,
        judge: impl FnOnce(&mut TaskChecks, &TaskInfo) -> Option<CheckAction>,
        calls: &mut ExecutorCalls<'_, Self>,
    ) {
        let Some(running) = self.task.as_mut().filter(|running| !running.is_terminal) else { return };
        let Some(action) = judge(&mut running.checked, &running.task) else { return };
        let killing = running.kill_reason.is_some() && self.supports_killing;
        let state = if killing { TaskState::TaskKilling } else { TaskState::TaskRunning };
        let (task_id, grace) = (running.task.task_id.clone(), kill::grace(None, running.task.kill_policy));
        let (CheckAction::Report(reason) | CheckAction::Kill(reason)) = action;
        self.report(&task_id, state, Some(reason), "", calls);
        if matches!(action, CheckAction::Kill(_)) {
            self.stop_task(KillReason::Killed, grace, calls);
        }
    }

    /// Sends the stop signal to the task, and SIGKILL after `grace`. A later call can only shorten the grace period.
    fn stop_task(&mut self, why: KillReason, grace: Duration, calls: &mut ExecutorCalls<'_, Self>) {
        let Some(running) = self.task.as_mut().filter(|running| !running.is_terminal) else { return };
        let deadline = calls.now() + grace;
        if let Some((at, timer)) = &running.deadline {
            if *at <= deadline {
                return;
            }
            timer.cancel();
        }
        let timer = calls.timeout(grace, |executor, calls| executor.terminate(true, calls));
        running.deadline = Some((deadline, timer));
        if running.kill_reason.is_some() {
            return;
        }
        running.kill_reason = Some(why);
        let task_id = running.task.task_id.clone();
        if self.supports_killing && why == KillReason::Killed {
            self.report(&task_id, TaskState::TaskKilling, None, "", calls);
        }
        self.terminate(false, calls);
    }

    fn shut_down(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        self.shutting_down = true;
        match &self.task {
            Some(running) if !running.is_terminal => {
                let grace = calls.environment().shutdown_grace_period.saturating_sub(SHUTDOWN_SLACK);
                self.stop_task(KillReason::Killed, grace, calls);
            }
            // The terminal update was sent, and the agent may still acknowledge it.
            Some(_) if calls.has_unacknowledged_updates() => {
                calls.after(ACK_TIMEOUT_AT_SHUTDOWN, |_, calls| calls.stop());
            }
            _ => calls.stop(),
        }
    }

    fn report(
        &mut self,
        task_id: &TaskId,
        state: TaskState,
        reason: Option<Reason>,
        message: &str,
        calls: &mut ExecutorCalls<'_, Self>,
    ) {
        self.send(status(task_id, state, reason, message), calls);
    }

    fn send(&mut self, mut status: TaskStatus, calls: &mut ExecutorCalls<'_, Self>) {
        if let Some(running) = self.task.as_ref().filter(|running| running.task.task_id == status.task_id) {
            running.checked.describe(&mut status);
            if !running.networks.is_empty() {
                status.container_status.get_or_insert_default().network_infos.clone_from(&running.networks);
            }
        }
        send(status, calls);
    }
}

impl Executor for DockerExecutor {
    const NEEDS_REGISTRATION_INFO: bool = false;

    fn registered(
        &mut self,
        _: &mut ExecutorCalls<'_, Self>,
        _: &ExecutorInfo,
        framework: &FrameworkInfo,
        _: &AgentInfo,
    ) {
        self.supports_killing = supports_killing(framework);
    }

    fn reregistered(&mut self, calls: &mut ExecutorCalls<'_, Self>, _: &AgentInfo) {
        if self.task.is_none() {
            // The previous agent died before sending the task, and the new agent has dropped it.
            self.shut_down(calls);
        }
    }

    fn launch_task(&mut self, calls: &mut ExecutorCalls<'_, Self>, task: TaskInfo) {
        if self.task.is_some() {
            let text = "a command executor runs one task only";
            return self.report(&task.task_id, TaskState::TaskFailed, None, text, calls);
        }
        let task_id = task.task_id.clone();
        self.task = Some(RunningTask {
            checked: TaskChecks::new(&task, reports_health_details(&task)),
            task,
            networks: Vec::new(),
            kill_reason: None,
            deadline: None,
            is_terminal: false,
        });
        self.report(&task_id, TaskState::TaskStarting, None, "", calls);
        self.start(calls);
    }

    fn kill_task_with_policy(
        &mut self,
        calls: &mut ExecutorCalls<'_, Self>,
        task_id: &TaskId,
        policy: Option<KillPolicy>,
    ) {
        let Some(running) = self.task.as_ref().filter(|running| running.task.task_id == *task_id) else {
            return;
        };
        let grace = kill::grace(policy, running.task.kill_policy);
        self.stop_task(KillReason::Killed, grace, calls);
    }

    fn update_acknowledged(&mut self, calls: &mut ExecutorCalls<'_, Self>, status: &TaskStatus) {
        let ours = self.task.as_ref().is_some_and(|running| running.task.task_id == status.task_id);
        if ours && status.state().is_terminal() {
            calls.stop();
        }
    }

    fn agent_lost(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        try_eprintln!("the agent at {} is gone; killing the task", calls.environment().agent);
        let grace = calls.environment().shutdown_grace_period;
        calls.timeout(grace, |_, calls| calls.stop());
    }

    fn shutdown(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        calls.defer_stop_connected();
        self.shut_down(calls);
    }
}
