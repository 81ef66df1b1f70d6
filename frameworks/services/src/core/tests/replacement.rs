//! The replacement rule, for each event that stops an instance.

use mesos_api::problems::ProblemRequest;
use mesos_api::vacate::VacateReason;

use super::*;

fn web(cmd: &str, instances: usize) -> Value {
    let update = json!({"onFailure": "continue"});
    json!({"id": "/web", "cmd": cmd, "instances": instances, "backoffSeconds": 0, "extensions": {"update": update}})
}

/// Deploys `app` on the agent `a`, and then adds the idle agent `b`.
fn deployed(app: Value) -> ServicesFixture {
    let mut world = ServicesFixture::new(&["a", "b"]);
    let idle = world.agents.remove_entry("b");
    world.update(json!([app])).unwrap();
    world.settle();
    world.agents.extend(idle);
    world
}

fn wait(world: &mut ServicesFixture, secs: u64) {
    world.now = world.now.after_secs(secs);
    world.services.tick(world.now);
    world.act();
}

/// Offers an agent until the scheduler has stopped waiting for better offers, and starts the launched tasks.
fn start_on(world: &mut ServicesFixture, agent: &str) -> Vec<String> {
    let mut launched = Vec::new();
    for secs in [0, 2, 2] {
        if world.services.all.values().any(|it| it.to_launch > 0) {
            wait(world, secs);
            let operations = world.answer(agent);
            world.act();
            launched.extend(world.apply_operations(agent, operations));
        }
    }
    launched.iter().for_each(|task| world.send_status(task, TaskState::TaskRunning));
    launched
}

/// Returns `COMMAND@AGENT` for each published instance.
fn published(world: &ServicesFixture) -> Vec<String> {
    let managed = world.services.all.values().next().unwrap();
    let instances = managed.instances.values().filter(|it| managed.is_published(it));
    let tasks = instances.map(|it| &world.tasks[&it.task_id()]);
    tasks.map(|it| format!("{}@{}", it.info.command.as_ref().unwrap().value(), it.agent)).collect()
}

fn confirm(world: &mut ServicesFixture) {
    let ids: Vec<_> = world.services.owners.keys().cloned().collect();
    world.services.withdrawals_confirmed(ids.iter().map(InstanceId::as_str), world.now);
}

fn vacate(world: &mut ServicesFixture, agent: &str, reason: VacateReason) {
    let report =
        ProblemRequest { vacating_agents: [(agent.to_owned(), reason)].into(), ..Default::default() };
    world.services.observe_agents(report, world.now);
    world.act();
}

#[test]
fn every_replacement_starts_waits_withdraws_waits_and_stops() {
    for reason in [None, Some(VacateReason::Drain), Some(VacateReason::Maintenance)] {
        let mut world = deployed(web("v1", 1));
        match reason {
            Some(reason) => vacate(&mut world, "a", reason),
            None => _ = world.update(json!([web("v2", 1)])).unwrap(),
        }
        assert_eq!(start_on(&mut world, "b").len(), 1);
        world.restart();
        wait(&mut world, 4);
        assert_eq!(published(&world), ["v1@a"]);
        wait(&mut world, 1);
        assert_eq!(published(&world), [if reason.is_some() { "v1@b" } else { "v2@b" }]);
        world.restart();
        wait(&mut world, 2);
        confirm(&mut world);
        assert_eq!((published(&world).len(), world.killed().len()), (1, 0));
        wait(&mut world, 1);
        assert_eq!(world.killed().len(), 1);
    }
}

#[test]
fn a_scale_down_withdraws_first_and_does_not_wait_forever_for_routers() {
    let mut world = deployed(web("v1", 2));
    world.update(json!([web("v1", 1)])).unwrap();
    wait(&mut world, 5);
    assert_eq!((published(&world).len(), world.killed().len()), (1, 0));
    wait(&mut world, 1);
    assert_eq!(world.killed().len(), 1);
}

#[test]
fn a_crashing_version_gets_no_traffic_and_a_dead_old_instance_is_restored() {
    let mut world = deployed(web("v1", 2));
    let old = world.tasks.keys().next().unwrap().clone();
    let mut crashing = web("v2", 3);
    crashing["backoffSeconds"] = json!(100);
    world.update(json!([crashing])).unwrap();
    for task in start_on(&mut world, "b") {
        wait(&mut world, 1);
        assert_eq!(published(&world), ["v1@a"; 2]);
        world.send_status(&task, TaskState::TaskFailed);
    }
    world.send_status(&old, TaskState::TaskKilled);
    assert_eq!(start_on(&mut world, "b").len(), 1, "the backoff of v2 does not delay v1");
    wait(&mut world, 5);
    assert_eq!(published(&world), ["v1@a", "v1@b"]);

    vacate(&mut world, "a", VacateReason::Drain);
    start_on(&mut world, "b");
    wait(&mut world, 5);
    assert_eq!(published(&world), ["v1@b"; 2]);
}

