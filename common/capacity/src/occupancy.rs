//! Chooses the GPU for a share, and the tasks to preempt. The master acts on these answers, and the
//! schedulers use them to choose among agents.

use std::cmp::Reverse;

use mesos_api::gpus::{SharedGpu, Sharers};
use mesos_api::preemptible::Preemptible;
use mesos_api::resources::{Name, Quantities, Scalar};
use serde::{Deserialize, Serialize};

use crate::Load;

/// A preemptible task on an agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PreemptibleTask {
    /// See [`Preemptible::gang`].
    pub gang: u64,
    /// What it holds there.
    pub load: Load,
    /// What its gang would lose, in milliseconds of a whole agent.
    pub work: u64,
}

impl PreemptibleTask {
    /// Describes a task on an agent with `total` resources. Its work is its dominant share of them, times its run time.
    pub fn new(label: Preemptible, load: Load, total: &Quantities, now_ms: u64) -> PreemptibleTask {
        let fractions =
            load.resources.iter().map(|(name, held)| held.to_f64() / total.get(name).max(held).to_f64());
        let share = fractions.fold(0.0, f64::max) * f64::from(label.n_tasks);
        let work = (share * now_ms.saturating_sub(label.since_ms) as f64) as u64;
        // Even a task that has just started is worth more than idle resources.
        PreemptibleTask { gang: label.gang, load, work: work.saturating_add(1) }
    }
}

/// Who holds what of one agent.
///
/// *Firm* tasks are all that are not preemptible. They are placed as if the preemptible tasks did not exist.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Occupancy {
    /// What the agent has.
    pub total: Quantities,
    /// The sum of the firm tasks.
    pub firm: Load,
    /// In any order.
    pub preemptible: Vec<PreemptibleTask>,
}

impl Occupancy {
    /// Returns the sum of all tasks.
    pub fn load(&self) -> Load {
        self.preemptible.iter().fold(self.firm.clone(), |sum, task| sum + &task.load)
    }

    /// Returns the indices of the preemptible tasks that have to give way, so that the firm tasks and `wanted` have their resources.
    ///
    /// Finding the cheapest set is a knapsack problem. As in Kubernetes, all tasks are taken out, and then put back while they fit,
    /// the most valuable first. One task is preferred to several that are worth more together.
    pub fn victims(&self, wanted: &Load) -> Vec<usize> {
        let firm = self.firm.clone() + wanted;
        // Replacements of services may have overcommitted the CPUs.
        let unavoidable = firm.excess(&self.total);
        let fits = |load: &Load| unavoidable.contains(&load.excess(&self.total));
        let mut all = self.load() + wanted;
        if fits(&all) {
            return Vec::new();
        }

        let mut by_value = Vec::from_iter(self.preemptible.iter().enumerate());
        by_value.sort_by_key(|(_, task)| (Reverse(task.work), task.gang));
        let (mut staying, mut victims) = (firm, Vec::new());
        for &(index, task) in &by_value {
            staying += &task.load;
            if !fits(&staying) {
                staying -= &task.load;
                victims.push(index);
            }
        }

        let lost = self.work_of(&victims);
        for &(index, task) in by_value.iter().rev().take_while(|(_, task)| task.work < lost) {
            all -= &task.load;
            if fits(&all) {
                return vec![index];
            }
            all += &task.load;
        }
        victims
    }

    fn work_of(&self, indices: &[usize]) -> u64 {
        indices.iter().map(|index| self.preemptible[*index].work).fold(0, u64::saturating_add)
    }

    /// Returns how much more work is lost if a firm task with the load `wanted` starts here. It is 0 if the resources are idle.
    pub fn lost_work(&self, wanted: &Load) -> u64 {
        if self.preemptible.is_empty() {
            return 0;
        }
        let before = self.work_of(&self.victims(&Load::default()));
        self.work_of(&self.victims(wanted)).saturating_sub(before)
    }

    /// Returns the GPU for a firm task's share, or `None` if none has room.
    pub fn gpu_for_firm(&self, sharers: &Sharers, share: Scalar) -> Option<SharedGpu> {
        let candidates = self.candidates(sharers).into_iter().map(|gpu| (share_of(&gpu, share), gpu));
        let fitting = candidates.filter(|(wanted, _)| self.firm.has_room(wanted, &self.total));
        let best = fitting.min_by_key(|(wanted, gpu)| {
            (sharers.is_second_choice(self.firm.shares.contains_key(gpu)), self.lost_work(wanted))
        });
        best.map(|(_, gpu)| gpu)
    }

