//! Scheduled apps.

use super::*;
use crate::core::schedule::RunError;

fn wait(world: &mut ServicesFixture, seconds: u64) {
    world.now = world.now.after_secs(seconds);
    world.services.tick(world.now);
    world.act();
    world.settle();
}

#[test]
fn a_scheduled_app_runs_once_when_due_across_failovers_and_failures() {
    const DAY: u64 = 86_400;
    let mut world = ServicesFixture::new(&["a"]);
    let lifecycle = json!({"restart": "no", "schedule": {"cron": "0 12 * * *"}});
    let app = json!({"id": "/backup", "cmd": "backup", "extensions": {"update": {}, "lifecycle": lifecycle}});
    world.update(json!([app])).unwrap();
    world.settle();
    assert!(world.services.unfinished.is_empty() && world.tasks.is_empty());
    world.update(json!([app])).unwrap();
    assert_eq!(
        world.services.stacks[&id("/backup")].revisions().len(),
        1,
        "an unchanged definition is no new version"
    );
    for (state, n_problems) in [(TaskState::TaskFailed, 1), (TaskState::TaskFinished, 0)] {
        for _ in 0..2 {
            world.restart();
            wait(&mut world, 3 * DAY);
            assert_eq!(world.commands(), ["backup"]);
        }
        assert_eq!(world.services.start_run(&id("/backup"), world.now), Err(RunError::Active));
        let task = world.tasks.keys().next().unwrap().clone();
        world.send_status(&task, state);
        world.restart();
        wait(&mut world, 1);
        assert!(world.tasks.is_empty());
        assert_eq!(world.services.problems(world.now).len(), n_problems);
    }
    let status = world.services.all[&id("/backup")].status.schedule.as_ref().unwrap().status();
    assert_eq!((status.n_successes, status.n_failures), (1, 1));
}

/// A job that runs hourly. With `server`, it is part of a stack whose server takes a minute to become stable.
fn stack(job: &str, server: Option<&str>, depends: bool) -> Value {
    let lifecycle = json!({"restart": "no", "schedule": {"cron": "@hourly"}});
    let dependencies = Vec::from_iter(depends.then_some("/s/server"));
    let job = json!({"id": "/s/job", "cmd": job, "dependencies": dependencies, "extensions": {"update": {}, "lifecycle": lifecycle}});
    let server = server.map(
        |cmd| json!({"id": "/s/server", "cmd": cmd, "extensions": {"update": {"minHealthySeconds": 60}}}),
    );
    Value::from_iter(std::iter::once(job).chain(server))
}

fn results(world: &ServicesFixture) -> (u64, u64) {
    let status = world.services.all[&id("/s/job")].status.schedule.as_ref().unwrap().status();
    (status.n_successes, status.n_failures)
}

/// Like `wait`, in steps that are shorter than the deadline of a deployment. The command `hangs` never starts.
fn step(world: &mut ServicesFixture, seconds: u64) {
    world.now = world.now.after_secs(seconds);
    world.services.tick(world.now);
    let operations = world.answer("a");
    world.act();
    for task in world.apply_operations("a", operations) {
        if world.tasks[&task].info.command.as_ref().unwrap().value() != "hangs" {
            world.send_status(&task, TaskState::TaskRunning);
        }
    }
    while let Some(task) = world.tasks.iter().find(|(_, it)| it.is_killed).map(|(id, _)| id.clone()) {
        world.send_status(&task, TaskState::TaskKilled);
    }
}

