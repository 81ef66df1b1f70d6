use mesos_discovery::{ServiceTable, StaleIngress, TableStatus};

use super::*;
use crate::endpoints::{Publication, RouteState};

fn member(id: &str, cmd: &str, port: u16) -> Value {
    json!({
        "id": id, "cmd": cmd, "instances": 2, "networks": [{"mode": "container/bridge"}],
        "container": {"type": "MESOS", "portMappings": [{"containerPort": 80}]},
        "extensions": {"network": {"stack": true, "ports": [{"published": port}]}},
    })
}

fn shop() -> ServicesFixture {
    let mut world = ServicesFixture::new(&["a", "b"]);
    world.update(json!([member("/shop/web", "one", 80), member("/shop/db", "one", 81)])).unwrap();
    world.settle();
    world
}

fn publication(world: &ServicesFixture) -> Publication {
    let mut publication = Publication::default();
    publication.begin(1);
    publication.update(&world.services, &world.services.all.keys().cloned().collect());
    publication
}

fn addresses(table: &ServiceTable) -> BTreeSet<std::net::Ipv4Addr> {
    let overlay =
        table.services.values().flat_map(|it| it.instances.values()).map(|it| it.overlay_ip.unwrap());
    overlay.chain(table.services.values().map(|it| it.stack.as_ref().unwrap().virtual_ip)).collect()
}

#[test]
fn addresses_survive_a_failover_and_are_not_reused() {
    let mut world = shop();
    let before = publication(&world).versioned.table().clone();
    assert_eq!(addresses(&before).len(), 6);
    world.restart();
    world.services.settings.subnet = "10.9.0.0/16".parse().unwrap();
    assert_eq!(*publication(&world).versioned.table(), before);
    assert_eq!(world.services.subnet(), before.subnet, "a subnet that is in use stays");
    let mut seen = addresses(&before);
    for cmd in ["two", "three"] {
        world.update(json!([member("/shop/web", cmd, 80)])).unwrap();
        world.settle();
        seen.extend(addresses(publication(&world).versioned.table()));
    }
    assert_eq!(seen.len(), 10);
}

#[test]
fn a_port_has_one_owner_even_while_it_moves() {
    let mut world = shop();
    assert!(matches!(world.update(json!([member("/blog/web", "one", 80)])), Err(ChangeError::Invalid(_))));
    let mut publication = publication(&world);
    let mut ports = |world: &mut ServicesFixture| -> Vec<u16> {
        let changed = world.services.take_changed();
        publication.update(&world.services, &changed);
        publication.addresses().flat_map(|(_, it)| it.ports).map(|it| it.port).collect()
    };
    world.update(json!([member("/shop/web", "one", 81), member("/shop/db", "one", 80)])).unwrap();
    assert_eq!(ports(&mut world), [81, 80]);
    world.settle();
    assert_eq!(ports(&mut world), [80, 81]);
}

#[test]
fn a_withdrawal_waits_for_the_revision_that_unpublishes_it() {
    let mut world = shop();
    let mut publication = publication(&world);
    publication.status.confirmed = publication.versioned.revision();
    let mut smaller = member("/shop/web", "one", 80);
    smaller["instances"] = 1.into();
    world.update(json!([smaller])).unwrap();
    publication.update(&world.services, &[id("/shop/web")].into());
    assert_eq!(publication.versioned.table().services["/shop/web"].published_instances().count(), 1);
    assert!(publication.take_withdrawals().is_empty());
    publication.status.confirmed = publication.versioned.revision();
    assert_eq!(publication.take_withdrawals().len(), 1);
}

#[test]
fn a_removed_route_counts_until_the_ingress_has_the_change() {
    let (mut world, mut web) = (shop(), member("/shop/web", "one", 80));
    web["labels"] = json!({
        "traefik.http.routers.r.rule": "Host(`a.example`)", "traefik.http.services.s.loadbalancer.server.port": "80",
    });
    world.update(json!([web])).unwrap();
    world.settle();
    let mut publication = publication(&world);
    let confirm = |publication: &mut Publication, stale_ingress| {
        let confirmed = publication.versioned.revision();
        publication.set_status(TableStatus { confirmed, stale_ingress, ..TableStatus::default() });
        publication.routes_of(&id("/shop"))
    };
    assert_eq!(confirm(&mut publication, None), RouteState::Applied);
    world.update(json!([member("/shop/web", "one", 80)])).unwrap();
    world.settle();
    publication.update(&world.services, &[id("/shop/web")].into());
    assert_eq!(publication.routes_of(&id("/shop")), RouteState::Pending);
    assert_eq!(
        confirm(&mut publication, Some(StaleIngress::NoInstance)),
        RouteState::Stale(StaleIngress::NoInstance.to_string())
    );
    assert_eq!(publication.routes_of(&id("/blog")), RouteState::Applied);
    assert_eq!(confirm(&mut publication, None), RouteState::Applied);
    assert_eq!(self::publication(&world).routes_of(&id("/shop")), RouteState::Pending, "after a failover");
}

