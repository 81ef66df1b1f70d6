//! Spreading, GPU agents, host ports, global services, restart policies and dependency conditions.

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
    world.update(json!([app("/web", 2, json!({}))]), false).unwrap();
    world.settle();
    assert_eq!(hosts(&world), "aa");
    world.update(json!([app("/web", 6, json!({}))]), false).unwrap();
    batch(&mut world, "abc");
    world.settle();
    assert_eq!(hosts(&world), "aabbcc");
    world.update(json!([app("/web", 3, json!({}))]), false).unwrap();
    world.settle();
    assert_eq!(hosts(&world), "abc");
}

#[test]
fn the_share_of_a_late_agent_is_held_back_briefly() {
    let mut world = cluster();
    world.update(json!([app("/web", 6, json!({}))]), false).unwrap();
    ["a", "a", "b"].into_iter().for_each(|agents| batch(&mut world, agents));
    assert_eq!(hosts(&world), "aabb");
    (0..5).for_each(|_| batch(&mut world, "ab"));
    assert_eq!(hosts(&world), "aaabbb");
    world.update(json!([app("/web", 8, json!({}))]), true).unwrap();
    batch(&mut world, "ab");
    assert_eq!(hosts(&world), "aaaabbbb", "a silent agent is waited for only once");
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
    world.update(json!([app("/web", 4, json!({}))]), false).unwrap();
    batch(&mut world, "a");
    assert_eq!(hosts(&world), "");
    batch(&mut world, "ab");
    assert_eq!(hosts(&world), "abbb");
}

#[test]
fn a_global_service_follows_the_agents_and_survives_a_wrong_constraint() {
    let mut world = cluster();
    let mut logs = app("/logs", 1, json!({"global": true}));
    world.update(json!([logs]), false).unwrap();
    world.settle();
    world.restart();
    world.agents.insert("d".to_owned(), world.agents["a"].clone());
    world.settle();
    assert_eq!(hosts(&world), "abcd");
    for (pattern, expected) in [("typo", "abcd"), ("b|d", "bd")] {
        logs["constraints"] = json!([["hostname", "LIKE", pattern]]);
        world.update(json!([logs]), true).unwrap();
        batch(&mut world, "abcd");
        world.settle();
        assert_eq!(hosts(&world), expected);
    }
    assert!(world.services.deployments.is_empty());
}

#[test]
fn restarts_are_limited_across_failovers_but_lost_instances_are_replaced() {
    let mut world = cluster();
    let definition = json!([app("/web", 1, json!({"restart": "on-failure", "maxRestarts": 1}))]);
    world.update(definition.clone(), false).unwrap();
    world.settle();
    for (state, n_tasks) in [(TaskState::TaskFailed, 1), (TaskState::TaskGone, 1), (TaskState::TaskFailed, 0)]
    {
        exit_newest(&mut world, state);
        world.restart();
        world.settle();
        assert_eq!(world.tasks.len(), n_tasks);
    }
    assert_eq!(world.services.problems(world.now).len(), 1);
    world.update(definition, false).unwrap();
    world.settle();
    assert_eq!(world.tasks.len(), 1);
}

#[test]
fn a_new_version_that_is_not_restarted_rolls_back() {
    for state in [TaskState::TaskFailed, TaskState::TaskFinished] {
        let mut world = cluster();
        let mut web = app("/web", 1, json!({"restart": "no"}));
        world.update(json!([web]), false).unwrap();
        world.settle();
        (world.keep, web["cmd"]) = (1, json!("exit"));
        world.update(json!([web]), false).unwrap();
        batch(&mut world, "abc");
        exit_newest(&mut world, state);
        assert_eq!(world.commands(), ["/web"]);
        assert!(world.services.deployments.is_empty());
    }
}

#[test]
fn a_dependent_starts_only_after_a_successful_completion() {
    let mut world = cluster();
    let endless = json!([app("/init", 1, json!({})), dependent("completed")]);
    assert!(matches!(world.update(endless, false), Err(ChangeError::Invalid(_))));
    let stack = json!([app("/init", 1, json!({"restart": "no"})), dependent("completed")]);
    for (state, commands) in [(TaskState::TaskFailed, vec![]), (TaskState::TaskFinished, vec!["/web"])] {
        world.update(stack.clone(), true).unwrap();
        world.settle();
        assert_eq!(world.commands(), ["/init"]);
        exit_newest(&mut world, state);
        world.restart();
        world.settle();
        assert_eq!(world.commands(), commands);
    }
    assert!(world.services.deployments.is_empty() && world.services.problems(world.now).is_empty());
}

#[test]
fn a_drain_waits_for_a_migration() {
    let mut world = cluster();
    world.update(json!([app("/init", 1, json!({"restart": "no"})), dependent("completed")]), false).unwrap();
    world.settle();
    let task = world.tasks.keys().next().unwrap().clone();
    let agent = world.services.instance(&task).unwrap().1.agent_id.clone();
    let vacating_agents = [(agent, mesos_api::vacate::VacateReason::Drain)].into();
    let report = mesos_api::problems::ProblemRequest { vacating_agents, ..Default::default() };
    world.services.observe_agents(report, world.now);
    world.settle();
    assert_eq!(Vec::from_iter(world.tasks.keys()), [&task]);
}

