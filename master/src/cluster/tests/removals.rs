//! Rate-limited transitions to unreachable, draining, and marking agents gone.

use super::*;

fn limited() -> ClusterConfig {
    ClusterConfig { agent_removal_limit: Some((1, Duration::from_secs(60))), ..cluster_config() }
}

/// Four agents at ports 1 to 4, one of which may become unreachable per minute.
fn four() -> ClusterFixture {
    let mut world = ClusterFixture::with(limited());
    for n in 1..=4 {
        world.agent(n, "cpus:4;mem:1024");
    }
    world.timers.clear();
    world.log.clear();
    world
}

impl ClusterFixture {
    fn silent(&mut self, agent: &str) -> &mut Self {
        self.cluster.agent_pings_timed_out(&id(agent).into());
        self.settle();
        self
    }

    fn answers(&mut self, agent: &str) -> &mut Self {
        self.cluster.agent_answered(&id(agent).into());
        self.settle();
        self
    }

    fn permit(&mut self) -> &mut Self {
        assert_eq!(self.timers.pop(), Some(Timeout::Removal));
        self.cluster.removal_permitted();
        self.settle();
        self
    }

    /// `counts` are the removals scheduled, completed and canceled; `lost` are the unreachable agents.
    fn check(&self, counts: [usize; 3], lost: &[&str]) {
        let count = |what: &str| self.count(&format!("slave_unreachable_{what}"));
        assert_eq!([count("scheduled"), count("completed"), count("canceled")], counts);
        let unreachable: Vec<_> =
            self.cluster.agents.unreachable().keys().map(|id| tail(&id.value)).collect();
        assert_eq!(unreachable, lost);
    }
}

#[test]
fn without_a_limit_agents_become_unreachable_at_once() {
    let mut world = ClusterFixture::new();
    world.agent(1, "cpus:1").agent(2, "cpus:1").silent("S0").silent("S1").silent("S1").silent("S9");
    world.check([2, 2, 0], &["S0", "S1"]);
    assert_eq!((world.count("slave_removals"), world.count("slave_removals/reason_unhealthy")), (2, 2));
}

#[test]
fn an_agent_is_not_unreachable_while_it_holds_a_lease_and_gets_none_afterwards() {
    let mut world = four();
    let start = world.cluster.now;
    let renew = |world: &mut ClusterFixture, n: u16, agent: &str| {
        let request = mesos_api::internal::RenewLeaseMessage { agent_id: id(agent).into(), nonce: 7 };
        world.log.clear();
        world.cluster.renew_lease(&pid(n), request);
        world.settle();
        world.log.contains("lease 7")
    };
    assert_eq!([renew(&mut world, 1, "S0"), renew(&mut world, 1, "S1")], [true, false]);
    world.silent("S0").check([0, 0, 0], &[]);
    world.cluster.at(start + cluster_config().total_ping_timeout);
    world.silent("S0").silent("S1").check([2, 1, 0], &["S0"]);
    assert_eq!([renew(&mut world, 1, "S0"), renew(&mut world, 2, "S1")], [false, false]);
}

#[test]
fn a_newcomer_at_the_address_of_a_leased_task_waits_for_the_lease() {
    for (labels, waits) in [(vec![mesos_api::lease::label()], true), (Vec::new(), false)] {
        let mut world = ClusterFixture::new();
        world.stream(FrameworkInfo { checkpoint: Some(true), ..framework() });
        world.agent(1, "cpus:4;mem:1024").offer("S0", "cpus:4;mem:1024");
        let labels = Some(mesos_api::v1::Labels { labels });
        world.accept(&["O0"], vec![launch(vec![TaskInfo { labels, ..command("t1", "cpus:1;mem:64") }])]);
        let (s0, start) = (mesos_api::v1::AgentId::from(id("S0")), world.cluster.now);
        world
            .cluster
            .renew_lease(&pid(1), mesos_api::internal::RenewLeaseMessage { agent_id: s0.clone(), nonce: 7 });
        world.cluster.agent_exited(&pid(1));
        world.agent(1, "cpus:4;mem:1024");
        assert_eq!(world.cluster.agents.get(&s0).is_some(), waits);
        world.cluster.at(start + cluster_config().total_ping_timeout);
        world.agent(1, "cpus:4;mem:1024");
        assert!(world.cluster.agents.get(&s0).is_none());
    }
}

