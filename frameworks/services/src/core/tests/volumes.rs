//! Instances with persistent volumes.

use mesos_api::problems::Condition;

use super::*;

fn n_volumes(world: &ServicesFixture) -> usize {
    let resources = world.agents.values().flatten();
    resources.filter(|it| it.disk.as_ref().is_some_and(|disk| disk.persistence.is_some())).count()
}

#[test]
fn a_volume_waits_for_the_next_launch_of_its_instance() {
    let mut world = ServicesFixture::new(&["a", "b"]);
    world.update(json!([database("a", 2)])).unwrap();
    world.settle();
    assert_eq!((world.commands(), n_volumes(&world)), (vec!["a", "a"], 2));
    let service = &world.services.all[&id("/db")];
    assert_eq!(service.latest_spec().role(), Some("marathon"), "unreserved disk has no volumes");
    let before: Vec<_> = service.instances.keys().cloned().collect();
    let failed = world.tasks.keys().next().unwrap().clone();
    world.send_status(&failed, TaskState::TaskFailed);
    world.settle();
    world.update(json!([database("b", 2)])).unwrap();
    world.settle();
    assert_eq!((world.commands(), n_volumes(&world)), (vec!["b", "b"], 2));
    world.update(json!([database("b", 1)])).unwrap();
    world.settle();
    world.restart();
    world.update(json!([database("b", 2)])).unwrap();
    world.settle();
    assert_eq!((world.commands(), n_volumes(&world)), (vec!["b", "b"], 2));
    let after: Vec<_> = world.services.all[&id("/db")].instances.keys().cloned().collect();
    assert_eq!(after, before, "the instances are the same, with new tasks");
}

#[test]
fn volumes_are_deleted_with_their_app_or_on_request() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([database("a", 2)])).unwrap();
    world.settle();
    world.update(json!([database("a", 0)])).unwrap();
    world.settle();
    assert_eq!((world.tasks.len(), n_volumes(&world)), (0, 2));
    let wiped = world.services.all[&id("/db")].instances.keys().next().unwrap().clone();
    world.services.wipe(&wiped, world.now);
    world.act();
    world.settle();
    assert_eq!(n_volumes(&world), 1);
    world.remove("/db");
    world.settle();
    world.offer();
    assert_eq!(n_volumes(&world), 0);
    let is_reserved = world.agents["a"].iter().any(|it| !it.reservations.is_empty());
    assert!(!is_reserved, "everything is given back: {:?}", world.agents["a"]);
    assert!(world.services.all.is_empty());
}

#[test]
fn volumes_of_a_running_app_cannot_change() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([database("a", 1)])).unwrap();
    world.settle();
    let refused = world.update(json!([{"id": "/db", "cmd": "a"}]));
    assert!(
        matches!(&refused, Err(ChangeError::Invalid(why)) if why.details[0].path == "/template/mounts"),
        "{refused:?}"
    );
}

fn running_instances(world: &ServicesFixture) -> Vec<InstanceId> {
    let instances = world.services.all[&id("/db")].instances.values();
    instances.filter(|it| it.is_running()).map(|it| it.id.clone()).collect()
}

#[test]
fn an_instance_never_gets_the_volume_of_a_scaled_down_one() {
    for n_kept in 0..3 {
        let mut world = ServicesFixture::new(&["a"]);
        let deploy = |world: &mut ServicesFixture, cmd: &str, instances: usize| {
            world.update(json!([database(cmd, instances)])).unwrap();
            world.settle();
            running_instances(world)
        };
        let mut others = deploy(&mut world, "a", 3);
        let kept = vec![others.remove(n_kept)];
        others.iter().for_each(|other| world.services.kill(other, world.now));
        assert_eq!(deploy(&mut world, "a", 1), kept);
        let task = world.tasks.keys().next().unwrap().clone();
        world.send_status(&task, TaskState::TaskFailed);
        world.restart();
        world.settle();
        assert_eq!(running_instances(&world), kept, "after a failure");
        assert_eq!(deploy(&mut world, "b", 1), kept, "after an upgrade");
        deploy(&mut world, "b", 0);
        assert_eq!(deploy(&mut world, "b", 1), kept, "after a suspension");
        world.services.wipe(&kept[0], world.now);
        world.act();
        world.settle();
        let fresh = running_instances(&world);
        assert_eq!(fresh.len(), 1, "after a wipe");
        assert_ne!(fresh, kept, "after a wipe");
        assert!(!others.contains(&fresh[0]), "after a wipe");
        let all = deploy(&mut world, "b", 3);
        assert!(others.iter().all(|other| all.contains(other)), "scaling up uses the spare volumes");
    }
}

#[test]
fn an_instance_waits_for_its_agent_although_a_spare_volume_is_offered() {
    let mut world = ServicesFixture::new(&["a", "b"]);
    for instances in [2, 1] {
        let mut app = database("a", instances);
        app["constraints"] = json!([["hostname", "UNIQUE"]]);
        world.update(json!([app])).unwrap();
        world.settle();
    }
    let (task, agent) = world.tasks.iter().map(|(id, it)| (id.clone(), it.agent.clone())).next().unwrap();
    world.send_status(&task, TaskState::TaskFailed);
    world.unreachable_agents.insert(agent);
    world.settle();
    assert!(world.tasks.is_empty());
}

