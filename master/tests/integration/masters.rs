//! Leader election, standby behavior and failover with three simulated masters.

mod lease;

use std::time::Duration;

use libprocess::http::{Body, Method, Response, StatusCode};
use libprocess::sim::{Seed, SimNode, Simulation};
use libprocess::{Context, Pid, Process, Upid};
use mesos_api::internal::*;
use mesos_api::resources::Resources;
use mesos_api::v1::{AgentId, AgentInfo, FrameworkInfo};
use mesos_detector::{Detector, HostPort, Leader, LeaderIs, WatchLeader};
use mesos_master::{Bounds, Contender, Fault, Flags, LocalMaster, Master, MemoryDisk, Storage};
use uuid::Uuid;

const N_MASTERS: usize = 3;

/// An agent without tasks, which registers with the leader.
struct Agent {
    masters: String,
    leader: Option<Upid>,
    id: Option<AgentId>,
    /// The master that it is registered with.
    registered: Option<Upid>,
    shut_down: bool,
}

impl Agent {
    fn led_by(&mut self, leader: Option<Leader>, ctx: &mut Context<Self>) {
        self.leader = leader.map(|leader| leader.pid);
        self.registered = None;
        self.ask(ctx);
    }

    fn ask(&mut self, ctx: &mut Context<Self>) {
        let Some(leader) = self.leader.clone().filter(|_| self.registered.is_none()) else { return };
        let resources = Resources::parse("cpus:4;mem:1024", "*").unwrap().to_messages();
        let slave = AgentInfo { hostname: "h".into(), resources, id: self.id.clone(), ..Default::default() };
        let version = Some("1.11.0".to_owned());
        if self.id.is_some() {
            ctx.send(&leader, ReregisterSlaveMessage { slave, version, ..Default::default() });
        } else {
            ctx.send(&leader, RegisterSlaveMessage { slave, version, ..Default::default() });
        }
        ctx.delay(Duration::from_secs(1), Self::ask);
    }

    fn welcome(&mut self, from: &Upid, id: AgentId) {
        assert!(self.id.is_none() || self.id == Some(id.clone()), "an agent keeps its id");
        self.id = Some(id);
        if self.leader.as_ref() == Some(from) {
            self.registered = Some(from.clone());
        }
    }
}

impl Process for Agent {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install_from(|agent, from, message: SlaveRegisteredMessage, _| {
            agent.welcome(from, message.slave_id);
        });
        ctx.install_from(|agent, from, message: SlaveReregisteredMessage, _| {
            agent.welcome(from, message.slave_id);
        });
        ctx.install(|_, _: PingSlaveMessage, ctx| {
            ctx.reply(PongSlaveMessage {});
        });
        ctx.install(|agent, _: ShutdownMessage, _| agent.shut_down = true);
        let told = ctx.defer(|agent: &mut Agent, leader, ctx| agent.led_by(leader, ctx));
        let masters: mesos_detector::Masters = self.masters.parse().unwrap();
        let detector = Detector::new(masters, move |leader, _| {
            told.call(leader);
        });
        ctx.spawn("detector", detector).unwrap();
    }
}

/// Watches one master for leader changes and records them.
struct Watcher {
    contender: Upid,
    received: Vec<LeaderIs>,
}

impl Process for Watcher {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|watcher, message: LeaderIs, _| watcher.received.push(message));
        ctx.send(&self.contender, WatchLeader {});
    }
}

/// Registers once as an agent and once as a driver, without retrying, and records the replies.
struct OneShotClient {
    leader: Upid,
    answered: Vec<&'static str>,
}

impl Process for OneShotClient {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(|it, _: FrameworkRegisteredMessage, _| {
            it.answered.push("driver");
        });
        ctx.install(|it, _: SlaveReregisteredMessage, _| {
            it.answered.push("agent");
        });
        let framework = FrameworkInfo { user: "u".into(), name: "f".into(), ..Default::default() };
        ctx.send(&self.leader, RegisterFrameworkMessage { framework });
        let slave = AgentInfo { hostname: "h".into(), id: Some("an-agent".into()), ..Default::default() };
        let version = Some("1.11.0".to_owned());
        ctx.send(&self.leader, ReregisterSlaveMessage { slave, version, ..Default::default() });
    }
}

struct SimulatedMasterGroup {
    sim: Simulation,
    nodes: Vec<SimNode>,
    disks: Vec<MemoryDisk>,
    contenders: Vec<Pid<Contender>>,
    agents: Vec<(SimNode, Pid<Agent>)>,
    lives: u128,
    bounds: Bounds,
}

