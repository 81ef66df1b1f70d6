//! Operations on their way to agents, and what their frameworks are told of them.
//!
//! The master counts on an operation as soon as it has sent it. The agent answers with an update. If the framework gave the
//! operation an id, it acknowledges the update, and the agent repeats it until then.

use std::sync::Arc;
use std::time::Duration;

use api::internal::{
    AcknowledgeOperationStatusMessage, ApplyOperationMessage, ReconcileOperationsMessage,
    ResourceVersionUuid, UpdateOperationStatusMessage, reconcile_operations_message,
};
use api::v1::offer::Operation as Info;
use api::v1::offer::operation::Type;
use api::v1::scheduler::call::{AcknowledgeOperationStatus, ReconcileOperations};
use api::v1::{AgentId, FrameworkId, Operation, OperationId, OperationState, OperationStatus, Uuid};
use detector::ComeBack;
use libprocess::{Upid, quoted};

use crate::cluster::agents::Agent;
use crate::cluster::effect::{AgentMessage, Connection, Effect, FrameworkEvent};
use crate::cluster::{Cluster, OperatorError};
use crate::metrics::counters;

/// How long after an agent registered the master leaves its operations to frameworks that have not come back.
const ADOPTED_AFTER: Duration = Duration::from_secs(600);

fn is_terminal(status: &OperationStatus) -> bool {
    !matches!(
        status.state(),
        OperationState::OperationPending
            | OperationState::OperationRecovering
            | OperationState::OperationUnreachable
    )
}

impl Cluster {
    /// Whether a framework can hear of an operation on this agent.
    pub(super) fn check_feedback(
        &self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        id: &OperationId,
    ) -> Result<(), String> {
        let (framework, agent) = self.framework_and_agent(framework_id, agent_id)?;
        if !matches!(framework.connection, Some(Connection::Stream(_))) {
            return Err("Only frameworks that use the HTTP API can give operations an 'id'".to_owned());
        }
        if !agent.capabilities.tracks_operations {
            return Err(
                "The agent does not report on operations, so this one may not have an 'id'".to_owned()
            );
        }
        if agent.operations.values().any(|it| is_of(it, framework_id, id)) {
            return Err(format!("The operation '{}' is not over yet", quoted(id)));
        }
        Ok(())
    }

    /// Sends an operation to an agent that tracks them. Returns its uuid.
    pub(super) fn send_operation(
        &mut self,
        agent_id: &AgentId,
        framework_id: Option<&FrameworkId>,
        info: Info,
    ) -> Option<Vec<u8>> {
        let uuid = Uuid { value: self.ids.next_operation().as_bytes().to_vec() };
        let agent = self.agents.get_mut(agent_id)?;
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
        agent.operations.insert(uuid.value.clone(), Arc::new(operation));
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
        self.agents.operating.insert(agent_id.clone());
        self.send(&pid, AgentMessage::Apply(Box::new(message)));
        Some(uuid.value)
    }

    /// Answers the operator who waits for the end of an operation.
    fn confirm(&mut self, operation: &[u8], status: &OperationStatus) {
        if !is_terminal(status) {
            return;
        }
        let Some((asked, agent)) = self.confirming.remove(operation) else { return };
        let outcome = match status.state() {
            OperationState::OperationFinished => Ok(()),
            _ => Err(OperatorError::Failed { agent: agent.to_string(), why: status.message().to_owned() }),
        };
        self.push(Effect::Answer(asked, outcome));
    }

    pub(crate) fn confirmation_timed_out(&mut self, operation: &[u8]) {
        if let Some((asked, agent)) = self.confirming.remove(operation) {
            self.push(Effect::Answer(asked, Err(OperatorError::Unconfirmed(agent.to_string()))));
        }
    }

    /// An agent tells how an operation went.
    pub(crate) fn operation_status(&mut self, from: &Upid, message: UpdateOperationStatusMessage) {
        self.count("master/messages_operation_status_update");
        let id = message.slave_id.clone().unwrap_or_default();
        let uuid = message.operation_uuid.unwrap_or_default().value;
        let is_from_agent = self.agent_of(&id, from).is_some();
        let Some(agent) = self.agents.get_mut(&id).filter(|_| is_from_agent) else {
            return self.count("master/invalid_operation_status_updates");
        };
        let status = message.status;
        let Some(operation) = agent.operations.get_mut(&uuid) else {
            return self.unknown_operation_status(from, uuid, message.framework_id, status);
        };
        let is_new = operation.latest_status.state != status.state;
        let operation = Arc::make_mut(operation);
        operation.latest_status = message.latest_status.unwrap_or_else(|| status.clone());
        if is_new {
            operation.statuses.push(status.clone());
        }
        let (framework_id, has_id) = (operation.framework_id.clone(), operation.info.id.is_some());
        let kind = operation.info.r#type();
        let registered = agent.reregistered.unwrap_or(agent.registered);
        let is_acknowledged_by = |id: &FrameworkId| {
            self.frameworks.get(id).is_some()
                || !self.frameworks.is_completed(id) && self.now < registered + ADOPTED_AFTER
        };
        // The agent repeats an update until somebody acknowledges it.
        let owed = match &framework_id {
            Some(id) if has_id && is_acknowledged_by(id) => None,
            _ => status.uuid.clone(),
        };
        if is_terminal(&status) && (status.uuid.is_none() || owed.is_some()) {
            agent.operations.remove(&uuid);
        }
        self.confirm(&uuid, &status);
        if let Some(status_uuid) = owed {
            self.send_acknowledgement(from, Uuid { value: uuid }, status_uuid);
        }
        self.count("master/valid_operation_status_updates");
        if is_new && is_terminal(&status) {
            self.count_end_of_operation(kind, status.state());
        }
        if is_new && status.state() != OperationState::OperationFinished && is_terminal(&status) {
            tracing::warn!(agent = %id, message = status.message(), "an operation failed; the agent is asked what it has");
            self.send(from, AgentMessage::ComeBack(ComeBack { after_ms: 0 }));
        }
        if let Some(framework_id) = framework_id.filter(|_| has_id) {
            self.tell_operation(&framework_id, status);
        }
        self.check_drained(&id);
    }

