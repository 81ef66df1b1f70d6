//! A simulated cluster: three masters, some agents and a framework. Injects faults, and checks invariants.

mod crash_points;
mod faults;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use libprocess::http::{Body, HeaderValue, Method, Request, StatusCode, header};
use libprocess::sim::{Seed, SimNode, Simulation};
use libprocess::{Address, Pid, Time};
use mesos_agent::Agent;
use mesos_api::v1::{AgentId, FrameworkInfo};
use mesos_detector::Masters;
use mesos_driver::{SchedulerOptions, SchedulerProcess};
use mesos_host::Options;
use mesos_master::{Contender, Flags, LocalMaster, Master, MemoryDisk, OperatorRequest, Storage};
use mesos_services as services;
use mesos_services::Host;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use uuid::Uuid;

use crate::containers::{self, Computer};
use crate::framework::Framework;

pub const N_MASTERS: usize = 3;
pub const N_AGENTS: usize = 4;

/// A master marks an agent unreachable after `MAX_PINGS` unanswered pings.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_PINGS: u32 = 5;
pub const AGENT_TIMEOUT: Duration = PING_TIMEOUT.saturating_mul(MAX_PINGS);

/// The results of a run.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    pub leaders: usize,
    pub launched: usize,
    pub ended: usize,
    pub digest: u64,
}

struct MasterNode {
    node: SimNode,
    disk: MemoryDisk,
    contender: Option<Pid<Contender>>,
}

struct AgentNode {
    node: SimNode,
    /// The node that runs the agent's executors.
    executors: SimNode,
    computer: Computer,
    up: Option<Pid<Agent>>,
    /// The agent's most recent ID.
    id: Option<AgentId>,
    /// Whether the agent exited because the operator marked it as gone.
    gone: bool,
    failure: Arc<OnceLock<String>>,
}

pub struct SimulatedCluster {
    pub sim: Simulation,
    rng: StdRng,
    masters: Vec<MasterNode>,
    agents: Vec<AgentNode>,
    framework_node: SimNode,
    framework: Pid<SchedulerProcess<Framework>>,
    /// Agents that the operator has marked as gone.
    pub mark_gone_requested: Vec<AgentId>,
    /// Agents that a leader has reported as gone.
    gone: BTreeSet<AgentId>,
    last_leader: Option<(usize, String)>,
    n_leaders: usize,
    n_lives: u64,
    /// Whether the masters run the service scheduler.
    has_services: bool,
    /// Whether they also run the batch queue.
    has_queue: bool,
    /// Whether each agent has [`containers::N_GPUS`], which tasks can share.
    has_gpus: bool,
}

fn masters() -> Masters {
    let list: Vec<String> = (1..=N_MASTERS).map(|n| format!("10.0.0.{n}:5050")).collect();
    list.join(",").parse().expect("a good list")
}

fn flags() -> Flags {
    Flags {
        masters: (1..=N_MASTERS).map(|n| Address::from(([10, 0, 0, n as u8], 5050)).into()).collect(),
        agent_ping_timeout: PING_TIMEOUT.into(),
        max_agent_ping_timeouts: MAX_PINGS,
        registry: mesos_master::RegistryKind::InMemory,
        // The simulated network can lose an offer without closing the connection.
        offer_timeout: Some(Duration::from_secs(10).into()),
        ..Flags::default()
    }
}

