//! Operator requests: their replies, and their persistence across a failover.

use super::recovery::known;
use super::*;

#[test]
fn operator_requests_survive_a_failover() {
    let mut old = ClusterFixture::running(framework());
    old.agent(2, "cpus:4;mem:1024").agent(3, "cpus:4;mem:1024");
    let config = mesos_api::v1::DrainConfig::default();
    old.cluster.drain_agent(&id("S0").into(), config).unwrap();
    old.cluster.deactivate_agent(&id("S1").into()).unwrap();
    old.cluster.mark_gone(&id("S2").into()).unwrap();
    let weights = vec![WeightInfo { role: Some("r".into()), weight: 2.0 }];
    old.cluster.change_policy(RegistryOperation::UpdateWeights(Weights { weights })).unwrap();
    old.settle();
    let mut world = old.failover();
    world.reregister(1, vec![reported(TaskState::TaskRunning)]);
    world.come_back(2, reregistration("S1", vec![])).come_back(3, reregistration("S2", vec![]));
    let active: Vec<_> = world.cluster.agents.registered().values().map(|agent| agent.active).collect();
    assert_eq!(active, [false, false]);
    assert_eq!(world.cluster.policy.weights(), world.registry.weights());
    // A deactivated agent stays deactivated when it reconnects.
    world.cluster.agent_exited(&pid(2));
    world.settle();
    world.come_back(2, reregistration("S1", vec![]));
    world.stream(known()).status(1, "t1", TaskState::TaskKilled).acknowledge("t1", TaskState::TaskKilled);
    world.cluster.reactivate_agent(&id("S0").into()).unwrap();
    world.settle();
    assert_eq!(world.cluster.reactivate_agent(&id("S2").into()), Err(OperatorError::Gone(id("S2"))));
    world.expect(expect![[r#"
        agent comes back
          deactivated S0
        -> agent reregistered S0 missing=
        -> agent drain mark_gone=false
        agent comes back
          deactivated S1
        -> agent reregistered S1 missing=
        agent comes back
        -> agent shut down: Agent has been marked gone
        agent comes back
        -> agent reregistered S1 missing=
        SUBSCRIBE
        -> framework reregistered 0000
        -> agent framework 0000 is f
        -> agent framework 0000 is f
        agent reports t1 TASK_KILLED
          recovered used cpus:1; mem:64
        -> framework t1 TASK_KILLED (ack)
        ACKNOWLEDGE
        -> agent acknowledge t1
          activated S0
    "#]]);
}

#[test]
fn an_operator_is_answered_when_the_registry_has_written_or_refused() {
    let mut world = ClusterFixture::new();
    world.agent(1, "cpus:4;mem:1024");
    world.log.clear();
    let weight = |weight| vec![WeightInfo { role: Some("r".into()), weight }];
    for (n, request) in [
        OperatorRequest::Drain(id("S0").into(), Default::default()),
        OperatorRequest::UpdateWeights(weight(2.0)),
        OperatorRequest::UpdateWeights(weight(-2.0)),
        OperatorRequest::MarkGone("unknown".into()),
        OperatorRequest::MarkGone(id("S0").into()),
        // It is gone already, so nothing is written.
        OperatorRequest::MarkGone(id("S0").into()),
    ]
    .into_iter()
    .enumerate()
    {
        world.cluster.operate(n as u64, request);
        world.settle();
    }
    world.expect(expect![[r#"
          deactivated S0
        -> agent drain mark_gone=false
        request 0: done
          weights r=2
        request 1: done
        request 2: the weight of role `r` is invalid: -2 is not a finite number above zero
        request 3: agent unknown is unknown: no registered or unreachable agent has this id
        -> agent shut down: Agent has been marked gone
        request 4: done
        request 5: done
    "#]]);
}

#[test]
fn a_drain_begins_with_its_first_message() {
    let mut world = ClusterFixture::running(framework());
    world.cluster.drain_agent(&id("S0").into(), mesos_api::v1::DrainConfig::default()).unwrap();
    world.settle();
    world.cluster.at(Time::from_secs_f64(200.0)).resend_drain(&id("S0").into());
    let began = world.cluster.agents.get(&id("S0").into()).unwrap().drain_sent;
    assert_eq!(began, Some(Time::from_secs_f64(100.0)));
}

#[test]
fn reactivating_an_unregistered_agent_applies_on_its_return() {
    let mut old = ClusterFixture::new();
    old.agent(1, "cpus:4;mem:1024");
    old.cluster.deactivate_agent(&id("S0").into()).unwrap();
    old.settle();
    let mut world = old.failover();
    world.cluster.operate(0, OperatorRequest::Reactivate(id("S0").into()));
    world.settle();
    assert!(world.log.contains("it will be active when it registers again"), "{}", world.log);
    assert!(!world.cluster.agents.admin_state(&id("S0").into()).deactivated);
}

#[test]
fn only_allowed_roles_have_weights() {
    let mut world = ClusterFixture::with(ClusterConfig { roles: Some(vec!["a".into()]), ..cluster_config() });
    for (role, allowed) in [("a", true), ("*", true), ("b", false)] {
        let weights = vec![WeightInfo { role: Some(role.into()), weight: 2.0 }];
        let changed = world.cluster.change_policy(RegistryOperation::UpdateWeights(Weights { weights }));
        assert_eq!(changed.is_ok(), allowed, "{role}");
    }
}

#[test]
fn the_weights_flag_applies_when_the_registry_has_none() {
    let weight = |role: &str, weight| WeightInfo { role: Some(role.into()), weight };
    let config = ClusterConfig { weights: vec![weight("a", 2.0)], ..cluster_config() };
    let first = ClusterFixture::new().failover_to(config.clone());
    assert_eq!(first.registry.weights(), Ok(vec![weight("a", 2.0)]));
    assert_eq!(first.cluster.policy.weights(), first.registry.weights());
    let second = first.failover_to(ClusterConfig { weights: vec![weight("b", 3.0)], ..config });
    assert_eq!(
        second.registry.weights(),
        Ok(vec![weight("a", 2.0)]),
        "the registry's weights replace those of the flag"
    );
}

/// Returns the machine that hosts all agents, and a maintenance schedule for it.
fn plan() -> (mesos_api::v1::MachineId, RegistryOperation) {
    let id = r#"{"hostname": "HOST", "ip": "10.0.0.1"}"#;
    let json = format!(
        r#"{{"windows": [{{"machine_ids": [{id}], "unavailability": {{"start": {{"nanoseconds": 7}}}}}}]}}"#
    );
    let schedule = mesos_api::json::from_slice(json.as_bytes()).unwrap();
    (mesos_api::json::from_slice(id.as_bytes()).unwrap(), RegistryOperation::UpdateSchedule(schedule))
}

#[test]
fn an_agent_that_registers_while_its_machine_goes_down_is_shut_down() {
    let mut world = ClusterFixture::new();
    let (machine, schedule) = plan();
    world.cluster.change_policy(schedule).unwrap();
    world.settle();
    world
        .cluster
        .change_policy(RegistryOperation::StartMaintenance(Machines { ids: vec![machine] }))
        .unwrap();
    world.agent(1, "cpus:1");
    assert_eq!((world.cluster.agents.registered().len(), world.registry.admitted().count()), (0, 0));
    world.expect(expect![[r#"
        agent at 1
          unavailable from Some(7)
        -> agent registered S0
        -> agent shut down: Operator initiated 'Machine DOWN'
    "#]]);
}

#[test]
fn maintenance_survives_a_failover() {
    let mut old = ClusterFixture::new();
    old.agent(1, "cpus:1");
    let (machine, schedule) = plan();
    old.cluster.change_policy(schedule).unwrap();
    old.settle();
    assert_eq!(old.cluster.agents.get(&id("S0").into()).unwrap().unavailability, Some(unavailability(7)));
    let mut world = old.failover();
    world.reregister(1, vec![]);
    let machines = Machines { ids: vec![machine] };
    world.cluster.change_policy(RegistryOperation::StartMaintenance(machines.clone())).unwrap();
    world.settle();
    world.agent(2, "cpus:1").reregister(1, vec![]);
    let mut world = ClusterFixture { log: std::mem::take(&mut world.log), ..world.failover() };
    world.agent(2, "cpus:1");
    world.cluster.change_policy(RegistryOperation::StopMaintenance(machines)).unwrap();
    world.settle();
    world.agent(2, "cpus:1");
    world.expect(expect![[r#"
        agent comes back
          unavailable from Some(7)
        -> agent reregistered S0 missing=
        -> agent shut down: Operator initiated 'Machine DOWN'
        agent at 2
        -> agent shut down: Machine is `DOWN`
        agent comes back
        -> agent shut down: Machine is `DOWN`
        agent at 2
        -> agent shut down: Machine is `DOWN`
        agent at 2
        -> agent registered S0
    "#]]);
}

#[test]
fn a_drain_waits_half_its_grace_period_for_a_scheduler_that_can_move_its_tasks() {
    for (has_other_agent, secs, is_held) in [(true, 29.0, true), (true, 30.0, false), (false, 0.0, false)] {
        let labels = Some(mesos_api::v1::Labels { labels: vec![mesos_api::vacate::label()] });
        let mut world = ClusterFixture::running(FrameworkInfo { labels, ..framework() });
        if has_other_agent {
            world.agent(2, "cpus:4;mem:1024");
        }
        let max_grace_period = Some(mesos_api::v1::DurationInfo { nanoseconds: 60_000_000_000 });
        let config = mesos_api::v1::DrainConfig { max_grace_period, mark_gone: None };
        world.cluster.drain_agent(&id("S0").into(), config).unwrap();
        world.settle();
        world.cluster.at(Time::from_secs_f64(100.0 + secs)).resend_drain(&id("S0").into());
        assert_eq!(!world.cluster.held_drains().is_empty(), is_held, "after {secs} s");
    }
}

#[test]
fn a_quota_with_a_misspelled_team_or_resource_needs_force() {
    let set = |world: &mut ClusterFixture, role: &str, resource: &str, force| {
        let limits = [(resource.to_owned(), mesos_api::v1::value::Scalar { value: 1.0 })].into();
        let config =
            mesos_api::v1::quota::QuotaConfig { role: role.to_owned(), limits, ..Default::default() };
        let result = world.cluster.update_quota(vec![config], force);
        world.settle();
        result
    };
    let mut open = ClusterFixture::new();
    open.agent(1, "cpus:4;mem:1024;fpgas:2");
    assert_eq!(set(&mut open, "any", "fpgas", false), Ok(()));
    assert_eq!(set(&mut open, "any", "cpu", false), Err(OperatorError::UnknownResource("cpu".to_owned())));

    let (mut directory, shared) =
        (mesos_auth::directory::Directory::default(), mesos_auth::directory::SharedDirectory::default());
    directory.teams.entry("eng".to_owned()).or_default();
    shared.set(directory.into());
    let acls = "{}".parse::<mesos_auth::Acls>().unwrap().with_teams(shared);
    let mut world = ClusterFixture::with(ClusterConfig { acls: Some(acls.into()), ..cluster_config() });
    assert_eq!(set(&mut world, "eng", "gpus", false), Ok(()));
    assert_eq!(set(&mut world, "egn", "cpus", false), Err(OperatorError::UnknownRole("egn".to_owned())));
    assert_eq!(set(&mut world, "future", "tpus", true), Ok(()));
    assert_eq!(set(&mut world, "future", "tpus", false), Ok(()), "what was forced once may stay");
}
