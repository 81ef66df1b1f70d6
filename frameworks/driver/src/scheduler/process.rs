//! The actor of a scheduler's driver: registers with the leading master and handles its messages.

use std::time::Duration;

use api::internal::{
    DeactivateFrameworkMessage, ExecutorToFrameworkMessage, ExitedExecutorMessage, FrameworkErrorMessage,
    FrameworkRegisteredMessage, FrameworkReregisteredMessage, LostSlaveMessage, RescindResourceOfferMessage,
    ResourceOffersMessage, StatusUpdateMessage,
};
use api::v0::scheduler::call;
use api::v1::{FrameworkId, FrameworkInfo, MasterInfo};
use auth::Account;
use auth::cram_md5::{self, Refused};
use detector::{ComeBack, Follower, Leader, Masters};
use libprocess::{Context, Future, Process, Promise, Timer, Upid};

use super::session::{Registration, Session};
use super::{Scheduler, SchedulerCalls, SchedulerOptions};
use crate::driver::Outcome;
use crate::driver::backoff::Backoff;

/// The time from the start of a driver to its first check that a master has answered.
const FIRST_CHECK: Duration = Duration::from_millis(800);
/// The time between later checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The error that a master sends to a driver whose connection it has lost.
const FRAMEWORK_DISCONNECTED: &str = "Framework disconnected";

/// The actor behind a [`SchedulerDriver`](super::SchedulerDriver). Spawn it directly only in a simulation, which has no
/// [`Node`](libprocess::Node).
pub struct SchedulerProcess<S: Scheduler> {
    scheduler: S,
    pub(super) session: Session,
    follower: Follower,
    options: SchedulerOptions,
    backoff: Backoff,
    retry: Option<Timer>,
    /// The master to which it has proved who it is.
    proved_to: Option<Upid>,
    has_begun: bool,
    ended: Option<Promise<Outcome>>,
}

impl<S: Scheduler> Process for SchedulerProcess<S> {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::framework_registered);
        ctx.install(Self::framework_reregistered);
        ctx.install(Self::resource_offers);
        ctx.install(Self::rescind_offer);
        ctx.install(Self::status_update);
        ctx.install(Self::lost_agent);
        ctx.install(Self::exited_executor);
        ctx.install(Self::executor_message);
        ctx.install(Self::framework_error);
        ctx.install(Self::come_back);
        if !self.options.registers_later {
            self.register(ctx);
        }
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        if self.session.is_aborted() {
            return;
        }
        if self.follower.detector() == Some(pid) {
            return self.give_up("the detector of the driver has ended".to_owned(), ctx);
        }
        if self.session.master() == Some(pid) && self.disconnected(ctx) {
            self.register_soon(ctx);
        }
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        if let Some(detector) = self.follower.detector() {
            ctx.terminate(detector);
        }
    }
}

impl<S: Scheduler> SchedulerProcess<S> {
    /// The actor, and a future with its outcome.
    pub fn new(
        scheduler: S,
        framework: FrameworkInfo,
        masters: impl Into<Masters>,
        options: SchedulerOptions,
    ) -> (SchedulerProcess<S>, Future<Outcome>) {
        let (promise, future) = Promise::new();
        let process = SchedulerProcess {
            scheduler,
            session: Session::new(framework, options.suppressed_roles.clone()),
            follower: Follower::new(masters),
            backoff: Backoff::new(options.registration_backoff),
            options,
            retry: None,
            proved_to: None,
            has_begun: false,
            ended: Some(promise),
        };
        (process, future)
    }

    /// Calls `f` with the scheduler and its calls.
    pub fn with<R>(
        &mut self,
        ctx: &mut Context<Self>,
        f: impl FnOnce(&mut S, &mut SchedulerCalls<'_, S>) -> R,
    ) -> R {
        let mut calls = SchedulerCalls::new(&mut self.session, &mut self.ended, ctx);
        f(&mut self.scheduler, &mut calls)
    }

    /// The scheduler, without its calls.
    pub fn scheduler(&mut self) -> &mut S {
        &mut self.scheduler
    }

    /// Finds the leading master, and registers with it and with each later one.
    pub(super) fn register(&mut self, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.has_begun, true) {
            return;
        }
        self.follow(ctx);
        ctx.delay(FIRST_CHECK, |process, ctx| process.check_for_master(FIRST_CHECK, ctx));
    }

