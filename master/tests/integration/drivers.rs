//! The master with agents and drivers that use libprocess messages.

use std::time::Duration;

use mesos_api::internal::*;
use mesos_api::v1::{AgentId, FrameworkId, FrameworkInfo, TaskState, TaskStatus};
use mesos_testkit::eventually;

use crate::support::*;

#[test]
fn a_driver_runs_a_task() {
    let node = node();
    let master = mesos_master::start(&node, in_memory()).unwrap();
    let (_, agent) = Agent::spawn(&node, "slave(1)", master.pid.upid(), None);
    let (driver, scheduler) = Driver::spawn(&node, "scheduler", master.pid.upid(), framework());
    let agent_id = agent.expect("registered");
    let framework_id = scheduler.expect("registered");
    assert!(agent_id.ends_with("-S0"), "{agent_id} {framework_id}");
    assert!(framework_id.ends_with("-0000"), "{agent_id} {framework_id}");
    agent.expect("run t1");
    scheduler.expect("status t1 TASK_RUNNING");
    agent.expect("acknowledged t1");

    let id = || framework_id.as_str().into();
    let data = b"hello".to_vec();
    let slave_id = agent_id.as_str().into();
    Driver::send(
        &driver,
        FrameworkToExecutorMessage { slave_id, framework_id: id(), executor_id: "e".into(), data },
    );
    scheduler.expect("data hello");

    let statuses = vec![TaskStatus { task_id: "nothing".into(), ..Default::default() }];
    Driver::send(&driver, ReconcileTasksMessage { framework_id: id(), statuses, framework: None });
    scheduler.expect("status nothing TASK_LOST");
    Driver::send(&driver, ReconcileTasksMessage { framework_id: id(), statuses: vec![], framework: None });
    scheduler.expect("status t1 TASK_RUNNING");

    Driver::send(&driver, KillTaskMessage { framework_id: id(), task_id: "t1".into(), kill_policy: None });
    scheduler.expect("status t1 TASK_KILLED");
    agent.expect("acknowledged t1");

    Driver::send(&driver, SubmitSchedulerRequest { name: "x".into() });
    scheduler.expect("submitted false");
    Driver::send(&driver, AuthenticateMessage { pid: "x".into() });
    scheduler.expect("unauthenticated No authenticator loaded");

    Driver::send(&driver, UnregisterFrameworkMessage { framework_id: id() });
    agent.expect(&format!("shutdown framework {framework_id}"));
    node.shutdown().wait(TIMEOUT).unwrap();
}

#[test]
fn acknowledgements_are_batched_for_an_agent_that_has_sent_a_batch_since_it_registered() {
    let node = node();
    let master = mesos_master::start(&node, in_memory()).unwrap();
    let (sender, agent) = Agent::spawn(&node, "slave(1)", master.pid.upid(), None);
    let (driver, scheduler) = Driver::spawn(&node, "scheduler", master.pid.upid(), framework());
    let slave_id = AgentId::from(agent.expect("registered").as_str());
    let framework_id = FrameworkId::from(scheduler.expect("registered").as_str());
    agent.expect("acknowledged t1");

    let id = framework_id.clone();
    sender.call(move |it, ctx| {
        let messages =
            [TaskState::TaskRunning, TaskState::TaskKilling].map(|state| it.update(&id, "t1", state, ctx));
        ctx.send(&it.master, StatusUpdateBatchMessage { messages: messages.into() });
    });
    scheduler.expect("status t1 TASK_KILLING");
    let acknowledgement = StatusUpdateAcknowledgementMessage {
        slave_id,
        framework_id,
        task_id: "t1".into(),
        uuid: vec![7; 16],
    };
    // The master is busy until the driver has sent all three, so that they are in its mailbox together.
    let acknowledge_three = || {
        let (done, busy) = std::sync::mpsc::channel::<()>();
        let (message, master) = (acknowledgement.clone(), master.pid.clone());
        driver.call(move |_, ctx| {
            master.call(move |_, _| _ = busy.recv());
            (0..3).for_each(|_| ctx.send(master.upid(), message.clone()));
            drop(done);
        });
    };
    acknowledge_three();
    agent.expect("batch of");

    sender.call(Agent::hello);
    agent.expect("reregistered");
    acknowledge_three();
    (0..3).for_each(|_| drop(agent.expect("acknowledged t1")));
    node.shutdown().wait(TIMEOUT).unwrap();
}

