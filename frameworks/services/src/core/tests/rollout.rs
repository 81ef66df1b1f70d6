//! Deadlines, automatic rollbacks and canaries.

use mesos_api::v1::{Label, Labels};

use super::*;
use crate::core::rollout::PromoteError;
use crate::rollout::{FailureOutcome, FailureReason, RolloutState, RolloutStatus};

fn web(cmd: &str, policy: Value) -> Value {
    json!({"id": "/web", "cmd": cmd, "instances": 2, "extensions": {"update": policy}})
}

/// Runs the cluster second by second. The command `crash` exits after a second, and `hang` never starts.
fn run(world: &mut ServicesFixture, secs: u64) {
    for _ in 0..secs {
        world.now = world.now.after_secs(1);
        world.services.tick(world.now);
        world.act();
        let operations = world.answer("a");
        world.act();
        world.apply_operations("a", operations);
        let next = |task: &Running| match (task.info.command.as_ref().unwrap().value(), task.state) {
            _ if task.is_killed => Some(TaskState::TaskKilled),
            ("hang", _) => None,
            (_, TaskState::TaskStaging) => Some(TaskState::TaskRunning),
            (cmd, _) => (cmd == "crash").then_some(TaskState::TaskFailed),
        };
        let updates: Vec<_> =
            world.tasks.iter().filter_map(|(id, it)| Some((id.clone(), next(it)?))).collect();
        updates.into_iter().for_each(|(task, state)| world.send_status(&task, state));
    }
}

fn deploy(world: &mut ServicesFixture, apps: &[Value]) {
    world.update(json!(apps), false).unwrap();
    run(world, 90);
}

fn running(apps: &[Value]) -> ServicesFixture {
    let mut world = ServicesFixture::new(&["a"]);
    deploy(&mut world, apps);
    world
}

fn status(world: &ServicesFixture, name: &str) -> RolloutStatus {
    world.services.all[&id(name)].rollout_status(&id(name), world.services.deployments.first())
}

fn failure(world: &ServicesFixture, name: &str) -> Option<(FailureReason, FailureOutcome)> {
    status(world, name).failure.map(|it| (it.reason, it.outcome))
}

fn task_ids(world: &ServicesFixture) -> Vec<String> {
    world.tasks.keys().cloned().collect()
}

#[test]
fn a_bad_version_is_rolled_back_across_failovers_and_the_old_tasks_stay() {
    let mut world = running(&[web("v1", json!({}))]);
    let old = task_ids(&world);
    for (cmd, cpus, canaries, reason) in [
        ("crash", 1, 0, FailureReason::CrashLoop),
        ("crash", 1, 1, FailureReason::CrashLoop),
        ("hang", 1, 0, FailureReason::Deadline),
        ("v2", 1000, 0, FailureReason::Unplaced),
    ] {
        let mut app = web(cmd, json!({"deadlineSeconds": 30, "canaries": canaries}));
        app["cpus"] = cpus.into();
        world.update(json!([app]), false).unwrap();
        run(&mut world, 2);
        world.restart();
        run(&mut world, 60);
        world.restart();
        assert_eq!(failure(&world, "/web"), Some((reason, FailureOutcome::RolledBack)));
        assert_eq!(task_ids(&world), old);
        let status = status(&world, "/web");
        assert_eq!((status.state, status.rollback_version), (RolloutState::Idle, Some(status.version)));
    }
}

/// Lets the tasks with the command `late` run for `secs`, and then crashes them.
fn crash_after(world: &mut ServicesFixture, secs: u64) {
    run(world, secs);
    let mut tasks = task_ids(world);
    tasks.retain(|it| world.tasks[it].info.command.as_ref().unwrap().value() == "late");
    assert!(!tasks.is_empty());
    tasks.iter().for_each(|task| world.send_status(task, TaskState::TaskFailed));
}

#[test]
fn a_missed_deadline_names_an_earlier_crash() {
    let mut world = running(&[web("v1", json!({}))]);
    let policy = json!({"minHealthySeconds": 30, "deadlineSeconds": 40});
    world.update(json!([web("late", policy)]), false).unwrap();
    crash_after(&mut world, 20);
    run(&mut world, 30);
    assert!(status(&world, "/web").failure.unwrap().fault.is_some());
}

#[test]
fn a_version_that_crashed_from_the_start_is_no_rollback_target_and_needs_canaries() {
    for (good_secs, restored, retried) in
        [(0, "v1", RolloutState::AwaitingPromotion), (200, "late", RolloutState::Idle)]
    {
        let mut world = running(&[web("v1", json!({}))]);
        world.update(json!([web("late", json!({}))]), false).unwrap();
        run(&mut world, good_secs);
        (0..3).for_each(|_| crash_after(&mut world, 25));
        deploy(&mut world, &[web("crash", json!({}))]);
        assert_eq!(world.commands(), [restored; 2]);
        deploy(&mut world, &[web("late", json!({"canaries": 1}))]);
        assert_eq!(status(&world, "/web").state, retried);
    }
}

