//! `/masters`: lists the members of the Raft group, adds and removes members, and transfers leadership.

use libprocess::http::{Answer, Request, Response, StatusCode};
use libprocess::{Context, Future, Process, Upid, quoted};
use mesos_auth::AuthPolicy;
use mesos_detector::HostPort;
use mesos_http::json::Object;
use mesos_registry::{ChangeError, MemberStatus, Registrar};

use crate::LocalMaster;
use crate::NotLeading;
use crate::admin_address::AdminAddresses;
use crate::endpoints::{self, Serve, require_json};
use crate::redirect::{no_leader, redirect, url_at};

type Change = fn(&mut Registrar, HostPort, &mut Context<Registrar>) -> Future<Result<(), ChangeError>>;

pub(crate) struct Membership {
    master: LocalMaster,
    security: AuthPolicy,
    admins: AdminAddresses,
}

impl Process for Membership {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.serve(endpoints::MASTERS, Self::masters);
        ctx.serve(endpoints::ADD_MASTER, |this, request, ctx| this.change(request, ctx, Registrar::add));
        // A leader that is to be removed first transfers leadership, and its successor removes it.
        ctx.serve(endpoints::REMOVE_MASTER, |this, request, ctx| {
            this.change(request, ctx, Registrar::remove)
        });
        ctx.serve(endpoints::TRANSFER_LEAD, |this, request, ctx| {
            this.change(request, ctx, Registrar::transfer)
        });
    }
}

impl Membership {
    pub(crate) fn new(master: LocalMaster, (security, admins): (AuthPolicy, AdminAddresses)) -> Membership {
        Membership { master, security, admins }
    }

    /// `GET /masters`: all masters and their replication progress. Served by the leader. While no leader is
    /// known, each master reports its own view, so that an operator can inspect them one by one. With
    /// `?changes`, the response also says whether the client may change the membership.
    fn masters(&mut self, request: Request, ctx: &mut Context<Self>) -> Future<Response> {
        ctx.and_then(self.master.leadership(), |this, (own, leadership), ctx| {
            if let Some(leader) =
                leadership.leader.filter(|leader| !leadership.leads && leader.pid != own.pid)
            {
                return Future::ready(NotLeading::Standby(Box::new(leader)).response(&request));
            }
            let is_authorized = this.may_change_masters(&request);
            let may_change = match request.query.contains_key("changes") {
                true => this
                    .admins
                    .check(&request, &this.master, ctx)
                    .map(move |it| Some(is_authorized && it.is_ok())),
                false => Future::ready(None),
            };
            ctx.and_then(may_change, move |this, may_change, _| {
                this.master.registrar(move |registrar, ctx| {
                    let (members, waits) =
                        (registrar.members(ctx), registrar.why_inactive().map(str::to_owned));
                    request.json(document(
                        leadership.term,
                        &members,
                        waits,
                        registrar.is_fenced(),
                        may_change,
                    ))
                })
            })
        })
    }

    /// Membership has no ACL. Outside a managed cluster, only the client's address restricts it.
    fn may_change_masters(&self, request: &Request) -> bool {
        self.security.managed.is_none()
            || self.security.permissions(request.principal.clone()).is_administrator()
    }

    /// Changes the Raft group's members or its leader, and responds when that is done, which may take 30 seconds.
    fn change(&mut self, request: Request, ctx: &mut Context<Self>, change: Change) -> Answer {
        if let Some(refused) = require_json(&request) {
            return refused.into();
        }
        self.master
            .serve(request, ctx, move |this, call, ctx| this.change_on_leader(call.request, ctx, change))
            .into()
    }

    fn change_on_leader(&mut self, request: Request, ctx: &mut Context<Self>, change: Change) -> Answer {
        if !self.may_change_masters(&request) {
            return self.security.permissions(request.principal).only_admins().into();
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
        let allowed = self.admins.check(&request, &self.master, ctx);
        let answered = ctx.and_then(allowed, move |this, allowed, _| {
            if let Err(why) = allowed {
                return Future::ready(Response::text(StatusCode::FORBIDDEN, why.to_string()));
            }
            let changed =
                this.master.registrar(move |registrar, ctx| change(registrar, master, ctx)).flatten();
            changed.map(move |changed| answer(&request, changed))
        });
        answered.into()
    }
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
