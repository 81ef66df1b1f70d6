//! Operations on the agent's resources: reservations and volumes, and what frameworks are told of them.
//!
//! Resources and unacknowledged operations are one file. So an agent that is killed has either done an operation and tells of it,
//! or knows nothing of it, and says so when the master asks.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use api::internal::{
    AcknowledgeOperationStatusMessage, ApplyOperationMessage, CheckpointResourcesMessage,
    ReconcileOperationsMessage, ResourceState, UpdateOperationStatusMessage,
};
use api::resources::{Conversion, Entry, Resources};
use api::v1::offer::Operation as Info;
use api::v1::{FrameworkId, Operation, OperationState, OperationStatus, Resource, Uuid};
use libprocess::{Context, Upid};

use super::{Agent, AgentState};
use crate::checkpoint::{Write, is_mount, journal};

/// How often an update is sent until it is acknowledged.
const RETRY: Duration = Duration::from_secs(10);

/// Operations whose last update is not acknowledged, by uuid.
#[derive(Default)]
pub(crate) struct Operations {
    known: BTreeMap<Vec<u8>, Operation>,
    /// A timer runs.
    retries: bool,
}

impl Operations {
    pub(super) fn recover(&mut self, past: Vec<Operation>) {
        self.known = past.into_iter().map(|it| (it.uuid.value.clone(), it)).collect();
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Operation> {
        self.known.values()
    }
}

/// The outcome of an operation.
fn outcome(resources: &[Resource], info: &Info) -> Result<Vec<Resource>, String> {
    let change = Conversion::of(info)?.unallocated().checkpointed();
    let mut now = Resources::from_checked(resources);
    change.apply(&mut now).map_err(|missing| format!("This agent has no {missing}"))?;
    Ok(now.to_messages())
}

impl Agent {
    /// From a master that does not track operations.
    pub(super) fn checkpoint_resources(
        &mut self,
        from: &Upid,
        message: CheckpointResourcesMessage,
        ctx: &mut Context<Self>,
    ) {
        if self.obeys(from, "checkpoint resources", ctx) {
            self.store_resources(message.resources, ctx);
        }
    }

    pub(super) fn apply_operation(
        &mut self,
        from: &Upid,
        message: ApplyOperationMessage,
        ctx: &mut Context<Self>,
    ) {
        if !self.obeys(from, "apply an operation", ctx)
            || self.operations.known.contains_key(&message.operation_uuid.value)
        {
            return;
        }
        let info = message.operation_info;
        let (state, why, resources) = match outcome(&self.workload.checkpointed_resources, &info) {
            Ok(resources) => (OperationState::OperationFinished, None, Some(resources)),
            Err(why) => {
                tracing::warn!(why, "an operation failed");
                (OperationState::OperationFailed, Some(why), None)
            }
        };
        // With it the update is acknowledged: by the framework that gave the operation an id, otherwise by the master. A master of
        // Apache Mesos may take an update without it for the answer to a question, and wait on.
        let uuid = Some(Uuid { value: ctx.uuid().as_bytes().to_vec() });
        let status = OperationStatus {
            operation_id: info.id.clone(),
            state: state.into(),
            message: why,
            uuid,
            agent_id: Some(self.workload.agent_id()),
            ..OperationStatus::default()
        };
        let operation = Operation {
            framework_id: message.framework_id,
            agent_id: Some(self.workload.agent_id()),
            info,
            latest_status: status.clone(),
            statuses: vec![status],
            uuid: message.operation_uuid,
        };
        self.operations.known.insert(operation.uuid.value.clone(), operation.clone());
        match resources {
            Some(resources) => self.store_resources(resources, ctx),
            None => self.write_resources(),
        }
        journal::then(self, move |agent, ctx| {
            agent.tell_operation(&operation, ctx);
            agent.retry_operations(ctx);
        });
        journal::run(self, ctx);
    }

    pub(super) fn acknowledge_operation(
        &mut self,
        from: &Upid,
        message: AcknowledgeOperationStatusMessage,
        ctx: &mut Context<Self>,
    ) {
        if !self.obeys(from, "acknowledge an operation", ctx) {
            return;
        }
        let uuid = message.operation_uuid.value;
        let known = self.operations.known.get(&uuid);
        if known.is_some_and(|it| it.latest_status.uuid.as_ref() == Some(&message.status_uuid)) {
            self.operations.known.remove(&uuid);
            self.write_resources();
            journal::run(self, ctx);
        }
    }

