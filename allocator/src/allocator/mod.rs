//! The allocator's state: tables of agents, frameworks, roles and quotas.
//!
//! Events update the state (`events/`), and allocation cycles compute offers from it (`cycle/`).

mod bookkeeping;
mod consumption;
mod names;
mod role_stats;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use mesos_api::resources::Name;
use mesos_api::v1::{AgentId, FrameworkId};
use slab::Slab;

use crate::Options;
use crate::amounts::{Amounts, Pool};
use crate::quota::{Minimums, QuotaLedger};
use crate::sorter::Sorter;
use crate::tables::agents::Agent;
use crate::tables::bits::BitSet;
use crate::tables::filters::Filters;
use crate::tables::frameworks::{Client, Framework, Role};
use crate::tables::keys::{AgentKey, FrameworkKey, RoleKey};
use crate::tables::maintenance::InverseFilters;
use crate::tables::rounds::Rounds;

/// Hierarchical dominant resource fairness (DRF) over agents, frameworks and roles.
///
/// Each event is a method that updates the state and marks the agents that the next cycle must visit.
/// [`Allocator::cycle`] then computes the offers. The time and the random number generator are arguments, so
/// a sequence of events can be replayed deterministically.
///
/// See Ghodsi et al., "Dominant Resource Fairness" (NSDI 2011), and Apache Mesos's
/// `src/master/allocator/mesos/hierarchical.cpp`.
#[derive(Clone, Debug)]
pub struct Allocator {
    pub(crate) options: Options,
    pub(crate) pool: Pool,
    pub(crate) agents: Slab<Agent>,
    /// The number of agents ever added, including removed agents.
    pub(crate) n_joined: u64,
    pub(crate) agent_keys: HashMap<AgentId, AgentKey>,
    pub(crate) frameworks: Slab<Framework>,
    pub(crate) framework_keys: HashMap<FrameworkId, FrameworkKey>,
    pub(crate) clients: Slab<Client>,
    pub(crate) roles: Slab<Role>,
    pub(crate) role_keys: BTreeMap<Arc<str>, RoleKey>,
    pub(crate) roles_version: u64,
    pub(crate) role_sorter: Sorter<RoleKey>,
    pub(crate) ledger: QuotaLedger,
    pub(crate) minimums: Minimums,
    /// Clients whose framework overrides `min_allocatable_resources`.
    pub(crate) own_minimums: BitSet,
    /// Reservations on all agents, summed by role. Empty sums are removed.
    pub(crate) reservations: BTreeMap<Arc<str>, Amounts>,
    pub(crate) filters: Filters,
    pub(crate) rounds: Rounds,
    /// Only agents with these hostnames are offered; `None` means all.
    pub(crate) whitelist: Option<BTreeSet<String>>,
    pub(crate) paused: bool,
    /// After a master failover, the number of agents that must reregister before allocation resumes.
    pub(crate) recovering: Option<usize>,
    pub(crate) inverse_filters: InverseFilters,
    /// Agents with scheduled maintenance.
    pub(crate) maintained: BitSet,
    pub(crate) candidates: Candidates,
    /// Agents that may yield an offer. A cycle visits only these agents.
    pub(crate) unsettled: BitSet,
    /// A superset of the agents that have available resources or cached decisions.
    pub(crate) open: BitSet,
    /// Clients that are eligible for offers.
    pub(crate) active: BitSet,
    /// Clients that became active, or accept more than before, since the last full cycle. Decisions cached
    /// for these clients are invalid.
    pub(crate) fresh: BitSet,
    /// Clients unparked since the last full cycle. Decisions cached for these clients are still valid.
    pub(crate) woken: BitSet,
    /// Set when a quota changes, so that the next cycle re-evaluates everything that was held back.
    pub(crate) quota_changed: bool,
    /// For each framework that has not been added yet, the agents on which it holds resources.
    pub(crate) unknown_framework_agents: BTreeMap<FrameworkId, BTreeSet<AgentKey>>,
}

/// The agents that the next cycle considers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Candidates {
    pub(crate) all: bool,
    pub(crate) some: BitSet,
}

impl Allocator {
    /// Creates an allocator with no agents or frameworks.
    pub fn new(options: Options) -> Allocator {
        let mut pool = Pool::new(&options.fair_sharing_excluded_resource_names);
        pool.set_policy(options.policy.clone());
        Allocator {
            ledger: QuotaLedger::default(),
            minimums: Minimums::new(&options.min_allocatable_resources, &mut pool),
            own_minimums: BitSet::default(),
            reservations: BTreeMap::new(),
            recovering: None,
            inverse_filters: InverseFilters::default(),
            maintained: BitSet::default(),
            woken: BitSet::default(),
            quota_changed: false,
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
            rounds: Rounds::default(),
            whitelist: None,
            paused: false,
            candidates: Candidates::default(),
            unsettled: BitSet::default(),
            open: BitSet::default(),
            active: BitSet::default(),
            fresh: BitSet::default(),
            unknown_framework_agents: BTreeMap::new(),
            options,
        }
    }

    /// Returns the options passed to [`Allocator::new`].
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Suspends allocation until [`Allocator::resume`] is called. Pauses do not nest.
    pub fn pause(&mut self) {
        self.paused = true;
    }

    /// Resumes allocation. Candidates added during the pause are preserved.
    pub fn resume(&mut self) {
        self.paused = false;
    }

    /// Marks all agents as candidates for the next cycle. Called once per allocation interval.
    pub fn consider_all_agents(&mut self) {
        self.candidates.all = true;
    }

    /// Returns true if there are candidates and allocation is not suspended.
    pub fn is_due(&self) -> bool {
        !self.is_suspended() && (self.candidates.all || !self.candidates.some.is_empty())
    }

    /// Returns true if allocation is paused or is waiting for agents after a master failover.
    pub(crate) fn is_suspended(&self) -> bool {
        self.paused || self.recovering.is_some()
    }

    // --- For metrics -----------------------------------------------------------------------------------

    /// Returns the cluster-wide total of a scalar resource.
    pub fn total(&self, name: &Name) -> f64 {
        self.pool.find(name).map_or(0.0, |id| self.pool.total(id) as f64 / 1000.0)
    }

    /// Returns the amount of a scalar resource that is offered to or used by known frameworks.
    pub fn offered_or_allocated(&self, name: &Name) -> f64 {
        let held = self.role_sorter.held_by_all();
        self.pool.find(name).map_or(0.0, |id| held.get(id) as f64 / 1000.0)
    }
}
