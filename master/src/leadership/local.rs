//! All that an actor beside the master can do with it. The built-in actors have no other way in.

use std::sync::Arc;

use libprocess::http::{Answer, Request, Response};
use libprocess::{Context, Future, Pid, Process, Time};
use mesos_allocator::Allocator;
use mesos_api::store::{List, Query, Store, StoreError, Transaction, Version};
use mesos_api::v1::MasterInfo;
use mesos_auth::Permissions;
use mesos_auth::gate::Admitted;
use mesos_registry::{Leadership, Registrar};

use super::Contender;
use crate::actor::Master;
use crate::actor::subscriptions::ClusterEvent;
use crate::cluster::{OperatorError, OperatorRequest};
use crate::redirect::NotLeading;
use crate::snapshot::{Fault, Snapshot};

/// The master of this node, for the actors beside it. It stays valid when the master is elected or deposed. Calls from one actor
/// take effect in order.
#[derive(Clone)]
pub struct LocalMaster(Pid<Contender>);

/// A request that has reached the leading master. See [`LocalMaster::on_leader`].
pub struct LeaderRequest {
    /// The request, whose client is authenticated.
    pub request: Request,
    /// What the client may do.
    pub permissions: Permissions,
    /// The whole cluster. [`Snapshot::limited_to`] leaves what the client may see.
    pub cluster: Snapshot,
}

impl LocalMaster {
    /// Returns the master that `contender` runs.
    pub fn new(contender: Pid<Contender>) -> LocalMaster {
        LocalMaster(contender)
    }

