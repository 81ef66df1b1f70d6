//! What is done in parts, or for fewer agents, in a large cluster.

use super::*;
use crate::cluster::offers::OFFERS_MAX;

/// How many offers and status updates go to frameworks, and whether a timer starts.
fn sent(cluster: &mut Cluster) -> (usize, bool) {
    let effects = cluster.take_effects();
    let count = |effect: &Effect| match effect {
        Effect::Tell { event: FrameworkEvent::Offers(message), .. } => message.offers.len(),
        Effect::Tell { event: FrameworkEvent::Status(_), .. } => 1,
        _ => 0,
    };
    (effects.iter().map(count).sum(), effects.iter().any(|it| matches!(it, Effect::Delay { .. })))
}

#[test]
fn offers_come_in_parts_and_wait_while_their_framework_answers() {
    let (mut world, framework_id) = (World::new(), id("0000").into());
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
fn the_states_of_many_tasks_come_in_parts_and_again_if_they_were_asked_for_meanwhile() {
    let (mut world, framework_id) = (World::new(), id("0000").into());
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
fn of_many_agents_only_those_with_its_tasks_hear_of_a_framework() {
    let mut world = World::running(framework());
    assert_eq!(world.agent(2, "cpus:1").cluster.agents_to_tell_of(&id("0000").into()), [pid(1), pid(2)]);
    let idle = world.cluster.agents.get(&id("S1").into()).unwrap().clone();
    for n in 3..2_000 {
        world.cluster.agents.insert(crate::cluster::agents::Agent {
            id: n.to_string().into(),
            pid: pid(n),
            ..idle.clone()
        });
    }
    assert_eq!(world.cluster.agents_to_tell_of(&id("0000").into()), [pid(1)]);
}
