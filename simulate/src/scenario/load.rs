//! Generates a framework's workload: its jobs, in order of submission.
//!
//! **Invariant:** a job depends only on the seed, its framework and its number. Changing one framework or the
//! cluster therefore leaves the other workloads unchanged, so runs are comparable.

use std::time::Duration;

use mesos_api::resources::Resources;
use rand::SeedableRng;
use rand_xoshiro::Xoshiro256PlusPlus;
use toml::Spanned;

use super::{Draw, Framework, Jobs, Scenario, seconds};

/// Maximum tasks per job. More would exceed a typical machine's memory.
const TASKS_MAX: f64 = 10_000_000.0;

/// A job to be submitted.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Arrival {
    /// The submission time, relative to the start of the run.
    pub(crate) at: Duration,
    /// The index of its kind in [`Workload::kinds`].
    pub(crate) kind: usize,
    pub(crate) n_tasks: u32,
    pub(crate) durations: Durations,
    /// The seed for the job's tasks.
    pub(crate) seed: u64,
}

/// How long the tasks of a job run.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Durations {
    Drawn(Draw),
    /// The run time of each task, in seconds.
    Given(Vec<f64>),
}

impl Durations {
    pub(crate) fn of(&self, nth: usize, rng: &mut Xoshiro256PlusPlus) -> Duration {
        match self {
            Durations::Drawn(draw) => draw.duration(rng),
            Durations::Given(all) => seconds(all.get(nth).or(all.last()).copied().unwrap_or(0.0)),
        }
    }
}

/// A framework's workload.
#[derive(Clone, Debug)]
pub(crate) struct Workload {
    pub(crate) kinds: Vec<Jobs>,
    pub(crate) arrivals: Vec<Arrival>,
}

impl Workload {
    pub(crate) fn new(scenario: &Scenario, framework: &Framework) -> Workload {
        let mut arrivals = framework.traced.clone();
        for (kind, jobs) in framework.jobs.iter().enumerate() {
            let seed = mix(scenario.seed, framework.name.get_ref(), kind as u64);
            let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
            let mut at = jobs.first;
            for n in 0..jobs.count {
                let n_tasks = jobs.tasks.draw(&mut rng).round().clamp(1.0, TASKS_MAX) as u32;
                let (durations, seed) = (Durations::Drawn(jobs.duration), mix(seed, "job", n.into()));
                arrivals.push(Arrival { at, kind, n_tasks, durations, seed });
                at = at.saturating_add(jobs.every.duration(&mut rng));
            }
        }
        // A stable sort, so that simultaneous jobs keep their order in the file.
        arrivals.sort_by_key(|arrival| arrival.at);
        Workload { kinds: framework.jobs.clone(), arrivals }
    }

    pub(crate) fn n_tasks(&self) -> u64 {
        self.arrivals.iter().map(|arrival| u64::from(arrival.n_tasks)).sum()
    }
}

impl Jobs {
    /// The job kind for traced jobs, which carry their own submission times and durations.
    pub(super) fn of_trace(resources: Resources) -> Jobs {
        Jobs {
            count: 0,
            first: Duration::ZERO,
            every: Draw::Constant(0.0),
            tasks: super::one_task(),
            resources: Spanned::new(0..0, resources),
            duration: Draw::Constant(0.0),
            together: false,
            per_offer: None,
            agents: None,
            prefers: None,
            replicas: super::none(),
            patience: Duration::ZERO,
            slower: super::as_long(),
        }
    }
}

/// Derives a seed from a parent seed, a name and a number.
pub(crate) fn mix(seed: u64, name: &str, n: u64) -> u64 {
    let numbers = seed.to_le_bytes().into_iter().chain(n.to_le_bytes());
    // FNV-1a. The generators mix their seeds further.
    numbers.chain(name.bytes()).fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}
