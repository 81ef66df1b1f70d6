//! Passes the master's updates of the service table to the [`Router`], and reports what it has applied.

use std::time::Duration;

use bytes::Bytes;
use libprocess::{Context, Message, Timer, Upid};
use mesos_discovery::{RouterStatus, TableUpdate};

use super::Agent;
use crate::router::Router;

/// How often the table is applied again, to retry failures and to notice new listeners on the host.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The agent's state around its router.
pub(crate) struct Routes {
    /// `None` while it works on a blocking thread.
    router: Option<Box<Router>>,
    /// The latest encoded update that waits for the router. The master repeats what a replaced update had.
    queued: Option<Bytes>,
    status: RouterStatus,
    has_services: bool,
    recheck: Option<Timer>,
}

impl Routes {
    pub(crate) fn new(router: Router) -> Routes {
        let has_services = router.has_services();
        Routes {
            router: Some(Box::new(router)),
            queued: None,
            status: RouterStatus::default(),
            has_services,
            recheck: None,
        }
    }
}

impl Agent {
    pub(super) fn table_update(&mut self, from: &Upid, _: &str, body: Bytes, ctx: &mut Context<Self>) {
        if self.admit_from_master(&from.with_id(mesos_api::MASTER_ID), "service table", ctx) {
            self.routes.queued = Some(body);
            self.run_router(ctx);
        }
    }

    /// Tells a new master of the table, whose services may all have been removed meanwhile.
    pub(super) fn report_routes(&self, master: &Upid, ctx: &mut Context<Self>) {
        if self.routes.has_services {
            ctx.send(master.with_id(mesos_discovery::RELAY_ID), self.routes.status.clone());
        }
    }

    pub(super) fn run_router(&mut self, ctx: &mut Context<Self>) {
        let is_asked = self.routes.queued.is_some();
        let Some(mut router) = self.routes.router.take_if(|it| is_asked || it.has_services()) else { return };
        if let Some(timer) = self.routes.recheck.take() {
            timer.cancel();
        }
        let (body, info) = (self.routes.queued.take(), self.workload.info.clone());
        let done = ctx.blocking(move || {
            let update = body.and_then(|body| {
                TableUpdate::decode(&body)
                    .inspect_err(|error| tracing::warn!(%error, "ignoring a service table"))
                    .ok()
            });
            let is_understood = update.is_some();
            (router.apply(update, &info), router, is_understood)
        });
        ctx.then(done, |agent, done, ctx| {
            let (status, router, needs_reply) = match done {
                Ok(done) => done,
                Err(error) => return agent.fail(format!("the router {error}"), ctx),
            };
            for it in status.failures.iter().filter(|it| !agent.routes.status.failures.contains(it)) {
                tracing::warn!(
                    service = it.service,
                    reason = it.reason,
                    "an address of a service does not work"
                );
            }
            if let Some(master) = agent.registration.registered_with()
                && (needs_reply || status != agent.routes.status)
            {
                ctx.send(master.with_id(mesos_discovery::RELAY_ID), status.clone());
            }
            agent.routes.has_services = router.has_services();
            (agent.routes.router, agent.routes.status) = (Some(router), status);
            let wait = if agent.routes.queued.is_some() { Duration::ZERO } else { RECHECK_INTERVAL };
            agent.routes.recheck = Some(ctx.delay(wait, Self::run_router));
        });
    }
}
