//! Tracks the assignment of GPUs to containers. A GPU belongs to one container, or to containers whose shares add up to at most 1.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use mesos_api::gpus::{ONE_GPU, SharedGpu};
use mesos_api::resources::{Resources, Scalar};
use mesos_api::v1::{ContainerId, Resource};

/// A container's part of a GPU.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Share {
    pub(super) gpu: SharedGpu,
    pub(super) fraction: Scalar,
}

/// What a container is to hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Demand {
    Whole(usize),
    Share(Share),
}

impl Demand {
    /// A fraction that names no GPU takes a whole one.
    pub(super) fn of(resources: &[Resource], shared_gpu: Option<&SharedGpu>) -> Demand {
        let gpus = Resources::from_checked(resources).gpus();
        match shared_gpu {
            Some(gpu) if Scalar::ZERO < gpus && gpus < ONE_GPU => {
                Demand::Share(Share { gpu: gpu.clone(), fraction: gpus })
            }
            _ => Demand::Whole(gpus.to_f64().ceil() as usize),
        }
    }
}

impl fmt::Display for Demand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Demand::Whole(count) => write!(f, "{count} GPUs"),
            Demand::Share(share) => write!(f, "{} of a GPU", share.fraction),
        }
    }
}

#[derive(Debug, Default)]
struct Holding {
    gpus: BTreeSet<u32>,
    share: Option<Share>,
}

/// The GPUs by minor number, and who holds them.
#[derive(Debug)]
pub(super) struct Assignments {
    all: BTreeSet<u32>,
    /// No container gains one of these.
    pub(super) broken: BTreeSet<u32>,
    held: BTreeMap<ContainerId, Holding>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AssignmentChange {
    pub(super) gained: Vec<u32>,
    pub(super) lost: Vec<u32>,
}

impl Assignments {
    pub(super) fn new(gpus: Vec<u32>) -> Assignments {
        Assignments { all: gpus.into_iter().collect(), broken: BTreeSet::new(), held: BTreeMap::new() }
    }

    /// Returns the working GPUs that no container holds.
    pub(super) fn free(&self) -> impl Iterator<Item = u32> {
        let is_held = |gpu: &u32| self.held.values().any(|holding| holding.gpus.contains(gpu));
        self.all.difference(&self.broken).copied().filter(move |gpu| !is_held(gpu))
    }

    /// Returns the GPUs that would meet a container's demand, or `None` if others still hold them.
    pub(super) fn choose(&self, container: &ContainerId, demand: &Demand) -> Option<BTreeSet<u32>> {
        let own = self.held.get(container);
        match demand {
            Demand::Whole(count) => {
                let whole = own.filter(|holding| holding.share.is_none());
                let kept = whole.into_iter().flat_map(|holding| holding.gpus.iter().rev().copied());
                let chosen: BTreeSet<u32> = kept.chain(self.free()).take(*count).collect();
                (chosen.len() == *count).then_some(chosen)
            }
            Demand::Share(share) => match own {
                Some(holding) if holding.share.as_ref() == Some(share) => Some(holding.gpus.clone()),
                _ => Some([self.gpu_for(share)?].into()),
            },
        }
    }

    /// Returns the GPU that the other sharers have, once it has room. The first sharer gets a free one.
    fn gpu_for(&self, share: &Share) -> Option<u32> {
        let mut taken: BTreeMap<u32, Scalar> = BTreeMap::new();
        for (_, gpu, other) in self.shares() {
            if other.gpu == share.gpu && !self.broken.contains(&gpu) {
                *taken.entry(gpu).or_default() += other.fraction;
            }
        }
        if taken.is_empty() {
            return self.free().next();
        }
        taken.into_iter().find(|(_, sum)| *sum + share.fraction <= ONE_GPU).map(|(gpu, _)| gpu)
    }

    /// Makes a container hold what it demands. Changes nothing and returns `None` if others still hold that.
    pub(super) fn assign(&mut self, container: &ContainerId, demand: &Demand) -> Option<AssignmentChange> {
        let gpus = self.choose(container, demand)?;
        let before = self.held.remove(container).unwrap_or_default().gpus;
        let change = AssignmentChange {
            gained: gpus.difference(&before).copied().collect(),
            lost: before.difference(&gpus).copied().collect(),
        };
        let share = match demand {
            Demand::Whole(_) => None,
            Demand::Share(share) => Some(share.clone()),
        };
        self.held.insert(container.clone(), Holding { gpus, share });
        Some(change)
    }