    /// The master has operations that this agent did not name. They never arrived, or are over.
    pub(super) fn reconcile_operations(
        &mut self,
        from: &Upid,
        message: ReconcileOperationsMessage,
        ctx: &mut Context<Self>,
    ) {
        if !self.obeys(from, "reconcile operations", ctx) {
            return;
        }
        for operation in message.operations {
            let Some(uuid) = operation.operation_uuid else { continue };
            if let Some(known) = self.operations.known.get(&uuid.value).cloned() {
                self.tell_operation(&known, ctx);
                continue;
            }
            let status = OperationStatus {
                operation_id: operation.operation_id,
                state: OperationState::OperationDropped.into(),
                message: Some("The operation did not reach the agent".to_owned()),
                agent_id: Some(self.workload.agent_id()),
                ..OperationStatus::default()
            };
            self.send_operation(None, uuid, status, ctx);
        }
    }

    fn tell_operation(&self, operation: &Operation, ctx: &mut Context<Self>) {
        let (framework, status) = (operation.framework_id.clone(), operation.latest_status.clone());
        self.send_operation(framework, operation.uuid.clone(), status, ctx);
    }

    fn send_operation(
        &self,
        framework_id: Option<FrameworkId>,
        uuid: Uuid,
        status: OperationStatus,
        ctx: &mut Context<Self>,
    ) {
        let Some(master) = self.registration.registered_with() else { return };
        let message = UpdateOperationStatusMessage {
            framework_id,
            slave_id: Some(self.workload.agent_id()),
            latest_status: Some(status.clone()),
            status,
            operation_uuid: Some(uuid),
        };
        ctx.send(master, message);
    }

    /// Repeats all updates until each one is acknowledged.
    pub(super) fn retry_operations(&mut self, ctx: &mut Context<Self>) {
        if self.operations.known.is_empty() || std::mem::replace(&mut self.operations.retries, true) {
            return;
        }
        ctx.delay(RETRY, |agent, ctx| {
            agent.operations.retries = false;
            if agent.state == AgentState::Running {
                agent.tell_operations(ctx);
            }
            agent.retry_operations(ctx);
        });
    }

    pub(super) fn tell_operations(&self, ctx: &mut Context<Self>) {
        for operation in self.operations.all() {
            self.tell_operation(operation, ctx);
        }
    }

    fn write_resources(&mut self) {
        let state = ResourceState {
            operations: self.operations.all().cloned().collect(),
            resources: self.workload.checkpointed_resources.clone(),
        };
        self.write(Write::message(self.workload.settings.layout.resource_state(), &state).durable());
    }

    /// Makes and removes volumes, and writes the new list of what has to outlive the agent.
    fn store_resources(&mut self, resources: Vec<Resource>, ctx: &mut Context<Self>) {
        let layout = self.workload.settings.layout.clone();
        let volumes = |resources: &[Resource]| -> BTreeMap<PathBuf, Entry> {
            let entries = Resources::from_checked(resources);
            entries.iter().filter_map(|entry| Some((layout.volume(entry)?, entry.clone()))).collect()
        };
        let old = volumes(&self.workload.checkpointed_resources);
        let new = volumes(&resources);
        // Data is given up only for good: if the agent dies in between, the volume exists and is empty.
        let mut destroyed = Vec::new();
        for (n, (path, volume)) in old.iter().filter(|(path, _)| !new.contains_key(*path)).enumerate() {
            let path = path.clone();
            let to = layout.destroyed_volumes(volume).join(format!("{}-{n}", ctx.now().as_nanos()));
            destroyed.push(to.clone());
            self.write(match is_mount(volume) {
                true => Write::Empty { path, into: to }.durable(),
                false => Write::Rename { path, to }.durable(),
            });
        }
        for path in new.into_keys() {
            let is_new = !old.contains_key(&path);
            let write = Write::Directory { path };
            self.write(if is_new { write.durable() } else { write });
        }
        self.workload.checkpointed_resources = resources;
        self.write_resources();
        journal::then(self, move |agent, _| {
            if let Some(helpers) = agent.helpers.as_ref().filter(|_| !destroyed.is_empty()) {
                helpers.collector.call(move |collector, ctx| collector.remove_now(destroyed, ctx));
            }
        });
        journal::run(self, ctx);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(json: &str) -> Info {
        api::json::from_slice(json.as_bytes()).unwrap()
    }

    #[test]
    fn an_operation_changes_only_what_outlives_the_agent() {
        let reserve = r#"{"type": "RESERVE", "reserve": {"resources": [{"name": "disk", "type": "SCALAR",
            "scalar": {"value": 9}, "allocation_info": {"role": "db"},
            "reservations": [{"type": "DYNAMIC", "role": "db"}]}]}}"#;
        let reserved = outcome(&[], &operation(reserve)).unwrap();
        assert_eq!(Resources::from_checked(&reserved).to_string(), "disk(reservations: [(DYNAMIC,db)]):9");
        let unreserve =
            operation(&reserve.replace("RESERVE", "UNRESERVE").replace("\"reserve\"", "\"unreserve\""));
        assert_eq!(outcome(&reserved, &unreserve), Ok(Vec::new()));
        let why = outcome(&[], &unreserve).unwrap_err();
        assert_eq!(why, "This agent has no disk(reservations: [(DYNAMIC,db)]):9");
    }
}
