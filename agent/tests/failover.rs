//! An agent with two masters, whose leader changes.

#![allow(clippy::unwrap_used, reason = "a test says what is wrong by failing")]
#![allow(clippy::disallowed_methods, reason = "a test waits with a deadline")]

mod common;
#[path = "../../common/detector/tests/common/mod.rs"]
mod contenders;

use std::time::Duration;

use common::{FakeMaster, until_registered};
use contenders::{FakeContender, leader};
use libprocess::{Node, Pid};
use mesos_agent::Flags;
use mesos_api::internal::*;
use mesos_detector::RetryAfter;
use mesos_testkit::eventually;

const DEADLINE: Duration = Duration::from_secs(30);

struct Master {
    node: Node,
    master: Pid<FakeMaster>,
    contender: Pid<FakeContender>,
}

impl Master {
    fn new() -> Master {
        let (node, master) = common::master();
        let contender = node.spawn("contender", FakeContender::new(0, None)).unwrap();
        Master { node, master, contender }
    }

    /// Reports `other` as the leader.
    fn reports_leader(&self, term: u64, other: Option<&Master>) {
        let leader = other.and_then(|other| leader(other.node.address(), &format!("leader-{term}")));
        self.contender.call(move |it, ctx| it.report_leader(term, leader, ctx));
    }

    fn get<R: Send + 'static>(&self, f: impl FnOnce(&mut FakeMaster) -> R + Send + 'static) -> R {
        self.master.dispatch(|master, _| f(master)).wait(DEADLINE).unwrap()
    }

    fn attempts(&self) -> usize {
        self.get(|it| it.registrations + it.reregistrations.len())
    }

    #[track_caller]
    fn until(&self, what: &str, state: fn(&FakeMaster) -> bool) {
        eventually(DEADLINE, what, || self.get(move |it| state(it)));
    }

    fn send(&self, message: impl libprocess::Message) {
        let tell = move |master: &mut FakeMaster, ctx: &mut libprocess::Context<_>| {
            ctx.send(master.agent.clone().unwrap(), message);
        };
        self.master.dispatch(tell).wait(DEADLINE).unwrap();
    }
}

struct FailoverFixture {
    masters: [Master; 2],
    node: Node,
    agent: mesos_agent::Handle,
    _work_dir: tempfile::TempDir,
}

impl FailoverFixture {
    fn new(backoff: Duration) -> FailoverFixture {
        FailoverFixture::with_credential(backoff, None)
    }

    fn with_credential(backoff: Duration, credential: Option<std::path::PathBuf>) -> FailoverFixture {
        let masters = [Master::new(), Master::new()];
        let node = Node::builder().listen("127.0.0.1:0").delegate("slave(1)").start().unwrap();
        let work_dir = tempfile::tempdir().unwrap();
        let list = format!("{},{}", masters[0].node.address(), masters[1].node.address());
        let mut flags = Flags::new(list, work_dir.path());
        flags.launcher = env!("CARGO_BIN_EXE_agent-test-helper").into();
        flags.resources = Some("cpus:1;mem:64".into());
        flags.registration_backoff_factor = backoff.into();
        flags.security.credential = credential;
        let agent = mesos_agent::start(&node, flags).unwrap();
        FailoverFixture { masters, node, agent, _work_dir: work_dir }
    }