fn address(n: usize) -> libprocess::Address {
    ([10, 0, 0, n as u8 + 1], 5050).into()
}

impl SimulatedMasterGroup {
    fn new(seed: u64, n_agents: u8) -> SimulatedMasterGroup {
        SimulatedMasterGroup::bounded(seed, n_agents, Bounds::default())
    }

    fn bounded(seed: u64, n_agents: u8, bounds: Bounds) -> SimulatedMasterGroup {
        let mut sim = Simulation::new(Seed(seed));
        let nodes: Vec<_> =
            (0..N_MASTERS).map(|n| sim.node_with_delegate(address(n), mesos_master::PROCESS_ID)).collect();
        let disks = (0..N_MASTERS).map(|_| MemoryDisk::default()).collect();
        let lives = u128::from(seed) << 32;
        let mut world = SimulatedMasterGroup {
            sim,
            nodes,
            disks,
            contenders: Vec::new(),
            agents: Vec::new(),
            lives,
            bounds,
        };
        for n in 0..N_MASTERS {
            let contender = world.start(n);
            world.contenders.push(contender);
        }
        let masters: Vec<_> = (0..N_MASTERS).map(|n| address(n).to_string()).collect();
        for n in 0..n_agents {
            let node = world.sim.node(([10, 0, 1, n + 1], 5051).into());
            let masters = masters.join(",");
            let agent = Agent { masters, leader: None, id: None, registered: None, shut_down: false };
            world.agents.push((node, world.sim.spawn(node, "slave(1)", agent).unwrap()));
        }
        world
    }

    fn start(&mut self, n: usize) -> Pid<Contender> {
        self.lives += 1;
        let masters: Vec<HostPort> = (0..N_MASTERS).map(|n| address(n).into()).collect();
        let flags = Flags { masters, registry: mesos_master::RegistryKind::InMemory, ..Flags::default() };
        let storage = Storage::MemoryDisk(self.disks[n].clone());
        let prepared =
            mesos_master::prepare_with(address(n), Uuid::from_u128(self.lives), flags, storage).unwrap();
        let contender = prepared.contender.bounded(self.bounds);
        let contender = self.sim.spawn(self.nodes[n], mesos_detector::CONTENDER, contender).unwrap();
        self.sim.settle();
        contender
    }

    fn restart(&mut self, n: usize) {
        self.disks[n].crash(false);
        self.sim.restart(self.nodes[n]);
        self.contenders[n] = self.start(n);
    }

    fn master(&mut self, n: usize) -> Option<Pid<Master>> {
        self.sim.with(&self.contenders[n], |contender| contender.master()).flatten()
    }

    fn get(&mut self, n: usize, path: &str) -> Option<Response> {
        let (tell, told) = std::sync::mpsc::channel();
        self.sim.request(self.nodes[n], Method::GET, path, "").on_complete(move |response| {
            let _ = tell.send(response);
        });
        // Some responses are rendered on another thread.
        for _ in 0..100 {
            self.sim.run_for(Duration::from_micros(200));
            if let Ok(response) = told.try_recv() {
                return response.ok();
            }
        }
        None
    }

    fn status(&mut self, n: usize, path: &str) -> Option<StatusCode> {
        self.get(n, path).map(|response| response.status)
    }

    /// The indices of the masters that answer `/state` with 200.
    fn serving(&mut self) -> Vec<usize> {
        (0..N_MASTERS).filter(|n| self.status(*n, "/state") == Some(StatusCode::OK)).collect()
    }

    /// Waits until exactly one master serves, and returns it.
    fn leader(&mut self) -> usize {
        let mut serving = Vec::new();
        self.until("one master serves", |world| {
            serving = world.serving();
            serving.len() == 1
        });
        serving[0]
    }

    fn until(&mut self, what: &str, mut done: impl FnMut(&mut SimulatedMasterGroup) -> bool) {
        let mut left = 2_000;
        while !done(self) {
            assert!(left > 0, "{what}: not in time (seed {:?})", self.sim.seed());
            left -= 1;
            self.sim.run_for(Duration::from_millis(20));
        }
    }

    fn all_registered_with(&mut self, n: usize) -> bool {
        let SimulatedMasterGroup { sim, agents, .. } = self;
        agents.iter().all(|(_, agent)| {
            let with = sim.with(agent, |agent| agent.registered.clone()).unwrap();
            with.is_some_and(|master| master.address() == address(n))
        })
    }

