//! The end of a cycle: asks frameworks to leave agents with planned maintenance.

use std::collections::BTreeSet;

use crate::allocation::InverseAllocation;
use crate::tables::bits::Bits;
use crate::tables::keys::{AgentKey, FrameworkKey};
use crate::{Allocator, Time};

impl Allocator {
    /// Makes an inverse offer to each active framework that holds something on one of `agents`. Leaves out frameworks
    /// that have not answered the last one, and those with a filter.
    pub(super) fn make_inverse_offers(&mut self, agents: &Bits, now: Time) -> Vec<InverseAllocation> {
        self.inverse_filters.expire(now);
        let mut inverse_offers = Vec::new();
        for agent in agents.iter().map(AgentKey) {
            let state = &mut self.agents[agent.0];
            let Some(maintenance) = &mut state.maintenance else { continue };
            let holders: BTreeSet<FrameworkKey> =
                state.held.keys().map(|client| self.clients[client.0].framework).collect();
            for framework in holders {
                let known = &self.frameworks[framework.0];
                if known.active
                    && !self.inverse_filters.hide(framework, agent)
                    && maintenance.asked.insert(framework)
                {
                    inverse_offers.push(InverseAllocation {
                        framework_id: known.id.clone(),
                        agent_id: state.id.clone(),
                        unavailability: maintenance.unavailability,
                    });
                }
            }
        }
        inverse_offers
    }
}
