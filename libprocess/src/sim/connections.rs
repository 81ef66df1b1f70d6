//! Connections between simulated nodes, and how a node notices that its peer is unresponsive or lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::world::{State, World};
use crate::actor::links::{Loss, SILENCE_LIMIT};
use crate::actor::upid::Upid;
use crate::net::Address;

/// Interval between liveness probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Failed probes after which the peer is unresponsive or a connection attempt times out. Matches real links.
const MAX_FAILED_PROBES: u32 = 4;

/// How long a crashed node's operating system takes to refuse a connection.
const REFUSED_AFTER: Duration = Duration::from_millis(1);

/// The links and connections between all nodes.
#[derive(Default)]
pub(super) struct Links {
    /// For each process, the nodes that have processes linked to it.
    pub(super) to_process: BTreeMap<Upid, BTreeSet<usize>>,
    /// Connections by (node, peer).
    connected: BTreeMap<(usize, usize), Connection>,
    n_connections: u64,
}

#[derive(Clone, Copy)]
struct Connection {
    /// Identifies the connection, so that probes of an earlier one are ignored.
    number: u64,
    /// The peer incarnation that the connection leads to.
    peer_incarnation: u64,
    /// False until the peer has answered the handshake.
    is_established: bool,
}

impl Links {
    /// Whether one of two nodes has a connection to the other, or is opening one.
    pub(super) fn are_connected(&self, one: usize, other: usize) -> bool {
        self.connected.contains_key(&(one, other)) || self.connected.contains_key(&(other, one))
    }

    /// Whether the messages of `node` wait for a handshake with `peer`.
    pub(super) fn is_connecting(&self, node: usize, peer: usize) -> bool {
        self.connected.get(&(node, peer)).is_some_and(|connection| !connection.is_established)
    }

    /// Removes all links to and from a crashed node.
    pub(super) fn forget(&mut self, node: usize, address: Address) {
        self.to_process.retain(|upid, linkers| {
            linkers.remove(&node);
            upid.address() != address && !linkers.is_empty()
        });
        self.connected.retain(|(watcher, _), _| *watcher != node);
    }
}

/// Identifies a connection to probe, and the incarnation of the probing node.
#[derive(Clone, Copy)]
struct Probe {
    node: usize,
    incarnation: u64,
    peer: usize,
    number: u64,
}

impl State {
    /// Returns whether `peer` would currently respond to `node`.
    fn answers(&self, node: usize, peer: usize) -> bool {
        self.reaches(node, peer) && self.reaches(peer, node) && !self.is_stopped(peer)
    }
}

impl World {
    /// Connects `node` to a peer, unless already connected and `reconnect` is false, and starts probing the
    /// peer.
    pub(super) fn connect(
        self: &Arc<Self>,
        node: usize,
        incarnation: u64,
        address: Address,
        reconnect: bool,
    ) {
        let mut state = self.state.lock();
        let Some(peer) = state.node_at(address) else {
            drop(state);
            self.schedule_loss(node, incarnation, address, Loss::Node);
            return;
        };
        if state.links.connected.contains_key(&(node, peer)) && !reconnect {
            return;
        }
        let is_cut = state.network.is_cut(node, peer) || state.network.is_cut(peer, node);
        if state.nodes[peer].inner.is_none() && !is_cut {
            state.links.connected.remove(&(node, peer));
            drop(state);
            self.schedule_loss(node, incarnation, address, Loss::Node);
            return;
        }
        state.links.n_connections += 1;
        let number = state.links.n_connections;
        // A connection that the peer has opened serves both directions.
        let incoming = state.links.connected.get(&(peer, node));
        let has_incoming =
            !reconnect && incoming.is_some_and(|it| it.is_established && it.peer_incarnation == incarnation);
        let is_established = has_incoming || state.answers(node, peer);
        let peer_incarnation = state.nodes[peer].incarnation;
        state.links.connected.insert((node, peer), Connection { number, peer_incarnation, is_established });
        drop(state);
        self.probe(Probe { node, incarnation, peer, number }, 0);
    }

    fn schedule_loss(self: &Arc<Self>, node: usize, incarnation: u64, address: Address, loss: Loss) {
        let world = Arc::downgrade(self);
        let refused = move || {
            if let Some(world) = world.upgrade() {
                world.report_loss(node, incarnation, address, loss);
            }
        };
        self.schedule(REFUSED_AFTER, Box::new(refused));
    }

    fn probe(self: &Arc<Self>, probe: Probe, n_failed: u32) {
        let world = Arc::downgrade(self);
        let next = move || {
            if let Some(world) = world.upgrade() {
                world.check(probe, n_failed);
            }
        };
        self.schedule(PROBE_INTERVAL, Box::new(next));
    }

