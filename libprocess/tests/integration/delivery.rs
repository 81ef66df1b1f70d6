//! Delivery means the same on one node and between two.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::mpsc::channel;
use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::{Context, FutureError, Mailbox, Node, Process, Undeliverable, Upid};
use mesos_testkit::eventually_is;

use crate::support::{Idle, Inbox, SOON, http, listening};

#[test]
fn a_pid_reaches_a_restarted_process_from_any_node() {
    let (here, there) = (listening(), listening());
    let first = there.spawn("inbox", Idle).unwrap();
    there.terminate(&first);
    there.wait(&first).wait(SOON).unwrap();
    let (inbox, received) = Inbox::<u32>::new();
    there.spawn("inbox", inbox).unwrap();
    there.terminate(&first);
    for node in [&there, &here] {
        node.send(&first, 7_u32);
        assert_eq!(received.recv_timeout(SOON), Ok(7));
    }
}

#[test]
fn wait_resolves_when_a_remote_process_exits_and_not_before() {
    let (here, there) = (listening(), listening());
    let (inbox, received) = Inbox::<u32>::spawn(&there);
    let (exited, has_exited) = channel();
    here.wait(&inbox).on_complete(move |result| exited.send(result).unwrap());
    here.send(&inbox, 1_u32);
    received.recv_timeout(SOON).unwrap();
    assert!(has_exited.try_recv().is_err());
    there.terminate(&inbox);
    assert_eq!(has_exited.recv_timeout(SOON), Ok(Ok(())));
    assert_eq!(here.wait(inbox.sibling("nobody")).wait(SOON), Ok(()));
    assert_eq!(Node::local().unwrap().wait(&inbox).wait(SOON), Err(FutureError::Abandoned), "it cannot know");
}

#[test]
fn no_message_overtakes_another_across_a_reconnect() {
    const BURST: u32 = 20_000;
    let (here, there) = (listening(), listening());
    let (inbox, received) = Inbox::<u32>::spawn(&there);
    let sender = here.spawn("sender", Idle).unwrap();
    let mut latest = None;
    for last in (1..=4).map(|round| round * BURST) {
        let inbox = inbox.clone();
        sender.call(move |_, ctx| {
            (last + 1 - BURST..last).for_each(|n| ctx.send(&inbox, n));
            ctx.link_reconnect(&inbox);
            ctx.send(&inbox, last);
        });
        while latest != Some(last) {
            let next = received.recv_timeout(SOON).unwrap();
            assert!(latest.replace(next) < Some(next), "{next} was overtaken");
        }
    }
}

#[test]
fn messages_sent_before_a_shutdown_are_delivered() {
    let server = listening();
    let (remote, received_remotely) = Inbox::<u32>::spawn(&server);
    for n in 0..5_u32 {
        let client = listening();
        let (local, received_locally) = Inbox::<u32>::spawn(&client);
        client.send(&remote, n);
        client.send(&local, n);
        client.shutdown().wait(SOON).unwrap();
        assert_eq!((received_locally.try_recv(), received_remotely.recv_timeout(SOON)), (Ok(n), Ok(n)));
    }
}

#[test]
fn undeliverable_messages_are_counted_by_reason() {
    let (here, there) = (listening(), listening());
    let idle = there.spawn("idle", Idle).unwrap();
    here.send(&idle, 1_u32);
    here.send(idle.upid().sibling("nobody"), 1_u32);
    there.send(idle.upid().sibling("nobody"), 1_u32);
    here.send(Upid::new("far", ([127, 0, 0, 1], 1).into()), 1_u32);
    eventually_is(SOON, "all messages to be dropped", [1, 2, 1], || {
        let dropped = [
            (&there, Undeliverable::NoHandler),
            (&there, Undeliverable::NoProcess),
            (&here, Undeliverable::Unreachable),
        ];
        dropped.map(|(node, reason)| node.n_undeliverable(reason))
    });
    let (_, metrics) = http(&there, "GET /metrics/snapshot", "", b"");
    assert!(metrics.contains(r#""libprocess/undeliverable/no_process":2"#), "{metrics}");
}

#[derive(Default)]
struct Bounded<const DROPS_OLDEST: bool>(Vec<u32>);

impl<const DROPS_OLDEST: bool> Process for Bounded<DROPS_OLDEST> {
    const MAILBOX: Mailbox = if DROPS_OLDEST { Mailbox::DropOldest(3) } else { Mailbox::DropNewest(3) };

    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|bounded, n: u32, _| bounded.0.push(n));
    }
}

/// Sends five messages while the receiver is busy, and one afterwards.
fn overflow<const DROPS_OLDEST: bool>() -> Vec<u32> {
    let node = Node::local().unwrap();
    let bounded = node.spawn("bounded", Bounded::<DROPS_OLDEST>::default()).unwrap();
    bounded.dispatch(|_, ctx| (1..=5_u32).for_each(|n| ctx.send(ctx.pid(), n))).wait(SOON).unwrap();
    bounded.dispatch(|_, ctx| ctx.send(ctx.pid(), 6_u32)).wait(SOON).unwrap();
    assert_eq!(node.n_undeliverable(Undeliverable::MailboxFull), 2);
    bounded.dispatch(|bounded, _| bounded.0.clone()).wait(SOON).unwrap()
}

#[test]
fn a_full_mailbox_drops_messages_according_to_its_policy() {
    assert_eq!(overflow::<false>(), [1, 2, 3, 6]);
    assert_eq!(overflow::<true>(), [3, 4, 5, 6]);
}

/// Otherwise a seed would not replay for a process that keeps PIDs in a set with a fixed hasher.
#[test]
fn a_pid_has_the_same_hash_in_every_run() {
    let mut hasher = DefaultHasher::new();
    Upid::parse_ip("reader@10.0.0.1:5050").unwrap().hash(&mut hasher);
    let own = format!("hash={}", hasher.finish());
    if std::env::var_os("PRINT_HASH").is_some() {
        return println!("{own}");
    }
    let mut again = std::process::Command::new(std::env::current_exe().unwrap());
    again.args(["a_pid_has_the_same_hash", "--nocapture"]).env("PRINT_HASH", "1");
    let output = String::from_utf8(again.output().unwrap().stdout).unwrap();
    assert!(output.contains(&own), "{own} is not in {output}");
}

#[test]
fn a_shutdown_does_not_wait_for_a_node_that_never_responds() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let node = listening();
    node.send(Upid::new("silent", silent.local_addr().unwrap()), 1_u32);
    assert_eq!(node.shutdown().wait(Duration::from_secs(30)), Ok(()));
    assert_eq!(node.n_undeliverable(Undeliverable::Unreachable), 1);
}
