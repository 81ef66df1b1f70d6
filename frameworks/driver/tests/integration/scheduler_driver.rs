//! The scheduler driver with an emulated master.

use std::time::Duration;

use libprocess::{Node, Pid, Upid};
use mesos_api::internal::*;
use mesos_api::v0::scheduler::call::Type;
use mesos_api::v1::{
    AgentId, ExecutorId, FrameworkId, FrameworkInfo, MasterInfo, Offer, OfferId, TaskInfo, TaskState,
    TaskStatus,
};
use mesos_driver::{Outcome, Scheduler, SchedulerCalls, SchedulerDriver, SchedulerOptions};
use mesos_testkit::eventually_some;

use crate::common::{DEADLINE, FakeMaster, ask, offer, update};

/// Records the calls of its methods.
#[derive(Default)]
struct Recorder(Vec<String>);

type Calls<'a> = SchedulerCalls<'a, Recorder>;

impl Scheduler for Recorder {
    fn registered(&mut self, _: &mut Calls<'_>, id: &FrameworkId, master: &MasterInfo) {
        self.0.push(format!("registered {id} with {}", master.id));
    }
    fn reregistered(&mut self, _: &mut Calls<'_>, master: &MasterInfo) {
        self.0.push(format!("reregistered with {}", master.id));
    }
    fn disconnected(&mut self, _: &mut Calls<'_>) {
        self.0.push("disconnected".to_owned());
    }
    fn resource_offers(&mut self, _: &mut Calls<'_>, offers: Vec<Offer>) {
        self.0.extend(offers.iter().map(|offer| format!("offered {}", offer.id.value)));
    }
    fn offer_rescinded(&mut self, _: &mut Calls<'_>, offer: &OfferId) {
        self.0.push(format!("rescinded {}", offer.value));
    }
    fn status_update(&mut self, calls: &mut Calls<'_>, status: TaskStatus) {
        if status.task_id == mesos_api::v1::TaskId::from("abort") {
            calls.abort(None);
        }
        self.0.push(format!("{} {}", status.task_id, status.state().as_str_name()));
    }
    fn framework_message(&mut self, _: &mut Calls<'_>, executor: &ExecutorId, _: &AgentId, data: &[u8]) {
        self.0.push(format!("{executor} says {}", String::from_utf8_lossy(data)));
    }
    fn agent_lost(&mut self, _: &mut Calls<'_>, agent: &AgentId) {
        self.0.push(format!("agent {agent} lost"));
    }
    fn executor_lost(&mut self, _: &mut Calls<'_>, executor: &ExecutorId, _: &AgentId, status: i32) {
        self.0.push(format!("executor {executor} lost with {status}"));
    }
    fn error(&mut self, _: &mut Calls<'_>, message: &str) {
        self.0.push(format!("error {message}"));
    }
}

struct Setup {
    node: Node,
    master: Pid<FakeMaster>,
    driver: SchedulerDriver<Recorder>,
}

impl Setup {
    fn new(master: FakeMaster) -> Setup {
        Setup::with(
            master,
            SchedulerOptions { registration_backoff: Duration::from_millis(20), ..Default::default() },
        )
    }

    fn with(master: FakeMaster, options: SchedulerOptions) -> Setup {
        let node = Node::local().unwrap();
        let master = node.spawn("master", master).unwrap();
        let driver = SchedulerDriver::start_with(
            &node,
            Recorder::default(),
            FrameworkInfo::default(),
            master.upid().clone(),
            options,
        );
        Setup { driver: driver.unwrap(), master, node }
    }

    fn registered() -> Setup {
        let setup = Setup::new(FakeMaster::registering());
        setup.waits_for("registered f-0000 with m");
        setup
    }

    fn events(&self) -> Vec<String> {
        self.driver.with(|events, _| events.0.clone()).wait(DEADLINE).unwrap()
    }

    fn waits_for(&self, entry: &str) {
        eventually_some(DEADLINE, entry, || self.events().iter().any(|it| it == entry).then_some(()));
    }

