//! The network between simulated nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rand::Rng as _;

use super::SimNode;
use super::flapping::Flapping;
use super::world::{State, World};
use crate::event::Event;
use crate::message::{AnyMessage, Message};
use crate::node::NodeInner;
use crate::time::Time;
use crate::upid::{Address, Upid};

/// How often a connection retransmits what has not arrived, as TCP does.
const RETRY_EVERY: Duration = Duration::from_millis(200);

pub(super) struct NetworkState {
    latency: Range<Duration>,
    /// From one node to another, if it differs from `latency`.
    latency_between: BTreeMap<(usize, usize), Range<Duration>>,
    loss: f64,
    duplication: f64,
    pub(super) moves_values: bool,
    /// Pairs of nodes on one machine, in both orders.
    local: BTreeSet<(usize, usize)>,
    /// Pairs of nodes: the first one's packets do not reach the second.
    cut: BTreeSet<(usize, usize)>,
    pub(super) flapping: Flapping,
    /// Wire names, and how many of their next messages will be lost.
    drop_next: BTreeMap<String, u32>,
    /// When the last packet from one node to another arrives, because a connection keeps its order.
    last_arrival: BTreeMap<(usize, usize), Time>,
    /// What a connection could not deliver yet, in order.
    unsent: BTreeMap<(usize, usize), Vec<InFlight>>,
}

impl Default for NetworkState {
    fn default() -> Self {
        NetworkState {
            latency: Duration::from_micros(100)..Duration::from_millis(5),
            latency_between: BTreeMap::new(),
            loss: 0.0,
            duplication: 0.0,
            moves_values: false,
            local: BTreeSet::new(),
            cut: BTreeSet::new(),
            flapping: Flapping::default(),
            drop_next: BTreeMap::new(),
            last_arrival: BTreeMap::new(),
            unsent: BTreeMap::new(),
        }
    }
}

impl NetworkState {
    pub(super) fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cut.contains(&(from, to)) || self.flapping.is_down(from, to)
    }

    /// Removes what waits for retransmission. Drop it after unlocking the world.
    #[must_use]
    pub(super) fn take_unsent(&mut self, from: usize, to: usize) -> Vec<InFlight> {
        self.unsent.remove(&(from, to)).unwrap_or_default()
    }

    fn latency(&self, from: usize, to: usize) -> Range<Duration> {
        self.latency_between.get(&(from, to)).unwrap_or(&self.latency).clone()
    }
}

/// What a node sends to another one.
pub(super) enum Packet {
    Message { from: Upid, to: Upid, body: Body },
    Link { linkee: Upid },
    Exited { linkee: Upid },
}

/// A packet, and the starts of its sender and its receiver when it was sent.
pub(super) struct InFlight {
    packet: Packet,
    from_life: u64,
    to_life: u64,
}

/// A message on its way.
pub(super) enum Body {
    Encoded { name: String, bytes: Vec<u8> },
    Value(Box<dyn AnyMessage>),
}

impl Body {
    fn name(&self) -> &str {
        match self {
            Body::Encoded { name, .. } => name,
            Body::Value(message) => message.wire_name(),
        }
    }

    /// Encoded, because a message need not be `Clone`.
    fn duplicate(&self) -> Body {
        let mut copy = Vec::new();
        match self {
            Body::Encoded { bytes, .. } => copy.clone_from(bytes),
            Body::Value(message) => message.encode_into(&mut copy),
        }
        Body::Encoded { name: self.name().to_owned(), bytes: copy }
    }
}

/// Changes the network between the nodes.
pub struct Network<'a> {
    world: &'a Arc<World>,
}

