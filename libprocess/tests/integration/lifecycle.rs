//! IDs, termination, links and timers of processes on one node.

mod timers;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use libprocess::{Context, FutureError, Id, Message, Node, Pid, Process, Promise, Runtime, SpawnError, Upid};
use mesos_testkit::eventually;
use serde::{Deserialize, Serialize};

use crate::support::block;

const SOON: Duration = Duration::from_secs(30);

struct Idle;

impl Process for Idle {}

/// Reports the exits that it is notified of.
struct Watcher(mpsc::Sender<Upid>);

impl Process for Watcher {
    fn exited(&mut self, pid: &Upid, _: &mut Context<Self>) {
        let _ = self.0.send(pid.clone());
    }
}

fn watcher(node: &Node) -> (Pid<Watcher>, mpsc::Receiver<Upid>) {
    let (tell, told) = mpsc::channel();
    (node.spawn(Id::prefix("watcher"), Watcher(tell)).unwrap(), told)
}

fn link(watcher: &Pid<Watcher>, to: impl AsRef<Upid>) {
    let to = to.as_ref().clone();
    watcher.dispatch(move |_, ctx| ctx.link(&to)).wait(SOON).unwrap();
}

fn end(node: &Node, pid: impl AsRef<Upid>) {
    node.terminate(&pid);
    node.wait(&pid).wait(SOON).unwrap();
}

/// A node on one worker that no other test uses.
fn isolated_node() -> Node {
    Node::builder().runtime(Runtime::new(1).unwrap()).start().unwrap()
}

#[test]
fn reserved_ids_are_refused() {
    let node = Node::local().unwrap();
    for id in ["help", "metrics", "logging", "profiler", "memory-profiler", "system", "__processes__"] {
        match node.spawn(id, Idle) {
            Err(error @ SpawnError::IdReserved(_)) => assert!(error.to_string().contains(id)),
            other => panic!("{id}: {other:?}"),
        }
    }
    assert!(matches!(node.spawn(Id::prefix("__reaper__"), Idle), Err(SpawnError::IdReserved(_))));
    node.spawn(Id::prefix("help"), Idle).unwrap();
}

#[test]
fn invalid_ids_are_refused() {
    let node = Node::local().unwrap();
    for id in ["", "a/b", "a@b", "a b", "a\n"] {
        assert!(matches!(node.spawn(id, Idle), Err(SpawnError::IdInvalid(_))), "{id:?}");
    }
    assert!(matches!(node.spawn(Id::prefix("a/"), Idle), Err(SpawnError::IdInvalid(_))));
}

#[test]
fn generated_ids_may_have_no_prefix_and_skip_used_ones() {
    let node = Node::local().unwrap();
    assert_eq!(node.spawn(Id::prefix(""), Idle).unwrap().upid().id(), "(1)");
    assert_eq!(node.spawn(Id::prefix(""), Idle).unwrap().upid().id(), "(2)");
    node.spawn("slave(1)", Idle).unwrap();
    assert_eq!(node.spawn(Id::prefix("slave"), Idle).unwrap().upid().id(), "slave(2)");
}

#[test]
fn an_old_pid_links_to_its_successor_but_does_not_terminate_it() {
    let node = Node::local().unwrap();
    let old = node.spawn("x", Idle).unwrap();
    end(&node, &old);
    let new = node.spawn("x", Idle).unwrap();
    let (watcher, exits) = watcher(&node);
    link(&watcher, &old);

    node.terminate(&old);
    assert_eq!(old.dispatch(|_, _| 1).wait(SOON), Err(FutureError::Abandoned));
    assert_eq!(new.dispatch(|_, _| 1).wait(SOON), Ok(1), "still there");
    watcher.dispatch(|_, _| ()).wait(SOON).unwrap();
    assert!(exits.try_recv().is_err());
    end(&node, &new);
    assert_eq!(exits.recv_timeout(SOON).as_ref(), Ok(old.upid()));
}

#[test]
fn injected_exit_is_reported_and_changes_no_link() {
    let node = Node::local().unwrap();
    let (watcher, exits) = watcher(&node);
    let alive = node.spawn("alive", Idle).unwrap();
    link(&watcher, &alive);
    let elsewhere = Upid::new("x", "10.0.0.1:5050".parse().unwrap());
    for from in [alive.upid(), &elsewhere] {
        assert!(node.inject_exited(from, &watcher));
        assert_eq!(exits.recv_timeout(SOON).as_ref(), Ok(from));
    }
    assert_eq!(alive.dispatch(|_, _| 1).wait(SOON), Ok(1), "still there");
    end(&node, &alive);
    assert_eq!(exits.recv_timeout(SOON).as_ref(), Ok(alive.upid()), "the link was kept");

    assert!(!node.inject_exited(&watcher, &alive), "the process has ended");
    assert!(!node.inject_exited(&watcher, &elsewhere), "not of this node");
}

