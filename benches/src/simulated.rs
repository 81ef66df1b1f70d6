//! A master with its schedulers, emulated agents and a framework on the simulation host.
//!
//! Everything runs on the calling thread and in virtual time, so the work of an event repeats exactly. It excludes
//! sockets and disks.

use std::collections::VecDeque;
use std::time::Duration;

use libprocess::http::{Body, HeaderValue, Method, Response, header};
use libprocess::sim::{Seed, SimNode, Simulation};
use libprocess::{Future, Id, Pid, Upid};
use mesos_api::v1::{AgentInfo, FrameworkInfo, Offer, TaskState, TaskStatus};
use mesos_driver::{Scheduler, SchedulerCalls, SchedulerOptions, SchedulerProcess, refuse_for};
use mesos_master::{Flags, PROCESS_ID, RegistryKind, Storage};
use mesos_simulate::EmulatedAgent;
use serde_json::Value;

use crate::launch::{resources, task};
use crate::{Result, TIMEOUT};

/// Enough virtual time for an event of the master and the next allocation cycle.
pub const STEP: Duration = Duration::from_millis(20);

/// See the [module](self).
pub struct Cluster {
    /// The simulation host.
    pub sim: Simulation,
    master_node: SimNode,
    agent_node: SimNode,
    n_agents: usize,
}

impl Cluster {
    /// Starts a master, and waits until it leads.
    pub fn start() -> Result<Cluster> {
        let mut sim = Simulation::new(Seed(1));
        sim.log_nothing();
        sim.network().latency(Duration::from_micros(100)..Duration::from_micros(500));
        let master_node = sim.node_with_delegate(([10, 0, 0, 1], 5050).into(), PROCESS_ID);
        let mut flags = Flags {
            registry: RegistryKind::InMemory,
            allocation_interval: (STEP / 2).into(),
            // Pings would count towards the events that they coincide with.
            agent_ping_timeout: Duration::from_secs(900).into(),
            ..Flags::default()
        };
        flags.store_limits.max_store_size = "1GB".parse()?;
        let address = sim.address(master_node);
        let prepared = mesos_master::prepare_with(address, Default::default(), flags, Storage::Memory)?;
        sim.spawn(master_node, mesos_detector::CONTENDER, prepared.contender)?;
        let agent_node = sim.node(([10, 0, 1, 1], 5051).into());
        let mut cluster = Cluster { sim, master_node, agent_node, n_agents: 0 };
        cluster.run_until("the master leads", |it| it.call(Method::GET, "/weights", &Value::Null).is_ok())?;
        Ok(cluster)
    }

    fn master(&self) -> Upid {
        Upid::new(PROCESS_ID, self.sim.address(self.master_node))
    }

    /// Starts `n` agents with the resources `each`, without running the simulation.
    pub fn add_agents(&mut self, n: usize, each: &str) -> Result<()> {
        for _ in 0..n {
            self.n_agents += 1;
            let hostname = format!("a{}", self.n_agents);
            let info = AgentInfo { hostname, resources: resources(each), ..AgentInfo::default() };
            let agent = EmulatedAgent::new(Some(self.master()), info);
            self.sim.spawn(self.agent_node, Id::prefix("slave"), agent)?;
        }
        Ok(())
    }

    /// Runs the simulation in [steps](STEP) until `is_reached`, or fails after [`TIMEOUT`] of virtual time.
    pub fn run_until(&mut self, what: &str, mut is_reached: impl FnMut(&mut Cluster) -> bool) -> Result<()> {
        let deadline = self.sim.now() + TIMEOUT;
        while !is_reached(self) {
            if self.sim.now() > deadline {
                return Err(format!("timed out waiting until {what}").into());
            }
            self.sim.run_for(STEP);
        }
        Ok(())
    }

