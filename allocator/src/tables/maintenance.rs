//! Planned maintenance of agents, and what frameworks have answered to it.

use std::collections::{BTreeMap, BTreeSet};

use api::v1::allocator::InverseOfferStatus;
use api::v1::{FrameworkId, Unavailability};

use crate::Time;
use crate::tables::keys::{AgentKey, FrameworkKey};

/// The planned maintenance of an agent.
#[derive(Clone, Debug)]
pub(crate) struct Maintenance {
    pub(crate) unavailability: Unavailability,
    /// The last answer of each framework.
    pub(crate) statuses: BTreeMap<FrameworkId, InverseOfferStatus>,
    /// Frameworks that were asked and have not answered.
    pub(crate) asked: BTreeSet<FrameworkKey>,
}

impl Maintenance {
    pub(crate) fn new(unavailability: Unavailability) -> Maintenance {
        Maintenance { unavailability, statuses: BTreeMap::new(), asked: BTreeSet::new() }
    }
}

/// Filters of inverse offers: until when not to ask a framework about an agent.
#[derive(Clone, Debug, Default)]
pub(crate) struct InverseFilters {
    until: BTreeMap<(FrameworkKey, AgentKey), Time>,
    by_agent: BTreeSet<(AgentKey, FrameworkKey)>,
    ends: BTreeSet<(Time, FrameworkKey, AgentKey)>,
}

impl InverseFilters {
    /// The longer of two filters of one pair holds.
    pub(crate) fn refuse(&mut self, framework: FrameworkKey, agent: AgentKey, until: Time) {
        if self.until.get(&(framework, agent)).is_some_and(|longer| *longer >= until) {
            return;
        }
        self.drop_pair(framework, agent);
        self.until.insert((framework, agent), until);
        self.by_agent.insert((agent, framework));
        self.ends.insert((until, framework, agent));
    }

    pub(crate) fn hide(&self, framework: FrameworkKey, agent: AgentKey) -> bool {
        self.until.contains_key(&(framework, agent))
    }

    /// A filter that ends at `now` still holds, like a refusal of an offer.
    pub(crate) fn expire(&mut self, now: Time) {
        while let Some(&(until, framework, agent)) = self.ends.first()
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
            self.ends.remove(&(until, framework, agent));
        }
    }

    pub(crate) fn check_invariants(&self) -> Result<(), String> {
        let indexed = self.until.iter().all(|(&(framework, agent), until)| {
            self.by_agent.contains(&(agent, framework)) && self.ends.contains(&(*until, framework, agent))
        });
        if indexed && self.by_agent.len() == self.until.len() && self.ends.len() == self.until.len() {
            Ok(())
        } else {
            Err("the indices of inverse filters disagree".to_owned())
        }
    }
}
