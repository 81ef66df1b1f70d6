//! Scheduled jobs and the common task flags, end to end.

use std::process::{Command, Stdio};

use mesos_testkit::{Daemon, Local, SOON, capture, eventually, free_port, get_json};

/// Runs `mesos WORDS` in a directory. Returns the exit code and the combined stdout and stderr.
fn mesos(cluster: &Local, directory: &std::path::Path, words: &[&str]) -> (i32, String) {
    capture(&mut command(cluster, directory, words)).into_trimmed()
}

fn command(cluster: &Local, directory: &std::path::Path, words: &[&str]) -> Command {
    let mut command = mesos_testkit::mesos();
    command.args(words).env("MESOS_MASTER", format!("127.0.0.1:{}", cluster.port));
    command.current_dir(directory).stdin(Stdio::null());
    command
}

#[test]
fn jobs_run_by_schedule_after_others_and_by_hand() {
    let directory = mesos_testkit::shared_dir();
    let path = directory.path();
    let cluster = Local::start(&["--resources=cpus:4;mem:2048", "--services=false"]);
    let port = free_port();
    let is_connected = || {
        let frameworks = get_json(cluster.port, "/frameworks");
        let frameworks = frameworks["frameworks"].as_array().cloned().unwrap_or_default();
        frameworks.iter().any(|it| it["name"] == "metronome" && it["active"] == true)
    };
    let start = || {
        let words = ["service", "--ip=127.0.0.1", "--work_dir=services", &format!("--port={port}")];
        let service = Daemon::start(command(&cluster, path, &words).stdout(Stdio::null()));
        eventually(SOON, "the scheduler of jobs is connected", is_connected);
        service
    };
    assert_eq!(mesos(&cluster, path, &["jobs"]), (0, "no jobs".to_owned()));
    let (code, text) = mesos(&cluster, path, &["jobs", "run", "first"]);
    assert_eq!((code, text.contains("no job scheduler runs")), (3, true), "{text}");
    let mut service = start();
    let ran = path.join("ran");
    let note = |what: &str| format!("--command=echo {what} >> {}", ran.display());
    for (words, code, said) in [
        (vec!["jobs", "add", "first", &note("first")], 0, "first: added"),
        (vec!["jobs", "add", "first", &note("first")], 0, "first: changed"),
        (vec!["jobs", "add", "second", &note("second"), "--after=first"], 0, "second: added"),
        (vec!["jobs", "add", "third", "--command=x", "--after=none"], 2, "job `none` does not exist"),
        (vec!["jobs", "add", "third", "--command=x", "--cron=* *"], 2, "must have 5 fields"),
        (vec!["jobs", "add", "long", "--command=sleep 1000", "--cron=0 0 1 1 *"], 0, "long: added"),
        (vec!["jobs", "run", "none"], 3, "Job 'none' does not exist"),
        (vec!["jobs", "remove", "none", "--dry-run"], 3, "Job 'none' does not exist"),
        (vec!["jobs", "remove", "first", "--yes"], 6, "needed by second"),
        (vec!["jobs", "stop", "first"], 3, "no run to stop"),
        (vec!["jobs", "list", "fir"], 0, "first"),
        (vec!["jobs", "add", "third", "--command=x", "--resources=cpus:1;mem:64;ports:[1-2]"], 2, "`ports`"),
        (vec!["jobs", "run", "first", "long"], 0, "long: run "),
    ] {
        let (is, text) = mesos(&cluster, path, &words);
        assert_eq!(is, code, "{words:?}: {is}, {text}");
        assert!(text.contains(said), "{words:?}: {is}, {text}");
    }
    let has_run = || std::fs::read_to_string(&ran).is_ok_and(|text| text == "first\nsecond\n");
    eventually(SOON, "the second job runs after the first", has_run);
    let job = |name: &str| get_json(port, &format!("/v1/jobs/{name}?embed=historySummary&embed=activeRuns"));
    eventually(SOON, "the long one runs", || job("long")["activeRuns"][0]["status"] == "ACTIVE");

    // The scheduler is killed, and recovers the run after a restart.
    service.signal("-KILL");
    service.wait(SOON);
    eventually(SOON, "the master has noticed the disconnect", || !is_connected());
    let _service = start();
    assert_eq!(job("first")["historySummary"]["successCount"], 1);
    assert_eq!(job("long")["activeRuns"][0]["status"], "ACTIVE");
    let (code, text) = mesos(&cluster, path, &["jobs", "stop", "long"]);
    assert_eq!((code, text.contains("pass --yes")), (2, true), "{text}");
    assert_eq!(
        mesos(&cluster, path, &["jobs", "stop", "long", "--yes"]),
        (0, "long: stopping 1 run".to_owned())
    );
    eventually(SOON, "it has ended", || job("long")["historySummary"]["failureCount"] == 1);
    let (_, list) = mesos(&cluster, path, &["jobs", "-o", "name"]);
    assert_eq!(list, "first\nlong\nsecond");
    let (_, shown) = mesos(&cluster, path, &["jobs", "show", "second"]);
    assert!(shown.contains("after first"), "{shown}");
    assert!(shown.contains("finished"), "{shown}");
    assert_eq!(mesos(&cluster, path, &["jobs", "remove", "long", "--yes"]), (0, "long: removed".to_owned()));

    let own = br#"{"id": "own", "run": {"cmd": "old", "cpus": 1, "mem": 32, "disk": 0, "user": "nobody", "env": {"A": "1"}}}"#;
    let created = mesos_testkit::post(port, "/v1/jobs", &[("Content-Type", "application/json")], own);
    assert_eq!(created.expect("an answer").0, 201);
    assert_eq!(
        mesos(&cluster, path, &["jobs", "add", "own", "--command=new"]),
        (0, "own: changed".to_owned())
    );
    let run = &job("own")["run"];
    assert_eq!([&run["cmd"], &run["user"], &run["env"]["A"]], ["new", "nobody", "1"]);
}

