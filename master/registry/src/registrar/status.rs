//! Status reports about the Raft group and the registry.

use std::sync::Arc;

use libprocess::http::{Answer, Request, Response};
use libprocess::{Context, Promise, Upid};
use mesos_api::v1::MasterInfo;
use mesos_detector::{HostPort, Lineage};

use super::{InitialGroup, LineageConflict, Registrar, State};
use crate::raft::{Member, Role};

/// This master's view of the current leadership.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Leadership {
    /// The current Raft term. Each term has at most one leader.
    pub term: u64,
    /// Whether this master is the leader. It may act only while its [`Lease`](crate::Lease) is
    /// valid.
    pub leads: bool,
    /// The leader of the term, once it has recorded itself in the registry.
    pub leader: Option<MasterInfo>,
    /// The masters of the group as `host:port`, sorted.
    pub masters: Vec<String>,
    /// The lineage of the group, or the lineage that fenced this master. `None` before it has joined a group.
    pub lineage: Option<Lineage>,
    /// The other lineages that this master has recently heard of.
    pub conflicts: Vec<LineageConflict>,
}

/// One member of the group, as seen by the reporting master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// The member's address, as `host:port`.
    pub host_port: String,
    /// The member's Raft node ID, chosen at random when its log is created.
    pub id: u64,
    /// Whether the member is a voter. A new member is promoted once it has caught up.
    pub voter: bool,
    /// Whether the member is the current leader.
    pub leader: bool,
    /// The member's match index. Only the leader knows it.
    pub matched: Option<u64>,
    /// `None` for the reporting master, and for members that it has never heard from.
    pub heard_ms_ago: Option<u64>,
    /// The address of the member's node, if known.
    pub address: Option<libprocess::Address>,
}

impl Registrar {
    /// The UPID of the leader's registrar, or else its `host:port`, if the leader is known.
    pub(super) fn leader(&self) -> Option<String> {
        let (member, leader) = (self.member()?, self.member()?.leader()?);
        let upid = self.peers.upid(leader).map(Upid::to_string);
        upid.or_else(|| member.members().by_id.get(&leader).cloned())
    }

    /// The `host:port` of this master.
    pub(super) fn own_address(&self, ctx: &Context<Self>) -> String {
        match &self.initial_group {
            InitialGroup::Masters { own, .. } => own.to_string(),
            InitialGroup::Alone => HostPort::from(ctx.address()).to_string(),
        }
    }

    /// The registry size in bytes. Cached per applied index, because there may be thousands of agents.
    pub(super) fn registry_size(&self) -> usize {
        let Some(member) = self.member() else { return 0 };
        let applied = member.applied();
        if let Some((at, size)) = self.size.get()
            && at == applied
        {
            return size;
        }
        let size = member.registry().size();
        self.size.set(Some((applied, size)));
        size
    }

    /// Whether the log has been opened and verified.
    pub fn is_open(&self) -> bool {
        matches!(self.state, State::Open(_) | State::Fenced(..))
    }

    /// Whether this master has left its group for good, because the cluster was restored from a backup.
    pub fn is_fenced(&self) -> bool {
        matches!(self.state, State::Fenced(..))
    }

    /// Why this master is not participating in a group.
    pub fn why_inactive(&self) -> Option<&str> {
        self.discovery.why_inactive.as_deref()
    }

    /// The members of the group. Empty while this master belongs to no group.
    pub fn members(&self, ctx: &Context<Self>) -> Vec<MemberStatus> {
        let Some(member) = self.member() else { return Vec::new() };
        let last_contact = |id| self.peers.get(id).and_then(|peer| peer.last_contact);
        let status = |id| MemberStatus {
            host_port: self.host_port(member, id, ctx),
            id,
            voter: member.role(id) == Role::Voter,
            leader: member.leader() == Some(id),
            matched: member.matched(id),
            address: self.peers.upid(id).map(Upid::address),
            heard_ms_ago: last_contact(id).map(|at| (ctx.now() - at).as_millis() as u64),
        };
        member.ids().into_iter().map(status).collect()
    }

    pub(super) fn host_port(&self, member: &Member, id: u64, ctx: &Context<Self>) -> String {
        if id == member.id() {
            return self.own_address(ctx);
        }
        let known = member.members().by_id.get(&id).cloned();
        let at = || self.peers.upid(id).map(|upid| HostPort::from(upid.address()).to_string());
        known.or_else(at).unwrap_or_else(|| format!("number {id}"))
    }

    fn current_leadership(&self, ctx: &Context<Self>) -> Leadership {
        let member = self.member();
        let ids = member.map(|member| (member, member.ids())).filter(|(_, ids)| !ids.is_empty());
        let mut masters: Vec<_> = match ids {
            Some((member, ids)) => ids.into_iter().map(|id| self.host_port(member, id, ctx)).collect(),
            None => {
                let masters = self.initial_group.masters();
                masters.iter().map(HostPort::to_string).chain([self.own_address(ctx)]).collect()
            }
        };
        masters.sort_unstable();
        masters.dedup();
        let leader = member.filter(|it| it.leader().is_some() && it.state_machine().master_term == it.term());
        Leadership {
            term: member.map_or(0, Member::term),
            leads: member.is_some_and(Member::leads),
            leader: leader.and_then(|it| it.registry().master().cloned()),
            masters,
            lineage: self.newest_lineage(),
            conflicts: self.fencing.conflicts(),
        }
    }

    /// Notifies the listener if the leadership has changed.
    pub(super) fn notify_listener(&mut self, ctx: &Context<Self>) {
        let key = self.member().map(|it| (it.term(), it.leads(), it.leader(), it.n_changes()));
        if self.listener.is_none() || self.leadership_key == Some(key) {
            return;
        }
        self.leadership_key = Some(key);
        let leadership = self.current_leadership(ctx);
        if let Some(listener) =
            self.listener.as_ref().filter(|_| self.leadership.as_ref() != Some(&leadership))
        {
            listener(Ok(leadership.clone()));
            self.leadership = Some(leadership);
        }
    }

    /// Responds to pending `/registry` requests, if the registry is open.
    pub(super) fn answer_readers(&mut self, ctx: &mut Context<Self>) {
        let State::Open(open) = &self.state else { return };
        let readers = std::mem::take(&mut self.readers);
        if readers.is_empty() {
            return;
        }
        let state_machine = Arc::clone(open.member.state_machine());
        drop(ctx.try_blocking(move || {
            let mut registry = state_machine.registry.to_proto();
            for agent in registry.slaves.iter_mut().flat_map(|it| &mut it.slaves) {
                agent.info.resources.iter_mut().for_each(mesos_api::resources::to_endpoint);
            }
            let json = mesos_api::json::to_vec(&registry);
            for reader in readers {
                reader.set(json.clone());
            }
        }));
    }

    /// `GET /registry`.
    pub(super) fn registry(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if matches!(self.state, State::Closed | State::Fenced(..) | State::Failed(_)) {
            let status = libprocess::http::StatusCode::SERVICE_UNAVAILABLE;
            return Response::text(status, "The registry is not available").into();
        }
        let (promise, future) = Promise::new();
        self.readers.push(promise);
        self.answer_readers(ctx);
        future.map(move |json| request.json(json)).into()
    }
}
