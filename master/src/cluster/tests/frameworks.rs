//! Framework subscription, failover and removal.

use super::*;

#[test]
fn the_newest_stream_takes_over() {
    let mut world = ClusterFixture::running(framework());
    world.offer("S0", "cpus:1");
    world.subscribe(
        Connection::Stream(Uuid::from_u128(2)),
        FrameworkInfo { id: Some(id("0000").into()), user: "other".into(), ..framework() },
        false,
    );
    world.cluster.stream_closed(&STREAM);
    world.settle();
    let taken_over = world.cluster.frameworks.get(&id("0000").into()).unwrap();
    assert!(taken_over.is_connected());
    assert_eq!(taken_over.info.user, "u", "the user stays");
    let principal = FrameworkInfo { id: Some(id("0000").into()), principal: Some("p".into()), ..framework() };
    world.subscribe(Connection::Stream(Uuid::from_u128(3)), principal, false);
    world.expect(expect![[r#"
        -> framework offers O1 cpus:1
        SUBSCRIBE
        -> framework error: Framework failed over
        hangup
          recovered offered cpus:1
        -> framework registered 0000
        -> agent framework 0000 is f
        SUBSCRIBE
        -> framework error: Changing framework's principal is not allowed.
        hangup
    "#]]);
}

#[test]
fn a_framework_that_does_not_resubscribe_is_removed() {
    let mut world = ClusterFixture::running(framework());
    world.cluster.stream_closed(&STREAM);
    world.settle();
    let Some(Timeout::FrameworkFailover { id: framework_id, subscription }) = world.timers.pop() else {
        panic!("no timer")
    };
    world.cluster.failover_timed_out(&framework_id, subscription - 1);
    assert!(world.cluster.frameworks.get(&framework_id).is_some(), "an old timer has no effect");
    world.cluster.failover_timed_out(&framework_id, subscription);
    world.settle();
    let completed = &world.cluster.frameworks.completed()[0];
    assert_eq!(completed.completed_tasks[0].state(), TaskState::TaskKilled);
    world.stream(FrameworkInfo { id: Some(framework_id), ..framework() });
    world.expect(expect![[r#"
        -> agent shut down framework 0000
          recovered used cpus:1; mem:64
        SUBSCRIBE
        -> framework error: Framework has been removed
        hangup
    "#]]);
}

#[test]
fn an_invalid_framework_gets_the_reason() {
    let mut world = ClusterFixture::new();
    let multi = vec![capability(framework_info::capability::Type::MultiRole)];
    #[allow(deprecated)]
    let infos = [
        FrameworkInfo { roles: vec!["a".into()], ..framework() },
        FrameworkInfo { role: Some("a".into()), capabilities: multi.clone(), ..framework() },
        FrameworkInfo { roles: vec!["a".into(), "a".into()], capabilities: multi.clone(), ..framework() },
        FrameworkInfo { roles: vec!["/a".into()], capabilities: multi, ..framework() },
        FrameworkInfo { failover_timeout: Some(1e30), ..framework() },
        FrameworkInfo { id: Some("a/b".into()), ..framework() },
    ];
    for info in infos {
        world.stream(info);
    }
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework error: 'FrameworkInfo.roles' must not be set when the framework is not MULTI_ROLE capable
        hangup
        SUBSCRIBE
        -> framework error: 'FrameworkInfo.role' must not be set when the framework is MULTI_ROLE capable
        hangup
        SUBSCRIBE
        -> framework error: 'FrameworkInfo.roles' contains duplicate items: { a }
        hangup
        SUBSCRIBE
        -> framework error: 'FrameworkInfo.roles' contains invalid role: Role '/a' cannot start with a slash
        hangup
        SUBSCRIBE
        -> framework error: The framework failover_timeout (1e+30) is invalid
        hangup
        SUBSCRIBE
        -> framework error: Not a valid framework id: 'a/b' contains invalid characters
        hangup
    "#]]);
}

#[test]
fn the_operator_limits_regular_expressions() {
    let constraints = r#"{"role_constraints": {"*": {"groups": [{"attribute_constraints": [{
        "selector": {"attribute_name": "rack"}, "predicate": {"text_matches": {"regex": "r[0-9]+"}}}]}]}}}"#;
    let constraints: OfferConstraints = mesos_api::json::from_slice(constraints.as_bytes()).unwrap();
    for (instructions, expected) in [
        (100, "-> framework registered 0000\n"),
        (
            3,
            "-> framework error: Offer constraints for role '*' are invalid: the regular expression 'r[0-9]+' cannot be used: its program has 6 instructions, more than 3\nhangup\n",
        ),
    ] {
        let regex = RegexLimits { instructions, ..RegexLimits::default() };
        let mut world = ClusterFixture::with(ClusterConfig { regex, ..cluster_config() });
        let options = OfferOptions { constraints: Some(constraints.clone()), ..OfferOptions::default() };
        let (connection, info) = (Connection::Stream(STREAM), framework());
        world.cluster.subscribe(Subscription { connection, info, force: false, options });
        world.settle();
        assert_eq!(world.log, expected);
    }
}

