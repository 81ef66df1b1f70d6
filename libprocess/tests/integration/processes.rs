//! What processes of one node guarantee each other.

use std::sync::mpsc;
use std::time::Duration;

use libprocess::daemon::DaemonContext;
use libprocess::{Context, FutureError, Id, Message, Node, Pid, Process, SpawnError, Upid};
use mesos_testkit::eventually;
use serde::{Deserialize, Serialize};

use crate::support::block;

const SOON: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Message)]
struct Note(u64);

#[derive(Debug, Serialize, Deserialize, Message)]
struct Echo(u64);

#[derive(Debug, Serialize, Deserialize, Message)]
#[message(name = "test.Boom")]
struct Boom;

/// Records the notes it gets.
struct Recorder {
    notes: Vec<u64>,
    exited: mpsc::Sender<Upid>,
    finalized: mpsc::Sender<&'static str>,
}

fn recorder() -> (Recorder, mpsc::Receiver<Upid>, mpsc::Receiver<&'static str>) {
    let (exited, exits) = mpsc::channel();
    let (finalized, ends) = mpsc::channel();
    (Recorder { notes: Vec::new(), exited, finalized }, exits, ends)
}

impl Recorder {
    fn note(&mut self, note: Note, _: &mut Context<Self>) {
        self.notes.push(note.0);
    }
    fn echo(&mut self, from: &Upid, echo: Echo, ctx: &mut Context<Self>) {
        ctx.send(from, Note(echo.0));
    }
    fn boom(&mut self, _: Boom, _: &mut Context<Self>) {
        panic!("as asked");
    }
}

impl Process for Recorder {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::note);
        ctx.install_from(Self::echo);
        ctx.install(Self::boom);
    }
    fn finalize(&mut self, _: &mut Context<Self>) {
        let _ = self.finalized.send("finalized");
    }
    fn exited(&mut self, pid: &Upid, _: &mut Context<Self>) {
        let _ = self.exited.send(pid.clone());
    }
}

fn notes(pid: &Pid<Recorder>) -> Vec<u64> {
    pid.dispatch(|recorder, _| recorder.notes.clone()).wait(SOON).unwrap()
}

#[test]
fn messages_and_dispatches_of_one_sender_keep_their_order() {
    let node = Node::local().unwrap();
    let to = node.spawn(Id::prefix("recorder"), recorder().0).unwrap();
    for n in 0..1000 {
        if n % 2 == 0 {
            node.send(&to, Note(n));
        } else {
            to.call(move |recorder, _| recorder.notes.push(n));
        }
    }
    assert_eq!(notes(&to), (0..1000).collect::<Vec<_>>());
}

#[test]
fn a_handler_with_a_sender_can_answer_it() {
    let node = Node::local().unwrap();
    let a = node.spawn_on(0, "a", recorder().0).unwrap();
    let b = node.spawn_on(1, "b", recorder().0).unwrap();
    let to = b.upid().clone();
    a.call(move |_, ctx| ctx.send(&to, Echo(7)));
    // When b has served this dispatch, it has sent its answer, because the request came first.
    b.dispatch(|_, _| ()).wait(SOON).unwrap();
    eventually(SOON, "the answer arrives", || !notes(&a).is_empty());
    assert_eq!(notes(&a), [7]);
}

#[test]
fn an_id_is_given_once_and_generated_ones_count_from_one() {
    let node = Node::local().unwrap();
    let first = node.spawn(Id::prefix("slave"), recorder().0).unwrap();
    let second = node.spawn(Id::prefix("slave"), recorder().0).unwrap();
    assert_eq!((first.upid().id(), second.upid().id()), ("slave(1)", "slave(2)"));
    assert!(matches!(node.spawn("slave(1)", recorder().0), Err(SpawnError::IdInUse(id)) if id == "slave(1)"));
    node.terminate(&first);
    node.wait(&first).wait(SOON).unwrap();
    node.spawn("slave(1)", recorder().0).unwrap();
}

#[test]
fn terminate_skips_the_queue_and_stop_does_not() {
    let node = Node::local().unwrap();
    for (patient, expected) in [(true, 100), (false, 0)] {
        let (process, _exits, ends) = recorder();
        let to = node.spawn(Id::prefix("recorder"), process).unwrap();
        let (tell, told) = mpsc::channel();
        let blocked = block(&to);
        for n in 0..100 {
            let tell = tell.clone();
            to.call(move |_, _| tell.send(n).unwrap());
        }
        let last = to.dispatch(|_, _| ());
        if patient {
            drop(node.stop(&to, SOON))
        } else {
            node.terminate(&to)
        }
        let ended = node.wait(&to);
        drop(blocked);
        ended.wait(SOON).unwrap();
        drop(tell);
        assert_eq!(told.iter().count(), expected);
        assert_eq!(last.wait(SOON).is_ok(), patient);
        assert_eq!(ends.recv_timeout(SOON), Ok("finalized"));
    }
}

#[test]
fn panic_terminates_one_process_and_notifies_only_its_linkers() {
    let node = Node::local().unwrap();
    let (process, exits, _ends) = recorder();
    let linker = node.spawn("linker", process).unwrap();
    let (process, _, ends) = recorder();
    let victim = node.spawn_on(0, "victim", process).unwrap();
    let neighbour = node.spawn_on(0, "neighbour", recorder().0).unwrap();
    let to = victim.upid().clone();
    linker.dispatch(move |_, ctx| ctx.link(&to)).wait(SOON).unwrap();
    node.send(&victim, Boom);
    let after = victim.dispatch(|_, _| ());
    assert_eq!(exits.recv_timeout(SOON).as_ref(), Ok(victim.upid()));
    assert_eq!(after.wait(SOON), Err(FutureError::Abandoned));
    assert!(notes(&neighbour).is_empty());
    assert!(ends.try_recv().is_err(), "a process that panicked must not be finalized");
    assert!(node.find("victim").is_none());
}

