//! What the scheduler reports to `mesos status`.

use mesos_api::problems::Condition;

use super::*;

fn conditions(world: &JobsFixture) -> Vec<Condition> {
    world.jobs.problems(&BTreeSet::new(), world.now).iter().map(|it| it.condition).collect()
}

fn start(world: &mut JobsFixture) -> String {
    world.jobs.start("a", Overrides::default(), world.now).unwrap()
}

#[test]
fn a_failure_survives_a_failover_and_lasts_until_a_run_succeeds() {
    let mut world = JobsFixture::new([job("a", &[])]);
    start(&mut world);
    world.run_all(TaskState::TaskFailed);
    let stored = world.jobs.take_dirty().into_iter().filter_map(|(key, value)| Some((key, value?)));
    world.jobs = Jobs::load(stored).unwrap();
    assert_eq!(conditions(&world), [Condition::JobFailed]);
    start(&mut world);
    world.run_all(TaskState::TaskFinished);
    assert!(conditions(&world).is_empty());
}

#[test]
fn a_launch_timeout_is_a_failure_but_a_stop_is_not() {
    let mut world = JobsFixture::new([job("a", &[])]);
    let run = start(&mut world);
    assert_eq!(conditions(&world), [Condition::Waiting]);
    world.jobs.stop(&run, world.now);
    assert!(conditions(&world).is_empty());
    start(&mut world);
    world.wait(60);
    assert_eq!(conditions(&world), [Condition::JobFailed]);
}

#[test]
fn a_job_is_overdue_if_its_previous_run_or_downtime_makes_it_skip_a_run() {
    let mut world = JobsFixture::new([by_cron("a", "1 * * * *", false)]);
    world.wait(30);
    let task = world.launch().remove(0);
    world.send_status(&task, TaskState::TaskRunning);
    assert!(conditions(&world).is_empty());
    world.wait(3600);
    assert_eq!(conditions(&world), [Condition::JobOverdue]);
    world.send_status(&task, TaskState::TaskFinished);
    assert!(conditions(&world).is_empty());
    world.wait(3600 + 1800);
    assert_eq!(conditions(&world), [Condition::JobOverdue]);
}

#[test]
fn a_killed_run_does_not_blame_its_exit_status() {
    let drained = mesos_api::v1::task_status::Reason::AgentDraining as i32;
    for (reason, cause) in [(Some(drained), "its agent was drained"), (None, "killed before it finished")] {
        let mut world = JobsFixture::new([job("a", &[])]);
        start(&mut world);
        let status = TaskStatus {
            task_id: world.launch().remove(0).into(),
            state: TaskState::TaskKilled as i32,
            message: Some("Command exited with status 0".to_owned()),
            reason,
            ..Default::default()
        };
        world.jobs.status(&status, world.now);
        let problems = world.jobs.problems(&BTreeSet::new(), world.now);
        assert!(problems[0].detail.contains(cause), "{problems:?}");
    }
}
