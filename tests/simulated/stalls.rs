//! No task is lost when any kind of node stalls or is partitioned. The daemons use their default timeouts,
//! and the framework has neither checkpointing nor a failover timeout.

use std::time::Duration;

use libprocess::sim::{Seed, SimNode, Simulation};
use libprocess::{Address, Pid};
use mesos_api::v1::{FrameworkInfo, TaskState};
use mesos_detector::Masters;
use mesos_driver::{SchedulerOptions, SchedulerProcess};
use mesos_master::{Contender, MemoryDisk, Storage};
use uuid::Uuid;

use crate::containers::{self, Computer};
use crate::framework::Framework;

const N_TASKS: usize = 3;

#[derive(Debug, Clone, Copy)]
enum Victim {
    Leader,
    Standby,
    Agent,
    Executors,
    Scheduler,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Stop,
    Outage,
}

struct StallFixture {
    sim: Simulation,
    masters: Vec<(SimNode, Pid<Contender>)>,
    agent: SimNode,
    executors: SimNode,
    scheduler: SimNode,
    computer: Computer,
    framework: Pid<SchedulerProcess<Framework>>,
}

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

impl StallFixture {
    /// A cluster whose tasks are about to be launched.
    fn new(seed: u64, n_masters: u8) -> StallFixture {
        let mut sim = Simulation::new(Seed(seed));
        sim.log_nothing();
        let addresses: Vec<Address> = (1..=n_masters).map(|n| ([10, 0, 0, n], 5050).into()).collect();
        let list = addresses.iter().map(Address::to_string).collect::<Vec<_>>().join(",");
        let mut masters = Vec::new();
        for (n, address) in (1..).zip(&addresses) {
            let node = sim.node_with_delegate(*address, mesos_master::PROCESS_ID);
            let flags = mesos_master::Flags {
                masters: addresses.iter().filter(|_| n_masters > 1).map(|it| (*it).into()).collect(),
                registry: mesos_master::RegistryKind::InMemory,
                ..mesos_master::Flags::default()
            };
            let storage = Storage::MemoryDisk(MemoryDisk::default());
            let prepared = mesos_master::prepare_with(*address, Uuid::from_u128(n), flags, storage).unwrap();
            masters.push((node, sim.spawn(node, mesos_detector::CONTENDER, prepared.contender).unwrap()));
        }
        let [agent, executors, scheduler] =
            ["10.0.1.1:5051", "10.0.1.1:9000", "10.0.2.1:9000"].map(|it| sim.node(it.parse().unwrap()));
        let computer = Computer::new(&mut sim, executors);
        computer.tasks.lock().run_forever = true;
        let mut flags = mesos_agent::Flags::new(list.clone(), "/agent");
        flags.hostname = Some("host".to_owned());
        flags.resources = Some(containers::RESOURCES.to_owned());
        if seed % 2 == 1 {
            containers::use_executors(&mut flags);
        }
        let prepared = mesos_agent::prepare(sim.address(agent), flags, computer.host()).unwrap();
        sim.spawn(agent, "slave(1)", prepared.agent).unwrap();
        let info = FrameworkInfo { user: "root".into(), name: "stalls".into(), ..Default::default() };
        let list: Masters = list.parse().unwrap();
        let (process, _) =
            SchedulerProcess::new(Framework::new(N_TASKS), info, list, SchedulerOptions::default());
        let framework = sim.spawn(scheduler, "scheduler", process).unwrap();
        StallFixture { sim, masters, agent, executors, scheduler, computer, framework }
    }

    /// A cluster with running tasks.
    fn running(seed: u64, n_masters: u8) -> StallFixture {
        let mut cluster = StallFixture::new(seed, n_masters);
        // Faults begin at different points between two pings.
        cluster.sim.run_for(secs(15 + seed % 15));
        cluster.assert_undisturbed("at the start");
        cluster
    }

    fn with_framework<R>(&mut self, f: impl FnOnce(&mut Framework) -> R) -> R {
        self.sim.with(&self.framework, |process| f(process.scheduler())).unwrap()
    }

    fn node(&mut self, victim: Victim) -> SimNode {
        let mut master = |leads: bool| {
            let is_it =
                |it: &&(SimNode, Pid<Contender>)| self.sim.with(&it.1, |it| it.leads()) == Some(leads);
            self.masters.iter().find(is_it).unwrap().0
        };
        match victim {
            Victim::Leader => master(true),
            Victim::Standby => master(false),
            Victim::Agent => self.agent,
            Victim::Executors => self.executors,
            Victim::Scheduler => self.scheduler,
        }
    }

    fn inject(&mut self, fault: Fault, victim: Victim, span: Duration) {
        let node = self.node(victim);
        let masters = self.masters.iter().map(|it| it.0);
        let others = masters.chain([self.agent, self.executors, self.scheduler]);
        let others: Vec<_> = others.filter(|it| *it != node).collect();
        match fault {
            Fault::Stop => self.sim.stop(node),
            Fault::Outage => _ = self.sim.network().partition(&[node], &others),
        }
        self.sim.run_for(span);
        self.sim.resume(node);
        self.sim.network().heal();
    }

