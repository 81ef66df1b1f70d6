//! What the built-in executors share: their settings, and the connection with their agent.

use std::collections::BTreeSet;
use std::time::Duration;

use api::internal::{
    ReconnectExecutorMessage, RegisterExecutorMessage, ReregisterExecutorMessage, StatusUpdate,
    StatusUpdateMessage,
};
use api::v1::task_status::{Reason, Source};
use api::v1::{AgentId, ExecutorId, FrameworkId, TaskId, TaskInfo, TaskState, TaskStatus};
use auth::token::{self, Token};
use indexmap::IndexMap;
use libprocess::{Context, Process, Timer, Upid};

use super::StartupError;

/// How long an executor without checkpointing tries to reach an agent that may still run. A master waits as long by default.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(75);
/// The pause before an attempt to reconnect. After failed attempts libprocess adds a backoff.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// The settings that the agent passes in the environment.
#[derive(Debug, Clone)]
pub(super) struct Settings {
    pub(super) agent: Upid,
    pub(super) agent_id: AgentId,
    pub(super) framework_id: FrameworkId,
    pub(super) executor_id: ExecutorId,
    /// How long to wait for an agent that has ended; `None` for not at all.
    pub(super) recovery_timeout: Option<Duration>,
    pub(super) shutdown_grace: Duration,
    /// With which it proves to the agent who it is.
    pub(super) token: Option<Token>,
}

impl Settings {
    pub(super) fn from_environment(
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Settings, StartupError> {
        let text = |name: &'static str, what: &'static str| {
            variable(name).filter(|value| !value.is_empty()).ok_or(StartupError::Environment { name, what })
        };
        let duration = |name: &'static str, default: Duration| match variable(name) {
            None => Ok(default),
            Some(value) => api::duration::parse(&value)
                .map_err(|_| StartupError::Environment { name, what: "a duration such as 5secs" }),
        };
        let agent = text("MESOS_SLAVE_PID", "the agent's address")?;
        let agent = Upid::parse_ip(&agent)
            .ok_or(StartupError::Environment { name: "MESOS_SLAVE_PID", what: "id@ip:port" })?;
        let recovery_timeout = duration("MESOS_RECOVERY_TIMEOUT", Duration::from_secs(15 * 60))?;
        Ok(Settings {
            agent,
            agent_id: text("MESOS_SLAVE_ID", "the agent's id")?.into(),
            framework_id: text("MESOS_FRAMEWORK_ID", "a framework's id")?.into(),
            executor_id: text("MESOS_EXECUTOR_ID", "an executor's id")?.into(),
            recovery_timeout: (variable("MESOS_CHECKPOINT").as_deref() == Some("1"))
                .then_some(recovery_timeout),
            shutdown_grace: duration("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", Duration::from_secs(5))?,
            token: variable(token::VARIABLE).map(Token),
        })
    }
}

/// An executor with an [`AgentLink`]. Its [`Process`] passes the notifications of links on to these methods.
pub(super) trait Linked: Process {
    fn link(&mut self) -> &mut AgentLink;

    /// The agent will not come back: kills the tasks, then exits.
    fn agent_is_gone(&mut self, ctx: &mut Context<Self>);

    /// The agent has exited. If the framework checkpoints, the next agent reconnects. Otherwise it would not know this executor.
    fn agent_exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let settings = &self.link().settings;
        match settings.recovery_timeout {
            _ if *pid != settings.agent => {}
            Some(timeout) => self.wait_for_agent(timeout, ctx),
            None => self.agent_is_gone(ctx),
        }
    }

    /// The agent may still run, so the executor connects again. If the agent has exited, that is refused.
    fn agent_connection_lost(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let link = self.link();
        if *pid != link.settings.agent {
            return;
        }
        let retry = ctx.delay(RECONNECT_PAUSE, |executor, ctx| executor.link().connect_again(ctx));
        if let Some(earlier) = link.retry.replace(retry) {
            earlier.cancel();
        }
        let timeout = link.settings.recovery_timeout.unwrap_or(RECONNECT_TIMEOUT);
        self.wait_for_agent(timeout, ctx);
    }

    /// Gives the agent up `timeout` after the executor was last connected.
    fn wait_for_agent(&mut self, timeout: Duration, ctx: &mut Context<Self>) {
        let link = self.link();
        link.is_unresponsive = false;
        link.n_interruptions += 1;
        link.give_up.get_or_insert_with(|| ctx.timeout(timeout, Self::agent_is_gone));
    }
}

