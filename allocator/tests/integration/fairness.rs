//! Fairness tests: frameworks with different demands converge to their DRF shares, and no framework starves.

use std::collections::{BTreeMap, BTreeSet};

use mesos_allocator::Options;
use mesos_api::resources::Resources;
use mesos_testkit::n_seeds;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::common::{AllocatorFixture, resources};

// --- Shares ----------------------------------------------------------------------------------------------

/// A framework's demand: an unlimited number of identical tasks, in a weighted role.
#[derive(Clone, Copy, Debug)]
struct Demand {
    cpus: u64,
    mem: u64,
    weight: u64,
}

#[derive(Clone, Debug)]
struct Scenario {
    n_agents: u64,
    /// cpus and mem of each agent.
    agent: (u64, u64),
    demands: Vec<Demand>,
}

impl Scenario {
    /// Returns one task's dominant share at weight 1, scaled by total cpus times total mem to make it an
    /// integer.
    fn share_of_one(&self, demand: Demand) -> u64 {
        let (cpus, mem) = (self.n_agents * self.agent.0, self.n_agents * self.agent.1);
        (demand.cpus * mem).max(demand.mem * cpus)
    }

    /// Runs progressive filling on the pooled resources of all agents: the next task goes to the framework
    /// with the smallest weighted share whose task fits. Returns every possible outcome, because ties may be
    /// broken either way.
    fn filled(&self) -> BTreeSet<Vec<u64>> {
        let (cpus, mem) = (self.n_agents * self.agent.0, self.n_agents * self.agent.1);
        let mut ends = BTreeSet::new();
        let mut reached = BTreeSet::from([vec![0; self.demands.len()]]);
        while let Some(n_tasks) = reached.pop_first() {
            let used = |of: fn(&Demand) -> u64| -> u64 {
                self.demands.iter().zip(&n_tasks).map(|(demand, n)| of(demand) * n).sum()
            };
            let (cpus, mem) = (cpus - used(|it| it.cpus), mem - used(|it| it.mem));
            let fits = |at: &usize| self.demands[*at].cpus <= cpus && self.demands[*at].mem <= mem;
            // Cross-multiplied, so that equal shares compare as equal.
            let smaller = |a: usize, b: usize| {
                let (left, right) = (self.demands[a], self.demands[b]);
                n_tasks[a] * self.share_of_one(left) * right.weight
                    < n_tasks[b] * self.share_of_one(right) * left.weight
            };
            let fitting: Vec<usize> = (0..self.demands.len()).filter(fits).collect();
            for &next in &fitting {
                if !fitting.iter().any(|other| smaller(*other, next)) {
                    let mut more = n_tasks.clone();
                    more[next] += 1;
                    reached.insert(more);
                }
            }
            if fitting.is_empty() {
                ends.insert(n_tasks);
            }
        }
        ends
    }

    /// Checks that each framework has at most `n` fewer tasks than under progressive filling, with a relative
    /// tolerance of `missing`.
    fn check(&self, found: &[f64], n: u64, missing: f64) -> Result<(), TestCaseError> {
        let ends = self.filled();
        for (at, found_here) in found.iter().enumerate() {
            let least = ends.iter().map(|it| it[at]).min().unwrap() as f64;
            prop_assert!(
                *found_here >= least * (1.0 - missing) - n as f64,
                "{self:?}: {found:?}, not {ends:?}"
            );
        }
        Ok(())
    }
}

struct Task {
    framework: usize,
    agent: String,
    ends: u64,
}

/// Simulates frameworks that launch one task per offer and decline the rest.
struct Simulation {
    contest: Scenario,
    cluster: AllocatorFixture,
    tasks: Vec<Task>,
    rng: Xoshiro256PlusPlus,
    cycle: u64,
    /// The filter duration, in seconds, for the unused part of an accepted offer.
    rest_refused: u64,
}

/// The filter duration, in seconds, for an offer that is too small for a task. This is the default
/// `refuse_seconds`.
const TOO_SMALL: u64 = 5;

