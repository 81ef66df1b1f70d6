//! Revisions of the stack `/s`: dependencies, one-off services, pruning, rollbacks and digests.

use super::*;
use crate::core::OneOff;
use crate::stacks::{FailureReason, NoRollback, Outcome, Phase};

pub(super) fn service(name: &str, cmd: &str, needs: &[&str]) -> Value {
    let condition = |need: &str| if need == "init" { "completed" } else { "healthy" };
    let conditions: BTreeMap<_, _> = needs.iter().map(|it| (format!("/s/{it}"), condition(it))).collect();
    let mut spec = json!({
        "id": format!("/s/{name}"),
        "cmd": cmd,
        "dependencies": Vec::from_iter(conditions.keys()),
        "extensions": {"update": {"deadlineSeconds": 40}, "lifecycle": {"conditions": conditions}},
    });
    let extensions = &mut spec["extensions"];
    match name {
        "db" => extensions["volumes"] = json!({"/data": {"name": "data"}}),
        "init" => extensions["lifecycle"]["once"] = true.into(),
        "job" => extensions["lifecycle"]["schedule"] = json!({"cron": "* * * * *"}),
        "image" => {
            extensions["image"] = json!({});
            spec["container"] = json!({"type": "MESOS", "docker": {"image": "shop:latest"}});
        }
        _ => {}
    }
    if matches!(name, "init" | "job") {
        spec["extensions"]["lifecycle"]["restart"] = "no".into();
    }
    spec
}

impl ServicesFixture {
    pub(super) fn stack(&self) -> &Stack {
        &self.services.stacks[&id("/s")]
    }

    /// Deploys with pruning, fails over, and returns how the revision ends.
    pub(super) fn outcome_of(&mut self, services: &[Value]) -> Outcome {
        self.deploy(json!(services), true).unwrap();
        let number = self.stack().latest().number;
        self.run(2);
        self.restart();
        self.run(150);
        self.services.outcome(self.stack(), number).expect("every revision ends")
    }

    pub(super) fn n_launches(&self, cmd: &str) -> usize {
        self.launched.iter().filter(|it| command_of(it) == cmd).count()
    }

    pub(super) fn roll_back_to(&mut self, number: u64) {
        self.request(self.services.rollback_request(&id("/s"), number).unwrap()).unwrap();
        self.run(60);
        assert_eq!(self.services.outcome(self.stack(), self.stack().latest().number), Some(Outcome::Good));
    }

    /// Returns the last digit of each task's digest.
    fn digests(&self) -> String {
        let image = |task: &Running| task.info.container.clone()?.mesos?.image?.docker?.name.pop();
        self.tasks.values().filter_map(image).collect()
    }
}

/// Returns a service whose failure is not rolled back.
fn pausing(mut service: Value) -> Value {
    service["extensions"]["update"]["onFailure"] = "pause".into();
    service
}

pub(super) fn running(services: &[Value]) -> ServicesFixture {
    let mut world = ServicesFixture::new(&["a"]);
    assert_eq!(world.outcome_of(services), Outcome::Good);
    world
}

