//! The proxy: the process that has an actor's stable name. It runs on the program's node, forwards messages to the current
//! instance of the actor, and replaces an instance that has failed.
//!
//! It forwards to at most one instance, and delivers no message twice. It replaces an instance only when its
//! process is known to be gone, the master has given up on its agent, or its `unreachable_timeout` has
//! expired.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use libprocess::daemon::{ASK_CANCELLED, DaemonContext};
use libprocess::http::RouteOptions;
use libprocess::state::{StateStore, StoreError};
use libprocess::{
    Backoff, Context, ExitReason, Future, Process, Promise, RestartHistory, StopError, Time, Timer,
    Undeliverable, Upid,
};
use mesos_api::inspection::Inspection;

use crate::error::ActorError;
use crate::host::{ActorExited, Cancel, Ending, Forward, Ping, Poll, RELINK_DELAY, Start, Stop};
use crate::http::{self, HttpCall};
use crate::launcher::{InstanceEvent, LaunchRequest, Launcher, Placement};
use crate::outbox::Outbox;
use crate::spec::{ActorOptions, TaskSpec};
use crate::state::{Owner, ReadState, Stored, WriteState};

const MAX_START_FAILURES_PER_AGENT: usize = 3;
const MAX_START_FAILURES: usize = 10;
/// The delay after a failure that is not the actor's own.
const RELAUNCH_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(10));
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
const HANDSHAKE_ATTEMPTS: u32 = 10;
/// How long to wait for the launcher to say why a host is gone.
const REASON_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before a poll, so that one poll acknowledges many messages.
const POLL_DELAY: Duration = Duration::from_millis(5);
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long after its deadline a host has to report what a stop has dropped.
const STOP_REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const STOP_RESEND_INTERVAL: Duration = Duration::from_secs(1);

/// The final result of an actor. It outlives the proxy.
pub(crate) type FinalResult = OnceLock<Result<(), ActorError>>;

/// The states of an instance, in order.
enum State {
    /// Waits for the backoff, for resources, or for the executor.
    Launching,
    /// Waits for the host to answer [`Start`].
    Connecting,
    /// Messages are forwarded.
    Running(Upid, Placement),
}

pub(crate) struct Proxy {
    launcher: Arc<dyn Launcher>,
    store: Arc<dyn StateStore>,
    start: Start,
    spec: TaskSpec,
    stop_timeout: Duration,
    unreachable_timeout: Duration,
    /// Identifies the current instance. Events of earlier instances are ignored.
    task_id: String,
    state: State,
    /// How the last instance that ran has ended.
    last_exit: ExitReason,
    is_exit_reported: bool,
    is_unresponsive: bool,
    is_stuck: bool,
    outbox: Outbox,
    /// Set from the start of a poll until the host answers. It replaces the instance if it fires.
    poll_deadline: Option<Timer>,
    restarts: RestartHistory,
    relaunch_backoff: Backoff,
    /// The agent of each failed start since the actor last ran.
    start_failures: Vec<String>,
    /// Set when a stop begins.
    stop_deadline: Option<Time>,
    ready: Vec<Promise<Placement>>,
    result: Arc<FinalResult>,
}

