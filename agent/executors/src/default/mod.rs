//! The default executor: runs task groups. Each task has a container of its own inside that of the executor.
//!
//! The tasks of a group start together. If one fails or is killed, the others are killed. Groups do not affect each other.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use api::internal::{
    ExecutorRegisteredMessage, ExecutorReregisteredMessage, KillTaskMessage, ReconnectExecutorMessage,
    RunTaskGroupMessage, ShutdownExecutorMessage, StatusUpdateAcknowledgementMessage,
};
use api::resources::Resources;
use api::v1::agent::{Call, Response, call, response};
use api::v1::framework_info::capability;
use api::v1::task_status::Reason;
use api::v1::{ContainerId, Environment, TaskId, TaskInfo, TaskResourceLimitation, TaskState, environment};
use indexmap::IndexMap;
use libprocess::{Context, Process, Promise, Time, Timer, Upid};
use nix::sys::signal::Signal;
use prost::Message as _;

use super::checks::{Checked, Elsewhere, Finding, News, Run};
use super::command::running::{Ending, grace, verdict};
use super::link::{AgentLink, Linked, Settings, status};
use crate::containers::tracker::leftovers;
use crate::http::operator::{Ask, Told};

/// How long the executor waits for the agent to confirm the last updates. Then it exits anyway.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(60);

/// `mesos executor default`: runs until all its tasks have ended.
pub(crate) fn main() -> ExitCode {
    let sandbox = std::env::var_os("MESOS_DIRECTORY").map(PathBuf::from).unwrap_or_default();
    super::run(|settings| DefaultExecutor::new(settings, &sandbox))
}

struct Member {
    task: TaskInfo,
    /// The tasks of a group have the same number.
    group: u64,
    container_id: ContainerId,
    /// Its container was launched.
    runs: bool,
    ending: Option<Ending>,
    /// When to kill it if it still runs, and the timer for that.
    deadline: Option<(Time, Timer)>,
    checked: Checked,
    /// What it used more of than it may.
    limitation: Option<TaskResourceLimitation>,
    over: bool,
}

/// What the agent was asked about a task.
enum Asked {
    Launch,
    Wait,
    /// Something whose answer does not matter.
    Other,
    /// To run the command of a check, in this container beside the task.
    Check(RunningCheck),
    /// To tell when it has ended.
    CheckEnd(RunningCheck),
}

/// The command of a check, which the agent runs.
struct RunningCheck {
    container_id: ContainerId,
    timeout: Duration,
    /// See [`AgentLink::epoch`]. If the agent has stalled since, a failure says nothing about the task.
    epoch: u64,
    done: Promise<Finding>,
}

struct DefaultExecutor {
    link: AgentLink,
    sandbox: PathBuf,
    /// The container of the executor.
    container_id: ContainerId,
    supports_killing: bool,
    tasks: IndexMap<TaskId, Member>,
    n_groups: u64,
    /// Calls that the agent has not answered.
    asked: BTreeMap<u64, (TaskId, Asked)>,
    n_asked: u64,
    shutting_down: bool,
}

impl DefaultExecutor {
    fn new(settings: Settings, sandbox: &Path) -> DefaultExecutor {
        // The sandbox has the name of the container.
        let container_id = sandbox.file_name().map(|name| name.to_string_lossy().into_owned());
        DefaultExecutor {
            link: AgentLink::new(settings),
            container_id: container_id.unwrap_or_default().into(),
            sandbox: sandbox.to_owned(),
            supports_killing: false,
            tasks: IndexMap::new(),
            n_groups: 0,
            asked: BTreeMap::new(),
            n_asked: 0,
            shutting_down: false,
        }
    }

    fn registered(&mut self, message: ExecutorRegisteredMessage, _ctx: &mut Context<Self>) {
        self.link.connected();
        let kills = |has: &api::v1::framework_info::Capability| {
            has.r#type == Some(capability::Type::TaskKillingState as i32)
        };
        self.supports_killing = message.framework_info.capabilities.iter().any(kills);
    }

    fn reregistered(&mut self, _message: ExecutorReregisteredMessage, ctx: &mut Context<Self>) {
        self.link.connected();
        // The earlier agent has not answered these. The new one knows the containers.
        self.asked.clear();
        let running: Vec<_> = self.tasks.values().filter(|it| !it.over).collect();
        let again: Vec<_> = running.into_iter().map(|it| (it.task.task_id.clone(), it.runs)).collect();
        for (task_id, runs) in again {
            if runs {
                self.wait_for(&task_id, ctx)
            } else {
                self.launch(&task_id, ctx)
            }
            // A signal may have been lost with the agent.
            if let Some((at, _)) = self.tasks.get(&task_id).and_then(|it| it.deadline.as_ref()) {
                let signal = if *at <= ctx.now() { Signal::SIGKILL } else { Signal::SIGTERM };
                self.signal(&task_id, signal, ctx);
            }
        }
        // The earlier agent died before it sent the first group, and this one has dropped it.
        self.shutting_down |= self.tasks.is_empty();
        self.end_if_done(ctx);
    }

