//! App lifecycle tests.

use serde_json::json;

use super::*;
use crate::scheduler::api::marathon::{Group, HistoryError};

#[test]
fn an_app_is_started_scaled_replaced_and_deleted() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([{"id": "web", "cmd": "a", "instances": 2}])).unwrap();
    assert_eq!(world.services.unfinished.len(), 1);
    world.settle();
    assert_eq!((world.commands(), world.services.unfinished.len()), (vec!["a", "a"], 0));
    world.update(json!([{"id": "web", "cmd": "a", "instances": 1}])).unwrap();
    world.settle();
    assert_eq!(world.commands(), ["a"]);
    world.update(json!([{"id": "web", "cmd": "b", "instances": 3}])).unwrap();
    assert_eq!(world.commands(), ["a"], "the old one stays until a new one runs");
    world.settle();
    assert_eq!(world.commands(), ["b", "b", "b"]);
    world.remove("web");
    world.settle();
    assert_eq!(world.tasks.len(), 0);
    assert_eq!(world.services.all.len(), 0);
    let transitions = world.transitions;
    assert_eq!(
        transitions.iter().filter(|it| matches!(it, Transition::Ended { is_good: true, .. })).count(),
        4
    );
}

#[test]
fn a_service_waits_for_a_dependency_in_another_stack() {
    let mut world = ServicesFixture::new(&["a"]);
    let web = json!({"id": "web", "cmd": "web", "dependencies": ["/db"]});
    let other = |cmd: &str| json!({"id": "other", "cmd": cmd, "instances": 0, "dependencies": ["/db"]});
    world.update(json!([{"id": "db", "cmd": "db", "cpus": 1000}, web, other("a")])).unwrap();
    world.settle();
    world.update(json!([other("b")])).unwrap();
    world.settle();
    assert!(world.tasks.is_empty(), "no agent has room for the database");
    world.update(json!([{"id": "db", "cmd": "db"}])).unwrap();
    world.settle();
    assert_eq!(world.commands(), ["db", "web"]);
    assert!(world.services.unfinished.is_empty());
}

#[test]
fn dependencies_stop_after_their_dependents() {
    let mut world = ServicesFixture::new(&["a"]);
    let web = json!({"id": "web", "cmd": "web", "dependencies": ["/db"]});
    world.update(json!([{"id": "db", "cmd": "db"}, web])).unwrap();
    world.settle();
    let services = [(id("db"), None), (id("web"), None)].into();
    world.request(Request { services, ..Request::default() }).unwrap();
    assert!(matches!(&world.killed()[..], [task] if task.starts_with("web")), "{:?}", world.killed());
    world.settle();
    assert!(world.tasks.is_empty());
}

#[test]
fn a_rollback_keeps_the_remaining_instances() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([{"id": "web", "cmd": "a", "instances": 3}])).unwrap();
    world.settle();
    let before: Vec<_> = world.tasks.keys().cloned().collect();
    world.update(json!([{"id": "web", "cmd": "b", "instances": 3}])).unwrap();
    for task in world.offer() {
        world.send_status(&task, TaskState::TaskStaging);
    }
    world.update(json!([{"id": "web", "cmd": "a", "instances": 3}])).unwrap();
    world.settle();
    assert_eq!(world.tasks.keys().cloned().collect::<Vec<_>>(), before);
    assert!(world.services.unfinished.is_empty());
}

#[test]
fn failures_back_off_exponentially() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([{"id": "web", "cmd": "a", "backoffFactor": 2}])).unwrap();
    let mut lengths = Vec::new();
    for _ in 0..4 {
        let task = world.offer().remove(0);
        world.send_status(&task, TaskState::TaskFailed);
        let managed = world.services.all.values_mut().next().unwrap();
        lengths.push(managed.delay.length / 1000);
        // As if no time had passed.
        managed.delay.until = world.now.after_secs(400);
    }
    assert_eq!(lengths, [1, 2, 4, 8]);
    assert_eq!(
        world.services.all.values().next().unwrap().last_failure.as_ref().unwrap().state,
        "TASK_FAILED"
    );
}

#[test]
fn a_deployment_resumes_after_a_restart() {
    let mut world = ServicesFixture::new(&["a"]);
    let web = json!({"id": "/a/web", "cmd": "b", "dependencies": ["db"]});
    world.update(json!([{"id": "/a/db", "cmd": "a"}, web])).unwrap();
    let mut n_steps = 0;
    while !world.services.unfinished.is_empty() {
        n_steps += 1;
        assert!(n_steps < 20);
        // The scheduler crashes after each step.
        world.restart();
        for task in world.offer() {
            world.send_status(&task, TaskState::TaskRunning);
        }
    }
    assert_eq!(world.commands(), ["a", "b"]);
}

