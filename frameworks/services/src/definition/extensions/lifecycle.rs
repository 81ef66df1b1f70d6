//! Where and when the instances of a service run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The scheduling mode, restart policy and start conditions of an app.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Lifecycle {
    /// Runs one instance on each agent that meets the constraints.
    pub global: bool,
    /// When an instance whose program has exited is started again.
    pub restart: Restart,
    /// The maximum number of restarts per instance with [`Restart::OnFailure`]. The instances share the total.
    pub max_restarts: Option<u32>,
    /// What each of the app's `dependencies` must reach before the app starts, by absolute ID.
    pub conditions: BTreeMap<String, DependencyCondition>,
}

/// When an instance whose program has exited is started again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Restart {
    /// After every exit.
    #[default]
    Always,
    /// Unless the exit status is 0.
    OnFailure,
    /// Never.
    No,
}

/// The state of a dependency that lets its dependents start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DependencyCondition {
    /// Its instances run.
    Started,
    /// Its instances are ready.
    #[default]
    Healthy,
    /// Its instances have exited with status 0.
    Completed,
}
