//! Stops, restarts and replies account for the work of handlers. `tests/actors/guarantees` has what holds in every mode.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use libprocess::sim::{self, Seed, Simulation};
use libprocess::{
    Context, ExitReason, Future, FutureError, Message, Node, Process, RestartPolicy, StopError,
};
use mesos_testkit::{SOON, eventually};
use proptest::prelude::*;
use serde::{Deserialize, Serialize};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize, Message)]
#[message(reply = ())]
struct Ping;

struct Idle;

impl Process for Idle {}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, Message)]
struct Save {
    millis: u64,
    pauses: bool,
    in_child: bool,
}

#[derive(Default)]
struct Counts {
    started: AtomicU32,
    finished: AtomicU32,
}

struct Writer {
    counts: Arc<Counts>,
    child: Option<libprocess::Pid<Writer>>,
    is_root: bool,
    is_paused: bool,
}

impl Process for Writer {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let child = Writer { counts: self.counts.clone(), child: None, is_root: false, is_paused: false };
        self.child = self.is_root.then(|| ctx.spawn_child("child", child).unwrap());
        ctx.install(|writer, save: Save, ctx| {
            assert!(!writer.is_paused, "a message was handled during a pause");
            if let Some(child) = writer.child.as_ref().filter(|_| save.in_child) {
                return ctx.send(child, save);
            }
            writer.counts.started.fetch_add(1, Ordering::SeqCst);
            if save.pauses {
                ctx.pause_mailbox();
                writer.is_paused = true;
            }
            let slept = ctx.sleep(Duration::from_millis(save.millis));
            let task = ctx.spawn_task(slept);
            let written = ctx.and_then(task, |_, _, ctx| ctx.blocking(|| ()));
            ctx.then(written, move |writer, _, _| {
                writer.is_paused &= !save.pauses;
                writer.counts.finished.fetch_add(1, Ordering::SeqCst);
            });
        });
    }
}

proptest! {
    #[test]
    fn a_stop_accounts_for_every_message(
        seed: u64,
        saves in prop::collection::vec((0..50_u64, any::<bool>(), any::<bool>()), 0..12),
        timeout in 1..300_u64,
    ) {
        let (mut sim, counts) = (Simulation::new(Seed(seed)), Arc::<Counts>::default());
        let node = sim.node(([10, 0, 0, 1], 5050).into());
        let root = Writer { counts: counts.clone(), child: None, is_root: true, is_paused: false };
        let (root, node) = (sim.spawn(node, "root", root).unwrap(), sim.reference(node).unwrap());
        saves.iter().for_each(|&(millis, pauses, in_child)| node.send(&root, Save { millis, pauses, in_child }));
        let stopped = node.stop(&root, Duration::from_millis(timeout));
        node.send(&root, Save { millis: 0, pauses: false, in_child: false });

        let (n_queued, n_started) = match sim.wait(stopped, SOON) {
            Ok(()) => (0, 0),
            Err(FutureError::Stop(StopError::Unfinished { n_queued, n_started })) => (n_queued, n_started),
            Err(error) => panic!("{error}"),
        };
        let [started, finished] = [&counts.started, &counts.finished].map(|n| n.load(Ordering::SeqCst) as usize);
        prop_assert_eq!((n_queued, n_started), (saves.len() - started, started - finished));
        if saves.iter().map(|save| save.0 + 2).sum::<u64>() < timeout {
            prop_assert_eq!(finished, saves.len());
        }
    }
}

#[test]
fn a_stop_reports_a_failure_a_stuck_process_and_a_missing_one() {
    let node = Node::local().unwrap();
    let stop = |pid: &libprocess::Pid<Idle>, timeout| node.stop(pid, timeout).wait(SOON);

    let parent = node.spawn("parent", Idle).unwrap();
    let (open, gate) = libprocess::Promise::<()>::new();
    parent.call(|_, ctx| {
        ctx.spawn_child("child", Idle).unwrap().call(|_, ctx| ctx.then(gate, |_, _, ctx| ctx.fail("no")))
    });
    let stopped = node.stop(&parent, SOON);
    open.set(());
    let failed =
        StopError::Failed { process: "child".to_owned(), reason: ExitReason::Failed("no".to_owned()) };
    assert_eq!(stopped.wait(SOON), Err(FutureError::Stop(failed)));
    assert_eq!(stop(&parent, SOON), Err(FutureError::Stop(StopError::NotRunning)));

    let flushing = node.spawn("flushing", Idle).unwrap();
    let (open, gate) = libprocess::Promise::<()>::new();
    flushing.call(|_, ctx| ctx.then(gate, |_, _, ctx| drop(ctx.blocking(|| panic!("no")))));
    let stopped = node.stop(&flushing, SOON);
    open.set(());
    assert!(matches!(stopped.wait(SOON), Err(FutureError::Stop(StopError::Failed { .. }))));

    let (stuck, (_unblock, blocked)) = (node.spawn("stuck", Idle).unwrap(), mpsc::channel::<()>());
    stuck.dispatch(|_, ctx| drop(ctx.blocking(move || blocked.recv()))).wait(SOON).unwrap();
    assert_eq!(stop(&stuck, Duration::ZERO), Err(FutureError::Stop(StopError::Stuck)));
}

