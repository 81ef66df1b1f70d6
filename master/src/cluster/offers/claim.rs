//! Keeps other frameworks from taking the resources that the batch queue's first waiting job needs.
//!
//! Without a claim, small tasks take each CPU as it becomes free, and a large job waits forever (Hindman et al., NSDI
//! 2011, section 4.6). A claim leaves the rest of each agent to the others, so a service that fits beside the job can
//! always be replaced there. The allocator sees the withheld part of an allocation as a declined offer.

use imbl::OrdSet;
use mesos_allocator::AgentAllocation;
use mesos_api::resources::{Quantities, Resources};
use mesos_api::v1::{AgentId, FrameworkId};
use mesos_capacity::{CapacityRequest, quantities};

use crate::cluster::Cluster;
use crate::cluster::capacity::usable;
use crate::cluster::effect::AllocatorCall;
use crate::cluster::records::agent::Agent;

impl Cluster {
    /// Replaces the claim, and rescinds the offers that conflict with it.
    pub(crate) fn set_claim(&mut self, queue: &FrameworkId, request: CapacityRequest) {
        for (agent_id, claimed) in &request.claim {
            let Some(agent) = self.agents.get(&agent_id.as_str().into()) else { continue };
            if !self.left_by_others(agent, queue).contains(&quantities(claimed)) {
                let offers = agent.offers.iter().filter_map(|id| self.offers.get(id));
                let ids: Vec<_> = offers
                    .filter(|it| it.framework_id() != queue && !self.outranks(&it.role, &request.claim_role))
                    .map(|it| it.id().clone())
                    .collect();
                ids.iter().for_each(|id| self.rescind_offer(id));
            }
        }
        self.claim.renew(queue.clone(), request, self.now);
    }

    /// Returns the agents on which the claim keeps another framework waiting.
    pub(crate) fn contested_agents(&self) -> OrdSet<AgentId> {
        self.claim.contested(self.now)
    }

    fn may_overcommit(&self, framework_id: &FrameworkId) -> bool {
        self.hosted.contains(framework_id)
            && self.claim.get(self.now).is_some_and(|(queue, _)| queue != framework_id)
    }

    /// Returns what frameworks other than the queue neither use nor have on offer.
    fn left_by_others(&self, agent: &Agent, queue: &FrameworkId) -> Quantities {
        let offers = agent.offers.iter().filter_map(|id| self.offers.get(id));
        let held = agent.used.iter().chain(offers.map(|it| (it.framework_id(), &it.resources)));
        held.filter(|(id, _)| *id != queue).fold(usable(&agent.total), |left, (_, it)| left - &usable(it))
    }

    /// Returns the most that the framework may be offered in addition, or `None` if the claim sets no bound.
    fn allowance(&self, framework_id: &FrameworkId, agent_id: &AgentId, role: &str) -> Option<Quantities> {
        let (queue, request) = self.claim.get(self.now)?;
        let agent = self.agents.get(agent_id)?;
        if framework_id != queue {
            let claimed = quantities(request.claim.get(agent_id.as_str())?);
            let is_bound = !self.outranks(role, &request.claim_role);
            return is_bound.then(|| self.left_by_others(agent, queue) - &claimed);
        }
        let cap = quantities(request.offer_caps.get(role)?.get(agent_id.as_str())?);
        let offers = agent.offers.iter().filter_map(|id| self.offers.get(id));
        let own = offers.filter(|it| it.framework_id() == framework_id && it.role == role);
        Some(own.fold(cap, |left, it| left - &usable(&it.resources)))
    }

    /// Returns the part of an allocation that may be offered, if any, and passes the rest on to other frameworks.
    pub(super) fn apply_claim(
        &mut self,
        framework_id: &FrameworkId,
        allocation: AgentAllocation,
    ) -> Option<AgentAllocation> {
        let AgentAllocation { agent_id, role, resources } = &allocation;
        let allowance = self.allowance(framework_id, agent_id, role);
        let Some(allowance) = allowance.filter(|it| !it.contains(&usable(resources))) else {
            return Some(allocation);
        };
        let mut kept = trim(resources, allowance);
        // A service's replacement can do without CPUs on offer.
        if kept.mem().is_zero() || (kept.cpus().is_zero() && !self.may_overcommit(framework_id)) {
            kept = Resources::new();
        }
        self.claim.record_withheld(framework_id, agent_id);
        self.recover_offered(framework_id, agent_id, resources.clone() - &kept, None);
        self.allocator(AllocatorCall::PassOn {
            framework_id: framework_id.clone(),
            agent_id: agent_id.clone(),
            role: role.clone(),
        });
        (!kept.is_empty()).then_some(AgentAllocation { resources: kept, ..allocation })
    }
}

/// Shrinks the [`usable`] resources to `allowance`.
fn trim(resources: &Resources, mut allowance: Quantities) -> Resources {
    let mut entries: Vec<_> = resources.iter().cloned().collect();
    // A stateful service needs its own reservation.
    entries.sort_by_key(|it| !it.is_reserved());
    entries.retain_mut(|entry| {
        let Some(amount) = entry.scalar().filter(|_| !entry.is_revocable() && entry.disk().is_none()) else {
            return true;
        };
        let left = allowance.get(entry.name());
        allowance.set(entry.name().clone(), left - amount.min(left));
        entry.shrink(left)
    });
    entries.into_iter().collect()
}