    /// An agent tells how an operation went that is not, or no longer, in the table.
    fn unknown_operation_status(
        &mut self,
        from: &Upid,
        uuid: Vec<u8>,
        framework_id: Option<FrameworkId>,
        status: OperationStatus,
    ) {
        match (framework_id, status.uuid.clone()) {
            // The framework may know it by its id.
            (Some(id), _) if status.operation_id.is_some() && self.frameworks.get(&id).is_some() => {
                self.count("master/valid_operation_status_updates");
                self.tell_operation(&id, status);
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
            let Some(agent) = self.agents.get_mut(&agent_id) else { continue };
            agent.operations.remove(&operation_uuid.value);
            let pid = agent.pid.clone();
            self.send_acknowledgement(&pid, operation_uuid, status_uuid);
        }
    }

    fn send_acknowledgement(&mut self, agent: &Upid, operation_uuid: Uuid, status_uuid: Uuid) {
        let message =
            AcknowledgeOperationStatusMessage { status_uuid, operation_uuid, resource_provider_id: None };
        self.send(agent, AgentMessage::AcknowledgeOperation(message));
    }

    /// An agent has registered, with these operations.
    pub(crate) fn compare_operations(&mut self, id: &AgentId, reported: Vec<Operation>) {
        let Some(agent) = self.agents.get_mut(id) else { return };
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
        for operation in reported {
            agent.operations.entry(operation.uuid.value.clone()).or_insert_with(|| Arc::new(operation));
        }
        let pid = agent.pid.clone();
        if !agent.operations.is_empty() {
            self.agents.operating.insert(id.clone());
        }
        if !operations.is_empty() {
            let message = ReconcileOperationsMessage { operations, framework_id: None };
            self.send(&pid, AgentMessage::ReconcileOperations(message));
        }
    }

    /// An agent is unreachable or gone, and its operations with it.
    pub(crate) fn lose_operations(&mut self, id: &AgentId, state: OperationState) {
        let Some(agent) = self.agents.get(id) else { return };
        for operation in agent.operations.clone().values() {
            self.count_end_of_operation(operation.info.r#type(), state);
            let (Some(framework_id), Some(_)) = (&operation.framework_id, &operation.info.id) else {
                continue;
            };
            let status = OperationStatus {
                operation_id: operation.info.id.clone(),
                state: state.into(),
                agent_id: Some(id.clone()),
                ..OperationStatus::default()
            };
            self.tell_operation(framework_id, status);
        }
    }

    /// Counts an operation that ended so. Other states are gauges.
    pub(crate) fn count_end_of_operation(&mut self, kind: Type, state: OperationState) {
        for name in counters::ended(kind, state) {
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
        let agent = self.agents.get_mut(&agent_id);
        let found = agent.and_then(|agent| {
            let operation = agent.operations.values().find(|it| is_it(it)).cloned()?;
            if is_terminal(&operation.latest_status) {
                agent.operations.remove(&operation.uuid.value);
            }
            Some((agent.pid.clone(), operation.uuid.clone()))
        });
        let Some((pid, operation_uuid)) = found else {
            self.count("master/invalid_operation_status_update_acknowledgements");
            return tracing::warn!(framework = %framework_id, operation = %quoted(&acknowledge.operation_id), "ignoring the acknowledgement of an unknown operation");
        };
        self.count("master/valid_operation_status_update_acknowledgements");
        self.send_acknowledgement(&pid, operation_uuid, Uuid { value: acknowledge.uuid });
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
            let statuses: Vec<_> = own.map(|it| now(it)).collect();
            for status in statuses {
                self.tell_operation(framework_id, status);
            }
            return;
        }
        for operation in reconcile.operations {
            let agent_id = operation.agent_id.as_ref();
            let known = |agent: &Agent| {
                let mut all = agent.operations.values();
                all.find(|it| is_of(it, framework_id, &operation.operation_id)).map(|it| now(it))
            };
            let known = match agent_id {
                Some(id) => self.agents.get(id).and_then(known),
                None => self.agents.with_operations().find_map(known),
            };
            if let Some(status) = known {
                self.tell_operation(framework_id, status);
                continue;
            }
            let state = if agent_id.is_some_and(|id| self.agents.recovered.contains_key(id)) {
                OperationState::OperationRecovering
            } else if agent_id.is_some_and(|id| self.agents.unreachable.contains_key(id)) {
                OperationState::OperationUnreachable
            } else if agent_id.is_some_and(|id| self.agents.gone.contains_key(id)) {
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
            self.tell_operation(framework_id, status);
        }
    }

    pub(crate) fn tell_operation(&mut self, framework_id: &FrameworkId, status: OperationStatus) {
        let message = UpdateOperationStatusMessage {
            framework_id: Some(framework_id.clone()),
            status,
            ..UpdateOperationStatusMessage::default()
        };
        self.tell(framework_id, FrameworkEvent::OperationStatus(Box::new(message)));
    }
}

fn is_of(operation: &Operation, framework_id: &FrameworkId, id: &OperationId) -> bool {
    operation.framework_id.as_ref() == Some(framework_id) && operation.info.id.as_ref() == Some(id)
}

/// The latest status, as the answer to a question: there is nothing to acknowledge.
fn now(operation: &Operation) -> OperationStatus {
    OperationStatus { uuid: None, ..operation.latest_status.clone() }
}
