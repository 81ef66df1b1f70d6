//! A model of the master's offers, for tests and for replaying traces.

use mesos_api::Timestamp;
use mesos_api::resources::{Entry, Quantities, Resources, Value};
use mesos_api::v1::Offer;
use mesos_api::v1::resource::AllocationInfo;
use mesos_capacity::{AgentCapacity, Availability, Capacity, amounts, quantities};

use super::Planner;
use super::profile::sum;

/// Agents that offer whatever neither the planner's slots nor other frameworks use.
#[derive(Clone, Debug, Default)]
pub struct Model {
    /// Pass a copy to [`Planner::set_capacity`] at the start and after each change.
    pub capacity: Capacity,
    n_offers: u64,
}

impl Model {
    /// Adds an agent whose ID and hostname are `name`.
    pub fn add_agent(&mut self, name: &str, total: &Quantities) {
        let agent =
            AgentCapacity { host: name.to_owned(), total: amounts(total), ..AgentCapacity::default() };
        self.capacity.agents.insert(name.to_owned(), agent);
    }

    /// Offers all free resources to `role`.
    pub fn offer(&mut self, planner: &mut Planner, role: &str, now: Timestamp) {
        planner.take_declines();
        for (id, agent) in self.capacity.agents.iter().filter(|it| it.1.availability == Availability::Active)
        {
            let held = sum(planner.offers.quantities(id).values()) + &planner.used_on(id);
            let free =
                quantities(&agent.total) - &quantities(&agent.services) - &quantities(&agent.others) - &held;
            let resources: Resources =
                free.iter().map(|(name, it)| Entry::new(name, Value::Scalar(it))).collect();
            if resources.cpus().is_zero() {
                continue;
            }
            self.n_offers += 1;
            planner.offers.add(Offer {
                id: format!("{}-{}", now.0, self.n_offers).as_str().into(),
                agent_id: id.as_str().into(),
                hostname: agent.host.clone(),
                resources: resources.allocated(role).to_messages(),
                allocation_info: Some(AllocationInfo { role: Some(role.to_owned()) }),
                ..Offer::default()
            });
            planner.is_stale = true;
        }
    }
}
