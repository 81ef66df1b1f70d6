//! The reasons why an agent is or is not offered to a framework, and their descriptions.

use std::fmt;

use serde::Serialize;

use super::Standing;
use super::format::Numbers;

/// The description of an empty set of resources.
pub(super) const NOTHING: &str = "nothing";

/// The category of reason why an agent is or is not offered to a framework in a role. If several apply, the
/// first one found is reported. Groups are listed in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    WouldBeOffered,
    NotTakingTurns,
    Holds,
    NothingLeft,
    AgentInactive,
    NotWhitelisted,
    NeedsGpuResources,
    NeedsRegionAware,
    AgentLacksMultiRole,
    AgentLacksHierarchicalRole,
    ExcludedByConstraints,
    ReservedToOthers,
    NeedsOtherCapability,
    BelowMinimum,
    Refused,
    HeldBack,
    OverLimit,
}

impl Kind {
    /// Returns a human-readable description.
    pub fn text(self) -> &'static str {
        match self {
            Kind::WouldBeOffered => {
                "would be offered in the next cycle, unless another framework takes it first"
            }
            Kind::NotTakingTurns => "would be offered if the framework were active in this role",
            Kind::Holds => "nothing is left, and the framework is offered or uses some of it",
            Kind::NothingLeft => "nothing is left: other frameworks are offered it or use it",
            Kind::AgentInactive => {
                "the agent is disconnected, unhealthy, draining, or deactivated by an operator"
            }
            Kind::NotWhitelisted => "the agent's hostname is not on the whitelist",
            Kind::NeedsGpuResources => {
                "the agent has gpus, and the framework lacks the capability GPU_RESOURCES"
            }
            Kind::NeedsRegionAware => {
                "the agent is in another region, and the framework lacks the capability REGION_AWARE"
            }
            Kind::AgentLacksMultiRole => {
                "the framework has the capability MULTI_ROLE, and the agent is too old for it"
            }
            Kind::AgentLacksHierarchicalRole => {
                "the role has a parent role, and the agent is too old for that"
            }
            Kind::ExcludedByConstraints => "the framework's offer constraints exclude the agent",
            Kind::ReservedToOthers => "what is left is reserved to other roles",
            Kind::NeedsOtherCapability => {
                "what is left is revocable, shared, or has a refined reservation, and the framework lacks the \
                 capability for it"
            }
            Kind::BelowMinimum => "what is left for the framework is below the minimum amounts of an offer",
            Kind::Refused => {
                "the framework declined the free resources, and its offer filter has not expired"
            }
            Kind::HeldBack => "what is left is held back for guarantees of other roles",
            Kind::OverLimit => "the limits of the role leave too little for an offer",
        }
    }
}

/// The details of a [`Kind`].
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Reason {
    WouldBeOffered {
        offer: String,
        /// An offer filter on these resources expired after the last cycle.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        refusal_ended: bool,
        /// The framework that sorts earlier and would be offered some of the resources.
        #[serde(skip_serializing_if = "Option::is_none")]
        before: Option<CompetingFramework>,
    },
    NotTakingTurns {
        offer: String,
        /// Why the framework is not eligible for offers.
        standing: Standing,
    },
    /// [`Kind::Holds`] and [`Kind::NothingLeft`].
    Taken {
        by: OfferedOrUsed,
    },
    /// [`Kind::AgentInactive`], [`Kind::AgentLacksMultiRole`], [`Kind::AgentLacksHierarchicalRole`],
    /// [`Kind::NeedsGpuResources`] and [`Kind::ExcludedByConstraints`].
    Plain {},
    NotWhitelisted {
        /// The number of hostnames on the whitelist.
        n_whitelisted: usize,
    },
    NeedsRegionAware {
        agent_region: String,
        master_region: String,
    },
    /// [`Kind::ReservedToOthers`] and [`Kind::NeedsOtherCapability`].
    NotForIt {
        /// Roles that have reserved some of the resources.
        reserved_to: Vec<String>,
        /// Capabilities that the framework would need for some of the resources.
        missing_capabilities: Vec<&'static str>,
    },
    BelowMinimum {
        /// What the framework could be offered.
        left: String,
        /// The sets of minimum amounts. An offer must satisfy at least one set.
        minimums: Vec<Numbers>,
        /// True if the framework set the minimums, false if the operator did.
        set_by_framework: bool,
        /// Roles that have reserved some of the other resources.
        reserved_to: Vec<String>,
        /// Capabilities that the framework would need for some of the other resources.
        missing_capabilities: Vec<&'static str>,
    },
    Refused {
        /// The filtered resources, a superset of `offer`.
        refused: String,
        /// What the framework could be offered.
        offer: String,
        /// When the last matching offer filter expires, in seconds since the Unix epoch.
        until: f64,
        seconds_left: f64,
    },
    /// [`Kind::HeldBack`] and [`Kind::OverLimit`].
    Quota {
        /// What the framework could be offered without quotas.
        without_quota: String,
        /// The remainder of `without_quota` after limits and headroom are applied.
        leaves: String,
        /// The top-level role's limits, if they reduced the offer.
        #[serde(skip_serializing_if = "Option::is_none")]
        limits: Option<QuotaUsage>,
        /// The unsatisfied guarantees, if the headroom reduced the offer.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        missing: Vec<UnsatisfiedGuarantee>,
        /// True if an offer filter covers the remainder.
        leaves_refused: bool,
    },
}

