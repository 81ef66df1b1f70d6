//! Reservations and persistent volumes. Frameworks operate on offered resources, and operators on unallocated
//! resources.
//!
//! An agent checkpoints its reservations and volumes, and reports them when it reregisters.

mod conversion;
pub(super) mod error;
mod feedback;
mod release;

use std::time::Duration;

use mesos_allocator::AllocatorError;
use mesos_api::internal::CheckpointResourcesMessage;
use mesos_api::resources::{Conversion, Entry, Resources};
use mesos_api::v1::offer::{Operation, operation};
use mesos_api::v1::{AgentId, Filters, FrameworkId, OfferId};

use self::conversion::{Requester, conversion};
pub(crate) use self::error::OperationError;
use crate::cluster::effect::{AgentMessage, AllocatorCall, Effect, OperatorConversion, Timeout};
use crate::cluster::resource_format::{adapt_resources, prepare_resources};
use crate::cluster::secrets::SecretResolver;
use crate::cluster::{Cluster, OperatorError};

/// Duration of the offer filter on resources that were rescinded for an operator's operation.
const WITHHELD_SECONDS: f64 = 5.0;

/// How long an operator request waits for the agent's confirmation.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum attempts to apply an operator's conversion when it races with a new offer.
const MAX_ATTEMPTS: u32 = 3;

/// The resources of an ACCEPT call's offers while its operations are applied.
pub(crate) struct AcceptedResources {
    /// All accepted resources, as converted by the operations so far.
    pub all: Resources,
    /// The resources still available to later operations.
    pub remaining: Resources,
    /// Resized volumes. Later operations in the same call may not use them.
    pub resized: Resources,
    /// Limits the total size of the secrets that the call's tasks use.
    pub secrets: SecretResolver,
}

