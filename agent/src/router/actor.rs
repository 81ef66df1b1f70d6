//! The actor that drives the [`Router`]: applies the master's updates on a blocking thread, and reports the result.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use libprocess::{Context, Deferred, Message, Process, Timer};
use mesos_api::v1::AgentInfo;
use mesos_containerizer::Containerizer;
use mesos_discovery::{RouterStatus, TableUpdate};

use super::Router;
use super::peers::{self, Probes, Reachability};

/// How often the table is applied again, to retry failures and to notice new listeners on the host.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Keeps the machine's routes in line with the service table.
pub(crate) struct Routes {
    /// `None` while it works on a blocking thread.
    router: Option<Box<Router>>,
    agent: AgentInfo,
    /// The latest encoded update that waits for the router. The master repeats what a replaced update had.
    queued: Option<Bytes>,
    status: RouterStatus,
    has_services: bool,
    recheck: Option<Timer>,
    /// As of the latest table.
    probes: Probes,
    is_probing: bool,
    reachability: Reachability,
    /// Keeps the images that the table pins.
    containerizer: Arc<dyn Containerizer>,
    /// Sends a status to the master.
    report: Deferred<RouterStatus>,
}

impl Routes {
    pub(crate) fn new(
        router: Router,
        agent: AgentInfo,
        containerizer: Arc<dyn Containerizer>,
        report: Deferred<RouterStatus>,
    ) -> Routes {
        let (has_services, status) = (router.has_services(), RouterStatus::default());
        Routes {
            router: Some(Box::new(router)),
            agent,
            queued: None,
            status,
            has_services,
            recheck: None,
            probes: Probes::new(),
            is_probing: false,
            reachability: Reachability::default(),
            containerizer,
            report,
        }
    }

    /// Applies an encoded [`TableUpdate`].
    pub(crate) fn update(&mut self, agent: AgentInfo, update: Bytes, ctx: &mut Context<Self>) {
        (self.agent, self.queued) = (agent, Some(update));
        self.apply(ctx);
    }

    /// Tells a new master of the table, whose services may all have been removed meanwhile.
    pub(crate) fn registered(&mut self) {
        if self.has_services {
            self.report.call(self.status.clone());
        }
    }

    fn apply(&mut self, ctx: &mut Context<Self>) {
        let is_asked = self.queued.is_some();
        let Some(mut router) = self.router.take_if(|it| is_asked || it.has_services()) else { return };
        if let Some(timer) = self.recheck.take() {
            timer.cancel();
        }
        let (body, agent, reachability) = (self.queued.take(), self.agent.clone(), self.reachability.clone());
        let done = ctx.try_blocking(move || {
            let update = body.and_then(|body| {
                TableUpdate::decode(&body)
                    .inspect_err(|error| tracing::warn!(%error, "ignoring a service table"))
                    .ok()
            });
            let needs_reply = update.is_some();
            (router.apply(update, &agent, &reachability), router.probes(&agent), router, needs_reply)
        });
        ctx.then(done, |routes, done, ctx| match done {
            Ok((status, probes, router, needs_reply)) => {
                routes.probes = probes;
                routes.applied(status, router, needs_reply, ctx);
                if !routes.is_probing {
                    routes.probe(ctx);
                }
            }
            Err(error) => {
                tracing::error!(%error, "the router has failed; terminating the agent");
                ctx.terminate_self();
            }
        });
    }

    /// Probes in rounds for as long as there are peers. It does not hold the router, because a round may take seconds.
    fn probe(&mut self, ctx: &mut Context<Self>) {
        self.is_probing = !self.probes.is_empty();
        if !self.is_probing {
            return self.reachability.record(Vec::new());
        }
        let probes = self.probes.clone();
        let silent = ctx.try_blocking(move || peers::probe(probes));
        ctx.then(silent, |routes, silent, ctx| {
            routes.reachability.record(silent.unwrap_or_default());
            ctx.delay(peers::INTERVAL, Self::probe);
        });
    }

    fn applied(
        &mut self,
        status: RouterStatus,
        router: Box<Router>,
        needs_reply: bool,
        ctx: &mut Context<Self>,
    ) {
        for it in status.failures.iter().filter(|it| !self.status.failures.contains(it)) {
            tracing::warn!(service = it.service, reason = it.reason, "an address of a service does not work");
        }
        if status.applied != self.status.applied {
            self.containerizer.keep_images(router.images());
        }
        if needs_reply || status != self.status {
            self.report.call(status.clone());
        }
        self.has_services = router.has_services();
        (self.router, self.status) = (Some(router), status);
        let wait = if self.queued.is_some() { Duration::ZERO } else { RECHECK_INTERVAL };
        self.recheck = Some(ctx.delay(wait, Self::apply));
    }
}

impl Process for Routes {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.apply(ctx);
    }
}
