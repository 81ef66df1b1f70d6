//! The command executor: runs the command of a task that has no executor of its own.
//!
//! The launcher starts it as a separate process. It exchanges libprocess messages with the agent.

mod place;
pub(super) mod running;

use std::process::ExitCode;
use std::time::Duration;

use api::internal::{
    ExecutorRegisteredMessage, ExecutorReregisteredMessage, KillTaskMessage, ReconnectExecutorMessage,
    RunTaskMessage, ShutdownExecutorMessage, StatusUpdateAcknowledgementMessage,
};
use api::v1::framework_info::capability;
use api::v1::task_status::Reason;
use api::v1::{NetworkInfo, TaskId, TaskInfo, TaskState, TaskStatus};
use libprocess::{Context, Process, Time, Timer, Upid};

use self::place::Place;
use self::running::Ending;
use super::checks::{Checked, Finding, News};
use super::link::{AgentLink, Linked, Settings, status};

/// How long the executor waits for the agent to confirm the task's terminal update. Then it exits anyway.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(60);
/// The same during a shutdown, when the agent may not confirm it.
const CONFIRMATION_TIMEOUT_AT_SHUTDOWN: Duration = Duration::from_secs(1);
/// For a task that has had all its time. Without it, SIGKILL could overtake the request to end.
const LAST_GRACE: Duration = Duration::from_millis(100);
/// The part of the executor's grace period that it reserves for reporting the end of its task.
const SHUTDOWN_SLACK: Duration = Duration::from_secs(2);

/// `mesos executor command`: runs until the agent has confirmed its task's terminal update.
pub(crate) fn main() -> ExitCode {
    super::run(|settings| CommandExecutor::new(settings, Place::chosen()))
}

/// The task of the executor.
struct Running {
    task: TaskInfo,
    /// Whether its framework supports TASK_KILLING.
    supports_killing: bool,
    /// The addresses that it has for itself, once it has started.
    networks: Vec<NetworkInfo>,
    ending: Option<Ending>,
    /// When to kill it if it is still running, and the timer for that.
    deadline: Option<(Time, Timer)>,
    over: bool,
    checked: Checked,
}

struct CommandExecutor {
    link: AgentLink,
    place: Place,
    task: Option<Running>,
    /// The executor is shutting down.
    shutting_down: bool,
}

impl CommandExecutor {
    fn new(settings: Settings, place: Place) -> CommandExecutor {
        CommandExecutor { link: AgentLink::new(settings), place, task: None, shutting_down: false }
    }

    fn registered(&mut self, _message: ExecutorRegisteredMessage, _ctx: &mut Context<Self>) {
        self.link.connected();
    }

    fn reregistered(&mut self, _message: ExecutorReregisteredMessage, ctx: &mut Context<Self>) {
        self.link.connected();
        if self.task.is_none() {
            // The earlier agent died before it sent the task, and this one has dropped it.
            self.shut_down(ctx);
        }
    }

    fn reconnect(&mut self, from: &Upid, _message: ReconnectExecutorMessage, ctx: &mut Context<Self>) {
        self.link.reconnect(from, self.task.iter().map(|running| &running.task), ctx);
    }

    fn run_task(&mut self, message: RunTaskMessage, ctx: &mut Context<Self>) {
        let task = message.task;
        if self.task.is_some() {
            let text = "a command executor runs one task only";
            return self.report(&task.task_id, TaskState::TaskFailed, None, text, ctx);
        }
        let task_id = task.task_id.clone();
        let kills = |has: &api::v1::framework_info::Capability| {
            has.r#type == Some(capability::Type::TaskKillingState as i32)
        };
        self.task = Some(Running {
            checked: Checked::new(&task),
            task,
            supports_killing: message.framework.capabilities.iter().any(kills),
            networks: Vec::new(),
            ending: None,
            deadline: None,
            over: false,
        });
        self.report(&task_id, TaskState::TaskStarting, None, "", ctx);
        self.start(ctx);
    }