#[test]
fn a_migration_is_refused_while_its_unchanged_database_is_down() {
    let mut world = cluster();
    let mut migration = app("/migrate", 1, json!({"restart": "no"}));
    migration["dependencies"] = json!(["/db"]);
    world.update(json!([app("/db", 1, json!({}))]), false).unwrap();
    assert!(matches!(world.update(json!([migration]), false), Err(ChangeError::DependencyDown(_))));
    world.settle();
    world.update(json!([migration]), false).unwrap();
}

#[test]
fn a_started_dependency_must_still_become_healthy() {
    for (condition, n_tasks) in [("started", 2), ("healthy", 1)] {
        let mut world = cluster();
        let mut init = app("/init", 1, json!({}));
        init["healthChecks"] = json!([{"protocol": "COMMAND", "command": {"value": "false"}}]);
        world.update(json!([init, dependent(condition)]), false).unwrap();
        world.settle();
        assert_eq!((world.tasks.len(), world.services.deployments.len()), (n_tasks, 1));
    }
}

#[test]
fn a_changed_migration_is_awaited_and_its_old_version_never_runs_again() {
    let mut world = cluster();
    let mut init = app("/init", 1, json!({"restart": "no"}));
    world.update(json!([init, dependent("completed")]), false).unwrap();
    world.settle();
    exit_newest(&mut world, TaskState::TaskFinished);
    init["cmd"] = json!("v2");
    world.update(json!([init]), false).unwrap();
    world.settle();
    assert_eq!(world.services.deployments.len(), 1);
    let task = world.tasks.keys().next().unwrap().clone();
    world.send_status(&task, TaskState::TaskFailed);
    world.settle();
    assert_eq!(world.commands(), ["/web"]);
}

#[test]
fn a_changed_migration_starts_only_after_the_running_one_has_terminated() {
    let mut world = cluster();
    let mut init = app("/init", 1, json!({"restart": "no"}));
    world.update(json!([init, dependent("completed")]), false).unwrap();
    world.settle();
    let first = world.tasks.keys().next().unwrap().clone();
    init["cmd"] = json!("v2");
    world.update(json!([init]), true).unwrap();
    batch(&mut world, "abc");
    assert_eq!(Vec::from_iter(world.tasks.keys()), [&first]);
    world.settle();
    assert_eq!(world.commands(), ["v2"]);
}

#[test]
fn a_failed_migration_blocks_the_upgrade_of_its_dependent_until_it_is_corrected() {
    let mut world = cluster();
    let (mut init, mut web) = (app("/init", 1, json!({"restart": "no"})), dependent("completed"));
    world.update(json!([init, web]), false).unwrap();
    world.settle();
    exit_newest(&mut world, TaskState::TaskFinished);
    world.settle();
    (init["cmd"], web["cmd"]) = (json!("v2"), json!("web2"));
    for (state, command, n_blocked) in
        [(TaskState::TaskFailed, "/web", 1), (TaskState::TaskFinished, "web2", 0)]
    {
        world.update(json!([init, web]), true).unwrap();
        world.settle();
        assert!(world.services.blocked().is_empty());
        let task = world.tasks.keys().find(|it| it.starts_with("init")).unwrap().clone();
        world.send_status(&task, state);
        world.settle();
        // A change of only the dependent does not rerun the migration.
        web["instances"] = json!(1 + n_blocked);
        world.update(json!([web]), true).unwrap();
        world.settle();
        let problems = world.services.problems(world.now);
        let blocked = problems.iter().filter(|it| it.detail.contains("/init has failed; it keeps"));
        assert_eq!((world.commands(), blocked.count()), (vec![command], n_blocked));
    }
}

/// Returns a cluster in which `/web` waits for `/init`, which has failed.
fn cluster_with_failed_migration() -> ServicesFixture {
    let mut world = cluster();
    world.update(json!([app("/init", 1, json!({"restart": "no"})), dependent("completed")]), false).unwrap();
    world.settle();
    exit_newest(&mut world, TaskState::TaskFailed);
    world.settle();
    world
}

#[test]
fn a_deployment_finishes_beside_a_failed_migration_that_nothing_depends_on() {
    let mut world = cluster_with_failed_migration();
    world.update(json!([app("/web", 1, json!({}))]), true).unwrap();
    batch(&mut world, "abc");
    world.settle();
    assert_eq!((world.commands(), world.services.deployments.len()), (vec!["/web"], 0));
    assert!(world.services.all[&id("/init")].has_given_up());
    assert!(matches!(world.update(json!([dependent("completed")]), false), Err(ChangeError::Invalid(_))));
}

#[test]
fn a_correction_needs_no_force_as_soon_as_a_service_is_blocked() {
    let mut world = cluster();
    world.update(json!([app("/init", 1, json!({"restart": "no"})), dependent("completed")]), false).unwrap();
    world.settle();
    let removal = Request { services: [(id("/web"), None)].into(), ..Request::default() };
    assert!(!world.services.corrects_failure(&removal));
    let task = world.tasks.keys().next().unwrap().clone();
    world.send_status(&task, TaskState::TaskFailed);
    assert!(world.services.blocked().contains_key(&id("/web")) && world.services.corrects_failure(&removal));
}

