//! The tables of frameworks, roles and clients. A client is a framework in one of its roles.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesos_api::resources::{Quantities, Scalar};
use mesos_api::roles::top_level;
use mesos_api::v1::framework_info::{Capability, capability};
use mesos_api::v1::{FrameworkId, FrameworkInfo, OfferFilters};

use crate::amounts::Amounts;
use crate::constraints::Constraints;
use crate::sorter::Sorter;
use crate::tables::keys::{AgentKey, ClientKey, FrameworkKey, QuotaKey, RoleKey};

#[derive(Clone, Debug)]
pub(crate) struct Framework {
    pub(crate) id: FrameworkId,
    pub(crate) active: bool,
    pub(crate) capabilities: Capabilities,
    pub(crate) constraints: Arc<Constraints>,
    /// One client for each role that the framework is subscribed to or still holds resources in.
    pub(crate) clients: BTreeMap<Arc<str>, ClientKey>,
}

/// The framework capabilities that affect offers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Capabilities {
    pub(crate) multi_role: bool,
    pub(crate) gpu_resources: bool,
    pub(crate) revocable_resources: bool,
    pub(crate) shared_resources: bool,
    pub(crate) reservation_refinement: bool,
    pub(crate) region_aware: bool,
}

impl Capabilities {
    pub(crate) fn of(capabilities: &[Capability]) -> Capabilities {
        let has = |wanted: capability::Type| capabilities.iter().any(|it| it.r#type() == wanted);
        Capabilities {
            multi_role: has(capability::Type::MultiRole),
            gpu_resources: has(capability::Type::GpuResources),
            revocable_resources: has(capability::Type::RevocableResources),
            shared_resources: has(capability::Type::SharedResources),
            reservation_refinement: has(capability::Type::ReservationRefinement),
            region_aware: has(capability::Type::RegionAware),
        }
    }
}

/// Returns the framework's roles: `roles` if it has MULTI_ROLE, otherwise `role`.
pub(crate) fn roles_of(info: &FrameworkInfo) -> BTreeSet<&str> {
    if Capabilities::of(&info.capabilities).multi_role {
        info.roles.iter().map(String::as_str).collect()
    } else {
        BTreeSet::from([info.role()])
    }
}

/// Returns the framework's own sets of minimum amounts, or `None` if the operator's minimums apply.
pub(crate) fn min_allocatable(filters: Option<&OfferFilters>) -> Option<Vec<Quantities>> {
    let sets = &filters?.min_allocatable_resources.as_ref()?.quantities;
    // Invalid amounts were rejected at subscription. An amount that is too large saturates.
    let amount = |value: f64| Scalar::from_f64(value).unwrap_or(Scalar::LIMIT);
    let quantities = |set: &mesos_api::v1::offer_filters::ResourceQuantities| {
        set.quantities.iter().map(|(name, it)| (name.as_str(), amount(it.value))).collect()
    };
    Some(sets.iter().map(quantities).collect())
}

/// A framework in one of its roles.
///
/// A client is active in the role's sorter if its framework is active and it is subscribed, not suppressed
/// and not parked.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) framework: FrameworkKey,
    pub(crate) role: RoleKey,
    /// An unsubscribed client exists only to track the resources it still holds.
    pub(crate) subscribed: bool,
    pub(crate) suppressed: bool,
    /// True if the role's limits leave nothing to offer. A parked client is as cheap as a suppressed one.
    pub(crate) parked: bool,
    /// True if, while parked, the client became active or started to accept more.
    pub(crate) fresh_when_unparked: bool,
    /// The agents on which the client holds resources.
    pub(crate) agents: BTreeSet<AgentKey>,
    pub(crate) min_allocatable: Option<Vec<Quantities>>,
}

/// A role that has frameworks.
#[derive(Clone, Debug)]
pub(crate) struct Role {
    pub(crate) name: Arc<str>,
    pub(crate) sorter: Sorter<ClientKey>,
    /// The quota of the top-level ancestor.
    pub(crate) quota: Option<QuotaKey>,
    /// The amounts offered to or used by the role's frameworks that count towards quota.
    pub(crate) held: Amounts,
    /// The used part of `held`.
    pub(crate) allocated: Amounts,
}

impl Role {
    pub(crate) fn top_level(&self) -> &str {
        top_level(&self.name)
    }

    /// Returns true if the role has a parent. Old agents do not support nested roles.
    pub(crate) fn is_nested(&self) -> bool {
        self.name.contains('/')
    }
}