/// Upgrades to `app`, waits for `good_secs`, and crashes the tasks with the command `late` three times.
fn upgrade_and_crash(world: &mut ServicesFixture, app: Value, good_secs: u64) {
    world.update(json!([app]), false).unwrap();
    run(world, 30 + good_secs);
    assert!(world.services.deployments.is_empty());
    world.restart();
    (0..3).for_each(|_| crash_after(world, 15));
    run(world, 60);
}

#[test]
fn a_crash_loop_soon_after_an_upgrade_is_rolled_back_and_reported_at_each_attempt() {
    let mut world = running(&[web("v1", json!({}))]);
    for _ in 0..2 {
        upgrade_and_crash(&mut world, web("late", json!({})), 0);
        world.restart();
        run(&mut world, 200);
        assert_eq!(world.commands(), ["v1"; 2]);
        assert_eq!(failure(&world, "/web"), Some((FailureReason::CrashLoop, FailureOutcome::RolledBack)));
        assert_eq!(world.services.problems(world.now)[0].summary, "was rolled back after its upgrade");
    }
    deploy(&mut world, &[web("v2", json!({}))]);
    assert_eq!(world.services.problems(world.now), []);
}

#[test]
fn a_late_rollback_is_not_followed_by_another() {
    let mut world = running(&[web("v1", json!({}))]);
    let mut app = web("late", json!({}));
    deploy(&mut world, std::slice::from_ref(&app));
    app["env"] = json!({"V": "3"});
    upgrade_and_crash(&mut world, app, 0);
    let restored = status(&world, "/web");
    assert!(restored.failure.is_some());
    (0..6).for_each(|_| crash_after(&mut world, 15));
    assert_eq!(status(&world, "/web").version, restored.version);
}

#[test]
fn volumes_another_policy_or_a_good_start_prevent_a_late_rollback() {
    for (mut app, policy, good_secs) in [
        (database("v1", 1), json!({}), 0),
        (web("v1", Value::Null), json!({"onFailure": "pause"}), 0),
        (web("v1", Value::Null), Value::Null, 0),
        (web("v1", Value::Null), json!({}), 130),
    ] {
        app["extensions"] = json!({"update": policy});
        let mut world = running(std::slice::from_ref(&app));
        app["cmd"] = "late".into();
        upgrade_and_crash(&mut world, app, good_secs);
        assert_eq!(world.commands()[0], "late", "{policy} {good_secs}");
    }
}

#[test]
fn many_crashing_instances_do_not_delay_the_rollback() {
    let mut app = web("v1", json!({}));
    app["instances"] = 30.into();
    let mut world = running(std::slice::from_ref(&app));
    app["cmd"] = "crash".into();
    world.update(json!([app]), false).unwrap();
    run(&mut world, 15);
    assert_eq!(failure(&world, "/web"), Some((FailureReason::CrashLoop, FailureOutcome::RolledBack)));
}

#[test]
fn without_a_policy_nothing_is_rolled_back_but_the_healthy_version_is_kept() {
    let mut world = running(&[web("v1", Value::Null)]);
    let healthy = status(&world, "/web").version;
    for n in 0..30 {
        world.update(json!([web(&format!("bad {n}"), Value::Null)]), true).unwrap();
    }
    world.update(json!([web("hang", Value::Null)]), true).unwrap();
    run(&mut world, 400);
    assert_eq!(failure(&world, "/web"), None);
    assert_eq!(status(&world, "/web").rollback_version, Some(healthy));
    assert!(world.services.all[&id("/web")].versions.contains_key(&healthy));
}

#[test]
fn canaries_wait_for_promotion_through_deadlines_failovers_and_repeated_requests() {
    let mut world = running(&[web("v1", json!({}))]);
    let v2 = json!([web("v2", json!({"canaries": 1, "deadlineSeconds": 20}))]);
    world.update(v2.clone(), false).unwrap();
    assert_eq!(world.services.promote(&id("/web"), false, world.now), Err(PromoteError::Unstable));
    run(&mut world, 60);
    world.restart();
    world.update(v2, true).unwrap();
    run(&mut world, 60);
    assert_eq!(world.commands(), ["v1", "v1", "v2"]);
    world.services.promote(&id("/web"), false, world.now).unwrap();
    run(&mut world, 60);
    assert_eq!(world.commands(), ["v2", "v2"]);

    deploy(&mut world, &[web("v3", json!({"canaries": 5, "autoPromote": true}))]);
    assert_eq!(world.commands(), ["v3", "v3"]);
    deploy(&mut world, &[web("v2", json!({"canaries": 1}))]);
    assert_eq!(world.commands(), ["v2", "v2"], "a healthy version needs no canaries");
}

#[test]
fn a_change_of_the_policy_is_stored_and_replaces_nothing() {
    let mut world = running(&[web("v1", Value::Null)]);
    let old = task_ids(&world);
    deploy(&mut world, &[web("v1", json!({"canaries": 1}))]);
    assert_eq!(task_ids(&world), old);
    assert_eq!(world.services.all[&id("/web")].enforced().extensions.update.unwrap().canaries, 1);
}

