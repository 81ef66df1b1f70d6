//! The host: the parent of one instance of an actor. In every mode, each instance has a node of its own.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use libprocess::daemon::{ASK_CANCELLED, DaemonContext};
use libprocess::{
    Context, Discarder, ExitReason, Future, FutureError, GroupSync, HandlerResult, Message, NodeRef, Pid,
    Process, Promise, SpawnError, StopError, Timer, Upid,
};
use serde::{Deserialize, Serialize};

use crate::finder::Finder;
use crate::http::HttpCall;
use crate::state::ThroughProxy;
use crate::types::{ActorTypes, Instance, symptom};

pub(crate) const RELINK_DELAY: Duration = Duration::from_millis(200);
/// How long the answer to a [`Poll`] waits for a busy actor.
const POLL_WAIT: Duration = Duration::from_secs(1);
/// How long the report of an exit waits for HTTP responses. The actor may have given the promise of one to another thread.
const RESPONSE_WAIT: Duration = Duration::from_secs(1);

/// A host ends its actor when the program has not answered for this long. With the 4 s until a silence is noticed, that is before the
/// masters replace a program that runs at most once, which takes 75 s.
const ORPHAN_TIMEOUT: Duration = Duration::from_secs(60);
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// Proxy to host: spawn the actor. Idempotent.
#[derive(Clone, Serialize, Deserialize, Message)]
#[message(reply = ())]
pub(crate) struct Start {
    pub(crate) name: String,
    pub(crate) type_name: String,
    #[serde(with = "serde_bytes")]
    pub(crate) state: Vec<u8>,
    pub(crate) stuck_after: Option<Duration>,
}

/// Host to proxy, after a silence: is the program still there?
#[derive(Serialize, Deserialize, Message)]
#[message(reply = ())]
pub(crate) struct Ping;

/// Proxy to host: a message for the actor. It needs this envelope because a node may not send on behalf of another node.
#[derive(Clone, Serialize, Deserialize, Message)]
pub(crate) struct Forward {
    /// Counts from 0 for each instance.
    pub(crate) sequence: u64,
    pub(crate) from: Upid,
    pub(crate) name: String,
    #[serde(with = "serde_bytes")]
    pub(crate) body: Vec<u8>,
}

/// Proxy to host: how far has the actor got? See [`outbox`](crate::outbox).
#[derive(Serialize, Deserialize, Message)]
#[message(reply = Progress)]
pub(crate) struct Poll;

#[derive(Clone, Copy, Default, Serialize, Deserialize, Message)]
pub(crate) struct Progress {
    /// The number of messages that have arrived in sequence.
    pub(crate) n_received: u64,
    /// How many of them have left the actor's mailbox.
    pub(crate) n_handled: u64,
    /// Whether the actor makes no progress on one message.
    pub(crate) is_stuck: bool,
}

/// Proxy to host: the asker with this reply address has given up. Unlike a [`Forward`], it does not wait for the window.
#[derive(Serialize, Deserialize, Message)]
pub(crate) struct Cancel(pub(crate) Upid);

/// Proxy to host: stop the actor within `timeout`, if it has received all `n_messages`. Idempotent.
#[derive(Serialize, Deserialize, Message)]
pub(crate) struct Stop {
    pub(crate) n_messages: u64,
    pub(crate) timeout: Duration,
}

/// Host to proxy: the actor has exited. It follows the actor's last messages to the program.
#[derive(Serialize, Deserialize, Message)]
pub(crate) struct ActorExited(pub(crate) Ending);

/// Why an actor has exited, or why its stop was not clean.
pub(crate) type Ending = Result<ExitReason, StopError>;

/// Resolves when the actor has exited, or to `None` if its host was killed first.
pub(crate) type Exit = Future<Option<Ending>>;

