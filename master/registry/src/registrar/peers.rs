//! The addresses of the other members' registrars, and links to them. A member is known by its number, because its
//! address may change. The address of its last message counts; before the first one, the address in the log.

use std::collections::BTreeMap;
use std::time::Duration;

use detector::HostPort;
use libprocess::{Context, Time, Upid};

use super::{Registrar, State};

/// The id of the registrar on each master's node.
pub(super) const REGISTRAR: &str = "registrar(1)";

/// A member that is silent for this time is asked who it is, at all its addresses in turn.
const SILENCE: Duration = Duration::from_secs(2);

/// How long to wait before a broken link is renewed.
const RELINK: Duration = Duration::from_millis(500);

/// The most peers that are kept although this member's log does not list them. They joined after the end of its log.
const UNLISTED_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Peer {
    /// The master's address in the log.
    host_port: Option<HostPort>,
    pub(super) upid: Option<Upid>,
    /// The time of its last message.
    pub(super) heard: Option<Time>,
    /// Since when it has only answered heartbeats, because it waits for its disk.
    pub(super) writes_since: Option<Time>,
    asked_at: Option<Time>,
    n_asked: usize,
    linked: Option<Upid>,
    link_not_before: Time,
}

impl Peer {
    fn is_silent(&self, now: Time) -> bool {
        self.heard.is_none_or(|heard| now - heard >= SILENCE)
    }
}

/// The other members, by number. Only messages from known masters get here.
#[derive(Default)]
pub(super) struct Peers {
    by_id: BTreeMap<u64, Peer>,
}

impl Peers {
    /// Takes over the members' addresses from the log.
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

    /// A message of the member `id` came from there.
    pub(super) fn heard(&mut self, id: u64, from: &Upid, now: Time) {
        if !self.by_id.contains_key(&id) {
            self.limit_unlisted(1);
        }
        let peer = self.by_id.entry(id).or_default();
        peer.heard = Some(now);
        if peer.upid.as_ref() != Some(from) {
            peer.upid = Some(from.clone());
        }
    }

    /// Notes whether the last Raft message of a member came in the middle of a write.
    pub(super) fn note_writing(&mut self, id: u64, is_writing: bool, now: Time) {
        if let Some(peer) = self.by_id.get_mut(&id) {
            peer.writes_since = is_writing.then(|| peer.writes_since.unwrap_or(now));
        }
    }

    /// Forgets the unlisted peers that were silent longest, until `n_new` more are allowed.
    fn limit_unlisted(&mut self, n_new: usize) {
        loop {
            let unlisted = self.by_id.iter().filter(|(_, peer)| peer.host_port.is_none());
            let mut unlisted: Vec<_> = unlisted.map(|(id, peer)| (peer.heard, *id)).collect();
            if unlisted.len() + n_new <= UNLISTED_MAX {
                return;
            }
            unlisted.sort_unstable();
            self.by_id.remove(&unlisted[0].1);
        }
    }
}

impl Registrar {
    /// Asks silent members who they are, and links to all members.
    pub(super) fn check_peers(&mut self, ctx: &mut Context<Self>) {
        let State::Open(open) = &self.state else { return };
        let (own, now) = (open.member.id(), ctx.now());
        let mut silent = Vec::new();
        for (&id, peer) in self.peers.by_id.iter_mut().filter(|(id, _)| **id != own) {
            if let Some(host_port) = &peer.host_port
                && peer.is_silent(now)
                && peer.asked_at.is_none_or(|asked| now - asked >= SILENCE)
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

    /// The answer may come from another address, and may name members that this one does not know yet.
    fn ask_silent_peer(&mut self, id: u64, master: &HostPort, registrars: &[Upid], ctx: &mut Context<Self>) {
        let Some(peer) = self.peers.by_id.get_mut(&id) else { return };
        // One address at a time, in turn.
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
                peer.link_not_before = ctx.now() + RELINK;
                open.member.unreachable(id);
            }
        }
        self.drive(ctx);
    }
}
