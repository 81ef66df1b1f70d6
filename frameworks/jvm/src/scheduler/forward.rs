//! The actor side of a Java scheduler: queues events for the callback thread.

use std::sync::Arc;
use std::time::Duration;

use mesos_api::v1::{AgentId, ExecutorId, FrameworkId, MasterInfo, Offer, OfferId, TaskStatus};
use mesos_driver::{Scheduler, SchedulerCalls};

use crate::lifecycle::Lifecycle;

/// The queue length at which best-effort messages are dropped. Agents retry unacknowledged status updates.
const MAX_WAITING: usize = 100_000;

/// A pending `org.apache.mesos.Scheduler` callback.
pub(super) enum Callback {
    Registered(FrameworkId, MasterInfo),
    Reregistered(MasterInfo),
    Disconnected,
    ResourceOffers(Vec<Offer>),
    OfferRescinded(OfferId),
    StatusUpdate(Box<TaskStatus>),
    FrameworkMessage(ExecutorId, AgentId, Vec<u8>),
    SlaveLost(AgentId),
    ExecutorLost(ExecutorId, AgentId, i32),
}

type Calls<'a> = SchedulerCalls<'a, Forward>;

pub(super) struct Forward(pub(super) Arc<Lifecycle<Callback>>);

impl Forward {
    /// Queues a best-effort callback, or drops it if the queue is full.
    fn push_if_possible(&self, callback: Callback) {
        if self.0.n_waiting() < MAX_WAITING {
            self.0.push(callback);
        } else {
            tracing::warn!("the scheduler is {MAX_WAITING} callbacks behind; dropping a message");
        }
    }
}

impl Scheduler for Forward {
    fn registered(&mut self, _: &mut Calls<'_>, id: &FrameworkId, master: &MasterInfo) {
        self.0.push(Callback::Registered(id.clone(), master.clone()));
    }

    fn reregistered(&mut self, _: &mut Calls<'_>, master: &MasterInfo) {
        self.0.push(Callback::Reregistered(master.clone()));
    }

    fn disconnected(&mut self, _: &mut Calls<'_>) {
        self.0.push(Callback::Disconnected);
    }

    fn no_master(&mut self, _: &mut Calls<'_>, why: &str, _: Duration) {
        tracing::warn!("{why}");
    }

    fn resource_offers(&mut self, _: &mut Calls<'_>, offers: Vec<Offer>) {
        self.0.push(Callback::ResourceOffers(offers));
    }

    fn offer_rescinded(&mut self, _: &mut Calls<'_>, offer: &OfferId) {
        self.0.push(Callback::OfferRescinded(offer.clone()));
    }

    fn status_update(&mut self, _: &mut Calls<'_>, status: TaskStatus) {
        match status.uuid {
            Some(_) => self.push_if_possible(Callback::StatusUpdate(Box::new(status))),
            None => self.0.push(Callback::StatusUpdate(Box::new(status))),
        }
    }

    fn framework_message(&mut self, _: &mut Calls<'_>, executor: &ExecutorId, agent: &AgentId, data: &[u8]) {
        self.push_if_possible(Callback::FrameworkMessage(executor.clone(), agent.clone(), data.to_vec()));
    }

    fn agent_lost(&mut self, _: &mut Calls<'_>, agent: &AgentId) {
        self.0.push(Callback::SlaveLost(agent.clone()));
    }

    fn executor_lost(&mut self, _: &mut Calls<'_>, executor: &ExecutorId, agent: &AgentId, status: i32) {
        self.0.push(Callback::ExecutorLost(executor.clone(), agent.clone(), status));
    }

    fn error(&mut self, _: &mut Calls<'_>, message: &str) {
        self.0.fail(message.to_owned());
    }
}
