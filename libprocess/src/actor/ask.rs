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

use super::addr::Recipient;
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
use crate::future::untyped::{self, AnyFuture, AnyPromise, Outcome};
use crate::future::{Future, FutureError, unboxed};
use crate::message::{AnyReplyFormat, Ask, Message, ReplyFormat};
use crate::net::{Address, NOWHERE};

pub(crate) const PREFIX: &str = "__ask__(";
/// Marks a message whose sender [waits for room](Context::send_timeout). The sign does not change the value of the token.
pub(crate) const OFFER_PREFIX: &str = "__ask__(+";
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
            self.begin_screening();
            if let Some(withdrawn) = self.mailbox().and_then(|mailbox| mailbox.withdraw(from)) {
                self.drop_undelivered(Undeliverable::Cancelled, withdrawn);
            }
        }
        self.post(cancellation)
    }

    /// Tells a sender that has waited for room that its message is accepted. Returns the process behind its `address`.
    #[cold]
    pub(crate) fn accept_offer(&self, address: &Upid) -> Upid {
        if let Some(node) = self.node() {
            node.send(self, address, ());
        }
        asker(address)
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

/// Sent to a reply address if the request or its reply was dropped or has failed, so that the asker need not wait for the timeout.
#[derive(Serialize, Deserialize, crate::Message)]
#[message(crate = crate, name = "libprocess.AskRejected")]
pub(super) enum Rejected {
    Request(Undeliverable),
    Reply(Undeliverable),
    Failed(String),
}

struct Pending {
    reply_address: Upid,
    receiver: Upid,
    timer: Timer,
    format: AnyReplyFormat,
    promise: AnyPromise,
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
    pub fn ask<M: Ask>(&mut self, to: impl Recipient<M>, request: M, timeout: Duration) -> Future<M::Reply> {
        let to = to.recipient();
        let reply = self.node().ask(self.upid().id(), to, request, timeout);
        if to == self.upid() { Future::typed(reply.any.needs(self.upid().birth())) } else { reply }
    }

    /// Like [`send`](Self::send), but waits for room instead of dropping the message or an older one. The future resolves when the
    /// message has entered a [bounded mailbox](crate::Mailbox). With an unbounded mailbox, it resolves when the handler is called.
    ///
    /// # Errors
    ///
    /// Fails like [`ask`](Self::ask). After `timeout`, a message that still waits is withdrawn.
    pub fn send_timeout<M: Message>(
        &mut self,
        to: impl Recipient<M>,
        message: M,
        timeout: Duration,
    ) -> Future<()> {
        self.node().send_timeout(self.upid().id(), to.recipient(), message, timeout)
    }
}

/// What the sender of a request waits for.
#[derive(Clone, Copy)]
enum Awaited {
    Reply(AnyReplyFormat),
    Room,
}

impl NodeInner {
    /// `asker` is the ID of a process of this node, or empty.
    pub(crate) fn ask<M: Ask>(
        self: &Arc<Self>,
        asker: &str,
        to: &Upid,
        request: M,
        timeout: Duration,
    ) -> Future<M::Reply> {
        let (from, reply) = self.start_ask(asker, to, timeout, Awaited::Reply(M::reply_format().any));
        self.send(&from, to, request);
        Future::typed(reply)
    }

    pub(crate) fn send_timeout(
        self: &Arc<Self>,
        asker: &str,
        to: &Upid,
        message: impl Message,
        timeout: Duration,
    ) -> Future<()> {
        let (from, accepted) = self.start_ask(asker, to, timeout, Awaited::Room);
        self.send(&from, to, message);
        Future::typed(accepted)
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

    /// Registers a request. Returns its reply address, and the future for the reply.
    fn start_ask(
        self: &Arc<Self>,
        asker: &str,
        to: &Upid,
        timeout: Duration,
        awaited: Awaited,
    ) -> (Upid, AnyFuture) {
        let token = self.next_ask_token();
        let (prefix, format) = match awaited {
            Awaited::Reply(format) => (PREFIX, format),
            Awaited::Room => (OFFER_PREFIX, ReplyFormat::<()>::message().any),
        };
        let reply_address = Upid::new(format!("{prefix}{token:x}){asker}"), self.address());
        let (promise, future) = untyped::pair();
        let node = self.weak();
        promise.on_discard(Box::new(move || {
            _ = node.upgrade().map(|node| node.finish_ask(token, Err(FutureError::Discarded)))
        }));
        let node = self.weak();
        let expire = move || {
            _ = node.upgrade().map(|node| node.finish_ask(token, Err(FutureError::TimedOut(timeout))))
        };
        let is_new_receiver = {
            let mut asks = self.asks.lock();
            let timer = self.environment().schedule(timeout, None, Box::new(expire));
            asks.pending.insert(
                token,
                Pending {
                    reply_address: reply_address.clone(),
                    receiver: to.clone(),
                    timer,
                    format,
                    promise,
                },
            );
            let is_new = !asks.by_receiver.contains_key(to);
            asks.by_receiver.entry(to.clone()).or_default().insert(token);
            is_new
        };
        if is_new_receiver && let Some(transport) = self.transport().filter(|_| self.is_remote(to)) {
            transport.link(to, false);
        }
        (reply_address, future)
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
        let Some(Pending { reply_address, receiver, timer, format, promise }) = asks.pending.remove(&token)
        else {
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
        promise.complete(result.and_then(|reply| read_reply(reply, format)));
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
fn read_reply(event: Event, format: AnyReplyFormat) -> Outcome {
    if event.message().is_some_and(|(_, name)| name == Rejected::name()) {
        return Err(match unboxed(read(event, ReplyFormat::<Rejected>::message().any)?) {
            Rejected::Request(reason) => FutureError::Undeliverable(reason),
            Rejected::Reply(reason) => FutureError::InvalidReply(reason.to_string()),
            Rejected::Failed(why) => FutureError::ReplyFailed(why),
        });
    }
    catch_panic(|| read(event, format)).unwrap_or_else(|panic| Err(panic.logged()))
}

fn read(event: Event, format: AnyReplyFormat) -> Outcome {
    let invalid = |error: &dyn std::fmt::Display| FutureError::InvalidReply(quoted(error).to_string());
    let expected = (format.name)();
    let name = event.message().map_or("", |(_, name)| name);
    if name != expected {
        return Err(invalid(&format_args!("expected `{expected}`, but got `{name}`")));
    }
    let body = match event.untraced().1 {
        Event::Message { message, .. } => match (format.unwrap)(message) {
            Ok(reply) => return Ok(reply),
            // Another version of the reply. It is read as if it came from another node.
            Err(other) => {
                let mut body = Vec::new();
                other.encode_into(&mut body).map_err(|error| invalid(&error))?;
                body.into()
            }
        },
        Event::Wire(message) => message.body,
        _ => Bytes::new(),
    };
    let message = (format.decode)(&body).map_err(|error| invalid(&error))?;
    (format.unwrap)(message).map_err(|_| FutureError::Abandoned)
}
