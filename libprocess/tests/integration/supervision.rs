//! Exit reasons, children and supervisors.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use libprocess::{
    Backoff, Context, ExitReason, FutureError, Id, Message, Node, Process, RestartPolicy, StopError, Upid,
};
use mesos_testkit::eventually_is;
use serde::{Deserialize, Serialize};

use crate::support::{Idle, SOON, listening, simulation};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize, Message)]
enum Exit {
    Finish,
    Fail,
    Panic,
}

#[derive(Serialize, Deserialize, Message)]
#[message(reply = u32)]
struct GetInstance;

struct Worker(u32);

impl Worker {
    /// Returns a function that creates workers, numbered from 1, and the counter of those created.
    fn factory() -> (impl FnMut() -> Worker + Send + 'static, Arc<AtomicU32>) {
        let n_created = Arc::new(AtomicU32::new(0));
        let counter = n_created.clone();
        (move || Worker(counter.fetch_add(1, Ordering::SeqCst) + 1), n_created)
    }
}

impl Process for Worker {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_ask(|worker, GetInstance, _| worker.0);
        ctx.install(|_, exit: Exit, ctx| match exit {
            Exit::Finish => ctx.terminate_self(),
            Exit::Fail => ctx.fail("no disk"),
            Exit::Panic => panic!("a bug"),
        });
    }
}

struct Watcher(Sender<(String, ExitReason)>);

impl Process for Watcher {
    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        let _ = self.0.send((pid.id().to_owned(), ctx.exit_reason().unwrap().clone()));
    }
}

#[test]
fn linkers_on_any_node_learn_the_reason() {
    let (here, there) = (listening(), listening());
    for node in [&there, &here] {
        let (sender, exits) = channel();
        let watcher = node.spawn("watcher", Watcher(sender)).unwrap();
        for (exit, reason) in [
            (Some(Exit::Finish), ExitReason::Finished),
            (Some(Exit::Fail), ExitReason::Failed("no disk".into())),
            (Some(Exit::Panic), ExitReason::Panicked("a bug".into())),
            (None, ExitReason::NoProcess),
        ] {
            let worker = match exit {
                Some(_) => there.spawn(Id::prefix("worker"), Worker(1)).unwrap().upid().clone(),
                None => Upid::new("nobody", there.address()),
            };
            watcher.call(move |_, ctx| {
                ctx.link(&worker);
                exit.into_iter().for_each(|exit| ctx.send(&worker, exit));
            });
            assert_eq!(exits.recv_timeout(SOON).unwrap().1, reason);
        }
    }
}

#[test]
fn an_unlinked_process_exits_unnoticed() {
    let (mut sim, [a, b]) = simulation();
    let (sender, exits) = channel();
    let workers =
        [(a, "near"), (b, "far"), (b, "linked")].map(|(node, id)| sim.spawn(node, id, Idle).unwrap());
    let linked = workers.clone();
    sim.spawn(a, "watcher", Watcher(sender)).unwrap().call(move |_, ctx| {
        linked.iter().for_each(|worker| ctx.link(worker));
        linked[..2].iter().for_each(|worker| ctx.unlink(worker));
    });
    sim.run_for(SECOND);
    workers.iter().for_each(|worker| sim.terminate(worker));
    sim.run_for(SECOND);
    assert_eq!(exits.try_iter().collect::<Vec<_>>(), [("linked".to_owned(), ExitReason::Terminated)]);
}

#[test]
fn descendants_are_gone_before_their_parent_counts_as_exited() {
    let node = Node::local().unwrap();
    let parent = node.spawn("parent", Worker(1)).unwrap();
    let child = parent.dispatch(|_, ctx| ctx.spawn_child("child", Idle).unwrap()).wait(SOON).unwrap();
    child.dispatch(|_, ctx| ctx.spawn_child("grandchild", Idle).unwrap()).wait(SOON).unwrap();
    node.send(&parent, Exit::Panic);
    node.wait(&parent).wait(SOON).unwrap();
    assert_eq!(node.processes(), []);
}