    pub(super) fn held(&self, container: &ContainerId) -> Vec<u32> {
        self.held.get(container).into_iter().flat_map(|holding| &holding.gpus).copied().collect()
    }

    pub(super) fn share_of(&self, container: &ContainerId) -> Option<&Share> {
        self.held.get(container)?.share.as_ref()
    }

    /// Returns each container that has a share, with its GPU.
    pub(super) fn shares(&self) -> impl Iterator<Item = (&ContainerId, u32, &Share)> {
        self.held.iter().filter_map(|(container, holding)| {
            Some((container, *holding.gpus.first()?, holding.share.as_ref()?))
        })
    }

    pub(super) fn holders_of(&self, gpu: u32) -> Vec<ContainerId> {
        let holders = self.held.iter().filter(|(_, holding)| holding.gpus.contains(&gpu));
        holders.map(|(container, _)| container.clone()).collect()
    }

    /// Restores a recovered container's GPUs. Ignores GPUs that this agent does not manage.
    pub(super) fn restore(&mut self, container: &ContainerId, gpus: impl Iterator<Item = u32>) {
        self.held.entry(container.clone()).or_default().gpus =
            gpus.filter(|gpu| self.all.contains(gpu)).collect();
    }

    /// Restores a recovered container's share. Until then, no other container joins it on its GPU.
    pub(super) fn restore_share(&mut self, container: &ContainerId, share: Share) {
        self.held.entry(container.clone()).or_default().share = Some(share);
    }

    /// Frees the GPUs of a terminated container.
    pub(super) fn release(&mut self, container: &ContainerId) {
        self.held.remove(container);
    }
}

#[cfg(test)]
mod tests {
    use mesos_api::gpus::Sharers;
    use proptest::prelude::*;

    use super::*;

    const GPUS: [u32; 3] = [0, 2, 5];

    #[derive(Debug, Clone)]
    enum Step {
        Assign(Demand),
        Release,
        RestartAgent,
    }

    fn step() -> impl Strategy<Value = Step> {
        let share = |(team, number, thousandths): (&str, u32, u64)| {
            let gpu = SharedGpu { sharers: Sharers::team_of(team), number };
            Step::Assign(Demand::Share(Share { gpu, fraction: Scalar::from_thousandths(thousandths) }))
        };
        prop_oneof![
            1 => (0..4_usize).prop_map(|count| Step::Assign(Demand::Whole(count))),
            4 => (prop::sample::select(vec!["a", "b"]), 0..2_u32, 1..700_u64).prop_map(share),
            2 => Just(Step::Release),
            1 => Just(Step::RestartAgent),
        ]
    }

    fn restarted(old: &Assignments) -> Assignments {
        let mut new = Assignments::new(GPUS.into());
        for (container, holding) in &old.held {
            new.restore(container, holding.gpus.iter().copied());
            if let Some(share) = &holding.share {
                new.restore_share(container, share.clone());
            }
        }
        new
    }

    proptest! {
        #[test]
        fn no_gpu_is_given_out_beyond_its_size_or_to_two_groups_of_sharers(
            steps in prop::collection::vec((0..8_u8, step()), 0..60)
        ) {
            let mut assignments = Assignments::new(GPUS.into());
            let mut granted = BTreeMap::new();
            for (container, step) in steps {
                let id = ContainerId::from(container.to_string());
                match step {
                    Step::Assign(demand) => {
                        if assignments.assign(&id, &demand).is_some() {
                            granted.insert(id, demand);
                        }
                    }
                    Step::Release => {
                        assignments.release(&id);
                        granted.remove(&id);
                    }
                    Step::RestartAgent => assignments = restarted(&assignments),
                }
                for (id, demand) in &granted {
                    let n_gpus = if let Demand::Whole(count) = demand { *count } else { 1 };
                    prop_assert_eq!(assignments.held(id).len(), n_gpus);
                }
                for gpu in GPUS {
                    let (mut sum, mut groups) = (Scalar::ZERO, BTreeSet::new());
                    for holder in assignments.holders_of(gpu) {
                        match &granted[&holder] {
                            Demand::Whole(_) => sum += ONE_GPU,
                            Demand::Share(share) => {
                                sum += share.fraction;
                                groups.insert(&share.gpu);
                            }
                        }
                    }
                    prop_assert!(sum <= ONE_GPU && groups.len() <= 1);
                    prop_assert_eq!(sum == Scalar::ZERO, assignments.free().any(|free| free == gpu));
                }
            }
        }
    }
}