#[test]
fn drivers_may_repeat_their_subscription_and_take_over_only_by_force() {
    let mut world = ClusterFixture::new();
    let driver = |n: u16| Connection::Driver(Upid::new("scheduler", ([10, 0, 0, 2], n).into()));
    world.subscribe(driver(1), framework(), false).subscribe(driver(1), framework(), false);
    let known = FrameworkInfo { id: Some(id("0000").into()), ..framework() };
    world.subscribe(driver(2), known.clone(), false);
    world.subscribe(driver(2), known.clone(), true);
    world.subscribe(driver(2), known, false);
    world.expect(expect![[r#"
        SUBSCRIBE
        -> framework registered 0000
        SUBSCRIBE
        -> framework registered 0000
        SUBSCRIBE
        -> framework error: Framework failed over
        SUBSCRIBE
        -> framework error: Framework failed over
        -> framework registered 0000
        SUBSCRIBE
        -> framework reregistered 0000
    "#]]);
}

fn of_principal(name: &str, framework_id: Option<&str>) -> FrameworkInfo {
    FrameworkInfo { principal: Some(name.into()), id: framework_id.map(|it| id(it).into()), ..framework() }
}

#[test]
fn a_framework_keeps_its_owner_across_a_failover() {
    let mut next = ClusterFixture::running(of_principal("bob", None)).failover();
    next.stream(of_principal("alice", Some("0000")));
    next.stream(FrameworkInfo { principal: None, ..of_principal("", Some("0000")) });
    next.stream(of_principal("bob", Some("0000")));
    next.expect(expect![[r#"
        SUBSCRIBE
        -> framework error: Changing framework's principal is not allowed.
        hangup
        SUBSCRIBE
        -> framework error: Changing framework's principal is not allowed.
        hangup
        SUBSCRIBE
        -> framework reregistered 0000
    "#]]);
    next.cluster.remove_framework(&id("0000").into());
    next.settle();
    assert_eq!(next.registry.owners().count(), 0);
}

#[test]
fn a_subscription_waits_until_its_owner_is_stored() {
    let subscribe = |world: &mut ClusterFixture, stream: u128, info: FrameworkInfo| {
        let connection = Connection::Stream(Uuid::from_u128(stream));
        world.cluster.subscribe(Subscription {
            connection,
            info,
            force: true,
            options: OfferOptions::default(),
        });
    };
    let mut world = ClusterFixture::new();
    subscribe(&mut world, 1, of_principal("bob", Some("0000")));
    subscribe(&mut world, 2, of_principal("alice", Some("0000")));
    subscribe(&mut world, 3, of_principal("leaves", None));
    subscribe(&mut world, 4, of_principal("carol", None));
    world.cluster.stream_closed(&Uuid::from_u128(3));
    assert!(world.cluster.frameworks.registered().is_empty());
    world.settle();
    let owners: Vec<_> = world.registry.owners().map(|it| (tail(&it.id.value), it.principal())).collect();
    assert_eq!(owners, [("0000", "bob"), ("0002", "carol")]);
    assert_eq!(world.cluster.frameworks.registered().len(), 2);
}

#[test]
fn every_user_that_a_task_needs_is_authorized() {
    let acls = r#"{"run_tasks": [{"principals": {"type": "NONE"}, "users": {"values": ["root"]}}]}"#;
    let limited = ClusterConfig {
        acls: Some(std::sync::Arc::new(mesos_auth::Acls::read(acls).unwrap())),
        ..cluster_config()
    };
    let is_allowed =
        |config: &ClusterConfig, of_framework: &str, user: &str, in_group: bool, is_docker: bool| {
            let mut world = ClusterFixture::with(config.clone());
            world.stream(FrameworkInfo { user: of_framework.into(), ..framework() });
            let mut task = command("t", "cpus:1");
            task.command.as_mut().unwrap().user = Some(user.into());
            let r#type = mesos_api::v1::container_info::Type::Docker.into();
            task.container = is_docker.then(|| mesos_api::v1::ContainerInfo { r#type, ..Default::default() });
            let executor = in_group.then(mesos_api::v1::ExecutorInfo::default);
            let framework = world.cluster.frameworks.get(&id("0000").into()).unwrap();
            world.cluster.authorize_task(framework, "*", &task, executor.as_ref()).is_ok()
        };
    assert!(is_allowed(&limited, "root", "nobody", false, false));
    assert!(is_allowed(&limited, "nobody", "nobody", true, false));
    assert!(!is_allowed(&limited, "root", "nobody", true, false), "the default executor");
    assert!(!is_allowed(&limited, "nobody", "", false, false), "the agent's own user");
    assert!(!is_allowed(&limited, "nobody", "nobody", false, true), "the Docker engine");
    assert!(!is_allowed(
        &ClusterConfig { root_submissions: false, ..cluster_config() },
        "nobody",
        "root",
        false,
        false
    ));
}

#[test]
fn the_frameworks_of_a_removed_account_are_torn_down_also_after_a_failover() {
    let of_alice = FrameworkInfo { principal: Some("alice".into()), ..framework() };
    let old = ClusterFixture::running(of_alice.clone());
    let mut next = old.failover();
    let mut message = reregistration("S0", vec![reported(TaskState::TaskRunning)]);
    message.frameworks = vec![FrameworkInfo { id: Some(id("0000").into()), ..of_alice }];
    next.come_back(1, message);
    for mut world in [old, next] {
        let mut directory = mesos_auth::directory::Directory::default();
        for removed in ["bob", "alice"] {
            directory.removed_accounts.insert(removed.to_owned(), 1);
            for id in world.cluster.frameworks_without_access(&directory) {
                world.cluster.revoke_framework(&id, &directory);
            }
            world.settle();
            assert_eq!(
                world.log.contains("-> agent shut down framework 0000"),
                removed == "alice",
                "{}",
                world.log
            );
        }
        assert!(world.cluster.frameworks.is_completed(&id("0000").into()));
        assert!(world.failover().cluster.owners.has(&id("0000").into()), "the name may be reused");
    }
}
