//! The default executor, which runs task groups. Each task runs in its own container, nested in the
//! executor's.
//!
//! The tasks of a group start together. If one fails or is killed, the others are killed. Groups do not
//! affect each other.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use indexmap::IndexMap;
use libprocess::{Promise, Time, Timer};
use mesos_api::resources::Resources;
use mesos_api::try_eprintln;
use mesos_api::v1::agent::{Call, Response, call, response};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{
    AgentInfo, ContainerId, Environment, ExecutorInfo, FrameworkInfo, KillPolicy, TaskId, TaskInfo,
    TaskResourceLimitation, TaskState, TaskStatus, environment,
};
use mesos_containerizer::checks::{
    CheckAction, CheckCommand, KILLED_CHECK_DELAY, ProbeLocation, ProbeResult, TaskChecks,
};
use mesos_driver::{Executor, ExecutorCalls};
use nix::sys::signal::Signal;
use prost::Message as _;

use super::kill::{KillReason, SHUTDOWN_SLACK, grace, terminal_state};
use super::status::{reports_health_details, send, status, supports_killing};
use crate::{AgentCall, AgentCallResponse};

/// How long the executor waits for the agent to acknowledge the last updates before it exits anyway.
const ACK_TIMEOUT: Duration = Duration::from_secs(60);
/// Like [`ACK_TIMEOUT`], after a shutdown. An agent does not acknowledge the updates of a framework that it is shutting down.
const SHUTDOWN_ACK_TIMEOUT: Duration = Duration::from_secs(3);

/// `mesos executor default`: runs until all of its tasks have terminated.
pub fn main() -> ExitCode {
    super::run(|environment| DefaultExecutor::new(&environment.directory))
}

struct GroupTask {
    task: TaskInfo,
    /// The sequence number of the task's group.
    group: u64,
    container_id: ContainerId,
    /// Whether the task's container has been launched.
    runs: bool,
    kill_reason: Option<KillReason>,
    /// The deadline for SIGKILL, and its timer.
    deadline: Option<(Time, Timer)>,
    checked: TaskChecks,
    /// The resource limit that the task exceeded, if any.
    limitation: Option<TaskResourceLimitation>,
    is_terminal: bool,
}

/// The purpose of an outstanding call to the agent.
enum PendingCall {
    Launch,
    Wait,
    /// A call whose response is ignored.
    Other,
    /// Launches a check command in a container nested in the task's.
    Check(RunningCheck),
    /// Waits for that check container to exit. The timer kills it at its timeout.
    CheckEnd(RunningCheck, Timer),
}

/// A check command that the agent is running.
struct RunningCheck {
    container_id: ContainerId,
    timeout: Duration,
    /// See [`ExecutorCalls::connection_epoch`]. If the agent has stalled since then, a failure is not the task's fault.
    epoch: u64,
    done: Promise<ProbeResult>,
}

struct DefaultExecutor {
    /// The ID of the executor's container.
    container_id: ContainerId,
    supports_killing: bool,
    tasks: IndexMap<TaskId, GroupTask>,
    n_groups: u64,
    /// The outstanding calls to the agent, by request ID.
    asked: BTreeMap<u64, (TaskId, PendingCall)>,
    n_asked: u64,
    shutting_down: bool,
}

impl DefaultExecutor {
    fn new(sandbox: &Path) -> DefaultExecutor {
        // The sandbox directory is named after the container ID.
        let container_id = sandbox.file_name().map(|name| name.to_string_lossy().into_owned());
        DefaultExecutor {
            container_id: container_id.unwrap_or_default().into(),
            supports_killing: false,
            tasks: IndexMap::new(),
            n_groups: 0,
            asked: BTreeMap::new(),
            n_asked: 0,
            shutting_down: false,
        }
    }

    fn launch(&mut self, task_id: &TaskId, calls: &mut ExecutorCalls<'_, Self>) {
        let Some(member) = self.tasks.get(task_id) else { return };
        let mut command = member.task.command.clone().unwrap_or_default();
        let role = Resources::from_checked(&member.task.resources).allocation_role().map(str::to_owned);
        // The container's own IP address, or else the host's.
        let ip = std::env::var("LIBPROCESS_IP").ok();
        for (name, value) in [("MESOS_ALLOCATION_ROLE", role), ("MESOS_CONTAINER_IP", ip)] {
            if value.is_some() {
                let variable = environment::Variable { name: name.to_owned(), value, ..Default::default() };
                command.environment.get_or_insert_with(Environment::default).variables.push(variable);
            }
        }
        let call = Call {
            r#type: Some(call::Type::LaunchContainer as i32),
            launch_container: Some(call::LaunchContainer {
                container_id: member.container_id.clone(),
                command: Some(command),
                resources: member.task.resources.clone(),
                container: member.task.container.clone(),
                limits: member.task.limits.clone(),
            }),
            ..Default::default()
        };
        self.ask(task_id, PendingCall::Launch, &call, calls);
    }

