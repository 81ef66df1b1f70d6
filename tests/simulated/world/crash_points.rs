//! Crashes an agent at every crash point of one scenario: before and after each write and each containerizer
//! call.

use std::path::Path;
use std::time::Duration;

use mesos_agent::Disk as _;
use mesos_api::v1::TaskState::{TaskKilled, TaskLost, TaskRunning, TaskStarting};
use mesos_api::v1::task_status::Reason;
use serde_json::{Value, json};

use super::{N_AGENTS, SimulatedCluster};

const STEP: Duration = Duration::from_millis(100);

/// A cluster with one agent.
struct History {
    world: SimulatedCluster,
    point: usize,
    cuts_power: bool,
    has_died: bool,
}

impl History {
    /// Repeats a step until it returns true, restarting the agent if it crashes.
    fn until(&mut self, what: &str, mut step: impl FnMut(&mut SimulatedCluster) -> bool) {
        let world = &mut self.world;
        let end = world.sim.now() + Duration::from_secs(60);
        loop {
            if world.agents[0].up.is_none() {
                self.has_died = true;
                world.agents[0].computer.disk.countdown.set(None);
                if self.cuts_power {
                    world.cut_power(0);
                }
                world.start_agent(0);
            }
            world.run_for(STEP);
            let agent = world.agents[0].up.clone();
            let is_registered =
                agent.and_then(|it| world.sim.with(&it, |it| it.is_registered())) == Some(true);
            if is_registered && step(world) {
                return;
            }
            assert!(world.sim.now() < end, "point {}: waited for {what}", self.point);
        }
    }

    /// Retries an operator call until the master shows its result.
    fn operate(&mut self, call: &Value, result: &str) {
        self.until(result, |world| {
            let is_done = agents(world).contains(result);
            if !is_done {
                world.call(call, STEP);
            }
            is_done
        });
    }

    fn launch_and_kill(&mut self) {
        self.world.with_framework(|it| it.want = 1);
        self.until("a running task", |world| {
            world.with_framework(|it| it.tasks.values().any(|task| task.state == TaskRunning))
        });
        self.world.with_framework(|it| it.want = 0);
        // A kill can be lost in an agent crash, so frameworks retry it.
        self.until("its end", |world| {
            let is_over = world.with_framework(|it| it.tasks.is_empty());
            world.framework.call(|process, ctx| {
                process.with(ctx, |it, calls| {
                    for id in it.tasks.keys() {
                        calls.kill(id.clone(), None, None);
                    }
                });
            });
            is_over
        });
        self.until("an empty agent", |world| {
            world.not_healed_yet().is_none() && world.agents[0].computer.n_containers(&mut world.sim) == 0
        });
    }

    fn check_updates(&mut self) {
        let started = self.world.agents[0].computer.tasks.lock().started.clone();
        assert!(!started.is_empty());
        for id in started {
            let mut received_updates = self.world.with_framework(|it| it.received_updates.clone());
            received_updates.retain(|it| it.task_id == id);
            received_updates.dedup_by_key(|it| it.uuid.clone());
            let states: Vec<_> = received_updates.iter().map(|it| it.state()).collect();
            if self.cuts_power {
                let end = received_updates.iter().find(|it| it.state().is_terminal()).expect("it has ended");
                let is_lost = (end.state(), end.reason()) == (TaskLost, Reason::AgentRestarted);
                assert!(is_lost || end.state() == TaskKilled, "point {}: {end:?}", self.point);
            } else {
                assert_eq!(
                    states,
                    [TaskStarting, TaskRunning, TaskKilled],
                    "point {}: {received_updates:?}",
                    self.point
                );
            }
        }
    }
}

fn agents(world: &mut SimulatedCluster) -> String {
    world.call(&json!({ "type": "GET_AGENTS" }), STEP).expect("an answer").1
}

/// Returns false if the scenario has fewer crash points.
fn dies_at(point: usize, cuts_power: bool) -> bool {
    let mut world = SimulatedCluster::new(point as u64);
    for n in 1..N_AGENTS {
        world.crash_agent(n);
        world.agents[n].gone = true;
    }
    world.with_framework(|it| it.want = 0);
    world.agents[0].computer.tasks.lock().run_forever = true;
    let disk = world.agents[0].computer.disk.clone();
    let mut it = History { world, point, cuts_power, has_died: false };
    it.until("the registration", |_| disk.read(Path::new("/agent/meta/boot_id")).unwrap().is_some());
    let id = it.world.agent_id(0).expect("an id");
    disk.countdown.set(Some(point));

    let agent_id = json!({ "value": id.value });
    let mut part = json!({ "name": "disk", "type": "SCALAR", "scalar": { "value": 71 } });
    part["reservations"] = json!([{ "type": "DYNAMIC", "role": "db" }]);
    let reserve = json!({ "agent_id": agent_id, "resources": [part] });
    it.operate(&json!({ "type": "RESERVE_RESOURCES", "reserve_resources": reserve }), "DYNAMIC");
    part["disk"] = json!({ "persistence": { "id": "v" }, "volume": { "container_path": "v", "mode": "RW" } });
    let create = json!({ "agent_id": agent_id, "volumes": [part] });
    it.operate(&json!({ "type": "CREATE_VOLUMES", "create_volumes": create }), "persistence");
    it.launch_and_kill();
    it.until("the last write", |_| true);
    it.check_updates();
    let has_died = it.has_died;

    it.world.cut_power(0);
    it.until("the agent after a power cut", |_| true);
    // This agent is unaware of the reboot, so it recovers every file strictly.
    it.world.restart_agent(0);
    it.until("the next agent", |_| true);
    assert_eq!(it.world.agent_id(0), Some(id), "point {point}");
    assert!(agents(&mut it.world).contains("persistence"), "point {point}");
    assert_eq!(disk.list(Path::new("/agent/volumes/roles/db")).unwrap(), ["v"], "point {point}");
    has_died
}

fn sweep(cuts_power: bool) {
    let n_points = (1..).take_while(|point| dies_at(*point, cuts_power)).count();
    println!("{n_points} points");
    assert!(n_points >= 36, "only {n_points} points");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_agent_is_killed_at_every_point() {
    sweep(false);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn the_power_is_cut_at_every_point() {
    sweep(true);
}
