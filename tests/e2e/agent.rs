//! Agent faults with real daemons: a killed agent, stopped executors.

use std::process::{Command, Stdio};

use mesos_testkit::framework::Framework;
use mesos_testkit::{Cluster, Daemon, SOON, eventually, processes_with, signal, sleepers, unique_sleep};

fn parent(pid: u32) -> u32 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("it runs");
    stat.rsplit(')').next().and_then(|rest| rest.split(' ').nth(2)?.parse().ok()).expect("a parent")
}

/// Kills a process's TCP connections to a port. Returns `None` if the kernel does not support that.
fn kill_connections(pid: u32, port: u16) -> Option<()> {
    let script = format!(
        "ss -tnpH dport = :{port} | grep -F 'pid={pid},' | sed 's/ *127.0.0.1:{port}.*//; s/.*://' |
         while read -r from; do ss -K sport = :$from dport = :{port}; done"
    );
    let cut = Command::new("sh").args(["-c", &script]).output().ok()?;
    String::from_utf8_lossy(&cut.stdout).contains("127.0.0.1").then_some(())
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_task_that_was_reported_lost_reports_nothing_more() {
    let cluster = Cluster::open();
    let framework = Framework::plain(cluster.port);
    let command = unique_sleep();
    framework.launch("lost", &command);
    framework.until("lost", "TASK_RUNNING");
    kill_connections(cluster.agents[0].pid(), cluster.port).expect("`ss -K` can close a connection");
    framework.until("lost", "TASK_LOST");
    // The master tells the agent to kill the task when it reregisters.
    eventually(SOON, "the task has no process left", || processes_with(&command).is_empty());
    framework.launch("next", "true");
    framework.until("next", "TASK_FINISHED");
    assert_eq!(framework.states("lost"), ["TASK_STARTING", "TASK_RUNNING", "TASK_LOST"]);
}

#[test]
fn a_second_agent_on_a_work_dir_is_refused() {
    let cluster = Cluster::open();
    let command = mesos_testkit::agent_command(cluster.port, cluster.dir.path());
    let mut second = Daemon::start(mesos_testkit::after("exec 2>&1", &command).stdout(Stdio::piped()));
    let status = second.wait(SOON);
    let output = second.output();
    assert!(!status.success(), "{output}");
    assert!(output.contains("--work_dir: another agent uses"), "{output}");
    cluster.wait_for_agents(1);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "not an actor")]
fn an_agent_waits_a_moment_for_its_port() {
    let (dir, port) = (tempfile::tempdir().expect("a directory"), mesos_testkit::free_port());
    let _held = std::net::TcpListener::bind(("127.0.0.1", port)).expect("a port");
    let began = std::time::Instant::now();
    let ended = mesos_testkit::agent_command_at(port, 1, dir.path()).output().expect("it runs");
    assert!(String::from_utf8_lossy(&ended.stderr).contains("in use"), "{ended:?}");
    assert!(began.elapsed() >= mesos_agent::RELEASE_TIMEOUT);
}

#[test]
fn stopped_executor_is_killed_with_its_task_or_framework() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    let stopped = |id: &str| {
        let command = unique_sleep();
        framework.launch(id, &format!("{command} & {command}"));
        framework.until(id, "TASK_RUNNING");
        eventually(SOON, "its processes", || sleepers(&command).len() == 2);
        let shell = parent(sleepers(&command)[0]);
        for pid in [parent(shell), shell].into_iter().chain(sleepers(&command)) {
            signal(pid, "-STOP");
        }
        command
    };
    let killed = stopped("killed");
    framework.kill("killed");
    framework.until("killed", "TASK_KILLED");
    eventually(SOON, "the task has no process left", || processes_with(&killed).is_empty());
    let left = stopped("left");
    drop(framework);
    eventually(SOON, "the framework has no process left", || processes_with(&left).is_empty());
}

#[test]
fn a_sandbox_that_cannot_be_created_is_reported_to_the_framework() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    framework.launch_with("first", &format!("touch ../../../blocked; {}", unique_sleep()), |task| {
        task.command.as_mut().expect("a command").user = Some("root".to_owned());
    });
    let find = || Command::new("find").arg(cluster.dir.path()).args(["-name", "blocked"]).output();
    eventually(SOON, "a file is in the way", || !find().expect("find runs").stdout.is_empty());
    framework.launch("blocked", "true");
    let dropped = framework.until("blocked", "TASK_DROPPED");
    assert!(dropped.message().contains("sandbox"), "{dropped:?}");
    assert!(dropped.message().contains("Not a directory"), "{dropped:?}");
}
