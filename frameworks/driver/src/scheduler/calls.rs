//! The calls available to a scheduler: accept or decline offers, kill tasks, reconcile.

use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::{Context, Future, Promise, Time};
use mesos_api::internal::FrameworkToExecutorMessage;
use mesos_api::v0::scheduler::call;
use mesos_api::v1::scheduler::{OfferConstraints, call as v1_call};
use mesos_api::v1::{
    AgentId, ExecutorId, Filters, FrameworkId, FrameworkInfo, KillPolicy, Offer, OfferId, Request, TaskId,
    TaskInfo, TaskState, TaskStatus, framework_info, offer, task_status,
};

use super::Scheduler;
use super::process::SchedulerProcess;
use super::session::Session;
use crate::Outcome;

/// The error for updating a framework that is unregistered or has a different ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a framework can be updated only after registration, and only with its assigned ID")]
pub struct InvalidFramework;

/// The driver interface passed to every `Scheduler` callback.
///
/// Calls are asynchronous and return no result: their effects are reported through [`Scheduler`] callbacks.
/// While disconnected from the master, calls are dropped, and tasks that were to be launched are reported as
/// lost.
pub struct SchedulerCalls<'a, S: Scheduler> {
    session: &'a mut Session,
    ended: &'a mut Option<Promise<Outcome>>,
    ctx: &'a mut Context<SchedulerProcess<S>>,
}

impl<'a, S: Scheduler> SchedulerCalls<'a, S> {
    pub(super) fn new(
        session: &'a mut Session,
        ended: &'a mut Option<Promise<Outcome>>,
        ctx: &'a mut Context<SchedulerProcess<S>>,
    ) -> Self {
        SchedulerCalls { session, ended, ctx }
    }

    /// Launches tasks on the resources of these offers, which must belong to one agent. Declines the rest with
    /// `filters`.
    pub fn launch(&mut self, offers: Vec<OfferId>, tasks: Vec<TaskInfo>, filters: Option<Filters>) {
        let launch = offer::Operation {
            r#type: Some(offer::operation::Type::Launch as i32),
            launch: Some(offer::operation::Launch { task_infos: tasks }),
            ..Default::default()
        };
        self.accept(offers, vec![launch], filters);
    }

    /// Applies operations, in order, to the resources of these offers, which must belong to one agent.
    pub fn accept(
        &mut self,
        offers: Vec<OfferId>,
        operations: Vec<offer::Operation>,
        filters: Option<Filters>,
    ) {
        if !self.session.is_connected() {
            self.report_lost(operations);
            return;
        }
        for operation in &operations {
            let group = operation.launch_group.iter().flat_map(|it| &it.task_group.tasks);
            for task in operation.launch.iter().flat_map(|it| &it.task_infos).chain(group) {
                self.expect_update(&task.task_id, Some(&task.agent_id));
            }
        }
        let accept = v1_call::Accept { offer_ids: offers, operations, filters };
        self.call(call::Type::Accept, |call| call.accept = Some(accept));
    }

    /// Declines offers. `filters` sets how long the same resources are withheld from this framework; the
    /// default is 5 s.
    pub fn decline(&mut self, offers: Vec<OfferId>, filters: Option<Filters>) {
        let decline = v1_call::Decline { offer_ids: offers, filters };
        self.call(call::Type::Decline, |call| call.decline = Some(decline));
    }

    /// Kills a task. `kill_policy` optionally overrides its grace period.
    pub fn kill(&mut self, task_id: TaskId, agent_id: Option<AgentId>, kill_policy: Option<KillPolicy>) {
        self.expect_update(&task_id, agent_id.as_ref());
        let kill = v1_call::Kill { task_id, agent_id, kill_policy };
        self.call(call::Type::Kill, |call| call.kill = Some(kill));
    }

    /// Shuts down an executor and its tasks.
    pub fn shutdown_executor(&mut self, executor_id: ExecutorId, agent_id: AgentId) {
        let shutdown = v1_call::Shutdown { executor_id, agent_id };
        self.call(call::Type::Shutdown, |call| call.shutdown = Some(shutdown));
    }