impl<'a> Network<'a> {
    pub(super) fn new(world: &'a Arc<World>) -> Network<'a> {
        Network { world }
    }

    /// Sets the latency. Each packet's is drawn from this range. Packets between two nodes keep their order.
    pub fn latency(&mut self, range: Range<Duration>) -> &mut Self {
        assert!(range.start < range.end, "an empty range of latencies: {range:?}");
        self.world.state.lock().network.latency = range;
        self
    }

    /// Like [`latency`](Self::latency), only for packets from `from` to `to`.
    pub fn latency_between(&mut self, from: SimNode, to: SimNode, range: Range<Duration>) -> &mut Self {
        assert!(range.start < range.end, "an empty range of latencies: {range:?}");
        self.world.state.lock().network.latency_between.insert((from.0, to.0), range);
        self
    }

    /// Sets the probability that a message is lost.
    pub fn loss(&mut self, probability: f64) -> &mut Self {
        self.world.state.lock().network.loss = probability;
        self
    }

    /// Sets the probability that a message arrives twice.
    pub fn duplication(&mut self, probability: f64) -> &mut Self {
        self.world.state.lock().network.duplication = probability;
        self
    }

    /// Moves messages between nodes as they are, without encoding and decoding them. The run is the same, and faster,
    /// but it does not find a message that its codec changes or refuses.
    pub fn move_values(&mut self) -> &mut Self {
        self.world.state.lock().network.moves_values = true;
        self
    }

    /// Puts two nodes on one machine: nothing is lost or sent twice between them.
    pub fn local(&mut self, one: SimNode, other: SimNode) -> &mut Self {
        self.world.state.lock().network.local.extend([(one.0, other.0), (other.0, one.0)]);
        self
    }

    /// Loses the next message of this type.
    pub fn drop_next<M: Message>(&mut self) -> &mut Self {
        *self.world.state.lock().network.drop_next.entry(M::name().to_owned()).or_default() += 1;
        self
    }

    /// Closes the connection between two nodes, as a firewall does with a TCP reset. Both nodes keep running.
    pub fn reset(&mut self, one: SimNode, other: SimNode) -> &mut Self {
        self.world.reset(one.0, other.0);
        self
    }

    /// Cuts one direction: nothing that `from` sends reaches `to`. If a process of one node is linked to the other
    /// node, their connection delivers it after [`heal`](Self::heal), as TCP does. Otherwise it is lost.
    pub fn cut(&mut self, from: SimNode, to: SimNode) -> &mut Self {
        let mut state = self.world.state.lock();
        state.network.cut.insert((from.0, to.0));
        let (now, from, to) = (state.now(), state.nodes[from.0].address, state.nodes[to.0].address);
        state.log.note(now, format_args!("network cut from {from} to {to}"));
        self
    }

    /// Cuts both directions between each node of `one` and each node of `other`.
    pub fn partition(&mut self, one: &[SimNode], other: &[SimNode]) -> &mut Self {
        for &a in one {
            for &b in other {
                self.cut(a, b).cut(b, a);
            }
        }
        self
    }

    /// Makes a link flap until [`heal`](Self::heal): it is down for a time drawn from `down`, then up for a time
    /// drawn from `up`, and so on.
    pub fn flap(&mut self, a: SimNode, b: SimNode, down: Range<Duration>, up: Range<Duration>) -> &mut Self {
        self.world.flap(a.0, b.0, down, up);
        self
    }

    /// Ends all cuts and all flapping. Loss and latency stay as they are.
    pub fn heal(&mut self) -> &mut Self {
        let mut state = self.world.state.lock();
        state.network.cut.clear();
        state.network.flapping.end();
        let now = state.now();
        state.log.note(now, format_args!("network healed"));
        self
    }
}

impl State {
    pub(super) fn reaches(&self, from: usize, to: usize) -> bool {
        self.nodes[to].inner.is_some() && !self.network.is_cut(from, to)
    }

    fn can_deliver(&self, from: usize, to: usize) -> bool {
        self.reaches(from, to) && !self.links.is_connecting(from, to)
    }
}

impl World {
    /// Sends a packet. Without a connection it is lost if the direction is cut now, or when it arrives.
    pub(super) fn transmit(self: &Arc<Self>, from: usize, to: Address, packet: Packet) {
        let mut state = self.state.lock();
        let Some(to) = state.node_at(to) else { return };
        let (from_life, to_life) = (state.nodes[from].life, state.nodes[to].life);
        if state.network.is_cut(from, to) && !state.links.are_connected(from, to) {
            drop(state);
            return;
        }
        let mut again = None;
        if let Packet::Message { from: sender, to: receiver, body } = &packet {
            let name = body.name();
            let is_local = state.network.local.contains(&(from, to));
            let mut lost = state.network.loss > 0.0 && !is_local && {
                let loss = state.network.loss;
                state.rng.random_bool(loss.clamp(0.0, 1.0))
            };
            if let Some(n) = state.network.drop_next.get_mut(name).filter(|n| **n > 0) {
                *n -= 1;
                lost = true;
            }
            if lost {
                let now = state.now();
                state.log.note(now, format_args!("lost {name} from {sender} to {receiver}"));
                return;
            }
            let duplication = if is_local { 0.0 } else { state.network.duplication };
            if duplication > 0.0 && state.rng.random_bool(duplication.clamp(0.0, 1.0)) {
                again = Some(Packet::Message {
                    from: sender.clone(),
                    to: receiver.clone(),
                    body: body.duplicate(),
                });
            }
        }
        for packet in [packet].into_iter().chain(again) {
            let latency = state.network.latency(from, to);
            let takes =
                state.rng.random_range(latency.start.as_nanos() as u64..latency.end.as_nanos() as u64);
            let now = state.now();
            let earliest = now + Duration::from_nanos(takes);
            let last = state.network.last_arrival.entry((from, to)).or_default();
            *last = earliest.max(*last);
            let after = *last - now;
            drop(state);
            let world = Arc::downgrade(self);
            self.schedule(
                after,
                Box::new(move || {
                    if let Some(world) = world.upgrade() {
                        world.arrive(from, to, InFlight { packet, from_life, to_life });
                    }
                }),
            );
            state = self.state.lock();
        }
    }

