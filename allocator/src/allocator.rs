//! The allocator's state: tables of agents, frameworks, roles and quotas.
//!
//! Events change it (`events/`), and a cycle decides from it who is offered what (`cycle/`).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use api::resources::Name;
use api::v1::{AgentId, FrameworkId};
use slab::Slab;

use crate::Options;
use crate::amounts::{Amounts, Pool};
use crate::quota::{Ledger, Minimums};
use crate::sorter::Sorter;
use crate::tables::agents::Agent;
use crate::tables::bits::Bits;
use crate::tables::filters::Filters;
use crate::tables::frameworks::{Client, Framework, Role};
use crate::tables::keys::{AgentKey, FrameworkKey, RoleKey};
use crate::tables::maintenance::InverseFilters;

/// Hierarchical dominant resource fairness (DRF) over agents, frameworks and roles.
///
/// Events are methods. They change the state and note which agents the next cycle has to visit.
/// [`Allocator::cycle`] then decides who is offered what. Time and random numbers are arguments, so a history
/// can be replayed.
#[derive(Clone, Debug)]
pub struct Allocator {
    pub(crate) options: Options,
    pub(crate) pool: Pool,
    pub(crate) agents: Slab<Agent>,
    /// How many agents were ever added.
    pub(crate) n_joined: u64,
    pub(crate) agent_keys: HashMap<AgentId, AgentKey>,
    pub(crate) frameworks: Slab<Framework>,
    pub(crate) framework_keys: HashMap<FrameworkId, FrameworkKey>,
    pub(crate) clients: Slab<Client>,
    pub(crate) roles: Slab<Role>,
    pub(crate) role_keys: BTreeMap<Arc<str>, RoleKey>,
    pub(crate) roles_version: u64,
    pub(crate) role_sorter: Sorter<RoleKey>,
    pub(crate) ledger: Ledger,
    pub(crate) minimums: Minimums,
    /// Clients whose framework set its own minimum amounts.
    pub(crate) own_minimums: Bits,
    /// The reservations on all agents, summed by role. Empty sums are not kept.
    pub(crate) reservations: BTreeMap<Arc<str>, Amounts>,
    pub(crate) filters: Filters,
    /// Only agents with these hostnames are offered; `None` means all.
    pub(crate) whitelist: Option<BTreeSet<String>>,
    pub(crate) paused: bool,
    /// After a failover: no offers until this many agents are back.
    pub(crate) recovering: Option<usize>,
    pub(crate) inverse_filters: InverseFilters,
    /// Agents with planned maintenance.
    pub(crate) maintained: Bits,
    pub(crate) candidates: Candidates,
    /// Agents where a visit may lead to an offer. A cycle visits no others.
    pub(crate) unsettled: Bits,
    /// Includes all agents that have something available, or remember an answer.
    pub(crate) open: Bits,
    /// Clients that take turns.
    pub(crate) active: Bits,
    /// Clients that became active, or accept more than before, since the last cycle of all agents. What agents
    /// remember of them does not count.
    pub(crate) fresh: Bits,
    /// Clients that were parked until after the last cycle of all agents. What agents remember of them counts.
    pub(crate) woken: Bits,
    /// A quota changed: the next cycle checks again everything that was held back.
    pub(crate) requoted: bool,
    /// Agents on which a framework holds something that was not added yet.
    pub(crate) stranger_agents: BTreeMap<FrameworkId, BTreeSet<AgentKey>>,
}

/// The agents that the next cycle considers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Candidates {
    pub(crate) all: bool,
    pub(crate) some: Bits,
}

impl Allocator {
    /// An allocator of an empty cluster.
    pub fn new(options: Options) -> Allocator {
        let mut pool = Pool::new(&options.fair_sharing_excluded_resource_names);
        pool.set_measure(options.measure.clone());
        Allocator {
            ledger: Ledger::default(),
            minimums: Minimums::new(&options.min_allocatable_resources, &mut pool),
            own_minimums: Bits::default(),
            reservations: BTreeMap::new(),
            recovering: None,
            inverse_filters: InverseFilters::default(),
            maintained: Bits::default(),
            woken: Bits::default(),
            requoted: false,
            pool,
            agents: Slab::new(),
            n_joined: 0,
            agent_keys: HashMap::new(),
            frameworks: Slab::new(),
            framework_keys: HashMap::new(),
            clients: Slab::new(),
            roles: Slab::new(),
            role_keys: BTreeMap::new(),
            roles_version: 0,
            role_sorter: Sorter::new(options.sorter),
            filters: Filters::default(),
            whitelist: None,
            paused: false,
            candidates: Candidates::default(),
            unsettled: Bits::default(),
            open: Bits::default(),
            active: Bits::default(),
            fresh: Bits::default(),
            stranger_agents: BTreeMap::new(),
            options,
        }
    }

    /// The options given to [`Allocator::new`].
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Cycles do nothing until [`Allocator::resume`]. Pauses do not nest.
    pub fn pause(&mut self) {
        self.paused = true;
    }

    /// Ends a pause. Agents that became candidates meanwhile still are.
    pub fn resume(&mut self) {
        self.paused = false;
    }

    /// Makes all agents candidates, as every allocation interval does.
    pub fn consider_all_agents(&mut self) {
        self.candidates.all = true;
    }

    /// Whether there are candidates, so that a cycle should run.
    pub fn is_due(&self) -> bool {
        !self.is_held() && (self.candidates.all || !self.candidates.some.is_empty())
    }

    /// Whether cycles do nothing: paused, or waiting for agents after a failover.
    pub(crate) fn is_held(&self) -> bool {
        self.paused || self.recovering.is_some()
    }

    // --- For metrics -----------------------------------------------------------------------------------

    /// The sum of a scalar resource over all agents.
    pub fn total(&self, name: &Name) -> f64 {
        self.pool.find(name).map_or(0.0, |id| self.pool.total(id) as f64 / 1000.0)
    }

    /// How much of a scalar resource the added frameworks are offered or use.
    pub fn offered_or_allocated(&self, name: &Name) -> f64 {
        let held = self.role_sorter.held_by_all();
        self.pool.find(name).map_or(0.0, |id| held.get(id) as f64 / 1000.0)
    }
}
