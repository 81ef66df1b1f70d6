//! `/nodes`: lets cluster admins list and remove nodes, and manage join tokens.

use std::sync::Arc;
use std::time::Duration;

use libprocess::http::{Answer, Method, Response, StatusCode};
use libprocess::{Context, Future, Upid, quoted};
use mesos_api::v1::DrainConfig;
use mesos_auth::authority::NodeKey;
use mesos_auth::directory::Directory;
use mesos_auth::directory::nodes::{
    JoinTokenRow, LeaveRequest, LeaveStep, NewJoinToken, NodeError, NodeRecord, NodeRole, is_host,
};
use mesos_auth::gate::ACCOUNT_HEADER;
use mesos_detector::{CONTENDER, HostPort};
use mesos_http::product_version_of;
use mesos_registry::MemberStatus;
use serde_json::json;
use uuid::Uuid;

use super::Identity;
use super::directory::EditError;
use crate::{GetNodeVersion, LeaderRequest, OperatorError, OperatorRequest, Snapshot};

/// A standby that takes longer to answer is listed as down.
const VERSION_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn not_managed() -> Response {
    EditError::NotManaged.response(status_of)
}

pub(super) fn status_of(error: &NodeError) -> StatusCode {
    match error {
        NodeError::InvalidToken
        | NodeError::WrongRole(_)
        | NodeError::Removed
        | NodeError::UnverifiedAddress { .. } => StatusCode::FORBIDDEN,
        NodeError::InvalidHosts | NodeError::InvalidLifetime => StatusCode::BAD_REQUEST,
        NodeError::TooManyTokens | NodeError::TooManyNodes | NodeError::ExtraMasters { .. } => {
            StatusCode::CONFLICT
        }
        NodeError::KeysNotShared => StatusCode::SERVICE_UNAVAILABLE,
        NodeError::UnknownNode | NodeError::UnknownToken => StatusCode::NOT_FOUND,
    }
}

/// A member of the Raft group.
struct Member {
    host_port: String,
    /// Its node's name and release, if it has answered.
    node: Option<(String, String)>,
}

/// A member that does not answer may be any node at its address, or any node at all if there are no more nodes than members.
fn may_be_member(name: &str, directory: &Directory, members: &[Member]) -> bool {
    let Some((_, node)) = directory.masters().find(|(other, _)| *other == name) else { return false };
    let is_at = |it: HostPort| it.host() == node.address || it.host() == node.hostname;
    members.iter().any(|member| match &member.node {
        Some((other, _)) => other == name,
        None => directory.masters().count() <= members.len() || member.host_port.parse().is_ok_and(is_at),
    })
}

fn revoke(directory: &mut Directory, name: &str) -> Result<(), NodeError> {
    directory.nodes.get_mut(name).ok_or(NodeError::UnknownNode)?.revoked = true;
    Ok(())
}

impl Identity {
    /// `GET /nodes`.
    pub(super) fn nodes(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let cluster = call.cluster.clone();
        self.for_node_admin(&call, ctx, |this, directory, ctx| {
            let members = this.members(ctx);
            let response = ctx.and_then(members, |_, members, ctx| {
                ctx.try_blocking(move || {
                    let of_agents = cluster.agents().filter(|it| !it.is_absent()).filter_map(|it| {
                        Some((it.pid.certificate()?.to_owned(), product_version_of(&it.version).into_owned()))
                    });
                    let versions = members.into_iter().filter_map(|it| it.node).chain(of_agents).collect();
                    Response::json(json!(directory.node_rows(&versions)).to_string())
                })
            });
            response.into()
        })
    }

    /// Asks the members of the Raft group which nodes they are. The group knows them only by address.
    fn members(&self, ctx: &mut Context<Self>) -> Future<Vec<Member>> {
        ctx.and_then(self.master.registrar(|registrar, ctx| registrar.members(ctx)), |_, members, ctx| {
            let ask = |member: MemberStatus| {
                let address = if member.leader { Some(ctx.upid().address()) } else { member.address };
                let reply =
                    address.map(|it| ctx.ask(Upid::new(CONTENDER, it), GetNodeVersion, VERSION_TIMEOUT));
                let node = reply.map_or(Future::ready(None), |it| it.outcome().map(|it| it.ok().flatten()));
                node.map(|node| Member { host_port: member.host_port, node })
            };
            Future::all(Vec::from_iter(members.into_iter().map(ask)))
        })
    }

