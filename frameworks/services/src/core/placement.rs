//! Distributes the waiting instances over a batch of offers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

use mesos_api::resources::Scalar;
use mesos_api::v1::offer::{Operation, operation};
use mesos_api::v1::{Offer, TaskInfo};
use mesos_api::vacate::VacateReason;
use mesos_driver::OfferRemainder;
use prost::Message as _;
use uuid::Uuid;

use super::agents::{Quotas, Search};
use super::capacity::Demand;
use super::ids::AgentId;
use super::launch::{ExtraVariables, InstanceResources};
use super::managed::OfferStats;
use super::named_volumes::{Sharing, Site};
use super::offers::{Allowance, Launch, fit, is_for_role};
use super::pool::{Mismatch, remainder_of};
use super::spread::Rank;
use super::{Instance, ManagedService, Services, Timestamp, launch, volumes};
use crate::spec::{PathId, ServiceSpec};

/// The number of rejected offers retained per service.
const REJECTED_MAX: usize = 50;
/// Limits on the count and encoded size of the tasks launched on one offer. The remaining resources are
/// offered again a few seconds later.
const TASKS_MAX: usize = 2_000;
const TASK_BYTES_MAX: usize = 8 << 20;
/// The limit on the instances launched on one batch, because the store's room is checked only between batches.
const BATCH_INSTANCES_MAX: usize = 2_000;

/// The response to one offer, while it is being built.
struct OfferPlan<'a> {
    offer: &'a Offer,
    /// The copy that services keep if they reject the offer.
    shared: Option<Arc<Offer>>,
    pool: OfferRemainder,
    operations: Vec<Operation>,
    tasks: Vec<TaskInfo>,
    n_bytes: usize,
    variables: ExtraVariables,
}

/// A place for the next instance. At equal rank, an offer wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Candidate {
    /// The index of an offer in the batch.
    Offer(usize),
    /// An agent whose offer is expected soon. Its share of the instances is held back.
    Expected,
}

impl<'a> OfferPlan<'a> {
    fn new(offer: &'a Offer, variables: ExtraVariables) -> OfferPlan<'a> {
        let pool = remainder_of(offer);
        OfferPlan {
            offer,
            shared: None,
            pool,
            operations: Vec::new(),
            tasks: Vec::new(),
            n_bytes: 0,
            variables,
        }
    }

    fn is_full(&self) -> bool {
        self.tasks.len() >= TASKS_MAX || self.n_bytes >= TASK_BYTES_MAX
    }

    fn launch(&mut self, id: &PathId, service: &ServiceSpec, instance: &Instance, taken: InstanceResources) {
        if instance.launches == 1 && !taken.volumes.is_empty() {
            self.operations.push(volumes::reserve_operation(taken.reserved()));
            self.operations.push(volumes::create_operation(taken.volumes.clone()));
        }
        let task = launch::task(id, service, instance, self.offer, taken, self.variables);
        self.n_bytes += task.encoded_len();
        self.tasks.push(task);
    }

    fn record_mismatch(&mut self, queue: &mut OfferStats, why: Mismatch, now: Timestamp) {
        queue.unused += 1;
        *queue.reasons.entry(why).or_default() += 1;
        queue.last_unused_at = Some(now);
        let agent = self.offer.agent_id.as_str();
        // An offer to another role must not hide why the agent does not fit this service.
        let is_recorded = match queue.rejected.contains_key(agent) {
            true => why != Mismatch::UnfulfilledRole,
            false => queue.rejected.len() < REJECTED_MAX,
        };
        if is_recorded {
            let offer = self.shared.get_or_insert_with(|| Arc::new(self.offer.clone()));
            queue.rejected.insert(agent.into(), (offer.clone(), why, now));
        }
    }

    fn finish(mut self) -> Vec<Operation> {
        if !self.tasks.is_empty() {
            self.operations.push(Operation {
                r#type: Some(operation::Type::Launch as i32),
                launch: Some(operation::Launch { task_infos: self.tasks }),
                ..Operation::default()
            });
        }
        self.operations
    }
}

/// What the services that are placed on one batch of offers have in common.
struct Round {
    /// How many more instances may be launched.
    room: usize,
    sharing: Sharing,
}

impl ManagedService {
    /// Returns the spec and the template of the instances that start with `version`.
    pub(super) fn launched_as(&self, version: Timestamp) -> (Arc<ServiceSpec>, Timestamp) {
        let service = self.versions.get(&version).unwrap_or_else(|| self.target_spec());
        let template_id = self.template_ids.get(&version).copied().filter(|_| version != self.status.target);
        (service.clone(), template_id.unwrap_or(self.status.template_id))
    }

