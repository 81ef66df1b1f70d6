//! Finds the services that would not survive the loss of their machine, because no other has the memory or the GPUs for them.
//! CPUs are no such cause: a replacement [overcommits](super::overcommit) them.

use std::collections::BTreeMap;

use mesos_api::resources::Name;
use mesos_capacity::Occupancy;

use super::capacity::{Demand, ReportedAgent};
use super::ids::AgentId;
use super::{Instance, ManagedService, Services, constraints};
use crate::spec::PathId;

/// Why a service depends on one machine.
pub(super) struct Risk<'a> {
    pub(super) host: &'a str,
    /// What no other machine has free, such as `memory`.
    pub(super) lacking: &'static str,
}

impl ManagedService {
    /// Returns an instance of a service that runs on one machine, and could run on another.
    fn lone_instance(&self) -> Option<&Instance> {
        if self.is_global() || self.is_once() || self.status.schedule.is_some() || self.is_being_deleted {
            return None;
        }
        let mut running = self.placed_instances().filter(|instance| instance.is_running());
        let first = running.next()?;
        (!self.has_volumes(first) && running.all(|other| other.agent_id == first.agent_id)).then_some(first)
    }
}

impl Services {
    /// Moves the services of each machine to the others in turn, so that two services do not count on the same room.
    pub(super) fn risks(&self) -> BTreeMap<&PathId, Risk<'_>> {
        let mut by_agent: BTreeMap<&AgentId, Vec<_>> = BTreeMap::new();
        for (id, managed) in &self.all {
            if let Some(instance) = managed.lone_instance() {
                by_agent.entry(&instance.agent_id).or_default().push((id, managed, instance.host.as_str()));
            }
        }
        let mut risks = BTreeMap::new();
        for (lost, services) in by_agent {
            let mut after_moves = BTreeMap::new();
            for (id, managed, host) in services {
                if let Some(lacking) = self.try_move(managed, lost, &mut after_moves) {
                    risks.insert(id, Risk { host, lacking });
                }
            }
        }
        risks
    }

    /// Adds one instance to an agent other than `lost`. Returns what all suitable agents lack, if there are any.
    fn try_move<'a>(
        &'a self,
        managed: &ManagedService,
        lost: &AgentId,
        after_moves: &mut BTreeMap<&'a AgentId, Occupancy>,
    ) -> Option<&'static str> {
        let spec = managed.target_spec();
        let demand = Demand::of(spec, &managed.stack);
        let is_suitable = |agent: &ReportedAgent| {
            let region = self.settings.region.as_deref();
            agent.is_active
                && constraints::are_satisfied(
                    &spec.template.constraints,
                    &agent.description,
                    std::iter::empty(),
                    region,
                )
        };
        let mut lacking = None;
        for (id, agent) in self.capacity.agents.iter().filter(|(id, agent)| *id != lost && is_suitable(agent))
        {
            let occupancy = after_moves.get(id).unwrap_or(&agent.occupancy);
            let Some(gpus) = agent.gpus_beside(occupancy, &demand, true) else {
                lacking.get_or_insert("GPUs");
                continue;
            };
            let load = demand.load(&gpus);
            if !occupancy.firm.shortage(&load, &occupancy.total).get(&Name::MEM).is_zero() {
                lacking = Some("memory");
                continue;
            }
            after_moves.entry(id).or_insert_with(|| agent.occupancy.clone()).firm += &load;
            return None;
        }
        lacking
    }
}
