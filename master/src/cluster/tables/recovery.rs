//! How long a new leader waits for the agents in the registry.

use std::time::Duration;

use libprocess::Time;

use crate::cluster::ClusterConfig;

/// How long after a failover `--recovery_agent_removal_limit` may be exceeded before the master exits. After a
/// power failure, agents can boot minutes later than the masters.
const REMOVAL_LIMIT_TIMEOUT: Duration = Duration::from_mins(10);
const REMOVAL_LIMIT_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// This master's recovery of the registry.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    at: Time,
    n_admitted: usize,
    /// How long this master has waited beyond `recovery_timeout` because too many agents were missing.
    extension: Duration,
}

/// What to do about the agents that have not reregistered in time.
pub(crate) enum MissingAgents {
    Remove,
    /// Decide again after this time.
    Wait(Duration),
    /// The master must exit, for this reason.
    Exit(String),
}

impl Recovery {
    /// The registry held `n_admitted` agents at the monotonic time `at`.
    pub(crate) fn new(at: Time, n_admitted: usize) -> Recovery {
        Recovery { at, n_admitted, extension: Duration::ZERO }
    }

    pub(crate) fn at(&self) -> Time {
        self.at
    }

    pub(crate) fn decide(&mut self, n_missing: usize, config: &ClusterConfig) -> MissingAgents {
        let limit = config.recovery_agent_removal_limit;
        if n_missing as f64 / self.n_admitted.max(1) as f64 <= limit {
            return MissingAgents::Remove;
        }
        if config.recovery_timeout + self.extension < REMOVAL_LIMIT_TIMEOUT {
            self.extension += REMOVAL_LIMIT_CHECK_INTERVAL;
            return MissingAgents::Wait(REMOVAL_LIMIT_CHECK_INTERVAL);
        }
        MissingAgents::Exit(format!(
            "{n_missing} of the {} agents in the registry did not reregister; --recovery_agent_removal_limit allows {:.0}%",
            self.n_admitted,
            limit * 100.0
        ))
    }
}