    fn wait_for(&mut self, task_id: &TaskId, calls: &mut ExecutorCalls<'_, Self>) {
        let Some(member) = self.tasks.get(task_id) else { return };
        let call = wait(member.container_id.clone());
        self.ask(task_id, PendingCall::Wait, &call, calls);
    }

    fn signal(&mut self, task_id: &TaskId, signal: Signal, calls: &mut ExecutorCalls<'_, Self>) {
        let Some(member) = self.tasks.get(task_id) else { return };
        let call = kill(member.container_id.clone(), signal);
        self.ask(task_id, PendingCall::Other, &call, calls);
    }

    fn ask(&mut self, task_id: &TaskId, what: PendingCall, call: &Call, calls: &mut ExecutorCalls<'_, Self>) {
        self.n_asked += 1;
        self.asked.insert(self.n_asked, (task_id.clone(), what));
        calls.send_to_agent(AgentCall { id: self.n_asked, call: call.encode_to_vec() });
    }

    fn on_agent_response(&mut self, told: AgentCallResponse, calls: &mut ExecutorCalls<'_, Self>) {
        let Some((task_id, asked)) = self.asked.remove(&told.id) else { return };
        let is_ok = (200..300).contains(&told.status);
        let why = || String::from_utf8_lossy(&told.body).into_owned();
        match asked {
            PendingCall::Launch if is_ok => self.link_sandbox(task_id, calls),
            PendingCall::Launch => {
                let was_killed =
                    self.tasks.get(&task_id).is_some_and(|task| task.kill_reason == Some(KillReason::Killed));
                let (state, reason) = match was_killed {
                    true => (TaskState::TaskKilled, None),
                    false => (TaskState::TaskFailed, Some(Reason::ContainerLaunchFailed)),
                };
                self.finish_task(&task_id, state, reason, &why(), calls);
            }
            PendingCall::Wait if is_ok => {
                let ended = Response::decode(&*told.body).ok().and_then(|response| response.wait_container);
                self.on_container_exit(&task_id, ended.unwrap_or_default(), calls);
            }
            PendingCall::Wait => self.finish_task(&task_id, TaskState::TaskFailed, None, &why(), calls),
            PendingCall::Other => {}
            PendingCall::Check(check) if is_ok => {
                // Start the timeout only now, so that a slow agent does not fail the check.
                let (of, stop) = (task_id.clone(), kill(check.container_id.clone(), Signal::SIGKILL));
                let timer = calls.timeout(check.timeout, move |executor, calls| {
                    executor.ask(&of, PendingCall::Other, &stop, calls)
                });
                let call = wait(check.container_id.clone());
                self.ask(&task_id, PendingCall::CheckEnd(check, timer), &call, calls);
            }
            PendingCall::CheckEnd(check, timer) if is_ok => {
                let ended = Response::decode(&*told.body).ok().and_then(|response| response.wait_container);
                self.ask(&task_id, PendingCall::Other, &remove(check.container_id), calls);
                let ended = ended.unwrap_or_default();
                let result = ProbeResult::of_exit(ended.exit_status, ended.message.unwrap_or_default());
                let is_before_timeout = timer.cancel();
                if result.is_healthy(&[]) || calls.connection_epoch() == Some(check.epoch) {
                    if is_before_timeout && matches!(result, ProbeResult::Inconclusive(_)) {
                        calls.timeout(KILLED_CHECK_DELAY, |_, _| check.done.set(result));
                    } else {
                        check.done.set(result);
                    }
                }
            }
            // No result: the task may have terminated.
            PendingCall::Check(..) | PendingCall::CheckEnd(..) => {}
        }
    }

