//! The app commands end to end: run, upgrade, deploy from files, `why`, and service discovery.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::process::Stdio;
use std::time::Duration;

use mesos_testkit::{Cluster, Daemon, SOON, capture, eventually, free_port, get, get_json};
use serde_json::{Value, json};
use simple_dns::TYPE;

use crate::dns::resolved;
use crate::programs::file_server;

/// A cluster with the service scheduler.
struct AppsFixture {
    cluster: Cluster,
}

impl AppsFixture {
    /// Tests run concurrently on one host, so each needs its own `ports`.
    fn start(ports: &str) -> AppsFixture {
        AppsFixture { cluster: Cluster::builder().agent_flags(&[&resources(ports)]).start() }
    }

    /// For tests that call Marathon's API, as its clients do.
    fn open(master_flags: &[&str], agent_flags: &[&str]) -> AppsFixture {
        let builder = Cluster::builder().open().master_flags(&["--services"]).master_flags(master_flags);
        AppsFixture { cluster: builder.agent_flags(agent_flags).start() }
    }

    /// Runs `mesos WORDS`. Returns the exit code and the combined stdout and stderr.
    fn run(&self, words: &[&str]) -> (i32, String) {
        let mut command = self.cluster.command();
        // `run --update` would take it as a change. Apps get their user from the scheduler.
        command.env_remove("MESOS_USER");
        capture(command.args(words).stdin(Stdio::null())).into_trimmed()
    }

    /// Like `run`, but asserts the exit code and that the output contains `said`.
    fn check(&self, words: &[&str], code: i32, said: &str) -> String {
        let (exit, text) = self.run(words);
        assert_eq!(exit, code, "mesos {}: exit code {exit}\n{text}", words.join(" "));
        assert!(text.contains(said), "mesos {}: exit code {exit}\n{text}", words.join(" "));
        text
    }

    /// Sends JSON to a path below `/v2/`. Returns the status and the body.
    fn send(&self, method: &str, path: &str, body: &Value) -> (u16, String) {
        let (path, json) = (format!("/services/v2/{path}"), [("Content-Type", "application/json")]);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        mesos_testkit::request(self.cluster.port, method, &path, &json, body.as_bytes()).expect("a response")
    }

    /// Like `send`, but asserts that the `PUT` succeeds.
    fn put(&self, path: &str, body: Value) {
        let (status, said) = self.send("PUT", path, &body);
        assert!(matches!(status, 200 | 201), "{status} {said}");
    }

    /// Returns the ports of an app's instances.
    fn ports(&self, app: &str) -> Vec<u16> {
        let tasks = self.cluster.get(&format!("/services/v2/apps/{app}/tasks"));
        let ports =
            tasks["tasks"].as_array().into_iter().flatten().filter_map(|task| task["ports"][0].as_u64());
        ports.map(|port| u16::try_from(port).expect("a port")).collect()
    }

    /// Returns the page that each instance of an app serves.
    fn served(&self, app: &str) -> Vec<String> {
        let text = |port| get(port, "/index.html").map(|(_, text)| text.trim().to_owned());
        self.ports(app).into_iter().filter_map(text).collect()
    }
}

fn resources(ports: &str) -> String {
    format!("--resources=cpus:4;mem:4096;disk:1000;ports:[{ports}]")
}

/// The agents of concurrent tests cannot all route the addresses of stacks on one host.
const NO_ISOLATION: &str = "--isolation=posix/cpu";
const SERVICES: [&str; 2] = ["--services", "--services_port=0"];
const SMALL: [&str; 2] = ["--cpus=0.1", "--mem=32"];

/// A shell command that serves this text.
pub(super) fn serves(text: &str) -> String {
    format!("echo {text} > index.html; {}", file_server())
}

