//! Registers the agent with the master, and reregisters when pings time out or the connection breaks.

use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::{Backoff, Context, Limiter, Timer, Upid};
use mesos_api::internal::{
    AllocatedIds, ClockReadingMessage, ExitedExecutorMessage, MasterSlaveConnection, PingSlaveMessage,
    PongSlaveMessage, ReadClockMessage, RegisterSlaveMessage, SlaveRegisteredMessage,
    SlaveReregisteredMessage, UpdateSlaveMessage, update_slave_message,
};
use mesos_api::v1::agent_info::{Capability, capability};
use mesos_api::v1::{AgentId, MachineId, Uuid};
use mesos_auth::cram_md5::AuthenticationError;
use mesos_auth::{Account, cram_md5};
use mesos_checkpoint::journal;
use mesos_detector::{Follower, Lineage, Masters};

use super::{Agent, AgentState};
use crate::identity::{Claim, Current, IdentityManager};
use crate::workload::{ExecutorState, Workload};

/// The default ping timeout. The master may send a different one.
const PING_TIMEOUT: Duration = Duration::from_secs(75);
/// Maximum backoff. Each delay is drawn uniformly between zero and the current backoff.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Minimum backoff. Applies even with `--registration_backoff_factor=0secs`.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// After this many unanswered registrations, the agent authenticates again. The master drops an authentication when its
/// own link to the agent breaks or when an earlier attempt arrives late, and then ignores the agent without telling it.
const ATTEMPTS_PER_AUTHENTICATION: u32 = 3;
/// Rate limit for log lines about ignored messages from senders other than the master.
const UNKNOWN_SENDER_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Rate limit for log lines about an unresponsive master.
const UNRESPONSIVE_LOG_INTERVAL: Duration = Duration::from_mins(10);
/// The capabilities that the agent advertises. The master relies on them, so each must be implemented.
const CAPABILITIES: [capability::Type; 8] = [
    capability::Type::MultiRole,
    capability::Type::HierarchicalRole,
    capability::Type::ReservationRefinement,
    capability::Type::AgentDraining,
    capability::Type::TaskResourceLimits,
    capability::Type::ResizeVolume,
    // Operations arrive individually and get status updates.
    capability::Type::ResourceProvider,
    capability::Type::AgentOperationFeedback,
];

/// The agent's registration with a master.
pub(crate) struct Registration {
    /// Follows the leading master.
    pub(super) follower: Follower,
    /// The newest restored lineage seen. Masters of an older lineage are refused.
    pub(super) lineage: Option<Lineage>,
    /// The highest counts that have come with a task.
    pub(super) allocated_ids: Option<AllocatedIds>,
    /// The jitter window over which the leader wants registrations spread.
    pub(super) spread: Duration,
    /// The master that this agent is registered with, under the address that the master advertises.
    pub(super) registered_with: Option<Upid>,
    /// Whether that master accepts several status updates in one message. Apache's does not.
    pub(super) accepts_batches: bool,
    /// The master that this agent has authenticated with.
    pub(super) authenticated_with: Option<Upid>,
    /// The executors that have exited since the agent sent a reregistration, which may list them. `None` unless a
    /// reregistration awaits its confirmation.
    unreported_exits: Option<Vec<ExitedExecutorMessage>>,
    /// Identifies the latest authentication attempt.
    n_authentications: u64,
    pub(super) attempt: Option<Timer>,
    pub(super) ping: Option<Timer>,
    ping_timeout: Duration,
    pub(super) lease: super::lease::Lease,
    /// The master whose connection is open but unresponsive.
    unresponsive: Option<Upid>,
    /// See [`UNKNOWN_SENDER_LOG_INTERVAL`].
    unknown_sender_logs: Limiter,
    /// See [`UNRESPONSIVE_LOG_INTERVAL`].
    unresponsive_logs: Limiter,
}

