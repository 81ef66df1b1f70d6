//! Command tasks from launch to the acknowledged terminal update, with real processes.

#![allow(clippy::unwrap_used)] // Helpers of tests are tests.
#![allow(clippy::disallowed_methods, reason = "a test waits with a deadline")]

mod common;
#[path = "command_tasks/fetching.rs"]
mod fetching;
#[path = "command_tasks/isolators.rs"]
mod isolators;

use common::*;
use mesos_agent::Stat;
use mesos_api::internal::*;
use mesos_api::v1::*;
use nix::sys::signal::{Signal, kill};

#[test]
fn command_runs_in_its_sandbox_and_its_exit_is_reported() {
    let cluster = AgentFixture::start();
    let mut task = shell("t", "echo hi; pwd; echo $COLOR $MESOS_EXECUTOR_ID >&2");
    let variable =
        environment::Variable { name: "COLOR".into(), value: Some("green".into()), ..Default::default() };
    task.command.as_mut().unwrap().environment = Some(Environment { variables: vec![variable] });
    cluster.run(&framework(), task);
    cluster.until_state("t", TaskState::TaskFinished);
    assert_eq!(
        cluster.history()["t"],
        ["TASK_STARTING", "TASK_RUNNING", "TASK_FINISHED: Command exited with status 0"]
    );
    let sandbox = cluster.sandbox("t");
    let read = |name: &str| std::fs::read_to_string(sandbox.join(name)).unwrap();
    assert_eq!(read("stdout"), format!("hi\n{}\n", std::fs::canonicalize(&sandbox).unwrap().display()));
    assert_eq!(read("stderr"), "green t\n");
    let status = cluster.with(|master| master.updates[1].status.clone());
    assert_eq!(status.source(), task_status::Source::Executor);
    let container = status.container_status.unwrap();
    assert!(container.executor_pid.is_some(), "{container:?}");
    assert!(container.container_id.is_some(), "{container:?}");
    assert_eq!(container.network_infos[0].ip_addresses[0].ip_address.as_deref(), Some("127.0.0.1"));
    cluster.stop();
}

