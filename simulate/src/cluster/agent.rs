//! An emulated agent. It speaks the real protocol with the master, but its tasks only sleep.
//!
//! It understands one command, `sleep SECONDS`, so a scenario's tasks would also run on a real agent.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::{Backoff, Context, Process, Timer, Upid};
use mesos_api::internal::*;
use mesos_api::resources::Resources;
use mesos_api::v1::{
    AgentInfo, FrameworkId, FrameworkInfo, TaskId, TaskState, TaskStatus, agent_info, task_status,
};
use mesos_detector::RetryAfter;
use uuid::Uuid;

use crate::scenario::seconds;

/// The initial registration backoff. It doubles with each attempt, up to `RETRY_MAX`.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

type TaskKey = (FrameworkId, TaskId);

/// An agent without containers or checkpoints. One process can run a hundred thousand of them.
pub struct Agent {
    master: Option<Upid>,
    /// Has an ID after the first registration.
    info: AgentInfo,
    /// The registration retry timer, set while the agent is not registered.
    attempt: Option<Timer>,
    /// The frameworks that have tasks on this agent.
    frameworks: BTreeMap<FrameworkId, Box<FrameworkInfo>>,
    tasks: BTreeMap<TaskKey, Task>,
}

/// A task, kept until its framework acknowledges the terminal status update.
struct Task {
    resources: Resources,
    /// Fires when the task finishes sleeping.
    end: Option<Timer>,
    /// The unacknowledged status update; `next` is the state to report after it.
    reported: Option<(TaskState, Uuid)>,
    next: Option<TaskState>,
}

impl Task {
    fn state(&self) -> TaskState {
        self.next.or(self.reported.map(|(state, _)| state)).unwrap_or(TaskState::TaskRunning)
    }
}

impl Process for Agent {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(Self::registered);
        ctx.install_from(Self::reregistered);
        ctx.install(Self::come_back);
        ctx.install(Self::ping);
        ctx.install(Self::run_task);
        ctx.install(Self::kill_task);
        ctx.install(Self::acknowledged);
        ctx.install(Self::update_framework);
        ctx.install(Self::shutdown_framework);
        self.register(RETRY, ctx);
    }
}

impl Agent {
    /// Creates an agent. If `master` is `None`, it waits for [`Agent::follow`].
    pub fn new(master: Option<Upid>, info: AgentInfo) -> Agent {
        Agent { master, info, attempt: None, frameworks: BTreeMap::new(), tasks: BTreeMap::new() }
    }

    /// Switches to another master, and registers with it after the delay `after`.
    pub fn follow(&mut self, master: Option<Upid>, after: Duration, ctx: &mut Context<Self>) {
        self.master = master;
        self.register_after(after, RETRY, ctx);
    }

    /// Unregisters from the master and terminates, along with all tasks.
    pub fn leave(&mut self, ctx: &mut Context<Self>) {
        if let (Some(master), Some(slave_id)) = (&self.master, self.info.id.clone()) {
            ctx.send(master, UnregisterSlaveMessage { slave_id });
        }
        ctx.terminate_self();
    }

    pub(super) fn is_registered(&self) -> bool {
        self.info.id.is_some() && self.attempt.is_none()
    }

    fn register_after(&mut self, wait: Duration, retry: Backoff, ctx: &mut Context<Self>) {
        self.stop_registering();
        self.attempt = Some(ctx.delay(wait, move |agent, ctx| agent.register(retry, ctx)));
    }

    fn stop_registering(&mut self) {
        if let Some(attempt) = self.attempt.take() {
            attempt.cancel();
        }
    }

