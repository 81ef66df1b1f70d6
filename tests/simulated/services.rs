//! Services under repeated leader crashes: each instance starts exactly once, and none is lost.

use std::time::Duration;

use libprocess::http::Method;
use serde_json::{Value, json};

use crate::world::{AGENT_TIMEOUT, N_AGENTS, SimulatedCluster};

pub const TIMEOUT: Duration = Duration::from_secs(120);
const INSTANCES: usize = 9;

/// Retries a change until a leader accepts it or reports that it already exists.
pub fn change(world: &mut SimulatedCluster, method: &Method, path: &str, body: &Value) {
    let end = world.sim.now() + TIMEOUT;
    loop {
        let answer = world.ask(method.clone(), path, &body.to_string(), Duration::from_secs(5));
        match answer {
            Some((status, _)) if status.is_success() || status.as_u16() == 409 => return,
            _ => assert!(world.sim.now() < end, "seed {}: {answer:?}", world.sim.seed().0),
        }
        world.run_for(Duration::from_millis(200));
    }
}

/// Crashes leaders at random times, then waits for the deployment to finish.
fn complete(world: &mut SimulatedCluster, n_deaths: u64, n_instances: usize) {
    for _ in 0..n_deaths {
        let pause = Duration::from_millis(world.draw(1..3_000));
        world.run_for(pause);
        world.replace_leader();
    }
    let end = world.sim.now() + TIMEOUT;
    loop {
        let deployments = world.ask(Method::GET, "/services/v2/deployments", "", Duration::from_secs(5));
        let is_complete =
            deployments.as_ref().is_some_and(|(status, text)| status.is_success() && text == "[]");
        if is_complete && world.tasks().0 == n_instances {
            return;
        }
        let seed = world.sim.seed().0;
        assert!(world.sim.now() < end, "seed {seed}: {} tasks run, {deployments:?}", world.tasks().0);
        world.run_for(Duration::from_millis(200));
    }
}

/// Returns a cluster with a leader and all agents registered.
pub fn cluster(seed: u64) -> SimulatedCluster {
    let mut world = SimulatedCluster::with_services(seed);
    let end = world.sim.now() + TIMEOUT;
    while !world.is_complete() {
        assert!(world.sim.now() < end, "seed {seed}: no leader with all agents");
        world.run_for(Duration::from_millis(100));
    }
    world
}

pub fn run(seed: u64) {
    let mut world = cluster(seed);
    let app = json!({ "id": "web", "cmd": "sleep", "cpus": 1, "mem": 64, "instances": INSTANCES });
    change(&mut world, &Method::POST, "/services/v2/apps", &app);
    complete(&mut world, 3, INSTANCES);
    assert_eq!(world.tasks(), (INSTANCES, INSTANCES), "seed {seed}: some were started twice");
    // Replaces every instance. The agents have room for seven more.
    change(&mut world, &Method::PUT, "/services/v2/apps/web", &json!({ "cmd": "sleep well" }));
    complete(&mut world, 3, INSTANCES);
    assert_eq!(world.tasks().1, 2 * INSTANCES, "seed {seed}: some were started twice");
    change(&mut world, &Method::PUT, "/services/v2/apps/web", &json!({ "instances": 2 }));
    complete(&mut world, 1, 2);
}

/// What the quota leaves fits into one offer, so the allocator offers one agent at a time.
pub fn spread_under_quota(seed: u64) {
    let mut world = cluster(seed);
    let quota = json!({ "role": "eng", "limits": { "cpus": { "value": 3 } } });
    let call = json!({ "type": "UPDATE_QUOTA", "update_quota": { "quota_configs": [quota] } });
    change(&mut world, &Method::POST, "/api/v1", &call);
    for (n, cmd) in ["sleep", "sleep well", "sleep better"].into_iter().enumerate() {
        let app = json!({
            "role": "eng", "cmd": cmd, "cpus": 0.5, "mem": 64, "instances": N_AGENTS,
            "upgradeStrategy": { "minimumHealthCapacity": 1, "maximumOverCapacity": 0 },
        });
        change(&mut world, &Method::PUT, "/services/v2/apps/eng/web", &app);
        complete(&mut world, 0, N_AGENTS);
        assert_eq!(world.tasks().1, (n + 1) * N_AGENTS, "seed {seed}");
        let n_running: Vec<_> =
            world.computers().iter().map(|it| it.tasks.lock().running().count()).collect();
        assert_eq!(n_running, [1; N_AGENTS], "seed {seed}: version {n} is not spread");
    }
}

pub fn lose_leader_and_agent(seed: u64) {
    let mut world = cluster(seed);
    // Two instances do not fit on one agent, so every agent gets one.
    let app = json!({ "id": "web", "cmd": "sleep", "cpus": 3, "mem": 64, "instances": N_AGENTS });
    change(&mut world, &Method::POST, "/services/v2/apps", &app);
    complete(&mut world, 0, N_AGENTS);
    // These fill the agents. Stopping the first app then makes room for a replacement.
    let app = json!({ "id": "api", "cmd": "sleep", "cpus": 1, "mem": 64, "instances": N_AGENTS });
    change(&mut world, &Method::POST, "/services/v2/apps", &app);
    complete(&mut world, 0, 2 * N_AGENTS);
    change(&mut world, &Method::PUT, "/services/v2/apps/web", &json!({ "instances": 0 }));
    complete(&mut world, 0, N_AGENTS);

    world.crash_leader_and_an_agent();
    world.run_for(AGENT_TIMEOUT);
    assert_eq!(world.tasks().1, 2 * N_AGENTS, "seed {seed}: replaced too early");
    world.run_for(Duration::from_secs(5));
    assert_eq!(world.tasks().1, 2 * N_AGENTS + 1, "seed {seed}: not replaced");
}
