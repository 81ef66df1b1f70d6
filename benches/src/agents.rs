//! Emulated agents: libprocess processes that speak the agent protocol but run no tasks.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use libprocess::{Context, Id, Node, Pid, Process, Runtime, Time, Upid};
use mesos_api::internal::{
    PingSlaveMessage, PongSlaveMessage, ReregisterSlaveMessage, SlaveReregisteredMessage,
    StatusUpdateAcknowledgementMessage, SubmitSchedulerRequest, SubmitSchedulerResponse,
};
use mesos_api::resources::Resources;
use mesos_api::v1::{
    AgentId, AgentInfo, FrameworkId, FrameworkInfo, Resource, Task, TaskId, TaskState, TaskStatus, agent_info,
};
use mesos_detector::RetryAfter;

use crate::Result;

/// The framework that all tasks belong to.
pub const FRAMEWORK: &str = "7e1c5d5c-0d3c-4a3a-9d58-1d9a3c8f0b11-0000";

/// Counters that all agents of a fleet share.
#[derive(Debug, Default)]
pub struct Counters {
    n_linked_nodes: AtomicUsize,
    /// Agents that the master has reregistered.
    pub n_reregistered: AtomicUsize,
    /// Status updates that the framework has acknowledged.
    pub n_updates_acknowledged: AtomicUsize,
    /// Pings received.
    pub n_pings: AtomicUsize,
    /// The longest time between two pings of one agent, in microseconds.
    pub ping_gap_us_max: AtomicU64,
    /// `RetryAfter` messages received.
    pub n_deferred: AtomicUsize,
}

/// Returns the `AgentInfo` of the `n`th agent, as it is sent to the master and stored in the registry.
pub fn info(n: usize) -> AgentInfo {
    AgentInfo {
        id: Some(id(n)),
        hostname: "localhost".into(),
        resources: resources("cpus:64;mem:65536;disk:500000;ports:[31000-32000]"),
        ..AgentInfo::default()
    }
}

fn id(n: usize) -> AgentId {
    format!("7e1c5d5c-0d3c-4a3a-9d58-1d9a3c8f0b11-S{n}").into()
}

fn resources(text: &str) -> Vec<Resource> {
    Resources::parse(text, "*").map(|resources| resources.to_messages()).unwrap_or_default()
}

/// Returns the `FrameworkInfo` of the framework that owns all tasks.
pub fn framework() -> FrameworkInfo {
    let id = Some(FrameworkId::from(FRAMEWORK));
    FrameworkInfo { id, user: "root".into(), name: "bench".into(), ..FrameworkInfo::default() }
}