    /// Returns the GPU for a preemptible task's share, or `None` if none has so much idle.
    pub fn gpu_for_preemptible(&self, sharers: &Sharers, share: Scalar) -> Option<SharedGpu> {
        let load = self.load();
        self.candidates(sharers).into_iter().find(|gpu| load.has_room(&share_of(gpu, share), &self.total))
    }

    /// Returns the GPUs that `sharers` are on, the fullest first, and then a new one.
    fn candidates(&self, sharers: &Sharers) -> Vec<SharedGpu> {
        let mut shared =
            Vec::from_iter(self.load().shares.into_iter().filter(|(gpu, _)| gpu.sharers == *sharers));
        shared.sort_by_key(|(_, sum)| Reverse(*sum));
        let mut gpus = Vec::from_iter(shared.into_iter().map(|(gpu, _)| gpu));
        let number = (0..).find(|number| gpus.iter().all(|gpu| gpu.number != *number)).unwrap_or_default();
        gpus.push(SharedGpu { sharers: sharers.clone(), number });
        gpus
    }
}

fn share_of(gpu: &SharedGpu, share: Scalar) -> Load {
    Load::of_task([(Name::GPUS, share)].into_iter().collect(), Some(gpu.clone()))
}

#[cfg(test)]
mod tests {
    use mesos_api::resources::Resources;

    use super::*;

    fn amounts(text: &str) -> Quantities {
        Resources::parse(text, "*").unwrap().scalar_quantities()
    }

    fn whole(text: &str) -> Load {
        Load::of_task(amounts(text), None)
    }

    fn agent(total: &str, preemptible: &[(&str, u64)]) -> Occupancy {
        let tasks = (0..).zip(preemptible).map(|(gang, (held, work))| PreemptibleTask {
            gang,
            load: whole(held),
            work: *work,
        });
        Occupancy { total: amounts(total), firm: Load::default(), preemptible: tasks.collect() }
    }

    /// Places a firm share, and returns the number of its GPU.
    fn place(agent: &mut Occupancy, sharers: &Sharers, thousandths: u64) -> Option<u32> {
        let share = Scalar::from_thousandths(thousandths);
        let gpu = agent.gpu_for_firm(sharers, share)?;
        agent.firm += &share_of(&gpu, share);
        Some(gpu.number)
    }

    #[test]
    fn the_victims_lose_the_least_work() {
        let agent = agent(
            "cpus:8;gpus:1",
            &[("cpus:1", 5), ("cpus:1", 6), ("cpus:1", 7), ("cpus:3", 9), ("cpus:1;gpus:1", 90)],
        );
        assert_eq!(agent.victims(&whole("cpus:1")), [0_usize; 0]);
        assert_eq!(agent.victims(&whole("cpus:2")), [0]);
        assert_eq!(agent.victims(&whole("cpus:4")), [3], "one task of 9 instead of three of 18");
        assert_eq!(
            agent.victims(&whole("cpus:2;gpus:1")),
            [4],
            "the task with the GPU frees enough CPUs too"
        );
        assert_eq!([agent.lost_work(&whole("cpus:1")), agent.lost_work(&whole("cpus:2"))], [0, 5]);
    }

    #[test]
    fn shares_are_packed_and_teams_stay_apart() {
        let (mut agent, lab, eng) =
            (agent("gpus:3", &[]), Sharers::team_of("lab/x"), Sharers::team_of("eng"));
        let numbers = [600, 600, 300, 400, 100].map(|share| place(&mut agent, &lab, share));
        assert_eq!(numbers, [0, 1, 0, 1, 0].map(Some));
        assert_eq!(agent.firm.unused_gpus(&agent.total), Scalar::from_units(1));
        assert_eq!([place(&mut agent, &eng, 100), place(&mut agent, &lab, 100)], [Some(0), None]);
        assert!(!agent.firm.has_room(&whole("gpus:1"), &agent.total));
    }

    #[test]
    fn the_services_of_a_stack_share_only_if_they_must() {
        let (mut agent, stack) = (agent("gpus:2", &[]), Sharers::Stack("/lab/ai".to_owned()));
        assert_eq!([333; 3].map(|share| place(&mut agent, &stack, share)), [0, 1, 0].map(Some));
    }

    #[test]
    fn a_firm_share_takes_its_gpu_from_a_preemptible_task_and_not_the_reverse() {
        let (mut agent, lab) = (agent("gpus:1", &[("gpus:1", 7)]), Sharers::team_of("lab"));
        let share = Scalar::from_thousandths(250);
        assert_eq!(agent.gpu_for_preemptible(&lab, share), None);
        assert_eq!(place(&mut agent, &lab, 250), Some(0));
        assert_eq!(agent.victims(&Load::default()), [0]);
    }
}