    fn reconnect(&mut self, from: &Upid, _message: ReconnectExecutorMessage, ctx: &mut Context<Self>) {
        self.link.reconnect(from, self.tasks.values().map(|member| &member.task), ctx);
    }

    fn run_group(&mut self, message: RunTaskGroupMessage, ctx: &mut Context<Self>) {
        self.n_groups += 1;
        let ids: Vec<_> = message.task_group.tasks.iter().map(|task| task.task_id.clone()).collect();
        for task in message.task_group.tasks {
            let container_id = self.container_id.child(ctx.uuid().to_string());
            let task_id = task.task_id.clone();
            let member = Member {
                group: self.n_groups,
                container_id,
                runs: false,
                ending: None,
                deadline: None,
                checked: Checked::new(&task),
                task,
                limitation: None,
                over: false,
            };
            self.tasks.insert(task_id, member);
        }
        for task_id in &ids {
            self.report(task_id, TaskState::TaskStarting, None, "", ctx);
            self.launch(task_id, ctx);
        }
    }

    fn launch(&mut self, task_id: &TaskId, ctx: &mut Context<Self>) {
        let Some(member) = self.tasks.get(task_id) else { return };
        let mut command = member.task.command.clone().unwrap_or_default();
        let role = Resources::from_checked(&member.task.resources).allocation_role().map(str::to_owned);
        // The address of a network that the container has for itself, or that of the machine.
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
        self.ask(task_id, Asked::Launch, &call, ctx);
    }

    fn wait_for(&mut self, task_id: &TaskId, ctx: &mut Context<Self>) {
        let Some(member) = self.tasks.get(task_id) else { return };
        let call = wait(member.container_id.clone());
        self.ask(task_id, Asked::Wait, &call, ctx);
    }

    fn signal(&mut self, task_id: &TaskId, signal: Signal, ctx: &mut Context<Self>) {
        let Some(member) = self.tasks.get(task_id) else { return };
        let call = kill(member.container_id.clone(), signal);
        self.ask(task_id, Asked::Other, &call, ctx);
    }

    fn ask(&mut self, task_id: &TaskId, what: Asked, call: &Call, ctx: &mut Context<Self>) {
        self.n_asked += 1;
        self.asked.insert(self.n_asked, (task_id.clone(), what));
        ctx.send(&self.link.settings.agent, Ask { id: self.n_asked, call: call.encode_to_vec() });
    }

    fn told(&mut self, told: Told, ctx: &mut Context<Self>) {
        let Some((task_id, asked)) = self.asked.remove(&told.id) else { return };
        let is_ok = (200..300).contains(&told.status);
        let why = || String::from_utf8_lossy(&told.body).into_owned();
        match asked {
            Asked::Launch if is_ok => self.launched(&task_id, ctx),
            Asked::Launch => {
                let was_killed =
                    self.tasks.get(&task_id).is_some_and(|task| task.ending == Some(Ending::Killed));
                let (state, reason) = match was_killed {
                    true => (TaskState::TaskKilled, None),
                    false => (TaskState::TaskFailed, Some(Reason::ContainerLaunchFailed)),
                };
                self.over(&task_id, state, reason, &why(), ctx);
            }
            Asked::Wait if is_ok => {
                let ended = Response::decode(&*told.body).ok().and_then(|response| response.wait_container);
                self.ended(&task_id, ended.unwrap_or_default(), ctx);
            }
            Asked::Wait => self.over(&task_id, TaskState::TaskFailed, None, &why(), ctx),
            Asked::Other => {}
            Asked::Check(check) if is_ok => {
                // The timeout starts only now: a slow agent is no fault of the task.
                let (of, stop) = (task_id.clone(), kill(check.container_id.clone(), Signal::SIGKILL));
                ctx.timeout(check.timeout, move |executor, ctx| executor.ask(&of, Asked::Other, &stop, ctx));
                let call = wait(check.container_id.clone());
                self.ask(&task_id, Asked::CheckEnd(check), &call, ctx);
            }
            Asked::CheckEnd(check) if is_ok => {
                let ended = Response::decode(&*told.body).ok().and_then(|response| response.wait_container);
                self.ask(&task_id, Asked::Other, &remove(check.container_id), ctx);
                let finding = Finding::of_exit(ended.and_then(|ended| ended.exit_status));
                if finding.is_healthy(&[]) || self.link.epoch() == Some(check.epoch) {
                    check.done.set(finding);
                }
            }
            // Without a result: the task may have ended.
            Asked::Check(..) | Asked::CheckEnd(..) => {}
        }
    }

