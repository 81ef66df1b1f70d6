//! Scheduled agent maintenance and inverse offer state.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::v1::allocator::InverseOfferStatus;
use mesos_api::v1::{FrameworkId, Unavailability};

use crate::tables::keys::{AgentKey, FrameworkKey};
use crate::{InvariantViolation, Time};

/// An agent's scheduled maintenance.
#[derive(Clone, Debug)]
pub(crate) struct Maintenance {
    pub(crate) unavailability: Unavailability,
    /// Each framework's latest inverse offer response.
    pub(crate) statuses: BTreeMap<FrameworkId, InverseOfferStatus>,
    /// Frameworks with an outstanding inverse offer.
    pub(crate) asked: BTreeSet<FrameworkKey>,
}

impl Maintenance {
    pub(crate) fn new(unavailability: Unavailability) -> Maintenance {
        Maintenance { unavailability, statuses: BTreeMap::new(), asked: BTreeSet::new() }
    }
}

/// Inverse offer filters, which suppress inverse offers to a framework for an agent until they expire.
#[derive(Clone, Debug, Default)]
pub(crate) struct InverseFilters {
    until: BTreeMap<(FrameworkKey, AgentKey), Time>,
    by_agent: BTreeSet<(AgentKey, FrameworkKey)>,
    expiries: BTreeSet<(Time, FrameworkKey, AgentKey)>,
}

impl InverseFilters {
    /// Installs a filter. If the pair already has one, the later expiry wins.
    pub(crate) fn refuse(&mut self, framework: FrameworkKey, agent: AgentKey, until: Time) {
        if self.until.get(&(framework, agent)).is_some_and(|longer| *longer >= until) {
            return;
        }
        self.drop_pair(framework, agent);
        self.until.insert((framework, agent), until);
        self.by_agent.insert((agent, framework));
        self.expiries.insert((until, framework, agent));
    }

    pub(crate) fn hide(&self, framework: FrameworkKey, agent: AgentKey) -> bool {
        self.until.contains_key(&(framework, agent))
    }

    /// Removes expired filters. As with offer filters, a filter that expires exactly at `now` still applies.
    pub(crate) fn expire(&mut self, now: Time) {
        while let Some(&(until, framework, agent)) = self.expiries.first()
            && until < now
        {
            self.drop_pair(framework, agent);
        }
    }

    pub(crate) fn drop_framework(&mut self, framework: FrameworkKey) {
        let all = (framework, AgentKey(0))..=(framework, AgentKey(usize::MAX));
        let agents: Vec<AgentKey> = self.until.range(all).map(|((_, agent), _)| *agent).collect();
        agents.into_iter().for_each(|agent| self.drop_pair(framework, agent));
    }

    pub(crate) fn drop_agent(&mut self, agent: AgentKey) {
        let all = (agent, FrameworkKey(0))..=(agent, FrameworkKey(usize::MAX));
        let frameworks: Vec<FrameworkKey> = self.by_agent.range(all).map(|(_, it)| *it).collect();
        frameworks.into_iter().for_each(|framework| self.drop_pair(framework, agent));
    }

    fn drop_pair(&mut self, framework: FrameworkKey, agent: AgentKey) {
        if let Some(until) = self.until.remove(&(framework, agent)) {
            self.by_agent.remove(&(agent, framework));
            self.expiries.remove(&(until, framework, agent));
        }
    }

    pub(crate) fn check_invariants(&self) -> Result<(), InvariantViolation> {
        let indexed = self.until.iter().all(|(&(framework, agent), until)| {
            self.by_agent.contains(&(agent, framework)) && self.expiries.contains(&(*until, framework, agent))
        });
        if indexed && self.by_agent.len() == self.until.len() && self.expiries.len() == self.until.len() {
            Ok(())
        } else {
            Err(InvariantViolation::InverseFilterIndexMismatch)
        }
    }
}
