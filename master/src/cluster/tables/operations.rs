//! Adds, updates and removes the pending reservation and volume operations of agents.

use std::sync::Arc;

use mesos_api::v1::{AgentId, Operation, OperationStatus};

use crate::cluster::Cluster;

impl Cluster {
    /// Adds an operation to an agent, unless the agent already has an operation with the same UUID.
    pub(crate) fn add_operation(&mut self, id: &AgentId, operation: Operation) {
        let Some(agent) = self.agents.inner.get_mut(id) else { return };
        agent.operations.entry(operation.uuid.value.clone()).or_insert_with(|| Arc::new(operation));
        self.agents.inner.operating.insert(id.clone());
    }

    /// Sets an operation's latest status, and appends `new` to its status history.
    pub(crate) fn update_operation(
        &mut self,
        id: &AgentId,
        uuid: &[u8],
        latest: OperationStatus,
        new: Option<OperationStatus>,
    ) {
        if let Some(operation) = self.agents.inner.get_mut(id).and_then(|it| it.operations.get_mut(uuid)) {
            let operation = Arc::make_mut(operation);
            operation.latest_status = latest;
            operation.statuses.extend(new);
        }
    }

    pub(crate) fn remove_operation(&mut self, id: &AgentId, uuid: &[u8]) {
        if let Some(agent) = self.agents.inner.get_mut(id) {
            agent.operations.remove(uuid);
        }
    }
}