    /// Makes the task's sandbox reachable as `tasks/TASK_ID`. Clients look there as soon as they see `TASK_RUNNING`.
    fn link_sandbox(&mut self, task_id: TaskId, calls: &mut ExecutorCalls<'_, Self>) {
        let Some(member) = self.tasks.get(&task_id) else { return };
        let link = Path::new("tasks").join(task_id.as_str());
        let target = Path::new("../containers").join(&member.container_id.value);
        let linked = calls.context().try_blocking(move || {
            std::fs::create_dir_all("tasks")?;
            // An earlier task may have had the same ID.
            let _ = std::fs::remove_file(&link);
            std::os::unix::fs::symlink(target, link)
        });
        calls.then(linked, move |executor, linked, calls| {
            if let Ok(Err(error)) = linked {
                try_eprintln!("cannot link the sandbox of task {task_id}: {error}");
            }
            executor.launched(&task_id, calls);
        });
    }

    fn launched(&mut self, task_id: &TaskId, calls: &mut ExecutorCalls<'_, Self>) {
        // A launch is repeated if the agent restarts.
        let Some(member) = self.tasks.get_mut(task_id).filter(|it| !it.runs && !it.is_terminal) else {
            return;
        };
        member.runs = true;
        if member.kill_reason.is_some() && self.supports_killing {
            // `TASK_RUNNING` must not follow `TASK_KILLING`.
            return self.wait_for(task_id, calls);
        }
        let max = member.task.max_completion_time;
        self.report(task_id, TaskState::TaskRunning, None, "", calls);
        self.wait_for(task_id, calls);
        self.start_checks(task_id, calls);
        if let Some(limit) = max.and_then(|time| u64::try_from(time.nanoseconds).ok()) {
            let task_id = task_id.clone();
            calls.after(Duration::from_nanos(limit), move |executor, calls| {
                executor.stop_task(&task_id, KillReason::MaxCompletionTime, Duration::ZERO, calls);
            });
        }
    }

    fn start_checks(&mut self, task_id: &TaskId, calls: &mut ExecutorCalls<'_, Self>) {
        let Some(member) = self.tasks.get_mut(task_id) else { return };
        let [for_health, for_check, for_run] = [task_id; 3].map(TaskId::clone);
        let health = calls.defer(move |executor: &mut Self, found: ProbeResult, calls| {
            let now = calls.now();
            executor.report_check(&for_health, |checked, _| checked.on_health_result(&found, now), calls);
        });
        let check = calls.defer(move |executor: &mut Self, found: ProbeResult, calls| {
            executor.report_check(&for_check, |checked, task| checked.on_check_result(task, &found), calls);
        });
        let run = calls.defer(move |executor: &mut Self, run: CheckCommand, calls| {
            executor.run_check(&for_run, run, calls)
        });
        member.checked.start(&member.task, health, check, ProbeLocation::Nested(run), calls.context());
    }

    /// Reports a check result. The task's state does not change.
    fn report_check(
        &mut self,
        task_id: &TaskId,
        judge: impl FnOnce(&mut TaskChecks, &TaskInfo) -> Option<CheckAction>,
        calls: &mut ExecutorCalls<'_, Self>,
    ) {
        let Some(member) = self.tasks.get_mut(task_id).filter(|member| !member.is_terminal) else { return };
        let Some(action) = judge(&mut member.checked, &member.task) else { return };
        let killing = member.kill_reason.is_some() && self.supports_killing;
        let state = if killing { TaskState::TaskKilling } else { TaskState::TaskRunning };
        let grace = grace(None, member.task.kill_policy);
        let (CheckAction::Report(reason) | CheckAction::Kill(reason)) = action;
        self.report(task_id, state, Some(reason), "", calls);
        if matches!(action, CheckAction::Kill(_)) {
            self.stop_task(task_id, KillReason::Killed, grace, calls);
        }
    }

    /// Runs a check command in a container nested in the task's.
    fn run_check(&mut self, task_id: &TaskId, run: CheckCommand, calls: &mut ExecutorCalls<'_, Self>) {
        let Some(member) = self.tasks.get(task_id).filter(|member| !member.is_terminal) else { return };
        let Some(epoch) = calls.connection_epoch() else { return };
        let container_id = member.container_id.child(format!("check-{}", calls.context().uuid()));
        let call = Call {
            r#type: Some(call::Type::LaunchNestedContainerSession as i32),
            launch_nested_container_session: Some(call::LaunchNestedContainerSession {
                container_id: container_id.clone(),
                command: Some(run.command),
                container: None,
            }),
            ..Default::default()
        };
        let check = RunningCheck { container_id, timeout: run.timeout, epoch, done: run.done };
        self.ask(task_id, PendingCall::Check(check), &call, calls);
    }

