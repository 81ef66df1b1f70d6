//! Volumes that belong to a group.

use super::*;

pub(super) fn app(name: &str, cmd: &str, volumes: &[&str]) -> Value {
    let mounts: BTreeMap<_, _> = volumes.iter().map(|it| (format!("/{it}"), json!({"name": it}))).collect();
    json!({"id": format!("/shop/{name}"), "cmd": cmd, "extensions": {"volumes": mounts}})
}

fn on(host: &str, mut app: Value) -> Value {
    app["constraints"] = json!([["hostname", "IS", host]]);
    app
}

fn deploy(world: &mut ServicesFixture, apps: Value) {
    world.update(apps).unwrap();
    world.settle();
}

/// Returns the persistence IDs on all agents.
pub(super) fn volume_ids(world: &ServicesFixture) -> Vec<String> {
    world
        .agents
        .values()
        .flatten()
        .filter_map(crate::core::volumes::persistence_id)
        .map(str::to_owned)
        .collect()
}

fn hosts(world: &ServicesFixture) -> Vec<&str> {
    world.tasks.values().map(|it| it.agent.as_str()).collect()
}

/// Returns a cluster whose database runs on agent `a`, and the database's task ID.
fn with_database() -> (ServicesFixture, String) {
    let mut world = ServicesFixture::new(&["a", "b"]);
    deploy(&mut world, json!([app("db", "1", &["x"])]));
    assert_eq!(hosts(&world), ["a"]);
    let task = world.tasks.keys().next().unwrap().clone();
    (world, task)
}

#[test]
fn apps_that_volumes_connect_run_on_an_agent_that_suits_them_all() {
    let mut world = ServicesFixture::new(&["a", "b", "c"]);
    deploy(
        &mut world,
        json!([app("one", "1", &["x"]), app("two", "1", &["x", "y"]), on("b", app("three", "1", &["y"]))]),
    );
    assert_eq!((hosts(&world), volume_ids(&world).len()), (vec!["b"; 3], 2));
    deploy(&mut world, json!([on("c", app("four", "1", &["z"]))]));
    assert!(matches!(world.update(json!([app("five", "1", &["x", "z"])])), Err(ChangeError::Invalid(_))));
}

#[test]
fn a_volume_outlives_its_apps_until_it_is_destroyed() {
    let (mut world, _) = with_database();
    let before = volume_ids(&world);
    world.remove("/shop/db");
    world.settle();
    world.restart();
    deploy(&mut world, json!([app("pg", "1", &[])]));
    deploy(&mut world, json!([app("pg", "1", &["x"])]));
    assert_eq!((hosts(&world), volume_ids(&world)), (vec!["a"], before.clone()));
    assert!(world.services.destroy_named_volume(&before[0], world.now).is_err());
    deploy(&mut world, json!([app("pg", "1", &[])]));
    world.services.destroy_named_volume(&before[0], world.now).unwrap();
    world.settle();
    assert!(world.agents["a"].iter().all(|it| it.reservations.is_empty()));
}

#[test]
fn a_writer_starts_only_after_its_predecessor_has_terminated() {
    for is_partitioned in [false, true] {
        let (mut world, old) = with_database();
        if is_partitioned {
            world.send_status(&old, TaskState::TaskUnreachable);
        }
        world.update(json!([app("db", "2", &["x"])])).unwrap();
        assert!((0..3).all(|_| world.offer().is_empty()));
        world.restart();
        assert!(world.offer().is_empty());
        world.send_status(&old, TaskState::TaskKilled);
        world.settle();
        assert_eq!((world.commands(), hosts(&world)), (vec!["2"], vec!["a"]));
    }
}

#[test]
fn a_renamed_writer_waits_for_the_instance_with_its_former_name() {
    let changed = |key: &str, value: Value| {
        let mut db = app("db", "1", &["x"]);
        db[key] = value;
        Some(db)
    };
    let mut reader = changed("dependencies", json!(["/shop/pg"]));
    reader.iter_mut().for_each(|it| it["extensions"]["volumes"]["/x"]["readOnly"] = json!(true));
    for former in [None, changed("instances", json!(0)), reader] {
        let (mut world, old) = with_database();
        let is_removed = former.is_none();
        if is_removed {
            world.remove("/shop/db");
        }
        world.update(Value::from_iter(former.into_iter().chain([app("pg", "2", &["x"])]))).unwrap();
        assert!((0..3).all(|_| world.offer().is_empty()));
        if !is_removed {
            world.remove("/shop/db");
        }
        world.send_status(&old, TaskState::TaskKilled);
        world.settle();
        assert_eq!(world.commands(), ["2"]);
    }
}

#[test]
fn a_lost_creation_is_repeated() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([app("db", "1", &["x"])])).unwrap();
    assert!(!world.answer("a").is_empty());
    world.act();
    world.restart();
    assert!(world.offer().is_empty());
    world.settle();
    assert_eq!((hosts(&world), volume_ids(&world).len()), (vec!["a"], 1));
}

