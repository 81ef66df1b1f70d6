//! Following the leader over real connections.

#![allow(clippy::unwrap_used, reason = "a test says what is wrong by failing")]
#![allow(clippy::disallowed_methods, reason = "a test waits with a deadline")]

mod common;

use std::time::{Duration, Instant};

use common::{FakeContender, Owner, leader};
use libprocess::{Node, Pid};
use mesos_testkit::{eventually, eventually_ok};

const DEADLINE: Duration = Duration::from_secs(30);

fn node() -> Node {
    Node::builder().listen("127.0.0.1:0").start().unwrap()
}

struct Watched(Pid<Owner>);

impl Watched {
    fn new(node: &Node, masters: &str) -> Watched {
        Watched(node.spawn("owner", Owner::of(masters)).unwrap())
    }

    fn notifications(&self) -> Vec<Option<String>> {
        self.0.dispatch(|owner, _| owner.notifications.clone()).wait(DEADLINE).unwrap()
    }

    /// The number of notifications since the first response. Until then, a sole master may be assumed to lead.
    fn n_since_response(&self) -> usize {
        self.notifications().iter().skip_while(|id| id.as_deref() == Some("")).count()
    }

    /// The number of masters in the latest response.
    fn n_members(&self) -> usize {
        let detector = self.0.dispatch(|owner, _| owner.detector.clone()).wait(DEADLINE).unwrap().unwrap();
        detector.dispatch(|detector, _| detector.members().len()).wait(DEADLINE).unwrap()
    }

    #[track_caller]
    fn follows(&self, id: Option<&str>) -> Duration {
        let begin = Instant::now();
        eventually_ok(DEADLINE, &format!("the leader is {id:?}"), || {
            let notifications = self.notifications();
            if notifications.last().map(Option::as_deref) == Some(id) {
                Ok(())
            } else {
                Err(format!("{notifications:?}"))
            }
        });
        begin.elapsed()
    }
}

#[test]
fn follows_new_leader_after_old_leader_exits() {
    let (home, first, second) = (node(), node(), node());
    let one = leader(first.address(), "one");
    let mut contender = FakeContender::new(1, one.clone());
    contender.masters = vec![first.address().to_string(), second.address().to_string()];
    first.spawn("contender", contender).unwrap();
    let mut standby = FakeContender::new(1, one);
    // A different list, by which the test recognizes the standby's response.
    standby.masters = vec![second.address().to_string()];
    let standby = second.spawn("contender", standby).unwrap();
    // The second master is only known from the answer of the first.
    let watched = Watched::new(&home, &format!("{},127.0.0.1:1", first.address()));
    watched.follows(Some("one"));
    // If that response arrived after the leader's exit, it would name the old leader once more.
    eventually(DEADLINE, "the detector has the standby's response", || watched.n_members() == 1);
    first.shutdown().wait(DEADLINE).unwrap();
    let two = leader(second.address(), "two");
    standby.call(|it, ctx| it.report_leader(2, two, ctx));
    watched.follows(Some("two"));
    assert_eq!(watched.notifications(), ["one", "two"].map(|id| Some(id.to_owned())));
}

#[test]
fn a_file_is_read_again() {
    let (home, first, second) = (node(), node(), node());
    let (one, two) = (leader(first.address(), "one"), leader(second.address(), "two"));
    first.spawn("contender", FakeContender::new(7, one)).unwrap();
    second.spawn("contender", FakeContender::new(1, two)).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("masters");
    let names = |text: &str| std::fs::write(&path, text).unwrap();
    names(&format!("{}\n", first.address()));
    let watched = Watched::new(&home, &format!("file://{}", path.display()));
    watched.follows(Some("one"));
    // An invalid master list is ignored; a new valid list takes effect.
    home.clock().pause();
    let wait = || {
        home.clock().advance(Duration::from_secs(5));
        std::thread::sleep(Duration::from_millis(20));
    };
    names("nobody:here");
    wait();
    assert_eq!(watched.n_since_response(), 1);
    names(&format!("{}\n", second.address()));
    eventually_ok(DEADLINE, "the second master is detected", || {
        let notifications = watched.notifications();
        if notifications.last() == Some(&Some("two".to_owned())) {
            return Ok(());
        }
        wait();
        Err(format!("{notifications:?}"))
    });
    home.clock().resume();
}

#[test]
fn sole_master_without_contender_is_assumed_leader() {
    let (home, master) = (node(), node());
    let watched = Watched::new(&home, &master.address().to_string());
    watched.follows(Some(""));
    // This holds even if nothing listens on the port.
    let watched = Watched(home.spawn("owner(2)", Owner::of("127.0.0.1:1")).unwrap());
    watched.follows(Some(""));
}

#[test]
fn a_master_that_advertises_another_address_is_followed_by_that() {
    let home = node();
    // Find the first free port outside the ephemeral range.
    let (master, advertised) = (20_000..32_000)
        .find_map(|port| {
            let advertised = std::net::SocketAddr::from(([127, 0, 0, 2], port));
            let builder = Node::builder().listen(format!("0.0.0.0:{port}")).advertise(advertised);
            Some((builder.start().ok()?, advertised))
        })
        .unwrap();
    let port = advertised.port();
    let mut contender = FakeContender::new(1, leader(advertised, "one"));
    contender.masters = vec![advertised.to_string()];
    let contender = master.spawn("contender", contender).unwrap();
    let watched = Watched::new(&home, &format!("127.0.0.1:{port}"));
    watched.follows(Some("one"));
    let asked = || contender.dispatch(|it, _| (it.asked, it.watchers.len())).wait(DEADLINE).unwrap();
    // The master is also queried twice at its advertised address: once after the redirect, and once as a
    // master listed in its response. The peer closes the first link.
    eventually_ok(DEADLINE, "the master is queried at both addresses", || match asked() {
        (3.., 1) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    // This causes no notification, so the owner sees two leaders in total: this one and the next.
    let two = leader(advertised, "two");
    contender.call(|it, ctx| it.report_leader(2, two, ctx));
    watched.follows(Some("two"));
    assert_eq!((asked().1, watched.n_since_response()), (1, 2));
}