    /// Revives offers: clears all filters and undoes [`suppress`](Self::suppress). An empty `roles` means all
    /// of the framework's roles. The driver restores this state after a master failover.
    pub fn revive(&mut self, roles: Vec<String>) {
        self.session.revive(&roles);
        self.call(call::Type::Revive, |call| call.revive = Some(v1_call::Revive { roles }));
    }

    /// Suppresses offers. An empty `roles` means all of the framework's roles. The driver restores this state
    /// after a master failover.
    pub fn suppress(&mut self, roles: Vec<String>) {
        self.session.suppress(&roles);
        self.call(call::Type::Suppress, |call| call.suppress = Some(v1_call::Suppress { roles }));
    }

    /// Revives or suppresses offers for all roles of the framework. Sends a call only if that changes something, so a
    /// scheduler can call this after every event and needs no flag of its own. The setting survives a master failover.
    ///
    /// To clear offer filters while offers are not suppressed, call [`revive`](Self::revive).
    pub fn set_wants_offers(&mut self, wants_offers: bool) {
        let change = self.session.suppression_change(|_| wants_offers);
        if !change.revive.is_empty() {
            self.revive(Vec::new());
        }
        if !change.suppress.is_empty() {
            self.suppress(Vec::new());
        }
    }

    /// Like [`set_wants_offers`](Self::set_wants_offers), per role: revives the framework's roles that match
    /// `is_wanted`, and suppresses its other roles.
    pub fn set_wanted_roles(&mut self, is_wanted: impl Fn(&str) -> bool) {
        let change = self.session.suppression_change(is_wanted);
        if !change.revive.is_empty() {
            self.revive(change.revive);
        }
        if !change.suppress.is_empty() {
            self.suppress(change.suppress);
        }
    }

    /// The roles of the framework for which offers are not suppressed.
    pub fn offered_roles(&self) -> Vec<String> {
        self.session.offered_roles()
    }

    /// Replaces the `FrameworkInfo`, the suppressed roles and the offer constraints. The driver restores them
    /// after a master failover.
    ///
    /// # Errors
    ///
    /// Returns `InvalidFramework` if the framework has no ID yet, or `framework.id` differs from it.
    pub fn update_framework(
        &mut self,
        mut framework: FrameworkInfo,
        suppressed_roles: Vec<String>,
        constraints: Option<OfferConstraints>,
    ) -> Result<(), InvalidFramework> {
        if self.session.framework_id().is_none_or(|id| framework.id.as_ref() != Some(id)) {
            return Err(InvalidFramework);
        }
        framework.principal = framework.principal.or_else(|| self.session.framework().principal.clone());
        let update = v1_call::UpdateFramework {
            framework_info: framework,
            suppressed_roles,
            offer_constraints: constraints,
        };
        self.session.update(update.clone());
        self.call(call::Type::UpdateFramework, |call| call.update_framework = Some(update));
        Ok(())
    }

    /// Acknowledges a status update, so that the agent sends the task's next one. Does nothing for
    /// master-generated updates.
    pub fn acknowledge(&mut self, status: &TaskStatus) {
        if let Some(acknowledgement) = acknowledgement(status) {
            self.send_acknowledgement(acknowledgement);
        }
    }

    pub(super) fn send_acknowledgement(&mut self, acknowledgement: v1_call::Acknowledge) {
        self.call(call::Type::Acknowledge, |call| call.acknowledge = Some(acknowledgement));
    }

    /// Requests reconciliation of `tasks`, or of all tasks if it is empty. The results arrive as status
    /// updates.
    pub fn reconcile(&mut self, tasks: Vec<(TaskId, Option<AgentId>)>) {
        tasks.iter().for_each(|(task, agent)| self.expect_update(task, agent.as_ref()));
        let tasks = tasks
            .into_iter()
            .map(|(task_id, agent_id)| v1_call::reconcile::Task { task_id, agent_id })
            .collect();
        self.call(call::Type::Reconcile, |call| call.reconcile = Some(v1_call::Reconcile { tasks }));
    }

