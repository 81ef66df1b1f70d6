//! `/nodes`: lets cluster admins list and remove nodes, and manage join tokens.

use std::sync::Arc;

use libprocess::http::{Answer, Method, Response, StatusCode};
use libprocess::{Context, Future, quoted};
use mesos_auth::directory::Directory;
use mesos_auth::directory::nodes::{
    JoinTokenRow, NewJoinToken, NodeError, NodeRecord, NodeRole, NodeRow, is_host,
};
use mesos_detector::HostPort;
use serde_json::json;
use uuid::Uuid;

use super::Identity;
use super::directory::EditError;
use crate::{LeaderRequest, Snapshot};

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

impl Identity {
    /// `GET /nodes`.
    pub(super) fn nodes(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        self.for_node_admin(&call, ctx, |_, directory, ctx| {
            let list = move || {
                let rows = directory.nodes.iter().map(|(name, node)| NodeRow {
                    name: name.clone(),
                    hostname: node.hostname.clone(),
                    address: node.address.clone(),
                    revoked: node.revoked,
                    expires_at: (NodeRole::of(name) == Some(NodeRole::Agent)).then_some(node.expires_at),
                });
                Response::json(json!(rows.collect::<Vec<_>>()).to_string())
            };
            ctx.blocking(list).into()
        })
    }

    /// `POST /nodes/remove?name=NAME`. Idempotent.
    pub(super) fn remove_node(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let name = call.request.query.get("name").cloned().unwrap_or_default();
        self.for_node_admin(&call, ctx, |this, directory, ctx| {
            if this.may_be_member(&name, &directory, call.cluster.masters()) {
                let why = "revoking a member of the Raft group could break the quorum; run `mesos masters remove` first";
                return Response::text(StatusCode::CONFLICT, why).into();
            }
            this.edit_nodes(Response::ok(), ctx, move |directory| {
                directory.nodes.get_mut(&name).ok_or(NodeError::UnknownNode)?.revoked = true;
                Ok(())
            })
        })
    }

    /// Returns whether the node `name` is a master of the Raft group. The group knows its members only by address.
    fn may_be_member(&self, name: &str, directory: &Directory, members: &[String]) -> bool {
        let masters = || directory.masters();
        let Some((_, node)) = masters().find(|(other, _)| *other == name) else { return false };
        let members = members.iter().filter_map(|it| it.parse::<HostPort>().ok());
        let members: Vec<_> = members.collect();
        let n_members_there =
            members.iter().filter(|it| it.host() == node.address || it.host() == node.hostname).count();
        // A machine that has joined again has more records than members. Its latest record is the member.
        let n_newer =
            masters().filter(|(_, it)| it.address == node.address && it.expires_at > node.expires_at).count();
        self.security.managed.as_ref().is_some_and(|own| own.name == name)
            || masters().count() <= members.len()
            || n_newer < n_members_there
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
        })
    }

    /// `POST /nodes/revoke?id=ID`.
    pub(super) fn revoke_join_token(&mut self, call: LeaderRequest, ctx: &mut Context<Self>) -> Answer {
        let id = call.request.query.get("id").cloned().unwrap_or_default();
        self.for_node_admin(&call, ctx, |this, _, ctx| {
            this.edit_nodes(Response::ok(), ctx, move |directory| {
                directory.join_tokens.remove(&id).map(drop).ok_or(NodeError::UnknownToken)
            })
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
    ) -> Answer {
        let edited = self.edit_directory(ctx, edit);
        edited.map(move |edited| edited.map_or_else(|error| error.response(status_of), |()| success)).into()
    }
}
