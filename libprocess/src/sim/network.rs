//! The network between simulated nodes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;

use super::SimNode;
use super::flapping::Flapping;
use super::world::{State, World};
use crate::actor::event::{Event, WireMessage};
use crate::actor::node::NodeInner;
use crate::actor::peer::Peer;
use crate::actor::trace::TraceContext;
use crate::actor::undeliverable::Header;
use crate::actor::upid::Upid;
use crate::base::reason::{ExitReason, Undeliverable};
use crate::base::time::Time;
use crate::message::{AnyMessage, Message};
use crate::net::Address;

/// Interval at which a connection retransmits undelivered packets, modelling TCP.
const RETRANSMIT_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct NetworkState {
    latency: Range<Duration>,
    /// Overrides of `latency`, by (from, to).
    latency_between: BTreeMap<(usize, usize), Range<Duration>>,
    loss: f64,
    duplication: f64,
    pub(super) moves_values: bool,
    /// Pairs of nodes on one machine, in both orders.
    local: BTreeSet<(usize, usize)>,
    /// The host of each guest. Faults and latencies are keyed by host.
    pub(super) hosts: BTreeMap<usize, usize>,
    /// The (from, to) directions that are cut.
    cut: BTreeSet<(usize, usize)>,
    pub(super) flapping: Flapping,
    /// How many upcoming messages to drop, by wire name.
    drop_next: BTreeMap<String, u32>,
    /// The arrival time of the latest packet in each direction, used to preserve ordering.
    last_arrival: BTreeMap<(usize, usize), Time>,
    /// Packets awaiting retransmission, in order.
    unsent: BTreeMap<(usize, usize), Vec<InFlight>>,
    /// The directions that are held, with the packets that have arrived meanwhile.
    held: BTreeMap<(usize, usize), VecDeque<Held>>,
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
            hosts: BTreeMap::new(),
            cut: BTreeSet::new(),
            flapping: Flapping::default(),
            drop_next: BTreeMap::new(),
            last_arrival: BTreeMap::new(),
            unsent: BTreeMap::new(),
            held: BTreeMap::new(),
        }
    }
}

impl NetworkState {
    /// Returns the node on whose [machine](super::SimMachine) `node` was started as a guest, or else `node` itself.
    pub(super) fn host(&self, node: usize) -> usize {
        self.hosts.get(&node).copied().unwrap_or(node)
    }

    pub(super) fn with_guests(&self, node: usize) -> Vec<usize> {
        let guests = self.hosts.iter().filter(|(_, host)| **host == node).map(|(guest, _)| *guest);
        [node].into_iter().chain(guests).collect()
    }

    fn between_hosts(&self, from: usize, to: usize) -> (usize, usize) {
        (self.host(from), self.host(to))
    }

    /// Returns when the last packet that `node` has sent arrives.
    pub(super) fn last_arrival_from(&self, node: usize) -> Option<Time> {
        self.last_arrival.range((node, 0)..=(node, usize::MAX)).map(|(_, time)| *time).max()
    }

    pub(super) fn is_cut(&self, from: usize, to: usize) -> bool {
        let (from, to) = self.between_hosts(from, to);
        self.cut.contains(&(from, to)) || self.flapping.is_down(from, to)
    }

    fn latency(&self, from: usize, to: usize) -> Range<Duration> {
        self.latency_between.get(&self.between_hosts(from, to)).unwrap_or(&self.latency).clone()
    }
}

/// What a node sends to another one.
pub(super) enum Packet {
    Message { from: Upid, to: Upid, body: Body, trace: Option<TraceContext> },
    Link { linkee: Upid },
    Exited { linkee: Upid, reason: ExitReason },
    Responsive { proxy: Upid, is_responsive: bool },
}

impl Packet {
    fn header(&self) -> Option<Header<'_>> {
        match self {
            Packet::Message { from, to, body, .. } => Some(Header { from, to, name: body.name() }),
            Packet::Link { .. } | Packet::Exited { .. } | Packet::Responsive { .. } => None,
        }
    }
}

