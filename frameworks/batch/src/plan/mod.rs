//! Decides which waiting jobs start, and where. See `docs/batch-scheduling.md`.
//!
//! The queue tells the [`Planner`] how many *slots* each eligible job wants, and when slots start and end. A slot is one
//! gang of workers: a single job has one, and an array has one for each task that runs at the same time. The scheduler
//! supplies offers and the master's [`Capacity`]. The planner does no I/O and reads no clock.
//!
//! `pass.rs` plans on that capacity, and `offers.rs` collects the offers for the plan. `idle.rs` gives the rest to preemptible jobs.
//! `claim.rs` decides
//! what to claim, and `master/src/cluster/offers/claim.rs` keeps other frameworks off the first job's nodes.
//! `policy.rs` applies the admin's partitions and limits, and `ledger.rs` sums what each user has held, by
//! day.
//!
//! # Invariants
//!
//! - A job that is not preemptible launches only on offers, so the allocator alone enforces its quota and reservations. It is
//!   planned as if no preemptible job ran, except that it prefers the nodes where it preempts the least.
//! - The cost of a pass depends on the nodes, the running jobs and the users, but not on the length of the
//!   queue.

mod account;
mod check;
mod claim;
mod explain;
mod gpus;
mod idle;
mod ledger;
pub mod model;
mod node;
mod offers;
mod pass;
mod policy;
mod profile;
mod shape;
mod shares;
mod slots;
#[cfg(test)]
mod tests;
mod timeline;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use account::{Account, AccountId, Class, Ticket};
pub use check::Infeasible;
use claim::ClaimState;
pub use explain::Explanation;
use ledger::Ledger;
use mesos_api::Timestamp;
use mesos_api::clock::ClockStep;
use mesos_api::resources::Name;
use mesos_api::v1::scheduler::OfferConstraints;
use mesos_api::v1::{Offer, OfferId};
use mesos_batch_api::{GpuPart, Job, JobId, NodeRow, NodeShare, Policy, UserUsage};
use mesos_capacity::RoleCapacity;
pub use mesos_capacity::{Capacity, CapacityRequest};
use mesos_host::{Entry, LoadError};
use node::Node;
use offers::OfferPool;
use pass::{BookedPart, Booking, Outlook, Pass};
use slots::Slot;
pub(crate) use slots::{preemptible_of, shared_gpu_of};

/// The prefix of the store keys. The JSON of an [`AccountId`] is in the value.
const KEY: &str = "usage/";
/// More than one, because the offers that follow a revive may have been allocated before it.
const REVIVES_PER_CHANGE: u8 = 3;
/// The master's limit for one framework.
const OFFER_CONSTRAINTS_MAX: usize = 1000;

/// The nodes on which one slot of a job starts now.
#[derive(Clone, Debug, PartialEq)]
pub struct Placement {
    /// Its demand has been reduced by one slot.
    pub job: JobId,
    /// In the order of their hostnames, without task IDs.
    pub nodes: Vec<NodeShare>,
    /// One for each node.
    pub grants: Vec<Grant>,
}

/// The offered resources for one node of a [`Placement`].
#[derive(Clone, Debug, PartialEq)]
pub struct Grant {
    /// All grants with the same IDs must be launched by one `ACCEPT`. A preemptible job has none.
    pub offer_ids: Vec<OfferId>,
    /// A copy of the first offer, with exactly the granted resources.
    pub offer: Offer,
}

#[derive(Debug)]
struct Demand {
    ticket: Ticket,
    class: Arc<Class>,
    /// At least 1.
    n_slots: u64,
    /// The submission, or the earliest start if that is later.
    waits_since: Timestamp,
}

