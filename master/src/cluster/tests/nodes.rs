//! Agents with certificates of their own.

use mesos_api::v1::AgentId;
use mesos_auth::directory::Directory;

use super::*;

fn managed() -> ClusterConfig {
    ClusterConfig { node_certificates: true, ..cluster_config() }
}

fn node(name: &str, port: u16) -> Upid {
    pid(port).with_certificate(Some(name.into()))
}

/// Every agent claims the same hostname and port.
fn register(world: &mut ClusterFixture, from: &Upid, predecessor: Option<&AgentId>) -> Option<AgentId> {
    let ReregisterSlaveMessage { slave, version, .. } = reregistration("S0", Vec::new());
    let slave = AgentInfo { id: None, port: Some(1), ..slave };
    let last_registration =
        predecessor.map(|id| LastRegistration { agent_id: id.clone(), ..Default::default() });
    world.cluster.register_agent(
        from,
        RegisterSlaveMessage { slave, version, last_registration, ..Default::default() },
    );
    world.settle();
    world.cluster.agents.at(from).cloned()
}

fn reregisters(world: &mut ClusterFixture, from: &Upid, id: &AgentId) -> bool {
    let mut message = reregistration("S0", Vec::new());
    message.slave.id = Some(id.clone());
    world.cluster.reregister_agent(from, message);
    world.settle();
    world.cluster.agents.get(id).is_some_and(|agent| agent.connected)
}

#[test]
fn a_certificate_registers_one_agent_until_it_is_revoked() {
    let mut world = ClusterFixture::with(managed());
    assert_eq!(register(&mut world, &pid(1), None), None);
    let first = register(&mut world, &node("agent:a", 1), None).unwrap();
    let other = register(&mut world, &node("agent:b", 3), None).unwrap();
    assert_eq!(register(&mut world, &node("agent:a", 2), None), None);
    world.cluster.agent_exited(&pid(1));
    assert!(register(&mut world, &node("agent:a", 2), None).is_some());
    assert!(!reregisters(&mut world, &node("agent:a", 1), &first));

    let mut directory = Directory::default();
    directory.nodes.entry("agent:a".to_owned()).or_default().revoked = true;
    world.cluster.remove_revoked_agents(&directory);
    world.settle();
    assert_eq!(world.cluster.agents.registered().keys().collect::<Vec<_>>(), [&other]);
}

#[test]
fn another_node_can_neither_become_nor_displace_an_absent_agent() {
    for has_failed_over in [false, true] {
        let mut world = ClusterFixture::with(managed());
        let victim = register(&mut world, &node("agent:victim", 1), None).unwrap();
        world.cluster.agent_exited(&pid(1));
        if has_failed_over {
            world = world.failover_to(managed());
        }
        assert!(world.cluster.agent_of(&victim, &node("agent:thief", 1)).is_none());
        assert!(!reregisters(&mut world, &node("agent:thief", 1), &victim));
        assert!(register(&mut world, &node("agent:thief", 2), Some(&victim)).is_some());
        let agents = &world.cluster.agents;
        assert!(agents.get(&victim).is_some() || agents.recovered().contains_key(&victim));
        assert!(reregisters(&mut world, &node("agent:victim", 1), &victim));
    }
}
