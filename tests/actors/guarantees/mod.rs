//! The guarantees in libprocess's README. Each is written once, and runs in all [`modes`].

mod awaiting;
pub(crate) mod modes;
pub(crate) mod probe;

use std::time::Duration;

use libprocess::http::Body;
use libprocess::{ExitReason, Future, FutureError, StopError, Undeliverable};
use mesos_testkit::SOON;
use modes::{Mode, Spawned};
use probe::{Append, CAPACITY, Echo, Observer, Request, WORK, WhoAsks};

/// The least time that blocking work takes.
const BLOCKING: Duration = Duration::from_millis(500);

const ALL: [fn(&mut Mode); 23] = [
    messages_arrive_in_order_once_and_unchanged,
    a_handler_sees_who_asks,
    a_reply_can_come_later_and_a_dropped_promise_fails_the_ask,
    a_paused_mailbox_waits_for_the_handlers_work,
    a_request_is_not_started_after_its_asker_has_given_up,
    a_full_mailbox_refuses_requests,
    a_panic_fires_links_and_the_name_reaches_the_saved_state,
    a_restart_waits_for_blocking_work,
    a_stop_finishes_messages_their_work_and_the_childrens,
    a_stop_reports_what_it_has_dropped,
    the_first_publish_reaches_a_member,
    routes_are_served,
    a_stop_lets_an_http_request_get_its_response,
    a_sender_cannot_be_forged,
    silence_is_not_an_exit,
    a_flood_is_refused,
    awaiting::no_message_or_timer_runs_during_a_handler,
    awaiting::an_error_fails_only_the_request,
    awaiting::a_panic_after_an_await_or_in_a_task_restarts_the_actor,
    awaiting::a_route_can_await,
    awaiting::a_stop_finishes_the_handler_and_then_the_cleanup,
    awaiting::a_stop_reports_a_handler_that_it_has_cancelled,
    awaiting::a_sender_can_wait_for_room,
];

impl Mode<'_> {
    fn ask(&self, probe: &Spawned, request: Request) -> Future<Vec<u32>> {
        self.node.ask(&probe.upid, request, SOON)
    }

    fn call(&mut self, probe: &Spawned, request: Request) -> Result<Vec<u32>, FutureError> {
        self.wait(self.ask(probe, request))
    }

    fn spawn(&mut self) -> Spawned {
        let probe = self.spawn_with(SOON);
        assert_eq!(self.call(&probe, Request::Read), Ok(vec![]));
        probe
    }

    #[track_caller]
    fn finish(&mut self, probe: Spawned) {
        assert_eq!(self.wait(probe.stop()), Ok(Ok(())));
    }

    #[track_caller]
    fn eventually<T>(&mut self, mut poll: impl FnMut(&mut Self) -> Option<T>) -> T {
        for _ in 0..SOON.div_duration_f64(WORK) as u32 {
            if let Some(value) = poll(self) {
                return value;
            }
            self.wait(self.observer.dispatch(|_, ctx| ctx.sleep(WORK)).flatten()).unwrap();
        }
        panic!("the state was not reached");
    }

    #[track_caller]
    fn observe<T: Send + 'static>(&mut self, look: fn(&mut Observer) -> Option<T>) -> T {
        self.eventually(|mode| mode.wait(mode.observer.dispatch(move |observer, _| look(observer))).unwrap())
    }

    /// Pauses the probe's mailbox until the returned promise is set.
    fn pause(&mut self, probe: &Spawned) -> libprocess::Promise<()> {
        drop(self.ask(probe, Request::PauseFor(self.observer.upid().clone())));
        self.observe(|observer| observer.gates.pop())
    }
}

fn messages_arrive_in_order_once_and_unchanged(mode: &mut Mode) {
    let probe = mode.spawn();
    (0..200).for_each(|n| mode.node.send(&probe.upid, Append(n)));
    assert_eq!(mode.call(&probe, Request::Read), Ok((0..200).collect()));
    for value in [Ok(None), Ok(Some(None)), Ok(Some(Some(()))), Err(vec![(i128::MIN, "é\0".to_owned())])] {
        assert_eq!(mode.wait(mode.node.ask(&probe.upid, Echo(value.clone()), SOON)), Ok(value));
    }
    mode.finish(probe);
}

fn a_handler_sees_who_asks(mode: &mut Mode) {
    let probe = mode.spawn();
    let to = probe.upid.clone();
    let asker = mode.wait(mode.observer.dispatch(|_, ctx| ctx.ask(to, WhoAsks, SOON)).flatten());
    assert_eq!(asker, Ok(Some(mode.observer.upid().clone())));
    mode.finish(probe);
}

