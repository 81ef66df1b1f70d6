//! Agent registration, loss, reregistration and removal.

use prost::Message as _;

use super::*;
use crate::cluster::reregistration::Reregistration;

#[test]
fn an_unreachable_agent_may_return_with_its_tasks() {
    for aware in [false, true] {
        let capabilities = aware.then(|| capability(framework_info::capability::Type::PartitionAware));
        let mut world = ClusterFixture::running(FrameworkInfo {
            capabilities: capabilities.into_iter().collect(),
            ..framework()
        });
        world.offer("S0", "cpus:1");
        assert!(world.cluster.mark_unreachable(&id("S0").into(), "health check timed out"));
        world.settle();
        world.reconcile(&[("t1", Some("S0")), ("t1", None)]);
        world.status(1, "t1", TaskState::TaskRunning);
        world.reregister(1, vec![reported(TaskState::TaskRunning)]);
        world.reconcile(&[]);
        if aware {
            world.expect(expect![[r#"
                -> framework offers O1 cpus:1
                  recovered used cpus:1; mem:64
                -> framework t1 TASK_UNREACHABLE REASON_AGENT_REMOVED: Agent 00000000-0000-0000-0000-000000000000-S0 is unreachable: health check timed out
                -> framework rescind O1
                  recovered offered cpus:1
                -> framework lost S0
                RECONCILE
                -> framework t1 TASK_UNREACHABLE REASON_RECONCILIATION: Reconciliation: Task is unreachable
                -> framework t1 TASK_UNKNOWN REASON_RECONCILIATION: Reconciliation: Task is unknown
                agent reports t1 TASK_RUNNING
                agent comes back
                -> framework t1 TASK_RUNNING REASON_AGENT_REREGISTERED: Agent reregistered
                -> agent reregistered S0 missing=
                -> agent framework 0000 is f
                RECONCILE
                -> framework t1 TASK_RUNNING REASON_RECONCILIATION: Reconciliation: Latest task state
            "#]]);
        } else {
            world.expect(expect![[r#"
                -> framework offers O1 cpus:1
                  recovered used cpus:1; mem:64
                -> framework t1 TASK_LOST REASON_AGENT_REMOVED: Agent 00000000-0000-0000-0000-000000000000-S0 is unreachable: health check timed out
                -> framework rescind O1
                  recovered offered cpus:1
                -> framework lost S0
                RECONCILE
                -> framework t1 TASK_LOST REASON_RECONCILIATION: Reconciliation: Task is unreachable
                -> framework t1 TASK_LOST REASON_RECONCILIATION: Reconciliation: Task is unknown
                agent reports t1 TASK_RUNNING
                agent comes back
                -> framework t1 TASK_RUNNING REASON_AGENT_REREGISTERED: Agent reregistered
                -> agent reregistered S0 missing=
                -> agent framework 0000 is f
                RECONCILE
                -> framework t1 TASK_RUNNING REASON_RECONCILIATION: Reconciliation: Latest task state
            "#]]);
        }
    }
}

#[test]
fn a_registered_agent_is_asked_about_tasks_it_does_not_list() {
    let mut world = ClusterFixture::running(framework());
    world.cluster.agent_exited(&pid(1));
    world.settle();
    let kill = call::Kill { task_id: "t1".into(), ..Default::default() };
    world.call(Call { r#type: Some(call::Type::Kill.into()), kill: Some(kill), ..Call::default() });
    world.reregister(2, vec![]);
    let (agent_id, connection) = match world.timers.pop() {
        Some(Timeout::AgentReregistration { id, connection }) => (id, connection),
        other => panic!("{other:?}"),
    };
    world.cluster.agent_reregistration_timed_out(&agent_id, connection);
    world.settle();
    world.expect(expect![[r#"
          deactivated S0
        KILL
        agent comes back
        -> agent reregistered S0 missing=t1
        -> agent kill t1
          activated S0
        -> agent framework 0000 is f
    "#]]);
}

#[test]
fn without_checkpointing_tasks_are_lost_with_the_connection() {
    let mut world = ClusterFixture::running(FrameworkInfo { checkpoint: None, ..framework() });
    world.cluster.agent_exited(&pid(1));
    world.settle();
    world.expect(expect![[r#"
          deactivated S0
          recovered used cpus:1; mem:64
        -> framework t1 TASK_LOST REASON_AGENT_DISCONNECTED: Agent disconnected
    "#]]);
}

#[test]
fn messages_about_other_agents_are_ignored() {
    let mut world = ClusterFixture::running(framework());
    world.agent(2, "cpus:4;mem:1024");
    world.log.clear();
    let finished = |slave: &str, of_status: Option<&str>| {
        let status = TaskStatus {
            task_id: "t1".into(),
            state: TaskState::TaskFinished.into(),
            agent_id: of_status.map(|it| id(it).into()),
            ..Default::default()
        };
        let (framework_id, uuid) = (id("0000").into(), Some(vec![7; 16]));
        let slave_id = Some(id(slave).into());
        let update = StatusUpdate { framework_id, slave_id, status, uuid, ..Default::default() };
        StatusUpdateMessage { update, pid: None }
    };
    // Spoof another agent's ID, another agent's task, and both.
    for (slave, of_status) in [("S0", None), ("S1", None), ("S1", Some("S0")), ("S0", Some("S1"))] {
        world.cluster.status_update(&pid(2), finished(slave, of_status));
        world.settle();
    }
    let slave_id = mesos_api::v1::AgentId::from(id("S0"));
    let total = resources("cpus:64");
    let update = UpdateSlaveMessage {
        slave_id: slave_id.clone(),
        oversubscribed_resources: total,
        ..Default::default()
    };
    world.cluster.update_agent(&pid(2), update);
    let (framework_id, executor_id) = (id("0000").into(), "e".into());
    let exited = ExitedExecutorMessage { slave_id: slave_id.clone(), framework_id, executor_id, status: 0 };
    world.cluster.executor_exited(&pid(2), exited);
    let data = ExecutorToFrameworkMessage {
        slave_id: slave_id.clone(),
        framework_id: id("0000").into(),
        executor_id: "e".into(),
        data: vec![1],
    };
    world.cluster.executor_message(&pid(2), data);
    world.cluster.unregister_agent(&pid(2), &slave_id);
    world.settle();
    // The acknowledgement stops the agent from resending the update for a task that it does not own.
    world.expect(expect![[r#"
        -> agent acknowledge t1
    "#]]);
    assert_eq!(world.count("invalid_status_updates"), 4);
    assert_eq!(world.cluster.frameworks.n_tasks(TaskState::TaskRunning), 1);
}

#[test]
fn the_id_of_a_connected_agent_cannot_be_claimed() {
    let mut world = ClusterFixture::running(framework());
    world.reregister(2, vec![]);
    assert_eq!(world.cluster.agents.at(&pid(1)), Some(&id("S0").into()));
    assert_eq!(world.cluster.agents.at(&pid(2)), None);
    // The agent may reregister from its own address, and from another one once it is disconnected.
    world.reregister(1, vec![reported(TaskState::TaskRunning)]);
    world.cluster.agent_exited(&pid(1));
    world.reregister(2, vec![reported(TaskState::TaskRunning)]);
    world.expect(expect![[r#"
        agent comes back
        agent comes back
        -> agent reregistered S0 missing=
        -> agent framework 0000 is f
        agent comes back
          deactivated S0
        -> agent reregistered S0 missing=
          activated S0
        -> agent framework 0000 is f
    "#]]);
    assert_eq!(world.cluster.agents.at(&pid(2)), Some(&id("S0").into()));
}

#[test]
fn only_new_agents_are_shut_down_when_they_exceed_a_limit() {
    let mut world = ClusterFixture::new();
    let slave = AgentInfo { hostname: "h".repeat(60 << 20), ..AgentInfo::default() };
    let version = Some("1.11.0".to_owned());
    let message = RegisterSlaveMessage { slave, version, ..Default::default() };
    world.cluster.register_agent(&pid(1), message);
    world.settle();
    let attributes = mesos_api::attributes::parse(&"a:b;".repeat(1_001)).unwrap();
    let slave = AgentInfo { attributes, ..reregistration("S0", vec![]).slave };
    world.come_back(1, ReregisterSlaveMessage { slave, ..reregistration("S0", vec![]) });
    world.expect(expect![[r#"
        -> agent shut down: The agent's hostname has 62914560 bytes; at most 255 are accepted
        agent comes back
    "#]]);
    assert_eq!(world.registry.admitted().len(), 0);
}

#[test]
fn agents_may_repeat_their_registration_and_unregister() {
    let mut world = ClusterFixture::running(framework());
    world.agent(1, "cpus:4;mem:1024");
    world.cluster.unregister_agent(&pid(1), &id("S0").into());
    world.settle();
    world.agent(1, "cpus:4;mem:1024");
    world.expect(expect![[r#"
        agent at 1
        -> agent registered S0
          recovered used cpus:1; mem:64
        -> framework t1 TASK_LOST REASON_AGENT_REMOVED: Agent 00000000-0000-0000-0000-000000000000-S0 removed: the agent unregistered
        -> framework lost S0
        agent at 1
        -> agent registered S1
    "#]]);
}

#[test]
fn a_restarted_agent_is_not_mistaken_for_its_predecessor() {
    let register = |version: u8| RegisterSlaveMessage {
        slave: AgentInfo { hostname: "host".into(), port: Some(1), ..AgentInfo::default() },
        version: Some("1.11.0".to_owned()),
        agent_capabilities: agent_capabilities(),
        resource_version_uuid: Some(mesos_api::v1::Uuid { value: vec![version; 16] }),
        ..Default::default()
    };
    let mut world = ClusterFixture::new();
    world.cluster.at(Time::EPOCH + Duration::from_secs(1));
    // Each agent retries once. The master has not seen the link to the first one break.
    for version in [1, 1, 2, 2] {
        world.cluster.register_agent(&pid(1), register(version));
        world.settle();
    }
    // A late reregistration that the first agent sent before it exited.
    let late = Reregistration::read(&reregistration("S0", vec![]).encode_to_vec()).unwrap();
    world.cluster.handle_reregistration(&pid(1), Time::EPOCH, late);
    world.settle();
    world.expect(expect![[r#"
        -> agent registered S0
        -> agent registered S0
        -> agent registered S1
        -> agent registered S1
    "#]]);
}

#[test]
fn a_new_link_from_the_address_of_an_agent_has_to_authenticate_again() {
    let mut world = ClusterFixture::running(FrameworkInfo { checkpoint: Some(true), ..framework() });
    world.cluster.config.authenticate_agents = true;
    world.cluster.set_authenticated(pid(1), "node".to_owned());
    let agent = world.cluster.agents.at(&pid(1)).cloned().unwrap();
    world.cluster.agent_exited(&pid(1));
    world.status(1, "t1", TaskState::TaskFailed);
    world.cluster.unregister_agent(&pid(1), &agent);
    world.settle();
    assert_eq!(world.count("invalid_status_updates"), 1);
    assert!(world.cluster.agents.get(&agent).is_some());

    world.cluster.set_authenticated(pid(1), "node".to_owned());
    world.status(1, "t1", TaskState::TaskFailed);
    world.cluster.unregister_agent(&pid(1), &agent);
    world.settle();
    assert_eq!(world.count("invalid_status_updates"), 1);
    assert!(world.cluster.agents.get(&agent).is_none());
}
