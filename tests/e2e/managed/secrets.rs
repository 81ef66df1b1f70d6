//! A secret reaches the tasks of its team, and nothing else.

use std::fs;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mesos_testkit::{Cluster, Person, SOON, capture, eventually_is};

/// The prefix of all values. Its length is a multiple of 3, so its Base64 is a prefix of theirs.
const MARKER: &str = "correcthorse";

/// A cluster with the team `eng`, whose tasks run as the test's user, and a member of that team.
fn cluster_with_member() -> (Cluster, Person) {
    let cluster = Cluster::start();
    let user = capture(Command::new("id").arg("-un")).stdout;
    cluster.admin().ok(&["admin", "teams", "add", "eng", "--user", user.trim(), "--yes"]);
    let alice = cluster.add_person("alice", "eng", "member");
    (cluster, alice)
}

fn set(person: &Person, suffix: &str, flags: &[&str]) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(file.path(), format!("{MARKER}-{suffix}\n")).expect("the value is written");
    let stdin = file.reopen().expect("the file exists");
    let output = capture(person.command().args(["secrets", "set", "eng/db"]).args(flags).stdin(stdin));
    assert_eq!(output.code, Some(0), "{output:?}");
}

#[test]
fn apps_and_scheduled_runs_get_the_current_value_and_no_file_or_endpoint_has_it() {
    let (cluster, alice) = cluster_with_member();
    let admin = cluster.admin();
    set(&alice, "old", &[]);
    // Each task prints only the suffix of the value.
    let (print, binding) = ("echo \"got ${DB#*-}.\"", "--secret-env=DB=eng/db");
    let serve = format!("{print}; exec sleep 600");
    alice.ok(&["run", "/eng/web", "--cpus=0.1", binding, "--", &serve]);
    let files_with =
        |text: &str| capture(Command::new("grep").args(["-rlF", text]).arg(cluster.dir.path())).stdout;
    let outputs_with = |text: &str| files_with(text).lines().filter(|path| path.ends_with("/stdout")).count();
    eventually_is(SOON, "the app has the value", 1, || outputs_with("got old."));
    let printed = || alice.run(&["exec", "eng_web", "--", "sh", "-c", print]).into_trimmed();
    eventually_is(SOON, "a session has its task's variables", (0, "got old.".to_owned()), printed);

    alice.ok(&["run", "report", "--cron=@yearly", binding, "--", print]);
    set(&alice, "new", &["--roll"]);
    alice.ok(&["run", "report"]);
    eventually_is(SOON, "the app and the run have the new value", 2, || outputs_with("got new."));

    admin.ok(&["admin", "masters", "backup", cluster.dir.path().join("backup").to_str().unwrap()]);
    let get = |path: &str| {
        let (status, body) = cluster.request(cluster.port, "GET", path, Some(&admin.token), "");
        assert_eq!(status, 200, "{path}: {body}");
        body
    };
    let agents: serde_json::Value = serde_json::from_str(&get("/slaves")).unwrap();
    let agent = format!("/relay/agents/{}/state", agents["slaves"][0]["id"].as_str().unwrap());
    let shown =
        ["/secrets", "/state", "/registrar(1)/registry", "/services/v2/apps", &agent].map(get).concat();
    for text in [MARKER, &STANDARD.encode(MARKER)] {
        assert!(!shown.contains(text), "{shown}");
        assert_eq!(files_with(text), "");
    }
}

#[test]
fn only_members_change_or_use_the_secrets_of_a_team() {
    let (cluster, alice) = cluster_with_member();
    cluster.add_team("ops");
    let (viewer, other) =
        (cluster.add_person("vera", "eng", "viewer"), cluster.add_person("otto", "ops", "member"));
    set(&alice, "old", &[]);
    assert!(viewer.ok(&["secrets", "list"]).contains("eng/db"));
    assert!(!other.ok(&["secrets", "list"]).contains("eng/db"));
    for (person, method, path, status) in [
        (&viewer, "POST", "/secrets/eng/db", 403),
        (&other, "POST", "/secrets/eng/db", 403),
        (&other, "DELETE", "/secrets/eng/db", 403),
        (&other, "DELETE", "/secrets/eng/missing", 403),
        (&cluster.admin(), "GET", "/secrets/eng/db", 405),
    ] {
        let body = if method == "POST" { r#"{"value":"eA=="}"# } else { "" };
        let response = cluster.request(cluster.port, method, path, Some(&person.token), body);
        assert_eq!(response.0, status, "{method} {path}: {response:?}");
    }
    let assert_refused = |person: &Person, team: &str, why: &str| {
        let (app, binding) = (format!("/{team}/web"), "--secret-env=DB=eng/db");
        for args in [&["execute", binding, "--command=true"][..], &["run", &app, binding, "--", "true"]] {
            let (code, text) = person.run(args).into_trimmed();
            assert!(code != 0 && text.contains(why), "{args:?}: {code} {text}");
        }
    };
    assert_refused(&other, "ops", "only tasks of the team `eng`");
    alice.ok(&["secrets", "remove", "eng/db", "--yes"]);
    assert_refused(&alice, "eng", "there is no secret `eng/db`");
}
