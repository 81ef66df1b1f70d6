//! An operator drains an agent that runs tasks.

use mesos_testkit::framework::Framework;
use mesos_testkit::{Cluster, SOON, eventually, get_json, post};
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
