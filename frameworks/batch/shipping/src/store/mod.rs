//! The process in every master that keeps shipments on disk. They are too large for the replicated log, whose state is in
//! memory.
//!
//! The queue authenticates a request, and passes it to the [`ShipmentStore`] on its own node, which asks all masters.
//!
//! Chunks are immutable, and are stored on a quorum of the masters' disks. `repair.rs` copies them to the
//! others.

mod batches;
pub(crate) mod disk;
mod mounts;
mod quorum;
pub(crate) mod repair;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use libprocess::{Address, Ask, Context, Future, Message, Pid, Process, Promise, Upid};
use mesos_api::expiry::Clocks;
use mesos_detector::{CONTENDER, HostPort, LeaderIs, WatchLeader};
use serde::{Deserialize, Serialize};

use self::batches::{Batches, Ticket};
pub use self::disk::Shortage;
use self::disk::{Disk, ShipmentKey, Summary, owner_key};
use self::mounts::Mounts;
pub use self::mounts::{MountId, read_mount, retain_mounts};
use self::quorum::Tally;
use self::repair::Replica;
use crate::protocol::{Operation, RepairPass, Reply, Request, StoreError};

/// The process ID of the [`ShipmentStore`].
pub const ID: &str = "shipping";
/// How long the leader waits for another master.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Shorter, because the removal of a dead master waits for it.
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a provisional reply waits for the remaining masters.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(500);
/// The minimum pause between repair passes, which any submitter can request.
const REPAIR_PAUSE: Duration = Duration::from_millis(500);
/// The most requests that wait for one disk. More are rejected, and clients repeat them.
const PENDING_MAX: usize = 64;
const UNAVAILABLE: Reply = Reply::Failed(StoreError::Unavailable);

/// The team that is charged for a write.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Quota {
    team: u128,
    limit: u64,
}

impl Quota {
    /// The shipments of `team` may take `limit` bytes on each master.
    pub fn new(team: &str, limit: u64) -> Quota {
        Quota { team: owner_key(team), limit }
    }
}

/// From the leader's store to the store of each master.
#[derive(Clone, Serialize, Deserialize, Message)]
#[message(name = "mesos.shipping.Replicate", reply = Performed, codec = libprocess::codec::bincode)]
pub(crate) struct Replicate {
    pub(crate) owner: u128,
    pub(crate) request: Request,
    /// `None` if the operation is not charged, or is part of a repair.
    pub(crate) quota: Option<Quota>,
    /// Backdates a write, so that a copy expires together with its original.
    pub(crate) modified: Option<SystemTime>,
}

#[derive(Serialize, Deserialize, Message)]
#[message(name = "mesos.shipping.Performed", codec = libprocess::codec::bincode)]
pub(crate) struct Performed(Reply);

/// From the leader's store to the store of each master.
#[derive(Serialize, Deserialize, Message)]
#[message(name = "mesos.shipping.Summarize", reply = Summarized, codec = libprocess::codec::bincode)]
struct Summarize {
    after: Option<ShipmentKey>,
}

#[derive(Serialize, Deserialize, Message)]
#[message(name = "mesos.shipping.Summarized", codec = libprocess::codec::bincode)]
struct Summarized(Option<Vec<Summary>>);

/// From the leader's store to the store of each master.
#[derive(Clone, Serialize, Deserialize, Message)]
#[message(name = "mesos.shipping.Sweep", codec = libprocess::codec::bincode)]
struct Sweep {
    active: Vec<(String, u64)>,
}

/// Performs a batch of the authenticated `owner`. A request has a quota if it [is charged](Operation::is_charged). Returns the replies
/// to the first requests. The store must be the leading master's.
pub fn perform(
    store: &Pid<ShipmentStore>,
    owner: &str,
    requests: Vec<(Request, Option<Quota>)>,
) -> Future<Vec<Reply>> {
    let owner = owner_key(owner);
    let (client, replies) = Promise::new();
    store.call(move |store, ctx| {
        match requests.first().map(|(request, quota)| (&request.operation, *quota)) {
            None => client.set(Vec::new()),
            Some((Operation::Repair(pass), _)) => client.set(vec![store.repair(*pass, ctx)]),
            Some((Operation::Limit, Some(quota))) => {
                client.set(vec![Reply::Limit(quota.limit.min(store.limit))])
            }
            Some(_) if !store.is_leader(ctx.upid()) || !store.batches.has_room_for(owner) => {
                client.set(vec![UNAVAILABLE])
            }
            Some(_) => {
                let replicate = |(request, quota)| Replicate { owner, request, quota, modified: None };
                store.batches.add(owner, requests.into_iter().map(replicate).collect(), client);
                store.start_requests(ctx);
            }
        }
    });
    replies.outcome().map(|replies| replies.unwrap_or_else(|_| vec![UNAVAILABLE]))
}

