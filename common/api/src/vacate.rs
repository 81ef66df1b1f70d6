//! Lets a scheduler move its tasks off an agent before they are killed. Not part of Apache Mesos.
//!
//! A framework opts in with [`label`]. Each [`ProblemRequest`](crate::problems::ProblemRequest) then lists the agents
//! to vacate, and a drain waits a bounded time for the framework's tasks before it kills the rest.

use serde::{Deserialize, Serialize};

use crate::v1::{FrameworkInfo, Label};

const LABEL_KEY: &str = "mesos.vacates_agents";

/// Why tasks should leave an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum VacateReason {
    /// The agent is draining. Tasks that stay are killed.
    Drain,
    /// The agent's maintenance window is open or about to open. Tasks that stay run until the machine goes down.
    Maintenance,
}

/// Returns the `FrameworkInfo` label of a scheduler that vacates agents.
pub fn label() -> Label {
    Label { key: LABEL_KEY.to_owned(), value: Some("true".to_owned()) }
}

/// Returns whether the framework has the [`label`].
pub fn is_supported(framework: &FrameworkInfo) -> bool {
    framework.labels.as_ref().is_some_and(|it| it.labels.contains(&label()))
}
