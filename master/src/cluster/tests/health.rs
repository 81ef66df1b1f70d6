//! Agents that report conditions.

use mesos_api::internal::{AgentCondition, AgentHealthMessage, agent_condition};

use super::*;
use crate::cluster::records::agent::Agent;

fn full_disk() -> Vec<AgentCondition> {
    vec![AgentCondition { r#type: Some(agent_condition::Type::DiskSpace.into()), message: "full".into() }]
}

fn agent(world: &ClusterFixture) -> &Agent {
    world.cluster.agents.get(&id("S0").into()).unwrap()
}

/// Reports the conditions of S0 from the agent at port `n`.
fn report(world: &mut ClusterFixture, n: u16, conditions: Vec<AgentCondition>) -> &Agent {
    world.cluster.agent_health(
        &pid(n),
        AgentHealthMessage { agent_id: id("S0").into(), conditions, ..Default::default() },
    );
    world.settle();
    agent(world)
}

#[test]
fn an_unhealthy_agent_loses_its_offers_and_keeps_its_tasks() {
    let mut world = ClusterFixture::running(framework());
    assert_eq!(agent(world.offer("S0", "cpus:1")).offers.len(), 1);
    let unhealthy = report(&mut world, 1, full_disk());
    assert_eq!((unhealthy.active, unhealthy.offers.len(), unhealthy.tasks.len()), (false, 0, 1));
    assert!(report(&mut world, 1, vec![]).active);
}

#[test]
fn health_and_deactivation_are_independent() {
    let mut world = ClusterFixture::running(framework());
    world.cluster.deactivate_agent(&id("S0").into()).unwrap();
    report(&mut world, 1, full_disk());
    assert!(!report(&mut world, 1, vec![]).active);
    report(&mut world, 1, full_disk());
    world.cluster.reactivate_agent(&id("S0").into()).unwrap();
    world.settle();
    assert!(!agent(&world).active);
    assert!(report(&mut world, 1, vec![]).active);
}

#[test]
fn a_reregistration_replaces_the_conditions() {
    let mut world = ClusterFixture::running(framework()).failover();
    for conditions in [full_disk(), full_disk(), vec![]] {
        let is_healthy = conditions.is_empty();
        world.come_back(1, ReregisterSlaveMessage { conditions, ..reregistration("S0", vec![]) });
        assert_eq!(agent(&world).active, is_healthy);
        world.cluster.agent_exited(&pid(1));
    }
}

#[test]
fn a_report_is_bounded_and_only_accepted_from_its_agent() {
    let mut world = ClusterFixture::running(framework());
    assert!(report(world.agent(2, "cpus:1"), 2, full_disk()).active);
    let huge = AgentCondition { r#type: None, message: "x".repeat(9000) };
    let kept = &report(&mut world, 1, vec![huge; 100]).conditions;
    assert_eq!((kept.len(), &kept[0].message), (8, &"x".repeat(512)));
}
