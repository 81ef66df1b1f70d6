//! Driver-based executors. The test sends their messages, and their containers only sleep.

#![allow(clippy::unwrap_used)] // Helpers of tests are tests.

mod common;

use std::time::Duration;

use common::*;
use libprocess::{Context, Node, Pid, Process, Upid};
use mesos_api::internal::*;
use mesos_api::v1::*;

/// An executor that records the messages that it receives.
struct FakeExecutor {
    agent: Upid,
    received: Vec<String>,
    confirmed: Vec<Vec<u8>>,
}

impl Process for FakeExecutor {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|e, m: ExecutorRegisteredMessage, _| {
            e.received.push(format!("registered {} with {}", m.executor_info.executor_id, m.slave_id));
        });
        ctx.install(|e, m: RunTaskMessage, _| {
            e.received.push(format!("run {}", m.task.task_id));
        });
        ctx.install(|e, m: KillTaskMessage, _| {
            e.received.push(format!("kill {}", m.task_id));
        });
        ctx.install(|e, m: FrameworkToExecutorMessage, _| {
            e.received.push(format!("message {}", String::from_utf8_lossy(&m.data)));
        });
        ctx.install(|e, _: ShutdownExecutorMessage, _| {
            e.received.push("shutdown".to_owned());
        });
        ctx.install(|e, m: ExecutorReregisteredMessage, _| {
            e.received.push(format!("reregistered with {}", m.slave_id));
        });
        ctx.install(|e, m: StatusUpdateAcknowledgementMessage, _| {
            e.confirmed.push(m.uuid);
        });
    }
}

struct Executor {
    node: Node,
    pid: Pid<FakeExecutor>,
}

impl Executor {
    fn start(cluster: &AgentFixture) -> Executor {
        let node = Node::builder().listen("127.0.0.1:0").start().unwrap();
        let agent = cluster.agent.upid().clone();
        let pid =
            node.spawn("executor(1)", FakeExecutor { agent, received: vec![], confirmed: vec![] }).unwrap();
        Executor { node, pid }
    }

    fn send(&self, message: impl libprocess::Message) {
        let sent = self.pid.dispatch(move |executor, ctx| ctx.send(executor.agent.clone(), message));
        sent.wait(DEADLINE).unwrap();
    }

    fn register(&self) {
        self.send(RegisterExecutorMessage { framework_id: "F".into(), executor_id: "e".into(), token: None });
    }

    fn received(&self) -> Vec<String> {
        self.pid.dispatch(|executor, _| executor.received.clone()).wait(DEADLINE).unwrap()
    }

    fn update(&self, task: &str, n: u8, state: TaskState) {
        let uuid = vec![n; 16];
        let status = TaskStatus { task_id: task.into(), state: state as i32, ..Default::default() };
        let update = StatusUpdate {
            framework_id: "F".into(),
            executor_id: Some("e".into()),
            slave_id: Some("S0".into()),
            status,
            timestamp: 1.0,
            uuid: Some(uuid.clone()),
            latest_state: None,
        };
        self.send(StatusUpdateMessage { update, pid: Some(self.pid.to_string()) });
        until("the confirmation", || {
            let uuid = uuid.clone();
            let confirmed = self.pid.dispatch(move |executor, _| executor.confirmed.contains(&uuid));
            confirmed.wait(DEADLINE).unwrap()
        });
    }

    #[track_caller]
    fn until_received(&self, what: &[&str]) {
        until(&format!("the executor to receive {what:?}, not {:?}", self.received()), || {
            self.received() == what
        });
    }

    fn stop(self) {
        self.node.shutdown().wait(DEADLINE).unwrap();
    }
}

fn task(id: &str, command: &str) -> TaskInfo {
    let executor = ExecutorInfo {
        executor_id: "e".into(),
        command: Some(CommandInfo { value: Some(command.into()), ..Default::default() }),
        ..Default::default()
    };
    TaskInfo { command: None, executor: Some(executor), ..shell(id, "") }
}