impl SimulatedCluster {
    pub fn new(seed: u64) -> SimulatedCluster {
        let mut sim = Simulation::new(Seed(seed));
        sim.keep_no_log();
        let masters = (1..=N_MASTERS)
            .map(|n| {
                let node =
                    sim.node_with_delegate(([10, 0, 0, n as u8], 5050).into(), mesos_master::PROCESS_ID);
                MasterNode { node, disk: MemoryDisk::default(), contender: None }
            })
            .collect();
        let agents = (1..=N_AGENTS)
            .map(|n| {
                let node = sim.node(([10, 0, 1, n as u8], 5051).into());
                let executors = sim.node(([10, 0, 1, n as u8], 9000).into());
                sim.network().local(node, executors);
                let computer = Computer::new(&mut sim, executors);
                AgentNode {
                    node,
                    executors,
                    computer,
                    up: None,
                    id: None,
                    gone: false,
                    failure: Arc::default(),
                }
            })
            .collect();
        let framework_node = sim.node(([10, 0, 2, 1], 9000).into());
        let info = FrameworkInfo {
            user: "root".into(),
            name: "simulated".into(),
            failover_timeout: Some(1e6),
            checkpoint: Some(true),
            ..Default::default()
        };
        let (process, _) =
            SchedulerProcess::new(Framework::new(10), info, self::masters(), SchedulerOptions::default());
        let framework = sim.spawn(framework_node, "scheduler", process).expect("a scheduler");
        let mut world = SimulatedCluster {
            sim,
            rng: StdRng::seed_from_u64(seed),
            masters,
            agents,
            framework_node,
            framework,
            mark_gone_requested: Vec::new(),
            gone: BTreeSet::new(),
            last_leader: None,
            n_leaders: 0,
            n_lives: 0,
            has_services: false,
            has_queue: false,
            has_gpus: false,
        };
        for n in 0..N_MASTERS {
            // The clocks drift. The lease tolerates a rate difference of 10%.
            let rate = world.rng.random_range(0.96..1.04);
            world.sim.clock(world.masters[n].node).rate(rate);
            world.start_master(n);
        }
        (0..N_AGENTS).for_each(|n| world.start_agent(n));
        world
    }

    /// A cluster that runs only services, whose tasks never exit on their own.
    pub fn with_services(seed: u64) -> SimulatedCluster {
        let world = SimulatedCluster::new(seed).host_schedulers();
        world.agents.iter().for_each(|agent| agent.computer.tasks.lock().run_forever = true);
        world
    }

    /// A cluster that runs services and batch jobs.
    pub fn with_queue(seed: u64) -> SimulatedCluster {
        SimulatedCluster { has_queue: true, ..SimulatedCluster::new(seed) }.host_schedulers()
    }

    /// Restarts the agents with GPUs. Call this before any time has passed.
    pub fn with_gpus(mut self) -> SimulatedCluster {
        self.has_gpus = true;
        (0..N_AGENTS).for_each(|n| self.restart_agent(n));
        self
    }

    /// Restarts the masters with their schedulers, and makes the framework idle.
    fn host_schedulers(mut self) -> SimulatedCluster {
        self.has_services = true;
        for n in 0..N_MASTERS {
            self.crash_master(n);
            self.start_master(n);
        }
        self.with_framework(|framework| framework.want = 0);
        self
    }

    /// Returns the number of running tasks, and the number ever started.
    pub fn tasks(&self) -> (usize, usize) {
        let count = |agent: &AgentNode| {
            let tasks = agent.computer.tasks.lock();
            (tasks.running().count(), tasks.n_started)
        };
        self.agents.iter().map(count).fold((0, 0), |all, one| (all.0 + one.0, all.1 + one.1))
    }

    pub fn computers(&self) -> Vec<Computer> {
        self.agents.iter().map(|agent| agent.computer.clone()).collect()
    }

    fn start_schedulers(&mut self, n: usize) {
        let MasterNode { node, contender, .. } = &self.masters[n];
        let Some(contender) = contender.clone() else { return };
        let options = |owner, peer_uid| {
            let reader = LocalMaster::new(contender.clone());
            Options {
                store: reader.store(owner),
                url: String::new(),
                admit: Box::new(move |mut request: Request| {
                    request.peer_uid = peer_uid;
                    reader.admit(request)
                }),
            }
        };
        self.sim
            .spawn(*node, services::ID, Host::new(options(services::ID, None), Default::default()))
            .expect("a process");
        if self.has_queue {
            let settings = mesos_batch::Settings::default();
            // The client is root, who may submit for any user.
            let host = mesos_batch::Host::new(options(mesos_batch::ID, Some(0)), settings);
            self.sim.spawn(*node, mesos_batch::ID, host).expect("a process");
        }
    }

