//! Kills one process of a running cluster: task, executor, agent, driver, or master.

mod support;

use std::process::Stdio;
use std::time::Duration;

use support::{Cluster, Daemon, SOON, eventually, get_json, mesos, processes_with};

/// A sleep command that no other test runs.
fn unique_sleep(salt: u32) -> String {
    format!("sleep {}.{}", 5000 + salt, std::process::id())
}

fn kill(pid: u32, signal: &str) {
    let status = std::process::Command::new("kill").args([signal, &pid.to_string()]).status();
    assert!(status.expect("kill runs").success());
}

/// The process of that sleep, not a shell or an executor that has it on its command line.
fn sleeper(command: &str) -> Option<u32> {
    processes_with(command).into_iter().find(|pid| {
        std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|comm| comm.trim() == "sleep")
    })
}

fn wait_for_sleeper(command: &str) -> u32 {
    let mut pid = None;
    eventually(SOON, "the task runs", || {
        pid = sleeper(command);
        pid.is_some()
    });
    pid.expect("found")
}

fn no_process_left(marker: &str) {
    eventually(SOON, "no process is left", || processes_with(marker).is_empty());
}

#[test]
fn a_killed_task_fails() {
    let cluster = Cluster::start();
    let command = unique_sleep(1);
    let mut execute = cluster.execute("task", &command);
    kill(wait_for_sleeper(&command), "-KILL");
    assert_eq!(execute.wait(SOON).code(), Some(1));
    let output = execute.output();
    assert!(output.contains("TASK_FAILED"), "{output}");
    no_process_left(&command);
}

#[test]
fn a_killed_executor_fails_its_task_and_leaves_no_process() {
    let cluster = Cluster::start();
    let command = unique_sleep(2);
    let mut execute = cluster.execute("executor", &command);
    let task = wait_for_sleeper(&command);
    let stat = std::fs::read_to_string(format!("/proc/{task}/stat")).expect("it runs");
    let parent: u32 =
        stat.rsplit(')').next().and_then(|rest| rest.split(' ').nth(2)?.parse().ok()).expect("ppid");
    kill(parent, "-KILL");
    assert_eq!(execute.wait(SOON).code(), Some(1));
    assert!(execute.output().contains("TASK_FAILED"));
    no_process_left(&command);
}

#[test]
fn a_killed_agent_loses_its_tasks_within_the_ping_timeout() {
    let mut cluster = Cluster::start();
    let command = unique_sleep(3);
    let mut execute = cluster.execute("agent", &command);
    wait_for_sleeper(&command);
    let port = get_json(cluster.port, "/slaves")["slaves"][0]["port"].as_u64().expect("a port") as u16;
    cluster.agent.signal("-KILL");
    cluster.agent.wait(SOON);
    assert_eq!(execute.wait(Duration::from_secs(30)).code(), Some(1));
    let output = execute.output();
    assert!(output.contains("TASK_LOST") || output.contains("TASK_UNREACHABLE"), "{output}");
    // The framework has ended. The next agent learns that from the master.
    let mut again = support::agent_command_at(port, cluster.port, cluster.dir.path());
    cluster.agent = support::Daemon::start(&mut again);
    no_process_left(&command);
}

#[test]
fn the_tasks_of_a_killed_driver_end() {
    let cluster = Cluster::start();
    let command = unique_sleep(4);
    let mut execute = cluster.execute("driver", &command);
    wait_for_sleeper(&command);
    execute.signal("-KILL");
    execute.wait(SOON);
    no_process_left(&command);
    eventually(SOON, "the framework is completed", || {
        get_json(cluster.port, "/state")["completed_frameworks"].as_array().is_some_and(|all| all.len() == 1)
    });
}

#[test]
fn a_restarted_master_finds_its_agents_frameworks_and_tasks() {
    let mut cluster = Cluster::start();
    let command = unique_sleep(5);
    let mut execute = cluster.execute("master", &command);
    let task = wait_for_sleeper(&command);
    cluster.master.signal("-KILL");
    cluster.master.wait(SOON);
    cluster.master = support::master(cluster.port, cluster.dir.path());
    cluster.wait_for_agents(1);
    eventually(SOON, "the framework and its task are known again", || {
        let state = get_json(cluster.port, "/state");
        state["frameworks"][0]["active"] == true
            && state["frameworks"][0]["tasks"][0]["state"] == "TASK_RUNNING"
    });
    assert_eq!(sleeper(&command), Some(task), "the task still runs");
    assert!(execute.is_running());
    kill(task, "-TERM");
    assert_eq!(execute.wait(SOON).code(), Some(1));
    assert!(execute.output().contains("TASK_FAILED"));
}

#[test]
fn a_master_with_a_full_disk_ends_with_an_error_and_loses_nothing() {
    let mut cluster = Cluster::start();
    let id = get_json(cluster.port, "/slaves")["slaves"][0]["id"].clone();
    assert!(id.is_string());
    cluster.master.signal("-KILL");
    cluster.master.wait(SOON);

    // Limits files to 512 bytes. The log is already larger.
    let command = support::master_command(cluster.port, cluster.dir.path());
    let script = r#"ulimit -f 1; trap "" XFSZ; exec "$@" 2>&1"#;
    let mut limited = std::process::Command::new("sh");
    limited.args(["-c", script, "sh"]).arg(command.get_program()).args(command.get_args());
    let mut limited = Daemon::start(limited.stdout(Stdio::piped()));
    let status = limited.wait(SOON);
    let output = limited.output();
    assert!(!status.success(), "{output}");
    assert!(output.contains("/registry/") && output.contains("File too large"), "{output}");
    assert!(output.contains("start this master again"), "{output}");

    cluster.master = support::master(cluster.port, cluster.dir.path());
    cluster.wait_for_agents(1);
    assert_eq!(get_json(cluster.port, "/slaves")["slaves"][0]["id"], id, "the agent keeps its id");
}

#[test]
fn ctrl_c_ends_pi_and_leaves_no_process() {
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
            // The init process of its container is between them.
            .filter(|executor| parent_of(*executor).and_then(parent_of) == Some(pi.pid()))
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