#[test]
fn a_link_to_a_process_that_is_not_there_exits_at_once() {
    let node = Node::local().unwrap();
    let (process, exits, _ends) = recorder();
    let linker = node.spawn("linker", process).unwrap();
    let missing = Upid::new("no-such-process", node.address());
    let to = missing.clone();
    linker.call(move |_, ctx| ctx.link(&to));
    assert_eq!(exits.recv_timeout(SOON), Ok(missing));
}

#[test]
fn dispatch_to_exited_process_is_abandoned() {
    let node = Node::local().unwrap();
    let to = node.spawn("recorder", recorder().0).unwrap();
    node.terminate(&to);
    node.wait(&to).wait(SOON).unwrap();
    assert_eq!(to.dispatch(|_, _| ()).wait(SOON), Err(FutureError::Abandoned));
}

#[test]
fn timers_follow_the_nodes_clock_and_can_be_cancelled() {
    let node = Node::local().unwrap();
    let clock = node.clock();
    clock.pause();
    let to = node.spawn("recorder", recorder().0).unwrap();
    let cancelled = to
        .dispatch(|_, ctx| {
            for secs in [3, 1, 2] {
                ctx.delay(Duration::from_secs(secs), move |recorder: &mut Recorder, _| {
                    recorder.notes.push(secs)
                });
            }
            ctx.delay(Duration::from_secs(1), |recorder: &mut Recorder, _| recorder.notes.push(99))
        })
        .wait(SOON)
        .unwrap();
    assert!(cancelled.cancel());
    assert!(!cancelled.cancel());
    let start = clock.now();
    clock.advance(Duration::from_secs(1));
    clock.settle();
    assert_eq!(notes(&to), [1], "only the timer that is due has fired");
    clock.advance(Duration::from_secs(10));
    clock.settle();
    assert_eq!(notes(&to), [1, 2, 3]);
    assert_eq!(clock.now() - start, Duration::from_secs(11));
    clock.resume();
}

#[test]
fn results_of_slow_work_come_back_as_events() {
    let node = Node::local().unwrap();
    let to = node.spawn("recorder", recorder().0).unwrap();
    let (tell, told) = mpsc::channel();
    to.call(move |_, ctx| {
        let work = ctx.blocking(|| 6 * 7);
        ctx.then(work, move |recorder: &mut Recorder, result, _| {
            recorder.notes.push(result.unwrap());
            tell.send(()).unwrap();
        });
    });
    told.recv_timeout(SOON).unwrap();
    assert_eq!(notes(&to), [42]);
}

#[test]
#[allow(clippy::zombie_processes)] // The node waits for it.
fn child_exit_is_reported_with_its_wait_status() {
    let node = Node::local().unwrap();
    let to = node.spawn("recorder", recorder().0).unwrap();
    let mut command = std::process::Command::new("/bin/sh");
    let command = command.args(["-c", "read line; exit 3"]).stdin(std::process::Stdio::piped());
    let mut child = command.spawn().unwrap();
    let os_pid = child.id();
    // A process of another node can wait too, because children belong to the whole program.
    let other = Node::local().unwrap().spawn("recorder", recorder().0).unwrap();
    let reaped = [&to, &to, &other].map(|by| by.dispatch(move |_, ctx| ctx.reap(os_pid)));
    let reaped = reaped.map(|asked| asked.wait(SOON).unwrap());
    drop(child.stdin.take());
    for status in reaped {
        assert_eq!(status.wait(SOON), Ok(Some(3 << 8)));
    }
    let again = to.dispatch(move |_, ctx| ctx.reap(os_pid)).flatten();
    assert_eq!(again.wait(SOON), Ok(None));
}

#[test]
fn thousand_processes_spawn_and_exit() {
    let node = Node::local().unwrap();
    let (process, exits, _ends) = recorder();
    let linker = node.spawn("linker", process).unwrap();
    let all: Vec<_> = (0..1000).map(|_| node.spawn(Id::prefix("p"), recorder().0).unwrap()).collect();
    for pid in &all {
        let to = pid.upid().clone();
        linker.call(move |_, ctx| ctx.link(&to));
    }
    linker.dispatch(|_, _| ()).wait(SOON).unwrap();
    for pid in &all {
        node.terminate(pid);
    }
    for _ in &all {
        exits.recv_timeout(SOON).unwrap();
    }
    node.shutdown().wait(SOON).unwrap();
    assert!(matches!(node.spawn("late", recorder().0), Err(SpawnError::ShuttingDown)));
}

#[test]
fn a_process_on_a_dedicated_thread_delays_no_other() {
    let node = Node::builder().runtime(libprocess::Runtime::new(1).unwrap()).start().unwrap();
    let shared = node.spawn("shared", recorder().0).unwrap();
    let spawned = shared.dispatch(|_, ctx| ctx.spawn_dedicated("slow", "slow", recorder().0).unwrap());
    let slow = spawned.wait(SOON).unwrap();
    let (release, released) = mpsc::channel();
    let blocked = slow.dispatch(move |_, _| released.recv_timeout(SOON).is_ok());
    shared.call(move |_, _| release.send(()).unwrap());
    assert!(blocked.wait(2 * SOON).unwrap());
}
