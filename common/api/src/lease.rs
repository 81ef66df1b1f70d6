//! Tasks that run at most once. Every other task keeps running while no master answers, and may overlap with its replacement.
//!
//! 1. Each agent asks the leader for a lease when it registers, and with each ping. The lease counts from the request.
//! 2. The agent passes it on to its supervisor, which starts a leased task only while the lease holds, and stops it before
//!    the lease expires, also if the agent is down.
//! 3. The leader marks an agent unreachable only after its lease has expired, and grants none after deciding to. A new leader
//!    waits at least a whole lease for the agents.
//!
//! So `TASK_UNREACHABLE` means that a leased task has stopped, and a framework needs no timer of its own.
//!
//! See Gray and Cheriton, "Leases: An Efficient Fault-Tolerant Mechanism for Distributed File Cache Consistency" (1989).

use std::time::Duration;

use crate::v1::{Label, Labels};

const LABEL_KEY: &str = "mesos.at_most_once";

/// Returns the label that gives a task a lease. With a custom executor, the first task decides for the whole container.
pub fn label() -> Label {
    Label { key: LABEL_KEY.to_owned(), value: Some("true".to_owned()) }
}

/// Returns whether a task's labels have that [`label`].
pub fn is_requested(labels: Option<&Labels>) -> bool {
    labels.is_some_and(|it| it.labels.contains(&label()))
}

/// How much longer an agent's leased tasks may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Remaining {
    /// Until their stop signal.
    pub stop: Duration,
    /// Until SIGKILL.
    pub kill: Duration,
}

impl Remaining {
    /// Returns what is left of a lease that was requested `age` ago. Its last tenth covers clock drift and the time to exit.
    pub fn of(lease: Duration, age: Duration) -> Remaining {
        Remaining { stop: (lease / 4 * 3).saturating_sub(age), kill: (lease / 10 * 9).saturating_sub(age) }
    }
}
