//! The operator requests that `Cluster` has to answer. Whoever takes a request from here answers it, so each is answered once.

use std::collections::BTreeMap;

use mesos_api::v1::AgentId;

use crate::cluster::effect::RequestId;

#[derive(Debug, Default)]
pub(crate) struct OperatorRequests {
    /// The request that the current event handles.
    current: Option<RequestId>,
    /// The requests that wait for an agent to confirm an operation, by operation UUID.
    unconfirmed: BTreeMap<Vec<u8>, (RequestId, AgentId)>,
}

impl OperatorRequests {
    pub(crate) fn begin(&mut self, id: RequestId) {
        self.current = Some(id);
    }

    pub(crate) fn current(&self) -> Option<RequestId> {
        self.current
    }

    pub(crate) fn take_current(&mut self) -> Option<RequestId> {
        self.current.take()
    }

    pub(crate) fn await_confirmation(&mut self, operation: Vec<u8>, id: RequestId, agent: AgentId) {
        self.unconfirmed.insert(operation, (id, agent));
    }

    pub(crate) fn take_unconfirmed(&mut self, operation: &[u8]) -> Option<(RequestId, AgentId)> {
        self.unconfirmed.remove(operation)
    }
}
