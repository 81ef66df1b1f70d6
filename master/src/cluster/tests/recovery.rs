//! Master failover: registry recovery, and reregistration of agents and frameworks.

use super::*;

#[test]
fn a_new_master_recovers_frameworks_from_agents() {
    let mut old = ClusterFixture::running(framework());
    let mut world = ClusterFixture::new();
    world.registry = std::mem::take(&mut old.registry);
    world.cluster.recover(&world.registry.clone()).unwrap();
    world.settle();
    world.reregister(1, vec![reported(TaskState::TaskRunning)]);
    let recovered = world.cluster.frameworks.get(&id("0000").into()).unwrap();
    assert!(recovered.recovered);
    assert!(!recovered.active);
    world.stream(FrameworkInfo { id: Some(id("0000").into()), ..framework() });
    world.reconcile(&[]);
    world.expect(expect![[r#"
        agent comes back
        -> agent reregistered S0 missing=
        SUBSCRIBE
        -> framework reregistered 0000
        -> agent framework 0000 is f
        RECONCILE
        -> framework t1 TASK_RUNNING REASON_RECONCILIATION: Reconciliation: Latest task state
    "#]]);
}

#[test]
fn the_allocator_gets_quotas_and_weights_before_any_agent() {
    let json = r#"{
        "slaves": {"slaves": [{"info": {"hostname": "h", "id": {"value": "a"}}}]},
        "quota_configs": [{"role": "r", "guarantees": {"cpus": {"value": 2}}}],
        "weights": [{"info": {"role": "r", "weight": 3}}]
    }"#;
    let proto: mesos_api::internal::Registry = mesos_api::json::from_slice(json.as_bytes()).unwrap();
    let mut cluster = ClusterFixture::new().cluster;
    cluster.recover(&Registry::from_proto(proto).unwrap()).unwrap();
    let calls: Vec<_> = cluster
        .take_effects()
        .into_iter()
        .filter_map(|effect| match effect {
            Effect::Allocator(call) => Some(call),
            _ => None,
        })
        .collect();
    let guarantees = Resources::parse("cpus:2", "*").unwrap().scalar_quantities();
    let quotas = [("r".to_owned(), Quota { guarantees, ..Quota::default() })].into();
    assert_eq!(
        calls,
        [
            AllocatorCall::RecoverQuotas { n_agents: 1, quotas },
            AllocatorCall::UpdateWeights(vec![WeightInfo { weight: 3.0, role: Some("r".into()) }]),
        ]
    );
}

#[test]
fn reconciliation_waits_for_agents_that_may_reregister() {
    let mut old = ClusterFixture::running(framework());
    let mut world = ClusterFixture::new();
    world.registry = std::mem::take(&mut old.registry);
    world.cluster.recover(&world.registry.clone()).unwrap();
    world.stream(FrameworkInfo { id: Some(id("0000").into()), ..framework() });
    world.reconcile(&[("t1", Some("S0")), ("t1", None), ("t1", Some("elsewhere"))]);
    assert_eq!(world.timers, [Timeout::Recovery]);
    world.cluster.recovery_timed_out();
    world.settle();
    world.reconcile(&[("t1", Some("S0")), ("t2", None)]);
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework reregistered 0000
        RECONCILE
        -> framework t1 TASK_LOST REASON_RECONCILIATION: Reconciliation: Task is unknown
        -> framework lost S0
        RECONCILE
        -> framework t1 TASK_LOST REASON_RECONCILIATION: Reconciliation: Task is unreachable
        -> framework t2 TASK_LOST REASON_RECONCILIATION: Reconciliation: Task is unknown
    "#]]);
}

#[test]
fn too_many_missing_agents_are_awaited_for_ten_minutes_and_then_fatal() {
    let mut old = ClusterFixture::running(framework());
    let mut world =
        ClusterFixture::with(ClusterConfig { recovery_agent_removal_limit: 0.5, ..cluster_config() });
    world.registry = std::mem::take(&mut old.registry);
    world.cluster.recover(&world.registry.clone()).unwrap();
    for _ in (75..600).step_by(5) {
        world.cluster.recovery_timed_out();
        world.settle();
    }
    assert_eq!((&world.cluster.fatal, world.cluster.agents.recovered().len()), (&None, 1));
    world.cluster.recovery_timed_out();
    assert!(world.cluster.fatal.as_deref().is_some_and(|it| it.contains("1 of the 1 agents")));
}

pub(super) fn known() -> FrameworkInfo {
    FrameworkInfo { id: Some(id("0000").into()), ..framework() }
}

/// A task of framework 0000 on an agent.
fn task(name: &str, agent: &str, state: TaskState) -> Task {
    Task { name: name.into(), task_id: name.into(), agent_id: id(agent).into(), ..reported(state) }
}

#[test]
fn a_framework_may_return_before_its_agents() {
    let mut world = ClusterFixture::running(framework()).failover();
    world.stream(known()).reregister(1, vec![reported(TaskState::TaskRunning)]).reconcile(&[]);
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework reregistered 0000
        agent comes back
        -> agent reregistered S0 missing=
        -> agent framework 0000 is f
        RECONCILE
        -> framework t1 TASK_RUNNING REASON_RECONCILIATION: Reconciliation: Latest task state
    "#]]);
}

#[test]
fn a_new_leader_waits_for_an_agent_although_another_has_its_address() {
    let mut world = ClusterFixture::running(framework()).failover();
    world.stream(known()).agent(1, "cpus:4;mem:1024");
    assert_eq!(world.cluster.agents.recovered().len(), 1, "it may hold a lease of the earlier leader");
}

#[test]
fn a_recovered_framework_has_no_failover_timeout_until_it_subscribes() {
    let mut world = ClusterFixture::running(framework()).failover();
    world.timers.clear();
    world.reregister(1, vec![reported(TaskState::TaskRunning)]);
    assert_eq!(world.timers, []);
    world.stream(known());
    world.cluster.stream_closed(&STREAM);
    world.settle();
    assert!(matches!(world.timers[..], [Timeout::FrameworkFailover { .. }]), "{:?}", world.timers);
}

#[test]
fn an_unknown_framework_keeps_its_id() {
    let mut world = ClusterFixture::new();
    world.stream(FrameworkInfo { id: Some("its own".into()), ..framework() });
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework reregistered its own
    "#]]);
}

#[test]
fn a_removed_framework_is_shut_down_on_agents_that_reregister() {
    let mut old = ClusterFixture::running(framework());
    old.agent(2, "cpus:4;mem:1024");
    let mut world = old.failover();
    world.reregister(1, vec![reported(TaskState::TaskRunning)]);
    world.cluster.remove_framework(&id("0000").into());
    world.settle();
    world.come_back(2, reregistration("S1", vec![task("t2", "S1", TaskState::TaskRunning)]));
    assert!(world.cluster.frameworks.get(&id("0000").into()).is_none());
    assert!(world.cluster.agents.get(&id("S1").into()).unwrap().tasks.is_empty());
    world.expect(expect![[r#"
        agent comes back
        -> agent reregistered S0 missing=
        -> agent shut down framework 0000
          recovered used cpus:1; mem:64
        agent comes back
        -> agent reregistered S1 missing=
        -> agent shut down framework 0000
    "#]]);
}

#[test]
fn completed_tasks_of_a_running_framework_are_recovered_from_agents() {
    let mut world = ClusterFixture::running(framework()).failover();
    world.stream(known());
    world.log.clear();
    let archived = |id: &str, tasks| archive::Framework {
        framework_info: FrameworkInfo { id: Some(id.into()), ..framework() },
        tasks,
        ..Default::default()
    };
    let mut elsewhere = task("t8", "S0", TaskState::TaskFinished);
    elsewhere.agent_id = id("S7").into();
    let tasks =
        vec![task("t9", "S0", TaskState::TaskFinished), task("t7", "S0", TaskState::TaskRunning), elsewhere];
    let completed_frameworks = vec![archived(&id("0000"), tasks), archived("unheard of", vec![])];
    world.come_back(1, ReregisterSlaveMessage { completed_frameworks, ..reregistration("S0", vec![]) });
    let framework = world.cluster.frameworks.get(&id("0000").into()).unwrap();
    let completed: Vec<_> =
        framework.completed_tasks.iter().map(|task| task.task_id.value.as_str()).collect();
    assert_eq!(completed, ["t9"]);
    world.expect(expect![[r#"
        agent comes back
        -> agent reregistered S0 missing=
        -> agent shut down framework unheard of
        -> agent framework 0000 is f
    "#]]);
}

#[test]
fn the_newest_completed_tasks_are_recovered_in_whatever_order_they_are_reported() {
    let mut world = ClusterFixture::running(framework()).failover();
    world.stream(known());
    let tasks = [5, 3, 1, 4, 2].map(|secs: u8| Task {
        statuses: vec![mesos_api::v1::TaskStatus {
            state: TaskState::TaskFailed.into(),
            timestamp: Some(secs.into()),
            ..Default::default()
        }],
        ..task(&format!("t{secs}"), "S0", TaskState::TaskFailed)
    });
    let completed_frameworks =
        vec![archive::Framework { framework_info: known(), tasks: tasks.into(), pid: None }];
    world.come_back(1, ReregisterSlaveMessage { completed_frameworks, ..reregistration("S0", vec![]) });
    let completed = &world.cluster.frameworks.get(&id("0000").into()).unwrap().completed_tasks;
    assert_eq!(completed.iter().map(|task| task.task_id.as_str()).collect::<Vec<_>>(), ["t3", "t4", "t5"]);
}

#[test]
fn a_task_with_a_used_id_is_killed_and_shared_resources_stay_used() {
    let mut world = ClusterFixture::running(framework()).failover();
    world.stream(known()).reregister(1, vec![reported(TaskState::TaskRunning)]);
    // Both tasks use the same ports, which validation allows.
    let sharing =
        |name| Task { resources: resources("ports:[1-2]"), ..task(name, "S1", TaskState::TaskRunning) };
    let mut message = reregistration("S1", vec![sharing("t1"), sharing("t2")]);
    message.slave.resources = resources("cpus:4;mem:1024;ports:[1-9]");
    world.come_back(2, message);
    world.cluster.check_invariants().unwrap();
    let agent = world.cluster.agents.get(&id("S1").into()).unwrap();
    assert_eq!(agent.tasks.iter().map(|(_, task_id)| task_id.as_str()).collect::<Vec<_>>(), ["t2"]);
    assert!(agent.total_used().to_string().contains("[1-2]"), "{}", agent.total_used());
    let t1 = world.cluster.task(&id("0000").into(), &"t1".into()).unwrap();
    assert_eq!(t1.agent_id.as_str(), id("S0"));
    assert!(world.log.contains("-> agent kill t1"), "{}", world.log);
}

#[test]
fn an_unreachable_agent_reregisters_with_its_tasks() {
    let mut world = ClusterFixture::running(framework()).failover();
    world.stream(known());
    world.cluster.recovery_timed_out();
    world.settle();
    world.reconcile(&[("t1", Some("S0"))]);
    world.reregister(1, vec![reported(TaskState::TaskRunning)]).reconcile(&[]);
    assert_eq!((world.count("recovery_slave_removals"), world.count("slave_reregistrations")), (1, 1));
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework reregistered 0000
        -> framework lost S0
        RECONCILE
        -> framework t1 TASK_LOST REASON_RECONCILIATION: Reconciliation: Task is unreachable
        agent comes back
        -> framework t1 TASK_RUNNING REASON_AGENT_REREGISTERED: Agent reregistered
        -> agent reregistered S0 missing=
        -> agent framework 0000 is f
        RECONCILE
        -> framework t1 TASK_RUNNING REASON_RECONCILIATION: Reconciliation: Latest task state
    "#]]);
}

#[test]
fn an_unknown_agent_is_admitted_with_its_tasks() {
    let mut world = ClusterFixture::new();
    world.reregister(1, vec![reported(TaskState::TaskRunning)]);
    assert_eq!(world.registry.admitted().count(), 1);
    assert!(world.cluster.frameworks.get(&id("0000").into()).unwrap().recovered);
    world.stream(known()).reconcile(&[]);
    world.expect(expect![[r#"
        agent comes back
        -> agent reregistered S0 missing=
        SUBSCRIBE
        -> framework reregistered 0000
        -> agent framework 0000 is f
        RECONCILE
        -> framework t1 TASK_RUNNING REASON_RECONCILIATION: Reconciliation: Latest task state
    "#]]);
}

#[test]
fn a_repeated_reregistration_is_written_once() {
    let mut world = ClusterFixture::running(framework()).failover();
    world.stream(known());
    let mut message = reregistration("S0", vec![reported(TaskState::TaskRunning)]);
    message.slave.attributes.push(Default::default());
    // The registry has to write the new attribute first.
    for _ in 0..3 {
        world.cluster.reregister_agent(&pid(1), message.clone());
    }
    let written = |it: &Effect| matches!(it, Effect::Registry { .. });
    let effects = world.cluster.take_effects();
    assert_eq!(effects.iter().filter(|it| written(it)).count(), 1);
    world.reconcile(&[("t1", Some("S0")), ("t1", None)]);
    for effect in effects {
        if let Effect::Registry { operation, then, request_id } = effect {
            let outcome = world.registry.apply(&operation);
            world.cluster.registry_done(then, request_id, outcome);
        }
    }
    world.settle();
    world.come_back(1, message).reconcile(&[]);
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework reregistered 0000
        RECONCILE
        -> agent reregistered S0 missing=
        -> agent framework 0000 is f
        agent comes back
        -> agent reregistered S0 missing=
        -> agent framework 0000 is f
        RECONCILE
        -> framework t1 TASK_RUNNING REASON_RECONCILIATION: Reconciliation: Latest task state
    "#]]);
}

#[test]
fn the_registry_decides_between_two_masters() {
    // The first master still acts as the leader, and loses an agent that is registered with the second.
    let mut first = ClusterFixture::running(framework());
    let mut second = first.failover();
    second.stream(known()).reregister(1, vec![reported(TaskState::TaskRunning)]);
    assert!(first.cluster.mark_unreachable(&id("S0").into(), "health check timed out"));
    let told = first.cluster.take_effects();
    assert!(
        matches!(told[..], [Effect::Registry { .. }]),
        "nothing is sent before the registry has written it, and it no longer writes for the first master: {told:?}"
    );
    second.reconcile(&[]);
    second.expect(expect![[r#"
        SUBSCRIBE
        -> framework reregistered 0000
        agent comes back
        -> agent reregistered S0 missing=
        -> agent framework 0000 is f
        RECONCILE
        -> framework t1 TASK_RUNNING REASON_RECONCILIATION: Reconciliation: Latest task state
    "#]]);

    // The removal applies if it was committed before the second master took over.
    let mut first = ClusterFixture::running(framework());
    first.cluster.mark_unreachable(&id("S0").into(), "health check timed out");
    first.settle();
    let mut second = first.failover();
    second.stream(known()).reconcile(&[("t1", Some("S0"))]);
    second.reregister(1, vec![reported(TaskState::TaskRunning)]);
    second.expect(expect![[r#"
        SUBSCRIBE
        -> framework reregistered 0000
        RECONCILE
        -> framework t1 TASK_LOST REASON_RECONCILIATION: Reconciliation: Task is unreachable
        agent comes back
        -> framework t1 TASK_RUNNING REASON_AGENT_REREGISTERED: Agent reregistered
        -> agent reregistered S0 missing=
        -> agent framework 0000 is f
    "#]]);
}

#[test]
fn tasks_reported_lost_are_killed() {
    // The agent's connection broke, so its tasks count as lost, but they still run.
    let mut world = ClusterFixture::running(FrameworkInfo { checkpoint: None, ..framework() });
    world.cluster.agent_exited(&pid(1));
    world.settle();
    let executor = mesos_api::v1::ExecutorInfo {
        executor_id: "e".into(),
        framework_id: Some(id("0000").into()),
        ..Default::default()
    };
    let ended = task("t2", "S0", TaskState::TaskFinished);
    let message = ReregisterSlaveMessage {
        executor_infos: vec![executor],
        ..reregistration("S0", vec![reported(TaskState::TaskRunning), ended])
    };
    world.come_back(1, message);
    world.expect(expect![[r#"
          deactivated S0
          recovered used cpus:1; mem:64
        -> framework t1 TASK_LOST REASON_AGENT_DISCONNECTED: Agent disconnected
        agent comes back
        -> agent reregistered S0 missing=
        -> agent kill t1
        -> agent shut down executor e
          activated S0
        -> agent framework 0000 is f
    "#]]);
}

#[test]
fn a_retried_reregistration_keeps_an_executor_that_was_launched_after_it() {
    let mut world = ClusterFixture::running(framework());
    let mut launched = command("t2", "cpus:1;mem:64");
    launched.executor = Some(mesos_api::v1::ExecutorInfo {
        executor_id: "e".into(),
        command: launched.command.take(),
        ..Default::default()
    });
    world.offer("S0", "cpus:1;mem:64").accept(&["O1"], vec![launch(vec![launched])]);
    world.reregister(1, vec![reported(TaskState::TaskRunning)]);
    assert!(
        world.cluster.agents.get(&id("S0").into()).unwrap().has_executor(&id("0000").into(), &"e".into())
    );
}

#[test]
fn old_unreachable_agents_are_forgotten_with_their_tasks() {
    let mut world = ClusterFixture::running(framework());
    world.cluster.mark_unreachable(&id("S0").into(), "test");
    world.settle();
    world.cluster.at(Time::from_secs_f64(100.0)).collect_registry_garbage();
    world.cluster.at(Time::from_secs_f64(1_099.0)).collect_registry_garbage();
    world.settle();
    assert_eq!(world.registry.unreachable().count(), 1);
    world.cluster.at(Time::from_secs_f64(1_101.0)).collect_registry_garbage();
    world.settle();
    assert_eq!((world.registry.unreachable().count(), world.cluster.agents.unreachable().len()), (0, 0));
    assert!(world.cluster.frameworks.get(&id("0000").into()).unwrap().unreachable_tasks.is_empty());
    world.log.clear();
    world.reconcile(&[("t1", Some("S0"))]);
    world.expect(expect![[r#"
        RECONCILE
        -> framework t1 TASK_LOST REASON_RECONCILIATION: Reconciliation: Task is unknown
    "#]]);
}

#[test]
fn a_wrong_date_neither_hastens_nor_prevents_pruning() {
    let mut world = ClusterFixture::running(framework());
    world.cluster.mark_unreachable(&id("S0").into(), "test");
    world.settle();
    for (now, wall_time, n_left) in [(200.0, 1e9, 1), (1_199.0, 1e9, 1), (1_200.0, 0.0, 0)] {
        world
            .cluster
            .set_clocks(Time::from_secs_f64(now), Time::from_secs_f64(wall_time))
            .collect_registry_garbage();
        world.settle();
        assert_eq!(world.registry.unreachable().count(), n_left);
    }
}

#[test]
fn the_oldest_of_too_many_lost_agents_are_forgotten() {
    let mut world = ClusterFixture::with(ClusterConfig { registry_max_agent_count: 1, ..cluster_config() });
    for n in 1..=4 {
        world.agent(n, "cpus:1");
    }
    for agent in ["S2", "S0", "S1", "S3"] {
        if agent == "S1" || agent == "S3" {
            world.cluster.mark_gone(&id(agent).into()).unwrap();
        } else {
            world.cluster.mark_unreachable(&id(agent).into(), "test");
        }
        world.settle();
    }
    world.cluster.collect_registry_garbage();
    world.settle();
    let left: Vec<_> =
        world.registry.unreachable().chain(world.registry.gone()).map(|(id, _)| tail(&id.value)).collect();
    assert_eq!(left, ["S0", "S3"]);
    assert!(world.cluster.agents.gone().keys().eq(world.registry.gone().map(|(id, _)| id)));
}

#[test]
fn reconciliation_without_an_agent_id_waits_for_all_agents() {
    let mut old = ClusterFixture::running(framework());
    old.agent(2, "cpus:4;mem:1024");
    let mut world = old.failover();
    world.stream(known()).reregister(1, vec![]).reconcile(&[("t1", Some("S0")), ("t2", None)]);
    world.come_back(2, reregistration("S1", vec![])).reconcile(&[("t2", None)]);
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework reregistered 0000
        agent comes back
        -> agent reregistered S0 missing=
        -> agent framework 0000 is f
        RECONCILE
        -> framework t1 TASK_LOST REASON_RECONCILIATION: Reconciliation: Task is gone
        agent comes back
        -> agent reregistered S1 missing=
        -> agent framework 0000 is f
        RECONCILE
        -> framework t2 TASK_LOST REASON_RECONCILIATION: Reconciliation: Task is unknown
    "#]]);
}

#[test]
fn an_address_belongs_to_its_latest_agent() {
    let mut world = ClusterFixture::new();
    world.agent(1, "cpus:1");
    world.cluster.mark_unreachable(&id("S0").into(), "test");
    world.settle();
    // The agent reregisters and exits immediately, and a new agent starts at its address.
    world.cluster.reregister_agent(&pid(1), reregistration("S0", vec![]));
    world.agent(1, "cpus:1");
    let left: Vec<_> = world.registry.admitted().map(|(id, _)| tail(&id.value).to_owned()).collect();
    assert_eq!(left, ["S1"]);
}
