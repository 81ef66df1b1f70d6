//! The scheduler driver and emulated masters over a simulated network with faults.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use libprocess::sim::{Seed, SimNode, Simulation};
use libprocess::{Context, Pid, Process, Upid};
use mesos_api::internal::{AuthenticateMessage, AuthenticationCompletedMessage, FrameworkErrorMessage};
use mesos_api::v0::scheduler::Call;
use mesos_api::v0::scheduler::call::Type;
use mesos_api::v1::{FrameworkId, FrameworkInfo, MasterInfo};
use mesos_auth::Account;
use mesos_detector::Masters;
use mesos_driver::{Scheduler, SchedulerCalls, SchedulerOptions, SchedulerProcess};

use crate::common::FakeMaster;
use crate::contenders::{FakeContender, leader};

/// Shows whether the scheduler is connected to a master.
#[derive(Default)]
struct ConnectionState(Arc<AtomicBool>);

impl Scheduler for ConnectionState {
    fn registered(&mut self, _: &mut SchedulerCalls<'_, Self>, _: &FrameworkId, _: &MasterInfo) {
        self.0.store(true, Ordering::Relaxed);
    }
    fn reregistered(&mut self, _: &mut SchedulerCalls<'_, Self>, _: &MasterInfo) {
        self.0.store(true, Ordering::Relaxed);
    }
    fn disconnected(&mut self, _: &mut SchedulerCalls<'_, Self>) {
        self.0.store(false, Ordering::Relaxed);
    }
}

const SECOND: Duration = Duration::from_secs(1);

struct Setup {
    sim: Simulation,
    nodes: Vec<SimNode>,
    masters: Vec<Pid<FakeMaster>>,
    contenders: Vec<Pid<FakeContender>>,
    home: SimNode,
    connected: Arc<AtomicBool>,
}

impl Setup {
    /// Three masters, the first of them the leader, and a registered driver.
    fn new(seed: u64) -> Setup {
        let mut sim = Simulation::new(Seed(seed));
        let nodes: Vec<_> = (1..=3).map(|n| sim.node(format!("10.0.0.{n}:5050").parse().unwrap())).collect();
        let one = leader(sim.address(nodes[0]), "1");
        let masters =
            nodes.iter().map(|node| sim.spawn(*node, "master", FakeMaster::registering()).unwrap()).collect();
        let contender = || FakeContender::new(1, one.clone());
        let contenders =
            nodes.iter().map(|node| sim.spawn(*node, "contender", contender()).unwrap()).collect();
        let home = sim.node("10.0.1.1:6000".parse().unwrap());
        let list: Masters = "10.0.0.1:5050,10.0.0.2:5050,10.0.0.3:5050".parse().unwrap();
        let options = SchedulerOptions::default();
        let connected = ConnectionState::default();
        let lit = connected.0.clone();
        let (process, _) = SchedulerProcess::new(connected, FrameworkInfo::default(), list, options);
        sim.spawn(home, "scheduler", process).unwrap();
        let mut setup = Setup { sim, nodes, masters, contenders, home, connected: lit };
        setup.is_connected(true, SECOND / 10);
        setup
    }

    #[track_caller]
    fn is_connected(&mut self, connected: bool, within: Duration) {
        let reached = self.sim.run_until(within, |_| self.connected.load(Ordering::Relaxed) == connected);
        assert!(reached.is_ok(), "not within {within:?}: connected = {connected}");
    }

    fn announce(&mut self, n: usize, term: u64, led_by: usize) {
        let leader = leader(self.sim.address(self.nodes[led_by]), &term.to_string());
        self.contenders[n].call(move |it, ctx| it.report_leader(term, leader, ctx));
    }

    fn attempts(&mut self, n: usize) -> usize {
        self.sim.with(&self.masters[n], |it| it.calls_of(Type::Subscribe).len()).unwrap()
    }
}

#[test]
fn the_driver_registers_with_the_next_leader_when_the_last_is_dead_or_silent() {
    for seed in 0..20 {
        let mut setup = Setup::new(seed);
        // The leader dies.
        setup.sim.crash(setup.nodes[0]);
        setup.is_connected(false, SECOND / 10);
        setup.sim.run_for(SECOND);
        setup.announce(1, 2, 1);
        setup.is_connected(true, SECOND / 2);
        assert_eq!(setup.attempts(1), 1);
        // The leader is silent. No link breaks for seconds, but another master announces that it leads.
        let (second, others) = (setup.nodes[1], [setup.home, setup.nodes[2]]);
        setup.sim.network().partition(&[second], &others);
        setup.sim.run_for(SECOND);
        setup.announce(2, 3, 2);
        setup.sim.run_for(SECOND / 2);
        setup.is_connected(true, SECOND / 2);
        assert_eq!(setup.attempts(2), 1);
    }
}

