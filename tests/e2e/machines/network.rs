//! Drivers that accept no connections. `tests/privileged/machines/routes.rs` tries real NAT and firewalls.

use std::time::Duration;

use libprocess::Node;
use mesos_api::v1::{TaskInfo, TaskState};
use mesos_batch::execute::{Options, run, shell_task};
use mesos_driver::run::{Cancel, ExecutorCommand};
use mesos_driver::{Masters, bind_node_with};
use mesos_testkit::{Cluster, eventually};

/// Runs `task` from a node that announces an address at which nothing listens.
fn run_unreachable(masters: Masters, task: TaskInfo) {
    let node =
        bind_node_with(&masters, Node::builder().advertise(([127, 0, 0, 1], 1).into())).expect("a node");
    let running = std::thread::spawn(move || {
        run(&node, masters, Options::new("laptop", vec![task]), |_| {}, &Cancel::new()).expect("a result")
    });
    eventually(Duration::from_secs(180), "the task has terminated", || running.is_finished());
    let status = running.join().expect("no panic").remove(0);
    assert_eq!(status.state(), TaskState::TaskFinished, "{}", status.message());
}

#[test]
fn two_unreachable_drivers_with_the_same_address_run_tasks_at_once() {
    let (cluster, dir) = (Cluster::open(), mesos_testkit::shared_dir());
    std::thread::scope(|scope| {
        for (own, other) in [("a", "b"), ("b", "a")] {
            let command =
                format!("cd {}; touch {own}; until [ -e {other} ]; do sleep 0.1; done", dir.path().display());
            let (masters, task) =
                (cluster.address().parse().unwrap(), shell_task(own, &command, "cpus:1;mem:32").unwrap());
            scope.spawn(move || run_unreachable(masters, task));
        }
    });
}

#[test]
fn an_unreachable_driver_ships_its_program_through_the_master() {
    let cluster = Cluster::open();
    let masters: Masters = cluster.address().parse().unwrap();
    let program = ExecutorCommand::ship("--list", &masters).unwrap();
    let mut command = program.to_command_info();
    let digest = mesos_api::shipping::digest_of(&command.uris[0].value).unwrap().to_owned();
    command.uris[0].value = mesos_api::shipping::uri("127.0.0.1:1", &digest);
    run_unreachable(
        masters,
        TaskInfo { command: Some(command), ..shell_task("t", "true", "cpus:1;mem:128").unwrap() },
    );
}
