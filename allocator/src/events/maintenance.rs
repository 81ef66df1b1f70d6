//! Maintenance events: scheduled unavailability and responses to inverse offers.

use std::collections::BTreeMap;
use std::time::Duration;

use mesos_api::v1::allocator::InverseOfferStatus;
use mesos_api::v1::{AgentId, Filters, FrameworkId, Unavailability};

use super::Result;
use crate::tables::filters::filter_duration;
use crate::tables::keys::{AgentKey, FrameworkKey};
use crate::tables::maintenance::Maintenance;
use crate::{Allocator, Time};

impl Allocator {
    /// Sets or clears the agent's unavailability and discards earlier inverse offer responses. The agent
    /// becomes a candidate.
    ///
    /// # Errors
    ///
    /// Returns `UnknownAgent` if the agent has not been added.
    pub fn update_unavailability(
        &mut self,
        agent_id: &AgentId,
        unavailability: Option<&Unavailability>,
    ) -> Result<()> {
        let agent = self.agent(agent_id)?;
        self.set_unavailability(agent, unavailability);
        // The next cycle offers a candidate to every client, including clients that are waiting for the next
        // interval.
        self.unsettled.insert(agent.0);
        self.consider(agent);
        Ok(())
    }

    /// Records a framework's response to an inverse offer. A `status` of `None` means that the inverse offer
    /// was rescinded. `filters` sets how long to wait before sending another.
    ///
    /// # Errors
    ///
    /// Returns `UnknownAgent` or `UnknownFramework`. An agent without scheduled maintenance is not an error.
    pub fn update_inverse_offer(
        &mut self,
        now: Time,
        agent_id: &AgentId,
        framework_id: &FrameworkId,
        status: Option<&InverseOfferStatus>,
        filters: Option<&Filters>,
    ) -> Result<()> {
        let (agent, framework) = (self.agent(agent_id)?, self.framework(framework_id)?);
        if let Some(maintenance) = &mut self.agents[agent.0].maintenance {
            maintenance.asked.remove(&framework);
            if let Some(status) = status {
                maintenance.statuses.insert(framework_id.clone(), status.clone());
            }
        }
        let duration = filters.and_then(|it| filter_duration(it.refuse_seconds(), Duration::ZERO));
        if let Some(duration) = duration {
            self.inverse_filters.refuse(framework, agent, now + duration);
        }
        Ok(())
    }

    /// Returns each framework's latest inverse offer response, by agent.
    pub fn inverse_offer_statuses(&self) -> BTreeMap<AgentId, BTreeMap<FrameworkId, InverseOfferStatus>> {
        let planned = self.maintained.iter().map(|agent| &self.agents[agent]);
        let statuses = planned.filter_map(|agent| {
            let maintenance = agent.maintenance.as_ref()?;
            Some((agent.id.clone(), maintenance.statuses.clone()))
        });
        statuses.collect()
    }

    pub(crate) fn set_unavailability(&mut self, agent: AgentKey, unavailability: Option<&Unavailability>) {
        self.inverse_filters.drop_agent(agent);
        let maintenance = unavailability.map(|it| Box::new(Maintenance::new(*it)));
        if maintenance.is_some() {
            self.maintained.insert(agent.0)
        } else {
            self.maintained.remove(agent.0)
        }
        self.agents[agent.0].maintenance = maintenance;
    }

    pub(crate) fn forget_inverse_offers(&mut self, framework: FrameworkKey, id: &FrameworkId) {
        self.inverse_filters.drop_framework(framework);
        for agent in self.maintained.iter() {
            if let Some(maintenance) = &mut self.agents[agent].maintenance {
                maintenance.asked.remove(&framework);
                maintenance.statuses.remove(id);
            }
        }
    }
}
