//! The table of agents: total, held and available resources of each.

use std::borrow::Cow;
use std::collections::BTreeMap;

use api::resources::{Entry, Resources};
use api::v1::agent_info::{Capability, capability};
use api::v1::{AgentId, AgentInfo, Attribute, DomainInfo, FrameworkId};

use crate::amounts::Amounts;
use crate::constraints::AgentView;
use crate::tables::bits::Bits;
use crate::tables::keys::ClientKey;
use crate::tables::maintenance::Maintenance;

/// **Invariant:** `available` is `total` without everything in `held` and `strangers`. Shared resources are always
/// available in full.
#[derive(Clone, Debug)]
pub(crate) struct Agent {
    pub(crate) id: AgentId,
    /// How many agents were added before it.
    join_number: u64,
    pub(crate) hostname: String,
    pub(crate) attributes: Vec<Attribute>,
    pub(crate) domain: Option<DomainInfo>,
    pub(crate) capabilities: Capabilities,
    pub(crate) active: bool,
    pub(crate) total: Resources,
    /// The scalars of `total`.
    pub(crate) amounts: Amounts,
    pub(crate) traits: Traits,
    /// What each client is offered or uses. The entries do not name its role.
    pub(crate) held: BTreeMap<ClientKey, Held>,
    /// What frameworks hold that were not added yet. The entries are allocated to their roles.
    pub(crate) strangers: BTreeMap<FrameworkId, Resources>,
    pub(crate) available: Resources,
    /// The part of `available` that quota counts as free. Kept up to date only while a quota is set.
    pub(crate) free: Amounts,
    /// More is held than `total`, for example after it shrank. Then not all that is given back is available.
    pub(crate) overcommitted: bool,
    /// Clients that were offered nothing when `declined_of` was available. They get nothing of less either.
    pub(crate) declined: Bits,
    /// Clients that were offered nothing because of limits or headroom. Holds until these allow more, or something
    /// else is available.
    pub(crate) held_back: Bits,
    /// What was available then. Has no meaning while `declined` and `held_back` are empty.
    declined_of: Resources,
    pub(crate) maintenance: Option<Box<Maintenance>>,
}

/// The sort key of an agent in the order in which one cycle visits agents. Ties go by `join_number`, the number of
/// agents added before it.
///
/// Each cycle draws a new `seed`. The key depends only on the seed and the agent, not on the other agents visited. So
/// the naive allocator of the tests, which visits all agents, makes the same offers. The function is the finalizer of
/// splitmix64 (Steele, Lea, Flood: Fast Splittable Pseudorandom Number Generators, 2014).
pub fn order_key(seed: u64, join_number: u64) -> u64 {
    let mut z = seed ^ join_number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

/// The seed of random turns at one agent, in a cycle that drew `seed`.
///
/// Roles are drawn with this seed, the frameworks of the `n`th role with `order_key` of this seed and `n`. It does not
/// depend on the other agents visited.
pub fn turns_seed(seed: u64, join_number: u64) -> u64 {
    order_key(!seed, join_number)
}

/// What a client holds on an agent.
#[derive(Clone, Debug, Default)]
pub(crate) struct Held {
    /// Offered or used.
    pub(crate) resources: Resources,
    /// The used part, as quota counts it.
    pub(crate) allocated: Amounts,
}

/// The capabilities of an agent that decide which frameworks may use it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Capabilities {
    pub(crate) multi_role: bool,
    pub(crate) hierarchical_role: bool,
}

impl Capabilities {
    pub(crate) fn of(capabilities: &[Capability]) -> Capabilities {
        let has = |wanted: capability::Type| capabilities.iter().any(|it| it.r#type() == wanted);
        Capabilities {
            multi_role: has(capability::Type::MultiRole),
            hierarchical_role: has(capability::Type::HierarchicalRole),
        }
    }
}

/// Which special resources an agent has. Most agents have none, and their entries need no check for each framework.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traits {
    pub(crate) gpus: bool,
    /// Some are reserved, revocable or shared.
    pub(crate) special: bool,
    /// Some are shared.
    pub(crate) shared: bool,
    /// Some cannot be divided.
    pub(crate) indivisible: bool,
}

impl Traits {
    fn of(total: &Resources) -> Traits {
        let special = |entry: &Entry| entry.is_reserved() || entry.is_revocable() || entry.is_shared();
        Traits {
            gpus: !total.gpus().is_zero(),
            special: total.iter().any(special),
            shared: total.iter().any(Entry::is_shared),
            indivisible: !total.iter().all(Entry::is_divisible),
        }
    }
}

impl Agent {
    /// A new agent, with everything available.
    pub(crate) fn new(
        id: AgentId,
        join_number: u64,
        info: &AgentInfo,
        capabilities: &[Capability],
        total: Resources,
        amounts: Amounts,
    ) -> Agent {
        Agent {
            id,
            join_number,
            hostname: info.hostname.clone(),
            attributes: info.attributes.clone(),
            domain: info.domain.clone(),
            capabilities: Capabilities::of(capabilities),
            active: true,
            traits: Traits::of(&total),
            available: total.clone(),
            total,
            amounts,
            held: BTreeMap::new(),
            strangers: BTreeMap::new(),
            free: Amounts::default(),
            overcommitted: false,
            declined: Bits::default(),
            held_back: Bits::default(),
            declined_of: Resources::new(),
            maintenance: None,
        }
    }