impl Simulation {
    fn new(contest: &Scenario, seed: u64, rest_refused: u64) -> Simulation {
        let mut cluster = AllocatorFixture::new(Options::default(), seed);
        for (at, demand) in contest.demands.iter().enumerate() {
            cluster.run(&format!("framework f{at} role=r{at} | weight r{at} {}", demand.weight));
        }
        for n in 0..contest.n_agents {
            cluster.run(&format!("agent a{n} cpus:{};mem:{}", contest.agent.0, contest.agent.1));
        }
        let rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        Simulation { contest: contest.clone(), cluster, tasks: Vec::new(), rng, cycle: 0, rest_refused }
    }

    /// Runs one interval. Tasks last `mean` cycles on average, or forever if `None`. Returns the number of
    /// tasks launched.
    fn step(&mut self, mean: Option<u64>) -> usize {
        self.cycle += 1;
        let tasks = std::mem::take(&mut self.tasks).into_iter();
        let (ended, running): (Vec<Task>, Vec<Task>) = tasks.partition(|it| it.ends <= self.cycle);
        self.tasks = running;
        for task in ended {
            let Demand { cpus, mem, .. } = self.contest.demands[task.framework];
            self.run_statement(&format!("recover f{} {} cpus:{cpus};mem:{mem}", task.framework, task.agent));
        }
        let mut n_started = 0;
        for ((framework, agent), offered) in offers(&mut self.cluster) {
            let at: usize = framework[1..].parse().unwrap();
            let Demand { cpus, mem, .. } = self.contest.demands[at];
            let task = resources(&format!("cpus:{cpus};mem:{mem}"));
            let (rest, refused) = match offered.contains(&task) {
                true => {
                    let lasts = mean.map_or(u64::MAX / 2, |mean| self.rng.random_range(1..2 * mean));
                    self.tasks.push(Task { framework: at, agent: agent.clone(), ends: self.cycle + lasts });
                    n_started += 1;
                    (offered - &task, self.rest_refused)
                }
                false => (offered, TOO_SMALL),
            };
            if !rest.is_empty() {
                self.run_statement(&format!(
                    "decline {framework} {agent} {refused} {}",
                    script_argument(&rest)
                ));
            }
        }
        n_started
    }

    fn run_statement(&mut self, statement: &str) {
        assert_eq!(self.cluster.run(statement), "", "{statement}");
    }

    fn n_tasks(&self) -> Vec<u64> {
        let count = |at| self.tasks.iter().filter(|task| task.framework == at).count() as u64;
        (0..self.contest.demands.len()).map(count).collect()
    }

    /// Runs until no further task fits. Returns the number of tasks of each framework.
    fn fill(&mut self) -> Vec<f64> {
        let mut idle = 0;
        while idle <= 2 * TOO_SMALL {
            idle = if self.step(None) == 0 { idle + 1 } else { 0 };
        }
        self.n_tasks().into_iter().map(|n| n as f64).collect()
    }

    /// Returns each framework's long-run mean number of tasks while tasks start and finish.
    fn mean(&mut self) -> Vec<f64> {
        let (lasting, warm, measured) = (240, 500, 700);
        let mut sums = vec![0; self.contest.demands.len()];
        for cycle in 0..warm + measured {
            self.step(Some(lasting));
            if cycle >= warm {
                self.n_tasks().iter().zip(&mut sums).for_each(|(n, sum)| *sum += n);
            }
        }
        sums.into_iter().map(|sum| sum as f64 / f64::from(measured)).collect()
    }
}

/// Runs one interval. Returns its offers by framework and agent.
fn offers(cluster: &mut AllocatorFixture) -> BTreeMap<(String, String), Resources> {
    let before = cluster.held.clone();
    cluster.run("advance 1000 | cycle");
    let mut offers = BTreeMap::new();
    for (key, held) in &cluster.held {
        let offered = held.clone() - before.get(key).unwrap_or(&Resources::new());
        if !offered.is_empty() {
            offers.insert(key.clone(), offered.unallocated());
        }
    }
    offers
}

/// Formats resources as a script argument.
fn script_argument(resources: &Resources) -> String {
    resources.to_string().replace(' ', "")
}

fn demands(n: std::ops::Range<usize>) -> impl Strategy<Value = Vec<Demand>> {
    let demand =
        (1..5u64, 1..8u64, 1..4u64).prop_map(|(cpus, mem, weight)| Demand { cpus, mem: mem * 100, weight });
    prop::collection::vec(demand, n)
}