/// Returns the capabilities that every emulated agent advertises.
pub fn capabilities() -> Vec<agent_info::Capability> {
    use agent_info::capability::Type::*;
    [MultiRole, HierarchicalRole, ReservationRefinement]
        .map(|it| agent_info::Capability { r#type: Some(it.into()) })
        .to_vec()
}

fn task_id(n: usize, nth: usize) -> TaskId {
    format!("task-{n}-{nth}").into()
}

/// Builds the reregistration message of the `n`th agent, with `n_tasks` running tasks.
fn reregistration(n: usize, n_tasks: usize) -> ReregisterSlaveMessage {
    let each = resources("cpus:0.1;mem:32");
    let task = |nth: usize| {
        let task_id = task_id(n, nth);
        let status = TaskStatus {
            task_id: task_id.clone(),
            state: TaskState::TaskRunning.into(),
            timestamp: Some(1_700_000_000.0),
            uuid: Some(vec![7; 16]),
            ..TaskStatus::default()
        };
        Task {
            name: format!("task {nth}"),
            task_id,
            framework_id: FRAMEWORK.into(),
            agent_id: id(n),
            state: TaskState::TaskRunning.into(),
            resources: each.clone(),
            statuses: vec![status],
            ..Task::default()
        }
    };
    ReregisterSlaveMessage {
        slave: info(n),
        tasks: (0..n_tasks).map(task).collect(),
        frameworks: vec![framework()],
        version: Some("1.11.0".into()),
        agent_capabilities: capabilities(),
        ..Default::default()
    }
}

struct Agent {
    n: usize,
    n_tasks: usize,
    master: Upid,
    counters: Arc<Counters>,
    /// The first reregistration, built before timing starts. Encoding it is timed.
    prepared: Option<Box<ReregisterSlaveMessage>>,
    is_reregistered: bool,
    last_ping: Option<Time>,
}

impl Agent {
    fn reregister(&mut self, ctx: &mut Context<Self>) {
        let message = self.prepared.take().map_or_else(|| reregistration(self.n, self.n_tasks), |it| *it);
        ctx.send(&self.master, message);
    }

    fn reregistered(&mut self, _: SlaveReregisteredMessage, _: &mut Context<Self>) {
        if !std::mem::replace(&mut self.is_reregistered, true) {
            self.counters.n_reregistered.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn update_acknowledged(&mut self, _: StatusUpdateAcknowledgementMessage, _: &mut Context<Self>) {
        self.counters.n_updates_acknowledged.fetch_add(1, Ordering::Relaxed);
    }

    fn ping(&mut self, _: PingSlaveMessage, ctx: &mut Context<Self>) {
        self.counters.n_pings.fetch_add(1, Ordering::Relaxed);
        let now = ctx.now();
        if let Some(before) = self.last_ping.replace(now) {
            let us = u64::try_from((now - before).as_micros()).unwrap_or(u64::MAX);
            self.counters.ping_gap_us_max.fetch_max(us, Ordering::Relaxed);
        }
        ctx.reply(PongSlaveMessage {});
    }

    fn come_back(&mut self, message: RetryAfter, ctx: &mut Context<Self>) {
        self.counters.n_deferred.fetch_add(1, Ordering::Relaxed);
        ctx.delay(Duration::from_millis(message.after_ms), Self::reregister);
    }
}

impl Process for Agent {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::reregistered);
        ctx.install(Self::update_acknowledged);
        ctx.install(Self::ping);
        ctx.install(Self::come_back);
    }
}

/// Connects its node to the master before the agents need the link, as a real agent's master detector does.
struct Linker {
    master: Upid,
    counters: Arc<Counters>,
}

impl Linker {
    fn linked(&mut self, _: SubmitSchedulerResponse, _: &mut Context<Self>) {
        self.counters.n_linked_nodes.fetch_add(1, Ordering::Relaxed);
    }
}

impl Process for Linker {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::linked);
        ctx.link(&self.master);
        // Any request will do: the response shows that the link is up.
        ctx.send(&self.master, SubmitSchedulerRequest { name: "linker".into() });
    }
}

/// A set of emulated agents on in-process nodes, which share two dedicated threads.
pub struct Fleet {
    /// Counters shared by all agents.
    pub counters: Arc<Counters>,
    nodes: Vec<Node>,
    agents: Vec<Pid<Agent>>,
}

impl Fleet {
    /// Starts the agents `numbers` with `n_tasks` running tasks each, spread over `n_nodes` nodes. They send
    /// nothing until [`Fleet::reregister`] is called.
    ///
    /// # Errors
    ///
    /// Fails if the runtime, a node or a process cannot be started.
    pub fn start(master: &Upid, n_nodes: usize, numbers: Range<usize>, n_tasks: usize) -> Result<Fleet> {
        let counters = Arc::new(Counters::default());
        let runtime = Runtime::new(2)?;
        let mut nodes = Vec::new();
        for _ in 0..n_nodes {
            let node = Node::builder().listen("127.0.0.1:0").runtime(runtime.clone()).start()?;
            node.spawn("linker", Linker { master: master.clone(), counters: counters.clone() })?;
            nodes.push(node);
        }
        let mut agents = Vec::with_capacity(numbers.len());
        for n in numbers {
            let agent = Agent {
                n,
                n_tasks,
                master: master.clone(),
                counters: counters.clone(),
                prepared: Some(Box::new(reregistration(n, n_tasks))),
                is_reregistered: false,
                last_ping: None,
            };
            agents.push(nodes[n % n_nodes].spawn(Id::prefix("slave"), agent)?);
        }
        Ok(Fleet { counters, nodes, agents })
    }

    /// Whether all nodes have a link to the master.
    pub fn is_linked(&self) -> bool {
        self.counters.n_linked_nodes.load(Ordering::Relaxed) == self.nodes.len()
    }

    /// Makes all agents send their reregistration.
    pub fn reregister(&self) {
        for agent in &self.agents {
            agent.call(Agent::reregister);
        }
    }

    /// Whether the master has reregistered all agents.
    pub fn is_reregistered(&self) -> bool {
        self.counters.n_reregistered.load(Ordering::Relaxed) == self.agents.len()
    }

    /// Shuts down the nodes and their agents.
    pub fn stop(self) {
        let ended: Vec<_> = self.nodes.iter().map(Node::shutdown).collect();
        for ended in ended {
            let _ = ended.wait(Duration::from_secs(10));
        }
    }
}
