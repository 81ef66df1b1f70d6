//! One scheduling pass: conservative backfilling (Mu'alem and Feitelson, IEEE TPDS 12(6), 2001) to a bounded depth.
//!
//! The pass visits the waiting jobs by priority. Each job starts now, or books the earliest period in which it fits. A
//! later job sees only what is left, so by the time limits it delays no job that has a booking.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesos_api::Timestamp;
use mesos_api::gpus::SharedGpu;
use mesos_api::resources::{Limits, Quantities};
use mesos_api::roles::top_level;
use mesos_batch_api::JobId;

use super::account::{AccountId, Class, Ticket};
use super::idle::IdlePass;
use super::node::is_within;
use super::profile::{Profile, sum};
use super::shape::{Part, UNLIMITED_SECS};
use super::shares::Shares;
use super::timeline::{Source, Timeline};
use super::{Demand, Planner};

/// The most slots that a pass starts or awaits offers for. Their launch causes the next pass.
pub(super) const STARTS_MAX: usize = 256;
const RESERVATIONS_MAX: usize = 32;
const RESERVATIONS_PER_CLASS_MAX: usize = 8;
pub(super) const CLASSES_PER_ACCOUNT_MAX: usize = 200;
/// A reservation costs time in proportion to nodes plus slots, so large clusters get fewer reservations.
const RESERVATION_BUDGET: usize = 20_000;
/// The age at which a job is promoted, and the time between the promotions of one account.
const PROMOTION_SECS: u64 = 86_400;
const PROMOTIONS_MAX: usize = 8;

/// The nodes and the time at which one slot of a job is planned to start.
#[derive(Debug)]
pub(super) struct Booking {
    pub(super) ticket: Ticket,
    pub(super) class: Arc<Class>,
    pub(super) start: Timestamp,
    pub(super) partition: String,
    /// Whether `start` follows from time limits.
    pub(super) is_predictable: bool,
    pub(super) parts: Vec<BookedPart>,
}

#[derive(Debug)]
pub(super) struct BookedPart {
    pub(super) agent_id: String,
    pub(super) tasks: u32,
    pub(super) resources: Quantities,
    /// What this and earlier bookings leave of the node.
    pub(super) spare: Quantities,
    pub(super) shared_gpu: Option<SharedGpu>,
    /// The preemptible slots that give way, if it starts now.
    pub(super) victims: Vec<u64>,
}

/// Why the jobs of a class cannot book nodes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Obstacle {
    Quota,
    UserLimit,
    /// They would not fit even after all jobs have ended.
    Nodes,
    /// They are preemptible, and too little is idle.
    NothingIdle,
    /// They are preemptible, and their team is at its limit.
    TeamLimit,
}

/// The result of a pass for the jobs that keep waiting.
#[derive(Debug, Default)]
pub(super) struct Outlook {
    pub(super) at: Timestamp,
    /// By priority. A booking that starts `at` the time of the pass only waits for offers.
    pub(super) bookings: Vec<Booking>,
    pub(super) obstacles: Vec<(Arc<Class>, Obstacle)>,
    /// The jobs that were planned first, for their negative nice value or their age.
    pub(super) promoted: Vec<JobId>,
    /// Whether more jobs may be able to start.
    pub(super) is_truncated: bool,
}

/// Whose jobs share a limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Budget<'a> {
    /// A top-level role.
    Role(&'a str),
    User(&'a str),
}

pub(super) struct Pass<'a> {
    planner: &'a Planner,
    now: Timestamp,
    timeline: Timeline<'a>,
    shares: Shares,
    budgets: BTreeMap<Budget<'a>, (Limits, Profile)>,
    /// The next job of each class that may still fit.
    cursors: BTreeMap<&'a AccountId, BTreeSet<Ticket>>,
    n_planned: BTreeMap<JobId, u64>,
    /// The class of each booking in the future.
    reserved: Vec<&'a Arc<Class>>,
    n_immediate: usize,
    starts: Vec<Booking>,
    outlook: Outlook,
}

impl<'a> Pass<'a> {
    /// Returns the slots that start on the current offers or on what is idle, and the plan for the other jobs.
    pub(super) fn run(planner: &'a Planner, now: Timestamp) -> (Vec<Booking>, Outlook) {
        let waiting = planner.accounts.iter().filter(|(_, account)| account.firm_heads().next().is_some());
        let mut pass = Pass {
            planner,
            now,
            timeline: Timeline::new(planner, now),
            shares: Shares::new(planner),
            budgets: BTreeMap::new(),
            cursors: waiting
                .map(|(id, it)| (id, it.firm_heads().take(CLASSES_PER_ACCOUNT_MAX).collect()))
                .collect(),
            n_planned: BTreeMap::new(),
            reserved: Vec::new(),
            n_immediate: 0,
            starts: Vec::new(),
            outlook: Outlook { at: now, ..Outlook::default() },
        };
        if let Some(demand) = planner.pinned.and_then(|job| planner.demands.get(&job)) {
            pass.plan_in_front(demand);
        }
        pass.promote_urgent_jobs();
        pass.promote_old_jobs();
        while pass.n_immediate < STARTS_MAX && pass.plan_next() {}
        pass.outlook.is_truncated = pass.n_immediate >= STARTS_MAX;
        let on_idle = IdlePass::run(planner, &pass.timeline, &pass.starts, &mut pass.outlook);
        pass.starts.extend(on_idle);
        (pass.starts, pass.outlook)
    }