    /// Asserts that the original tasks are still running and that the framework knows it.
    #[track_caller]
    fn assert_undisturbed(&mut self, when: &str) {
        let known = self.with_framework(|it| {
            let n_running = it.tasks.values().filter(|task| task.state == TaskState::TaskRunning).count();
            (it.connected, it.n_launched, n_running)
        });
        let n_running = self.computer.tasks.lock().running().count();
        assert_eq!((known, n_running), ((true, N_TASKS, N_TASKS), N_TASKS), "{when}");
    }

    /// Asserts that a task can be killed and replaced.
    #[track_caller]
    fn assert_usable(&mut self, when: &str) {
        self.framework.call(|process, ctx| {
            process.with(ctx, |it, calls| calls.kill(it.tasks.keys().next().unwrap().clone(), None, None));
        });
        self.sim.run_for(secs(10));
        let tasks = self.computer.tasks.lock();
        assert_eq!((tasks.n_started, tasks.running().count()), (N_TASKS + 1, N_TASKS), "{when}");
    }
}

#[test]
fn stalls_and_outages_of_up_to_a_minute_lose_no_tasks() {
    use Victim::*;
    let victims =
        [(1, Leader), (3, Leader), (3, Standby), (1, Agent), (3, Agent), (1, Executors), (1, Scheduler)];
    let mut cases = Vec::new();
    for span in [60, 21, 5] {
        for fault in [Fault::Stop, Fault::Outage] {
            cases.extend(victims.map(|(n_masters, victim)| (span, fault, n_masters, victim)));
        }
    }
    for seed in mesos_testkit::seeds(4, cases.len() as u32) {
        // The stride has no factor in common with the number of cases, so a few seeds have both faults, and all seeds every case.
        let (span, fault, n_masters, victim) = cases[seed as usize * 11 % cases.len()];
        let when = format!("{fault:?} of {victim:?} for {span} s, {n_masters} masters, seed {seed}");
        let mut cluster = StallFixture::running(seed, n_masters);
        cluster.inject(fault, victim, secs(span));
        // Longer than the timeouts that the fault may have started.
        cluster.sim.run_for(secs(100));
        cluster.assert_undisturbed(&when);
        cluster.assert_usable(&when);
    }
}

#[test]
fn a_task_is_launched_although_a_node_stalls_while_its_executor_starts() {
    for (seed, victim) in (0..).zip([Victim::Agent, Victim::Executors, Victim::Leader]) {
        for fault in [Fault::Stop, Fault::Outage] {
            let mut cluster = StallFixture::new(seed, 1);
            // The framework would kill tasks that stay in staging for long.
            cluster.with_framework(|it| it.staging_max = Duration::MAX);
            let computer = cluster.computer.clone();
            cluster.sim.run_until(secs(30), |sim| computer.n_containers(sim) > 0).unwrap();
            cluster.inject(fault, victim, secs(50));
            cluster.sim.run_for(secs(100));
            cluster.assert_undisturbed(&format!("{fault:?} of {victim:?}"));
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn executors_reconnect_to_an_agent_that_has_not_restarted() {
    for (seed, stall) in (0..).zip([0, 60]) {
        let mut cluster = StallFixture::running(seed, 1);
        cluster.sim.network().reset(cluster.agent, cluster.executors);
        cluster.inject(Fault::Stop, Victim::Agent, secs(stall));
        cluster.sim.run_for(secs(1_000));
        cluster.assert_undisturbed("after the reset");
        cluster.assert_usable("after the reset");
    }
}

#[test]
fn executors_without_checkpointing_exit_at_once_with_their_agent() {
    let mut cluster = StallFixture::running(0, 1);
    cluster.sim.crash(cluster.agent);
    cluster.sim.run_for(secs(1));
    assert_eq!(cluster.computer.n_containers(&mut cluster.sim), 0);
}

#[test]
fn a_driver_that_stays_silent_is_disconnected_after_75_seconds() {
    let mut cluster = StallFixture::running(0, 1);
    cluster.sim.stop(cluster.scheduler);
    cluster.sim.run_for(secs(75));
    assert_eq!(cluster.computer.tasks.lock().running().count(), N_TASKS);
    cluster.sim.run_for(secs(10));
    assert_eq!(cluster.computer.tasks.lock().running().count(), 0);
}

#[test]
fn an_unresponsive_agent_is_not_offered() {
    let mut cluster = StallFixture::running(0, 1);
    cluster.sim.stop(cluster.agent);
    cluster.sim.run_for(secs(6));
    let n_offers = cluster.with_framework(|it| it.n_offers);
    cluster.sim.run_for(secs(30));
    assert_eq!(cluster.with_framework(|it| it.n_offers), n_offers);
    cluster.sim.resume(cluster.agent);
    cluster.sim.run_for(secs(3));
    assert!(cluster.with_framework(|it| it.n_offers) > n_offers);
}

#[test]
fn an_agent_that_became_unreachable_during_a_stall_returns_at_once() {
    let mut cluster = StallFixture::running(0, 1);
    cluster.inject(Fault::Stop, Victim::Agent, secs(100));
    let n_offers = cluster.with_framework(|it| it.n_offers);
    cluster.sim.run_for(secs(5));
    assert!(cluster.with_framework(|it| it.n_offers) > n_offers);
}