#[test]
fn health_checks_and_reregistration_timeouts_share_the_limit() {
    let mut world = four();
    world.cluster.agent_exited(&pid(2));
    world.settle();
    let Some(Timeout::AgentReregistration { id: away, connection }) = world.timers.pop() else { panic!() };
    world.silent("S0").silent("S2").silent("S2");
    world.cluster.agent_reregistration_timed_out(&away, connection);
    world.settle();
    world.check([3, 1, 0], &["S0"]);
    world.permit().check([3, 2, 0], &["S0", "S2"]);
    world.permit().check([3, 3, 0], &["S0", "S2", "S1"]);
    assert_eq!(world.timers, [], "no agent waits");
}

#[test]
fn an_answered_ping_cancels_the_removal() {
    let mut world = four();
    world.silent("S0").silent("S1").silent("S2").answers("S1").answers("S1").answers("S3");
    world.check([3, 1, 1], &["S0"]);
    world.permit().check([3, 2, 1], &["S0", "S2"]);
    world.silent("S1").check([4, 2, 1], &["S0", "S2"]);
}

#[test]
fn an_answered_ping_does_not_replace_a_reregistration() {
    let mut world = four();
    world.silent("S0").silent("S1");
    world.cluster.agent_exited(&pid(2));
    world.settle();
    let Some(Timeout::AgentReregistration { id: away, connection }) = world.timers.pop() else { panic!() };
    world.cluster.agent_reregistration_timed_out(&away, connection);
    world.answers("S1").check([2, 1, 0], &["S0"]);
    world.come_back(2, reregistration("S1", vec![])).check([2, 1, 1], &["S0"]);
    world.permit().check([2, 1, 1], &["S0"]);
}

#[test]
fn agents_missing_after_a_failover_share_the_limit() {
    let mut world = four().failover_to(limited());
    world.come_back(4, reregistration("S3", vec![]));
    world.timers.clear();
    world.cluster.recovery_timed_out();
    world.settle();
    world.check([3, 1, 0], &["S0"]);
    world.come_back(2, reregistration("S1", vec![])).check([3, 1, 1], &["S0"]);
    world.permit().check([3, 2, 1], &["S0", "S2"]);
    assert_eq!(world.timers, []);
    assert_eq!(world.count("recovery_slave_removals"), 2);
    // An unreachable agent may still reregister.
    world.come_back(1, reregistration("S0", vec![])).check([3, 2, 1], &["S2"]);
}

#[test]
fn unregistering_and_marking_gone_cancel_the_removal() {
    let mut world = four();
    world.silent("S0").silent("S1").silent("S2").silent("S3");
    world.cluster.unregister_agent(&pid(2), &id("S1").into());
    world.cluster.mark_gone(&id("S2").into()).unwrap();
    world.settle();
    world.check([4, 1, 2], &["S0"]);
    world.permit().check([4, 2, 2], &["S0", "S3"]);
}

