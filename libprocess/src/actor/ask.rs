//! `ask`: a request with a typed reply and a timeout.
//!
//! Each request is sent from a one-time address, `__ask__(token)asker`, so the receiver replies as to any other sender,
//! and no wire format changes. No process has that address: a reply is picked up where other messages without a
//! receiver are dropped.
//!
//! An asker that gives up sends a cancellation behind its request. It takes effect when it is queued, so a request that is still
//! waiting is skipped, and it is forgotten when it is dequeued.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::context::Context;
use super::event::Event;
use super::node::NodeInner;
use super::process::Process;
use super::undeliverable::Header;
use super::upid::Upid;
use crate::base::clock::Timer;
use crate::base::panic::catch_panic;
use crate::base::quoted::quoted;
use crate::base::reason::{ExitReason, Undeliverable};
use crate::future::{Future, FutureError, Promise};
use crate::message::{Ask, Message};
use crate::net::{Address, NOWHERE};

pub(crate) const PREFIX: &str = "__ask__(";
/// The wire name of the message that follows a request whose asker has given up. It has the same sender, and no body. Only a
/// [fallback handler](crate::daemon::DaemonContext::install_fallback) sees it.
pub const CANCELLED: &str = "libprocess.AskCancelled";

/// Returns the token in the ID of a reply address.
pub(crate) fn token(id: &str) -> Option<u64> {
    u64::from_str_radix(id.strip_prefix(PREFIX)?.split_once(')')?.0, 16).ok()
}

/// Returns the process behind a reply address, and any other sender unchanged.
pub(crate) fn asker(sender: &Upid) -> Upid {
    match sender.id().strip_prefix(PREFIX).and_then(|id| id.split_once(')')) {
        Some((_, id)) => sender.with_id(id),
        None => sender.clone(),
    }
}

impl Upid {
    /// Queues a cancellation. It bypasses a bounded mailbox, where it could displace a message.
    pub(crate) fn post_cancellation(&self, cancellation: Event) -> bool {
        if let Some((rare, (from, _))) = self.make_rare().zip(cancellation.message()) {
            rare.cancelled.lock().insert(from.clone());
        }
        self.post(cancellation)
    }

    /// Returns whether a message that was just dequeued is a cancelled request.
    pub(crate) fn is_cancelled(&self, from: &Upid, name: &str) -> bool {
        let Some(mut cancelled) = self.rare().map(|rare| rare.cancelled.lock()) else { return false };
        if name == CANCELLED {
            cancelled.remove(from);
        }
        cancelled.contains(from)
    }
}

/// What a handler of [`Context::install_ask`] returns: the reply `R`, or a [`Future`] for it.
#[diagnostic::on_unimplemented(
    message = "this handler returns `{Self}`, but the reply to its request is `{R}`",
    note = "return `{R}`, or a `libprocess::Future<{R}>` to reply later",
    note = "a handler cannot be `async`: return `ctx.spawn_task(async move {{ … }})`"
)]
pub trait IntoReply<R> {
    #[doc(hidden)]
    fn send<P: Process>(self, to: Upid, ctx: &mut Context<P>);
}

impl<R: Message> IntoReply<R> for R {
    fn send<P: Process>(self, to: Upid, ctx: &mut Context<P>) {
        ctx.send(to, self);
    }
}

impl<R: Message> IntoReply<R> for Future<R> {
    fn send<P: Process>(self, to: Upid, ctx: &mut Context<P>) {
        let (upid, trace, job) = (ctx.upid().clone(), crate::actor::trace::current(), ctx.job());
        self.on_complete(move |reply| match (reply, upid.node()) {
            (Ok(reply), Some(node)) => {
                // Sent from here, because the process may be about to exit.
                crate::actor::trace::within(trace, || node.send(&upid, &to, reply));
                drop(job);
            }
            // Sent by the process. If it has exited, the asker gets its exit reason instead.
            (Err(error), _) if token(to.id()).is_some() => {
                upid.post(Event::continuation::<P>(move |_, ctx| {
                    ctx.send(to, Rejected::Failed(quoted(&error).to_string()));
                    drop(job);
                }));
            }
            _ => {}
        });
    }
}

/// Sent to a reply address if the request or its reply was dropped or has failed, so that the asker need not wait for the timeout.
#[derive(Serialize, Deserialize, crate::Message)]
#[message(crate = crate, name = "libprocess.AskRejected")]
enum Rejected {
    Request(Undeliverable),
    Reply(Undeliverable),
    Failed(String),
}

type Complete = Box<dyn FnOnce(Result<Event, FutureError>) + Send>;

struct Pending {
    reply_address: Upid,
    receiver: Upid,
    timer: Timer,
    complete: Complete,
}

/// The requests of one node that wait for a reply.
#[derive(Default)]
pub(crate) struct Asks {
    /// Makes tokens unpredictable, so that only the receiver can reply, and not to a request of an earlier run.
    secret: Option<u64>,
    n_started: u64,
    pending: BTreeMap<u64, Pending>,
    /// The pending tokens by receiver. A remote receiver stays here while its node is asked to report its exit.
    by_receiver: BTreeMap<Upid, BTreeSet<u64>>,
}

