//! Spreading, GPU agents, host ports, global services, restart policies and dependency conditions.

use mesos_api::problems::ProblemRequest;

use super::*;

fn app(name: &str, instances: usize, lifecycle: Value) -> Value {
    let extensions = json!({"lifecycle": lifecycle, "update": {}});
    json!({"id": name, "cmd": name, "cpus": 1, "instances": instances, "extensions": extensions})
}

fn dependent(condition: &str) -> Value {
    let mut web = app("/web", 1, json!({"conditions": {"/init": condition}}));
    web["dependencies"] = json!(["/init"]);
    web
}

/// Offers `agents` in one batch after a search round, and starts the tasks. Agent names are single letters.
fn batch(world: &mut ServicesFixture, agents: &str) {
    world.services.next_search_round(world.now);
    let offered = |agent: String| Offer { resources: world.agents[&agent].clone(), ..offer(&agent, "", "") };
    let offers: Vec<_> = agents.chars().map(String::from).map(offered).collect();
    let responses = world.services.offers(&offers, world.now, || {
        world.n_ids += 1;
        Uuid::from_u128(world.n_ids)
    });
    world.act();
    for (offer, operations) in offers.iter().zip(responses) {
        for task in world.apply_operations(&offer.hostname, operations) {
            world.send_status(&task, TaskState::TaskRunning);
        }
    }
}

/// Returns a cluster whose agents the scheduler knows.
fn cluster() -> ServicesFixture {
    let mut world = ServicesFixture::new(&["a", "b", "c"]);
    batch(&mut world, "abc");
    world
}

fn hosts(world: &ServicesFixture) -> String {
    let mut hosts: Vec<_> = world.tasks.values().map(|it| it.agent.as_str()).collect();
    hosts.sort_unstable();
    hosts.concat()
}

fn exit_newest(world: &mut ServicesFixture, state: TaskState) {
    let task = world.tasks.keys().next_back().unwrap().clone();
    world.send_status(&task, state);
    world.settle();
}

#[test]
fn instances_spread_when_scaling_up_and_down() {
    let mut world = cluster();
    world.update(json!([app("/web", 2, json!({}))])).unwrap();
    world.settle();
    assert_eq!(hosts(&world), "aa");
    world.update(json!([app("/web", 6, json!({}))])).unwrap();
    batch(&mut world, "abc");
    world.settle();
    assert_eq!(hosts(&world), "aabbcc");
    world.update(json!([app("/web", 3, json!({}))])).unwrap();
    world.settle();
    assert_eq!(hosts(&world), "abc");
}

#[test]
fn the_share_of_a_late_agent_is_held_back_briefly() {
    let mut world = cluster();
    world.update(json!([app("/web", 6, json!({}))])).unwrap();
    ["a", "a", "b"].into_iter().for_each(|agents| batch(&mut world, agents));
    assert_eq!(hosts(&world), "aabb");
    (0..5).for_each(|_| batch(&mut world, "ab"));
    assert_eq!(hosts(&world), "aaabbb");
    world.update(json!([app("/web", 8, json!({}))])).unwrap();
    batch(&mut world, "ab");
    assert_eq!(hosts(&world), "aaaabbbb", "a silent agent is waited for only once");
}

/// Runs one search round under a quota on CPUs, which goes to the first agent that is not excluded. If `offers_rest`, the
/// others offer what they have besides.
fn rationed_round(world: &mut ServicesFixture, offers_rest: bool) {
    world.services.next_search_round(world.now);
    let excluded: String = world.services.excluded_hosts(world.now).into_values().flatten().collect();
    let mut allowed: String = "abc".chars().filter(|agent| !excluded.contains(*agent)).collect();
    if !offers_rest {
        allowed.truncate(1);
    }
    let whole = world.agents.clone();
    for agent in allowed.chars().skip(1) {
        world.agents.get_mut(&agent.to_string()).unwrap().retain(|it| it.name != "cpus");
    }
    batch(world, &allowed);
    world.agents = whole;
}

