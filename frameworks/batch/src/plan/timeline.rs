//! Finds where and when a job fits, given the running jobs and the jobs that are planned before it.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_api::resources::{Name, Quantities, Scalar};
use mesos_batch_api::NodeState;
use mesos_capacity::NEVER;

use super::account::Class;
use super::node::{Node, is_within};
use super::profile::{Profile, minimum, sum};
use super::shape::Part;
use super::{Planner, Slot};

/// The tasks of other frameworks have no time limits. They are always assumed to run for this much longer.
const FOREIGN_TASK_SECS: u64 = 60;

/// The future of one node.
pub(super) struct Lane<'a> {
    pub(super) node: &'a Node,
    pub(super) profile: Profile,
    /// What is left of the offers, by role.
    pub(super) offered: BTreeMap<&'a str, Quantities>,
    /// What jobs can have if other frameworks keep all their tasks.
    pub(super) certain: Quantities,
    slots: Vec<(&'a Slot, &'a Quantities)>,
}

/// The future of the nodes that are up, in the order of their hostnames.
pub(super) struct Timeline<'a> {
    planner: &'a Planner,
    now: Timestamp,
    pub(super) lanes: Vec<Lane<'a>>,
    /// The lanes that had idle CPUs at the start of the pass. A busy cluster has few.
    pub(super) open: Vec<usize>,
}

/// Which resources a search may use.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Source {
    Offered,
    FreeAt(Timestamp),
}

impl<'a> Lane<'a> {
    fn new(planner: &'a Planner, node: &'a Node, now: Timestamp) -> Lane<'a> {
        let slots: Vec<_> = planner.slots_on(node.id()).map(|(slot, part)| (slot, &part.resources)).collect();
        let offered = planner.offers.quantities(node.id());
        let held = sum(offered.values().chain(slots.iter().map(|it| it.1)));
        let (permanent, transient) = node.foreign_usage(&held, now);
        let mut in_use: Vec<_> = slots.iter().map(|(slot, used)| (slot.expected_end(now), *used)).collect();
        in_use.extend((!transient.is_empty()).then_some((now.after_secs(FOREIGN_TASK_SECS), &transient)));
        let total = node.total.clone() - &permanent;
        let mut profile = Profile::new(&total, in_use, now);
        if let Some(window) = &node.maintenance {
            // Adds the end of the window to the times at which a job may start.
            profile.take(window, &Quantities::new());
        }
        Lane { node, profile, offered, certain: total - &transient, slots }
    }

    fn idle_cpus(&self, now: Timestamp) -> Scalar {
        self.profile.free(&(now..now)).get(&Name::CPUS)
    }

    /// Returns the unused resources that are reserved for other roles.
    fn off_limits(&self, role: &str, time: Timestamp, now: Timestamp) -> Quantities {
        self.node.reserved_for_others(role).fold(Quantities::new(), |all, (owner, reserved)| {
            let users = self
                .slots
                .iter()
                .filter(|(it, _)| is_within(&it.account.role, owner) && it.expected_end(now) > time);
            all + &(reserved.clone() - &sum(users.map(|it| it.1)))
        })
    }
}

impl<'a> Timeline<'a> {
    pub(super) fn new(planner: &'a Planner, now: Timestamp) -> Timeline<'a> {
        let up = planner.sorted_nodes().into_iter().filter(|node| node.state == NodeState::Up);
        let lanes: Vec<_> = up.map(|node| Lane::new(planner, node, now)).collect();
        let open = (0..lanes.len()).filter(|index| !lanes[*index].idle_cpus(now).is_zero()).collect();
        Timeline { planner, now, lanes, open }
    }

    /// Returns the largest part of a job that fits on a node, and the resources that are free for it.
    fn largest_part(&self, class: &Class, index: usize, source: Source) -> Option<(Part<'a>, Quantities)> {
        let (lane, shape, role) = (&self.lanes[index], &class.shape, class.account.role.as_str());
        let start = if let Source::FreeAt(time) = source { time } else { self.now };
        if !lane.node.is_available(&shape.period(start)) {
            return None;
        }
        let free = match source {
            Source::Offered => {
                minimum(lane.offered.get(role)?.clone(), &lane.profile.free(&shape.period(self.now)))
            }
            Source::FreeAt(_) if self.planner.offers.is_withheld(lane.node.id(), role, self.now) => {
                return None;
            }
            Source::FreeAt(time) => {
                lane.profile.free(&shape.period(time)) - &lane.off_limits(role, time, self.now)
            }
        };
        Some((shape.largest_part(index, lane.node, &free, role).filter(|_| shape.admits(lane.node))?, free))
    }

    /// Places a job on some of `lanes` by best fit, which keeps other nodes free for large jobs.
    pub(super) fn place(
        &self,
        class: &Class,
        source: Source,
        lanes: impl Iterator<Item = usize>,
    ) -> Option<Vec<Part<'a>>> {
        let mut candidates: Vec<_> =
            lanes.filter_map(|index| self.largest_part(class, index, source)).collect();
        let is_later = matches!(source, Source::FreeAt(time) if time > self.now);
        candidates.sort_by_cached_key(|(part, free)| {
            // A reservation prefers the nodes that are busy until then anyway. But it stays on the nodes that its claim is
            // emptying, or other frameworks would refill them forever.
            let is_new = !self.planner.claim.is_contested(part.node.id());
            let waste = is_later.then(|| (is_new, self.lanes[part.index].idle_cpus(self.now)));
            (class.shape.strands_gpus(part.node), waste, free.get(&Name::CPUS))
        });
        class.shape.divide(candidates.into_iter().map(|(part, _)| part).collect())
    }

    /// Returns the earliest time at which a job fits, and its parts.
    pub(super) fn earliest(&self, class: &Class) -> Option<(Timestamp, Vec<Part<'a>>)> {
        let lanes = self.lanes.iter().enumerate();
        let mut steps: Vec<_> =
            lanes.flat_map(|(index, it)| it.profile.times().map(move |time| (time, index))).collect();
        steps.retain(|(time, _)| *time < NEVER);
        steps.sort_unstable();
        // The ranks that fit at each node's latest step. No more can fit before its next step.
        let (mut bounds, mut n_tasks) = (BTreeMap::new(), 0);
        steps.chunk_by(|a, b| a.0 == b.0).find_map(|simultaneous| {
            let time = simultaneous[0].0;
            for &(_, index) in simultaneous {
                n_tasks -= bounds.remove(&index).unwrap_or(0);
                if let Some((part, _)) = self.largest_part(class, index, Source::FreeAt(time)) {
                    n_tasks += u64::from(part.tasks);
                    bounds.insert(index, u64::from(part.tasks));
                }
            }
            if bounds.len() < class.shape.nodes_min as usize || n_tasks < class.shape.totals().0.into() {
                return None;
            }
            Some((time, self.place(class, Source::FreeAt(time), bounds.keys().copied())?))
        })
    }
}
