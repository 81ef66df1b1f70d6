//! The agent table: each agent's total, held and available resources.

use std::borrow::Cow;
use std::collections::BTreeMap;

use mesos_api::resources::{Entry, Resources};
use mesos_api::v1::agent_info::{Capability, capability};
use mesos_api::v1::{AgentId, AgentInfo, Attribute, DomainInfo, FrameworkId};

use crate::amounts::Amounts;
use crate::constraints::AgentView;
use crate::tables::bits::BitSet;
use crate::tables::keys::ClientKey;
use crate::tables::maintenance::Maintenance;

/// **Invariant:** `available` is `total` minus everything in `held` and `unknown_frameworks`. Shared
/// resources are always fully available.
#[derive(Clone, Debug)]
pub(crate) struct Agent {
    pub(crate) id: AgentId,
    /// The number of agents added before this one.
    join_number: u64,
    pub(crate) hostname: String,
    pub(crate) attributes: Vec<Attribute>,
    pub(crate) domain: Option<DomainInfo>,
    pub(crate) capabilities: Capabilities,
    pub(crate) active: bool,
    pub(crate) total: Resources,
    /// The scalars of `total`.
    pub(crate) amounts: Amounts,
    pub(crate) traits: ResourceTraits,
    /// The resources offered to or used by each client, without allocation roles.
    pub(crate) held: BTreeMap<ClientKey, Held>,
    /// The resources held by frameworks that have not been added yet, with allocation roles.
    pub(crate) unknown_frameworks: BTreeMap<FrameworkId, Resources>,
    pub(crate) available: Resources,
    /// The part of `available` that quota counts as free. Maintained only while a quota is set.
    pub(crate) free: Amounts,
    /// True if more than `total` is held, for example after the total shrank. Recovered resources then do not
    /// all become available.
    pub(crate) overcommitted: bool,
    /// Decision cache: clients that get no offer from `declined_of` or any subset of it.
    pub(crate) declined: BitSet,
    /// Decision cache: clients that got no offer because of limits or headroom. Valid until those allow more
    /// or the available resources change.
    pub(crate) held_back: BitSet,
    /// The available resources when the decisions were cached. Meaningless while `declined` and `held_back`
    /// are empty.
    declined_of: Resources,
    pub(crate) maintenance: Option<Box<Maintenance>>,
}