    fn on_container_exit(
        &mut self,
        task_id: &TaskId,
        ended: response::WaitContainer,
        calls: &mut ExecutorCalls<'_, Self>,
    ) {
        let Some(member) = self.tasks.get_mut(task_id) else { return };
        member.limitation = ended.limitation;
        let (state, reason, message) = terminal_state("Command", ended.exit_status, member.kill_reason);
        // The containerizer's state and reason take precedence, for example after a limit was exceeded.
        let state = ended.state.and_then(|state| TaskState::try_from(state).ok()).unwrap_or(state);
        let reason = ended.reason.and_then(|reason| Reason::try_from(reason).ok()).or(reason);
        let message = ended.message.filter(|_| ended.state.is_some()).unwrap_or(message);
        self.finish_task(task_id, state, reason, &message, calls);
    }

    /// Handles a task's termination. Unless it finished successfully, kills the rest of its group.
    fn finish_task(
        &mut self,
        task_id: &TaskId,
        state: TaskState,
        reason: Option<Reason>,
        message: &str,
        calls: &mut ExecutorCalls<'_, Self>,
    ) {
        let Some(member) = self.tasks.get_mut(task_id).filter(|member| !member.is_terminal) else { return };
        member.is_terminal = true;
        member.checked.stop(calls.context());
        if let Some((_, timer)) = member.deadline.take() {
            timer.cancel();
        }
        let group = member.group;
        self.report(task_id, state, reason, message, calls);
        if state != TaskState::TaskFinished {
            let others = self.tasks.values().filter(|it| it.group == group && !it.is_terminal);
            let others: Vec<_> = others.map(|it| (it.task.task_id.clone(), it.task.kill_policy)).collect();
            for (task_id, policy) in others {
                self.stop_task(&task_id, KillReason::Killed, grace(None, policy), calls);
            }
        }
        self.exit_if_done(calls);
    }

    /// Sends SIGTERM to the task, and SIGKILL after `grace`. A later call can only shorten the grace period.
    fn stop_task(
        &mut self,
        task_id: &TaskId,
        why: KillReason,
        grace: Duration,
        calls: &mut ExecutorCalls<'_, Self>,
    ) {
        let Some(member) = self.tasks.get_mut(task_id).filter(|member| !member.is_terminal) else { return };
        let deadline = calls.now() + grace;
        if let Some((at, timer)) = &member.deadline {
            if *at <= deadline {
                return;
            }
            timer.cancel();
        }
        let killed = task_id.clone();
        let timer =
            calls.timeout(grace, move |executor, calls| executor.signal(&killed, Signal::SIGKILL, calls));
        member.deadline = Some((deadline, timer));
        if member.kill_reason.replace(why).is_some() {
            return;
        }
        if self.supports_killing && why == KillReason::Killed {
            self.report(task_id, TaskState::TaskKilling, None, "", calls);
        }
        self.signal(task_id, Signal::SIGTERM, calls);
    }

    fn shut_down(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        self.shutting_down = true;
        let running = self.tasks.values().filter(|it| !it.is_terminal);
        let running: Vec<_> = running.map(|it| (it.task.task_id.clone(), it.task.kill_policy)).collect();
        // The agent may not wait as long as a task's kill policy asks.
        let limit =
            calls.environment().shutdown_grace_period.saturating_sub(SHUTDOWN_SLACK).max(grace(None, None));
        for (task_id, policy) in running {
            self.stop_task(&task_id, KillReason::Killed, grace(None, policy).min(limit), calls);
        }
        self.exit_if_done(calls);
    }

    /// Exits once all tasks have terminated and the agent has acknowledged their updates.
    fn exit_if_done(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        if !self.tasks.values().all(|member| member.is_terminal)
            || self.tasks.is_empty() && !self.shutting_down
        {
            return;
        }
        if !calls.has_unacknowledged_updates() {
            return calls.stop();
        }
        let timeout = if self.shutting_down { SHUTDOWN_ACK_TIMEOUT } else { ACK_TIMEOUT };
        calls.timeout(timeout, |executor, calls| {
            if calls.is_waiting_for_agent() {
                executor.exit_if_done(calls);
            } else if executor.tasks.values().all(|member| member.is_terminal) {
                calls.stop();
            }
        });
    }