/// Deletes discarded and expired shipments on all masters, and repairs the others. `active` has the owners and IDs of the
/// shipments that jobs need. Call it regularly with the leading master's store. A later [`perform`] finds the room free.
pub fn sweep(store: &Pid<ShipmentStore>, mut active: Vec<(String, u64)>) {
    store.call(move |store, ctx| {
        active.extend(store.mounts.needed.iter().cloned());
        let addresses = store.masters.values().filter_map(|peer| peer.address).chain([ctx.address()]);
        for address in BTreeSet::from_iter(addresses) {
            ctx.send(Upid::new(ID, address), Sweep { active: active.clone() });
        }
        store.resolve(ctx);
        store.repair(None, ctx);
    });
}

/// Spawn it as [`ID`] on a master's node.
pub struct ShipmentStore {
    directory: Option<PathBuf>,
    limit: u64,
    shortage: Shortage,
    /// On its own thread, which starts with the first request.
    disk: Option<Pid<Disk>>,
    /// The requests that the disk gets together, once it has finished the previous ones.
    disk_queue: Vec<(Replicate, Promise<Reply>)>,
    is_disk_busy: bool,
    leader: Option<Upid>,
    /// By `host:port`. Empty if this is the only master.
    masters: BTreeMap<String, Peer>,
    batches: Batches,
    mounts: Mounts,
    /// Of the requests that have started.
    tallies: BTreeMap<Ticket, Tally>,
    /// The current term, and the number of the latest pass that has started.
    pass: RepairPass,
    is_repairing: bool,
    /// The latest pass that has finished, with the masters that it could not repair.
    repaired: (RepairPass, BTreeSet<String>),
}

#[derive(Default)]
struct Peer {
    address: Option<Address>,
    n_unanswered: usize,
}

/// Reaches a master from the thread of a repair pass. Masters accept requests only from the leader's store.
struct PeerLink {
    store: Pid<ShipmentStore>,
    address: Option<Address>,
}

impl PeerLink {
    fn ask<M: Ask>(&self, request: M, timeout: Duration) -> Option<M::Reply> {
        let to = Upid::new(ID, self.address?);
        self.store.dispatch(move |_, ctx| ctx.ask(to, request, timeout)).flatten().wait(timeout).ok()
    }
}

impl Replica for PeerLink {
    fn summaries(&self, after: Option<ShipmentKey>) -> Option<Vec<Summary>> {
        self.ask(Summarize { after }, SUMMARY_TIMEOUT)?.0
    }

    fn perform(&self, message: Replicate) -> Option<Reply> {
        self.ask(message, TIMEOUT).map(|Performed(reply)| reply)
    }
}

impl Process for Disk {}

impl Process for ShipmentStore {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(Self::leader_is);
        ctx.install_ask(Self::replicate);
        ctx.install_ask(Self::summarize);
        ctx.install_from(Self::sweep);
        ctx.send(Upid::new(CONTENDER, ctx.address()), WatchLeader {});
    }
}

impl ShipmentStore {
    /// Keeps up to `limit` bytes in `directory`, or else in a temporary directory.
    /// Uploads are refused while `shortage` finds the disk full.
    pub fn new(directory: Option<PathBuf>, limit: u64, shortage: Shortage) -> ShipmentStore {
        ShipmentStore {
            directory: directory.map(|it| std::path::absolute(&it).unwrap_or(it)),
            limit,
            shortage,
            disk: None,
            disk_queue: Vec::new(),
            is_disk_busy: false,
            leader: None,
            masters: BTreeMap::new(),
            batches: Batches::default(),
            mounts: Mounts::default(),
            tallies: BTreeMap::new(),
            pass: RepairPass::default(),
            is_repairing: false,
            repaired: Default::default(),
        }
    }

