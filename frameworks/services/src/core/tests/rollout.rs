//! Deadlines, canaries and cancellation of one service's upgrade.

use super::*;
use crate::core::stacks::{PromoteError, Promotion};
use crate::stacks::{Failure, FailureReason, NoRollback, Outcome, Phase};

fn web(cmd: &str, policy: Value) -> Value {
    json!({"id": "/web", "cmd": cmd, "instances": 2, "extensions": {"update": policy}})
}

fn deploy(world: &mut ServicesFixture, apps: &[Value]) {
    world.update(json!(apps)).unwrap();
    world.run(90);
}

fn running(apps: &[Value]) -> ServicesFixture {
    let mut world = ServicesFixture::new(&["a"]);
    deploy(&mut world, apps);
    world
}

/// Returns how the last revision of `/web` that a client has applied has ended.
fn outcome(world: &ServicesFixture) -> Option<Outcome> {
    let stack = &world.services.stacks[&id("/web")];
    let applied = stack.revisions().iter().rfind(|it| !matches!(it.cause, Cause::AutomaticRollback(_)));
    world.services.outcome(stack, applied?.number)
}

fn rolled_back_for(world: &ServicesFixture) -> Failure {
    match outcome(world) {
        Some(Outcome::RolledBack { failure, .. }) => failure,
        other => panic!("{other:?}"),
    }
}

/// Lets the tasks with the command `late` run for `secs`, and then crashes them.
fn crash_after(world: &mut ServicesFixture, secs: u64) {
    world.run(secs);
    let mut tasks = world.task_ids();
    tasks.retain(|it| command_of(&world.tasks[it].info) == "late");
    assert!(!tasks.is_empty());
    tasks.iter().for_each(|task| world.send_status(task, TaskState::TaskFailed));
}

#[test]
fn a_bad_version_is_rolled_back_across_failovers_and_the_old_tasks_stay() {
    let mut world = running(&[web("v1", json!({}))]);
    let old = world.task_ids();
    for (cmd, cpus, canaries, reason) in [
        ("crash", 1, 0, FailureReason::CrashLoop),
        ("crash", 1, 1, FailureReason::CrashLoop),
        ("hang", 1, 0, FailureReason::Deadline),
        ("v2", 1000, 0, FailureReason::Unplaced),
    ] {
        let mut app = web(cmd, json!({"deadlineSeconds": 30, "canaries": canaries}));
        app["cpus"] = cpus.into();
        world.update(json!([app])).unwrap();
        world.run(2);
        world.restart();
        world.run(60);
        world.restart();
        assert_eq!(rolled_back_for(&world).reason, reason);
        assert_eq!(world.task_ids(), old);
    }
}

#[test]
fn a_missed_deadline_names_an_earlier_crash() {
    let mut world = running(&[web("v1", json!({}))]);
    let policy = json!({"minHealthySeconds": 30, "deadlineSeconds": 40});
    world.update(json!([web("late", policy)])).unwrap();
    crash_after(&mut world, 20);
    world.run(30);
    assert!(rolled_back_for(&world).fault.is_some());
}

#[test]
fn many_crashing_instances_do_not_delay_the_rollback() {
    let mut app = web("v1", json!({}));
    app["instances"] = 30.into();
    let mut world = running(std::slice::from_ref(&app));
    app["cmd"] = "crash".into();
    world.update(json!([app])).unwrap();
    world.run(15);
    assert_eq!(rolled_back_for(&world).reason, FailureReason::CrashLoop);
}

#[test]
fn canaries_wait_for_promotion_through_deadlines_failovers_and_repeated_requests() {
    let mut world = running(&[web("v1", json!({}))]);
    let v2 = json!([web("v2", json!({"canaries": 1, "deadlineSeconds": 20}))]);
    world.update(v2.clone()).unwrap();
    assert_eq!(
        world.services.promote(&id("/web"), Promotion::default(), world.now),
        Err(PromoteError::Unstable)
    );
    world.run(60);
    world.restart();
    world.update(v2).unwrap();
    world.run(60);
    assert_eq!(world.commands(), ["v1", "v1", "v2"]);
    assert_eq!(outcome(&world), Some(Outcome::AwaitingPromotion));
    world.services.promote(&id("/web"), Promotion::default(), world.now).unwrap();
    world.run(60);
    assert_eq!(world.commands(), ["v2", "v2"]);

    deploy(&mut world, &[web("v3", json!({"canaries": 5, "autoPromote": true}))]);
    assert_eq!(world.commands(), ["v3", "v3"]);
}

