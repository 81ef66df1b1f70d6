//! The naive allocator's offer rounds.

use std::collections::{BTreeMap, BTreeSet};

use libprocess::Time;

use super::{Client, Naive};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Tier {
    Expedited,
    Waiting,
    Declined,
}

#[derive(Default)]
pub(super) struct Round {
    declined: BTreeSet<Client>,
    first_decline: Option<Time>,
    expedited: bool,
}

#[derive(Default)]
pub(super) struct Rounds {
    pub(super) by_agent: BTreeMap<String, Round>,
    /// A client is idle at zero. A client without an entry has one decline left.
    declines_left: BTreeMap<Client, usize>,
    /// Declines since the last cycle of all agents.
    pub(super) n_declines: usize,
}

impl Rounds {
    pub(super) fn retain_clients(&mut self, keep: impl Fn(&Client) -> bool) {
        self.declines_left.retain(|client, _| keep(client));
        self.by_agent.values_mut().for_each(|round| round.declined.retain(&keep));
    }

    pub(super) fn offered(&mut self, agent: &str, tier: Tier) {
        if tier == Tier::Declined {
            self.by_agent.remove(agent);
        }
        if let Some(round) = self.by_agent.get_mut(agent) {
            round.expedited = tier == Tier::Expedited;
        }
    }
}

impl Naive {
    pub(crate) fn pass_on(&mut self, framework: &str, agent: &str, role: &str) {
        let client = (role.to_owned(), framework.to_owned());
        if !self.agents.contains_key(agent) || !self.clients().contains(&client) {
            return;
        }
        let round = self.rounds.by_agent.entry(agent.to_owned()).or_default();
        round.declined.insert(client.clone());
        round.first_decline.get_or_insert(self.now);
        round.expedited = false;
        let left = self.rounds.declines_left.entry(client).or_insert(1);
        *left = left.saturating_sub(1);
        self.rounds.n_declines += 1;
        self.candidates.insert(agent.to_owned());
    }

    pub(crate) fn show_demand(&mut self, framework: &str, role: &str) {
        let client = (role.to_owned(), framework.to_owned());
        if self.clients().contains(&client) {
            self.rounds.declines_left.insert(client, self.agents.len().clamp(1, 32));
        }
    }

    pub(super) fn revive_in_rounds(&mut self, framework: &str, roles: Vec<String>) {
        self.rounds.retain_clients(|(role, id)| id != framework || !roles.contains(role));
        roles.iter().for_each(|role| self.show_demand(framework, role));
    }

    pub(crate) fn change_usage(&mut self, agent: &str) {
        if let Some(mut round) = self.rounds.by_agent.remove(agent).filter(|round| round.expedited) {
            round.declined.retain(|client| self.is_idle(client));
            self.rounds.by_agent.insert(agent.to_owned(), Round { first_decline: None, ..round });
        }
    }

    fn is_idle(&self, client: &Client) -> bool {
        self.rounds.declines_left.get(client) == Some(&0)
    }

    /// Returns `None` if the client must wait for a cycle of all agents.
    pub(super) fn tier(&self, client: &Client, agent: &str, all_agents: bool) -> Option<Tier> {
        let Some(round) = self.rounds.by_agent.get(agent) else { return Some(Tier::Waiting) };
        let throttled = self.rounds.n_declines >= 256;
        let overdue = round.first_decline.is_some_and(|at| at + self.rules.interval / 10 <= self.now);
        if round.declined.contains(client) {
            all_agents.then_some(Tier::Declined)
        } else if (overdue || throttled) && !self.is_idle(client) {
            Some(Tier::Expedited)
        } else {
            (!throttled).then_some(Tier::Waiting)
        }
    }
}