    fn launched(&mut self, task_id: &TaskId, ctx: &mut Context<Self>) {
        let Some(member) = self.tasks.get_mut(task_id) else { return };
        member.runs = true;
        let max = member.task.max_completion_time;
        // A task's files are found by its name, too.
        let (link, target) = (
            Path::new("tasks").join(task_id.as_str()),
            Path::new("../containers").join(&member.container_id.value),
        );
        drop(ctx.blocking(move || {
            let _ = std::fs::create_dir_all("tasks");
            let _ = std::os::unix::fs::symlink(target, link);
        }));
        self.report(task_id, TaskState::TaskRunning, None, "", ctx);
        self.wait_for(task_id, ctx);
        self.start_checks(task_id, ctx);
        if let Some(limit) = max.and_then(|time| u64::try_from(time.nanoseconds).ok()) {
            let task_id = task_id.clone();
            ctx.delay(Duration::from_nanos(limit), move |executor, ctx| {
                executor.end_task(&task_id, Ending::TooLong, Duration::ZERO, ctx);
            });
        }
    }

    fn start_checks(&mut self, task_id: &TaskId, ctx: &mut Context<Self>) {
        let Some(member) = self.tasks.get_mut(task_id) else { return };
        let [for_health, for_check, for_run] = [task_id; 3].map(TaskId::clone);
        let health = ctx.defer(move |executor: &mut Self, found: Finding, ctx| {
            let now = ctx.now();
            executor.found(&for_health, |checked, _| checked.found_health(&found, now), ctx);
        });
        let check = ctx.defer(move |executor: &mut Self, found: Finding, ctx| {
            executor.found(&for_check, |checked, task| checked.found_check(task, &found), ctx);
        });
        let run = ctx.defer(move |executor: &mut Self, run: Run, ctx| executor.run_check(&for_run, run, ctx));
        member.checked.begin(&member.task, health, check, Some(Elsewhere::Nested(run)), ctx);
    }

    /// Reports what a check has found. The task's state does not change by that.
    fn found(
        &mut self,
        task_id: &TaskId,
        judge: impl FnOnce(&mut Checked, &TaskInfo) -> Option<News>,
        ctx: &mut Context<Self>,
    ) {
        let Some(member) = self.tasks.get_mut(task_id).filter(|member| !member.over) else { return };
        let Some(news) = judge(&mut member.checked, &member.task) else { return };
        let killing = member.ending.is_some() && self.supports_killing;
        let state = if killing { TaskState::TaskKilling } else { TaskState::TaskRunning };
        let grace = grace(None, member.task.kill_policy);
        let (News::Report(reason) | News::Kill(reason)) = news;
        self.report(task_id, state, Some(reason), "", ctx);
        if matches!(news, News::Kill(_)) {
            self.end_task(task_id, Ending::Killed, grace, ctx);
        }
    }

    /// Runs the command of a check beside its task.
    fn run_check(&mut self, task_id: &TaskId, run: Run, ctx: &mut Context<Self>) {
        let Some(member) = self.tasks.get(task_id).filter(|member| !member.over) else { return };
        let Some(epoch) = self.link.epoch() else { return };
        let container_id = member.container_id.child(format!("check-{}", ctx.uuid()));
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
        self.ask(task_id, Asked::Check(check), &call, ctx);
    }

    fn ended(&mut self, task_id: &TaskId, ended: response::WaitContainer, ctx: &mut Context<Self>) {
        let Some(member) = self.tasks.get_mut(task_id) else { return };
        member.limitation = ended.limitation;
        let (state, reason, message) = verdict(ended.exit_status, member.ending);
        // What the container says counts more, for example that it has exceeded a limit.
        let state = ended.state.and_then(|state| TaskState::try_from(state).ok()).unwrap_or(state);
        let reason = ended.reason.and_then(|reason| Reason::try_from(reason).ok()).or(reason);
        let message = ended.message.filter(|_| ended.state.is_some()).unwrap_or(message);
        self.over(task_id, state, reason, &message, ctx);
    }

