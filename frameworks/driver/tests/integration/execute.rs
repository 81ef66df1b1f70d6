//! `execute::run` with an emulated master.

use std::sync::mpsc::channel;
use std::thread::{JoinHandle, spawn};
use std::time::Duration;

use crate::common::{FakeMaster, ask, eventually, offer, update};
use api::internal::*;
use api::v0::scheduler::call::Type;
use api::v1::{TaskState, TaskStatus};
use frameworks::execute::{Event, ExecuteError, Options, run, shell_task};
use frameworks::work::Cancel;
use libprocess::{Node, Pid, Upid};

fn options() -> Options {
    Options::new("t", vec![shell_task("t", "true", "cpus:1").unwrap()])
}

/// Starts a run and waits until its task is launched.
fn launched(node: &Node) -> (Pid<FakeMaster>, JoinHandle<TaskStatus>) {
    let master = node.spawn("master", FakeMaster::registering()).unwrap();
    let (its_node, its_master) = (node.clone(), master.upid().clone());
    let running =
        spawn(move || run(&its_node, its_master, options(), |_| {}, &Cancel::new()).unwrap().remove(0));
    eventually("registered", || ask(&master, |it, _| it.framework.clone()));
    let offers = vec![offer("o1", "a", "cpus:2")];
    ask(&master, |it, ctx| it.tell(ResourceOffersMessage { offers, pids: vec![] }, ctx));
    eventually("launched", || ask(&master, |it, _| it.calls_of(Type::Accept).pop()));
    (master, running)
}

#[test]
fn a_lost_launch_is_reconciled_until_the_master_answers() {
    let node = Node::local().unwrap();
    let clock = node.clock();
    clock.pause();
    let (master, running) = launched(&node);
    for asked in 1..=2 {
        clock.advance(Duration::from_secs(15));
        clock.settle();
        eventually("a reconciliation", || {
            ask(&master, move |it, _| (it.calls_of(Type::Reconcile).len() == asked).then_some(()))
        });
    }
    ask(&master, |it, ctx| it.tell(update("t", "a", TaskState::TaskLost, None, None), ctx));
    assert_eq!(running.join().unwrap().state(), TaskState::TaskLost);
    clock.resume();
}

#[test]
fn each_update_is_acknowledged_once() {
    let node = Node::local().unwrap();
    let (master, running) = launched(&node);
    for (n, state) in [(1, TaskState::TaskRunning), (2, TaskState::TaskFinished)] {
        ask(&master, move |it, ctx| it.tell(update("t", "a", state, Some(&[n; 16]), None), ctx));
    }
    assert_eq!(running.join().unwrap().state(), TaskState::TaskFinished);
    // The last call.
    eventually("torn down", || ask(&master, |it, _| it.calls_of(Type::Teardown).pop()));
    let acknowledged = ask(&master, |it, _| it.calls_of(Type::Acknowledge));
    let uuids: Vec<_> = acknowledged.into_iter().map(|call| call.acknowledge.unwrap().uuid).collect();
    assert_eq!(uuids, [vec![1; 16], vec![2; 16]]);
}

#[test]
fn a_run_without_a_master_fails_after_a_minute() {
    let node = Node::local().unwrap();
    let clock = node.clock();
    clock.pause();
    let (its_node, no_master) = (node.clone(), Upid::new("master", node.address()));
    let (sender, events) = channel();
    let follow = move |event: &Event| sender.send(format!("{event:?}")).unwrap();
    let running = spawn(move || run(&its_node, no_master, options(), follow, &Cancel::new()));
    let event = eventually("an event", || {
        clock.advance(Duration::from_millis(10));
        clock.settle();
        events.try_recv().ok()
    });
    assert!(event.contains(&format!("no master answers at master@{}", node.address())), "{event}");
    clock.advance(Duration::from_secs(61));
    assert!(matches!(running.join().unwrap(), Err(ExecuteError::NoMaster(_))));
    clock.resume();
}
