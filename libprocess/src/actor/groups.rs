//! Named groups of processes, shared between nodes. Modelled on Erlang's `pg`.
//!
//! Each node is the only authority for its own members, so there are no conflicts to resolve. It sends its complete
//! membership to every peer after each change and at a fixed interval, which repairs any lost message.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::context::{Context, Deferred};
use super::node::NodeInner;
use super::process::Process;
use super::upid::Upid;
use crate::base::time::Time;
use crate::future::{Future, Promise};
use crate::message::Message;
use crate::net::Address;

const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);
/// A peer's members are removed after this much silence.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// The most peers of one node. Every node talks to every other one, so groups are meant for far fewer.
const MAX_PEERS: usize = 1024;

/// Process IDs by group.
type Membership = BTreeMap<String, BTreeSet<String>>;

/// The groups as one node knows them.
#[derive(Default)]
pub(crate) struct Groups {
    by_node: BTreeMap<Address, Membership>,
    watchers: BTreeMap<String, Vec<Deferred<Vec<Upid>>>>,
    /// Tells the [`GroupSync`] that this node's own membership has changed. It sets the promise when all nodes know.
    announce: Option<Deferred<Option<Promise<()>>>>,
}

impl Groups {
    fn members(&self, group: &str) -> Vec<Upid> {
        let ids = self.by_node.iter().filter_map(|(node, membership)| Some((*node, membership.get(group)?)));
        ids.flat_map(|(node, ids)| ids.iter().map(move |id| Upid::new(id.as_str(), node))).collect()
    }

    fn notify(&mut self, group: &str) {
        if let Some(mut watchers) = self.watchers.remove(group) {
            let members = self.members(group);
            watchers.retain(|watcher| watcher.call(members.clone()));
            if !watchers.is_empty() {
                self.watchers.insert(group.to_owned(), watchers);
            }
        }
    }

    fn set_member(&mut self, group: &str, process: &Upid, is_member: bool) {
        let own = self.by_node.entry(process.address()).or_default();
        let ids = own.entry(group.to_owned()).or_default();
        let has_changed =
            if is_member { ids.insert(process.id().to_owned()) } else { ids.remove(process.id()) };
        if ids.is_empty() {
            own.remove(group);
        }
        if has_changed {
            self.notify(group);
            self.announce.iter().for_each(|announce| _ = announce.call(None));
        }
    }

    /// Replaces the membership of another node. Returns whether it has changed.
    fn replace(&mut self, node: Address, new: Membership) -> bool {
        let old = self.by_node.remove(&node).unwrap_or_default();
        let changed = old.keys().chain(new.keys()).filter(|group| old.get(*group) != new.get(*group));
        let changed: BTreeSet<String> = changed.cloned().collect();
        if !new.is_empty() {
            self.by_node.insert(node, new);
        }
        changed.iter().for_each(|group| self.notify(group));
        !changed.is_empty()
    }

    /// Replaces the memberships of all nodes but `own`.
    fn replace_all(&mut self, own: Address, mut new: BTreeMap<Address, Membership>) {
        let nodes: BTreeSet<Address> = self.by_node.keys().chain(new.keys()).copied().collect();
        for node in nodes.into_iter().filter(|node| *node != own) {
            self.replace(node, new.remove(&node).unwrap_or_default());
        }
    }
}

impl NodeInner {
    pub(crate) fn group_members(&self, group: &str) -> Vec<Upid> {
        self.groups.lock().members(group)
    }

    pub(crate) fn leave_all_groups(&self, process: &Upid) {
        let mut groups = self.groups.lock();
        let own = groups.by_node.get(&self.address()).into_iter().flatten();
        let joined: Vec<String> =
            own.filter(|(_, ids)| ids.contains(process.id())).map(|it| it.0.clone()).collect();
        joined.iter().for_each(|group| groups.set_member(group, process, false));
    }
}

impl<P: Process> Context<P> {
    /// Adds this process to the named group, until it leaves or exits. Other nodes see it if they run [`GroupSync`].
    ///
    /// The mailbox waits until those nodes have confirmed the change, for at most 2 s. So once this process has handled another
    /// message, a [`publish`](Self::publish) on any reachable node includes it.
    pub fn join(&mut self, group: &str) {
        self.upid().mark_listed();
        self.node().groups.lock().set_member(group, self.upid(), true);
        let announce = self.node().groups.lock().announce.clone();
        if let Some(announce) = announce {
            let (pause, (promise, confirmed)) = (self.any.pause(), Promise::new());
            announce.call(Some(promise));
            confirmed.on_complete(move |_| drop(pause));
        }
    }

    /// Removes this process from the named group.
    pub fn leave(&mut self, group: &str) {
        self.node().groups.lock().set_member(group, self.upid(), false);
    }

    /// Returns the members of a group on all nodes, sorted. Remote members are eventually consistent.
    pub fn members(&self, group: &str) -> Vec<Upid> {
        self.node().group_members(group)
    }

