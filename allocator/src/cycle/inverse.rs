//! The last step of a cycle: inverse offers for agents with scheduled maintenance.

use std::collections::BTreeSet;

use crate::allocation::InverseAllocation;
use crate::tables::bits::BitSet;
use crate::tables::keys::{AgentKey, FrameworkKey};
use crate::{Allocator, Time};

impl Allocator {
    /// Makes an inverse offer to each active framework that holds resources on one of `agents`. Skips
    /// frameworks with an outstanding inverse offer or an inverse offer filter.
    pub(super) fn make_inverse_offers(&mut self, agents: &BitSet, now: Time) -> Vec<InverseAllocation> {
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