pub(crate) struct Host {
    types: ActorTypes,
    node: NodeRef,
    proxy: Upid,
    actor: Option<Instance>,
    progress: Progress,
    /// The forwarded HTTP requests that have no response yet, by reply address.
    requests: BTreeMap<Upid, Discarder>,
    /// While a stop is running, its result decides how the actor has exited.
    is_stopping: bool,
    exited_during_stop: Option<ExitReason>,
    /// Set when the actor has exited, until that is reported.
    ending: Option<Ending>,
    exit: Option<Promise<Ending>>,
    /// Set while the program does not answer. It ends the actor if it fires.
    orphan_deadline: Option<Timer>,
}

impl Process for Host {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_ask_async(Self::start);
        ctx.install(Self::forward);
        ctx.install_ask(Self::poll);
        ctx.install(Self::cancel);
        ctx.install(Self::stop);
        ctx.install_ask(|host, call: HttpCall, _| call.perform(&host.node));
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        if *pid == self.proxy {
            // The program has exited, or has replaced this instance.
            return ctx.terminate_self();
        }
        let reason = ctx.exit_reason().cloned().unwrap_or(ExitReason::Unknown);
        match self.is_stopping {
            true => self.exited_during_stop = Some(reason),
            false => self.finish(Ok(reason), ctx),
        }
    }

    fn connection_lost(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        ctx.delay(RELINK_DELAY, |host, ctx| ctx.link(&host.proxy));
        self.await_program(ctx);
    }

    fn unresponsive(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        self.await_program(ctx);
    }
}

impl Host {
    /// Spawns a host on a new node. That node shuts down before the [`Exit`] resolves, so the news cannot overtake the actor's last
    /// messages.
    pub(crate) fn spawn(
        node: NodeRef,
        task_id: &str,
        types: ActorTypes,
        proxy: Upid,
    ) -> Result<(Pid<Host>, Exit), SpawnError> {
        let (exit, exited) = Promise::new();
        let host = Host {
            types,
            node: node.clone(),
            proxy: proxy.clone(),
            actor: None,
            progress: Progress::default(),
            requests: BTreeMap::new(),
            is_stopping: false,
            exited_during_stop: None,
            ending: None,
            exit: Some(exit),
            orphan_deadline: None,
        };
        node.spawn(Finder::ID, Finder::of_run(proxy.address()))?;
        let host = node.spawn(task_id, host)?;
        node.set_state_store(Arc::new(ThroughProxy { host: host.clone(), proxy }));
        Ok((host, exited.outcome().map(move |exit| node.shutdown().map(|()| exit.ok())).flatten()))
    }

    /// Learns the groups first, so that the actor's first `publish` reaches their members.
    async fn start(&mut self, start: Start, ctx: &mut Context<Self>) -> HandlerResult {
        let Ok(groups) = ctx.spawn(GroupSync::ID, GroupSync::leaf(self.proxy.address())) else {
            // The request is a repetition.
            return Ok(());
        };
        // This node ends with the actor, so no process on it can outlive the actor.
        ctx.confine_to(&start.name);
        ctx.link(&self.proxy);
        groups.dispatch(GroupSync::synchronize).flatten().await?;
        // Decoding runs the user's code. Its panic must count against the actor's restart limit.
        match catch_unwind(AssertUnwindSafe(|| self.types.construct(&start, ctx))) {
            Ok(Ok(actor)) => {
                if let Some(limit) = start.stuck_after {
                    ctx.fail_if_stuck(&actor.upid, limit);
                }
                self.actor = Some(actor);
            }
            Ok(Err(error)) => self.finish(Ok(ExitReason::Failed(error.to_string())), ctx),
            Err(_) => self.finish(Ok(ExitReason::Panicked("while decoding its state".to_owned())), ctx),
        }
        Ok(())
    }

    /// An actor belongs to its run, so it does not outlive a program whose machine is lost.
    fn await_program(&mut self, ctx: &mut Context<Self>) {
        if self.orphan_deadline.is_none() {
            self.orphan_deadline = Some(ctx.timeout(ORPHAN_TIMEOUT, |_, ctx| {
                tracing::warn!(
                    "ending the actor, because its program has not answered for {ORPHAN_TIMEOUT:?}"
                );
                ctx.terminate_self();
            }));
            self.ping(ctx);
        }
    }