impl<P: Process> Context<P> {
    /// Sends a request to a local or remote process, and returns a future for its reply.
    ///
    /// The request is sent once, and is never retried. If the future times out or is [discarded](Future::discard) while the request
    /// is still queued, the receiver skips it.
    ///
    /// # Errors
    ///
    /// The future fails with [`TimedOut`](FutureError::TimedOut) after `timeout`, or earlier with
    /// [`Undeliverable`](FutureError::Undeliverable), [`NoReply`](FutureError::NoReply),
    /// [`ReplyFailed`](FutureError::ReplyFailed) or [`InvalidReply`](FutureError::InvalidReply). Only `Undeliverable` means that the
    /// request was not handled, except by a handler that forwarded it.
    pub fn ask<M: Ask>(&mut self, to: impl AsRef<Upid>, request: M, timeout: Duration) -> Future<M::Reply> {
        self.node().ask_for(self.upid().id(), to.as_ref(), request, timeout)
    }

    /// Like [`install`](Self::install), for a handler that returns the reply to its request, or a [`Future`] for it.
    ///
    /// The future can come from [`spawn_task`](Self::spawn_task), [`blocking`](Self::blocking), [`ask`](Self::ask) or
    /// [`map`](Self::map). To reply from another handler, return the future of a [`Promise`], and keep the promise. If the future
    /// fails or the promise is dropped, the `ask` fails at once.
    pub fn install_ask<M: Ask, R: IntoReply<M::Reply>>(
        &mut self,
        handler: impl Fn(&mut P, M, &mut Context<P>) -> R + Send + 'static,
    ) {
        self.install(move |process, request, ctx| {
            ctx.returns_reply = true;
            let reply = handler(process, request, ctx);
            ctx.returns_reply = false;
            if let Some(asker) = ctx.sender.clone() {
                reply.send(asker, ctx);
            }
        });
    }
}

impl NodeInner {
    pub(crate) fn ask<M: Ask>(
        self: &Arc<Self>,
        to: &Upid,
        request: M,
        timeout: Duration,
    ) -> Future<M::Reply> {
        self.ask_for("", to, request, timeout)
    }

    fn ask_for<M: Ask>(
        self: &Arc<Self>,
        asker: &str,
        to: &Upid,
        request: M,
        timeout: Duration,
    ) -> Future<M::Reply> {
        let (promise, future) = Promise::new();
        let token = self.next_ask_token();
        let node = self.weak();
        promise.on_discard(move || {
            _ = node.upgrade().map(|node| node.finish_ask(token, Err(FutureError::Discarded)))
        });
        let complete = Box::new(move |reply: Result<Event, _>| promise.complete(reply.and_then(read_reply)));
        let from = self.start_ask(token, asker, to, timeout, complete);
        self.send(&from, to, request);
        future
    }

    fn next_ask_token(&self) -> u64 {
        let mut asks = self.asks.lock();
        let own = || self.environment().seed(&Upid::new(PREFIX, self.address()));
        let secret = *asks.secret.get_or_insert_with(own);
        asks.n_started += 1;
        let mut hasher = DefaultHasher::new();
        (secret, asks.n_started).hash(&mut hasher);
        hasher.finish()
    }

    /// Registers a request, and returns its reply address.
    fn start_ask(
        self: &Arc<Self>,
        token: u64,
        asker: &str,
        to: &Upid,
        timeout: Duration,
        complete: Complete,
    ) -> Upid {
        let reply_address = Upid::new(format!("{PREFIX}{token:x}){asker}"), self.address());
        let node = self.weak();
        let expire = move || {
            _ = node.upgrade().map(|node| node.finish_ask(token, Err(FutureError::TimedOut(timeout))))
        };
        let is_new_receiver = {
            let mut asks = self.asks.lock();
            let timer = self.environment().schedule(timeout, None, Box::new(expire));
            asks.pending.insert(
                token,
                Pending { reply_address: reply_address.clone(), receiver: to.clone(), timer, complete },
            );
            let is_new = !asks.by_receiver.contains_key(to);
            asks.by_receiver.entry(to.clone()).or_default().insert(token);
            is_new
        };
        if is_new_receiver && let Some(transport) = self.transport().filter(|_| self.is_remote(to)) {
            transport.link(to, false);
        }
        reply_address
    }

    fn is_remote(&self, upid: &Upid) -> bool {
        self.transport().is_some() && ![self.address(), NOWHERE].contains(&upid.address())
    }

