//! Simulated clusters: three masters, agents and a framework run on one thread, in virtual time, with seeded faults.
//! `SEEDS=10000 cargo test --workspace --test simulated` sets the number of seeds, and `SEED=17` runs only that one.
#![allow(clippy::unwrap_used, missing_docs, unreachable_pub)] // A test.

mod batch;
mod clocks;
mod containers;
mod disk;
mod framework;
mod histories;
mod operator;
mod services;
mod stalls;
mod upgrade;
mod world;

use std::time::Duration;

use mesos_testkit::seeds;
use world::{SimulatedCluster, Summary};

/// How long faults are injected.
const FAULTS_FOR: Duration = Duration::from_secs(40);

/// How long a healed cluster may take to converge: every agent registered, every update acknowledged, and the
/// framework receiving offers. An agent's registration backoff may be as long as the faults lasted.
const HEALING_MAX: Duration = Duration::from_secs(120);

/// Runs one cluster.
fn run_cluster(seed: u64) -> Summary {
    let mut world = SimulatedCluster::new(seed);
    let end = world.sim.now() + FAULTS_FOR;
    // No faults at first.
    world.run_for(Duration::from_secs(3));
    while world.sim.now() < end {
        let pause = Duration::from_millis(world.draw(50..1_500));
        world.run_for(pause);
        world.inject_fault();
        if world.draw(0..40) == 0 {
            world.mark_gone();
        }
    }
    // Some clusters run long enough for a new leader to time out an agent that has not reregistered.
    if seed % 50 == 49 {
        world.heal();
        world.run_for(Duration::from_secs(5));
        world.crash_leader_and_an_agent();
        world.run_for(Duration::from_secs(20));
    }
    world.heal();
    let healed = world.sim.now();
    let offers = world.with_framework(|framework| framework.n_offers);
    loop {
        let not_healed_yet = world.not_healed_yet();
        let offered = world.with_framework(|framework| framework.n_offers > offers);
        if not_healed_yet.is_none() && offered {
            return world.summary();
        }
        let waited = world.sim.now() - healed;
        assert!(
            waited < HEALING_MAX,
            "seed {seed}, {waited:?} after everything was healed: {not_healed_yet:?}, offered: {offered}"
        );
        world.run_for(Duration::from_millis(100));
    }
}

#[test]
fn acknowledged_operator_calls_survive_failover() {
    seeds(1, 8).for_each(operator::run);
}

#[test]
fn services_are_started_once_while_leaders_die() {
    seeds(1, 20).for_each(services::run);
}

#[test]
fn services_stay_spread_under_a_quota() {
    seeds(1, 5).for_each(services::spread_under_quota);
}

#[test]
fn services_are_replaced_when_their_agent_dies_with_the_leader() {
    seeds(1, 10).for_each(services::lose_leader_and_agent);
}

#[test]
fn an_upgrade_keeps_its_capacity_while_everything_around_it_dies() {
    upgrade::run_all(seeds(2, 20));
}

#[test]
fn random_histories_of_services_keep_their_invariants() {
    let seeds = seeds(1, 6);
    let n_seeds = seeds.end - seeds.start;
    let n_withdrawals: u64 = seeds.map(histories::run).sum();
    println!("{n_seeds} histories: {n_withdrawals} planned withdrawals");
    assert!(n_seeds < 6 || n_withdrawals > n_seeds, "only {n_withdrawals} withdrawals");
}

#[test]
fn clusters_heal_and_lose_nothing() {
    let seeds = seeds(2, 60);
    let n_seeds = seeds.end - seeds.start;
    let n_threads = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
    let parts: Vec<_> = (0..n_threads)
        .map(|part| {
            let seeds = seeds.clone().skip(part as usize).step_by(n_threads as usize);
            std::thread::spawn(move || {
                seeds.map(run_cluster).fold(Summary::default(), |all, summary| Summary {
                    leaders: all.leaders + summary.leaders,
                    launched: all.launched + summary.launched,
                    ended: all.ended + summary.ended,
                    ..all
                })
            })
        })
        .collect();
    let mut all = Summary::default();
    for part in parts {
        let summary = part.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        all.leaders += summary.leaders;
        all.launched += summary.launched;
        all.ended += summary.ended;
    }
    println!(
        "{n_seeds} clusters: {} leaders, {} tasks launched, {} ended",
        all.leaders, all.launched, all.ended
    );
    assert!(n_seeds < 10 || all.leaders as u64 > 2 * n_seeds, "only {} leaders", all.leaders);
    assert!(n_seeds < 10 || all.launched as u64 > 20 * n_seeds, "only {} tasks", all.launched);
}

#[test]
fn the_same_seed_gives_the_same_run() {
    assert_eq!(run_cluster(3), run_cluster(3));
}
