//! The current build answers about a release's data as that release has.
//!
//! `make` runs these tests once with the release's own binary. `RECORD_RELEASE` then names its folder, and they record its answers.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::ensure;
use mesos_testkit::{SOON, capture, eventually_ok, eventually_some, get_json, output_of};
use serde_json::{Map, Value, json};

use crate::compare::assert_keeps;
use crate::fixture::{Fixture, releases};

/// The answers to some questions.
type Answers = Map<String, Value>;

/// What a master answers from its registry, apart from stacks and jobs.
const CLUSTER_PATHS: [&str; 10] = [
    "/master/accounts",
    "/master/tokens",
    "/master/teams",
    "/master/secrets",
    "/master/nodes",
    "/master/nodes/tokens",
    "/master/quota",
    "/master/weights",
    "/master/maintenance/schedule",
    "/registrar(1)/registry",
];

/// The fields that describe the running master, and not its data: the start of a question, and a field at any depth of its answer.
const PROCESS_FIELDS: [(&str, &str); 5] = [
    // The ID and the port of this process.
    ("/registrar(1)/registry", "master"),
    ("/master/nodes", "version"),
    ("/jobs/queue/", "now"),
    ("/jobs/queue/", "expected_start"),
    // It decays with every second.
    ("/jobs/queue/usage", "cpu_secs"),
];

/// What `mesos cp` notes for itself in a results directory. These files are in no archive.
const CLIENT_FILES: [&str; 3] = [".results/.shipment-", ".results/job.json", ".results/results.jsonl"];

/// Compares what `ask` returns for each release with the file `name` of that release.
fn check(name: &str, ask: impl Fn(&mut Fixture) -> Answers) {
    let recorded_release = std::env::var_os("RECORD_RELEASE");
    for release in releases() {
        let file = release.join(name);
        match &recorded_release {
            None => {
                let mut old: Answers =
                    serde_json::from_slice(&fs::read(&file).expect("a recording")).expect("JSON");
                old.retain(|question, _| !CLIENT_FILES.iter().any(|file| question.contains(file)));
                let new = Value::Object(ask(&mut Fixture::unpack(&release)));
                assert_keeps(
                    &format!("{}/{name}", release.file_name().expect("a name").display()),
                    &Value::Object(old),
                    &new,
                );
            }
            Some(version) if release.ends_with(version) => {
                record(&file, &ask(&mut Fixture::unpack(&release)))
            }
            Some(_) => {}
        }
    }
}

/// Writes one answer on each line.
fn record(file: &Path, answers: &Answers) {
    let lines =
        Vec::from_iter(answers.iter().map(|(question, answer)| format!("{}: {answer}", json!(question))));
    fs::write(file, format!("{{\n{}\n}}\n", lines.join(",\n"))).expect("written");
}

#[test]
fn a_registry_keeps_its_content() {
    check("registry.json", |fixture| {
        fixture.start_master();
        ask_master(fixture)
    });
}

#[test]
fn a_backup_is_restored_with_its_content_and_without_what_the_directory_copy_has_revoked() {
    check("backup.json", |fixture| {
        fs::remove_dir_all(fixture.path("machine/master")).expect("the disk is lost");
        let mut restore = fixture.mesos(&["admin", "masters", "restore", &fixture.master()]);
        // Otherwise the master would try to fence the address in the backup, where something else may listen.
        restore.arg("--rehearsal");
        output_of(restore.args(["--from=../cluster.backup", "--work_dir=../machine/master"]));
        fixture.start_master();
        let revoked = capture(&mut fixture.login(&["--token-file=../credentials/mallory.token"]));
        assert_eq!(revoked.code, Some(4), "{revoked:?}");
        fixture.ok(&["admin", "masters", "accept", "--force", "--yes"]);
        ask_master(fixture)
    });
}

#[test]
fn the_archives_of_jobs_keep_their_files() {
    check("archives.json", |fixture| {
        fixture.start_master();
        let mut files = Answers::new();
        for name in ["sweep", "unfetched"] {
            fixture.ok(&["cp", &fixture.job_id(name), "../fetched"]);
        }
        output_of(&mut fixture.login(&["--account=alice", "--password-file=../credentials/alice.password"]));
        fixture.ok(&["cp", &fixture.job_id("failed"), "../fetched"]);
        list_files(&fixture.path("fetched"), "", &mut files);
        files
    });
}

#[test]
fn a_task_log_keeps_its_tasks() {
    check("agent.json", |fixture| {
        // Without a master, the agent launches nothing. Without keys, it answers everybody.
        fixture.start_agent_with(&[]);
        let state = eventually_some(SOON, "the agent has recovered", || {
            let state = get_json(fixture.agent_port, "/state");
            state["id"].is_string().then_some(state)
        });
        let mut answers = Answers::new();
        for field in ["id", "reserved_resources_full"] {
            answers.insert(field.to_owned(), state[field].clone());
        }
        for framework in items(&state, &["frameworks", "completed_frameworks"]) {
            for executor in items(framework, &["executors", "completed_executors"]) {
                for task in items(executor, &["tasks", "completed_tasks"]) {
                    let id = task["id"].as_str().expect("an ID");
                    let answer = json!({
                        "framework": framework["name"],
                        "container": executor["container"],
                        "task": before_restart(task),
                    });
                    answers.insert(id.to_owned(), answer);
                }
            }
        }
        answers
    });
}