impl Registration {
    pub(super) fn new(masters: Masters) -> Registration {
        Registration {
            follower: Follower::new(masters),
            lineage: None,
            allocated_ids: None,
            spread: Duration::MAX,
            registered_with: None,
            accepts_batches: false,
            authenticated_with: None,
            unreported_exits: None,
            n_authentications: 0,
            attempt: None,
            ping: None,
            ping_timeout: PING_TIMEOUT,
            lease: Default::default(),
            unresponsive: None,
            unknown_sender_logs: Limiter::new(1, UNKNOWN_SENDER_LOG_INTERVAL),
            unresponsive_logs: Limiter::new(1, UNRESPONSIVE_LOG_INTERVAL),
        }
    }

    fn leader(&self) -> Option<&Upid> {
        self.follower.leader().map(|leader| &leader.pid)
    }

    /// Returns whether the leader may be superseded: it is only assumed to lead, and has not reported its lineage.
    fn awaits_lineage(&self) -> bool {
        let is_assumed = self.follower.leader().is_some_and(|leader| leader.id.is_empty());
        is_assumed && self.lineage.is_some() && self.follower.detector().is_some()
    }

    /// Returns the leading master's hostname, for `/state`.
    pub(crate) fn master_hostname(&self) -> Option<&str> {
        self.follower.leader().map(|leader| leader.hostname.as_str())
    }

    /// The master that this agent is registered with.
    pub(crate) fn registered_with(&self) -> Option<&Upid> {
        self.registered_with.as_ref()
    }

    /// Returns the master that this agent is registered or registering with.
    pub(super) fn master(&self) -> Option<&Upid> {
        self.registered_with.as_ref().or(self.leader().filter(|_| !self.awaits_lineage()))
    }

    /// Returns whether to answer a ping: it must come from the master's node. An unregistered agent answers
    /// every ping, because that has no effect.
    fn may_ping(&self, from: &Upid) -> bool {
        self.registered_with.as_ref().is_none_or(|master| master.is_on_same_node(from))
    }
}

