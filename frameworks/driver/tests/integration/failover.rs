//! The scheduler driver with two emulated masters that lead in turn.

use std::time::Duration;

use libprocess::{Node, Pid};
use mesos_api::v0::scheduler::call::Type;
use mesos_api::v1::{FrameworkId, FrameworkInfo, MasterInfo};
use mesos_detector::{Masters, RetryAfter};
use mesos_driver::{Scheduler, SchedulerCalls, SchedulerDriver, SchedulerOptions};
use mesos_testkit::eventually_some;

use crate::common::{DEADLINE, FakeMaster, ask};
use crate::contenders::{FakeContender, leader};

/// Records the calls of its methods.
#[derive(Default)]
struct Recorder(Vec<&'static str>);

type Calls<'a> = SchedulerCalls<'a, Recorder>;

impl Scheduler for Recorder {
    fn registered(&mut self, _: &mut Calls<'_>, _: &FrameworkId, _: &MasterInfo) {
        self.0.push("registered");
    }
    fn reregistered(&mut self, _: &mut Calls<'_>, _: &MasterInfo) {
        self.0.push("reregistered");
    }
    fn disconnected(&mut self, _: &mut Calls<'_>) {
        self.0.push("disconnected");
    }
}

struct Master {
    node: Node,
    master: Pid<FakeMaster>,
    contender: Pid<FakeContender>,
}

impl Master {
    fn new() -> Master {
        let node = Node::builder().listen("127.0.0.1:0").start().unwrap();
        let master = node.spawn("master", FakeMaster::registering()).unwrap();
        let contender = node.spawn("contender", FakeContender::new(0, None)).unwrap();
        Master { node, master, contender }
    }

    /// Makes the contender of this master announce `other` as the leader.
    fn names(&self, term: u64, other: Option<&Master>) {
        let leader = other.and_then(|other| leader(other.node.address(), &format!("reign-{term}")));
        self.contender.call(move |it, ctx| it.report_leader(term, leader, ctx));
    }

    fn attempts(&self) -> usize {
        ask(&self.master, |it, _| it.calls_of(Type::Subscribe).len())
    }
}

struct Setup {
    masters: [Master; 2],
    driver: SchedulerDriver<Recorder>,
    _node: Node,
}

impl Setup {
    /// Uses a long backoff, so that only a leader change triggers a second registration attempt.
    fn new() -> Setup {
        let masters = [Master::new(), Master::new()];
        let list = format!("{},{}", masters[0].node.address(), masters[1].node.address());
        let list: Masters = list.parse().unwrap();
        let node = Node::builder().listen("127.0.0.1:0").start().unwrap();
        let options =
            SchedulerOptions { registration_backoff: Duration::from_secs(60), ..Default::default() };
        let (events, framework) = (Recorder::default(), FrameworkInfo::default());
        let driver = SchedulerDriver::start_with(&node, events, framework, list, options).unwrap();
        Setup { masters, driver, _node: node }
    }

    fn events(&self) -> Vec<&'static str> {
        self.driver.with(|events, _| events.0.clone()).wait(DEADLINE).unwrap()
    }

    fn wrote(&self, events: &[&'static str]) {
        eventually_some(DEADLINE, &events.join(", "), || (self.events() == events).then_some(()));
    }
}

#[test]
fn the_driver_registers_with_each_new_leader_at_once() {
    let setup = Setup::new();
    let [one, two] = &setup.masters;
    one.names(1, Some(one));
    setup.wrote(&["registered"]);
    two.names(2, None);
    setup.wrote(&["registered", "disconnected"]);
    two.names(2, Some(two));
    setup.wrote(&["registered", "disconnected", "reregistered"]);
    // The former leader still announces itself as the leader.
    one.names(1, Some(one));
    two.names(3, Some(two));
    setup.wrote(&["registered", "disconnected", "reregistered", "disconnected", "reregistered"]);
    assert_eq!((one.attempts(), two.attempts()), (1, 2));
    let last = ask(&two.master, |it, _| it.calls_of(Type::Subscribe).pop()).unwrap();
    assert_eq!(last.framework_id, Some("f-0000".into()));
}

#[test]
fn the_driver_registers_with_the_next_leader_when_a_node_dies() {
    let setup = Setup::new();
    let [one, two] = &setup.masters;
    one.names(1, Some(one));
    two.names(1, Some(one));
    setup.wrote(&["registered"]);
    one.node.shutdown().wait(DEADLINE).unwrap();
    setup.wrote(&["registered", "disconnected"]);
    two.names(2, Some(two));
    setup.wrote(&["registered", "disconnected", "reregistered"]);
}

#[test]
fn busy_master_defers_the_registration() {
    let setup = Setup::new();
    let [one, _] = &setup.masters;
    ask(&one.master, |it, _| it.registers = false);
    one.names(1, Some(one));
    eventually_some(DEADLINE, "an attempt", || (one.attempts() == 1).then_some(()));
    let driver = setup.driver.upid().clone();
    ask(&one.master, move |it, ctx| {
        it.registers = true;
        ctx.send(driver, RetryAfter { after_ms: 10 });
    });
    setup.wrote(&["registered"]);
    assert_eq!(one.attempts(), 2);
}

#[test]
fn detector_terminates_with_its_driver() {
    let setup = Setup::new();
    let [one, _] = &setup.masters;
    one.names(1, Some(one));
    setup.wrote(&["registered"]);
    setup.driver.stop(true);
    setup.driver.terminated().wait(DEADLINE).unwrap();
    let watched = || ask(&one.contender, |it, _| it.watchers.len());
    eventually_some(DEADLINE, "the detector has ended", || (watched() == 0).then_some(()));
}