#[test]
fn a_failure_without_a_rollback_can_be_corrected() {
    for (apps, action, outcome) in [
        (vec![], "rollback", FailureOutcome::Retrying),
        (vec![web("v1", json!({}))], "continue", FailureOutcome::Retrying),
        (vec![web("v1", json!({}))], "pause", FailureOutcome::Paused),
    ] {
        let mut world = running(&apps);
        deploy(&mut world, &[web("crash", json!({"onFailure": action}))]);
        assert_eq!(failure(&world, "/web"), Some((FailureReason::CrashLoop, outcome)));
        let removal = Request { services: [(id("/web"), None)].into(), ..Request::default() };
        assert!(world.services.corrects_failure(&removal));
        world.update(json!([web("v2", json!({}))]), true).unwrap();
        assert!(!world.services.corrects_failure(&removal));
        run(&mut world, 60);
        assert_eq!((world.commands(), failure(&world, "/web")), (vec!["v2", "v2"], None));
    }
}

#[test]
fn a_rollback_keeps_volumes_and_drops_the_upgrades_of_dependents() {
    let stack = |db: &str, cmd: &str| {
        let mut apps = [database(db, 1), web(cmd, json!({})), json!({"id": "/other", "cmd": cmd})];
        apps[0]["extensions"] = json!({"update": {}});
        apps[1]["dependencies"] = json!(["/db"]);
        apps
    };
    let volumes = |world: &ServicesFixture| -> Vec<_> {
        world.services.all[&id("/db")].instances.values().map(|it| it.volumes.clone()).collect()
    };
    let mut world = running(&stack("db", "v1"));
    let before = volumes(&world);
    deploy(&mut world, &stack("crash", "v2"));
    assert_eq!(world.commands(), ["db", "v2", "v1", "v1"]);
    assert_eq!(volumes(&world), before);
    assert_eq!(failure(&world, "/web"), Some((FailureReason::EarlierStep, FailureOutcome::RolledBack)));
    assert!(world.services.deployments.is_empty());
}

#[test]
fn scaling_does_not_resume_a_cancelled_upgrade() {
    let mut world = running(&[web("v1", Value::Null)]);
    let mut app = web("v2", Value::Null);
    let started = world.update(json!([app]), false).unwrap();
    world.services.stop_deployment(&started.id, world.now);
    for n in [3, 1] {
        app["instances"] = n.into();
        deploy(&mut world, std::slice::from_ref(&app));
        assert_eq!(world.commands(), vec!["v1"; n]);
        assert!(world.services.deployments.is_empty());
    }
}

#[test]
fn cancelling_stops_the_canary_even_if_an_old_instance_is_younger() {
    let mut world = running(&[web("v1", json!({}))]);
    let old = task_ids(&world).remove(0);
    let started = world.update(json!([web("v2", json!({"canaries": 1}))]), false).unwrap();
    run(&mut world, 30);
    world.send_status(&old, TaskState::TaskFailed);
    run(&mut world, 30);
    assert_eq!(world.commands(), ["v1", "v2", "v1"]);
    world.services.stop_deployment(&started.id, world.now);
    run(&mut world, 30);
    assert_eq!(world.commands(), ["v1", "v1"]);
}

#[test]
fn cancelling_a_deployment_drops_the_upgrades_that_have_not_begun() {
    let stack = |db: &str, cmd: &str| {
        let mut apps = [json!({"id": "/db", "cmd": db}), web(cmd, json!({}))];
        apps[1]["dependencies"] = json!(["/db"]);
        apps
    };
    let mut world = running(&stack("db", "v1"));
    let old = task_ids(&world);
    let started = world.update(json!(stack("hang", "v2")), false).unwrap();
    world.services.stop_deployment(&started.id, world.now);
    world.act();
    world.restart();
    run(&mut world, 10);
    let stored = world.services.all[&id("/web")].app().unwrap();
    assert_eq!(stored.cmd.as_deref(), Some("v1"));
    assert!(old.iter().all(|it| world.tasks.contains_key(it)));

    deploy(&mut world, &stack("db2", "v2"));
    assert_eq!(world.commands(), ["db2", "v2", "v2"]);
}

#[test]
fn the_ephemeral_volumes_of_an_image_are_known_after_a_failover() {
    let mut world = running(&[web("v1", json!({}))]);
    let label =
        Label { key: mesos_discovery::EPHEMERAL_VOLUME_LABEL.to_owned(), value: Some("/db".to_owned()) };
    for task in task_ids(&world) {
        let update = TaskStatus {
            task_id: task.as_str().into(),
            state: TaskState::TaskRunning as i32,
            labels: Some(Labels { labels: vec![label.clone()] }),
            ..TaskStatus::default()
        };
        world.services.status(&update, world.now);
        world.act();
    }
    world.restart();
    assert_eq!(status(&world, "/web").ephemeral_volumes, ["/db"]);
}