#[test]
fn the_port_of_an_unreachable_task_is_stale_while_it_differs_from_the_latest_spec() {
    for end in [TaskState::TaskKilled, TaskState::TaskGoneByOperator] {
        let mut world = ServicesFixture::new(&["a", "b"]);
        let web = |id: &str, port: u16| {
            let mut web = member(id, "one", port);
            web["instances"] = 1.into();
            web
        };
        world.update(json!([web("/shop/web", 80)])).unwrap();
        world.settle();
        let task = world.task_ids().remove(0);
        world.send_status(&task, TaskState::TaskUnreachable);
        let orphan = world.tasks.remove(&task).unwrap();
        let n_stale = |world: &mut ServicesFixture, stack: &str| {
            world.settle();
            world.restart();
            world.services.leftover(&id(stack)).iter().count()
        };
        let [mut private, mut local, mut redirected, mut stopped, mut upgraded] =
            [80; 5].map(|it| web("/shop/web", it));
        private["extensions"]["network"]["ports"][0]["loopbackOnly"] = true.into();
        local["extensions"]["network"]["ports"][0]["localOnly"] = true.into();
        redirected["container"]["portMappings"][0]["containerPort"] = 81.into();
        (stopped["instances"], upgraded["cmd"]) = (0.into(), "two".into());
        for (spec, expected) in [
            (private, 1),
            (local, 1),
            (redirected, 1),
            (stopped, 1),
            (upgraded, 0),
            (web("/shop/web", 81), 1),
        ] {
            world.update(json!([spec])).unwrap();
            assert_eq!(n_stale(&mut world, "/shop"), expected, "{spec}");
        }
        world.remove("/shop/web");
        assert_eq!(["/shop", "/blog"].map(|it| n_stale(&mut world, it)), [1, 0]);
        world.update(json!([web("/blog/web", 80)])).unwrap();
        assert_eq!(n_stale(&mut world, "/blog"), 1, "another service has taken the port");
        assert!(world.services.unreachable_tasks().any(|(it, _)| it == task));

        world.tasks.insert(task.clone(), orphan);
        world.send_status(&task, TaskState::TaskRunning);
        assert!(
            world.services.leftover(&id("/blog")) == Some(crate::core::Leftover::Ending)
                && world.killed() == [task.clone()]
        );
        world.send_status(&task, end);
        assert_eq!(["/shop", "/blog"].map(|it| n_stale(&mut world, it)), [0, 0]);
    }
}

#[test]
fn a_stop_is_not_confirmed_while_an_unreachable_task_may_run() {
    let (mut resident, mut inactive) = (member("/shop/web", "one", 80), member("/shop/web", "one", 80));
    resident["container"]["volumes"] = database("", 1)["container"]["volumes"].take();
    inactive["unreachableStrategy"] = json!({"inactiveAfterSeconds": 0, "expungeAfterSeconds": 86_400});
    for mut web in [resident, inactive, json!({"id": "/shop/web", "cmd": "one"})] {
        let mut world = ServicesFixture::new(&["a"]);
        web["instances"] = 1.into();
        world.update(json!([web])).unwrap();
        world.settle();
        let task = world.task_ids().remove(0);
        let n_stale = |world: &ServicesFixture| world.services.leftover(&id("/shop")).iter().count();
        world.send_status(&task, TaskState::TaskUnreachable);
        assert_eq!(n_stale(&world), 0);
        web["instances"] = 0.into();
        world.update(json!([web])).unwrap();
        assert_eq!(n_stale(&world), 1, "{web}");
        let gone = TaskStatus {
            task_id: task.as_str().into(),
            agent_id: Some("a".into()),
            state: TaskState::TaskGone.into(),
            reason: Some(mesos_api::v1::task_status::Reason::Reconciliation.into()),
            ..TaskStatus::default()
        };
        world.services.status(&gone, world.now);
        assert_eq!(n_stale(&world), 0, "{web}");
    }
}

#[test]
fn the_host_port_behind_a_loopback_port_is_private() {
    let (mut world, mut db) = (shop(), member("/shop/db", "one", 81));
    db["extensions"]["network"]["ports"][0]["loopbackOnly"] = true.into();
    world.update(json!([db])).unwrap();
    world.settle();
    let publication = publication(&world);
    let instances = publication.versioned.table().services.values().flat_map(|it| it.instances.values());
    assert_eq!(instances.map(|it| it.private_host_ports().len()).collect::<Vec<_>>(), [1, 1, 0, 0]);
}

#[test]
fn an_upgrade_exposes_no_instance_that_was_published_on_loopback() {
    let (mut world, mut private) = (shop(), member("/shop/db", "two", 81));
    private["extensions"]["network"]["ports"][0]["loopbackOnly"] = true.into();
    world.update(json!([private])).unwrap();
    world.settle();
    let is_private =
        |world: &ServicesFixture| world.services.all[&id("/shop/db")].live_ports()[0].loopback_only;
    world.update(json!([member("/shop/db", "three", 81)])).unwrap();
    assert!(is_private(&world));
    world.settle();
    assert!(!is_private(&world));
}

