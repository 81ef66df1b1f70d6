//! Steps of the wall clock, and failovers between schedulers whose clocks differ.

use mesos_api::clock::ClockStep;

use super::*;

const YEAR_MS: i64 = 365 * 24 * 3_600_000;

/// Runs `prepare`, changes the clock in each way, and checks that `has_expired` becomes true after `secs`.
fn check_timeout(
    secs: u64,
    prepare: fn(&mut ServicesFixture, &str),
    has_expired: fn(&mut ServicesFixture) -> bool,
) {
    for (step, is_failover) in [(YEAR_MS, false), (-YEAR_MS, false), (YEAR_MS, true), (-YEAR_MS, true)] {
        let mut world = ServicesFixture::new(&["a"]);
        world.now = Timestamp(1_800_000_000_000);
        let strategy = json!({"inactiveAfterSeconds": 100, "expungeAfterSeconds": 200});
        world.update(json!([{"id": "web", "cmd": "a", "unreachableStrategy": strategy}]), false).unwrap();
        let task = world.offer().remove(0);
        prepare(&mut world, &task);
        ClockStep(step).apply(&mut world.now);
        if is_failover {
            world.services = Services::load(world.stored.clone()).unwrap();
            world.services.adopt_stored_times(world.now);
        } else {
            world.services.clock_stepped(ClockStep(step));
        }
        for (wait, expected) in [(secs - 5, false), (5, true)] {
            world.now = world.now.after_secs(wait);
            world.services.tick(world.now);
            world.act();
            assert_eq!(has_expired(&mut world), expected, "step: {step}, failover: {is_failover}");
        }
    }
}

#[test]
fn the_launch_timeout_keeps_its_length() {
    check_timeout(tasks::LAUNCH_TIMEOUT, |_, _| {}, |world| !world.killed().is_empty());
}

#[test]
fn the_unreachable_timeout_keeps_its_length() {
    check_timeout(
        100,
        |world, task| world.send_status(task, TaskState::TaskUnreachable),
        |world| !world.answer("a").is_empty(),
    );
}

#[test]
fn the_time_of_a_change_does_not_follow_a_version_from_the_future() {
    let mut world = ServicesFixture::new(&["a"]);
    ClockStep(YEAR_MS).apply(&mut world.now);
    world.update(json!([{"id": "old", "cmd": "a"}]), false).unwrap();
    ClockStep(-YEAR_MS).apply(&mut world.now);
    world.update(json!([{"id": "old", "cmd": "b"}, {"id": "new", "cmd": "b"}]), true).unwrap();
    world.restart();
    assert_eq!(["/old", "/new"].map(|it| world.services.all[&id(it)].changed_at()), [world.now; 2]);
}
