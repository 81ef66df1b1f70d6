//! Signing in, and how each kind of revocation affects requests, streams and drivers.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use libprocess::Tls;
use mesos_auth::Account;
use mesos_client::{Body, HttpClient, Response};
use mesos_testkit::{Cluster, Daemon, SOON, capture, eventually, free_port, mesos};
use serde_json::{Value, json};

/// The header that authenticates a request.
type Credential = (&'static str, String);

fn bearer(token: &str) -> Credential {
    ("Authorization", format!("Bearer {token}"))
}

fn basic(name: &str, secret: &str) -> Credential {
    ("Authorization", Account::new(name, secret).basic())
}

/// A client of one master, without a certificate.
struct Api(HttpClient, u16);

impl Api {
    fn new(keys: &Path, port: u16) -> Api {
        Api(
            HttpClient::new().with_tls(&Tls::anonymous(Some(keys.join("authority.crt")))).expect("a CA"),
            port,
        )
    }

    fn send(&self, (header, value): &Credential, method: &str, path: &str, body: Value) -> Response<Body> {
        let mut connection =
            self.0.connect(&SocketAddr::from(([127, 0, 0, 1], self.1)).into(), SOON).expect("a master");
        let headers = [("Content-Type", "application/json"), (*header, value.as_str())];
        let body = if body.is_null() { String::new() } else { body.to_string() };
        connection.request(method, path, &headers, body.as_bytes()).expect("a response")
    }

    fn status(&self, credential: &Credential) -> u16 {
        self.send(credential, "GET", "/state", Value::Null).status
    }

    fn cookie(&self, body: Value) -> Credential {
        let response = self.send(&("Accept", "*/*".to_owned()), "POST", "/login", body);
        (
            "Cookie",
            response.header("Set-Cookie").and_then(|it| it.split(';').next()).expect("a cookie").to_owned(),
        )
    }

    /// Opens a stream that stays silent, so that a read times out unless the master closes it.
    #[track_caller]
    fn watch(&self, credential: &Credential) -> Body {
        let response = self.send(credential, "GET", "/views/tasks?follow", Value::Null);
        assert_eq!((response.status, response.header("Transfer-Encoding")), (200, Some("chunked")));
        response.body
    }
}

#[track_caller]
fn assert_reset(mut stream: Body) {
    let error = io::copy(&mut stream, &mut io::sink()).expect_err("the stream is cut off");
    assert!(matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof), "{error}");
}

#[test]
fn a_person_signs_in_with_what_accounts_add_prints() {
    let cluster = Cluster::start();
    let api = Api::new(&cluster.master_keys(), cluster.port);
    let added = cluster.admin().ok(&["admin", "accounts", "add", "alice"]);
    let after = |prefix| added.lines().find_map(|line| line.strip_prefix(prefix)).unwrap();
    let (password, login) = (after("password: "), after("sign in with: mesos "));
    let home = tempfile::tempdir().unwrap();
    fs::write(home.path().join("old"), password).unwrap();
    fs::write(home.path().join("new"), "correct horse\n").unwrap();
    let alice = |line: &str, code| {
        let output = capture(
            mesos()
                .env("XDG_CONFIG_HOME", home.path())
                .current_dir(&home)
                .stdin(Stdio::null())
                .args(line.split(' ')),
        );
        assert_eq!(output.code, Some(code), "{line}: {output:?}");
        output.stdout.trim().to_owned()
    };
    alice(&format!("login 127.0.0.1:{} --account alice --password-file old", cluster.port), 2);
    alice(&format!("{login} --password-file new"), 4);
    alice(&format!("{login} --password-file old"), 0);
    assert_eq!(alice("admin accounts list -o name", 0), "alice");
    for line in ["add eve --admin", "remove admin --yes", "token admin", "password admin --password-file new"]
    {
        alice(&format!("admin accounts {line}"), 4);
    }

    let token = alice("admin accounts token", 0);
    let credentials =
        [bearer(&token), basic("alice", &token), basic("admin", &token), basic("alice", password)];
    assert_eq!(credentials.map(|it| api.status(&it)), [200, 200, 401, 401]);
    for (path, body) in
        [("tokens", json!({ "lifetime_secs": 9 })), ("password", json!({ "password": "hijacked" }))]
    {
        assert_eq!(api.send(&bearer(&token), "POST", &format!("/accounts/alice/{path}"), body).status, 403);
    }

    let cookie = api.cookie(json!({ "principal": "alice", "secret": password }));
    assert_eq!(api.status(&cookie), 200);
    let session = || bearer(fs::read_to_string(home.path().join("mesos/login-alice/token")).unwrap().trim());
    let copied = session();
    let changed = alice("admin accounts password --current-password-file old --password-file new", 0);
    assert!(changed.contains("revoked the token"), "{changed}");
    assert_eq!([cookie, copied, bearer(&token)].map(|it| api.status(&it)), [401; 3]);
    alice("login --password-file new", 0);
    let (token, session) = (alice("admin accounts token", 0), session());
    alice("logout", 0);
    assert_eq!(api.status(&session), 401);
    alice("login --password-file old", 4);
    alice("login --password-file new", 0);
    assert_eq!(api.status(&bearer(&token)), 200, "signing out revokes nothing else");

    let issued = alice("admin accounts token", 0);
    let stolen = fs::read_to_string(home.path().join("mesos/login-alice/token")).unwrap();
    assert!(
        cluster.admin().ok(&["admin", "accounts", "revoke", stolen.trim()]).contains("which it had issued")
    );
    assert_eq!([&issued, &token].map(|it| api.status(&bearer(it))), [401, 200]);
}