    fn register(&mut self, retry: Backoff, ctx: &mut Context<Self>) {
        use agent_info::capability::Type::{HierarchicalRole, MultiRole, ReservationRefinement};
        let Some(master) = &self.master else { return };
        let capability = |it| agent_info::Capability { r#type: Some(it as i32) };
        let agent_capabilities =
            [MultiRole, HierarchicalRole, ReservationRefinement].map(capability).to_vec();
        let (slave, version) = (self.info.clone(), Some("1.11.0".to_owned()));
        if slave.id.is_none() {
            ctx.send(
                master,
                RegisterSlaveMessage { slave, version, agent_capabilities, ..Default::default() },
            );
        } else {
            let tasks = self.tasks.iter().map(|(key, task)| self.describe(key, task)).collect();
            let frameworks = self.frameworks.values().map(|info| (**info).clone()).collect();
            let message = ReregisterSlaveMessage {
                slave,
                version,
                agent_capabilities,
                tasks,
                frameworks,
                ..Default::default()
            };
            ctx.send(master, message);
        }
        self.register_after(retry.delay(), retry.after(1), ctx);
    }

    fn describe(&self, (framework_id, task_id): &TaskKey, task: &Task) -> mesos_api::v1::Task {
        mesos_api::v1::Task {
            name: "task".into(),
            task_id: task_id.clone(),
            framework_id: framework_id.clone(),
            agent_id: self.info.id.clone().unwrap_or_default(),
            state: task.state().into(),
            resources: task.resources.to_messages(),
            ..Default::default()
        }
    }

    fn registered(&mut self, from: &Upid, message: SlaveRegisteredMessage, _: &mut Context<Self>) {
        if self.master.as_ref() == Some(from) {
            self.info.id = Some(message.slave_id);
            self.stop_registering();
        }
    }

    fn reregistered(&mut self, from: &Upid, _: SlaveReregisteredMessage, ctx: &mut Context<Self>) {
        if self.master.as_ref() == Some(from) {
            self.stop_registering();
            self.tasks.keys().for_each(|key| self.send_update(key, ctx));
        }
    }

    /// Resends pending updates, which the framework may have missed while disconnected.
    fn update_framework(&mut self, message: UpdateFrameworkMessage, ctx: &mut Context<Self>) {
        self.tasks
            .keys()
            .filter(|key| key.0 == message.framework_id)
            .for_each(|key| self.send_update(key, ctx));
    }

    fn come_back(&mut self, message: RetryAfter, ctx: &mut Context<Self>) {
        let wait = message.wait(ctx.rng());
        self.register_after(wait, RETRY, ctx);
    }

    fn ping(&mut self, _: PingSlaveMessage, ctx: &mut Context<Self>) {
        ctx.reply(PongSlaveMessage {});
    }

    fn run_task(&mut self, message: RunTaskMessage, ctx: &mut Context<Self>) {
        let Some(framework_id) = message.framework.id.clone().or(message.framework_id) else { return };
        self.frameworks.entry(framework_id.clone()).or_insert_with(|| Box::new(message.framework));
        let resources = Resources::from_checked(&message.task.resources);
        let command = message.task.command.and_then(|command| command.value);
        let time = command.as_deref().and_then(|text| text.strip_prefix("sleep "));
        let key = (framework_id, message.task.task_id);
        let (end, state) = match time {
            Some("infinity") => (None, TaskState::TaskRunning),
            Some(time) => {
                let key = key.clone();
                let end = move |agent: &mut Agent, ctx: &mut Context<Agent>| {
                    agent.ended(&key, TaskState::TaskFinished, ctx);
                };
                (Some(ctx.delay(seconds(time.parse().unwrap_or(0.0)), end)), TaskState::TaskRunning)
            }
            None => (None, TaskState::TaskFailed),
        };
        self.tasks.insert(key.clone(), Task { resources, end, reported: None, next: Some(state) });
        self.report(&key, ctx);
    }

    fn kill_task(&mut self, message: KillTaskMessage, ctx: &mut Context<Self>) {
        let key = (message.framework_id, message.task_id);
        self.ended(&key, TaskState::TaskKilled, ctx);
    }

    fn ended(&mut self, key: &TaskKey, state: TaskState, ctx: &mut Context<Self>) {
        let Some(task) = self.tasks.get_mut(key) else { return };
        if let Some(end) = task.end.take() {
            end.cancel();
        }
        if !task.state().is_terminal() {
            task.next = Some(state);
            self.report(key, ctx);
        }
    }

    /// Reports a task's next state, once the previous update is acknowledged.
    fn report(&mut self, key: &TaskKey, ctx: &mut Context<Self>) {
        let Some(task) = self.tasks.get_mut(key).filter(|task| task.reported.is_none()) else { return };
        let Some(state) = task.next.take() else { return };
        task.reported = Some((state, ctx.uuid()));
        self.send_update(key, ctx);
    }

    /// Sends the task's unacknowledged status update.
    fn send_update(&self, key: &TaskKey, ctx: &mut Context<Self>) {
        let Some(master) = self.master.as_ref().filter(|_| self.is_registered()) else { return };
        let Some((state, uuid)) = self.tasks.get(key).and_then(|task| task.reported) else { return };
        let (uuid, now) = (Some(uuid.as_bytes().to_vec()), ctx.now().as_secs_f64());
        let status = TaskStatus {
            task_id: key.1.clone(),
            state: state.into(),
            source: Some(task_status::Source::Executor.into()),
            agent_id: self.info.id.clone(),
            uuid: uuid.clone(),
            timestamp: Some(now),
            ..Default::default()
        };
        let update = StatusUpdate {
            framework_id: key.0.clone(),
            slave_id: self.info.id.clone(),
            status,
            timestamp: now,
            uuid,
            latest_state: Some(state.into()),
            ..Default::default()
        };
        ctx.send(master, StatusUpdateMessage { update, pid: Some(ctx.upid().to_string()) });
    }

    fn acknowledged(&mut self, message: StatusUpdateAcknowledgementMessage, ctx: &mut Context<Self>) {
        let key = (message.framework_id, message.task_id);
        let Some(task) = self.tasks.get_mut(&key) else { return };
        let acknowledged = task.reported.take_if(|(_, uuid)| message.uuid == uuid.as_bytes());
        if acknowledged.is_some_and(|(state, _)| state.is_terminal()) {
            self.tasks.remove(&key);
            if !self.tasks.keys().any(|other| other.0 == key.0) {
                self.frameworks.remove(&key.0);
            }
        } else {
            self.report(&key, ctx);
        }
    }

    fn shutdown_framework(&mut self, message: ShutdownFrameworkMessage, _: &mut Context<Self>) {
        self.frameworks.remove(&message.framework_id);
        self.tasks.retain(|(framework_id, _), task| {
            let stays = *framework_id != message.framework_id;
            if let Some(end) = task.end.take_if(|_| !stays) {
                end.cancel();
            }
            stays
        });
    }
}
