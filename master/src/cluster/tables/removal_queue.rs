//! The queue of agents to mark unreachable, which `--agent_removal_rate_limit` limits.

use std::time::Duration;

use libprocess::{Limiter, Time};
use mesos_api::v1::AgentId;
use mesos_registry::ByAge;

/// Why an agent is marked unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RemovalCause {
    /// The agent missed too many pings.
    Unhealthy,
    /// The agent did not reregister after connection number `connection` broke.
    Disconnected { connection: u64 },
    /// The agent was recovered from the registry at failover and did not reregister.
    Missing,
}

/// At most one permit is reserved at a time.
#[derive(Debug, Default)]
pub(crate) struct RemovalQueue {
    limiter: Option<Limiter>,
    waiting: ByAge<RemovalCause>,
    has_reserved_permit: bool,
}

impl RemovalQueue {
    /// `limit` is a number of agents per duration. `None` means unlimited.
    pub(crate) fn new(limit: Option<(u32, Duration)>) -> Self {
        let limiter = limit.map(|(agents, per)| Limiter::new(agents, per));
        RemovalQueue { limiter, ..RemovalQueue::default() }
    }

    pub(crate) fn cause_of(&self, id: &AgentId) -> Option<RemovalCause> {
        self.waiting.get(id).copied()
    }

    /// Queues an agent. Returns false if it was queued already, and keeps its place.
    pub(crate) fn push(&mut self, id: &AgentId, cause: RemovalCause) -> bool {
        let Some(earlier) = self.waiting.get_mut(id) else {
            self.waiting.insert(id.clone(), cause);
            return true;
        };
        // Upgrade the cause, so that a pong no longer cancels the removal.
        if *earlier == RemovalCause::Unhealthy {
            *earlier = cause;
        }
        false
    }

    /// Dequeues an agent. Returns true if it was queued.
    pub(crate) fn cancel(&mut self, id: &AgentId) -> bool {
        self.waiting.remove(id).is_some()
    }

    /// Reserves a permit if an agent waits and none is reserved. Returns how long it takes until the permit may be used.
    pub(crate) fn reserve_permit(&mut self, now: Time) -> Option<Duration> {
        if self.has_reserved_permit || self.waiting.is_empty() {
            return None;
        }
        self.has_reserved_permit = true;
        Some(self.limiter.as_mut().map_or(Duration::ZERO, |limiter| limiter.reserve(now)))
    }

    /// Uses up the reserved permit, so that the next one can be reserved.
    pub(crate) fn spend_permit(&mut self) {
        self.has_reserved_permit = false;
    }

    /// Dequeues the oldest agent.
    pub(crate) fn pop(&mut self) -> Option<(AgentId, RemovalCause)> {
        self.waiting.pop()
    }
}
