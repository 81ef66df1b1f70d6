//! What the scheduler reports to `mesos status`.

use mesos_api::problems::{Condition, WorkloadProblem};

use super::*;

fn deploy(app: Value) -> ServicesFixture {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([app])).unwrap();
    world
}

fn start(world: &mut ServicesFixture) -> String {
    let task = world.offer().remove(0);
    world.send_status(&task, TaskState::TaskRunning);
    task
}

/// Returns the only problem after `secs` seconds.
fn problem_after(world: &mut ServicesFixture, secs: u64) -> Option<WorkloadProblem> {
    world.now = world.now.after_secs(secs);
    world.services.tick(world.now);
    let mut problems = world.services.problems(world.now);
    assert!(problems.len() <= 1, "{problems:?}");
    problems.pop()
}

#[test]
fn every_step_of_a_normal_deployment_has_a_grace_period() {
    let mut world = deploy(json!({"id": "web", "cmd": "x", "cpus": 2, "mem": 64}));
    let waiting = problem_after(&mut world, 0).unwrap();
    assert_eq!((waiting.grace_secs, waiting.needs), (8, Some([2.0, 64.0, 0.0, 0.0])));
    let task = world.offer().remove(0);
    let staging = problem_after(&mut world, 0).unwrap();
    assert_eq!((staging.grace_secs, &*staging.detail), (8, "0 of 1 up; still starting on a"));
    world.send_status(&task, TaskState::TaskRunning);
    assert_eq!(problem_after(&mut world, 0), None);
}

#[test]
fn a_crash_loop_lasts_until_an_instance_outlives_its_predecessor() {
    let mut world = deploy(json!({"id": "web", "cmd": "x"}));
    for summary in ["has crashed", "has crashed", "is crash-looping"] {
        let task = start(&mut world);
        problem_after(&mut world, 20);
        world.send_status(&task, TaskState::TaskFailed);
        let problem = problem_after(&mut world, 0).unwrap();
        assert_eq!((&*problem.summary, problem.task_id), (summary, Some(task)));
    }
    start(&mut world);
    assert_eq!(problem_after(&mut world, 20).unwrap().condition, Condition::Crashing);
    assert_eq!(problem_after(&mut world, 5).unwrap().condition, Condition::CrashedLately);
}

#[test]
fn a_task_that_is_rejected_has_not_crashed() {
    let mut world = deploy(json!({"id": "web", "cmd": "x"}));
    let task = world.offer().remove(0);
    world.send_status(&task, TaskState::TaskError);
    assert_eq!(problem_after(&mut world, 0).unwrap().summary, "has its tasks rejected");
}

#[test]
fn a_starting_task_may_refuse_connections_for_longer_than_it_may_answer_with_errors() {
    let mut world = deploy(json!({"id": "web", "cmd": "x", "healthChecks": [{"protocol": "HTTP"}]}));
    let task = start(&mut world);
    for (cause, is_answer, grace_secs) in [("refused", false, 120), ("HTTP status 500", true, 10)] {
        world.services.note_check(&task, Some(0), Some(CheckFailure { cause: cause.to_owned(), is_answer }));
        world.services.record_health(&task, 0, Some(cause.to_owned()), world.now);
        let problem = problem_after(&mut world, 1).unwrap();
        assert_eq!((problem.detail, problem.grace_secs), (format!("1 of 1 up; on a: {cause}"), grace_secs));
    }
}

#[test]
fn an_instance_on_an_absent_agent_is_neither_up_nor_replaced() {
    let mut world = deploy(json!({"id": "web", "cmd": "x"}));
    start(&mut world);
    world.services.absent_agents.insert("a".into());
    assert_eq!(problem_after(&mut world, 1).unwrap().detail, "0 of 1 up; no contact with a");
    assert!(world.offer().is_empty());
}

#[test]
fn a_wait_for_constraints_names_them_instead_of_amounts() {
    let mut world = deploy(json!({"id": "web", "cmd": "x", "constraints": [["rack", "LIKE", "r9"]]}));
    world.offer();
    let problem = problem_after(&mut world, 1).unwrap();
    assert_eq!(
        (&*problem.detail, problem.needs),
        ("0 of 1 up; agents do not satisfy its constraints rack:LIKE:r9", None)
    );
}