#[test]
fn every_revocation_closes_streams_and_drivers() {
    let cluster = Cluster::start();
    let (api, admin) = (Api::new(&cluster.master_keys(), cluster.port), cluster.admin());
    cluster.add_team("eng");
    let people = ["removed", "revoked", "demoted"].map(|name| cluster.add_person(name, "eng", "member"));
    let [removed, revoked, demoted] = &people;
    let cookies = [revoked, &admin].map(|person| api.cookie(json!({ "token": person.token })));
    let credentials: Vec<_> =
        people.iter().map(|person| bearer(&person.token)).chain(cookies.clone()).collect();
    let streams: Vec<_> = credentials.iter().map(|credential| api.watch(credential)).collect();
    // The quota keeps the tasks pending, so the test needs no root.
    admin.ok(&["admin", "quota", "set", "eng", "--limit", "cpus:0"]);
    std::thread::scope(|scope| {
        let drivers =
            [(removed, "revoked"), (revoked, "revoked"), (demoted, "authorized")].map(|(person, why)| {
                (scope.spawn(move || person.run(&["execute", "--command=true"]).into_trimmed()), why)
            });
        eventually(SOON, "the drivers subscribe", || {
            let (_, frameworks) = cluster.request(cluster.port, "GET", "/frameworks", Some(&admin.token), "");
            ["removed", "revoked", "demoted"].iter().all(|name| frameworks.contains(&format!("\"{name}\"")))
        });
        admin.ok(&["admin", "accounts", "remove", "removed", "--yes"]);
        admin.ok(&["admin", "accounts", "revoke", &revoked.token]);
        admin.ok(&["admin", "teams", "set-member", "eng", "demoted", "--level", "viewer"]);
        assert_eq!(api.send(&cookies[1], "DELETE", "/login", Value::Null).status, 200);
        for (driver, why) in drivers {
            let (code, text) = driver.join().unwrap();
            assert!(code > 0 && text.contains(why), "{code}: {text}");
        }
    });
    assert_eq!(credentials.iter().map(|it| api.status(it)).collect::<Vec<_>>(), [401, 401, 200, 401, 401]);
    streams.into_iter().for_each(assert_reset);

    // A namesake would own the store of the removed account.
    let refused = admin.run(&["admin", "accounts", "add", "removed"]);
    assert!(refused.code != Some(0) && refused.stderr.contains("--reuse-name"), "{refused:?}");
    admin.ok(&["admin", "accounts", "add", "removed", "--reuse-name"]);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_removed_account_loses_its_frameworks_and_one_off_commands_but_not_its_services() {
    remove_an_account_with_work(|_| {});
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_namesake_does_not_save_the_work_of_a_removed_account() {
    remove_an_account_with_work(|admin| {
        admin.ok(&[
            "admin",
            "accounts",
            "add",
            "mia",
            "--team",
            mesos_testkit::TEAM,
            "--reuse-name",
            "--tokens-only",
        ]);
    });
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_grace_period_that_would_outlast_a_revocation_needs_a_privilege() {
    let cluster = Cluster::start();
    let (mia, dir) = (cluster.member(), tempfile::tempdir().unwrap());
    let file = dir.path().join("web.json");
    let web = json!({
        "id": format!("/{}/web", mesos_testkit::TEAM), "cmd": "sleep 1000", "cpus": 0.1, "mem": 32, "taskKillGracePeriodSeconds": 3600,
    });
    fs::write(&file, web.to_string()).unwrap();
    let task = json!({
        "name": "own", "task_id": {"value": "own"}, "agent_id": {"value": ""}, "command": {"value": "true"},
        "resources": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": 0.1}}, {"name": "mem", "type": "SCALAR", "scalar": {"value": 32}}],
        "kill_policy": {"grace_period": {"nanoseconds": 3_600_000_000_000_u64}},
    });
    let commands: [&[&str]; 2] =
        [&["deploy", "--yes", file.to_str().unwrap()], &["execute", &format!("--task={task}")]];
    for command in commands {
        let refused = mia.run(command);
        assert!(refused.code != Some(0) && refused.stderr.contains("grace-period=1hrs"), "{refused:?}");
    }
    cluster.admin().ok(&["admin", "teams", "allow", mesos_testkit::TEAM, "grace-period=2hrs"]);
    commands.iter().for_each(|command| _ = mia.ok(command));
}

fn remove_an_account_with_work(then: impl FnOnce(&mesos_testkit::Person)) {
    let cluster = Cluster::start();
    let (admin, mia) = (cluster.admin(), cluster.member());
    let running = || admin.ok(&["tasks", "state:running", "-o", "name"]);
    mia.ok(&["run", "web", "--cpus=0.1", "--", "sleep", "1000"]);
    mia.ok(&["run", "--one-off", "web", "--no-wait", "--", "sleep", "1000"]);
    std::thread::scope(|scope| {
        scope.spawn(|| mia.run(&["execute", "--name=own", "--command=sleep 1000"]));
        eventually(SOON, "all tasks run", || running().lines().count() == 3);
        admin.ok(&["admin", "accounts", "remove", "mia", "--yes"]);
        then(&admin);
    });
    eventually(SOON, "one task is left", || running().lines().count() == 1);
    assert!(running().contains("web") && !running().contains("-run-"), "{}", running());
}

#[test]
fn an_account_that_leaves_the_credentials_file_is_locked_out() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let in_dir = || {
        let mut command = mesos();
        command.current_dir(&dir);
        command
    };
    let keys = mesos_testkit::OwnCertificates::new(&dir.path().join("keys"), "127.0.0.1");
    let alice = json!({ "principal": "alice", "secret": "s" });
    fs::write(dir.path().join("keys/accounts.json"), json!({ "credentials": [alice] }).to_string()).unwrap();
    fs::write(dir.path().join("alice"), alice.to_string()).unwrap();
    fs::copy(dir.path().join("keys/authority.crt"), dir.path().join("authority.crt")).unwrap();
    let _master = Daemon::start(keys.secure(in_dir().args([
        "master",
        "--ip=127.0.0.1",
        &format!("--port={port}"),
        "--registry=in_memory",
    ])));
    eventually(SOON, "a client without a certificate is served", || {
        capture(in_dir().args([
            "agents",
            &format!("--master=127.0.0.1:{port}"),
            "--keys=.",
            "--credential=alice",
        ]))
        .code
            == Some(0)
    });
    let api = Api::new(dir.path(), port);
    let credentials = [basic("alice", "s"), api.cookie(alice)];
    let streams = credentials.each_ref().map(|it| api.watch(it));
    fs::write(dir.path().join("keys/accounts.json"), r#"{"credentials":[]}"#).unwrap();
    streams.into_iter().for_each(assert_reset);
    assert_eq!(credentials.map(|it| api.status(&it)), [401, 401]);
}

#[test]
fn who_leaves_a_team_loses_the_frameworks_in_it() {
    let cluster = Cluster::start();
    let (admin, mia) = (cluster.admin(), cluster.member());
    let running = || admin.ok(&["tasks", "state:running", "-o", "name"]);
    std::thread::scope(|scope| {
        scope.spawn(|| mia.run(&["execute", "--name=own", "--command=sleep 1000"]));
        eventually(SOON, "its task runs", || running().contains("own"));
        admin.ok(&["admin", "teams", "remove-member", "dev", "mia", "--yes"]);
    });
    eventually(SOON, "no task is left", || running().is_empty());
}
