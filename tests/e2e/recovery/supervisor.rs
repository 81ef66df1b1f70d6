//! The supervisor: it outlives its agent, is upgraded in place, and leaves nothing running if it is killed.

use std::fs;
use std::process::Command;

use mesos_agent::Stat;
use mesos_testkit::framework::{Framework, task};
use mesos_testkit::{Daemon, SOON, eventually, processes_with, sleepers, unique_sleep};

use super::{Restarting, first_process, signal};

fn supervisor_of(framework: &Framework, task: &str) -> u32 {
    Stat::of(first_process(framework, task)).expect("it runs").parent
}

fn has_exited(pid: u32) -> bool {
    Stat::of(pid).is_none_or(|it| it.state == 'Z')
}

#[test]
fn the_tasks_of_a_killed_supervisor_are_killed_and_the_next_task_gets_a_new_one() {
    let mut it = Restarting::start();
    let framework = Framework::start(it.cluster.port);
    for (name, is_agent_down) in [("watched", false), ("unwatched", true)] {
        let sleep = unique_sleep();
        framework.launch(name, &format!("env -i setsid {sleep} & {sleep}"));
        let supervisor = supervisor_of(&framework, name);
        eventually(SOON, "both processes run", || sleepers(&sleep).len() == 2);
        if is_agent_down {
            it.stop_agent("-KILL");
        }
        signal(supervisor, "-KILL");
        if is_agent_down {
            eventually(SOON, "the supervisor has exited", || has_exited(supervisor));
            it.start_agent();
        }
        let ended = framework.until(name, "TASK_FAILED");
        assert_eq!(processes_with(&sleep), [0; 0], "the end is reported after the processes are gone");
        assert!(is_agent_down || ended.message().contains("supervisor died"), "{ended:?}");
    }
}