#[test]
fn instances_spread_although_a_quota_hides_agents() {
    for offers_rest in [false, true] {
        let mut world = ServicesFixture::new(&["a", "b", "c"]);
        let report = ProblemRequest { has_quotas: true, n_active_agents: 3, ..ProblemRequest::default() };
        world.services.observe_agents(report, world.now);
        world.update(json!([app("/web", 3, json!({}))])).unwrap();
        (0..3).for_each(|_| rationed_round(&mut world, offers_rest));
        assert_eq!(hosts(&world), "abc");
        assert!(world.services.excluded_hosts(world.now).is_empty());
    }
}

#[test]
fn under_a_quota_only_repeated_small_offers_show_that_an_agent_is_full() {
    for (n_small, expected) in [(2, "ab"), (5, "aa")] {
        let mut world = ServicesFixture::new(&["a", "b"]);
        let report = ProblemRequest { has_quotas: true, n_active_agents: 2, ..ProblemRequest::default() };
        world.services.observe_agents(report, world.now);
        world.update(json!([app("/web", 2, json!({}))])).unwrap();
        batch(&mut world, "a");
        let whole = world.agents.clone();
        world.agents.get_mut("b").unwrap().retain(|it| it.name != "cpus");
        (0..n_small).for_each(|_| batch(&mut world, "b"));
        world.agents = whole;
        batch(&mut world, "a");
        batch(&mut world, "b");
        assert_eq!(hosts(&world), expected);
    }
}

#[test]
fn gpu_agents_take_only_what_fits_nowhere_else() {
    let mut world = ServicesFixture::new(&[]);
    for (agent, resources) in [("a", "cpus:9;gpus:1"), ("b", "cpus:3")] {
        world.agents.insert(
            agent.to_owned(),
            offer(agent, "", &format!("{resources};mem:9000;ports:[1-9]")).resources,
        );
    }
    batch(&mut world, "ab");
    world.update(json!([app("/web", 4, json!({}))])).unwrap();
    batch(&mut world, "a");
    assert_eq!(hosts(&world), "");
    batch(&mut world, "ab");
    assert_eq!(hosts(&world), "abbb");
}

#[test]
fn a_global_service_follows_the_agents_and_survives_a_wrong_constraint() {
    let mut world = cluster();
    let mut logs = app("/logs", 1, json!({"global": true}));
    world.update(json!([logs])).unwrap();
    world.settle();
    world.restart();
    world.agents.insert("d".to_owned(), world.agents["a"].clone());
    world.settle();
    assert_eq!(hosts(&world), "abcd");
    for (pattern, expected) in [("typo", "abcd"), ("b|d", "bd")] {
        logs["constraints"] = json!([["hostname", "LIKE", pattern]]);
        world.update(json!([logs])).unwrap();
        batch(&mut world, "abcd");
        world.settle();
        assert_eq!(hosts(&world), expected);
    }
    assert!(world.services.unfinished.is_empty());
}

#[test]
fn restarts_are_limited_across_failovers_but_lost_instances_are_replaced() {
    let mut world = cluster();
    let definition = json!([app("/web", 1, json!({"restart": "on-failure", "maxRestarts": 1}))]);
    world.update(definition.clone()).unwrap();
    world.settle();
    for (state, n_tasks) in [(TaskState::TaskFailed, 1), (TaskState::TaskGone, 1), (TaskState::TaskFailed, 0)]
    {
        exit_newest(&mut world, state);
        world.restart();
        world.settle();
        assert_eq!(world.tasks.len(), n_tasks);
    }
    assert_eq!(world.services.problems(world.now).len(), 1);
    world.update(definition).unwrap();
    world.settle();
    assert_eq!(world.tasks.len(), 1);
}

#[test]
fn a_new_version_that_fails_and_is_not_restarted_rolls_back() {
    let mut world = cluster();
    let mut web = app("/web", 1, json!({"restart": "no"}));
    world.update(json!([web])).unwrap();
    world.settle();
    (world.keep, web["cmd"]) = (1, json!("exit"));
    world.update(json!([web])).unwrap();
    batch(&mut world, "abc");
    exit_newest(&mut world, TaskState::TaskFailed);
    assert_eq!(world.commands(), ["/web"]);
    assert!(world.services.unfinished.is_empty());
}