fn a_reply_can_come_later_and_a_dropped_promise_fails_the_ask(mode: &mut Mode) {
    let probe = mode.spawn();
    let [kept, _, _, dropped, _] = [
        Request::ReplyOnRelease,
        Request::Append(7),
        Request::Release { drops: false },
        Request::ReplyOnRelease,
        Request::Release { drops: true },
    ]
    .map(|request| mode.ask(&probe, request));
    assert_eq!(mode.wait(kept), Ok(vec![7]));
    assert_eq!(mode.wait(dropped), Err(FutureError::ReplyFailed(FutureError::Abandoned.to_string())));
    mode.finish(probe);
}

fn a_paused_mailbox_waits_for_the_handlers_work(mode: &mut Mode) {
    let probe = mode.spawn();
    let requests = [Request::AppendSlowly(1), Request::AppendSlowly(2), Request::Append(3)];
    let logs = Future::all(requests.map(|request| mode.ask(&probe, request)));
    assert_eq!(mode.wait(logs), Ok(vec![vec![1], vec![1, 2], vec![1, 2, 3]]));
    mode.finish(probe);
}

/// Reads a paused probe until a request is refused, which proves that all earlier messages have reached it. The future resolves to the
/// replies to the other reads.
fn fill_mailbox(mode: &mut Mode, probe: &Spawned) -> Future<Vec<Vec<u32>>> {
    let reads = Future::all((0..CAPACITY).map(|_| mode.ask(probe, Request::Read).outcome()));
    assert_eq!(
        mode.call(probe, Request::Append(0)),
        Err(FutureError::Undeliverable(Undeliverable::MailboxFull))
    );
    reads.map(|reads| reads.into_iter().flatten().collect())
}

fn a_request_is_not_started_after_its_asker_has_given_up(mode: &mut Mode) {
    let probe = mode.spawn();
    let gate = mode.pause(&probe);
    mode.ask(&probe, Request::Append(1)).discard();
    assert_eq!(
        mode.wait(mode.node.ask(&probe.upid, Request::Append(2), WORK)),
        Err(FutureError::TimedOut(WORK))
    );
    let logs = fill_mailbox(mode, &probe);
    gate.set(());
    assert_eq!(mode.wait(logs).unwrap().last(), Some(&vec![]));
    mode.finish(probe);
}

fn a_full_mailbox_refuses_requests(mode: &mut Mode) {
    let probe = mode.spawn();
    let gate = mode.pause(&probe);
    let logs = fill_mailbox(mode, &probe);
    gate.set(());
    assert_eq!(mode.wait(logs), Ok(vec![vec![]; CAPACITY]));
    assert_eq!(mode.call(&probe, Request::Append(1)), Ok(vec![1]));
    mode.finish(probe);
}

fn a_panic_fires_links_and_the_name_reaches_the_saved_state(mode: &mut Mode) {
    let (probe, neighbour) = (mode.spawn(), mode.spawn());
    let to = probe.upid.clone();
    mode.wait(mode.observer.dispatch(|_, ctx| ctx.link(to))).unwrap();
    assert_eq!(mode.call(&probe, Request::AppendAndSave(1)), Ok(vec![1]));
    assert_eq!(mode.call(&probe, Request::Append(2)), Ok(vec![1, 2]));
    let panicked = ExitReason::Panicked("as requested".to_owned());
    assert_eq!(mode.call(&probe, Request::Panic), Err(FutureError::NoReply(panicked.clone())));
    assert_eq!(mode.observe(|observer| observer.exits.pop()), panicked.to_string());
    assert_eq!(mode.eventually(|mode| mode.call(&probe, Request::Read).ok()), [1]);
    assert_eq!(mode.call(&neighbour, Request::Read), Ok(vec![]));
    mode.finish(probe);
    mode.finish(neighbour);
}

fn a_restart_waits_for_blocking_work(mode: &mut Mode) {
    let probe = mode.spawn();
    let now = |mode: &mut Mode| mode.wait(mode.observer.dispatch(|_, ctx| ctx.now())).unwrap();
    let (start, sleep) = (now(mode), if mode.is_simulated() { Duration::ZERO } else { BLOCKING });
    assert_eq!(mode.call(&probe, Request::Append(1)), Ok(vec![1]));
    mode.node.send(&probe.upid, Request::FailDuring(sleep));
    assert_eq!(mode.eventually(|mode| mode.call(&probe, Request::Read).ok()), [0; 0]);
    assert!(now(mode) - start >= BLOCKING);
    mode.finish(probe);
}