    fn follow(&mut self, ctx: &mut Context<Self>) {
        match self.follower.start(ctx, Self::leader_is) {
            Ok(Some(appointed)) => self.leader_is(Some(appointed), Duration::MAX, ctx),
            Ok(None) => {}
            Err(error) => self.give_up(format!("cannot start the detector of the driver: {error}"), ctx),
        }
    }

    /// Tells the scheduler if no master has registered the framework yet.
    fn check_for_master(&mut self, since_start: Duration, ctx: &mut Context<Self>) {
        let next = since_start + CHECK_INTERVAL;
        ctx.delay(CHECK_INTERVAL, move |process, ctx| process.check_for_master(next, ctx));
        ctx.then(self.follower.why_no_leader(since_start), move |process, why, ctx| {
            let session = &process.session;
            if let (Ok(Some(why)), false) = (why, session.is_connected() || session.is_aborted()) {
                process.with(ctx, |scheduler, calls| scheduler.no_master(calls, &why, since_start));
            }
        });
    }

    /// The program that runs this driver has found the leader itself. Registers with that one.
    pub fn detected(&mut self, master: Upid, ctx: &mut Context<Self>) {
        let leader = Masters::from(master).appointed();
        if self.follower.leader() != leader.as_ref() {
            self.leader_is(leader, Duration::MAX, ctx);
        }
    }

    /// Another master leads, none leads, or the same leader can be reached again.
    fn leader_is(&mut self, leader: Option<Leader>, spread: Duration, ctx: &mut Context<Self>) {
        if self.session.is_aborted() {
            return;
        }
        let is_same = self.follower.set_leader(leader);
        if is_same && self.session.is_connected() {
            return;
        }
        // Before the session gets the new master: calls that the scheduler makes in `disconnected` are dropped.
        self.disconnected(ctx);
        self.session.follow(self.follower.leader().map(|leader| &leader.pid));
        self.cancel_retry();
        if self.follower.leader().is_some() {
            // The waits have grown while no master answered; this one runs.
            self.backoff.reset();
            // Only those that come back after a failover all come at once.
            let spread = if self.session.framework_id().is_some() { spread } else { Duration::ZERO };
            let wait = self.backoff.spread_over(spread, ctx.rng()).max(self.follower.wait_min(ctx.now()));
            self.retry_after(wait, ctx);
        }
    }

    /// The master may answer from another address than the driver asked. Expects messages from that one then.
    fn answered(&mut self, from: &Upid, ctx: &Context<Self>) {
        if self.session.master().is_some_and(|master| ctx.is_same_process(from, master)) {
            self.session.answered_by(from);
        }
    }

    /// The master has too much to do.
    fn come_back(&mut self, from: &Upid, message: ComeBack, ctx: &mut Context<Self>) {
        self.answered(from, ctx);
        let waiting = !self.session.is_connected() && !self.session.is_aborted();
        if waiting && self.session.master() == Some(from) {
            let wait = message.wait(ctx.rng());
            self.retry_after(wait, ctx);
        }
    }

    /// Asks the master to register the framework, and repeats that until it answers.
    fn subscribe(&mut self, ctx: &mut Context<Self>) {
        if self.session.is_connected() || self.session.is_aborted() {
            return;
        }
        let Some(master) = self.session.master().cloned() else { return };
        self.follower.attempted(ctx.now());
        // At each attempt: a broken link does not come back by itself.
        ctx.link(&master);
        if let Some(account) = self.options.account.clone()
            && self.proved_to.as_ref() != Some(&master)
        {
            return self.prove(account, master, ctx);
        }
        ctx.send(&master, self.session.subscribe());
        let wait = self.backoff.next(ctx.rng());
        self.retry_after(wait, ctx);
    }