    /// Sends `message` to every [member](Self::members) of a group. Returns the number of members.
    pub fn publish(&mut self, group: &str, message: impl Message + Clone) -> usize {
        let members = self.members(group);
        members.iter().for_each(|member| self.send(member, message.clone()));
        members.len()
    }

    /// Runs `f` on this process with the members of a group: once at first, and then after each change.
    pub fn watch_group(
        &mut self,
        group: &str,
        f: impl Fn(&mut P, Vec<Upid>, &mut Context<P>) + Send + Sync + 'static,
    ) {
        let watcher = self.defer(f);
        let mut groups = self.node().groups.lock();
        watcher.call(groups.members(group));
        let watchers = groups.watchers.entry(group.to_owned()).or_default();
        watchers.retain(Deferred::is_alive);
        watchers.push(watcher);
    }
}

#[derive(Clone, Serialize, Deserialize, crate::Message)]
#[message(crate = crate, name = "libprocess.GroupAnnouncement")]
struct Announcement {
    /// The advertised address of the sender, which may have been dialed at another one.
    node: Address,
    membership: Membership,
    peers: Vec<Address>,
    /// From a hub: the memberships of all nodes.
    relayed: BTreeMap<Address, Membership>,
}

/// An announcement whose reply confirms it, and is the receiver's own announcement.
#[derive(Serialize, Deserialize, crate::Message)]
#[message(crate = crate, name = "libprocess.GroupExchange", reply = Announcement)]
struct Exchange {
    announcement: Announcement,
    /// Whether a hub must first get the confirmations of its leaves.
    everywhere: bool,
}

/// A node's place in the topology.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Mesh,
    Hub,
    Leaf,
}

/// The process that shares a node's [groups](Context::join) with other nodes. Spawn it on each node:
/// `node.spawn(GroupSync::ID, GroupSync::new(seeds))`.
///
/// Nodes find each other through the seeds. The members of a node are removed when that node refuses connections,
/// or has been silent for 10 s, and return when it does. Every peer that the node's access policy admits is trusted.
pub struct GroupSync {
    seeds: BTreeSet<Address>,
    /// When each live peer last announced itself.
    peers: BTreeMap<Address, Time>,
    /// Nodes that peers have named since the last interval.
    greeted: BTreeSet<Address>,
    /// Set while an announcement is queued. Holds those who wait for its confirmation.
    queued: Option<Vec<Promise<()>>>,
    role: Role,
}

impl GroupSync {
    /// The ID that this process must have.
    pub const ID: &str = "groups";

    /// Creates the process. `seeds` are nodes to contact; they may be down, or include this node.
    pub fn new(seeds: impl IntoIterator<Item = Address>) -> GroupSync {
        let seeds = seeds.into_iter().collect();
        GroupSync { seeds, peers: BTreeMap::new(), greeted: BTreeSet::new(), queued: None, role: Role::Mesh }
    }

    /// Creates the centre of a star, which relays the memberships of its [leaves](Self::leaf). A star needs one connection for each
    /// node, whereas the nodes of [`new`](Self::new) form a full mesh.
    pub fn hub() -> GroupSync {
        GroupSync { role: Role::Hub, ..GroupSync::new([]) }
    }

    /// Creates a process that talks only to the [hub](Self::hub) at `hub`.
    pub fn leaf(hub: Address) -> GroupSync {
        GroupSync { role: Role::Leaf, ..GroupSync::new([hub]) }
    }

    /// Exchanges memberships with the seeds and the known peers. Resolves when they have answered, or after 2 s. Dispatch it
    /// after spawning this process, if the first [`publish`](Context::publish) must not miss their members.
    pub fn synchronize(&mut self, ctx: &mut Context<Self>) -> Future<()> {
        self.exchange(false, ctx)
    }

    fn contacts(&self, ctx: &Context<Self>) -> BTreeSet<Address> {
        self.peers.keys().chain(&self.seeds).copied().filter(|peer| *peer != ctx.address()).collect()
    }

    fn announce_to_all(&self, ctx: &mut Context<Self>) {
        self.announce(self.contacts(ctx), ctx);
    }

    fn exchange(&self, everywhere: bool, ctx: &mut Context<Self>) -> Future<()> {
        let announcement = self.own_announcement(ctx);
        let exchanges = self.contacts(ctx).into_iter().map(|peer| {
            let peer = Upid::new(Self::ID, peer);
            let reply =
                ctx.ask(&peer, Exchange { announcement: announcement.clone(), everywhere }, CONFIRM_TIMEOUT);
            ctx.map(reply, move |sync, reply, ctx| sync.announcement(&peer, reply, ctx)).outcome()
        });
        Future::all(exchanges).map(drop)
    }