#[test]
fn a_job_of_chronos_fails_when_it_takes_too_long() {
    let cluster = Local::start(&["--resources=cpus:1;mem:512;disk:512", "--services_port=0"]);
    eventually(SOON, "the scheduler serves", || get_json(cluster.port, "/jobs/v1/jobs").is_array());
    let job = br#"{"name": "slow", "command": "sleep 1000", "schedule": "R1//PT1H", "retries": 0, "maxCompletionTime": 1}"#;
    let (status, why) =
        mesos_testkit::post(cluster.port, "/jobs/v1/scheduler/iso8601", &[], job).expect("an answer");
    assert_eq!(status, 204, "{why}");
    eventually(SOON, "it has failed", || {
        get_json(cluster.port, "/jobs/v1/scheduler/jobs")[0]["errorCount"] == 1
    });
}

#[test]
fn all_commands_take_the_same_task_flags() {
    let directory = mesos_testkit::shared_dir();
    let path = directory.path();
    let cluster = Local::start(&["--resources=cpus:4;mem:8192"]);
    let commands: [(&[&str], _); 4] = [
        (&["execute"], ""),
        (&["submit"], ""),
        (&["run", "web"], "sleep 1000"),
        (&["jobs", "add", "nightly", "--cron=@daily", "--forbid_overlap"], ""),
    ];
    for (words, then) in commands {
        let line = format!("echo \"$A\" > {}; {then}", path.join(words[0]).display());
        let flags = ["--env", "A=b=c d", "--cpus", "0.5", "--mem", "1.5G", "--", &line];
        let (code, text) = mesos(&cluster, path, &[words, &flags].concat());
        assert_eq!(code, 0, "{words:?}: {text}");
    }
    assert_eq!(mesos(&cluster, path, &["jobs", "run", "nightly"]).0, 0);
    for (words, _) in commands {
        eventually(SOON, words[0], || {
            std::fs::read_to_string(path.join(words[0])).is_ok_and(|it| it == "b=c d\n")
        });
    }
    let shown = mesos(&cluster, path, &["jobs", "show", "nightly"]).1;
    assert!(shown.contains("cpus:0.5;mem:1536"), "{shown}");
    assert_eq!(get_json(cluster.port, "/jobs/v1/jobs/nightly/schedules")[0]["concurrencyPolicy"], "FORBID");
    for (words, expected) in [
        (&["execute", "--", "sh", "-c", "exit 42"][..], 42),
        (&["execute", "--", "kill -TERM $$"], 143),
        (&["execute", r#"--env={"A":"7"}"#, "--command=exit $A"], 7),
    ] {
        let (code, text) = mesos(&cluster, path, words);
        assert_eq!(code, expected, "{words:?}: {text}");
    }
}