#[test]
fn a_check_that_could_never_reach_its_port_is_refused() {
    let is_valid = |protocol: &str, loopback_only: bool| {
        let mut db = member("/shop/db", "one", 81);
        db["extensions"]["network"]["ports"][0]["loopbackOnly"] = loopback_only.into();
        db["healthChecks"] = json!([{"protocol": protocol, "portIndex": 0}]);
        marathon::read(db.as_object().unwrap().clone()).is_ok()
    };
    assert_eq!(
        [is_valid("TCP", true), is_valid("MESOS_TCP", true), is_valid("TCP", false)],
        [false, true, true]
    );
}

#[test]
fn a_stack_that_exceeds_the_subnet_is_refused() {
    let mut world = ServicesFixture::new(&["a"]);
    world.services.settings.subnet = "10.9.0.0/24".parse().unwrap();
    let mut large = member("/shop/web", "one", 80);
    large["instances"] = 200.into();
    assert!(matches!(world.update(json!([large])), Err(ChangeError::Invalid(_))));
}

#[test]
fn invalid_addresses_are_refused() {
    for network in [
        json!({"ports": [{"published": 0}]}),
        json!({"ports": [{"published": 22}]}),
        json!({"ports": [{"published": 80, "portIndex": 1}]}),
        json!({"ports": [{"published": 80}, {"published": 80, "loopbackOnly": true}]}),
        json!({"aliases": ["db"]}),
        json!({"stack": true, "aliases": ["a\n10.0.0.1 db"]}),
        json!({"extraHosts": {"": "10.0.0.1"}}),
    ] {
        let mut app = member("/shop/web", "one", 80);
        app["extensions"]["network"] = network.clone();
        let invalid = marathon::read(app.as_object().unwrap().clone()).unwrap_err();
        assert!(invalid.details[0].path.starts_with("/extensions/network"), "{network}");
    }
}

#[test]
fn service_ports_and_roles_are_in_use_until_their_last_app_is_removed() {
    let mut world = ServicesFixture::new(&["a"]);
    let deploy = |world: &mut ServicesFixture, name: &str, role: &str, port: u16| {
        let app = json!({"id": name, "cmd": "x", "role": role, "portDefinitions": [{"port": port}]});
        world.update(json!([app])).unwrap();
        world.settle();
        world.services.all[&id(name)].latest_spec().template.network.service_ports()[0]
    };
    assert_eq!(deploy(&mut world, "/team/a", "team", 0), 10_000);
    assert_eq!(deploy(&mut world, "/team/a", "team", 0), 10_000, "an app keeps its port");
    deploy(&mut world, "/team/b", "team", 10_000);
    world.restart();
    world.remove("/team/a");
    world.settle();
    assert_eq!(world.services.roles(), ["*", "team"].into());
    assert_eq!(deploy(&mut world, "/c", "*", 0), 10_001);
    world.remove("/team/b");
    world.settle();
    assert_eq!(world.services.roles(), ["*"].into());
    assert_eq!(deploy(&mut world, "/d", "*", 0), 10_000);
}

#[test]
fn a_failover_does_not_bring_back_the_addresses_of_a_removed_service() {
    let mut world = shop();
    let before = addresses(publication(&world).versioned.table());
    ["/shop/web", "/shop/db"].into_iter().for_each(|id| world.remove(id));
    world.settle();
    world.restart();
    world.update(json!([member("/bank/db", "one", 81)])).unwrap();
    world.settle();
    let after = addresses(publication(&world).versioned.table());
    assert!(after.len() == 3 && after.is_disjoint(&before), "{after:?}");
}

#[test]
fn the_routes_of_a_stack_fit_together() {
    let with = |id, port, label: &str, value: &str| {
        let mut service = member(id, "one", port);
        service["labels"] = json!({
            format!("traefik.http.routers.r{port}.rule"): "Host(`a.example`)",
            format!("traefik.http.services.s{port}.loadbalancer.server.port"): "80",
            format!("traefik.http.{label}"): value,
        });
        service
    };
    let mut world = ServicesFixture::new(&["a", "b"]);
    let (user, range) =
        (with("/shop/web", 80, "routers.r80.middlewares", "m"), "middlewares.m.ipallowlist.sourcerange");
    assert!(world.update(json!([user])).is_err());
    world.update(json!([user, with("/shop/db", 81, range, "10.0.0.1")])).unwrap();
    world.settle();
    assert!(world.update(json!([member("/shop/db", "one", 81)])).is_err());
    assert!(world.update(json!([with("/shop/www", 82, range, "0.0.0.0/0")])).is_err());
    assert!(world.update(json!([with("/shop/www", 82, "routers.r82.service", "nope")])).is_err());
    world.update(json!([with("/shop/www", 82, range, "10.0.0.1")])).unwrap();
}
