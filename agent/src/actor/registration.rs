//! Registers the agent with its master, and registers it again when pings stop or the connection breaks.

use std::time::Duration;

use api::internal::{
    PingSlaveMessage, PongSlaveMessage, RegisterSlaveMessage, SlaveRegisteredMessage,
    SlaveReregisteredMessage, UpdateSlaveMessage, update_slave_message,
};
use api::v1::agent_info::{Capability, capability};
use api::v1::{AgentId, Uuid};
use auth::Account;
use auth::cram_md5::{self, Refused};
use detector::{Follower, Masters};
use libprocess::{Context, Limiter, Timer, Upid};
use rand::Rng as _;

use super::{Agent, AgentState};
use crate::checkpoint::journal;

/// The ping timeout, unless the master sends another one.
const PING_TIMEOUT: Duration = Duration::from_secs(75);
/// The upper limit of the backoff. Each wait is random, from zero to the current backoff.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The lower limit of the backoff. It also applies with `--registration_backoff_factor=0secs`.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// The shortest time between two log lines about ignored messages from other processes.
const STRANGERS_INTERVAL: Duration = Duration::from_secs(10);
/// The shortest time between two log lines about a master that does not answer.
const SILENCE_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// The capabilities that the agent announces. The master relies on them, so each one must be implemented.
const CAPABILITIES: [capability::Type; 8] = [
    capability::Type::MultiRole,
    capability::Type::HierarchicalRole,
    capability::Type::ReservationRefinement,
    capability::Type::AgentDraining,
    capability::Type::TaskResourceLimits,
    capability::Type::ResizeVolume,
    // Operations arrive one by one, and are told of.
    capability::Type::ResourceProvider,
    capability::Type::AgentOperationFeedback,
];

/// The agent's registration with a master.
pub(crate) struct Registration {
    /// Follows the leading master.
    pub(super) follower: Follower,
    /// The time over which the leader wants to spread registrations.
    pub(super) spread: Duration,
    /// The master that this agent is registered with, under the address that the master advertises.
    pub(super) registered_with: Option<Upid>,
    /// The master to which it has proved who it is.
    pub(super) proved_to: Option<Upid>,
    pub(super) attempt: Option<Timer>,
    pub(super) ping: Option<Timer>,
    ping_timeout: Duration,
    /// The master whose connection is open but silent.
    unresponsive: Option<Upid>,
    /// See [`STRANGERS_INTERVAL`].
    strangers: Limiter,
    /// See [`SILENCE_INTERVAL`].
    silences: Limiter,
}

impl Registration {
    pub(super) fn new(masters: Masters) -> Registration {
        Registration {
            follower: Follower::new(masters),
            spread: Duration::MAX,
            registered_with: None,
            proved_to: None,
            attempt: None,
            ping: None,
            ping_timeout: PING_TIMEOUT,
            unresponsive: None,
            strangers: Limiter::new(1, STRANGERS_INTERVAL),
            silences: Limiter::new(1, SILENCE_INTERVAL),
        }
    }

    fn leader(&self) -> Option<&Upid> {
        self.follower.leader().map(|leader| &leader.pid)
    }

    /// The host name of the master that leads, for `/state`.
    pub(crate) fn master_hostname(&self) -> Option<&str> {
        self.follower.leader().map(|leader| leader.hostname.as_str())
    }

    /// The master that this agent is registered with.
    pub(crate) fn registered_with(&self) -> Option<&Upid> {
        self.registered_with.as_ref()
    }

    /// The master that this agent is registered with, or tries to register with.
    fn master(&self) -> Option<&Upid> {
        self.registered_with.as_ref().or(self.leader())
    }

    /// Whether to answer a ping. It must come from the node of the agent's master. An unregistered agent answers every
    /// ping, because that changes nothing.
    fn may_ping(&self, from: &Upid) -> bool {
        self.registered_with.as_ref().is_none_or(|master| master.is_on_same_node(from))
    }
}