    fn n_agents(&mut self, n: usize) -> Option<usize> {
        let master = self.master(n)?;
        self.sim.with(&master, |master| master.n_agents())
    }

    fn n_watchers(&mut self, n: usize) -> usize {
        self.sim.with(&self.contenders[n], |contender| contender.n_watchers()).unwrap()
    }

    fn id(&mut self, n: usize) -> String {
        body(&self.get(n, "/state").unwrap())["id"].as_str().unwrap().to_owned()
    }
}

fn body(response: &Response) -> serde_json::Value {
    match &response.body {
        Body::Bytes(bytes) => serde_json::from_slice(bytes).unwrap(),
        _ => serde_json::Value::Null,
    }
}

fn text(response: &Response) -> &str {
    match &response.body {
        Body::Bytes(bytes) => std::str::from_utf8(bytes).unwrap(),
        _ => "",
    }
}

fn location(response: &Response) -> &str {
    response.headers.get("Location").map_or("", |value| value.to_str().unwrap())
}

#[test]
fn the_leader_lists_an_extension_that_fails_on_a_standby() {
    let mut world = SimulatedMasterGroup::new(0, 0);
    let leader = world.leader();
    let standby = (leader + 1) % N_MASTERS;
    let problem = format!("An extension keeps failing on master {}", address(standby));
    for why in [Some("has failed".to_owned()), None] {
        LocalMaster::new(world.contenders[standby].clone()).report(Fault::Extension("x".into()), why.clone());
        world.until("the list follows", |world| {
            let problems = world.get(leader, "/views/problems");
            problems.is_some_and(|it| text(&it).contains(&problem) == why.is_some())
        });
    }
}

#[test]
fn an_actor_beside_the_master_has_the_same_limit_on_transactions_as_a_client() {
    use mesos_api::store::{CHANGE_MAX, SET_MAX, StoreError, Transaction};
    let mut world = SimulatedMasterGroup::new(0, 0);
    let leader = world.leader();
    let store = LocalMaster::new(world.contenders[leader].clone()).store("extension");
    let large = [("a".to_owned(), "x".repeat(CHANGE_MAX))].into();
    for set in [large, (0..=SET_MAX).map(|n| (n.to_string(), String::new())).collect()] {
        let changed = store.change(Transaction { set, ..Transaction::default() });
        let changed = world.sim.wait(changed, Duration::from_secs(60));
        assert!(matches!(changed, Ok(Err(StoreError::Refused(_)))), "{changed:?}");
    }
}

#[test]
fn the_next_leader_has_the_registry_and_the_old_one_becomes_standby() {
    for seed in 0..5 {
        let mut world = SimulatedMasterGroup::new(seed, 4);
        let first = world.leader();
        world.until("joining", |world| world.all_registered_with(first));
        let ids: Vec<_> =
            world.agents.clone().iter().map(|(_, it)| world.sim.with(it, |it| it.id.clone())).collect();

        world.sim.crash(world.nodes[first]);
        let second = world.leader();
        assert_ne!(first, second);
        world.until("coming back", |world| world.all_registered_with(second));
        let after: Vec<_> =
            world.agents.clone().iter().map(|(_, it)| world.sim.with(it, |it| it.id.clone())).collect();
        assert_eq!(ids, after, "the next master knows the agents by the same ids");
        assert_eq!(world.n_agents(second), Some(4));

        world.restart(first);
        world.until("it knows who leads", |world| {
            world.status(first, "/state") == Some(StatusCode::TEMPORARY_REDIRECT)
        });
        let response = world.get(first, "/state").unwrap();
        assert_eq!(location(&response), format!("//10.0.0.{}:5050/master/state", second + 1));
        world.sim.run_for(Duration::from_secs(30));
        assert_eq!(world.serving(), [second], "a master that returns does not disturb the leader");
        let shut_down = |world: &mut SimulatedMasterGroup| {
            let SimulatedMasterGroup { sim, agents, .. } = world;
            agents.iter().filter(|(_, agent)| sim.with(agent, |agent| agent.shut_down).unwrap()).count()
        };
        assert_eq!(shut_down(&mut world), 0);
    }
}