fn few(cases: u32) -> ProptestConfig {
    ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(few(n_seeds(15, 60)))]

    /// With one agent and tasks that never finish, frameworks get exactly the tasks of progressive filling.
    #[test]
    fn one_agent_is_filled_as_drf_fills_it(demands in demands(2..6), cpus in 40..90u64, mem in 80..200u64) {
        let contest = Scenario { n_agents: 1, agent: (cpus, mem * 100), demands };
        let mut simulation = Simulation::new(&contest, 1, 0);
        simulation.fill();
        let (found, expected) = (simulation.n_tasks(), contest.filled());
        prop_assert!(expected.contains(&found), "{contest:?}: {found:?}, not {expected:?}");
    }
}

/// Uses a fixed seed, because the average over random tasks falls outside the test's tolerance in one case
/// out of thousands.
fn fixed_seed(cases: u32) -> ProptestConfig {
    ProptestConfig { rng_seed: RngSeed::Fixed(1), ..few(cases) }
}

proptest! {
    #![proptest_config(fixed_seed(n_seeds(2, 16)))]

    /// While tasks start and finish, a framework averages at most one task fewer than under progressive
    /// filling. With several agents the bound is one task per agent, because of fragmentation. Other
    /// frameworks may have more, as small tasks replace a large task that finished.
    ///
    /// Freed resources stay idle until the next interval, or one interval longer if they are declined first.
    /// With tasks of 240 intervals on average, that is about 1%. The test allows 2%.
    #[test]
    fn shares_approximate_drf(
        demands in demands(2..5),
        n_agents in 1..4u64,
        cpus in 20..40u64,
        seed in any::<u64>(),
    ) {
        let contest = Scenario { n_agents, agent: (cpus, cpus * 200), demands };
        let found = Simulation::new(&contest, seed, 0).mean();
        contest.check(&found, n_agents, 0.02)?;
    }
}

// --- Waiting ---------------------------------------------------------------------------------------------

/// A cluster in which the framework `waiting` holds so much elsewhere that it always sorts last.
struct StarvationScenario {
    cluster: AllocatorFixture,
    n_others: usize,
    rng: Xoshiro256PlusPlus,
}

/// The demand of `waiting` on any agent.
const DEMAND: &str = "cpus:2;mem:200";

impl StarvationScenario {
    fn new(n_others: usize, n_agents: usize, seed: u64) -> StarvationScenario {
        let mut cluster = AllocatorFixture::new(Options::default(), seed);
        cluster.run("agent elsewhere cpus:100;mem:100000 used=waiting,w,cpus:100;mem:100000");
        cluster.run("framework waiting role=w");
        let roles = ["r", "r/x", "s", "s/y/z"];
        for n in 0..n_others {
            cluster.run(&format!("framework f{n} role={}", roles[n % roles.len()]));
        }
        for n in 0..n_agents {
            cluster.run(&format!("agent a{n} cpus:{};mem:1000", 4 + 2 * n));
        }
        StarvationScenario { cluster, n_others, rng: Xoshiro256PlusPlus::seed_from_u64(seed) }
    }

    /// Runs one interval. The competitors may keep part of an offer, provided that the demand of `waiting`
    /// still fits, and filter the rest for at least `refused` seconds. `waiting` neither keeps nor filters
    /// anything. Occasionally a framework releases what it kept. Returns whether `waiting` was offered its
    /// demand, and whether an agent's free resources grew.
    fn step(&mut self, refused: usize, may_keep: bool) -> (bool, bool) {
        let demand = resources(DEMAND);
        let mut served = false;
        for ((framework, agent), offered) in offers(&mut self.cluster) {
            if framework == "waiting" {
                served |= offered.contains(&demand);
                self.cluster.run(&format!("recover waiting {agent} {}", script_argument(&offered)));
                continue;
            }
            let keep = resources("cpus:1;mem:50");
            let leaves_enough = offered.checked_sub(&keep).is_some_and(|rest| rest.contains(&demand));
            let keeps = may_keep && leaves_enough && self.rng.random_bool(0.5);
            let rest = if keeps { offered - &keep } else { offered };
            let seconds = refused + self.rng.random_range(0..3);
            self.cluster.run(&format!("decline {framework} {agent} {seconds} {}", script_argument(&rest)));
        }
        let mut grew = false;
        let done: Vec<_> = self.cluster.held.iter().filter(|(_, held)| !held.is_empty()).collect();
        let done: Vec<(String, String)> = done.into_iter().map(|(key, _)| key.clone()).collect();
        for (framework, agent) in done {
            if framework != "waiting" && self.rng.random_bool(0.05) {
                self.cluster.run(&format!("recover {framework} {agent}"));
                grew = true;
            }
        }
        (served, grew)
    }
}

