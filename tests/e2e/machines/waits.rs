//! Agents that are silent or die with the leader, and a service scheduler that is replaced during a stall.

use std::process::Stdio;

use mesos_testkit::{
    Cluster, Daemon, SOON, agent, eventually, free_port, get_json, master_with_long_agent_timeout, mesos,
    wait_for_no_problems, wait_for_problem,
};

/// A cluster whose agent is not marked unreachable during a test.
fn cluster() -> Cluster {
    let (port, dir) = (free_port(), tempfile::tempdir().expect("a directory"));
    let (master, agent) = (master_with_long_agent_timeout(port, dir.path()), agent(port, dir.path()));
    let cluster = Cluster { port, master, agent, dir };
    cluster.wait_for_agents(1);
    cluster
}

#[test]
fn status_reports_a_silent_agent_before_and_after_a_failover() {
    let mut cluster = cluster();
    cluster.agent.signal("-STOP");
    wait_for_problem(&cluster.address(), "is disconnected");
    cluster.master.signal("-KILL");
    cluster.master.wait(SOON);
    cluster.master = master_with_long_agent_timeout(cluster.port, cluster.dir.path());
    wait_for_problem(&cluster.address(), "is missing since the master failover");
    cluster.agent.signal("-CONT");
    wait_for_no_problems(&cluster.address());
}

#[test]
fn a_replaced_service_daemon_stands_by_and_takes_over_again() {
    let cluster = cluster();
    let output = |port: u16| cluster.dir.path().join(format!("service-{port}"));
    let start = |port: u16| {
        let mut service = mesos();
        service.args(["service", "--ip=127.0.0.1", &format!("--port={port}")]);
        service.env("MESOS_MASTER", cluster.address()).stderr(Stdio::null());
        Daemon::start(service.stdout(std::fs::File::create(output(port)).expect("a file")))
    };
    let last_printed = |port: u16, text: &str| {
        std::fs::read_to_string(output(port)).is_ok_and(|printed| printed.trim_end().ends_with(text))
    };
    let is_active = |port: u16| last_printed(port, &format!(":{port}"));
    let (first_port, second_port) = (free_port(), free_port());
    let mut first = start(first_port);
    eventually(SOON, "the first daemon is active", || is_active(first_port));
    // Otherwise each daemon would register frameworks of its own.
    eventually(SOON, "the framework IDs are stored", || {
        let store = get_json(cluster.port, "/store");
        ["services:framework", "jobs:framework"].into_iter().all(|name| store["entries"][name].is_object())
    });
    first.signal("-STOP");
    let second = start(second_port);
    eventually(SOON, "the second daemon takes over", || is_active(second_port));
    first.signal("-CONT");
    eventually(SOON, "the first daemon stands by", || last_printed(first_port, "standing by to take over"));
    second.signal("-TERM");
    eventually(SOON, "the first daemon takes over", || is_active(first_port));
    wait_for_no_problems(&cluster.address());
    assert!(first.is_running());
}
