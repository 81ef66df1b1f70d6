//! `/masters/backup` and `/masters/accept`: downloads a backup, and accepts a restore.

use libprocess::http::{Answer, Request, Response, StatusCode};
use libprocess::{Context, Future};
use mesos_api::store::{StoreError, Transaction};

use super::masters::require_json;
use crate::actor::Master;
use crate::cluster::OperatorRequest;
use crate::http::redirect::no_leader;

const NOT_A_CLUSTER_ADMIN: &str =
    "Backups and restores need a cluster admin (`mesos accounts add NAME --admin`)";
const NOT_AN_ADMINISTRATOR: &str = "Backups and restores need unrestricted `view_tasks`, `deploy_services`, \
                                    `destroy_volumes` and `mark_agents_gone` in --acls";

impl Master {
    /// `GET /masters/backup`: the contents of a backup file.
    pub(crate) fn download_backup(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        self.for_administrator(request, ctx, |master, _, ctx| {
            let backup = ctx.dispatch(&master.registrar, |registrar, ctx| registrar.backup(ctx));
            ctx.and_then(backup.outcome(), move |_, backup, ctx| {
                let Ok(Some(backup)) = backup else { return Future::ready(no_leader()) };
                ctx.blocking(move || {
                    let response = Response::ok().header("Content-Type", "application/octet-stream");
                    response.header("Cache-Control", "no-store").body(backup.encode())
                })
            })
        })
    }

    /// `POST /masters/accept`. The body is a list of `[OWNER, TRANSACTION]`: the writes that update the schedulers'
    /// entries to what runs. They are committed before the schedulers resume. Idempotent.
    pub(crate) fn accept_restore(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(refused) = require_json(&request) {
            return refused.into();
        }
        self.for_administrator(request, ctx, |master, request, ctx| {
            match serde_json::from_slice(&request.body) {
                Ok(writes) => master.write_and_accept(writes, ctx),
                Err(error) => {
                    let why = format!("{error}; expected [[OWNER, TRANSACTION], …]");
                    Future::ready(Response::text(StatusCode::BAD_REQUEST, why))
                }
            }
        })
    }

    fn write_and_accept(
        &mut self,
        mut writes: Vec<(String, Transaction)>,
        ctx: &mut Context<Self>,
    ) -> Future<Response> {
        if !self.cluster.is_restore_pending() {
            return Future::ready(Response::ok());
        }
        let Some((owner, transaction)) = writes.pop() else {
            return self.operate(OperatorRequest::AcceptRestore, ctx).map(|accepted| match accepted {
                Ok(()) => Response::ok(),
                Err(error) => Response::text(StatusCode::CONFLICT, error.to_string()),
            });
        };
        let written = self.change_entries(owner, transaction, ctx);
        ctx.and_then(written.outcome(), move |master, written, ctx| match written {
            Ok(Ok(_)) => master.write_and_accept(writes, ctx),
            Ok(Err(StoreError::Unavailable(_))) | Err(_) => Future::ready(no_leader()),
            Ok(Err(error)) => Future::ready(Response::text(StatusCode::CONFLICT, error.to_string())),
        })
    }

    /// Calls `handle` on the leader, if the client is an administrator at a trusted address.
    fn for_administrator(
        &mut self,
        request: Request,
        ctx: &mut Context<Self>,
        handle: fn(&mut Self, Request, &mut Context<Self>) -> Future<Response>,
    ) -> Answer {
        if let Some(elsewhere) = self.redirect_if_not_leader(&request, ctx) {
            return elsewhere.into();
        }
        if !self.permissions(&request).is_administrator() {
            let why = if self.setup.security.managed.is_some() {
                NOT_A_CLUSTER_ADMIN
            } else {
                NOT_AN_ADMINISTRATOR
            };
            return Response::text(StatusCode::FORBIDDEN, why).into();
        }
        tracing::info!(path = request.path, peer = ?request.peer, "processing an administrator's request");
        let allowed = self.check_admin_address(&request, ctx);
        let answer = ctx.and_then(allowed, move |master, allowed, ctx| match allowed {
            Ok(()) => handle(master, request, ctx),
            Err(why) => Future::ready(Response::text(StatusCode::FORBIDDEN, why.to_string())),
        });
        answer.into()
    }
}
