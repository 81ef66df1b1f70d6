//! The executor driver with an emulated agent.

use std::time::Duration;

use libprocess::{Node, Pid};
use mesos_api::internal::*;
use mesos_api::v1::{AgentInfo, ExecutorInfo, FrameworkInfo, TaskId, TaskInfo, TaskState, TaskStatus};
use mesos_driver::{Executor, ExecutorCalls, ExecutorDriver, ExecutorEnvironment, Outcome};
use mesos_testkit::eventually_some;

use crate::common::{DEADLINE, FakeAgent, ask};

/// Runs tasks until they are killed, and records the calls of its methods.
#[derive(Default)]
struct Waiter(Vec<String>);

type Calls<'a> = ExecutorCalls<'a, Waiter>;

impl Executor for Waiter {
    fn registered(&mut self, _: &mut Calls<'_>, executor: &ExecutorInfo, _: &FrameworkInfo, _: &AgentInfo) {
        self.0.push(format!("registered as {}", executor.executor_id));
    }
    fn reregistered(&mut self, _: &mut Calls<'_>, _: &AgentInfo) {
        self.0.push("reregistered".to_owned());
    }
    fn disconnected(&mut self, _: &mut Calls<'_>) {
        self.0.push("disconnected".to_owned());
    }
    fn launch_task(&mut self, calls: &mut Calls<'_>, task: TaskInfo) {
        self.0.push(format!("launch {}", task.task_id));
        assert!(calls.report(task.task_id.clone(), TaskState::TaskStaging, None).is_err());
        calls.report(task.task_id, TaskState::TaskRunning, None).unwrap();
    }
    fn kill_task(&mut self, calls: &mut Calls<'_>, task: &TaskId) {
        calls.report(task.clone(), TaskState::TaskKilled, None).unwrap();
    }
    fn framework_message(&mut self, calls: &mut Calls<'_>, data: &[u8]) {
        calls.send_framework_message(data.to_ascii_uppercase());
    }
    fn update_acknowledged(&mut self, _: &mut Calls<'_>, status: &TaskStatus) {
        self.0.push(format!("acknowledged {}", status.task_id));
    }
    fn agent_lost(&mut self, _: &mut Calls<'_>) {
        self.0.push("agent lost".to_owned());
    }
    fn shutdown(&mut self, _: &mut Calls<'_>) {
        self.0.push("shutdown".to_owned());
    }
}

struct Setup {
    node: Node,
    agent: Pid<FakeAgent>,
    driver: ExecutorDriver<Waiter>,
}

impl Setup {
    fn new(checkpoint: bool) -> Setup {
        let node = Node::local().unwrap();
        let agent = node.spawn("slave(1)", FakeAgent::default()).unwrap();
        let environment = ExecutorEnvironment {
            token: None,
            framework_id: "f".into(),
            executor_id: "e".into(),
            agent_id: "a".into(),
            agent: agent.upid().clone(),
            directory: "/sandbox".into(),
            checkpoint,
            recovery_timeout: Duration::from_secs(60),
            shutdown_grace_period: Duration::from_secs(5),
            ip: None,
            port: 0,
        };
        let driver = ExecutorDriver::start(&node, Waiter::default(), environment).unwrap();
        let setup = Setup { node, agent, driver };
        setup.waits_for("registered as e");
        setup
    }

    fn events(&self) -> Vec<String> {
        self.driver.with(|waiter, _| waiter.0.clone()).wait(DEADLINE).unwrap()
    }

    fn waits_for(&self, entry: &str) {
        eventually_some(DEADLINE, entry, || self.events().iter().any(|it| it == entry).then_some(()));
    }

    fn runs(&self, task: &'static str) {
        ask(&self.agent, move |it, ctx| it.run(TaskInfo { task_id: task.into(), ..Default::default() }, ctx));
        self.reports(task, &[TaskState::TaskRunning]);
    }

    fn reports(&self, task: &'static str, states: &[TaskState]) {
        eventually_some(DEADLINE, task, || {
            (ask(&self.agent, move |it, _| it.states_of(task)) == states).then_some(())
        });
    }
}

#[test]
fn tasks_run_and_are_killed() {
    let setup = Setup::new(false);
    setup.runs("t");
    ask(&setup.agent, |it, ctx| {
        it.send(KillTaskMessage { framework_id: "f".into(), task_id: "t".into(), kill_policy: None }, ctx);
    });
    setup.reports("t", &[TaskState::TaskRunning, TaskState::TaskKilled]);
    let update = ask(&setup.agent, |it, _| it.updates[0].clone());
    assert_eq!((update.executor_id, update.slave_id), (Some("e".into()), Some("a".into())));
    assert_eq!(update.uuid.map(|uuid| uuid.len()), Some(16));
    assert!(update.timestamp > 0.0);
}

#[test]
fn a_terminal_update_is_resent_until_it_is_acknowledged() {
    let setup = Setup::new(true);
    setup.runs("t");
    let clock = setup.node.clock();
    clock.pause();
    let states_after_15_seconds = || {
        for _ in 0..150 {
            clock.settle();
            clock.advance(Duration::from_millis(100));
        }
        clock.settle();
        ask(&setup.agent, |it, _| it.states_of("t"))
    };
    ask(&setup.agent, |it, ctx| {
        it.send(KillTaskMessage { framework_id: "f".into(), task_id: "t".into(), kill_policy: None }, ctx);
    });
    let expected = [TaskState::TaskRunning, TaskState::TaskKilled, TaskState::TaskKilled];
    assert_eq!(states_after_15_seconds(), expected);
    ask(&setup.agent, |it, ctx| it.acknowledge(&it.updates[1].clone(), ctx));
    assert_eq!(states_after_15_seconds(), expected);
    clock.resume();
}