    fn start_master(&mut self, n: usize) {
        self.n_lives += 1;
        let MasterNode { node, disk, contender } = &mut self.masters[n];
        self.sim.restart(*node);
        let address = self.sim.address(*node);
        let id = Uuid::from_u128((u128::from(self.sim.seed().0) << 64) | u128::from(self.n_lives));
        let storage = Storage::MemoryDisk(disk.clone());
        let prepared = mesos_master::prepare_with(address, id, flags(), storage).expect("good flags");
        *contender = self.sim.spawn(*node, mesos_detector::CONTENDER, prepared.contender).ok();
        if self.has_services {
            self.start_schedulers(n);
        }
    }

    fn start_agent(&mut self, n: usize) {
        let it = &mut self.agents[n];
        if it.gone {
            return;
        }
        self.sim.restart(it.node);
        let mut flags = mesos_agent::Flags::new(masters().to_string(), "/agent");
        flags.hostname = Some(format!("host-{n}"));
        flags.resources = Some(containers::RESOURCES.to_owned());
        flags.registration_backoff_factor = Duration::from_millis(250).into();
        if n % 2 == 1 {
            containers::use_executors(&mut flags);
        }
        let mut host = it.computer.host();
        host.machine.gpus = self.has_gpus.then_some(containers::N_GPUS);
        let prepared = mesos_agent::prepare(self.sim.address(it.node), flags, host).expect("good flags");
        it.failure = prepared.failure;
        it.up = self.sim.spawn(it.node, "slave(1)", prepared.agent).ok();
        if let (Some(agent), true) = (&it.up, self.has_gpus) {
            let features = mesos_discovery::AgentFeatures { gpu_mib: Some(16_000), ..Default::default() };
            agent.call(|agent, ctx| agent.set_features(features, ctx));
        }
    }

    fn crash_master(&mut self, n: usize) {
        if self.masters[n].contender.take().is_some() {
            self.sim.crash(self.masters[n].node);
            let keep = self.rng.random_bool(0.5);
            self.masters[n].disk.crash(keep);
        }
    }

    fn crash_agent(&mut self, n: usize) {
        if self.agents[n].up.take().is_some() {
            self.sim.crash(self.agents[n].node);
        }
    }

    /// Crashes an agent and restarts it immediately. Its tasks keep running.
    pub fn restart_agent(&mut self, n: usize) {
        self.crash_agent(n);
        self.start_agent(n);
    }

    /// Partitions an agent from the masters.
    pub fn isolate_agent(&mut self, n: usize) {
        let masters: Vec<_> = self.masters.iter().map(|it| it.node).collect();
        self.sim.network().partition(&[self.agents[n].node], &masters);
    }

    /// Returns whether both an agent and the leader consider the agent registered.
    pub fn is_registered(&mut self, n: usize) -> bool {
        let master = self.acting().pop().and_then(|(leader, _)| self.master(leader));
        let (Some(master), Some(id), Some(agent)) = (master, self.agent_id(n), &self.agents[n].up) else {
            return false;
        };
        self.sim.with(agent, |agent| agent.is_registered()) == Some(true)
            && self.sim.with(&master, |master| master.has_agent(&id)) == Some(true)
    }

    /// Reboots an agent's host.
    pub fn cut_power(&mut self, n: usize) {
        self.crash_agent(n);
        let it = &mut self.agents[n];
        self.sim.crash(it.executors);
        self.sim.restart(it.executors);
        it.computer.reboot(&mut self.sim, it.executors, &mut self.rng);
    }

    pub fn leader_node(&mut self) -> Option<SimNode> {
        self.acting().pop().map(|(leader, _)| self.masters[leader].node)
    }

    /// Returns the nodes of all masters and agents.
    pub fn daemon_nodes(&self) -> Vec<SimNode> {
        self.masters.iter().map(|it| it.node).chain(self.agents.iter().map(|it| it.node)).collect()
    }

    /// Crashes the leader and restarts it.
    pub fn replace_leader(&mut self) {
        if let Some((leader, _)) = self.acting().pop() {
            self.crash_master(leader);
            self.start_master(leader);
        }
    }

    /// Returns whether there is a leader and every agent in its registry has reregistered.
    pub fn is_complete(&mut self) -> bool {
        let Some((leader, _)) = self.acting().pop() else { return false };
        let Some(master) = self.master(leader) else { return false };
        let is_complete = |master: &mut Master| master.n_agents() > 0 && master.recovered_agents().is_empty();
        self.sim.with(&master, is_complete).unwrap_or(false)
    }