#[test]
fn the_first_instance_is_published_at_once_but_must_stay_up_for_its_deployment() {
    let mut world = ServicesFixture::new(&["a"]);
    world.update(json!([web("v1", 1)])).unwrap();
    start_on(&mut world, "a");
    wait(&mut world, 1);
    assert_eq!((published(&world).len(), world.services.unfinished.len()), (1, 1));
    wait(&mut world, 5);
    assert!(world.services.unfinished.is_empty());
}

#[test]
fn a_failed_check_restarts_the_minimum_healthy_time() {
    let mut world = deployed(web("v1", 1));
    let mut checked = web("v2", 1);
    checked["healthChecks"] = json!([{"gracePeriodSeconds": 0}]);
    world.update(json!([checked])).unwrap();
    let task = start_on(&mut world, "b").remove(0);
    for failure in [None, Some("503".to_owned()), None] {
        world.services.record_health(&task, 0, failure, world.now);
        wait(&mut world, 4);
        assert_eq!(published(&world), ["v1@a"]);
    }
    wait(&mut world, 1);
    assert_eq!(published(&world), ["v2@b"]);
}

#[test]
fn a_drain_without_room_keeps_the_last_instance() {
    let mut world = deployed(web("v1", 1));
    vacate(&mut world, "a", VacateReason::Drain);
    wait(&mut world, 100);
    assert_eq!(published(&world), ["v1@a"]);
    let problem = world.services.problems(world.now).remove(0);
    assert_eq!((&*problem.summary, problem.needs.is_some()), ("cannot move off a", true));
}

#[test]
fn a_drain_without_room_stops_one_instance_to_make_room() {
    let mut world = deployed(web("v1", 3));
    vacate(&mut world, "a", VacateReason::Drain);
    wait(&mut world, 29);
    assert_eq!(published(&world).len(), 3);
    wait(&mut world, 1);
    wait(&mut world, 10);
    assert_eq!((published(&world).len(), world.killed().len()), (2, 1));
}

#[test]
fn an_instance_with_volumes_stops_for_a_drain_but_not_for_a_maintenance_window() {
    for (reason, n_killed) in [(VacateReason::Drain, 1), (VacateReason::Maintenance, 0)] {
        let mut world = deployed(database("v1", 1));
        vacate(&mut world, "a", reason);
        wait(&mut world, 6);
        assert_eq!((start_on(&mut world, "b").len(), world.killed().len()), (0, n_killed));
    }
}

#[test]
fn traffic_avoids_an_absent_agent_unless_nothing_else_serves() {
    let mut world = deployed(web("v1", 1));
    world.update(json!([web("v1", 2)])).unwrap();
    start_on(&mut world, "b");
    wait(&mut world, 5);
    for (absent, n_published) in [(&["a"][..], 1), (&["a", "b"], 2), (&[], 2)] {
        for _ in 0..5 {
            let absent_agents = absent.iter().map(ToString::to_string).collect();
            world.services.observe_agents(ProblemRequest { absent_agents, ..Default::default() }, world.now);
        }
        world.act();
        assert_eq!((published(&world).len(), world.killed().len()), (n_published, 0));
    }
}

#[test]
fn an_old_instance_frees_a_fixed_port_that_no_other_agent_has() {
    let fixed = |cmd| {
        let mut app = web(cmd, 1);
        app["requirePorts"] = json!(true);
        app["portDefinitions"] = json!([{"port": 80}]);
        app
    };
    let mut world = deployed(fixed("v1"));
    let taken = offer("a", "", "cpus:9;mem:9000;disk:9000;ports:[81-90]").resources;
    let free = world.agents.insert("a".to_owned(), taken).unwrap();
    world.update(json!([fixed("v2")])).unwrap();
    assert!(start_on(&mut world, "a").is_empty());
    wait(&mut world, 6);
    wait(&mut world, 6);
    let old = world.killed().remove(0);
    world.send_status(&old, TaskState::TaskKilled);
    world.agents.insert("a".to_owned(), free);
    start_on(&mut world, "a");
    assert_eq!(published(&world), ["v2@a"]);
}

#[test]
fn a_drain_never_runs_a_singleton_twice() {
    for (minimum, at_most_once) in [(0, None), (1, Some(true))] {
        let mut singleton = web("v1", 1);
        singleton["upgradeStrategy"] = json!({"minimumHealthCapacity": minimum, "maximumOverCapacity": 0});
        singleton["extensions"]["lifecycle"] = json!({"atMostOnce": at_most_once});
        let mut world = deployed(singleton);
        assert!(world.services.all.values().all(|it| it.latest_spec().needs_lease()));
        vacate(&mut world, "a", VacateReason::Drain);
        wait(&mut world, 6);
        assert_eq!((start_on(&mut world, "b").len(), world.killed().len()), (0, 1));
    }
}

#[test]
fn a_move_continues_if_its_agent_is_missing_after_a_failover() {
    let mut world = deployed(web("v1", 1));
    vacate(&mut world, "a", VacateReason::Maintenance);
    start_on(&mut world, "b");
    world.restart();
    let report = ProblemRequest { absent_agents: ["a".to_owned()].into(), ..Default::default() };
    world.services.observe_agents(report, world.now);
    world.settle();
    assert_eq!(published(&world), ["v1@b"]);
}
