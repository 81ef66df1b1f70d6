//! The lifecycle of offers and inverse offers.

use super::*;

#[test]
fn quotas_and_weights_apply_when_the_registry_has_written_them() {
    let mut world = ClusterFixture::new();
    world.stream(framework()).agent(1, "cpus:4;mem:1024").offer("S0", "cpus:4;mem:1024");
    world.log.clear();
    let quota = |json: &str| {
        let configs = vec![mesos_api::json::from_slice(json.as_bytes()).unwrap()];
        RegistryOperation::UpdateQuota(mesos_registry::Quotas { configs })
    };
    let weight = |role: &str, weight| {
        RegistryOperation::UpdateWeights(Weights {
            weights: vec![WeightInfo { role: Some(role.into()), weight }],
        })
    };
    for kind in [
        quota(r#"{"role": "r", "guarantees": {"cpus": {"value": 1}}, "limits": {"cpus": {"value": 2}}}"#),
        quota(r#"{"role": "r", "guarantees": {"cpus": {"value": 3}}, "limits": {"cpus": {"value": 2}}}"#),
        quota(r#"{"role": "r"}"#),
        weight("unused", 2.0),
        weight("unused", -2.0),
        // Outstanding offers were made with the old weights.
        weight("*", 2.0),
    ] {
        if world.cluster.offers.is_empty() {
            world.offer("S0", "cpus:4;mem:1024");
        }
        world.log.push_str("change policy\n");
        world.cluster.change_policy(kind).unwrap();
        world.settle();
        assert_eq!(world.cluster.policy, world.registry.without_agents());
    }
    world.expect(expect![[r#"
        change policy
          quota of r: cpus:1 to cpus:2
        -> framework rescind O0
          recovered offered cpus:4; mem:1024
        -> framework offers O1 cpus:4; mem:1024
        change policy
        change policy
          quota of r: {} to {}
        change policy
          weights unused=2
        change policy
        change policy
          weights *=2
        -> framework rescind O1
          recovered offered cpus:4; mem:1024
    "#]]);
}

#[test]
fn declined_resources_return_with_a_filter() {
    let mut world = ClusterFixture::new();
    world.stream(framework()).agent(1, "cpus:4;mem:1024").offer("S0", "cpus:4;mem:1024");
    let decline = |offer: &str| Call {
        r#type: Some(call::Type::Decline.into()),
        decline: Some(call::Decline { offer_ids: vec![id(offer).into()], filters: None }),
        ..Call::default()
    };
    world.call(decline("O0")).call(decline("O0"));
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework registered 0000
        agent at 1
        -> agent registered S0
        -> framework offers O0 cpus:4; mem:1024
        DECLINE
          recovered offered cpus:4; mem:1024 filter=5
        DECLINE
    "#]]);
}

#[test]
fn offers_time_out() {
    let mut world = ClusterFixture::with(ClusterConfig {
        offer_timeout: Some(Duration::from_secs(30)),
        ..cluster_config()
    });
    world.stream(framework()).agent(1, "cpus:4;mem:1024").offer("S0", "cpus:4;mem:1024");
    let Some(Timeout::Offer(offer)) = world.timers.pop() else { panic!("no timer") };
    world.cluster.offer_timed_out(&offer);
    world.settle();
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework registered 0000
        agent at 1
        -> agent registered S0
        -> framework offers O0 cpus:4; mem:1024
        -> framework rescind O0
          recovered offered cpus:4; mem:1024
    "#]]);
}

#[test]
fn frameworks_get_and_answer_inverse_offers() {
    let mut world = ClusterFixture::running(framework());
    world.offer("S0", "cpus:3;mem:960").plan(Some(7)).ask(7).ask(7);
    world.answer(false, "O2", None).answer(false, "O2", None);
    world.ask(7).answer(true, "O3", Some(Filters { refuse_seconds: Some(60.0) }));
    let offer = world.offer("S0", "cpus:3;mem:960").cluster.offers.get_max().unwrap().1.clone();
    assert_eq!(
        offer.to_offer(world.cluster.agents.get(offer.agent_id()).unwrap()).unavailability,
        Some(unavailability(7))
    );
    world.expect(expect![[r#"
        -> framework offers O1 cpus:3; mem:960
        plan Some(7)
        -> framework rescind O1
          recovered offered cpus:3; mem:960
          unavailable from Some(7)
        ask
        -> framework leave O2 S0 from 7
        ask
        DECLINE_INVERSE_OFFERS
          answered Some((Decline, 100)) filter=Some(5.0)
        DECLINE_INVERSE_OFFERS
        ask
        -> framework leave O3 S0 from 7
        ACCEPT_INVERSE_OFFERS
          answered Some((Accept, 100)) filter=Some(60.0)
        -> framework offers O4 cpus:3; mem:960
    "#]]);
}

#[test]
fn outdated_inverse_offers_are_rescinded() {
    let mut world = ClusterFixture::with(ClusterConfig {
        offer_timeout: Some(Duration::from_secs(30)),
        ..cluster_config()
    });
    world.stream(framework()).agent(1, "cpus:4;mem:1024").plan(Some(7)).ask(7);
    // The schedule changes, and the allocator makes one more decision based on the old schedule.
    world.plan(Some(8)).ask(7).ask(8).plan(Some(8));
    let Some(Timeout::Offer(last)) = world.timers.last().cloned() else { panic!("no timer") };
    world.cluster.offer_timed_out(&last);
    world.settle();
    // A scheduler that takes over gets an inverse offer of its own.
    world.ask(8).subscribe(
        Connection::Stream(Uuid::from_u128(2)),
        FrameworkInfo { id: Some(id("0000").into()), ..framework() },
        false,
    );
    world.ask(8).plan(None);
    assert!(world.cluster.offers.inverse().is_empty());
    assert!(!world.cluster.set_unavailability(&id("S9").into(), None));
    world.plan(Some(9)).ask(9);
    world.log.push_str("agent gone\n");
    world.cluster.agent_exited(&pid(1));
    world.settle();
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework registered 0000
        agent at 1
        -> agent registered S0
        plan Some(7)
          unavailable from Some(7)
        ask
        -> framework leave O0 S0 from 7
        plan Some(8)
        -> framework stay O0
          answered None filter=None
          unavailable from Some(8)
        ask
        ask
        -> framework leave O1 S0 from 8
        plan Some(8)
        -> framework stay O1
          answered None filter=None
        ask
        -> framework leave O2 S0 from 8
        SUBSCRIBE
        -> framework error: Framework failed over
        hangup
          answered None filter=None
        -> framework registered 0000
        -> agent framework 0000 is f
        ask
        -> framework leave O3 S0 from 8
        plan None
        -> framework stay O3
          answered None filter=None
          unavailable from None
        plan Some(9)
          unavailable from Some(9)
        ask
        -> framework leave O4 S0 from 9
        agent gone
          deactivated S0
        -> framework stay O4
          answered None filter=None
    "#]]);
}

#[test]
fn revocable_offers_are_rescinded_when_the_estimate_changes() {
    let mut world = ClusterFixture::new();
    world.stream(framework()).agent(1, "cpus:4;mem:1024");
    let revocable = |text: &str| {
        let mut messages = resources(text);
        messages.iter_mut().for_each(|it| it.revocable = Some(Default::default()));
        messages
    };
    let update = |world: &mut ClusterFixture, text: &str| {
        world.log.push_str(&format!("update {text}\n"));
        let (slave_id, oversubscribed_resources) = (id("S0").into(), revocable(text));
        let message = UpdateSlaveMessage { slave_id, oversubscribed_resources, ..Default::default() };
        world.cluster.update_agent(&pid(1), message);
        world.settle();
    };
    update(&mut world, "cpus:2");
    world.offer("S0", "cpus:1");
    let resources = Resources::from_checked(&revocable("cpus:2")).allocated("*");
    let allocation = AgentAllocation { agent_id: id("S0").into(), role: "*".into(), resources };
    world.cluster.offer(&id("0000").into(), vec![allocation]);
    world.settle();
    world.log.clear();
    update(&mut world, "cpus:2");
    update(&mut world, "cpus:3");
    world.expect(expect![[r#"
        update cpus:2
        update cpus:3
        -> framework rescind O1
          recovered offered cpus{REV}:2
    "#]]);
}