#[test]
fn an_app_follows_its_volume_to_a_new_agent_id() {
    let (mut world, task) = with_database();
    let before = volume_ids(&world);
    world.send_status(&task, TaskState::TaskUnreachable);
    world.tasks.clear();
    let resources = world.agents.remove("a").unwrap();
    world.agents.insert("c".to_owned(), resources);
    world.settle();
    assert_eq!((hosts(&world), volume_ids(&world)), (vec!["c"], before));
}

#[test]
fn a_new_agent_without_the_volume_is_told_from_the_previous_agent_of_its_host() {
    for state in [TaskState::TaskGone, TaskState::TaskUnreachable] {
        let (mut world, task) = with_database();
        world.send_status(&task, state);
        world.services.forget_agent("a");
        let is_told = |world: &ServicesFixture| {
            world.services.problems(world.now).iter().all(|it| it.detail.contains("previous agent of a"))
        };
        assert!(!is_told(&world));
        let empty = Offer { agent_id: "new".into(), ..offer("a", "", "cpus:9;mem:999;disk:9999") };
        assert!(world.services.offer(&empty, world.now, Uuid::nil).is_empty());
        assert!(is_told(&world) && world.services.problems(world.now).len() == 1);
    }
}

#[test]
fn a_drain_stops_a_database_last_and_reports_that_at_once() {
    let (mut world, task) = with_database();
    let b = world.agents.remove("b").unwrap();
    deploy(&mut world, json!([app("web", "2", &[])]));
    world.agents.insert("b".to_owned(), b);
    let drain = |world: &mut ServicesFixture| {
        let vacating_agents = [("a".to_owned(), mesos_api::vacate::VacateReason::Drain)].into();
        let request = mesos_api::problems::ProblemRequest { vacating_agents, ..Default::default() };
        world.services.observe_agents(request, world.now);
        world.act();
        world.services.problems(world.now).iter().any(|it| it.grace_secs == 0 && it.summary.contains("drain"))
    };
    assert!(!drain(&mut world));
    world.agents.remove("a");
    world.settle();
    assert_eq!((hosts(&world), world.tasks[&task].is_withdrawn), (vec!["a", "b"], false));
    assert!(drain(&mut world));
    world.settle();
    assert!(drain(&mut world) && hosts(&world) == ["b"]);
}

#[test]
fn only_the_volume_of_a_gone_agent_can_be_abandoned() {
    let (mut world, task) = with_database();
    world.agents.remove("a");
    world.send_status(&task, TaskState::TaskGone);
    world.settle();
    let (probe, _) = world.services.named_volume_probes(world.now).pop_first().unwrap();
    for (state, expected) in [(TaskState::TaskUnknown, vec![]), (TaskState::TaskGoneByOperator, vec!["b"])] {
        let status = TaskStatus {
            task_id: probe.as_str().into(),
            agent_id: Some("a".into()),
            state: state as i32,
            ..TaskStatus::default()
        };
        world.services.status(&status, world.now);
        world.settle();
        assert!(hosts(&world).is_empty());
        if let Some(request) = world.services.abandon_request(&id("/shop/db")) {
            world.request(request).unwrap();
            world.settle();
        }
        assert_eq!(hosts(&world), expected);
    }
    assert_eq!(world.services.all[&id("/shop/db")].status.data_loss.as_ref().unwrap().host, "a");
}

#[test]
fn a_waiting_service_asks_about_all_volumes_that_pin_it() {
    let mut world = ServicesFixture::new(&["a"]);
    let mut db = app("db", "1", &["x", "y"]);
    deploy(&mut world, json!([db]));
    db["instances"] = 0.into();
    deploy(&mut world, json!([db]));
    let mut expected = volume_ids(&world);
    expected.sort();
    world.agents.remove("a");
    deploy(&mut world, json!([app("restore", "1", &["x"])]));
    let probes = world.services.named_volume_probes(world.now.after_secs(60));
    assert_eq!(Vec::from_iter(probes.into_iter().map(|(id, _)| id)), expected);
}

#[test]
fn an_anonymous_volume_is_not_shared_by_scaling() {
    let mut world = ServicesFixture::new(&["a"]);
    let mut db = app("db", "1", &["x"]);
    db["extensions"]["volumes"]["/x"]["anonymous"] = true.into();
    deploy(&mut world, json!([db]));
    db["instances"] = 2.into();
    assert!(matches!(world.update(json!([db])), Err(ChangeError::Invalid(_))));
}

#[test]
fn a_constraint_cannot_move_an_app_away_from_its_volume() {
    let mut world = ServicesFixture::new(&["a", "b"]);
    deploy(&mut world, json!([on("a", app("db", "1", &["x"]))]));
    let moved = world.update(json!([on("b", app("db", "2", &["x"]))]));
    assert!(matches!(moved, Err(ChangeError::Invalid(_))));
    deploy(&mut world, json!([on("b", app("db", "3", &["y"]))]));
    assert_eq!(world.commands(), ["3"]);
}

