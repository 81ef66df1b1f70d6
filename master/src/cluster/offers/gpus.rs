//! Keeps Apache's API to whole GPUs.
//!
//! The allocator has the sum of an agent's free shares. Only a hosted scheduler knows how they are divided among the GPUs. Other
//! frameworks are offered the GPUs that no firm task uses.

use mesos_allocator::AgentAllocation;
use mesos_api::resources::{Name, Resources, Scalar};
use mesos_api::v1::{AgentId, FrameworkId, OfferId};

use crate::cluster::Cluster;
use crate::cluster::records::agent::Agent;

fn round_down(amount: Scalar) -> Scalar {
    Scalar::from_units(amount.thousandths() / 1000)
}

impl Cluster {
    /// Returns the part of an allocation that the framework can use, if any.
    pub(super) fn with_whole_gpus(
        &mut self,
        framework_id: &FrameworkId,
        allocation: AgentAllocation,
    ) -> Option<AgentAllocation> {
        if allocation.resources.gpus().is_zero() || self.hosted.contains(framework_id) {
            return Some(allocation);
        }
        let Some(agent) = self.agents.get(&allocation.agent_id) else { return Some(allocation) };
        let offered: Scalar = self.offers_of_whole_gpus(agent).map(|(_, gpus)| gpus).sum();
        let mut left = self.firm_load(agent).unused_gpus(&agent.capacity()) - offered;
        let mut kept = Resources::new();
        for mut entry in allocation.resources.iter().cloned() {
            if *entry.name() == Name::GPUS && !entry.is_revocable() {
                let amount = round_down(entry.scalar().unwrap_or_default().min(left));
                left -= amount;
                if !entry.shrink(amount) {
                    continue;
                }
            }
            kept.push(entry);
        }
        self.recover_offered(framework_id, &allocation.agent_id, allocation.resources.clone() - &kept, None);
        (!kept.is_empty()).then_some(AgentAllocation { resources: kept, ..allocation })
    }

    /// Rescinds the offers of whole GPUs, if a new share has taken one of them.
    pub(crate) fn rescind_taken_gpus(&mut self, agent_id: &AgentId) {
        let Some(agent) = self.agents.get(agent_id) else { return };
        let (ids, amounts): (Vec<OfferId>, Vec<Scalar>) = self.offers_of_whole_gpus(agent).unzip();
        if !ids.is_empty()
            && amounts.into_iter().sum::<Scalar>() > self.firm_load(agent).unused_gpus(&agent.capacity())
        {
            for id in &ids {
                self.rescind_offer(id);
            }
        }
    }

    fn offers_of_whole_gpus<'a>(&'a self, agent: &'a Agent) -> impl Iterator<Item = (OfferId, Scalar)> {
        let offers = agent.offers.iter().filter_map(|id| self.offers.get(id));
        let foreign = offers.filter(|offer| !self.hosted.contains(offer.framework_id()));
        foreign
            .map(|offer| (offer.id().clone(), offer.resources.non_revocable().gpus()))
            .filter(|(_, gpus)| !gpus.is_zero())
    }
}
