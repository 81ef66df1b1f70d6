//! A leader acts only while it holds the lease.

use super::*;

#[test]
fn a_leader_cut_off_from_its_group_stops_before_another_serves() {
    for seed in 0..5 {
        let mut world = SimulatedMasterGroup::new(seed, 2);
        let first = world.leader();
        world.until("joining", |world| world.all_registered_with(first));
        let id = world.id(first);
        let (cut, others): (Vec<_>, Vec<_>) =
            world.nodes.clone().into_iter().partition(|node| *node == world.nodes[first]);
        world.sim.network().partition(&cut, &others);
        // Agents can still reach it, but its lease expires before another master can be elected.
        let mut second = None;
        world.until("another serves", |world| {
            let serving = world.serving();
            assert!(serving.len() <= 1, "two masters serve at the same time (seed {seed})");
            second = serving.into_iter().find(|n| *n != first);
            second.is_some()
        });
        let second = second.unwrap();
        assert_ne!(world.status(first, "/state"), Some(StatusCode::OK));
        world.until("moving on", |world| world.all_registered_with(second));

        world.sim.network().heal();
        world.until("it knows who leads", |world| {
            world.status(first, "/state") == Some(StatusCode::TEMPORARY_REDIRECT)
        });
        assert_eq!(world.n_agents(first), Some(0), "a standby has no agents");
        assert_eq!(world.serving(), [second]);

        // If it leads again, it has a new id.
        world.sim.crash(world.nodes[second]);
        let third = world.leader();
        world.until("coming back", |world| world.all_registered_with(third));
        if third == first {
            assert_ne!(world.id(first), id);
        }
    }
}

/// An agent that sends only one request to register.
struct Once(Upid);

impl Process for Once {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        let resources = mesos_api::resources::Resources::parse("cpus:1;mem:128", "*").unwrap().to_messages();
        let slave = AgentInfo { hostname: "once".into(), resources, ..Default::default() };
        let version = Some("1.11.0".to_owned());
        ctx.send(&self.0, RegisterSlaveMessage { slave, version, ..Default::default() });
    }
}

#[test]
fn requests_wait_while_the_lease_of_a_leader_is_interrupted() {
    let mut world = SimulatedMasterGroup::new(3, 2);
    let leader = world.leader();
    world.until("joining", |world| world.all_registered_with(leader));
    let (node, nodes) = (world.nodes[leader], world.nodes.clone());
    let others: Vec<_> = nodes.into_iter().filter(|it| *it != node).collect();
    world.sim.network().partition(&[node], &others);
    let may_act = |world: &mut SimulatedMasterGroup| {
        let (master, now) = (world.master(leader).unwrap(), world.sim.now_at(node));
        world.sim.with(&master, |master| master.acts_as(now).is_some()).unwrap()
    };
    // The lease has expired, but no election has happened yet.
    while may_act(&mut world) {
        world.sim.run_for(Duration::from_millis(5));
    }
    let asking = world.sim.node(([10, 0, 3, 1], 5052).into());
    world.sim.spawn(asking, "once", Once(Upid::new(mesos_master::PROCESS_ID, address(leader)))).unwrap();
    let call = r#"{"type":"SUBSCRIBE","subscribe":{"framework_info":{"user":"u","name":"f"}}}"#;
    let mut headers = libprocess::http::HeaderMap::new();
    headers.insert(
        "content-type".parse::<libprocess::http::HeaderName>().unwrap(),
        "application/json".parse().unwrap(),
    );
    headers.insert(
        "accept".parse::<libprocess::http::HeaderName>().unwrap(),
        "application/json".parse().unwrap(),
    );
    let (tell, told) = std::sync::mpsc::channel();
    let answer = world.sim.request_with(node, Method::POST, "/api/v1/scheduler", headers, call);
    answer.on_complete(move |response| drop(tell.send(response)));
    world.sim.run_for(Duration::from_millis(50));
    assert!(!may_act(&mut world), "it waits");
    assert!(told.try_recv().is_err(), "it waits");

    world.sim.network().heal();
    world.until("it may act again", may_act);
    world.sim.run_for(Duration::from_millis(100));
    assert_eq!(told.try_recv().unwrap().unwrap().status, StatusCode::OK);
    assert_eq!(world.n_agents(leader), Some(3));
}