#[test]
fn a_deployment_neither_stops_nor_skips_a_run_and_no_run_fails_it() {
    let finish = |world: &mut ServicesFixture| {
        (0..15).for_each(|_| step(world, 30));
        assert!(world.services.unfinished.is_empty());
    };
    let run = |world: &ServicesFixture| world.tasks.keys().find(|it| it.starts_with("s_job")).cloned();
    for case in 0..24 {
        println!("case {case}");
        let (depends, fails, is_rolled_back) = (case & 1 > 0, case & 2 > 0, case & 4 > 0);
        let mut world = ServicesFixture::new(&["a"]);
        world.deploy(stack("old", Some("server 1"), depends), false).unwrap();
        finish(&mut world);
        // The deployment begins before the run, when it is due, or after its start.
        world.now = Timestamp([3_595_000, 3_600_000, 3_600_000][case / 8]);
        if case / 8 == 2 {
            step(&mut world, 0);
        }
        let server = if is_rolled_back { "hangs" } else { "server 2" };
        world.deploy(stack("new", Some(server), depends), false).unwrap();
        step(&mut world, 6);
        let task = run(&world).unwrap();
        if !fails {
            finish(&mut world);
        }
        assert_eq!(run(&world).as_ref(), Some(&task));
        world.send_status(&task, if fails { TaskState::TaskFailed } else { TaskState::TaskFinished });
        finish(&mut world);
        assert_eq!(results(&world), (u64::from(!fails), u64::from(fails)));
        step(&mut world, 3600);
        let job = if is_rolled_back { "old" } else { "new" };
        assert_eq!(world.commands(), [job, if is_rolled_back { "server 1" } else { server }]);
    }
}

#[test]
fn a_skipped_run_is_a_problem_and_a_suspended_run_has_failed() {
    let (mut world, mut apps) = (ServicesFixture::new(&["a"]), stack("job", None, false));
    world.update(apps.clone()).unwrap();
    for n_problems in [0, 1] {
        wait(&mut world, 3600);
        assert_eq!(world.services.problems(world.now).len(), n_problems);
    }
    apps[0]["instances"] = 0.into();
    world.update(apps).unwrap();
    wait(&mut world, 1);
    assert!(world.tasks.is_empty() && world.services.problems(world.now).is_empty());
    assert_eq!(results(&world), (0, 1));
}

#[test]
fn a_schedule_keeps_its_interval_or_its_time_of_day_when_the_clock_goes_back() {
    const HOUR: u64 = 3600;
    const DAY: u64 = 24 * HOUR;
    // A run starts at noon. Then the clock goes back.
    for (cron, step_secs, next_run_secs) in [
        ("* * * * *", 30, 12 * HOUR + 60),
        ("* * * * *", 1800, 11 * HOUR + 1860),
        ("*/5 9-17 * * *", 1800, 11 * HOUR + 2100),
        ("0 12 * * *", 1800, DAY + 12 * HOUR),
        ("0 12 * * *", 2 * HOUR, 12 * HOUR),
    ] {
        let (mut world, mut apps) = (ServicesFixture::new(&["a"]), stack("job", None, false));
        apps[0]["extensions"]["lifecycle"]["schedule"]["cron"] = cron.into();
        world.update(apps).unwrap();
        step(&mut world, 0);
        world.now = Timestamp(12 * HOUR * 1000);
        step(&mut world, 0);
        assert_eq!(world.commands(), ["job"]);

        world.now.0 -= step_secs * 1000;
        world.services.tick(world.now);
        let status = world.services.all[&id("/s/job")].status.schedule.as_ref().unwrap().status();
        assert_eq!(status.next_run_at, Some(Timestamp(next_run_secs * 1000)), "{cron}, {step_secs} s back");
    }
}

#[test]
fn a_failed_run_names_the_task_that_failed() {
    let (mut world, mut apps) = (ServicesFixture::new(&["a"]), stack("job", None, false));
    apps[0]["instances"] = 2.into();
    world.update(apps).unwrap();
    step(&mut world, 0);
    for first in [TaskState::TaskFailed, TaskState::TaskFinished] {
        step(&mut world, 3600);
        let tasks = Vec::from_iter(world.tasks.keys().cloned());
        world.send_status(&tasks[0], first);
        world.send_status(&tasks[1], TaskState::TaskFinished);
        step(&mut world, 1);

        let has_failed = first == TaskState::TaskFailed;
        let status = world.services.all[&id("/s/job")].status.schedule.as_ref().unwrap().status();
        let run = status.runs.last().unwrap();
        assert_eq!(run.has_failed, has_failed);
        assert_eq!(run.task_id.as_ref(), Some(&tasks[usize::from(!has_failed)]));
    }
}
