//! Routes a message to a local process, to the transport, or to the `ask` that waits for it.

use std::cell::Cell;

use bytes::Bytes;

use super::activity::Flow;
use super::event::{Event, WireMessage};
use super::node::NodeInner;
use super::peer::Peer;
use super::undeliverable::Header;
use super::upid::Upid;
use super::{ask, trace};
use crate::base::reason::Undeliverable;
use crate::codec::error::EncodeError;
use crate::message::{AnyMessage, Message};
use crate::net::NOWHERE;
use crate::net::unhandled::BackpressureGuard;

thread_local! {
    /// The buffer in which bodies are encoded, before they are copied to a connection's buffer. Encoding is user
    /// code, which must not run under a lock.
    static BODY: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}
/// Maximum capacity of an encoding buffer that is kept for reuse.
const MAX_KEPT: usize = 1 << 20;

impl NodeInner {
    /// Returns whether `upid` was returned by a `spawn` on this node.
    #[inline]
    pub(super) fn has_spawned(&self, upid: &Upid) -> bool {
        upid.local().is_some_and(|local| std::ptr::eq(local.node.as_ptr(), self))
    }

    /// Returns the local process that currently has the ID of `upid`.
    pub(super) fn resolve(&self, upid: &Upid) -> Option<Upid> {
        if let Some(resolved) = upid.resolved() {
            return Some(resolved);
        }
        let found = self.find(upid.id())?;
        upid.remember(&found);
        Some(found)
    }

    #[inline]
    pub(crate) fn send<M: Message>(&self, from: &Upid, to: &Upid, message: M) {
        if self.has_spawned(to) || self.takes_value(to) {
            self.send_any(from, to, Box::new(message));
        } else {
            self.send_remote(Header { from, to, name: M::name() }, &mut |out| message.encode(out));
        }
    }

    fn takes_value(&self, to: &Upid) -> bool {
        to.address() == self.address || self.transport().is_some_and(|transport| transport.takes_values())
    }

    #[inline]
    pub(crate) fn send_any(&self, from: &Upid, to: &Upid, message: Box<dyn AnyMessage>) {
        let has_spawned = self.has_spawned(to);
        if !has_spawned && to.address() != self.address {
            return self.send_any_remote(from, to, message);
        }
        let event = Event::Message { from: from.clone(), message }.in_current_trace();
        // The common case is a reference from this node to a live process, which needs no lookup.
        if let Err(event) = if has_spawned { to.post_message(event) } else { Err(event) } {
            self.post_to(self.resolve(to).as_ref(), to.id(), event);
        }
    }

    fn send_any_remote(&self, from: &Upid, to: &Upid, message: Box<dyn AnyMessage>) {
        let header = Header { from, to, name: message.wire_name() };
        match self.transport().filter(|transport| transport.takes_values() && to.address() != NOWHERE) {
            Some(transport) => transport.send_value(from, to, message, trace::current()),
            None => self.send_remote(header, &mut |out| message.encode_into(out)),
        }
    }

    pub(crate) fn send_encoded(
        &self,
        from: &Upid,
        to: &Upid,
        name: &str,
        body: Bytes,
        held: Option<BackpressureGuard>,
    ) {
        if to.address() == self.address {
            let message =
                WireMessage { from: from.clone(), peer: Peer::Trusted, name: name.into(), body, held };
            self.deliver(to.id(), Event::Wire(Box::new(message)).in_current_trace());
        } else {
            self.transmit(Header { from, to, name }, &body);
        }
    }

    fn send_remote(
        &self,
        header: Header<'_>,
        encode: &mut dyn FnMut(&mut Vec<u8>) -> Result<(), EncodeError>,
    ) {
        let mut body = BODY.take();
        match encode(&mut body) {
            Ok(()) => self.transmit(header, &body),
            Err(error) => self.undeliverable(Undeliverable::Unencodable, header, Some(&error)),
        }
        if body.capacity() <= MAX_KEPT {
            body.clear();
            BODY.set(body);
        }
    }

    fn transmit(&self, header: Header<'_>, body: &[u8]) {
        if self.recorder.is_on() {
            self.recorder.record_sent(&Flow::between(header.from, header.to, header.name));
        }
        let sent = match self.transport() {
            // A reply to a message that was sent from outside any process.
            _ if header.to.address() == NOWHERE => Err(Undeliverable::NoProcess),
            Some(transport) => transport.send(header, body, trace::current()),
            None => Err(Undeliverable::Unreachable),
        };
        if let Err(reason) = sent {
            self.undeliverable(reason, header, None);
        }
    }

    /// Delivers a message to the local process `id`. Returns false if there is none.
    pub(crate) fn deliver(&self, id: &str, message: Event) -> bool {
        self.post_to(self.find(id).as_ref(), id, message)
    }

    /// Like [`deliver`](Self::deliver), if the process `id` was already looked up.
    pub(crate) fn post_to(&self, process: Option<&Upid>, id: &str, message: Event) -> bool {
        let unclaimed = match (process, ask::token(id)) {
            (Some(process), _) if message.message().is_some_and(|(_, name)| name == ask::CANCELLED) => {
                return process.post_cancellation(message);
            }
            (Some(process), _) => process.post_message(message).err(),
            (None, Some(token)) => self.finish_ask(token, Ok(message)).and_then(Result::ok),
            (None, None) => Some(message),
        };
        let Some(message) = unclaimed else { return true };
        self.undeliverable_event(Undeliverable::NoProcess, &Upid::new(id, self.address), message);
        false
    }
}