#[test]
fn a_task_dies_with_its_supervisor_although_no_agent_runs_and_its_init_is_stopped_or_killed() {
    // Nothing finds a process in another process group if its init is killed too, unless it has a cgroup.
    for (to_init, prefix) in [("-STOP", "setsid"), ("-KILL", "")] {
        let (mut it, sleep) = (Restarting::start(), unique_sleep());
        let framework = Framework::start(it.cluster.port);
        framework.launch("t", &format!("env -i {prefix} {sleep} & exec env -i {sleep}"));
        let (init, supervisor) = (first_process(&framework, "t"), supervisor_of(&framework, "t"));
        eventually(SOON, "both processes run", || sleepers(&sleep).len() == 2);
        it.stop_agent("-KILL");
        signal(supervisor, "-STOP");
        signal(init, to_init);
        signal(supervisor, "-KILL");
        eventually(SOON, "the task is gone", || processes_with(&sleep).is_empty());
        it.start_agent();
        framework.until("t", "TASK_FAILED");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_agent_does_not_start_while_a_container_of_a_dead_supervisor_is_left() {
    let mut it = Restarting::start();
    let framework = Framework::start(it.cluster.port);
    framework.launch("t", "true");
    framework.until("t", "TASK_FINISHED");
    it.stop_agent("-KILL");
    // Stands for a first process that waits for a blocked write.
    let lock = fs::File::open(it.cluster.dir.path().join("agent/supervisor/lock")).expect("the lock");
    eventually(SOON, "the supervisor has exited", || lock.try_lock().is_ok());
    let refused = it.agent_command().output().expect("it runs");
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && error.contains("agent/supervisor/lock"), "{error}");
    lock.unlock().expect("unlocked");
    it.start_agent();
    it.until_registered();
}

#[test]
fn a_supervisor_kills_its_tasks_if_its_directory_is_moved_while_no_agent_runs() {
    let (mut it, sleep) = (Restarting::start(), unique_sleep());
    let framework = Framework::start(it.cluster.port);
    framework.launch("t", &format!("env -i setsid {sleep} & exec env -i {sleep}"));
    let supervisor = supervisor_of(&framework, "t");
    eventually(SOON, "both processes run", || sleepers(&sleep).len() == 2);
    it.stop_agent("-KILL");
    fs::rename(it.cluster.dir.path().join("agent"), it.cluster.dir.path().join("moved")).expect("moved");
    eventually(SOON, "the supervisor has exited", || has_exited(supervisor));
    assert_eq!(processes_with(&sleep), [0; 0]);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_stopped_supervisor_makes_its_agent_unhealthy_until_it_continues() {
    let it = Restarting::start();
    let framework = Framework::start(it.cluster.port);
    framework.launch("t", &unique_sleep());
    let supervisor = supervisor_of(&framework, "t");
    let is_blamed = || it.cluster.run(&["status"]).stdout.contains("is stopped or hung");
    signal(supervisor, "-STOP");
    eventually(SOON, "the status names the supervisor", is_blamed);
    signal(supervisor, "-CONT");
    eventually(SOON, "the agent is healthy", || !is_blamed());
    framework.launch("next", "true");
    framework.until("next", "TASK_FINISHED");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_task_that_resists_sigstop_is_killed_and_delays_no_other_task() {
    let (it, marker) = (Restarting::start(), unique_sleep());
    let framework = Framework::start(it.cluster.port);
    let resist = r#"$SIG{TERM} = "IGNORE"; fork; fork; while (1) { kill "CONT", 0; fork or exit; wait }"#;
    framework.launch("t", &format!("exec perl -e '{resist}' {marker}"));
    eventually(SOON, "it forks", || processes_with(&marker).len() >= 4);
    framework.kill("t");
    framework.launch("other", "true");
    framework.until("other", "TASK_FINISHED");
    framework.until("t", "TASK_KILLED");
    assert_eq!(processes_with(&marker), [0; 0]);
}

#[test]
fn a_container_that_the_next_agent_does_not_know_is_killed_before_it_registers() {
    let (mut it, sleep) = (Restarting::start(), unique_sleep());
    let framework = Framework::start(it.cluster.port);
    framework.launch("t", &format!("env -i setsid {sleep} & exec env -i {sleep}"));
    eventually(SOON, "both processes run", || sleepers(&sleep).len() == 2);
    it.stop_agent("-KILL");
    fs::remove_file(it.cluster.dir.path().join("agent/meta/slaves/latest")).expect("removed");
    it.start_agent();
    it.until_registered();
    assert_eq!(processes_with(&sleep), [0; 0]);
}

#[test]
fn a_supervisor_exits_when_it_is_not_needed_and_its_successor_has_the_exit_statuses() {
    let (mut it, sleep) = (Restarting::start(), unique_sleep());
    let framework = Framework::start(it.cluster.port);
    framework.launch("t", &sleep);
    let (executor, supervisor) = (first_process(&framework, "t"), supervisor_of(&framework, "t"));
    it.stop_agent("-KILL");
    signal(executor, "-KILL");
    eventually(SOON, "the supervisor has exited", || has_exited(supervisor));
    assert_eq!(processes_with(&sleep), [0; 0]);
    it.start_agent();
    assert_eq!(framework.until("t", "TASK_FAILED").message(), "the container terminated with signal Killed");
}

#[test]
fn an_upgrade_keeps_the_supervisors_tasks_and_all_their_output() {
    let mut it = Restarting::start();
    let framework = Framework::start(it.cluster.port);
    framework
        .launch("counts", "n=0; until [ -e go ]; do n=$((n + 1)); echo $n; sleep 0.005; done; echo $n >last");
    framework.launch_group(vec![task("member", &unique_sleep())]);
    let supervisor = supervisor_of(&framework, "counts");
    framework.until("member", "TASK_RUNNING");

    it.stop_agent("-TERM");
    let (old, binary) = (it.agent_command(), it.cluster.dir.path().join("mesos"));
    // If this process had the file open for writing, another test's child could inherit it, and cause ETXTBSY.
    assert!(Command::new("cp").arg(old.get_program()).arg(&binary).status().expect("cp runs").success());
    let mut new = Command::new(&binary);
    new.args(old.get_args()).envs(old.get_envs().filter_map(|(name, value)| Some((name, value?))));
    it.cluster.agents[0] = Daemon::start(&mut new);
    it.until_registered();
    let words = fs::read(format!("/proc/{supervisor}/cmdline")).expect("it runs");
    assert!(words.starts_with(binary.as_os_str().as_encoded_bytes()), "it runs the new binary");

    framework.launch("new", &unique_sleep());
    assert_eq!(supervisor_of(&framework, "new"), supervisor);
    fs::write(it.sandbox("counts").join("go"), "").expect("written");
    framework.until("counts", "TASK_FINISHED");
    let read = |name| fs::read_to_string(it.sandbox("counts").join(name)).expect("a file");
    let last: u32 = read("last").trim().parse().expect("a number");
    assert_eq!(read("stdout"), (1..=last).map(|n| format!("{n}\n")).collect::<String>());
    framework.kill("member");
    assert_eq!(
        framework.until("member", "TASK_KILLED").message(),
        "Command terminated with signal Terminated"
    );
}

#[test]
fn a_task_may_signal_its_own_process_group() {
    let it = Restarting::start();
    let framework = Framework::start(it.cluster.port);
    framework.launch("t", "trap '' TERM; kill 0; sleep 0.2");
    framework.until("t", "TASK_FINISHED");
}
