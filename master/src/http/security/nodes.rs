//! `/nodes`: lets cluster admins list and remove nodes, and manage join tokens.

use std::sync::Arc;

use libprocess::http::{Answer, Method, Request, Response, StatusCode};
use libprocess::{Context, quoted};
use mesos_auth::directory::Directory;
use mesos_auth::directory::nodes::{JoinTokenRow, NewJoinToken, NodeError, NodeRole, NodeRow};
use mesos_detector::HostPort;
use serde_json::json;
use uuid::Uuid;

use crate::actor::Master;
use crate::actor::directory::EditError;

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

impl Master {
    /// `GET /nodes`.
    pub(crate) fn nodes(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.for_node_admin(&request, ctx, |_, directory, ctx| {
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
    pub(crate) fn remove_node(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let name = request.query.get("name").cloned().unwrap_or_default();
        self.for_node_admin(&request, ctx, |master, directory, ctx| {
            if master.may_be_member(&name, &directory) {
                let why = "revoking a member of the Raft group could break the quorum; run `mesos masters remove` first";
                return Response::text(StatusCode::CONFLICT, why).into();
            }
            master.edit_nodes(Response::ok(), ctx, move |directory| {
                directory.nodes.get_mut(&name).ok_or(NodeError::UnknownNode)?.revoked = true;
                Ok(())
            })
        })
    }

    /// Returns whether the node `name` is a master of the Raft group. The group knows its members only by address.
    fn may_be_member(&self, name: &str, directory: &Directory) -> bool {
        let masters = || directory.masters();
        let Some((_, node)) = masters().find(|(other, _)| *other == name) else { return false };
        let members =
            self.leadership.iter().flat_map(|it| &it.masters).filter_map(|it| it.parse::<HostPort>().ok());
        let members: Vec<_> = members.collect();
        let n_members_there =
            members.iter().filter(|it| it.host() == node.address || it.host() == node.hostname).count();
        // A machine that has joined again has more records than members. Its latest record is the member.
        let n_newer =
            masters().filter(|(_, it)| it.address == node.address && it.expires_at > node.expires_at).count();
        self.setup.security.managed.as_ref().is_some_and(|own| own.name == name)
            || masters().count() <= members.len()
            || n_newer < n_members_there
    }

    /// `GET /nodes/tokens` lists the valid join tokens. `POST` creates a token, and returns its secret.
    pub(crate) fn join_tokens(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let now = ctx.wall_time().as_secs_f64() as u64;
        self.for_node_admin(&request, ctx, |master, directory, ctx| {
            if request.method == Method::GET {
                let rows = directory.valid_join_tokens(now).map(|(id, token)| JoinTokenRow {
                    id: id.clone(),
                    role: token.role(),
                    expires_at: token.expires_at,
                    creator: token.creator.clone(),
                });
                return Response::json(json!(rows.collect::<Vec<_>>()).to_string()).into();
            }
            let new: NewJoinToken = match serde_json::from_slice(&request.body) {
                Ok(new) => new,
                Err(error) => {
                    let why =
                        format!(r#"{}; expected {{"role":"agent","lifetime_secs":3600}}"#, quoted(&error));
                    return Response::text(StatusCode::BAD_REQUEST, why).into();
                }
            };
            // Not `ctx.uuid()`, which follows from a seed.
            let secret = Uuid::new_v4().simple().to_string();
            let creator = request.principal.as_ref().and_then(|it| it.name.clone());
            master.edit_nodes(Response::text(StatusCode::OK, secret.clone()), ctx, move |directory| {
                directory.add_join_token(new, &secret, creator, now)
            })
        })
    }

    /// `POST /nodes/revoke?id=ID`.
    pub(crate) fn revoke_join_token(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        let id = request.query.get("id").cloned().unwrap_or_default();
        self.for_node_admin(&request, ctx, |master, _, ctx| {
            master.edit_nodes(Response::ok(), ctx, move |directory| {
                directory.join_tokens.remove(&id).map(drop).ok_or(NodeError::UnknownToken)
            })
        })
    }

    /// Calls `handle` on the leader of a managed cluster, if the client is a cluster admin.
    pub(super) fn for_node_admin(
        &mut self,
        request: &Request,
        ctx: &mut Context<Self>,
        handle: impl FnOnce(&mut Self, Arc<Directory>, &mut Context<Self>) -> Answer,
    ) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(request, ctx) {
            return elsewhere.into();
        }
        let permissions = self.permissions(request);
        match permissions.directory() {
            None => not_managed().into(),
            Some(directory) if permissions.is_administrator() => handle(self, directory, ctx),
            Some(_) => Response::text(StatusCode::FORBIDDEN, "only a cluster admin may manage nodes").into(),
        }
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
