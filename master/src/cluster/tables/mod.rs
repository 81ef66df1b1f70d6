//! The primitives that modify the master's tables, and the effects shared by all events.
//!
//! A change within one table is a method of that table. The methods of [`Cluster`] here keep several tables consistent.
//! Event handlers (`agents/`, `frameworks/`, `tasks/`, `offers/`, `calls/`, `policy`) call these functions.
//! Nothing here calls an event handler.

mod agent_table;
mod agents;
mod change;
mod framework_table;
mod frameworks;
mod offer_table;
mod offers;
mod resources;
mod tasks;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Deref;
use std::sync::Arc;

pub(crate) use agent_table::{AgentTransition, Agents};
pub use change::ClusterChange;
pub(crate) use framework_table::Frameworks;
use libprocess::{Time, Upid, quoted};
use mesos_api::internal::FrameworkErrorMessage;
use mesos_api::v1::scheduler::call;
use mesos_api::v1::{FrameworkId, MasterInfo, TaskState};
use mesos_registry::{Registry, RegistryOperation};
pub(crate) use offer_table::OfferTable;

use crate::cluster::agents::RemovalQueue;
use crate::cluster::authentication::AuthenticatedPeers;
use crate::cluster::effect::{
    AgentMessage, AllocatorCall, Connection, Continuation, Effect, FrameworkEvent, FrameworkMetric,
};
use crate::cluster::frameworks::Owners;
use crate::cluster::{Cluster, ClusterConfig, Ids};

/// The number of tasks in each state.
#[derive(Debug, Default)]
pub(crate) struct TaskCounts(BTreeMap<TaskState, usize>);

impl Deref for TaskCounts {
    type Target = BTreeMap<TaskState, usize>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl TaskCounts {
    fn add(&mut self, state: TaskState, n: usize) {
        *self.0.entry(state).or_default() += n;
    }

    fn remove(&mut self, state: TaskState) {
        self.0.entry(state).and_modify(|n| *n = n.saturating_sub(1));
    }
}

impl Cluster {
    pub(crate) fn new(info: MasterInfo, ids: Ids, config: ClusterConfig) -> Self {
        Cluster {
            removals: RemovalQueue::new(config.agent_removal_limit),
            policy: Registry::default(),
            config,
            info,
            ids,
            frameworks: Frameworks::default(),
            owners: Owners::default(),
            agents: Agents::default(),
            offers: OfferTable::default(),
            reconciling: BTreeMap::new(),
            last_resources: Arc::default(),
            admitted_at_recovery: 0,
            recovery_extension: std::time::Duration::ZERO,
            authenticated: AuthenticatedPeers::default(),
            current_request: None,
            confirming: BTreeMap::new(),
            claim: None,
            preemptions: Default::default(),
            has_subscribers: false,
            has_event_history: false,
            fatal: None,
            now: Time::EPOCH,
            wall_time: Time::EPOCH,
            recovered_at: Time::EPOCH,
            n_tasks: TaskCounts::default(),
            effects: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(crate) fn count(&mut self, name: &'static str) {
        self.push(Effect::Count(Cow::Borrowed(name)));
    }

    /// Writes an operation to the registry, then runs `then`. The current operator request, if any, is
    /// answered after the write.
    pub(crate) fn write_registry(&mut self, operation: RegistryOperation, then: Continuation) {
        let request_id = self.current_request.take();
        self.push(Effect::Registry { operation: operation.into(), then, request_id });
    }

    pub(crate) fn count_of(&mut self, id: &FrameworkId, metric: impl Into<FrameworkMetric>, n: usize) {
        if n > 0 {
            self.push(Effect::AddToCounter(id.clone(), metric.into(), n));
        }
    }

    pub(crate) fn count_call(&mut self, framework_id: &FrameworkId, kind: call::Type) {
        self.count_of(framework_id, "calls", 1);
        self.count_of(framework_id, FrameworkMetric::of_kind("calls/", kind.as_str_name()), 1);
    }

    pub(crate) fn allocator(&mut self, call: AllocatorCall) {
        self.push(Effect::Allocator(call));
    }

    pub(crate) fn send(&mut self, to: &Upid, message: AgentMessage) {
        self.push(Effect::Send { to: to.clone(), message });
    }

    /// Sends an event to a framework. The event is dropped if the framework is disconnected; agents retry the
    /// updates that matter.
    pub(crate) fn send_to_framework(&mut self, id: &FrameworkId, event: FrameworkEvent) {
        if let Some(to) = self.frameworks.get(id).and_then(|framework| framework.connection.clone()) {
            self.push(Effect::SendToFramework { to, framework_id: Some(id.clone()), event });
        }
    }

    /// Sends an error to a connection that does not belong to a framework (any more), and closes it if it is
    /// a stream.
    pub(crate) fn refuse(&mut self, to: Connection, message: impl Display) {
        let message = message.to_string();
        let (address, stream) = match &to {
            Connection::Stream(stream) => (stream.to_string(), Some(*stream)),
            Connection::Driver(pid) => (pid.to_string(), None),
        };
        tracing::info!(to = %quoted(&address), message = %quoted(&message), "framework refused");
        let event = FrameworkEvent::Error(FrameworkErrorMessage { message });
        self.push(Effect::SendToFramework { to, framework_id: None, event });
        if let Some(stream) = stream {
            self.push(Effect::CloseStream(stream));
        }
    }
}