impl Process for Proxy {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(Self::actor_exited);
        ctx.install_ask(Self::read_state);
        ctx.install_ask(Self::write_state);
        ctx.install_ask(|_, Ping, _| ());
        ctx.install_fallback(Self::forward);
        ctx.route_with(
            "/",
            RouteOptions { catch_all: true, ..RouteOptions::default() },
            |proxy, request, ctx| {
                // Through the outbox, so that the request waits for an instance like any message.
                let reply =
                    ctx.ask(ctx.pid(), HttpCall::to_actor(&proxy.start.name, &request), http::TIMEOUT);
                reply.outcome().map(http::response)
            },
        );
        self.launch_after(Duration::ZERO, ctx);
    }

    /// The host is gone for certain, so there is no need to wait until the master gives up on its agent.
    fn exited(&mut self, host: &Upid, ctx: &mut Context<Self>) {
        Self::unless_replaced(
            host.id().to_owned(),
            InstanceEvent::Lost("its process has exited".to_owned()),
            ctx,
        );
    }

    fn connection_lost(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        ctx.delay(RELINK_DELAY, |proxy, ctx| {
            if let State::Running(host, _) = &proxy.state {
                ctx.link(host);
            }
        });
    }

    fn unresponsive(&mut self, host: &Upid, ctx: &mut Context<Self>) {
        tracing::warn!(actor = self.start.name, address = %host.address(), "an actor's process is not responding");
        if host.id() == self.task_id && !self.is_unresponsive {
            self.is_unresponsive = true;
            Self::report_silence(host.clone(), ctx);
        }
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        self.launcher.kill(self.task_id.clone());
        self.clear_outbox(ctx);
    }
}

impl Proxy {
    pub(crate) fn new(
        launcher: Arc<dyn Launcher>,
        store: Arc<dyn StateStore>,
        start: Start,
        spec: TaskSpec,
        options: &ActorOptions,
        result: Arc<FinalResult>,
    ) -> Proxy {
        Proxy {
            launcher,
            store,
            start,
            spec,
            stop_timeout: options.stop_timeout,
            unreachable_timeout: options.unreachable_timeout,
            task_id: String::new(),
            state: State::Launching,
            last_exit: ExitReason::Terminated,
            is_exit_reported: false,
            is_unresponsive: false,
            is_stuck: false,
            outbox: Outbox::default(),
            poll_deadline: None,
            restarts: RestartHistory::new(options.restart),
            relaunch_backoff: RELAUNCH_BACKOFF,
            start_failures: Vec::new(),
            stop_deadline: None,
            ready: Vec::new(),
            result,
        }
    }

    fn forward(&mut self, from: &Upid, name: &str, body: Bytes, ctx: &mut Context<Self>) {
        if name == ASK_CANCELLED
            && let State::Running(host, _) = &self.state
        {
            ctx.send(host, Cancel(from.clone()));
        }
        let queued = match self.stop_deadline.is_some() && name != ASK_CANCELLED {
            true => Err(Undeliverable::NoProcess),
            false => self.outbox.push(from.clone(), name, body.into()),
        };
        match queued {
            Ok(()) => self.flush(ctx),
            Err(reason) => ctx.report_undeliverable(from, name, reason),
        }
    }

    fn read_state(&mut self, ReadState(owner): ReadState, _: &mut Context<Self>) -> Future<Stored> {
        match self.state_key(&owner) {
            Ok(key) => self.store.read(&key).map(|read| Ok(read?.map(|it| (it.version, it.value.into())))),
            Err(error) => Future::ready(Err(error)),
        }
    }

    fn write_state(&mut self, write: WriteState, _: &mut Context<Self>) -> Future<Result<u64, StoreError>> {
        match self.state_key(&write.owner) {
            Ok(key) => self.store.compare_and_set(&key, write.expected, write.value),
            Err(error) => Future::ready(Err(error)),
        }
    }

    /// A replaced instance is refused, so that it cannot take the state back from its successor.
    fn state_key(&self, Owner { task_id, process }: &Owner) -> Result<String, StoreError> {
        let name = &self.start.name;
        if *task_id != self.task_id {
            return Err(StoreError::Failed("this instance has been replaced".to_owned()));
        }
        Ok(if process == name { name.clone() } else { format!("{name}/{process}") })
    }