    /// Completes a request. Returns `result` if the request is no longer pending.
    pub(crate) fn finish_ask(
        &self,
        token: u64,
        result: Result<Event, FutureError>,
    ) -> Option<Result<Event, FutureError>> {
        let mut asks = self.asks.lock();
        let Some(Pending { reply_address, receiver, timer, complete }) = asks.pending.remove(&token) else {
            return Some(result);
        };
        if let Some(tokens) = asks.by_receiver.get_mut(&receiver) {
            tokens.remove(&token);
            if tokens.is_empty() && !self.is_remote(&receiver) {
                asks.by_receiver.remove(&receiver);
            }
        }
        drop(asks);
        timer.cancel();
        if matches!(result, Err(FutureError::TimedOut(_) | FutureError::Discarded)) {
            self.send_encoded(&reply_address, &receiver, CANCELLED, Bytes::new(), None);
        }
        complete(result);
        None
    }

    /// Fails the requests to a process that has exited.
    pub(crate) fn fail_asks_to(&self, receiver: &Upid, reason: &ExitReason) {
        self.fail_asks(self.take_asks_to(receiver, reason), reason);
    }

    /// Like [`fail_asks_to`](Self::fail_asks_to), for the requests that have no reply after `grace`.
    pub(crate) fn fail_asks_after(self: &Arc<Self>, grace: Duration, receiver: &Upid, reason: &ExitReason) {
        let (node, tokens, reason) = (self.weak(), self.take_asks_to(receiver, reason), reason.clone());
        if !tokens.is_empty() {
            let fail = move || _ = node.upgrade().map(|node| node.fail_asks(tokens, &reason));
            self.environment().schedule(grace, None, Box::new(fail));
        }
    }

    pub(crate) fn take_asks_to(&self, receiver: &Upid, reason: &ExitReason) -> BTreeSet<u64> {
        let tokens = self.asks.lock().by_receiver.remove(receiver);
        // A receiver that does not exist may be spawned before a request arrives. If not, its node rejects the request.
        tokens.filter(|_| *reason != ExitReason::NoProcess).unwrap_or_default()
    }

    pub(crate) fn fail_asks(&self, tokens: BTreeSet<u64>, reason: &ExitReason) {
        for token in tokens {
            self.finish_ask(token, Err(FutureError::NoReply(reason.clone())));
        }
    }

    /// Fails the requests to all processes of a node whose connection was lost.
    pub(crate) fn fail_asks_at(&self, address: Address, reason: &ExitReason) {
        let receivers: Vec<Upid> = {
            let asks = self.asks.lock();
            let from_first = asks.by_receiver.range(Upid::new("", address)..).map(|(receiver, _)| receiver);
            from_first.take_while(|receiver| receiver.address() == address).cloned().collect()
        };
        receivers.iter().for_each(|receiver| self.fail_asks_to(receiver, reason));
    }

    /// Abandons all requests, because the node shuts down.
    pub(crate) fn abandon_asks(&self) {
        let pending = std::mem::take(&mut self.asks.lock().pending);
        drop(pending);
    }

    /// Tells the asker that a dropped message was its request, or the reply to it.
    pub(crate) fn reject_ask(&self, reason: Undeliverable, Header { from, to, name }: Header<'_>) {
        let (asker, rejected) = match (token(from.id()), token(to.id())) {
            (Some(_), None) if reason != Undeliverable::Cancelled => (from, Rejected::Request(reason)),
            (None, Some(_)) if reason == Undeliverable::Unencodable => (to, Rejected::Reply(reason)),
            _ => return,
        };
        // An unverified sender could make this node connect to any address.
        if asker.claimed_from().is_none() && name != Rejected::name() {
            self.send(&Upid::anonymous(), asker, rejected);
        }
    }
}

/// Runs on a connection's task or in the replying process, neither of which may be taken down by the reply's codec.
fn read_reply<R: Message>(event: Event) -> Result<R, FutureError> {
    if event.message().is_some_and(|(_, name)| name == Rejected::name()) {
        return Err(match read::<Rejected>(event)? {
            Rejected::Request(reason) => FutureError::Undeliverable(reason),
            Rejected::Reply(reason) => FutureError::InvalidReply(reason.to_string()),
            Rejected::Failed(why) => FutureError::ReplyFailed(why),
        });
    }
    catch_panic(|| read(event)).unwrap_or_else(|panic| Err(panic.logged()))
}

fn read<M: Message>(event: Event) -> Result<M, FutureError> {
    let invalid = |error: &dyn std::fmt::Display| FutureError::InvalidReply(quoted(error).to_string());
    let name = event.message().map_or("", |(_, name)| name);
    if name != M::name() {
        return Err(invalid(&format_args!("expected `{}`, but got `{name}`", M::name())));
    }
    let mut body = Vec::new();
    match event.untraced().1 {
        Event::Message { message, .. } if message.as_ref().type_id() == std::any::TypeId::of::<M>() => {
            return message.into_any().downcast().map(|reply| *reply).map_err(|_| FutureError::Abandoned);
        }
        Event::Message { message, .. } => message.encode_into(&mut body).map_err(|error| invalid(&error))?,
        Event::Wire(message) => return M::decode(&message.body).map_err(|error| invalid(&error)),
        _ => {}
    }
    M::decode(&body).map_err(|error| invalid(&error))
}
