//! The tables of frameworks, roles and clients. A client is a framework in one of its roles.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::resources::{Quantities, Scalar};
use api::roles::top_level;
use api::v1::framework_info::{Capability, capability};
use api::v1::{FrameworkId, FrameworkInfo, OfferFilters};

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
    /// Roles it is subscribed to or still holds something in.
    pub(crate) clients: BTreeMap<Arc<str>, ClientKey>,
}

/// The capabilities of a framework that offers depend on.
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

/// The roles a framework subscribes to: the field that holds them depends on MULTI_ROLE.
pub(crate) fn roles_of(info: &FrameworkInfo) -> BTreeSet<&str> {
    if Capabilities::of(&info.capabilities).multi_role {
        info.roles.iter().map(String::as_str).collect()
    } else {
        BTreeSet::from([info.role()])
    }
}

/// The framework's own minimum amounts; an offer has to reach one of the sets. `None` if those of the operator apply.
pub(crate) fn min_allocatable(filters: Option<&OfferFilters>) -> Option<Vec<Quantities>> {
    let sets = &filters?.min_allocatable_resources.as_ref()?.quantities;
    // Invalid amounts were refused when the framework subscribed. One that is too large becomes the largest.
    let amount = |value: f64| Scalar::from_f64(value).unwrap_or(Scalar::LIMIT);
    let quantities = |set: &api::v1::offer_filters::ResourceQuantities| {
        set.quantities.iter().map(|(name, it)| (name.as_str(), amount(it.value))).collect()
    };
    Some(sets.iter().map(quantities).collect())
}

/// A framework in one of its roles.
///
/// It is active in the role's sorter if its framework is active, and it is subscribed, not suppressed and not parked.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) framework: FrameworkKey,
    pub(crate) role: RoleKey,
    /// If it is not subscribed, it exists only for what it still holds.
    pub(crate) subscribed: bool,
    pub(crate) suppressed: bool,
    /// The limits of its role leave nothing to offer. A parked client costs as little as a suppressed one.
    pub(crate) parked: bool,
    /// While parked it became active, or accepts more than before.
    pub(crate) fresh_when_unparked: bool,
    /// Where it holds something.
    pub(crate) agents: BTreeSet<AgentKey>,
    pub(crate) min_allocatable: Option<Vec<Quantities>>,
}

/// A role with frameworks in it.
#[derive(Clone, Debug)]
pub(crate) struct Role {
    pub(crate) name: Arc<str>,
    pub(crate) sorter: Sorter<ClientKey>,
    /// The quota of its top-level role.
    pub(crate) quota: Option<QuotaKey>,
    /// What its frameworks are offered or use, as far as quota counts it.
    pub(crate) held: Amounts,
    /// The used part of `held`.
    pub(crate) allocated: Amounts,
}

impl Role {
    pub(crate) fn top_level(&self) -> &str {
        top_level(&self.name)
    }

    /// Whether it has a parent, which old agents do not understand.
    pub(crate) fn is_nested(&self) -> bool {
        self.name.contains('/')
    }
}