#[test]
fn instances_with_unknown_health_after_a_restart_are_kept() {
    let mut world = ServicesFixture::new(&["a"]);
    let definition = |cmd: &str| json!([{"id": "web", "cmd": cmd, "instances": 2, "healthChecks": [{"gracePeriodSeconds": 0}]}]);
    let check = |world: &mut ServicesFixture| {
        for task in world.tasks.keys().cloned().collect::<Vec<_>>() {
            world.services.record_health(&task, 0, None, world.now);
        }
        world.act();
    };
    world.update(definition("a")).unwrap();
    world.settle();
    check(&mut world);
    world.update(definition("b")).unwrap();
    world.restart();
    world.settle();
    assert_eq!(world.commands(), ["a", "a", "b", "b"]);
    check(&mut world);
    world.settle();
    assert_eq!(world.commands(), ["b", "b"]);
}

#[test]
fn an_unreachable_instance_follows_its_strategy() {
    let mut world = ServicesFixture::new(&["a", "b"]);
    world
        .update(
            json!([{"id": "web", "cmd": "a"}, {"id": "db", "cmd": "b", "unreachableStrategy": "disabled"}]),
        )
        .unwrap();
    world.settle();
    world.unreachable_agents.insert("a".to_owned());
    for task in world.tasks.keys().cloned().collect::<Vec<_>>() {
        world.send_status(&task, TaskState::TaskUnreachable);
    }
    world.settle();
    assert_eq!(world.commands(), ["b", "a", "a"], "only /web has another instance");
    world.unreachable_agents.clear();
    for task in world.tasks.keys().cloned().collect::<Vec<_>>() {
        world.send_status(&task, TaskState::TaskRunning);
    }
    world.settle();
    assert_eq!(world.commands(), ["b", "a"], "the old one is ended when it comes back");
}

#[test]
fn a_restart_does_not_forget_that_an_instance_was_replaced() {
    let mut world = ServicesFixture::new(&["a", "b"]);
    let strategy = json!({"inactiveAfterSeconds": 0, "expungeAfterSeconds": 1_000_000});
    world.update(json!([{"id": "web", "cmd": "a", "unreachableStrategy": strategy}])).unwrap();
    world.settle();
    let first = world.tasks.keys().next().unwrap().clone();
    world.unreachable_agents.insert("a".to_owned());
    world.send_status(&first, TaskState::TaskUnreachable);
    world.settle();
    world.keep = 1;
    world.restart();
    world.settle();
    assert_eq!(world.tasks.values().filter(|task| !task.is_killed).count(), 2);
}

#[test]
fn an_unreachable_task_is_reconciled_until_its_fate_is_known() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([{"id": "web", "cmd": "a", "unreachableStrategy": "disabled"}])).unwrap();
    world.settle();
    let task = world.tasks.keys().next().unwrap().clone();
    world.send_status(&task, TaskState::TaskUnreachable);
    assert_eq!(Vec::from_iter(world.services.unreachable_tasks()), [(task.clone(), "a")]);
    world.send_status(&task, TaskState::TaskGone);
    assert_eq!(world.services.unreachable_tasks().count(), 0);
}

#[test]
fn a_group_rollback_restores_deleted_apps() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([{"id": "/shop/web", "cmd": "a"}, {"id": "/shop/db", "cmd": "b"}])).unwrap();
    world.settle();
    let before = world.services.all[&id("/shop/web")].latest();
    world.remove("/shop/db");
    world.settle();
    world.update(json!([{"id": "/shop/web", "cmd": "c"}, {"id": "/shop/new", "cmd": "d"}])).unwrap();
    world.settle();
    world.request(world.groups.rollback_to(&world.services, &id("/shop"), before).unwrap()).unwrap();
    world.settle();
    assert_eq!(world.commands(), ["b", "a"]);
}

#[test]
fn a_group_rollback_is_refused_if_it_cannot_restore_a_deleted_app() {
    let mut world = ServicesFixture::new(&["a"]);
    let (shop, db) = (id("/shop"), id("/shop/db"));
    let put = |world: &mut ServicesFixture, name: &str, command: &str| {
        world.update(json!([{"id": name, "cmd": command}])).unwrap();
        world.settle();
        world.services.all[&id(name)].latest()
    };
    let remove = |world: &mut ServicesFixture, name: &str| {
        world.remove(name);
        world.settle();
    };
    let everyone = Default::default();
    let db_evicted = HistoryError::DefinitionEvicted(db.clone());
    let without_db = put(&mut world, "/shop/web", "a");
    let [first, second] = ["b", "c"].map(|command| put(&mut world, "/shop/db", command));
    remove(&mut world, "/shop/db");
    assert_eq!(world.groups.rollback_to(&world.services, &shop, first).unwrap_err(), db_evicted);
    assert!(world.groups.versions(&world.services, &shop, &Default::default()).contains(&second));
    let recreated = put(&mut world, "/shop/db", "d");
    assert_eq!(world.groups.rollback_to(&world.services, &shop, first).unwrap_err(), db_evicted);
    assert_eq!(world.groups.members_at(&world.services, &shop, first, &everyone).unwrap_err(), db_evicted);
    let has_db =
        |time| world.groups.rollback_to(&world.services, &shop, time).unwrap().services[&db].is_some();
    assert_eq!([without_db, second].map(has_db), [false, true]);

    for _ in 0..100 {
        assert!(world.groups.rollback_to(&world.services, &shop, second).is_ok());
        put(&mut world, "/other", "e");
        remove(&mut world, "/other");
    }
    let error_at = |time| world.groups.members_at(&world.services, &shop, time, &everyone).err();
    assert_eq!([second, recreated].map(error_at), [Some(HistoryError::DeletionsEvicted), None]);
}

