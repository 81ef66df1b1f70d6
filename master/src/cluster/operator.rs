//! Operator requests: quotas, weights, maintenance, and draining or removing agents.
//!
//! A request takes effect and is answered once the registry has committed it. Reservation and volume requests
//! are confirmed by the agent instead.

use mesos_api::internal::FrameworkErrorMessage;
use mesos_registry::{Machines, RegistryOperation};

use super::operator_request::{OperatorError, OperatorRequest};
use crate::cluster::Cluster;
use crate::cluster::effect::{Effect, FrameworkEvent, RequestId};

impl Cluster {
    /// Starts a request. The reply is an [`Effect::Answer`], either immediately or after the change is
    /// committed.
    pub(crate) fn operate(&mut self, request_id: RequestId, request: OperatorRequest) {
        self.requests.begin(request_id);
        let begun = match request {
            OperatorRequest::Drain(..) | OperatorRequest::StartMaintenance(_)
                if self.is_restore_pending() =>
            {
                Err(OperatorError::RestorePending)
            }
            OperatorRequest::AcceptRestore => self.change_policy(RegistryOperation::AcceptRestore(())),
            OperatorRequest::MarkGone(id) => self.mark_gone(&id),
            OperatorRequest::Drain(id, config) => self.drain_agent(&id, config),
            OperatorRequest::Deactivate(id) => self.deactivate_agent(&id),
            OperatorRequest::Reactivate(id) if self.draining(&id).is_some() => {
                Err(OperatorError::Refused(format!(
                    "agent {id} is still draining; it can be reactivated when it is drained, or with 'cancel_drain'"
                )))
            }
            OperatorRequest::Reactivate(id) | OperatorRequest::CancelDrain(id) => self.reactivate_agent(&id),
            OperatorRequest::Convert(id, operation) => self.convert_free(&id, *operation),
            OperatorRequest::UpdateQuota { configs, force } => self.update_quota(configs, force),
            OperatorRequest::SetQuota { role, guarantee, force } => self.set_quota(role, &guarantee, force),
            OperatorRequest::RemoveQuota(role) => self.remove_quota(role),
            OperatorRequest::Teardown(id) if self.frameworks.get(&id).is_some() => {
                // A driver has no other way to learn of the teardown, and would wait for its tasks forever.
                let message = "Framework has been removed".to_owned();
                self.send_to_framework(&id, FrameworkEvent::Error(FrameworkErrorMessage { message }));
                self.remove_framework(&id);
                Ok(())
            }
            OperatorRequest::Teardown(id) => Err(OperatorError::UnknownFramework(id.to_string())),
            OperatorRequest::UpdatePriorities(by_role) => self.update_priorities(by_role),
            OperatorRequest::UpdateWeights(weights) => self.update_weights(weights),
            OperatorRequest::UpdateSchedule(schedule) => {
                self.change_policy(RegistryOperation::UpdateSchedule(schedule))
            }
            OperatorRequest::StartMaintenance(ids) => {
                self.change_policy(RegistryOperation::StartMaintenance(Machines { ids }))
            }
            OperatorRequest::StopMaintenance(ids) => {
                self.change_policy(RegistryOperation::StopMaintenance(Machines { ids }))
            }
        };
        // `write_registry` and `convert_free` take the request and reply later. Otherwise reply now.
        if let Some(request_id) = self.requests.take_current() {
            self.push(Effect::Answer(request_id, begun));
        }
    }
}