    /// Calls the leader's operator API. Returns `None` on timeout.
    pub fn call(&mut self, call: &Value, within: Duration) -> Option<(StatusCode, String)> {
        self.ask(Method::POST, "/api/v1", &call.to_string(), within)
    }

    /// Sends a request to the leader. Returns `None` on timeout.
    pub fn ask(
        &mut self,
        method: Method,
        path: &str,
        body: &str,
        within: Duration,
    ) -> Option<(StatusCode, String)> {
        let end = self.sim.now() + within;
        let (leader, _) = self.acting().pop()?;
        let json = HeaderValue::from_static("application/json");
        let headers = [(header::CONTENT_TYPE, json.clone()), (header::ACCEPT, json)];
        let headers = headers.into_iter().collect();
        let node = self.masters[leader].node;
        let answer = self.sim.request_with(node, method, path, headers, body.to_owned());
        let answered = Arc::new(Mutex::new(None));
        let answers = answered.clone();
        answer.on_complete(move |answer| *answers.lock() = Some(answer.ok()));
        while answered.lock().is_none() && self.sim.now() < end {
            self.step(end);
        }
        let response = answered.lock().take()??;
        let text = match &response.body {
            Body::Bytes(text) => String::from_utf8_lossy(text).into_owned(),
            _ => String::new(),
        };
        Some((response.status, text))
    }

    /// The id of a registered agent.
    pub fn agent_id(&mut self, n: usize) -> Option<AgentId> {
        let agent = self.agents[n].up.as_ref()?;
        self.sim.with(agent, |agent| agent.id().cloned()).flatten()
    }

    /// Crashes both at once, so the next leader knows the agent only from the registry.
    pub fn crash_leader_and_an_agent(&mut self) {
        let leader = self.acting().pop();
        self.crash_agent(0);
        if let Some((leader, _)) = leader {
            self.crash_master(leader);
        }
    }

    fn master(&mut self, n: usize) -> Option<Pid<Master>> {
        let contender = self.masters[n].contender.clone()?;
        self.sim.with(&contender, |contender| contender.master()).flatten()
    }

    /// Returns the index and leader ID of each master that may act as leader.
    fn acting(&mut self) -> Vec<(usize, String)> {
        (0..N_MASTERS)
            .filter_map(|n| {
                // A stopped node does nothing, even if its state says that it leads.
                let master = self.master(n).filter(|_| !self.sim.is_stopped(self.masters[n].node))?;
                let now = self.sim.now_at(self.masters[n].node);
                let acts_as = |master: &mut Master| master.acts_as(now).map(str::to_owned);
                let id = self.sim.with(&master, acts_as).flatten()?;
                Some((n, id))
            })
            .collect()
    }

    /// Checks the cheap invariants.
    fn check(&mut self) {
        let acting = self.acting();
        assert!(acting.len() <= 1, "{acting:?} act as leaders at the same time");
        if let [leader] = &acting[..]
            && self.last_leader.as_ref() != Some(leader)
        {
            self.last_leader = Some(leader.clone());
            self.n_leaders += 1;
        }
        for (n, agent) in self.agents.iter().enumerate() {
            // An agent that returns after it was marked gone is refused, and fails.
            if agent.id.as_ref().is_none_or(|id| !self.mark_gone_requested.contains(id)) {
                assert_eq!(agent.failure.get(), None, "agent {n} failed");
            }
            let tasks = agent.computer.tasks.lock();
            assert!(tasks.broken.is_empty(), "agent {n}: {:?}", tasks.broken);
        }
    }