#[test]
fn a_graceful_shutdown_lets_a_process_use_an_older_one() {
    struct Database;
    impl Process for Database {
        fn initialize(&mut self, ctx: &mut Context<Self>) {
            ctx.install_ask(|_, Ping, _| ());
        }
    }
    let node = Node::local().unwrap();
    let (database, client) = (node.spawn("database", Database).unwrap(), node.spawn("client", Idle).unwrap());
    let written = client.dispatch(|_, ctx| {
        let slept = ctx.sleep(SECOND / 10);
        ctx.and_then(slept, move |_, (), ctx| ctx.ask(database, Ping, SOON))
    });
    assert_eq!(node.shutdown_gracefully(SOON).wait(SOON), Ok(()));
    assert_eq!(written.flatten().wait(SOON), Ok(()));
    assert_eq!(node.processes(), []);
}

#[test]
fn a_stuck_child_is_abandoned_and_cannot_disturb_its_successor() {
    struct Child(mpsc::Sender<&'static str>);
    impl Process for Child {
        fn finalize(&mut self, _: &mut Context<Self>) {
            self.0.send("finalized").unwrap();
        }
    }
    impl Drop for Child {
        fn drop(&mut self) {
            _ = self.0.send("dropped");
        }
    }
    struct Service(Option<(mpsc::Receiver<()>, Child)>);
    impl Process for Service {
        fn initialize(&mut self, ctx: &mut Context<Self>) {
            let Some((blocked, child)) = self.0.take() else {
                ctx.spawn_child("child", Idle).unwrap();
                return ctx.install_ask(|_, Ping, _| ());
            };
            let pid = ctx.pid();
            ctx.spawn_dedicated_child("stuck", "child", child).unwrap().call(move |_, _| {
                pid.call(|_, ctx| ctx.fail("the child does not answer"));
                _ = blocked.recv();
            });
        }
    }
    let (node, (unblock, blocked), (events, seen)) =
        (Node::local().unwrap(), mpsc::channel(), mpsc::channel());
    let mut first = Some((blocked, Child(events)));
    let service = node.supervise("service", RestartPolicy::default(), move || Service(first.take())).unwrap();
    eventually(SOON, "the service is restarted", || {
        node.clock().advance(SECOND);
        node.ask(&service, Ping, SOON).wait(SOON).is_ok()
    });
    drop(unblock);
    assert_eq!(seen.recv_timeout(SOON), Ok("dropped"));
    assert!(node.find("child").is_some());
}

#[test]
fn a_stop_counts_what_arrives_during_a_slow_handler() {
    let (node, (unblock, blocked), (started, has_started)) =
        (Node::local().unwrap(), mpsc::channel::<()>(), mpsc::channel());
    let parent = node.spawn("parent", Idle).unwrap();
    let slow =
        parent.dispatch(|_, ctx| ctx.spawn_dedicated("slow", "slow", Idle).unwrap()).wait(SOON).unwrap();
    slow.call(move |_, _| _ = started.send(()).map(|()| blocked.recv()));
    has_started.recv_timeout(SOON).unwrap();
    (0..10).for_each(|_| node.send(&slow, Ping));
    node.clock().pause();
    let stopped = node.stop(&slow, SECOND);
    node.clock().advance(SECOND);
    drop(unblock);
    assert_eq!(
        stopped.wait(SOON),
        Err(FutureError::Stop(StopError::Unfinished { n_queued: 10, n_started: 0 }))
    );
}

#[test]
fn a_stop_finishes_the_messages_within_its_tree_or_reports_them() {
    #[derive(Serialize, Deserialize, Message)]
    struct Hop(u32);
    /// Sends a message to itself a few times, and then passes it on.
    struct Stage(Option<libprocess::Upid>, Arc<AtomicU32>);
    impl Process for Stage {
        fn initialize(&mut self, ctx: &mut Context<Self>) {
            ctx.install(|_, Hop(n), ctx| {
                let slept = ctx.sleep(SECOND);
                ctx.then(slept, move |stage, _, ctx| match &stage.0 {
                    _ if n > 0 => ctx.send(ctx.pid(), Hop(n - 1)),
                    Some(next) => ctx.send(next, Hop(3)),
                    None => _ = stage.1.fetch_add(1, Ordering::SeqCst),
                });
            });
        }
    }
    for is_sink_older in [true, false] {
        sim::check(0..10, |sim| {
            let (node, n_arrived) = (sim.node(([10, 0, 0, 1], 5050).into()), Arc::<AtomicU32>::default());
            let (parent, counter) = (sim.spawn(node, "parent", Idle).unwrap(), n_arrived.clone());
            parent.call(move |_, ctx| {
                let mut stages =
                    ["a", "b"].map(|id| ctx.spawn_child(id, Stage(None, counter.clone())).unwrap());
                stages.rotate_left(usize::from(!is_sink_older));
                let [sink, source] = stages;
                source.call(move |source, _| source.0 = Some(sink.upid().sibling(sink.upid().id())));
                ctx.send(source, Hop(3));
            });
            let stopped = sim.reference(node).unwrap().stop(&parent, SOON);
            let lost = Err(FutureError::Stop(StopError::Unfinished { n_queued: 1, n_started: 0 }));
            assert_eq!(sim.wait(stopped, 2 * SOON), if is_sink_older { Ok(()) } else { lost });
            assert_eq!(n_arrived.load(Ordering::SeqCst), u32::from(is_sink_older));
        });
    }
}

#[test]
fn a_reply_without_a_sender_panics() {
    let idle = Node::local().unwrap().spawn("idle", Idle).unwrap();
    let error = idle.dispatch(|_, ctx| ctx.reply(())).wait(SOON).unwrap_err();
    assert!(error.to_string().contains("`ctx.reply` was called outside a message handler"), "{error}");
}

#[test]
fn the_failure_of_a_nested_ask_does_not_look_like_an_unhandled_request() {
    struct Relay;
    impl Process for Relay {
        fn initialize(&mut self, ctx: &mut Context<Self>) {
            ctx.install_ask(|_, Ping, ctx| ctx.ask(ctx.upid().sibling("nobody"), Ping, SOON));
        }
    }
    let node = Node::local().unwrap();
    let reply = node.ask(node.spawn("relay", Relay).unwrap(), Ping, SOON).wait(SOON);
    assert!(matches!(reply, Err(FutureError::ReplyFailed(_))), "{reply:?}");
}

fn run_task<T: Send + 'static>(
    sim: &mut Simulation,
    task: impl std::future::Future<Output = T> + Send + 'static,
) -> T {
    let node =
        sim.node_at(([10, 0, 0, 1], 5050).into()).unwrap_or_else(|| sim.node(([10, 0, 0, 1], 5050).into()));
    let idle = sim.spawn(node, libprocess::Id::prefix("idle"), Idle).unwrap();
    sim.wait(idle.dispatch(|_, ctx| ctx.spawn_task(task)).flatten(), SOON).unwrap()
}