/// Returns an agent's sort key in the random order in which a cycle visits agents. Ties are broken by
/// `join_number`, the number of agents added earlier.
///
/// Each cycle draws a new `seed`. The key depends only on the seed and the agent, not on which other agents
/// are visited, so the tests' naive allocator, which visits all agents, makes the same offers. The function
/// is the splitmix64 finalizer (Steele, Lea and Flood, "Fast Splittable Pseudorandom Number Generators",
/// 2014).
pub fn order_key(seed: u64, join_number: u64) -> u64 {
    let mut z = seed ^ join_number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

/// Returns the random sorter's seed for one agent, in a cycle that drew `seed`.
///
/// Roles are drawn with the returned seed, and the frameworks of the `n`th role with `order_key` of that seed
/// and `n`. The result does not depend on which other agents are visited.
pub fn turns_seed(seed: u64, join_number: u64) -> u64 {
    order_key(!seed, join_number)
}

/// The resources that a client holds on an agent.
#[derive(Clone, Debug, Default)]
pub(crate) struct Held {
    /// Resources that are offered or used.
    pub(crate) resources: Resources,
    /// The used amounts that count towards quota.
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

/// The kinds of special resources that an agent has. Most agents have none, which saves checking each entry
/// for each framework.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResourceTraits {
    pub(crate) gpus: bool,
    /// Some resources are reserved, revocable or shared.
    pub(crate) special: bool,
    /// Some resources are shared.
    pub(crate) shared: bool,
    /// Some resources are indivisible.
    pub(crate) indivisible: bool,
}

impl ResourceTraits {
    fn of(total: &Resources) -> ResourceTraits {
        let special = |entry: &Entry| entry.is_reserved() || entry.is_revocable() || entry.is_shared();
        ResourceTraits {
            gpus: !total.gpus().is_zero(),
            special: total.iter().any(special),
            shared: total.iter().any(Entry::is_shared),
            indivisible: !total.iter().all(Entry::is_divisible),
        }
    }
}

impl Agent {
    /// Creates an agent with all its resources available.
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
            traits: ResourceTraits::of(&total),
            available: total.clone(),
            total,
            amounts,
            held: BTreeMap::new(),
            unknown_frameworks: BTreeMap::new(),
            free: Amounts::default(),
            overcommitted: false,
            declined: BitSet::default(),
            held_back: BitSet::default(),
            declined_of: Resources::new(),
            maintenance: None,
        }
    }

    /// Returns the agent's sort key in a cycle that drew `seed`.
    pub(crate) fn order_in(&self, seed: u64) -> (u64, u64) {
        (order_key(seed, self.join_number), self.join_number)
    }

    /// Returns the random sorter's seed for this agent, in a cycle that drew `seed`.
    pub(crate) fn turns_seed(&self, seed: u64) -> u64 {
        turns_seed(seed, self.join_number)
    }

    /// Returns true if a fresh client must be evaluated here, or its cached decision invalidated.
    pub(crate) fn is_open(&self) -> bool {
        !(self.available.is_empty() && self.declined.is_empty() && self.held_back.is_empty())
    }

    /// Returns the properties that offer constraints can test.
    pub(crate) fn view(&self) -> AgentView<'_> {
        AgentView { hostname: &self.hostname, attributes: &self.attributes, domain: self.domain.as_ref() }
    }

    /// Returns true if the agent is outside `region`. An agent without a domain counts as local.
    pub(crate) fn is_remote(&self, region: Option<&str>) -> bool {
        let own = self.domain.as_ref().and_then(|domain| domain.fault_domain.as_ref());
        matches!((own, region), (Some(own), Some(region)) if own.region.name != region)
    }

    /// Replaces the total and returns the old one.
    pub(crate) fn set_total(&mut self, total: Resources, amounts: Amounts) -> Resources {
        self.traits = ResourceTraits::of(&total);
        let before = std::mem::replace(&mut self.total, total);
        self.amounts = amounts;
        // If the agent only gained resources, they are all available, and there is no need to sum the held
        // resources.
        if !self.overcommitted && self.total.contains(&before) {
            self.available += &(self.total.clone() - &before);
        } else {
            self.recompute();
        }
        before
    }

    /// Replaces the total after operations converted part of it. `f` converts the available resources.
    pub(crate) fn convert(&mut self, total: Resources, f: impl FnOnce(&mut Resources)) {
        self.traits = ResourceTraits::of(&total);
        self.total = total;
        if self.overcommitted { self.recompute() } else { f(&mut self.available) }
    }

    /// Subtracts newly held `resources` from the available resources.
    pub(crate) fn take(&mut self, resources: &Resources) {
        let alone = |entry: &&Entry| !entry.is_shared();
        // Fast path: everything is taken.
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

    /// Adds recovered `resources` to the available resources.
    pub(crate) fn put_back(&mut self, resources: &Resources) {
        if self.overcommitted {
            self.recompute();
        } else if resources.iter().any(Entry::is_shared) {
            self.available.extend(resources.iter().filter(|entry| !entry.is_shared()).cloned());
        } else {
            self.available += resources;
        }
    }

    /// Returns all non-shared resources that frameworks hold.
    pub(crate) fn all_held(&self) -> Resources {
        let mut all = Resources::new();
        self.held.values().for_each(|held| all += &*exclusive(&held.resources));
        self.unknown_frameworks.values().for_each(|held| all += exclusive(held).into_owned().unallocated());
        all
    }

    pub(crate) fn recompute(&mut self) {
        let held = self.all_held();
        self.overcommitted = !self.total.contains(&held);
        self.available = self.total.clone() - &held;
    }

    /// Invalidates cached decisions: `declined` if more is available than when it was cached, and `held_back`
    /// on any change. With `any_change`, a decrease also invalidates `declined`, because where one
    /// indivisible volume was too large, another may fit.
    pub(crate) fn invalidate_stale_decisions(&mut self, any_change: bool) {
        if !self.has_cached_decisions() || self.declined_of == self.available {
            return;
        }
        if any_change || !self.declined_of.contains(&self.available) {
            self.declined.clear();
        }
        self.held_back.clear();
        self.declined_of.clone_from(&self.available);
    }

    /// Caches the clients that got no offer. Call [`Agent::invalidate_stale_decisions`] first.
    pub(crate) fn cache_decisions(&mut self, declined: &[ClientKey], held_back: &[ClientKey]) {
        if declined.is_empty() && held_back.is_empty() {
            return;
        }
        self.fix_declined_of();
        declined.iter().for_each(|client| self.declined.insert(client.0));
        held_back.iter().for_each(|client| self.held_back.insert(client.0));
    }

    /// Caches a negative decision for a client whose filter covers all available resources.
    pub(crate) fn cache_offer_filter(&mut self, client: ClientKey, resources: &Resources) {
        let of = if self.has_cached_decisions() { &self.declined_of } else { &self.available };
        if resources.contains(of) {
            self.fix_declined_of();
            self.declined.insert(client.0);
        }
    }

    /// Returns true if the cache shows that none of `clients` gets an offer from the available resources.
    pub(crate) fn has_nothing_for(&self, clients: &BitSet) -> bool {
        clients.is_covered_by(&self.declined, &self.held_back) && self.declined_of == self.available
    }

    /// Sets `declined_of` when the first decision is cached.
    fn fix_declined_of(&mut self) {
        if !self.has_cached_decisions() {
            self.declined_of.clone_from(&self.available);
        }
    }

    fn has_cached_decisions(&self) -> bool {
        !self.declined.is_empty() || !self.held_back.is_empty()
    }
}

/// Returns the non-shared part of `resources`.
fn exclusive(resources: &Resources) -> Cow<'_, Resources> {
    if resources.iter().any(Entry::is_shared) {
        Cow::Owned(resources.non_shared())
    } else {
        Cow::Borrowed(resources)
    }
}
