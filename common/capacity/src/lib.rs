//! Who holds what of each agent, as the master tells the batch queue and the scheduler of services.
//!
//! Offers show only what is free now. To refuse impossible jobs and to plan ahead, a scheduler also needs the agents'
//! totals and the usage of other frameworks. See `docs/batch-scheduling.md`.

mod load;
mod occupancy;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use libprocess::{Ask, Message};
use mesos_api::Timestamp;
use mesos_api::resources::{Quantities, Scalar};
use mesos_api::v1::domain_info::FaultDomain;
use mesos_api::v1::domain_info::fault_domain::{RegionInfo, ZoneInfo};
use mesos_api::v1::{DomainInfo, Offer, Unavailability};
use serde::{Deserialize, Serialize};

pub use self::load::Load;
pub use self::occupancy::{Occupancy, PreemptibleTask};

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
    /// The sender's framework. An `ask` comes from a temporary address, which does not identify it.
    pub framework_id: String,
    /// Whether the sender is the batch queue. It keeps track of its own tasks, and only it has a claim and caps.
    pub is_from_queue: bool,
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

/// The cluster. The batch queue gets it without its own tasks.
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
    /// The tasks among `services` and `others` that share GPUs.
    pub sharing: Load,
    /// Not among `others`.
    pub preemptible: Vec<PreemptibleTask>,
    /// The memory of its smallest GPU in MiB, or 0 if that is unknown. `None` if it cannot share GPUs.
    pub gpu_mib: Option<u64>,
    /// What the first waiting job has claimed.
    pub claimed: Amounts,
    /// Whether it is outside the master's whitelist or region, so that no job may run there.
    pub is_withheld: bool,
    /// Reserved and unused, by role.
    pub reserved: BTreeMap<String, Amounts>,
    /// Whether the claim has kept resources of this agent from another framework.
    pub is_contested: bool,
}

impl AgentCapacity {
    /// Returns an offer of the agent `id` without resources, against which constraints can be checked.
    pub fn description(&self, id: &str) -> Offer {
        let domain = |(region, zone)| DomainInfo {
            fault_domain: Some(FaultDomain {
                region: RegionInfo { name: region },
                zone: ZoneInfo { name: zone },
            }),
        };
        Offer {
            agent_id: id.into(),
            hostname: self.host.clone(),
            attributes: mesos_api::attributes::parse(&self.attributes).unwrap_or_default(),
            domain: self.domain.clone().map(domain),
            ..Offer::default()
        }
    }

    /// Returns who holds what of the agent.
    pub fn occupancy(&self) -> Occupancy {
        let resources = quantities(&self.services) + &quantities(&self.others);
        let firm = Load { resources, shares: self.sharing.shares.clone() };
        Occupancy { total: quantities(&self.total), firm, preemptible: self.preemptible.clone() }
    }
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
    /// Excludes descendant roles. A GPU that the services of a stack share counts as a whole one.
    pub used: Amounts,
}
