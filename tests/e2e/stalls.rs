//! No task is lost when a real process is stopped with SIGSTOP for longer than its peers take to notice.
//! `tests/privileged/machines/stalls.rs` covers one-minute stalls, network outages, and more kinds of frameworks.

use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use mesos_api::v1::{CommandInfo, HealthCheck, TaskInfo, health_check};
use mesos_testkit::framework::{Framework, task};
use mesos_testkit::{Cluster, Daemon, LONG_AGENT_TIMEOUT, SOON, eventually};

/// A peer counts as unresponsive after 4 s.
const STALL: Duration = Duration::from_secs(7);

#[derive(Debug, Clone, Copy)]
enum Victim {
    Master,
    Agent,
    /// Including their tasks and checks, as in a frozen container.
    Executors,
    Scheduler,
}

/// The processes whose working directory is a sandbox of the cluster.
fn contained(cluster: &Cluster) -> Vec<u32> {
    let sandboxes = cluster.dir.path().join("agent/slaves");
    let processes = std::fs::read_dir("/proc").expect("/proc").flatten();
    processes
        .filter(|it| std::fs::read_link(it.path().join("cwd")).is_ok_and(|cwd| cwd.starts_with(&sandboxes)))
        .filter_map(|it| it.file_name().to_str()?.parse().ok())
        .collect()
}

fn signal(pids: &[u32], signal: &str) {
    for pid in pids {
        // A check may have exited meanwhile.
        mesos_testkit::try_signal(pid.cast_signed(), signal);
    }
}

/// Adds a health check that kills the task on its first failure. A check is nearly always in progress, so one
/// times out during the stall.
fn checked(mut task: TaskInfo) -> TaskInfo {
    task.health_check = Some(HealthCheck {
        r#type: Some(health_check::Type::Command as i32),
        command: Some(CommandInfo { value: Some("sleep 0.5".into()), ..Default::default() }),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.1),
        timeout_seconds: Some(6.0),
        consecutive_failures: Some(1),
        ..Default::default()
    });
    task
}

#[expect(clippy::disallowed_methods, reason = "the pause is the fault")]
fn stall(victim: Victim) {
    let cluster = Cluster::builder().open().master_flags(&LONG_AGENT_TIMEOUT).start();
    let port = cluster.port;
    let file = |name: &str| cluster.dir.path().join(name);
    let wait_for = |name: &str| format!("until [ -e {} ]; do sleep 0.2; done", file(name).display());
    let command = format!("touch {}; {}", file("started").display(), wait_for("after"));
    let mut execute = cluster.execute("execute", &command);
    eventually(SOON, "the task of `mesos execute` runs", || file("started").exists());
    // Without checkpointing and without a failover timeout.
    let framework = Framework::plain(port);
    framework.launch("short", &wait_for("during"));
    framework.launch_with("command", &wait_for("after"), move |task| {
        *task = checked(task.clone());
        // The agent checks a command task, and rightly finds a frozen one unhealthy.
        if let (Victim::Executors, Some(check)) = (victim, &mut task.health_check) {
            check.consecutive_failures = Some(3);
        }
    });
    framework.until("short", "TASK_RUNNING");
    framework.until_it("command", "is healthy", |status| status.healthy == Some(true));
    framework.launch_group(vec![checked(task("member", &wait_for("after")))]);
    framework.until_it("member", "is healthy", |status| status.healthy == Some(true));

    let pids = match victim {
        Victim::Master => vec![cluster.masters[0].pid()],
        Victim::Agent => vec![cluster.agents[0].pid()],
        Victim::Executors => contained(&cluster),
        Victim::Scheduler => vec![execute.pid()],
    };
    signal(&pids, "-STOP");
    std::thread::sleep(STALL);
    std::fs::write(file("during"), "").expect("written");
    signal(&pids, "-CONT");

    framework.until("short", "TASK_FINISHED");
    framework.launch("later", "true");
    framework.until("later", "TASK_FINISHED");
    std::fs::write(file("after"), "").expect("written");
    for id in ["command", "member"] {
        let last = framework.until_it(id, "is terminal", |status| status.state().is_terminal());
        assert_eq!(last.state().as_str_name(), "TASK_FINISHED", "{victim:?}: {last:?}");
    }
    assert!(execute.wait(SOON).success(), "{victim:?}: {}", execute.output());
}

/// A single test, so that the stalls run concurrently on any number of cores.
#[test]
#[ignore = "slow: cargo xtask long"]
fn stall_of_any_process_loses_no_tasks() {
    std::thread::scope(|scope| {
        for victim in [Victim::Master, Victim::Agent, Victim::Executors, Victim::Scheduler] {
            let thread = std::thread::Builder::new().name(format!("{victim:?}"));
            thread.spawn_scoped(scope, move || stall(victim)).expect("a thread");
        }
    });
}

#[test]
fn a_check_that_is_cut_short_by_the_exit_of_its_task_does_not_count() {
    let cluster = Cluster::open();
    let framework = Framework::plain(cluster.port);
    let ids = ["a", "b", "c", "d"];
    let member = |id| {
        let file = cluster.dir.path().join(id).display().to_string();
        let mut task = checked(task(id, &format!("until [ -e {file} ]; do sleep 0.1; done")));
        let check = task.health_check.as_mut().expect("a check");
        check.command =
            Some(CommandInfo { value: Some(format!("touch {file}; sleep 600")), ..Default::default() });
        (check.grace_period_seconds, check.timeout_seconds) = (Some(0.0), Some(600.0));
        task
    };
    framework.launch_group(ids.map(member).to_vec());
    for id in ids {
        let last = framework.until_it(id, "is terminal", |status| status.state().is_terminal());
        assert_eq!(last.state().as_str_name(), "TASK_FINISHED", "{last:?}");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn execute_prints_the_final_output_after_a_stall_of_the_agent() {
    let cluster = Cluster::builder().open().master_flags(&LONG_AGENT_TIMEOUT).start();
    let port = cluster.port;
    let stderr = cluster.dir.path().join("stderr");
    let mut command = mesos_testkit::mesos();
    command.args(["execute", "--command=seq 500000"]).env("MESOS_MASTER", cluster.address());
    let mut execute = Daemon::start(command.stdout(Stdio::piped()).stderr(File::create(&stderr).unwrap()));
    // The full pipe keeps the command from reading the rest of the output.
    // `master/tasks_finished` would be too early: it follows the agent's latest state, which comes with any update.
    eventually(SOON, "the terminal update has been forwarded", || {
        mesos_testkit::get_json(port, "/metrics/snapshot")["master/valid_status_updates"] == 3.0
    });
    cluster.agents[0].signal("-STOP");
    let reader = std::thread::spawn(move || (execute.output(), execute.wait(SOON)));
    eventually(SOON, "a read times out", || {
        reader.is_finished() || std::fs::read_to_string(&stderr).unwrap().contains("reconnecting")
    });
    cluster.agents[0].signal("-CONT");
    let (output, status) = reader.join().unwrap();
    assert_eq!((output.lines().count(), status.code()), (500_000, Some(0)));
}
