//! Clients reach agents with narrow tokens from the master.

use std::net::SocketAddr;

use libprocess::Tls;
use mesos_client::HttpClient;
use mesos_testkit::{Cluster, SOON, capture, eventually};
use serde_json::{Value, json};

#[test]
fn a_token_opens_one_object_of_one_agent() {
    let cluster = Cluster::start();
    let admin = cluster.admin();
    let master = |path: &str, token: &str| cluster.request(cluster.port, "GET", path, Some(token), "");
    let get = |path: &str| serde_json::from_str::<Value>(&master(path, &admin.token).1).unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    admin.ok(&["run", "web", "--", "echo marker; sleep 1000"]);
    eventually(SOON, "the log is relayed", || admin.run(&["logs", "service:web"]).stdout.contains("marker"));
    assert_eq!(admin.ok(&["exec", "-i=false", "service:web", "--", "echo", "inside"]), "inside");

    let tasks = get("/tasks");
    let [agent, framework, task] = ["slave_id", "framework_id", "id"].map(|it| text(&tasks["tasks"][0][it]));
    let stdout = format!("path=/frameworks/{framework}/executors/{task}/runs/latest/stdout");
    let files = format!("/relay/files/{agent}/token?{stdout}");
    let exec = format!("/relay/exec/{agent}/token?framework_id={framework}&task_id={task}");
    let download = format!("/files/download?{stdout}");
    for (grant, path, body, expected) in [
        (&files, download.as_str(), "", 200),
        (&files, download.replace(&task, "other").as_str(), "", 403),
        (&files, "/files/download?path=/slave/log", "", 403),
        (&files, "/state", "", 403),
        (&files, "/exec", "", 403),
        (&files, "/api/v1", r#"{"type":"GET_STATE"}"#, 403),
        (&exec, download.as_str(), "", 403),
    ] {
        let (token, method) = (text(&get(grant)["token"]), if body.is_empty() { "GET" } else { "POST" });
        assert_eq!(
            cluster.request(cluster.agent_port, method, path, Some(&token), body).0,
            expected,
            "{path}"
        );
        assert_eq!(master("/state", &token).0, 401);
    }
    assert_eq!(cluster.request(cluster.agent_port, "GET", &download, Some(&admin.token), "").0, 401);

    let tls = Tls::anonymous(Some(cluster.master_keys().join("authority.crt")));
    let for_other_task = text(&get(&exec.replace(&task, "other"))["token"]);
    let client =
        HttpClient::new().with_tls(&tls).unwrap().with_authorization(format!("Bearer {for_other_task}"));
    let address = SocketAddr::from(([127, 0, 0, 1], cluster.agent_port)).into();
    let (to, mut from) =
        client.websocket(&address, &format!("/exec?framework_id={framework}&task_id={task}")).unwrap();
    to.send(json!({ "attach": { "framework_id": framework, "task_id": task } }).to_string()).unwrap();
    assert!(from.receive().unwrap().unwrap().contains("for another task"));

    cluster.add_team("eng");
    let outsider = cluster.add_person("eve", "eng", "member");
    for path in
        [files, exec, format!("/relay/agents/{agent}/metrics"), format!("/relay/agents/{agent}/state")]
    {
        assert_eq!([master(&path, &admin.token).0, master(&path, &outsider.token).0], [200, 403], "{path}");
    }
}

#[test]
#[ignore = "needs root: cargo xtask privileged"]
fn a_viewer_reads_a_sandbox_but_not_its_volumes() {
    // The addresses of its stack would overlap with those of another test's.
    let network_dir = tempfile::tempdir().unwrap();
    let _own_namespaces = mesos_testkit::Network::new(network_dir.path());
    let (cluster, directory) = (Cluster::start(), tempfile::tempdir().unwrap());
    let user = capture(std::process::Command::new("id").arg("-un")).stdout;
    cluster.admin().ok(&["admin", "teams", "add", "eng", "--user", user.trim(), "--yes"]);
    let [member, viewer] = ["member", "viewer"].map(|level| cluster.add_person(level, "eng", level));
    let command = ["sh", "-c", "echo rows > data/f; echo started; exec sleep 1000"];
    let db = json!({"command": command, "volumes": ["v:data"]});
    let file = json!({"name": "s", "services": {"db": db}, "volumes": {"v": {}}});
    std::fs::write(directory.path().join("compose.yaml"), file.to_string()).unwrap();
    member.ok(&["deploy", directory.path().to_str().unwrap(), "--yes"]);
    eventually(SOON, "the viewer reads the log", || {
        viewer.run(&["files", "s/db:stdout"]).stdout.contains("started")
    });
    assert_eq!(member.ok(&["files", "s/db:.volumes/v/f"]), "rows");
    for path in ["s/db:.volumes/v", "s/db:.volumes/v/f", "s/db:x/../.volumes/v/f", "s/db:data/f"] {
        let (code, text) = viewer.run(&["files", path]).into_trimmed();
        assert!(code != 0 && !text.contains("rows"), "{path}: {text}");
    }
}

#[test]
fn a_new_team_does_not_reach_the_tasks_of_a_removed_team_with_its_name() {
    let cluster = Cluster::start();
    let admin = cluster.admin();
    let master = |path: &str, token: &str| cluster.request(cluster.port, "GET", path, Some(token), "");
    let first_task =
        || serde_json::from_str::<Value>(&master("/tasks", &admin.token).1).unwrap()["tasks"][0].clone();
    cluster.add_team("eng");
    let alice = cluster.add_person("alice", "eng", "member");
    // Whether the task starts does not matter. Without root, the agent cannot switch to the team's user.
    let app = json!({ "id": "/eng/web", "cmd": "sleep 1000", "cpus": 0.1 }).to_string();
    eventually(SOON, "the app is created", || {
        cluster.request(cluster.port, "POST", "/services/v2/apps", Some(&alice.token), &app).0 == 201
    });
    eventually(SOON, "a task is launched", || first_task().is_object());
    let task = first_task();
    let [agent, framework, task] = ["slave_id", "framework_id", "id"].map(|it| task[it].as_str().unwrap());
    let paths = [
        format!(
            "/relay/files/{agent}/token?path=/frameworks/{framework}/executors/{task}/runs/latest/stdout"
        ),
        format!("/relay/agents/{agent}/containers?framework_id={framework}&executor_id={task}"),
    ];
    let statuses = |token: &str| paths.each_ref().map(|path| master(path, token).0);
    assert_eq!(statuses(&alice.token), [200, 200]);

    admin.ok(&["rm", "/eng/web", "--force", "--yes"]);
    admin.ok(&["admin", "accounts", "remove", "alice", "--yes"]);
    admin.ok(&["admin", "teams", "remove", "eng", "--yes"]);
    cluster.add_team("eng");
    assert_eq!(statuses(&cluster.add_person("bob", "eng", "member").token), [403, 403]);
}