    /// `POST /nodes/leave`: lets an agent drain and remove itself.
    pub(super) fn leave(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let LeaderRequest { request, cluster, .. } = call;
        let Some(managed) = self.security.managed.clone() else { return not_managed().into() };
        let authenticated = ctx.try_blocking(move || {
            let LeaveRequest { csr, step } = serde_json::from_slice(&request.body).ok()?;
            let (key, keys) = (NodeKey::from_csr(&csr).ok()?, managed.keyring()?.get());
            let name = key.is_for(keys.authority.anchor()).then(|| key.name(NodeRole::Agent))?;
            Some((managed.directory.get().nodes.get(&name)?.revoked, name, step))
        });
        let response = ctx.and_then(authenticated, move |this, authenticated, ctx| {
            let Some((is_revoked, name, step)) = authenticated else {
                let why =
                    "only an agent that `mesos admin nodes` lists can leave, with `mesos admin nodes leave`";
                return Future::ready(Response::text(StatusCode::FORBIDDEN, why));
            };
            let answer = |n_tasks: usize| Response::json(n_tasks.to_string()).header(ACCOUNT_HEADER, &name);
            // Without an edit, so that a stolen key cannot fill the queue of edits.
            if is_revoked {
                return Future::ready(answer(0));
            } else if step == LeaveStep::Revoke {
                let success = answer(0);
                return this.edit_nodes(success, ctx, move |directory| revoke(directory, &name));
            }
            let agent = cluster.agents().find(|it| it.pid.certificate() == Some(name.as_str()));
            let Some(agent) = agent.filter(|it| !it.is_absent()) else {
                return Future::ready(Response::text(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "its agent is not connected",
                ));
            };
            let success = answer(agent.tasks.len());
            if cluster.admin_states.get(&agent.id).is_some_and(|it| it.drain.is_some()) {
                return Future::ready(success);
            }
            let drained =
                this.master.operate(OperatorRequest::Drain(agent.id.clone(), DrainConfig::default()));
            drained.map(|result| match result {
                Ok(()) => success,
                Err(OperatorError::NotLeading) => crate::redirect::no_leader(),
                Err(error) => Response::text(StatusCode::CONFLICT, error.to_string()),
            })
        });
        response.into()
    }

    /// `POST /nodes/remove?name=NAME`. Idempotent.
    pub(super) fn remove_node(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let name = call.request.query.get("name").cloned().unwrap_or_default();
        self.for_node_admin(&call, ctx, |this, directory, ctx| {
            let is_master = NodeRole::of(&name) == Some(NodeRole::Master);
            let members = if is_master { this.members(ctx) } else { Future::ready(Vec::new()) };
            let response = ctx.and_then(members, move |this, members, ctx| {
                if may_be_member(&name, &directory, &members) {
                    let why = "revoking a member of the Raft group could break the quorum; run `mesos admin masters remove` first";
                    return Future::ready(Response::text(StatusCode::CONFLICT, why));
                }
                this.edit_nodes(Response::ok(), ctx, move |directory| revoke(directory, &name))
            });
            response.into()
        })
    }