#[test]
fn a_leader_that_was_stopped_does_not_act_before_it_knows_who_leads() {
    for seed in 0..5 {
        let mut world = SimulatedMasterGroup::new(seed, 2);
        let first = world.leader();
        world.until("joining", |world| world.all_registered_with(first));
        let node = world.nodes[first];
        world.sim.stop(node);
        let mut second = None;
        world.until("another serves", |world| {
            second =
                (0..N_MASTERS).find(|n| *n != first && world.status(*n, "/state") == Some(StatusCode::OK));
            second.is_some()
        });
        let second = second.unwrap();
        world.until("moving on", |world| world.all_registered_with(second));
        world.sim.resume(node);
        let asking = world.sim.node(([10, 0, 2, 1], 5052).into());
        let contender = Upid::new(mesos_detector::CONTENDER, address(first));
        let watcher =
            world.sim.spawn(asking, "watcher", Watcher { contender, received: Vec::new() }).unwrap();
        // Right after it resumes, its mailbox still holds every message that arrived during the pause.
        for _ in 0..200 {
            assert_eq!(world.serving(), [second], "seed {seed}");
            let told = world.get(first, "/redirect").unwrap();
            assert_ne!(location(&told), format!("//10.0.0.{}:5050", first + 1), "it names itself");
        }
        world.until("it knows who leads", |world| {
            world.status(first, "/state") == Some(StatusCode::TEMPORARY_REDIRECT)
        });
        assert!(world.all_registered_with(second), "the old leader has not disturbed the agents");
        let leads = |said: &LeaderIs| said.leader.as_ref().map(|leader| leader.pid.address());
        let received = world.sim.with(&watcher, |watcher| watcher.received.clone()).unwrap();
        assert!(received.iter().all(|said| leads(said) != Some(address(first))), "{received:?}");
        assert_eq!(received.last().and_then(leads), Some(address(second)));
        assert_eq!(world.n_agents(second), Some(2));
    }
}

#[test]
fn a_leader_that_gets_its_lease_back_continues_under_the_same_id() {
    let mut tried = 0;
    for seed in 0..10 {
        let mut world = SimulatedMasterGroup::new(seed, 2);
        let first = world.leader();
        world.until("joining", |world| world.all_registered_with(first));
        let id = world.id(first);
        let (cut, others): (Vec<_>, Vec<_>) =
            world.nodes.clone().into_iter().partition(|node| *node == world.nodes[first]);
        world.sim.network().partition(&cut, &others);
        let master = world.master(first).unwrap();
        world.until("the lease runs out", |world| world.status(first, "/state") != Some(StatusCode::OK));
        let response = world.get(first, "/state").unwrap();
        assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(text(&response), "No leader elected");
        for path in ["/redirect", "/leader"] {
            assert_eq!(world.status(first, path), Some(StatusCode::SERVICE_UNAVAILABLE), "{path}");
        }
        // A master that may not act does not mark an agent unreachable.
        let gone = world.agents[0].1.clone();
        world.sim.inject_exited(gone.upid(), &master);
        world.sim.run_for(Duration::from_millis(5));
        let connected = |response: &Response| {
            body(response)["slaves"]
                .as_array()
                .map(|all| all.iter().filter(|it| it["active"] == true).count())
        };
        world.sim.network().heal();
        world.sim.run_for(Duration::from_millis(400));
        if world.serving() != [first] {
            // Another master was elected.
            continue;
        }
        tried += 1;
        assert_eq!(world.id(first), id);
        let state = world.get(first, "/state").unwrap();
        assert_eq!(connected(&state), Some(1), "the event that waited has been handled");
    }
    assert!(tried > 0, "no leader ever got its lease back");
}