/// The agent's capabilities, as they are sent in messages.
pub(crate) fn capabilities() -> Vec<Capability> {
    CAPABILITIES.map(|can| Capability { r#type: Some(can as i32) }).into()
}

impl Agent {
    /// Returns whether a message is from the master. If not, logs that it is ignored.
    pub(super) fn admit_from_master(&mut self, from: &Upid, what: &str, ctx: &Context<Self>) -> bool {
        let is_master =
            self.registration.master().is_some_and(|master| match self.registration.registered_with {
                Some(_) => from == master,
                // Only the confirmation tells how the leader appears as a sender: with another address, or unverified under
                // Apache's protocol. A master may send a drain, a kill or a shutdown before the confirmation, or instead of it.
                None => ctx.is_same_process(from, master),
            });
        if !is_master {
            self.log_unknown_sender(from, what, ctx);
        }
        is_master
    }

    /// Logs an ignored message from another process, at most once per [`UNKNOWN_SENDER_LOG_INTERVAL`].
    fn log_unknown_sender(&mut self, from: &Upid, what: &str, ctx: &Context<Self>) {
        if self.registration.unknown_sender_logs.reserve_within(ctx.now(), Duration::ZERO).is_some() {
            let master = self.registration.master().map(Upid::to_string).unwrap_or_default();
            tracing::warn!(%from, what, master, "ignoring a message that is not from the master");
        }
    }

    /// If `say` is set, logs that the master is not responding, at most once per
    /// [`UNRESPONSIVE_LOG_INTERVAL`].
    fn log_unresponsive(&mut self, say: bool, ctx: &Context<Self>) {
        let is_due = self.registration.unresponsive_logs.reserve_within(ctx.now(), Duration::ZERO).is_some();
        if let (true, Some(master)) = (is_due && say, self.registration.leader()) {
            tracing::warn!(%master, "the master is not responding; retrying");
        }
    }

    pub(super) fn attempt_after(&mut self, wait: Duration, backoff: Backoff, ctx: &mut Context<Self>) {
        let timer = ctx.delay(wait, move |agent, ctx| {
            if agent.state == AgentState::Disconnected {
                if backoff.attempts() > 0 && backoff.attempts().is_multiple_of(ATTEMPTS_PER_AUTHENTICATION) {
                    agent.registration.authenticated_with = None;
                }
                agent.register(backoff, ctx);
            }
        });
        if let Some(earlier) = self.registration.attempt.replace(timer) {
            earlier.cancel();
        }
    }

    /// Asks who the agent was, then makes an attempt.
    fn register(&mut self, backoff: Backoff, ctx: &mut Context<Self>) {
        let Some(helpers) = &self.helpers else { return };
        let (current, asked) = (self.current(), self.current());
        let claim = ctx.dispatch(&helpers.identity, move |identity, _| identity.claim(&asked));
        ctx.then(claim, move |agent, claim, ctx| {
            let (Ok(claim), AgentState::Disconnected) = (claim, agent.state) else { return };
            if agent.current() == current {
                agent.register_with(claim, backoff, ctx);
            } else {
                agent.register(backoff, ctx);
            }
        });
    }

    fn register_with(&mut self, claim: Claim, mut backoff: Backoff, ctx: &mut Context<Self>) {
        let Some(master) = self.registration.leader().cloned() else { return };
        if self.registration.awaits_lineage() {
            return tracing::info!(%master, "the cluster was restored; waiting for the master to report its lineage");
        }
        // The backoff has grown, so the last attempt was not answered.
        if backoff.attempts() > 0 {
            self.log_unresponsive(true, ctx);
        }
        // Attempts would queue up in the connection and arrive with stale task lists.
        if self.registration.unresponsive.as_ref() == Some(&master) {
            return;
        }
        self.registration.follower.attempted(ctx.now());
        ctx.link(&master);
        if let Some(account) = self.security.account.clone()
            && self.registration.authenticated_with.as_ref() != Some(&master)
        {
            return self.authenticate_and_register(account, master, backoff, ctx);
        }
        self.registration.follower.registration_sent();
        let (version, resource_version_uuid) = self.version();
        if self.workload.info.id.is_none() {
            let message = RegisterSlaveMessage {
                slave: self.workload.info.clone(),
                checkpointed_resources: self.workload.checkpointed_resources.clone(),
                version,
                agent_capabilities: capabilities(),
                last_registration: claim.last_registration,
                epoch: claim.epoch,
                allocated_ids: self.registration.allocated_ids,
                conditions: self.conditions().to_vec(),
                resource_version_uuid,
            };
            ctx.send(&master, message);
        } else {
            self.launch_queued_tasks(ctx);
            self.registration.unreported_exits.get_or_insert_default();
            let mut message = self.workload.reregistration();
            message.version = version;
            message.conditions = self.conditions().to_vec();
            message.last_registration = claim.last_registration;
            message.epoch = claim.epoch;
            message.allocated_ids = self.registration.allocated_ids;
            message.agent_capabilities = capabilities();
            message.resource_version_uuid = resource_version_uuid;
            ctx.send(&master, message);
        }
        let wait = backoff.next_full_jitter(ctx.rng());
        self.attempt_after(wait, backoff, ctx);
    }

    /// Authenticates with the master using CRAM-MD5 (RFC 2195), then registers.
    fn authenticate_and_register(
        &mut self,
        account: Account,
        master: Upid,
        mut backoff: Backoff,
        ctx: &mut Context<Self>,
    ) {
        let process = ctx.upid().clone();
        let proved = cram_md5::authenticate(account, &master, &process, ctx);
        self.registration.n_authentications += 1;
        let attempt = self.registration.n_authentications;
        ctx.then(proved, move |agent, proved, ctx| {
            // A new attempt voids this one at the master, which would then refuse the registration.
            if attempt != agent.registration.n_authentications
                || agent.state != AgentState::Disconnected
                || agent.registration.leader() != Some(&master)
            {
                return;
            }
            match proved {
                Ok(Ok(())) => {
                    agent.registration.authenticated_with = Some(master);
                    agent.register(backoff, ctx);
                }
                // Retrying with the same credential cannot succeed.
                Ok(Err(AuthenticationError::Wrong)) => {
                    let why = format!("the master {master} rejected the credential in --credential");
                    agent.fail(why, ctx);
                }
                Ok(Err(why @ (AuthenticationError::Failed(_) | AuthenticationError::NoAccounts))) => {
                    tracing::warn!(%master, %why, "could not authenticate; retrying");
                    let wait = backoff.next_full_jitter(ctx.rng());
                    agent.attempt_after(wait, backoff, ctx);
                }
                Err(_) => {}
            }
        });
    }

    fn version(&self) -> (Option<String>, Option<Uuid>) {
        let version = Some(mesos_http::agent_version());
        (version, Some(Uuid { value: self.workload.settings.resource_version.clone() }))
    }

    pub(super) fn registered(
        &mut self,
        from: &Upid,
        message: SlaveRegisteredMessage,
        ctx: &mut Context<Self>,
    ) {
        // An agent with an ID reregisters instead, so a different ID is a stale response to an earlier
        // request.
        let reregisters = self.state == AgentState::Disconnected && self.workload.info.id.is_some();
        let is_late = reregisters && self.workload.info.id.as_ref() != Some(&message.slave_id);
        if !self.accept_from_master(from, "registered", ctx)
            || is_late
            || !self.accept_id(&message.slave_id, ctx)
        {
            return;
        }
        self.act(ctx, Workload::reconciled);
        self.checkpoint_agent_info();
        journal::run(self, ctx);
        // Otherwise the next attempt reregisters with this ID, which is in the registry.
        if self.registration.follower.awaits_confirmation() {
            self.connected(from, message.connection.unwrap_or_default(), ctx);
        }
    }

    pub(super) fn reregistered(
        &mut self,
        from: &Upid,
        message: SlaveReregisteredMessage,
        ctx: &mut Context<Self>,
    ) {
        // An agent without an ID never asked to reregister, so the response is for a previous agent at this
        // address.
        let is_late = self.workload.info.id.is_none() || !self.registration.follower.awaits_confirmation();
        if !self.accept_from_master(from, "re-registered", ctx)
            || is_late
            || !self.accept_id(&message.slave_id, ctx)
        {
            return;
        }
        self.connected(from, message.connection.unwrap_or_default(), ctx);
        // The drain may have been cancelled meanwhile. If not, our master repeats it, which Apache's does not.
        if self.registration.accepts_batches {
            self.act(ctx, Workload::cancel_drain);
        }
        for reconciliation in message.reconciliations {
            self.act(ctx, |workload| workload.reconcile(&reconciliation));
        }
        self.act(ctx, Workload::reconciled);
    }

    /// Stores the agent ID assigned by the master. The agent fails if it already has a different ID.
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

    fn connected(&mut self, master: &Upid, connection: MasterSlaveConnection, ctx: &mut Context<Self>) {
        self.registration.accepts_batches = connection.accepts_batches();
        let duration = |secs: Option<f64>| {
            secs.filter(|secs| secs.is_finite() && *secs > 0.0)
                .map(|secs| Duration::from_secs_f64(secs.min(1e9)))
        };
        self.registration.ping_timeout =
            duration(connection.total_ping_timeout_seconds).unwrap_or(PING_TIMEOUT);
        self.registration.lease.duration = duration(connection.lease_seconds);
        self.expect_ping(ctx);
        if self.state == AgentState::Running {
            // The master has handled a retry, which made it forget the revocable resources. Apache's master also waits for
            // this report before it considers an agent drained.
            return self.report_resources(master, ctx);
        }
        if let Some(attempt) = self.registration.attempt.take() {
            attempt.cancel();
        }
        tracing::info!(%master, agent = self.workload.agent_id().as_str(), "registered");
        self.state = AgentState::Running;
        self.registration.registered_with = Some(master.clone());
        // Link to the address that the master advertises: `exited` reports that one.
        ctx.link(master);
        self.request_lease(ctx);
        self.checkpoint_registration(ctx);
        self.resume_updates();
        self.report_resources(master, ctx);
        for exit in self.registration.unreported_exits.take().into_iter().flatten() {
            let successor = self.workload.caller(&exit.framework_id, &exit.executor_id);
            if !successor.is_ok_and(|it| it.state != ExecutorState::Terminated) {
                ctx.send(master, exit);
            }
        }
        self.report_health(ctx);
        self.helpers.iter().for_each(|helpers| helpers.routes.call(|routes, _| routes.registered()));
        if let Some(features) = &self.features {
            ctx.send(master, features.clone());
        }
        self.retry_operations(ctx);
    }

    fn current(&self) -> Current {
        let (hostname, ip) =
            (Some(self.workload.info.hostname.clone()), Some(self.workload.settings.ip.clone()));
        let mut disks = self.workload.checkpointed_resources.iter().filter_map(|it| it.disk.as_ref());
        let has_volumes = disks.any(|disk| disk.persistence.is_some());
        Current { id: self.id().cloned(), machine: MachineId { hostname, ip }, has_volumes }
    }

    /// Checkpoints the registration that the master has just confirmed.
    fn checkpoint_registration(&mut self, ctx: &mut Context<Self>) {
        let Some(identity) = self.helpers.as_ref().map(|it| it.identity.clone()) else { return };
        let current = self.current();
        identity.call(move |identity, _| identity.confirm(&current));
        // After the agent's ID, and before its first task: recovery expects a task log only from an agent that has registered.
        journal::wait(self, move |_, ctx| ctx.dispatch(&identity, IdentityManager::store).flatten());
        journal::run(self, ctx);
    }

    /// Reports an executor's exit, so that the master releases the executor's resources.
    pub(super) fn report_exit(&mut self, exit: ExitedExecutorMessage, ctx: &mut Context<Self>) {
        if let Some(master) = self.registration.registered_with() {
            ctx.send(master, exit);
        } else if let Some(exits) = &mut self.registration.unreported_exits {
            exits.push(exit);
        }
    }

    /// Sends the revocable resources and the unacknowledged operations.
    fn report_resources(&self, master: &Upid, ctx: &mut Context<Self>) {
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
        self.send_operation_updates(ctx);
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
            return self.log_unknown_sender(from, "ping", ctx);
        }
        ctx.send(from, PongSlaveMessage {});
        if self.state != AgentState::Running {
            return;
        }
        self.expect_ping(ctx);
        self.report_health(ctx);
        self.request_lease(ctx);
        if !message.connected {
            tracing::info!("the master considers this agent disconnected; registering again");
            self.disconnect(ctx);
        }
    }

    pub(super) fn read_clock(&mut self, from: &Upid, message: ReadClockMessage, ctx: &mut Context<Self>) {
        if self.registration.may_ping(from) {
            let time = ctx.wall_time().as_secs_f64();
            ctx.send(from, ClockReadingMessage { nonce: message.nonce, time });
        }
    }

    /// Handles an unresponsive link. If it is to the master, the agent stays registered but makes no new
    /// registration attempts.
    pub(super) fn master_unresponsive(&mut self, pid: &Upid) {
        if self.registration.master() == Some(pid) {
            self.registration.unresponsive = Some(pid.clone());
        }
    }

    /// Resumes registration attempts when an unresponsive master responds again.
    pub(super) fn master_responsive(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let was_unresponsive = self.registration.unresponsive.take_if(|master| master == pid).is_some();
        if was_unresponsive
            && self.state == AgentState::Disconnected
            && self.registration.leader() == Some(pid)
        {
            self.disconnect(ctx);
        }
    }

    /// Handles an exited process or a broken link. If it was the master, the agent reregisters.
    pub(super) fn master_lost(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        self.master_responsive(pid, ctx);
        if self.registration.master() == Some(pid) {
            self.registration.follower.link_broke();
        }
        if self.registration.leader() == Some(pid) && self.state == AgentState::Disconnected {
            self.registration.authenticated_with = None;
            // If there is a detector, it logs this.
            self.log_unresponsive(self.registration.follower.detector().is_none(), ctx);
        }
        if self.registration.registered_with() == Some(pid) && self.state == AgentState::Running {
            tracing::warn!(master = %pid, "lost the connection to the master");
            self.disconnect(ctx);
        }
    }
}

/// Returns the backoff between registration attempts. It starts at twice `--registration_backoff_factor`.
pub(super) fn registration_backoff(factor: Duration) -> Backoff {
    Backoff::new((factor * 2).max(BACKOFF_MIN), BACKOFF_MAX)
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
        assert_eq!(registration_backoff(Duration::ZERO).delay(), BACKOFF_MIN);
        assert_eq!(registration_backoff(Duration::from_secs(1)).delay(), Duration::from_secs(2));
        assert_eq!(registration_backoff(Duration::from_secs(3600)).delay(), BACKOFF_MAX);
    }
}
