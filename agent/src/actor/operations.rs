//! Applies operations on the agent's resources (reservations and volumes) and sends operation status updates.
//!
//! Resources and unacknowledged operations are checkpointed in one file. After a crash, the agent has
//! therefore either applied an operation and reports it, or has no record of it and reports it as dropped
//! when the master reconciles.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use libprocess::{Context, Upid};
use mesos_api::internal::{
    AcknowledgeOperationStatusMessage, ApplyOperationMessage, CheckpointResourcesMessage,
    ReconcileOperationsMessage, ResourceState, UpdateOperationStatusMessage,
};
use mesos_api::resources::{Conversion, Entry, Resources};
use mesos_api::v1::offer::Operation as Info;
use mesos_api::v1::{FrameworkId, Operation, OperationState, OperationStatus, Resource, Uuid};
use mesos_checkpoint::{Write, is_mount, journal};
use mesos_containerizer::host::user_namespace::is_rootless;
use mesos_containerizer::sandbox::leases;

use super::{Agent, AgentState};
use crate::recovery::resources::write_for_rollback;

/// Retry interval for unacknowledged operation status updates.
const RETRY: Duration = Duration::from_secs(10);

/// Operations whose latest update is unacknowledged, by UUID.
#[derive(Default)]
pub(crate) struct Operations {
    known: BTreeMap<Vec<u8>, Operation>,
    /// Whether the retry timer is pending.
    retries: bool,
}

impl Operations {
    pub(super) fn recover(&mut self, recovered: Vec<Operation>) {
        self.known = recovered.into_iter().map(|it| (it.uuid.value.clone(), it)).collect();
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Operation> {
        self.known.values()
    }
}

/// Why an operation cannot be applied to the agent's resources.
#[derive(Debug, thiserror::Error)]
enum OperationError {
    #[error(transparent)]
    Invalid(mesos_api::resources::ConversionError),
    #[error("This agent has no {0}")]
    MissingResources(Resources),
}

/// Returns the checkpointed resources after applying an operation.
fn outcome(resources: &[Resource], info: &Info) -> Result<Vec<Resource>, OperationError> {
    let change = Conversion::of(info).map_err(OperationError::Invalid)?;
    let change = change.unallocated().checkpointed();
    let mut now = Resources::from_checked(resources);
    change.apply(&mut now).map_err(OperationError::MissingResources)?;
    Ok(now.to_messages())
}

impl Agent {
    /// Replaces the checkpointed resources. Sent by masters that do not track operations.
    pub(super) fn checkpoint_resources(
        &mut self,
        from: &Upid,
        message: CheckpointResourcesMessage,
        ctx: &mut Context<Self>,
    ) {
        if self.accept_from_master(from, "checkpoint resources", ctx) {
            self.store_resources(message.resources, ctx);
        }
    }

