//! The master's tables, and the primitives that change several of them together.
//!
//! Each table is a type whose fields only its own file can reach, and which keeps its own invariants. The methods of [`Cluster`]
//! here pass one change to each table that it concerns, and record its effects. Event handlers (`agents/`, `frameworks/`,
//! `tasks/`, `offers/`, `calls/`, `policy`) call them. Nothing here calls an event handler.

pub(crate) mod agent_map;
mod agent_table;
mod agents;
mod change;
mod claim;
mod framework_table;
mod frameworks;
mod offer_table;
mod offers;
mod operator_requests;
mod owners;
mod preemptions;
mod reconciliations;
mod recovery;
mod removal_queue;
pub(crate) mod reregistering;
mod resources;
mod tasks;

use std::borrow::Cow;
use std::fmt::Display;

pub(crate) use agent_table::{AgentTransition, Agents};
pub(crate) use change::ChangeFeed;
pub(crate) use claim::Claim;
pub(crate) use framework_table::Frameworks;
use libprocess::{Time, Upid, quoted};
use mesos_api::internal::FrameworkErrorMessage;
use mesos_api::v1::scheduler::call;
use mesos_api::v1::{FrameworkId, MasterInfo};
use mesos_registry::{Registry, RegistryOperation};
pub(crate) use offer_table::OfferTable;
pub(crate) use operator_requests::OperatorRequests;
pub(crate) use owners::Owners;
pub(crate) use preemptions::{Preemptions, WaitingLaunch};
pub(crate) use reconciliations::Reconciliations;
pub(crate) use recovery::{MissingAgents, Recovery};
pub(crate) use removal_queue::{RemovalCause, RemovalQueue};

use crate::cluster::authentication::AuthenticatedPeers;
use crate::cluster::effect::{
    AgentMessage, AllocatorCall, Continuation, Effect, FrameworkEvent, FrameworkMetric,
};
use crate::cluster::records::framework::Connection;
use crate::cluster::{Cluster, ClusterConfig, Ids};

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
            claim: Claim::default(),
            hosted: Default::default(),
            whitelist: None,
            reconciliations: Reconciliations::default(),
            recovery: Recovery::default(),
            lost_agents: Default::default(),
            leases: Default::default(),
            authenticated: AuthenticatedPeers::default(),
            requests: OperatorRequests::default(),
            preemptions: Preemptions::default(),
            change_feed: ChangeFeed::Off,
            fatal: None,
            now: Time::EPOCH,
            wall_time: Time::EPOCH,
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
        let request_id = self.requests.take_current();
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