    /// Sends what the window allows.
    fn flush(&mut self, ctx: &mut Context<Self>) {
        let State::Running(host, _) = &self.state else { return };
        while let Some(message) = self.outbox.send_next() {
            ctx.send(host, message);
        }
        if let Some(deadline) = self.stop_deadline {
            ctx.send(
                host,
                Stop { n_messages: self.outbox.n_pushed(), timeout: deadline.saturating_since(ctx.now()) },
            );
        }
        if !self.outbox.is_empty() && self.poll_deadline.is_none() {
            self.poll_deadline = Some(ctx.timeout(self.unreachable_timeout, |proxy, ctx| {
                let why = format!("its process has not responded for {:?}", proxy.unreachable_timeout);
                proxy.replace(ExitReason::Failed(why), Duration::ZERO, ctx);
            }));
            Self::poll_after(POLL_DELAY, host.clone(), ctx);
        }
    }

    fn poll_after(delay: Duration, host: Upid, ctx: &mut Context<Self>) {
        ctx.delay(delay, move |proxy, ctx| {
            let (n_expected, reply) = (proxy.outbox.n_sent(), ctx.ask(&host, Poll, POLL_TIMEOUT));
            ctx.then(reply, move |proxy, reply, ctx| match reply {
                _ if host.id() != proxy.task_id => {}
                Ok(progress) => {
                    proxy.poll_deadline.take().map(|deadline| deadline.cancel());
                    proxy.set_stuck(progress.is_stuck, ctx);
                    proxy.outbox.acknowledge(progress, n_expected);
                    proxy.flush(ctx);
                }
                Err(_) => Self::poll_after(RELINK_DELAY, host, ctx),
            });
        });
    }

    /// To its linkers, an actor that is stuck on one message does not respond.
    fn set_stuck(&mut self, is_stuck: bool, ctx: &mut Context<Self>) {
        let was_stuck = std::mem::replace(&mut self.is_stuck, is_stuck);
        if is_stuck && !was_stuck {
            tracing::warn!(actor = self.start.name, "an actor is stuck on one message");
        }
        if is_stuck || was_stuck {
            ctx.report_responsive(!is_stuck);
        }
    }

    /// Tells the linkers until the host answers. The link cannot say when that is, because it may be lost meanwhile.
    fn report_silence(host: Upid, ctx: &mut Context<Self>) {
        ctx.report_responsive(false);
        let reply = ctx.ask(&host, Poll, POLL_TIMEOUT);
        ctx.then(reply, move |_, reply, ctx| {
            ctx.delay(RELINK_DELAY, move |proxy, ctx| match reply {
                _ if host.id() != proxy.task_id => {}
                Ok(_) => {
                    proxy.is_unresponsive = false;
                    ctx.report_responsive(true);
                }
                Err(_) => Self::report_silence(host, ctx),
            });
        });
    }

    /// Drops the messages for an instance that is gone. It may have handled some, so the next instance must not get them.
    fn clear_outbox(&mut self, ctx: &mut Context<Self>) {
        self.poll_deadline.take().map(|deadline| deadline.cancel());
        for Forward { from, name, .. } in std::mem::take(&mut self.outbox).into_unsent() {
            ctx.report_undeliverable(&from, &name, Undeliverable::NoProcess);
        }
    }

    fn launch_after(&mut self, delay: Duration, ctx: &mut Context<Self>) {
        self.task_id = format!("{}.{:08x}", self.start.name, ctx.uuid().as_fields().0);
        self.is_exit_reported = false;
        self.is_unresponsive = false;
        self.is_stuck = false;
        let task_id = self.task_id.clone();
        let request = LaunchRequest {
            task_id: task_id.clone(),
            proxy: ctx.upid().clone(),
            spec: self.spec.clone(),
            avoided: self.start_failures.iter().cloned().collect(),
            events: ctx.defer(move |proxy, event, ctx| proxy.instance_event(&task_id, event, ctx)),
        };
        if delay.is_zero() {
            return self.launcher.launch(request);
        }
        ctx.delay(delay, |proxy, _| proxy.launcher.launch(request));
    }

    fn actor_exited(&mut self, host: &Upid, ActorExited(ending): ActorExited, ctx: &mut Context<Self>) {
        self.instance_event(host.id(), InstanceEvent::Exited(ending), ctx);
    }

