//! Runs that finish between a backup and its restore.

use mesos_api::v1;
use mesos_services::host::Inventory;

use super::*;

/// Ends a task, and returns it as its agent remembers it.
fn end(world: &mut JobsFixture, task: &str, state: TaskState) -> v1::Task {
    world.send_status(task, state);
    let name = task.split('_').next().unwrap().to_owned();
    v1::Task { name, task_id: task.into(), state: state.into(), ..Default::default() }
}

fn succeed(world: &mut JobsFixture) -> v1::Task {
    let task = world.launch().remove(0);
    end(world, &task, TaskState::TaskFinished)
}

fn back_up(world: &mut JobsFixture) -> BTreeMap<String, String> {
    let mut backup = BTreeMap::new();
    world.restart(&mut backup);
    world.jobs.set_seed(1000);
    backup
}

fn restore(world: &mut JobsFixture, mut backup: BTreeMap<String, String>, terminated: &[v1::Task]) {
    world.load(backup.clone());
    world.jobs.compare(&Inventory {
        tasks: BTreeMap::new(),
        terminated: terminated.iter().rev().collect(),
        agents: BTreeMap::new(),
        principal: "",
        now: world.now,
    });
    world.restart(&mut backup);
    world.wait(1);
}

fn outcomes(world: &JobsFixture) -> Vec<(u64, u64)> {
    world.jobs.iter().map(|it| (it.history.successes.count, it.history.failures.count)).collect()
}

#[test]
fn a_chain_continues_after_its_last_success() {
    let retried = Job { retry: Retry { times: Some(1), within_secs: None }, ..job("a", &[]) };
    let mut world = JobsFixture::new([retried, job("b", &["a"]), job("c", &["b"])]);
    world.jobs.start("a", Overrides::default(), world.now).unwrap();
    let first = world.launch().remove(0);
    let backup = back_up(&mut world);
    let failed = end(&mut world, &first, TaskState::TaskFailed);
    world.wait(5);
    let terminated = [failed, succeed(&mut world), succeed(&mut world)];
    restore(&mut world, backup, &terminated);
    assert_eq!(outcomes(&world), [(1, 0), (1, 0), (0, 0)]);
    assert_eq!(world.jobs.tasks().count(), 0);
    assert_eq!(world.run_all(TaskState::TaskFinished), ["c"]);
}

#[test]
fn a_scheduled_run_is_neither_repeated_nor_counted_twice() {
    let mut world = JobsFixture::new([by_cron("a", "1 * * * *", true)]);
    world.wait(30);
    let before = succeed(&mut world);
    let backup = back_up(&mut world);
    world.wait(3600);
    let terminated = [before, succeed(&mut world)];
    restore(&mut world, backup, &terminated);
    assert_eq!((outcomes(&world), world.launch().len()), (vec![(2, 0)], 0));
    world.wait(3600);
    assert_eq!(world.launch().len(), 1);
}