impl Cluster {
    /// Applies a framework's operation to offered resources. Nothing changes on error.
    pub(crate) fn convert_offered(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        role: &str,
        operation: &mut Operation,
        accepted: &mut AcceptedResources,
    ) -> Result<(), OperationError> {
        if let Some(id) = &operation.id {
            self.check_feedback(framework_id, agent_id, id)?;
        }
        for resources in resources_of(operation) {
            prepare_resources(resources, role)?;
        }
        let (framework, agent) = self.framework_and_agent(framework_id, agent_id)?;
        self.authorize_operation(&framework.info, agent_id, operation)?;
        let conversion = conversion(operation, agent, Requester::Framework(framework, role))?;
        let Conversion { consumed, converted } = &conversion;
        if !accepted.remaining.contains(consumed) {
            return Err(OperationError::InsufficientResources {
                consumed: Box::new(consumed.clone()),
                remaining: Box::new(accepted.remaining.clone()),
            });
        }
        accepted.remaining -= consumed;
        accepted.all -= consumed;
        accepted.all += converted;
        let is_resized =
            matches!(operation.r#type(), operation::Type::GrowVolume | operation::Type::ShrinkVolume);
        *(if is_resized { &mut accepted.resized } else { &mut accepted.remaining }) += converted;
        let destroyed = consumed.shared();
        if !destroyed.is_empty() {
            self.rescind_offers_with(agent_id, &destroyed);
        }
        self.allocator(AllocatorCall::Convert {
            framework_id: framework_id.clone(),
            agent_id: agent_id.clone(),
            conversion: conversion.clone(),
        });
        self.change_total(agent_id, Some(framework_id), operation.clone(), conversion);
        Ok(())
    }

    /// Applies an operator's operation to unallocated resources, rescinding any offers that hold them.
    pub(crate) fn convert_free(
        &mut self,
        agent_id: &AgentId,
        mut operation: Operation,
    ) -> Result<(), OperatorError> {
        let agent = self.agents.get(agent_id).ok_or_else(|| OperatorError::Unknown(agent_id.to_string()))?;
        for resources in resources_of(&mut operation) {
            let upgraded = mesos_api::resources::upgrade_all(resources);
            upgraded.map_err(|error| OperatorError::Refused(error.to_string()))?;
        }
        let conversion = conversion(&operation, agent, Requester::Operator)
            .map_err(|error| OperatorError::Refused(error.to_string()))?;
        let (agent_id, request_id) = (agent_id.clone(), self.requests.current());
        self.convert_unused(OperatorConversion {
            agent_id,
            operation,
            conversion,
            request_id,
            tries: MAX_ATTEMPTS,
        })
    }

    fn convert_unused(&mut self, change: OperatorConversion) -> Result<(), OperatorError> {
        let (agent_id, conversion) = (&change.agent_id, &change.conversion);
        let agent = self.agents.get(agent_id).ok_or_else(|| OperatorError::Unknown(agent_id.to_string()))?;
        let unused = agent.total.clone() - &agent.total_used().unallocated();
        if !unused.contains(&conversion.consumed) {
            let needed = conversion.consumed.to_string();
            return Err(OperatorError::InUse {
                agent: agent_id.to_string(),
                needed,
                unused: unused.to_string(),
            });
        }
        let offers: Vec<_> = agent.offers.iter().filter_map(|id| self.offers.get(id).cloned()).collect();
        let offered = offers.iter().fold(Resources::new(), |sum, offer| sum + &offer.resources).unallocated();
        let mut free = unused - &offered;
        let is_needed = |entry: &Entry| conversion.consumed.iter().any(|it| it.name() == entry.name());
        for offer in offers.iter().filter(|offer| offer.resources.iter().any(is_needed)) {
            if free.contains(&conversion.consumed) {
                break;
            }
            free += &offer.resources.clone().unallocated();
            let filters = Filters { refuse_seconds: Some(WITHHELD_SECONDS) };
            self.rescind_offer_for(offer.id(), Some(filters));
        }
        // The request is answered when the conversion completes.
        self.requests.take_current();
        self.push(Effect::Convert(Box::new(change)));
        Ok(())
    }

    /// Handles the allocator's result. It fails if the allocator offered the resources in the meantime.
    pub(crate) fn converted(&mut self, change: OperatorConversion, outcome: Result<(), AllocatorError>) {
        let request_id = change.request_id;
        let outcome = match outcome {
            Ok(()) => {
                let sent = self.change_total(&change.agent_id, None, change.operation, change.conversion);
                if let (Some(request_id), Some(operation)) = (request_id, sent) {
                    self.requests.await_confirmation(operation.clone(), request_id, change.agent_id);
                    let then = Timeout::Confirmation(operation);
                    return self.push(Effect::Delay { after: CONFIRMATION_TIMEOUT, then });
                }
                Ok(())
            }
            // The conflicting offers arrived before this reply, so they can be rescinded now.
            Err(why) if change.tries > 1 => {
                if let AllocatorError::OverLimit { role, .. } = why {
                    self.rescind_offers_to(&role);
                }
                let again = self.convert_unused(OperatorConversion { tries: change.tries - 1, ..change });
                if again.is_ok() {
                    return;
                }
                again
            }
            Err(why @ AllocatorError::OverLimit { .. }) => Err(OperatorError::OverLimit(why.to_string())),
            Err(why) => Err(OperatorError::AlreadyOffered(why.to_string())),
        };
        if let Some(request_id) = request_id {
            self.push(Effect::Answer(request_id, outcome));
        }
    }

    /// Applies a conversion to the agent's total resources and notifies the agent. Returns the operation's
    /// UUID if the agent will report its status.
    fn change_total(
        &mut self,
        agent_id: &AgentId,
        framework_id: Option<&FrameworkId>,
        operation: Operation,
        conversion: Conversion,
    ) -> Option<Vec<u8>> {
        self.agents.convert_resources(agent_id, conversion);
        if self.agents.get(agent_id)?.capabilities.tracks_operations {
            return self.send_operation(agent_id, framework_id, operation);
        }
        self.send_checkpointed(agent_id);
        None
    }

    /// Sends the full list of reservations and volumes to an agent that does not track operations.
    pub(crate) fn send_checkpointed(&mut self, agent_id: &AgentId) {
        let Some(agent) = self.agents.get(agent_id) else { return };
        let mut resources = agent.total.checkpointed().to_messages();
        adapt_resources(&mut resources, agent);
        let pid = agent.pid.clone();
        self.send(&pid, AgentMessage::Checkpoint(CheckpointResourcesMessage { resources }));
    }

    /// Rescinds the offers that count towards the quota of the top-level `role`.
    fn rescind_offers_to(&mut self, role: &str) {
        let offers = self.offers.iter().filter(|(_, offer)| mesos_api::roles::top_level(&offer.role) == role);
        for id in Vec::from_iter(offers.map(|(id, _)| id.clone())) {
            self.rescind_offer_for(&id, Some(Filters { refuse_seconds: Some(WITHHELD_SECONDS) }));
        }
    }

    fn rescind_offers_with(&mut self, agent_id: &AgentId, resources: &Resources) {
        let Some(agent) = self.agents.get(agent_id) else { return };
        let resources = resources.clone().unallocated();
        let has = |id: &&OfferId| {
            let offer = self.offers.get(*id);
            offer.is_some_and(|it| it.resources.clone().unallocated().intersects(&resources))
        };
        let offers: Vec<_> = agent.offers.iter().filter(has).cloned().collect();
        for id in &offers {
            self.rescind_offer(id);
        }
    }
}

/// Returns all resources that an operation refers to.
fn resources_of(operation: &mut Operation) -> Vec<&mut [mesos_api::v1::Resource]> {
    use std::slice::from_mut;
    let Operation { reserve, unreserve, create, destroy, grow_volume, shrink_volume, .. } = operation;
    let mut all: Vec<&mut [mesos_api::v1::Resource]> = Vec::new();
    if let Some(it) = reserve {
        all.extend([&mut it.resources[..], &mut it.source[..]]);
    }
    all.extend(unreserve.as_mut().map(|it| &mut it.resources[..]));
    all.extend(create.as_mut().map(|it| &mut it.volumes[..]));
    all.extend(destroy.as_mut().map(|it| &mut it.volumes[..]));
    if let Some(it) = grow_volume {
        all.extend([from_mut(&mut it.volume), from_mut(&mut it.addition)]);
    }
    all.extend(shrink_volume.as_mut().map(|it| from_mut(&mut it.volume)));
    all
}