/// A packet, with the incarnations of its sender and receiver at the time it was sent.
pub(super) struct InFlight {
    packet: Packet,
    from_incarnation: u64,
    to_incarnation: u64,
}

/// A packet with its sender and its receiver.
type Held = (usize, usize, InFlight);

/// A packet that waits for a stopped node. It is logged as lost if that node crashes.
struct Arrived {
    world: Weak<World>,
    packet: Option<Packet>,
}

impl Arrived {
    fn take(&mut self) -> Option<(Arc<World>, Packet)> {
        self.world.upgrade().zip(self.packet.take())
    }
}

impl Drop for Arrived {
    fn drop(&mut self) {
        if let Some((world, packet)) = self.take() {
            world.state.lock().log_lost(&packet, "the receiver's node has crashed");
        }
    }
}

/// The payload of a message in flight.
pub(super) enum Body {
    Encoded { name: String, bytes: Bytes },
    Value(Box<dyn AnyMessage>),
}

impl Body {
    fn name(&self) -> &str {
        match self {
            Body::Encoded { name, .. } => name,
            Body::Value(message) => message.wire_name(),
        }
    }

    /// Copies the message by encoding it, because messages need not be `Clone`.
    fn duplicate(&self) -> Option<Body> {
        let mut copy = Vec::new();
        match self {
            Body::Encoded { bytes, .. } => copy.extend_from_slice(bytes),
            Body::Value(message) => message.encode_into(&mut copy).ok()?,
        }
        Some(Body::Encoded { name: self.name().to_owned(), bytes: copy.into() })
    }
}

/// Configures the simulated network and injects faults.
pub struct Network<'a> {
    world: &'a Arc<World>,
}

