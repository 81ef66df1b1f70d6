//! `/masters/backup` and `/masters/accept`: downloads a backup, and accepts a restore.

use libprocess::http::{Answer, Request, Response, StatusCode};
use libprocess::{Context, Promise};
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
        self.for_administrator(request, ctx, |master, _, promise, ctx| {
            let backup = ctx.dispatch(&master.registrar, |registrar, ctx| registrar.backup(ctx));
            ctx.then(backup, move |_, backup, ctx| {
                let Ok(Some(backup)) = backup else { return promise.set(no_leader()) };
                promise.follow(ctx.blocking(move || {
                    let response = Response::ok().header("Content-Type", "application/octet-stream");
                    response.header("Cache-Control", "no-store").body(backup.encode())
                }));
            });
        })
    }

    /// `POST /masters/accept`. The body is a list of `[OWNER, TRANSACTION]`: the writes that update the schedulers'
    /// entries to what runs. They are committed before the schedulers resume. Idempotent.
    pub(crate) fn accept_restore(&mut self, request: Request, ctx: &mut Context<Self>) -> Answer {
        if let Some(refused) = require_json(&request) {
            return refused.into();
        }
        self.for_administrator(request, ctx, |master, request, promise, ctx| {
            match serde_json::from_slice(&request.body) {
                Ok(writes) => master.write_and_accept(writes, promise, ctx),
                Err(error) => {
                    let why = format!("{error}; expected [[OWNER, TRANSACTION], …]");
                    promise.set(Response::text(StatusCode::BAD_REQUEST, why));
                }
            }
        })
    }

    fn write_and_accept(
        &mut self,
        mut writes: Vec<(String, Transaction)>,
        promise: Promise<Response>,
        ctx: &mut Context<Self>,
    ) {
        if !self.cluster.is_restore_pending() {
            return promise.set(Response::ok());
        }
        let Some((owner, transaction)) = writes.pop() else {
            return promise.follow(self.operate(OperatorRequest::AcceptRestore, ctx).map(|accepted| {
                match accepted {
                    Ok(()) => Response::ok(),
                    Err(error) => Response::text(StatusCode::CONFLICT, error.to_string()),
                }
            }));
        };
        let written = self.change_entries(owner, transaction, ctx);
        ctx.then(written, move |master, written, ctx| match written {
            Ok(Ok(_)) => master.write_and_accept(writes, promise, ctx),
            Ok(Err(StoreError::Unavailable(_))) | Err(_) => promise.set(no_leader()),
            Ok(Err(error)) => promise.set(Response::text(StatusCode::CONFLICT, error.to_string())),
        });
    }

    /// Calls `handle` on the leader, if the client is an administrator at a trusted address.
    fn for_administrator(
        &mut self,
        request: Request,
        ctx: &mut Context<Self>,
        handle: fn(&mut Self, Request, Promise<Response>, &mut Context<Self>),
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
        let (allowed, (promise, answer)) = (self.check_admin_address(&request, ctx), Promise::new());
        ctx.then(allowed, move |master, allowed, ctx| match allowed {
            Ok(Ok(())) => handle(master, request, promise, ctx),
            Ok(Err(why)) => promise.set(Response::text(StatusCode::FORBIDDEN, why.to_string())),
            // The promise is dropped, so the client gets an error.
            Err(_) => {}
        });
        answer.into()
    }
}
