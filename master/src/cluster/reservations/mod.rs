//! Reservations and persistent volumes: operations of frameworks on what they were offered, and of operators on what
//! is free.
//!
//! An agent keeps the reservations and volumes on its disk, and reports them when it reregisters.

mod conversion;
mod feedback;

use std::time::Duration;

use api::internal::CheckpointResourcesMessage;
use api::resources::{Conversion, Entry, Resources};
use api::v1::offer::{Operation, operation};
use api::v1::{AgentId, Filters, FrameworkId, OfferId};

use self::conversion::{Asker, conversion};
use crate::cluster::calls::{adapt_resources, prepare_resources};
use crate::cluster::effect::{AgentMessage, AllocatorCall, Effect, FreeConversion, Timeout};
use crate::cluster::{Cluster, OperatorError};

/// For how long nobody is offered what an operation of an operator needs.
const WITHHELD_SECONDS: f64 = 5.0;

/// How long an operator waits for an agent.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(10);

/// How often the allocator is asked for what an operator wants, when it has just offered it.
const TRIES: u32 = 3;

/// What a framework was offered, while the operations of its ACCEPT are carried out.
pub(crate) struct Hand {
    /// All of it, as the operations so far have changed it.
    pub all: Resources,
    /// What later operations may use.
    pub remaining: Resources,
    /// Volumes of a new size. No later operation may use them.
    pub resized: Resources,
}

impl Cluster {
    /// Carries out an operation of a framework on what it was offered. The error says why nothing has changed.
    pub(crate) fn convert_offered(
        &mut self,
        framework_id: &FrameworkId,
        agent_id: &AgentId,
        role: &str,
        operation: &mut Operation,
        hand: &mut Hand,
    ) -> Result<(), String> {
        if let Some(id) = &operation.id {
            self.check_feedback(framework_id, agent_id, id)?;
        }
        for resources in resources_of(operation) {
            prepare_resources(resources, role)?;
        }
        let (framework, agent) = self.framework_and_agent(framework_id, agent_id)?;
        self.authorize_operation(&framework.info, agent_id, operation)?;
        let conversion = conversion(operation, agent, Asker::Framework(framework, role))?;
        let Conversion { consumed, converted } = &conversion;
        if !hand.remaining.contains(consumed) {
            return Err(format!(
                "The operation needs {consumed}, and {} is left of the offers",
                hand.remaining
            ));
        }
        hand.remaining -= consumed;
        hand.all -= consumed;
        hand.all += converted;
        let is_resized =
            matches!(operation.r#type(), operation::Type::GrowVolume | operation::Type::ShrinkVolume);
        *(if is_resized { &mut hand.resized } else { &mut hand.remaining }) += converted;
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

    /// Carries out an operation of an operator on what nobody uses. Offers that are in its way are rescinded.
    pub(crate) fn convert_free(
        &mut self,
        agent_id: &AgentId,
        mut operation: Operation,
    ) -> Result<(), OperatorError> {
        let agent = self.agents.get(agent_id).ok_or_else(|| OperatorError::Unknown(agent_id.to_string()))?;
        for resources in resources_of(&mut operation) {
            let upgraded = api::resources::upgrade_all(resources);
            upgraded.map_err(|error| OperatorError::Refused(error.to_string()))?;
        }
        let conversion = conversion(&operation, agent, Asker::Operator).map_err(OperatorError::Refused)?;
        let (agent_id, asked) = (agent_id.clone(), self.asked);
        self.convert_unused(FreeConversion { agent_id, operation, conversion, asked, tries: TRIES })
    }

    fn convert_unused(&mut self, change: FreeConversion) -> Result<(), OperatorError> {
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
        // The outcome is the answer.
        self.asked = None;
        self.push(Effect::Convert(Box::new(change)));
        Ok(())
    }

    /// The allocator has changed what is free, or refused because it has offered it meanwhile.
    pub(crate) fn converted(&mut self, change: FreeConversion, outcome: Result<(), String>) {
        let asked = change.asked;
        let outcome = match outcome {
            Ok(()) => {
                let sent = self.change_total(&change.agent_id, None, change.operation, change.conversion);
                if let (Some(asked), Some(operation)) = (asked, sent) {
                    self.confirming.insert(operation.clone(), (asked, change.agent_id));
                    let then = Timeout::Confirmation(operation);
                    return self.push(Effect::Delay { after: CONFIRMED_WITHIN, then });
                }
                Ok(())
            }
            // The offers that were in the way have arrived before this answer, so they can be rescinded now.
            Err(_) if change.tries > 1 => {
                let again = self.convert_unused(FreeConversion { tries: change.tries - 1, ..change });
                if again.is_ok() {
                    return;
                }
                again
            }
            Err(why) => Err(OperatorError::Taken(why)),
        };
        if let Some(asked) = asked {
            self.push(Effect::Answer(asked, outcome));
        }
    }

    /// Changes what the agent has, and tells it. Returns the uuid of the operation, if the agent will say how that went.
    fn change_total(
        &mut self,
        agent_id: &AgentId,
        framework_id: Option<&FrameworkId>,
        operation: Operation,
        conversion: Conversion,
    ) -> Option<Vec<u8>> {
        let tracks_operations = self.agents.change(agent_id, |agent| {
            agent.total -= &conversion.consumed.unallocated();
            agent.total += &conversion.converted.unallocated();
            agent.capabilities.tracks_operations
        })?;
        if tracks_operations {
            return self.send_operation(agent_id, framework_id, operation);
        }
        self.send_checkpointed(agent_id);
        None
    }

    /// Tells an agent that gets no operations which reservations and volumes it has.
    pub(crate) fn send_checkpointed(&mut self, agent_id: &AgentId) {
        let Some(agent) = self.agents.get(agent_id) else { return };
        let mut resources = agent.total.checkpointed().to_messages();
        adapt_resources(&mut resources, agent);
        let pid = agent.pid.clone();
        self.send(&pid, AgentMessage::Checkpoint(CheckpointResourcesMessage { resources }));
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

/// All resources that an operation names.
fn resources_of(operation: &mut Operation) -> Vec<&mut [api::v1::Resource]> {
    use std::slice::from_mut;
    let Operation { reserve, unreserve, create, destroy, grow_volume, shrink_volume, .. } = operation;
    let mut all: Vec<&mut [api::v1::Resource]> = Vec::new();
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
