//! Rejected operator calls change nothing, and their errors name the invalid field.

use serde_json::{Value, json};

use super::{SecuredMaster, calls};
use crate::support::*;

impl SecuredMaster {
    /// Returns all state that operators can modify. Offers are transient and excluded.
    pub(super) fn settings(&self) -> Vec<Value> {
        let read = |kind: &str| -> Value {
            let (_, text) = self.ask("admin", "a", "POST", "/api/v1", &json!({ "type": kind }).to_string());
            serde_json::from_str(&text).unwrap()
        };
        let kinds = [
            "GET_QUOTA",
            "GET_WEIGHTS",
            "GET_MAINTENANCE_SCHEDULE",
            "GET_MAINTENANCE_STATUS",
            "GET_LOGGING_LEVEL",
        ];
        let mut all = kinds.map(read).to_vec();
        let agent = &read("GET_AGENTS")["get_agents"]["agents"][0];
        all.extend(["total_resources", "deactivated", "drain_info"].map(|field| agent[field].clone()));
        all.push(read("GET_FRAMEWORKS")["get_frameworks"]["frameworks"][0]["framework_info"].clone());
        all
    }
}

#[test]
fn an_unauthorized_call_changes_nothing() {
    let cluster = SecuredMaster::start(|_| {});
    let master = cluster.node.find("master").unwrap();
    let (_agent, seen) = Agent::spawn(&cluster.node, "slave(1)", &master, None);
    let agent = json!({ "agent_id": { "value": seen.expect("registered") } });
    let (_driver, seen) = Driver::spawn(&cluster.node, "driver", &master, framework());
    let framework = json!({ "framework_id": { "value": seen.expect("registered") } });
    let cpu = json!({ "name": "cpus", "type": "SCALAR", "scalar": { "value": 1 } });
    let mut reserved = json!({ "agent_id": agent["agent_id"], "resources": [cpu] });
    reserved["resources"][0]["reservations"] =
        json!([{ "type": "DYNAMIC", "role": "dev", "principal": "NAME" }]);
    let machines = json!([{ "hostname": "h" }]);
    let window = json!({ "machine_ids": machines, "unavailability": { "start": { "nanoseconds": 1 } } });
    for (kind, part) in [
        ("TEARDOWN", framework),
        ("UPDATE_WEIGHTS", json!({ "weight_infos": [{ "role": "prod", "weight": 2 }] })),
        ("SET_QUOTA", json!({ "quota_request": { "role": "dev", "guarantee": [cpu] } })),
        (
            "UPDATE_QUOTA",
            json!({ "quota_configs": [{ "role": "dev", "limits": { "cpus": { "value": 3 } } }] }),
        ),
        ("REMOVE_QUOTA", json!({ "role": "dev" })),
        ("RESERVE_RESOURCES", reserved.clone()),
        ("UNRESERVE_RESOURCES", reserved),
        ("UPDATE_MAINTENANCE_SCHEDULE", json!({ "schedule": { "windows": [window] } })),
        ("START_MAINTENANCE", json!({ "machines": machines })),
        ("STOP_MAINTENANCE", json!({ "machines": machines })),
        ("DEACTIVATE_AGENT", agent.clone()),
        ("REACTIVATE_AGENT", agent.clone()),
        ("MARK_AGENT_GONE", agent),
    ] {
        let call = json!({ "type": kind, kind.to_lowercase(): part }).to_string();
        let ask = |name: &str, secret: &str| {
            cluster.ask(name, secret, "POST", "/api/v1", &call.replace("NAME", name))
        };
        let before = cluster.settings();
        assert_eq!(ask("guest", "g").0, 403, "{kind}");
        assert_eq!(cluster.settings(), before, "{kind}");
        let (status, text) = ask("admin", "a");
        assert!(matches!(status, 200 | 202), "{kind}: {status} {text}");
        assert_ne!(cluster.settings(), before, "{kind} with the right");
    }
}

#[test]
fn every_malformed_call_gets_400_with_the_field() {
    let cluster = SecuredMaster::start(|_| {});
    let (before, mut wrong) = (cluster.settings(), Vec::new());
    let mut check = |call: Value, field: &str| {
        let (status, text) = cluster.ask("admin", "a", "POST", "/api/v1", &call.to_string());
        if status != 400 || !text.contains(field) {
            wrong.push(format!("no `{field}` for {call}: {status} {text}"));
        }
    };
    check(json!({}), "type");
    for (call, ..) in calls() {
        let part = call["type"].as_str().unwrap().to_lowercase();
        let Some(fields) = call[&part].as_object() else { continue };
        check(json!({ "type": call["type"] }), &part);
        for field in fields.keys() {
            let mut call = call.clone();
            // None of these fields is a boolean.
            call[&part][field] = true.into();
            check(call, field);
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(cluster.settings(), before);
}