    /// Proves to the master who this is, and registers then.
    fn prove(&mut self, account: Account, master: Upid, ctx: &mut Context<Self>) {
        let process = ctx.upid().clone();
        let proved = cram_md5::authenticate(account, &master, &process, ctx);
        ctx.then(proved, move |this, proved, ctx| {
            if this.session.master() != Some(&master) {
                return;
            }
            match proved {
                Ok(Ok(())) => {
                    this.proved_to = Some(master);
                    this.subscribe(ctx);
                }
                Ok(Err(Refused::NoAccounts)) => {
                    tracing::warn!(%master, "the master authenticates nobody; registering without the account");
                    this.proved_to = Some(master);
                    this.subscribe(ctx);
                }
                Ok(Err(why @ Refused::Wrong)) => this.give_up(why.to_string(), ctx),
                Ok(Err(Refused::Failed(why))) => {
                    tracing::warn!(%master, why, "could not authenticate; still trying");
                    let wait = this.backoff.next(ctx.rng());
                    this.retry_after(wait, ctx);
                }
                Err(_) => {}
            }
        });
    }

    fn retry_after(&mut self, wait: Duration, ctx: &mut Context<Self>) {
        self.cancel_retry();
        self.retry = Some(ctx.delay(wait, Self::subscribe));
    }

    fn cancel_retry(&mut self) {
        if let Some(retry) = self.retry.take() {
            retry.cancel();
        }
    }

    /// The master is lost. True if the framework was registered with it.
    fn disconnected(&mut self, ctx: &mut Context<Self>) -> bool {
        // The master forgets it with the link.
        self.proved_to = None;
        let was_connected = self.session.lost();
        if was_connected {
            let master = self.session.master().map(Upid::to_string).unwrap_or_default();
            tracing::warn!(master, "the master is lost");
            self.with(ctx, |scheduler, calls| scheduler.disconnected(calls));
        }
        was_connected
    }

    /// Registers again after a short wait: a master that has just ended needs time to restart.
    fn register_soon(&mut self, ctx: &mut Context<Self>) {
        self.backoff.reset();
        let wait = self.backoff.next(ctx.rng());
        self.retry_after(wait, ctx);
    }

    fn framework_registered(
        &mut self,
        from: &Upid,
        message: FrameworkRegisteredMessage,
        ctx: &mut Context<Self>,
    ) {
        self.registered(from, message.framework_id, message.master_info, ctx);
    }

    fn framework_reregistered(
        &mut self,
        from: &Upid,
        message: FrameworkReregisteredMessage,
        ctx: &mut Context<Self>,
    ) {
        self.registered(from, message.framework_id, message.master_info, ctx);
    }

    fn registered(&mut self, from: &Upid, id: FrameworkId, master: MasterInfo, ctx: &mut Context<Self>) {
        self.answered(from, ctx);
        let registration = self.session.registered(from, id);
        if registration == Registration::Ignored {
            return;
        }
        tracing::debug!(%from, "registered");
        if let Some(master) = self.session.master().cloned() {
            // To the address of its answer: `exited` names that one.
            ctx.link(&master);
            if let Some(update) = self.session.missed_update() {
                ctx.send(&master, update);
            }
        }
        self.backoff.reset();
        self.cancel_retry();
        self.with(ctx, |scheduler, calls| match registration {
            Registration::First(id) => scheduler.registered(calls, &id, &master),
            Registration::Again => scheduler.reregistered(calls, &master),
            Registration::Ignored => {}
        });
    }

    fn resource_offers(&mut self, from: &Upid, message: ResourceOffersMessage, ctx: &mut Context<Self>) {
        if self.session.is_registered_with(from) {
            tracing::debug!(offers = message.offers.len(), "offers received");
            self.session.offered(&message.offers, message.pids);
            self.with(ctx, |scheduler, calls| scheduler.resource_offers(calls, message.offers));
        }
    }

    fn rescind_offer(&mut self, from: &Upid, message: RescindResourceOfferMessage, ctx: &mut Context<Self>) {
        if self.session.is_registered_with(from) {
            self.with(ctx, |scheduler, calls| scheduler.offer_rescinded(calls, &message.offer_id));
        }
    }

