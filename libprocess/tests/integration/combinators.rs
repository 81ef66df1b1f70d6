//! Failures, discards, timeouts and loops of futures.

use std::ops::ControlFlow;
use std::time::Duration;

use libprocess::{Context, Future, FutureError, Node, Promise};

use crate::support::{Idle, SOON, simulation};

const SECOND: Duration = Duration::from_secs(1);

fn bug<T>() -> T {
    panic!("a bug")
}

#[test]
fn a_panic_reaches_the_waiting_caller() {
    let panicked = Err(FutureError::Panicked("a bug".to_owned()));
    // Most of these panics terminate their process.
    let idle = || Node::local().unwrap().spawn("idle", Idle).unwrap();
    assert_eq!(idle().dispatch(|_, ctx| ctx.blocking(bug::<()>)).flatten().wait(SOON), panicked);
    assert_eq!(
        idle().dispatch(|_, ctx| ctx.spawn_task(async { bug::<()>() })).flatten().wait(SOON),
        panicked
    );
    let survivor = idle();
    assert_eq!(survivor.dispatch(|_, ctx| ctx.try_blocking(bug::<()>)).flatten().wait(SOON), panicked);
    assert_eq!(
        survivor.dispatch(|_, ctx| ctx.try_spawn_task(async { bug::<()>() })).flatten().wait(SOON),
        panicked
    );
    assert_eq!(survivor.dispatch(|_, _| ()).wait(SOON), Ok(()));
    assert_eq!(Future::ready(()).map(|()| bug::<()>()).map(|()| ()).wait(SOON), panicked);
    assert_eq!(idle().dispatch(|_, _| bug::<()>()).wait(SOON), panicked);
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn a_long_chain_of_futures_does_not_overflow_the_stack() {
    fn read(pages: u32, ctx: &mut Context<Idle>) -> Future<()> {
        match pages {
            0 => Future::ready(()),
            _ => ctx.pid().dispatch(move |_, ctx| read(pages - 1, ctx)).flatten(),
        }
    }
    let idle = Node::local().unwrap().spawn("idle", Idle).unwrap();
    assert_eq!(idle.dispatch(|_, ctx| read(100_000, ctx)).flatten().wait(SOON), Ok(()));

    let (promise, first) = Promise::new();
    (0..100_000).fold(first, |future, _| future.map(|()| ())).discard();
    assert!(promise.is_cancelled());
}

#[test]
fn select_takes_the_first_value_and_fails_only_if_all_fail() {
    let [(failing, a), (winning, b), (losing, c)] = [(); 3].map(|()| Promise::new());
    let first = Future::select([a, b, c]);
    drop(failing);
    winning.set("b");
    assert_eq!(first.wait(SOON), Ok((1, "b")));
    assert!(losing.is_cancelled());
    let (_, abandoned) = Promise::<()>::new();
    assert_eq!(Future::select([abandoned]).wait(SOON), Err(FutureError::Abandoned));
}

#[test]
fn after_passes_a_timely_value_and_discards_a_late_one() {
    let (mut sim, [a]) = simulation();
    let idle = sim.spawn(a, "idle", Idle).unwrap();
    let timely = idle.dispatch(|_, ctx| {
        let sleep = ctx.sleep(SECOND);
        ctx.after(2 * SECOND, sleep)
    });
    assert_eq!(sim.wait(timely.flatten(), SOON), Ok(()));
    let ((promise, late), (discarded, is_discarded)) = (Promise::<()>::new(), Promise::new());
    promise.on_discard(|| discarded.set(()));
    let limited = idle.dispatch(|_, ctx| ctx.after(SECOND, late.map(|()| ()))).flatten();
    assert_eq!(sim.wait(limited, SOON), Err(FutureError::TimedOut(SECOND)));
    assert_eq!(sim.wait(is_discarded, SOON), Ok(()));
}

#[test]
fn a_discarded_loop_stops() {
    let (mut sim, [a]) = simulation();
    let (sender, iterations) = std::sync::mpsc::channel();
    let endless = sim.spawn(a, "idle", Idle).unwrap().dispatch(|_, ctx| {
        ctx.repeat(
            |_, ctx| ctx.sleep(SECOND),
            move |_, (), _| {
                sender.send(()).unwrap();
                ControlFlow::<()>::Continue(())
            },
        )
    });
    let endless = endless.flatten();
    sim.run_for(3 * SECOND);
    endless.discard();
    sim.run_for(SOON);
    assert_eq!(iterations.try_iter().count(), 3);
}
