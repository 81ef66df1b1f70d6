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
    world.update(json!([app]), false).unwrap();
    world.settle();
    assert!(world.services.deployments.is_empty() && world.tasks.is_empty());
    world.update(json!([app]), false).unwrap();
    assert_eq!(
        world.services.all[&id("/backup")].versions.len(),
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
    let status = world.services.all[&id("/backup")].schedule.as_ref().unwrap();
    assert_eq!((status.n_successes, status.n_failures), (1, 1));
}