    fn does(&self, f: impl FnOnce(&mut Calls<'_>) + Send + 'static) {
        self.driver.with(|_, calls| f(calls)).wait(DEADLINE).unwrap();
    }

    fn master_sends(&self, message: impl libprocess::Message) {
        ask(&self.master, |master, ctx| master.send(message, ctx));
    }

    fn call(&self, kind: Type) -> mesos_api::v0::scheduler::Call {
        eventually_some(DEADLINE, kind.as_str_name(), || {
            ask(&self.master, move |it, _| it.calls_of(kind).pop())
        })
    }
}

#[test]
fn the_driver_asks_until_it_is_registered() {
    let setup = Setup::new(FakeMaster::default());
    eventually_some(DEADLINE, "three attempts", || {
        ask(&setup.master, |it, _| (it.calls_of(Type::Subscribe).len() >= 3).then_some(()))
    });
    assert_eq!(setup.events(), Vec::<String>::new());
    ask(&setup.master, |it, _| it.registers = true);
    setup.waits_for("registered f-0000 with m");
}

#[test]
fn messages_of_the_master_reach_the_scheduler() {
    let setup = Setup::registered();
    setup.master_sends(ResourceOffersMessage { offers: vec![offer("o1", "a", "cpus:1")], pids: vec![] });
    setup.master_sends(RescindResourceOfferMessage { offer_id: "o1".into() });
    setup.master_sends(LostSlaveMessage { slave_id: "a".into() });
    setup.master_sends(ExitedExecutorMessage {
        slave_id: "a".into(),
        framework_id: "f-0000".into(),
        executor_id: "e".into(),
        status: 9,
    });
    setup.master_sends(ExecutorToFrameworkMessage {
        slave_id: "a".into(),
        framework_id: "f-0000".into(),
        executor_id: "e".into(),
        data: b"hi".to_vec(),
    });
    setup.waits_for("e says hi");
    let expected = [
        "registered f-0000 with m",
        "offered o1",
        "rescinded o1",
        "agent a lost",
        "executor e lost with 9",
        "e says hi",
    ];
    assert_eq!(setup.events(), expected);
}

#[test]
fn the_driver_reregisters_after_framework_disconnected() {
    let setup = Setup::registered();
    setup.master_sends(FrameworkErrorMessage { message: "Framework disconnected".to_owned() });
    setup.waits_for("reregistered with m");
    let events = setup.events();
    assert!(!events.iter().any(|it| it.starts_with("error")), "{events:?}");
    // The driver retries if the response is late.
    assert!(ask(&setup.master, |it, _| it.calls_of(Type::Subscribe).len()) >= 2);
}

#[test]
fn messages_of_other_processes_are_ignored() {
    let setup = Setup::registered();
    setup.node.send(
        setup.driver.upid(),
        ResourceOffersMessage { offers: vec![offer("o1", "a", "cpus:1")], pids: vec![] },
    );
    setup.node.send(setup.driver.upid(), FrameworkErrorMessage { message: "no".to_owned() });
    setup.master_sends(RescindResourceOfferMessage { offer_id: "o1".into() });
    setup.waits_for("rescinded o1");
    assert_eq!(setup.events(), ["registered f-0000 with m", "rescinded o1"]);
}

#[test]
fn each_call_becomes_a_message_with_the_framework_id() {
    let setup = Setup::registered();
    setup.does(|calls| {
        calls.launch(vec!["o1".into()], vec![TaskInfo { task_id: "t".into(), ..Default::default() }], None);
        calls.decline(vec!["o2".into()], Some(mesos_driver::refuse_for(Duration::from_secs(2))));
        calls.kill("t".into(), None, None);
        calls.revive(vec![]);
        calls.suppress(vec![]);
        calls.reconcile(vec![("t".into(), Some("a".into()))]);
        calls.shutdown_executor("e".into(), "a".into());
        calls.send_framework_message("e".into(), "a".into(), b"hi".to_vec());
    });
    let accept = setup.call(Type::Accept);
    assert_eq!(accept.framework_id, Some("f-0000".into()));
    assert_eq!(
        accept.accept.unwrap().operations[0].launch.as_ref().unwrap().task_infos[0].task_id,
        "t".into()
    );
    assert_eq!(setup.call(Type::Decline).decline.unwrap().filters.unwrap().refuse_seconds, Some(2.0));
    assert_eq!(setup.call(Type::Kill).kill.unwrap().task_id, "t".into());
    assert_eq!(setup.call(Type::Reconcile).reconcile.unwrap().tasks.len(), 1);
    assert_eq!(setup.call(Type::Shutdown).shutdown.unwrap().executor_id, "e".into());
    // The agent's address is not known, so the message goes through the master.
    assert_eq!(setup.call(Type::Message).message.unwrap().data, b"hi");
    setup.call(Type::Revive);
    setup.call(Type::Suppress);
}

#[test]
fn a_message_goes_directly_to_an_agent_with_a_known_address() {
    struct Agent(Vec<FrameworkToExecutorMessage>);
    impl libprocess::Process for Agent {
        fn initialize(&mut self, ctx: &mut libprocess::Context<Self>) {
            ctx.install(
                |agent: &mut Agent,
                 message: FrameworkToExecutorMessage,
                 _: &mut libprocess::Context<Agent>| agent.0.push(message),
            );
        }
    }
    // A driver on the master's own node always sends through the master.
    let [master_node, node] = [(); 2].map(|()| Node::builder().listen("127.0.0.1:0").start().unwrap());
    let master = master_node.spawn("master", FakeMaster::registering()).unwrap();
    let driver =
        SchedulerDriver::start(&node, Recorder::default(), FrameworkInfo::default(), master.upid().clone());
    let setup = Setup { driver: driver.unwrap(), master, node };
    setup.waits_for("registered f-0000 with m");
    let agent = setup.node.spawn("slave(1)", Agent(Vec::new())).unwrap();
    let pids = vec![agent.upid().to_string()];
    setup.master_sends(ResourceOffersMessage { offers: vec![offer("o1", "a", "cpus:1")], pids });
    setup.waits_for("offered o1");
    setup.does(|calls| calls.send_framework_message("e".into(), "a".into(), b"hi".to_vec()));
    let message = eventually_some(DEADLINE, "the message", || ask(&agent, |agent, _| agent.0.pop()));
    assert_eq!(
        (message.framework_id, message.executor_id, message.data),
        ("f-0000".into(), "e".into(), b"hi".to_vec())
    );
}

#[test]
fn updates_with_a_uuid_are_acknowledged() {
    let setup = Setup::registered();
    setup.master_sends(update("t", "a", TaskState::TaskRunning, None, None));
    setup.master_sends(update("t", "a", TaskState::TaskFinished, Some(&[7; 16]), None));
    let acknowledge = setup.call(Type::Acknowledge).acknowledge.unwrap();
    assert_eq!(
        (acknowledge.task_id, acknowledge.agent_id, acknowledge.uuid),
        ("t".into(), "a".into(), vec![7; 16])
    );
    assert_eq!(ask(&setup.master, |it, _| it.calls_of(Type::Acknowledge).len()), 1);
    assert_eq!(setup.events()[1..], ["t TASK_RUNNING", "t TASK_FINISHED"]);
}

#[test]
fn explicit_acknowledgement_is_left_to_the_scheduler() {
    let options = SchedulerOptions { implicit_acknowledgements: false, ..Default::default() };
    let setup = Setup::with(FakeMaster::registering(), options);
    setup.waits_for("registered f-0000 with m");
    setup.master_sends(update("t", "a", TaskState::TaskFinished, Some(&[7; 16]), None));
    setup.waits_for("t TASK_FINISHED");
    setup.does(|calls| calls.revive(vec![]));
    setup.call(Type::Revive);
    assert_eq!(ask(&setup.master, |it, _| it.calls_of(Type::Acknowledge).len()), 0);
    setup.does(|calls| {
        let status = TaskStatus {
            task_id: "t".into(),
            agent_id: Some("a".into()),
            uuid: Some(vec![7; 16]),
            ..Default::default()
        };
        calls.acknowledge(&status);
    });
    setup.call(Type::Acknowledge);
}

#[test]
fn the_driver_reregisters_with_a_restarted_master() {
    let setup = Setup::registered();
    setup.node.terminate(&setup.master);
    setup.waits_for("disconnected");
    // While disconnected, a launched task is reported as lost.
    setup.does(|calls| {
        calls.launch(vec!["o1".into()], vec![TaskInfo { task_id: "t".into(), ..Default::default() }], None);
    });
    setup.waits_for("t TASK_LOST");
    let master = eventually_some(DEADLINE, "the id is free", || {
        setup.node.spawn("master", FakeMaster::registering()).ok()
    });
    setup.waits_for("reregistered with m");
    let subscribe = ask(&master, |it, _| it.calls_of(Type::Subscribe).remove(0));
    assert_eq!(subscribe.framework_id, Some("f-0000".into()));
    assert_eq!(subscribe.subscribe.unwrap().force, Some(false));
}

#[test]
fn a_confirmation_that_arrives_after_the_master_exited_is_ignored() {
    let options = SchedulerOptions { registration_backoff: Duration::from_secs(30), ..Default::default() };
    let setup = Setup::with(FakeMaster::registering(), options);
    setup.waits_for("registered f-0000 with m");
    let (framework, clock) = (ask(&setup.master, |it, _| it.framework.clone()), setup.node.clock());
    clock.pause();
    setup.node.terminate(&setup.master);
    clock.settle();
    let successor =
        setup.node.spawn("master", FakeMaster { framework, ..FakeMaster::registering() }).unwrap();
    // Stands for the predecessor's response, which travels on another connection than the one that breaks.
    let late = FrameworkRegisteredMessage { framework_id: "f-0000".into(), ..Default::default() };
    ask(&successor, |master, ctx| master.send(late, ctx));
    clock.settle();
    assert_eq!(setup.events(), ["registered f-0000 with m", "disconnected"]);
    clock.advance(Duration::from_secs(60));
    setup.waits_for("reregistered with m");
    clock.resume();
}

#[test]
fn the_driver_follows_a_detected_master() {
    let setup = Setup::registered();
    let other = setup.node.spawn("master(2)", FakeMaster::registering()).unwrap();
    setup.driver.set_master(other.upid().clone());
    setup.waits_for("reregistered with m");
    assert!(!ask(&other, |it, _| it.calls_of(Type::Subscribe).is_empty()));
}

#[test]
fn a_detected_master_is_asked_without_the_old_backoff() {
    let setup = Setup::new(FakeMaster::default());
    let clock = setup.node.clock();
    clock.pause();
    for _ in 0..20 {
        clock.advance(Duration::from_secs(60));
        clock.settle();
    }
    let other = setup.node.spawn("master(2)", FakeMaster::registering()).unwrap();
    setup.driver.set_master(other.upid().clone());
    clock.settle();
    clock.advance(Duration::from_millis(20));
    setup.waits_for("registered f-0000 with m");
    clock.resume();
}

#[test]
fn a_restarted_master_gets_the_updated_framework() {
    let setup = Setup::registered();
    setup.does(|calls| {
        assert!(calls.update_framework(FrameworkInfo::default(), vec![], None).is_err());
        let info = FrameworkInfo { id: Some("f-0000".into()), name: "new".to_owned(), ..Default::default() };
        calls.update_framework(info, vec!["*".to_owned()], None).unwrap();
    });
    let update = setup.call(Type::UpdateFramework).update_framework.unwrap();
    assert_eq!((update.framework_info.name.as_str(), update.suppressed_roles.len()), ("new", 1));
    let other = setup.node.spawn("master(2)", FakeMaster::registering()).unwrap();
    setup.driver.set_master(other.upid().clone());
    setup.waits_for("reregistered with m");
    let subscribe = ask(&other, |it, _| it.calls_of(Type::Subscribe).remove(0)).subscribe.unwrap();
    assert_eq!((subscribe.framework_info.name.as_str(), subscribe.suppressed_roles.len()), ("new", 1));
}

#[test]
fn stop_removes_the_framework_only_without_failover() {
    let setup = Setup::registered();
    setup.driver.stop(false);
    assert_eq!(setup.driver.join_timeout(DEADLINE), Some(Outcome::Stopped));
    setup.call(Type::Teardown);

    let setup = Setup::registered();
    setup.driver.stop(true);
    assert_eq!(setup.driver.join(), Outcome::Stopped);
    setup.driver.terminated().wait(DEADLINE).unwrap();
    assert_eq!(ask(&setup.master, |it, _| it.calls_of(Type::Teardown).len()), 0);
}

#[test]
fn an_update_is_not_acknowledged_if_its_callback_aborts() {
    let setup = Setup::registered();
    setup.master_sends(update("abort", "a", TaskState::TaskFinished, Some(&[7; 16]), None));
    assert_eq!(setup.driver.join(), Outcome::Aborted(None));
    // An acknowledgement would arrive before the deactivation.
    eventually_some(DEADLINE, "deactivated", || {
        ask(&setup.master, |it, _| (it.deactivated == 1).then_some(()))
    });
    assert_eq!(ask(&setup.master, |it, _| it.calls_of(Type::Acknowledge).len()), 0);
}

#[test]
fn an_aborted_driver_does_not_call_its_scheduler() {
    let setup = Setup::registered();
    setup.driver.abort();
    assert_eq!(setup.driver.join(), Outcome::Aborted(None));
    setup.master_sends(ResourceOffersMessage { offers: vec![offer("o1", "a", "cpus:1")], pids: vec![] });
    eventually_some(DEADLINE, "deactivated", || {
        ask(&setup.master, |it, _| (it.deactivated == 1).then_some(()))
    });
    // A call after the abort triggers no callback either.
    setup.does(|calls| {
        calls.launch(vec!["o1".into()], vec![TaskInfo { task_id: "t".into(), ..Default::default() }], None);
    });
    assert_eq!(setup.events(), ["registered f-0000 with m"]);
    setup.driver.stop(false);
    setup.call(Type::Teardown);
}

#[test]
fn an_error_of_the_master_aborts_the_driver() {
    let setup = Setup::new(FakeMaster::default());
    let driver: Upid = setup.driver.upid().clone();
    ask(&setup.master, |_, ctx| {
        ctx.send(driver, FrameworkErrorMessage { message: "Framework has been removed".to_owned() })
    });
    assert_eq!(setup.driver.join(), Outcome::Aborted(Some("Framework has been removed".to_owned())));
    assert_eq!(setup.events(), ["error Framework has been removed"]);
}

#[test]
fn a_missing_master_is_reported_within_a_second_and_every_minute() {
    struct Alone(Vec<String>);
    impl Scheduler for Alone {
        fn no_master(&mut self, _: &mut SchedulerCalls<'_, Self>, why: &str, _: Duration) {
            self.0.push(why.to_owned());
        }
    }
    let node = Node::local().unwrap();
    let clock = node.clock();
    clock.pause();
    let no_master = Upid::new("master", node.address());
    let driver = SchedulerDriver::start(&node, Alone(vec![]), FrameworkInfo::default(), no_master).unwrap();
    for (n, wait) in [(1, 1), (2, 60), (3, 60)] {
        clock.settle();
        clock.advance(Duration::from_secs(wait));
        clock.settle();
        let reasons = driver.with(|alone, _| alone.0.clone()).wait(DEADLINE).unwrap();
        let expected = format!(
            "no master answers at master@{}: start a master there, or use another address",
            node.address()
        );
        assert_eq!(reasons, vec![expected; n]);
    }
    clock.resume();
}
