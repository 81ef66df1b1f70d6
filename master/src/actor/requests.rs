//! Operator requests, and state queries for in-process tests and tools.

use libprocess::{Context, Future, Promise, Time};
use mesos_api::v1::{AgentId, Unavailability};

use super::Master;
use crate::cluster::{InvariantViolation, OperatorError, OperatorRequest};

impl Master {
    /// Sets or clears an agent's planned unavailability. Returns false if the agent is unknown or this master
    /// may not act.
    pub fn set_unavailability(
        &mut self,
        agent_id: &AgentId,
        unavailability: Option<Unavailability>,
        ctx: &mut Context<Self>,
    ) -> bool {
        self.act(ctx, |cluster| cluster.set_unavailability(agent_id, unavailability)).unwrap_or(false)
    }

    /// Executes an operator request. The future resolves when the request has taken effect or was rejected.
    /// It is abandoned if this master is not the leader or loses leadership first.
    pub fn operate(
        &mut self,
        request: OperatorRequest,
        ctx: &mut Context<Self>,
    ) -> Future<Result<(), OperatorError>> {
        let (promise, answer) = Promise::new();
        self.n_requests += 1;
        let request_id = self.n_requests;
        self.requests.insert(request_id, promise);
        if self.act(ctx, |cluster| cluster.operate(request_id, request)).is_none() {
            self.requests.remove(&request_id);
        }
        answer
    }

    /// Returns the number of registered agents. This and the following methods are for in-process tests and
    /// tools.
    pub fn n_agents(&self) -> usize {
        self.cluster.agents.registered().len()
    }

    /// Returns the number of unreachable agents.
    pub fn n_unreachable_agents(&self) -> usize {
        self.cluster.agents.unreachable().len()
    }

    /// Checks the cluster state for consistency.
    ///
    /// # Errors
    ///
    /// Describes the first violated invariant.
    pub fn check_invariants(&self) -> Result<(), InvariantViolation> {
        self.cluster.check_invariants()
    }

    /// Returns this master's ID if it may act at `now`, by its node's clock.
    pub fn acts_as(&self, now: Time) -> Option<&str> {
        (self.serves() && self.holds_lease(now)).then_some(self.cluster.info.id.as_str())
    }

    /// Returns true if the agent is registered.
    pub fn has_agent(&self, id: &AgentId) -> bool {
        self.cluster.agents.get(id).is_some()
    }

    /// Returns true if the agent has been marked gone.
    pub fn is_gone(&self, id: &AgentId) -> bool {
        self.cluster.agents.gone().contains_key(id)
    }

    /// Returns the agents recovered from the registry that have not reregistered yet.
    pub fn recovered_agents(&self) -> Vec<AgentId> {
        self.cluster.agents.recovered().keys().cloned().collect()
    }
}
