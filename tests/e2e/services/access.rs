//! Authorization of service changes.

use super::*;

/// Returns flags that let `admin` change everything, and `alice` only the group `/shop`.
fn accounts(dir: &std::path::Path) -> [String; 2] {
    let accounts = ["admin", "alice"].map(|name| json!({"principal": name, "secret": "s"}));
    let file = dir.join("accounts");
    std::fs::write(&file, json!({"credentials": accounts}).to_string()).expect("it is written");
    let acls = json!({"deploy_services": [
        {"principals": {"values": ["admin"]}, "groups": {"values": ["/"]}},
        {"principals": {"values": ["alice"]}, "groups": {"values": ["/shop"]}},
        {"principals": {"type": "ANY"}, "groups": {"type": "NONE"}},
    ]});
    [format!("--credentials={}", file.display()), format!("--acls={acls}")]
}

fn status(port: u16, who: &str, method: &str, path: &str, body: &Value) -> Option<u16> {
    let account = mesos_auth::Account::new(who, "s").basic();
    let headers = [JSON, ("Authorization", &account)];
    request(port, method, path, &headers, body.to_string().as_bytes()).map(|(status, _)| status)
}

fn wait_for(port: u16) {
    eventually(SOON, "the scheduler serves", || {
        status(port, "admin", "GET", "/v2/apps", &json!({})) == Some(200)
    });
}

/// There is no agent, so no deployment finishes.
fn check_groups(port: u16) {
    wait_for(port);
    let app = |id: &str| json!({"id": id, "cmd": "true"});
    for (who, method, path, body, expected) in [
        ("unknown", "GET", "/v2/apps", json!({}), 401),
        ("alice", "POST", "/v2/apps", app("/shop/eu/web"), 201),
        ("alice", "POST", "/v2/apps", app("/shopping/web"), 403),
        ("alice", "POST", "/v2/apps", app("/shop/../web"), 403),
        ("alice", "PUT", "/v2/apps", json!([app("/shop/db"), app("/bank/db")]), 403),
        ("alice", "GET", "/v2/apps/shop/db", json!({}), 404),
        ("admin", "PUT", "/v2/apps", json!([app("/shop/db"), app("/bank/db")]), 200),
        ("alice", "DELETE", "/v2/apps/shop/db?force=true", json!({}), 200),
        ("admin", "GET", "/v2/apps/bank/db", json!({}), 200),
        ("alice", "POST", "/v2/apps/bank/db/restart", json!({}), 403),
        ("alice", "DELETE", "/v2/queue/bank/db/delay", json!({}), 403),
        ("alice", "PATCH", "/v2/groups/shop", json!({"enforceRole": true}), 200),
        ("alice", "PATCH", "/v2/groups/bank", json!({"enforceRole": true}), 403),
        ("alice", "POST", "/v2/groups", json!({"id": "/empty"}), 403),
        ("alice", "DELETE", "/v2/groups/bank", json!({}), 403),
        ("alice", "DELETE", "/v2/apps/shop/eu/web?force=true", json!({}), 200),
        ("alice", "DELETE", "/v2/leader", json!({}), 403),
        ("admin", "DELETE", "/v2/leader", json!({}), 200),
    ] {
        assert_eq!(status(port, who, method, path, &body), Some(expected), "{who}: {method} {path} {body}");
    }
}

#[test]
fn deployments_are_authorized_by_group() {
    let dir = tempfile::tempdir().expect("a directory");
    let [accounts, acls] = accounts(dir.path());
    let (_master, port) = lone_master(&[&accounts, &acls, "--authenticate_http_readwrite"]);
    check_groups(port);
}