#[test]
fn app_is_run_upgraded_rolled_back_and_removed() {
    let world = AppsFixture::start("29000-29099");
    world.check(&["ps"], 0, "no services or jobs");
    let (one, two) = (serves("one"), serves("two"));
    world.check(&["run", "web"], 2, "pass a command after `--`");
    let run = ["run", "web", SMALL[0], SMALL[1], "--replicas=2", "--check=/index.html", "--", &one];
    world.check(
        &[&run[..2], &["--dry-run"], &run[2..]].concat(),
        8,
        "+ /dev/web  2 instances, each with cpus 0.1",
    );
    world.check(&run, 0, "/dev/web: 2 running at ");
    world.check(&run, 6, "pass --update to change it");
    world.check(&["ps"], 0, "/dev/web  running      2/2        2   0.1  32 MB");
    world.check(&["ps", "-o", "name", "state:running"], 0, "/dev/web");
    assert_eq!(world.served("dev/web"), ["one", "one"]);

    let upgrade =
        world.check(&["run", "--update", "web", "--env=A=1", "--", &two], 0, "/dev/web: 2 running at");
    assert!(upgrade.contains("~ /dev/web  replaces 2 instances"), "{upgrade}");
    assert!(upgrade.contains("env.A"), "{upgrade}");
    assert_eq!(world.served("dev/web"), ["two", "two"]);
    world.check(&["rollback", "web"], 0, "env.A");
    assert_eq!(world.served("dev/web"), ["one", "one"]);
    world.check(&["scale", "web", "1"], 0, "instances: 2 → 1");
    world.check(&["scale", "web", "1"], 0, "unchanged");
    world.check(&["restart", "web"], 0, "/dev/web: 1 running");
    let shown = world.check(&["show", "web"], 0, "1 of 1");
    assert_eq!(shown.matches(".instance-").count(), 1, "{shown}");
    world.check(&["show", "wob"], 3, "no stack, service or job is named `wob`");
    world.check(&["logs", "service:/dev/web"], 0, "GET /index.html");

    world.check(&["rm", "web"], 2, "1 service to remove; pass --yes to confirm");
    world.check(&["rm", "web", "--yes"], 0, "/dev/web: removed");
    world.check(&["ps"], 0, "no services or jobs");
}