#[test]
fn an_executor_exchanges_messages_with_its_scheduler() {
    let setup = Setup::new(false);
    ask(&setup.agent, |it, ctx| {
        let message = FrameworkToExecutorMessage {
            slave_id: "a".into(),
            framework_id: "f".into(),
            executor_id: "e".into(),
            data: b"hi".to_vec(),
        };
        it.send(message, ctx);
    });
    assert_eq!(
        eventually_some(DEADLINE, "an answer", || ask(&setup.agent, |it, _| it.messages.pop())),
        b"HI"
    );
}

#[test]
fn a_restarted_agent_gets_unacknowledged_updates_and_tasks() {
    let setup = Setup::new(true);
    setup.runs("stored");
    setup.runs("unknown");
    ask(&setup.agent, |it, ctx| {
        let update = it.updates[0].clone();
        it.acknowledge(&update, ctx);
        // Messages keep their order: the answer to this one shows that the acknowledgement has arrived.
        it.send(FrameworkToExecutorMessage { data: b"x".to_vec(), ..Default::default() }, ctx);
    });
    eventually_some(DEADLINE, "an answer", || ask(&setup.agent, |it, _| it.messages.pop()));
    setup.node.terminate(&setup.agent);
    setup.waits_for("disconnected");

    // An agent may exit again before it has reregistered the executor.
    let hasty = eventually_some(DEADLINE, "the id is free", || {
        setup.node.spawn("slave(1)", FakeAgent::default()).ok()
    });
    let executor = setup.driver.upid().clone();
    ask(&hasty, move |_, ctx| ctx.send(executor, ReconnectExecutorMessage { slave_id: "a".into() }));
    eventually_some(DEADLINE, "a reregistration", || ask(&hasty, |it, _| it.reregistration.take()));
    setup.node.terminate(&hasty);

    let agent = eventually_some(DEADLINE, "the id is free", || {
        setup.node.spawn("slave(1)", FakeAgent::default()).ok()
    });
    let executor = setup.driver.upid().clone();
    ask(&agent, move |_, ctx| ctx.send(executor, ReconnectExecutorMessage { slave_id: "a".into() }));
    let reregistration =
        eventually_some(DEADLINE, "a reregistration", || ask(&agent, |it, _| it.reregistration.take()));
    assert_eq!(reregistration.tasks.iter().map(|it| it.task_id.as_str()).collect::<Vec<_>>(), ["unknown"]);
    assert_eq!(
        reregistration.updates.iter().map(|it| it.status.task_id.as_str()).collect::<Vec<_>>(),
        ["unknown"]
    );
    ask(&agent, |it, ctx| {
        // Two requests to reconnect have crossed.
        for _ in 0..2 {
            it.send(
                ExecutorReregisteredMessage { slave_id: "a".into(), slave_info: Default::default() },
                ctx,
            );
        }
        it.send(FrameworkToExecutorMessage { data: b"x".to_vec(), ..Default::default() }, ctx);
    });
    eventually_some(DEADLINE, "an answer", || ask(&agent, |it, _| it.messages.pop()));
    assert_eq!(setup.events().iter().filter(|it| *it == "reregistered").count(), 1);
}

#[test]
fn without_checkpoints_the_executor_exits_with_its_agent() {
    let setup = Setup::new(false);
    setup.node.terminate(&setup.agent);
    assert_eq!(setup.driver.join_timeout(DEADLINE), Some(Outcome::Stopped));
}

#[test]
fn executor_may_kill_its_tasks_after_shutdown() {
    let setup = Setup::new(false);
    setup.driver.with(|_, calls| calls.defer_stop()).wait(DEADLINE).unwrap();
    ask(&setup.agent, |it, ctx| it.send(ShutdownExecutorMessage::default(), ctx));
    setup.waits_for("shutdown");
    setup
        .driver
        .with(|_, calls| calls.report("t".into(), TaskState::TaskKilled, None))
        .wait(DEADLINE)
        .unwrap()
        .unwrap();
    eventually_some(DEADLINE, "the update", || ask(&setup.agent, |it, _| it.updates.pop()));
    setup.driver.stop();
    assert_eq!(setup.driver.join_timeout(DEADLINE), Some(Outcome::Stopped));
}

#[test]
fn the_agent_shuts_down_the_executor() {
    let setup = Setup::new(false);
    ask(&setup.agent, |it, ctx| it.send(ShutdownExecutorMessage::default(), ctx));
    assert_eq!(setup.driver.join_timeout(DEADLINE), Some(Outcome::Stopped));
}

#[test]
fn an_executor_that_stays_connected_gets_events_after_the_shutdown() {
    let setup = Setup::new(false);
    setup.runs("t");
    let state = || {
        let state =
            setup.driver.with(|_, calls| (calls.has_unacknowledged_updates(), calls.connection_epoch()));
        state.wait(DEADLINE).unwrap()
    };
    assert_eq!(state(), (true, Some(0)));
    setup.driver.with(|_, calls| calls.defer_stop_connected()).wait(DEADLINE).unwrap();
    ask(&setup.agent, |it, ctx| {
        it.send(ShutdownExecutorMessage::default(), ctx);
        let update = it.updates[0].clone();
        it.acknowledge(&update, ctx);
        it.acknowledge(&update, ctx);
    });
    setup.node.terminate(&setup.agent);
    setup.waits_for("agent lost");
    assert_eq!(setup.events()[2..], ["shutdown", "acknowledged t", "disconnected", "agent lost"]);
    assert_eq!(state(), (false, None));
}
