//! Starts preemptible jobs on what a [pass](super::pass) has left idle.
//!
//! They book nothing and need no offers, so they delay no other job. Their users' limits and other teams' guarantees do not bind
//! them. Their own team's limit does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesos_api::Timestamp;
use mesos_api::gpus::Sharers;
use mesos_api::resources::{Name, Quantities};
use mesos_api::roles::top_level;
use mesos_batch_api::JobId;
use mesos_capacity::{Load, Occupancy, PreemptibleTask};

use super::account::{AccountId, Class, Ticket};
use super::pass::{BookedPart, Booking, CLASSES_PER_ACCOUNT_MAX, Obstacle, Outlook, STARTS_MAX};
use super::profile::sum;
use super::shape::Part;
use super::shares::Shares;
use super::timeline::Timeline;
use super::{Demand, Planner};

/// A node that has idle CPUs.
struct IdleNode {
    occupancy: Occupancy,
    /// The sum of the occupancy's tasks.
    load: Load,
}

pub(super) struct IdlePass<'a, 't> {
    planner: &'a Planner,
    now: Timestamp,
    timeline: &'t Timeline<'a>,
    /// By the index of the lane.
    nodes: BTreeMap<usize, IdleNode>,
    shares: Shares,
    /// The next job of each class that may still fit.
    cursors: BTreeMap<&'a AccountId, BTreeSet<Ticket>>,
    n_started: BTreeMap<JobId, u64>,
}

impl<'a, 't> IdlePass<'a, 't> {
    /// Returns the slots that start now, and adds to `outlook` why the other preemptible jobs wait.
    pub(super) fn run(
        planner: &'a Planner,
        timeline: &'t Timeline<'a>,
        firm_starts: &[Booking],
        outlook: &mut Outlook,
    ) -> Vec<Booking> {
        let mut cursors = BTreeMap::new();
        for (id, account) in &planner.accounts {
            let heads = BTreeSet::from_iter(account.preemptible_heads().take(CLASSES_PER_ACCOUNT_MAX));
            if !heads.is_empty() {
                cursors.insert(id, heads);
            }
        }
        if cursors.is_empty() {
            return Vec::new();
        }
        let (now, mut nodes) = (outlook.at, BTreeMap::new());
        for &index in timeline.open.iter().filter(|index| !timeline.lanes[**index].node.is_withheld) {
            let occupancy = timeline.lanes[index].occupancy(now);
            let load = occupancy.load();
            if load.resources.get(&Name::CPUS) < occupancy.total.get(&Name::CPUS) {
                nodes.insert(index, IdleNode { occupancy, load });
            }
        }
        let mut shares = Shares::with_preemptible(planner);
        for start in firm_starts {
            shares.charge(&start.class.account, &sum(start.parts.iter().map(|part| &part.resources)));
        }
        let mut pass =
            IdlePass { planner, now, timeline, nodes, shares, cursors, n_started: BTreeMap::new() };

        let mut starts = Vec::new();
        while starts.len() < STARTS_MAX
            && let Some(demand) = pass.next_demand()
        {
            match pass.start(demand) {
                Ok(start) => starts.push(start),
                Err(obstacle) => outlook.obstacles.push((Arc::clone(&demand.class), obstacle)),
            }
        }
        starts
    }

    /// Takes the first job of the account that is next by fair share.
    fn next_demand(&mut self) -> Option<&'a Demand> {
        let waiting = self.cursors.iter().filter_map(|(id, tickets)| Some((*id, *tickets.first()?)));
        let (id, ticket) =
            waiting.min_by_key(|(id, ticket)| (self.shares.rank(self.planner, id, self.now), *ticket))?;
        self.cursors.get_mut(id)?.remove(&ticket);
        self.planner.demands.get(&ticket.job)
    }

    /// Starts one slot, and puts the job or its successor back in line.
    fn start(&mut self, demand: &'a Demand) -> Result<Booking, Obstacle> {
        let Demand { class, ticket, .. } = demand;
        let (shape, role) = (&class.shape, &class.account.role);
        let mut candidates =
            Vec::from_iter(self.nodes.keys().filter_map(|index| self.largest_part(class, *index)));
        candidates.sort_by_key(|(part, idle)| {
            (shape.strands_gpus(part.node), idle.get(&Name::GPUS), idle.get(&Name::CPUS))
        });
        let mut parts = shape
            .divide(candidates.into_iter().map(|(part, _)| part).collect())
            .ok_or(Obstacle::NothingIdle)?;
        if !shape.shrink_to(&mut parts, &self.shares.left_of_limits(self.planner, top_level(role)), role) {
            return Err(Obstacle::TeamLimit);
        }

        let partition = shape.partition_of(&parts);
        let parts = Vec::from_iter(parts.iter().filter_map(|part| self.take(class, part)));
        self.shares.charge(&class.account, &sum(parts.iter().map(|part| &part.resources)));
        let n_started = self.n_started.entry(ticket.job).or_default();
        *n_started += 1;
        let next = if *n_started < demand.n_slots {
            Some(*ticket)
        } else {
            self.planner.accounts[&class.account].next_in_class(*ticket, class)
        };
        self.cursors.entry(&class.account).or_default().extend(next);
        Ok(Booking {
            ticket: *ticket,
            class: Arc::clone(class),
            start: self.now,
            partition,
            is_predictable: true,
            parts,
        })
    }

    /// Returns the largest part of a job that fits on a node, and the resources that are idle for it.
    fn largest_part(&self, class: &Class, index: usize) -> Option<(Part<'a>, Quantities)> {
        let (lane, IdleNode { occupancy, load }) = (&self.timeline.lanes[index], self.nodes.get(&index)?);
        let (shape, role) = (&class.shape, class.account.role.as_str());
        if !lane.node.is_available(&shape.period(self.now)) {
            return None;
        }
        let mut idle = occupancy.total.clone() - &load.resources - &lane.off_limits(role, self.now, self.now);
        match shape.gpu_share_on(lane.node) {
            Some(share) => _ = occupancy.gpu_for_preemptible(&Sharers::team_of(role), share)?,
            None => idle.set(Name::GPUS, idle.get(&Name::GPUS).min(load.unused_gpus(&occupancy.total))),
        }
        let part = shape.largest_part(index, lane.node, &idle, role)?;
        shape.admits(lane.node).then_some((part, idle))
    }

    fn take(&mut self, class: &Class, part: &Part<'_>) -> Option<BookedPart> {
        let (node, role) = (self.nodes.get_mut(&part.index)?, &class.account.role);
        let resources = class.shape.needs(part, role);
        let share = class.shape.gpu_share_on(part.node);
        let shared_gpu =
            share.and_then(|share| node.occupancy.gpu_for_preemptible(&Sharers::team_of(role), share));
        let load = Load::of_task(resources.clone(), shared_gpu.clone());
        node.load += &load;
        node.occupancy.preemptible.push(PreemptibleTask { load, ..PreemptibleTask::default() });
        let agent_id = part.node.id().to_owned();
        Some(BookedPart {
            agent_id,
            tasks: part.tasks,
            resources,
            shared_gpu,
            spare: Quantities::new(),
            victims: Vec::new(),
        })
    }
}