    /// Checks the expensive invariants.
    fn check_expensive_invariants(&mut self) {
        for (n, it) in self.agents.iter_mut().enumerate() {
            let Some(agent) = &it.up else { continue };
            let id = self.sim.with(agent, |agent| {
                agent.check_invariants();
                agent.id().cloned()
            });
            let has_ended = id.is_none();
            it.id = id.flatten().or(it.id.take());
            let asked = it.id.as_ref().is_some_and(|id| self.mark_gone_requested.contains(id));
            let early = &it.computer.tasks.lock().ended_early;
            assert!(asked || !has_ended && early.is_empty(), "agent {n} ended {early:?} without a request");
            if has_ended {
                (it.up, it.gone) = (None, true);
            }
        }
        let Some((n, _)) = self.acting().pop() else { return };
        let Some(master) = self.master(n) else { return };
        let SimulatedCluster { sim, gone, mark_gone_requested, .. } = self;
        let checked = sim.with(&master, |master| {
            // The master may not have recovered its registry yet.
            if master.is_behind() {
                return Ok(());
            }
            let back: Vec<_> = gone.iter().filter(|id| master.has_agent(id) || !master.is_gone(id)).collect();
            assert!(back.is_empty(), "{back:?} were gone, but are not any more");
            gone.extend(mark_gone_requested.iter().filter(|id| master.is_gone(id)).cloned());
            master.check_invariants()
        });
        if let Some(Err(broken)) = checked {
            panic!("master {n}: {broken}");
        }
    }

    fn step(&mut self, end: Time) {
        let mut first = true;
        let left = end - self.sim.now();
        let _ = self.sim.run_until(left, |_| !std::mem::take(&mut first));
        if self.agents[0].computer.disk.countdown.is_over() {
            self.crash_agent(0);
        }
        self.check();
    }

    pub fn run_for(&mut self, span: Duration) {
        let end = self.sim.now() + span;
        // The queue's histories are long, and other tests already check the leaders after every event.
        if self.has_queue {
            self.sim.run_for(span);
            self.check();
        }
        while self.sim.now() < end {
            self.step(end);
        }
        self.check_expensive_invariants();
    }

    pub fn draw(&mut self, range: std::ops::Range<u64>) -> u64 {
        self.rng.random_range(range)
    }

    pub fn with_framework<R>(&mut self, f: impl FnOnce(&mut Framework) -> R) -> R {
        self.sim.with(&self.framework, |process| f(process.scheduler())).expect("the framework runs")
    }

    /// Describes what has not converged after the faults were healed. Returns `None` once every agent is
    /// registered, every update is acknowledged, and the framework knows all running tasks.
    pub fn not_healed_yet(&mut self) -> Option<String> {
        let acting = self.acting();
        let [(leader, _)] = &acting[..] else { return Some(format!("leaders: {acting:?}")) };
        let master = self.master(*leader)?;
        let there: Vec<usize> = (0..N_AGENTS).filter(|n| !self.agents[*n].gone).collect();
        let n_agents = self.sim.with(&master, |master| master.n_agents()).unwrap_or_default();
        if n_agents != there.len() {
            return Some(format!("{n_agents} of {} agents are registered", there.len()));
        }
        let mut running = BTreeMap::new();
        for n in there {
            let Some(agent) = &self.agents[n].up else { return Some(format!("agent {n} is down")) };
            let tasks = self.sim.with(agent, |agent| agent.is_registered().then(|| agent.tasks()));
            let Some(tasks) = tasks.flatten() else {
                return Some(format!("agent {n} is not registered"));
            };
            for task in tasks {
                if task.state().is_terminal() {
                    return Some(format!("the end of {} is not acknowledged", task.task_id));
                }
                running.insert(task.task_id, n);
            }
        }
        let wants = self.with_framework(|framework| {
            framework.want = 0;
            if !framework.connected {
                return Some("the framework is not connected".to_owned());
            }
            let unknown = framework.tasks.iter().find(|(id, _)| !running.contains_key(id));
            unknown.map(|(id, belief)| {
                format!("the framework has {id}, which does not run, as {:?}", belief.state)
            })
        });
        if wants.is_some() {
            return wants;
        }
        self.with_framework(|framework| {
            running
                .keys()
                .find(|id| !framework.tasks.contains_key(*id))
                .map(|id| format!("the framework does not know {id}, which runs"))
        })
    }

    pub fn summary(&mut self) -> Summary {
        let (launched, ended) = self.with_framework(|framework| (framework.n_launched, framework.n_ended));
        Summary { leaders: self.n_leaders, launched, ended, digest: self.sim.digest() }
    }
}