/// The scheduling policy of the batch queue. Only the admin's policy, the users' past usage and a contested claim are persistent.
#[derive(Debug, Default)]
pub struct Planner {
    /// By agent ID.
    nodes: BTreeMap<String, Node>,
    /// See [`Capacity::has_unknown_agents`].
    has_unknown_agents: bool,
    roles: BTreeMap<String, RoleCapacity>,
    policy: Policy,
    is_policy_dirty: bool,
    ledger: Ledger,
    claim: ClaimState,
    offers: OfferPool,
    accounts: BTreeMap<AccountId, Account>,
    dirty: BTreeSet<AccountId>,
    demands: BTreeMap<JobId, Demand>,
    slots: BTreeMap<u64, Slot>,
    slots_by_agent: BTreeMap<String, BTreeSet<u64>>,
    /// The first waiting job, if a slot on its nodes has ended since the last pass.
    has_freed_for: Option<JobId>,
    /// A job for which resources are already idle. It stays first until it starts, however the shares change.
    pinned: Option<JobId>,
    outlook: Outlook,
    summary: OnceLock<explain::Summary>,
    /// Whether anything has changed since the last pass.
    is_stale: bool,
    /// Offers do not replenish it, because reviving in response to each would be a busy loop.
    n_revives_left: u8,
    wants_revive: bool,
}

impl Planner {
    /// Removes the planner's entries from `entries`, and restores its state.
    ///
    /// # Errors
    /// [`LoadError::Corrupt`] if an entry cannot be parsed.
    pub fn load(entries: &mut BTreeMap<String, String>) -> Result<Planner, LoadError> {
        let mut planner = Planner {
            claim: ClaimState::load(entries)?,
            ledger: Ledger::load(entries)?,
            ..Planner::default()
        };
        if let Some((key, value)) = entries.remove_entry(policy::KEY) {
            planner.policy =
                serde_json::from_str(&value).map_err(|source| LoadError::Corrupt { key, source })?;
        }
        let keys: Vec<String> = entries.keys().filter(|key| key.starts_with(KEY)).cloned().collect();
        for (key, value) in keys.iter().filter_map(|key| entries.remove_entry(key)) {
            let (id, usage) =
                serde_json::from_str(&value).map_err(|source| LoadError::Corrupt { key, source })?;
            planner.accounts.entry(id).or_default().usage = usage;
        }
        Ok(planner)
    }

    /// Returns the entries that have changed since the last call.
    pub fn take_dirty(&mut self) -> Vec<Entry> {
        let entry = |id: AccountId| {
            let value = self.accounts.get(&id).and_then(|it| serde_json::to_string(&(&id, it.usage)).ok());
            // No component of a role starts with a dash.
            (format!("{KEY}{}/-{}", id.role, id.user), value)
        };
        let policy = std::mem::take(&mut self.is_policy_dirty)
            .then(|| (policy::KEY.to_owned(), serde_json::to_string(&self.policy).ok()));
        let others = self.ledger.take_dirty().into_iter().chain(self.claim.take_dirty()).chain(policy);
        std::mem::take(&mut self.dirty).into_iter().map(entry).chain(others).collect()
    }

    /// Shifts the recorded times after the wall clock was set.
    pub fn clock_stepped(&mut self, step: ClockStep) {
        self.slots.values_mut().for_each(|slot| step.apply(&mut slot.since));
        self.accounts.values_mut().for_each(|account| account.clock_stepped(step));
        self.demands.values_mut().for_each(|demand| step.apply(&mut demand.waits_since));
        self.claim.clock_stepped(step);
        self.nodes.values_mut().for_each(|node| node.clock_stepped(step));
        self.dirty.extend(self.accounts.keys().cloned());
        self.note_change();
    }

    /// Sets how many more slots a job could use now. 0 removes the job from the line.
    pub fn set_demand(&mut self, job: &Job, n_slots: u64) {
        if n_slots == 0 {
            if self.remove_demand(job.id) {
                self.note_change();
            }
            return;
        }
        let (ticket, account) = (Ticket::of(job), AccountId::of(job));
        let key =
            serde_json::to_string(&(&job.spec.request, job.spec.time_limit_secs, ticket.is_preemptible))
                .unwrap_or_default();
        if let Some(known) = self.demands.get_mut(&job.id)
            && (known.ticket, &known.class.key, &known.class.account) == (ticket, &key, &account)
        {
            let visible = |n: u64| n.min(pass::STARTS_MAX as u64);
            if visible(std::mem::replace(&mut known.n_slots, n_slots)) != visible(n_slots) {
                self.note_change();
            }
            return;
        }
        let was_waiting = self.remove_demand(job.id);
        let account = self.accounts.entry(account).or_default();
        let class = account.enqueue(job, key);
        // Behind an equal job that has no booking, a job changes nothing. So a flood of submissions causes few passes.
        if was_waiting || !account.is_behind(self.outlook.bookings.len() + 1, ticket, &class) {
            self.note_change();
        }
        let waits_since = job.submitted_at.max(job.spec.begin.unwrap_or_default());
        self.demands.insert(job.id, Demand { ticket, class, n_slots, waits_since });
    }