    /// Runs `f` on the current master process. Resolves to `None` if that exits first, as it does when it loses leadership.
    fn with_master<T: Send + 'static>(
        &self,
        f: impl FnOnce(&mut Master, &mut Context<Master>) -> Future<T> + Send + 'static,
    ) -> Future<Option<T>> {
        let result = self.0.dispatch(|contender, _| match contender.master() {
            Some(master) => master.dispatch(f).flatten().map(Some),
            None => Future::ready(None),
        });
        result.flatten().outcome().map(|result| result.ok().flatten())
    }

    /// Takes a snapshot of the whole cluster. A subscriber gets all earlier events before it.
    ///
    /// # Errors
    ///
    /// Resolves to an error unless this master leads and holds its lease, so a snapshot is never that of a deposed leader.
    pub fn snapshot(&self) -> Future<Result<Snapshot, NotLeading>> {
        let snapshot = self.with_master(|master, ctx| Future::ready(master.share_snapshot(ctx)));
        snapshot.map(|snapshot| snapshot.unwrap_or(Err(NotLeading::NoLeader)))
    }

    /// Calls `handler` on the actor of `ctx` whenever this master is elected or deposed, and with the changes of the cluster while it
    /// leads. The first event is `Standby` or `Leading`. An actor has one subscription, which ends when it exits.
    pub fn subscribe<P: Process>(
        &self,
        ctx: &mut Context<P>,
        handler: impl Fn(&mut P, ClusterEvent, &mut Context<P>) + Send + Sync + 'static,
    ) {
        let sink = ctx.defer(move |actor, (event, _unhandled): (_, Arc<()>), ctx| handler(actor, event, ctx));
        let subscriber = ctx.upid().clone();
        self.0.call(|contender, ctx| contender.subscribe(subscriber, sink, ctx));
    }

    /// Executes an operator's request, such as a drain, with the authority of a cluster admin. Resolves when it is durable.
    ///
    /// # Errors
    ///
    /// Resolves to [`OperatorError::NotLeading`] on a standby, and to the other variants if the master refuses the request.
    pub fn operate(&self, request: OperatorRequest) -> Future<Result<(), OperatorError>> {
        tracing::info!(?request, "processing the request of an actor beside the master");
        let done = self.with_master(|master, ctx| master.operate(request, ctx));
        done.map(|done| done.unwrap_or(Err(OperatorError::NotLeading)))
    }

    /// Returns the replicated key-value store of `owner`. A principal of that name has the same store, so an actor should use a name
    /// with a `/`, which no account of `mesos init` can have. Only the leader can read and write.
    pub fn store(&self, owner: impl Into<String>) -> Arc<dyn Store> {
        Arc::new(LocalStore { master: self.clone(), owner: owner.into() })
    }

    /// Sets or clears the description of a problem in `mesos status`.
    /// Of a standby's problems, those that concern only a leader are not shown.
    pub fn report(&self, fault: Fault, why: Option<String>) {
        self.0.call(|contender, _| contender.set_fault(fault, why));
    }

    /// Replaces [`Faults::standbys`](crate::Faults::standbys), if this master leads.
    pub fn report_standbys(&self, faults: imbl::OrdMap<String, Vec<(Fault, String)>>) {
        self.0.call(|contender, _| {
            if let Some(master) = contender.master() {
                master.call(|master, _| master.set_standby_faults(faults));
            }
        });
    }

    /// Adapts `handler` to a route that only the leader serves. Other masters redirect the client, or answer 503.
    pub fn on_leader<P: Process, R: Into<Answer>, H>(
        &self,
        handler: H,
    ) -> impl Fn(&mut P, Request, &mut Context<P>) -> Future<Response> + Send + use<P, R, H>
    where
        H: FnOnce(&mut P, LeaderRequest, &mut Context<P>) -> R + Clone + Send + 'static,
    {
        let master = self.clone();
        move |_, request, ctx| master.serve(request, ctx, handler.clone())
    }

    /// Like [`on_leader`](Self::on_leader), for one request.
    pub fn serve<P: Process, R: Into<Answer>>(
        &self,
        request: Request,
        ctx: &mut Context<P>,
        handler: impl FnOnce(&mut P, LeaderRequest, &mut Context<P>) -> R + Send + 'static,
    ) -> Future<Response> {
        let admitted = self.with_master(|master, ctx| {
            let permissions = master.permissions(&request);
            Future::ready(match master.share_snapshot(ctx) {
                Ok(cluster) => Ok(LeaderRequest { request, permissions, cluster }),
                Err(not_leading) => Err(not_leading.response(&request)),
            })
        });
        ctx.and_then(admitted, |actor, admitted, ctx| match admitted {
            Some(Ok(admitted)) => match handler(actor, admitted, ctx).into() {
                Answer::Now(response) => Future::ready(response),
                Answer::Later(response) => response,
            },
            Some(Err(response)) => Future::ready(response),
            None => Future::ready(crate::redirect::no_leader()),
        })
    }

    /// Like [`serve`](Self::serve), without a snapshot: returns the request with the client's permissions.
    ///
    /// # Errors
    ///
    /// Resolves to a redirect to the leader, or to a 503, if this master is not the leader.
    pub fn admit(&self, request: Request) -> Future<Result<Admitted, Response>> {
        let admitted = self.with_master(|master, ctx| {
            let permissions = master.permissions(&request);
            let redirect = master.redirect_if_not_leader(&request, ctx);
            let no_space = master.no_space();
            Future::ready(redirect.map_or(Ok(Admitted { request, permissions, no_space }), Err))
        });
        admitted.map(|admitted| admitted.unwrap_or_else(|| Err(crate::redirect::no_leader())))
    }

    /// Resolves to this master's own description, and to what it knows of the Raft group. Standbys answer too.
    pub fn leadership(&self) -> Future<(MasterInfo, Leadership)> {
        self.0.dispatch(|contender, _| contender.leadership())
    }

    /// Runs `f` on the registrar, which has the replicated log. `f` must not block. The future fails if the daemon shuts down.
    pub fn registrar<T: Send + 'static>(
        &self,
        f: impl FnOnce(&mut Registrar, &mut Context<Registrar>) -> T + Send + 'static,
    ) -> Future<T> {
        let result = self.0.dispatch(|contender, _| match contender.registrar() {
            Some(registrar) => registrar.dispatch(f),
            None => Future::failed(libprocess::FutureError::Abandoned),
        });
        result.flatten()
    }

    /// Runs `f` on the allocator's state, with its clock. `f` must not block. The future fails unless this master leads.
    pub fn allocator<T: Send + 'static>(
        &self,
        f: impl FnOnce(&Allocator, Time) -> T + Send + 'static,
    ) -> Future<T> {
        let abandoned = || Future::failed(libprocess::FutureError::Abandoned);
        let result = self.with_master(move |master, _| match master.allocator() {
            Some(allocator) => allocator.dispatch(|allocator, ctx| f(allocator.state(), ctx.now())),
            None => abandoned(),
        });
        result.map(move |result| result.map_or_else(abandoned, Future::ready)).flatten()
    }
}

struct LocalStore {
    master: LocalMaster,
    owner: String,
}

fn unless_deposed<T>(result: Option<Result<T, StoreError>>) -> Result<T, StoreError> {
    result.unwrap_or_else(|| Err(StoreError::Unavailable("the master has lost leadership".to_owned())))
}

impl Store for LocalStore {
    fn list(&self, query: Query) -> Future<Result<List, StoreError>> {
        let owner = self.owner.clone();
        self.master.with_master(|master, ctx| master.list_entries(owner, query, ctx)).map(unless_deposed)
    }

    fn change(&self, change: Transaction) -> Future<Result<Version, StoreError>> {
        let owner = self.owner.clone();
        self.master.with_master(|master, ctx| master.change_entries(owner, change, ctx)).map(unless_deposed)
    }
}