/// A framework that sorts earlier and competes for the same agent.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct CompetingFramework {
    pub framework_id: String,
    pub role: String,
    /// The resources that this framework would be offered.
    pub offer: String,
}

/// A summary of the frameworks that hold an agent's resources.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct OfferedOrUsed {
    /// The number of frameworks, each counted once per role.
    pub n_frameworks: usize,
    /// The number of frameworks that have not reregistered since the last master failover.
    pub n_unknown_frameworks: usize,
    /// True if frameworks hold more than the agent's total.
    pub overcommitted: bool,
}

/// A role's quota limits and consumption.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct QuotaUsage {
    pub role: String,
    pub limits: Numbers,
    pub consumed: Numbers,
}

/// The unsatisfied part of a role's guarantee.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct UnsatisfiedGuarantee {
    pub role: String,
    pub amounts: Numbers,
}

/// Formats a reason and its details for humans.
pub(super) struct ReasonDisplay<'r>(pub(super) Kind, pub(super) &'r Reason);

impl fmt::Display for ReasonDisplay<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ReasonDisplay(kind, reason) = self;
        match reason {
            Reason::WouldBeOffered { offer, refusal_ended, before } => {
                write!(f, "would be offered {offer} in the next cycle")?;
                if *refusal_ended {
                    f.write_str(", because its offer filter has expired")?;
                }
                let Some(CompetingFramework { framework_id, role, offer: taken }) = before else {
                    return Ok(());
                };
                write!(f, ", but framework {framework_id} in role `{role}` comes first ")?;
                write!(f, "and would be offered {taken}")
            }
            Reason::NotTakingTurns { offer, standing } => {
                write!(f, "would be offered {offer}, but the framework {}", standing.text())
            }
            Reason::Taken { by } => {
                write!(f, "{} (frameworks: {}", kind.text(), by.n_frameworks)?;
                if by.n_unknown_frameworks > 0 {
                    write!(
                        f,
                        ", and {} that have not reregistered since the last failover",
                        by.n_unknown_frameworks
                    )?;
                }
                f.write_str(")")?;
                if by.overcommitted { f.write_str("; more is held than the agent has") } else { Ok(()) }
            }
            Reason::Plain {} => f.write_str(kind.text()),
            Reason::NotWhitelisted { n_whitelisted } => {
                write!(f, "{} of {n_whitelisted} hostnames", kind.text())
            }
            Reason::NeedsRegionAware { agent_region, master_region } => {
                write!(f, "the agent is in region `{agent_region}`, the master in `{master_region}`, ")?;
                f.write_str("and the framework lacks the capability REGION_AWARE")
            }
            Reason::NotForIt { reserved_to, missing_capabilities } => {
                write!(f, "what is left is {}", describe_ineligible(reserved_to, missing_capabilities))
            }
            Reason::BelowMinimum { left, minimums, set_by_framework, reserved_to, missing_capabilities } => {
                let whose = if *set_by_framework { "the framework" } else { "the operator" };
                write!(f, "{left} is left for it, less than the minimum that {whose} set: ")?;
                f.write_str(&minimums.iter().map(amounts).collect::<Vec<_>>().join(" or "))?;
                if reserved_to.is_empty() && missing_capabilities.is_empty() {
                    return Ok(());
                }
                write!(f, "; the rest is {}", describe_ineligible(reserved_to, missing_capabilities))
            }
            Reason::Refused { refused, offer, seconds_left, .. } => {
                if offer != refused {
                    write!(f, "{offer} could be offered, but ")?;
                }
                write!(f, "the framework refused {refused}")?;
                if *seconds_left < 0.1 {
                    // A cycle at the exact expiry time still applies the filter.
                    f.write_str(" for less than another 0.1 s")
                } else {
                    write!(f, " for another {seconds_left:.1} s")
                }
            }
            Reason::Quota { without_quota, leaves, limits, missing, leaves_refused } => {
                write!(f, "of {without_quota}, quota leaves {leaves}")?;
                match (leaves_refused, leaves.as_str()) {
                    (true, _) => f.write_str(", which the framework refused")?,
                    (false, NOTHING) => {}
                    (false, _) => f.write_str(", which is too little for an offer")?,
                }
                if let Some(QuotaUsage { role, limits, consumed }) = limits {
                    let (limits, consumed) = (amounts(limits), amounts(consumed));
                    write!(f, "; role `{role}` is limited to {limits} and has {consumed}")?;
                }
                for UnsatisfiedGuarantee { role, amounts: missing } in missing {
                    write!(f, "; {} is held back for role `{role}`", amounts(missing))?;
                }
                Ok(())
            }
        }
    }
}

fn amounts(amounts: &Numbers) -> String {
    if amounts.is_empty() {
        return NOTHING.to_owned();
    }
    amounts.iter().map(|(name, it)| format!("{name}:{it}")).collect::<Vec<_>>().join("; ")
}

fn describe_ineligible(reserved_to: &[String], missing_capabilities: &[&str]) -> String {
    let mut parts = Vec::new();
    if !reserved_to.is_empty() {
        parts.push(format!("reserved to {}", list(reserved_to)));
    }
    if !missing_capabilities.is_empty() {
        parts.push(format!("only for frameworks with {}", missing_capabilities.join(", ")));
    }
    parts.join(", or ")
}

fn list(roles: &[String]) -> String {
    let names: Vec<String> = roles.iter().map(|role| format!("`{role}`")).collect();
    format!("{} {}", if roles.len() == 1 { "role" } else { "roles" }, names.join(", "))
}