    /// Its sort key in a cycle that drew `seed`.
    pub(crate) fn order_in(&self, seed: u64) -> (u64, u64) {
        (order_key(seed, self.join_number), self.join_number)
    }

    /// The seed of random turns at this agent, in a cycle that drew `seed`.
    pub(crate) fn turns_seed(&self, seed: u64) -> u64 {
        turns_seed(seed, self.join_number)
    }

    /// Whether a fresh client has to be asked here, or its earlier answer forgotten.
    pub(crate) fn is_open(&self) -> bool {
        !(self.available.is_empty() && self.declined.is_empty() && self.held_back.is_empty())
    }

    /// The properties that offer constraints can test.
    pub(crate) fn view(&self) -> AgentView<'_> {
        AgentView { hostname: &self.hostname, attributes: &self.attributes, domain: self.domain.as_ref() }
    }

    /// Whether it is in another region than `region`. An agent without a domain counts as local.
    pub(crate) fn is_remote(&self, region: Option<&str>) -> bool {
        let own = self.domain.as_ref().and_then(|domain| domain.fault_domain.as_ref());
        matches!((own, region), (Some(own), Some(region)) if own.region.name != region)
    }

    /// Replaces the total and returns the old one.
    pub(crate) fn set_total(&mut self, total: Resources, amounts: Amounts) -> Resources {
        self.traits = Traits::of(&total);
        let before = std::mem::replace(&mut self.total, total);
        self.amounts = amounts;
        // If the agent only gained resources, these are available. What is held need not be added up.
        if !self.overcommitted && self.total.contains(&before) {
            self.available += &(self.total.clone() - &before);
        } else {
            self.recompute();
        }
        before
    }

    /// Replaces the total after operations converted some of it. `f` converts what is available.
    pub(crate) fn convert(&mut self, total: Resources, f: impl FnOnce(&mut Resources)) {
        self.traits = Traits::of(&total);
        self.total = total;
        if self.overcommitted { self.recompute() } else { f(&mut self.available) }
    }

    /// Takes `resources` from what is available, as a framework holds them now.
    pub(crate) fn take(&mut self, resources: &Resources) {
        let alone = |entry: &&Entry| !entry.is_shared();
        // The usual case: everything is taken.
        if resources.iter().filter(alone).eq(self.available.iter().filter(alone)) {
            self.available.retain(Entry::is_shared);
            return;
        }
        let resources = exclusive(resources);
        if self.available.contains(&resources) {
            self.available -= &resources;
        } else {
            self.recompute();
        }
    }

    /// Returns `resources` to what is available, as a framework gave them back.
    pub(crate) fn put_back(&mut self, resources: &Resources) {
        if self.overcommitted {
            self.recompute();
        } else if resources.iter().any(Entry::is_shared) {
            self.available.extend(resources.iter().filter(|entry| !entry.is_shared()).cloned());
        } else {
            self.available += resources;
        }
    }

    /// Everything that frameworks hold, without shared resources.
    pub(crate) fn all_held(&self) -> Resources {
        let mut all = Resources::new();
        self.held.values().for_each(|held| all += &*exclusive(&held.resources));
        self.strangers.values().for_each(|held| all += exclusive(held).into_owned().unallocated());
        all
    }

    pub(crate) fn recompute(&mut self) {
        let held = self.all_held();
        self.overcommitted = !self.total.contains(&held);
        self.available = self.total.clone() - &held;
    }

    /// Forgets which clients declined if more is available now than then, and for which clients something was held
    /// back if anything changed. With `any_change`, less counts like more: where one indivisible volume was too
    /// large, another may fit.
    pub(crate) fn review_declined(&mut self, any_change: bool) {
        if !self.remembers_anybody() || self.declined_of == self.available {
            return;
        }
        if any_change || !self.declined_of.contains(&self.available) {
            self.declined.clear();
        }
        self.held_back.clear();
        self.declined_of.clone_from(&self.available);
    }

    /// Remembers the clients that were offered nothing. [`Agent::review_declined`] has to be called before.
    pub(crate) fn remember(&mut self, declined: &[ClientKey], held_back: &[ClientKey]) {
        if declined.is_empty() && held_back.is_empty() {
            return;
        }
        self.fix_declined_of();
        declined.iter().for_each(|client| self.declined.insert(client.0));
        held_back.iter().for_each(|client| self.held_back.insert(client.0));
    }

    /// Remembers that a client gets nothing, if it refused everything that is available.
    pub(crate) fn remember_refusal(&mut self, client: ClientKey, resources: &Resources) {
        let of = if self.remembers_anybody() { &self.declined_of } else { &self.available };
        if resources.contains(of) {
            self.fix_declined_of();
            self.declined.insert(client.0);
        }
    }

    /// Whether all of `clients` are known to get nothing of what is available.
    pub(crate) fn has_nothing_for(&self, clients: &Bits) -> bool {
        clients.is_covered_by(&self.declined, &self.held_back) && self.declined_of == self.available
    }

    /// The first remembered client fixes `declined_of`.
    fn fix_declined_of(&mut self) {
        if !self.remembers_anybody() {
            self.declined_of.clone_from(&self.available);
        }
    }

    fn remembers_anybody(&self) -> bool {
        !self.declined.is_empty() || !self.held_back.is_empty()
    }
}

/// `resources` without the shared ones.
fn exclusive(resources: &Resources) -> Cow<'_, Resources> {
    if resources.iter().any(Entry::is_shared) {
        Cow::Owned(resources.non_shared())
    } else {
        Cow::Borrowed(resources)
    }
}