    fn report(
        &mut self,
        task_id: &TaskId,
        state: TaskState,
        reason: Option<Reason>,
        message: &str,
        calls: &mut ExecutorCalls<'_, Self>,
    ) {
        let mut status = status(task_id, state, reason, message);
        if let Some(member) = self.tasks.get(task_id) {
            member.checked.describe(&mut status);
            status.limitation.clone_from(&member.limitation);
            status.container_status.get_or_insert_default().container_id = Some(member.container_id.clone());
        }
        send(status, calls);
    }
}

fn wait(container_id: ContainerId) -> Call {
    Call {
        r#type: Some(call::Type::WaitContainer as i32),
        wait_container: Some(call::WaitContainer { container_id }),
        ..Default::default()
    }
}

fn kill(container_id: ContainerId, signal: Signal) -> Call {
    Call {
        r#type: Some(call::Type::KillContainer as i32),
        kill_container: Some(call::KillContainer { container_id, signal: Some(signal as i32) }),
        ..Default::default()
    }
}

fn remove(container_id: ContainerId) -> Call {
    Call {
        r#type: Some(call::Type::RemoveContainer as i32),
        remove_container: Some(call::RemoveContainer { container_id }),
        ..Default::default()
    }
}

impl Executor for DefaultExecutor {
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

    fn initialize(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        calls.install(Self::on_agent_response);
    }

    fn reregistered(&mut self, calls: &mut ExecutorCalls<'_, Self>, _: &AgentInfo) {
        // The previous agent never responded to these calls. The new agent has recovered the containers.
        self.asked.clear();
        let running: Vec<_> = self.tasks.values().filter(|it| !it.is_terminal).collect();
        let again: Vec<_> = running.into_iter().map(|it| (it.task.task_id.clone(), it.runs)).collect();
        for (task_id, runs) in again {
            if runs {
                self.wait_for(&task_id, calls)
            } else {
                self.launch(&task_id, calls)
            }
            // Resend the signal, which may have been lost in the agent restart.
            if let Some((at, _)) = self.tasks.get(&task_id).and_then(|it| it.deadline.as_ref()) {
                let signal = if *at <= calls.now() { Signal::SIGKILL } else { Signal::SIGTERM };
                self.signal(&task_id, signal, calls);
            }
        }
        // The previous agent died before sending the first group, and the new agent has dropped it.
        self.shutting_down |= self.tasks.is_empty();
        self.exit_if_done(calls);
    }

    fn launch_task(&mut self, _: &mut ExecutorCalls<'_, Self>, task: TaskInfo) {
        try_eprintln!("ignoring task {}: the default executor runs only task groups", task.task_id);
    }

    fn launch_task_group(&mut self, calls: &mut ExecutorCalls<'_, Self>, tasks: Vec<TaskInfo>) {
        self.n_groups += 1;
        let ids: Vec<_> = tasks.iter().map(|task| task.task_id.clone()).collect();
        for task in tasks {
            let container_id = self.container_id.child(calls.context().uuid().to_string());
            let task_id = task.task_id.clone();
            let member = GroupTask {
                group: self.n_groups,
                container_id,
                runs: false,
                kill_reason: None,
                deadline: None,
                checked: TaskChecks::new(&task, reports_health_details(&task)),
                task,
                limitation: None,
                is_terminal: false,
            };
            self.tasks.insert(task_id, member);
        }
        for task_id in &ids {
            self.report(task_id, TaskState::TaskStarting, None, "", calls);
            self.launch(task_id, calls);
        }
    }

    fn kill_task_with_policy(
        &mut self,
        calls: &mut ExecutorCalls<'_, Self>,
        task_id: &TaskId,
        policy: Option<KillPolicy>,
    ) {
        let Some(member) = self.tasks.get(task_id) else { return };
        let grace = grace(policy, member.task.kill_policy);
        self.stop_task(task_id, KillReason::Killed, grace, calls);
    }

    fn update_acknowledged(&mut self, calls: &mut ExecutorCalls<'_, Self>, _: &TaskStatus) {
        self.exit_if_done(calls);
    }

    fn agent_lost(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        try_eprintln!("the agent at {} is gone; killing the tasks", calls.environment().agent);
        // The supervisor kills nested containers when their parent exits.
        calls.stop();
    }

    fn shutdown(&mut self, calls: &mut ExecutorCalls<'_, Self>) {
        calls.defer_stop_connected();
        self.shut_down(calls);
    }
}