#[test]
fn a_task_gets_its_secret_or_fails_and_gets_the_agents_address() {
    let cluster = AgentFixture::start_with(|flags| flags.ip = Some([127, 0, 0, 1].into()));
    let with = |id: &str, secret| {
        let mut task = shell(id, "echo $TOKEN $LIBPROCESS_IP");
        let variable = environment::Variable {
            name: "TOKEN".into(),
            r#type: Some(environment::variable::Type::Secret as i32),
            secret: Some(secret),
            ..Default::default()
        };
        task.command.as_mut().unwrap().environment = Some(Environment { variables: vec![variable] });
        cluster.run(&framework(), task);
    };
    let value = secret::Value { data: b"s3cret".to_vec() };
    with(
        "value",
        Secret { r#type: Some(secret::Type::Value as i32), value: Some(value), ..Default::default() },
    );
    let reference = secret::Reference { name: "vault".into(), key: None };
    with("reference", Secret { reference: Some(reference), ..Default::default() });
    cluster.until_state("value", TaskState::TaskFinished);
    let stdout = std::fs::read_to_string(cluster.sandbox("value").join("stdout")).unwrap();
    assert_eq!(stdout, "s3cret 127.0.0.1\n");
    cluster.until_state("reference", TaskState::TaskFailed);
    let reported = &cluster.history()["reference"];
    assert!(reported[0].starts_with("TASK_FAILED REASON_CONTAINER_LAUNCH_FAILED"), "{reported:?}");
    assert!(reported[0].contains("`TOKEN`: it is a reference"), "{reported:?}");
    cluster.stop();
}

#[test]
fn a_forked_launcher_shows_its_own_container_and_a_killed_server_is_replaced() {
    let cluster = AgentFixture::start();
    let read = |pid: &str, file: &str| std::fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
    for task in ["first", "second", "third"] {
        cluster.run(&framework(), shell(task, "echo $PPID; exec sleep 98766"));
        cluster.until_state(task, TaskState::TaskRunning);
        let sandbox = cluster.sandbox(task).canonicalize().unwrap();
        let executor = || std::fs::read_to_string(sandbox.join("stdout")).unwrap_or_default();
        until("its executor", || executor().ends_with('\n'));
        let executor = executor().trim().to_owned();
        let container = sandbox.file_name().unwrap().to_str().unwrap();
        let shown = [read(&executor, "cmdline"), read(&executor, "environ")];
        let [words, variables] = shown.map(|bytes| String::from_utf8(bytes).unwrap());
        let words: Vec<&str> = words.split('\0').skip(1).filter(|word| !word.is_empty()).collect();
        assert_eq!(words, ["containerizer", "launch", container]);
        assert_eq!(variables.trim_end_matches('\0'), format!("MESOS_DIRECTORY={}", sandbox.display()));
        let supervisor = Stat::of(executor.parse().unwrap()).unwrap().parent;
        let children =
            String::from_utf8(read(&supervisor.to_string(), &format!("task/{supervisor}/children")));
        let is_server =
            |pid: &&str| read(pid, "cmdline").split(|byte| *byte == 0).nth(2) == Some(b"fork-server");
        let server = children.unwrap().split(' ').find(is_server).unwrap().parse().unwrap();
        kill(nix::unistd::Pid::from_raw(server), Signal::SIGKILL).unwrap();
    }
    cluster.stop();
}

#[test]
fn the_exit_status_of_a_failed_command_is_reported() {
    let cluster = AgentFixture::start();
    cluster.run(&framework(), shell("code", "exit 3"));
    cluster.run(&framework(), shell("signal", "kill -9 $$"));
    let argv = CommandInfo {
        shell: Some(false),
        value: Some("/bin/sh".into()),
        arguments: vec!["sh".into(), "-c".into(), "exit 4".into()],
        ..Default::default()
    };
    cluster.run(&framework(), TaskInfo { command: Some(argv), ..shell("argv", "") });
    let absent =
        CommandInfo { shell: Some(false), value: Some("/no/such/program".into()), ..Default::default() };
    cluster.run(&framework(), TaskInfo { command: Some(absent), ..shell("absent", "") });
    for task in ["code", "signal", "argv", "absent"] {
        cluster.until_state(task, TaskState::TaskFailed);
    }
    let history = cluster.history();
    assert_eq!(history["code"][2], "TASK_FAILED: Command exited with status 3");
    assert_eq!(history["signal"][2], "TASK_FAILED: Command terminated with signal Killed");
    assert_eq!(history["argv"][2], "TASK_FAILED: Command exited with status 4");
    assert!(
        history["absent"][1]
            .starts_with("TASK_FAILED: Command exited with status 127 (could not execute `/no/such/program`"),
        "{history:?}"
    );
    cluster.stop();
}

#[test]
fn after_the_grace_period_all_processes_of_a_killed_task_are_killed() {
    let cluster = AgentFixture::start();
    let command = "trap '' TERM; setsid sleep 98765.1 & (setsid sleep 98765.2 &) ; echo up; \
                   while true; do sleep 98765.3; done";
    let mut framework = framework();
    let killing = framework_info::capability::Type::TaskKillingState as i32;
    framework.capabilities = vec![framework_info::Capability { r#type: Some(killing) }];
    cluster.run(&framework, shell("t", command));
    until("its processes", || processes("sleep 98765.").len() == 3);
    let grace = |nanoseconds| KillPolicy { grace_period: Some(DurationInfo { nanoseconds }) };
    let kill =
        |policy| KillTaskMessage { framework_id: "F".into(), task_id: "t".into(), kill_policy: policy };
    cluster.send(kill(Some(grace(3_600_000_000_000))));
    cluster.until_state("t", TaskState::TaskKilling);
    // The second kill can only shorten the grace period.
    cluster.send(kill(Some(grace(50_000_000))));
    cluster.until_state("t", TaskState::TaskKilled);
    assert_eq!(
        cluster.history()["t"][2..],
        ["TASK_KILLING", "TASK_KILLED: Command terminated with signal Killed"]
    );
    until("nothing to be left", || processes("sleep 98765.").is_empty());
    cluster.stop();
}

#[test]
fn killing_the_init_of_a_container_kills_all_its_processes() {
    let cluster = AgentFixture::start();
    cluster.run(&framework(), shell("t", "env -i setsid sleep 98764.1 & sleep 98764.2"));
    cluster.until_state("t", TaskState::TaskRunning);
    until("its processes", || processes("sleep 98764.").len() >= 2);
    let pid = cluster.with(|master| {
        let statuses = master.updates.iter().filter_map(|update| update.status.container_status.clone());
        statuses.filter_map(|status| status.executor_pid).next().unwrap()
    });
    kill(nix::unistd::Pid::from_raw(pid as i32), Signal::SIGKILL).unwrap();
    cluster.until_state("t", TaskState::TaskFailed);
    let history = cluster.history();
    let reported = "TASK_FAILED REASON_EXECUTOR_TERMINATED: the container terminated with signal Killed";
    assert_eq!(history["t"].last().unwrap(), reported);
    assert!(processes("sleep 98764.").is_empty(), "the end is reported after all processes have ended");
    cluster.stop();
}

#[test]
fn a_task_fails_with_the_reason_if_its_container_cannot_be_launched() {
    let cluster = AgentFixture::start_with(|flags| flags.switch_user = true);
    let mut unknown_user = shell("unknown-user", "true");
    unknown_user.command.as_mut().unwrap().user = Some("nobody-by-that-name".into());
    cluster.run(&framework(), unknown_user);
    let mut fetching = shell("fetching", "true");
    let uri = command_info::Uri { value: "/no/such/file".into(), ..Default::default() };
    fetching.command.as_mut().unwrap().uris = vec![uri];
    cluster.run(&framework(), fetching);
    let docker = ContainerInfo { r#type: container_info::Type::Docker as i32, ..Default::default() };
    cluster.run(&framework(), TaskInfo { container: Some(docker), ..shell("docker", "true") });
    for task in ["fetching", "docker"] {
        cluster.until_state(task, TaskState::TaskFailed);
    }
    cluster.until_state("unknown-user", TaskState::TaskLost);
    let history = cluster.history();
    assert_eq!(
        history["unknown-user"],
        ["TASK_LOST REASON_EXECUTOR_TERMINATED: there is no user `nobody-by-that-name` on this machine"]
    );
    assert!(
        history["fetching"][0].starts_with("TASK_FAILED REASON_CONTAINER_LAUNCH_FAILED: fetching its URIs")
    );
    assert!(history["docker"][0].contains("a Docker container needs"), "{history:?}");
    let stderr = std::fs::read_to_string(cluster.sandbox("fetching").join("stderr")).unwrap();
    assert!(stderr.starts_with("could not fetch `/no/such/file`"), "{stderr}");
    cluster.stop();
}

#[test]
fn task_is_killed_after_its_max_completion_time() {
    let cluster = AgentFixture::start();
    let limit = Some(DurationInfo { nanoseconds: 100_000_000 });
    cluster.run(&framework(), TaskInfo { max_completion_time: limit, ..shell("t", "sleep 98763.1") });
    cluster.until_state("t", TaskState::TaskFailed);
    let last = cluster.history()["t"].last().unwrap().clone();
    assert!(last.starts_with("TASK_FAILED REASON_MAX_COMPLETION_TIME_REACHED"), "{last}");
    until("nothing to be left", || processes("sleep 98763.").is_empty());
    cluster.stop();
}

#[test]
fn an_agent_that_shuts_down_leaves_nothing_running() {
    let cluster = AgentFixture::start();
    for n in 0..5 {
        cluster.run(&framework(), shell(&format!("t{n}"), "setsid sleep 98762.1 & sleep 98762.2"));
    }
    until("all processes", || processes("sleep 98762.").len() >= 10);
    cluster.stop();
    assert!(processes("sleep 98762.").is_empty());
}

#[test]
fn node_shutdown_leaves_no_processes_running() {
    let cluster = AgentFixture::start();
    cluster.run(&framework(), shell("t", "setsid sleep 98761.1 & sleep 98761.2"));
    until("all processes", || processes("sleep 98761.").len() >= 2);
    cluster.agent_node.shutdown().wait(DEADLINE).unwrap();
    until("nothing to be left", || processes("sleep 98761.").is_empty());
    cluster.master_node.shutdown().wait(DEADLINE).unwrap();
}

#[test]
fn unacknowledged_updates_are_sent_again_after_a_reregistration() {
    let cluster = AgentFixture::start();
    cluster.with(|master| master.acknowledge = false);
    let mut framework = framework();
    framework.checkpoint = Some(true);
    cluster.run(&framework, shell("t", "true"));
    cluster.until_state("t", TaskState::TaskStarting);
    until("the terminal update to be stored", || {
        let log = std::fs::read(cluster.work_dir.path().join("meta/tasks.log")).unwrap();
        String::from_utf8_lossy(&log).contains("exited with status 0")
    });
    assert_eq!(cluster.history()["t"], ["TASK_STARTING"], "only one update is sent at a time");
    cluster.send(PingSlaveMessage { connected: false });
    cluster.until("it registers again", |master| !master.reregistrations.is_empty());
    let reported = cluster.with(|master| master.reregistrations[0].clone());
    assert_eq!(reported.tasks[0].state(), TaskState::TaskFinished);
    assert_eq!(reported.frameworks.len(), 1);
    cluster.until("the update again", |master| master.updates.len() >= 2);
    cluster.with(|master| master.acknowledge = true);
    let first = cluster.with(|master| acknowledgement(&master.updates[0]));
    cluster.send(first);
    cluster.until_state("t", TaskState::TaskFinished);
    assert!(cluster.with(|master| master.pongs) >= 1);
    cluster.stop();
}

#[test]
fn a_hundred_tasks_at_once_all_finish() {
    let cluster = AgentFixture::start();
    let begin = std::time::Instant::now();
    for n in 0..100 {
        cluster.run(&framework(), shell(&format!("t{n}"), "true"));
    }
    cluster.until("a hundred ends", |master| {
        master.updates.iter().filter(|update| update.status.state() == TaskState::TaskFinished).count() >= 100
    });
    eprintln!("100 tasks in {:?}", begin.elapsed());
    cluster.stop();
}

#[test]
fn command_tasks_terminate_when_their_agent_is_killed() {
    let (master_node, master) = master();
    let work_dir = work_dir();
    let mut agent = std::process::Command::new(env!("CARGO_BIN_EXE_agent-test-helper"))
        .arg(master_node.address().to_string())
        .arg(work_dir.path())
        .spawn()
        .unwrap();
    until("the agent registers", || master.dispatch(|m, _| m.agent.is_some()).wait(DEADLINE).unwrap());
    let run = RunTaskMessage {
        framework_id: Some("F".into()),
        framework: framework(),
        task: shell("t", "(setsid sleep 98760.1 &); sleep 98760.2"),
        ..Default::default()
    };
    let sent = master.dispatch(move |master, ctx| ctx.send(master.agent.clone().unwrap(), run));
    sent.wait(DEADLINE).unwrap();
    until("all processes", || processes("sleep 98760.").len() == 2);
    agent.kill().unwrap();
    agent.wait().unwrap();
    until("nothing to be left", || processes("sleep 98760.").is_empty());
    master_node.shutdown().wait(DEADLINE).unwrap();
}

#[test]
fn an_unhealthy_task_is_reported_and_killed() {
    let cluster = AgentFixture::start();
    let health = HealthCheck {
        command: Some(CommandInfo { value: Some("test -e up".into()), ..Default::default() }),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.05),
        // The grace period ends with the first success. Without it, two checks could run before `touch`.
        grace_period_seconds: Some(60.0),
        consecutive_failures: Some(2),
        ..Default::default()
    };
    let command = "touch up; while test ! -e stop; do sleep 0.02; done; rm up; sleep 98759.1";
    let task = TaskInfo { health_check: Some(health), ..shell("t", command) };
    cluster.run(&framework(), task);
    let with_health = |healthy| {
        cluster.until(&format!("healthy={healthy}"), move |master| {
            master.updates.iter().any(|update| update.status.healthy == Some(healthy))
        });
    };
    with_health(true);
    std::fs::write(cluster.sandbox("t").join("stop"), "").unwrap();
    with_health(false);
    cluster.until_state("t", TaskState::TaskKilled);
    let last = cluster.with(|master| master.updates.last().unwrap().status.clone());
    assert_eq!((last.state(), last.healthy), (TaskState::TaskKilled, Some(false)));
    let reported = cluster.history()["t"].iter().filter(|text| text.contains("HEALTH_CHECK_STATUS")).count();
    assert!(reported >= 3, "{:?}", cluster.history());
    until("nothing to be left", || processes("sleep 98759.").is_empty());
    cluster.stop();
}

#[test]
fn a_changed_check_result_is_reported() {
    let cluster = AgentFixture::start();
    let command = CommandInfo { value: Some("exit $(cat code || echo 7)".into()), ..Default::default() };
    let check = CheckInfo {
        r#type: Some(check_info::Type::Command as i32),
        command: Some(check_info::Command { command }),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.05),
        ..Default::default()
    };
    cluster.run(&framework(), TaskInfo { check: Some(check), ..shell("t", "sleep 98758.1") });
    let with_code = |code: i32| {
        cluster.until(&format!("exit code {code}"), move |master| {
            let of = |update: &StatusUpdate| update.status.check_status?.command?.exit_code;
            master.updates.iter().any(|update| of(update) == Some(code))
        });
    };
    with_code(7);
    std::fs::write(cluster.sandbox("t").join("code"), "3").unwrap();
    with_code(3);
    let first = cluster.with(|master| master.updates[0].status.check_status.unwrap());
    assert_eq!(first.command, Some(check_status_info::Command { exit_code: None }), "empty at first");
    cluster.send(KillTaskMessage { framework_id: "F".into(), task_id: "t".into(), kill_policy: None });
    cluster.until_state("t", TaskState::TaskKilled);
    cluster.stop();
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_task_runs_as_its_user_in_a_sandbox_of_its_own() {
    let cluster = AgentFixture::start();
    let mut task = shell("t", "id -un; touch mine; stat -c %U:%a . mine stdout");
    task.command.as_mut().unwrap().user = Some("nobody".into());
    cluster.run(&framework(), task);
    cluster.until_state("t", TaskState::TaskFinished);
    let stdout = std::fs::read_to_string(cluster.sandbox("t").join("stdout")).unwrap();
    assert_eq!(stdout, "nobody\nnobody:750\nnobody:644\nnobody:644\n");
    cluster.stop();
}

/// With `LD_DEBUG`, the dynamic linker writes a trace file for each program that it starts. The owner of the file is
/// the user that started the program.
#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn linker_variables_of_a_task_do_not_reach_processes_that_run_as_root() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    let traces = tempfile::tempdir().unwrap();
    std::fs::set_permissions(traces.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
    let cluster = AgentFixture::start();
    let mut task = shell("t", "echo $COLOR; exec /bin/true");
    let variable = |name: &str, value: String| environment::Variable {
        name: name.into(),
        value: Some(value),
        ..Default::default()
    };
    let command = task.command.as_mut().unwrap();
    command.user = Some("nobody".into());
    command.environment = Some(Environment {
        variables: vec![
            variable("LD_DEBUG", "libs".into()),
            variable("LD_DEBUG_OUTPUT", traces.path().join("trace").display().to_string()),
            variable("COLOR", "green".into()),
        ],
    });
    command.uris = vec![command_info::Uri { value: "/etc/passwd".into(), ..Default::default() }];
    cluster.run(&framework(), task);
    cluster.until_state("t", TaskState::TaskFinished);
    let stdout = std::fs::read_to_string(cluster.sandbox("t").join("stdout")).unwrap();
    assert_eq!(stdout, "green\n");
    let owners: Vec<u32> = std::fs::read_dir(traces.path())
        .unwrap()
        .map(|entry| entry.unwrap().metadata().unwrap().uid())
        .collect();
    assert!(!owners.contains(&0), "a program that ran as root used the task's variables: {owners:?}");
    cluster.stop();
}

#[test]
fn agent_fails_if_the_master_sends_another_id() {
    let cluster = AgentFixture::start();
    assert_eq!(cluster.agent.failure(), None);
    cluster.send(SlaveRegisteredMessage { slave_id: "S1".into(), connection: None });
    cluster.agent.ended().wait(DEADLINE).unwrap();
    assert_eq!(cluster.agent.failure(), Some("this agent has the id `S0`, but the master sent the id `S1`"));
    cluster.stop();
}

#[test]
fn writing_to_dev_stderr_keeps_earlier_output() {
    assert_dev_stderr_keeps_earlier_output(None);
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn writing_to_dev_stderr_as_another_user_keeps_earlier_output() {
    assert_dev_stderr_keeps_earlier_output(Some("nobody"));
}

fn assert_dev_stderr_keeps_earlier_output(user: Option<&str>) {
    let cluster = AgentFixture::start();
    let script = "echo 1; echo 2 > /dev/stdout; seq 3 50000; echo a >&2; echo b > /dev/stderr";
    let id = user.unwrap_or("own");
    let mut task = shell(id, script);
    task.command.as_mut().unwrap().user = user.map(str::to_owned);
    cluster.run(&framework(), task);
    cluster.until_state(id, TaskState::TaskFinished);
    // No wait is needed: the files are complete when the terminal update is sent.
    let read = |name: &str| std::fs::read_to_string(cluster.sandbox(id).join(name)).unwrap();
    assert_eq!(read("stderr"), "a\nb\n");
    assert!(read("stdout").lines().map(|line| line.parse::<u32>().unwrap()).eq(1..=50_000));
    cluster.stop();
}

#[test]
fn orphans_are_reaped_while_a_task_or_a_custom_executor_runs() {
    let cluster = AgentFixture::start();
    // Like most programs, `sleep` does not reap children.
    let script = "(for i in $(seq 20); do (true & echo $! >> pids); done; mv pids all) & exec sleep 1000";
    cluster.run(&framework(), shell("command", script));
    let mut custom = shell("custom", script);
    let executor =
        ExecutorInfo { executor_id: "custom".into(), command: custom.command.take(), ..Default::default() };
    cluster.run(&framework(), TaskInfo { executor: Some(executor), ..custom });
    cluster.until_state("command", TaskState::TaskRunning);
    let frameworks = cluster.sandbox("command").ancestors().nth(3).unwrap().to_owned();
    for id in ["command", "custom"] {
        let all = frameworks.join(id).join("runs/latest/all");
        until("the orphans are reaped", || {
            let is_gone = |pid: &str| !std::path::Path::new("/proc").join(pid).exists();
            std::fs::read_to_string(&all).is_ok_and(|pids| pids.lines().all(is_gone))
        });
    }
    cluster.stop();
}
