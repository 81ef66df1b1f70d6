//! The guarantees for async handlers.

use std::time::Duration;

use libprocess::{ExitReason, Future, FutureError, Promise, StopError};
use mesos_testkit::SOON;

use super::fill_mailbox;
use super::modes::{Mode, Spawned};
use super::probe::{Append, Awaiting, CAPACITY, Request, WORK};

fn ask(mode: &Mode, probe: &Spawned, request: Awaiting) -> Future<Vec<u32>> {
    mode.node.ask(&probe.upid, request, SOON)
}

fn call(mode: &mut Mode, probe: &Spawned, request: Awaiting) -> Result<Vec<u32>, FutureError> {
    mode.wait(ask(mode, probe, request))
}

/// Makes a handler of the probe await until the returned promise is set.
fn hold(mode: &mut Mode, probe: &Spawned) -> Promise<()> {
    drop(ask(mode, probe, Awaiting::WaitFor(mode.observer.upid().clone())));
    mode.observe(|observer| observer.gates.pop())
}

pub(super) fn no_message_or_timer_runs_during_a_handler(mode: &mut Mode) {
    let probe = mode.spawn();
    let first = ask(mode, &probe, Awaiting::Append(1));
    mode.node.send(&probe.upid, Append(2));
    assert_eq!(mode.wait(first), Ok(vec![1; 4]));
    let mut log = mode.eventually(|mode| mode.call(&probe, Request::Read).ok().filter(|log| log.len() == 6));
    log[4..].sort_unstable();
    assert_eq!(log, [1, 1, 1, 1, 0, 2]);
    mode.finish(probe);
}

pub(super) fn an_error_fails_only_the_request(mode: &mut Mode) {
    let probe = mode.spawn();
    mode.node.send(&probe.upid, Append(1));
    let failed = |why: String| Err(FutureError::ReplyFailed(why));
    assert_eq!(call(mode, &probe, Awaiting::ReturnError), failed("as requested".to_owned()));
    let deadlock = call(mode, &probe, Awaiting::Deadlock).unwrap_err().to_string();
    assert!(deadlock.contains(&FutureError::Deadlock.to_string()[..40]), "{deadlock}");
    assert_eq!(mode.call(&probe, Request::Read), Ok(vec![1]));
    mode.finish(probe);
}

pub(super) fn a_panic_after_an_await_or_in_a_task_restarts_the_actor(mode: &mut Mode) {
    for request in [Awaiting::Panic, Awaiting::PanicInTask] {
        let probe = mode.spawn();
        assert_eq!(mode.call(&probe, Request::AppendAndSave(1)), Ok(vec![1]));
        assert_eq!(mode.call(&probe, Request::Append(2)), Ok(vec![1, 2]));
        let panicked = ExitReason::Panicked("as requested".to_owned());
        assert_eq!(call(mode, &probe, request), Err(FutureError::NoReply(panicked)));
        assert_eq!(mode.eventually(|mode| mode.call(&probe, Request::Read).ok()), [1]);
        mode.finish(probe);
    }
}

pub(super) fn a_route_can_await(mode: &mut Mode) {
    let probe = mode.spawn();
    assert_eq!(mode.wait(probe.get("/async")).unwrap().status, 200);
    assert_eq!(mode.call(&probe, Request::Read), Ok(vec![1]));
    mode.finish(probe);
}

pub(super) fn a_stop_finishes_the_handler_and_then_the_cleanup(mode: &mut Mode) {
    let probe = mode.spawn();
    call(mode, &probe, Awaiting::ReportOnStop(mode.observer.upid().clone(), 7)).unwrap();
    let gate = hold(mode, &probe);
    let logs = fill_mailbox(mode, &probe);
    let stopped = probe.stop();
    gate.set(());
    assert_eq!(mode.wait(stopped), Ok(Ok(())));
    assert_eq!(mode.wait(logs).map(|logs| logs.len()), Ok(CAPACITY));
    mode.observe(|observer| (observer.log == [7]).then_some(()));
}

pub(super) fn a_stop_reports_a_handler_that_it_has_cancelled(mode: &mut Mode) {
    let probe = mode.spawn_with(Duration::from_secs(1));
    mode.call(&probe, Request::Read).unwrap();
    let _gate = hold(mode, &probe);
    let error = mode.wait(probe.stop()).unwrap().unwrap_err();
    assert!(matches!(error, StopError::Unfinished { n_queued: 0, n_started: 1.. }), "{error}");
}

pub(super) fn a_sender_can_wait_for_room(mode: &mut Mode) {
    let probe = mode.spawn();
    let gate = hold(mode, &probe);
    let logs = fill_mailbox(mode, &probe);
    let impatient = mode.node.send_timeout(&probe.upid, Append(1), WORK);
    assert_eq!(mode.wait(impatient), Err(FutureError::TimedOut(WORK)));
    let patient = mode.node.send_timeout(&probe.upid, Append(2), SOON);
    // The refusal proves that both have reached the probe, and that the first was withdrawn.
    assert!(mode.call(&probe, Request::Append(3)).is_err());
    gate.set(());
    assert_eq!(mode.wait(patient), Ok(()));
    mode.wait(logs).unwrap();
    assert_eq!(mode.call(&probe, Request::Read), Ok(vec![2]));
    mode.finish(probe);
}