    /// A task has ended. If it did not finish, the others of its group end, too.
    fn over(
        &mut self,
        task_id: &TaskId,
        state: TaskState,
        reason: Option<Reason>,
        message: &str,
        ctx: &mut Context<Self>,
    ) {
        let Some(member) = self.tasks.get_mut(task_id).filter(|member| !member.over) else { return };
        member.over = true;
        member.checked.end(ctx);
        if let Some((_, timer)) = member.deadline.take() {
            timer.cancel();
        }
        let group = member.group;
        self.report(task_id, state, reason, message, ctx);
        if state != TaskState::TaskFinished {
            let others = self.tasks.values().filter(|it| it.group == group && !it.over);
            let others: Vec<_> = others.map(|it| (it.task.task_id.clone(), it.task.kill_policy)).collect();
            for (task_id, policy) in others {
                self.end_task(&task_id, Ending::Killed, grace(None, policy), ctx);
            }
        }
        self.end_if_done(ctx);
    }

    fn kill_task(&mut self, message: KillTaskMessage, ctx: &mut Context<Self>) {
        let Some(member) = self.tasks.get(&message.task_id) else { return };
        let grace = grace(message.kill_policy, member.task.kill_policy);
        self.end_task(&message.task_id, Ending::Killed, grace, ctx);
    }

    /// Sends SIGTERM to the task, and SIGKILL after `grace`. A second call can only shorten the time.
    fn end_task(&mut self, task_id: &TaskId, why: Ending, grace: Duration, ctx: &mut Context<Self>) {
        let Some(member) = self.tasks.get_mut(task_id).filter(|member| !member.over) else { return };
        let deadline = ctx.now() + grace;
        if let Some((at, timer)) = &member.deadline {
            if *at <= deadline {
                return;
            }
            timer.cancel();
        }
        let killed = task_id.clone();
        let timer = ctx.timeout(grace, move |executor, ctx| executor.signal(&killed, Signal::SIGKILL, ctx));
        member.deadline = Some((deadline, timer));
        if member.ending.replace(why).is_some() {
            return;
        }
        if self.supports_killing && why == Ending::Killed {
            self.report(task_id, TaskState::TaskKilling, None, "", ctx);
        }
        self.signal(task_id, Signal::SIGTERM, ctx);
    }

    fn shutdown(&mut self, _message: ShutdownExecutorMessage, ctx: &mut Context<Self>) {
        self.shut_down(ctx);
    }

    fn shut_down(&mut self, ctx: &mut Context<Self>) {
        self.shutting_down = true;
        let running = self.tasks.values().filter(|it| !it.over);
        let running: Vec<_> = running.map(|it| it.task.task_id.clone()).collect();
        for task_id in running {
            // The agent does not wait as long as a task may want.
            self.end_task(&task_id, Ending::Killed, grace(None, None), ctx);
        }
        self.end_if_done(ctx);
    }

    /// Ends the executor once all tasks have ended and the agent knows it.
    fn end_if_done(&mut self, ctx: &mut Context<Self>) {
        if !self.tasks.values().all(|member| member.over) || self.tasks.is_empty() && !self.shutting_down {
            return;
        }
        if !self.link.has_unconfirmed() {
            return ctx.terminate_self();
        }
        ctx.timeout(CONFIRMATION_TIMEOUT, |executor, ctx| {
            if executor.link.waits_for_agent() {
                executor.end_if_done(ctx);
            } else if executor.tasks.values().all(|member| member.over) {
                ctx.terminate_self();
            }
        });
    }

    fn confirmed(&mut self, message: StatusUpdateAcknowledgementMessage, ctx: &mut Context<Self>) {
        if self.link.confirmed(&message.uuid).is_some() {
            self.end_if_done(ctx);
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
        let mut status = status(task_id, state, reason, message);
        if let Some(member) = self.tasks.get(task_id) {
            member.checked.describe(&mut status);
            status.limitation.clone_from(&member.limitation);
            status.container_status.get_or_insert_default().container_id = Some(member.container_id.clone());
        }
        self.link.report(status, ctx);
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

impl Process for DefaultExecutor {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::registered);
        ctx.install(Self::reregistered);
        ctx.install(Self::reconnect);
        ctx.install(Self::run_group);
        ctx.install(Self::kill_task);
        ctx.install(Self::confirmed);
        ctx.install(Self::shutdown);
        ctx.install(Self::told);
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

impl Linked for DefaultExecutor {
    fn link(&mut self) -> &mut AgentLink {
        &mut self.link
    }

    fn agent_is_gone(&mut self, ctx: &mut Context<Self>) {
        eprintln!("the agent at {} is gone; the tasks end", self.link.settings.agent);
        let containers = self.sandbox.join("containers");
        let killed = ctx.blocking(move || leftovers::kill_below(&containers));
        ctx.then(killed, |_, _, ctx| ctx.terminate_self());
    }
}
