//! A slow handler blocks only its own worker, and `/__processes__` shows what processes do.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use libprocess::inspect::Activity;
use libprocess::{Context, Message, Node, Pid, Process, Runtime};
use mesos_testkit::eventually_some;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::support::{Idle, SOON, http};

#[derive(Serialize, Deserialize, Message)]
#[message(name = "shop.Restock")]
struct Restock;

/// Blocks its worker for each message until it is released.
struct Slow {
    started: Sender<()>,
    released: Receiver<()>,
}

impl Process for Slow {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|slow, _: Restock, _| {
            let _ = (slow.started.send(()), slow.released.recv());
        });
    }
}

fn node() -> Node {
    let node = Node::builder().runtime(Runtime::new(2).unwrap()).listen("127.0.0.1:0").start().unwrap();
    assert_eq!(http(&node, "GET /__processes__", "", b"").0, 200);
    node
}

fn listed(node: &Node, id: &str) -> Value {
    let all: Vec<Value> = serde_json::from_str(&http(node, "GET /__processes__", "", b"").1).unwrap();
    all.into_iter().find(|process| process["id"] == id).unwrap()
}

#[test]
fn timers_and_http_continue_while_a_worker_is_blocked() {
    let node = node();
    let ((started, has_started), (release, released)) = (channel(), channel());
    node.send(node.spawn_on(0, "slow", Slow { started, released }).unwrap(), Restock);
    has_started.recv_timeout(SOON).unwrap();
    let other = node.spawn_on(1, "other", Idle).unwrap();
    // Longer than it takes until new connections avoid the worker.
    assert_eq!(other.dispatch(|_, ctx| ctx.sleep(Duration::from_millis(200))).flatten().wait(SOON), Ok(()));
    for _ in 0..2 {
        assert_eq!(listed(&node, "slow")["blocked"]["handler"], "shop.Restock");
    }
    drop(release);
}

/// Keeps 200 messages in its own queue.
struct Busy;

impl Process for Busy {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|_, _: Restock, ctx| {
            std::thread::sleep(Duration::from_millis(1));
            ctx.send(ctx.pid(), Restock);
        });
        (0..200).for_each(|_| ctx.send(ctx.pid(), Restock));
    }
}

fn busy(node: &Node) -> Pid<Busy> {
    let busy = node.spawn("busy", Busy).unwrap();
    busy.dispatch(|_, _| ()).wait(SOON).unwrap();
    busy
}

#[test]
fn the_oldest_queued_messages_are_listed_by_name_and_sender() {
    let node = node();
    let busy = busy(&node);
    let process =
        eventually_some(SOON, "its queue", || Some(listed(&node, "busy")).filter(|it| it["queued"] == 200));
    node.terminate(&busy);
    let first = serde_json::json!({"type": "MESSAGE", "name": "shop.Restock", "from": busy.upid(), "to": busy.upid()});
    assert_eq!((process["events"].as_array().unwrap().len(), &process["events"][0]), (100, &first));
}

#[test]
fn a_recording_shows_who_sends_what_to_whom() {
    let node = node();
    let busy = busy(&node);
    let flow = eventually_some(SOON, "a recorded message", || {
        let (_, body) = http(&node, "GET /__processes__/activity?duration=100ms", "", b"");
        serde_json::from_str::<Activity>(&body).unwrap().flows.into_iter().find(|flow| flow.to == "busy")
    });
    node.terminate(&busy);
    assert_eq!((flow.from, &*flow.name), (Some(busy.to_string()), "shop.Restock"));
    assert!(
        flow.handler_seconds >= 0.001 * flow.count as f64,
        "{} s for {}",
        flow.handler_seconds,
        flow.count
    );
    assert_eq!(http(&node, "GET /__processes__/activity?duration=2hrs", "", b"").0, 400);
}