    pub(super) fn apply_operation(
        &mut self,
        from: &Upid,
        message: ApplyOperationMessage,
        ctx: &mut Context<Self>,
    ) {
        if !self.accept_from_master(from, "apply an operation", ctx)
            || self.operations.known.contains_key(&message.operation_uuid.value)
        {
            return;
        }
        let info = message.operation_info;
        let (state, why, resources) = match outcome(&self.workload.checkpointed_resources, &info) {
            Ok(resources) => (OperationState::OperationFinished, None, Some(resources)),
            Err(error) => {
                let why = error.to_string();
                tracing::warn!(why, "an operation failed");
                (OperationState::OperationFailed, Some(why), None)
            }
        };
        // The UUID makes the update acknowledgeable: by the framework if it gave the operation an ID,
        // otherwise by the master. An Apache Mesos master may treat an update without a UUID as a
        // reconciliation response and keep waiting.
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
            agent.send_operation_update(&operation, ctx);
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
        if !self.accept_from_master(from, "acknowledge an operation", ctx) {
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

    /// Reconciles operations that the master tracks but this agent did not report. They either never arrived
    /// or have completed.
    pub(super) fn reconcile_operations(
        &mut self,
        from: &Upid,
        message: ReconcileOperationsMessage,
        ctx: &mut Context<Self>,
    ) {
        if !self.accept_from_master(from, "reconcile operations", ctx) {
            return;
        }
        for operation in message.operations {
            let Some(uuid) = operation.operation_uuid else { continue };
            if let Some(known) = self.operations.known.get(&uuid.value).cloned() {
                self.send_operation_update(&known, ctx);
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

    fn send_operation_update(&self, operation: &Operation, ctx: &mut Context<Self>) {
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

    /// Resends all operation updates until each is acknowledged.
    pub(super) fn retry_operations(&mut self, ctx: &mut Context<Self>) {
        if self.operations.known.is_empty() || self.operations.retries {
            return;
        }
        self.operations.retries = true;
        ctx.delay(RETRY, |agent, ctx| {
            agent.operations.retries = false;
            if agent.state == AgentState::Running {
                agent.send_operation_updates(ctx);
            }
            agent.retry_operations(ctx);
        });
    }

    pub(super) fn send_operation_updates(&self, ctx: &mut Context<Self>) {
        for operation in self.operations.all() {
            self.send_operation_update(operation, ctx);
        }
    }

    fn write_resources(&mut self) {
        let state = ResourceState {
            operations: self.operations.all().cloned().collect(),
            resources: self.workload.checkpointed_resources.clone(),
        };
        self.write(Write::message(self.workload.settings.layout.resource_state(), &state).durable());
    }

    /// Creates and destroys persistent volumes, then checkpoints the new resources.
    fn store_resources(&mut self, resources: Vec<Resource>, ctx: &mut Context<Self>) {
        let layout = self.workload.settings.layout.clone();
        // Two volumes share a path if the size of a `MOUNT` disk was changed while it had a volume.
        let key = |entry: &Entry| Some((layout.volume(entry)?, entry.persistence()?.id.clone()));
        let volumes = |resources: &[Resource]| -> BTreeMap<(PathBuf, String), Entry> {
            let entries = Resources::from_checked(resources);
            entries.iter().filter_map(|entry| Some((key(entry)?, entry.clone()))).collect()
        };
        let unused_marker = |path: &PathBuf, id: &str, volume: &Entry| match is_mount(volume) {
            true => layout.mount_disk(path, id).unused,
            false => layout.new_volume(path),
        };
        let old = volumes(&self.workload.checkpointed_resources);
        let new = volumes(&resources);
        // Volume data is moved away before the resources are checkpointed. If the agent crashes in between,
        // the volume exists and is empty.
        let (mut destroyed, mut markers) = (Vec::new(), Vec::new());
        for (n, ((path, id), volume)) in old.iter().filter(|(key, _)| !new.contains_key(*key)).enumerate() {
            markers.push(unused_marker(path, id, volume));
            if new.keys().any(|key| key.0 == *path && old.contains_key(key)) {
                continue;
            }
            let to = layout.destroyed_volumes(volume).join(format!("{}-{n}", ctx.now().as_nanos()));
            destroyed.push(to.clone());
            if is_rootless() && self.flags.isolation.contains("docker/runtime") {
                // The last task's container may still hold its lease, and only its owner can move a directory.
                let (launcher, paths) = (self.flags.launcher.clone(), [path.clone()]);
                // If this fails, the write reports the missing permission.
                journal::wait(self, move |_, ctx| {
                    ctx.try_blocking(move || drop(leases::reclaim(&launcher, &paths)))
                });
            }
            self.write(match is_mount(volume) {
                true => Write::Empty { disk: Box::new(layout.mount_disk(path, id)), into: to }.durable(),
                false => Write::Rename { path: path.clone(), to }.durable(),
            });
        }
        // An existing volume may be missing because its disk is not mounted. Creating it again would start its task without data.
        for ((path, id), volume) in new.into_iter().filter(|(key, _)| !old.contains_key(key)) {
            // The first launch checks that a `MOUNT` disk is empty, and creates a directory that a full disk has prevented.
            self.write(Write::marker(unused_marker(&path, &id, &volume)).durable());
            self.write(Write::Directory { path }.durable());
        }
        self.workload.checkpointed_resources.clone_from(&resources);
        self.write_resources();
        self.write(write_for_rollback(&layout, resources));
        // Only now, because destroying a volume again without its marker would erase the disk.
        for path in markers {
            self.write(Write::Remove { path });
        }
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
        mesos_api::json::from_slice(json.as_bytes()).unwrap()
    }

    #[test]
    fn operation_changes_only_checkpointed_resources() {
        let reserve = r#"{"type": "RESERVE", "reserve": {"resources": [{"name": "disk", "type": "SCALAR",
            "scalar": {"value": 9}, "allocation_info": {"role": "db"},
            "reservations": [{"type": "DYNAMIC", "role": "db"}]}]}}"#;
        let reserved = outcome(&[], &operation(reserve)).unwrap();
        assert_eq!(Resources::from_checked(&reserved).to_string(), "disk(reservations: [(DYNAMIC,db)]):9");
        let unreserve =
            operation(&reserve.replace("RESERVE", "UNRESERVE").replace("\"reserve\"", "\"unreserve\""));
        assert_eq!(outcome(&reserved, &unreserve).unwrap(), Vec::new());
        let why = outcome(&[], &unreserve).unwrap_err().to_string();
        assert_eq!(why, "This agent has no disk(reservations: [(DYNAMIC,db)]):9");
    }
}
