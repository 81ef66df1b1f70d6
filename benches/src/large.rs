//! A master with a large number of agents and tasks. This process emulates the agents and a scheduler driver.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use libprocess::{Context, Node, Process, Upid};
use mesos_api::internal::*;
use mesos_api::v1::Filters;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::agents::{FRAMEWORK, Fleet, framework};
use crate::daemons::{Daemon, eventually};
use crate::http::Connection;
use crate::{note, sized};

/// A master, a driver, and emulated agents.
pub struct LargeCluster {
    /// The master, in its own OS process.
    pub master: Daemon,
    driver: Node,
    /// All agents.
    pub agents: Fleet,
    /// Status updates that reached the driver.
    n_updates: Arc<AtomicUsize>,
}

impl LargeCluster {
    /// Starts a master with `n_agents` agents, 100,000 running tasks and 100,000 completed tasks.
    pub fn start(n_agents: usize) -> Result<LargeCluster, Box<dyn Error>> {
        LargeCluster::with_tasks(n_agents, sized(100_000))
    }

    /// Like `start`, with `n_tasks` running and `n_tasks` completed tasks.
    pub fn with_tasks(n_agents: usize, n_tasks: usize) -> Result<LargeCluster, Box<dyn Error>> {
        let master = Daemon::master(&["--registry=in_memory", "--max_completed_tasks_per_framework=100000"])?;
        let to = Upid::new("master", master.address);
        let driver = Node::builder().listen("127.0.0.1:0").start()?;
        let n_updates = Arc::new(AtomicUsize::new(0));
        let registered = Arc::new(AtomicBool::new(false));
        let process =
            Driver { master: to.clone(), registered: registered.clone(), n_updates: n_updates.clone() };
        driver.spawn("scheduler", process)?;
        eventually("the driver is registered", || registered.load(Ordering::Relaxed))?;

        let start = Instant::now();
        let agents = Fleet::start(&to, 1, 0..n_agents, 2 * n_tasks / n_agents)?;
        agents.reregister();
        eventually("every agent is registered", || agents.is_reregistered())?;
        agents.finish_tasks(n_tasks / n_agents);
        let n_acknowledged = || agents.counters.n_updates_acknowledged.load(Ordering::Relaxed);
        eventually("every finished task is acknowledged", || n_acknowledged() == n_tasks)?;
        let took = start.elapsed().as_secs_f64();
        println!(
            "{n_agents} agents, {n_tasks} running and {n_tasks} completed tasks: started in {took:.1} s"
        );

        let n_deferred = agents.counters.n_deferred.load(Ordering::Relaxed);
        note("  reregistrations deferred", n_deferred as f64, "times");

        let mut body = Vec::new();
        let start = Instant::now();
        Connection::open(master.address)?.get("/state", &mut body)?;
        note("  the first /state", start.elapsed().as_secs_f64(), "s");
        note("  its size", body.len() as f64 / 1e6, "MB");
        note("  resident memory of the master", master.resident_bytes()? as f64 / 1e6, "MB");
        check(&body, n_agents, n_tasks)?;
        Ok(LargeCluster { master, driver, agents, n_updates })
    }

    /// Changes the master's state by sending a status update, and waits until the driver receives it.
    pub fn change(&self) -> io::Result<()> {
        let before = self.n_updates.load(Ordering::Relaxed);
        self.agents.repeat_status();
        eventually("a status update reaches the driver", || self.n_updates.load(Ordering::Relaxed) > before)
    }

    /// Stops the master, the agents and the driver.
    pub fn stop(self) {
        self.master.stop();
        self.agents.stop();
        let _ = self.driver.shutdown().wait(Duration::from_secs(10));
    }
}

/// The part of `/state` that [`check`] counts.
#[derive(Deserialize)]
struct State {
    activated_slaves: f64,
    slaves: Vec<IgnoredAny>,
    frameworks: Vec<Framework>,
}

#[derive(Deserialize)]
struct Framework {
    tasks: Vec<ShownTask>,
    completed_tasks: Vec<ShownTask>,
}

#[derive(Deserialize)]
struct ShownTask {
    state: String,
}

/// Checks that `/state` shows all agents and tasks.
fn check(body: &[u8], n_agents: usize, n_tasks: usize) -> Result<(), Box<dyn Error>> {
    let state: State = serde_json::from_slice(body)?;
    let framework = state.frameworks.first().ok_or("/state shows no framework")?;
    let n_running = framework.tasks.iter().filter(|task| task.state == "TASK_RUNNING").count();
    let n_finished = framework.completed_tasks.iter().filter(|task| task.state == "TASK_FINISHED").count();
    let found = (state.activated_slaves as usize, state.slaves.len(), n_running, n_finished);
    let expected = (n_agents, n_agents, n_tasks, n_tasks);
    if found != expected {
        let what = "activated agents, all agents, running tasks, finished tasks";
        return Err(format!("/state shows {found:?}, not {expected:?} ({what})").into());
    }
    Ok(())
}

/// A driver that acknowledges all updates and declines all offers.
struct Driver {
    master: Upid,
    registered: Arc<AtomicBool>,
    n_updates: Arc<AtomicUsize>,
}

impl Driver {
    /// The reply to `ReregisterFrameworkMessage` from a master that did not know the framework.
    fn registered(&mut self, _: FrameworkRegisteredMessage, _: &mut Context<Self>) {
        self.registered.store(true, Ordering::Relaxed);
    }

    fn offers(&mut self, message: ResourceOffersMessage, ctx: &mut Context<Self>) {
        let decline = LaunchTasksMessage {
            framework_id: FRAMEWORK.into(),
            filters: Filters { refuse_seconds: Some(1e6) },
            offer_ids: message.offers.into_iter().map(|offer| offer.id).collect(),
            ..Default::default()
        };
        ctx.send(&self.master, decline);
    }

    fn status(&mut self, message: StatusUpdateMessage, ctx: &mut Context<Self>) {
        self.n_updates.fetch_add(1, Ordering::Relaxed);
        let update = message.update;
        if let (Some(uuid), Some(slave_id)) = (update.uuid, update.slave_id) {
            let (framework_id, task_id) = (update.framework_id, update.status.task_id);
            let acknowledgement =
                StatusUpdateAcknowledgementMessage { slave_id, framework_id, task_id, uuid };
            ctx.send(&self.master, acknowledgement);
        }
    }
}

impl Process for Driver {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.install(Self::registered);
        ctx.install(Self::offers);
        ctx.install(Self::status);
        ctx.send(&self.master, ReregisterFrameworkMessage { framework: framework(), failover: true });
    }
}