    fn leader_is(&mut self, from: &Upid, message: LeaderIs, ctx: &mut Context<Self>) {
        if !from.is_on_same_node(ctx.upid()) {
            return;
        }
        self.leader = message.leader.map(|leader| leader.pid);
        self.pass.term = message.term;
        let mut known = std::mem::take(&mut self.masters);
        if message.masters.len() > 1 {
            self.masters
                .extend(message.masters.iter().map(|it| (it.clone(), known.remove(it).unwrap_or_default())));
        }
        self.resolve(ctx);
    }

    /// Looks the masters up again. A failed lookup keeps the earlier address.
    fn resolve(&self, ctx: &mut Context<Self>) {
        for name in self.masters.keys() {
            let (own, host) = (ctx.address(), name.parse::<HostPort>().ok());
            let found = ctx.try_blocking(move || {
                host?.resolve().ok()?.into_iter().min_by_key(|it| (*it != own, it.is_ipv4() != own.is_ipv4()))
            });
            let name = name.clone();
            ctx.then(found, move |store, found, _| {
                if let (Some(peer), Ok(Some(address))) = (store.masters.get_mut(&name), found) {
                    // Debian resolves a machine's own name to 127.0.1.1.
                    let is_own =
                        address.ip().is_loopback() && !own.ip().is_loopback() && address.port() == own.port();
                    peer.address = Some(if is_own { own } else { address });
                }
            });
        }
    }

    fn is_leader(&self, sender: &Upid) -> bool {
        sender.claimed_from().is_none()
            && self.leader.as_ref().is_some_and(|leader| leader.is_on_same_node(sender))
    }

    fn start_requests(&mut self, ctx: &mut Context<Self>) {
        while let Some((ticket, message)) = self.batches.start_next() {
            self.coordinate(ticket, message, ctx);
        }
    }

    fn coordinate(&mut self, ticket: Ticket, message: Replicate, ctx: &mut Context<Self>) {
        self.tallies.insert(ticket, Tally::new(self.masters.len().max(1), &message.request.operation));
        if self.masters.is_empty() {
            let reply = self.on_disk(message, ctx);
            return ctx.then(reply, move |store, reply, ctx| {
                store.count(ticket, reply.unwrap_or(UNAVAILABLE), ctx)
            });
        }
        for (name, peer) in &mut self.masters {
            let asked = match peer.address.filter(|_| peer.n_unanswered < PENDING_MAX) {
                Some(address) => ctx.ask(Upid::new(ID, address), message.clone(), TIMEOUT),
                None => Future::ready(Performed(UNAVAILABLE)),
            };
            peer.n_unanswered += 1;
            let name = name.clone();
            ctx.then(asked, move |store, reply, ctx| {
                store
                    .masters
                    .entry(name)
                    .and_modify(|peer| peer.n_unanswered = peer.n_unanswered.saturating_sub(1));
                store.count(ticket, reply.map_or(UNAVAILABLE, |Performed(reply)| reply), ctx);
            });
        }
    }

    fn count(&mut self, ticket: Ticket, reply: Reply, ctx: &mut Context<Self>) {
        let Some(tally) = self.tallies.get_mut(&ticket) else { return };
        if let Some(combined) = tally.add(reply) {
            self.conclude(ticket, combined, ctx);
        } else if tally.provisional().is_some() {
            ctx.delay(STRAGGLER_TIMEOUT, move |store, ctx| {
                if let Some(tally) = store.tallies.get(&ticket) {
                    store.conclude(ticket, tally.provisional().unwrap_or(UNAVAILABLE), ctx);
                }
            });
        }
    }

    fn conclude(&mut self, ticket: Ticket, reply: Reply, ctx: &mut Context<Self>) {
        self.tallies.remove(&ticket);
        self.batches.answer(ticket, reply);
        self.start_requests(ctx);
    }

    fn replicate(&mut self, message: Replicate, ctx: &mut Context<Self>) -> Future<Performed> {
        if !ctx.sender().is_some_and(|asker| self.is_leader(&asker)) {
            return Future::ready(Performed(UNAVAILABLE));
        }
        self.on_disk(message, ctx).map(Performed)
    }

