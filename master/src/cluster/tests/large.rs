//! Batching and limited broadcasts in large clusters.

use super::*;
use crate::cluster::offers::OFFERS_MAX;

/// Returns the number of offers and status updates sent, and whether a timer was started.
fn sent(cluster: &mut Cluster) -> (usize, bool) {
    let effects = cluster.take_effects();
    let count = |effect: &Effect| match effect {
        Effect::SendToFramework { event: FrameworkEvent::Offers(message), .. } => message.offers.len(),
        Effect::SendToFramework { event: FrameworkEvent::Status(_), .. } => 1,
        _ => 0,
    };
    (effects.iter().map(count).sum(), effects.iter().any(|it| matches!(it, Effect::Delay { .. })))
}

#[test]
fn offers_are_batched_with_backpressure() {
    let (mut world, framework_id) = (ClusterFixture::new(), id("0000").into());
    let cluster = &mut world.stream(framework()).agent(1, "cpus:10000").cluster;
    let resources = Resources::parse("cpus:1", "*").unwrap().allocated("*");
    let one = AgentAllocation { agent_id: id("S0").into(), role: "*".into(), resources };
    cluster.offer(&framework_id, vec![one; 2 * OFFERS_MAX + 2]);
    assert_eq!(sent(cluster), (OFFERS_MAX, true));
    cluster.send_offers(&framework_id, OFFERS_MAX);
    assert_eq!(sent(cluster), (OFFERS_MAX, true), "a framework may keep its offers");
    for n in [0, 2 * OFFERS_MAX] {
        cluster.rescind_offer(&id(&format!("O{n}")).into());
    }
    cluster.send_offers(&framework_id, 2 * OFFERS_MAX);
    assert_eq!(sent(cluster), (0, true));
    cluster.send_offers(&framework_id, 2 * OFFERS_MAX - 2);
    assert_eq!(sent(cluster), (1, false), "without the one that was rescinded");
}

#[test]
fn implicit_reconciliation_is_batched_and_repeats_on_request() {
    let (mut world, framework_id) = (ClusterFixture::new(), id("0000").into());
    let tasks = (0..2_001).map(|n| command(&format!("t{n}"), "cpus:1")).collect();
    world
        .stream(framework())
        .agent(1, "cpus:3000")
        .offer("S0", "cpus:3000")
        .accept(&["O0"], vec![launch(tasks)]);
    let cluster = &mut world.cluster;
    (0..3).for_each(|_| cluster.reconcile(&framework_id, &[]));
    for expected in [(2_000, true), (1, true), (2_000, true), (1, false)] {
        assert_eq!(sent(cluster), expected);
        cluster.send_states(&framework_id);
    }
}

#[test]
fn large_cluster_sends_framework_updates_only_to_its_agents() {
    let mut world = ClusterFixture::running(framework());
    assert_eq!(world.agent(2, "cpus:1").cluster.agents_to_notify(&id("0000").into()), [pid(1), pid(2)]);
    let idle = world.cluster.agents.get(&id("S1").into()).unwrap().clone();
    for n in 3..2_000 {
        world.cluster.agents.insert(crate::cluster::records::agent::Agent {
            id: n.to_string().into(),
            pid: pid(n),
            ..idle.clone()
        });
    }
    assert_eq!(world.cluster.agents_to_notify(&id("0000").into()), [pid(1)]);
}
