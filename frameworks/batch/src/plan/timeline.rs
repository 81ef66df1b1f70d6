//! Finds where and when a job fits, given the running jobs and the jobs that are planned before it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use mesos_api::Timestamp;
use mesos_api::gpus::{SharedGpu, Sharers};
use mesos_api::resources::{Name, Quantities, Scalar};
use mesos_batch_api::NodeState;
use mesos_capacity::{Load, NEVER, Occupancy, PreemptibleTask};

use super::account::Class;
use super::gpus::GpuHolders;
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
    /// On a node with GPUs, what the jobs without GPUs may hold together, and what they leave of it. The amount does not depend on
    /// which GPUs are idle, or a job that ends early could delay a reservation.
    without_gpus: Option<(Quantities, Profile)>,
    gpus: GpuHolders,
    /// They are in no profile, because they give way.
    preemptible: Vec<PreemptibleTask>,
    /// The results of [`Lane::lost_work`] since the last booking.
    lost_work: RefCell<BTreeMap<(*const Class, u32), u64>>,
}

/// The future of the nodes that are up, in the order of their hostnames.
pub(super) struct Timeline<'a> {
    planner: &'a Planner,
    now: Timestamp,
    pub(super) lanes: Vec<Lane<'a>>,
    /// The lanes that had idle CPUs at the start of the pass. A busy cluster has few.
    pub(super) open: Vec<usize>,
    /// The results of [`Timeline::can_spare_gpus`].
    sparing: RefCell<BTreeMap<*const Class, bool>>,
}

/// Which resources a search may use.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Source {
    Offered,
    FreeAt(Timestamp),
}

fn has_gpus(resources: &Quantities) -> bool {
    !resources.get(&Name::GPUS).is_zero()
}

