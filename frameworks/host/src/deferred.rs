//! Effects that a hosted scheduler must not perform until the state that caused them is stored.

use libprocess::Promise;
use libprocess::http::Response;
use mesos_api::v1::offer::Operation;
use mesos_api::v1::{AgentId, Filters, OfferId, TaskId, TaskInfo, TaskStatus};
use mesos_driver::SchedulerCalls;

use super::Hosted;

/// An effect that waits for pending writes; see [`PendingWrites::defer`](super::PendingWrites::defer). `E` is [`Hosted::Effect`].
pub enum DeferredEffect<E> {
    /// Accepts an offer with these operations. The filters apply to the rest of the offer.
    Accept(OfferId, Vec<Operation>, Filters),
    /// Launches tasks on an offer. The filters apply to the rest of the offer.
    Launch(OfferId, Vec<TaskInfo>, Filters),
    /// Acknowledges a status update.
    Acknowledge(Box<TaskStatus>),
    /// Reconciles these tasks explicitly, then all tasks implicitly. Deferred so that it cannot overtake a launch.
    Reconcile(Vec<(TaskId, Option<AgentId>)>),
    /// Sends the response to an API request.
    Respond(Promise<Response>, Box<Response>),
    /// Resolves a future.
    Notify(Promise<()>),
    /// An effect that is specific to the scheduler, performed by [`Hosted::apply_effect`].
    Custom(E),
}

impl<E> DeferredEffect<E> {
    pub(super) fn perform<S: Hosted<Effect = E>>(self, scheduler: &mut S, calls: &mut SchedulerCalls<'_, S>) {
        match self {
            Self::Accept(offer, operations, filters) => calls.accept(vec![offer], operations, Some(filters)),
            Self::Launch(offer, tasks, filters) => calls.launch(vec![offer], tasks, Some(filters)),
            Self::Acknowledge(status) => calls.acknowledge(&status),
            Self::Reconcile(tasks) => calls.reconcile_all(tasks),
            Self::Respond(promise, response) => promise.set(*response),
            Self::Notify(promise) => promise.set(()),
            Self::Custom(effect) => scheduler.apply_effect(effect, calls),
        }
    }
}