#[test]
fn a_supervised_process_is_restarted_under_its_name() {
    let (here, there) = (listening(), listening());
    let worker = there.supervise("worker", RestartPolicy::default(), Worker::factory().0).unwrap();
    here.send(&worker, Exit::Panic);
    eventually_is(SOON, "the second instance", Ok(2), || here.ask(&worker, GetInstance, SOON).wait(SOON));
    there.terminate(worker.supervisor());
    there.wait(worker.supervisor()).wait(SOON).unwrap();
    assert_eq!(there.find("worker"), None);
}

#[test]
fn a_stop_reports_a_failure_until_the_restart() {
    let failed = StopError::Failed { process: "worker".into(), reason: ExitReason::Failed("no disk".into()) };
    for (waited, expected) in [(SECOND / 2, Err(FutureError::Stop(failed))), (2 * SECOND, Ok(()))] {
        let (mut sim, [a]) = simulation();
        let policy = RestartPolicy { backoff: Backoff::new(SECOND, SOON), ..Default::default() };
        let parent = sim.spawn(a, "parent", Idle).unwrap();
        let stopped = parent.dispatch(move |_, ctx| {
            let worker = ctx.supervise("worker", policy, Worker::factory().0).unwrap();
            ctx.send(&worker, Exit::Fail);
            let slept = ctx.sleep(waited);
            ctx.and_then(slept, move |_, (), ctx| ctx.stop(worker.supervisor(), SECOND))
        });
        assert_eq!(sim.wait(stopped.flatten(), SOON), expected);
    }
}

#[test]
fn restarts_back_off_and_the_limit_escalates_to_the_parent() {
    let (mut sim, [a]) = simulation();
    let (create, n_created) = Worker::factory();
    let policy = RestartPolicy { backoff: Backoff::new(SECOND, SOON), max_restarts: 2, ..Default::default() };
    let parent = sim.spawn(a, "parent", Idle).unwrap();
    let worker = sim
        .wait(parent.dispatch(move |_, ctx| ctx.supervise("worker", policy, create).unwrap()), SOON)
        .unwrap();
    for (instance, delay) in [(2, SECOND), (3, 2 * SECOND)] {
        let failed = sim.now();
        sim.send(a, &worker, Exit::Fail);
        sim.run_until(SOON, |_| n_created.load(Ordering::SeqCst) == instance).unwrap();
        assert_eq!(sim.now() - failed, delay);
    }
    sim.send(a, &worker, Exit::Fail);
    sim.run_for(SOON);
    assert_eq!(n_created.load(Ordering::SeqCst), 3);
    assert_eq!(sim.wait(parent.dispatch(|_, _| ()), SOON), Err(FutureError::Abandoned));
}

#[test]
fn restarts_outside_the_window_do_not_count() {
    let (mut sim, [a]) = simulation();
    sim.expect_panics();
    let policy = RestartPolicy { max_restarts: 1, ..Default::default() };
    let worker = sim.supervise(a, "worker", policy, Worker::factory().0).unwrap();
    for _ in 0..3 {
        sim.send(a, &worker, Exit::Panic);
        sim.run_for(policy.window);
    }
    assert_eq!(sim.ask(a, &worker, GetInstance, SOON), Ok(4));
}

#[test]
fn a_normal_exit_is_reported_to_the_parent_unless_the_policy_restarts_it() {
    for (always, n_instances, n_exits) in [(false, 1, 1), (true, 2, 0)] {
        let (mut sim, [a]) = simulation();
        let ((sender, exits), (create, n_created)) = (channel(), Worker::factory());
        sim.spawn(a, "parent", Watcher(sender)).unwrap().call(move |_, ctx| {
            let worker =
                ctx.supervise("worker", RestartPolicy { always, ..Default::default() }, create).unwrap();
            ctx.send(&worker, Exit::Finish);
        });
        sim.run_for(SECOND);
        assert_eq!(n_created.load(Ordering::SeqCst), n_instances);
        assert_eq!(
            exits.try_iter().collect::<Vec<_>>(),
            vec![("worker".to_owned(), ExitReason::Finished); n_exits]
        );
    }
}