impl<'a> Lane<'a> {
    fn new(planner: &'a Planner, node: &'a Node, now: Timestamp) -> Lane<'a> {
        let slots: Vec<_> =
            planner.firm_slots_on(node.id()).map(|(slot, part)| (slot, &part.resources)).collect();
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
        let certain = total - &transient;
        let without_gpus = has_gpus(&node.total).then(|| {
            let limit = certain.clone() - &planner.kept_for_gpus(node);
            let in_use =
                slots.iter().filter(|it| !has_gpus(it.1)).map(|(slot, used)| (slot.expected_end(now), *used));
            let profile = Profile::new(&limit, in_use.collect(), now);
            (limit, profile)
        });
        let mut gpus = GpuHolders::default();
        if has_gpus(&node.total) {
            gpus.add(now..NEVER, &node.foreign_gpus);
            for (slot, part) in planner.firm_slots_on(node.id()) {
                gpus.add(now..slot.expected_end(now), &part.load());
            }
        }
        let preemptible = planner.preemptible_on(node, now);
        Lane {
            node,
            profile,
            offered,
            certain,
            slots,
            without_gpus,
            gpus,
            preemptible,
            lost_work: RefCell::default(),
        }
    }

    /// Returns who holds what of the node now, with the jobs that are about to start.
    pub(super) fn occupancy(&self, now: Timestamp) -> Occupancy {
        let total = self.node.total.clone();
        let resources = total.clone() - &self.profile.free(&(now..now));
        let firm = Load { resources, shares: self.gpus.peak(&(now..now)).shares };
        Occupancy { total, firm, preemptible: self.preemptible.clone() }
    }

    /// Returns the GPU on which a job has its share throughout `period`.
    fn gpu_for(&self, role: &str, share: Scalar, period: &Range<Timestamp>) -> Option<SharedGpu> {
        let (total, preemptible) = (self.node.total.clone(), self.preemptible.clone());
        Occupancy { total, firm: self.gpus.peak(period), preemptible }
            .gpu_for_firm(&Sharers::team_of(role), share)
    }

    /// Returns what a part would hold during `period`.
    pub(super) fn load_of(&self, class: &Class, part: &Part<'_>, period: &Range<Timestamp>) -> Load {
        let role = &class.account.role;
        let shared_gpu =
            class.shape.gpu_share_on(self.node).and_then(|share| self.gpu_for(role, share, period));
        Load::of_task(class.shape.needs(part, role), shared_gpu)
    }

    /// Returns the work that preemptible jobs lose if a part starts here now.
    pub(super) fn lost_work(&self, class: &Class, part: &Part<'_>, now: Timestamp) -> u64 {
        if self.preemptible.is_empty() {
            return 0;
        }
        let compute = || self.occupancy(now).lost_work(&self.load_of(class, part, &class.shape.period(now)));
        *self.lost_work.borrow_mut().entry((class, part.tasks)).or_insert_with(compute)
    }

    /// Returns the slots that the master will preempt if `load` starts here now.
    pub(super) fn victims(&self, load: &Load, now: Timestamp) -> Vec<u64> {
        if self.preemptible.is_empty() {
            return Vec::new();
        }
        self.occupancy(now).victims(load).into_iter().map(|index| self.preemptible[index].gang).collect()
    }

    pub(super) fn take(&mut self, period: &Range<Timestamp>, load: &Load) {
        let resources = &load.resources;
        self.gpus.add(period.clone(), load);
        self.lost_work.get_mut().clear();
        self.profile.take(period, resources);
        if let Some((_, profile)) = self.without_gpus.as_mut().filter(|_| !has_gpus(resources)) {
            profile.take(period, resources);
        }
    }

    fn idle_cpus(&self, now: Timestamp) -> Scalar {
        self.profile.free(&(now..now)).get(&Name::CPUS)
    }

    /// Returns the unused resources that are reserved for other roles.
    pub(super) fn off_limits(&self, role: &str, time: Timestamp, now: Timestamp) -> Quantities {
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
        Timeline { planner, now, lanes, open, sparing: RefCell::default() }
    }

    /// Returns the largest part of a job that fits on a node, and the resources that are free for it.
    fn largest_part(&self, class: &Class, index: usize, source: Source) -> Option<(Part<'a>, Quantities)> {
        let (lane, shape, role) = (&self.lanes[index], &class.shape, class.account.role.as_str());
        let start = if let Source::FreeAt(time) = source { time } else { self.now };
        if !lane.node.is_available(&shape.period(start))
            || (source == Source::Offered && !lane.offered.contains_key(role))
        {
            return None;
        }
        let mut free = lane.profile.free(&shape.period(start));
        if let Some(share) = shape.gpu_share_on(lane.node) {
            lane.gpu_for(role, share, &shape.period(start))?;
        } else if lane.gpus.has_shares() {
            let unused = lane.gpus.peak(&shape.period(start)).unused_gpus(&lane.node.total);
            free.set(Name::GPUS, free.get(&Name::GPUS).min(unused));
        }
        if let Some((limit, profile)) = lane.without_gpus.as_ref().filter(|_| shape.strands_gpus(lane.node)) {
            let left = profile.free(&shape.period(start));
            // A job that could otherwise never run exceeds the limit, but only while no other job counts against it.
            if left != *limit || self.can_spare_gpus(class) {
                free = minimum(free, &left);
            }
        }
        let free = match source {
            Source::Offered => minimum(lane.offered.get(role)?.clone(), &free),
            Source::FreeAt(_) if self.planner.offers.is_withheld(lane.node.id(), role, self.now) => {
                return None;
            }
            Source::FreeAt(time) => free - &lane.off_limits(role, time, self.now),
        };
        Some((shape.largest_part(index, lane.node, &free, role).filter(|_| shape.admits(lane.node))?, free))
    }

    /// Returns whether a job without GPUs would fit beside what is kept for the GPUs, if no other job ran.
    fn can_spare_gpus(&self, class: &Class) -> bool {
        let (shape, role) = (&class.shape, &class.account.role);
        let mut parts = self.lanes.iter().filter(|it| shape.admits(it.node)).filter_map(|lane| {
            let limit = lane.without_gpus.as_ref().map_or(&lane.certain, |it| &it.0);
            shape.largest_part(0, lane.node, &minimum(lane.node.usable(role), limit), role)
        });
        *self.sparing.borrow_mut().entry(class).or_insert_with(|| match (shape.nodes_min, shape.totals()) {
            (1, (0 | 1, _)) if shape.request.required_nodes.is_empty() => parts.next().is_some(),
            _ => shape.divide(parts.collect()).is_some(),
        })
    }

    /// Places a job on some of `lanes` where it preempts the least, and then by best fit, which keeps other nodes free for large jobs.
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
            let lost_work =
                if is_later { 0 } else { self.lanes[part.index].lost_work(class, part, self.now) };
            // A share joins a GPU that is in use, so that whole GPUs stay free.
            let opens_gpu = self.opens_gpu(class, part);
            (lost_work, class.shape.strands_gpus(part.node), opens_gpu, waste, free.get(&Name::CPUS))
        });
        class.shape.divide(candidates.into_iter().map(|(part, _)| part).collect())
    }

    /// Returns whether a part that starts now would be the first on its shared GPU.
    pub(super) fn opens_gpu(&self, class: &Class, part: &Part<'_>) -> bool {
        let (lane, period) = (&self.lanes[part.index], class.shape.period(self.now));
        if class.shape.gpu_share_on(lane.node).is_none() {
            return false;
        }
        let in_use = lane.gpus.peak(&period).shares;
        lane.load_of(class, part, &period).shares.keys().any(|gpu| !in_use.contains_key(gpu))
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
