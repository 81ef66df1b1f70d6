//! Schedulers whose entries are older than their tasks.

use mesos_api::v1::master::response::get_agents::Agent;
use mesos_api::v1::{self, AgentInfo};

use super::*;
use mesos_host::Consequence::{self, *};
use mesos_host::{Difference, Inventory};

/// Compares the stored entries with the agents, and commits the writes. Returns the sorted differences.
pub(super) fn differences(world: &mut ServicesFixture) -> Vec<Difference> {
    let agent = |(id, resources): (&String, &Vec<v1::Resource>)| {
        let agent_info =
            AgentInfo { id: Some(id.as_str().into()), hostname: id.clone(), ..AgentInfo::default() };
        (id.clone(), Agent { agent_info, total_resources: resources.clone(), ..Agent::default() })
    };
    let agents: Vec<_> =
        world.agents.iter().filter(|(id, _)| !world.unreachable_agents.contains(*id)).map(agent).collect();
    let task = |Running { info, .. }: &Running| v1::Task {
        task_id: info.task_id.clone(),
        resources: info.resources.clone(),
        agent_id: info.agent_id.clone(),
        labels: info.labels.clone(),
        state: TaskState::TaskRunning as i32,
        ..v1::Task::default()
    };
    let tasks: Vec<_> = world.tasks.values().map(task).collect();
    let tasks = tasks.iter().map(|it| (it.task_id.as_str(), it)).collect();
    let inventory = Inventory {
        terminated: Vec::new(),
        tasks,
        agents: agents.iter().map(|(id, it)| (id.as_str(), it)).collect(),
        principal: "",
        now: world.now,
    };
    world.services = Services::load(world.stored.clone()).unwrap();
    let mut differences = world.services.compare(&inventory);
    world.act();
    differences.sort();
    differences
}

fn compare(world: &mut ServicesFixture) -> Vec<Consequence> {
    differences(world).iter().map(|it| it.consequence).collect()
}

fn deploy(world: &mut ServicesFixture, definitions: Value) {
    world.update(definitions).unwrap();
    world.settle();
}

#[test]
fn the_differences_predict_what_the_scheduler_does() {
    let app = |id: &str, cmd: &str| json!({"id": id, "cmd": cmd});
    let mut world = ServicesFixture::new(&["a"]);
    deploy(&mut world, json!([app("/same", "same"), app("/web", "v1"), app("/deleted", "deleted")]));
    assert_eq!(compare(&mut world), []);
    let backup = world.stored.clone();
    world.remove("/deleted");
    deploy(&mut world, json!([app("/web", "v2"), app("/new", "new")]));
    world.stored = backup;
    assert_eq!(compare(&mut world), [Kill, Replace, Start]);
    world.restart();
    world.settle();
    assert_eq!(world.commands(), ["deleted", "same", "v1"]);
    assert_eq!(compare(&mut world), []);
}

#[test]
fn a_redeployed_app_never_starts_the_version_of_the_backup() {
    let web = |cmd: &str, n: usize| json!([{"id": "/web", "cmd": cmd, "instances": n}]);
    for (cmd, expected) in [("v2", &[Start][..]), ("v3", &[Replace, Replace, Start])] {
        let mut world = ServicesFixture::new(&["a"]);
        deploy(&mut world, web("v1", 3));
        let backup = world.stored.clone();
        deploy(&mut world, web("v2", 2));
        world.services = Services::load(backup.clone()).unwrap();
        world.stored = backup;
        world.update(web(cmd, 3)).unwrap();
        assert_eq!(compare(&mut world), expected);
        world.restart();
        assert_eq!(world.services.all[&id("/web")].last_healthy(), None);
        world.offer();
        assert!(!world.commands().contains(&"v1"), "{:?}", world.commands());
        world.settle();
        assert_eq!(world.commands(), [cmd; 3]);
    }
}

fn in_stack(name: &str, cmd: &str) -> Value {
    let mut app = super::stacks::service(name, cmd, &[]);
    (app["networks"], app["extensions"]["network"]) =
        (json!([{"mode": "container/bridge"}]), json!({"stack": true}));
    app
}

