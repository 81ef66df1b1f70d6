//! An operator drains an agent that runs tasks.

use mesos_api::v1::{DurationInfo, KillPolicy};
use mesos_testkit::framework::Framework;
use mesos_testkit::{Cluster, Daemon, SOON, eventually, get_json, post};
use serde_json::json;

fn call(cluster: &Cluster, kind: &str, agent: &str) -> (u16, String) {
    let mut call = json!({ "type": kind });
    call[kind.to_lowercase()] = json!({ "agent_id": { "value": agent } });
    let headers = [("Content-Type", "application/json")];
    post(cluster.port, "/api/v1", &headers, call.to_string().as_bytes()).expect("an answer")
}

fn agents(cluster: &Cluster, words: &[&str]) -> (Option<i32>, String) {
    let output = cluster.run(&[&["agents"], words].concat());
    (output.code, output.stdout)
}

#[test]
fn operator_drains_and_reactivates_an_agent() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    framework.launch("web", "sleep 1000");
    framework.until("web", "TASK_RUNNING");
    assert_eq!(agents(&cluster, &["drain", "nobody"]).0, Some(3));
    assert_eq!(agents(&cluster, &["drain", "S0"]).0, Some(2), "a program has to say --yes");
    let (code, said) = agents(&cluster, &["drain", "S0", "--yes", "--grace=5secs"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("drained after"), "{said}");
    framework.until("web", "TASK_KILLED");
    assert_eq!(agents(&cluster, &["reactivate", "S0"]).0, Some(0));
    assert_eq!(agents(&cluster, &["deactivate", "S0"]).0, Some(0));
    let text = agents(&cluster, &["state:deactivated"]).1;
    assert!(text.contains("deactivated"), "{text:?}");
}

#[test]
fn drain_kills_tasks_and_blocks_launches_until_reactivation() {
    let cluster = Cluster::open();
    let framework = Framework::start(cluster.port);
    framework.launch("one", "sleep 1000");
    framework.launch("two", "trap 'exit 0' TERM; sleep 1001 & wait");
    framework.until("one", "TASK_RUNNING");
    framework.until("two", "TASK_RUNNING");
    let agent = get_json(cluster.port, "/slaves")["slaves"][0]["id"].as_str().expect("an id").to_owned();
    assert_eq!(call(&cluster, "DRAIN_AGENT", "nobody").0, 400);
    assert_eq!(call(&cluster, "DRAIN_AGENT", &agent), (200, String::new()));
    for task in ["one", "two"] {
        let killed = framework.until(task, "TASK_KILLED");
        assert_eq!(killed.reason().as_str_name(), "REASON_SLAVE_DRAINING".replace("SLAVE", "AGENT"));
    }
    let state = || get_json(cluster.port, "/views/agents")["rows"][0]["state"].clone();
    eventually(SOON, "it is drained", || state() == "drained");
    let since =
        || get_json(cluster.port, "/slaves")["slaves"][0]["estimated_drain_start_time_seconds"].as_f64();
    assert!(since().is_some_and(|since| since > 1e9));
    framework.launch("later", "true");
    assert_eq!(call(&cluster, "REACTIVATE_AGENT", &agent).0, 200);
    eventually(SOON, "it is active", || state() == "active");
    assert_eq!(since(), None);
    framework.until("later", "TASK_FINISHED");
}

#[test]
fn a_cancelled_drain_launches_tasks_while_the_old_ones_terminate() {
    let cluster = Cluster::open();
    let (framework, dir) = (Framework::start(cluster.port), cluster.dir.path().display());
    let script = format!(
        "trap 'touch {dir}/killed' TERM; touch {dir}/ready; until [ -e {dir}/end ]; do sleep 0.1; done"
    );
    framework.launch_with("slow", &script, |task| {
        task.kill_policy =
            Some(KillPolicy { grace_period: Some(DurationInfo { nanoseconds: 600_000_000_000 }) });
    });
    eventually(SOON, "it runs", || cluster.dir.path().join("ready").exists());
    let mut drain = Daemon::start(cluster.command().args(["agents", "drain", "S0", "--yes", "--gone"]));
    eventually(SOON, "it is killed", || cluster.dir.path().join("killed").exists());
    let agent = get_json(cluster.port, "/slaves")["slaves"][0]["id"].as_str().expect("an id").to_owned();
    assert_eq!(call(&cluster, "REACTIVATE_AGENT", &agent).0, 400, "as in Apache Mesos");

    assert_eq!(agents(&cluster, &["reactivate", "S0"]).0, Some(0));
    assert_eq!(drain.wait(SOON).code(), Some(6));
    framework.launch("later", "true");
    framework.until("later", "TASK_FINISHED");
    std::fs::write(cluster.dir.path().join("end"), "").expect("written");
    assert_eq!(framework.until("slow", "TASK_KILLED").reason().as_str_name(), "REASON_AGENT_DRAINING");
    assert_eq!(get_json(cluster.port, "/views/agents")["rows"][0]["state"], "active");
}