    fn promote_urgent_jobs(&mut self) {
        let urgent = self.cursors.values().flat_map(|tickets| tickets.iter().take_while(|it| it.nice < 0));
        for ticket in BTreeSet::from_iter(urgent.copied()) {
            if self.plan_in_front(&self.planner.demands[&ticket.job]) {
                self.outlook.promoted.push(ticket.job);
            }
        }
    }

    /// Plans one old job of each account first. By fair share alone, a heavy user or role could wait forever.
    fn promote_old_jobs(&mut self) {
        let (planner, now) = (self.planner, self.now);
        let is_old = |since| now.secs_since(since) >= PROMOTION_SECS;
        let eligible =
            self.cursors.iter().filter(|(id, _)| planner.accounts[**id].promoted_at.is_none_or(is_old));
        let demands = eligible.flat_map(|(_, tickets)| tickets).map(|it| &planner.demands[&it.job]);
        let mut old: Vec<_> = demands.filter(|it| is_old(it.waits_since) && it.ticket.nice >= 0).collect();
        old.sort_by_key(|it| (it.waits_since, it.ticket));
        let mut served = BTreeSet::new();
        for demand in old {
            let account = &demand.class.account;
            if served.len() < PROMOTIONS_MAX && !served.contains(account) && self.plan_in_front(demand) {
                served.insert(account);
                self.outlook.promoted.push(demand.ticket.job);
            }
        }
    }

    /// Plans a job's first slot out of order. Returns whether it fits.
    fn plan_in_front(&mut self, demand: &'a Demand) -> bool {
        let fits = self.n_planned.contains_key(&demand.ticket.job) || self.plan_slot(demand);
        // A second visit would book the job's quota twice.
        if !fits && let Some(tickets) = self.cursors.get_mut(&demand.class.account) {
            tickets.remove(&demand.ticket);
        }
        fits
    }

    /// Visits jobs by priority until one slot is planned, which changes the priorities. Returns false at the end.
    fn plan_next(&mut self) -> bool {
        let entry = |(id, tickets): (&&'a AccountId, &BTreeSet<Ticket>)| {
            Some((*tickets.first()?, *id))
                .map(|(first, id)| (self.shares.rank(self.planner, id, self.now), first, id))
        };
        let mut order: Vec<_> = self.cursors.iter().filter_map(entry).collect();
        order.sort_unstable();
        order.into_iter().any(|(.., id)| self.plan_next_of(id))
    }

    fn plan_next_of(&mut self, id: &'a AccountId) -> bool {
        while let Some(ticket) = self.cursors.get_mut(id).and_then(BTreeSet::pop_first) {
            let demand = &self.planner.demands[&ticket.job];
            let is_done = |pass: &Self| pass.n_planned.get(&ticket.job) == Some(&demand.n_slots);
            if is_done(self) || self.plan_slot(demand) {
                let next = if is_done(self) {
                    self.planner.accounts[id].next_in_class(ticket, &demand.class)
                } else {
                    Some(ticket)
                };
                self.cursors.entry(id).or_default().extend(next);
                return true;
            }
        }
        false
    }

    /// Starts or books one slot. Returns false if the rest of the class can be skipped.
    fn plan_slot(&mut self, demand: &'a Demand) -> bool {
        let class = &demand.class;
        let Some((source, mut parts)) = self.place_now(demand).or_else(|| self.place_later(demand)) else {
            return false;
        };
        if class.shape.request.nodes_max.is_some() {
            let role = &class.account.role;
            class.shape.shrink_to(&mut parts, &self.shares.limits(self.planner, top_level(role)), role);
            class.shape.shrink_to(&mut parts, &self.planner.user_limits(&class.account.user), role);
        }
        let start = if let Source::FreeAt(time) = source { time } else { self.now };
        let needs: Vec<_> = parts.iter().map(|part| class.shape.needs(part, &class.account.role)).collect();
        let total = sum(&needs);
        if let Err(obstacle) = self.take_budgets(class, start, &total) {
            self.outlook.obstacles.push((Arc::clone(class), obstacle));
            return false;
        }
        self.shares.charge(&class.account, &total);
        *self.n_planned.entry(demand.ticket.job).or_default() += 1;
        if start == self.now {
            self.n_immediate += 1;
        } else {
            self.reserved.push(class);
        }
        let is_predictable = start.secs_since(self.now) < UNLIMITED_SECS / 2
            && parts
                .iter()
                .zip(&needs)
                .all(|(part, needs)| self.timeline.lanes[part.index].certain.contains(needs));
        let partition = class.shape.partition_of(&parts);
        let parts = parts.iter().map(|part| self.book(class, source, start, part)).collect();
        let list = if source == Source::Offered { &mut self.starts } else { &mut self.outlook.bookings };
        list.push(Booking {
            ticket: demand.ticket,
            class: Arc::clone(class),
            start,
            partition,
            is_predictable,
            parts,
        });
        true
    }

