//! Recovery flags and corrupt checkpoints.

use std::fs;
use std::path::{Path, PathBuf};

use libprocess::{Context, Node, Process};
use mesos_api::internal::ReconnectExecutorMessage;
use mesos_api::v1::task_status::Reason;
use mesos_checkpoint::{FileSystem, Log};
use mesos_testkit::framework::{Framework, task};
use mesos_testkit::{SOON, eventually, post, processes_in, processes_with, unique_sleep};
use serde_json::{Value, json};

use super::{Restarting, signal};

impl Restarting {
    /// Runs the task `t`, then kills its agent.
    fn killed_under(&mut self, command: &str) -> Framework {
        let framework = Framework::start(self.cluster.port);
        framework.launch("t", command);
        framework.until("t", "TASK_RUNNING");
        self.stop_agent("-KILL");
        framework
    }

    /// Runs the task `t` under the default executor, then kills its agent. Returns the executor's process group too.
    fn killed_under_executor(&mut self, command: &str) -> (Framework, u32) {
        let framework = Framework::start(self.cluster.port);
        framework.launch_group(vec![task("t", command)]);
        framework.until("t", "TASK_RUNNING");
        self.stop_agent("-KILL");
        let sandbox = self.sandbox("executor of t").canonicalize().expect("it exists");
        let mut executors = processes_in(&sandbox);
        executors.retain(|pid| fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|it| it == sandbox));
        (framework, mesos_agent::Stat::of(executors[0]).expect("it runs").group)
    }

    fn task_log(&self) -> PathBuf {
        self.cluster.dir.path().join("agent/meta/tasks.log")
    }
}

#[test]
fn cleanup_kills_tasks_and_resets_the_agent_id() {
    let (mut it, command) = (Restarting::start(), unique_sleep());
    let (before, _) = it.agents();
    let _framework = it.killed_under(&command);
    assert!(!processes_with(&command).is_empty());
    it.start_agent_with(&["--recover=cleanup"]);
    assert!(it.cluster.agents[0].wait(SOON).success());
    assert!(processes_with(&command).is_empty());
    it.start_agent();
    eventually(SOON, "another id", || it.agents().0.iter().any(|id| !before.contains(id)));
}

#[test]
fn a_damaged_checkpoint_is_named_and_stops_only_a_strict_agent() {
    let (mut it, command) = (Restarting::start(), unique_sleep());
    let framework = it.killed_under(&command);
    let damaged = it.cluster.dir.path().join("agent/meta/slaves/latest/drain.config");
    fs::write(damaged, [0xff; 8]).expect("written");
    let refused = it.agent_command().output().expect("it runs");
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success(), "{said}");
    assert!(said.contains("drain.config"), "{said}");
    assert!(said.contains("--strict=false"), "{said}");
    it.start_agent_with(&["--strict=false"]);
    it.until_registered();
    assert_eq!(it.metric("slave/recovery_errors"), Some(1.0));
    framework.kill("t");
    framework.until("t", "TASK_KILLED");
}

