//! The scheduler driver's actor: registers with the leading master and handles its messages.

use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::{Backoff, Context, Future, Process, Promise, Timer, Upid};
use mesos_api::inspection::{InspectTask, Inspection};
use mesos_api::internal::{
    DeactivateFrameworkMessage, ExecutorToFrameworkMessage, ExitedExecutorMessage, FrameworkErrorMessage,
    FrameworkRegisteredMessage, FrameworkReregisteredMessage, LostSlaveMessage, RescindResourceOfferMessage,
    ResourceOffersMessage, StatusUpdateMessage,
};
use mesos_api::internal::{ProgramChunkMessage, ReadProgramMessage};
use mesos_api::problems::{ProblemReport, ProblemRequest};
use mesos_api::v0::scheduler::call;
use mesos_api::v1::{FrameworkId, FrameworkInfo, MasterInfo};
use mesos_auth::cram_md5::AuthenticationError;
use mesos_auth::{Account, cram_md5};
use mesos_detector::{Follower, Leader, Masters, RetryAfter};

use super::auth_failure::AuthFailure;
use super::launch_backoff::LaunchBackoff;
use super::reconciliation::UnconfirmedTasks;
use super::session::{Registration, Session};
use super::{Scheduler, SchedulerCalls, SchedulerOptions, refuse_for};
use crate::Outcome;
use crate::backoff::{REGISTRATION_BACKOFF_MAX, spread_over};

/// How often in a row a driver authenticates again, before it gives up on a master that keeps refusing it as unauthenticated.
const REAUTHENTICATIONS_MAX: u32 = 5;

/// Delay from startup to the first check that a master has responded.
const FIRST_CHECK: Duration = Duration::from_millis(800);
/// The time between later checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Agents that are lost within this time share one reconciliation.
const AGENT_LOSS_WINDOW: Duration = Duration::from_millis(50);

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
    /// The master that the driver has authenticated with.
    authenticated_with: Option<Upid>,
    /// Identifies the latest authentication attempt.
    n_authentications: u64,
    /// How often the driver will still authenticate again if the master has forgotten a successful authentication.
    reauthentications_left: Option<u32>,
    has_begun: bool,
    /// Identifies the current registration, so that reconciliation timers of earlier registrations are ignored.
    n_registrations: u64,
    /// Whether a reconciliation is scheduled because an agent was lost.
    is_agent_loss_pending: bool,
    launch_backoff: LaunchBackoff,
    ended: Option<Promise<Outcome>>,
}

impl<S: Scheduler> Process for SchedulerProcess<S> {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(Self::framework_registered);
        ctx.install_from(Self::framework_reregistered);
        ctx.install_from(Self::resource_offers);
        ctx.install_from(Self::rescind_offer);
        ctx.install_from(Self::status_update);
        ctx.install_from(Self::lost_agent);
        ctx.install_from(Self::exited_executor);
        ctx.install_from(Self::executor_message);
        ctx.install_from(Self::framework_error);
        ctx.install_from(Self::come_back);
        ctx.install_from(Self::report_problems);
        ctx.install_ask(Self::inspect_task);
        ctx.install_ask(Self::read_file);
        if !self.options.manual_registration {
            self.register(ctx);
        }
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        if self.session.is_aborted() {
            return;
        }
        if self.follower.detector() == Some(pid) {
            return self.fail("the driver's leader detector terminated".to_owned(), ctx);
        }
        if self.session.master() == Some(pid) {
            self.follower.link_broke();
            if self.disconnected(ctx) {
                self.register_soon(ctx);
            }
        }
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        if let Some(detector) = self.follower.detector() {
            ctx.terminate(detector);
        }
    }
}

impl<S: Scheduler> SchedulerProcess<S> {
    /// Creates the actor and a future that resolves with its outcome.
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
            backoff: Backoff::new(options.registration_backoff, REGISTRATION_BACKOFF_MAX),
            options,
            retry: None,
            authenticated_with: None,
            n_authentications: 0,
            reauthentications_left: None,
            has_begun: false,
            n_registrations: 0,
            is_agent_loss_pending: false,
            launch_backoff: LaunchBackoff::default(),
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

    /// Returns the scheduler.
    pub fn scheduler(&mut self) -> &mut S {
        &mut self.scheduler
    }

