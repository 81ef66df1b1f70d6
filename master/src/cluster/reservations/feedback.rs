//! Operation feedback: tracks the operations sent to agents and reports their status to frameworks.
//!
//! The master applies an operation speculatively as soon as it sends it. The agent replies with a status
//! update. If the framework gave the operation an ID, the agent resends the update until the framework
//! acknowledges it.

use std::time::Duration;

use libprocess::{Upid, quoted};
use mesos_api::internal::{
    AcknowledgeOperationStatusMessage, ApplyOperationMessage, ReconcileOperationsMessage,
    ResourceVersionUuid, UpdateOperationStatusMessage, reconcile_operations_message,
};
use mesos_api::v1::offer::Operation as Info;
use mesos_api::v1::offer::operation::Type;
use mesos_api::v1::scheduler::call::{AcknowledgeOperationStatus, ReconcileOperations};
use mesos_api::v1::{AgentId, FrameworkId, Operation, OperationId, OperationState, OperationStatus, Uuid};

use super::OperationError;
use crate::cluster::effect::{AgentMessage, Effect, FrameworkEvent};
use crate::cluster::records::agent::Agent;
use crate::cluster::records::framework::Connection;
use crate::cluster::{Cluster, OperatorError, counters};

/// How long after an agent registers the master waits for an absent framework before acknowledging its
/// operations itself.
const ORPHAN_ADOPTION_DELAY: Duration = Duration::from_secs(600);

pub(super) fn is_terminal(status: &OperationStatus) -> bool {
    !matches!(
        status.state(),
        OperationState::OperationPending
            | OperationState::OperationRecovering
            | OperationState::OperationUnreachable
    )
}

impl Cluster {
    /// Checks that an operation with this ID can get feedback from the agent.
    pub(super) fn check_feedback(
        &self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        id: &OperationId,
    ) -> Result<(), OperationError> {
        let (framework, agent) = self.framework_and_agent(framework_id, agent_id)?;
        if !matches!(framework.connection, Some(Connection::Stream(_))) {
            return Err(OperationError::FeedbackNeedsHttp);
        }
        if !agent.capabilities.tracks_operations {
            return Err(OperationError::FeedbackNotSupported);
        }
        if agent.operations.values().any(|it| is_of(it, framework_id, id)) {
            return Err(OperationError::DuplicateId { id: id.clone() });
        }
        Ok(())
    }

    /// Sends an operation to an agent that tracks operations. Returns the operation's UUID.
    pub(super) fn send_operation(
        &mut self,
        agent_id: &AgentId,
        framework_id: Option<&FrameworkId>,
        info: Info,
    ) -> Option<Vec<u8>> {
        let uuid = Uuid { value: self.ids.next_operation().as_bytes().to_vec() };
        let agent = self.agents.get(agent_id)?;
        let status = OperationStatus {
            operation_id: info.id.clone(),
            state: OperationState::OperationPending.into(),
            agent_id: Some(agent_id.clone()),
            ..OperationStatus::default()
        };
        let operation = Operation {
            framework_id: framework_id.cloned(),
            agent_id: Some(agent_id.clone()),
            info: info.clone(),
            latest_status: status,
            statuses: Vec::new(),
            uuid: uuid.clone(),
        };
        let message = ApplyOperationMessage {
            framework_id: framework_id.cloned(),
            operation_info: info,
            operation_uuid: uuid.clone(),
            resource_version_uuid: ResourceVersionUuid {
                resource_provider_id: None,
                uuid: agent.resource_version.clone().unwrap_or_default(),
            },
        };
        let pid = agent.pid.clone();
        self.agents.add_operation(agent_id, operation);
        self.send(&pid, AgentMessage::Apply(Box::new(message)));
        Some(uuid.value)
    }