    /// Both the host and the launcher report an exit. After both reports, the actor's last messages have reached this node, and have
    /// been sent to all others. One report may never come, for example while no master leads.
    fn exit_reported(&mut self, ending: Ending, ctx: &mut Context<Self>) {
        if std::mem::replace(&mut self.is_exit_reported, true) {
            return match ending {
                Ok(reason) => self.restart(reason, ctx),
                Err(error) => self.stop_failed(error, ctx),
            };
        }
        Self::unless_replaced(self.task_id.clone(), InstanceEvent::Exited(ending), ctx);
    }

    /// Applies `event` after the launcher has had time to give a better report.
    fn unless_replaced(task_id: String, event: InstanceEvent, ctx: &mut Context<Self>) {
        ctx.delay(REASON_TIMEOUT, move |proxy, ctx| proxy.instance_event(&task_id, event, ctx));
    }

    fn instance_event(&mut self, task_id: &str, event: InstanceEvent, ctx: &mut Context<Self>) {
        match (event, &self.state) {
            _ if task_id != self.task_id => {}
            (InstanceEvent::HostStarted(host, placement), State::Launching) => {
                self.connect(host, placement, 1, ctx)
            }
            (InstanceEvent::HostStarted(..), _) => {}
            (InstanceEvent::Inspect(path, promise), State::Running(host, _)) => {
                promise.follow(ctx.ask(host, HttpCall::get(path), http::TIMEOUT).map(http::inspection));
            }
            (InstanceEvent::Inspect(_, promise), _) => {
                promise.set(Inspection::Failed("the actor is still starting".to_owned()));
            }
            (InstanceEvent::Crashed(placement, why), State::Launching) => {
                self.start_failed(placement, why, ctx)
            }
            (InstanceEvent::Crashed(_, why), _) => self.restart(ExitReason::Failed(why), ctx),
            (InstanceEvent::Exited(ending), _) => self.exit_reported(ending, ctx),
            (InstanceEvent::Lost(_), _) if self.is_exit_reported => {}
            (InstanceEvent::Lost(why), _) => {
                let delay = self.relaunch_backoff.next_delay();
                self.replace(ExitReason::Failed(why), delay, ctx);
            }
            (InstanceEvent::FrameworkRemoved(why), _) => self.fail(ActorError::FrameworkRemoved(why), ctx),
        }
    }

    fn connect(&mut self, host: Upid, placement: Placement, attempt: u32, ctx: &mut Context<Self>) {
        if placement.task_id != self.task_id {
            return;
        }
        self.state = State::Connecting;
        let reply = ctx.ask(&host, self.start.clone(), HANDSHAKE_TIMEOUT);
        ctx.then(reply, move |proxy, reply, ctx| match reply {
            _ if placement.task_id != proxy.task_id => {}
            Ok(()) => proxy.connected(host, placement, ctx),
            Err(_) if attempt < HANDSHAKE_ATTEMPTS => {
                ctx.delay(RELINK_DELAY, move |proxy, ctx| proxy.connect(host, placement, attempt + 1, ctx));
            }
            Err(error) => {
                let why =
                    format!("{} and {} cannot connect to each other: {error}", ctx.address(), host.address());
                proxy.start_failed(placement, why, ctx);
            }
        });
    }

    fn connected(&mut self, host: Upid, placement: Placement, ctx: &mut Context<Self>) {
        ctx.link(&host);
        self.start_failures.clear();
        self.relaunch_backoff.reset();
        self.ready.drain(..).for_each(|ready| ready.set(placement.clone()));
        self.state = State::Running(host, placement);
        self.flush(ctx);
    }