    /// Starts leader detection, and registers with each leader in turn.
    pub(super) fn register(&mut self, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.has_begun, true) {
            return;
        }
        self.follow(ctx);
        if S::RECONCILIATION.is_some() {
            self.reconcile_overdue(ctx);
        }
        ctx.delay(FIRST_CHECK, |process, ctx| process.check_for_master(FIRST_CHECK, ctx));
    }

    fn follow(&mut self, ctx: &mut Context<Self>) {
        match self.follower.start(ctx, Self::leader_changed) {
            Ok(Some(appointed)) => self.leader_changed(Some(appointed), Duration::MAX, ctx),
            Ok(None) => {}
            Err(error) => self.fail(format!("cannot start the driver's leader detector: {error}"), ctx),
        }
    }

    /// Calls `Scheduler::no_master` if the framework is not registered, and schedules the next check.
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

    /// Registers with a leader that the embedding program has detected.
    pub fn set_master(&mut self, master: Upid, ctx: &mut Context<Self>) {
        let leader = Masters::from(master).appointed();
        if self.follower.leader() != leader.as_ref() {
            self.leader_changed(leader, Duration::MAX, ctx);
        }
    }

    /// Handles a new leader, the loss of the leader, or the same leader becoming reachable again.
    fn leader_changed(&mut self, leader: Option<Leader>, spread: Duration, ctx: &mut Context<Self>) {
        if self.session.is_aborted() {
            return;
        }
        let is_same = self.follower.set_leader(leader);
        if is_same && self.session.is_connected() {
            return;
        }
        // Disconnect before switching masters, so that calls made from the `disconnected` callback are
        // dropped.
        self.disconnected(ctx);
        self.session.follow(self.follower.leader().map(|leader| &leader.pid));
        self.cancel_retry();
        if self.follower.leader().is_some() {
            // The backoff grew while no master was responding, but this one is up.
            self.backoff.reset();
            // Jitter is needed only after a failover, when all frameworks reregister at once.
            let spread = if self.session.framework_id().is_some() { spread } else { Duration::ZERO };
            let wait = spread_over(self.backoff, spread, ctx.rng()).max(self.follower.wait_min(ctx.now()));
            self.retry_after(wait, ctx);
        }
    }

    /// Switches to the address that the master responded from, which may differ from the one the driver used.
    fn answered(&mut self, from: &Upid, ctx: &Context<Self>) {
        if self.session.master().is_some_and(|master| ctx.is_same_process(from, master)) {
            self.session.answered_by(from);
        }
    }

    /// Handles an overloaded master's request to retry later.
    fn come_back(&mut self, from: &Upid, message: RetryAfter, ctx: &mut Context<Self>) {
        self.answered(from, ctx);
        let waiting = !self.session.is_connected() && !self.session.is_aborted();
        if waiting && self.session.master() == Some(from) {
            let wait = message.wait(ctx.rng());
            self.retry_after(wait, ctx);
        }
    }

    /// Sends `SUBSCRIBE`, and retries with backoff until the master responds.
    fn subscribe(&mut self, ctx: &mut Context<Self>) {
        if self.session.is_connected() || self.session.is_aborted() {
            return;
        }
        let Some(master) = self.session.master().cloned() else { return };
        self.follower.attempted(ctx.now());
        // Link on every attempt, because a broken link is not restored automatically.
        ctx.link(&master);
        if let Some(account) = self.options.account.clone()
            && self.authenticated_with.as_ref() != Some(&master)
        {
            return self.authenticate_and_subscribe(account, master, ctx);
        }
        ctx.send(&master, self.session.subscribe());
        self.follower.registration_sent();
        let wait = self.backoff.next_equal_jitter(ctx.rng());
        self.retry_after(wait, ctx);
    }

    /// Authenticates with the master using CRAM-MD5 (RFC 2195), then subscribes.
    fn authenticate_and_subscribe(&mut self, account: Account, master: Upid, ctx: &mut Context<Self>) {
        let (process, principal) = (ctx.upid().clone(), account.principal.clone());
        let proved = cram_md5::authenticate(account, &master, &process, ctx);
        self.n_authentications += 1;
        let attempt = self.n_authentications;
        ctx.then(proved, move |this, proved, ctx| {
            // A new attempt voids this one at the master, which would then refuse the subscription.
            if attempt != this.n_authentications {
                return;
            }
            // A message from the master may have changed the address under which the session knows it.
            let Some(master) = this.session.master().filter(|it| ctx.is_same_process(it, &master)).cloned() else {
                return;
            };
            match proved {
                Ok(Ok(())) => {
                    this.session.authenticated_as(principal);
                    this.reauthentications_left.get_or_insert(REAUTHENTICATIONS_MAX);
                    this.authenticated_with = Some(master);
                    this.subscribe(ctx);
                }
                Ok(Err(AuthenticationError::NoAccounts)) => {
                    tracing::warn!(%master, "the master does not support authentication; registering without a credential");
                    this.authenticated_with = Some(master);
                    this.subscribe(ctx);
                }
                Ok(Err(why @ AuthenticationError::Wrong)) => this.fail(why.to_string(), ctx),
                Ok(Err(AuthenticationError::Failed(why))) => {
                    tracing::warn!(%master, why, "could not authenticate; retrying");
                    let wait = this.backoff.next_equal_jitter(ctx.rng());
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

    /// Handles the loss of the master. Returns true if the framework was registered with it.
    fn disconnected(&mut self, ctx: &mut Context<Self>) -> bool {
        // The master drops the authentication along with the link.
        self.authenticated_with = None;
        let was_connected = self.session.lost();
        if was_connected {
            let master = self.session.master().map(Upid::to_string).unwrap_or_default();
            tracing::warn!(master, "lost the connection to the master");
            self.with(ctx, |scheduler, calls| scheduler.disconnected(calls));
        }
        was_connected
    }

    /// Reregisters after a short delay, since a master that has just exited needs time to restart.
    fn register_soon(&mut self, ctx: &mut Context<Self>) {
        self.backoff.reset();
        let wait = self.backoff.next_equal_jitter(ctx.rng());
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
        if !self.follower.awaits_confirmation() {
            return;
        }
        self.answered(from, ctx);
        let registration = self.session.registered(from, id);
        if registration == Registration::Ignored {
            return;
        }
        tracing::debug!(%from, "registered");
        if let Some(master) = self.session.master().cloned() {
            // Link to the address that the master responded from, because `exited` reports that one.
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
        self.n_registrations += 1;
        self.reauthentications_left = None;
        self.reconcile(self.n_registrations, 0, ctx);
    }

    /// Runs a reconciliation round and schedules the next round, for as long as this registration lasts.
    fn reconcile(&mut self, registration: u64, round: u32, ctx: &mut Context<Self>) {
        let Some(schedule) = S::RECONCILIATION else { return };
        if registration != self.n_registrations || !self.session.is_connected() {
            return;
        }
        self.with(ctx, |scheduler, calls| scheduler.reconcile(calls));
        ctx.delay(schedule.interval_after(round), move |process, ctx| {
            process.reconcile(registration, round.saturating_add(1), ctx);
        });
    }

    /// Periodically reconciles the tasks whose status update is overdue.
    fn reconcile_overdue(&mut self, ctx: &mut Context<Self>) {
        if self.session.is_connected() {
            let tasks = self.session.unconfirmed.take_overdue();
            self.with(ctx, |_, calls| calls.reconcile_tasks(tasks));
        }
        ctx.delay(UnconfirmedTasks::CHECK_INTERVAL, Self::reconcile_overdue);
    }

    /// A new leader sends no updates for the tasks of an agent that never reregistered, because it does not know them.
    fn reconcile_after_agent_loss(&mut self, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.is_agent_loss_pending, true) {
            return;
        }
        ctx.delay(AGENT_LOSS_WINDOW, |process, ctx| {
            process.is_agent_loss_pending = false;
            let tasks = process.session.unconfirmed.take_all();
            process.with(ctx, |_, calls| calls.reconcile_tasks(tasks));
        });
    }

    fn resource_offers(&mut self, from: &Upid, message: ResourceOffersMessage, ctx: &mut Context<Self>) {
        if self.session.is_registered_with(from) {
            tracing::debug!(offers = message.offers.len(), "offers received");
            self.session.offered(&message.offers, message.pids);
            let mut offers = message.offers;
            offers.retain(|offer| {
                let Some(wait) = self.launch_backoff.remaining(&offer.agent_id, ctx.now()) else {
                    return true;
                };
                self.with(ctx, |_, calls| calls.decline(vec![offer.id.clone()], Some(refuse_for(wait))));
                false
            });
            if !offers.is_empty() {
                self.with(ctx, |scheduler, calls| scheduler.resource_offers(calls, offers));
            }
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
            self.session.set_agent_address(agent, pid);
        }
        let mut status = update.status;
        // An update without a uuid comes from the master itself and needs no acknowledgement.
        status.uuid = update.uuid.filter(|uuid| !uuid.is_empty());
        status.timestamp = status.timestamp.or(Some(update.timestamp));
        status.agent_id = status.agent_id.or(update.slave_id);
        status.executor_id = status.executor_id.or(update.executor_id);
        self.session.unconfirmed.confirm(&status.task_id);
        if S::LAUNCH_BACKOFF
            && let Some(agent) = &status.agent_id
        {
            self.launch_backoff.record(agent, status.state(), ctx.now());
        }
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
            self.launch_backoff.reset(&message.slave_id);
            self.reconcile_after_agent_loss(ctx);
            self.with(ctx, |scheduler, calls| scheduler.agent_lost(calls, &message.slave_id));
        }
    }

    fn report_problems(&mut self, from: &Upid, request: ProblemRequest, ctx: &mut Context<Self>) {
        if self.session.is_registered_with(from) {
            let problems = self.with(ctx, |scheduler, calls| scheduler.problems(calls, request));
            if let Some(master) = self.session.connected_to() {
                ctx.send(master, ProblemReport::bounded(problems));
            }
        }
    }

    fn is_asked_by_leader(&self, ctx: &Context<Self>) -> bool {
        ctx.sender()
            .is_some_and(|asker| self.session.is_registered_with(&asker.with_id(mesos_api::MASTER_ID)))
    }

    fn read_file(
        &mut self,
        read: ReadProgramMessage,
        ctx: &mut Context<Self>,
    ) -> Future<ProgramChunkMessage> {
        if self.is_asked_by_leader(ctx)
            && let Some(chunk) = self.scheduler.read_file(&read)
        {
            return chunk;
        }
        Future::ready(cfg_select! {
            feature = "ship" => crate::ship::read_chunk(&read),
            _ => ProgramChunkMessage { not_found: Some(true), data: None },
        })
    }

    fn inspect_task(&mut self, request: InspectTask, ctx: &mut Context<Self>) -> Future<Inspection> {
        if !self.is_asked_by_leader(ctx) {
            return Future::ready(Inspection::Failed("only the leading master may ask".to_owned()));
        }
        self.scheduler.inspect_task(request)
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
        // The master lost its connection to this driver. That is not a framework error, so reregister.
        if message.message == FRAMEWORK_DISCONNECTED {
            if self.disconnected(ctx) {
                self.register_soon(ctx);
            }
            return;
        }
        // The master drops an authentication when its own link to the driver breaks, or when an earlier attempt arrives late.
        // The driver sees neither.
        if AuthFailure::from_message(&message.message) == Some(AuthFailure::NotAuthenticated)
            && let Some(left @ 1..) = &mut self.reauthentications_left
        {
            *left -= 1;
            tracing::warn!(master = %from, "the master has dropped the authentication; authenticating again");
            self.disconnected(ctx);
            return self.register_soon(ctx);
        }
        self.fail(message.message, ctx);
    }

    /// Reports an unrecoverable error to the scheduler and aborts.
    fn fail(&mut self, reason: String, ctx: &mut Context<Self>) {
        tracing::error!(reason, "aborting the driver");
        self.with(ctx, |scheduler, calls| scheduler.error(calls, &reason));
        self.abort(Some(reason), ctx);
    }

    /// Stops the driver. Without `failover`, the master also tears down the framework and kills its tasks.
    pub(super) fn stop(&mut self, failover: bool, ctx: &mut Context<Self>) {
        if let Some(master) = self.session.registered_at().filter(|_| !failover) {
            ctx.send(master, self.session.call(call::Type::Teardown));
        }
        self.finish(Outcome::Stopped);
        ctx.terminate_self();
    }

    /// Deactivates the framework and stops all callbacks. Tasks keep running, but the framework gets no
    /// offers.
    pub(super) fn abort(&mut self, reason: Option<String>, ctx: &mut Context<Self>) {
        // A callback may have aborted the session already. Only the first abort deactivates the framework.
        let master = self.session.registered_at().filter(|_| self.ended.is_some());
        if let (Some(master), Some(id)) = (master, self.session.framework_id()) {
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