    /// Replies to the operator waiting for this operation, if the status is terminal.
    fn confirm(&mut self, operation: &[u8], status: &OperationStatus) {
        if !is_terminal(status) {
            return;
        }
        let Some((request_id, agent)) = self.requests.take_unconfirmed(operation) else { return };
        let outcome = match status.state() {
            OperationState::OperationFinished => Ok(()),
            _ => Err(OperatorError::Failed { agent: agent.to_string(), why: status.message().to_owned() }),
        };
        self.push(Effect::Answer(request_id, outcome));
    }

    pub(crate) fn confirmation_timed_out(&mut self, operation: &[u8]) {
        if let Some((request_id, agent)) = self.requests.take_unconfirmed(operation) {
            self.push(Effect::Answer(request_id, Err(OperatorError::Unconfirmed(agent.to_string()))));
        }
    }

    /// Handles an operation status update from an agent.
    pub(crate) fn operation_status(&mut self, from: &Upid, message: UpdateOperationStatusMessage) {
        self.count("master/messages_operation_status_update");
        let id = message.slave_id.clone().unwrap_or_default();
        let uuid = message.operation_uuid.unwrap_or_default().value;
        let is_from_agent = self.agent_of(&id, from).is_some();
        let Some(agent) = self.agents.get(&id).filter(|_| is_from_agent) else {
            return self.count("master/invalid_operation_status_updates");
        };
        let status = message.status;
        let Some(operation) = agent.operations.get(&uuid) else {
            return self.unknown_operation_status(from, uuid, message.framework_id, status);
        };
        let is_new = operation.latest_status.state != status.state;
        let (framework_id, has_id) = (operation.framework_id.clone(), operation.info.id.is_some());
        let kind = operation.info.r#type();
        let registered = agent.connected_at;
        let latest = message.latest_status.unwrap_or_else(|| status.clone());
        self.agents.update_operation(&id, &uuid, latest, is_new.then(|| status.clone()));
        let is_acknowledged_by = |id: &FrameworkId| {
            self.frameworks.get(id).is_some()
                || !self.frameworks.is_completed(id) && self.now < registered + ORPHAN_ADOPTION_DELAY
        };
        // The agent resends an update until the framework or the master acknowledges it.
        let owed = match &framework_id {
            Some(id) if has_id && is_acknowledged_by(id) => None,
            _ => status.uuid.clone(),
        };
        if is_terminal(&status) && (status.uuid.is_none() || owed.is_some()) {
            self.agents.remove_operation(&id, &uuid);
        }
        self.confirm(&uuid, &status);
        if let Some(status_uuid) = owed {
            self.send_acknowledgement(from, Uuid { value: uuid }, status_uuid);
        }
        self.count("master/valid_operation_status_updates");
        if is_new && is_terminal(&status) {
            self.count_terminal_operation(kind, status.state());
        }
        if is_new && status.state() != OperationState::OperationFinished && is_terminal(&status) {
            tracing::warn!(agent = %id, message = status.message(), "an operation failed; reconciling with the agent");
            self.agents.record_failed_operation(&id);
            self.send(from, AgentMessage::Disconnected);
        }
        // The freed resources may cover a shortfall. Reregistration recomputes the agent's total.
        let has_shortfall = self.agents.get(&id).is_some_and(|agent| !agent.shortfall.is_empty());
        if is_new && has_shortfall && kind == mesos_api::v1::offer::operation::Type::Unreserve {
            self.send(from, AgentMessage::Disconnected);
        }
        if let Some(framework_id) = framework_id.filter(|_| has_id) {
            self.send_operation_status(&framework_id, status);
        }
        self.check_drained(&id);
    }