#[test]
fn the_driver_registers_soon_after_a_partition_heals() {
    let mut setup = Setup::new(1);
    let (first, home) = (setup.nodes[0], setup.home);
    setup.sim.network().partition(&[first], &[home]);
    setup.sim.run_for(60 * SECOND);
    setup.is_connected(true, Duration::ZERO);
    assert_eq!(setup.attempts(0), 1, "silence does not end a registration");
    setup.sim.network().reset(first, home);
    setup.is_connected(false, SECOND);
    // By now the driver's own backoff is a minute.
    setup.sim.run_for(300 * SECOND);
    setup.sim.network().heal();
    setup.is_connected(true, 7 * SECOND);
}

#[test]
fn a_leader_that_appears_and_disappears_is_asked_once_a_second() {
    let mut setup = Setup::new(1);
    let one = leader(setup.sim.address(setup.nodes[0]), "1");
    for n in 0..100u64 {
        let says = if n % 2 == 0 { None } else { one.clone() };
        for contender in &setup.contenders {
            let says = says.clone();
            contender.call(move |it, ctx| it.report_leader(2 + n, says, ctx));
        }
        setup.sim.run_for(SECOND / 50);
    }
    setup.is_connected(true, SECOND);
    assert!(setup.attempts(0) <= 4, "{} attempts", setup.attempts(0));
}

/// A master whose authentications complete only when the test says so.
#[derive(Default)]
struct SlowAuthenticator {
    attempts: Vec<Upid>,
    has_subscription: bool,
}

impl Process for SlowAuthenticator {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(|it, from, _: AuthenticateMessage, _| it.attempts.push(from.clone()));
        ctx.install_from(|it, _, _: Call, _| it.has_subscription = true);
    }
}

#[test]
fn the_driver_subscribes_only_after_its_latest_authentication() {
    let mut sim = Simulation::new(Seed(1));
    let [node, home] = ["10.0.0.1:5050", "10.0.1.1:6000"].map(|address| sim.node(address.parse().unwrap()));
    let master = sim.spawn(node, "master", SlowAuthenticator::default()).unwrap();
    let leader = master.upid().clone();
    let options = SchedulerOptions { account: Some(Account::new("eng", "secret")), ..Default::default() };
    let (process, _) =
        SchedulerProcess::new(ConnectionState::default(), FrameworkInfo::default(), leader.clone(), options);
    let driver = sim.spawn(home, "scheduler", process).unwrap();
    sim.run_for(SECOND);
    // The same leader is reported again during the first attempt.
    driver.call(move |driver, ctx| {
        driver.set_master(leader.sibling("other"), ctx);
        driver.set_master(leader, ctx);
    });
    sim.run_for(SECOND);
    assert_eq!(sim.with(&master, |it| it.attempts.len()).unwrap(), 2);
    for (attempt, subscribes) in [(0, false), (1, true)] {
        master.call(move |it, ctx| ctx.send(&it.attempts[attempt], AuthenticationCompletedMessage {}));
        sim.run_for(SECOND / 10);
        assert_eq!(sim.with(&master, |it| it.has_subscription).unwrap(), subscribes, "attempt {attempt}");
    }
}

#[test]
fn the_driver_authenticates_again_if_the_master_has_dropped_its_authentication() {
    let mut sim = Simulation::new(Seed(1));
    let [node, home] = ["10.0.0.1:5050", "10.0.1.1:6000"].map(|address| sim.node(address.parse().unwrap()));
    let master = sim.spawn(node, "master", SlowAuthenticator::default()).unwrap();
    let options = SchedulerOptions { account: Some(Account::new("eng", "secret")), ..Default::default() };
    let (process, _) = SchedulerProcess::new(
        ConnectionState::default(),
        FrameworkInfo::default(),
        master.upid().clone(),
        options,
    );
    let driver = sim.spawn(home, "scheduler", process).unwrap().upid().clone();
    // The first attempt, and five more.
    for attempt in 0..6 {
        sim.run_for(3 * SECOND);
        assert_eq!(sim.with(&master, |it| it.attempts.len()).unwrap(), attempt + 1);
        master.call(move |it, ctx| ctx.send(&it.attempts[attempt], AuthenticationCompletedMessage {}));
        sim.run_for(SECOND / 10);
        let (driver, message) = (driver.clone(), format!("Framework at {driver} is not authenticated"));
        master.call(move |_, ctx| ctx.send(&driver, FrameworkErrorMessage { message }));
    }
    sim.run_for(3 * SECOND);
    assert_eq!(sim.with(&master, |it| it.attempts.len()).unwrap(), 6);
}