    /// Returns whether a launch may wait for a better agent. An instance with volumes has no choice.
    fn may_wait(&self) -> bool {
        self.search.is_some()
            && !self.instances.values().any(|it| it.is_waiting() && it.spare_since.is_none())
    }
}

impl Services {
    /// Returns the operations to perform on each offer. The caller must persist the instances first.
    pub(crate) fn offers(
        &mut self,
        offers: &[Offer],
        now: Timestamp,
        mut uuid: impl FnMut() -> Uuid,
    ) -> Vec<Vec<Operation>> {
        let mut plans = Vec::new();
        for offer in offers {
            self.agents.observe(offer, &mut uuid);
            self.follow_volumes(offer, now);
            self.observe_named_volumes(offer, now);
            self.forget_unreserved(offer, now);
            let mut plan = OfferPlan::new(offer, self.settings.variables);
            plan.tasks = self.place_pulls(offer, &mut plan.pool, now, &mut uuid);
            plans.push(plan);
        }
        self.discover_agents(offers, now);
        // Global services go first, because no other agent will do for them.
        let mut waiting: Vec<_> =
            self.waiting(now).map(|(id, it)| (!it.is_global(), it.queue.since, id.clone())).collect();
        waiting.sort();
        let mut round = Round { room: BATCH_INSTANCES_MAX, sharing: Sharing::default() };
        for (.., id) in waiting {
            let Some(managed) = self.all.get(&id) else { continue };
            for version in managed.launchable_versions(now) {
                self.place(&id, version, &mut plans, &mut round, now, &mut uuid);
            }
            self.touch(&id);
        }
        // A launch that may change data is stored together with that fact.
        self.reconcile(now);
        self.add_receipts(plans.iter_mut().flat_map(|it| &mut it.tasks));
        plans.into_iter().map(OfferPlan::finish).collect()
    }

    /// Returns the function that ranks an agent, by its ID, for the next instance of `version`.
    fn ranking<'a>(&'a self, managed: &'a ManagedService, version: Timestamp) -> impl Fn(&str) -> Rank + 'a {
        let (spec, template_id) = managed.launched_as(version);
        let avoids_gpus = !managed.is_global() && spec.template.resources.gpus.is_none();
        let ranks = managed.ranks(template_id);
        let demand = Demand::of(&spec, &managed.stack);
        move |agent: &str| {
            let rank = Rank {
                overcommits: !managed.is_global() && self.capacity.lacks_cpus(agent, &demand),
                wastes_gpus: avoids_gpus && self.agents.by_id.get(agent).is_some_and(|it| it.has_gpus),
                ..ranks.get(agent).copied().unwrap_or_default()
            };
            self.capacity.with_costs(rank, agent, &demand)
        }
    }

    /// Returns the IDs of the agents that may still make an offer that fits.
    fn awaited_agents<'a>(&'a self, search: &'a Search) -> impl Iterator<Item = &'a AgentId> {
        self.agents.responsive().filter(move |agent| {
            !search.unfit.contains(*agent)
                && !self.absent_agents.contains(*agent)
                && !self.vacating_agents.contains_key(*agent)
        })
    }