    /// Handles a status update for an operation that is not in the table.
    fn unknown_operation_status(
        &mut self,
        from: &Upid,
        uuid: Vec<u8>,
        framework_id: Option<FrameworkId>,
        status: OperationStatus,
    ) {
        match (framework_id, status.uuid.clone()) {
            // The framework may still know the operation by its ID.
            (Some(id), _) if status.operation_id.is_some() && self.frameworks.get(&id).is_some() => {
                self.count("master/valid_operation_status_updates");
                self.send_operation_status(&id, status);
            }
            // The first acknowledgement was lost.
            (Some(id), Some(status_uuid)) if self.frameworks.is_completed(&id) => {
                self.count("master/valid_operation_status_updates");
                self.send_acknowledgement(from, Uuid { value: uuid }, status_uuid);
            }
            _ => self.count("master/invalid_operation_status_updates"),
        }
    }

    /// Acknowledges the finished operations of a framework that is being removed.
    pub(crate) fn acknowledge_operations_of(&mut self, framework_id: &FrameworkId) {
        let mut owed = Vec::new();
        for agent in self.agents.with_operations() {
            for operation in agent.operations.values() {
                let status = operation.statuses.last().unwrap_or(&operation.latest_status);
                if operation.framework_id.as_ref() == Some(framework_id)
                    && is_terminal(status)
                    && let Some(status_uuid) = &status.uuid
                {
                    owed.push((agent.id.clone(), operation.uuid.clone(), status_uuid.clone()));
                }
            }
        }
        for (agent_id, operation_uuid, status_uuid) in owed {
            let Some(agent) = self.agents.get(&agent_id) else { continue };
            let pid = agent.pid.clone();
            self.agents.remove_operation(&agent_id, &operation_uuid.value);
            self.send_acknowledgement(&pid, operation_uuid, status_uuid);
        }
    }

    fn send_acknowledgement(&mut self, agent: &Upid, operation_uuid: Uuid, status_uuid: Uuid) {
        let message =
            AcknowledgeOperationStatusMessage { status_uuid, operation_uuid, resource_provider_id: None };
        self.send(agent, AgentMessage::AcknowledgeOperation(message));
    }

    /// Reconciles the master's operations with the ones that an agent reported after registering.
    pub(crate) fn compare_operations(&mut self, id: &AgentId, reported: Vec<Operation>) {
        let Some(agent) = self.agents.get(id) else { return };
        let unknown_there = agent
            .operations
            .iter()
            .filter(|(uuid, _)| !reported.iter().any(|operation| operation.uuid.value == **uuid));
        let operations: Vec<_> = unknown_there
            .map(|(_, operation)| reconcile_operations_message::Operation {
                operation_uuid: Some(operation.uuid.clone()),
                operation_id: operation.info.id.clone(),
                resource_provider_id: None,
            })
            .collect();
        let pid = agent.pid.clone();
        for operation in reported {
            self.agents.add_operation(id, operation);
        }
        if !operations.is_empty() {
            let message = ReconcileOperationsMessage { operations, framework_id: None };
            self.send(&pid, AgentMessage::ReconcileOperations(message));
        }
    }