    /// Sends a message to an executor. Delivery is best-effort.
    pub fn send_framework_message(&mut self, executor_id: ExecutorId, agent_id: AgentId, data: Vec<u8>) {
        let (Some(framework_id), true) = (self.session.framework_id().cloned(), self.session.is_connected())
        else {
            return;
        };
        // Agents do not recognize a driver that has an alias or runs within the master. In a managed cluster, they obey
        // only masters.
        let needs_relay = self.session.master().is_some_and(|master| {
            self.ctx.has_alias_at(master)
                || master.is_on_same_node(self.ctx.upid())
                || mesos_auth::peers::is_master(master.certificate())
        });
        match self.session.agent(&agent_id).filter(|_| !needs_relay) {
            Some(agent) => {
                let message =
                    FrameworkToExecutorMessage { slave_id: agent_id, framework_id, executor_id, data };
                self.ctx.send(agent, message);
            }
            None => {
                let message = v1_call::Message { agent_id, executor_id, data };
                self.call(call::Type::Message, |call| call.message = Some(message));
            }
        }
    }

    /// Asks the allocator for resources. The built-in allocator ignores it.
    pub fn request_resources(&mut self, requests: Vec<Request>) {
        self.call(call::Type::Request, |call| call.request = Some(v1_call::Request { requests }));
    }

    /// Registers the framework. Needed only with
    /// [`manual_registration`](super::SchedulerOptions::manual_registration).
    pub fn register(&mut self) {
        self.ctx.pid().call(|process, ctx| process.register(ctx));
    }

    /// Stops the driver after the current callback returns. See
    /// [`SchedulerDriver::stop`](super::SchedulerDriver::stop).
    pub fn stop(&mut self, failover: bool) {
        self.ctx.pid().call(move |process, ctx| process.stop(failover, ctx));
    }

    /// Aborts the driver. No further callbacks are invoked, and tasks keep running. If called from
    /// [`Scheduler::status_update`], the update is not acknowledged, so the agent sends it again.
    pub fn abort(&mut self, reason: Option<String>) {
        self.session.abort();
        self.ctx.pid().call(move |process, ctx| process.abort(reason, ctx));
    }

    /// Returns the periods during which this process was stalled. A check that timed out during a stall says
    /// nothing about its target.
    pub fn stalls(&self) -> libprocess::Stalls {
        self.ctx.stalls()
    }

    /// Returns the metrics of the driver's node. Those that the scheduler adds are removed when the driver ends.
    pub fn metrics(&self) -> libprocess::Metrics {
        self.ctx.metrics().clone()
    }