    /// Returns the hostnames whose offers would only use up a role's quota, by role. They are the hosts that all its searches
    /// pass over.
    pub(crate) fn excluded_hosts(&self, now: Timestamp) -> BTreeMap<&str, BTreeSet<&str>> {
        let mut by_role: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        if self.agents.quotas != Quotas::Present {
            return by_role;
        }
        for (_, managed) in self.waiting(now) {
            let Some(search) = &managed.search else { continue };
            let role = managed.target_spec().role().unwrap_or("*");
            for version in managed.launchable_versions(now) {
                let hosts = self.passed_over(managed, version, search);
                let shared = by_role.entry(role).or_insert_with(|| hosts.clone());
                shared.retain(|host| hosts.contains(host));
            }
        }
        by_role.retain(|_, hosts| !hosts.is_empty());
        by_role
    }

    /// Returns the hostnames of the agents that do not fit, or are worse than an agent that the search waits for.
    fn passed_over(&self, managed: &ManagedService, version: Timestamp, search: &Search) -> BTreeSet<&str> {
        let mut hosts = BTreeSet::new();
        let is_tied = managed.is_global() || managed.target_spec().template.has_named_volumes();
        if is_tied || !managed.may_wait() {
            return hosts;
        }
        let rank_of = self.ranking(managed, version);
        let Some(best) = self.awaited_agents(search).map(|agent| rank_of(agent)).min() else { return hosts };
        for (id, agent) in &self.agents.by_id {
            let rank = rank_of(id);
            let loses_to_unknown = self.agents.is_incomplete() && rank.may_be_beaten();
            if rank > best || loses_to_unknown || search.unfit.contains(id) {
                hosts.insert(agent.host.as_str());
            }
        }
        hosts
    }