/// Returns the elements of those fields of `object` that are arrays.
fn items<'a>(object: &'a Value, fields: &[&str]) -> Vec<&'a Value> {
    fields.iter().filter_map(|field| object[field].as_array()).flatten().collect()
}

/// Removes the update with which the restarted agent has ended a task that was running.
fn before_restart(task: &Value) -> Value {
    let mut statuses = items(task, &["statuses"]);
    statuses.retain(|status| status["state"] != "TASK_GONE");
    let mut task = task.clone();
    task["state"] = statuses.last().map_or(Value::Null, |last| last["state"].clone());
    task["statuses"] = json!(statuses);
    task
}

/// Sends a GET, or a POST if there is a body. Adds the answer to `answers`, and returns it.
fn ask(fixture: &Fixture, answers: &mut Answers, path: &str, body: Option<Value>) -> Value {
    let (question, answer) = match body {
        None => (path.to_owned(), fixture.request("GET", path, "")),
        Some(body) => (format!("{path} {body}"), fixture.request("POST", path, &body.to_string())),
    };
    let mut answer = answer.expect("an answer");
    for (start, field) in PROCESS_FIELDS {
        if question.starts_with(start) {
            remove_field(&mut answer, field);
        }
    }
    answers.insert(question, answer.clone());
    answer
}

fn ask_master(fixture: &Fixture) -> Answers {
    let mut answers = Answers::new();
    for path in CLUSTER_PATHS {
        ask(fixture, &mut answers, path, None);
    }
    ask_about_stacks(fixture, &mut answers);
    ask_about_jobs(fixture, &mut answers);
    answers
}

fn ask_about_stacks(fixture: &Fixture, answers: &mut Answers) {
    eventually_ok(SOON, "the scheduler knows that the agent is absent", || {
        let notes = fixture.request("GET", "/services/v1/services/notes", "")?;
        ensure!(notes["service"]["state"] == "disconnected", "{notes}");
        Ok(())
    });
    ask(fixture, answers, "/services/v1/volumes", None);
    ask(fixture, answers, "/services/v2/apps", None);
    let services = ask(fixture, answers, "/services/v1/services", None);
    let mut stacks = BTreeSet::new();
    for service in items(&services, &["rows"]) {
        let id = service["id"].as_str().expect("an ID");
        ask(fixture, answers, &format!("/services/v1/services{id}"), None);
        stacks.insert(service["stack"].as_str().expect("an ID"));
    }
    for id in stacks {
        let stack = ask(fixture, answers, &format!("/services/v1/stacks{id}"), None);
        for revision in stack["history"].as_array().expect("revisions") {
            ask(fixture, answers, &format!("/services/v1/specs{id}?revision={}", revision["number"]), None);
        }
    }
}

fn ask_about_jobs(fixture: &Fixture, answers: &mut Answers) {
    eventually_ok(SOON, "the queue knows the agent", || {
        let cluster = fixture.request("GET", "/jobs/queue/cluster", "")?;
        ensure!(cluster["nodes"][0]["state"] == "down", "{cluster}");
        Ok(())
    });
    ask(fixture, answers, "/jobs/queue/cluster", None);
    ask(fixture, answers, "/jobs/queue/usage", None);
    let all_jobs = json!({"ended_since": "2000-01-01T00:00:00Z", "has_earlier_attempts": true});
    let jobs = ask(fixture, answers, "/jobs/queue/query", Some(all_jobs));
    for view in items(&jobs, &["jobs"]) {
        ask(fixture, answers, "/jobs/queue/watch", Some(json!({"id": view["job"]["id"]})));
    }

    // The other user has running jobs, whose hours keep growing.
    let accounting =
        fixture.request("GET", "/jobs/queue/accounting?from=0&to=2000000000", "").expect("an answer");
    let of_admin = accounting.as_array().expect("rows").iter().find(|row| row["user"] == "admin");
    answers.insert("the admin's accounting".to_owned(), of_admin.expect("a row").clone());
}

fn remove_field(value: &mut Value, name: &str) {
    match value {
        Value::Object(fields) => {
            fields.remove(name);
            fields.values_mut().for_each(|field| remove_field(field, name));
        }
        Value::Array(elements) => elements.iter_mut().for_each(|element| remove_field(element, name)),
        _ => {}
    }
}

/// Adds each entry below `dir` to `files`, by its path after `prefix`.
fn list_files(dir: &Path, prefix: &str, files: &mut Answers) {
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        let name = format!("{prefix}{}", path.file_name().expect("a name").display());
        let description = if let Ok(target) = fs::read_link(&path) {
            json!({"link": target})
        } else if path.is_dir() {
            list_files(&path, &format!("{name}/"), files);
            json!("directory")
        } else {
            let is_executable = path.metadata().expect("a file").permissions().mode() & 0o100 != 0;
            let text = fs::read_to_string(&path).expect("text");
            // A line of `results.jsonl` may gain fields.
            let lines =
                text.split('\n').map(|line| serde_json::from_str(line).unwrap_or_else(|_| json!(line)));
            json!({"is_executable": is_executable, "lines": Vec::from_iter(lines)})
        };
        files.insert(name, description);
    }
}