#[test]
fn a_service_has_the_role_of_its_group_or_of_the_scheduler() {
    let mut world = ServicesFixture::new(&["a"]);
    let group = Group { enforce_role: true, ..Group::default() };
    world.groups.store(&[(id("/shop"), Some(group))].into(), world.now);
    world.update(json!([{"id": "/shop/web", "cmd": "a"}, {"id": "/web", "cmd": "a"}])).unwrap();
    assert_eq!(world.services.all[&id("/shop/web")].latest_spec().role(), Some("shop"));
    assert_eq!(world.services.all[&id("/web")].latest_spec().role(), Some("*"));
    for definition in [
        json!({"id": "/other", "cmd": "a", "role": "shop"}),
        json!({"id": "/other", "cmd": "a", "acceptedResourceRoles": ["shop"]}),
    ] {
        let refused = world.update(json!([definition]));
        assert!(matches!(refused, Err(ChangeError::Invalid(_))), "{refused:?}");
    }
    assert!(!world.services.all.contains_key(&id("/other")));
}

#[test]
fn a_lost_kill_is_repeated_when_reconciliation_finds_the_task() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([{"id": "/web", "cmd": "a"}])).unwrap();
    world.settle();
    world.remove("/web");
    let task = world.killed().remove(0);
    world.tasks.get_mut(&task).unwrap().is_killed = false;
    let reason = Some(mesos_api::v1::task_status::Reason::Reconciliation as i32);
    let state = TaskState::TaskRunning as i32;
    world.services.status(
        &TaskStatus { task_id: task.as_str().into(), state, reason, ..TaskStatus::default() },
        world.now,
    );
    world.act();
    assert_eq!(world.killed(), [task]);
}

#[test]
fn an_upgrade_kills_old_instances_only_after_max_consecutive_failures() {
    for fails_over in [false, true] {
        let mut world = ServicesFixture::new(&["a"]);
        let checks = json!([{"gracePeriodSeconds": 0, "maxConsecutiveFailures": 3}]);
        let definition =
            |cmd: &str| json!([{"id": "web", "cmd": cmd, "instances": 2, "healthChecks": checks}]);
        world.update(definition("a")).unwrap();
        world.settle();
        let old: Vec<_> = world.tasks.keys().cloned().collect();
        let check = |world: &mut ServicesFixture, failure: Option<&str>| {
            old.iter().for_each(|task| {
                world.services.record_health(task, 0, failure.map(str::to_owned), world.now)
            });
            world.act();
            world.killed().len()
        };
        check(&mut world, None);
        world.update(definition("b")).unwrap();
        world.settle();
        if fails_over {
            world.restart();
        }
        assert_eq!([0; 3].map(|_| check(&mut world, Some("503"))), [0, 0, 2]);
    }
}

#[test]
fn offers_are_declined_only_during_a_maintenance_window() {
    let window = mesos_api::v1::Unavailability {
        start: mesos_api::v1::TimeInfo { nanoseconds: 100_000_000_000 },
        duration: Some(mesos_api::v1::DurationInfo { nanoseconds: 10_000_000_000 }),
    };
    let offer = Offer { unavailability: Some(window), ..offer("a", "", "cpus:1;mem:128;ports:[1-9]") };
    for (secs, is_used) in [(99, true), (100, false), (109, false), (110, true)] {
        let mut world = ServicesFixture::new(&[]);
        world.update(json!([{"id": "web", "cmd": "a"}])).unwrap();
        let operations = world.services.offer(&offer, Timestamp(secs * 1000), Uuid::nil);
        assert_eq!(!operations.is_empty(), is_used, "at {secs} s");
    }
}

#[test]
fn instances_restart_without_backoff_after_a_reboot() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([{"id": "/web", "cmd": "a", "instances": 8}])).unwrap();
    world.settle();
    for task in std::mem::take(&mut world.tasks).into_keys() {
        let status = TaskStatus {
            task_id: task.as_str().into(),
            state: TaskState::TaskGone as i32,
            reason: Some(mesos_api::v1::task_status::Reason::AgentRestarted as i32),
            ..TaskStatus::default()
        };
        world.services.status(&status, world.now);
    }
    let operations = world.answer("a");
    assert_eq!(world.apply_operations("a", operations).len(), 8);
}