    /// Reports `state` for all operations of an unreachable or gone agent.
    pub(crate) fn lose_operations(&mut self, id: &AgentId, state: OperationState) {
        let Some(agent) = self.agents.get(id) else { return };
        for operation in agent.operations.clone().values() {
            self.count_terminal_operation(operation.info.r#type(), state);
            let (Some(framework_id), Some(_)) = (&operation.framework_id, &operation.info.id) else {
                continue;
            };
            let status = OperationStatus {
                operation_id: operation.info.id.clone(),
                state: state.into(),
                agent_id: Some(id.clone()),
                ..OperationStatus::default()
            };
            self.send_operation_status(framework_id, status);
        }
    }

    /// Increments the counters for an operation's final state. Other states are tracked by gauges.
    pub(crate) fn count_terminal_operation(&mut self, kind: Type, state: OperationState) {
        for name in counters::for_terminal_state(kind, state) {
            self.push(Effect::Count(name));
        }
    }

    pub(crate) fn acknowledge_operation(
        &mut self,
        framework_id: &FrameworkId,
        acknowledge: AcknowledgeOperationStatus,
    ) {
        self.count("master/messages_operation_status_update_acknowledgement");
        let agent_id = acknowledge.agent_id.unwrap_or_default();
        let is_it = |operation: &Operation| {
            is_of(operation, framework_id, &acknowledge.operation_id)
                && operation
                    .statuses
                    .iter()
                    .any(|it| it.uuid.as_ref().is_some_and(|uuid| uuid.value == acknowledge.uuid))
        };
        let found = self.agents.get(&agent_id).and_then(|agent| {
            Some((agent.pid.clone(), agent.operations.values().find(|it| is_it(it)).cloned()?))
        });
        let Some((pid, operation)) = found else {
            self.count("master/invalid_operation_status_update_acknowledgements");
            return tracing::warn!(framework = %framework_id, operation = %quoted(&acknowledge.operation_id), "ignoring the acknowledgement of an unknown operation");
        };
        if is_terminal(&operation.latest_status) {
            self.agents.remove_operation(&agent_id, &operation.uuid.value);
        }
        self.count("master/valid_operation_status_update_acknowledgements");
        self.send_acknowledgement(&pid, operation.uuid.clone(), Uuid { value: acknowledge.uuid });
        self.check_drained(&agent_id);
    }

    pub(crate) fn reconcile_operations(
        &mut self,
        framework_id: &FrameworkId,
        reconcile: ReconcileOperations,
    ) {
        self.count("master/messages_reconcile_operations");
        if reconcile.operations.is_empty() {
            let all = self.agents.with_operations().flat_map(|agent| agent.operations.values());
            let own = all.filter(|it| it.framework_id.as_ref() == Some(framework_id) && it.info.id.is_some());
            let statuses: Vec<_> = own.map(|it| reconciled_status(it)).collect();
            for status in statuses {
                self.send_operation_status(framework_id, status);
            }
            return;
        }
        for operation in reconcile.operations {
            let agent_id = operation.agent_id.as_ref();
            let known = |agent: &Agent| {
                let mut all = agent.operations.values();
                all.find(|it| is_of(it, framework_id, &operation.operation_id))
                    .map(|it| reconciled_status(it))
            };
            let known = match agent_id {
                Some(id) => self.agents.get(id).and_then(known),
                None => self.agents.with_operations().find_map(known),
            };
            if let Some(status) = known {
                self.send_operation_status(framework_id, status);
                continue;
            }
            let state = if agent_id.is_some_and(|id| self.agents.recovered().contains_key(id)) {
                OperationState::OperationRecovering
            } else if agent_id.is_some_and(|id| self.agents.unreachable().contains_key(id)) {
                OperationState::OperationUnreachable
            } else if agent_id.is_some_and(|id| self.agents.gone().contains_key(id)) {
                OperationState::OperationGoneByOperator
            } else {
                OperationState::OperationUnknown
            };
            let status = OperationStatus {
                operation_id: Some(operation.operation_id),
                state: state.into(),
                message: Some("Reconciliation: Operation is unknown to the master".into()),
                agent_id: operation.agent_id,
                resource_provider_id: operation.resource_provider_id,
                ..OperationStatus::default()
            };
            self.send_operation_status(framework_id, status);
        }
    }

    pub(crate) fn send_operation_status(&mut self, framework_id: &FrameworkId, status: OperationStatus) {
        let message = UpdateOperationStatusMessage {
            framework_id: Some(framework_id.clone()),
            status,
            ..UpdateOperationStatusMessage::default()
        };
        self.send_to_framework(framework_id, FrameworkEvent::OperationStatus(Box::new(message)));
    }
}

fn is_of(operation: &Operation, framework_id: &FrameworkId, id: &OperationId) -> bool {
    operation.framework_id.as_ref() == Some(framework_id) && operation.info.id.as_ref() == Some(id)
}

/// Returns the latest status for reconciliation. It has no UUID, so it needs no acknowledgement.
fn reconciled_status(operation: &Operation) -> OperationStatus {
    OperationStatus { uuid: None, ..operation.latest_status.clone() }
}