    fn remove_demand(&mut self, job: JobId) -> bool {
        let Some(Demand { ticket, class, .. }) = self.demands.remove(&job) else { return false };
        self.pinned.take_if(|pinned| *pinned == job);
        self.claim.release(job);
        if let Some(account) = self.accounts.get_mut(&class.account) {
            account.dequeue(ticket, &class);
        }
        true
    }

    fn note_change(&mut self) {
        (self.is_stale, self.n_revives_left) = (true, REVIVES_PER_CHANGE);
    }

    /// Returns the slots that start now. The caller must report each as [`started`](Planner::started) before the next
    /// call. Does nothing if nothing has changed and the last pass is less than a second old.
    pub fn plan(&mut self, now: Timestamp) -> Vec<Placement> {
        if now.0 / 1000 != self.outlook.at.0 / 1000 {
            self.forget_idle_accounts(now);
            self.charge_long_jobs(now);
            self.note_change();
        }
        if !std::mem::take(&mut self.is_stale) {
            return Vec::new();
        }
        let (starts, outlook) = if self.demands.is_empty() {
            (Vec::new(), Outlook { at: now, ..Outlook::default() })
        } else {
            Pass::run(self, now)
        };
        // A pass may have left idle resources for the next.
        self.is_stale = starts.iter().filter(|start| start.ticket.is_preemptible).count() >= pass::STARTS_MAX;
        let mut placements = Vec::new();
        for start in starts {
            placements.extend(self.place(&start, &placements));
            if outlook.promoted.contains(&start.ticket.job)
                && let Some(account) = self.accounts.get_mut(&start.class.account)
            {
                account.promoted_at = Some(now);
            }
        }
        let first = outlook.bookings.first();
        let has_freed_for = self.has_freed_for.take();
        let is_pinned = |it: &&Booking| {
            self.pinned == Some(it.ticket.job) || (has_freed_for == Some(it.ticket.job) && it.start > now)
        };
        self.pinned = first.filter(is_pinned).map(|it| it.ticket.job);
        let due: Vec<&Booking> = outlook.bookings.iter().filter(|it| it.start == now).collect();
        self.offers.hold_or_decline(&due, self.has_quotas(), now);
        (self.outlook, self.summary) = (outlook, OnceLock::new());
        self.revive_if_needed();
        placements
    }

    /// Returns the jobs that come before the order of fair share.
    fn jobs_in_front(&self) -> impl Iterator<Item = JobId> {
        self.pinned
            .into_iter()
            .chain(self.outlook.promoted.iter().copied().filter(|it| Some(*it) != self.pinned))
    }

    fn revive_if_needed(&mut self) {
        let Outlook { at, bookings, is_truncated, .. } = &self.outlook;
        if self.n_revives_left > 0 && (*is_truncated || bookings.iter().any(|it| it.start == *at)) {
            self.n_revives_left -= 1;
            self.wants_revive = true;
        }
    }

    /// Notes that the master has got resources back: the rest of an accepted offer, or an executor's. Without a revive, it
    /// would offer them only after its allocation interval.
    pub fn resources_returned(&mut self) {
        self.n_revives_left = REVIVES_PER_CHANGE;
        self.revive_if_needed();
    }