#[derive(Serialize, Deserialize, Message)]
struct Count;

struct Counter(u64);

impl Counter {
    fn count(&mut self, _: Count, _: &mut Context<Self>) {
        self.0 += 1;
    }
}

impl Process for Counter {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::count);
    }
}

#[test]
fn a_parsed_reference_reaches_the_current_process_with_the_id() {
    let node = Node::local().unwrap();
    let first = node.spawn("x", Counter(0)).unwrap();
    let text: Upid = first.to_string().parse().unwrap();
    for n in 1..=3 {
        let pid = if n == 1 { first.clone() } else { node.spawn("x", Counter(0)).unwrap() };
        node.send(&text, Count);
        node.send(&text, Count);
        assert_eq!(pid.dispatch(|counter, _| counter.0).wait(SOON), Ok(2), "holder {n}");
        let ended = node.wait(&text);
        node.terminate(&text);
        ended.wait(SOON).unwrap();
        node.send(&text, Count);
    }
    // Also from a process to itself.
    let last = node.spawn("x", Counter(0)).unwrap();
    let to_itself = text.clone();
    last.call(move |_, ctx| ctx.send(&to_itself, Count));
    last.dispatch(|_, _| ()).wait(SOON).unwrap();
    assert_eq!(last.dispatch(|counter, _| counter.0).wait(SOON), Ok(1));
}

#[test]
fn the_next_holder_of_an_id_keeps_its_own_links_and_waits() {
    let node = Node::local().unwrap();
    let (watcher, exits) = watcher(&node);
    for round in 0..mesos_testkit::n_seeds(200, 2_000) as usize {
        let old = node.spawn_on(round, "x", Idle).unwrap();
        node.terminate(&old);
        let new = loop {
            match node.spawn_on(round + 1, "x", Idle) {
                Ok(new) => break new,
                Err(SpawnError::IdInUse(_)) => std::hint::spin_loop(),
                Err(error) => panic!("{error}"),
            }
        };
        let to = new.upid().clone();
        watcher.call(move |_, ctx| ctx.link(&to));
        let ended = node.wait(&new);
        assert_eq!(new.dispatch(|_, _| ()).wait(SOON), Ok(()));
        watcher.dispatch(|_, _| ()).wait(SOON).unwrap();
        assert!(
            exits.try_recv().is_err(),
            "round {round}: the end of the old process was reported for the new one"
        );
        node.terminate(&new);
        ended.wait(SOON).unwrap();
        assert!(node.find("x").is_none(), "round {round}: a wait ended early");
        assert_eq!(exits.recv_timeout(SOON).as_ref(), Ok(new.upid()), "round {round}");
    }
}

/// The method in which a [`Bomb`] panics.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fuse {
    Initialize,
    Finalize,
    Exited,
    Drop,
}

struct Bomb {
    fuse: Fuse,
    to_link: Upid,
}

impl Process for Bomb {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        assert_ne!(self.fuse, Fuse::Initialize, "as asked");
        if self.fuse == Fuse::Exited {
            ctx.link(&self.to_link);
        }
    }
    fn finalize(&mut self, _: &mut Context<Self>) {
        assert_ne!(self.fuse, Fuse::Finalize, "as asked");
    }
    fn exited(&mut self, _: &Upid, _: &mut Context<Self>) {
        assert_ne!(self.fuse, Fuse::Exited, "as asked");
    }
}

impl Drop for Bomb {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            assert_ne!(self.fuse, Fuse::Drop, "as asked");
        }
    }
}