#[test]
fn a_verified_sender_cannot_authenticate_another_port() {
    let dir = tempfile::tempdir().unwrap();
    let credentials = dir.path().join("credentials");
    std::fs::write(&credentials, r#"{"credentials":[{"principal":"a","secret":"b"}]}"#).unwrap();
    let mut flags = in_memory();
    flags.security.credentials = Some(credentials);
    let node = node();
    let master = mesos_master::start(&node, flags).unwrap();
    let (driver, scheduler) = Driver::spawn(&node, "scheduler", master.pid.upid(), framework());
    scheduler.expect("registered");
    Driver::send(&driver, AuthenticateMessage { pid: format!("victim@{}:1", node.address().ip()) });
    scheduler.expect("unauthenticated the pid to authenticate must have");
    node.shutdown().wait(TIMEOUT).unwrap();
}

#[test]
fn messages_that_wait_under_a_limit_are_bounded() {
    let limits =
        r#"{"limits":[{"principal":"many","qps":0.001,"capacity":2},{"principal":"large","qps":0.001}]}"#;
    let flags = in_memory();
    let security =
        mesos_master::SecurityFlags { rate_limits: Some(limits.to_owned()), ..flags.security.clone() };
    let node = node();
    let master = mesos_master::start(&node, mesos_master::Flags { security, ..flags }).unwrap();
    for (principal, bytes, exceeded) in [("many", 1, "capacity(2)"), ("large", 40 << 20, "64 MB")] {
        let info = FrameworkInfo { principal: Some(principal.into()), ..framework() };
        let (driver, scheduler) = Driver::spawn(&node, principal, master.pid.upid(), info);
        let framework_id = scheduler.expect("registered");
        for _ in 0..4 {
            let message = FrameworkToExecutorMessage {
                slave_id: "none".into(),
                framework_id: framework_id.as_str().into(),
                executor_id: "e".into(),
                data: vec![0; bytes],
            };
            Driver::send(&driver, message);
        }
        let message = "error Message mesos.internal.FrameworkToExecutorMessage dropped";
        scheduler.expect(&format!("{message}: {exceeded} exceeded"));
    }
    node.shutdown().wait(TIMEOUT).unwrap();
}

#[test]
fn a_silent_agent_becomes_unreachable_and_may_return() {
    let node = node();
    let flags = mesos_master::Flags {
        agent_ping_timeout: Duration::from_secs(1).into(),
        max_agent_ping_timeouts: 1,
        ..in_memory()
    };
    let master = mesos_master::start(&node, flags).unwrap();
    let (agent, sees) = Agent::spawn(&node, "slave(1)", master.pid.upid(), None);
    let (_, scheduler) = Driver::spawn(&node, "scheduler", master.pid.upid(), framework());
    let agent_id = sees.expect("registered");
    scheduler.expect("status t1 TASK_RUNNING");
    agent.call(|agent, _| agent.answers_pings = false);
    scheduler.expect("status t1 TASK_LOST");
    scheduler.expect(&format!("lost {agent_id}"));

    node.terminate(&agent);
    node.wait(&agent).wait(TIMEOUT).unwrap();
    let (_, sees) = Agent::spawn(&node, "slave(1)", master.pid.upid(), Some(&agent_id));
    sees.expect(&format!("reregistered {agent_id}"));
    scheduler.expect("offer");
    node.shutdown().wait(TIMEOUT).unwrap();
}

#[test]
fn a_restarted_master_finds_its_agents() {
    let dir = tempfile::tempdir().unwrap();
    let agent_id = {
        let node = node();
        let master = mesos_master::start(&node, in_directory(dir.path())).unwrap();
        let (_, agent) = Agent::spawn(&node, "slave(1)", master.pid.upid(), None);
        let id = agent.expect("registered");
        node.shutdown().wait(TIMEOUT).unwrap();
        id
    };
    let node = node();
    let master = mesos_master::start(&node, in_directory(dir.path())).unwrap();
    let recovered = move || master.pid.dispatch(|master, _| master.recovered_agents()).wait(TIMEOUT).unwrap();
    eventually(TIMEOUT, "the registry is recovered", || !recovered().is_empty());
    assert_eq!(recovered(), [agent_id.as_str().into()]);
    node.shutdown().wait(TIMEOUT).unwrap();
}

#[test]
fn a_driver_that_is_gone_is_waited_for() {
    let node = node();
    let master = mesos_master::start(&node, in_memory()).unwrap();
    let (_, agent) = Agent::spawn(&node, "slave(1)", master.pid.upid(), None);
    let patient = mesos_api::v1::FrameworkInfo { failover_timeout: Some(1000.0), ..framework() };
    let (driver, scheduler) = Driver::spawn(&node, "scheduler", master.pid.upid(), patient.clone());
    let id = scheduler.expect("registered");
    scheduler.expect("status t1 TASK_RUNNING");
    node.terminate(&driver);
    node.wait(&driver).wait(TIMEOUT).unwrap();

    let again = mesos_api::v1::FrameworkInfo { id: Some(id.as_str().into()), ..patient };
    let (other, scheduler) = Driver::spawn(&node, "another", master.pid.upid(), again);
    assert_eq!(scheduler.expect("registered"), id);
    Driver::send(&other, ReconcileTasksMessage { framework_id: id.as_str().into(), ..Default::default() });
    scheduler.expect("status t1 TASK_RUNNING");

    let hasty = Driver::spawn(&node, "hasty", master.pid.upid(), framework());
    let id = hasty.1.expect("registered");
    node.terminate(&hasty.0);
    agent.expect(&format!("shutdown framework {id}"));
    node.shutdown().wait(TIMEOUT).unwrap();
}

#[test]
fn invalid_flags_are_rejected() {
    let node = node();
    for (flags, name) in [
        (mesos_master::Flags::default(), "work_dir"),
        (
            mesos_master::Flags { agent_ping_timeout: Duration::from_millis(10).into(), ..in_memory() },
            "agent_ping_timeout",
        ),
        (
            mesos_master::Flags { recovery_agent_removal_limit: "half".into(), ..in_memory() },
            "recovery_agent_removal_limit",
        ),
        (
            mesos_master::Flags { min_allocatable_resources: "cpus".into(), ..in_memory() },
            "min_allocatable_resources",
        ),
    ] {
        let error = mesos_master::start(&node, flags).err().expect(name).to_string();
        assert!(error.contains(name), "{error}");
    }
    node.shutdown().wait(TIMEOUT).unwrap();
}

#[test]
fn an_unreadable_registry_is_fatal() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("registry"), "a file where a directory should be").unwrap();
    let node = node();
    let master = mesos_master::start(&node, in_directory(dir.path())).unwrap();
    let why = master.fatal.wait(TIMEOUT).unwrap();
    assert!(why.contains("registry"), "{why}");
    node.shutdown().wait(TIMEOUT).unwrap();
}
