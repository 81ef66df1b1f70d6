//! `execute::run` with an emulated master.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(clippy::disallowed_methods, reason = "a test waits with a deadline")]

#[path = "../../driver/tests/integration/common/mod.rs"]
#[expect(dead_code, reason = "the rest is for the tests of the drivers")]
mod common;

use std::sync::mpsc::channel;
use std::thread::{JoinHandle, spawn};
use std::time::Duration;

use libprocess::{Node, Pid, Upid};
use mesos_api::internal::*;
use mesos_api::v0::scheduler::call::Type;
use mesos_api::v1::{TaskState, TaskStatus, task_status};
use mesos_batch::execute::{Event, ExecuteError, Options, run, shell_task};
use mesos_driver::run::Cancel;
use mesos_testkit::eventually_some;

use crate::common::{DEADLINE, FakeMaster, ask, offer, update};

fn options() -> Options {
    Options::new("t", vec![shell_task("t", "true", "cpus:1").unwrap()])
}

/// Starts a run and waits until its task is launched.
fn launched(node: &Node) -> (Pid<FakeMaster>, JoinHandle<TaskStatus>) {
    let master = node.spawn("master", FakeMaster::registering()).unwrap();
    let (its_node, its_master) = (node.clone(), master.upid().clone());
    let running =
        spawn(move || run(&its_node, its_master, options(), |_| {}, &Cancel::new()).unwrap().remove(0));
    eventually_some(DEADLINE, "registered", || ask(&master, |it, _| it.framework.clone()));
    let offers = vec![offer("o1", "a", "cpus:2")];
    ask(&master, |it, ctx| it.send(ResourceOffersMessage { offers, pids: vec![] }, ctx));
    eventually_some(DEADLINE, "launched", || ask(&master, |it, _| it.calls_of(Type::Accept).pop()));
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
        eventually_some(DEADLINE, "a reconciliation", || {
            ask(&master, move |it, _| (it.calls_of(Type::Reconcile).len() == asked).then_some(()))
        });
    }
    ask(&master, |it, ctx| it.send(update("t", "a", TaskState::TaskLost, None, None), ctx));
    assert_eq!(running.join().unwrap().state(), TaskState::TaskLost);
    clock.resume();
}

#[test]
fn a_reconciled_terminal_state_counts_only_if_the_agent_does_not_resend_its_update() {
    for is_resent in [true, false] {
        let node = Node::local().unwrap();
        let clock = node.clock();
        clock.pause();
        let (master, running) = launched(&node);
        let mut reconciled = update("t", "a", TaskState::TaskFailed, None, None);
        reconciled.update.status.reason = Some(task_status::Reason::Reconciliation as i32);
        ask(&master, |it, ctx| it.send(reconciled, ctx));
        clock.settle();
        if is_resent {
            ask(&master, |it, ctx| {
                it.send(update("t", "a", TaskState::TaskFailed, Some(&[1; 16]), None), ctx)
            });
        } else {
            clock.advance(Duration::from_secs(15));
        }
        let status = running.join().unwrap();
        assert_eq!((status.state(), status.uuid.is_some()), (TaskState::TaskFailed, is_resent));
        clock.resume();
    }
}

#[test]
fn a_task_whose_offer_was_rescinded_is_launched_on_the_next_offer() {
    let node = Node::local().unwrap();
    let (master, running) = launched(&node);
    let mut rejected = update("t", "a", TaskState::TaskLost, None, None);
    rejected.update.status.reason = Some(task_status::Reason::InvalidOffers as i32);
    ask(&master, |it, ctx| it.send(rejected, ctx));
    eventually_some(DEADLINE, "revived", || ask(&master, |it, _| it.calls_of(Type::Revive).pop()));
    let offers = vec![offer("o2", "b", "cpus:2")];
    ask(&master, |it, ctx| it.send(ResourceOffersMessage { offers, pids: vec![] }, ctx));
    eventually_some(DEADLINE, "launched again", || {
        ask(&master, |it, _| it.calls_of(Type::Accept).get(1).cloned())
    });
    ask(&master, |it, ctx| it.send(update("t", "b", TaskState::TaskFinished, Some(&[1; 16]), None), ctx));
    assert_eq!(running.join().unwrap().state(), TaskState::TaskFinished);
}

#[test]
fn each_update_is_acknowledged_once() {
    let node = Node::local().unwrap();
    let (master, running) = launched(&node);
    for (n, state) in [(1, TaskState::TaskRunning), (2, TaskState::TaskFinished)] {
        ask(&master, move |it, ctx| it.send(update("t", "a", state, Some(&[n; 16]), None), ctx));
    }
    assert_eq!(running.join().unwrap().state(), TaskState::TaskFinished);
    // Teardown is the last call.
    eventually_some(DEADLINE, "torn down", || ask(&master, |it, _| it.calls_of(Type::Teardown).pop()));
    let acknowledged = ask(&master, |it, _| it.calls_of(Type::Acknowledge));
    let uuids: Vec<_> = acknowledged.into_iter().map(|call| call.acknowledge.unwrap().uuid).collect();
    assert_eq!(uuids, [vec![1; 16], vec![2; 16]]);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_run_without_a_master_fails_after_a_minute() {
    let node = Node::local().unwrap();
    let clock = node.clock();
    clock.pause();
    let (its_node, no_master) = (node.clone(), Upid::new("master", node.address()));
    let (sender, events) = channel();
    let follow = move |event: &Event| sender.send(format!("{event:?}")).unwrap();
    let running = spawn(move || run(&its_node, no_master, options(), follow, &Cancel::new()));
    let event = eventually_some(DEADLINE, "an event", || {
        clock.advance(Duration::from_millis(10));
        clock.settle();
        events.try_recv().ok()
    });
    assert!(event.contains(&format!("no master answers at master@{}", node.address())), "{event}");
    clock.advance(Duration::from_secs(61));
    assert!(matches!(running.join().unwrap(), Err(ExecuteError::NoMaster(_))));
    clock.resume();
}