    fn answer_exchange(&mut self, exchange: Exchange, ctx: &mut Context<Self>) -> Future<Announcement> {
        if let Some(peer) = ctx.sender() {
            self.announcement(&peer, exchange.announcement, ctx);
        }
        if !exchange.everywhere || self.role != Role::Hub {
            return Future::ready(self.own_announcement(ctx));
        }
        let (promise, confirmed) = Promise::new();
        self.membership_changed(Some(promise), ctx);
        ctx.map(confirmed, |sync, (), ctx| sync.own_announcement(ctx))
    }

    fn own_announcement(&self, ctx: &Context<Self>) -> Announcement {
        let node = ctx.address();
        let membership = ctx.node().groups.lock().by_node.get(&node).cloned().unwrap_or_default();
        let (peers, relayed) = match self.role {
            Role::Hub => (Vec::new(), ctx.node().groups.lock().by_node.clone()),
            Role::Mesh => (self.peers.keys().copied().collect(), BTreeMap::new()),
            Role::Leaf => Default::default(),
        };
        Announcement { node, membership, peers, relayed }
    }

    fn announce(&self, to: impl IntoIterator<Item = Address>, ctx: &mut Context<Self>) {
        let announcement = self.own_announcement(ctx);
        for peer in to.into_iter().filter(|peer| *peer != announcement.node) {
            ctx.send(Upid::new(Self::ID, peer), announcement.clone());
        }
    }

    /// Queues one announcement behind the changes that are already queued.
    fn membership_changed(&mut self, waiter: Option<Promise<()>>, ctx: &mut Context<Self>) {
        if self.queued.is_none() {
            ctx.pid().call(|sync, ctx| {
                let waiters = sync.queued.take().unwrap_or_default();
                if waiters.is_empty() {
                    return sync.announce_to_all(ctx);
                }
                sync.exchange(true, ctx)
                    .on_complete(|_| waiters.into_iter().for_each(|waiter| waiter.set(())));
            });
        }
        self.queued.get_or_insert_default().extend(waiter);
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        // After a stall of this node, its peers' announcements may still be unread.
        let (now, resumed) = (ctx.now(), ctx.node().environment().stalls().last_end.unwrap_or(Time::EPOCH));
        for (peer, last_seen) in self.peers.clone() {
            if now.saturating_since(last_seen.max(resumed)) >= PEER_TIMEOUT {
                self.remove(peer, ctx);
            } else {
                ctx.link(Upid::new(Self::ID, peer));
            }
        }
        self.greeted.clear();
        self.announce_to_all(ctx);
        ctx.delay(ANNOUNCE_INTERVAL, Self::tick);
    }

    fn announcement(&mut self, from: &Upid, announcement: Announcement, ctx: &mut Context<Self>) {
        let Announcement { node, membership, mut peers, relayed } = announcement;
        let is_full = self.peers.len() >= MAX_PEERS && !self.peers.contains_key(&node);
        if from.claimed_from().is_some() || node == ctx.address() || is_full {
            return;
        }
        if from.address() == node {
            self.replace(node, membership, relayed, ctx);
            if self.peers.insert(node, ctx.now()).is_none() {
                ctx.link(from);
                self.announce([node], ctx);
            }
        } else {
            peers.push(node);
        }
        for peer in peers {
            if !self.peers.contains_key(&peer) && self.greeted.len() < MAX_PEERS && self.greeted.insert(peer)
            {
                self.announce([peer], ctx);
            }
        }
    }

    fn remove(&mut self, peer: Address, ctx: &mut Context<Self>) {
        self.peers.remove(&peer);
        self.replace(peer, Membership::new(), BTreeMap::new(), ctx);
    }

    fn replace(
        &mut self,
        peer: Address,
        membership: Membership,
        relayed: BTreeMap<Address, Membership>,
        ctx: &mut Context<Self>,
    ) {
        if self.role == Role::Leaf {
            return ctx.node().groups.lock().replace_all(ctx.address(), relayed);
        }
        let has_changed = ctx.node().groups.lock().replace(peer, membership);
        if has_changed && self.role == Role::Hub {
            self.membership_changed(None, ctx);
        }
    }
}

impl Process for GroupSync {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        if ctx.upid().id() != Self::ID {
            return ctx.fail("spawn `GroupSync` with the ID `GroupSync::ID`, or other nodes cannot find it");
        }
        ctx.install_from(Self::announcement);
        ctx.install_ask(Self::answer_exchange);
        ctx.node().groups.lock().announce = Some(ctx.defer(Self::membership_changed));
        self.tick(ctx);
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        self.peers.clone().into_keys().for_each(|peer| self.remove(peer, ctx));
    }

    fn exited(&mut self, peer: &Upid, ctx: &mut Context<Self>) {
        self.remove(peer.address(), ctx);
    }

    /// A lost connection is not a dead peer. The next interval links again, and finds out.
    fn connection_lost(&mut self, _: &Upid, _: &mut Context<Self>) {}
}