    fn check(self: &Arc<Self>, probe: Probe, n_failed: u32) {
        let Probe { node, incarnation, peer, number } = probe;
        let mut state = self.state.lock();
        let current = state.links.connected.get(&(node, peer)).filter(|it| it.number == number);
        let Some(mut connection) = current.copied() else { return };
        if state.is_stopped(node) {
            // A stopped node does not check its peers.
            drop(state);
            return self.probe(probe, n_failed);
        }
        let (answers, address) = (state.answers(node, peer), state.nodes[peer].address);
        let n_failed = if answers { 0 } else { n_failed + 1 };
        // A restarted peer answers, but does not know the connection.
        let is_reset = answers && state.nodes[peer].incarnation != connection.peer_incarnation;
        if is_reset || !connection.is_established && n_failed >= MAX_FAILED_PROBES {
            state.links.connected.remove(&(node, peer));
            let dropped = state.lose_unsent(node, peer);
            drop(state);
            drop(dropped);
            return self.report_loss(node, incarnation, address, Loss::Connection);
        }
        connection.is_established |= answers;
        state.links.connected.insert((node, peer), connection);
        let inner = state.nodes[node].inner.clone();
        drop(state);
        if PROBE_INTERVAL * n_failed >= SILENCE_LIMIT {
            return self.reset(node, peer);
        }
        if let Some(inner) = inner.filter(|_| answers || n_failed >= MAX_FAILED_PROBES) {
            inner.set_responsive(address, answers);
        }
        self.probe(probe, n_failed);
    }

    /// Handles a packet from incarnation `incarnation` of `peer`: closes any connection from `node` to an
    /// earlier incarnation, as a real node does when it accepts the new connection.
    pub(super) fn notice_restart(self: &Arc<Self>, node: usize, peer: usize, incarnation: u64) {
        let mut state = self.state.lock();
        if state.links.connected.get(&(node, peer)).is_some_and(|it| it.peer_incarnation < incarnation) {
            state.links.connected.remove(&(node, peer));
            let (own_incarnation, address) = (state.nodes[node].incarnation, state.nodes[peer].address);
            drop(state);
            self.report_loss(node, own_incarnation, address, Loss::Node);
        }
    }

    /// Closes the connection between two nodes at both ends, dropping undelivered packets.
    pub(super) fn reset(self: &Arc<Self>, one: usize, other: usize) {
        for (node, peer) in [(one, other), (other, one)] {
            let mut state = self.state.lock();
            let was_connected = state.links.connected.remove(&(node, peer)).is_some();
            let dropped = state.lose_unsent(node, peer);
            let (incarnation, address) = (state.nodes[node].incarnation, state.nodes[peer].address);
            drop(state);
            drop(dropped);
            if was_connected {
                self.report_loss(node, incarnation, address, Loss::Connection);
            }
        }
    }

    fn report_loss(self: &Arc<Self>, node: usize, incarnation: u64, peer: Address, loss: Loss) {
        let world = Arc::downgrade(self);
        let told = move || {
            let Some(world) = world.upgrade() else { return };
            let Some(inner) = world.inner(node) else { return };
            {
                let mut state = world.state.lock();
                let (now, address) = (state.now(), state.nodes[node].address);
                state.log.note(now, format_args!("connection from {address} to {peer} lost"));
            }
            inner.connection_lost(peer, loss);
        };
        self.on_node(node, incarnation, Box::new(told));
    }

    /// Closes a crashed node's connections, as its operating system would, so that peers notice within a
    /// round trip.
    pub(super) fn peer_lost(self: &Arc<Self>, node: usize) {
        let (watchers, address, dropped) = {
            let mut state = self.state.lock();
            let address = state.nodes[node].address;
            state.links.forget(node, address);
            let watchers: Vec<(usize, u64)> = state
                .links
                .connected
                .keys()
                .filter(|(watcher, peer)| *peer == node && !state.network.is_cut(node, *watcher))
                .map(|(watcher, _)| (*watcher, state.nodes[*watcher].incarnation))
                .collect();
            for (watcher, _) in &watchers {
                state.links.connected.remove(&(*watcher, node));
            }
            let dropped: Vec<_> = (0..state.nodes.len()).map(|peer| state.lose_unsent(node, peer)).collect();
            (watchers, address, dropped)
        };
        drop(dropped);
        for (watcher, incarnation) in watchers {
            self.schedule_loss(watcher, incarnation, address, Loss::Connection);
        }
    }
}