pub(super) fn kept_because(outcome: Outcome) -> NoRollback {
    match outcome {
        Outcome::Failed { kept, .. } => kept,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_failed_revision_returns_the_whole_stack_and_has_pruned_nothing() {
    let mut world =
        running(&[service("db", "db", &[]), service("api", "api 1", &[]), service("web", "web", &["db"])]);
    let untouched: Vec<_> = world.task_ids().into_iter().filter(|it| !it.starts_with("s_api")).collect();
    let next = [service("api", "api 2", &[]), service("new", "new", &[]), service("web", "crash", &["api"])];
    assert!(matches!(world.outcome_of(&next), Outcome::RolledBack { to: 1, .. }));
    assert_eq!(world.commands(), ["api 1", "db", "web"]);
    assert!(untouched.iter().all(|it| world.tasks.contains_key(it)));
    assert_eq!(world.stack().rollback_target().unwrap().number, 3, "a second rollback goes no further back");

    assert_eq!(world.outcome_of(&[service("web", "web", &[])]), Outcome::Good);
    assert_eq!((world.commands(), named_volumes::volume_ids(&world).len()), (vec!["web"], 1));
}

#[test]
fn a_failed_one_off_blocks_its_dependents_until_it_changes_or_is_restarted() {
    let stack = |init, web| [pausing(service("init", init, &[])), service("web", web, &["init"])];
    let mut world = running(&stack("finish 1", "web 1"));
    for web in ["web 2", "web 3"] {
        assert!(matches!(world.outcome_of(&stack("crash", web)), Outcome::Failed { .. }));
        assert_eq!((world.commands(), world.n_launches("crash")), (vec!["web 1"], 1));
        assert_eq!(world.services.phase(&id("/s/web")), Phase::Blocked("/s/init".to_owned()));
    }
    world.change("/s/web", Cause::Scale, |it| it.instances = 2).unwrap();
    world.run(30);
    assert_eq!(world.commands(), ["web 1"; 2]);
    world.change("/s/init", Cause::Restart, |_| {}).unwrap();
    world.run(30);
    assert_eq!(world.n_launches("crash"), 2);
    assert_eq!(world.outcome_of(&stack("finish 2", "web 3")), Outcome::Good);
    assert_eq!(world.commands(), ["web 3"]);
}

#[test]
fn a_condition_that_nothing_could_meet_is_refused() {
    let mut world = running(&[service("init", "finish", &[]), service("web", "web", &["init"])]);
    let mut endless = service("init", "finish", &[]);
    endless["extensions"] = json!({});
    for services in
        [json!([endless, service("web", "web", &["init"])]), json!([service("web", "web", &["init"])])]
    {
        assert!(matches!(world.deploy(services, true), Err(ChangeError::Invalid(_))));
    }
    assert_eq!(world.stack().latest().number, 1);
}

#[test]
fn a_revision_runs_its_digest_whatever_the_registry_does() {
    let stack = [service("image", "web", &[])];
    let mut world = running(&stack);
    let first = world.task_ids();
    assert_eq!((world.outcome_of(&stack), world.task_ids()), (Outcome::Good, first));
    world.digest = Some(1);
    world.change("/s/image", Cause::Scale, |it| it.instances = 2).unwrap();
    world.run(30);
    assert_eq!(world.digests(), "00");
    assert_eq!((world.outcome_of(&stack), world.digests().as_str()), (Outcome::Good, "1"));

    let second = world.task_ids();
    world.digest = None;
    let Outcome::RolledBack { failure, .. } = world.outcome_of(&[service("image", "web 2", &[])]) else {
        panic!("{:?}", world.stack().latest());
    };
    assert_eq!(failure.reason, FailureReason::Pull("the registry is down".to_owned()));
    assert_eq!(world.task_ids(), second);
    world.roll_back_to(1);
    assert_eq!(world.digests(), "0");
}

#[test]
fn an_image_that_drops_a_volume_is_refused_before_anything_stops() {
    let (mut world, stack) = (ServicesFixture::new(&["a"]), [service("image", "db", &[])]);
    world.image_volumes = ["/db/data".to_owned()].into();
    assert_eq!(world.outcome_of(&stack), Outcome::Good);
    let tasks = world.task_ids();
    (world.digest, world.image_volumes) = (Some(1), ["/db".to_owned()].into());
    let outcome = world.outcome_of(&stack);
    assert!(
        matches!(&outcome, Outcome::RolledBack { failure, .. } if matches!(failure.reason, FailureReason::Image(_))),
        "{outcome:?}"
    );
    assert_eq!(world.task_ids(), tasks);
    world.image_volumes = ["/db/data", "/logs"].map(str::to_owned).into();
    assert_eq!((world.outcome_of(&stack), world.digests().as_str()), (Outcome::Good, "1"));
}

#[test]
fn a_blocked_service_is_compared_with_the_spec_that_it_runs() {
    let stack = |init, web| [pausing(service("init", init, &[])), service("web", web, &["init"])];
    let mut world = running(&stack("finish", "web 1"));
    assert!(matches!(world.outcome_of(&stack("crash", "web 2")), Outcome::Failed { .. }));
    let (services, web) = (&world.services, id("/s/web"));
    let first = world.stack().spec_in(world.stack().last_good().unwrap(), &web).unwrap();
    assert_eq!(services.current_spec(&web).unwrap().written, first.written);
    let pending = services.pending_edits(&id("/s"), &BTreeMap::new());
    assert_eq!(Vec::from_iter(pending.iter().map(|(id, it)| (id, it.turnover.replaced.len()))), [(&web, 1)]);
}

#[test]
fn a_one_off_command_needs_the_resolved_image() {
    let (mut world, stack) = (ServicesFixture::new(&["a"]), [service("image", "web", &[])]);
    for digest in [None, Some(1)] {
        world.digest = digest;
        world.outcome_of(&stack);
        assert_eq!(world.services.spec_to_lend(&id("/s/image")).is_some(), digest.is_some());
    }
}

#[test]
fn a_one_off_command_ends_with_the_access_of_its_account_and_a_service_stays() {
    let mut world = ServicesFixture::new(&["a"]);
    for (name, author, beside) in
        [("web", "alice", None), ("a", "alice", Some("/web")), ("b", "bob", Some("/web"))]
    {
        let services = specs(json!([{"id": format!("/{name}"), "cmd": name}]));
        let (author, beside) = (Some(author.to_owned()), beside.map(id));
        world.request(Request { services, author, beside, ..Request::default() }).unwrap();
    }
    world.run(5);
    world.restart();
    world.services.revoke_commands(|account, _, _| account != "alice", world.now);
    world.run(60);
    assert_eq!(Vec::from_iter(world.services.all.keys().map(PathId::as_str)), ["/b", "/web"]);
    assert_eq!(world.tasks.len(), 2);
}

#[test]
fn a_newer_revision_supersedes_an_unfinished_one() {
    let mut world = running(&[service("web", "web 1", &[])]);
    world.deploy(json!([service("web", "hang", &[])]), false).unwrap();
    world.run(5);
    assert_eq!(world.outcome_of(&[service("web", "web 3", &[])]), Outcome::Good);
    assert_eq!(world.services.outcome(world.stack(), 2), Some(Outcome::Superseded));
}

#[test]
fn cancelling_keeps_the_services_whose_upgrade_has_not_begun() {
    let stack = |api, web| [service("api", api, &[]), service("web", web, &["api"])];
    let mut world = running(&stack("api 1", "web 1"));
    let old = world.task_ids();
    world.deploy(json!(stack("hang", "web 2")), false).unwrap();
    world.services.cancel(&id("/s"), world.now);
    world.act();
    world.restart();
    world.run(60);
    assert_eq!(world.task_ids(), old);
    assert_eq!(world.outcome_of(&stack("api 2", "web 2")), Outcome::Good);
    assert_eq!(world.commands(), ["api 2", "web 2"]);
}

#[test]
fn only_the_revision_that_prunes_a_service_removes_it() {
    let mut world = running(&[service("old", "old", &[])]);
    world.deploy(json!([service("new", "hang", &[])]), true).unwrap();
    world.change("/s/new", Cause::Scale, |it| it.instances = 0).unwrap();
    world.run(30);
    assert_eq!((world.commands(), world.services.unfinished.len()), (vec!["old"], 0));
}

#[test]
fn an_automatic_rollback_does_not_start_what_a_client_has_stopped() {
    let mut world = running(&[service("web", "web", &[]), service("worker", "worker", &[])]);
    world.deploy(json!([service("web", "crash", &[])]), false).unwrap();
    world.change("/s/worker", Cause::Scale, |it| it.instances = 0).unwrap();
    world.run(60);
    assert_eq!(world.commands(), ["web"]);
}

#[test]
fn a_deploy_runs_the_migration_that_a_rollback_has_left_and_a_rollback_runs_none() {
    let stack = |init, web| [service("init", init, &[]), service("web", web, &["init"])];
    for first in [&stack("finish 1", "web 1")[..], &[service("web", "web 1", &[])]] {
        let mut world = running(first);
        for n_launches in [1, 2] {
            // The second deploy changes nothing.
            for _ in 0..2 {
                assert_eq!(world.outcome_of(&stack("finish 2", "web 2")), Outcome::Good);
            }
            world.roll_back_to(1);
            assert_eq!(
                (world.n_launches("finish 1"), world.n_launches("finish 2")),
                (first.len() - 1, n_launches)
            );
        }
    }
}

#[test]
fn the_plan_says_whether_an_earlier_migration_runs() {
    let mut world = running(&[service("init", "finish 1", &[])]);
    assert_eq!(world.outcome_of(&[service("init", "finish 2", &[])]), Outcome::Good);
    world.restart();
    let rollback = world.services.rollback_request(&id("/s"), 1).unwrap();
    let deploy = Request { services: rollback.services.clone(), cause: Cause::Deploy, ..Request::default() };
    for (request, expected) in [(rollback, OneOff::Completed), (deploy, OneOff::Runs)] {
        let edits = world.services.plan(&request).unwrap();
        assert_eq!(edits[&id("/s")][&id("/s/init")].one_off, Some(expected));
    }
}

#[test]
fn the_plan_of_a_failed_one_off_says_whether_more_instances_run() {
    for (instances, expected) in [(1, OneOff::Failed), (2, OneOff::Runs)] {
        let mut world = ServicesFixture::new(&["a"]);
        assert!(matches!(world.outcome_of(&[service("init", "crash", &[])]), Outcome::Failed { .. }));
        let spec = world.services.spec(&id("/s/init")).unwrap().written.with_instances(instances);
        let request = Request { services: [(id("/s/init"), Some(spec))].into(), ..Request::default() };
        assert_eq!(world.services.plan(&request).unwrap()[&id("/s")][&id("/s/init")].one_off, Some(expected));
        world.request(request).unwrap();
        world.run(30);
        assert_eq!(world.n_launches("crash"), instances);
    }
}

#[test]
fn a_failed_one_off_is_tried_again_after_a_rollback() {
    let mut world = running(&[service("init", "finish", &[])]);
    for n_launches in [1, 2] {
        assert!(matches!(world.outcome_of(&[service("init", "crash", &[])]), Outcome::RolledBack { .. }));
        assert_eq!((world.n_launches("finish"), world.n_launches("crash")), (1, n_launches));
    }
}

#[test]
fn a_failed_rerun_stays_failed_until_a_rollback_which_runs_nothing() {
    let stack = [pausing(service("init", "migrate", &[]))];
    let mut world = ServicesFixture::new(&["a"]);
    let end_with = |world: &mut ServicesFixture, state| {
        world.run(5);
        world.send_status(&world.task_ids()[0], state);
        world.run(30);
    };
    world.deploy(json!(stack), true).unwrap();
    end_with(&mut world, TaskState::TaskFinished);
    world.change("/s/init", Cause::Restart, |_| {}).unwrap();
    end_with(&mut world, TaskState::TaskFailed);
    assert_eq!(kept_because(world.outcome_of(&stack)), NoRollback::NotWanted);
    world.roll_back_to(1);
    assert_eq!((world.n_launches("migrate"), world.services.phase(&id("/s/init"))), (2, Phase::Completed));
}

#[test]
fn the_hash_of_a_template_stays_the_same() {
    let mut world = running(&[service("db", "db", &[]), service("init", "finish", &[])]);
    world.services.salt = "salt".to_owned();
    let hash = |name| world.services.template_hash(&world.services.spec(&id(name)).unwrap().written);
    // Otherwise a restore after an upgrade does not recognize the tasks that run.
    assert_eq!(
        [hash("/s/db"), hash("/s/init")],
        ["9cdf2fec023d2640d8ec80408633afc7", "1c97cf76e271fcb6ad9f2e7da522531b"]
    );
}

#[test]
fn the_services_of_a_stack_have_one_digest_for_a_tag() {
    let with_tag = |name: &str, cmd: &str, always: bool| {
        let mut spec = service("image", cmd, &[]);
        spec["id"] = format!("/s/{name}").into();
        spec["container"]["docker"] = json!({"image": "shop:prod", "forcePullImage": always});
        spec
    };
    let mut world = running(&[with_tag("a", "1", false)]);
    world.digest = Some(1);
    world.outcome_of(&[with_tag("a", "1", false), with_tag("b", "1", false)]);
    assert_eq!(world.digests(), "00");
    world.outcome_of(&[with_tag("a", "1", true), with_tag("b", "2", false)]);
    assert_eq!(world.digests(), "11");
}

#[test]
#[ignore = "slow: cargo xtask long"]
fn no_store_entry_grows_with_the_specs_of_a_stack_and_none_outlives_it() {
    let mut world = ServicesFixture::new(&[]);
    let stack = |n: usize, cmd: &str| (0..n).map(|n| service(&format!("a{n}"), cmd, &[])).collect();
    assert!(matches!(world.deploy(stack(SERVICES_MAX + 1, "x"), false), Err(ChangeError::Invalid(_))));
    (0..5).for_each(|n| _ = world.deploy(stack(40, &n.to_string().repeat(50_000)), false).unwrap());
    world.restart();
    assert!(world.stored.values().all(|it| it.len() < 400_000));
    assert!(world.stack().revisions().len() < 5);
    (0..40).for_each(|n| world.remove(&format!("/s/a{n}")));
    assert_eq!(world.stored.keys().find(|it| it.starts_with("/s")), None);
}

#[test]
fn no_scaling_brings_back_the_old_version_on_changed_data() {
    for counts in [[2, 1], [0, 1]] {
        let mut world = running(&[service("db", "old", &[])]);
        assert!(matches!(
            kept_because(world.outcome_of(&[service("db", "crash", &[])])),
            NoRollback::ChangedData(_)
        ));
        for n in counts {
            world.change("/s/db", Cause::Scale, |it| it.instances = n).unwrap();
            world.run(60);
            assert_eq!(world.stack().rollback_target().map(|it| it.number), Some(1));
        }
        assert_eq!((world.n_launches("old"), world.services.all[&id("/s/db")].status.wanted), (1, 1));
    }
}

#[test]
fn a_command_with_a_changed_template_and_its_volume_keeps_that_template() {
    let job = |cmd: &str| {
        let mut job = service("job", cmd, &[]);
        job["extensions"]["volumes"] = json!({"/data": {"name": "data"}});
        job["extensions"]["lifecycle"]["schedule"] = json!({"cron": "@yearly"});
        job
    };
    let mut world = running(&[job("finish 1"), service("web", "old", &[])]);
    world.deploy(json!([job("finish 2"), service("web", "crash", &[])]), false).unwrap();
    world.request(Request { beside: Some(id("/s/job")), ..Request::default() }).unwrap();
    world.run(60);
    let outcome = world.services.outcome(world.stack(), 2).unwrap();
    assert!(matches!(outcome, Outcome::RolledBack { kept, .. } if kept.contains("/s/job")));
}

#[test]
fn an_interrupted_one_off_fails_and_does_not_run_again() {
    let stack = |init, web| [service("init", init, &[]), service("web", web, &["init"])];
    for state in [TaskState::TaskUnreachable, TaskState::TaskGone, TaskState::TaskKilled] {
        let mut world = running(&stack("finish", "web 1"));
        world.deploy(json!(stack("migrate", "web 2")), true).unwrap();
        world.run(5);
        let task = world.task_ids().into_iter().find(|it| it.starts_with("s_init")).unwrap();
        world.send_status(&task, state);
        world.tasks.remove(&task);
        world.run(60);
        assert_eq!((world.commands(), world.n_launches("migrate")), (vec!["web 1"], 1), "{state:?}");
        let outcome = world.services.outcome(world.stack(), 2).unwrap();
        assert!(matches!(outcome, Outcome::RolledBack { applied, .. } if applied.contains("/s/init")));
    }
}

#[test]
fn a_lost_volume_stops_deploys_until_it_is_abandoned_and_then_the_migration_runs() {
    let stack = [service("db", "db", &[]), service("init", "finish", &["db"])];
    let mut world = ServicesFixture::new(&["a"]);
    let empty = world.agents.clone();
    assert_eq!(world.outcome_of(&stack), Outcome::Good);
    let (task_id, state) =
        (named_volumes::volume_ids(&world)[0].as_str().into(), TaskState::TaskGoneByOperator);
    world.agents = empty;
    world.send_status(&world.task_ids()[0], state);
    let status =
        TaskStatus { task_id, agent_id: Some("a".into()), state: state as i32, ..TaskStatus::default() };
    world.services.status(&status, world.now);
    world.act();
    world.restart();
    world.run(60);
    assert!(world.tasks.is_empty());
    let advice = "mesos volumes abandon /s/db";
    assert!(world.services.problems(world.now).iter().any(|it| it.detail.contains(advice)));
    assert!(world.deploy(json!(stack), true).unwrap_err().to_string().contains(advice));

    world.request(world.services.abandon_request(&id("/s/db")).unwrap()).unwrap();
    // With a machine less, there may be no room before the deadline. A rollback would then skip the migration.
    let agents = std::mem::replace(&mut world.agents, [("a".to_owned(), Vec::new())].into());
    world.restart();
    world.run(900);
    assert_eq!(world.services.stacks[&id("/s")].latest().cause, Cause::Restart);
    world.agents = agents;
    world.deploy(json!(stack), true).unwrap();
    world.run(60);
    assert_eq!(Vec::from_iter(world.launched.iter().map(command_of)), ["db", "finish", "db", "finish"]);
    assert_eq!((world.outcome_of(&stack), world.services.problems(world.now)), (Outcome::Good, vec![]));
}

#[test]
fn the_migration_runs_again_when_the_volume_of_an_instance_is_abandoned() {
    let mut db = database("db", 1);
    db["id"] = "/s/db".into();
    let stack = [db, service("init", "finish", &["db"])];
    let mut world = ServicesFixture::new(&["a"]);
    let empty = world.agents.clone();
    assert_eq!(world.outcome_of(&stack), Outcome::Good);
    world.agents = empty;
    let (task_id, state) = (world.task_ids()[0].clone(), TaskState::TaskGoneByOperator);
    world.send_status(&task_id, state);
    world.run(60);
    world.services.abandon_outside_teams(|_| false, world.now);
    world.run(60);
    assert_eq!(Vec::from_iter(world.launched.iter().map(command_of)), ["db", "finish", "db", "finish"]);
}

#[test]
fn outside_teams_a_lost_volume_starts_empty_and_only_its_migration_runs_again() {
    let mut unrelated = service("init", "finish", &[]);
    unrelated["id"] = "/s/unrelated".into();
    let stack = [service("db", "db", &[]), service("init", "finish", &["db"]), unrelated];
    let mut world = ServicesFixture::new(&["a"]);
    let empty = world.agents.clone();
    assert_eq!(world.outcome_of(&stack), Outcome::Good);
    let (task_id, state) =
        (named_volumes::volume_ids(&world)[0].as_str().into(), TaskState::TaskGoneByOperator);
    world.agents = empty;
    world.launched.clear();
    world.send_status(&world.task_ids()[0], state);
    let status =
        TaskStatus { task_id, agent_id: Some("a".into()), state: state as i32, ..TaskStatus::default() };
    world.services.status(&status, world.now);
    world.act();
    world.run(60);
    world.services.abandon_outside_teams(|_| false, world.now);
    world.run(60);
    assert_eq!(Vec::from_iter(world.launched.iter().map(command_of)), ["db", "finish"]);
    let problems = world.services.problems(world.now);
    assert!(problems.iter().any(|it| it.summary.contains("lost its data")), "{problems:?}");
}