#[test]
fn a_bad_version_is_rolled_back_and_a_good_canary_is_promoted() {
    let world = AppsFixture::start("29920-29949");
    world.check(&["run", "web", SMALL[0], SMALL[1], "--canaries=1", "--", "sleep 1000"], 0, "1 running");
    let old = world.ports("dev/web");
    let text = world.check(
        &["run", "--update", "web", "--min-healthy=1mins", "--", "echo no table >&2; exit 3"],
        1,
        "rolled back to revision 1",
    );
    assert!(text.contains("stderr: no table"), "{text}");
    world.check(&["rollback", "web"], 0, "unchanged");
    assert_eq!(world.ports("dev/web"), old);

    world.check(&["promote", "web"], 6, "has no canaries");
    world.check(
        &["run", "--update", "web", "--min-healthy=0secs", "--", "sleep 2000"],
        0,
        "1 of 1 canaries running, 1 old left",
    );
    world.check(&["ps"], 0, "/web  canary");
    world.check(&["promote", "web"], 0, "/web: 1 running");
    assert_ne!(world.ports("dev/web"), old);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn repeating_a_failed_deployment_fails() {
    let world = AppsFixture::start("29900-29909");
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("app.json").display().to_string();
    std::fs::write(&file, json!({"id": "/big", "cmd": "true"}).to_string()).expect("it is written");
    world.check(&["deploy", &file, "--dry-run"], 4, "not authorized outside");
    let app = json!({"id": "/dev/big", "cmd": "sleep 1000", "cpus": 900, "mem": 32});
    std::fs::write(&file, json!([app, app]).to_string()).expect("it is written");
    world.check(&["deploy", &file], 2, "/big is defined twice");
    std::fs::write(&file, app.to_string()).expect("it is written");
    for _ in 0..2 {
        world.check(&["deploy", &file, "--timeout=1secs"], 7, "0 of 1 running");
    }
    for (cmd, code, said) in [("true", 0, "/once: finished"), ("false", 1, "exited with status 1")] {
        let app = json!({"id": "/dev/once", "cmd": cmd, "extensions": {"lifecycle": {"restart": "no"}}});
        std::fs::write(&file, app.to_string()).expect("it is written");
        world.run(&["deploy", &file]);
        eventually(SOON, "the command has exited", || world.ports("dev/once").is_empty());
        world.check(&["deploy", &file], code, said);
    }
}

#[test]
fn misspelled_fields_and_lost_output_are_errors() {
    let world = AppsFixture::start("29910-29919");
    world.check(
        &["api", "UPDATE_QUOTA", r#"{"quota_configs":[{"role":"a","limit":{}}]}"#],
        2,
        "unknown field `limit`",
    );
    world.check(
        &["execute", r#"--task={"command":{"value":"id","usr":"nobody"}}"#],
        2,
        "unknown field `usr`",
    );
    let full = std::fs::File::create("/dev/full").expect("/dev/full");
    let listed =
        (world.cluster.command()).args(["agents", "-o", "json"]).stdout(full).output().expect("it runs");
    assert_eq!(listed.status.code(), Some(1), "{listed:?}");
}

#[test]
fn deploy_applies_definition_files() {
    let world = AppsFixture::open(&[], &[&resources("29100-29199")]);
    let dir = tempfile::tempdir().expect("a directory");
    let write = |name: &str, value: &Value| {
        std::fs::write(dir.path().join(name), value.to_string()).expect("it is written");
    };
    let path = |name: &str| dir.path().join(name).display().to_string();
    let app = |id: &str| json!({"id": id, "cmd": "sleep 1000", "cpus": 0.1, "mem": 32});
    // The format of Marathon's `/v2/groups`.
    let mut web = app("/shop/web");
    web["dependencies"] = json!(["/shop/db"]);
    web["tasksRunning"] = 3.into();
    let groups = json!({"id": "/", "apps": [app("/cron"), app("/pair")], "groups": [{"id": "/shop", "apps": [app("/shop/db"), web]}], "pods": []});
    write("groups.json", &groups);
    write("wrong.json", &json!({"id": "web", "cmd": "x", "instances": -1}));
    world.check(&["deploy", &path("wrong.json")], 2, "app web: /instances: invalid value");
    world.check(&["deploy", &path("nothing.json")], 1, "could not read");
    let groups = path("groups.json");
    world.check(&["deploy", &groups, "--dry-run"], 8, "+ /cron ");
    let text = world.check(&["deploy", &groups], 0, "/shop/web: 1 running");
    assert!(text.contains("/pair: 1 running"), "{text}");
    let text = world.check(&["deploy", &groups], 0, "/shop/web  unchanged");
    assert!(text.contains("/pair      unchanged"), "{text}");

    std::fs::remove_file(dir.path().join("wrong.json")).expect("it is there");
    std::fs::remove_file(&groups).expect("it is there");
    write("cron.json", &json!([app("/cron"), app("/shop/db")]));
    let folder = dir.path().display().to_string();
    world.check(&["deploy", &folder], 0, "/cron     unchanged");
    world.check(&["deploy", &folder, "--prune=/shop"], 2, "1 service to remove; pass --yes");
    world.check(&["deploy", &folder, "--prune=/shop", "--yes"], 0, "/shop/web: removed");
    world.check(&["ps", "-o", "name"], 0, "/cron\n/pair\n/shop/db");

    world.check(
        &["run", "--update", "pair", "--min-healthy=0secs", "--shutdown-delay=0secs"],
        0,
        "/pair  changes",
    );
    world.check(&["restart", "pair"], 0, "/pair: 1 running");
    world.check(&["scale", "pair", "0"], 0, "/pair: ");
    world.check(&["rollback", "pair"], 6, "has no earlier good release");
    world.check(&["scale", "pair", "1"], 0, "instances: 0 → 1");
    world.check(&["show", "pair"], 0, "pair.instance-");
    world.check(&["rm", "pair", "--yes"], 0, "/pair: removed");
}

#[test]
fn an_app_that_waits_says_why() {
    let world = AppsFixture::start("29200-29299");
    let run = ["run", "greedy", "--cpus=1000", "--mem=32", "--timeout=4secs", "--", "sleep 1000"];
    let text = world.check(&run, 7, "timed out after");
    assert!(text.contains("/dev/greedy: 0 of 1 running; needs 1000 CPUs; the largest agent has"), "{text}");
    let text = world.check(&["why", "greedy"], 0, "/dev/greedy has 0 of 1 running, and waits for a machine");
    assert!(text.contains("needs 1000 CPUs"), "{text}");
    assert!(["marathon", "offer", "framework"].iter().all(|word| !text.contains(word)), "{text}");
    world.check(&["ps", "state:waiting"], 0, "/dev/greedy  waiting");
    world.check(&["scale", "greedy", "0"], 0, "instances: 1 → 0");

    let fails = ["run", "fails", SMALL[0], SMALL[1], "--", "exit 17"];
    let text = world.check(&fails, 1, "the last failure, on ");
    assert!(text.contains("17"), "{text}");
    world.check(&["why", "service:/dev/fails"], 0, "An instance failed");
}

#[test]
fn dns_resolves_an_app_wherever_it_runs() {
    let dns_port = free_port();
    let world = AppsFixture::open(&[&format!("--dns_port={dns_port}")], &[&resources("29300-29399")]);
    let port = world.cluster.services_port;
    eventually(SOON, "the scheduler serves", || get_json(port, "/v2/deployments").is_array());
    let mut events = endpoints(port);
    assert_eq!(events(), json!([]), "there is no app yet");
    let command = serves("here");
    world.check(
        &["run", "/50/cluster", SMALL[0], SMALL[1], "--port=http:80", "--", &command],
        0,
        "1 running",
    );
    let found = |name: &str, kind| resolved(dns_port, name, kind);
    let first = format!("127.0.0.1:{}", world.ports("50/cluster")[0]);
    eventually(SOON, "it has a name", || found("cluster-50.marathon.mesos", TYPE::A) == "127.0.0.1");
    assert_eq!(found("_cluster-50._tcp.marathon.mesos", TYPE::SRV), first);
    assert_eq!(found("_http._cluster-50._tcp.marathon.mesos", TYPE::SRV), first);
    assert_eq!(found("cluster-50.marathon.mesos", TYPE::AAAA), "", "there is no such address, but the name");
    assert_eq!(found("other.marathon.mesos", TYPE::A), "NXDOMAIN");
    assert_eq!(found("example.org", TYPE::A), "REFUSED");
    let at = |apps: Value| apps[0]["instances"][0]["endpoints"][0].as_str().unwrap_or_default().to_owned();
    while at(events()) != first {}

    // DNS records survive a scheduler restart, and follow the instance when it moves.
    assert_eq!(world.send("DELETE", "leader", &Value::Null).0, 200);
    let is_connected = || get_json(world.cluster.port, "/frameworks")["frameworks"][0]["connected"] == true;
    eventually(SOON, "the scheduler stops", || !is_connected());
    eventually(SOON, "the scheduler restarts", is_connected);
    assert_eq!(found("_cluster-50._tcp.marathon.mesos", TYPE::SRV), first);
    let mut events = endpoints(port);
    assert_eq!(at(events()), first);
    world.check(&["restart", "cluster"], 0, "1 running");
    let second = format!("127.0.0.1:{}", world.ports("50/cluster")[0]);
    assert_ne!(first, second);
    let is_moved = || found("_cluster-50._tcp.marathon.mesos", TYPE::SRV) == second;
    eventually(SOON, "its new port is known", is_moved);
    while at(events()) != second {}

    // A malformed query is ignored and does no harm.
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    socket.send_to(&[0xff; 4000], ("127.0.0.1", dns_port)).expect("it is sent");
    assert_eq!(found("cluster-50.marathon.mesos", TYPE::A), "127.0.0.1");
}

/// Subscribes to the endpoints stream. The returned closure reads the next event, a list of apps.
fn endpoints(port: u16) -> impl FnMut() -> Value {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
    stream.set_read_timeout(Some(Duration::from_secs(30))).expect("it has a timeout");
    let ask = "GET /v2/endpoints HTTP/1.0\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n";
    stream.write_all(ask.as_bytes()).expect("it is sent");
    let mut lines = BufReader::new(stream).lines();
    move || {
        let data = lines.find_map(|line| line.expect("a line").strip_prefix("data: ").map(str::to_owned));
        serde_json::from_str(&data.expect("an event")).expect("JSON")
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn data_loss_is_announced_and_no_ops_fail() {
    let world = AppsFixture::start("29700-29709");
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("db.json");
    let app = r#"{"id": "/dev/db", "cmd": "exec sleep 1000", "instances": 1, "container": {"type": "MESOS", "volumes": [
        {"containerPath": "files", "mode": "RW", "persistent": {"size": 10}}]}}"#;
    std::fs::write(&file, app).expect("written");
    let file = file.display().to_string();
    world.check(&["deploy", &file], 0, "/dev/db");
    let deleted = "the data in its persistent volumes will be deleted: files (10 MB)";
    world.check(&["rm", "db", "--dry-run"], 8, deleted);
    world.check(&["rm", "db"], 2, deleted);
    let volume: Value =
        serde_json::from_str(&world.check(&["volumes", "-o", "jsonl"], 0, "db#")).expect("JSON");
    let [host, id] = ["host", "id"].map(|it| volume[it].as_str().expect("a string"));
    for flag in ["--dry-run", "--yes"] {
        world.check(&["volumes", "destroy", host, id, flag], 6, "a task uses volume");
    }
    world.check(&["agents", "gone", "state:active", "--dry-run"], 8, "persistent volumes is lost: dev_db");
    world.check(
        &["agents", "drain", "state:active", "--gone", "--dry-run"],
        8,
        "persistent volumes is lost: dev_db",
    );
    world.check(&["ps", "stop", "db"], 2, "has no command `stop`");
    world.check(&["ps", "sacle", "db", "2"], 2, "has no command `sacle`");
    world.check(&["tasks", "frobnicate", "db"], 2, "has no command `frobnicate`");
    world.check(&["run", "--update", "db"], 2, "nothing to update");
    world.check(&["deploy", &file, "--prune=/dev/none"], 3, "has no apps");
    world.check(&["show", "db", "-o", "json"], 0, r#""id":"/dev/db""#);
    world.check(&["rm", "db", "--yes"], 0, deleted);
}

#[test]
fn a_compose_project_is_deployed_run_and_pruned() {
    let (apps, directory) = (AppsFixture::start("29710-29719"), tempfile::tempdir().unwrap());
    let path = directory.path().to_str().unwrap();
    let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
    let job = "{command: 'test $WORD = set', network_mode: host, x-mesos: {schedule: '@yearly'}}";
    write("compose.yaml", &format!("name: My_Shop\nservices: {{job: {job}}}"));
    write(
        "compose.override.yaml",
        "services: {old: {command: 'sleep 1000', scale: 0, network_mode: host, cpu_shares: 512}}",
    );
    write(".env", "WORD=set");
    apps.check(&["deploy", path, "--strict"], 2, "services.old.cpu_shares: ignored");
    apps.check(&["deploy", path, "--dry-run"], 8, "+ /dev/my-shop/job");
    apps.check(&["deploy", path], 0, "/dev/my-shop/job: scheduled");
    apps.check(&["run", "/dev/my-shop/job"], 0, "run started");
    eventually(SOON, "the run finishes", || apps.run(&["ps"]).1.contains("finished"));

    write("compose.override.yaml", "services: {old: {command: 'exit 1', network_mode: host}}");
    apps.check(&["deploy", path, "--yes"], 1, "/dev/my-shop/old");
    apps.check(&["wait", "/dev/my-shop/job"], 0, "the run finished");

    write("compose.override.yaml", "");
    apps.check(&["deploy", path, "--dry-run"], 0, "--prune removes it");
    apps.check(&["deploy", path, "--prune", "--yes"], 0, "/dev/my-shop/old: removed");
    apps.check(&["rm", "/dev/my-shop/", "--yes"], 0, "/dev/my-shop/job: removed");
}

#[test]
fn a_failed_migration_stops_its_revision_until_the_stack_is_rolled_back() {
    let apps = AppsFixture::open(&[], &[NO_ISOLATION]);
    let directory = tempfile::tempdir().unwrap();
    let deploy = |migration: &str, server: &str, code, said| {
        let needs = json!({"migrate": {"condition": "service_completed_successfully"}});
        let migrate = json!({"command": migration, "deploy": {"update_config": {"failure_action": "pause"}}});
        let services = json!({"migrate": migrate, "server": {"command": server, "depends_on": needs}});
        let file = json!({"name": "s", "services": services});
        std::fs::write(directory.path().join("compose.yaml"), file.to_string()).unwrap();
        apps.check(&["deploy", directory.path().to_str().unwrap(), "--yes"], code, said);
    };
    let tasks = || apps.check(&["tasks", "-o", "name"], 0, "server");
    deploy("true", "exec sleep 1001", 0, "/s/server: 1 running");
    deploy("exit 1", "exec sleep 1002", 1, "is not rolled back");
    let before = tasks();
    apps.check(&["ps"], 0, "blocked");
    eventually(SOON, "status says how to go back", || apps.run(&["status"]).1.contains("mesos rollback /s"));
    apps.check(&["rm", "/s/migrate", "--yes"], 2, "/s/server waits for /s/migrate");
    apps.check(&["rollback", "/s", "--dry-run"], 8, "does not run, because it has completed");
    apps.check(&["restart", "/s/migrate", "--dry-run"], 8, "runs once");
    assert!(!apps.check(&["restart", "/s", "--dry-run"], 8, "/s/server").contains("runs once"));
    apps.check(&["rollback", "/s", "--yes"], 0, "/s/server: 1 running");
    assert_eq!(tasks(), before, "neither the migration nor the server has started again");
    let history = apps.check(&["show", "/s"], 0, "rollback");
    assert_eq!((history.matches("good").count(), history.matches("failed: ").count()), (2, 1), "{history}");
    let history = apps.check(&["show", "/s", "-o", "json"], 0, "");
    assert_eq!(serde_json::from_str::<Value>(&history).unwrap()["history"][2]["cause"], "rollback");

    apps.check(&["run", "--one-off", "/s/server", "--", "echo", "hello"], 0, "hello");
    let input = std::fs::File::open(directory.path().join("compose.yaml")).unwrap();
    let piped =
        capture(apps.cluster.command().args(["run", "--one-off", "/s/server", "--", "cat"]).stdin(input));
    assert!(
        piped.code == Some(0)
            && piped.stdout == std::fs::read_to_string(directory.path().join("compose.yaml")).unwrap(),
        "{piped:?}"
    );
    apps.check(&["run", "--one-off", "/s/server", "--", "sh", "-c", "exit 9"], 9, "");
    assert_eq!(apps.check(&["ps", "-o", "name"], 0, ""), "/s/migrate\n/s/server");

    deploy("exit 2", "exec sleep 1003", 1, "is not rolled back");
    apps.check(&["stop", "/s", "--yes"], 1, "instances: 1 → 0");
    eventually(SOON, "the server stops", || !apps.run(&["tasks", "state:running"]).1.contains("server"));
}

#[test]
fn the_logs_of_a_one_off_service_have_all_its_replicas() {
    let (apps, directory) = (AppsFixture::open(&[], &[NO_ISOLATION]), tempfile::tempdir().unwrap());
    for word in ["first", "second"] {
        let job = json!({"command": ["echo", word], "deploy": {"mode": "replicated-job", "replicas": 3}});
        let file = json!({"name": "s", "services": {"job": job}});
        std::fs::write(directory.path().join("compose.yaml"), file.to_string()).unwrap();
        apps.check(&["deploy", directory.path().to_str().unwrap(), "--yes"], 0, "");
        let logs = apps.check(&["logs", "/s/job", "--stdout"], 0, word);
        assert_eq!((logs.matches(word).count(), logs.lines().count()), (3, 3), "{logs}");
    }
}

#[test]
fn wait_lasts_until_a_drained_service_is_up_again_or_until_its_timeout() {
    let apps = AppsFixture::open(&[], &[NO_ISOLATION]);
    apps.check(&["run", "/db", "--", "exec sleep 1000"], 0, "1 running");
    apps.check(&["agents", "drain", "state:active", "--yes"], 0, "");
    eventually(SOON, "the scheduler has seen the stop", || apps.run(&["why", "/db"]).1.contains("0 of 1"));
    apps.check(&["wait", "/db", "--timeout=1secs"], 7, "timed out");
    apps.check(&["agents", "reactivate", "state:drained", "--yes"], 0, "");
    apps.check(&["wait", "/db", "--timeout=2mins"], 0, "/db: 1 running");
}

#[test]
fn why_does_not_count_the_disk_in_volumes_as_free() {
    let apps = AppsFixture::open(&[], &[NO_ISOLATION, "--resources=cpus:2;mem:512;disk:1000"]);
    apps.check(&["why", "disk:600"], 0, "1 agent has room");
    apps.check(&["volumes", "create", "S0", "data", "--disk=900", "--role=a"], 0, "");
    eventually(SOON, "the volume counts", || apps.run(&["why", "disk:600"]).1.contains("already used"));
    apps.check(&["run", "/big", "--disk=600", "--no-wait", "--", "sleep 1000"], 0, "");
    eventually(SOON, "why has the amount", || apps.run(&["why", "/big"]).1.contains("100 free"));
}

#[test]
fn a_change_is_refused_if_the_stack_has_another_revision_than_expected() {
    let apps = AppsFixture::open(&[], &[NO_ISOLATION]);
    apps.check(&["run", "/web", "--no-wait", "--", "sleep 1000"], 0, "");
    let apply = |revision: u64| {
        let body = json!({"change": {"restart": ["/web"]}, "if_revisions": {"/web": revision}}).to_string();
        let json = [("Content-Type", "application/json")];
        mesos_testkit::request(apps.cluster.port, "POST", "/services/v1/apply", &json, body.as_bytes())
            .unwrap()
            .0
    };
    assert_eq!([0, 1, 1, 2].map(apply), [409, 200, 409, 200]);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn marathon_clients_roll_back_a_group_whose_history_is_kept() {
    let apps = AppsFixture::open(&[], &[NO_ISOLATION]);
    let get = |path: &str| mesos_testkit::get_json(apps.cluster.port, &format!("/services/v2/{path}"));
    let put = |path: &str, body: Value| {
        apps.put(path, body);
        eventually(SOON, "the deployments end", || get("deployments") == json!([]));
    };
    eventually(SOON, "the scheduler serves", || get("apps")["apps"] == json!([]));
    put("apps", json!([{"id": "/db/main", "cmd": "exec sleep 1001", "cpus": 0.1}]));
    let version = get("groups/db")["version"].take();
    put("apps/db/main", json!({"cmd": "exec sleep 1002"}));
    assert_eq!(apps.send("PUT", "groups/db", &json!({"version": "2999-01-01T00:00:00.000Z"})).0, 404);
    put("groups/db", json!({ "version": version }));
    assert_eq!(get("apps/db/main")["app"]["cmd"], "exec sleep 1001");

    // One request deletes more services than the scheduler remembers.
    put(
        "apps",
        (0..101).map(|n| json!({"id": format!("/many/a{n}"), "cmd": "true", "instances": 0})).collect(),
    );
    assert_eq!(apps.send("DELETE", "groups/many", &Value::Null).0, 200);
    eventually(SOON, "the deployments end", || get("deployments") == json!([]));
    let read = apps.send("GET", &format!("groups/db/versions/{}", version.as_str().unwrap()), &Value::Null);
    for (status, said) in [read, apps.send("PUT", "groups/db", &json!({ "version": version }))] {
        assert!(status == 404 && said.contains("Too many services have been deleted"), "{status} {said}");
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "not an actor")]
fn a_starting_master_does_not_deny_that_it_has_schedulers() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let _master = Daemon::start(mesos_testkit::master_command(port, dir.path()).args(SERVICES));
    // No pause between the attempts, because the first response matters.
    let started = std::time::Instant::now();
    let mut attempts =
        std::iter::repeat_with(|| get(port, "/services/v2/apps")).take_while(|_| started.elapsed() < SOON);
    let (status, body) = attempts.find_map(|response| response).expect("the master listens");
    assert!(matches!(status, 200 | 503), "{status} {body}");
}

#[test]
fn commands_do_not_take_hidden_tasks_for_absent_ones() {
    let acls = r#"--acls={"view_tasks":[{"principals":{"type":"ANY"},"users":{"type":"NONE"}}]}"#;
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let _master = Daemon::start(mesos_testkit::master_command(port, dir.path()).args(SERVICES).arg(acls));
    eventually(SOON, "the scheduler serves", || {
        mesos_testkit::get_json(port, "/services/v2/apps")["apps"] == json!([])
    });
    let mut run = mesos_testkit::mesos();
    let (code, said) =
        capture(run.args(["run", "/web", &format!("--master=127.0.0.1:{port}"), "--", "false"]))
            .into_trimmed();
    assert!(code == 6 && said.contains("you may not view it"), "{code}: {said}");

    let mut teardown = mesos_testkit::mesos();
    teardown.args(["frameworks", "teardown", "marathon", "--dry-run", &format!("--master=127.0.0.1:{port}")]);
    eventually(SOON, "the plan admits hidden tasks", || {
        capture(&mut teardown)
            .into_trimmed()
            .1
            .contains("0 tasks and any that you may not view will be killed")
    });
}

#[test]
fn a_change_is_repeated_only_while_it_has_had_no_effect() {
    let scheduler = TcpListener::bind("127.0.0.1:0").unwrap();
    let at = scheduler.local_addr().unwrap();
    let responder = std::thread::spawn(move || {
        // The client looks for the leader before each attempt.
        for (status, code) in [(200, "{}"), (503, "Unavailable"), (200, "{}"), (503, "Interrupted")] {
            let mut stream = scheduler.accept().unwrap().0;
            let n_lines =
                BufReader::new(&stream).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).count();
            assert!(n_lines > 0);
            let headers =
                format!("Mesos-Error-Code: {code}\r\nConnection: close\r\nContent-Length: {}", code.len());
            write!(stream, "HTTP/1.1 {status} Status\r\n{headers}\r\n\r\n{code}").unwrap();
            // Closing with an unread body would reset the connection.
            if status != 200 {
                let _ = std::io::copy(&mut stream, &mut std::io::sink());
            }
        }
    });
    let flags = [format!("--master={at}")];
    let mut run = mesos_testkit::mesos();
    let (code, said) = capture(run.args(["run", "/web"]).args(flags).args(["--", "true"])).into_trimmed();
    assert!(code == 5 && said.ends_with("Interrupted"), "{code}: {said}");
    responder.join().unwrap();
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_deploy_retries_a_failed_rollback_whose_cause_was_repaired() {
    let apps = AppsFixture::open(&[], &[NO_ISOLATION, "--resources=cpus:2;mem:2048"]);
    let directory = tempfile::tempdir().unwrap();
    std::fs::set_permissions(&directory, std::os::unix::fs::PermissionsExt::from_mode(0o777)).unwrap();
    let [file, needed, started] = ["web.json", "needed", "started"].map(|name| directory.path().join(name));
    let deploy = |cmd: &str, code, expected| {
        // The old instance stops first, so that the rollback has to start one.
        let app = json!({"id": "/web", "cmd": cmd, "cpus": 0.1, "mem": 32, "backoffSeconds": 1,
            "healthChecks": [{"protocol": "COMMAND", "command": {"value": "test -e ok"}, "intervalSeconds": 1, "delaySeconds": 0}],
            "upgradeStrategy": {"minimumHealthCapacity": 0, "maximumOverCapacity": 0},
            "extensions": {"update": {"onFailure": "rollback", "minHealthySeconds": 3}}});
        std::fs::write(&file, app.to_string()).unwrap();
        apps.check(&["deploy", file.to_str().unwrap()], code, expected)
    };
    let good =
        format!("test -e {} || exit 7; touch ok {}; exec sleep 1000", needed.display(), started.display());
    std::fs::write(&needed, "").unwrap();
    deploy(&good, 0, "/web");
    std::fs::remove_file(&needed).unwrap();
    let report = deploy("exit 3", 1, "the rollback of /web failed too");
    assert!(report.split_once("failed too").is_some_and(|(_, rest)| rest.contains("status 7")), "{report}");

    deploy(&good, 1, "status 7");
    std::fs::remove_file(&started).unwrap();
    std::fs::write(&needed, "").unwrap();
    // An attempt from before the repair could still crash. The failure is stored until the new instance is stable.
    eventually(SOON, "an instance starts", || started.exists());
    deploy(&good, 0, "/web");
}

#[test]
fn a_compose_command_runs_on_an_agent_without_isolation() {
    let apps = AppsFixture::open(&[], &[NO_ISOLATION, "--resources=cpus:1;mem:512;disk:2000"]);
    let directory = tempfile::tempdir().unwrap();
    let deploy = |target: &str, code, expected| {
        let service = json!({"command": "cp c a/data/", "configs": ["c"], "volumes": [format!("v:{target}")], "mem_limit": "200m"});
        let file = json!({"name": "s", "services": {"a": service}, "volumes": {"v": {}}, "configs": {"c": {"content": "x"}}});
        std::fs::write(directory.path().join("compose.yaml"), file.to_string()).unwrap();
        apps.check(&["deploy", directory.path().to_str().unwrap()], code, expected);
    };
    deploy("/data", 2, "use a relative target");
    deploy("a/data", 0, "limit is not enforced");
    eventually(SOON, "the command succeeds", || apps.run(&["ps"]).1.contains("finished"));
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn an_import_without_disk_says_so_and_leaves_nothing_behind_on_sigterm() {
    let apps = AppsFixture::open(&[], &[NO_ISOLATION, "--resources=cpus:1;mem:512;disk:1500"]);
    let directory = tempfile::tempdir().unwrap();
    let service = json!({"command": "sleep 1000", "volumes": ["v:data"], "stop_grace_period": "0s"});
    let file = json!({"name": "s", "services": {"a": service}, "volumes": {"v": {}}});
    std::fs::write(directory.path().join("compose.yaml"), file.to_string()).unwrap();
    apps.check(&["deploy", directory.path().to_str().unwrap()], 0, "");
    apps.check(&["scale", "s/a", "0", "--yes"], 0, "");

    let log = directory.path().join("stderr");
    let mut command = apps.cluster.command();
    command.args(["volumes", "import", "s/v", "--yes"]).stdin(Stdio::piped());
    let mut import = command.stderr(std::fs::File::create(&log).unwrap()).spawn().unwrap();
    eventually(Duration::from_secs(60), "it names the disk", || {
        std::fs::read_to_string(&log).unwrap().contains("of disk beside the volume")
    });
    mesos_testkit::signal(import.id(), "-TERM");
    assert!(!import.wait().unwrap().success());
    eventually(SOON, "its service is removed", || !apps.run(&["ps"]).1.contains("volume-copy-"));
}
