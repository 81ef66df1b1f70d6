//! The body of `/views/why`, which explains why resources are not offered.

use serde::{Deserialize, Serialize};

/// What an [`WhyResponse`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum About {
    /// Why a framework receives no offers.
    Framework,
    /// Why an agent is not used.
    Agent,
    /// Whether any agent has room for the given resources.
    Demand,
}

/// A human-readable explanation, with its reasons and possible remedies.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WhyResponse {
    /// The kind of subject.
    pub about: About,
    /// Framework name, agent hostname, or the requested resources in text form.
    pub name: String,
    /// Framework ID or agent ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The role in which the framework is closest to receiving an offer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Whether an offer will be made, or the requested resources fit.
    pub good: bool,
    /// The conclusion, in one or two sentences.
    pub answer: String,
    /// Number of agents considered.
    pub n_agents: usize,
    /// Agents grouped by cause. For [`About::Agent`], one entry per framework and role.
    pub reasons: Vec<Reason>,
    /// Changes that would lead to offers.
    pub help: Vec<Suggestion>,
    /// Top-level roles with active frameworks, in allocation order.
    pub turns: Vec<RoleShare>,
}

/// A cause shared by a group of agents.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Reason {
    /// Number of agents in the group.
    pub agents: usize,
    /// The cause. For [`About::Agent`], the framework name.
    pub because: String,
    /// Further facts. May be empty.
    pub detail: String,
}

/// A suggested remedy.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Suggestion {
    /// The change to make.
    pub what: String,
    /// What it would achieve, or how to make it. May be empty.
    pub effect: String,
    /// The role whose weight or quota should be changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
}

/// The position of a top-level role in the DRF order.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RoleShare {
    /// Role name.
    pub role: String,
    /// Dominant share of the cluster, from 0 to 1.
    pub share: f64,
    /// DRF weight.
    pub weight: f64,
    /// The role with the highest priority is offered resources first.
    pub priority: i32,
    /// `share / weight`. Among equal priorities, the role with the smallest value is offered resources first.
    pub weighted: f64,
}
