//! The apps and commands of teams.

use std::io::{BufRead, Lines};
use std::net::SocketAddr;

use libprocess::Tls;
use mesos_client::{Body, HttpClient};
use mesos_testkit::{Cluster, Person, SOON, eventually};
use serde_json::{Value, json};

const APPS: &str = "/services/v2/apps";
const GROUPS: &str = "/services/v2/groups";

fn start() -> Cluster {
    let cluster = Cluster::start();
    eventually(SOON, "the scheduler serves", || {
        send(&cluster, &cluster.admin(), "GET", APPS, &Value::Null).0 == 200
    });
    cluster
}

fn send(cluster: &Cluster, who: &Person, method: &str, path: &str, body: &Value) -> (u16, String) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    cluster.request(cluster.port, method, path, Some(&who.token), &body)
}

#[track_caller]
fn create(cluster: &Cluster, who: &Person, path: &str, body: &Value) {
    let (status, text) = send(cluster, who, "POST", path, body);
    assert_eq!(status, 201, "{body}: {text}");
}

fn subscribe(cluster: &Cluster, who: &Person, path: &str) -> Lines<Body> {
    let tls = Tls::anonymous(Some(cluster.master_keys().join("authority.crt")));
    let client =
        HttpClient::new().with_tls(&tls).expect("a CA").with_authorization(format!("Bearer {}", who.token));
    let address = SocketAddr::from(([127, 0, 0, 1], cluster.port)).into();
    let mut connection = client.connect(&address, SOON).expect("the master listens");
    let response =
        connection.request("GET", path, &[("Accept", "text/event-stream")], b"").expect("a response");
    assert_eq!(response.status, 200);
    response.body.lines()
}

fn with(mut definition: Value, name: &str, value: Value) -> Value {
    definition[name] = value;
    definition
}

/// An app that fits no agent, so that it stays in the queue and in a deployment.
fn app(id: &str) -> Value {
    json!({"id": id, "cmd": "true", "cpus": 100, "mem": 32})
}

#[test]
fn lists_and_streams_show_only_the_workloads_of_the_team() {
    let cluster = start();
    let admin = cluster.admin();
    // Workloads that are older than the team are not the team's.
    create(&cluster, &admin, APPS, &app("/eng/hidden"));
    cluster.add_team("eng");
    cluster.add_team("hidden");
    let viewer = cluster.add_person("vera", "eng", "viewer");
    let streams =
        ["/services/v2/events", "/services/v2/endpoints"].map(|path| subscribe(&cluster, &viewer, path));

    assert_eq!(send(&cluster, &admin, "PUT", APPS, &json!([app("/hidden/both"), app("/eng/both")])).0, 200);
    for team in ["hidden", "eng"] {
        create(&cluster, &admin, GROUPS, &json!({"id": format!("/{team}/empty")}));
        create(
            &cluster,
            &admin,
            APPS,
            &with(
                app(&format!("/{team}/shown")),
                "extensions",
                json!({"network": {"extraHosts": {"db": "192.0.2.1"}}}),
            ),
        );
    }
    create(&cluster, &admin, APPS, &app("/eng/last"));
    for stream in streams {
        let mut lines = stream.map(|line| line.expect("the stream is open"));
        let line =
            lines.find(|line| line.contains("hidden") || line.contains("/eng/last")).expect("an event");
        assert!(!line.contains("hidden"), "{line}");
    }

    let services = ["apps", "groups", "deployments", "queue", "endpoints", "addresses"]
        .map(|it| format!("/services/v2/{it}"));
    for path in services.into_iter().chain(["/services/v1/services".to_owned()]) {
        let [of_admin, of_viewer] =
            [&admin, &viewer].map(|who| send(&cluster, who, "GET", &path, &Value::Null).1);
        assert!(of_admin.contains("hidden"), "{path}: {of_admin}");
        assert!(of_viewer.contains("shown") && !of_viewer.contains("hidden"), "{path}: {of_viewer}");
    }
    for path in [
        "/services/v2/apps/hidden/shown/versions",
        "/services/v2/apps/eng/hidden",
        "/services/v2/groups/hidden/empty",
    ] {
        assert_eq!(
            [&admin, &viewer].map(|who| send(&cluster, who, "GET", path, &Value::Null).0),
            [200, 404],
            "{path}"
        );
    }
}

