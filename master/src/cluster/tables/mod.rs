//! The primitives that modify the master's tables, and the effects shared by all events.
//!
//! Event handlers (`agents/`, `frameworks/`, `tasks/`, `offers/`, `calls/`, `policy`) call these functions.
//! Nothing here calls an event handler.

mod agents;
mod change;
mod frameworks;
mod offers;
mod operations;
mod resources;
mod tasks;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Deref;
use std::sync::Arc;

pub(crate) use agents::AgentTransition;
pub(crate) use change::ClusterChange;
use libprocess::{Time, Upid, quoted};
use mesos_api::internal::FrameworkErrorMessage;
use mesos_api::v1::scheduler::call;
use mesos_api::v1::{FrameworkId, MasterInfo};
use mesos_registry::{Registry, RegistryOperation};

use crate::cluster::agents::RemovalQueue;
use crate::cluster::authentication::AuthenticatedPeers;
use crate::cluster::effect::{
    AgentMessage, AllocatorCall, Connection, Continuation, Effect, FrameworkEvent, FrameworkMetric,
};
use crate::cluster::frameworks::Owners;
use crate::cluster::{Cluster, ClusterConfig, Ids};

/// A table of [`Cluster`]. The whole crate can read it through [`Deref`]; only this module can create or modify it.
///
/// It must not implement `DerefMut`, `Default` or `Clone`: each would let other modules modify or replace a table.
#[derive(Debug)]
pub(crate) struct Table<T> {
    inner: T,
}

impl<T: Default> Table<T> {
    fn empty() -> Self {
        Table { inner: T::default() }
    }
}

impl<T> Deref for Table<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.inner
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
            frameworks: Table::empty(),
            owners: Owners::default(),
            agents: Table::empty(),
            offers: Table::empty(),
            inverse_offers: Table::empty(),
            unsent_offers: BTreeMap::new(),
            reconciling: BTreeMap::new(),
            last_resources: Arc::default(),
            admitted_at_recovery: 0,
            recovery_extension: std::time::Duration::ZERO,
            authenticated: AuthenticatedPeers::default(),
            current_request: None,
            confirming: BTreeMap::new(),
            claim: None,
            starved_since: BTreeMap::new(),
            preempted: BTreeMap::new(),
            has_subscribers: false,
            has_event_history: false,
            fatal: None,
            now: Time::EPOCH,
            wall_time: Time::EPOCH,
            recovered_at: Time::EPOCH,
            lost_at: BTreeMap::new(),
            n_tasks: Table::empty(),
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
