//! Single-machine faults: a slow or failing disk, clock drift, a pause, and a flapping link.

use std::time::Duration;

use nix::libc::{EIO, ENOSPC};
use rand::RngExt as _;

use super::Group;
use crate::raft::LEASE;

/// Clock rates. The fastest is at most about 10% faster than the slowest, which the lease tolerates.
const RATES: std::ops::Range<f64> = 0.95..1.05;

impl Group {
    /// Gives each machine's clock a random offset and rate.
    pub(super) fn set_clocks(&mut self) {
        for node in self.nodes.clone() {
            let (rate, ahead) = (self.rng.random_range(RATES), self.rng.random_range(0..100_000));
            self.sim.clock(node).rate(rate).forward(Duration::from_millis(ahead));
        }
    }

    pub(super) fn random_machine_fault(&mut self, n: usize) {
        let (node, size) = (self.nodes[n], self.nodes.len());
        let millis = Duration::from_millis;
        match self.rng.random_range(0..8) {
            0 => {
                let slowest = [2, 20, 200, 2_000][self.rng.random_range(0..4)];
                self.sim.blocking_takes(node, Duration::from_micros(50)..millis(slowest));
            }
            1 => self.disks[n].fail_writes([Some(ENOSPC), Some(EIO)][self.rng.random_range(0..2)]),
            2 => self.disks[n].fail_writes(None),
            3 => self.replace_failed(),
            4 | 5 => {
                // Mostly the leader.
                let n = self.leader().filter(|_| self.rng.random_bool(0.6)).unwrap_or(n);
                let long = millis(self.rng.random_range(10..3_000));
                self.sim.stop(self.nodes[n]);
                self.run_for(long);
                self.sim.resume(self.nodes[n]);
            }
            6 => {
                let rate = self.rng.random_range(RATES);
                self.sim.clock(node).rate(rate);
            }
            _ => {
                let other = self.nodes[(n + self.rng.random_range(1..size)) % size];
                let longest = [50, 500, 3_000][self.rng.random_range(0..3)];
                let range = millis(1)..millis(longest);
                self.sim.network().flap(node, other, range.clone(), range);
            }
        }
    }

    /// Clears all disk errors and delays.
    pub(super) fn heal_machines(&mut self) {
        for n in 0..self.nodes.len() {
            self.disks[n].fail_writes(None);
            self.sim.blocking_takes(self.nodes[n], Duration::from_micros(50)..Duration::from_millis(2));
        }
    }

    /// Why a member is out of service.
    pub(super) fn failure(&self, n: usize) -> Option<String> {
        self.reports[n].lock().as_ref()?.as_ref().err().map(ToString::to_string)
    }

    /// Restarts members that are out of service.
    pub(super) fn replace_failed(&mut self) {
        for n in 0..self.nodes.len() {
            if self.failure(n).is_some() {
                self.restart(n);
            }
        }
    }

    /// The members that may act as leader, each by its own clock.
    pub(super) fn leading(&mut self) -> Vec<usize> {
        let all = 0..self.nodes.len();
        all.filter(|&n| {
            let now = self.sim.now_at(self.nodes[n]);
            self.look(n, |member| member.may_act(now)) == Some(true)
        })
        .collect()
    }
}

/// Partitions the leader while the other clocks run `rate` times as fast. Returns how long two members may
/// both act as leader. Odd seeds use a long lease; even seeds use a short lease, and reset the connections.
fn two_leaders(seed: u64, rate: f64) -> Duration {
    let mut group = Group::unstarted(seed, 3, 0);
    (0..3).for_each(|n| group.start(n));
    group.run_for(Duration::from_secs(4));
    let leader = group.leader().expect("a group without faults has a leader");
    if !seed.is_multiple_of(2) {
        group.stall(leader, Duration::from_millis(200));
    }
    for n in (0..3).filter(|n| *n != leader) {
        group.sim.clock(group.nodes[n]).rate(rate);
    }
    group.sim.run_for(Duration::from_secs(1));
    if seed.is_multiple_of(2) {
        group.reset(leader);
    }
    group.isolate(leader);
    let mut both = Duration::ZERO;
    for _ in 0..400 {
        group.sim.run_for(Duration::from_millis(5));
        if group.leading().len() > 1 {
            both += Duration::from_millis(5);
        }
    }
    both
}

/// The lease tolerates 10% clock drift. This test also proves that the check can detect two leaders.
#[test]
#[ignore = "slow: cargo xtask long"]
fn two_leaders_exist_only_when_clocks_differ_by_more_than_the_lease_allows() {
    let n_seeds = |rate| (0..20).filter(|seed| !two_leaders(*seed, rate).is_zero()).count();
    assert_eq!(n_seeds(1.1), 0);
    let seen = n_seeds(2.5);
    assert!(seen > 3, "only {seen} of 20");
}

/// A process cannot detect that its machine was suspended together with its clock. Two leaders may then act
/// for the rest of the lease, as documented in `docs/failover.md`.
#[test]
#[ignore = "slow: cargo xtask long"]
fn a_leader_suspended_with_its_clock_may_act_for_the_rest_of_its_lease() {
    let mut n_seen = 0;
    for seed in 0..10 {
        let mut group = Group::unstarted(seed, 3, 0);
        (0..3).for_each(|n| group.start(n));
        group.run_for(Duration::from_secs(4));
        let leader = group.leader().expect("a group without faults has a leader");
        let leader = group.nodes[leader];
        group.sim.stop(leader);
        group.sim.clock(leader).rate(0.001);
        group.sim.run_for(Duration::from_secs(5));
        group.sim.clock(leader).rate(1.0);
        group.sim.resume(leader);
        n_seen += usize::from(group.leading().len() > 1);
        group.sim.run_for(LEASE);
        group.run_for(Duration::from_secs(2));
    }
    assert!(n_seen > 5, "only {n_seen} of 10");
}
