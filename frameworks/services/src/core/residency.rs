//! Ties instances with persistent volumes to their data instead of an agent ID: follows the volumes to a new
//! agent ID, and notes an instance whose agent is gone. `named_volumes::lost` has the rules for that.

use mesos_api::v1::{Offer, TaskState};
use serde::{Deserialize, Serialize};

use super::ids::{AgentId, InstanceId};
use super::instance::Data;
use super::pool::owner_of;
use super::{Instance, Life, Services, Timestamp, constraints, volumes};
use crate::spec::{PathId, ServiceSpec};

/// A first launch never reached its agent if the agent's offers lack its reservation for this many seconds.
const UNRESERVED_AFTER: u64 = 3;

/// The most recent loss of a service's persistent volumes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DataLoss {
    /// The hostname of the agent that was marked gone.
    pub(crate) host: String,
    pub(crate) at: Timestamp,
    /// The service's latest version at that time.
    pub(crate) version: Timestamp,
}

impl Instance {
    /// Copies the agent's ID, name, address and attributes from its offer. All can change between launches.
    pub(super) fn set_agent(&mut self, offer: &Offer, service: &ServiceSpec) {
        let domain = offer.domain.as_ref().and_then(|it| it.fault_domain.as_ref());
        self.agent_id = AgentId::from(&offer.agent_id);
        self.host.clone_from(&offer.hostname);
        self.agent_address = offer.url.as_ref().and_then(|url| url.address.ip.as_ref()?.parse().ok());
        self.region = domain.map(|it| it.region.name.clone());
        self.zone = domain.map(|it| it.zone.name.clone());
        self.fields = constraints::fields(service, offer);
    }

    /// Returns whether the instance has volumes on an unreachable agent.
    pub(super) fn is_stranded(&self) -> bool {
        !self.volumes.is_empty() && self.is_unreachable()
    }
}

impl Services {
    /// Moves instances to the agent of `offer` if it has their volumes under a new agent ID.
    pub(super) fn follow_volumes(&mut self, offer: &Offer, now: Timestamp) {
        let offered = offer.resources.iter().filter(|it| volumes::persistence_id(it).is_some());
        for instance_id in offered.filter_map(|it| owner_of(&it.reservations)) {
            let Some(id) = self.owners.get(instance_id).cloned() else { continue };
            let Some(managed) = self.all.get_mut(&id) else { continue };
            let service = managed.target_spec().clone();
            let Some(instance) = managed.instances.get_mut(instance_id) else { continue };
            let may_move = instance.is_waiting() || instance.is_stranded();
            if !may_move || instance.agent_id == offer.agent_id {
                continue;
            }
            instance.set_agent(offer, &service);
            // An agent kills all its tasks before it takes a new ID.
            for task in instance.task.iter_mut().filter(|task| !task.has_terminated()) {
                (task.state, task.since) = (Some(TaskState::TaskGone), now);
            }
            instance.life = Life::Waiting;
            if instance.data == Data::Lost {
                instance.data = Data::Kept;
                managed.status.data_loss = None;
                self.dirty.services.insert(id.clone());
            }
            self.dirty.instances.insert(instance_id.into());
            self.drive(&id, now);
        }
    }

    /// Replaces the instances whose first launch was lost before it created their volumes. Nothing is
    /// destroyed, because offers can only suggest that a volume does not exist.
    pub(super) fn forget_unreserved(&mut self, offer: &Offer, now: Timestamp) {
        self.unreserved_since.retain(|instance, _| self.owners.contains_key(instance));
        let role = offer.allocation_info.as_ref().and_then(|it| it.role.as_deref());
        let is_here =
            |it: &Instance| it.agent_id == offer.agent_id && role.is_none_or(|role| role == it.role);
        let queued = self.queued.iter().filter_map(|id| self.all.get_key_value(id));
        let mut unreserved = Vec::new();
        for (id, managed) in queued.filter(|(_, it)| it.target_spec().template.has_persistent_volumes()) {
            for instance in
                managed.instances.values().filter(|it| it.is_waiting() && !it.has_run() && is_here(it))
            {
                if offer.resources.iter().any(|it| owner_of(&it.reservations) == Some(instance.id.as_str())) {
                    self.unreserved_since.remove(&instance.id);
                    continue;
                }
                let since = *self.unreserved_since.entry(instance.id.clone()).or_insert(now);
                if now.secs_since(since) >= UNRESERVED_AFTER {
                    unreserved.push((id.clone(), instance.id.clone()));
                }
            }
        }
        for (id, instance_id) in unreserved {
            let Some(managed) = self.all.get_mut(&id) else { continue };
            managed.instances.remove(&instance_id);
            self.owners.remove(&instance_id);
            self.dirty.instances.insert(instance_id);
            self.drive(&id, now);
        }
    }

    /// Returns the last task ID and the agent ID of each instance that has volumes and satisfies `is_wanted`.
    /// Reconciling that task is the only way to learn that the agent of a stopped instance is gone.
    pub(crate) fn resident_tasks(
        &self,
        is_wanted: impl Fn(&Instance) -> bool,
    ) -> impl Iterator<Item = (String, &str)> {
        let resident = self.all.values().filter(|it| it.target_spec().template.has_persistent_volumes());
        let instances = resident.flat_map(|it| it.instances.values()).filter(move |it| is_wanted(it));
        instances.map(|it| (it.task_id(), &*it.agent_id))
    }

    /// Records that an operator has marked the agent of a stopped instance gone.
    pub(super) fn lose_volumes(&mut self, id: &PathId, instance_id: &InstanceId, now: Timestamp) {
        let Some(managed) = self.all.get_mut(id) else { return };
        let Some(instance) = managed.instances.get_mut(instance_id) else { return };
        if instance.data != Data::Kept {
            return;
        }
        instance.data = Data::Lost;
        let host = instance.host.clone();
        tracing::warn!(service = %id, host, "the data of an instance is lost: its agent was marked gone");
        managed.status.data_loss = Some(DataLoss { host, at: now, version: managed.latest() });
        self.dirty.instances.insert(instance_id.to_owned());
        self.dirty.services.insert(id.clone());
        // Nothing replaces the instance of a global service, so nothing starts empty.
        if managed.target_spec().mode.is_global() {
            self.abandon_instance(instance_id, now);
        }
    }

    /// Removes a lost instance, so that a new one replaces it. The volumes are not destroyed: if the machine does return, the operator
    /// can still recover the data.
    pub(super) fn abandon_instance(&mut self, instance_id: &InstanceId, now: Timestamp) {
        let Some(id) = self.owners.remove(instance_id) else { return };
        self.all.get_mut(&id).and_then(|it| it.instances.remove(instance_id));
        self.dirty.instances.insert(instance_id.to_owned());
        self.drive(&id, now);
    }
}