    /// Gives an unwanted message time to arrive.
    fn settled(&self) {
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// A backoff long enough that a retry almost never precedes the response.
const LONG: Duration = Duration::from_secs(60);

#[test]
fn agent_waits_for_a_leader_and_reregisters_immediately_after_failover() {
    let stage = FailoverFixture::new(LONG);
    let [one, two] = &stage.masters;
    stage.settled();
    assert_eq!((one.attempts(), two.attempts()), (0, 0));
    one.reports_leader(1, Some(one));
    one.until("the first registration", |it| it.registrations == 1);
    until_registered(&stage.node, true);
    assert_eq!(two.attempts(), 0);
    two.reports_leader(2, Some(two));
    two.until("it registers again with the next one", |it| it.reregistrations.len() == 1);
    assert_eq!(one.attempts(), 1);
    // Messages from the former leader are ignored, even if it still claims to lead.
    one.send(ShutdownMessage { message: Some("no".to_owned()) });
    one.reports_leader(1, Some(one));
    stage.settled();
    assert!(stage.agent.failure().is_none());
    assert_eq!((one.attempts(), two.attempts()), (1, 1));
    two.send(PingSlaveMessage { connected: true });
    two.until("it is still there", |it| it.pongs == 1);
}

#[test]
fn agent_authenticates_again_if_its_registrations_are_ignored() {
    let credential = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&credential, r#"{"principal":"node","secret":"s"}"#).unwrap();
    let stage = FailoverFixture::with_credential(Duration::ZERO, Some(credential.path().into()));
    let master = &stage.masters[0];
    master.get(|it| it.silent = true);
    master.reports_leader(1, Some(master));
    master.until("a second authentication", |it| it.registrations >= 3 && it.authentications >= 2);
    master.get(|it| it.silent = false);
    until_registered(&stage.node, true);
}

#[test]
fn agent_is_disconnected_while_there_is_no_leader() {
    let stage = FailoverFixture::new(LONG);
    let [one, two] = &stage.masters;
    one.reports_leader(1, Some(one));
    one.until("the first registration", |it| it.registrations == 1);
    until_registered(&stage.node, true);
    two.reports_leader(2, None);
    until_registered(&stage.node, false);
    assert_eq!((one.attempts(), two.attempts()), (1, 0));
    // The same master leads again, in a later term.
    one.reports_leader(3, Some(one));
    one.until("it is back", |it| it.reregistrations.len() == 1);
}

#[test]
fn agent_reregisters_after_the_leader_crashes() {
    let stage = FailoverFixture::new(LONG);
    let [one, two] = &stage.masters;
    one.reports_leader(1, Some(one));
    two.reports_leader(1, Some(one));
    one.until("the first registration", |it| it.registrations == 1);
    until_registered(&stage.node, true);
    one.node.shutdown().wait(DEADLINE).unwrap();
    two.reports_leader(2, Some(two));
    two.until("it registers again with the next one", |it| it.reregistrations.len() == 1);
}

#[test]
fn a_confirmation_that_arrives_after_the_master_exited_gives_only_the_id() {
    let mut stage = FailoverFixture::new(LONG);
    let one = &mut stage.masters[0];
    one.get(|it| it.silent = true);
    one.reports_leader(1, Some(one));
    one.until("an attempt", |it| it.registrations == 1);
    let agent = one.get(|it| it.agent.clone());
    one.node.terminate(&one.master);
    one.node.wait(&one.master).wait(DEADLINE).unwrap();
    one.master = one.node.spawn("master", FakeMaster { agent, ..FakeMaster::default() }).unwrap();
    // Stands for the predecessor's response, which travels on another connection than the one that breaks.
    one.send(SlaveRegisteredMessage { slave_id: "S0".into(), connection: None });
    one.send(RetryAfter { after_ms: 1 });
    one.until("the successor learns of the agent", |it| it.reregistrations.len() == 1);
    assert_eq!(one.get(|it| it.reregistrations[0].slave.id.clone()), Some("S0".into()));
    until_registered(&stage.node, true);
}

#[test]
fn an_unregistered_agent_obeys_only_the_leader() {
    let stage = FailoverFixture::new(LONG);
    let [one, two] = &stage.masters;
    one.get(|it| it.silent = true);
    one.reports_leader(1, Some(one));
    one.until("an attempt", |it| it.registrations == 1);
    let agent = one.get(|it| it.agent.clone());
    two.get(|it| it.agent = agent);
    two.send(ShutdownMessage { message: Some("from a standby".to_owned()) });
    two.send(PingSlaveMessage { connected: false });
    two.until("the agent has handled both", |it| it.pongs == 1);
    one.send(ShutdownMessage { message: Some("from the leader".to_owned()) });
    stage.agent.ended().wait(DEADLINE).unwrap();
    assert!(stage.agent.failure().unwrap().contains("from the leader"));
}

#[test]
fn a_busy_master_sets_the_time_of_the_next_attempt() {
    let stage = FailoverFixture::new(LONG);
    let [one, _] = &stage.masters;
    one.get(|it| it.silent = true);
    one.reports_leader(1, Some(one));
    one.until("an attempt", |it| it.registrations == 1);
    one.send(RetryAfter { after_ms: 20 });
    one.until("another one, long before its time", |it| it.registrations == 2);
    one.get(|it| it.silent = false);
    one.send(RetryAfter { after_ms: 20 });
    one.until("the last one", |it| it.registrations == 3);
    // A registered agent ignores this.
    until_registered(&stage.node, true);
    one.send(RetryAfter { after_ms: 1 });
    stage.settled();
    assert_eq!(one.attempts(), 3);
}
