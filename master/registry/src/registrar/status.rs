//! What the registrar reports about its group and the registry.

use std::sync::Arc;

use api::v1::MasterInfo;
use detector::HostPort;
use libprocess::http::{Answer, Request, Response};
use libprocess::{Context, Promise, Upid};

use super::{InitialGroup, Registrar, State};
use crate::registry::raft::{Member, Role};

/// Which master leads, as far as this one knows.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Leadership {
    /// The number of the last election. At most one master leads in each term.
    pub(crate) term: u64,
    /// Whether this master leads. Whether it may act now, the [`Lease`](crate::registry::Lease) tells.
    pub(crate) leads: bool,
    /// The leader of the term, once it has written itself to the registry.
    pub(crate) leader: Option<MasterInfo>,
    /// The masters of the group as `host:port`, sorted.
    pub(crate) masters: Vec<String>,
}

/// One member of the group, as the master that is asked knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemberStatus {
    pub(crate) host_port: String,
    pub(crate) id: u64,
    /// Whether it has a vote. A new member gets one when it has caught up.
    pub(crate) voter: bool,
    pub(crate) leader: bool,
    /// The last entry that it has; only a leader knows that of others.
    pub(crate) matched: Option<u64>,
    /// `None` for the master that is asked, and for members that it never heard from.
    pub(crate) heard_ms_ago: Option<u64>,
}

impl Registrar {
    /// The registrar of the leader, if it is known.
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

    /// The size of the registry in bytes. It is computed once after each change, because there may be many thousand agents.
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

    /// Why this master takes no part in a group.
    pub(crate) fn why_inactive(&self) -> Option<&str> {
        self.discovery.why_inactive.as_deref()
    }

    /// The members of the group that this master knows; none while it belongs to no group.
    pub(crate) fn members(&self, ctx: &Context<Self>) -> Vec<MemberStatus> {
        let Some(member) = self.member() else { return Vec::new() };
        let heard = |id| self.peers.get(id).and_then(|peer| peer.heard);
        let status = |id| MemberStatus {
            host_port: self.host_port(member, id, ctx),
            id,
            voter: member.role(id) == Role::Voter,
            leader: member.leader() == Some(id),
            matched: member.matched(id),
            heard_ms_ago: heard(id).map(|at| (ctx.now() - at).as_millis() as u64),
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
        }
    }

    /// Tells the listener who leads, if that has changed.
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

    /// Answers requests for `/registry`, once the registry is open.
    pub(super) fn answer_readers(&mut self, ctx: &mut Context<Self>) {
        let State::Open(open) = &self.state else { return };
        let readers = std::mem::take(&mut self.readers);
        if readers.is_empty() {
            return;
        }
        let state_machine = Arc::clone(open.member.state_machine());
        drop(ctx.blocking(move || {
            let mut registry = state_machine.registry.to_proto();
            for agent in registry.slaves.iter_mut().flat_map(|it| &mut it.slaves) {
                agent.info.resources.iter_mut().for_each(api::resources::to_endpoint);
            }
            let json = api::json::to_vec(&registry);
            for reader in readers {
                reader.set(Response::json(json.clone()));
            }
        }));
    }

    /// `GET /registry`.
    pub(super) fn registry(&mut self, _: Request, ctx: &mut Context<Self>) -> Answer {
        if matches!(self.state, State::Closed | State::Failed(_)) {
            let status = libprocess::http::StatusCode::SERVICE_UNAVAILABLE;
            return Response::text(status, "The registry is not available").into();
        }
        let (promise, future) = Promise::new();
        self.readers.push(promise);
        self.answer_readers(ctx);
        future.into()
    }
}