    fn start_failed(&mut self, placement: Placement, reason: String, ctx: &mut Context<Self>) {
        self.start_failures.push(placement.agent_id.clone());
        let n_on_agent = self.start_failures.iter().filter(|agent| **agent == placement.agent_id).count();
        if n_on_agent >= MAX_START_FAILURES_PER_AGENT || self.start_failures.len() >= MAX_START_FAILURES {
            return self.fail(ActorError::CannotStart { hostname: placement.hostname, reason }, ctx);
        }
        let delay = self.relaunch_backoff.next_delay();
        self.replace(ExitReason::Failed(reason), delay, ctx);
    }

    /// Applies the restart policy to an exit of the actor.
    fn restart(&mut self, reason: ExitReason, ctx: &mut Context<Self>) {
        if reason.is_normal() && self.stop_deadline.is_some() || !self.restarts.wants_restart(&reason) {
            return self.finish(&reason, ctx);
        }
        match self.restarts.record_restart(ctx.now()) {
            Some(delay) => self.replace(reason, delay, ctx),
            None => self.fail(ActorError::RestartLimit(reason), ctx),
        }
    }

    /// Gives up on the current instance, and launches the next one after `delay`.
    fn replace(&mut self, reason: ExitReason, delay: Duration, ctx: &mut Context<Self>) {
        // If the instance never ran, the queued messages wait for the next one.
        if let State::Running(host, _) = std::mem::replace(&mut self.state, State::Launching) {
            if self.stop_deadline.is_some() {
                return self.stop_failed(StopError::Failed { process: self.start.name.clone(), reason }, ctx);
            }
            ctx.unlink(host);
            ctx.report_exit(&reason);
            self.clear_outbox(ctx);
            self.last_exit = reason.clone();
        }
        tracing::warn!(actor = self.start.name, ?delay, "restarting an actor that {reason}");
        self.launcher.kill(self.task_id.clone());
        self.launch_after(delay, ctx);
    }

    /// The future is abandoned if the proxy exits first.
    pub(crate) fn ready(&mut self, _: &mut Context<Self>) -> Future<Placement> {
        if let State::Running(_, placement) = &self.state {
            return Future::ready(placement.clone());
        }
        let (promise, future) = Promise::new();
        self.ready.retain(|waiting| !waiting.is_cancelled());
        self.ready.push(promise);
        future
    }

    pub(crate) fn stop(&mut self, ctx: &mut Context<Self>) {
        if matches!(self.state, State::Launching) && self.outbox.is_empty() {
            if self.last_exit.is_normal() {
                return self.finish(&ExitReason::Terminated, ctx);
            }
            let (process, reason) = (self.start.name.clone(), self.last_exit.clone());
            return self.stop_failed(StopError::Failed { process, reason }, ctx);
        }
        if self.stop_deadline.is_none() {
            self.stop_deadline = Some(ctx.now() + self.stop_timeout);
            self.send_stop(ctx);
            ctx.timeout(self.stop_timeout.saturating_add(STOP_REPORT_TIMEOUT), |proxy, ctx| {
                let (actor, timeout) = (proxy.start.name.clone(), proxy.stop_timeout);
                proxy.fail(ActorError::StopTimedOut { actor, timeout }, ctx);
            });
        }
    }

    fn send_stop(&mut self, ctx: &mut Context<Self>) {
        self.flush(ctx);
        ctx.delay(STOP_RESEND_INTERVAL, Self::send_stop);
    }

    fn stop_failed(&mut self, error: StopError, ctx: &mut Context<Self>) {
        self.fail(ActorError::StopFailed { actor: self.start.name.clone(), error }, ctx);
    }

    fn finish(&mut self, reason: &ExitReason, ctx: &mut Context<Self>) {
        _ = self.result.set(Ok(()));
        ctx.report_exit(reason);
        ctx.terminate_self();
    }

    fn fail(&mut self, error: ActorError, ctx: &mut Context<Self>) {
        _ = self.result.set(Err(error.clone()));
        // Reported before the outbox is cleared, so that queued requests fail with this error.
        ctx.report_exit(&ExitReason::Failed(error.to_string()));
        ctx.fail(error);
    }
}