#[test]
fn panic_anywhere_terminates_one_process_and_notifies_linkers() {
    let node = isolated_node();
    let neighbour = node.spawn("neighbour", Idle).unwrap();
    for fuse in [Fuse::Initialize, Fuse::Finalize, Fuse::Exited, Fuse::Drop] {
        let (watcher, exits) = watcher(&node);
        let to_link = Upid::new("no-such-process", node.address());
        // Spawn and link in one event, so that the link exists before the bomb first runs.
        let spawned = watcher.dispatch(move |_, ctx| {
            let pid = ctx.spawn(Id::prefix("bomb"), Bomb { fuse, to_link }).unwrap();
            ctx.link(&pid);
            pid
        });
        let bomb = spawned.wait(SOON).unwrap();
        drop(node.stop(&bomb, SOON));
        assert_eq!(exits.recv_timeout(SOON).as_ref(), Ok(bomb.upid()), "{fuse:?}");
        assert_eq!(neighbour.dispatch(|_, _| 1).wait(SOON), Ok(1), "{fuse:?}: the worker lives");
    }
}

#[derive(Serialize, Deserialize, Message)]
struct Explosive;

impl Drop for Explosive {
    fn drop(&mut self) {
        panic!("as asked");
    }
}

#[test]
fn what_was_queued_may_panic_when_it_is_dropped() {
    let node = isolated_node();
    let (watcher, exits) = watcher(&node);
    let victim = node.spawn("victim", Idle).unwrap();
    link(&watcher, &victim);
    let blocked = block(&victim);
    for _ in 0..3 {
        node.send(&victim, Explosive);
    }
    let waits = victim.dispatch(|_, _| ());
    node.terminate(&victim);
    drop(blocked);
    assert_eq!(waits.wait(SOON), Err(FutureError::Abandoned));
    assert_eq!(exits.recv_timeout(SOON).as_ref(), Ok(victim.upid()));
    // Likewise for an event in flight to an exited process.
    let neighbour = node.spawn("neighbour", Idle).unwrap();
    assert_eq!(neighbour.dispatch(|_, _| 1).wait(SOON), Ok(1), "the worker lives");
}

struct Recorder(Vec<&'static str>, mpsc::Sender<Vec<&'static str>>);

impl Process for Recorder {
    fn initialize(&mut self, _: &mut Context<Self>) {
        self.0.push("initialized");
    }
    fn finalize(&mut self, _: &mut Context<Self>) {
        self.0.push("finalized");
        let _ = self.1.send(self.0.clone());
    }
}

#[test]
fn process_terminated_before_running_is_initialized_and_finalized() {
    let node = isolated_node();
    let parent = node.spawn("parent", Idle).unwrap();
    let (tell, told) = mpsc::channel();
    parent.call(move |_, ctx| {
        let child = ctx.spawn("child", Recorder(Vec::new(), tell)).unwrap();
        child.call(|recorder, _| recorder.0.push("served"));
        ctx.terminate(&child);
    });
    assert_eq!(told.recv_timeout(SOON), Ok(vec!["initialized", "finalized"]));
}

#[test]
fn shutdown_of_many_processes_does_not_overflow_the_stack() {
    // Not the shared runtime, because a worker is blocked for seconds.
    let node = Node::builder().runtime(Runtime::new(2).unwrap()).start().unwrap();
    // The first by id, so that a chain of waits would depend on it.
    let slow = node.spawn_on(0, "(0)", Idle).unwrap();
    let blocked = block(&slow);
    let others: Vec<_> = (0..20_000).map(|_| node.spawn_on(1, Id::prefix(""), Idle).unwrap()).collect();
    let down = node.shutdown();
    for other in &others {
        node.wait(other).wait(SOON).unwrap();
    }
    drop(blocked);
    assert_eq!(down.wait(SOON), Ok(()));
}

#[test]
fn settle_waits_until_all_events_are_handled() {
    let node = Node::builder().runtime(Runtime::new(2).unwrap()).start().unwrap();
    node.clock().pause();
    let (tell, exits) = mpsc::channel();
    let watcher = node.spawn_on(0, "watcher", Watcher(tell)).unwrap();
    for round in 0..1_000 {
        let pid = node.spawn_on(1, "x", Idle).unwrap();
        link(&watcher, &pid);
        node.terminate(&pid);
        node.clock().settle();
        assert!(exits.try_recv().is_ok(), "round {round}");
    }
}

#[test]
fn a_process_must_not_call_settle() {
    let node = Node::local().unwrap();
    let pid = node.spawn("x", Idle).unwrap();
    let clock = node.clock();
    assert!(matches!(pid.dispatch(move |_, _| clock.settle()).wait(SOON), Err(FutureError::Panicked(_))));
}