proptest! {
    #![proptest_config(few(n_seeds(15, 60)))]

    /// **The bound.** `m` frameworks, each in its own role, compete with a waiting framework. The waiting
    /// framework is offered its demand within `m + 1` cycles of the last time used resources on the agent
    /// were freed, provided that:
    /// - its demand is free on an agent that it is eligible for and has not filtered,
    /// - no other role's guarantee claims these resources,
    /// - the competitors respond within the interval, and filter what they do not keep for at least `m`
    ///   intervals.
    ///
    /// **Proof.** In each cycle, all free resources on an agent go to the first eligible framework that has
    /// not filtered them. A filter covers all free resources there until used resources are freed. A filter
    /// of `m` intervals installed after cycle `k` applies up to and including cycle `k + m`. So in `m + 1`
    /// consecutive cycles, each of the `m` competitors is offered the agent at most once, which leaves one
    /// cycle. Shares, weights and agent order do not matter.
    ///
    /// With the default filter of 5 s and an interval of 1 s, that is six cycles for up to six frameworks.
    #[test]
    fn a_framework_waits_at_most_one_cycle_per_competitor_and_one_more(
        n_others in 1..7usize,
        n_agents in 1..4usize,
        may_keep in any::<bool>(),
        seed in any::<u64>(),
    ) {
        let mut queue = StarvationScenario::new(n_others, n_agents, seed);
        let mut waited = 0;
        for _ in 0..40 {
            let (served, grew) = queue.step(n_others, may_keep);
            waited = if served || grew { 0 } else { waited + 1 };
            prop_assert!(waited <= queue.n_others, "not offered anything in {waited} cycles");
        }
    }
}

/// The framework with the smallest share does not depend on other frameworks' filters. Each cycle offers it
/// at least one eligible agent that it has not filtered, so it sees all `n` agents within `n` cycles.
#[test]
fn the_framework_with_the_smallest_share_sees_each_agent_in_as_many_cycles() {
    let mut cluster = AllocatorFixture::default();
    cluster.run("framework f role=r | framework g role=s | framework h role=t");
    let agents = ["a", "b", "c", "d", "e"];
    for agent in agents {
        cluster.run(&format!("agent {agent} cpus:4;mem:400 | run"));
        let holder = cluster.held.iter().find(|((_, on), held)| on == agent && !held.is_empty());
        let holder = holder.unwrap().0.0.clone();
        cluster.run(&format!("decline {holder} {agent} 0 cpus:3;mem:300"));
    }
    cluster.run("framework poor role=u");
    let mut seen = BTreeSet::new();
    for cycle in 1..=agents.len() {
        for ((framework, agent), offered) in offers(&mut cluster) {
            let seconds = if framework == "poor" { 60 } else { 0 };
            cluster.run(&format!("decline {framework} {agent} {seconds} {}", script_argument(&offered)));
            seen.extend((framework == "poor").then_some(agent));
        }
        assert!(seen.len() >= cycle, "after {cycle} cycles it has seen {seen:?}");
    }
}

/// Filters alone do not prevent starvation. Unless declined agents are passed on (see `idle.rs`), two
/// frameworks with short filters keep an agent from a third framework for as long as its share is larger.
#[test]
fn short_filters_alone_do_not_prevent_starvation() {
    let mut queue = StarvationScenario::new(2, 1, 1);
    let pass_to_and_fro = |queue: &mut StarvationScenario| {
        (0..30).any(|_| {
            let mut served = false;
            for ((framework, agent), offered) in offers(&mut queue.cluster) {
                served |= framework == "waiting";
                queue.cluster.run(&format!("decline {framework} {agent} 1 {}", script_argument(&offered)));
            }
            served
        })
    };
    assert!(!pass_to_and_fro(&mut queue));
    queue.cluster.run("recover waiting elsewhere | deactivate_agent elsewhere");
    assert!(pass_to_and_fro(&mut queue));
}
