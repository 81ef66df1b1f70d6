//! Leader detection under simulated network faults.

#![allow(clippy::unwrap_used, reason = "a test says what is wrong by failing")]

mod common;

use std::time::Duration;

use common::{FakeContender, Owner, leader};
use libprocess::Pid;
use libprocess::sim::{Seed, SimNode, Simulation};
use mesos_detector::LeaderIs;

const SECOND: Duration = Duration::from_secs(1);

struct Harness {
    sim: Simulation,
    masters: Vec<SimNode>,
    contenders: Vec<Pid<FakeContender>>,
    home: SimNode,
    owner: Pid<Owner>,
}

impl Harness {
    /// Three masters; the first leads in term 1, as `one`.
    fn new(seed: u64) -> Harness {
        let mut sim = Simulation::new(Seed(seed));
        let masters: Vec<_> =
            (1..=3).map(|n| sim.node(format!("10.0.0.{n}:5050").parse().unwrap())).collect();
        let one = leader(sim.address(masters[0]), "one");
        let contender = || FakeContender::new(1, one.clone());
        let contenders =
            masters.iter().map(|node| sim.spawn(*node, "contender", contender()).unwrap()).collect();
        let home = sim.node("10.0.1.1:5051".parse().unwrap());
        let owner = Owner::of("10.0.0.1:5050,10.0.0.2:5050,10.0.0.3:5050");
        let owner = sim.spawn(home, "owner", owner).unwrap();
        Harness { sim, masters, contenders, home, owner }
    }

    fn following(seed: u64) -> Harness {
        let mut harness = Harness::new(seed);
        harness.follows(Some("one"), SECOND / 10);
        harness
    }

    /// Makes master `n` report the leader `led_by` in `term`.
    fn report_leader(&mut self, n: usize, term: u64, led_by: Option<(usize, &str)>) {
        let leader = led_by.and_then(|(n, id)| leader(self.sim.address(self.masters[n]), id));
        self.contenders[n].call(move |it, ctx| it.report_leader(term, leader, ctx));
    }

    #[track_caller]
    fn follows(&mut self, id: Option<&str>, within: Duration) {
        let owner = self.owner.clone();
        let reached = self.sim.run_until(within, |sim| sim.with(&owner, |owner| owner.last() == id).unwrap());
        let notifications = self.notifications();
        assert!(reached.is_ok(), "wanted {id:?} within {within:?}, got {notifications:?}");
    }

    fn notifications(&mut self) -> Vec<Option<String>> {
        self.sim.with(&self.owner, |owner| owner.notifications.clone()).unwrap()
    }

    fn crash(&mut self, n: usize) {
        self.sim.crash(self.masters[n]);
    }

    fn restart(&mut self, n: usize) {
        self.sim.restart(self.masters[n]);
        let contender = FakeContender::new(0, None);
        self.contenders[n] = self.sim.spawn(self.masters[n], "contender", contender).unwrap();
    }
}

#[test]
fn any_master_can_name_a_new_leader_at_once() {
    let mut harness = Harness::following(1);
    harness.crash(0);
    harness.sim.run_for(SECOND);
    // No other master has noticed yet.
    assert_eq!(harness.notifications(), [Some("one".to_owned())]);
    harness.report_leader(2, 2, None);
    harness.follows(None, SECOND / 10);
    harness.report_leader(2, 2, Some((2, "two")));
    harness.follows(Some("two"), SECOND / 10);
    harness.report_leader(1, 2, Some((2, "two")));
    // The crashed master restarts, and initially knows no leader.
    harness.restart(0);
    harness.sim.run_for(10 * SECOND);
    assert_eq!(harness.sim.with(&harness.contenders[0], |it| it.watchers.len()), Some(1));
    assert_eq!(harness.notifications().len(), 3);
}

#[test]
fn a_leader_that_no_other_master_names_is_lost_with_its_link() {
    let mut harness = Harness::following(2);
    for n in [1, 2] {
        harness.report_leader(n, 1, None);
    }
    harness.sim.run_for(SECOND);
    assert_eq!(harness.notifications().len(), 1);
    harness.crash(0);
    harness.follows(None, SECOND / 10);
}

#[test]
fn an_owner_that_was_cut_off_learns_the_new_leader_when_the_network_heals() {
    let mut harness = Harness::following(3);
    let (home, masters) = (harness.home, harness.masters.clone());
    harness.sim.network().partition(&[home], &masters);
    harness.report_leader(1, 2, Some((1, "two")));
    harness.report_leader(2, 2, Some((1, "two")));
    harness.follows(None, 10 * SECOND);
    harness.sim.run_for(60 * SECOND);
    harness.sim.network().heal();
    // A broken link is retried within this time.
    harness.follows(Some("two"), 6 * SECOND);
}

#[test]
fn partitioned_leader_is_dropped_when_others_report_a_new_leader() {
    let mut harness = Harness::following(4);
    let (home, first) = (harness.home, harness.masters[0]);
    // The partition also drops the connection close.
    harness.sim.network().partition(&[first], &[home]);
    harness.report_leader(1, 2, Some((1, "two")));
    harness.follows(Some("two"), SECOND / 10);
    harness.sim.network().heal();
    // The old leader has not noticed yet.
    harness.report_leader(0, 1, Some((0, "one")));
    harness.sim.run_for(60 * SECOND);
    assert_eq!(harness.notifications().len(), 2);
}

#[test]
fn a_lost_message_is_repaired_by_asking_again() {
    let mut harness = Harness::new(5);
    for _ in 0..3 {
        harness.sim.network().drop_next::<LeaderIs>();
    }
    harness.follows(Some("one"), 2 * SECOND);
    for n in 0..3 {
        harness.sim.network().drop_next::<LeaderIs>();
        harness.report_leader(n, 2, Some((1, "two")));
        harness.sim.settle();
    }
    harness.sim.run_for(SECOND);
    assert_eq!(harness.notifications().len(), 1);
    harness.follows(Some("two"), 20 * SECOND);
}

#[test]
fn after_random_failures_the_newest_leader_is_followed() {
    for seed in 0..40 {
        let mut harness = Harness::new(100 + seed);
        harness.sim.keep_no_log();
        harness.sim.network().loss(0.1).duplication(0.05);
        // The seed decides how terms grow, leaders change, nodes crash and links are cut.
        for round in 1..20u64 {
            let dice = (seed * 31 + round * 17) as usize;
            let n = dice % 3;
            match dice % 5 {
                0 => {
                    harness.crash(n);
                    harness.sim.run_for(SECOND / 4);
                    harness.restart(n);
                }
                1 => {
                    let (home, master) = (harness.home, harness.masters[n]);
                    harness.sim.network().cut(master, home);
                }
                2 => {
                    harness.sim.network().heal();
                }
                _ => {
                    for m in 0..3 {
                        harness.report_leader(m, round + 1, Some((n, &format!("leader-{round}"))));
                    }
                }
            }
            harness.sim.run_for(Duration::from_millis(100 * (dice as u64 % 37)));
        }
        harness.sim.network().heal().loss(0.0).duplication(0.0);
        harness.report_leader(1, 100, Some((1, "last")));
        harness.follows(Some("last"), 30 * SECOND);
        for n in [0, 2] {
            harness.report_leader(n, 100, Some((1, "last")));
        }
        harness.sim.run_for(60 * SECOND);
        harness.follows(Some("last"), SECOND);
    }
}
