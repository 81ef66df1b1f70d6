//! The actor that takes the requests for lists, and runs a [`Viewer`] while its master leads.

use libprocess::http::{Realm, Request, Response, StatusCode, WebSocket};
use libprocess::{Context, Future, Id, Pid, Process, Upid};
use mesos_auth::AuthPolicy;
use serde_json::json;

use super::viewer::Viewer;
use crate::endpoints::{self, Serve};
use crate::{ClusterEvent, LeaderRequest, LocalMaster, NotLeading};

pub(crate) struct Lists {
    master: LocalMaster,
    security: AuthPolicy,
    is_enabled: bool,
    viewer: Option<Pid<Viewer>>,
}

impl Process for Lists {
    const AUTHORIZES_REQUESTS: bool = true;

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.serve(endpoints::VIEWS, self.master.on_leader(Self::views));
        ctx.serve(endpoints::LIVE, Self::live);
        if self.is_enabled {
            self.master.subscribe(ctx, Self::follow);
        }
    }

    /// The viewer has failed. A new subscription begins with `Leading`, which starts another.
    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        if self.viewer.take_if(|viewer| viewer.upid() == pid).is_some() {
            self.master.subscribe(ctx, Self::follow);
        }
    }
}

impl Lists {
    pub(crate) fn new(master: LocalMaster, (security, is_enabled): (AuthPolicy, bool)) -> Lists {
        Lists { master, security, is_enabled, viewer: None }
    }

    fn follow(&mut self, event: ClusterEvent, ctx: &mut Context<Self>) {
        match (event, &self.viewer) {
            (ClusterEvent::Standby, _) => {
                self.viewer.take().into_iter().for_each(|viewer| ctx.terminate(viewer))
            }
            (ClusterEvent::Leading(cluster), None) => {
                let viewer = Viewer::new(
                    self.master.clone(),
                    self.security.clone(),
                    cluster.info.hostname(),
                    ctx.wall_time(),
                );
                self.viewer = ctx.spawn_child(Id::prefix("viewer"), viewer).ok();
            }
            (ClusterEvent::Changed(changes), Some(viewer)) => {
                let directory = self.security.managed.as_ref().map(|it| it.directory.get());
                viewer.call(move |viewer, _| viewer.record(&changes, directory.as_deref()));
            }
            _ => {}
        }
    }

    fn views(&mut self, call: LeaderRequest, _: &mut Context<Self>) -> Future<Response> {
        let Some(viewer) = &self.viewer else {
            return Future::ready(Response::new(StatusCode::SERVICE_UNAVAILABLE));
        };
        // The viewer's work is abandoned when its master is deposed.
        let response = viewer.dispatch(|viewer, ctx| viewer.views(call, ctx)).flatten();
        response.outcome().map(|response| response.unwrap_or_else(|_| crate::redirect::no_leader()))
    }

    /// `/live`: the WebSocket of the web UI. A standby replies only with the leader's address. If
    /// authentication is required, an unauthenticated client is told so.
    fn live(&mut self, request: Request, ctx: &mut Context<Self>) -> Future<Response> {
        ctx.and_then(self.master.snapshot(), move |this, cluster, _| {
            let client = request.principal.clone();
            let told = match (cluster, &this.viewer) {
                (Ok(_), Some(_)) if !this.security.permits_realm(Realm::ReadOnly, client.as_ref()) => {
                    json!({ "unauthenticated": true })
                }
                (Ok(_), Some(viewer)) => {
                    let permissions = this.security.permissions(client);
                    return viewer.dispatch(move |viewer, ctx| viewer.open(&request, permissions, ctx));
                }
                (Err(NotLeading::Standby(leader)), _) => {
                    json!({ "leader": format!("{}:{}", leader.hostname(), leader.port) })
                }
                _ => json!({ "leader": null }),
            };
            Future::ready(match WebSocket::accept(&request, |_| Future::ready(())) {
                Ok((response, socket)) => {
                    // The socket is dropped afterwards, which closes it.
                    let _ = socket.send(told.to_string());
                    response
                }
                Err(refused) => refused,
            })
        })
    }
}
