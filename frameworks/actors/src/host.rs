//! The host: the parent of one instance of an actor, on the node where that instance runs.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use libprocess::{Context, ExitReason, Message, Process, Promise, Upid};
use serde::{Deserialize, Serialize};

use crate::types::ActorTypes;

pub(crate) const RELINK_DELAY: Duration = Duration::from_millis(200);

/// Proxy to host: spawn the actor. Idempotent.
#[derive(Clone, Serialize, Deserialize, Message)]
#[message(reply = ())]
pub(crate) struct Start {
    pub(crate) name: String,
    pub(crate) type_name: String,
    #[serde(with = "serde_bytes")]
    pub(crate) state: Vec<u8>,
}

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

/// Proxy to host: how many messages have arrived in sequence? See [`outbox`](crate::outbox).
#[derive(Serialize, Deserialize, Message)]
#[message(reply = u64)]
pub(crate) struct Poll;

/// Proxy to host: terminate the actor after its queued messages. Idempotent.
#[derive(Serialize, Deserialize, Message)]
pub(crate) struct Stop;

/// Host to proxy: the actor has exited. The launcher reports the same, but cannot while no master leads.
#[derive(Serialize, Deserialize, Message)]
pub(crate) struct ActorExited(pub(crate) ExitReason);

pub(crate) struct Host {
    types: ActorTypes,
    proxy: Upid,
    actor: Option<Upid>,
    n_received: u64,
    /// Set when the actor exits. Abandoned if the host exits first.
    exit: Option<Promise<ExitReason>>,
}

impl Process for Host {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_ask(Self::start);
        ctx.install(Self::forward);
        ctx.install_ask(|host, Poll, _| host.n_received);
        ctx.install(Self::stop);
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        if *pid == self.proxy {
            // The program has exited, or has replaced this instance.
            return ctx.terminate_self();
        }
        self.finish(ctx.exit_reason().cloned().unwrap_or(ExitReason::Unknown), ctx);
    }

    fn connection_lost(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        ctx.delay(RELINK_DELAY, |host, ctx| ctx.link(&host.proxy));
    }
}

impl Host {
    pub(crate) fn new(types: ActorTypes, proxy: Upid, exit: Promise<ExitReason>) -> Host {
        Host { types, proxy, actor: None, n_received: 0, exit: Some(exit) }
    }

    fn start(&mut self, start: Start, ctx: &mut Context<Self>) {
        if self.actor.is_none() {
            ctx.link(&self.proxy);
            // Decoding runs the user's code. Its panic must count against the actor's restart limit.
            match catch_unwind(AssertUnwindSafe(|| self.types.construct(&start, ctx))) {
                Ok(Ok(actor)) => self.actor = Some(actor),
                Ok(Err(error)) => self.finish(ExitReason::Failed(error.to_string()), ctx),
                Err(_) => self.finish(ExitReason::Panicked("while decoding its state".to_owned()), ctx),
            }
        }
    }

    fn forward(&mut self, Forward { sequence, from, name, body }: Forward, ctx: &mut Context<Self>) {
        if let Some(actor) = self.actor.as_ref().filter(|_| sequence == self.n_received) {
            self.n_received += 1;
            ctx.send_raw_as(&from, actor, &name, body.into());
        }
    }

    fn stop(&mut self, _: Stop, ctx: &mut Context<Self>) {
        if let Some(actor) = &self.actor {
            ctx.terminate_after_queued(actor);
        }
    }

    fn finish(&mut self, reason: ExitReason, ctx: &mut Context<Self>) {
        ctx.send(&self.proxy, ActorExited(reason.clone()));
        if let Some(exit) = self.exit.take() {
            exit.set(reason);
        }
        ctx.terminate_self();
    }
}
