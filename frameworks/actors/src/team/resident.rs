//! The resident: the parent of one instance of a deployed actor. It announces the instance, and ends the task with it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::http::{Response, RouteOptions, StatusCode};
use libprocess::{Context, ExitReason, HandlerResult, Process, Promise, SpawnError, Upid};
use mesos_api::store::{Store, StoreError, Transaction};
use mesos_api::try_eprintln;
use parking_lot::Mutex;

use crate::entries::answered;
use crate::follower::Hello;
use crate::types::{Instance, symptom};

const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(super) type Constructor =
    Box<dyn FnOnce(&str, &mut Context<Resident>) -> Result<Instance, SpawnError> + Send>;

pub(super) struct Resident {
    pub(super) name: String,
    pub(super) construct: Option<Constructor>,
    pub(super) stuck_after: Option<Duration>,
    pub(super) store: Arc<dyn Store>,
    pub(super) address_entry: String,
    /// Set to the actor once it has started, and can be found.
    pub(super) ready: Arc<OnceLock<Upid>>,
    pub(super) exit: Option<Promise<ExitReason>>,
}

impl Process for Resident {
    async fn on_start(&mut self, ctx: &mut Context<Self>) -> HandlerResult {
        // This node ends with the actor, so no process on it can outlive the actor.
        ctx.confine_to(&self.name);
        let construct = self.construct.take().ok_or("the actor has already been started")?;
        let actor = construct(&self.name, ctx)?;
        if let Some(limit) = self.stuck_after {
            ctx.fail_if_stuck(&actor.upid, limit);
        }
        if (actor.barrier)().await.is_err() {
            // `exited` has the reason.
            return Ok(());
        }
        let upid = actor.upid.clone();
        ctx.install_ask(move |_, Hello, _| upid.clone());
        self.announce(ctx).await?;
        _ = self.ready.set(actor.upid);
        Ok(())
    }

    fn exited(&mut self, _: &Upid, ctx: &mut Context<Self>) {
        if let Some(exit) = self.exit.take() {
            exit.set(ctx.exit_reason().cloned().unwrap_or(ExitReason::Unknown));
        }
    }
}

impl Resident {
    async fn announce(&self, ctx: &mut Context<Self>) -> HandlerResult {
        let set = [(self.address_entry.clone(), ctx.upid().to_string())].into();
        let transaction = Transaction { set, ..Transaction::default() };
        loop {
            match answered(self.store.change(transaction.clone())).await {
                Ok(_) => return Ok(()),
                Err(StoreError::Unavailable(_)) => ctx.sleep(RETRY_DELAY).await?,
                Err(error) => {
                    try_eprintln!("error: could not store the actor's address: {error}");
                    return Err(error.into());
                }
            }
        }
    }
}

/// Answers the service's health check, on a node of its own.
pub(super) struct Health(pub(super) Arc<OnceLock<Upid>>);

impl Process for Health {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let ready = self.0.clone();
        let reported = Mutex::new(None);
        ctx.route_shared("/", RouteOptions::default(), move |_| {
            let Some(actor) = ready.get() else {
                return Response::text(StatusCode::SERVICE_UNAVAILABLE, "the actor is starting").into();
            };
            let current = symptom(actor);
            let is_news = std::mem::replace(&mut *reported.lock(), current.clone()) != current;
            let Some(current) = current else { return Response::ok().into() };
            if is_news {
                try_eprintln!("the actor is stuck: {current}");
            }
            Response::text(StatusCode::SERVICE_UNAVAILABLE, current).into()
        });
    }
}
