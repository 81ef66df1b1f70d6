//! Global services, which run one instance on each agent that meets their constraints.
//!
//! Only offers reveal a new agent, so the role of a global service is never suppressed.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::v1::Offer;

use super::ids::AgentId;
use super::offers::is_for_role;
use super::{Instance, Life, ManagedService, Services, Timestamp, constraints, is_in_maintenance};

/// An agent without an instance is forgotten after this many ticks without an offer. Longer than the offer filter.
const SILENT_TICKS_MAX: u8 = 20;

/// The agents that a global service knows, by ID.
#[derive(Debug, Clone, Default)]
pub(super) struct Coverage(BTreeMap<AgentId, Sighting>);

#[derive(Debug, Clone, Default)]
struct Sighting {
    /// Whether the constraints exclude the agent.
    is_excluded: bool,
    n_silent_ticks: u8,
}

impl Coverage {
    pub(super) fn excludes(&self, agent: &str) -> bool {
        self.0.get(agent).is_some_and(|it| it.is_excluded)
    }

    pub(super) fn forget(&mut self, agent: &str) {
        self.0.remove(agent);
    }
}

impl ManagedService {
    pub(crate) fn is_global(&self) -> bool {
        self.target_spec().mode.is_global()
    }

    /// Returns the IDs of the agents that should have an instance.
    pub(super) fn update_coverage(&mut self, is_vacating: impl Fn(&str) -> bool) -> BTreeSet<AgentId> {
        // A full agent makes no offers, and must not lose its place while its instance restarts.
        for instance in self.instances.values().filter(|it| it.is_active() && !it.is_evicted) {
            self.coverage.0.entry(instance.agent_id.clone()).or_default().n_silent_ticks = 0;
        }
        self.coverage.0.retain(|agent, it| it.n_silent_ticks < SILENT_TICKS_MAX && !is_vacating(agent));
        let eligible = self.coverage.0.iter().filter(|(_, it)| !it.is_excluded).map(|(agent, _)| agent);
        // New constraints remove no instance until they have proven to match some agent.
        let is_proven =
            self.placed_instances().any(|it| it.template_id == self.status.template_id && it.is_stable());
        let kept = self.placed_instances().filter(|it| match it.life {
            Life::Unreachable { .. } => true,
            _ => !is_proven && it.is_active() && !it.is_evicted,
        });
        eligible.chain(kept.map(|it| &it.agent_id)).cloned().collect()
    }

    /// Returns whether `agent` already has its instance of `template_id`, or has that instance's volumes. An old version
    /// only fills gaps, so any proven instance makes it unnecessary.
    pub(super) fn covers(&self, agent: &str, template_id: Timestamp) -> bool {
        let mut here = self.instances.values().filter(|it| it.agent_id == agent);
        let suffices = |it: &Instance| {
            it.template_id == template_id
                || (template_id != self.status.template_id && it.is_proven(self.status.template_id))
        };
        here.any(|it| (suffices(it) && !it.is_being_killed()) || !it.volumes.is_empty())
    }
}

impl Services {
    /// Tells the global services about the agents of `offers`.
    pub(super) fn discover_agents(&mut self, offers: &[Offer], now: Timestamp) {
        for id in self.global.clone() {
            let Some(managed) = self.all.get_mut(&id) else { continue };
            let (service, region) = (managed.target_spec().clone(), self.settings.region.as_deref());
            for offer in offers.iter().filter(|it| is_for_role(it, &service) && !is_in_maintenance(it, now)) {
                let is_excluded = !constraints::are_satisfied(
                    &service.template.constraints,
                    offer,
                    std::iter::empty(),
                    region,
                );
                managed
                    .coverage
                    .0
                    .insert(AgentId::from(&offer.agent_id), Sighting { is_excluded, n_silent_ticks: 0 });
            }
            if self.update_wanted(&id) {
                self.drive(&id, now);
            }
        }
    }

    /// Removes the agents that have left from the global services.
    pub(super) fn expire_agents(&mut self, now: Timestamp) {
        for id in self.global.clone() {
            let Some(managed) = self.all.get_mut(&id) else { continue };
            managed.coverage.0.values_mut().for_each(|it| it.n_silent_ticks += 1);
            if self.update_wanted(&id) {
                self.drive(&id, now);
            }
        }
    }
}
