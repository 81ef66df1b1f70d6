//! The addresses of the other members' registrars, and links to them. Members are identified by ID, because
//! addresses may change. Messages go to the source address of a member's latest message, or initially to its
//! address in the log.

use std::collections::BTreeMap;
use std::time::Duration;

use libprocess::{Context, Time, Upid};
use mesos_detector::HostPort;

use super::{Registrar, State};

/// The actor ID of the registrar on each master's node.
pub(super) const REGISTRAR: &str = "registrar(1)";

/// A member that is silent for this long is probed with `Hello`, round-robin over its addresses.
const PROBE_AFTER: Duration = Duration::from_secs(2);

/// The delay before a broken link is re-established.
const RELINK_DELAY: Duration = Duration::from_millis(500);

/// Maximum number of tracked peers that are not in this member's log, because they joined at a later index.
const UNLISTED_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Peer {
    /// The master's address in the log.
    host_port: Option<HostPort>,
    pub(super) upid: Option<Upid>,
    /// The time of its last message.
    pub(super) last_contact: Option<Time>,
    /// Since when the peer has been waiting for its disk and answering only heartbeats.
    pub(super) writes_since: Option<Time>,
    asked_at: Option<Time>,
    n_asked: usize,
    linked: Option<Upid>,
    link_not_before: Time,
}

impl Peer {
    fn is_silent(&self, now: Time) -> bool {
        self.last_contact.is_none_or(|last_contact| now - last_contact >= PROBE_AFTER)
    }
}

/// The other members, by ID. Only messages from known masters are recorded here.
#[derive(Default)]
pub(super) struct Peers {
    by_id: BTreeMap<u64, Peer>,
}

impl Peers {
    /// Updates the members' addresses from the log.
    pub(super) fn update(&mut self, members: &BTreeMap<u64, String>) {
        for peer in self.by_id.values_mut() {
            peer.host_port = None;
        }
        for (&id, host_port) in members {
            self.by_id.entry(id).or_default().host_port = host_port.parse().ok();
        }
        self.limit_unlisted(0);
    }

    pub(super) fn get(&self, id: u64) -> Option<&Peer> {
        self.by_id.get(&id)
    }

    pub(super) fn upid(&self, id: u64) -> Option<&Upid> {
        self.by_id.get(&id)?.upid.as_ref()
    }

    /// Records a message from member `id`, and its source address.
    pub(super) fn record_contact(&mut self, id: u64, from: &Upid, now: Time) {
        if !self.by_id.contains_key(&id) {
            self.limit_unlisted(1);
        }
        let peer = self.by_id.entry(id).or_default();
        peer.last_contact = Some(now);
        if peer.upid.as_ref() != Some(from) {
            peer.upid = Some(from.clone());
        }
    }

    /// Records whether the member's latest Raft message was sent during a disk write.
    pub(super) fn record_writing(&mut self, id: u64, is_writing: bool, now: Time) {
        if let Some(peer) = self.by_id.get_mut(&id) {
            peer.writes_since = is_writing.then(|| peer.writes_since.unwrap_or(now));
        }
    }

    /// Evicts the least recently heard unlisted peers, until there is room for `n_new` more.
    fn limit_unlisted(&mut self, n_new: usize) {
        loop {
            let unlisted = self.by_id.iter().filter(|(_, peer)| peer.host_port.is_none());
            let mut unlisted: Vec<_> = unlisted.map(|(id, peer)| (peer.last_contact, *id)).collect();
            if unlisted.len() + n_new <= UNLISTED_MAX {
                return;
            }
            unlisted.sort_unstable();
            self.by_id.remove(&unlisted[0].1);
        }
    }
}

impl Registrar {
    /// Probes silent members, and links to all members.
    pub(super) fn check_peers(&mut self, ctx: &mut Context<Self>) {
        let State::Open(open) = &self.state else { return };
        let (own, now) = (open.member.id(), ctx.now());
        let mut silent = Vec::new();
        for (&id, peer) in self.peers.by_id.iter_mut().filter(|(id, _)| **id != own) {
            if let Some(host_port) = &peer.host_port
                && peer.is_silent(now)
                && peer.asked_at.is_none_or(|asked| now - asked >= PROBE_AFTER)
            {
                peer.asked_at = Some(now);
                peer.n_asked += 1;
                silent.push((id, host_port.clone()));
            }
        }
        for (id, master) in silent {
            self.resolve(master.clone(), ctx, move |this, registrars, ctx| {
                this.ask_silent_peer(id, &master, registrars, ctx);
            });
        }
        for (_, peer) in self.peers.by_id.iter_mut().filter(|(id, _)| **id != own) {
            if peer.linked != peer.upid
                && now >= peer.link_not_before
                && let Some(upid) = &peer.upid
            {
                peer.linked = Some(upid.clone());
                ctx.link(upid);
            }
        }
    }

    /// As leader, records the new address of a member that sends from another known address than the log has for it. Until it
    /// does, the group works, but would not find that member after a restart.
    pub(super) fn record_moved_members(&mut self, now: Time) {
        let State::Open(open) = &mut self.state else { return };
        if !open.member.leads() || self.change.is_some() {
            return;
        }
        let is_taken =
            |address: &HostPort| self.peers.by_id.values().any(|it| it.host_port.as_ref() == Some(address));
        for (&id, peer) in self.peers.by_id.iter().filter(|(_, it)| !it.is_silent(now)) {
            let (Some(stored), Some(upid)) = (&peer.host_port, &peer.upid) else { continue };
            if let Some(new) = self.known_masters.moved_to(stored, upid).filter(|it| !is_taken(it)) {
                tracing::info!(from = %stored, to = %new, "a master has a new address");
                open.member.propose_address(id, &new.to_string());
            }
        }
    }

    /// Probes a silent member. The reply may come from another address, and may list members that this master
    /// does not know yet.
    fn ask_silent_peer(&mut self, id: u64, master: &HostPort, registrars: &[Upid], ctx: &mut Context<Self>) {
        let Some(peer) = self.peers.by_id.get_mut(&id) else { return };
        // One address at a time, round-robin.
        let turn = peer.n_asked.checked_rem(registrars.len()).and_then(|turn| registrars.get(turn));
        if let Some(registrar) = turn
            && peer.is_silent(ctx.now())
        {
            peer.upid = Some(registrar.clone());
            self.send_hello(master, registrar, ctx);
        }
    }

    /// The link to a member broke, so messages to it may be lost.
    pub(super) fn peer_lost(&mut self, upid: &Upid, ctx: &mut Context<Self>) {
        let State::Open(open) = &mut self.state else { return };
        for (&id, peer) in &mut self.peers.by_id {
            if peer.linked.as_ref() == Some(upid) {
                peer.linked = None;
                peer.link_not_before = ctx.now() + RELINK_DELAY;
                open.member.unreachable(id, ctx.now());
            }
        }
        self.drive(ctx);
    }
}