fn a_stop_finishes_messages_their_work_and_the_childrens(mode: &mut Mode) {
    let probe = mode.spawn();
    let gate = mode.pause(&probe);
    (0..10).for_each(|n| mode.node.send(&probe.upid, Request::Report(mode.observer.upid().clone(), n)));
    let logs = fill_mailbox(mode, &probe);
    let stopped = probe.stop();
    gate.set(());
    assert_eq!(mode.wait(stopped), Ok(Ok(())));
    assert_eq!(mode.wait(logs).map(|logs| logs.len()), Ok(CAPACITY - 10));
    mode.observe(|observer| (observer.log.len() == 10).then_some(()));
}

fn a_stop_reports_what_it_has_dropped(mode: &mut Mode) {
    let probe = mode.spawn_with(Duration::from_secs(1));
    mode.call(&probe, Request::Read).unwrap();
    let _gate = mode.pause(&probe);
    drop(fill_mailbox(mode, &probe));
    let error = mode.wait(probe.stop()).unwrap().unwrap_err();
    assert!(matches!(error, StopError::Unfinished { n_queued: CAPACITY, n_started: 1.. }), "{error}");
}

fn the_first_publish_reaches_a_member(mode: &mut Mode) {
    let (earlier, member) = (mode.spawn(), mode.spawn());
    mode.wait(Future::all([Request::Join, Request::Read].map(|request| mode.ask(&member, request)))).unwrap();
    assert_eq!(mode.call(&earlier, Request::Publish(7)), Ok(vec![1]));
    let later = mode.spawn_with(SOON);
    assert_eq!(mode.call(&later, Request::Publish(7)), Ok(vec![1]));
    mode.eventually(|mode| mode.call(&member, Request::Read).ok().filter(|log| *log == [7, 7]));
    [earlier, member, later].into_iter().for_each(|probe| mode.finish(probe));
}

fn routes_are_served(mode: &mut Mode) {
    let probe = mode.spawn();
    let response = mode.wait(probe.get("/echo/a%2Fb/c%20d?x=%26")).unwrap();
    assert!(matches!(&response.body, Body::Bytes(body) if body == r#"["a/b", "c d"] x=%26"#), "{response:?}");
    assert_eq!(mode.wait(probe.get("/other")).unwrap().status, 404);
    mode.finish(probe);
}

fn a_stop_lets_an_http_request_get_its_response(mode: &mut Mode) {
    let probe = mode.spawn();
    let response = probe.get("/slow");
    mode.eventually(|mode| (mode.call(&probe, Request::Read) == Ok(vec![1])).then_some(()));
    mode.finish(probe);
    assert_eq!(mode.wait(response).unwrap().status, 200);
}

fn a_sender_cannot_be_forged(mode: &mut Mode) {
    let probe = mode.spawn();
    mode.call(&probe, Request::Impersonate(mode.observer.upid().clone())).unwrap();
    let log = mode.observe(|observer| observer.log.contains(&2).then(|| observer.log.clone()));
    // The processes of one node trust each other.
    assert_eq!(log, if mode.has_one_node() { vec![1, 2] } else { vec![2] });
    mode.finish(probe);
}

fn silence_is_not_an_exit(mode: &mut Mode) {
    let probe = mode.spawn();
    let to = probe.upid.clone();
    mode.wait(mode.observer.dispatch(|_, ctx| ctx.link(to))).unwrap();
    mode.set_stalled(true);
    let logs = Future::all([1, 2].map(|n| mode.ask(&probe, Request::Append(n))));
    if mode.can_stall() {
        mode.observe(|observer| (observer.responsive == [false]).then_some(()));
        mode.set_stalled(false);
        mode.observe(|observer| (observer.responsive == [false, true]).then_some(()));
    }
    assert_eq!(mode.wait(logs), Ok(vec![vec![1], vec![1, 2]]));
    assert_eq!(mode.observe(|observer| Some(observer.exits.len())), 0);
    mode.finish(probe);
}

/// The mailbox's own limit is not what refuses the requests: there are fewer than fit.
fn a_flood_is_refused(mode: &mut Mode) {
    if mode.has_one_node() {
        return;
    }
    let probe = mode.spawn_with(Duration::from_secs(1));
    mode.call(&probe, Request::Read).unwrap();
    let _gate = mode.pause(&probe);
    let flood = (0..CAPACITY / 4).map(|_| mode.ask(&probe, Request::Padding("x".repeat(4 << 20))).outcome());
    let refusal = mode.wait(Future::select(flood)).unwrap().1.unwrap_err();
    use Undeliverable::{MailboxFull, SendQueueFull};
    assert!(matches!(refusal, FutureError::Undeliverable(MailboxFull | SendQueueFull)), "{refusal}");
    assert!(mode.wait(probe.stop()).unwrap().is_err());
}