/// Threads post, dispatch, link and terminate while a few IDs are reused by new processes.
#[test]
fn concurrent_spawn_and_terminate() {
    let node = Node::builder().runtime(Runtime::new(2).unwrap()).start().unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let answered = Arc::new(AtomicU64::new(0));
    let (watcher, exits) = watcher(&node);
    let talkers: Vec<_> = (0..3)
        .map(|talker: u64| {
            let (node, watcher) = (node.clone(), watcher.clone());
            let (stop, answered) = (stop.clone(), answered.clone());
            std::thread::spawn(move || {
                let mut n = talker;
                while !stop.load(Ordering::Relaxed) {
                    n = n.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    let id = format!("x{}", n >> 62);
                    let upid = Upid::new(id.as_str(), node.address());
                    match (n >> 40) % 8 {
                        0 => drop(node.spawn_on((n >> 32) as usize, id.as_str(), Counter(0))),
                        1 => node.terminate(&upid),
                        2 => drop(node.stop(&upid, SOON)),
                        3 => watcher.call(move |_, ctx| ctx.link(&upid)),
                        4 => {
                            let ended = node.wait(&upid);
                            node.terminate(&upid);
                            ended.wait(SOON).expect("the end is reported");
                        }
                        5 => match node.spawn(Id::prefix("y"), Counter(0)) {
                            Ok(pid) => {
                                // Two events from one sender arrive in order, before the process terminates.
                                node.send(&pid, Count);
                                let count = pid.dispatch(|counter, _| counter.0);
                                drop(node.stop(&pid, SOON));
                                assert_eq!(count.wait(SOON), Ok(1));
                                answered.fetch_add(1, Ordering::Relaxed);
                            }
                            Err(error) => panic!("{error}"),
                        },
                        _ => node.send(&upid, Count),
                    }
                }
            })
        })
        .collect();
    let deadline = Instant::now() + Duration::from_millis(1500);
    let mut n_exits = 0;
    // On a loaded machine, the threads may not have run by the deadline.
    let has_progress = |n_exits: u64| n_exits > 0 && answered.load(Ordering::Relaxed) > 0;
    while Instant::now() < deadline || (!has_progress(n_exits) && Instant::now() < deadline + SOON) {
        n_exits += u64::from(exits.recv_timeout(Duration::from_millis(10)).is_ok());
    }
    stop.store(true, Ordering::Relaxed);
    for talker in talkers {
        talker.join().unwrap();
    }
    assert!(answered.load(Ordering::Relaxed) > 0);
    assert!(n_exits > 0);
    node.shutdown().wait(SOON).unwrap();
    assert!((0..4).all(|n| node.find(&format!("x{n}")).is_none()));
}

#[test]
fn a_sender_does_not_outrun_a_receiver_on_its_thread() {
    const N_EVENTS: u64 = 200_000;
    struct Sender {
        to: Pid<Idle>,
        n_sent: u64,
        n_handled: Arc<AtomicU64>,
        longest_queue: u64,
    }
    impl Process for Sender {}
    impl Sender {
        fn send(&mut self, burst: u64, ctx: &mut Context<Self>) {
            for _ in 0..burst {
                let n_handled = self.n_handled.clone();
                self.to.call(move |_, _| _ = n_handled.fetch_add(1, Ordering::Relaxed));
            }
            self.n_sent += burst;
            self.longest_queue = self.longest_queue.max(self.n_sent - self.n_handled.load(Ordering::Relaxed));
            if self.n_sent < N_EVENTS {
                ctx.pid().call(move |sender, ctx| sender.send(burst, ctx));
            }
        }
    }
    let node = Node::builder().runtime(Runtime::new(1).unwrap()).start().unwrap();
    for (n_under_way, burst) in [(1, 500), (800, 1)] {
        let to = node.spawn(Id::prefix("receiver"), Idle).unwrap();
        let sender = Sender { to, n_sent: 0, n_handled: Arc::default(), longest_queue: 0 };
        let sender = node.spawn(Id::prefix("sender"), sender).unwrap();
        sender.call(move |sender, ctx| (0..n_under_way).for_each(|_| sender.send(burst, ctx)));
        eventually(SOON, "the sender finishes", || {
            sender.dispatch(|sender, _| sender.n_sent >= N_EVENTS).wait(SOON).unwrap()
        });
        let longest = sender.dispatch(|sender, _| sender.longest_queue).wait(SOON).unwrap();
        assert!(longest < N_EVENTS / 4, "{longest} events waited, with bursts of {burst}");
    }
}