    /// The task runs. `data` is for its framework.
    fn started(&mut self, data: Option<Vec<u8>>, ctx: &mut Context<Self>) {
        let Some(running) = &self.task else { return };
        let (max_completion_time, ending) = (running.task.max_completion_time, running.ending);
        let too_late = running.deadline.as_ref().is_some_and(|(at, _)| *at <= ctx.now());
        let status = status(&running.task.task_id, TaskState::TaskRunning, None, "");
        self.send(TaskStatus { data, ..status }, ctx);
        self.start_checks(ctx);
        if ending.is_some() {
            // The task was killed while it was being started. Its grace period may be over, too.
            self.place.end(too_late, ctx);
        }
        if let Some(limit) = max_completion_time.and_then(|time| u64::try_from(time.nanoseconds).ok()) {
            ctx.delay(Duration::from_nanos(limit), |executor, ctx| {
                executor.end_task(Ending::TooLong, LAST_GRACE, ctx);
            });
        }
    }

    /// The task has ended. Kills its remaining processes, and reports the end.
    fn over(&mut self, state: TaskState, reason: Option<Reason>, message: &str, ctx: &mut Context<Self>) {
        let Some(running) = &mut self.task else { return };
        running.over = true;
        running.checked.end(ctx);
        if let Some((_, timer)) = running.deadline.take() {
            timer.cancel();
        }
        let task_id = running.task.task_id.clone();
        self.place.end(true, ctx);
        self.report(&task_id, state, reason, message, ctx);
        self.end_later(ctx);
    }

    /// Ends the executor even if the agent does not confirm the end of the task. While the agent does not answer, it
    /// keeps waiting.
    fn end_later(&mut self, ctx: &mut Context<Self>) {
        let timeout =
            if self.shutting_down { CONFIRMATION_TIMEOUT_AT_SHUTDOWN } else { CONFIRMATION_TIMEOUT };
        ctx.timeout(timeout, |executor, ctx| {
            if executor.shutting_down || !executor.link.waits_for_agent() {
                ctx.terminate_self();
            } else {
                executor.end_later(ctx);
            }
        });
    }

    fn start_checks(&mut self, ctx: &mut Context<Self>) {
        let Some(running) = &mut self.task else { return };
        let health = ctx.defer(|executor: &mut Self, found: Finding, ctx| {
            let now = ctx.now();
            executor.found(|checked, _| checked.found_health(&found, now), ctx);
        });
        let check = ctx.defer(|executor: &mut Self, found: Finding, ctx| {
            executor.found(|checked, task| checked.found_check(task, &found), ctx);
        });
        running.checked.begin(&running.task, health, check, self.place.of_probes(), ctx);
    }

    /// Reports what a check has found. The task's state does not change by that.
    fn found(
        &mut self,
        judge: impl FnOnce(&mut Checked, &TaskInfo) -> Option<News>,
        ctx: &mut Context<Self>,
    ) {
        let Some(running) = self.task.as_mut().filter(|running| !running.over) else { return };
        let Some(news) = judge(&mut running.checked, &running.task) else { return };
        let killing = running.ending.is_some() && running.supports_killing;
        let state = if killing { TaskState::TaskKilling } else { TaskState::TaskRunning };
        let (task_id, grace) = (running.task.task_id.clone(), running::grace(None, running.task.kill_policy));
        let (News::Report(reason) | News::Kill(reason)) = news;
        self.report(&task_id, state, Some(reason), "", ctx);
        if matches!(news, News::Kill(_)) {
            self.end_task(Ending::Killed, grace, ctx);
        }
    }

    fn kill_task(&mut self, message: KillTaskMessage, ctx: &mut Context<Self>) {
        let Some(running) = self.task.as_ref().filter(|running| running.task.task_id == message.task_id)
        else {
            return;
        };
        let grace = running::grace(message.kill_policy, running.task.kill_policy);
        self.end_task(Ending::Killed, grace, ctx);
    }