/// The agent's capabilities, as they are sent in messages.
pub(crate) fn capabilities() -> Vec<Capability> {
    CAPABILITIES.map(|can| Capability { r#type: Some(can as i32) }).into()
}

impl Agent {
    /// Whether a message is from the master. If not, logs that it is ignored.
    pub(super) fn is_from_master(&mut self, from: &Upid, what: &str, ctx: &Context<Self>) -> bool {
        let is_master = self.registration.master() == Some(from);
        if !is_master {
            self.note_stranger(from, what, ctx);
        }
        is_master
    }

    /// The same for the answer to a registration. The master may answer from another address than the one that the
    /// agent used. The agent uses the new address from then on.
    pub(super) fn is_answer(&mut self, from: &Upid, what: &str, ctx: &mut Context<Self>) -> bool {
        self.take_tasks(ctx);
        let asked = self.registration.leader().filter(|_| self.registration.registered_with.is_none());
        asked.is_some_and(|asked| ctx.is_same_process(from, asked)) || self.is_from_master(from, what, ctx)
    }

    /// Logs an ignored message from another process, at most once per [`STRANGERS_INTERVAL`].
    fn note_stranger(&mut self, from: &Upid, what: &str, ctx: &Context<Self>) {
        if self.registration.strangers.reserve_within(ctx.now(), Duration::ZERO).is_some() {
            let master = self.registration.master().map(Upid::to_string).unwrap_or_default();
            tracing::warn!(%from, what, master, "ignoring a message that is not from the master");
        }
    }

    /// Logs that the master does not answer if `say` is set, at most once per [`SILENCE_INTERVAL`].
    fn note_silence(&mut self, say: bool, ctx: &Context<Self>) {
        let is_due = self.registration.silences.reserve_within(ctx.now(), Duration::ZERO).is_some();
        if let (true, Some(master)) = (is_due && say, self.registration.leader()) {
            tracing::warn!(%master, "the master does not answer; still trying");
        }
    }

    pub(super) fn attempt_after(&mut self, wait: Duration, backoff: Duration, ctx: &mut Context<Self>) {
        let timer = ctx.delay(wait, move |agent, ctx| {
            if agent.state == AgentState::Disconnected {
                agent.register(backoff, ctx);
            }
        });
        if let Some(earlier) = self.registration.attempt.replace(timer) {
            earlier.cancel();
        }
    }

    fn register(&mut self, backoff: Duration, ctx: &mut Context<Self>) {
        let Some(master) = self.registration.leader().cloned() else { return };
        // The backoff has grown, so the last attempt was not answered.
        if backoff > *self.flags.registration_backoff_factor * 2 {
            self.note_silence(true, ctx);
        }
        // Attempts would queue up in the connection, and arrive with old lists of tasks.
        if self.registration.unresponsive.as_ref() == Some(&master) {
            return;
        }
        self.registration.follower.attempted(ctx.now());
        ctx.link(&master);
        if let Some(account) = self.security.account.clone()
            && self.registration.proved_to.as_ref() != Some(&master)
        {
            return self.prove(account, master, backoff, ctx);
        }
        let (version, resource_version_uuid) = self.version();
        if self.workload.info.id.is_none() {
            let message = RegisterSlaveMessage {
                slave: self.workload.info.clone(),
                checkpointed_resources: self.workload.checkpointed_resources.clone(),
                version,
                agent_capabilities: capabilities(),
                resource_version_uuid,
            };
            ctx.send(&master, message);
        } else {
            self.take_tasks(ctx);
            let mut message = self.workload.reregistration();
            message.version = version;
            message.agent_capabilities = capabilities();
            message.resource_version_uuid = resource_version_uuid;
            ctx.send(&master, message);
        }
        let span = span(backoff);
        let wait = span.mul_f64(ctx.rng().random::<f64>());
        self.attempt_after(wait, span * 2, ctx);
    }

    /// Proves to the master who it is, and registers then.
    fn prove(&mut self, account: Account, master: Upid, backoff: Duration, ctx: &mut Context<Self>) {
        let process = ctx.upid().clone();
        let proved = cram_md5::authenticate(account, &master, &process, ctx);
        ctx.then(proved, move |agent, proved, ctx| {
            if agent.state != AgentState::Disconnected || agent.registration.leader() != Some(&master) {
                return;
            }
            match proved {
                Ok(Ok(())) => {
                    agent.registration.proved_to = Some(master);
                    agent.register(backoff, ctx);
                }
                // To repeat it would not help.
                Ok(Err(Refused::Wrong)) => {
                    let why = format!("the master {master} refuses the account in --credential");
                    agent.fail(why, ctx);
                }
                Ok(Err(why @ (Refused::Failed(_) | Refused::NoAccounts))) => {
                    tracing::warn!(%master, %why, "could not authenticate; still trying");
                    let span = span(backoff);
                    let wait = span.mul_f64(ctx.rng().random::<f64>());
                    agent.attempt_after(wait, span * 2, ctx);
                }
                Err(_) => {}
            }
        });
    }

    fn version(&self) -> (Option<String>, Option<Uuid>) {
        let version = Some(web::API_LEVEL.to_owned());
        (version, Some(Uuid { value: self.workload.settings.resource_version.clone() }))
    }

    pub(super) fn registered(
        &mut self,
        from: &Upid,
        message: SlaveRegisteredMessage,
        ctx: &mut Context<Self>,
    ) {
        // An agent that has an id asks to reregister. While it does, this can only answer an earlier request.
        let reregisters = self.state == AgentState::Disconnected && self.workload.info.id.is_some();
        let is_late = reregisters && self.workload.info.id.as_ref() != Some(&message.slave_id);
        if !self.is_answer(from, "registered", ctx) || is_late || !self.accept_id(&message.slave_id, ctx) {
            return;
        }
        let timeout = message.connection.and_then(|connection| connection.total_ping_timeout_seconds);
        self.workload.rebooted = false;
        self.checkpoint_itself();
        journal::run(self, ctx);
        self.connected(from, timeout, ctx);
    }

    pub(super) fn reregistered(
        &mut self,
        from: &Upid,
        message: SlaveReregisteredMessage,
        ctx: &mut Context<Self>,
    ) {
        // An agent without an id has not asked for this. It answers an agent that ran at this address before.
        let is_late = self.workload.info.id.is_none();
        if !self.is_answer(from, "re-registered", ctx) || is_late || !self.accept_id(&message.slave_id, ctx) {
            return;
        }
        let timeout = message.connection.and_then(|connection| connection.total_ping_timeout_seconds);
        self.connected(from, timeout, ctx);
        for reconciliation in message.reconciliations {
            self.act(ctx, |workload| workload.reconcile(&reconciliation));
        }
        self.workload.rebooted = false;
    }

    /// Stores the agent id from the master. If the agent already has another id, it ends with an error.
    fn accept_id(&mut self, id: &AgentId, ctx: &mut Context<Self>) -> bool {
        if let Err(error) = id.validate() {
            tracing::error!(%error, "the master sent an invalid agent id");
            return false;
        }
        match &self.workload.info.id {
            Some(known) if known != id => {
                let reason = format!(
                    "this agent has the id `{}`, but the master sent the id `{}`",
                    known.value, id.value
                );
                self.fail(reason, ctx);
                false
            }
            _ => {
                self.workload.info.id = Some(id.clone());
                self.state != AgentState::Terminating
            }
        }
    }

    fn connected(&mut self, master: &Upid, ping_timeout_secs: Option<f64>, ctx: &mut Context<Self>) {
        let timeout = ping_timeout_secs.filter(|secs| secs.is_finite() && *secs > 0.0);
        self.registration.ping_timeout =
            timeout.map_or(PING_TIMEOUT, |secs| Duration::from_secs_f64(secs.min(1e9)));
        self.expect_ping(ctx);
        if self.state == AgentState::Running {
            return;
        }
        if let Some(attempt) = self.registration.attempt.take() {
            attempt.cancel();
        }
        tracing::info!(%master, agent = self.workload.agent_id().as_str(), "registered");
        self.state = AgentState::Running;
        self.registration.registered_with = Some(master.clone());
        // Link to the address that the master advertises: `exited` reports that one.
        ctx.link(master);
        self.resume_updates();
        let (_, resource_version_uuid) = self.version();
        let message = UpdateSlaveMessage {
            slave_id: self.workload.agent_id(),
            update_oversubscribed_resources: Some(self.oversubscription.estimator.is_some()),
            oversubscribed_resources: self.oversubscription.total.to_messages(),
            operations: Some(update_slave_message::Operations {
                operations: self.operations.all().cloned().collect(),
            }),
            resource_version_uuid,
            ..Default::default()
        };
        ctx.send(master, message);
        self.tell_operations(ctx);
        self.retry_operations(ctx);
    }

    fn expect_ping(&mut self, ctx: &mut Context<Self>) {
        let timer = ctx.timeout(self.registration.ping_timeout, |agent, ctx| {
            if agent.state == AgentState::Running {
                tracing::warn!("no ping from the master for too long; registering again");
                agent.disconnect(ctx);
            }
        });
        if let Some(earlier) = self.registration.ping.replace(timer) {
            earlier.cancel();
        }
    }

    pub(super) fn ping(&mut self, from: &Upid, message: PingSlaveMessage, ctx: &mut Context<Self>) {
        if !self.registration.may_ping(from) {
            return self.note_stranger(from, "ping", ctx);
        }
        ctx.send(from, PongSlaveMessage {});
        if self.state != AgentState::Running {
            return;
        }
        self.expect_ping(ctx);
        if !message.connected {
            tracing::info!("the master considers this agent disconnected; registering again");
            self.disconnect(ctx);
        }
    }

    /// A linked process is silent. If it is the master, the agent stays registered, but makes no new attempts.
    pub(super) fn master_unresponsive(&mut self, pid: &Upid) {
        if self.registration.master() == Some(pid) {
            self.registration.unresponsive = Some(pid.clone());
        }
    }

    /// The silence of a linked process is over. Resumes the attempts to register with it.
    pub(super) fn master_silence_ended(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let was_unresponsive = self.registration.unresponsive.take_if(|master| master == pid).is_some();
        if was_unresponsive
            && self.state == AgentState::Disconnected
            && self.registration.leader() == Some(pid)
        {
            self.disconnect(ctx);
        }
    }

    /// A linked process has ended, or its connection broke. If it was the master, the agent registers again.
    pub(super) fn master_lost(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        self.master_silence_ended(pid, ctx);
        if self.registration.leader() == Some(pid) && self.state == AgentState::Disconnected {
            // If there is a detector, it logs this.
            self.note_silence(self.registration.follower.detector().is_none(), ctx);
        }
        if self.registration.registered_with() == Some(pid) && self.state == AgentState::Running {
            tracing::warn!(master = %pid, "lost the connection to the master");
            self.disconnect(ctx);
        }
    }
}

/// Limits the backoff to the allowed range.
fn span(backoff: Duration) -> Duration {
    backoff.clamp(BACKOFF_MIN, BACKOFF_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_master_is_identified_by_its_whole_address() {
        let upid = |text: &str| -> Upid { text.parse().unwrap() };
        let masters = Masters::from(upid("master@10.0.0.1:5050"));
        let mut registration = Registration::new(masters.clone());
        assert_eq!(registration.master(), None, "there is no leader yet");
        registration.follower.set_leader(masters.appointed());
        assert_eq!(registration.master(), Some(&upid("master@10.0.0.1:5050")));
        registration.registered_with = Some(upid("master@10.0.0.2:5050"));
        assert_eq!(registration.master(), registration.registered_with.as_ref());
        assert!(registration.may_ping(&upid("slave-observer(1)@10.0.0.2:5050")));
        assert!(!registration.may_ping(&upid("slave-observer(1)@10.0.0.1:5050")));
    }

    #[test]
    fn there_is_always_a_pause_between_attempts_to_register() {
        // Without the lower limit, a backoff of zero would stay zero when it is doubled.
        assert_eq!(span(Duration::ZERO), BACKOFF_MIN);
        assert_eq!(span(Duration::from_secs(2)), Duration::from_secs(2));
        assert_eq!(span(Duration::from_secs(3600)), BACKOFF_MAX);
    }
}
