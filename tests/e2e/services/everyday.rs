//! The commands that users run on their stacks every day.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;

use mesos_testkit::{TEAM, capture, shared_dir};

use super::*;

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_local_port_leads_to_a_service_that_publishes_none() {
    let cluster = Cluster::start();
    let port = free_port();
    let server = format!("echo hello > index.html; exec python3 -m http.server --bind 127.0.0.1 {port}");
    cluster.ok(&["run", "web", "--cpus=0.1", "--min-healthy=0s", "--", &server]);

    let mut command = cluster.command();
    let mut child =
        command.args(["forward", "web", &format!("0:{port}")]).stdout(Stdio::piped()).spawn().unwrap();
    let line = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    let _forward = Daemon::from(child);
    let address: std::net::SocketAddr = line.split(' ').next().unwrap().parse().unwrap();
    assert_ne!(address.port(), port);
    eventually(SOON, "the page arrives", || get(address.port(), "/") == Some((200, "hello\n".to_owned())));
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn one_service_is_deployed_with_its_dependencies_and_a_similar_project_is_refused() {
    let cluster = Cluster::start();
    let directory = shared_dir();
    let service = "command: sleep 1000, network_mode: host, deploy: {update_config: {monitor: 0s}}";
    let text = format!(
        "services: {{db: {{{service}}}, web: {{{service}, depends_on: [db]}}, other: {{{service}}}}}"
    );
    fs::write(directory.path().join("stack.yaml"), text).unwrap();
    let deploy = |flags: &[&str]| {
        let mut command = cluster.command();
        command.current_dir(&directory).env("COMPOSE_FILE", "stack.yaml");
        capture(command.args(["deploy", "--yes"]).args(flags)).into_trimmed()
    };

    let (code, text) = deploy(&["--stack=my_app", "--service=web"]);
    assert_eq!(code, 0, "{text}");
    assert_eq!(cluster.ok(&["ps", "-o", "name"]).trim(), format!("/{TEAM}/my-app/db\n/{TEAM}/my-app/web"));
    let (code, text) = deploy(&["--stack=my-app"]);
    assert!(code == 6 && text.contains("is the project `my_app`"), "{code}: {text}");
}

#[test]
fn a_mount_that_is_too_large_for_a_spec_arrives_whole() {
    let cluster = Cluster::start();
    let directory = shared_dir();
    fs::create_dir(directory.path().join("data")).unwrap();
    let numbers = String::from_iter((0..300_000).map(|n| format!("{n}\n")));
    fs::write(directory.path().join("data/numbers"), numbers).unwrap();
    let count = "{command: 'wc -l data/numbers', network_mode: host, volumes: ['./data:data:ro'], deploy: {mode: replicated-job}}";
    fs::write(directory.path().join("compose.yaml"), format!("services: {{count: {count}}}")).unwrap();
    cluster.ok(&["deploy", "--stack=large", directory.path().to_str().unwrap()]);
    assert_eq!(cluster.ok(&["logs", "large/count", "--stdout"]).trim(), "300000 data/numbers");
}

/// Starts `mesos local` without a work directory, for a user whose files are in `home`.
fn local_in(home: &Path, port: u16) -> Daemon {
    let mut local = mesos();
    local.env("XDG_STATE_HOME", home).env("TMPDIR", home);
    local.args([
        "local",
        &format!("--port={port}"),
        "--services_port=0",
        "--resources=cpus:1;mem:512;disk:2048",
    ]);
    let local = Daemon::start(local.stdout(Stdio::null()));
    eventually(SOON, "the scheduler serves", || get_json(port, "/services/v2/deployments").is_array());
    local
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_local_cluster_continues_with_the_volumes_of_the_last_one() {
    let home = shared_dir();
    let port = free_port();
    let seen = home.path().join("seen");
    let command = format!("printf x >> data/log; cat data/log > {}; exec sleep 1000", seen.display());
    let app = json!({"id": "/s/db", "cmd": command, "cpus": 0.1, "extensions": {"volumes": {"data": {"name": "data"}}}});
    for written in ["x", "xx"] {
        let mut local = local_in(home.path(), port);
        if written == "x" {
            assert_eq!(send(port, "POST", "/services/v2/apps", &app).0, 201);
        }
        eventually(SOON, "the service has the data", || {
            fs::read_to_string(&seen).is_ok_and(|text| text == written)
        });
        local.signal("-TERM");
        local.wait(SOON);
    }
}