#[test]
fn addresses_stay_with_the_tasks_whatever_the_order_of_deploys() {
    let addresses = |world: &ServicesFixture, name: &str| {
        let managed = &world.services.all[&id(name)];
        (
            managed.status.virtual_ip,
            Vec::from_iter(managed.instances.values().map(|it| (it.task_id(), it.overlay_ip))),
        )
    };
    let mut world = ServicesFixture::new(&["a"]);
    for name in ["x", "y"] {
        world.deploy(json!([in_stack(name, name)]), false).unwrap();
        world.run(30);
    }
    let before = ["/s/x", "/s/y"].map(|it| addresses(&world, it));
    (world.services, world.stored) = Default::default();
    for name in ["new", "y", "x"] {
        world.deploy(json!([in_stack(name, name)]), false).unwrap();
    }
    assert_eq!(compare(&mut world), [Start]);
    world.restart();
    world.run(30);
    assert_eq!(["/s/x", "/s/y"].map(|it| addresses(&world, it)), before);
    assert_eq!(BTreeSet::from_iter(world.services.used_addresses()).len(), 6);
}

#[test]
fn a_failed_deploy_after_a_restore_never_starts_the_database_of_the_backup() {
    for (cmd, has_crashed) in [("v2", false), ("v3", false), ("v2", true)] {
        let mut world = ServicesFixture::new(&["a"]);
        world.deploy(json!([in_stack("db", "v1")]), false).unwrap();
        world.run(30);
        let backup = world.stored.clone();
        world.deploy(json!([in_stack("db", "v2")]), false).unwrap();
        world.run(30);
        world.services = Services::load(backup.clone()).unwrap();
        world.tasks.retain(|_, _| !has_crashed);
        (world.stored, world.digest) = (backup, None);
        world.deploy(json!([in_stack("db", cmd), in_stack("image", "x")]), false).unwrap();
        compare(&mut world);
        world.restart();
        world.run(90);
        assert_eq!(world.launched.iter().filter(|it| command_of(it) == "v1").count(), 1);
        assert_eq!(world.commands().contains(&"v2"), cmd == "v2" && !has_crashed);
    }
}

#[test]
fn a_canary_that_keeps_running_is_not_promoted() {
    let web = |cmd: &str| {
        let image = json!({"type": "MESOS", "docker": {"image": format!("web:{cmd}")}});
        json!([{"id": "/s/web", "cmd": cmd, "instances": 2, "container": image, "extensions": {"image": {}, "update": {"canaries": 1}}}])
    };
    let mut world = ServicesFixture::new(&["a"]);
    world.deploy(web("v1"), false).unwrap();
    world.run(30);
    let backup = world.stored.clone();
    world.deploy(web("v2"), false).unwrap();
    world.run(30);
    let tasks = world.task_ids();
    world.services = Services::load(backup.clone()).unwrap();
    world.stored = backup;
    world.deploy(web("v2"), false).unwrap();
    assert_eq!(compare(&mut world), []);
    world.restart();
    world.run(60);
    assert_eq!(tasks.len(), 3);
    assert_eq!(world.task_ids(), tasks);
}

#[test]
fn tasks_that_match_the_redeployed_stack_keep_running() {
    let stack = |version: &str| {
        let image = json!({"type": "MESOS", "docker": {"image": format!("web:{version}")}});
        let data = json!({"type": "MESOS", "volumes": [{"containerPath": "d", "mode": "RW", "persistent": {"size": 1}}]});
        json!([
            {"id": "/s/db", "cmd": format!("db {version}"), "extensions": {"volumes": {"/data": {"name": "data"}}}},
            {"id": "/s/own", "cmd": format!("own {version}"), "container": data},
            {"id": "/s/web", "cmd": "web", "instances": 2, "container": image, "networks": [{"mode": "container/bridge"}],
                "dependencies": ["/s/db"], "extensions": {"image": {}, "update": {}, "network": {"stack": true}}},
        ])
    };
    let addresses = |world: &ServicesFixture| BTreeSet::from_iter(world.services.used_addresses());
    let mut world = ServicesFixture::new(&["a"]);
    world.deploy(stack("1"), false).unwrap();
    world.run(60);
    let backup = world.stored.clone();
    world.digest = Some(2);
    world.deploy(stack("2"), false).unwrap();
    world.run(60);
    let before = (world.task_ids(), addresses(&world), world.launched.len());
    world.services = Services::load(backup.clone()).unwrap();
    (world.stored, world.digest) = (backup, None);
    world.deploy(stack("2"), false).unwrap();
    assert_eq!(compare(&mut world), []);
    world.restart();
    world.run(60);
    assert_eq!(
        (world.task_ids(), addresses(&world), world.launched.len()),
        before,
        "{:?}",
        Vec::from_iter(world.launched.iter().map(|it| &it.task_id))
    );
    assert_eq!(
        world.services.outcome(&world.services.stacks[&id("/s")], 2),
        Some(crate::stacks::Outcome::Good)
    );
}