#[test]
fn a_volume_is_kept_if_the_first_update_is_task_finished() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([database("a", 1)])).unwrap();
    let first = world.offer().remove(0);
    world.send_status(&first, TaskState::TaskFinished);
    world.settle();
    assert_eq!(running_instances(&world), [instance::instance_of(&first)]);
}

#[test]
fn a_volume_is_kept_if_task_running_was_lost() {
    for state in [TaskState::TaskLost, TaskState::TaskGone, TaskState::TaskKilled, TaskState::TaskFailed] {
        let mut world = ServicesFixture::new(&["a", "b"]);
        world.update(json!([database("a", 1)])).unwrap();
        let first = world.offer().remove(0);
        world.send_status(&first, state);
        world.unreachable_agents.insert("a".to_owned());
        world.offer();
        world.settle();
        assert!(world.tasks.is_empty(), "{state:?}");
        world.unreachable_agents.clear();
        world.settle();
        assert_eq!(running_instances(&world), [instance::instance_of(&first)], "{state:?}");
    }
}

#[test]
fn an_instance_whose_volume_was_never_created_is_replaced() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([database("a", 1)])).unwrap();
    assert!(!world.answer("a").is_empty());
    world.act();
    world.restart();
    assert!(world.offer().is_empty(), "a single offer may be incomplete");
    world.settle();
    assert_eq!((running_instances(&world).len(), n_volumes(&world)), (1, 1));
}

/// Returns a cluster whose database runs on the agent `a`, and the database's task ID.
fn database_on_a() -> (ServicesFixture, String) {
    let mut world = ServicesFixture::new(&["a", "b"]);
    world.update(json!([database("a", 1)])).unwrap();
    world.settle();
    let task = world.tasks.keys().next().unwrap().clone();
    (world, task)
}

fn rename_a_to_c(world: &mut ServicesFixture) {
    let resources = world.agents.remove("a").unwrap();
    world.agents.insert("c".to_owned(), resources);
    world.tasks.clear();
}

fn send_agent_a_is_gone(world: &mut ServicesFixture, task: &str) {
    let state = TaskState::TaskGoneByOperator as i32;
    let status =
        TaskStatus { task_id: task.into(), state, agent_id: Some("a".into()), ..TaskStatus::default() };
    world.services.status(&status, world.now);
    world.act();
}

#[test]
fn an_instance_follows_its_volume_to_a_new_agent_id() {
    for state in [TaskState::TaskLost, TaskState::TaskUnreachable] {
        let (mut world, task) = database_on_a();
        world.send_status(&task, state);
        assert!(world.services.wanted_roles(world.now.after_secs(60)).contains("marathon"));
        rename_a_to_c(&mut world);
        world.settle();
        send_agent_a_is_gone(&mut world, &task);
        let (_, instance) = world.services.instance(&task).unwrap();
        assert_eq!((instance.is_running(), &*instance.host, n_volumes(&world)), (true, "c", 1));
        assert!(world.services.wanted_roles(world.now).is_empty());
    }
}

#[test]
fn the_volume_of_a_deleted_app_is_destroyed_under_a_new_agent_id() {
    let (mut world, task) = database_on_a();
    world.send_status(&task, TaskState::TaskLost);
    world.remove("/db");
    rename_a_to_c(&mut world);
    world.settle();
    assert_eq!(n_volumes(&world), 0);
}

#[test]
fn an_instance_on_a_gone_agent_is_replaced_once_it_is_abandoned_but_its_volume_is_not_destroyed() {
    for (state, has_team) in
        [(TaskState::TaskRunning, true), (TaskState::TaskUnreachable, true), (TaskState::TaskKilled, false)]
    {
        let (mut world, task) = database_on_a();
        world.send_status(&task, state);
        assert_eq!(world.services.resident_tasks(|_| true).collect::<Vec<_>>(), [(task.clone(), "a")]);
        send_agent_a_is_gone(&mut world, &task);
        let agents = std::mem::replace(&mut world.agents, ServicesFixture::new(&["b"]).agents);
        world.tasks.clear();
        world.restart();
        world.settle();
        assert!(running_instances(&world).is_empty());
        assert!(
            world
                .services
                .problems(world.now)
                .iter()
                .any(|it| it.detail.contains("mesos volumes abandon /db"))
        );
        if has_team {
            world.request(world.services.abandon_request(&id("/db")).unwrap()).unwrap();
        } else {
            world.services.abandon_outside_teams(|_| false, world.now);
        }
        world.agents = agents;
        rename_a_to_c(&mut world);
        world.settle();
        assert!(world.services.instance(&task).is_none());
        assert_eq!((running_instances(&world).len(), n_volumes(&world)), (1, 2));
        assert_eq!(world.services.all[&id("/db")].status.data_loss.as_ref().unwrap().host, "a");
    }
}

#[test]
fn scaling_does_not_acknowledge_a_data_loss() {
    let (mut world, task) = database_on_a();
    world.update(json!([database("a", 0)])).unwrap();
    world.settle();
    send_agent_a_is_gone(&mut world, &task);
    world.agents = ServicesFixture::new(&["b"]).agents;
    for (cmd, is_reported) in [("a", true), ("b", false)] {
        world.update(json!([database(cmd, 1)])).unwrap();
        world.settle();
        world.services.abandon_outside_teams(|_| false, world.now);
        world.settle();
        let problems = world.services.problems(world.now);
        assert_eq!(problems.iter().any(|it| it.condition == Condition::DataLost), is_reported);
    }
}