#[test]
fn a_simulation_names_what_it_cannot_replay() {
    let timer = sim::try_check(0..1, |sim| {
        sim.expect_panics();
        run_task(sim, async { tokio::time::sleep(SECOND).await });
    });
    assert!(timer.unwrap_err().to_string().contains("cannot replay tokio's timers"));

    let race = |sim: &mut Simulation, is_biased| {
        for _ in 0..64 {
            let pause = run_task(sim, async move {
                match is_biased {
                    true => tokio::select! { biased; a = Future::ready(1) => a, b = Future::ready(2) => b },
                    false => tokio::select! { a = Future::ready(1) => a, b = Future::ready(2) => b },
                }
            });
            sim.run_for(pause.unwrap() * SECOND);
        }
    };
    sim::check(0..1, |sim| race(sim, true));
    let unbiased = sim::try_check(0..1, |sim| race(sim, false));
    assert!(unbiased.unwrap_err().to_string().contains("`tokio::select!` without `biased;`"));
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_graceful_shutdown_waits_for_a_peer_that_does_not_read_or_reports_it() {
    use crate::support::{block, listening};

    #[derive(Serialize, Deserialize, Message)]
    struct Bulk(String);
    struct Sink(Arc<AtomicU32>);
    impl Process for Sink {
        fn initialize(&mut self, ctx: &mut Context<Self>) {
            ctx.install(|sink, Bulk(_), _| _ = sink.0.fetch_add(1, Ordering::SeqCst));
            ctx.install_ask(|_, Ping, _| ());
        }
    }
    // More than the kernel buffers.
    const N_MESSAGES: u32 = 30;
    for resumes in [true, false] {
        let (sender, n_received) = (listening(), Arc::<AtomicU32>::default());
        // Its only worker also reads the link.
        let receiver = Node::builder()
            .listen("127.0.0.1:0")
            .runtime(libprocess::Runtime::new(1).unwrap())
            .start()
            .unwrap();
        let sink = receiver.spawn("sink", Sink(n_received.clone())).unwrap();
        let remote = libprocess::Upid::new("sink", receiver.address());
        sender.ask(&remote, Ping, SOON).wait(SOON).unwrap();
        let gate = block(&sink);
        (0..N_MESSAGES).for_each(|_| sender.send(&remote, Bulk("x".repeat(1 << 20))));
        let (done, results) = mpsc::channel();
        sender
            .shutdown_gracefully(if resumes { SOON } else { 3 * SECOND })
            .on_complete(move |it| _ = done.send(it));
        if resumes {
            // Longer than a plain shutdown waits.
            assert!(results.recv_timeout(6 * SECOND).is_err());
            drop(gate);
            assert_eq!(results.recv_timeout(SOON), Ok(Ok(())));
            eventually(SOON, "all arrive", || n_received.load(Ordering::SeqCst) == N_MESSAGES);
        } else {
            assert_eq!(results.recv_timeout(SOON), Ok(Err(FutureError::Stop(StopError::Unflushed(1)))));
        }
    }
}
