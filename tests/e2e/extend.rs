//! Runs the programs in `examples/`, which extend the `mesos` command.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use mesos_testkit::framework::Framework;
use mesos_testkit::{
    Cluster, Daemon, Person, Role, SOON, agent_command, capture, eventually, free_port, get_json,
    master_command, post, program,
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
fn a_custom_authenticator_cannot_name_the_principals_of_the_cluster_itself() {
    let cluster = Cluster::builder().program(example("own_rules")).start();
    for args in [&["admin", "accounts", "add", "eve"][..], &["admin", "accounts", "remove", "eve", "--yes"]] {
        cluster.admin().ok(args);
    }
    let is_signed_in = |role: Role, name: &str| {
        let address = cluster.machines[0].address(role).into();
        let mut connection = cluster.client(None).connect(&address, SOON).expect("the daemon listens");
        let response = connection.request("GET", "/state", &[("X-User", name), ("Connection", "close")], b"");
        response.and_then(|it| it.into_text()).expect("a response").status != 401
    };
    let names = ["alice", "services", "jobs", "master:1", "extension/thermostat", "eve"];
    assert_eq!(names.map(|name| is_signed_in(Role::Master, name)), [true, false, false, false, false, false]);
    assert_eq!(names.map(|name| is_signed_in(Role::Agent, name)), [false; 6]);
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

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_controller_a_hook_and_a_policy_work_on_a_secure_cluster_through_a_failover() {
    let sensors = tempfile::tempdir().expect("a directory");
    let sensor = sensors.path().join("temperature");
    let set_temperature = |text: &str| {
        fs::write(sensor.with_extension("new"), text).expect("written");
        fs::rename(sensor.with_extension("new"), &sensor).expect("renamed");
    };
    set_temperature("45000");
    let builder = Cluster::builder().masters(3).workers(1).dedicated_masters().program(example("thermostat"));
    let mut cluster = builder.env("SENSOR_FILE", sensor.to_str().expect("UTF-8")).start();
    let (admin, member) = (cluster.admin(), cluster.member());
    let agent_id = cluster.get("/slaves")["slaves"][0]["id"].as_str().expect("an ID").to_owned();

    // Routes are for admins, unless they say otherwise. Those of an agent are reached through the master.
    let request = |method: &str, path: &str, token: Option<&str>, body: &str| {
        cluster.request(cluster.machines[cluster.leader()].port, method, path, token, body)
    };
    let statuses = |method: &str, path: &str| {
        [None, Some(member.token.as_str()), Some(&admin.token)]
            .map(|token| request(method, path, token, "70").0)
    };
    let relayed = format!("/relay/custom/{agent_id}/sensor");
    assert_eq!(statuses("POST", "/thermostat/limit"), [401, 403, 200]);
    assert_eq!(statuses("GET", "/thermostat"), [401, 200, 200]);
    assert_eq!(statuses("GET", &relayed), [401, 403, 200]);
    assert_eq!(request("GET", &format!("/relay/custom/{agent_id}/flags"), Some(&admin.token), "").0, 404);
    assert_eq!(cluster.request(cluster.machines[3].agent_port, "GET", "/sensor", None, "").0, 401);
    eventually(SOON, "the sensor is asked", || cluster.get(&relayed) == 45);

    let project = tempfile::tempdir().expect("a directory");
    let submit = |person: &Person, args: &[&str]| {
        capture(person.command().current_dir(&project).arg("submit").args(args))
    };
    let rejected = submit(&member, &["--", "./xmrig"]);
    assert!(
        rejected.code != Some(0) && rejected.stderr.contains("mining is not allowed here"),
        "{rejected:?}"
    );
    assert_eq!(submit(&member, &["--", "exit 42"]).code, Some(42));
    eventually(SOON, "the hook learns of the failure", || {
        let logs =
            cluster.machines[..3].iter().filter_map(|it| fs::read_to_string(it.log(Role::Master)).ok());
        let parts = ["a job has failed", "exit 42", "exited with status 42"];
        logs.collect::<String>().lines().any(|line| parts.iter().all(|part| line.contains(part)))
    });
    for parts in [["a job starts", "exit 42"], ["a task has ended", "exited with status 42"]] {
        eventually(SOON, "the isolator learns of the job", || {
            let log = fs::read_to_string(cluster.machines[3].log(Role::Agent)).expect("a log");
            log.lines().any(|line| parts.iter().all(|part| line.contains(part)))
        });
    }

    cluster.add_team("oncall");
    let olga = cluster.add_person("olga", "oncall", "member");
    // The policy is asked only about roles that have work.
    assert_eq!(submit(&olga, &["--detach", "--hold", "--", "true"]).code, Some(0));
    assert!(admin.run(&["roles", "priority", "web=7", "--yes"]).stderr.contains("there is no team `web`"));
    assert!(admin.run(&["roles", "weight", "web=7", "--yes"]).stderr.contains("there is no team `web`"));
    cluster.add_team("web");
    assert_ne!(member.run(&["roles", "priority", "web=7", "--yes"]).code, Some(0));
    admin.ok(&["roles", "priority", "web=7", "--yes"]);
    let priority = |cluster: &Cluster, role: &str| {
        cluster.get(&format!("/views/roles?filter=name:{role}"))["rows"][0]["priority"].as_f64()
    };
    eventually(SOON, "the policy ranks the role", || priority(&cluster, "oncall") == Some(1000.0));

    set_temperature("broken");
    eventually(SOON, "the failures are a problem", || {
        admin.run(&["status"]).stdout.contains("An extension keeps failing")
    });
    set_temperature("45000");

    // The next leader has the limit and the priority, and its controller takes over.
    let leader = cluster.leader();
    cluster.masters[leader] = Daemon::default();
    eventually(SOON, "the limit is kept", || cluster.get("/thermostat") == 70);
    eventually(SOON, "the priority is kept", || priority(&cluster, "web") == Some(7.0));
    cluster.wait_for_agents(1);
    set_temperature("71000");
    eventually(SOON, "the agent is drained", || {
        cluster.get("/slaves")["slaves"][0]["drain_info"]["state"] == "DRAINED"
    });
}