    /// Ranks the offers, and the agents that the service waits for.
    fn candidates(
        &self,
        managed: &ManagedService,
        version: Timestamp,
        plans: &[OfferPlan<'_>],
    ) -> BinaryHeap<Reverse<(Rank, Candidate)>> {
        let (spec, _) = managed.launched_as(version);
        let rank = self.ranking(managed, version);
        let offers = plans.iter().map(|it| it.offer);
        let mut candidates: Vec<_> = offers
            .clone()
            .enumerate()
            // An offer is newer than the capacity, and shows for itself whether it has the CPUs.
            .map(|(n, offer)| {
                (Rank { overcommits: false, ..rank(offer.agent_id.as_str()) }, Candidate::Offer(n))
            })
            .collect();
        if let Some(search) = managed.search.as_ref().filter(|_| managed.may_wait()) {
            let offered: BTreeSet<_> =
                offers.filter(|it| is_for_role(it, &spec)).map(|it| it.agent_id.as_str()).collect();
            let expected = self.awaited_agents(search).filter(|agent| !offered.contains(agent.as_str()));
            candidates.extend(expected.map(|agent| (rank(agent), Candidate::Expected)));
        }
        candidates.into_iter().map(Reverse).collect()
    }

    /// Launches the missing instances of one version, each on the best agent that has room.
    fn place(
        &mut self,
        id: &PathId,
        version: Timestamp,
        plans: &mut [OfferPlan<'_>],
        Round { room, sharing }: &mut Round,
        now: Timestamp,
        uuid: &mut impl FnMut() -> Uuid,
    ) {
        let Some(mut candidates) = self.all.get(id).map(|it| self.candidates(it, version, plans)) else {
            return;
        };
        let mut busy = self.busy_machines(id, version);
        let mut demand = self.volume_demand(id, version, sharing, &mut *uuid);
        let Some(managed) = self.all.get_mut(id) else { return };
        let (spec, template_id) = managed.launched_as(version);
        let needs = Demand::of(&spec, &managed.stack);
        let expects_unknown_agents = self.agents.is_incomplete() && managed.may_wait();
        // Quotas matter only to a service that has a choice of agents.
        let has_choice = managed.may_wait() && !managed.is_global();
        let quotas = if has_choice { self.agents.quotas } else { Quotas::Absent };
        let (is_restore, sequence) = (version != managed.status.target, managed.next_sequence());
        let mut n_missing =
            if is_restore { managed.to_restore } else { managed.to_launch - managed.to_restore };
        let (mut tried, mut has_launched, mut needs_offers) = (BTreeSet::new(), false, false);
        while n_missing > 0
            && let Some(Reverse((rank, candidate))) = candidates.pop()
        {
            let is_pinned = demand.as_ref().is_some_and(|it| it.is_pinned());
            if is_pinned && candidate == Candidate::Expected {
                needs_offers = true;
                continue;
            }
            let mut next_rank = rank.after_launch();
            let may_be_beaten = !is_pinned && expects_unknown_agents && rank.may_be_beaten();
            if let (Candidate::Offer(n), false) = (candidate, may_be_beaten) {
                let plan = &mut plans[n];
                if plan.is_full() || *room == 0 {
                    // Move to the back of the queue, or one large service would consume every offer.
                    if has_launched || managed.queue.since.is_none() {
                        managed.queue.since = Some(now);
                    }
                    if *room == 0 {
                        managed.search.get_or_insert_default().needs_offers = true;
                    }
                    continue;
                }
                tried.insert(n);
                let agent = plan.offer.agent_id.as_str();
                let Some(ports) = self.agents.by_id.get_mut(agent).map(|it| &mut it.ports) else { continue };
                let is_vacating =
                    !is_pinned && self.vacating_agents.get(agent) == Some(&VacateReason::Maintenance);
                let overcommit_max = || {
                    managed.cpus_to_overcommit(template_id).min(self.capacity.cpus_to_borrow(agent, &needs))
                };
                let allowance = Allowance {
                    cpus: needs.cpus,
                    overcommit_max: if rank.overcommits { overcommit_max() } else { Scalar::ZERO },
                    gpus: self.capacity.gpus_for(agent, &needs),
                };
                let launch =
                    Launch { id, managed, version, is_vacating, busy: &mut busy, allowance: &allowance };
                let site = Site { offer: plan.offer, pool: &mut plan.pool, operations: &mut plan.operations };
                let placed = self.named_volumes.mount(demand.as_mut(), site, &self.settings, now, |pool| {
                    fit(launch, plan.offer, pool, ports, &self.settings, now, uuid)
                });
                let (mut instance, taken) = match placed {
                    Ok(placed) => placed,
                    // The offer gets a second turn, after all agents that have CPUs to spare.
                    Err(Mismatch::InsufficientCpus) if !rank.overcommits && !overcommit_max().is_zero() => {
                        candidates.push(Reverse((Rank { overcommits: true, ..rank }, candidate)));
                        continue;
                    }
                    Err(why) => {
                        if let Some(search) = &mut managed.search {
                            let gets_another_turn = search.reject(agent, why, quotas);
                            if gets_another_turn {
                                candidates.push(Reverse((rank, Candidate::Expected)));
                            }
                        }
                        plan.record_mismatch(&mut managed.queue, why, now);
                        continue;
                    }
                };
                self.capacity.record_launch(agent, &needs, &allowance.gpus.unwrap_or_default());
                next_rank = self.capacity.with_costs(next_rank, agent, &needs);
                instance.sequence = sequence;
                managed.assign_slot(&mut instance);
                plan.launch(id, managed.spec_of(&instance), &instance, taken);
                self.owners.insert(instance.id.clone(), id.clone());
                self.dirty.instances.insert(instance.id.clone());
                managed.instances.insert(instance.id.clone(), instance);
                managed.to_launch -= 1;
                managed.to_restore -= usize::from(is_restore);
                *room -= 1;
                has_launched = true;
            } else {
                needs_offers = true;
            }
            n_missing -= 1;
            if !managed.is_global() {
                candidates.push(Reverse((next_rank, candidate)));
            }
        }
        self.dirty.volumes |= demand.is_some_and(|it| it.has_changed);
        managed.queue.processed += tried.len();
        if let Some(search) = &mut managed.search {
            search.needs_offers |= needs_offers;
            if has_launched && quotas != Quotas::Absent {
                search.extend_wait();
            }
        }
        if has_launched {
            managed.queue.last_used_at = Some(now);
            self.changed.insert(id.clone());
        }
        if managed.to_launch == 0 {
            managed.search = None;
            self.dequeue(id);
        }
    }
}