    /// Sends SIGTERM to the task, and SIGKILL after `grace`. A second call can only shorten the time.
    fn end_task(&mut self, why: Ending, grace: Duration, ctx: &mut Context<Self>) {
        let Some(running) = self.task.as_mut().filter(|running| !running.over) else { return };
        let deadline = ctx.now() + grace;
        if let Some((at, timer)) = &running.deadline {
            if *at <= deadline {
                return;
            }
            timer.cancel();
        }
        let timer = ctx.timeout(grace, |executor, ctx| executor.place.end(true, ctx));
        running.deadline = Some((deadline, timer));
        if running.ending.is_some() {
            return;
        }
        running.ending = Some(why);
        let (task_id, supports_killing) = (running.task.task_id.clone(), running.supports_killing);
        if supports_killing && why == Ending::Killed {
            self.report(&task_id, TaskState::TaskKilling, None, "", ctx);
        }
        self.place.end(false, ctx);
    }

    fn shutdown(&mut self, _message: ShutdownExecutorMessage, ctx: &mut Context<Self>) {
        self.shut_down(ctx);
    }

    fn shut_down(&mut self, ctx: &mut Context<Self>) {
        self.shutting_down = true;
        match &self.task {
            Some(running) if !running.over => {
                let grace = self.link.settings.shutdown_grace.saturating_sub(SHUTDOWN_SLACK);
                self.end_task(Ending::Killed, grace, ctx);
            }
            // The terminal update was sent, and the agent may still confirm it.
            Some(_) if self.link.has_unconfirmed() => {
                ctx.delay(CONFIRMATION_TIMEOUT_AT_SHUTDOWN, |_, ctx| ctx.terminate_self());
            }
            _ => ctx.terminate_self(),
        }
    }

    fn confirmed(&mut self, message: StatusUpdateAcknowledgementMessage, ctx: &mut Context<Self>) {
        if let Some(update) = self.link.confirmed(&message.uuid) {
            let ours =
                self.task.as_ref().is_some_and(|running| running.task.task_id == update.status.task_id);
            if ours && update.status.state().is_terminal() {
                ctx.terminate_self();
            }
        }
    }

    fn report(
        &mut self,
        task_id: &TaskId,
        state: TaskState,
        reason: Option<Reason>,
        message: &str,
        ctx: &mut Context<Self>,
    ) {
        self.send(status(task_id, state, reason, message), ctx);
    }

    fn send(&mut self, mut status: TaskStatus, ctx: &mut Context<Self>) {
        if let Some(running) = self.task.as_ref().filter(|running| running.task.task_id == status.task_id) {
            running.checked.describe(&mut status);
            if !running.networks.is_empty() {
                status.container_status.get_or_insert_default().network_infos.clone_from(&running.networks);
            }
        }
        self.link.report(status, ctx);
    }
}

impl Process for CommandExecutor {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::registered);
        ctx.install(Self::reregistered);
        ctx.install(Self::reconnect);
        ctx.install(Self::run_task);
        ctx.install(Self::kill_task);
        ctx.install(Self::confirmed);
        ctx.install(Self::shutdown);
        self.link.register(ctx);
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        self.agent_exited(pid, ctx);
    }

    fn connection_lost(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        self.agent_connection_lost(pid, ctx);
    }

    fn unresponsive(&mut self, pid: &Upid, _: &mut Context<Self>) {
        self.link.set_responsive(pid, false);
    }

    fn responsive(&mut self, pid: &Upid, _: &mut Context<Self>) {
        self.link.set_responsive(pid, true);
    }
}

impl Linked for CommandExecutor {
    fn link(&mut self) -> &mut AgentLink {
        &mut self.link
    }

    fn agent_is_gone(&mut self, ctx: &mut Context<Self>) {
        eprintln!("the agent at {} is gone; the task ends", self.link.settings.agent);
        self.shut_down(ctx);
        let grace = self.link.settings.shutdown_grace;
        ctx.timeout(grace, |_, ctx| ctx.terminate_self());
    }
}