#[test]
fn a_redeployed_app_adopts_the_volume_that_is_newer_than_the_backup() {
    let mut world = ServicesFixture::new(&["a"]);
    deploy(&mut world, json!([database("a", 1)]));
    let resources = world.agents.clone();
    world.stored.clear();
    assert_eq!(compare(&mut world), [Kill, Keep, Keep]);
    world.update(json!([database("b", 1)])).unwrap();
    assert_eq!(compare(&mut world), [Replace, Adopt, Adopt]);
    world.restart();
    world.settle();
    assert_eq!((world.commands(), &world.agents), (vec!["b"], &resources));
}

#[test]
fn an_instance_that_first_ran_after_the_backup_keeps_its_volume() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([database("a", 1)])).unwrap();
    let task = world.offer().remove(0);
    let (backup, resources) = (world.stored.clone(), world.agents.clone());
    world.send_status(&task, TaskState::TaskRunning);
    deploy(&mut world, json!([database("b", 1)]));
    world.stored = backup;
    assert_eq!(compare(&mut world), [Replace]);
    world.restart();
    world.settle();
    assert_eq!((world.commands(), &world.agents), (vec!["a"], &resources));
}

#[test]
fn a_pending_deletion_lists_the_volume_and_the_reservation() {
    let mut world = ServicesFixture::new(&["a"]);
    deploy(&mut world, json!([database("a", 1)]));
    world.remove("/db");
    assert_eq!(compare(&mut world), [Delete, Delete, Kill]);
}

#[test]
fn an_app_that_left_a_gone_agent_after_the_backup_stays_on_its_new_volume() {
    let mut world = ServicesFixture::new(&["a", "gone"]);
    world.unreachable_agents.insert("a".to_owned());
    deploy(&mut world, json!([database("a", 1)]));
    let (backup, task) = (world.stored.clone(), world.tasks.keys().next().unwrap().clone());
    world.unreachable_agents = ["gone".to_owned()].into();
    world.send_status(&task, TaskState::TaskGoneByOperator);
    world.services.abandon_outside_teams(|_| false, world.now);
    world.settle();
    let resources = world.agents.clone();
    world.stored = backup;
    assert_eq!(compare(&mut world), [Adopt, Adopt, Keep]);
    world.restart();
    world.settle();
    assert_eq!((world.commands(), &world.agents), (vec!["a"], &resources));
}

#[test]
fn the_replacement_of_an_instance_on_a_dead_agent_keeps_running() {
    let mut world = ServicesFixture::new(&["a", "dead"]);
    world.unreachable_agents.insert("a".to_owned());
    deploy(&mut world, json!([{"id": "/web", "cmd": "web", "instances": 2}]));
    let (backup, lost) = (world.stored.clone(), world.task_ids());
    world.unreachable_agents = ["dead".to_owned()].into();
    lost.iter().for_each(|task| world.send_status(task, TaskState::TaskGoneByOperator));
    world.settle();
    let replacements = world.task_ids();
    world.stored = backup;
    let listed = differences(&mut world);
    assert!(listed.len() == 2 && listed.iter().all(|it| it.object.ends_with(" on dead")), "{listed:?}");
    world.restart();
    world.settle();
    assert_eq!((replacements.len(), world.task_ids()), (2, replacements));
}

#[test]
fn an_instance_follows_its_volume_to_an_agent_id_that_is_newer_than_the_backup() {
    let mut world = ServicesFixture::new(&["old"]);
    deploy(&mut world, json!([database("a", 1)]));
    world.agents = [("a".to_owned(), world.agents["old"].clone())].into();
    world.tasks.clear();
    let resources = world.agents.clone();
    assert_eq!(compare(&mut world), [Start]);
    let agents: Vec<_> = world.services.resident_tasks(|_| true).map(|(_, agent)| agent).collect();
    assert_eq!(agents, ["a"]);
    world.restart();
    world.settle();
    assert_eq!((world.commands(), &world.agents), (vec!["a"], &resources));
}

