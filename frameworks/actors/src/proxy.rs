//! The proxy: the process that has an actor's stable name. It runs on the program's node, forwards messages to the current
//! instance of the actor, and replaces an instance that has failed.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use libprocess::{
    Backoff, Context, ExitReason, Future, Process, Promise, RestartHistory, Timer, Undeliverable, Upid,
};
use mesos_api::resources::Resources;

use crate::cluster::ActorOptions;
use crate::error::ActorError;
use crate::host::{ActorExited, Forward, Poll, RELINK_DELAY, Start, Stop};
use crate::launcher::{InstanceEvent, LaunchRequest, Launcher, Placement};
use crate::outbox::Outbox;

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
const POLL_TIMEOUT: Duration = Duration::from_secs(10);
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
    start: Start,
    resources: Resources,
    stop_timeout: Duration,
    unreachable_timeout: Duration,
    /// Identifies the current instance. Events of earlier instances are ignored.
    task_id: String,
    state: State,
    outbox: Outbox,
    /// Set from the start of a poll until the host answers. It replaces the instance if it fires.
    poll_deadline: Option<Timer>,
    restarts: RestartHistory,
    relaunch_backoff: Backoff,
    /// The agent of each failed start since the actor last ran.
    start_failures: Vec<String>,
    is_stopping: bool,
    ready: Vec<Promise<Placement>>,
    result: Arc<FinalResult>,
}

impl Process for Proxy {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::actor_exited);
        ctx.install_fallback(Self::forward);
        self.launch_after(Duration::ZERO, ctx);
    }

    /// The host is gone for certain, so there is no need to wait until the master gives up on its agent.
    fn exited(&mut self, host: &Upid, ctx: &mut Context<Self>) {
        Self::unless_launcher_reports(host, InstanceEvent::Lost("its process has exited".to_owned()), ctx);
    }

    fn connection_lost(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        ctx.delay(RELINK_DELAY, |proxy, ctx| {
            if let State::Running(host, _) = &proxy.state {
                ctx.link(host);
            }
        });
    }

    fn unresponsive(&mut self, host: &Upid, _: &mut Context<Self>) {
        tracing::warn!(actor = self.start.name, address = %host.address(), "an actor's process is not responding");
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        self.launcher.kill(self.task_id.clone());
        self.clear_outbox(ctx);
    }
}

impl Proxy {
    pub(crate) fn new(
        launcher: Arc<dyn Launcher>,
        start: Start,
        resources: Resources,
        options: &ActorOptions,
        result: Arc<FinalResult>,
    ) -> Proxy {
        Proxy {
            launcher,
            start,
            resources,
            stop_timeout: options.stop_timeout,
            unreachable_timeout: options.unreachable_timeout,
            task_id: String::new(),
            state: State::Launching,
            outbox: Outbox::default(),
            poll_deadline: None,
            restarts: RestartHistory::new(options.restart),
            relaunch_backoff: RELAUNCH_BACKOFF,
            start_failures: Vec::new(),
            is_stopping: false,
            ready: Vec::new(),
            result,
        }
    }

    fn forward(&mut self, from: &Upid, name: &str, body: Bytes, ctx: &mut Context<Self>) {
        let queued = match self.is_stopping {
            true => Err(Undeliverable::NoProcess),
            false => self.outbox.push(from.clone(), name, body.into()),
        };
        match queued {
            Ok(()) => self.flush(ctx),
            Err(reason) => ctx.report_undeliverable(from, name, reason),
        }
    }

    /// Sends what the window allows. `Stop` is sent only when the host has every message.
    fn flush(&mut self, ctx: &mut Context<Self>) {
        let State::Running(host, _) = &self.state else { return };
        while let Some(message) = self.outbox.send_next() {
            ctx.send(host, message);
        }
        if self.outbox.is_empty() && self.is_stopping {
            ctx.send(host, Stop);
        } else if !self.outbox.is_empty() && self.poll_deadline.is_none() {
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
                Ok(n_received) => {
                    proxy.poll_deadline.take().map(|deadline| deadline.cancel());
                    proxy.outbox.acknowledge(n_received, n_expected);
                    proxy.flush(ctx);
                }
                Err(_) => Self::poll_after(RELINK_DELAY, host, ctx),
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
        let task_id = self.task_id.clone();
        let request = LaunchRequest {
            task_id: task_id.clone(),
            proxy: ctx.upid().clone(),
            resources: self.resources.clone(),
            avoided: self.start_failures.iter().cloned().collect(),
            events: ctx.defer(move |proxy, event, ctx| proxy.instance_event(&task_id, event, ctx)),
        };
        if delay.is_zero() {
            return self.launcher.launch(request);
        }
        ctx.delay(delay, |proxy, _| proxy.launcher.launch(request));
    }

    fn actor_exited(&mut self, host: &Upid, ActorExited(reason): ActorExited, ctx: &mut Context<Self>) {
        Self::unless_launcher_reports(host, InstanceEvent::Exited(reason), ctx);
    }

    /// The launcher's report is preferred. It explains a crash, and comes after the actor's last replies were flushed.
    fn unless_launcher_reports(host: &Upid, event: InstanceEvent, ctx: &mut Context<Self>) {
        let host = host.clone();
        ctx.delay(REASON_TIMEOUT, move |proxy, ctx| proxy.instance_event(host.id(), event, ctx));
    }

    fn instance_event(&mut self, task_id: &str, event: InstanceEvent, ctx: &mut Context<Self>) {
        match (event, &self.state) {
            _ if task_id != self.task_id => {}
            (InstanceEvent::HostStarted(host, placement), State::Launching) => {
                self.connect(host, placement, 1, ctx)
            }
            (InstanceEvent::HostStarted(..), _) => {}
            (InstanceEvent::Crashed(placement, why), State::Launching) => {
                self.start_failed(placement, why, ctx)
            }
            (InstanceEvent::Crashed(_, why), _) => self.restart(ExitReason::Failed(why), ctx),
            (InstanceEvent::Exited(reason), _) => self.restart(reason, ctx),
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
        if reason.is_normal() && self.is_stopping || !self.restarts.wants_restart(&reason) {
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
            if self.is_stopping {
                return self.fail(ActorError::StopFailed(reason), ctx);
            }
            ctx.unlink(host);
            ctx.report_exit(&reason);
            self.clear_outbox(ctx);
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
            return self.finish(&ExitReason::Terminated, ctx);
        }
        if !std::mem::replace(&mut self.is_stopping, true) {
            self.send_stop(ctx);
            ctx.timeout(self.stop_timeout, |proxy, ctx| {
                proxy.fail(ActorError::StopTimedOut(proxy.stop_timeout), ctx)
            });
        }
    }

    fn send_stop(&mut self, ctx: &mut Context<Self>) {
        self.flush(ctx);
        ctx.delay(STOP_RESEND_INTERVAL, Self::send_stop);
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
