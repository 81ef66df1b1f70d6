//! Faults of an agent with real daemons: a full disk, a killed agent, stopped executors.

#[path = "support/framework.rs"]
mod framework;
mod support;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use framework::Framework;
use support::{Cluster, Daemon, SOON, eventually, get, get_json, processes_with};

/// A sleep command that no other test runs.
fn unique_sleep(salt: u32) -> String {
    format!("sleep {}.{}", 6000 + salt, std::process::id())
}

/// The processes of that sleep, without shells and executors that have it on their command lines.
fn sleepers(command: &str) -> Vec<u32> {
    let mut found = processes_with(command);
    found.retain(|pid| {
        std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|comm| comm.trim() == "sleep")
    });
    found
}

fn parent(pid: u32) -> u32 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("it runs");
    stat.rsplit(')').next().and_then(|rest| rest.split(' ').nth(2)?.parse().ok()).expect("a parent")
}

fn signal(pid: u32, signal: &str) {
    assert!(Command::new("kill").args([signal, &pid.to_string()]).status().expect("kill runs").success());
}

fn agent_port(cluster: &Cluster) -> u16 {
    let port = get_json(cluster.port, "/slaves")["slaves"][0]["port"].as_u64();
    u16::try_from(port.expect("it is registered")).expect("a port")
}

/// A mounted file system of a few megabytes. Unmounted on drop.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// `None` if this machine cannot mount. In CI that fails the test.
    fn mount(test: &str, at: &Path) -> Option<SmallDisk> {
        std::fs::create_dir_all(at).expect("a directory");
        let mount = Command::new("mount").args(["-t", "tmpfs", "-o", "size=4m", "tmpfs"]).arg(at).status();
        if mount.is_ok_and(|status| status.success()) {
            return Some(SmallDisk(at.to_owned()));
        }
        assert!(std::env::var("CI").as_deref() != Ok("true"), "{test}: cannot mount a file system");
        eprintln!("skipped {test}: cannot mount a file system");
        None
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[test]
fn a_full_disk_fails_only_the_task_that_needs_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let test = "a_full_disk_fails_only_the_task_that_needs_it";
    let Some(_disk) = SmallDisk::mount(test, &dir.path().join("agent")) else { return };
    let mut cluster = Cluster::start_in(dir);
    let port = agent_port(&cluster);
    let cannot_checkpoint =
        || get_json(port, "/metrics/snapshot")["slave/cannot_checkpoint"].as_f64() == Some(1.0);
    let framework = Framework::start(cluster.port);
    let (ends, stays) = (unique_sleep(1), unique_sleep(2));
    framework.launch("ends", &ends);
    framework.launch("stays", &stays);
    framework.until("stays", "TASK_RUNNING");
    framework.until("ends", "TASK_RUNNING");
    assert_eq!(get(port, "/health").expect("an answer").0, 200);
    assert!(!cannot_checkpoint());

    framework.launch("fills", &format!("cat /dev/zero > zeros; touch full; {}", unique_sleep(3)));
    framework.until("fills", "TASK_RUNNING");
    let sandboxes = cluster.dir.path().join("agent/slaves");
    let zeros = || {
        let found = Command::new("find").arg(&sandboxes).args(["-name", "zeros", "-size", "+1M"]).output();
        String::from_utf8(found.expect("find runs").stdout).expect("a path").lines().next().map(PathBuf::from)
    };
    eventually(SOON, "the disk is full", || !sleepers(&unique_sleep(3)).is_empty());
    framework.launch("needs it", "true");
    let dropped = framework.until("needs it", "TASK_DROPPED");
    assert!(dropped.message().contains("No space left on device"), "{dropped:?}");
    eventually(SOON, "the agent says that it cannot checkpoint", || {
        let health = get(port, "/health").expect("an answer");
        health.0 == 503 && health.1.contains("No space left on device") && cannot_checkpoint()
    });
    // Other tasks still report their end.
    framework.kill("ends");
    framework.until("ends", "TASK_KILLED");
    assert!(get(port, "/health").expect("an answer").0 == 503, "the disk is still full");

    std::fs::remove_file(zeros().expect("it fills the disk")).expect("removed");
    eventually(SOON, "the agent can checkpoint", || {
        get(port, "/health").expect("an answer").0 == 200 && !cannot_checkpoint()
    });
    framework.launch("comes later", "true");
    framework.until("comes later", "TASK_FINISHED");
    assert!(cluster.agent.is_running());
    assert_eq!(sleepers(&stays).len(), 1, "the other task still runs");
    assert_eq!(framework.heard("stays"), ["TASK_STARTING", "TASK_RUNNING"]);
}

