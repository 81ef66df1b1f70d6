//! The service scheduler in the masters, and the masters' key-value store, with real daemons.

mod access;
mod clients;
mod everyday;
mod launches;

use std::process::Stdio;

use mesos_testkit::{
    Cluster, Daemon, SOON, eventually, free_port, get, get_json, master_command, mesos, request,
};
use serde_json::{Value, json};

const JSON: (&str, &str) = ("Content-Type", "application/json");

fn send(port: u16, method: &str, path: &str, body: &Value) -> (u16, String) {
    request(port, method, path, &[JSON], body.to_string().as_bytes()).expect("an answer")
}

/// Starts a master without agents. Returns it with its services port.
fn lone_master(flags: &[&str]) -> (Daemon, u16) {
    lone_master_at(free_port(), flags)
}

fn lone_master_at(master_port: u16, flags: &[&str]) -> (Daemon, u16) {
    let port = free_port();
    let mut master = mesos();
    master.args(["master", "--ip=127.0.0.1", "--registry=in_memory", "--services", "--logging_level=ERROR"]);
    master.args([format!("--port={master_port}"), format!("--services_port={port}")]);
    (Daemon::start(master.args(flags)), port)
}

/// Three masters that run the service scheduler, without an agent.
fn three_masters() -> Cluster {
    Cluster::builder().open().masters(3).dedicated_masters().master_flags(&["--services"]).start()
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_new_leader_does_not_call_a_cluster_with_an_old_problem_healthy() {
    let mut cluster = three_masters();
    let status = |cluster: &Cluster| cluster.run(&["status"]).into_trimmed();
    // There is no agent.
    let app = json!({"id": "web", "cmd": "true"}).to_string();
    eventually(SOON, "the app is created", || {
        request(cluster.services_port, "PUT", "/v2/apps/web", &[JSON], app.as_bytes());
        get_json(cluster.services_port, "/v2/apps/web")["app"].is_object()
    });
    eventually(SOON, "the app is reported", || status(&cluster).1.contains("Service /web"));

    let leader = cluster.leader();
    cluster.masters[leader].kill();
    eventually(SOON, "the new leader reports the app", || {
        let (code, text) = status(&cluster);
        assert_ne!(code, 0, "{text}");
        text.contains("Service /web")
    });
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn new_leader_resumes_a_deployment() {
    const N: u64 = 30;
    let mut cluster = three_masters();
    cluster.start_agent(0);
    cluster.wait_for_agents(1);
    let first = cluster.leader();
    assert_eq!(
        get_json(cluster.machines[first].port, "/frameworks")["frameworks"],
        json!([]),
        "nobody needs one yet"
    );
    let app = json!({"id": "web", "cmd": "exec sleep 1000", "cpus": 0.01, "mem": 8, "instances": N});
    let proxy = cluster.machines[(first + 1) % 3].services_port;
    eventually(SOON, "a standby passes requests on", || {
        get_json(proxy, "/v2/leader")["leader"]
            == format!("127.0.0.1:{}", cluster.machines[first].services_port)
    });
    assert_eq!(get(proxy, "/v2/events").expect("an answer").0, 302);
    let foreign = request(proxy, "POST", "/v2/apps", &[("Origin", "http://example.org")], b"{}");
    assert_eq!(foreign.expect("an answer").0, 403, "the standby checks what the leader cannot see");
    let created = send(proxy, "POST", "/v2/apps", &app);
    assert_eq!(created.0, 201, "{}", created.1);
    let standby = cluster.machines[(first + 1) % 3].port;
    assert_eq!(get(standby, "/services/v2/apps").expect("an answer").0, 307);

    // Leadership may change spontaneously while this many executors start. Only the leader responds.
    let ports = Vec::from_iter(cluster.machines.iter().map(|machine| machine.port));
    let ask = |path: &str| ports.iter().map(|port| get_json(*port, path)).find(|it| !it.is_null());
    let running = || ask("/services/v2/apps/web")?["app"]["tasksRunning"].as_u64();
    eventually(SOON, "some instances run", || running() > Some(2));
    let killed = cluster.leader();
    cluster.masters[killed].kill();
    eventually(SOON, "the deployment is complete", || {
        ask("/services/v2/deployments") == Some(json!([])) && running() == Some(N)
    });
    // No instance was started twice or lost.
    let state = get_json(cluster.agent_port, "/state");
    let executors = |kind: &str| state["frameworks"][0][kind].as_array().map_or(0, Vec::len);
    assert_eq!((executors("executors"), executors("completed_executors")), (30, 0));

    let mut change = (0, String::new());
    eventually(SOON, "a leader takes the change", || {
        change = send(ports[cluster.leader()], "PUT", "/services/v2/apps/web", &json!({"instances": 0}));
        !matches!(change.0, 307 | 503)
    });
    assert_eq!(change.0, 200, "{}", change.1);
    eventually(SOON, "all have ended", || running() == Some(0));
}

#[test]
fn frameworks_keep_entries_with_the_masters() {
    let (dir, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let start = || Daemon::start(master_command(port, dir.path()).arg("--max_store_entries=3"));
    let mut master = start();
    let store = || get_json(port, "/store");
    eventually(SOON, "the store is empty", || store()["entries"] == json!({}));
    let change = |change: Value| send(port, "POST", "/store", &change);
    let version = |answer: &str| serde_json::from_str::<Value>(answer).expect("JSON")["version"].clone();

    let (status, answer) = change(json!({"if": {"a/x": ""}, "set": {"a/x": "1", "a/y": "2"}}));
    assert_eq!(status, 200, "{answer}");
    let first = version(&answer);
    let (status, answer) = change(json!({"if": {"a/x": ""}, "set": {"a/x": "3"}}));
    assert_eq!((status, answer.contains(first.as_str().expect("a text"))), (409, true), "{answer}");
    let (status, answer) = change(json!({"set": {"b": "", "c": ""}}));
    assert_eq!((status, answer.contains("3 entries")), (400, true), "{answer}");
    let (status, answer) = change(json!({"sets": {}}));
    assert_eq!((status, answer.contains("unknown field `sets`")), (400, true), "{answer}");

    // A restarted master still has the entries, and notifies watchers of a change.
    master.signal("-KILL");
    master.wait(SOON);
    let _master = start();
    eventually(SOON, "the entries are back", || store()["entries"]["a/y"]["value"] == "2");
    let list = store();
    let path = format!("/store?prefix=a/&unless={}&wait=1mins", list["version"].as_str().expect("a text"));
    let waiting = std::thread::spawn(move || get_json(port, &path));
    let (status, answer) = change(json!({"if": {"a/x": first}, "delete": ["a/x"], "set": {"a/y": "4"}}));
    assert_eq!(status, 200, "{answer}");
    let seen = waiting.join().expect("an answer");
    assert_eq!(seen["entries"], json!({"a/y": {"version": version(&answer), "value": "4"}}));
}

#[test]
fn full_store_rejects_changes_and_the_scheduler_keeps_running() {
    let port = free_port();
    let flags = [
        "--ip=127.0.0.1",
        "--registry=in_memory",
        "--services",
        "--services_port=0",
        "--max_store_entries=20",
    ];
    let _master = Daemon::start(mesos().args(["master", &format!("--port={port}")]).args(flags));
    eventually(SOON, "the scheduler serves", || get_json(port, "/services/v2/apps")["apps"].is_array());
    let create = |n: usize| {
        send(
            port,
            "POST",
            "/services/v2/apps",
            &json!({"id": format!("a{n}"), "cmd": "true", "instances": 0}),
        )
    };
    let (status, why) = (0..20).map(create).find(|(status, _)| *status != 201).expect("a refusal");
    assert_eq!(status, 507, "{status} {why}");
    assert!(why.contains("--max_store_entries"), "{status} {why}");
    assert_eq!(send(port, "DELETE", "/services/v2/apps/a0", &Value::Null).0, 200);
    mesos_testkit::output_of(mesos().args(["rm", "a1", "--yes", &format!("--master=127.0.0.1:{port}")]));
    assert_eq!(create(20).0, 201);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn large_change_is_atomic_across_a_restart() {
    let (dir, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let flags = ["--services", "--services_port=0", "--max_store_size=10MB"];
    let start = || {
        let master = Daemon::start(master_command(port, dir.path()).args(flags));
        eventually(SOON, "the scheduler serves", || get_json(port, "/services/v2/deployments").is_array());
        master
    };
    let put = |group: &str| {
        let app = |n| json!({"id": format!("/{group}/a{n}"), "cmd": "x".repeat(5000), "instances": 0});
        send(port, "PUT", "/services/v2/apps", &(0..500).map(app).collect()).0
    };
    let master = start();
    assert_eq!(put("fits"), 200);
    assert_eq!(put("more"), 507);
    drop(master);
    let _master = start();
    let count = |group: &str| {
        get_json(port, &format!("/services/v2/apps?id={group}"))["apps"].as_array().map(Vec::len)
    };
    assert_eq!((count("fits"), count("more")), (Some(500), Some(0)));
}

#[test]
fn a_dump_of_marathon_keeps_its_groups_and_gets_the_role_of_the_scheduler() {
    let app = |id: &str, role: &str| json!({"id": id, "cmd": "x", "instances": 0, "role": role, "acceptedResourceRoles": [role]});
    let dump = json!({"id": "/", "apps": [app("/lb", "slave_public")], "dependencies": [], "groups": [
        {"id": "/shop", "enforceRole": true, "dependencies": ["lb"], "apps": [app("/shop/web", "shop")]},
    ]});
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), dump.to_string()).expect("it is written");
    for (flags, role) in [(&[][..], "*"), (&["--services_role=slave_public"], "slave_public")] {
        let at = free_port();
        let (_master, port) = lone_master_at(at, flags);
        eventually(SOON, "the scheduler serves", || get_json(port, "/v2/deployments").is_array());
        let deploy = |flags: &[&str]| {
            let master = format!("--master=127.0.0.1:{at}");
            let done =
                mesos().args(["deploy", &master]).args(flags).arg(file.path()).output().expect("it runs");
            assert!(done.status.success(), "{done:?}");
            String::from_utf8_lossy(&done.stderr).into_owned()
        };
        assert_eq!(deploy(&[]).contains("the role slave_public is dropped from 1 app"), role == "*");
        let root = get_json(port, "/v2/groups");
        let (lb, shop) = (&root["apps"][0], &root["groups"][0]);
        assert_eq!(json!([lb["role"], lb["acceptedResourceRoles"]]), json!([role, [role]]));
        assert_eq!(
            json!([shop["enforceRole"], shop["dependencies"], shop["apps"][0]["role"]]),
            json!([true, ["/lb"], "shop"])
        );
        // A dry run fails if anything would change.
        deploy(&["--dry-run"]);
    }
}

#[test]
fn an_exported_app_with_volumes_is_imported_only_by_choice() {
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    let dump = json!({"apps": [{"id": "/web", "cmd": "x", "instances": 0, "dependencies": ["db"]}, {
        "id": "/db", "cmd": "x", "instances": 0, "version": "2015-09-25T15:13:48.343Z",
        "container": {"type": "MESOS", "volumes": [volume]},
    }]});
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), dump.to_string()).expect("it is written");
    let at = free_port();
    let (_master, port) = lone_master_at(at, &[]);
    eventually(SOON, "the scheduler serves", || get_json(port, "/v2/deployments").is_array());
    let master = format!("--master=127.0.0.1:{at}");
    // Once the app exists, the same file needs no choice.
    for (flag, code, n_apps) in
        [(None, 6, 0), (Some("--stateful=skip"), 0, 1), (Some("--stateful=create"), 0, 2), (None, 0, 2)]
    {
        let done = mesos().args(["deploy", &master]).args(flag).arg(file.path()).output().expect("it runs");
        assert_eq!(done.status.code(), Some(code), "{done:?}");
        assert_eq!(get_json(port, "/v2/apps")["apps"].as_array().map(Vec::len), Some(n_apps), "{flag:?}");
        let warns = String::from_utf8_lossy(&done.stderr).contains("/web depends on /db");
        assert_eq!(warns, n_apps == 1, "{done:?}");
    }
    // The export overwrites a later change only after confirmation.
    assert_eq!(send(port, "PUT", "/v2/apps/db?force=true", &json!({"cmd": "y"})).0, 200);
    for (flags, code, cmd) in [(&[][..], 2, "y"), (&["--yes", "--force"], 0, "x")] {
        let done = mesos().args(["deploy", &master]).args(flags).arg(file.path()).output().expect("it runs");
        assert_eq!(done.status.code(), Some(code), "{done:?}");
        assert_eq!(get_json(port, "/v2/apps/db")["app"]["cmd"], cmd);
    }
}

#[test]
fn metrics_and_logging_have_the_shapes_of_marathon() {
    let port = free_port();
    let cluster = mesos_testkit::Local::start(&[&format!("--services_port={port}")]);
    eventually(SOON, "the scheduler serves", || get_json(port, "/v2/deployments").is_array());
    assert_eq!(send(port, "POST", "/v2/apps", &json!({"id": "a", "cmd": "x", "instances": 0})).0, 201);
    assert_eq!(get_json(port, "/metrics")["gauges"]["marathon.apps.active.gauge"], json!({"value": 1}));
    let text = |port, path| get(port, path).expect("an answer").1;
    let actual = text(port, "/metrics/prometheus");
    assert!(actual.contains("\nmarathon_apps_active_gauge 1\n"), "{actual:?}");
    assert!(text(cluster.port, "/metrics").contains("\nmaster_elected 1"), "the master keeps its own");
    let set = |level: &str| {
        send(port, "POST", "/logging", &json!({"logger": "a", "level": level, "durationSeconds": 1}))
    };
    assert_eq!(set("loud").0, 422);
    assert_eq!(set("debug"), (200, r#"{"ROOT":"DEBUG"}"#.to_owned()));
    eventually(SOON, "the level is as before", || get_json(port, "/logging")["ROOT"] == "INFO");
    assert_eq!(text(port, "/logging/toggle"), "0\n");
}