    fn ping(&mut self, ctx: &mut Context<Self>) {
        // A continuation would make a stop wait for the program.
        let answered = ctx.defer(|host, reply: Result<(), FutureError>, ctx| match reply {
            Ok(()) => _ = host.orphan_deadline.take().map(|deadline| deadline.cancel()),
            Err(_) => _ = ctx.delay(RELINK_DELAY, Self::ping),
        });
        ctx.ask(&self.proxy, Ping, PING_TIMEOUT).on_complete(move |reply| _ = answered.call(reply));
    }

    fn forward(&mut self, Forward { sequence, from, name, body }: Forward, ctx: &mut Context<Self>) {
        let Some(actor) = self.actor.as_ref().filter(|_| sequence == self.progress.n_received) else {
            return;
        };
        self.progress.n_received += 1;
        if name == ASK_CANCELLED {
            self.cancel(Cancel(from), ctx);
        } else if name != HttpCall::name() {
            ctx.send_raw_as(&from, &actor.upid, &name, body.into());
        } else if let Ok(call) = HttpCall::decode(&body) {
            let reply = call.perform(&self.node);
            self.requests.insert(from.clone(), reply.discarder());
            ctx.then(reply, move |host, reply, ctx| {
                host.requests.remove(&from);
                reply.into_iter().for_each(|reply| ctx.send(&from, reply));
                if host.requests.is_empty() {
                    host.report_ending(ctx);
                }
            });
        }
    }

    fn cancel(&mut self, Cancel(from): Cancel, ctx: &mut Context<Self>) {
        if let Some(request) = self.requests.get(&from) {
            request.discard();
        } else if let Some(actor) = &self.actor {
            ctx.send_raw_as(&from, &actor.upid, ASK_CANCELLED, Default::default());
        }
    }

    fn poll(&mut self, Poll: Poll, ctx: &mut Context<Self>) -> Future<Progress> {
        let Some(actor) = &self.actor else { return Future::ready(self.progress) };
        self.progress.is_stuck = symptom(&actor.upid).is_some();
        let (n_received, (promise, caught_up)) = (self.progress.n_received, Promise::new());
        ctx.then((actor.barrier)(), move |host, passed, _| {
            if passed.is_ok() {
                host.progress.n_handled = n_received;
            }
            promise.set(());
        });
        let waited = ctx.after(POLL_WAIT, caught_up).outcome();
        ctx.map(waited, |host, _, _| host.progress)
    }

    fn stop(&mut self, Stop { n_messages, timeout }: Stop, ctx: &mut Context<Self>) {
        let is_due = !self.is_stopping && self.progress.n_received >= n_messages;
        let Some(actor) = self.actor.as_ref().filter(|_| is_due) else { return };
        let stopped = ctx.stop(&actor.upid, timeout);
        self.is_stopping = true;
        ctx.then(stopped, move |host, stopped, ctx| match stopped {
            Ok(()) => host.finish(Ok(ExitReason::Terminated), ctx),
            Err(FutureError::Stop(StopError::NotRunning)) => match host.exited_during_stop.take() {
                Some(reason) => host.finish(Ok(reason), ctx),
                None => host.is_stopping = false,
            },
            // The proxy kills it.
            Err(FutureError::Stop(StopError::Stuck)) => {}
            Err(FutureError::Stop(error)) => host.finish(Err(error), ctx),
            Err(error) => host.finish(Ok(ExitReason::Failed(error.to_string())), ctx),
        });
    }

    /// The actor's last HTTP responses go through this host, and must precede the news of its exit.
    fn finish(&mut self, ending: Ending, ctx: &mut Context<Self>) {
        self.ending.get_or_insert(ending);
        if self.requests.is_empty() {
            self.report_ending(ctx);
        } else {
            ctx.delay(RESPONSE_WAIT, Self::report_ending);
        }
    }

    /// Does nothing while the actor runs.
    fn report_ending(&mut self, ctx: &mut Context<Self>) {
        let Some(ending) = self.ending.take() else { return };
        ctx.send(&self.proxy, ActorExited(ending.clone()));
        if let Some(exit) = self.exit.take() {
            exit.set(ending);
        }
        ctx.terminate_self();
    }
}
