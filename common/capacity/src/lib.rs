//! The messages with which the batch queue learns the cluster's capacity and claims a part of it.
//!
//! Offers show only what is free now. To refuse impossible jobs and to plan ahead, a scheduler also needs the agents'
//! totals and the usage of other frameworks. See `docs/batch-scheduling.md`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use libprocess::{Ask, Message};
use mesos_api::Timestamp;
use mesos_api::resources::{Quantities, Scalar};
use mesos_api::v1::Unavailability;
use serde::{Deserialize, Serialize};

/// Scalar resources by name: `cpus`, `gpus`, `mem` in MiB, and others.
pub type Amounts = BTreeMap<String, f64>;

/// Converts quantities to their form in messages.
pub fn amounts(quantities: &Quantities) -> Amounts {
    quantities.iter().map(|(name, amount)| (name.to_string(), amount.to_f64())).collect()
}

/// The inverse of [`amounts`]. Omits amounts that are not valid scalars.
pub fn quantities(amounts: &Amounts) -> Quantities {
    amounts.iter().filter_map(|(name, amount)| Some((name, Scalar::from_f64(*amount).ok()?))).collect()
}

/// The end of a period that has no end. It is in the year 8307, so it can still be serialized.
pub const NEVER: Timestamp = Timestamp(200_000_000_000_000);

/// Returns the period of planned maintenance. Without a duration, it lasts until [`NEVER`].
pub fn maintenance_window(planned: Unavailability) -> Range<Timestamp> {
    let ms = |nanos: i64| u64::try_from(nanos / 1_000_000).unwrap_or(0);
    let start = ms(planned.start.nanoseconds);
    Timestamp(start)..planned.duration.map_or(NEVER, |it| Timestamp(start + ms(it.nanoseconds)))
}

/// Asks the master for the [`Capacity`], and replaces the previous request's claim and caps. They expire after a few
/// seconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Message)]
#[message(name = "mesos.CapacityRequest")]
pub struct CapacityRequest {
    /// The queue's framework. An `ask` comes from a temporary address, which does not identify it.
    pub framework_id: String,
    /// What the first waiting job needs, by agent ID. Other frameworks may together hold only the rest of each agent.
    pub claim: BTreeMap<String, Amounts>,
    /// The role of that job. The claim does not bind roles with a higher priority.
    pub claim_role: String,
    /// The most that the sender wants to be offered, by role and agent ID. Offers count against quota, so a large offer
    /// of one agent could keep a gang from being offered its other agents.
    pub offer_caps: BTreeMap<String, BTreeMap<String, Amounts>>,
}

impl Ask for CapacityRequest {
    type Reply = Capacity;

    fn reply_format() -> libprocess::ReplyFormat<Capacity> {
        libprocess::ReplyFormat::message()
    }
}

/// The cluster without the tasks of the framework that asked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Message)]
#[message(name = "mesos.Capacity")]
pub struct Capacity {
    /// The master's `--cluster`, or empty.
    pub cluster_name: String,
    /// How long an agent may be silent before the master marks it unreachable.
    pub agent_timeout: Duration,
    /// By agent ID.
    pub agents: BTreeMap<String, AgentCapacity>,
    /// Whether `agents` lacks an agent that recently became unreachable under an earlier leader. The registry keeps only its ID.
    pub has_unknown_agents: bool,
    /// The roles that have a weight, a quota or tasks.
    pub roles: BTreeMap<String, RoleCapacity>,
}

/// An agent's non-revocable scalar resources.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AgentCapacity {
    /// Need not be unique.
    pub host: String,
    /// In the syntax of the agent's `--attributes`.
    pub attributes: String,
    /// The region and the zone.
    pub domain: Option<(String, String)>,
    /// Whether its resources are offered.
    pub availability: Availability,
    /// See [`maintenance_window`].
    pub maintenance: Option<Range<Timestamp>>,
    /// Includes reserved resources.
    pub total: Amounts,
    /// Used by services, which are not expected to terminate.
    pub services: Amounts,
    /// Used by the remaining frameworks.
    pub others: Amounts,
    /// Reserved and unused, by role.
    pub reserved: BTreeMap<String, Amounts>,
    /// Whether the claim has kept resources of this agent from another framework.
    pub is_contested: bool,
}

/// Whether an agent's resources are offered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Availability {
    /// They are.
    #[default]
    Active,
    /// Deactivated or unhealthy. Its tasks keep running.
    Inactive,
    /// Disconnected, unreachable or drained.
    Down,
}

/// A role's entitlement and usage.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RoleCapacity {
    /// Defaults to 1.
    pub weight: Option<f64>,
    /// Among roles with the same parent, the highest is served first.
    pub priority: i32,
    /// The quota's guarantees.
    pub guarantees: Amounts,
    /// The quota's limits. A missing resource is unlimited.
    pub limits: Amounts,
    /// Excludes descendant roles.
    pub used: Amounts,
}