/// Closes the connections that a process has made to a port. `None` if the kernel cannot do that.
fn cut(pid: u32, port: u16) -> Option<()> {
    let script = format!(
        "ss -tnpH dport = :{port} | grep -F 'pid={pid},' | sed 's/ *127.0.0.1:{port}.*//; s/.*://' |
         while read -r from; do ss -K sport = :$from dport = :{port}; done"
    );
    let cut = Command::new("sh").args(["-c", &script]).output().ok()?;
    String::from_utf8_lossy(&cut.stdout).contains("127.0.0.1").then_some(())
}

#[test]
fn a_task_that_was_reported_lost_reports_nothing_more() {
    let test = "a_task_that_was_reported_lost_reports_nothing_more";
    let cluster = Cluster::start();
    let framework = Framework::plain(cluster.port);
    let command = unique_sleep(8);
    framework.launch("lost", &command);
    framework.until("lost", "TASK_RUNNING");
    if cut(cluster.agent.pid(), cluster.port).is_none() {
        assert!(std::env::var("CI").as_deref() != Ok("true"), "{test}: cannot close a connection");
        return eprintln!("skipped {test}: cannot close a connection");
    }
    framework.until("lost", "TASK_LOST");
    // The master tells the agent to kill the task when it reregisters.
    eventually(SOON, "the task has no process left", || processes_with(&command).is_empty());
    framework.launch("next", "true");
    framework.until("next", "TASK_FINISHED");
    assert_eq!(framework.heard("lost"), ["TASK_STARTING", "TASK_RUNNING", "TASK_LOST"]);
}

#[test]
fn a_second_agent_on_a_work_dir_is_refused() {
    let cluster = Cluster::start();
    let command = support::agent_command(cluster.port, cluster.dir.path());
    let mut second = Daemon::start(support::after("exec 2>&1", &command).stdout(Stdio::piped()));
    let status = second.wait(SOON);
    let output = second.output();
    assert!(!status.success() && output.contains("--work_dir: another agent uses"), "{output}");
    cluster.wait_for_agents(1);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "not an actor")]
fn an_agent_waits_a_moment_for_its_port() {
    let (dir, port) = (tempfile::tempdir().expect("a directory"), support::free_port());
    let _held = std::net::TcpListener::bind(("127.0.0.1", port)).expect("a port");
    let began = std::time::Instant::now();
    let ended = support::agent_command_at(port, 1, dir.path()).output().expect("it runs");
    assert!(String::from_utf8_lossy(&ended.stderr).contains("in use"), "{ended:?}");
    assert!(began.elapsed() >= agent::RELEASE_TIMEOUT);
}

#[test]
fn a_stopped_executor_ends_with_its_task_or_its_framework() {
    let cluster = Cluster::start();
    let framework = Framework::start(cluster.port);
    let stopped = |id: &str, salt| {
        let command = unique_sleep(salt);
        framework.launch(id, &format!("{command} & {command}"));
        framework.until(id, "TASK_RUNNING");
        eventually(SOON, "its processes", || sleepers(&command).len() == 2);
        let shell = parent(sleepers(&command)[0]);
        for pid in [parent(shell), shell].into_iter().chain(sleepers(&command)) {
            signal(pid, "-STOP");
        }
        command
    };
    let killed = stopped("killed", 6);
    framework.kill("killed");
    framework.until("killed", "TASK_KILLED");
    eventually(SOON, "the task has no process left", || processes_with(&killed).is_empty());
    let left = stopped("left", 7);
    drop(framework);
    eventually(SOON, "the framework has no process left", || processes_with(&left).is_empty());
}

#[test]
fn a_read_only_disk_for_sandboxes_is_named_to_the_framework() {
    let dir = tempfile::tempdir().expect("a directory");
    let test = "a_read_only_disk_for_sandboxes_is_named_to_the_framework";
    let cluster = Cluster::start_in(dir);
    let Some(disk) = SmallDisk::mount(test, &cluster.dir.path().join("agent/slaves")) else { return };
    let remount = |options| {
        assert!(
            Command::new("mount").args(["-o", options]).arg(&disk.0).status().expect("it runs").success()
        );
    };
    remount("remount,ro");
    let framework = Framework::start(cluster.port);
    framework.launch("first", "true");
    let dropped = framework.until("first", "TASK_DROPPED");
    assert!(
        dropped.message().contains("sandbox") && dropped.message().contains("Read-only file system"),
        "{dropped:?}"
    );
    remount("remount,rw");
    framework.launch("later", "true");
    framework.until("later", "TASK_FINISHED");
}