    /// Takes a slot's resources from the offers. `earlier` are the other placements of this pass.
    fn place(&mut self, start: &Booking, earlier: &[Placement]) -> Option<Placement> {
        let (job, role) = (start.ticket.job, &start.class.account.role);
        let mut placement = Placement { job, nodes: Vec::new(), grants: Vec::new() };
        let was_first = self.outlook.bookings.first().is_some_and(|it| it.ticket.job == job);
        for part in &start.parts {
            let grant = if start.ticket.is_preemptible {
                self.nodes.get(&part.agent_id)?.grant(role, &part.resources)
            } else {
                self.offers.grant(&part.agent_id, role, &part.resources)?
            };
            let (host, partition) = (grant.offer.hostname.clone(), start.partition.clone());
            placement.nodes.push(NodeShare { host, partition, ..self.share_of(part, earlier) });
            placement.grants.push(grant);
            if was_first && let Some(node) = self.nodes.get_mut(&part.agent_id) {
                node.claim_fulfilled();
            }
        }
        self.pinned.take_if(|pinned| *pinned == job);
        self.claim.release(job);
        self.has_freed_for.take_if(|first| *first == job);
        match self.demands.get_mut(&job) {
            Some(demand) if demand.n_slots > 1 => demand.n_slots -= 1,
            _ => _ = self.remove_demand(job),
        }
        Some(placement)
    }

    /// Numbers the CPUs and GPUs of a part. It may reuse the IDs of the jobs that it preempts.
    fn share_of(&self, part: &BookedPart, earlier: &[Placement]) -> NodeShare {
        let (cpus, gpus) = (part.resources.get(&Name::CPUS), part.resources.get(&Name::GPUS));
        let n_whole_cpus = if cpus.is_whole() { shape::whole(cpus) } else { 0 };
        let stays = |slot: &Slot| slot.preemptible.is_none_or(|label| !part.victims.contains(&label.gang));
        let staying = self.slots_on(&part.agent_id).filter(|(slot, _)| stays(slot));
        let starting = earlier
            .iter()
            .flat_map(|placement| &placement.nodes)
            .filter(|node| node.agent_id == part.agent_id);
        let (used_cpus, used_gpus): (Vec<_>, Vec<_>) = staying
            .map(|(_, held)| (&held.cpu_ids, &held.gpu_ids))
            .chain(starting.map(|node| (&node.cpu_ids, &node.gpu_ids)))
            .unzip();
        let gpu_share =
            part.shared_gpu.as_ref().map(|gpu| GpuPart { fraction: gpus.to_f64(), gpu_number: gpu.number });
        NodeShare {
            agent_id: part.agent_id.clone(),
            tasks: part.tasks,
            cpus: cpus.to_f64(),
            mem_mib: part.resources.get(&Name::MEM).thousandths() / 1000,
            gpus: if gpu_share.is_some() { 1 } else { shape::whole(gpus) },
            gpu_share,
            gpu_ids: lowest_unused(shape::whole(gpus), used_gpus),
            cpu_ids: lowest_unused(n_whole_cpus.min(CPU_IDS_MAX), used_cpus),
            ..NodeShare::default()
        }
    }

    fn forget_idle_accounts(&mut self, now: Timestamp) {
        self.accounts.retain(|id, account| {
            let is_negligible = account.is_negligible(now);
            self.dirty.extend(is_negligible.then(|| id.clone()));
            !is_negligible
        });
    }

    /// Pools offers. The next [`plan`](Planner::plan) uses, holds or declines each.
    pub fn add_offers(&mut self, offers: Vec<Offer>) {
        for offer in offers {
            let id = offer.agent_id.to_string();
            let used = self.used_on(&id);
            let node = self.nodes.entry(id.clone()).or_default();
            node.observe(&offer);
            node.assign_partitions(&self.policy);
            self.offers.add(offer);
            if !node.is_reported {
                let seen = profile::sum(self.offers.quantities(&id).values()) + &used;
                node.total += &(seen - &node.total);
            }
            self.is_stale = true;
        }
    }

    /// Forgets an offer that the master has rescinded.
    pub fn rescind(&mut self, id: &OfferId) {
        self.offers.rescind(id);
        self.is_stale = true;
    }

    /// Forgets all offers, which do not outlive a connection to the master.
    pub fn clear_offers(&mut self) {
        self.offers = OfferPool::default();
        self.note_change();
    }

