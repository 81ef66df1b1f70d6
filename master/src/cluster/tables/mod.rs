//! Every change of the master's tables, and the effects that all events share.
//!
//! Events (`agents/`, `frameworks/`, `tasks/`, `offers/`, `calls/`, `policy`) call these functions. Nothing here
//! calls an event.

mod agents;
mod change;
mod frameworks;
mod offers;
mod resources;
mod tasks;

use std::borrow::Cow;

use api::internal::FrameworkErrorMessage;
use api::v1::FrameworkId;
use api::v1::scheduler::call;
use libprocess::{Upid, quoted};

pub(crate) use change::Change;

use crate::cluster::Cluster;
use crate::cluster::effect::{
    AgentMessage, AllocatorCall, Connection, Continuation, Effect, FrameworkEvent, Metric,
};
use crate::registry::Kind;

impl Cluster {
    pub(crate) fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(crate) fn count(&mut self, name: &'static str) {
        self.push(Effect::Count(Cow::Borrowed(name)));
    }

    /// Writes an operation to the registry, then continues with `then`. The operator who asked for it is answered
    /// then.
    pub(crate) fn ask_registry(&mut self, operation: Kind, then: Continuation) {
        let asked = self.asked.take();
        self.push(Effect::Registry { operation: operation.into(), then, asked });
    }

    pub(crate) fn count_of(&mut self, id: &FrameworkId, metric: impl Into<Metric>, n: usize) {
        if n > 0 {
            self.push(Effect::CountOf(id.clone(), metric.into(), n));
        }
    }

    pub(crate) fn count_call(&mut self, framework_id: &FrameworkId, kind: call::Type) {
        self.count_of(framework_id, "calls", 1);
        self.count_of(framework_id, Metric::of_kind("calls/", kind.as_str_name()), 1);
    }

    pub(crate) fn allocator(&mut self, call: AllocatorCall) {
        self.push(Effect::Allocator(call));
    }

    pub(crate) fn send(&mut self, to: &Upid, message: AgentMessage) {
        self.push(Effect::Send { to: to.clone(), message });
    }

    /// Sends an event to a framework. It is dropped if the framework is disconnected: agents repeat what matters.
    pub(crate) fn tell(&mut self, id: &FrameworkId, event: FrameworkEvent) {
        if let Some(to) = self.frameworks.get(id).and_then(|framework| framework.connection.clone()) {
            self.push(Effect::Tell { to, framework_id: Some(id.clone()), event });
        }
    }

    /// Sends an error to a connection that no longer, or never, belongs to a framework, and closes it.
    pub(crate) fn refuse(&mut self, to: Connection, message: impl Into<String>) {
        let message = message.into();
        let (address, stream) = match &to {
            Connection::Stream(stream) => (stream.to_string(), Some(*stream)),
            Connection::Driver(pid) => (pid.to_string(), None),
        };
        tracing::info!(to = %quoted(&address), message = %quoted(&message), "framework refused");
        let event = FrameworkEvent::Error(FrameworkErrorMessage { message });
        self.push(Effect::Tell { to, framework_id: None, event });
        if let Some(stream) = stream {
            self.push(Effect::Hangup(stream));
        }
    }
}
