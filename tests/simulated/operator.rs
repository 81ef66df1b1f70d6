//! The leader crashes during or just after an operator call. Every acknowledged call must be visible on the
//! next leader.

use std::time::Duration;

use libprocess::http::StatusCode;
use serde_json::{Value, json};

use crate::world::{N_AGENTS, SimulatedCluster};

/// Most requests take a few milliseconds.
const DIES_WITHIN_MS: u64 = 40;
const TIMEOUT: Duration = Duration::from_secs(60);

/// An operator call, and how to verify that it took effect.
struct Request {
    call: Value,
    /// The call that reads the result.
    read: &'static str,
    /// Text that must be present in the response, or absent, depending on `is_there`.
    text: String,
    is_there: bool,
    /// The call also counts as applied if this agent is gone.
    or_gone: Option<String>,
}

fn request(kind: &str, part: Value, read: &'static str, text: impl Into<String>, is_there: bool) -> Request {
    let call = json!({ "type": kind, kind.to_lowercase(): part });
    Request { call, read, text: text.into(), is_there, or_gone: None }
}

/// Returns every kind of operator call, in an order in which each is valid.
fn requests(agents: &[String]) -> Vec<Request> {
    let id = |n: usize| json!({ "value": agents[n] });
    let disk = |mb: u32| {
        let reservations = json!([{ "type": "DYNAMIC", "role": "db" }]);
        json!({ "name": "disk", "type": "SCALAR", "scalar": { "value": mb }, "reservations": reservations })
    };
    let volume = |mb: u32| {
        let mut volume = disk(mb);
        volume["disk"] =
            json!({ "persistence": { "id": "v" }, "volume": { "container_path": "data", "mode": "RW" } });
        volume
    };
    let mut refined = disk(23);
    refined["reservations"] =
        json!([{ "type": "DYNAMIC", "role": "db" }, { "type": "DYNAMIC", "role": "db/logs" }]);
    let on_first = |mut part: Value| {
        part["agent_id"] = id(0);
        part
    };
    let amount = |mb: u32| format!(r#""value":{mb}.0"#);
    let machines = json!([{ "hostname": "spare" }]);
    let window = json!({ "machine_ids": machines, "unavailability": { "start": { "nanoseconds": 1 } } });
    let quota = json!({ "quota_configs": [{ "role": "db", "limits": { "cpus": { "value": 3 } } }] });
    let (agent, schedule, state) = ("GET_AGENTS", "GET_MAINTENANCE_SCHEDULE", "GET_MAINTENANCE_STATUS");
    let of = |n: usize| json!({ "agent_id": id(n) });
    vec![
        request("UPDATE_QUOTA", quota, "GET_QUOTA", r#""role":"db""#, true),
        request(
            "UPDATE_WEIGHTS",
            json!({ "weight_infos": [{ "role": "db", "weight": 2.5 }] }),
            "GET_WEIGHTS",
            "2.5",
            true,
        ),
        request("RESERVE_RESOURCES", on_first(json!({ "resources": [disk(71)] })), agent, amount(71), true),
        request("RESERVE_RESOURCES", on_first(json!({ "resources": [refined] })), agent, "db/logs", true),
        request("UNRESERVE_RESOURCES", on_first(json!({ "resources": [refined] })), agent, "db/logs", false),
        request("CREATE_VOLUMES", on_first(json!({ "volumes": [volume(11)] })), agent, amount(11), true),
        request(
            "GROW_VOLUME",
            on_first(json!({ "volume": volume(11), "addition": disk(6) })),
            agent,
            amount(17),
            true,
        ),
        request(
            "SHRINK_VOLUME",
            on_first(json!({ "volume": volume(17), "subtract": { "value": 4 } })),
            agent,
            amount(13),
            true,
        ),
        request("DESTROY_VOLUMES", on_first(json!({ "volumes": [volume(13)] })), agent, "persistence", false),
        request("UNRESERVE_RESOURCES", on_first(json!({ "resources": [disk(71)] })), agent, "DYNAMIC", false),
        request(
            "UPDATE_MAINTENANCE_SCHEDULE",
            json!({ "schedule": { "windows": [window] } }),
            schedule,
            "spare",
            true,
        ),
        request("START_MAINTENANCE", json!({ "machines": machines }), state, "down_machines", true),
        request("STOP_MAINTENANCE", json!({ "machines": machines }), schedule, "spare", false),
        request("DEACTIVATE_AGENT", of(1), agent, r#""deactivated":true"#, true),
        request("REACTIVATE_AGENT", of(1), agent, r#""deactivated":true"#, false),
        request("DRAIN_AGENT", of(2), agent, "drain_info", true),
        request("REACTIVATE_AGENT", of(2), agent, "drain_info", false),
        request("MARK_AGENT_GONE", of(3), agent, &*agents[3], false),
        // The effects of the first two calls have survived every failover.
        request("UPDATE_WEIGHTS", json!({ "weight_infos": [] }), "GET_WEIGHTS", "2.5", true),
        request("REMOVE_QUOTA", json!({ "role": "db" }), "GET_QUOTA", r#""role":"db""#, false),
    ]
}

impl SimulatedCluster {
    /// Advances time until a leader has all agents registered.
    fn wait_for_leader(&mut self) {
        let end = self.sim.now() + TIMEOUT;
        while !self.is_complete() {
            assert!(self.sim.now() < end, "no leader, or agents are missing (seed {})", self.sim.seed().0);
            self.run_for(Duration::from_millis(20));
        }
    }

    fn shows(&mut self, request: &Request) -> bool {
        loop {
            self.wait_for_leader();
            if let Some((StatusCode::OK, said)) = self.call(&json!({ "type": request.read }), TIMEOUT) {
                let is_gone = request.or_gone.as_ref().is_some_and(|id| !said.contains(id));
                return is_gone || said.contains(&request.text) == request.is_there;
            }
        }
    }

    /// Retries a call until it is applied, crashing the leader once.
    fn apply_with_failover(&mut self, request: &Request) {
        let seed = self.sim.seed().0;
        let dies_after = Duration::from_millis(self.draw(0..DIES_WITHIN_MS));
        let mut answer = self.call(&request.call, dies_after);
        self.replace_leader();
        let end = self.sim.now() + TIMEOUT;
        loop {
            let is_done = matches!(answer, Some((StatusCode::OK | StatusCode::ACCEPTED, _)));
            let is_shown = self.shows(request);
            assert!(is_shown || !is_done, "seed {seed}: {} was done, and is not any more", request.call);
            if is_shown {
                return;
            }
            assert!(self.sim.now() < end, "seed {seed}: {} is answered with {answer:?}", request.call);
            answer = self.call(&request.call, TIMEOUT);
        }
    }
}

/// Runs one cluster.
pub fn run(seed: u64) {
    let mut world = SimulatedCluster::new(seed);
    world.run_for(Duration::from_secs(3));
    world.wait_for_leader();
    let agents: Vec<_> = (0..N_AGENTS).map(|n| world.agent_id(n).expect("it is registered")).collect();
    world.mark_gone_requested.push(agents[3].clone());
    let ids: Vec<_> = agents.iter().map(ToString::to_string).collect();
    for request in requests(&ids) {
        world.apply_with_failover(&request);
    }
    world.mark_gone_requested.push(agents[2].clone());
    drain_and_mark_gone(&mut world, &ids[2]);
    guarantee(&mut world);
}

/// A later leader finishes the drain and marks the agent as gone.
fn drain_and_mark_gone(world: &mut SimulatedCluster, id: &str) {
    let part =
        json!({ "agent_id": { "value": id }, "max_grace_period": { "seconds": 7 }, "mark_gone": true });
    let drain = request("DRAIN_AGENT", part.clone(), "GET_AGENTS", r#""nanoseconds":7000000000"#, true);
    world.apply_with_failover(&Request { or_gone: Some(id.to_owned()), ..drain });
    let (gone, end) = (request("DRAIN_AGENT", part, "GET_AGENTS", id, false), world.sim.now() + TIMEOUT);
    while !world.shows(&gone) {
        assert!(world.sim.now() < end, "seed {}: the drained agent is not gone", world.sim.seed().0);
        world.run_for(Duration::from_millis(100));
    }
}

/// Each new leader checks guarantees against the agents. Only top-level roles have any.
fn guarantee(world: &mut SimulatedCluster) {
    let of = |role: &str, cpus: u32, force: bool| {
        let configs = json!([{ "role": role, "guarantees": { "cpus": { "value": cpus } } }]);
        let part = json!({ "quota_configs": configs, "force": force });
        request("UPDATE_QUOTA", part, "GET_QUOTA", format!(r#""value":{cpus}.0"#), true)
    };
    world.apply_with_failover(&of("eng", 2, false));
    for refused in [of("eng", 999, false), of("eng/ml", 1, true)] {
        let answer = world.call(&refused.call, TIMEOUT);
        assert!(matches!(answer, Some((StatusCode::BAD_REQUEST, _))), "{}: {answer:?}", refused.call);
        assert!(!world.shows(&refused));
    }
    world.apply_with_failover(&of("eng", 999, true));
}