    /// Delivers a packet, or keeps it for retransmission.
    fn arrive(self: &Arc<Self>, from: usize, to: usize, in_flight: InFlight) {
        let mut state = self.state.lock();
        if let Some(unsent) = state.network.unsent.get_mut(&(from, to)) {
            return unsent.push(in_flight);
        }
        if state.can_deliver(from, to) {
            drop(state);
            self.deliver(from, to, in_flight);
        } else if state.links.are_connected(from, to) {
            state.network.unsent.insert((from, to), vec![in_flight]);
            drop(state);
            self.retransmit_later(from, to);
        }
    }

    /// If the node is stopped, the packet waits there.
    fn deliver(self: &Arc<Self>, from: usize, to: usize, in_flight: InFlight) {
        let InFlight { packet, from_life, to_life: life } = in_flight;
        let (inner, sender) = {
            let state = self.state.lock();
            (
                state.nodes[to].inner.clone().filter(|_| state.nodes[to].life == life),
                state.nodes[from].address,
            )
        };
        let Some(inner) = inner else { return };
        self.notice_restart(to, from, from_life);
        let world = Arc::downgrade(self);
        let taken = move || {
            if let Some(world) = world.upgrade() {
                world.take(&inner, from, sender, to, packet);
            }
        };
        self.on_node(to, life, Box::new(taken));
    }

    fn take(self: &Arc<Self>, inner: &NodeInner, from: usize, sender: Address, to: usize, packet: Packet) {
        match packet {
            Packet::Message { from, to, body } => {
                // As over TCP, a node can only send in the name of its own processes.
                let from = match from.is_anonymous() {
                    true => Upid::anonymous_at(sender.ip()),
                    false if from.address() == sender => from,
                    false => return,
                };
                match body {
                    Body::Encoded { name, bytes } => inner.deliver(to.id(), from, &name, bytes.into(), None),
                    Body::Value(message) => {
                        inner.find(to.id()).is_some_and(|to| to.post(Event::Message { from, message }))
                    }
                };
            }
            Packet::Link { linkee } => {
                if inner.find(linkee.id()).is_some() {
                    self.state.lock().links.to_process.entry(linkee).or_default().insert(from);
                } else {
                    self.transmit(to, sender, Packet::Exited { linkee });
                }
            }
            Packet::Exited { linkee } => inner.remote_exited(&linkee),
        }
    }

    /// Delivers what waits as soon as that is possible. Drops it if the connection is closed first.
    fn retransmit_later(self: &Arc<Self>, from: usize, to: usize) {
        let world = Arc::downgrade(self);
        let again = move || {
            let Some(world) = world.upgrade() else { return };
            let mut state = world.state.lock();
            let is_connected = state.links.are_connected(from, to);
            if is_connected && !state.can_deliver(from, to) && state.network.unsent.contains_key(&(from, to))
            {
                drop(state);
                return world.retransmit_later(from, to);
            }
            let unsent = state.network.take_unsent(from, to);
            drop(state);
            if is_connected {
                unsent.into_iter().for_each(|in_flight| world.deliver(from, to, in_flight));
            }
        };
        self.schedule(RETRY_EVERY, Box::new(again));
    }
}
