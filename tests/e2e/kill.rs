//! Kills one process of a running cluster: task, executor, agent, driver, or master.

use std::process::Stdio;
use std::time::Duration;

use mesos_testkit::{
    Cluster, Daemon, SOON, eventually, eventually_some, get_json, mesos, processes_with, signal, sleepers,
    unique_sleep,
};

#[track_caller]
fn wait_for_sleeper(command: &str) -> u32 {
    eventually_some(SOON, "the task runs", || sleepers(command).first().copied())
}

fn no_process_left(marker: &str) {
    eventually(SOON, "no process is left", || processes_with(marker).is_empty());
}

#[test]
fn a_killed_task_fails() {
    let cluster = Cluster::start();
    let command = unique_sleep();
    let mut execute = cluster.execute("task", &command);
    signal(wait_for_sleeper(&command), "-KILL");
    assert_eq!(execute.wait(SOON).code(), Some(128 + 9));
    let output = execute.output();
    assert!(output.contains("TASK_FAILED"), "{output}");
    no_process_left(&command);
}

#[test]
fn a_killed_init_fails_its_task_and_leaves_no_process() {
    let cluster = Cluster::start();
    let command = unique_sleep();
    // Without `exec`, the parent would be the shell.
    let mut execute = cluster.execute("executor", &format!("exec {command}"));
    let task = wait_for_sleeper(&command);
    let stat = std::fs::read_to_string(format!("/proc/{task}/stat")).expect("it runs");
    let parent: u32 =
        stat.rsplit(')').next().and_then(|rest| rest.split(' ').nth(2)?.parse().ok()).expect("ppid");
    signal(parent, "-KILL");
    assert_eq!(execute.wait(SOON).code(), Some(1));
    let text = execute.output();
    assert!(text.contains("TASK_FAILED"), "{text:?}");
    no_process_left(&command);
}

#[test]
fn a_killed_agent_loses_its_tasks_within_the_ping_timeout() {
    let mut cluster = Cluster::open();
    let command = unique_sleep();
    let mut execute = cluster.execute("agent", &command);
    wait_for_sleeper(&command);
    let port = cluster.agent_port;
    cluster.agents[0].signal("-KILL");
    cluster.agents[0].wait(SOON);
    assert_eq!(execute.wait(Duration::from_secs(30)).code(), Some(1));
    let output = execute.output();
    assert!(output.contains("TASK_LOST") || output.contains("TASK_UNREACHABLE"), "{output}");
    // The framework is gone. The restarted agent learns that from the master.
    let mut again = mesos_testkit::agent_command_at(port, cluster.port, cluster.dir.path());
    cluster.agents[0] = mesos_testkit::Daemon::start(&mut again);
    no_process_left(&command);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn tasks_of_a_killed_driver_are_killed() {
    let cluster = Cluster::open();
    let command = unique_sleep();
    let mut execute = cluster.execute("driver", &command);
    wait_for_sleeper(&command);
    execute.signal("-KILL");
    execute.wait(SOON);
    mesos_testkit::wait_for_problem(&cluster.address(), "driver is disconnected");
    no_process_left(&command);
    eventually(SOON, "the framework is completed", || {
        get_json(cluster.port, "/state")["completed_frameworks"].as_array().is_some_and(|all| all.len() == 1)
    });
}

#[test]
fn a_restarted_master_finds_its_agents_frameworks_and_tasks() {
    let mut cluster = Cluster::open();
    let command = unique_sleep();
    let mut execute = cluster.execute("master", &command);
    let task = wait_for_sleeper(&command);
    cluster.masters[0].signal("-KILL");
    cluster.masters[0].wait(SOON);
    cluster.masters[0] = mesos_testkit::master(cluster.port, cluster.dir.path());
    cluster.wait_for_agents(1);
    eventually(SOON, "the framework and its task are known again", || {
        let state = get_json(cluster.port, "/state");
        state["frameworks"][0]["active"] == true
            && state["frameworks"][0]["tasks"][0]["state"] == "TASK_RUNNING"
    });
    assert_eq!(sleepers(&command).first().copied(), Some(task), "the task still runs");
    assert!(execute.is_running());
    signal(task, "-TERM");
    assert_eq!(execute.wait(SOON).code(), Some(128 + 15));
    let text = execute.output();
    assert!(text.contains("TASK_FAILED"), "{text:?}");
}

#[test]
fn master_with_a_full_disk_exits_with_an_error_and_loses_nothing() {
    let mut cluster = Cluster::open();
    let id = get_json(cluster.port, "/slaves")["slaves"][0]["id"].clone();
    assert!(id.is_string());
    cluster.masters[0].signal("-KILL");
    cluster.masters[0].wait(SOON);

    // Limits files to 512 bytes. The log is already larger.
    let command = mesos_testkit::master_command(cluster.port, cluster.dir.path());
    let script = r#"ulimit -f 1; trap "" XFSZ; exec "$@" 2>&1"#;
    let mut limited = std::process::Command::new("sh");
    limited.args(["-c", script, "sh"]).arg(command.get_program()).args(command.get_args());
    let mut limited = Daemon::start(limited.stdout(Stdio::piped()));
    let status = limited.wait(SOON);
    let output = limited.output();
    assert!(!status.success(), "{output}");
    assert!(output.contains("/registry/"), "{output}");
    assert!(output.contains("File too large"), "{output}");
    assert!(output.contains("start this master again"), "{output}");

    cluster.masters[0] = mesos_testkit::master(cluster.port, cluster.dir.path());
    cluster.wait_for_agents(1);
    assert_eq!(get_json(cluster.port, "/slaves")["slaves"][0]["id"], id, "the agent keeps its id");
}

#[test]
fn ctrl_c_stops_pi_and_leaves_no_process() {
    let points = 1_000_000_000_000 + u64::from(std::process::id());
    let mut pi = Daemon::start(
        mesos()
            .args(["pi", "--tasks", "4", "--points", &points.to_string()])
            .stdout(Stdio::piped())
            .stderr(Stdio::null()),
    );
    let executors = || -> Vec<u32> {
        let parent_of = |pid: u32| -> Option<u32> {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
            stat.rsplit(')').next()?.split(' ').nth(2)?.parse().ok()
        };
        processes_with("pi-executor")
            .into_iter()
            // The container's init and the supervisor are between them.
            .filter(|executor| parent_of(*executor).and_then(parent_of).and_then(parent_of) == Some(pi.pid()))
            .collect()
    };
    let mut seen = Vec::new();
    eventually(SOON, "executors run", || {
        seen = executors();
        !seen.is_empty()
    });
    pi.signal("-INT");
    let status = pi.wait(SOON);
    assert!(!status.success(), "an interrupted run is no success");
    for executor in seen {
        eventually(SOON, "the executor has ended", || {
            !std::path::Path::new(&format!("/proc/{executor}")).exists()
        });
    }
}