    /// Returns the outcome of the `awaited` pass, by default the next one. Starts a pass if that is necessary and possible.
    fn repair(&mut self, awaited: Option<RepairPass>, ctx: &mut Context<Self>) -> Reply {
        if !self.is_leader(ctx.upid()) {
            return UNAVAILABLE;
        }
        let next = RepairPass { number: self.pass.number + 1, ..self.pass };
        let awaited = awaited.filter(|it| it.term == next.term).unwrap_or(next);
        if self.repaired.0 >= awaited {
            return Reply::Repaired(self.repaired.1.clone());
        }
        if !std::mem::replace(&mut self.is_repairing, true) {
            self.pass = next;
            let link = |peer: &Peer| PeerLink { store: ctx.pid(), address: peer.address };
            let masters = self.masters.iter().map(|(name, peer)| (name.clone(), link(peer))).collect();
            let lagging = ctx.try_blocking(move || repair::repair(&masters));
            ctx.then(lagging, move |store, lagging, ctx| {
                store.repaired = (next, lagging.unwrap_or_else(|_| store.masters.keys().cloned().collect()));
                ctx.delay(REPAIR_PAUSE, |store, _| store.is_repairing = false);
            });
        }
        Reply::Repairing(awaited)
    }

    fn summarize(&mut self, Summarize { after }: Summarize, ctx: &mut Context<Self>) -> Future<Summarized> {
        let is_leader = ctx.sender().is_some_and(|asker| self.is_leader(&asker));
        let Some(disk) = is_leader.then(|| self.disk(ctx)).flatten() else {
            return Future::ready(Summarized(None));
        };
        disk.dispatch(move |disk, _| {
            let listed = disk.summaries(after);
            Summarized(listed.inspect_err(|error| tracing::warn!(%error, "cannot list shipped files")).ok())
        })
    }

    fn on_disk(&mut self, message: Replicate, ctx: &mut Context<Self>) -> Future<Reply> {
        if self.disk_queue.len() >= PENDING_MAX {
            return Future::ready(UNAVAILABLE);
        }
        let (promise, reply) = Promise::new();
        self.disk_queue.push((message, promise));
        if !std::mem::replace(&mut self.is_disk_busy, true) {
            // Through the mailbox, so that the other requests of the batch join this one.
            ctx.then(Future::ready(()), |store, _, ctx| store.feed_disk(ctx));
        }
        reply.outcome().map(|reply| reply.unwrap_or(UNAVAILABLE))
    }

    /// A request whose promise is dropped counts as unavailable.
    fn feed_disk(&mut self, ctx: &mut Context<Self>) {
        let (messages, promises): (Vec<_>, Vec<_>) = std::mem::take(&mut self.disk_queue).into_iter().unzip();
        let disk = if messages.is_empty() { None } else { self.disk(ctx) };
        let Some(disk) = disk else {
            self.is_disk_busy = false;
            return;
        };
        let performed = ctx.dispatch(&disk, move |disk, _| disk.perform_all(&messages));
        ctx.then(performed, move |_, replies, ctx| {
            for (promise, reply) in promises.into_iter().zip(replies.unwrap_or_default()) {
                if let Reply::Failed(StoreError::Disk(error)) = &reply {
                    tracing::warn!(error, "cannot access shipped files");
                }
                promise.set(reply);
            }
            ctx.then(Future::ready(()), |store, _, ctx| store.feed_disk(ctx));
        });
    }

    fn disk(&mut self, ctx: &mut Context<Self>) -> Option<Pid<Disk>> {
        if self.disk.is_none() {
            let spawned = ctx.spawn_dedicated(
                ID,
                "shipping-disk",
                Disk::new(self.directory.clone(), self.limit, self.shortage),
            );
            self.disk =
                spawned.inspect_err(|error| tracing::warn!(%error, "cannot store shipped files")).ok();
        }
        self.disk.clone()
    }

    fn sweep(&mut self, from: &Upid, message: Sweep, ctx: &mut Context<Self>) {
        if !self.is_leader(from) {
            return;
        }
        let Some(disk) = self.disk(ctx) else { return };
        disk.call(move |disk, ctx| {
            if let Err(error) =
                disk.sweep(&message.active, Clocks { monotonic: ctx.now(), wall: ctx.wall_time() })
            {
                tracing::warn!(%error, "cannot delete expired shipments");
            }
        });
    }
}
