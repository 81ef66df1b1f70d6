//! What this scheduler has learned from the checks of an instance's latest launch. None of it is stored.

use serde_json::Value;

/// See the module.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Checks {
    has_been_healthy: bool,
    awaits_result: bool,
    has_been_ready: bool,
    readiness_result: Option<Value>,
}

impl Checks {
    /// Returns what a new scheduler assumes of a stored instance, until the first results arrive.
    pub(crate) fn assumed(is_running: bool, is_stable: bool) -> Checks {
        Checks {
            has_been_healthy: is_running,
            awaits_result: true,
            has_been_ready: is_stable,
            readiness_result: None,
        }
    }

    /// Returns whether all health checks have passed at some time.
    pub(crate) fn has_been_healthy(&self) -> bool {
        self.has_been_healthy
    }

    /// Returns whether no health check has had a result since the scheduler started.
    pub(crate) fn awaits_result(&self) -> bool {
        self.awaits_result
    }

    /// Returns whether the readiness check has passed. It need not pass again.
    pub(crate) fn has_been_ready(&self) -> bool {
        self.has_been_ready
    }

    /// Returns the latest result of the readiness check.
    pub(crate) fn readiness_result(&self) -> Option<&Value> {
        self.readiness_result.as_ref()
    }

    pub(crate) fn note_health(&mut self, is_healthy: bool) {
        self.awaits_result = false;
        self.has_been_healthy |= is_healthy;
    }

    pub(crate) fn note_readiness(&mut self, is_ready: bool, result: Value) {
        self.has_been_ready |= is_ready;
        self.readiness_result = Some(result);
    }
}