#[test]
fn a_member_cannot_reach_beyond_the_team() {
    let cluster = start();
    cluster.add_team("eng");
    cluster.add_team("ops");
    let (admin, alice) = (cluster.admin(), cluster.add_person("alice", "eng", "member"));
    create(&cluster, &admin, APPS, &app("/ops/hidden"));
    create(&cluster, &admin, APPS, &app("/db-eng"));

    let web = |name, value| with(app("/eng/web"), name, value);
    let publishes = |port: u16| json!({"network": {"ports": [{"published": port}]}});
    let bridged = with(
        web("networks", json!([{"mode": "container/bridge"}])),
        "container",
        json!({"type": "MESOS", "portMappings": [{"containerPort": 80, "hostPort": 0}]}),
    );
    let host_path = json!([{"hostPath": "/data", "containerPath": "data", "mode": "RO"}]);
    let mounting_app = web("container", json!({"type": "MESOS", "volumes": host_path}));
    for (method, path, body, expected) in [
        ("POST", APPS, app("/web"), 403),
        ("POST", APPS, app("/eng/../ops/web"), 403),
        ("POST", APPS, app("/eng"), 422),
        ("POST", APPS, app("/eng/db"), 422),
        ("POST", APPS, web("role", json!("*")), 422),
        ("POST", APPS, web("user", json!("root")), 403),
        ("POST", APPS, web("dependencies", json!(["/ops"])), 422),
        ("POST", APPS, web("healthChecks", json!([{"protocol": "HTTP", "port": 5051}])), 422),
        ("POST", APPS, with(bridged.clone(), "extensions", publishes(25)), 422),
        ("POST", APPS, with(bridged.clone(), "extensions", publishes(cluster.port)), 422),
        ("POST", APPS, web("extensions", publishes(8053)), 422),
        ("POST", APPS, mounting_app.clone(), 403),
        ("DELETE", GROUPS, Value::Null, 403),
        ("PUT", GROUPS, json!({"scaleBy": 0}), 403),
        ("PUT", GROUPS, json!({"groups": []}), 403),
        ("POST", GROUPS, json!({"id": "/ops"}), 403),
    ] {
        let (status, text) = send(&cluster, &alice, method, path, &body);
        assert_eq!((status, text.contains("hidden")), (expected, false), "{method} {path} {body}: {text}");
    }

    admin.ok(&["admin", "teams", "allow", "eng", "host-path=/data", "--yes"]);
    create(&cluster, &alice, APPS, &mounting_app);
    admin.ok(&["admin", "teams", "disallow", "eng", "host-path=/data", "--yes"]);
    let scale = |n: u32| {
        send(&cluster, &alice, "PUT", &format!("{APPS}/eng/web?force=true"), &json!({"instances": n})).0
    };
    assert_eq!([scale(2), scale(0)], [403, 200]);
    create(
        &cluster,
        &alice,
        APPS,
        &with(with(bridged, "id", json!("/eng/shop")), "extensions", publishes(8053)),
    );
}

#[test]
fn the_commands_of_a_member_run_in_the_team_without_flags() {
    let cluster = start();
    // An agent that is not root can run tasks only as its own user.
    let own = nix::unistd::geteuid();
    if own.is_root() {
        cluster.add_team("eng");
    } else {
        cluster.admin().ok(&["admin", "teams", "add", "eng", "--user", &own.to_string(), "--yes"]);
    }
    let alice = cluster.add_person("alice", "eng", "member");
    let (_, teams) = send(&cluster, &alice, "GET", "/teams", &Value::Null);
    let teams: Value = serde_json::from_str(&teams).unwrap();
    let uid = teams[0]["users"][0].as_str().unwrap();

    assert_eq!(alice.ok(&["execute", "--command=id -u"]), uid);
    let command = format!("test $(id -u) = {uid} && echo as-the-team; exec sleep 600");
    alice.ok(&["run", "web", "--cpus=0.1", "--", &command]);
    alice.ok(&["run", "nightly", "--cron=@yearly", "--", &command]);
    alice.ok(&["run", "nightly"]);
    for task in ["web.eng", "/eng/web", "/eng/nightly"] {
        eventually(SOON, task, || alice.run(&["logs", task]).stdout.contains("as-the-team"));
    }

    let (id, owner) = ("ops_db.instance-1f3c9ab2-77de-4d61-9e0f-000000000000._app.1", "service:/ops/db");
    let resources = [("cpus", 0.1), ("mem", 128.0)]
        .map(|(name, value)| json!({"name": name, "type": "SCALAR", "scalar": {"value": value}}));
    let forged = json!({"name": "ops.report", "task_id": {"value": id}, "resources": resources, "command": {"value": "true"}});
    alice.ok(&["execute", &format!("--task={forged}")]);
    for view in ["tasks", "events"] {
        let finds = |filter: &str| {
            send(&cluster, &cluster.admin(), "GET", &format!("/views/{view}?filter={filter}"), &Value::Null)
                .1
                .contains(id)
        };
        eventually(SOON, id, || finds("ops.report"));
        assert!(!finds(owner), "{view} of {owner}");
    }
}