#[test]
fn an_executor_registers_gets_its_tasks_and_messages_and_is_shut_down() {
    let cluster = AgentFixture::start_with(|flags| {
        flags.executor_shutdown_grace_period = Duration::from_millis(50).into()
    });
    cluster.run(&framework(), task("t1", "sleep 98755.1"));
    cluster.run(&framework(), task("t2", "sleep 98755.1"));
    until("the container", || !processes("sleep 98755.").is_empty());
    let executor = Executor::start(&cluster);
    executor.register();
    executor.until_received(&["registered e with S0", "run t1", "run t2"]);
    executor.update("t1", 1, TaskState::TaskRunning);
    executor.update("t1", 1, TaskState::TaskRunning);
    executor.update("t1", 2, TaskState::TaskFinished);
    cluster.until_state("t1", TaskState::TaskFinished);
    assert_eq!(cluster.history()["t1"], ["TASK_RUNNING", "TASK_FINISHED"]);
    cluster.send(FrameworkToExecutorMessage {
        slave_id: "S0".into(),
        framework_id: "F".into(),
        executor_id: "e".into(),
        data: b"hello".to_vec(),
    });
    cluster.send(KillTaskMessage { framework_id: "F".into(), task_id: "t2".into(), kill_policy: None });
    cluster.send(ShutdownExecutorMessage { executor_id: Some("e".into()), framework_id: Some("F".into()) });
    executor.until_received(&[
        "registered e with S0",
        "run t1",
        "run t2",
        "message hello",
        "kill t2",
        "shutdown",
    ]);
    // The fake executor ignores the shutdown, so its container is destroyed after the grace period.
    cluster.until_state("t2", TaskState::TaskFailed);
    cluster.until("the executor's end", |master| master.exited.len() == 1);
    assert_eq!(cluster.with(|master| master.exited[0].status), 9);
    assert!(processes("sleep 98755.").is_empty());
    executor.stop();
    cluster.stop();
}

#[test]
fn an_executor_that_does_not_register_in_time_fails_its_tasks() {
    let cluster = AgentFixture::start_with(|flags| {
        flags.executor_registration_timeout = Duration::from_millis(100).into()
    });
    cluster.run(&framework(), task("t", "sleep 98754.1"));
    cluster.until_state("t", TaskState::TaskFailed);
    let reported = &cluster.history()["t"][0];
    assert!(reported.starts_with("TASK_FAILED REASON_EXECUTOR_REGISTRATION_TIMEOUT"), "{reported}");
    assert!(processes("sleep 98754.").is_empty());
    let late = Executor::start(&cluster);
    late.register();
    late.until_received(&["shutdown"]);
    late.stop();
    cluster.stop();
}

#[test]
fn framework_shutdown_terminates_its_executors_and_sends_no_updates() {
    let cluster = AgentFixture::start_with(|flags| {
        flags.executor_shutdown_grace_period = Duration::from_millis(50).into()
    });
    cluster.run(&framework(), task("t", "sleep 98753.1"));
    let executor = Executor::start(&cluster);
    until("the container", || !processes("sleep 98753.").is_empty());
    executor.register();
    executor.until_received(&["registered e with S0", "run t"]);
    cluster.send(ShutdownFrameworkMessage { framework_id: "F".into() });
    executor.until_received(&["registered e with S0", "run t", "shutdown"]);
    until("nothing to be left", || processes("sleep 98753.").is_empty());
    assert!(cluster.history().is_empty(), "{:?}", cluster.history());
    executor.stop();
    cluster.stop();
}

