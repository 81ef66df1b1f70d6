//! A busy worker yields to the connections and timers on its thread.

#![allow(clippy::unwrap_used, reason = "a test says what is wrong by failing")]
#![allow(clippy::disallowed_methods, reason = "a test waits with a deadline")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Sender};
use std::time::{Duration, Instant};

use libprocess::{Context, Message, Node, Process, Runtime, Upid};
use serde::{Deserialize, Serialize};

const SOON: Duration = Duration::from_secs(30);

/// The duration of one busy event, the number of events queued, and the number after which other work must
/// have run.
const EVENT: Duration = Duration::from_millis(1);
const N_EVENTS: usize = 3_000;
const FEW: usize = 2_000;

#[derive(Debug, Serialize, Deserialize, Message)]
struct Hello;

#[derive(Debug, Serialize, Deserialize, Message)]
struct Welcome;

/// Handles long events.
struct Busy;

impl Process for Busy {}

fn work(served: &AtomicUsize) {
    let until = Instant::now() + EVENT;
    while Instant::now() < until {
        std::hint::spin_loop();
    }
    served.fetch_add(1, Ordering::Relaxed);
}

/// Reports how many events had been handled when it got a message.
struct Listener {
    served: Arc<AtomicUsize>,
    received: Sender<(&'static str, usize)>,
}

impl Listener {
    fn note(&mut self, what: &'static str) {
        self.received.send((what, self.served.load(Ordering::Relaxed))).unwrap();
    }

    fn hello(&mut self, _: Hello, ctx: &mut Context<Self>) {
        self.note("message");
        ctx.reply(Welcome);
    }
}

impl Process for Listener {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::hello);
    }
}

/// On another node. Reports when it was answered.
struct Caller {
    listener: Upid,
    served: Arc<AtomicUsize>,
    received: Sender<(&'static str, usize)>,
}

impl Caller {
    fn welcome(&mut self, _: Welcome, _: &mut Context<Self>) {
        self.received.send(("answer", self.served.load(Ordering::Relaxed))).unwrap();
    }
}

impl Process for Caller {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::welcome);
        ctx.send(&self.listener, Hello);
    }
}

#[test]
fn messages_from_other_nodes_and_timers_do_not_wait_for_all_that_is_queued() {
    let (received, hears) = mpsc::channel();
    let served = Arc::new(AtomicUsize::new(0));
    let busy_node = Node::builder().listen("127.0.0.1:0").runtime(Runtime::new(1).unwrap()).start().unwrap();
    let listener = Listener { served: served.clone(), received: received.clone() };
    let listener = busy_node.spawn("listener", listener).unwrap();
    let busy = busy_node.spawn("busy", Busy).unwrap();

    // The connection exists before the work begins.
    let other = Node::builder().listen("127.0.0.1:0").runtime(Runtime::new(1).unwrap()).start().unwrap();
    let caller = || Caller {
        listener: Upid::new("listener", busy_node.address()),
        served: served.clone(),
        received: received.clone(),
    };
    other.spawn("first", caller()).unwrap();
    for what in ["message", "answer"] {
        assert_eq!(hears.recv_timeout(SOON).unwrap(), (what, 0));
    }

    listener.call(|_, ctx| drop(ctx.delay(EVENT * 20, |listener, _| listener.note("timer"))));
    // Otherwise the work could be over before this thread has spawned the caller.
    let (open, gate) = mpsc::channel::<()>();
    busy.call(move |_, _| gate.recv().unwrap());
    for _ in 0..N_EVENTS {
        let served = served.clone();
        busy.call(move |_, _| work(&served));
    }
    other.spawn("second", caller()).unwrap().dispatch(|_, _| ()).wait(SOON).unwrap();
    open.send(()).unwrap();
    for _ in 0..3 {
        let (what, n) = hears.recv_timeout(SOON).unwrap();
        assert!(n < FEW, "the {what} waited for {n} events of {EVENT:?}");
    }
    for node in [&busy_node, &other] {
        node.shutdown().wait(SOON).unwrap();
    }
}