    /// `GET /nodes/tokens` lists the valid join tokens. `POST` creates a token, and returns its secret.
    pub(super) fn join_tokens(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let now = ctx.wall_time().as_secs_f64() as u64;
        self.for_node_admin(&call, ctx, |this, directory, ctx| {
            if call.request.method == Method::GET {
                let rows = directory.valid_join_tokens(now).map(|(id, token)| JoinTokenRow {
                    id: id.clone(),
                    role: token.role(),
                    expires_at: token.expires_at,
                    creator: token.creator.clone(),
                });
                return Response::json(json!(rows.collect::<Vec<_>>()).to_string()).into();
            }
            let new: NewJoinToken = match serde_json::from_slice(&call.request.body) {
                Ok(new) => new,
                Err(error) => {
                    let why =
                        format!(r#"{}; expected {{"role":"agent","lifetime_secs":3600}}"#, quoted(&error));
                    return Response::text(StatusCode::BAD_REQUEST, why).into();
                }
            };
            // Not `ctx.uuid()`, which follows from a seed.
            let secret = Uuid::new_v4().simple().to_string();
            let creator = call.request.principal.as_ref().and_then(|it| it.name.clone());
            this.edit_nodes(Response::text(StatusCode::OK, secret.clone()), ctx, move |directory| {
                directory.add_join_token(new, &secret, creator, now)
            })
            .into()
        })
    }

    /// `POST /nodes/revoke?id=ID`.
    pub(super) fn revoke_join_token(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let id = call.request.query.get("id").cloned().unwrap_or_default();
        self.for_node_admin(&call, ctx, |this, _, ctx| {
            this.edit_nodes(Response::ok(), ctx, move |directory| {
                directory.join_tokens.remove(&id).map(drop).ok_or(NodeError::UnknownToken)
            })
            .into()
        })
    }

    /// `POST /nodes/directory`, whose body is a master's copy of the directory.
    pub(super) fn merge_copy(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let body = call.request.body.clone();
        self.for_node_admin(&call, ctx, |_, _, ctx| {
            let copy = ctx.try_blocking(move || Directory::decode_copy(&body));
            let response = ctx.and_then(copy, |this, copy, ctx| match copy {
                Ok(copy) => this.edit_nodes(Response::ok(), ctx, move |directory| {
                    directory.merge_copy(&copy);
                    Ok(())
                }),
                Err(why) => Future::ready(Response::text(
                    StatusCode::BAD_REQUEST,
                    format!("the body is no `directory` file: {why}"),
                )),
            });
            response.into()
        })
    }

    /// Calls `handle` if the cluster is managed, and the client is a cluster admin.
    pub(super) fn for_node_admin(
        &mut self,
        LeaderRequest { permissions, .. }: &LeaderRequest,
        ctx: &mut Context<Self>,
        handle: impl FnOnce(&mut Self, Arc<Directory>, &mut Context<Self>) -> Answer,
    ) -> Answer {
        match permissions.directory() {
            None => not_managed().into(),
            Some(directory) if permissions.is_administrator() => handle(self, directory, ctx),
            Some(_) => Response::text(StatusCode::FORBIDDEN, "only a cluster admin may manage nodes").into(),
        }
    }

    /// Records the agents that joined after a restored backup was taken, so that an admin can remove them.
    pub(super) fn list_unlisted_nodes(
        &mut self,
        cluster: &Snapshot,
        directory: &Directory,
        ctx: &mut Context<Self>,
    ) -> Option<Future<()>> {
        let now = ctx.wall_time().as_secs_f64() as u64;
        // The actual expiry was lost with the record.
        let expires_at = self.keyring()?.get().authority.expiry(now);
        let unlisted = cluster.agents().filter_map(|agent| {
            let name = agent.pid.certificate().filter(|name| !directory.nodes.contains_key(*name))?;
            NodeRole::of(name).filter(|role| *role == NodeRole::Agent)?;
            let address = agent.pid.address().ip().to_string();
            let hostname =
                if is_host(&agent.info.hostname) { &agent.info.hostname } else { &address }.clone();
            Some((name.to_owned(), NodeRecord { hostname, address, expires_at, ..NodeRecord::default() }))
        });
        let unlisted = Some(Vec::from_iter(unlisted)).filter(|unlisted| !unlisted.is_empty())?;
        let edited = self.edit_directory(ctx, move |directory| {
            unlisted.into_iter().try_for_each(|(name, record)| directory.put_node(name, record, now))
        });
        Some(edited.map(drop))
    }

    fn edit_nodes(
        &mut self,
        success: Response,
        ctx: &mut Context<Self>,
        edit: impl FnOnce(&mut Directory) -> Result<(), NodeError> + Send + 'static,
    ) -> Future<Response> {
        let edited = self.edit_directory(ctx, edit);
        edited.map(move |edited| edited.map_or_else(|error| error.response(status_of), |()| success))
    }
}