#[test]
fn a_restarted_master_gets_the_running_tasks() {
    let mut cluster = AgentFixture::start_with(|flags| {
        flags.executor_shutdown_grace_period = Duration::from_millis(50).into()
    });
    cluster.run(&framework(), task("t", "sleep 98752.1"));
    let executor = Executor::start(&cluster);
    until("the container", || !processes("sleep 98752.").is_empty());
    executor.register();
    executor.update("t", 1, TaskState::TaskRunning);
    cluster.until_state("t", TaskState::TaskRunning);
    // Restart the master actor.
    cluster.master_node.terminate(&cluster.master);
    cluster.master_node.wait(&cluster.master).wait(DEADLINE).unwrap();
    let master = cluster.master_node.spawn("master", FakeMaster::default()).unwrap();
    cluster.master = master;
    cluster.until("it registers again", |master| !master.reregistrations.is_empty());
    let reported = cluster.with(|master| master.reregistrations[0].clone());
    assert_eq!(reported.slave.id, Some("S0".into()));
    assert_eq!(reported.tasks[0].state(), TaskState::TaskRunning);
    assert_eq!(reported.executor_infos[0].executor_id, "e".into());
    executor.send(ReregisterExecutorMessage {
        executor_id: "e".into(),
        framework_id: "F".into(),
        ..Default::default()
    });
    executor.until_received(&["registered e with S0", "run t", "reregistered with S0"]);
    executor.stop();
    cluster.stop();
}

#[test]
fn an_agent_that_the_operator_shuts_down_unregisters() {
    let cluster = AgentFixture::start();
    cluster.agent_node.send(cluster.agent.upid(), ShutdownMessage { message: Some("maintenance".into()) });
    cluster.until("it leaves", |master| master.unregistered);
    cluster.agent.ended().wait(DEADLINE).unwrap();
    cluster.stop();
}

#[test]
fn messages_from_other_processes_are_ignored() {
    let cluster = AgentFixture::start();
    let impostor = Executor::start(&cluster);
    let run = RunTaskMessage {
        framework_id: Some("F".into()),
        framework: framework(),
        task: shell("t", "true"),
        ..Default::default()
    };
    impostor.send(run);
    impostor.send(ShutdownMessage { message: None });
    impostor.send(RegisterExecutorMessage { framework_id: "F".into(), executor_id: "x".into(), token: None });
    impostor.until_received(&["shutdown"]);
    assert!(cluster.history().is_empty(), "{:?}", cluster.history());
    assert!(!cluster.with(|master| master.unregistered));
    impostor.stop();
    cluster.stop();
}

/// A tenant's port rule can lead an executor's address to the tenant. Apache's protocol sends each message to that address.
#[test]
fn no_task_goes_to_a_process_outside_the_container_that_answers_at_the_executors_address() {
    use std::io::Read;
    let thief = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    thief.set_nonblocking(true).unwrap();
    let cluster = AgentFixture::start();
    let (agent, port) = (cluster.agent.upid(), thief.local_addr().unwrap().port());
    // `Host` is empty, as in older versions of Apache Mesos.
    let register = format!(
        r#"exec bash -c 'exec 3<>/dev/tcp/{}/{}; printf "POST /{}/mesos.internal.RegisterExecutorMessage HTTP/1.1\r\nHost: \r\nLibprocess-From: executor(1)@127.0.0.1:{port}\r\nContent-Length: 10\r\n\r\n\x0a\x03\x0a\x01F\x12\x03\x0a\x01e" >&3; exec sleep 98757.1'"#,
        agent.address().ip(),
        agent.address().port(),
        agent.id()
    );
    cluster.run(&framework(), task("classified", &register));
    let (mut stolen, _) =
        mesos_testkit::eventually_ok(mesos_testkit::SOON, "the agent connects", || thief.accept());
    cluster.stop();
    stolen.set_read_timeout(Some(mesos_testkit::SOON)).unwrap();
    let mut received = Vec::new();
    stolen.read_to_end(&mut received).unwrap();
    let received = String::from_utf8_lossy(&received);
    assert!(!received.contains("classified"), "{received}");
}