#[test]
fn a_job_cannot_follow_the_outputs_of_a_teammate() {
    let (cluster, dir) = (Cluster::start(), mesos_testkit::shared_dir());
    let (mia, bob) = (cluster.member(), cluster.add_person("bob", mesos_testkit::TEAM, "member"));
    let submit = |person: &mesos_testkit::Person, flags: &[&str]| {
        let mut command = person.command();
        mesos_testkit::capture(
            command.current_dir(dir.path()).args(["submit", "-d"]).args(flags).args(["--", "touch f"]),
        )
    };
    let first = submit(&mia, &["--name=first", "--hold", "--output=f"]);
    assert_eq!(first.code, Some(0), "{first:?}");
    let refused = submit(&bob, &["--name=second", &format!("--after={}", first.stdout.trim())]);
    assert!(refused.code == Some(6) && refused.stderr.contains("only the submitter"), "{refused:?}");
    let refused = bob.run(&["cp", first.stdout.trim(), &dir.path().join("bob").display().to_string()]);
    assert!(refused.code == Some(4) && refused.stderr.contains("only the submitter"), "{refused:?}");
    // Nor can a teammate continue it, and take its tasks for fetched.
    mia.ok(&["stop", first.stdout.trim(), "--yes"]);
    let refused = submit(&bob, &["--name=first", "--output=f"]);
    assert!(refused.code == Some(6) && refused.stderr.contains("has to run `mesos wait"), "{refused:?}");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_member_is_not_denied_the_sandbox_of_an_unreachable_task() {
    let timeouts = ["--agent_ping_timeout=1secs", "--max_agent_ping_timeouts=5"];
    let cluster = Cluster::builder().master_flags(&timeouts).start();
    cluster.member().ok(&["run", "web", "--", "exec sleep 1000"]);
    let in_state =
        |state: &str| cluster.get(&format!("/views/tasks?filter=state:{state}"))["rows"][0].clone();
    cluster.agents[0].signal("-STOP");
    eventually(SOON, "it is unreachable", || in_state("unreachable").is_object());
    let task = in_state("unreachable");
    let [agent, framework, id] =
        ["agent_id", "framework_id", "id"].map(|key| task[key].as_str().expect("an ID"));
    let path = format!("/relay/files/{agent}/browse?path=/frameworks/{framework}/executors/{id}/runs/latest");
    let (status, body) = cluster.request(cluster.port, "GET", &path, Some(&cluster.member().token), "");
    let logs = cluster.member().run(&["logs", id]);
    cluster.agents[0].signal("-CONT");
    assert!(logs.code == Some(5) && logs.stderr.contains("does not respond"), "{logs:?}");
    assert!(status == 404 && body.contains("is not registered"), "{status}: {body}");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn stopping_a_job_fails_while_it_may_run_on_an_unreachable_machine() {
    let timeouts = ["--agent_ping_timeout=1secs", "--max_agent_ping_timeouts=5"];
    let (cluster, dir) = (Cluster::builder().master_flags(&timeouts).start(), mesos_testkit::shared_dir());
    let (mia, sleep) = (cluster.member(), mesos_testkit::unique_sleep());
    for name in ["early", "late"] {
        let words = ["submit", "-d", "--cpus=0.1", "--name", name, "--", &sleep];
        let submitted = mesos_testkit::capture(mia.command().current_dir(dir.path()).args(words));
        assert_eq!(submitted.code, Some(0), "{submitted:?}");
    }
    eventually(SOON, "both run", || mesos_testkit::sleepers(&sleep).len() == 2);
    cluster.agents[0].signal("-STOP");
    // The first command returns when the agent is unreachable, so the second finds its job requeued.
    let stops = ["1", "2"].map(|id| mia.run(&["stop", id, "--yes"]));
    let repeated = mia.run(&["stop", "1", "--yes"]);
    let why = mia.run(&["why", "1"]);
    cluster.agents[0].signal("-CONT");
    assert!(why.stdout.contains("may still run on"), "{why:?}");
    assert!(repeated.code == Some(6) && repeated.stderr.contains("may still run on"), "{repeated:?}");
    assert!(stops.iter().all(|it| it.code == Some(1) && it.stderr.contains("may still run on")), "{stops:?}");
    eventually(2 * SOON, "both are killed", || mesos_testkit::sleepers(&sleep).is_empty());
}