#[test]
fn an_app_that_the_master_would_not_allow_is_refused() {
    let acls =
        json!({"destroy_volumes": [{"principals": {"type": "ANY"}, "creator_principals": {"type": "NONE"}}]});
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    let db = json!({"id": "db", "cmd": "true", "container": {"type": "MESOS", "volumes": [volume]}});
    for (flag, why) in
        [("--roles=eng".to_owned(), "--roles"), (format!("--acls={acls}"), "in destroy_volumes")]
    {
        let (_master, port) = lone_master(&[&flag]);
        eventually(SOON, "the scheduler serves", || get_json(port, "/v2/deployments").is_array());
        let (status, body) = send(port, "POST", "/v2/apps", &db);
        assert!(status == 422 && body.contains(why), "{status} {body}");
        assert_eq!(send(port, "POST", "/v2/apps", &json!({"id": "web", "cmd": "true"})).0, 201);
    }
}

#[test]
fn an_app_is_not_removed_if_its_volumes_would_stay() {
    let (dir, port, services_port) = (tempfile::tempdir().expect("a directory"), free_port(), free_port());
    let start = |flags: &[String]| {
        let mut command = mesos_testkit::master_command(port, dir.path());
        let master = Daemon::start(
            command.args(["--services", &format!("--services_port={services_port}")]).args(flags),
        );
        eventually(SOON, "the scheduler serves", || get_json(services_port, "/v2/deployments").is_array());
        master
    };
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 10}});
    let db = json!({"id": "db", "cmd": "true", "container": {"type": "MESOS", "volumes": [volume]}});
    let mut master = start(&[]);
    assert_eq!(send(services_port, "POST", "/v2/apps", &db).0, 201);
    master.signal("-KILL");
    master.wait(SOON);

    let acls =
        json!({"destroy_volumes": [{"principals": {"type": "ANY"}, "creator_principals": {"type": "NONE"}}]});
    let _master = start(&[format!("--acls={acls}")]);
    let (status, body) = send(services_port, "DELETE", "/v2/apps/db?force=true", &json!({}));
    assert!(status == 422 && body.contains("delete the volumes of /db"), "{status} {body}");

    // A dry run predicts a refusal.
    let (file, mut copy) = (dir.path().join("copy.json"), db);
    copy["id"] = "copy".into();
    std::fs::write(&file, copy.to_string()).expect("a writable directory");
    let mut dry_run = mesos_testkit::mesos();
    dry_run.args(["deploy", "--dry-run", &format!("--master=127.0.0.1:{port}")]).arg(file);
    let (code, text) = mesos_testkit::capture(&mut dry_run).into_trimmed();
    assert!(code == 2 && text.contains("for /copy"), "{code} {text}");
}

#[test]
fn a_scheduler_that_the_acls_lock_out_says_so() {
    let acls = json!({"register_frameworks": [{"principals": {"type": "ANY"}, "roles": {"type": "NONE"}}]});
    let (_master, port) = lone_master(&[&format!("--acls={acls}")]);
    let app = json!({"id": "web", "cmd": "true"}).to_string();
    eventually(SOON, "the API names the cause", || {
        request(port, "POST", "/v2/apps", &[JSON], app.as_bytes())
            .is_some_and(|(_, body)| body.contains("allow the principal `services` in register_frameworks"))
    });
}

/// Docker runs an image as root unless the image says otherwise.
#[test]
fn a_docker_app_needs_the_right_to_run_as_root() {
    let dir = tempfile::tempdir().expect("a directory");
    let [accounts, _] = accounts(dir.path());
    let acls = json!({"run_tasks": [
        {"principals": {"values": ["alice"]}, "users": {"values": ["nobody"]}},
        {"principals": {"values": ["alice"]}, "users": {"type": "NONE"}},
    ]});
    let (_master, port) =
        lone_master(&[&accounts, &format!("--acls={acls}"), "--authenticate_http_readwrite"]);
    wait_for(port);
    for (who, id, kind, expected) in
        [("alice", "a", "MESOS", 201), ("alice", "b", "DOCKER", 403), ("admin", "c", "DOCKER", 201)]
    {
        let app =
            json!({"id": id, "user": "nobody", "container": {"type": kind, "docker": {"image": "web:1"}}});
        assert_eq!(status(port, who, "POST", "/v2/apps", &app), Some(expected), "{who}: {kind}");
    }
}