    /// Uses the offers at hand, unless better nodes are free and only have to be offered.
    fn place_now(&self, demand: &Demand) -> Option<(Source, Vec<Part<'a>>)> {
        let (class, timeline) = (&*demand.class, &self.timeline);
        let place = |source| Some((source, timeline.place(class, source, timeline.open.iter().copied())?));
        let penalty = |(_, parts): &(Source, Vec<Part<'_>>)| {
            let lost_work: u64 =
                parts.iter().map(|part| timeline.lanes[part.index].lost_work(class, part, self.now)).sum();
            let wastes_gpus =
                |part: &&Part<'_>| class.shape.strands_gpus(part.node) || timeline.opens_gpu(class, part);
            (lost_work, parts.iter().filter(wastes_gpus).count())
        };
        match place(Source::Offered) {
            Some(offered) if penalty(&offered) == (0, 0) => Some(offered),
            offered => offered.into_iter().chain(place(Source::FreeAt(self.now))).min_by_key(penalty),
        }
    }

    fn place_later(&mut self, demand: &Demand) -> Option<(Source, Vec<Part<'a>>)> {
        if !self.may_reserve(&demand.class) {
            return None;
        }
        let found = self.timeline.earliest(&demand.class);
        if found.is_none() {
            self.outlook.obstacles.push((Arc::clone(&demand.class), Obstacle::Nodes));
        }
        found.map(|(time, parts)| (Source::FreeAt(time), parts))
    }

    fn may_reserve(&self, class: &Arc<Class>) -> bool {
        let size = self.timeline.lanes.len() + self.planner.slots.len();
        self.reserved.len() < (RESERVATION_BUDGET / size.max(1)).clamp(2, RESERVATIONS_MAX)
            && self.reserved.iter().filter(|it| Arc::ptr_eq(it, class)).count() < RESERVATIONS_PER_CLASS_MAX
    }

    /// Fails unless the role's quota and the user's limit let a slot begin at `start`. It then books them for the earliest later
    /// time, so that small jobs cannot starve large jobs.
    fn take_budgets(
        &mut self,
        class: &'a Class,
        start: Timestamp,
        needs: &Quantities,
    ) -> Result<(), Obstacle> {
        let AccountId { role, user } = &class.account;
        let budgets =
            [(Budget::Role(top_level(role)), Obstacle::Quota), (Budget::User(user), Obstacle::UserLimit)];
        let (mut earliest, mut result) = (start, Ok(()));
        for (budget, obstacle) in budgets {
            let (limits, profile) = self.budget(budget);
            let limited: Quantities = needs.iter().filter(|(name, _)| limits.get(name).is_some()).collect();
            let mut times = std::iter::once(earliest).chain(profile.times().filter(|time| *time > earliest));
            let time = times.find(|time| {
                limited.is_empty() || profile.free(&class.shape.period(*time)).contains(&limited)
            });
            drop(times);
            if time != Some(earliest) {
                (earliest, result) = (time.ok_or(obstacle)?, Err(obstacle));
            }
        }
        for (budget, _) in budgets {
            let (limits, profile) = self.budget(budget);
            if !limits.is_empty() {
                profile.take(&class.shape.period(earliest), needs);
            }
        }
        result
    }

    fn budget(&mut self, budget: Budget<'a>) -> &mut (Limits, Profile) {
        self.budgets.entry(budget).or_insert_with(|| {
            let limits = match budget {
                Budget::Role(top) => self.shares.limits(self.planner, top),
                Budget::User(user) => self.planner.user_limits(user),
            };
            let slots =
                self.planner.slots.values().take_while(|_| !limits.is_empty()).filter(|it| match budget {
                    Budget::Role(top) => is_within(&it.account.role, top),
                    Budget::User(user) => it.account.user == user,
                });
            let firm = slots.filter(|slot| slot.preemptible.is_none());
            let in_use = firm.map(|it| (it.expected_end(self.now), &it.total)).collect();
            let profile = Profile::new(&limits.iter().collect(), in_use, self.now);
            (limits, profile)
        })
    }

    fn book(&mut self, class: &Class, source: Source, start: Timestamp, part: &Part<'_>) -> BookedPart {
        let (lane, period) = (&mut self.timeline.lanes[part.index], class.shape.period(start));
        let load = lane.load_of(class, part, &period);
        let victims = if source == Source::Offered { lane.victims(&load, start) } else { Vec::new() };
        lane.take(&period, &load);
        let (resources, shared_gpu) = (load.resources, load.shares.into_keys().next());
        match lane.offered.get_mut(class.account.role.as_str()) {
            Some(offered) if source == Source::Offered => *offered -= &resources,
            // A launch would return the rest of the offer, which this job has to hold until it has all its nodes.
            Some(offered) if start == self.now => *offered = Quantities::new(),
            _ => {}
        }
        BookedPart {
            agent_id: part.node.id().to_owned(),
            tasks: part.tasks,
            resources,
            spare: lane.profile.free(&period),
            shared_gpu,
            victims,
        }
    }
}