#[test]
fn a_named_volume_that_is_newer_than_the_backup_is_adopted() {
    use super::named_volumes::{app, volume_ids};
    let mut world = ServicesFixture::new(&["a"]);
    deploy(&mut world, json!([app("db", "1", &["x"])]));
    assert_eq!(compare(&mut world), []);
    let before = volume_ids(&world);
    world.stored.clear();
    assert!(compare(&mut world).contains(&Adopt));
    world.restart();
    deploy(&mut world, json!([app("db", "2", &["x"])]));
    assert_eq!((world.commands(), volume_ids(&world)), (vec!["2"], before));
}

#[test]
fn a_return_to_an_older_named_volume_is_listed() {
    use super::named_volumes::app;
    let mut world = ServicesFixture::new(&["a"]);
    deploy(&mut world, json!([app("db", "1", &["old", "logs"])]));
    let backup = world.stored.clone();
    deploy(&mut world, json!([app("db", "2", &["new", "logs"])]));
    world.stored = backup;
    let replacement = |world: &mut ServicesFixture| {
        differences(world).into_iter().find(|it| it.consequence == Replace).unwrap().detail
    };
    let is_unused =
        |it: &Difference| it.object.contains("shop#new#") && it.detail.contains("no service mounts it");
    assert!(differences(&mut world).iter().any(is_unused));
    let detail = replacement(&mut world);
    assert!(
        detail.contains("without the data in the volume shop#new#") && !detail.contains("logs"),
        "{detail}"
    );

    world.update(json!([app("db", "2", &["new", "logs"])])).unwrap();
    assert_eq!(compare(&mut world), []);
}

#[test]
fn volumes_that_were_destroyed_after_the_backup_are_listed() {
    let mut world = ServicesFixture::new(&["a"]);
    let without_volumes = world.agents.clone();
    deploy(&mut world, json!([super::named_volumes::app("db", "1", &["x"]), database("a", 1)]));
    world.agents = without_volumes;
    world.tasks.clear();
    assert_eq!(compare(&mut world), [Lost, Lost, Start, Start]);
}

#[test]
fn a_migration_that_waits_for_its_database_is_listed() {
    let stack = |version: &str| {
        let once = json!({"lifecycle": {"restart": "no"}});
        json!([{"id": "/db", "cmd": version}, {"id": "/migrate", "cmd": "m", "env": {"V": version}, "dependencies": ["/db"], "extensions": once}])
    };
    let mut world = ServicesFixture::new(&["a"]);
    deploy(&mut world, stack("v1"));
    let migration = world.tasks.keys().find(|it| it.starts_with("migrate")).unwrap().clone();
    world.send_status(&migration, TaskState::TaskFinished);
    assert_eq!(compare(&mut world), []);
    world.update(stack("v2")).unwrap();
    assert!(
        differences(&mut world).iter().any(|it| it.consequence == Start && it.object == "service /migrate")
    );
}

#[test]
fn a_canary_that_was_rolled_back_after_the_backup_is_listed() {
    let web = |cmd: &str| json!([{"id": "/web", "cmd": cmd, "instances": 2, "extensions": {"update": {"canaries": 1, "minHealthySeconds": 0}}}]);
    let mut world = ServicesFixture::new(&["a"]);
    deploy(&mut world, web("v1"));
    deploy(&mut world, web("v2"));
    assert_eq!(world.commands(), ["v1", "v1", "v2"]);
    assert_eq!(compare(&mut world), []);
    world.tasks.retain(|_, it| it.info.command.as_ref().unwrap().value() == "v1");
    let listed = differences(&mut world);
    assert!(
        matches!(&listed[..], [it] if it.consequence == Start && it.detail.contains("canaries")),
        "{listed:?}"
    );
}

#[test]
fn a_global_app_that_was_removed_after_the_backup_is_listed() {
    let mut world = ServicesFixture::new(&["a"]);
    deploy(&mut world, json!([{"id": "/g", "cmd": "g", "extensions": {"lifecycle": {"global": true}}}]));
    assert_eq!(compare(&mut world), []);
    world.tasks.clear();
    assert_eq!(compare(&mut world), [Start]);
}

#[test]
fn a_scheduled_run_that_may_be_repeated_is_listed() {
    let lifecycle = json!({"restart": "no", "schedule": {"cron": "@hourly"}});
    let mut world = ServicesFixture::new(&["a"]);
    deploy(&mut world, json!([{"id": "/report", "cmd": "report", "extensions": {"lifecycle": lifecycle}}]));
    assert_eq!(compare(&mut world), []);
    world.now = world.now.after_secs(3600);
    assert_eq!(compare(&mut world), [Start]);
}