    /// Returns the offers to decline, each with the duration of its filter.
    pub fn take_declines(&mut self) -> Vec<(OfferId, Duration)> {
        std::mem::take(&mut self.offers.declines)
    }

    /// Returns whether to revive the [wanted roles](Planner::wanted_roles), because a job only lacks offers.
    pub fn take_revive(&mut self) -> bool {
        std::mem::take(&mut self.wants_revive)
    }

    /// Returns the roles in which jobs wait for offers. Offers to other roles should be suppressed.
    pub fn wanted_roles(&self) -> BTreeSet<&str> {
        self.accounts
            .iter()
            .filter(|(_, account)| account.firm_heads().next().is_some())
            .map(|(id, _)| id.role.as_str())
            .collect()
    }

    fn has_quotas(&self) -> bool {
        self.roles.values().any(|it| !it.limits.is_empty() || !it.guarantees.is_empty())
    }

    /// Returns the constraints that direct overdue offers to the agents that jobs wait for. Otherwise each allocation
    /// cycle would spend what is left of a role's quota on a random agent.
    pub fn offer_constraints(&self) -> OfferConstraints {
        let overdue = if self.has_quotas() { self.offers.overdue(self.outlook.at) } else { BTreeMap::new() };
        let mut constraints = OfferConstraints::default();
        for (role, agents) in &overdue {
            let hosts = agents.iter().filter_map(|id| self.nodes.get(*id)).map(Node::host);
            let only = offers::only_hosts(hosts.take(OFFER_CONSTRAINTS_MAX / overdue.len()));
            constraints
                .role_constraints
                .extend((!only.groups.is_empty()).then(|| ((*role).to_owned(), only)));
        }
        constraints
    }

    /// Returns the request to send to the master every second. It claims the nodes of the first waiting job.
    pub fn capacity_request(&self) -> CapacityRequest {
        CapacityRequest {
            is_from_queue: true,
            claim: self.claimed(),
            claim_role: self.claim_role(),
            offer_caps: self.offers.caps.clone(),
            ..CapacityRequest::default()
        }
    }

    /// Applies the master's response to a [`capacity_request`](Planner::capacity_request).
    pub fn set_capacity(&mut self, capacity: Capacity, now: Timestamp) {
        let claim = self.claimed();
        self.update_claim(&capacity, now);
        self.nodes.retain(|id, _| capacity.agents.contains_key(id));
        for (id, agent) in capacity.agents {
            let node = self.nodes.entry(id.clone()).or_default();
            node.update(&id, agent, claim.contains_key(&id), now);
            node.assign_partitions(&self.policy);
        }
        (self.roles, self.has_unknown_agents) = (capacity.roles, capacity.has_unknown_agents);
        self.note_change();
    }

    fn sorted_nodes(&self) -> Vec<&Node> {
        let mut nodes: Vec<&Node> = self.nodes.values().collect();
        nodes.sort_by_cached_key(|node| Node::sort_key(node));
        nodes
    }

    /// Returns the agents in the order of their hostnames.
    pub fn nodes(&self) -> Vec<NodeRow> {
        let used = |node: &Node| profile::sum(self.slots_on(node.id()).map(|(_, part)| &part.resources));
        self.sorted_nodes().into_iter().map(|node| node.row(&used(node))).collect()
    }

    /// Returns the decayed usage by role and user, without the numbers of jobs.
    pub fn usage(&self, now: Timestamp) -> Vec<UserUsage> {
        let row = |(id, account): (&AccountId, &Account)| {
            let (AccountId { role, user }, usage) = (id.clone(), account.usage_at(now));
            UserUsage {
                role,
                user,
                cpu_secs: usage.cpu_secs,
                gpu_secs: usage.gpu_secs,
                ..UserUsage::default()
            }
        };
        self.accounts.iter().map(row).collect()
    }
}

/// `CPU_SETSIZE`. See CPU_SET(3).
const CPU_IDS_MAX: u32 = 1024;

fn lowest_unused(count: u32, used: Vec<&Vec<u32>>) -> Vec<u32> {
    let used = std::collections::BTreeSet::from_iter(used.into_iter().flatten());
    (0..).filter(|id| !used.contains(id)).take(count as usize).collect()
}