    /// Sends a JSON request to the master, without running the simulation.
    pub fn request(&mut self, method: Method, path: &str, body: &Value) -> Future<Response> {
        let headers = [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.sim.request_with(self.master_node, method, path, headers.into_iter().collect(), body)
    }

    /// Runs the simulation until a response arrives, and returns its body. Any status but a success is an error.
    pub fn response(&mut self, response: Future<Response>) -> Result<Value> {
        let response = self.sim.wait(response, TIMEOUT)?;
        let body = if let Body::Bytes(body) = &response.body { &body[..] } else { b"null" };
        if !response.status.is_success() {
            return Err(format!("{}: {}", response.status, String::from_utf8_lossy(body)).into());
        }
        Ok(serde_json::from_slice(body)?)
    }

    /// Sends a [request](Self::request), and waits for its [response](Self::response).
    pub fn call(&mut self, method: Method, path: &str, body: &Value) -> Result<Value> {
        let response = self.request(method, path, body);
        self.response(response)
    }
}

/// A framework on the real driver. It keeps its offers until it is told to use them.
///
/// Each event runs for one [`STEP`], and fails unless the framework has seen its outcome by then.
pub struct Framework(Pid<SchedulerProcess<State>>);

/// What a [`Framework`] has.
#[derive(Clone, Copy, Default)]
pub struct Counts {
    /// Outstanding offers.
    pub n_offers: usize,
    /// Running tasks.
    pub n_running: usize,
    n_killed: usize,
}

#[derive(Default)]
struct State {
    offers: VecDeque<Offer>,
    running: VecDeque<TaskStatus>,
    n_killed: usize,
}

impl Scheduler for State {
    fn resource_offers(&mut self, _: &mut SchedulerCalls<'_, Self>, offers: Vec<Offer>) {
        self.offers.extend(offers);
    }

    fn status_update(&mut self, _: &mut SchedulerCalls<'_, Self>, status: TaskStatus) {
        match status.state() {
            TaskState::TaskRunning => self.running.push_back(status),
            TaskState::TaskKilled => self.n_killed += 1,
            _ => {}
        }
    }
}

impl Framework {
    /// The resources of each task.
    pub const TASK: &str = "cpus:1;mem:1024";

    /// Starts the framework, without running the simulation.
    pub fn start(cluster: &mut Cluster) -> Result<Framework> {
        let info = FrameworkInfo { user: "root".into(), name: "bench".into(), ..FrameworkInfo::default() };
        let (process, _) =
            SchedulerProcess::new(State::default(), info, cluster.master(), SchedulerOptions::default());
        let node = cluster.sim.node(([10, 0, 2, 1], 9000).into());
        Ok(Framework(cluster.sim.spawn(node, "scheduler", process)?))
    }

    /// Reads the framework's state, without an event.
    pub fn counts(&self, cluster: &mut Cluster) -> Counts {
        let counts = cluster.sim.with(&self.0, |process| {
            let State { offers, running, n_killed } = process.scheduler();
            Counts { n_offers: offers.len(), n_running: running.len(), n_killed: *n_killed }
        });
        counts.unwrap_or_default()
    }

    /// Declines `n` offers, and receives them again.
    pub fn decline(&self, cluster: &mut Cluster, n: usize) -> Result<()> {
        let (before, after) = self.step(cluster, move |state, calls| {
            for offer in state.offers.drain(..n) {
                calls.decline(vec![offer.id], Some(refuse_for(Duration::ZERO)));
            }
        });
        expect("offers", after.n_offers, before.n_offers)
    }

    /// Launches a task on each of `n` offers, and acknowledges its TASK_RUNNING.
    pub fn launch(&self, cluster: &mut Cluster, n: usize) -> Result<()> {
        let (before, after) = self.step(cluster, move |state, calls| {
            for offer in state.offers.drain(..n) {
                let task = task(&offer, calls.uuid().to_string(), "sleep infinity", Self::TASK);
                calls.launch(vec![offer.id], vec![task], Some(refuse_for(Duration::ZERO)));
            }
        });
        expect("running tasks", after.n_running, before.n_running + n)
    }

    /// Kills `n` tasks, and acknowledges their TASK_KILLED.
    pub fn kill(&self, cluster: &mut Cluster, n: usize) -> Result<()> {
        let (before, after) = self.step(cluster, move |state, calls| {
            state.running.drain(..n).for_each(|it| calls.kill(it.task_id, it.agent_id, None));
        });
        expect("killed tasks", after.n_killed, before.n_killed + n)
    }

    /// Stops further offers.
    pub fn suppress(&self, cluster: &mut Cluster) {
        self.step(cluster, |_, calls| calls.suppress(Vec::new()));
    }

    /// Returns the counts before and after.
    fn step(
        &self,
        cluster: &mut Cluster,
        act: impl FnOnce(&mut State, &mut SchedulerCalls<'_, State>) + Send + 'static,
    ) -> (Counts, Counts) {
        let before = self.counts(cluster);
        self.0.call(|process, ctx| process.with(ctx, act));
        cluster.sim.run_for(STEP);
        (before, self.counts(cluster))
    }
}

/// Fails unless a count is as expected, which shows that the measured work was done.
pub fn expect(what: &str, found: usize, expected: usize) -> Result<()> {
    if found != expected {
        return Err(format!("expected {expected} {what}, found {found}").into());
    }
    Ok(())
}
