//! TLS and authentication without `mesos init`: with the operator's own certificates and accounts, and in `mesos local`.

use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine};
use libprocess::Tls;
use mesos_client::HttpClient;
use mesos_testkit::{Daemon, OwnCertificates, SOON, address_list, capture, eventually, free_port, mesos};

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Runs a command. Returns the exit code and the output.
fn run(words: &[&str]) -> (Option<i32>, String) {
    capture(mesos().args(words).stdin(Stdio::null())).into_combined()
}

fn curl(words: &[&str]) -> String {
    let output =
        Command::new("curl").args(["-sS", "--noproxy", "*", "--max-time", "10"]).args(words).output();
    text(&output.expect("curl is needed for this test"))
}

/// Sends JSON over TLS, and follows a redirect to the leader. Returns the status and the body.
fn https(client: &HttpClient, address: &str, method: &str, path: &str, body: &str) -> (u16, String) {
    let mut connection = client.connect(&address.parse().expect("an address"), SOON).expect("it listens");
    let response = connection.request(method, path, &[("Content-Type", "application/json")], body.as_bytes());
    let response = response.and_then(|response| response.into_text()).expect("a response");
    if let (307, Some(location)) = (response.status, response.header("Location")) {
        let leader = location.split('/').nth(2).expect("the URL has a host");
        return https(client, leader, method, path, body);
    }
    (response.status, response.body)
}

fn trusting(ca: impl Into<PathBuf>) -> HttpClient {
    HttpClient::new().with_tls(&Tls::anonymous(Some(ca.into()))).expect("a valid CA")
}

struct Secure {
    masters: String,
    keys: OwnCertificates,
    running: Vec<Daemon>,
    dir: tempfile::TempDir,
}

impl Secure {
    /// Three masters and an agent.
    fn start(more: &[(&str, &str)]) -> Secure {
        let dir = tempfile::tempdir().expect("a directory");
        let keys = OwnCertificates::new(&dir.path().join("keys"), "127.0.0.1");
        let ports: Vec<u16> = (0..3).map(|_| free_port()).collect();
        let masters = address_list(&ports);
        let mut cluster = Secure { masters, keys, running: Vec::new(), dir };
        for port in ports {
            let masters = format!("--masters={}", cluster.masters);
            cluster.daemon("master", port, &[&masters], more);
        }
        let master = format!("--master={}", cluster.masters);
        let resources = "--resources=cpus:2;mem:1024;disk:1024;ports:[31000-31100]";
        cluster.daemon(
            "agent",
            free_port(),
            &[&master, resources, "--registration_backoff_factor=100ms"],
            more,
        );
        eventually(SOON, "the agent is registered", || cluster.run(&["agents"]).1.contains("active"));
        cluster
    }

    fn daemon(&mut self, kind: &str, port: u16, flags: &[&str], environment: &[(&str, &str)]) {
        let mut command = mesos();
        let dir = self.dir.path().join(format!("{kind}-{port}"));
        command.args([kind, "--ip=127.0.0.1", "--logging_level=WARNING"]).args(flags);
        command.args([format!("--port={port}"), format!("--work_dir={}", dir.display())]);
        self.keys.secure(&mut command).envs(environment.iter().copied());
        self.running.push(Daemon::start(&mut command));
    }

    fn run(&self, words: &[&str]) -> (Option<i32>, String) {
        let (master, [keys, credential]) = (format!("--master={}", self.masters), self.keys.client_flags());
        run(&[words, &[&master, &keys, &credential]].concat())
    }

    fn first(&self) -> &str {
        self.masters.split(',').next().expect("a master")
    }
}

