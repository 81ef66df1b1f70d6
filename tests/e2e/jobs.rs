//! Scheduled apps and the common task flags, end to end.

use std::process::{Command, Stdio};

use mesos_testkit::{Cluster, SOON, capture, eventually};

/// Runs `mesos WORDS` in a directory. Returns the exit code and the combined stdout and stderr.
fn mesos(cluster: &Cluster, directory: &std::path::Path, words: &[&str]) -> (i32, String) {
    capture(&mut command(cluster, directory, words)).into_trimmed()
}

fn command(cluster: &Cluster, directory: &std::path::Path, words: &[&str]) -> Command {
    let mut command = cluster.command();
    command.args(words);
    command.current_dir(directory).stdin(Stdio::null());
    command
}

#[test]
fn a_scheduled_app_runs_on_demand_but_never_twice_at_once() {
    let directory = mesos_testkit::shared_dir();
    let (path, cluster) = (directory.path(), Cluster::start());
    let waits = format!("until rm {}/go; do sleep 0.1; done", path.display());
    for (words, code, said) in [
        (&["ps"][..], 0, "no services or jobs"),
        (&["run", "report", "--cron=* *", "--", "true"], 2, "must have 5 fields"),
        (&["run", "report", "--time-zone=UTC", "--", "true"], 2, "--cron"),
        (&["run", "report", "--cron=@yearly", "--time-zone=Asia/Tokyo", "--", &waits], 0, "/report"),
        (&["run", "--update", "report", "--cron=0 0 29 2 *"], 0, "0 0 29 2 *"),
        (&["run", "--update", "report", "--time-zone=Asia/Seoul"], 0, "Asia/Seoul"),
        (&["ps", "list", "rep"], 0, "0 0 29 2 * in Asia/Seoul"),
        (&["run", "none"], 2, "no stack, service or job is named `none`"),
        (&["run", "report"], 0, "/report: run started"),
        (&["run", "report"], 6, "has not finished its previous run"),
        (&["restart", "report", "--yes"], 6, "is in a scheduled run"),
    ] {
        let (is, text) = mesos(&cluster, path, words);
        assert!(is == code && text.contains(said), "{words:?}: {is}, {text}");
    }
    let status = || cluster.get("/services/v1/services")["rows"][0]["schedule"].take();
    // Midnight in Seoul is 15:00 UTC on the day before.
    assert!(status()["next_run_at"].as_str().unwrap().contains("-02-28T15:00"), "{}", status());
    std::fs::write(path.join("go"), "").unwrap();
    eventually(SOON, "the run has succeeded", || status()["n_successes"] == 1);
}

#[test]
fn all_commands_take_the_same_task_flags() {
    let directory = mesos_testkit::shared_dir();
    let path = directory.path();
    let cluster = Cluster::builder().agent_flags(&["--resources=cpus:4;mem:8192"]).start();
    let commands: [(&[&str], _); 4] = [
        (&["execute"], ""),
        (&["submit"], ""),
        (&["run", "web"], "sleep 1000"),
        (&["run", "nightly", "--cron=@yearly"], ""),
    ];
    for (words, then) in commands {
        let line = format!("echo \"$A\" > '{}'; {then}", path.join(words.join("-")).display());
        let flags = ["--env", "A=b=c d", "--cpus", "0.5", "--mem", "1.5G", "--", &line];
        let (code, text) = mesos(&cluster, path, &[words, &flags].concat());
        assert_eq!(code, 0, "{words:?}: {text}");
    }
    assert_eq!(mesos(&cluster, path, &["run", "nightly"]).0, 0);
    for (words, _) in commands {
        eventually(SOON, words[0], || {
            std::fs::read_to_string(path.join(words.join("-"))).is_ok_and(|it| it == "b=c d\n")
        });
    }
    let shown = mesos(&cluster, path, &["show", "nightly"]).1;
    assert!(shown.contains("cpus 0.5, 1,536 MB"), "{shown}");
    for (words, expected) in [
        (&["execute", "--", "sh", "-c", "exit 42"][..], 42),
        (&["execute", "--", "kill -TERM $$"], 143),
        (&["execute", r#"--env={"A":"7"}"#, "--command=exit $A"], 7),
    ] {
        let (code, text) = mesos(&cluster, path, words);
        assert_eq!(code, expected, "{words:?}: {text}");
    }
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn runs_go_on_after_a_launch_is_lost_with_the_master_and_the_agent() {
    let (mut cluster, shared) = (Cluster::start(), mesos_testkit::shared_dir());
    let ticks = shared.path().join("ticks");
    cluster.ok(&[
        "run",
        "tick",
        "--cpus=0.1",
        "--cron=@yearly",
        "--",
        &format!("echo >> {}", ticks.display()),
    ]);
    cluster.agents[0].signal("-STOP");
    cluster.ok(&["run", "tick"]);
    eventually(SOON, "the launch is on its way", || {
        cluster.get("/state")["frameworks"][0]["tasks"][0]["state"] == "TASK_STAGING"
    });
    cluster.agents[0].kill();
    cluster.start_master(0);
    eventually(SOON, "the scheduler serves", || cluster.get("/services/v2/deployments").is_array());
    cluster.start_agent(0);
    eventually(SOON, "two more runs have ended", || {
        // Refused while the previous run is active.
        cluster.run(&["run", "tick"]);
        std::fs::read(&ticks).is_ok_and(|ticks| ticks.len() >= 2)
    });
}
