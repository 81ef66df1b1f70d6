//! Runs the programs in `examples/`, which extend the `mesos` command.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use mesos_testkit::framework::Framework;
use mesos_testkit::{
    Daemon, SOON, agent_command, eventually, free_port, get_json, master_command, post, program,
};
use serde_json::json;

fn example(name: &str) -> PathBuf {
    let example = Path::new(env!("CARGO_BIN_EXE_mesos")).with_file_name("examples").join(name);
    assert!(example.exists(), "build it first: cargo build --example {name}");
    example
}

#[test]
fn custom_policies_replace_the_built_in_ones() {
    let (example, dir, port) = (example("own_rules"), tempfile::tempdir().expect("a directory"), free_port());
    let mut master = program(&example);
    master.args(master_command(port, dir.path()).get_args()).arg("--authenticate_http_readwrite");
    let _master = Daemon::start(&mut master);
    let mut agent = program(&example);
    agent.args(agent_command(port, dir.path()).get_args()).env("MESOS_IP", "127.0.0.1");
    let mut agent = Daemon::start(agent.arg("--oversubscribed_resources_interval=100ms"));
    let slave = || get_json(port, "/slaves")["slaves"][0].clone();
    eventually(SOON, "the agent is registered", || slave()["resources"]["licenses"] == 5.0);

    let set = |user: &str, role: &str| {
        let call = json!({ "type": "UPDATE_WEIGHTS", "update_weights": { "weight_infos": [{ "role": role, "weight": 2 }] } });
        let headers = [("Content-Type", "application/json"), ("X-User", user)];
        let headers = if user.is_empty() { &headers[..1] } else { &headers[..] };
        post(port, "/api/v1", headers, call.to_string().as_bytes()).expect("an answer").0
    };
    assert_eq!([set("", "web"), set("web", "web"), set("web", "db")], [401, 200, 403]);

    let framework = Framework::start(port);
    framework.launch("check", "test \"$TMPDIR\" = /dev/shm");
    framework.until("check", "TASK_FINISHED");
    let estimate = |why: &str| {
        let at = u16::try_from(slave()["port"].as_u64().unwrap_or_default()).expect("a port");
        eventually(SOON, why, || get_json(at, "/state")["oversubscription"]["assumes"] == why);
    };
    estimate("tasks have 0 cpus");
    drop(framework);
    agent.signal("-USR1");
    agent.wait(SOON);

    for mut plain in [agent_command(port, dir.path()), master_command(free_port(), dir.path())] {
        let log = dir.path().join("errors");
        let status = Daemon::start(plain.stderr(File::create(&log).expect("a log"))).wait(SOON);
        let errors = fs::read_to_string(&log).expect("a log");
        assert!(!status.success() && errors.contains("ran with a custom authorizer"), "{errors}");
    }
}

#[test]
fn a_program_adds_hooks_and_a_process_to_the_command() {
    let example = example("tasks_per_user");
    let (dir, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let log = dir.path().join("log");
    let mut command = program(&example);
    command.args(["local", "--resources=cpus:2;mem:1024", &format!("--port={port}")]);
    command.arg(format!("--work_dir={}", dir.path().display()));
    let mut cluster = Daemon::start(command.stdout(Stdio::null()).stderr(File::create(&log).expect("a log")));
    eventually(SOON, "the agent is registered", || get_json(port, "/state")["activated_slaves"] == 1.0);

    let framework = Framework::start(port);
    framework.launch("web", "exec sleep 1000");
    framework.launch("check", "test \"$OWNER\" = nobody");
    framework.until("web", "TASK_RUNNING");
    framework.until("check", "TASK_FINISHED");
    eventually(SOON, "the process counts", || get_json(port, "/tasks-per-user") == json!({ "nobody": 1 }));
    framework.launch_group(vec![mesos_testkit::framework::task("grouped", "true")]);
    framework.until("grouped", "TASK_FINISHED");
    let tasks = get_json(port, "/tasks")["tasks"].clone();
    let labels = tasks.as_array().into_iter().flatten().map(|task| &task["labels"]).collect::<Vec<_>>();
    assert_eq!(labels, [&json!([{ "key": "owner", "value": "nobody" }]); 3]);
    eventually(SOON, "the hook hears of the end", || {
        let log = fs::read_to_string(&log).expect("a log");
        log.lines()
            .any(|line| ["task terminated", "check", "TASK_FINISHED"].iter().all(|it| line.contains(it)))
    });

    drop(framework);
    cluster.signal("-TERM");
    assert!(cluster.wait(SOON).success());
}
