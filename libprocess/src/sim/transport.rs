//! The simulation's `Transport`: passes messages to the simulated network.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

use super::network::{Body, Packet};
use super::world::World;
use crate::actor::hosting::Transport;
use crate::actor::trace::TraceContext;
use crate::actor::undeliverable::Header;
use crate::actor::upid::Upid;
use crate::base::reason::{ExitReason, Undeliverable};
use crate::future::Promise;
use crate::message::AnyMessage;
use crate::net::Address;

/// What a real receiver holds before it stops reading, plus what the sender queues then.
const MAX_UNHANDLED_BYTES: usize = 128 << 20;

pub(super) struct SimTransport {
    pub(super) world: Weak<World>,
    pub(super) node: usize,
    pub(super) incarnation: u64,
    /// For each peer, the bytes that were sent to it and are neither handled nor lost.
    pub(super) unhandled: Mutex<BTreeMap<Address, Arc<AtomicUsize>>>,
}

/// A message's body, which counts as unhandled until it is dropped.
struct Counted(Vec<u8>, Arc<AtomicUsize>);

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.1.fetch_sub(self.0.len(), Ordering::Relaxed);
    }
}

impl SimTransport {
    /// Returns `None` after a crash. Destructors of the dropped work may still try to send.
    fn world(&self) -> Option<Arc<World>> {
        self.world.upgrade().filter(|world| world.is_alive(self.node, self.incarnation))
    }

    fn transmit(&self, from: &Upid, to: &Upid, body: Body, trace: Option<TraceContext>) {
        if let Some(world) = self.world() {
            world.transmit(
                self.node,
                to.address(),
                Packet::Message { from: from.clone(), to: to.clone(), body, trace },
            );
        }
    }
}

impl Transport for SimTransport {
    fn send(
        &self,
        header: Header<'_>,
        body: &[u8],
        trace: Option<TraceContext>,
    ) -> Result<(), Undeliverable> {
        if body.len() > crate::message::MAX_BYTES {
            return Err(Undeliverable::Unencodable);
        }
        let unhandled = self.unhandled.lock().entry(header.to.address()).or_default().clone();
        if unhandled.load(Ordering::Relaxed) + body.len() > MAX_UNHANDLED_BYTES {
            return Err(Undeliverable::SendQueueFull);
        }
        unhandled.fetch_add(body.len(), Ordering::Relaxed);
        let bytes = Bytes::from_owner(Counted(body.to_vec(), unhandled));
        let body = Body::Encoded { name: header.name.to_owned(), bytes };
        self.transmit(header.from, header.to, body, trace);
        Ok(())
    }

    fn takes_values(&self) -> bool {
        self.world.upgrade().is_some_and(|world| world.state.lock().network.moves_values)
    }

    fn send_value(&self, from: &Upid, to: &Upid, message: Box<dyn AnyMessage>, trace: Option<TraceContext>) {
        self.transmit(from, to, Body::Value(message), trace);
    }

    fn link(&self, to: &Upid, reconnect: bool) {
        if let Some(world) = self.world() {
            world.connect(self.node, self.incarnation, to.address(), reconnect);
            world.transmit(self.node, to.address(), Packet::Link { linkee: to.clone() });
        }
    }

    fn local_exited(&self, upid: &Upid, reason: &ExitReason) {
        let Some(world) = self.world() else { return };
        let peers = {
            let mut state = world.state.lock();
            let peers = state.links.to_process.remove(upid).unwrap_or_default();
            peers.into_iter().map(|peer| state.nodes[peer].address).collect::<Vec<_>>()
        };
        for peer in peers {
            world.transmit(
                self.node,
                peer,
                Packet::Exited { linkee: upid.clone(), reason: reason.truncated() },
            );
        }
    }

    fn report_responsive(&self, proxy: &Upid, is_responsive: bool) {
        let Some(world) = self.world() else { return };
        let peers = {
            let state = world.state.lock();
            Vec::from_iter(
                state.links.to_process.get(proxy).into_iter().flatten().map(|it| state.nodes[*it].address),
            )
        };
        for peer in peers {
            world.transmit(self.node, peer, Packet::Responsive { proxy: proxy.clone(), is_responsive });
        }
    }

    fn close(&self, done: Promise<()>) {
        let Some(world) = self.world() else { return done.set(()) };
        // A connection is closed behind its messages.
        let flushed = world.state.lock().network.last_arrival_from(self.node).unwrap_or_default();
        let (weak, node, incarnation) = (self.world.clone(), self.node, self.incarnation);
        let close = move || {
            if let Some(world) = weak.upgrade().filter(|world| world.is_alive(node, incarnation)) {
                done.set(());
                world.take_down(node, "shut down");
            }
        };
        world.schedule(flushed.saturating_since(world.now()), Box::new(close));
    }
}
