//! Past events, and the prefix `service:` for tasks.

use mesos_testkit::{Local, SOON, capture, eventually_ok, mesos};

/// Repeats a command until it succeeds and prints `expected`. Returns its stdout and stderr.
#[track_caller]
fn wait_for_output(cluster: &Local, words: &[&str], expected: &str) -> String {
    eventually_ok(SOON, &format!("{words:?} prints `{expected}`"), || {
        let master = format!("127.0.0.1:{}", cluster.port);
        let (code, text) = capture(mesos().args(words).env("MESOS_MASTER", master)).into_trimmed();
        if code == 0 && text.contains(expected) { Ok(text) } else { Err(text) }
    })
}

#[test]
fn a_service_names_its_tasks() {
    let cluster = Local::start(&["--resources=cpus:4;mem:2048"]);
    wait_for_output(
        &cluster,
        &["run", "/shop/web", "--replicas=2", "--", "sh", "-c", "echo hello; sleep 1000"],
        "",
    );
    for (words, expected) in [
        (&["tasks", "service:shop/web"][..], "running"),
        (&["tasks", "show", "service:/shop/web"], "has 2 tasks"),
        (&["logs", "service:/shop/"], "hello"),
        (&["files", "service:/shop/web"], "stderr"),
        (&["cp", "service:/shop/web:stdout", "-"], "hello"),
        (&["exec", "-i=false", "service:/shop/web", "--", "cat", "stdout"], "hello"),
        (&["tasks", "service:web"], "running"),
        (&["tasks", "service:/web"], "no tasks match"),
    ] {
        wait_for_output(&cluster, words, expected);
    }
}

#[test]
fn a_failure_that_nobody_watched_is_in_the_history() {
    let cluster = Local::start(&["--resources=cpus:4;mem:2048"]);
    wait_for_output(&cluster, &["run", "mail", "--cron=@yearly", "--", "echo bounced; exit 3"], "mail");
    wait_for_output(&cluster, &["run", "mail"], "mail");
    wait_for_output(&cluster, &["tasks", "service:mail"], "failed");
    wait_for_output(&cluster, &["files", "service:mail:stdout"], "bounced");
    let events = wait_for_output(&cluster, &["events", "--since=1h", "service:mail"], "status 3");
    for expected in ["/mail", "staging", "has no earlier events"] {
        assert!(events.contains(expected), "{events}");
    }
}