impl<'a> Network<'a> {
    pub(super) fn new(world: &'a Arc<World>) -> Network<'a> {
        Network { world }
    }

    /// Sets the range from which each packet's latency is sampled. Packets between two nodes stay in order.
    ///
    /// # Panics
    ///
    /// Panics if `range` is empty.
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

    /// Passes messages between nodes by value, skipping encoding and decoding. The run is identical and
    /// faster, but cannot detect codec bugs, and has no backpressure.
    pub fn move_values(&mut self) -> &mut Self {
        self.world.state.lock().network.moves_values = true;
        self
    }

    /// Places two nodes on the same machine, which exempts their messages from random loss and duplication.
    pub fn local(&mut self, one: SimNode, other: SimNode) -> &mut Self {
        self.world.state.lock().network.local.extend([(one.0, other.0), (other.0, one.0)]);
        self
    }

    /// Drops the next message of type `M`.
    pub fn drop_next<M: Message>(&mut self) -> &mut Self {
        *self.world.state.lock().network.drop_next.entry(M::name().to_owned()).or_default() += 1;
        self
    }

    /// Closes the connection between two nodes, as a firewall does with a TCP reset. Both nodes keep running.
    pub fn reset(&mut self, one: SimNode, other: SimNode) -> &mut Self {
        if self.injects("reset the connection between", one, other) {
            let [ones, others] = [one, other].map(|node| self.world.state.lock().network.with_guests(node.0));
            for one in ones {
                others.iter().for_each(|other| self.world.reset(one, *other));
            }
        }
        self
    }

    /// Cuts one direction, so that nothing from `from` reaches `to`. If the nodes are connected by a link,
    /// the packets are retransmitted after [`heal`](Self::heal), as with TCP. Otherwise they are lost.
    pub fn cut(&mut self, from: SimNode, to: SimNode) -> &mut Self {
        if !self.injects("cut the direction between", from, to) {
            return self;
        }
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
        if self.injects("flap the link between", a, b) {
            self.world.flap(a.0, b.0, down, up);
        }
        self
    }

    fn injects(&self, action: &str, one: SimNode, other: SimNode) -> bool {
        let mut state = self.world.state.lock();
        let (one, other) = (state.nodes[one.0].address, state.nodes[other.0].address);
        state.injects(true, format_args!("{action} {one} and {other}"))
    }

    /// Holds back everything that arrives at `to` from `from`, until [`resume`](Self::resume). Use it to force a race. Unlike
    /// with a [cut](Self::cut), nothing is lost, and neither node becomes unresponsive.
    pub fn hold(&mut self, from: SimNode, to: SimNode) -> &mut Self {
        self.world.state.lock().network.held.entry((from.0, to.0)).or_default();
        self
    }

    /// Returns the wire names of the messages that are [held](Self::hold), oldest first.
    pub fn held(&self, from: SimNode, to: SimNode) -> Vec<String> {
        let state = self.world.state.lock();
        let held = state.network.held.get(&(from.0, to.0)).into_iter().flatten();
        held.filter_map(|(_, _, held)| Some(held.packet.header()?.name.to_owned())).collect()
    }

    /// Delivers the oldest [held](Self::hold) message, and keeps holding the others. Returns false if none is held.
    pub fn deliver_next(&mut self, from: SimNode, to: SimNode) -> bool {
        loop {
            let next =
                self.world.state.lock().network.held.get_mut(&(from.0, to.0)).and_then(VecDeque::pop_front);
            let Some((sender, receiver, next)) = next else { return false };
            let is_message = next.packet.header().is_some();
            self.world.pass(sender, receiver, next);
            if is_message {
                return true;
            }
        }
    }

    /// Delivers all [held](Self::hold) messages in order, and stops holding.
    pub fn resume(&mut self, from: SimNode, to: SimNode) -> &mut Self {
        while self.deliver_next(from, to) {}
        self.world.state.lock().network.held.remove(&(from.0, to.0));
        self
    }

    /// Removes all cuts and flapping. Loss and latency settings are unchanged.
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
    fn log_lost(&mut self, packet: &Packet, why: &str) {
        if let Some(header) = packet.header() {
            let now = self.now();
            self.log.lost(now, header, why);
        }
    }

    /// Removes the packets of a closed connection that await retransmission. Drop them only after unlocking the world.
    #[must_use]
    pub(super) fn lose_unsent(&mut self, from: usize, to: usize) -> Vec<InFlight> {
        let unsent = self.network.unsent.remove(&(from, to)).unwrap_or_default();
        unsent.iter().for_each(|lost| self.log_lost(&lost.packet, "the connection was closed"));
        unsent
    }

    /// Decides whether a random fault with this probability hits a message.
    fn hits(&mut self, probability: f64, action: &str, header: Header<'_>) -> bool {
        probability > 0.0 && {
            let is_chosen = self.rng.random_bool(probability.min(1.0));
            // Without the IDs of the processes, because a reply address differs from run to run.
            let (name, from, to) = (header.name, header.from.address(), header.to.address());
            self.injects(is_chosen, format_args!("{action} {name} from {from} to {to}"))
        }
    }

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
        let Some(to) = state.node_at(to) else {
            state.log_lost(&packet, "there is no such node");
            return drop(state);
        };
        let (from_incarnation, to_incarnation) = (state.nodes[from].incarnation, state.nodes[to].incarnation);
        if state.network.is_cut(from, to) && !state.links.are_connected(from, to) {
            state.log_lost(&packet, "the network is cut");
            return drop(state);
        }
        let mut again = None;
        if let Packet::Message { from: sender, to: receiver, body, trace } = &packet {
            let header = Header { from: sender, to: receiver, name: body.name() };
            let network = &mut state.network;
            let hosts = network.between_hosts(from, to);
            let is_local = network.local.contains(&hosts) || from != to && hosts.0 == hosts.1;
            let (loss, duplication) = if is_local { (0.0, 0.0) } else { (network.loss, network.duplication) };
            let is_dropped =
                network.drop_next.get_mut(header.name).filter(|n| **n > 0).map(|n| *n -= 1).is_some();
            if state.hits(loss, "lose", header) || is_dropped {
                state.log_lost(&packet, "injected loss");
                return drop(state);
            }
            if state.hits(duplication, "duplicate", header) {
                let (from, to) = (sender.clone(), receiver.clone());
                again = body.duplicate().map(|body| Packet::Message { from, to, body, trace: *trace });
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
                        world.arrive(from, to, InFlight { packet, from_incarnation, to_incarnation });
                    }
                }),
            );
            state = self.state.lock();
        }
    }

    fn arrive(self: &Arc<Self>, from: usize, to: usize, in_flight: InFlight) {
        let mut state = self.state.lock();
        let hosts = state.network.between_hosts(from, to);
        if let Some(held) = state.network.held.get_mut(&hosts) {
            return held.push_back((from, to, in_flight));
        }
        drop(state);
        self.pass(from, to, in_flight);
    }

    /// Delivers a packet, or keeps it for retransmission.
    fn pass(self: &Arc<Self>, from: usize, to: usize, in_flight: InFlight) {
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
        } else {
            state.log_lost(&in_flight.packet, "the receiver's node is down or cut off");
        }
    }

    /// Delivers a packet. If the node is stopped, delivery is deferred until it resumes.
    fn deliver(self: &Arc<Self>, from: usize, to: usize, in_flight: InFlight) {
        let InFlight { packet, from_incarnation, to_incarnation: incarnation } = in_flight;
        let (inner, sender) = {
            let state = self.state.lock();
            (
                state.nodes[to].inner.clone().filter(|_| state.nodes[to].incarnation == incarnation),
                state.nodes[from].address,
            )
        };
        let Some(inner) = inner else {
            return self.state.lock().log_lost(&packet, "the receiver's node has crashed");
        };
        self.notice_restart(to, from, from_incarnation);
        let world = Arc::downgrade(self);
        let mut arrived = Arrived { world, packet: Some(packet) };
        let taken = move || {
            if let Some((world, packet)) = arrived.take() {
                world.take(&inner, from, sender, to, packet);
            }
        };
        self.on_node(to, incarnation, Box::new(taken));
    }

    fn take(self: &Arc<Self>, inner: &NodeInner, from: usize, sender: Address, to: usize, packet: Packet) {
        match packet {
            Packet::Message { from, to, body, trace } => {
                // As over TCP, a node can send only on behalf of its own processes.
                let is_accepted = from.is_anonymous() || from.address() == sender;
                let from = if from.is_anonymous() { Upid::anonymous_at(sender.ip()) } else { from };
                let message = match body {
                    Body::Encoded { name, bytes } => Event::Wire(Box::new(WireMessage {
                        from,
                        peer: Peer::Trusted,
                        name: name.into(),
                        body: bytes,
                        held: None,
                    })),
                    Body::Value(message) => Event::Message { from, message },
                };
                if is_accepted {
                    inner.deliver(to.id(), message.traced(trace));
                } else {
                    inner.undeliverable_event(Undeliverable::SenderRefused, &to, message);
                }
            }
            Packet::Link { linkee } => {
                if inner.find(linkee.id()).is_some() {
                    self.state.lock().links.to_process.entry(linkee).or_default().insert(from);
                } else {
                    self.transmit(to, sender, Packet::Exited { linkee, reason: ExitReason::NoProcess });
                }
            }
            Packet::Exited { linkee, reason } => inner.remote_exited(&linkee, &reason),
            Packet::Responsive { proxy, is_responsive } => inner.set_proxy_responsive(&proxy, is_responsive),
        }
    }

    /// Retransmits pending packets as soon as the peer is reachable. Drops them if the connection closes
    /// first.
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
            let unsent = match is_connected {
                true => state.network.unsent.remove(&(from, to)).unwrap_or_default(),
                false => state.lose_unsent(from, to),
            };
            drop(state);
            if is_connected {
                unsent.into_iter().for_each(|in_flight| world.deliver(from, to, in_flight));
            }
        };
        self.schedule(RETRANSMIT_INTERVAL, Box::new(again));
    }
}