#[test]
fn an_agent_marked_gone_can_never_reregister() {
    for aware in [false, true] {
        let kind = framework_info::capability::Type::PartitionAware;
        let capabilities = aware.then(|| capability(kind)).into_iter().collect();
        let mut world = ClusterFixture::running(FrameworkInfo { capabilities, ..framework() });
        world.offer("S0", "cpus:1");
        let gone = id("S0").into();
        world.cluster.mark_gone(&gone).unwrap();
        assert_eq!(world.cluster.mark_gone(&gone), Err(OperatorError::WritePending(id("S0"))));
        world.settle();
        assert_eq!(world.cluster.mark_gone(&gone), Ok(()), "it is gone already");
        world.reregister(1, vec![reported(TaskState::TaskRunning)]);
        world.status(1, "t1", TaskState::TaskRunning).reconcile(&[("t1", Some("S0"))]);
        let mut next = world.failover();
        next.reregister(1, vec![reported(TaskState::TaskRunning)]);
        world.log.push_str("the next master\n");
        world.log.push_str(&next.log);
        if aware {
            world.expect(expect![[r#"
                -> framework offers O1 cpus:1
                -> agent shut down: Agent has been marked gone
                  recovered used cpus:1; mem:64
                -> framework t1 TASK_GONE_BY_OPERATOR REASON_AGENT_REMOVED_BY_OPERATOR: Agent has been marked gone
                -> framework rescind O1
                  recovered offered cpus:1
                -> framework lost S0
                agent comes back
                -> agent shut down: Agent has been marked gone
                agent reports t1 TASK_RUNNING
                RECONCILE
                -> framework t1 TASK_GONE_BY_OPERATOR REASON_RECONCILIATION: Reconciliation: Task is gone
                the next master
                agent comes back
                -> agent shut down: Agent has been marked gone
            "#]]);
        } else {
            world.expect(expect![[r#"
                -> framework offers O1 cpus:1
                -> agent shut down: Agent has been marked gone
                  recovered used cpus:1; mem:64
                -> framework t1 TASK_LOST REASON_AGENT_REMOVED: Agent has been marked gone
                -> framework rescind O1
                  recovered offered cpus:1
                -> framework lost S0
                agent comes back
                -> agent shut down: Agent has been marked gone
                agent reports t1 TASK_RUNNING
                RECONCILE
                -> framework t1 TASK_LOST REASON_RECONCILIATION: Reconciliation: Task is gone
                the next master
                agent comes back
                -> agent shut down: Agent has been marked gone
            "#]]);
        }
    }
}

#[test]
fn unreachable_tasks_become_terminal_when_their_agent_is_gone() {
    let kind = framework_info::capability::Type::PartitionAware;
    let mut world =
        ClusterFixture::running(FrameworkInfo { capabilities: vec![capability(kind)], ..framework() });
    world.cluster.mark_unreachable(&id("S0").into(), "test");
    world.settle();
    world.log.clear();
    world.cluster.mark_gone(&id("S0").into()).unwrap();
    world.settle();
    let framework = world.cluster.frameworks.get(&id("0000").into()).unwrap();
    assert!(framework.unreachable_tasks.is_empty());
    assert_eq!(framework.completed_tasks[0].state(), TaskState::TaskGoneByOperator);
    assert_eq!((world.registry.unreachable().count(), world.registry.gone().count()), (0, 1));
    world.expect(expect![[r#"
        -> framework t1 TASK_GONE_BY_OPERATOR REASON_AGENT_REMOVED_BY_OPERATOR: Agent has been marked gone
        -> framework lost S0
    "#]]);
}

#[test]
fn a_recovered_agent_can_be_marked_gone() {
    let mut world = ClusterFixture::running(framework()).failover();
    world.stream(FrameworkInfo { id: Some(id("0000").into()), ..framework() });
    world.cluster.mark_gone(&id("S0").into()).unwrap();
    world.settle();
    world.reconcile(&[("t1", Some("S0")), ("t1", None)]);
    world.cluster.recovery_timed_out();
    world.settle();
    assert_eq!(world.cluster.mark_gone(&id("S9").into()), Err(OperatorError::Unknown(id("S9"))));
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework reregistered 0000
        -> framework lost S0
        RECONCILE
        -> framework t1 TASK_LOST REASON_RECONCILIATION: Reconciliation: Task is gone
        -> framework t1 TASK_LOST REASON_RECONCILIATION: Reconciliation: Task is unknown
    "#]]);
}

#[test]
fn the_registry_refuses_to_readmit_a_gone_agent() {
    // Another master marked the agent gone, and this one does not know it.
    let mut world = ClusterFixture::running(framework());
    world.cluster.mark_unreachable(&id("S0").into(), "test");
    world.settle();
    let marked = Marked { agent_id: id("S0").into(), time: TimeInfo { nanoseconds: 1 } };
    world.registry.apply(&RegistryOperation::MarkGone(marked).into()).unwrap();
    world.log.clear();
    world.reregister(1, vec![reported(TaskState::TaskRunning)]);
    world.expect(expect![[r#"
        agent comes back
        -> agent shut down: Agent has been marked gone
    "#]]);
}

#[test]
fn agent_is_drained_when_its_last_terminal_update_is_acknowledged() {
    for mark_gone in [false, true] {
        let mut world = ClusterFixture::running(framework());
        world.offer("S0", "cpus:1");
        let config = mesos_api::v1::DrainConfig { mark_gone: Some(mark_gone), ..Default::default() };
        world.cluster.drain_agent(&id("S0").into(), config).unwrap();
        world.settle();
        world.status(1, "t1", TaskState::TaskKilled);
        assert!(
            world.registry.admin_states().all(|(_, it)| it.drain.unwrap().state() == DrainState::Draining)
        );
        world.acknowledge("t1", TaskState::TaskKilled);
        if mark_gone {
            assert_eq!((world.registry.gone().count(), world.registry.admin_states().count()), (1, 0));
            world.expect(expect![[r#"
                -> framework offers O1 cpus:1
                  deactivated S0
                -> framework rescind O1
                  recovered offered cpus:1
                -> agent drain mark_gone=true
                agent reports t1 TASK_KILLED
                  recovered used cpus:1; mem:64
                -> framework t1 TASK_KILLED (ack)
                ACKNOWLEDGE
                -> agent acknowledge t1
                -> agent shut down: Agent has been marked gone
                -> framework lost S0
            "#]]);
        } else {
            assert!(
                world.registry.admin_states().all(|(_, it)| it.drain.unwrap().state() == DrainState::Drained)
            );
            world.expect(expect![[r#"
                -> framework offers O1 cpus:1
                  deactivated S0
                -> framework rescind O1
                  recovered offered cpus:1
                -> agent drain mark_gone=false
                agent reports t1 TASK_KILLED
                  recovered used cpus:1; mem:64
                -> framework t1 TASK_KILLED (ack)
                ACKNOWLEDGE
                -> agent acknowledge t1
            "#]]);
        }
    }
}

#[test]
fn agents_that_cannot_be_drained_are_refused() {
    let mut world = ClusterFixture::running(framework());
    let agent = id("S0");
    let drain = |world: &mut ClusterFixture| {
        world
            .cluster
            .drain_agent(&agent.as_str().into(), Default::default())
            .map_err(|error| error.to_string())
    };
    let mut message = reregistration("S0", vec![reported(TaskState::TaskRunning)]);
    message.agent_capabilities.retain(|it| it.r#type() != agent_info::capability::Type::AgentDraining);
    world.come_back(1, message);
    assert_eq!(
        drain(&mut world),
        Err(format!("agent {agent} cannot be drained: it does not have the capability AGENT_DRAINING"))
    );
    let plan = r#"{"windows": [{"machine_ids": [{"hostname": "host", "ip": "10.0.0.1"}], "unavailability": {"start": {"nanoseconds": 7}}}]}"#;
    world
        .cluster
        .change_policy(RegistryOperation::UpdateSchedule(
            mesos_api::json::from_slice(plan.as_bytes()).unwrap(),
        ))
        .unwrap();
    world.settle();
    assert_eq!(
        drain(&mut world),
        Err(format!(
            "agent {agent} cannot be drained: its machine host (10.0.0.1) is part of the maintenance schedule"
        ))
    );
    assert_eq!(
        world.cluster.deactivate_agent(&"x".into()).unwrap_err().to_string(),
        "agent x is unknown: no registered or unreachable agent has this id"
    );
}