#[test]
fn a_standby_redirects_requests_for_the_leader_and_answers_the_rest() {
    let mut world = SimulatedMasterGroup::new(3, 0);
    let response = world.get(0, "/state").unwrap();
    assert_eq!(response.status, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(text(&response), "No leader elected");
    for path in ["/redirect", "/master/redirect", "/leader"] {
        assert_eq!(world.status(0, path), Some(StatusCode::SERVICE_UNAVAILABLE), "{path}");
    }
    assert_eq!(world.status(0, "/health"), Some(StatusCode::OK));

    let leader = world.leader();
    let standby = (leader + 1) % N_MASTERS;
    world.until("it knows who leads", |world| {
        world.status(standby, "/state") == Some(StatusCode::TEMPORARY_REDIRECT)
    });
    let base = format!("//10.0.0.{}:5050", leader + 1);
    for (path, expected) in [
        ("/api/v1/scheduler", "/master/api/v1/scheduler"),
        ("/master/api/v1/scheduler?a=b%20c", "/master/api/v1/scheduler?a=b%20c"),
        ("/state?jsonp=f", "/master/state?jsonp=f"),
        ("/state-summary", "/master/state-summary"),
        ("/master/slaves?slave_id=x", "/master/slaves?slave_id=x"),
        ("/frameworks", "/master/frameworks"),
        ("/tasks?limit=5&order=asc", "/master/tasks?limit=5&order=asc"),
        ("/redirect", ""),
        ("/master/redirect", ""),
    ] {
        let response = world.get(standby, path).unwrap();
        assert_eq!(response.status, StatusCode::TEMPORARY_REDIRECT, "{path}");
        assert_eq!(location(&response), format!("{base}{expected}"), "{path}");
        assert_eq!(text(&response), "", "{path}");
    }
    for path in ["/health", "/flags", "/version", "/leader", "/master/leader", "/registrar(1)/registry"] {
        assert_eq!(world.status(standby, path), Some(StatusCode::OK), "{path}");
    }
    assert_eq!(world.status(standby, "/redirect/x"), Some(StatusCode::NOT_FOUND));

    let response = world.get(leader, "/redirect").unwrap();
    assert_eq!(location(&response), base, "the leader names itself");
    let [here, there] = [standby, leader].map(|n| body(&world.get(n, "/leader").unwrap()));
    assert_eq!(here, there);
    assert_eq!(here["leader"], format!("master@10.0.0.{}:5050", leader + 1));
    assert_eq!(here["masters"].as_array().unwrap().len(), N_MASTERS);
    let flags = body(&world.get(standby, "/flags").unwrap());
    assert_eq!(flags["flags"]["masters"], "10.0.0.1:5050,10.0.0.2:5050,10.0.0.3:5050");
}

#[test]
fn a_watcher_is_notified_of_each_leader_and_removed_when_it_exits() {
    let mut world = SimulatedMasterGroup::new(5, 0);
    let first = world.leader();
    let watched = (first + 1) % N_MASTERS;
    world.until("it knows who leads", |world| {
        world.status(watched, "/state") == Some(StatusCode::TEMPORARY_REDIRECT)
    });
    let node = world.sim.node(([10, 0, 2, 1], 5052).into());
    let contender = Upid::new(mesos_detector::CONTENDER, address(watched));
    let watcher = world.sim.spawn(node, "watcher", Watcher { contender, received: Vec::new() }).unwrap();
    let received = |world: &mut SimulatedMasterGroup| {
        world.sim.with(&watcher, |watcher| watcher.received.clone()).unwrap()
    };
    world.until("an answer", |world| !received(world).is_empty());
    let leads = |said: &LeaderIs| said.leader.as_ref().map(|leader| leader.pid.address());
    let answer = received(&mut world).remove(0);
    assert_eq!(leads(&answer), Some(address(first)));
    assert_eq!((answer.masters.len(), answer.spread_ms), (N_MASTERS, 0));
    assert_eq!(world.n_watchers(watched), 1);

    world.sim.crash(world.nodes[first]);
    let second = world.leader();
    world.until("news", |world| {
        received(world).last().is_some_and(|said| leads(said) == Some(address(second)))
    });
    let all = received(&mut world);
    assert!(all.windows(2).all(|pair| pair[0].term <= pair[1].term && pair[0] != pair[1]), "{all:?}");
    assert!(all.last().unwrap().term > answer.term);

    world.sim.crash(node);
    world.until("it is forgotten", |world| world.n_watchers(watched) == 0);
}

#[test]
fn messages_wait_until_a_new_leader_has_read_its_registry() {
    for seed in 0..5 {
        let mut world = SimulatedMasterGroup::new(seed, 0);
        let first = world.leader();
        world.sim.crash(world.nodes[first]);
        let mut next = None;
        for _ in 0..200_000 {
            world.sim.run_for(Duration::from_micros(50));
            let leads = |n: &usize| {
                *n != first && world.sim.with(&world.contenders[*n], |it| it.leads()) == Some(true)
            };
            next = (0..N_MASTERS).find(leads);
            if next.is_some() {
                break;
            }
        }
        let next = next.expect("another master leads");
        let master = world.master(next).unwrap();
        let now = world.sim.now_at(world.nodes[next]);
        assert_eq!(world.sim.with(&master, |it| it.acts_as(now).map(str::to_owned)), Some(None));
        let leader = Upid::new(mesos_master::PROCESS_ID, address(next));
        let hasty = OneShotClient { leader, answered: Vec::new() };
        // On the same node, so that its messages arrive before the registry is read.
        let hasty = world.sim.spawn(world.nodes[next], "hasty", hasty).unwrap();
        world.until("both are answered", |world| {
            let mut answered = world.sim.with(&hasty, |it| it.answered.clone()).unwrap();
            answered.sort_unstable();
            answered == ["agent", "driver"]
        });
    }
}

#[test]
fn watchers_above_the_limit_are_refused_until_one_leaves() {
    const ROOM: usize = 3;
    let mut world = SimulatedMasterGroup::bounded(6, 0, Bounds { watchers: ROOM, ..Bounds::default() });
    let first = world.leader();
    let watched = (first + 1) % N_MASTERS;
    world.until("it knows who leads", |world| {
        world.status(watched, "/state") == Some(StatusCode::TEMPORARY_REDIRECT)
    });
    let contender = Upid::new(mesos_detector::CONTENDER, address(watched));
    let mut watchers = Vec::new();
    for n in 0..=ROOM {
        let node = world.sim.node(([10, 0, 2, n as u8 + 1], 5052).into());
        let watcher = Watcher { contender: contender.clone(), received: Vec::new() };
        watchers.push((node, world.sim.spawn(node, "watcher", watcher).unwrap()));
        if n < ROOM {
            world.until("it watches", |world| world.n_watchers(watched) == n + 1);
        }
    }
    let leads = |said: &LeaderIs| said.leader.as_ref().map(|leader| leader.pid.address());
    let told = |world: &mut SimulatedMasterGroup, n: usize| -> Vec<_> {
        world.sim.with(&watchers[n].1, |watcher| watcher.received.iter().map(leads).collect()).unwrap()
    };
    let ask = |world: &mut SimulatedMasterGroup, n: usize| {
        let contender = contender.clone();
        drop(world.sim.dispatch(&watchers[n].1, move |_, ctx| ctx.send(&contender, WatchLeader {})));
    };
    // By then the request of watcher `n` has arrived, so it was handled before the first watcher's request.
    let settled = |world: &mut SimulatedMasterGroup, n: usize| {
        let before = told(world, 0).len();
        ask(world, n);
        world.sim.run_for(Duration::from_millis(20));
        ask(world, 0);
        world.until("the first is answered again", |world| told(world, 0).len() > before);
    };
    settled(&mut world, ROOM);
    assert_eq!(world.n_watchers(watched), ROOM);
    for n in 0..ROOM {
        assert_eq!(told(&mut world, n)[0], Some(address(first)));
    }
    assert_eq!(told(&mut world, ROOM), [], "there is no room for it");

    world.sim.crash(world.nodes[first]);
    let second = world.leader();
    for n in 0..ROOM {
        world.until("news", |world| told(world, n).last() == Some(&Some(address(second))));
    }
    settled(&mut world, ROOM);
    assert_eq!((told(&mut world, ROOM), world.n_watchers(watched)), (vec![], ROOM));

    world.sim.crash(watchers[1].0);
    world.until("it is forgotten", |world| world.n_watchers(watched) == ROOM - 1);
    ask(&mut world, ROOM);
    world.until("there is room for it", |world| told(world, ROOM) == [Some(address(second))]);
    assert_eq!(world.n_watchers(watched), ROOM);
    // It is notified of the next leader like the other watchers.
    world.restart(first);
    let (cut, others): (Vec<_>, Vec<_>) =
        world.nodes.clone().into_iter().partition(|node| *node == world.nodes[second]);
    world.sim.network().partition(&cut, &others);
    world.until("another serves", |world| world.serving().iter().any(|n| *n != second));
    world.sim.network().heal();
    let third = world.leader();
    for n in [0, 2, ROOM] {
        world.until("news", |world| told(world, n).last() == Some(&Some(address(third))));
    }
}