#[test]
fn an_agent_cannot_report_on_the_task_of_another_agent_or_choose_what_is_probed() {
    let (mut world, task) = with_database();
    let status = TaskStatus {
        task_id: task.as_str().into(),
        agent_id: Some("b".into()),
        state: TaskState::TaskGoneByOperator as i32,
        ..TaskStatus::default()
    };
    world.services.status(&status, world.now);
    let managed = &world.services.all[&id("/shop/db")];
    let mut instance = managed.instances.values().next().unwrap().clone();
    assert!(instance.is_running());

    (instance.host, instance.agent_address) = ("172.29.0.4".to_owned(), Some([10, 0, 0, 7].into()));
    let probed =
        check_address(crate::spec::PortRef::Number(80), &managed.latest_spec().template.network, &instance);
    assert_eq!(probed, Some(("10.0.0.7".to_owned(), 80)));
}

#[test]
fn changed_files_are_refused_for_as_long_as_the_volume_that_they_filled_exists() {
    let mut world = ServicesFixture::new(&["a"]);
    let ship = |world: &mut ServicesFixture, data: &str| {
        let mut services = specs(json!([app("site", "1", &["x"])]));
        let files = json!({"/x": {"entries": {"index": {"data": data, "mode": 0o644}}}});
        services
            .values_mut()
            .flatten()
            .for_each(|it| it.template.files = serde_json::from_value(files.clone()).unwrap());
        let result = world.request(Request { services, ..Request::default() });
        world.settle();
        result.map_err(|error| error.to_string())
    };
    for _ in 0..2 {
        ship(&mut world, "djE=").unwrap();
        assert!(ship(&mut world, "djI=").unwrap_err().contains("have changed since they filled /shop/x"));
        world.remove("/shop/site");
        world.settle();
        assert!(ship(&mut world, "djI=").is_err());
    }
}

#[test]
fn a_volume_whose_agent_returns_after_it_was_gone_is_attached_again() {
    let (mut world, task) = with_database();
    let (before, resources) = (volume_ids(&world), world.agents.remove("a").unwrap());
    world.send_status(&task, TaskState::TaskGoneByOperator);
    let others = std::mem::take(&mut world.agents);
    let status = TaskStatus {
        task_id: before.first().unwrap().as_str().into(),
        agent_id: Some("a".into()),
        state: TaskState::TaskGoneByOperator as i32,
        ..TaskStatus::default()
    };
    world.services.status(&status, world.now);
    assert!(world.services.all[&id("/shop/db")].status.data_loss.is_some());
    world.agents = others.into_iter().chain([("a2".to_owned(), resources)]).collect();
    world.settle();
    assert_eq!((hosts(&world), volume_ids(&world)), (vec!["a2"], before));
    assert!(world.services.all[&id("/shop/db")].status.data_loss.is_none());
}

#[test]
fn a_larger_size_is_refused_with_the_way_to_get_it() {
    let mut world = ServicesFixture::new(&["a"]);
    let mut db = app("db", "1", &["x"]);
    deploy(&mut world, json!([db]));
    db["extensions"]["volumes"]["/x"]["size"] = json!(5000);
    let why = format!("{:?}", world.update(json!([db])).unwrap_err());
    assert!(why.contains("`mesos volumes destroy a /shop/x`"), "{why}");
}

#[test]
fn an_upgrade_that_began_while_the_machine_was_unreachable_continues_when_it_returns() {
    let resident = |cmd| database(cmd, 1);
    for spec in [|cmd| app("db", cmd, &["data"]), resident] {
        let mut world = ServicesFixture::new(&["a"]);
        deploy(&mut world, json!([spec("old")]));
        let task = world.task_ids().remove(0);
        world.unreachable_agents.insert("a".to_owned());
        world.send_status(&task, TaskState::TaskUnreachable);
        world.update(json!([spec("new")])).unwrap();
        world.unreachable_agents.clear();
        world.send_status(&task, TaskState::TaskRunning);
        world.services.tick(world.now);
        world.settle();
        assert_eq!(world.commands(), ["new"]);
    }
}

#[test]
fn another_stack_mounts_an_existing_volume_and_neither_creates_nor_abandons_it() {
    let backup = |path: &str| {
        let mount = json!({"name": path, "readOnly": true});
        json!([{"id": "/backup/save", "cmd": "save", "extensions": {"volumes": {"/data": mount}}}])
    };
    let (mut world, _) = with_database();
    assert!(matches!(world.update(backup("/shop/missing")), Err(ChangeError::Invalid(_))));
    deploy(&mut world, backup("/shop/x"));
    assert_eq!((hosts(&world), volume_ids(&world).len()), (vec!["a"; 2], 1));

    let volume = volume_ids(&world).remove(0);
    world.agents.remove("a");
    for task in world.task_ids() {
        world.send_status(&task, TaskState::TaskGone);
    }
    let status = TaskStatus {
        task_id: volume.as_str().into(),
        agent_id: Some("a".into()),
        state: TaskState::TaskGoneByOperator as i32,
        ..TaskStatus::default()
    };
    world.services.status(&status, world.now);
    assert!(world.services.abandon_request(&id("/backup/save")).is_none());
    assert!(world.services.abandon_request(&id("/shop/db")).is_some());
}