/// Removes the log, empties it, or cuts off its end.
fn damage(log: &Path, kept: Option<f64>) {
    let bytes = fs::read(log).expect("it exists");
    match kept {
        Some(part) => fs::write(log, &bytes[..(bytes.len() as f64 * part) as usize]).expect("written"),
        None => fs::remove_file(log).expect("removed"),
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_damaged_task_log_stops_the_agent_and_is_never_read_as_not_started() {
    for kept in [None, Some(0.0), Some(0.5)] {
        let (mut it, sleep) = (Restarting::start(), unique_sleep());
        let framework = it.killed_under(&sleep);
        damage(&it.task_log(), kept);
        let refused = it.agent_command().output().expect("it runs");
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && said.contains("tasks.log` is damaged"), "{said}");
        assert!(!processes_with(&sleep).is_empty(), "a refusal changes nothing");
        it.start_agent_with(&["--strict=false"]);
        assert!(framework.until("t", "TASK_GONE").message().contains("task log was damaged"));
        assert_eq!(processes_with(&sleep), [0; 0]);
        it.stop_agent("-KILL");
        it.start_agent();
        it.until_registered();
    }
}

#[test]
fn after_a_reboot_a_task_log_of_a_later_release_is_refused_and_kept() {
    let mut it = Restarting::start();
    let framework = it.killed_under(&unique_sleep());
    fs::write(it.cluster.dir.path().join("agent/meta/boot_id"), "earlier").expect("written");
    let original = fs::read(it.task_log()).expect("it exists");
    // The header has 8 bytes of magic, the version, the length, and their checksum.
    let mut later = original.clone();
    later[8..12].copy_from_slice(&u32::MAX.to_le_bytes());
    let checksum = crc32fast::hash(&later[..20]);
    later[20..24].copy_from_slice(&checksum.to_le_bytes());
    fs::write(it.task_log(), &later).expect("written");

    let refused = mesos_testkit::capture(&mut it.agent_command());
    assert!(refused.code != Some(0) && refused.stderr.contains("version 4294967295"), "{refused:?}");
    assert_eq!(fs::read(it.task_log()).expect("it exists"), later);

    fs::write(it.task_log(), original).expect("written");
    it.start_agent();
    let started = framework.until("t", "TASK_RUNNING").timestamp();
    assert!(framework.until("t", "TASK_GONE").timestamp() > started);
}

#[test]
fn after_a_reboot_a_task_with_torn_checkpoints_is_gone() {
    for kept in [Some(0.0), Some(0.5)] {
        let mut it = Restarting::with_patient_master();
        let (before, _) = it.agents();
        let framework = it.killed_under(&unique_sleep());
        damage(&it.task_log(), kept);
        fs::write(it.cluster.dir.path().join("agent/meta/boot_id"), "earlier").expect("written");
        it.start_agent();
        assert_eq!(framework.until("t", "TASK_GONE").reason(), Reason::AgentRestarted);
        assert_eq!(it.agents().0, before);
    }
}

#[test]
fn a_container_keeps_the_sandbox_of_an_earlier_one_with_its_id() {
    let mut it = Restarting::start();
    let (port, id, command) = (it.agent_port, json!({ "value": "again" }), unique_sleep());
    let call = |call: Value| {
        let headers = [("Content-Type", "application/json")];
        assert_eq!(post(port, "/api/v1", &headers, call.to_string().as_bytes()).expect("an answer").0, 200);
    };
    let container = json!({ "container_id": id, "command": { "value": format!("exec {command}") } });
    let launch = json!({ "type": "LAUNCH_CONTAINER", "launch_container": container });
    call(launch.clone());
    eventually(SOON, "it runs", || !processes_with(&command).is_empty());
    it.stop_agent("-KILL");
    eventually(SOON, "it ends", || {
        let pids = processes_with(&command);
        for pid in &pids {
            mesos_testkit::try_signal(pid.cast_signed(), "-TERM");
        }
        pids.is_empty()
    });
    fs::write(it.cluster.dir.path().join("agent/meta/boot_id"), "earlier").expect("written");
    it.start_agent();
    it.until_registered();
    eventually(SOON, "its sandbox is to be removed", || it.metric("gc/path_removals_pending") == Some(1.0));
    call(launch);
    assert_eq!(it.metric("gc/path_removals_pending"), Some(0.0));
    call(json!({ "type": "KILL_CONTAINER", "kill_container": { "container_id": id } }));
    call(json!({ "type": "WAIT_CONTAINER", "wait_container": { "container_id": id } }));
}

#[test]
fn tasks_are_killed_after_the_recovery_timeout() {
    let (mut it, command) = (Restarting::with(&["--recovery_timeout=200ms"]), unique_sleep());
    let group = Framework::start(it.cluster.port);
    group.launch_group(vec![task("member", &command)]);
    group.until("member", "TASK_RUNNING");
    let _framework = it.killed_under(&command);
    eventually(SOON, "both tasks end", || processes_with(&command).is_empty());
}

/// An executor that counts reconnect requests and never responds.
struct UnresponsiveExecutor(usize);

impl UnresponsiveExecutor {
    fn reconnect(&mut self, _: ReconnectExecutorMessage, _: &mut Context<Self>) {
        self.0 += 1;
    }
}

impl Process for UnresponsiveExecutor {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::reconnect);
    }
}

#[test]
fn reconnect_is_retried_until_the_timeout() {
    let mut it = Restarting::start();
    let (framework, executor) = it.killed_under_executor(&unique_sleep());
    let node = Node::builder().listen("127.0.0.1:0").start().expect("a node");
    // The real executor would reconnect by itself.
    signal(executor, "-STOP");
    let silent = node.spawn("silent", UnresponsiveExecutor(0)).expect("a process");
    // The record of a registration: field 4, with the container's ID and the address.
    let field = |number: u8, bytes: &[u8]| [&[number << 3 | 2, bytes.len() as u8], bytes].concat();
    let sandbox = it.sandbox("executor of t").canonicalize().expect("it exists");
    let id = field(1, sandbox.file_name().expect("an ID").as_encoded_bytes());
    let record = field(4, &[field(1, &id), field(2, silent.upid().to_string().as_bytes())].concat());
    let disk = FileSystem { directory: "/".into() };
    let (mut log, _) = Log::open(&disk, it.task_log(), |_| true).expect("readable");
    log.append(&disk, &[record]).expect("written");
    it.start_agent_with(&[
        "--executor_reregistration_retry_interval=20ms",
        "--executor_reregistration_timeout=1secs",
    ]);
    eventually(SOON, "three requests", || silent.dispatch(|it, _| it.0 >= 3).wait(SOON) == Ok(true));
    assert_eq!(framework.until("t", "TASK_GONE").reason(), Reason::ExecutorReregistrationTimeout);
}

#[test]
fn an_agent_that_unregisters_during_recovery_stops_its_tasks_gracefully() {
    let (mut it, dir, sleep) = (Restarting::start(), mesos_testkit::shared_dir(), unique_sleep());
    let saved = dir.path().join("saved");
    let (_framework, executor) =
        it.killed_under_executor(&format!("trap ': >{}' TERM; {sleep} & wait", saved.display()));
    eventually(SOON, "the trap is set", || mesos_testkit::sleepers(&sleep).len() == 1);
    // A stopped executor keeps the agent in recovery.
    signal(executor, "-STOP");
    let log = tempfile::NamedTempFile::new().expect("a file");
    let mut agent = it.agent_command();
    it.cluster.agents[0] = mesos_testkit::Daemon::start(agent.stderr(log.reopen().expect("a file")));
    eventually(SOON, "the agent has started", || it.metric("slave/registered").is_some());
    it.cluster.agents[0].signal("-USR1");
    eventually(SOON, "the agent has handled the signal", || {
        fs::read_to_string(log.path()).expect("text").contains("agent shutting down")
    });
    signal(executor, "-CONT");
    assert!(it.cluster.agents[0].wait(SOON).success());
    assert!(saved.exists(), "the task got no stop signal");
}