/// The connection with the agent.
pub(super) struct AgentLink {
    pub(super) settings: Settings,
    /// Updates that the agent has not confirmed, by uuid.
    unconfirmed: IndexMap<Vec<u8>, StatusUpdate>,
    /// Tasks of which the agent has confirmed an update.
    known: BTreeSet<TaskId>,
    has_registered: bool,
    is_unresponsive: bool,
    /// How often the agent has become unresponsive or the connection was lost.
    n_interruptions: u64,
    /// Runs while the executor is disconnected.
    give_up: Option<Timer>,
    retry: Option<Timer>,
}

impl AgentLink {
    pub(super) fn new(settings: Settings) -> AgentLink {
        AgentLink {
            settings,
            unconfirmed: IndexMap::new(),
            known: BTreeSet::new(),
            has_registered: false,
            is_unresponsive: false,
            n_interruptions: 0,
            give_up: None,
            retry: None,
        }
    }

    pub(super) fn register<P: Process>(&self, ctx: &mut Context<P>) {
        let agent = &self.settings.agent;
        ctx.accept_only_from(agent);
        ctx.link(agent);
        let message = RegisterExecutorMessage {
            framework_id: self.settings.framework_id.clone(),
            executor_id: self.settings.executor_id.clone(),
            token: self.settings.token.clone().map(|token| token.0),
        };
        ctx.send(agent, message);
    }

    pub(super) fn connected(&mut self) {
        self.has_registered = true;
        for timer in [self.give_up.take(), self.retry.take()].into_iter().flatten() {
            timer.cancel();
        }
    }

    /// The agent has restarted, or answers a request to reconnect. It must have the same address as before, otherwise its
    /// message is ignored.
    pub(super) fn reconnect<'a, P: Process>(
        &mut self,
        from: &Upid,
        tasks: impl Iterator<Item = &'a TaskInfo>,
        ctx: &mut Context<P>,
    ) {
        self.settings.agent = from.clone();
        ctx.link(from);
        // The agent may not know that these tasks have reached the executor.
        let unknown = tasks.filter(|task| !self.known.contains(&task.task_id));
        let message = ReregisterExecutorMessage {
            executor_id: self.settings.executor_id.clone(),
            framework_id: self.settings.framework_id.clone(),
            tasks: unknown.cloned().collect(),
            updates: self.unconfirmed.values().cloned().collect(),
        };
        ctx.send(from, message);
    }

    /// Sends an update, and keeps it until the agent has confirmed it.
    pub(super) fn report<P: Process>(&mut self, mut status: TaskStatus, ctx: &mut Context<P>) {
        let (uuid, timestamp) = (ctx.uuid().as_bytes().to_vec(), ctx.now().as_secs_f64());
        status.agent_id = Some(self.settings.agent_id.clone());
        status.executor_id = Some(self.settings.executor_id.clone());
        status.timestamp = Some(timestamp);
        status.uuid = Some(uuid.clone());
        let update = StatusUpdate {
            framework_id: self.settings.framework_id.clone(),
            executor_id: Some(self.settings.executor_id.clone()),
            slave_id: Some(self.settings.agent_id.clone()),
            status,
            timestamp,
            uuid: Some(uuid.clone()),
            latest_state: None,
        };
        self.unconfirmed.insert(uuid, update.clone());
        let pid = Some(ctx.upid().to_string());
        ctx.send(&self.settings.agent, StatusUpdateMessage { update, pid });
    }

    /// The agent has confirmed an update. `None` if it had done so before.
    pub(super) fn confirmed(&mut self, uuid: &[u8]) -> Option<StatusUpdate> {
        let update = self.unconfirmed.shift_remove(uuid)?;
        self.known.insert(update.status.task_id.clone());
        Some(update)
    }

    pub(super) fn has_unconfirmed(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    fn connect_again<P: Process>(&self, ctx: &mut Context<P>) {
        if !self.has_registered {
            return self.register(ctx);
        }
        ctx.link(&self.settings.agent);
        ctx.send(&self.settings.agent, ReconnectExecutorMessage { slave_id: self.settings.agent_id.clone() });
    }

    pub(super) fn set_responsive(&mut self, pid: &Upid, is_responsive: bool) {
        if *pid == self.settings.agent {
            self.is_unresponsive = !is_responsive;
            self.n_interruptions += u64::from(!is_responsive);
        }
    }

    /// A number that stays the same as long as the agent answers. `None` while it does not.
    pub(super) fn epoch(&self) -> Option<u64> {
        (!self.waits_for_agent()).then_some(self.n_interruptions)
    }

    /// Whether the agent does not answer now, but may do so again.
    pub(super) fn waits_for_agent(&self) -> bool {
        self.is_unresponsive || self.give_up.is_some()
    }
}

/// A status of a task. [`AgentLink::report`] adds the ids and the time.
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
        source: Some(Source::Executor as i32),
        reason: reason.map(|reason| reason as i32),
        ..Default::default()
    }
}