/// Also kills the tasks.
impl Drop for Secure {
    fn drop(&mut self) {
        if let Some(agent) = self.running.last_mut().filter(|_| !std::thread::panicking()) {
            agent.signal("-USR1");
            agent.wait(SOON);
        }
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn masters_an_agent_and_frameworks_work_together_over_tls() {
    let cluster = Secure::start(&[]);
    let (code, said) = cluster.run(&["execute", "--command=echo hello"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("TASK_FINISHED"), "{said}");
    let (code, said) = cluster.run(&["pi", "--tasks=2", "--points=1000"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("pi = 3."), "{said}");
    let (code, said) = cluster.run(&["admin", "masters", "backup", "/dev/null"]);
    assert_eq!(code, Some(0), "{said}");
    let (_, said) = cluster.run(&["logs", "command"]);
    assert!(said.contains("hello"), "{said}");
    let flags = [&[format!("--master={}", cluster.masters)][..], &cluster.keys.client_flags()].concat();
    let long = ["execute", "--name=long", "--command=sleep 600"];
    let _long = Daemon::start(mesos().args(long).args(&flags).stdout(Stdio::null()));
    eventually(SOON, "the task runs", || cluster.run(&["tasks", "long"]).1.contains("running"));
    let mut inside = mesos();
    inside.args(["exec", "long"]).args(&flags).args(["--", "echo", "inside"]).stdin(Stdio::null());
    let said = text(&inside.output().expect("it runs"));
    assert!(said.contains("inside"), "{said}");
}

#[test]
#[ignore = "needs curl: cargo xtask long"]
fn curl_needs_the_clusters_ca_and_an_account() {
    let cluster = Secure::start(&[]);
    let ca = cluster.keys.file("authority.crt").display().to_string();
    let health = format!("https://{}/health", cluster.first());
    assert_eq!(curl(&["--cacert", &ca, "-o", "/dev/null", "-w", "%{http_code}", &health]), "200");
    assert!(curl(&[&health]).contains("certificate"), "curl does not trust this CA");
    let state = format!("https://{}/state", cluster.first());
    let as_admin = ["--cacert", &ca, "--location-trusted", "--user", "admin:secret", &state];
    let actual = curl(&as_admin);
    assert!(actual.contains("activated_slaves"), "{actual:?}");
    let actual = curl(&["--cacert", &ca, "--location", &state]);
    assert!(actual.contains("401"), "{actual:?}");
    let actual = curl(&[&format!("http://{}/health", cluster.first())]);
    assert!(actual.contains("TLS only"), "{actual:?}");
}

#[test]
fn wrong_or_missing_keys_are_reported_immediately() {
    let cluster = Secure::start(&[]);
    let master = format!("--master={}", cluster.masters);
    for command in [&["agents"][..], &["admin", "masters"]] {
        let (code, said) = run(&[command, &[&master]].concat());
        assert_eq!(code, Some(4), "{said}");
        assert!(said.contains("--keys"), "{said}");
    }
    let (code, said) = run(&["execute", "--command=true", &master]);
    assert_eq!(code, Some(4), "a driver would try for ever: {said}");
    assert!(said.contains("--keys"), "a driver would try for ever: {said}");
    let [other, _] = OwnCertificates::new(&cluster.dir.path().join("other"), "127.0.0.1").client_flags();
    let (code, said) = run(&["agents", &master, &other]);
    assert_eq!(code, Some(5), "{said}");
    assert!(said.contains("unknown CA"), "{said}");
    let (code, said) = run(&["agents", &master, "--keys=/nowhere"]);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("mesos login"), "{said}");
    let (code, said) = run(&["agents", &master, &cluster.keys.client_flags()[0]]);
    assert_eq!(code, Some(4), "the CA alone authenticates nobody: {said}");
}

#[test]
fn changing_services_requires_authentication() {
    let cluster = Secure::start(&[
        ("MESOS_SERVICES", "true"),
        ("MESOS_SERVICES_PORT", "0"),
        ("MESOS_SWITCH_USER", "false"),
    ]);
    let anonymous = trusting(cluster.keys.file("authority.crt"));
    let admin =
        anonymous.clone().with_authorization(format!("Basic {}", BASE64_STANDARD.encode("admin:secret")));
    let apps = |client, method, body| https(client, cluster.first(), method, "/services/v2/apps", body);
    let app = r#"{"id":"web","cmd":"exec sleep 600","cpus":0.1,"mem":32}"#;
    eventually(SOON, "the scheduler serves", || apps(&admin, "GET", "").0 == 200);
    assert_eq!(apps(&anonymous, "POST", app).0, 401);
    let (_, created) = apps(&admin, "POST", app);
    assert!(created.contains(r#""id":"/web""#), "{created}");
    eventually(SOON, "the app runs", || apps(&admin, "GET", "").1.contains(r#""tasksRunning":1"#));
}

#[test]
fn a_secure_local_cluster_has_accounts_and_restarts_with_them() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let here = dir.path().display();
    let start = || {
        let flags = [format!("--port={port}"), format!("--work_dir={here}")];
        let local = ["local", "--secure", "--agents=2", "--services_port=0", "--logging_level=ERROR"];
        Daemon::start(mesos().args(local).args(flags).stdout(Stdio::null()))
    };
    let as_admin =
        |words: &[&str]| capture(mesos().env("XDG_CONFIG_HOME", dir.path()).args(words)).into_combined();
    let (ca, token) =
        (format!("{here}/master-keys/authority.crt"), format!("{here}/master-keys/admin.token"));
    for round in 0..2 {
        let mut local = start();
        let login = ["login", &format!("127.0.0.1:{port}"), "--ca", &ca, "--token-file", &token];
        eventually(SOON, "the admin signs in", || as_admin(&login).0 == Some(0));
        eventually(SOON, "both agents are registered", || {
            as_admin(&["agents"]).1.matches("active").count() == 2
        });
        if round == 0 {
            assert_eq!(
                as_admin(&["admin", "accounts", "add", "alice", "--admin", "--tokens-only"]).0,
                Some(0)
            );
        }
        assert!(as_admin(&["admin", "accounts"]).1.contains("alice"));
        assert_eq!(https(&trusting(&ca), &format!("127.0.0.1:{port}"), "GET", "/state", "").0, 401);
        let (code, said) = as_admin(&["execute", "--command=true"]);
        assert_eq!(code, Some(0), "{said}");
        local.signal("-TERM");
        local.wait(SOON);
    }
    assert_eq!(run(&["local", "--secure", "--masters=3"]).0, Some(2));
}