    /// Calls `f` after `wait`, unless the driver has stopped or aborted.
    pub fn after(
        &mut self,
        wait: Duration,
        f: impl FnOnce(&mut S, &mut SchedulerCalls<'_, S>) + Send + 'static,
    ) {
        self.ctx.delay(wait, move |process, ctx| {
            if !process.session.is_aborted() {
                process.with(ctx, f);
            }
        });
    }

    /// Runs `work`, which may block, on another thread, then calls `f` with its result. If `work` panics, the driver
    /// aborts.
    pub fn blocking<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> T + Send + 'static,
        f: impl FnOnce(&mut S, T, &mut SchedulerCalls<'_, S>) + Send + 'static,
    ) {
        let done = self.ctx.try_blocking(work);
        self.then(done, f);
    }

    /// Calls `f` with the value of `future`. If the future fails, `f` is dropped; after a panic, the driver also aborts.
    pub fn then<T: Send + 'static>(
        &mut self,
        future: Future<T>,
        f: impl FnOnce(&mut S, T, &mut SchedulerCalls<'_, S>) + Send + 'static,
    ) {
        self.ctx.then(future, move |process, value, ctx| match value {
            _ if process.session.is_aborted() => {}
            Ok(value) => process.with(ctx, |scheduler, calls| f(scheduler, value, calls)),
            Err(panic @ libprocess::FutureError::Panicked(_)) => {
                process.abort(Some(format!("the scheduler's background work {panic}")), ctx);
            }
            Err(_) => {}
        });
    }

    /// Sends `process` on the master a request that is not part of the scheduler API. Returns `None` while disconnected. The future
    /// fails if the master does not know the request, or does not reply within `timeout`.
    pub fn ask_master<M: libprocess::Ask>(
        &mut self,
        process: &str,
        request: M,
        timeout: Duration,
    ) -> Option<Future<M::Reply>> {
        Some(self.ctx.ask(self.session.connected_to()?.with_id(process), request, timeout))
    }

    /// Reads the node's monotonic clock, for timeouts and backoff.
    pub fn now(&self) -> Time {
        self.ctx.now()
    }

    /// Reads the node's wall clock, for timestamps and schedules. It steps when the system time is set.
    pub fn wall_time(&self) -> Time {
        self.ctx.wall_time()
    }

    /// Returns a random UUID. In a simulation it is derived from the seed.
    pub fn uuid(&mut self) -> uuid::Uuid {
        self.ctx.uuid()
    }

    /// The framework's id, after its first registration.
    pub fn framework_id(&self) -> Option<&FrameworkId> {
        self.session.framework_id()
    }

    /// Whether the framework is registered with a master now.
    pub fn is_connected(&self) -> bool {
        self.session.is_connected()
    }

    /// Has the driver reconcile a task unless a status update arrives soon.
    fn expect_update(&mut self, task: &TaskId, agent: Option<&AgentId>) {
        if S::RECONCILIATION.is_some() {
            self.session.unconfirmed.insert(task.clone(), agent.cloned());
        }
    }

    fn call(&mut self, kind: call::Type, complete: impl FnOnce(&mut mesos_api::v0::scheduler::Call)) {
        // `ended` is `None` after the driver was stopped.
        let Some(master) = self.session.connected_to().filter(|_| self.ended.is_some()).cloned() else {
            tracing::debug!(?kind, "no master is connected; the call is dropped");
            return;
        };
        let mut call = self.session.call(kind);
        complete(&mut call);
        self.ctx.send(master, call);
    }

    /// Reports tasks as lost that were launched while no master was connected.
    fn report_lost(&mut self, operations: Vec<offer::Operation>) {
        let capabilities = &self.session.framework().capabilities;
        let partition_aware = framework_info::capability::Type::PartitionAware as i32;
        let state = match capabilities.iter().any(|it| it.r#type == Some(partition_aware)) {
            true => TaskState::TaskDropped,
            false => TaskState::TaskLost,
        };
        let now = self.ctx.wall_time().as_secs_f64();
        let tasks = operations.into_iter().flat_map(|operation| {
            let group = operation.launch_group.into_iter().flat_map(|it| it.task_group.tasks);
            operation.launch.into_iter().flat_map(|it| it.task_infos).chain(group)
        });
        let lost: Vec<TaskStatus> = tasks
            .map(|task| TaskStatus {
                task_id: task.task_id,
                state: state as i32,
                agent_id: Some(task.agent_id),
                executor_id: task.executor.map(|executor| executor.executor_id),
                source: Some(task_status::Source::Master as i32),
                reason: Some(task_status::Reason::MasterDisconnected as i32),
                message: Some("Master disconnected".to_owned()),
                timestamp: Some(now),
                ..Default::default()
            })
            .collect();
        self.ctx.pid().call(move |process, ctx| {
            if process.session.is_aborted() {
                return;
            }
            for status in lost {
                process.with(ctx, |scheduler, calls| scheduler.status_update(calls, status));
            }
        });
    }
}

/// Returns an offer filter that withholds declined resources for `wait`.
pub fn refuse_for(wait: Duration) -> Filters {
    Filters { refuse_seconds: Some(wait.as_secs_f64()) }
}

/// Returns the IDs of `offers`.
pub fn ids_of(offers: &[Offer]) -> Vec<OfferId> {
    offers.iter().map(|offer| offer.id.clone()).collect()
}

/// Builds the acknowledgement for a status, or returns `None` if it needs none.
pub(super) fn acknowledgement(status: &TaskStatus) -> Option<v1_call::Acknowledge> {
    let (uuid, agent_id) = (status.uuid.clone()?, status.agent_id.clone()?);
    Some(v1_call::Acknowledge { agent_id, task_id: status.task_id.clone(), uuid })
}