#[test]
fn a_drain_waits_for_a_migration() {
    let mut world = cluster();
    world
        .update(json!([app("/init", 1, json!({"restart": "no", "once": true})), dependent("completed")]))
        .unwrap();
    world.settle();
    let task = world.tasks.keys().next().unwrap().clone();
    let agent = world.services.instance(&task).unwrap().1.agent_id.clone();
    let vacating_agents = [(agent.to_string(), mesos_api::vacate::VacateReason::Drain)].into();
    let report = ProblemRequest { vacating_agents, ..Default::default() };
    world.services.observe_agents(report, world.now);
    world.settle();
    assert_eq!(Vec::from_iter(world.tasks.keys()), [&task]);
}

#[test]
fn a_started_dependency_must_still_become_healthy() {
    for (condition, n_tasks) in [("started", 2), ("healthy", 1)] {
        let mut world = cluster();
        let mut init = app("/init", 1, json!({}));
        init["healthChecks"] = json!([{"protocol": "COMMAND", "command": {"value": "false"}}]);
        world.update(json!([init, dependent(condition)])).unwrap();
        world.settle();
        assert_eq!((world.tasks.len(), world.services.unfinished.contains(&id("/init"))), (n_tasks, true));
    }
}

#[test]
fn a_changed_migration_is_awaited_and_its_old_version_never_runs_again() {
    let mut world = cluster();
    let mut init = app("/init", 1, json!({"restart": "no", "once": true}));
    world.update(json!([init, dependent("completed")])).unwrap();
    world.settle();
    exit_newest(&mut world, TaskState::TaskFinished);
    init["cmd"] = json!("v2");
    world.update(json!([init])).unwrap();
    world.settle();
    assert_eq!(world.services.unfinished.len(), 1);
    let task = world.tasks.keys().next().unwrap().clone();
    world.send_status(&task, TaskState::TaskFailed);
    world.settle();
    assert_eq!(world.commands(), ["/web"]);
}

#[test]
fn a_changed_migration_starts_only_after_the_running_one_has_terminated() {
    let mut world = cluster();
    let mut init = app("/init", 1, json!({"restart": "no", "once": true}));
    world.update(json!([init, dependent("completed")])).unwrap();
    world.settle();
    let first = world.tasks.keys().next().unwrap().clone();
    init["cmd"] = json!("v2");
    world.update(json!([init])).unwrap();
    batch(&mut world, "abc");
    assert_eq!(Vec::from_iter(world.tasks.keys()), [&first]);
    world.send_status(&first, TaskState::TaskFinished);
    world.settle();
    assert_eq!(world.commands(), ["v2"]);
}

#[test]
fn the_events_of_a_large_service_take_effect_at_the_next_wakeup() {
    let (mut world, n) = (ServicesFixture::new(&["a"]), crate::core::converge::UNBATCHED_INSTANCES_MAX + 1);
    world.update(json!([{"id": "/web", "cmd": "one", "cpus": 0.1, "instances": n}])).unwrap();
    let (mut services, now) = (std::mem::take(&mut world.services), world.now);
    services.offer(&offer("a", "", "cpus:100;mem:100000;ports:[1-60000]"), now, || world.uuid());
    for task in services.tasks().map(|(task, _)| task).collect::<Vec<_>>() {
        let mut status = TaskStatus { task_id: task.as_str().into(), ..TaskStatus::default() };
        status.set_state(TaskState::TaskRunning);
        services.status(&status, now);
    }
    assert_eq!(services.all[&id("/web")].counts().new_waiting, n);
    services.wake(now);
    assert_eq!(services.all[&id("/web")].counts().new, n);
    assert!(services.unfinished.is_empty());
}

#[test]
fn a_cancelled_upgrade_of_a_global_service_restores_the_agent_that_lacks_an_instance() {
    let mut world = cluster();
    let mut logs = app("/logs", 1, json!({"global": true}));
    world.update(json!([logs])).unwrap();
    world.settle();
    logs["cmd"] = json!("v2");
    world.update(json!([logs])).unwrap();
    batch(&mut world, "a");
    world.now = world.now.after_secs(6);
    world.services.tick(world.now);
    world.services.cancel(&id("/logs"), world.now);
    world.settle();
    let task = world.tasks.iter().find(|(_, it)| it.agent == "c").unwrap().0.clone();
    world.send_status(&task, TaskState::TaskFailed);
    world.settle();
    assert_eq!(hosts(&world), "abc");
}
