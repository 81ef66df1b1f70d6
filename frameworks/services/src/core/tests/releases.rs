//! The rules for releases: what a rollback restores, when a failure causes one, and how one-off services run.

use super::stacks::{kept_because, running, service};
use super::*;
use crate::core::stacks::{PromoteError, Promotion};
use crate::stacks::{NoRollback, Outcome};

fn scale(world: &mut ServicesFixture, service: &str, instances: usize) {
    world.change(service, Cause::Scale, |spec| spec.instances = instances).unwrap();
    world.run(60);
}

fn roll_back(world: &mut ServicesFixture) {
    world.roll_back_to(world.stack().rollback_target().unwrap().number);
}

fn with_volume(mut service: Value) -> Value {
    service["extensions"]["volumes"] = json!({"/data": {"name": "data"}});
    service
}

fn names(ids: &[&str]) -> BTreeSet<String> {
    ids.iter().map(|id| (*id).to_owned()).collect()
}

#[test]
fn a_rollback_goes_to_the_previous_release_at_the_scale_of_today() {
    let mut world = running(&[service("web", "web 1", &[])]);
    assert_eq!(world.outcome_of(&[service("web", "web 2", &[])]), Outcome::Good);
    // More scaling than the history has room for.
    for instances in (1..=3).cycle().take(30) {
        scale(&mut world, "/s/web", instances);
    }
    roll_back(&mut world);
    assert_eq!(world.commands(), ["web 1"; 3]);
}

#[test]
fn a_rollback_neither_stops_a_service_nor_starts_a_stopped_one() {
    let mut world = running(&[service("web", "web 1", &[])]);
    scale(&mut world, "/s/web", 0);
    assert_eq!(world.outcome_of(&[with_volume(service("web", "web 2", &[]))]), Outcome::Good);
    roll_back(&mut world);
    assert_eq!(world.commands(), ["web 1"]);

    let mut world = running(&[service("job", "finish", &[])]);
    let mut hourly = service("job", "finish 2", &[]);
    hourly["extensions"]["lifecycle"]["schedule"] = json!({"cron": "@hourly"});
    assert_eq!(world.outcome_of(&[hourly]), Outcome::Good);
    scale(&mut world, "/s/job", 0);
    roll_back(&mut world);
    assert_eq!(world.services.spec(&id("/s/job")).unwrap().written.instances, 0);
}

#[test]
fn a_failed_release_is_rolled_back_after_its_migration_which_stays_applied() {
    let stack = |init, web| [service("init", init, &[]), service("web", web, &["init"])];
    let mut world = running(&stack("finish 1", "web 1"));
    let Outcome::RolledBack { to: 1, kept, applied, .. } = world.outcome_of(&stack("finish 2", "crash"))
    else {
        panic!("not rolled back");
    };
    assert_eq!((kept, applied), (names(&[]), names(&["/s/init"])));
    assert_eq!(world.commands(), ["web 1"]);
    assert_eq!((world.n_launches("finish 1"), world.n_launches("finish 2")), (1, 1));
}

#[test]
fn a_database_that_has_started_keeps_its_version_while_the_rest_is_rolled_back() {
    let stack = |db, web| [service("db", db, &[]), service("web", web, &["db"])];
    let mut world = running(&stack("db 1", "web 1"));
    let Outcome::RolledBack { kept, .. } = world.outcome_of(&stack("db 2", "crash")) else {
        panic!("not rolled back");
    };
    assert_eq!(kept, names(&["/s/db"]));
    assert_eq!((world.commands(), world.n_launches("db 1")), (vec!["db 2", "web 1"], 1));
}

#[test]
fn no_rollback_starts_an_old_writer_on_the_volume_that_another_service_has_taken_over() {
    let mut world = running(&[with_volume(service("one", "old", &[])), service("web", "web 1", &[])]);
    let next = [
        service("one", "stateless", &[]),
        with_volume(service("two", "new", &[])),
        service("web", "crash", &["two"]),
    ];
    assert_eq!(kept_because(world.outcome_of(&next)), NoRollback::ChangedData("/s/one".to_owned()));
    assert_eq!(world.n_launches("old"), 1);
}

#[test]
fn a_later_deploy_waits_for_a_running_migration() {
    let stack = |db, init| [service("db", db, &[]), service("init", init, &["db"])];
    let mut world = running(&stack("db 1", "finish 1"));
    world.deploy(json!(stack("db 1", "migrate")), true).unwrap();
    world.run(5);
    let migration = world.task_ids().into_iter().find(|task| task.starts_with("s_init")).unwrap();

    world.deploy(json!(stack("db 2", "finish 3")), true).unwrap();
    world.restart();
    world.run(120);
    assert_eq!(world.commands(), ["db 1", "migrate"]);

    world.send_status(&migration, TaskState::TaskFinished);
    world.run(60);
    assert_eq!((world.commands(), world.n_launches("finish 3")), (vec!["db 2"], 1));
    assert_eq!(world.services.outcome(world.stack(), 3), Some(Outcome::Good));
}

#[test]
fn stopping_a_migration_ends_it_and_starts_nothing_that_needs_it() {
    let stack = |init, web| [service("init", init, &[]), service("web", web, &["init"])];
    let mut world = running(&stack("finish", "web 1"));
    world.deploy(json!(stack("migrate", "web 2")), true).unwrap();
    world.run(5);
    scale(&mut world, "/s/init", 0);
    assert_eq!((world.commands(), world.n_launches("web 2")), (vec!["web 1"], 0));
}

#[test]
fn a_rollback_to_a_migration_that_has_never_completed_is_refused() {
    let mut world = running(&[service("init", "finish", &[])]);
    assert!(matches!(world.outcome_of(&[service("init", "crash", &[])]), Outcome::RolledBack { .. }));
    let request = world.services.rollback_request(&id("/s"), 2).unwrap();
    assert!(matches!(world.request(request), Err(ChangeError::Invalid(_))));
    assert_eq!(world.n_launches("crash"), 1);
}

#[test]
fn only_the_revision_that_was_seen_is_promoted() {
    let web = |command| {
        let mut web = service("web", command, &[]);
        web["instances"] = 2.into();
        web["extensions"]["update"]["canaries"] = 1.into();
        [web]
    };
    let mut world = running(&web("web 1"));
    for command in ["web 2", "web 3"] {
        assert_eq!(world.outcome_of(&web(command)), Outcome::AwaitingPromotion);
    }

    let mut promote = |revision| {
        let promotion = Promotion { revision: Some(revision), is_forced: false };
        world.services.promote(&id("/s/web"), promotion, world.now)
    };
    assert!(promote(2).is_err_and(|error| error != PromoteError::Unstable));
    promote(3).unwrap();
    world.run(60);
    assert_eq!(world.commands(), ["web 3"; 2]);
}

#[test]
fn a_crash_stays_visible_after_the_restart_and_a_failover() {
    let mut world = running(&[service("web", "web", &[])]);
    world.send_status(&world.task_ids()[0], TaskState::TaskFailed);
    world.run(120);
    world.restart();
    assert_eq!(world.commands(), ["web"]);
    let problems = world.services.problems(world.now);
    assert_eq!(problems.len(), 1, "{problems:?}");
    assert_eq!(problems[0].condition, mesos_api::problems::Condition::CrashedLately);
    assert!(world.services.problems(world.now.after_secs(2 * 3600)).is_empty());
}
