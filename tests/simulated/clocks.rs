//! A wrong wall clock is reported, does not lead, and disturbs no service.

use std::time::Duration;

use libprocess::http::Method;
use serde_json::json;

use crate::services::{TIMEOUT, change, cluster};
use crate::world::SimulatedCluster;

const YEAR: Duration = Duration::from_hours(365 * 24);
const REPORTED_WITHIN: Duration = Duration::from_secs(15);

fn problems(world: &mut SimulatedCluster) -> String {
    world.run_for(REPORTED_WITHIN);
    let (status, problems) = world.ask(Method::GET, "/views/problems", "", TIMEOUT).unwrap();
    assert!(status.is_success(), "{problems}");
    problems
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn only_the_daemon_with_the_wrong_clock_is_reported() {
    let mut world = cluster(1);
    // The masters' clocks would drift apart by seconds.
    for node in world.daemon_nodes() {
        let now = world.sim.now();
        world.sim.clock(node).rate(1.0).set_wall_time(now);
    }
    let app = json!({ "id": "web", "cmd": "sleep", "cpus": 1, "mem": 64, "instances": 2 });
    change(&mut world, &Method::POST, "/services/v2/apps", &app);
    for node in world.daemon_nodes() {
        let leader = world.leader_node();
        for direction in ["ahead", "behind"] {
            let now = world.sim.now();
            world.sim.clock(node).set_wall_time(if direction == "ahead" { now + YEAR } else { now - YEAR });
            let found = problems(&mut world);
            assert_eq!(found.matches("The clock of").count(), 1, "{found}");
            assert!(found.contains(&format!("is 365 days {direction}")), "{found}");
            assert_eq!(world.leader_node() != leader, Some(node) == leader, "only a wrong leader yields");
        }
        let now = world.sim.now();
        world.sim.clock(node).set_wall_time(now);
        assert!(!problems(&mut world).contains("The clock of"));
    }
    assert_eq!(world.tasks(), (2, 2));
}