#[test]
fn a_change_of_the_policy_is_stored_and_replaces_nothing() {
    let mut world = running(&[web("v1", Value::Null)]);
    let old = world.task_ids();
    deploy(&mut world, &[web("v1", json!({"canaries": 1}))]);
    assert_eq!(world.task_ids(), old);
    assert_eq!(world.services.all[&id("/web")].target_spec().update.rollout.unwrap().canaries, 1);
}

#[test]
fn scaling_does_not_resume_a_cancelled_upgrade() {
    let mut world = running(&[web("v1", Value::Null)]);
    let mut app = web("v2", Value::Null);
    world.update(json!([app])).unwrap();
    world.services.cancel(&id("/web"), world.now);
    for n in [3, 1] {
        app["instances"] = n.into();
        deploy(&mut world, std::slice::from_ref(&app));
        assert_eq!(world.commands(), vec!["v1"; n]);
    }
}

#[test]
fn cancelling_stops_the_canary_even_if_an_old_instance_is_younger() {
    let mut world = running(&[web("v1", json!({}))]);
    let old = world.task_ids().remove(0);
    world.update(json!([web("v2", json!({"canaries": 1}))])).unwrap();
    world.run(30);
    world.send_status(&old, TaskState::TaskFailed);
    world.run(30);
    assert_eq!(world.commands(), ["v1", "v2", "v1"]);
    world.services.cancel(&id("/web"), world.now);
    world.run(30);
    assert_eq!(world.commands(), ["v1", "v1"]);
}

#[test]
fn crashes_after_a_revision_has_become_good_are_reported_and_not_rolled_back() {
    let mut world = running(&[web("v1", json!({}))]);
    deploy(&mut world, &[web("late", json!({}))]);
    (0..4).for_each(|_| crash_after(&mut world, 15));
    assert_eq!((outcome(&world), world.services.phase(&id("/web"))), (Some(Outcome::Good), Phase::Degraded));
    world.run(15);
    assert_eq!(world.commands(), ["late"; 2]);
}

#[test]
fn without_a_policy_nothing_is_rolled_back_but_the_good_revision_is_kept() {
    let mut world = running(&[web("v1", Value::Null)]);
    for n in 0..30 {
        world.update(json!([web(&format!("hang {n}"), Value::Null)])).unwrap();
    }
    world.run(400);
    assert_eq!(outcome(&world), None);
    assert_eq!(world.services.stacks[&id("/web")].rollback_target().unwrap().number, 1);
}

#[test]
fn a_failure_without_a_rollback_can_be_corrected() {
    for (apps, action, why) in [
        (vec![], "rollback", NoRollback::NoGoodRevision),
        (vec![web("v1", json!({}))], "continue", NoRollback::NotWanted),
        (vec![web("v1", json!({}))], "pause", NoRollback::NotWanted),
    ] {
        let mut world = running(&apps);
        deploy(&mut world, &[web("crash", json!({"onFailure": action}))]);
        assert!(matches!(outcome(&world), Some(Outcome::Failed { kept, .. }) if kept == why));
        deploy(&mut world, &[web("v2", json!({}))]);
        assert_eq!((world.commands(), outcome(&world)), (vec!["v2", "v2"], Some(Outcome::Good)));
    }
}

#[test]
fn a_new_instance_that_uses_up_the_retries_of_its_check_fails_the_revision_at_once() {
    let mut world = running(&[web("v1", json!({}))]);
    let (old, mut app) = (world.task_ids(), web("v2", json!({})));
    app["healthChecks"] = json!([{"protocol": "COMMAND", "command": {"value": "false"}}]);
    deploy(&mut world, &[app]);
    let new = world.task_ids().pop().unwrap();
    (0..3).for_each(|_| world.services.record_health(&new, 0, Some("404".to_owned()), world.now));
    world.run(10);
    assert_eq!((rolled_back_for(&world).reason, world.task_ids()), (FailureReason::Unhealthy, old));
}