#[test]
fn deleting_a_blocked_service_does_not_release_its_dependents() {
    let mut world = cluster();
    let mut proxy = app("/proxy", 1, json!({}));
    proxy["dependencies"] = json!(["/web"]);
    world
        .update(json!([app("/init", 1, json!({"restart": "no"})), dependent("completed"), proxy]), false)
        .unwrap();
    world.settle();
    exit_newest(&mut world, TaskState::TaskFailed);
    for (name, n_deployments) in [("/web", 1), ("/proxy", 0)] {
        let request = Request { services: [(id(name), None)].into(), force: true, ..Request::default() };
        world.services.update(request, name.to_owned(), world.now).unwrap();
        batch(&mut world, "abc");
        world.settle();
        assert_eq!((world.tasks.len(), world.services.deployments.len()), (0, n_deployments), "{name}");
    }
}

#[test]
fn stopping_a_failed_migration_releases_a_dependent_that_the_same_request_changes() {
    let world = cluster_with_failed_migration();
    let service = |id_text| App::clone(world.services.all[&id(id_text)].service());
    // Unlike the definition of /web, that of /init has no dependencies.
    for (web, is_released) in [(Some(service("/web")), true), (Some(service("/init")), false), (None, false)]
    {
        let request =
            Request { services: [(id("/init"), None), (id("/web"), web)].into(), ..Request::default() };
        assert_eq!(world.services.released_by(&request).is_some(), is_released);
    }
}

#[test]
fn a_rollback_neither_waits_for_a_failed_migration_nor_runs_it_again() {
    let fail = |world: &mut ServicesFixture, command: &str| {
        batch(world, "abc");
        let (task, _) = world.tasks.keys().zip(world.commands()).find(|(_, it)| *it == command).unwrap();
        world.send_status(&task.clone(), TaskState::TaskFailed);
        world.settle();
    };
    for prunes in [false, true] {
        let mut world = cluster();
        let (mut init, mut web) = (app("/init", 1, json!({"restart": "no"})), dependent("completed"));
        world.update(json!([init, web]), false).unwrap();
        world.settle();
        exit_newest(&mut world, TaskState::TaskFinished);
        (world.keep, init["cmd"], web["cmd"]) = (1, json!("v2"), json!("web2"));
        world.update(json!([init, web]), false).unwrap();
        fail(&mut world, "v2");

        let mut independent = app("/web", 1, json!({"restart": "no"}));
        independent["cmd"] = json!("bad");
        world.update(json!([independent]), true).unwrap();
        if prunes {
            let request =
                Request { services: [(id("/init"), None)].into(), force: true, ..Request::default() };
            world.services.update(request, "prune".to_owned(), world.now).unwrap();
        }
        fail(&mut world, "bad");
        batch(&mut world, "abc");
        let web = &world.services.all[&id("/web")];
        assert_eq!((web.enforced, world.commands()), (web.latest(), vec!["/web"]), "prunes: {prunes}");
        assert!(world.services.blocked().is_empty());
    }
}

#[test]
fn the_events_of_a_large_service_take_effect_at_the_next_wakeup() {
    let (mut world, n) = (ServicesFixture::new(&["a"]), crate::core::converge::UNBATCHED_INSTANCES_MAX + 1);
    world.update(json!([{"id": "/web", "cmd": "one", "cpus": 0.1, "instances": n}]), false).unwrap();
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
    assert!(services.deployments.is_empty());
}

#[test]
fn a_cancelled_upgrade_of_a_global_service_restores_the_agent_that_lacks_an_instance() {
    let mut world = cluster();
    let mut logs = app("/logs", 1, json!({"global": true}));
    world.update(json!([logs]), false).unwrap();
    world.settle();
    logs["cmd"] = json!("v2");
    let deployment = world.update(json!([logs]), false).unwrap();
    batch(&mut world, "a");
    world.now = world.now.after_secs(6);
    world.services.tick(world.now);
    world.services.stop_deployment(&deployment.id, world.now);
    world.settle();
    let task = world.tasks.iter().find(|(_, it)| it.agent == "c").unwrap().0.clone();
    world.send_status(&task, TaskState::TaskFailed);
    world.settle();
    assert_eq!(hosts(&world), "abc");
}

#[test]
fn only_a_short_run_finishes_if_there_is_a_time_limit() {
    for (seconds, n_tasks) in [(60, 0), (61, 1)] {
        let mut world = cluster();
        let lifecycle = json!({"restart": "on-failure", "finishWithinSeconds": 60});
        world.update(json!([app("/db", 1, lifecycle)]), false).unwrap();
        batch(&mut world, "abc");
        world.now = world.now.after_secs(seconds);
        exit_newest(&mut world, TaskState::TaskFinished);
        assert_eq!(world.tasks.len(), n_tasks, "after {seconds} s");
    }
}
