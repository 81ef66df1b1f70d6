//! Timers, and their cancellation when a process exits.

use super::*;

#[test]
fn timers_that_are_due_together_fire_in_the_order_they_were_started() {
    let node = Node::local().unwrap();
    node.clock().pause();
    let to = node.spawn("x", Counter(0)).unwrap();
    let (tell, told) = mpsc::channel();
    to.dispatch(move |_, ctx| {
        for n in 0..100 {
            let tell = tell.clone();
            ctx.delay(Duration::from_secs(u64::from(n % 2 == 0)), move |_, _| tell.send(n).unwrap());
        }
    })
    .wait(SOON)
    .unwrap();
    node.clock().settle();
    assert_eq!(told.try_iter().collect::<Vec<_>>(), (0..100).filter(|n| n % 2 == 1).collect::<Vec<_>>());
    node.clock().advance(Duration::from_secs(1));
    node.clock().settle();
    assert_eq!(told.try_iter().collect::<Vec<_>>(), (0..100).filter(|n| n % 2 == 0).collect::<Vec<_>>());
}

#[test]
fn maximum_delay_never_fires() {
    let node = Node::local().unwrap();
    let clock = node.clock();
    clock.pause();
    let to = node.spawn("x", Counter(0)).unwrap();
    let timer =
        to.dispatch(|_, ctx| ctx.delay(Duration::MAX, |counter: &mut Counter, _| counter.0 += 1)).wait(SOON);
    clock.advance(Duration::from_hours(36500 * 24));
    clock.settle();
    assert_eq!(to.dispatch(|counter, _| counter.0).wait(SOON), Ok(0));
    assert!(timer.unwrap().cancel());
    clock.advance(Duration::MAX);
    clock.advance(Duration::MAX);
}

/// Panics when it is dropped.
struct Trap;

impl Drop for Trap {
    fn drop(&mut self) {
        panic!("as asked");
    }
}

#[test]
fn a_timer_that_panics_does_not_hold_up_the_others() {
    let node = Node::local().unwrap();
    let dead = node.spawn("dead", Idle).unwrap();
    dead.dispatch(|_, ctx| {
        let trap = Trap;
        ctx.delay(Duration::from_millis(20), move |_: &mut Idle, _| {
            let _ = &trap;
        })
    })
    .wait(SOON)
    .unwrap();
    end(&node, &dead);
    let alive = node.spawn("alive", Idle).unwrap();
    let (tell, told) = mpsc::channel();
    alive.call(move |_, ctx| {
        ctx.delay(Duration::from_millis(40), move |_: &mut Idle, _| tell.send(()).unwrap());
    });
    assert_eq!(told.recv_timeout(SOON), Ok(()));
}

#[test]
fn exited_process_keeps_no_timers() {
    let node = Node::local().unwrap();
    let hour = Duration::from_secs(3600);
    let held = Arc::new(());
    let timers: Vec<_> = ["dying", "living"]
        .map(|id| {
            let pid = node.spawn(id, Counter(0)).unwrap();
            let held = held.clone();
            let start = move |_: &mut Counter, ctx: &mut Context<Counter>| {
                [hour, 2 * hour].map(|after| {
                    let held = held.clone();
                    ctx.delay(after, move |counter, _| counter.0 += Arc::strong_count(&held) as u64)
                })
            };
            (pid.clone(), pid.dispatch(start).wait(SOON).unwrap())
        })
        .into();
    assert_eq!(Arc::strong_count(&held), 5);
    let [(dying, lost), (_, kept)] = &timers[..] else { unreachable!() };
    end(&node, dying);
    assert_eq!(
        Arc::strong_count(&held),
        3,
        "dropped before the end is reported; the other process keeps its timers"
    );
    assert_eq!(lost.each_ref().map(|timer| timer.cancel()), [false; 2]);
    assert_eq!(kept.each_ref().map(|timer| timer.cancel()), [true; 2]);
    assert_eq!(Arc::strong_count(&held), 1);
}

#[test]
fn a_timers_destructor_may_use_timers_when_the_node_shuts_down() {
    let node = Node::local().unwrap();
    let pid = node.spawn("x", Idle).unwrap();
    let (promise, future) = Promise::<()>::new();
    let hour = Duration::from_secs(3600);
    pid.dispatch(move |_, ctx| ctx.delay(hour, move |_: &mut Idle, _| promise.set(()))).wait(SOON).unwrap();
    let other = pid.dispatch(move |_, ctx| ctx.delay(hour, |_: &mut Idle, _| ())).wait(SOON).unwrap();
    let (tell, told) = mpsc::channel();
    future.on_complete(move |_| {
        other.cancel();
        tell.send(()).unwrap();
    });
    std::thread::spawn(move || node.shutdown().wait(SOON));
    assert_eq!(told.recv_timeout(SOON), Ok(()));
}