    fn status_update(&mut self, from: &Upid, message: StatusUpdateMessage, ctx: &mut Context<Self>) {
        if !self.session.is_registered_with(from) {
            return;
        }
        let update = message.update;
        if let (Some(agent), Some(pid)) = (&update.slave_id, message.pid) {
            self.session.agent_is_at(agent, pid);
        }
        let mut status = update.status;
        // An update without a uuid comes from the master itself and needs no acknowledgement.
        status.uuid = update.uuid.filter(|uuid| !uuid.is_empty());
        status.timestamp = status.timestamp.or(Some(update.timestamp));
        status.agent_id = status.agent_id.or(update.slave_id);
        status.executor_id = status.executor_id.or(update.executor_id);
        let acknowledgement =
            super::calls::acknowledgement(&status).filter(|_| self.options.implicit_acknowledgements);
        self.with(ctx, |scheduler, calls| scheduler.status_update(calls, status));
        if let Some(acknowledgement) = acknowledgement {
            self.with(ctx, |_, calls| calls.send_acknowledgement(acknowledgement));
        }
    }

    fn lost_agent(&mut self, from: &Upid, message: LostSlaveMessage, ctx: &mut Context<Self>) {
        if self.session.is_registered_with(from) {
            self.session.agent_lost(&message.slave_id);
            self.with(ctx, |scheduler, calls| scheduler.agent_lost(calls, &message.slave_id));
        }
    }

    fn exited_executor(&mut self, from: &Upid, message: ExitedExecutorMessage, ctx: &mut Context<Self>) {
        if self.session.is_registered_with(from) {
            self.with(ctx, |scheduler, calls| {
                scheduler.executor_lost(calls, &message.executor_id, &message.slave_id, message.status);
            });
        }
    }

    /// These messages come directly from agents, or through the master.
    fn executor_message(
        &mut self,
        from: &Upid,
        message: ExecutorToFrameworkMessage,
        ctx: &mut Context<Self>,
    ) {
        let agent = self.session.agent(&message.slave_id);
        let is_known = self.session.is_registered_with(from)
            || agent.is_some_and(|agent| ctx.is_same_process(from, &agent));
        if !is_known {
            return tracing::debug!(%from, "ignoring a message of an unknown agent");
        }
        if !self.session.is_aborted() && self.session.framework_id() == Some(&message.framework_id) {
            self.with(ctx, |scheduler, calls| {
                scheduler.framework_message(calls, &message.executor_id, &message.slave_id, &message.data);
            });
        }
    }

    fn framework_error(&mut self, from: &Upid, message: FrameworkErrorMessage, ctx: &mut Context<Self>) {
        self.answered(from, ctx);
        if self.session.is_aborted() || self.session.master() != Some(from) {
            return;
        }
        // The master has lost its connection to this driver. That is no error of the framework.
        if message.message == FRAMEWORK_DISCONNECTED {
            if self.disconnected(ctx) {
                self.register_soon(ctx);
            }
            return;
        }
        self.give_up(message.message, ctx);
    }

    /// Tells the scheduler why the driver cannot go on, and aborts.
    fn give_up(&mut self, reason: String, ctx: &mut Context<Self>) {
        tracing::error!(reason, "the driver gives up");
        self.with(ctx, |scheduler, calls| scheduler.error(calls, &reason));
        self.abort(Some(reason), ctx);
    }

    /// Ends this driver. Without `failover` the master also removes the framework and ends its tasks.
    pub(super) fn stop(&mut self, failover: bool, ctx: &mut Context<Self>) {
        if let Some(master) = self.session.registered_at().filter(|_| !failover) {
            ctx.send(master, self.session.call(call::Type::Teardown));
        }
        self.finish(Outcome::Stopped);
        ctx.terminate_self();
    }

    /// Ends the connection and all calls of the scheduler. Tasks go on running; the framework gets no offers.
    pub(super) fn abort(&mut self, reason: Option<String>, ctx: &mut Context<Self>) {
        if let (Some(master), Some(id)) = (self.session.connected_to(), self.session.framework_id()) {
            ctx.send(master, DeactivateFrameworkMessage { framework_id: id.clone() });
        }
        self.cancel_retry();
        self.session.abort();
        self.finish(Outcome::Aborted(reason));
    }

    fn finish(&mut self, outcome: Outcome) {
        if let Some(ended) = self.ended.take() {
            ended.set(outcome);
        }
    }
}
