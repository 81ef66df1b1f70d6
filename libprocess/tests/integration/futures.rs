//! What futures and promises guarantee.

use std::sync::mpsc;
use std::time::Duration;

use libprocess::{Context, Future, FutureError, Node, Process, Promise};

const SOON: Duration = Duration::from_secs(10);

#[test]
fn a_value_passes_through_map_and_flatten() {
    let (promise, future) = Promise::new();
    let doubled = future.map(|n: u64| Future::ready(n * 2)).flatten();
    promise.set(21);
    assert_eq!(doubled.wait(SOON), Ok(42));
}

#[test]
fn a_complete_future_does_not_overtake_what_its_producer_sent_before() {
    let (tell, told) = mpsc::channel();
    let node = Node::local().unwrap();
    let process = node.spawn("idle", crate::support::Idle).unwrap();
    process.call(move |_, ctx| {
        let tell_earlier = tell.clone();
        let earlier = ctx.defer(move |_, (), _| tell_earlier.send("call").unwrap());
        let (promise, future) = Promise::new();
        let producer = std::thread::spawn(move || {
            earlier.call(());
            promise.set(());
        });
        producer.join().unwrap();
        ctx.then(future, move |_, _, _| tell.send("future").unwrap());
    });
    assert_eq!([told.recv_timeout(SOON), told.recv_timeout(SOON)], [Ok("call"), Ok("future")]);
}

#[test]
fn dropping_a_promise_abandons_all_futures_derived_from_it() {
    let (promise, future) = Promise::<u64>::new();
    let (told, outcome) = Promise::new();
    told.follow(future.map(|n| n + 1).outcome());
    drop(promise);
    assert_eq!(outcome.wait(SOON), Ok(Err(FutureError::Abandoned)));
}

#[test]
fn wait_returns_on_timeout_or_abandoned_future() {
    let (promise, future) = Promise::<()>::new();
    let brief = Duration::from_millis(1);
    assert_eq!(future.wait(brief), Err(FutureError::TimedOut(brief)));
    drop(promise);
    let (promise, future) = Promise::<()>::new();
    drop(promise);
    assert_eq!(future.wait(SOON), Err(FutureError::Abandoned));
}

#[test]
fn promise_is_not_cancelled_while_its_future_or_callback_exists() {
    let (promise, future) = Promise::new();
    assert!(!promise.is_cancelled());
    let (tell, told) = mpsc::channel();
    future.on_complete(move |result: Result<u64, _>| tell.send(result).unwrap());
    assert!(!promise.is_cancelled(), "the future is gone, but a callback waits");
    promise.set(1);
    assert_eq!(told.recv(), Ok(Ok(1)));

    let (promise, future) = Promise::<u64>::new();
    drop(future);
    assert!(promise.is_cancelled());
}

#[test]
fn all_returns_the_values_in_the_given_order() {
    let (promises, futures): (Vec<_>, Vec<_>) = (0..5).map(|_| Promise::new()).unzip();
    let all = Future::all(futures);
    for (n, promise) in promises.into_iter().enumerate().rev() {
        promise.set(n);
    }
    assert_eq!(all.wait(SOON), Ok(vec![0, 1, 2, 3, 4]));
    assert_eq!(Future::<()>::all([]).wait(SOON), Ok(vec![]));
}

#[test]
fn one_abandoned_future_abandons_all_at_once_but_not_their_outcomes() {
    let (kept, pending) = Promise::<u64>::new();
    let (dropped, lost) = Promise::new();
    let all = Future::all([pending, lost]);
    drop(dropped);
    assert_eq!(all.wait(SOON), Err(FutureError::Abandoned));
    drop(kept);

    let (dropped, lost) = Promise::<u64>::new();
    let outcomes = Future::all([Future::ready(1).outcome(), lost.outcome()]);
    drop(dropped);
    assert_eq!(outcomes.wait(SOON), Ok(vec![Ok(1), Err(FutureError::Abandoned)]));
}

#[test]
fn all_does_not_overflow_the_stack() {
    let (promises, futures): (Vec<_>, Vec<_>) = (0..100_000).map(|_| Promise::new()).unzip();
    let all = Future::all(futures);
    promises.into_iter().rev().for_each(|promise| promise.set(()));
    assert_eq!(all.wait(SOON).map(|all| all.len()), Ok(100_000));
}

struct Giver {
    given: u64,
}

impl Process for Giver {}

#[test]
fn callback_panic_does_not_terminate_the_setter() {
    let node = Node::local().unwrap();
    let giver = node.spawn("giver", Giver { given: 0 }).unwrap();
    let (open, gate) = mpsc::channel::<()>();
    giver.call(move |_, _| gate.recv().unwrap());
    let value = giver.dispatch(|giver, _: &mut Context<Giver>| {
        giver.given += 1;
        giver.given
    });
    let spoilt = value.map(|_| -> u64 { panic!("as asked") });
    open.send(()).unwrap();
    assert_eq!(spoilt.wait(SOON), Err(FutureError::Panicked("as asked".to_owned())));
    assert_eq!(giver.dispatch(|giver, _| giver.given).wait(SOON), Ok(1), "the giver lives");
}
