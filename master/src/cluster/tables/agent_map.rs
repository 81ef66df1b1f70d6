//! The table of registered agents.

use std::sync::Arc;

use imbl::{HashMap, OrdMap, Vector};
use mesos_api::v1::AgentId;

use crate::cluster::records::agent::Agent;

/// Agents in the order of their IDs, with lookup in constant time. Cloning copies no agents.
///
/// Almost every event looks up an agent several times. A search tree alone would miss the cache at most comparisons,
/// because IDs are long strings on the heap.
#[derive(Debug, Clone, Default)]
pub struct AgentMap {
    agents: Vector<Arc<Agent>>,
    /// Positions in `agents`. Never iterated, because hash map order is nondeterministic.
    by_id: HashMap<AgentId, usize>,
    /// The same positions, for iteration.
    in_order: OrdMap<AgentId, usize>,
}

impl AgentMap {
    /// Returns the number of agents.
    pub fn len(&self) -> usize {
        self.agents.len()
    }

    /// Returns whether there is no agent.
    pub fn is_empty(&self) -> bool {
        self.agents.is_empty()
    }

    /// Returns the agent with this ID.
    pub fn get(&self, id: &AgentId) -> Option<&Arc<Agent>> {
        self.agents.get(*self.by_id.get(id)?)
    }

    /// Copy-on-write: readers that hold the agent keep the old version.
    pub(crate) fn get_mut(&mut self, id: &AgentId) -> Option<&mut Agent> {
        self.agents.get_mut(*self.by_id.get(id)?).map(Arc::make_mut)
    }

    /// Adds an agent, and returns the agent that had its ID.
    pub(crate) fn insert(&mut self, agent: Arc<Agent>) -> Option<Arc<Agent>> {
        if let Some(&at) = self.by_id.get(&agent.id) {
            return Some(self.agents.set(at, agent));
        }
        self.set_position(&agent.id, self.agents.len());
        self.agents.push_back(agent);
        None
    }

    /// Removes an agent. The last agent takes its position.
    pub(crate) fn remove(&mut self, id: &AgentId) -> Option<Arc<Agent>> {
        let at = self.by_id.remove(id)?;
        self.in_order.remove(id);
        let last = self.agents.pop_back()?;
        if at == self.agents.len() {
            return Some(last);
        }
        self.set_position(&last.id, at);
        Some(self.agents.set(at, last))
    }

    fn set_position(&mut self, id: &AgentId, at: usize) {
        self.by_id.insert(id.clone(), at);
        self.in_order.insert(id.clone(), at);
    }

    /// Iterates over the IDs and their agents.
    pub fn iter(&self) -> impl Iterator<Item = (&AgentId, &Arc<Agent>)> {
        self.in_order.iter().map(|(id, at)| (id, &self.agents[*at]))
    }

    /// Iterates over the IDs.
    pub fn keys(&self) -> impl Iterator<Item = &AgentId> {
        self.in_order.keys()
    }

    /// Iterates over the agents.
    pub fn values(&self) -> impl Iterator<Item = &Arc<Agent>> {
        self.iter().map(|(_, agent)| agent)
    }

    /// Iterates over the agents whose IDs start with `prefix`.
    pub(crate) fn with_prefix(&self, prefix: String) -> impl Iterator<Item = &Agent> {
        let from = self.in_order.range(AgentId::from(prefix.as_str())..);
        from.take_while(move |(id, _)| id.as_str().starts_with(&prefix)).map(|(_, at)| &*self.agents[*at])
    }

    /// Replaces each agent with the result of `change`, which must keep the ID.
    pub(crate) fn map(&self, change: impl FnMut(&Arc<Agent>) -> Arc<Agent>) -> AgentMap {
        AgentMap { agents: self.agents.iter().map(change).collect(), ..self.clone() }
    }
}
