//! A service moves to another machine before a drain and before maintenance.

use mesos_testkit::{Daemon, SOON, eventually, get_json};

use super::identity::{Fixture, agent};

#[test]
fn a_replacement_starts_before_a_drain_or_maintenance_stops_the_instance() {
    let it = Fixture::start();
    let tasks = || get_json(it.port, "/services/v2/apps/web/tasks")["tasks"].clone();
    let runs_on = |name: &str| {
        tasks().as_array().unwrap().iter().any(|task| task["host"] == name && task["state"] == "TASK_RUNNING")
    };
    it.run(&[
        "run",
        "web",
        "--cpus=0.1",
        "--mem=32",
        "--min-healthy=0secs",
        "--shutdown-delay=0secs",
        "--",
        "sleep 600",
    ]);
    let _second = Daemon::start(&mut agent(it.port, &it.dir.path().join("second"), 2, 512));
    eventually(SOON, "a2 registers", || get_json(it.port, "/slaves")["slaves"][1].is_object());

    it.run(&["agents", "drain", "a1", "--yes", "--no-wait"]);
    eventually(SOON, "the instance on a1 stops", || !runs_on("a1"));
    assert!(runs_on("a2"), "{}", tasks());
    it.run(&["agents", "drain", "a1", "--yes"]);
    it.run(&["agents", "reactivate", "a1"]);

    it.run(&["admin", "maintenance", "start", "a2", "--yes"]);
    assert!(runs_on("a1"), "{}", tasks());
}
