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
        world.update(json!([{"id": "web", "cmd": "a", "unreachableStrategy": strategy}])).unwrap();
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
fn a_pull_postpones_the_launch_timeout() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([{"id": "web", "cmd": "a"}])).unwrap();
    let report = mesos_api::v1::TaskStatus {
        task_id: world.offer().remove(0).into(),
        state: TaskState::TaskStaging.into(),
        source: Some(mesos_api::v1::task_status::Source::Agent.into()),
        ..Default::default()
    };
    for (wait, is_killed) in [(200, false), (200, false), (200, false), (tasks::LAUNCH_TIMEOUT, true)] {
        world.services.status(&report, world.now);
        world.now = world.now.after_secs(wait);
        world.services.tick(world.now);
        world.act();
        assert_eq!(!world.killed().is_empty(), is_killed);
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
    world.update(json!([{"id": "old", "cmd": "a"}])).unwrap();
    ClockStep(-YEAR_MS).apply(&mut world.now);
    world.update(json!([{"id": "old", "cmd": "b"}, {"id": "new", "cmd": "b"}])).unwrap();
    world.restart();
    assert_eq!(["/old", "/new"].map(|it| world.services.all[&id(it)].changed_at), [world.now; 2]);
}

/// Steps the clock, deploys an app, and fails over. Returns the version and the time of the request.
fn deploy_after(world: &mut ServicesFixture, step: i64, app: Value) -> (Timestamp, Timestamp) {
    ClockStep(step).apply(&mut world.now);
    let times = (world.update(json!([app])).unwrap(), world.now);
    world.restart();
    world.settle();
    times
}

#[test]
fn versions_keep_their_order_when_the_clock_steps_back() {
    for step in [-3 * YEAR_MS, -50 * YEAR_MS] {
        let mut world = ServicesFixture::new(&["a"]);
        let (first, _) = deploy_after(&mut world, 60 * YEAR_MS, json!({"id": "web", "cmd": "a"}));
        let (second, _) = deploy_after(&mut world, 2 * YEAR_MS, json!({"id": "web", "cmd": "b"}));
        let (third, _) = deploy_after(&mut world, step, json!({"id": "web", "cmd": "c"}));
        assert!(first < second && second < third);
        assert_eq!(world.commands(), ["c"]);
    }
}

#[test]
fn the_kill_order_follows_the_launches_instead_of_their_dates() {
    for (selection, survives) in [("YOUNGEST_FIRST", true), ("OLDEST_FIRST", false)] {
        let app = |n: usize| json!({"id": "web", "cmd": "a", "instances": n, "killSelection": selection});
        let mut world = ServicesFixture::new(&["a"]);
        deploy_after(&mut world, 60 * YEAR_MS, app(1));
        let oldest = world.tasks.keys().next().unwrap().clone();
        deploy_after(&mut world, -YEAR_MS, app(2));
        deploy_after(&mut world, 0, app(1));
        assert_eq!(world.is_serving(&oldest), survives, "{selection}");
    }
}
