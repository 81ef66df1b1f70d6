//! `/masters`: lists the members of the Raft group, adds and removes members, and transfers leadership.

use libprocess::http::{Answer, Request, Response, StatusCode};
use libprocess::{Context, Future, Upid, quoted};
use mesos_auth::gate::forbidden;
use mesos_detector::HostPort;
use mesos_http::json::Object;
use mesos_registry::{ChangeError, MemberStatus, Registrar};

use crate::actor::Master;
use crate::http::redirect::{no_leader, redirect, url_at};

type Changed = Future<Result<(), ChangeError>>;

impl Master {
    /// `GET /masters`: all masters and their replication progress. Served by the leader. While no leader is
    /// known, each master reports its own view, so that an operator can inspect them one by one. With
    /// `?changes`, the response also says whether the client may change the membership.
    pub(crate) fn masters(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if !self.leads
            && self.leader_known().is_some()
            && let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx)
        {
            return elsewhere.into();
        }
        let term = self.leadership.as_ref().map_or(0, |leadership| leadership.term);
        let members = ctx.dispatch(&self.registrar, |registrar, ctx| {
            (registrar.members(ctx), registrar.why_inactive().map(str::to_owned), registrar.is_fenced())
        });
        if !request.query.contains_key("changes") {
            return members
                .map(move |(members, waits, is_fenced)| {
                    request.json(document(term, &members, waits, is_fenced, None))
                })
                .into();
        }
        let is_authorized = self.may_change_masters(&request);
        let allowed = self.check_admin_address(&request, ctx);
        let answered = ctx.and_then(members, move |_, (members, waits, is_fenced), _| {
            allowed.map(move |allowed| {
                request.json(document(
                    term,
                    &members,
                    waits,
                    is_fenced,
                    Some(is_authorized && allowed.is_ok()),
                ))
            })
        });
        answered.into()
    }

    /// Membership has no ACL. Outside a managed cluster, only the client's address restricts it.
    fn may_change_masters(&self, request: &Request) -> bool {
        self.setup.security.managed.is_none() || self.permissions(request).is_administrator()
    }

    /// `POST /masters/add?master=HOST:PORT`.
    pub(crate) fn add_master(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.change_masters(request, ctx, Registrar::add)
    }

    /// `POST /masters/remove?master=HOST:PORT`. A leader that is to be removed first transfers leadership;
    /// its successor removes it.
    pub(crate) fn remove_master(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.change_masters(request, ctx, Registrar::remove)
    }

    /// `POST /masters/transfer?master=HOST:PORT`: transfers leadership to that master.
    pub(crate) fn transfer_lead(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.change_masters(request, ctx, Registrar::transfer)
    }

    /// Changes the Raft group's members or its leader, and responds when that is done, which may take 30 seconds. The
    /// registrar sends the response, because the change can depose this master and so terminate its actor.
    fn change_masters(
        &mut self,
        request: Request,
        ctx: &mut Context<Self>,
        change: fn(&mut Registrar, HostPort, &mut Context<Registrar>) -> Changed,
    ) -> Answer {
        if let Some(refused) = require_json(&request) {
            return refused.into();
        }
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        if !self.may_change_masters(&request) {
            return forbidden().into();
        }
        let named = request.query.get("master").map_or("", String::as_str);
        let master: HostPort = match named.parse() {
            Ok(master) => master,
            Err(error) => {
                let why = format!("Specify the master as ?master=HOST:PORT: {}", quoted(&error));
                return Response::text(StatusCode::BAD_REQUEST, why).into();
            }
        };
        tracing::info!(path = request.path, %master, peer = ?request.peer, "membership change requested");
        let allowed = self.check_admin_address(&request, ctx);
        let answered = ctx.and_then(allowed, move |this, allowed, ctx| {
            if let Err(why) = allowed {
                return Future::ready(Response::text(StatusCode::FORBIDDEN, why.to_string()));
            }
            let changed =
                ctx.dispatch(&this.registrar, move |registrar, ctx| change(registrar, master, ctx)).flatten();
            changed.map(move |changed| answer(&request, changed))
        });
        answered.into()
    }
}

/// Refuses other content types, which browsers may send cross-origin without a preflight.
pub(super) fn require_json(request: &Request) -> Option<Response> {
    let media = request.header("Content-Type").unwrap_or_default();
    let is_json =
        media.split(';').next().is_some_and(|it| it.trim().eq_ignore_ascii_case("application/json"));
    let why = "Expecting 'Content-Type' of application/json";
    (!is_json).then(|| Response::text(StatusCode::UNSUPPORTED_MEDIA_TYPE, why))
}

fn answer(request: &Request, changed: Result<(), ChangeError>) -> Response {
    match changed {
        Ok(()) => Response::ok(),
        Err(ChangeError::AlreadyMember(_)) if request.query.contains_key("if_missing") => Response::ok(),
        Err(ChangeError::NotLeading { leader }) => match leader.and_then(|leader| Upid::parse_ip(&leader)) {
            Some(leader) => redirect(&url_at(leader.address(), request)),
            None => no_leader(),
        },
        Err(error @ ChangeError::Failed(_)) => {
            Response::text(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
        }
        Err(error) => Response::text(StatusCode::CONFLICT, error.to_string()),
    }
}

fn document(
    term: u64,
    members: &[MemberStatus],
    waits: Option<String>,
    is_fenced: bool,
    changes: Option<bool>,
) -> Vec<u8> {
    let mut out = Vec::new();
    let mut object = Object::new(&mut out);
    object.serialize("term", &term);
    object.optional("leader", members.iter().find(|it| it.leader).map(|it| &it.host_port));
    // Why this master has not joined a group yet.
    object.optional("waits", waits.as_ref());
    object.optional("fenced", is_fenced.then_some(&true));
    object.optional("changes", changes.as_ref());
    let mut masters = object.array("masters");
    for member in members {
        let mut master = masters.object();
        master.field("master", &member.host_port);
        // A string, because a JavaScript number cannot hold 64 bits.
        master.field("id", &member.id.to_string());
        master.serialize("voter", &member.voter);
        master.serialize("leader", &member.leader);
        master.optional("matched", member.matched.as_ref());
        master.optional("heard_ms_ago", member.heard_ms_ago.as_ref());
        master.end();
    }
    masters.end();
    object.end();
    out
}
