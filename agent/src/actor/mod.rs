//! The agent's actor: receives all its messages, and carries out the effects of the workload.

mod effects;
mod executor_auth;
mod from_executor;
mod from_master;
mod full_disk;
mod leader;
mod metrics;
pub(crate) mod nested;
pub(crate) mod operations;
pub(crate) mod oversubscription;
mod recovery;
mod registration;
mod to_executor;
mod updates;

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::internal::StatusUpdate;
use api::v1::{AgentId, AgentInfo, ContainerId, Task};
use detector::Masters;
use libprocess::{Context, Id, Limiter, Pid, Process, Rng, SpawnError, Time, Timer, Upid};
use nix::fcntl::Flock;
use rand::{RngCore as _, SeedableRng as _};

use self::executor_auth::{DriverConnections, authenticated};
use self::full_disk::Checkpoints;
use self::nested::Nested;
use self::operations::Operations;
use self::oversubscription::Oversubscription;
use self::registration::Registration;
pub(crate) use self::registration::capabilities;
use crate::checkpoint::journal::{self, Journal};
use crate::checkpoint::{Disk, Layout, Write};
use crate::containers::Containerizer;
use crate::containers::gc::GarbageCollector;
use crate::flags::{Flags, Security};
use crate::http;
use crate::http::executor::EventStreams;
use crate::recovery::Past;
use crate::resources::Machine;
use crate::status_updates::StatusUpdateManager;
use crate::workload::{RunTask, Settings, Workload};

/// The states of an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AgentState {
    /// Waiting for the executors of an earlier agent.
    Recovering,
    /// Not registered with a master.
    Disconnected,
    /// Registered with a master.
    Running,
    /// Shutting down: all executors are being ended, or those that cannot go on without the agent.
    Terminating,
}

/// Starts the containerizer, on the agent's node.
pub type StartContainerizer =
    Box<dyn FnOnce(&mut Context<Agent>) -> Result<Arc<dyn Containerizer>, SpawnError> + Send>;

/// The machine that an agent runs on, real or simulated.
pub struct Host {
    /// Its resources.
    pub machine: Machine,
    /// The id of its current boot.
    pub boot_id: String,
    /// Where the agent keeps its files.
    pub disk: Arc<dyn Disk>,
    /// Starts the containerizer.
    pub containerizer: StartContainerizer,
    /// Locks the work directory against other agents.
    pub lock: Option<Flock<File>>,
}

/// The parts to create an agent from.
pub(crate) struct Setup {
    pub(crate) flags: Arc<Flags>,
    pub(crate) security: Security,
    pub(crate) masters: Masters,
    pub(crate) info: AgentInfo,
    pub(crate) host: Host,
    pub(crate) oversubscription: Oversubscription,
    /// What an earlier agent has left.
    pub(crate) past: Past,
    /// Set if an error ends the agent.
    pub(crate) failure: Arc<OnceLock<String>>,
}

/// The actors that work for an agent.
struct Helpers {
    containerizer: Arc<dyn Containerizer>,
    updates: Pid<StatusUpdateManager>,
    collector: Pid<GarbageCollector>,
}

/// The agent.
pub struct Agent {
    pub(crate) flags: Arc<Flags>,
    /// Who may do what here, and the agent's own account.
    pub(crate) security: Security,
    pub(crate) state: AgentState,
    pub(crate) workload: Workload,
    pub(crate) registration: Registration,
    /// The open streams of executors.
    pub(crate) streams: EventStreams,
    drivers: DriverConnections,
    pub(crate) started: Time,
    /// Limits requests for statistics to two per second.
    pub(crate) statistics: Limiter,
    journal: Journal<Agent>,
    pub(crate) checkpoints: Checkpoints,
    boot_id: String,
    failure: Arc<OnceLock<String>>,
    #[expect(dead_code, reason = "held open to keep the lock")]
    lock: Option<Flock<File>>,
    /// `None` once the agent has started.
    containerizer: Option<StartContainerizer>,
    helpers: Option<Helpers>,
    /// Tasks that the master has sent, and that are not launched yet.
    incoming: VecDeque<RunTask>,
    /// The running timers of each container.
    timers: BTreeMap<ContainerId, Vec<Timer>>,
    pub(crate) nested: Nested,
    pub(crate) operations: Operations,
    pub(crate) oversubscription: Oversubscription,
    /// What an earlier agent has left, until this one has started.
    past: Past,
    /// The agent ends, and checkpointed executors go on.
    leaving: bool,
}

impl Agent {
    pub(crate) fn new(setup: Setup) -> Agent {
        let settings = Settings {
            layout: Layout::new(&setup.flags.work_dir),
            flags: setup.flags.clone(),
            upid: String::new(),
            endpoint: String::new(),
            ip: String::new(),
            libprocess_ip: (setup.flags.ip.map(|ip| ip.to_string()))
                .or_else(|| std::env::var("LIBPROCESS_IP").ok().filter(|ip| !ip.is_empty())),
            java_library: crate::workload::java_library(&setup.flags.launcher),
            key: setup.security.executor_key(),
            resource_version: Vec::new(),
        };
        Agent {
            registration: Registration::new(setup.masters),
            workload: Workload::new(settings, setup.info),
            flags: setup.flags,
            security: setup.security,
            state: AgentState::Disconnected,
            streams: EventStreams::default(),
            drivers: DriverConnections::default(),
            started: Time::from_secs_f64(0.0),
            statistics: Limiter::new(2, Duration::from_secs(1)),
            journal: Journal::new(setup.host.disk),
            checkpoints: Checkpoints::default(),
            boot_id: setup.host.boot_id,
            failure: setup.failure,
            lock: setup.host.lock,
            containerizer: Some(setup.host.containerizer),
            helpers: None,
            incoming: VecDeque::new(),
            timers: BTreeMap::new(),
            nested: Nested::default(),
            operations: Operations::default(),
            oversubscription: setup.oversubscription,
            past: setup.past,
            leaving: false,
        }
    }

    /// The id that a master gave the agent. This and the next three are for tests and tools in the same program.
    pub fn id(&self) -> Option<&AgentId> {
        self.workload.info.id.as_ref()
    }

    /// Whether the agent is registered with a master.
    pub fn is_registered(&self) -> bool {
        self.state == AgentState::Running
    }

    /// What it does. `Err` while it is not registered.
    pub(crate) fn in_words(&self) -> Result<String, String> {
        match (self.state, self.registration.registered_with(), self.registration.master_hostname()) {
            (AgentState::Running, Some(master), _) => {
                let n_tasks = self.workload.tasks().count();
                Ok(format!("registered with {} (tasks: {n_tasks})", master.address()))
            }
            (AgentState::Recovering, ..) => Err("waits for the executors of the earlier agent".to_owned()),
            (AgentState::Terminating, ..) => Err("ends".to_owned()),
            (.., Some(master)) => Err(format!("registers with {master}")),
            _ => Err(format!("no master leads among {}", self.flags.master)),
        }
    }

    /// All tasks on this agent, including ended ones whose terminal update is not acknowledged yet.
    pub fn tasks(&self) -> Vec<Task> {
        self.workload.tasks().collect()
    }

    /// Panics if the agent's tables contradict each other.
    pub fn check_invariants(&self) {
        self.workload.check_invariants();
    }

    /// Applies an event to the workload, and carries out its effects.
    pub(crate) fn act<R>(&mut self, ctx: &mut Context<Self>, event: impl FnOnce(&mut Workload) -> R) -> R {
        self.workload.now = ctx.now().as_secs_f64();
        let answer = event(&mut self.workload);
        let effects = self.workload.take_effects();
        self.perform(effects, ctx);
        if self.state == AgentState::Recovering {
            self.end_recovery(ctx);
        }
        answer
    }

    /// Ends all executors, then the agent itself.
    pub fn shut_down(&mut self, reason: &str, ctx: &mut Context<Self>) {
        tracing::info!(reason, "the agent shuts down");
        self.take_tasks(ctx);
        self.state = AgentState::Terminating;
        self.act(ctx, Workload::shutdown_all);
        self.end_if_shut_down(ctx);
    }

    /// Ends the agent at once, because of an error. [`Handle::failure`](crate::Handle::failure) returns the reason.
    fn fail(&mut self, reason: String, ctx: &mut Context<Self>) {
        tracing::error!(reason, "the agent ends");
        // Only the first reason is kept.
        let _ = self.failure.set(reason);
        ctx.terminate_self();
    }

    fn end_if_shut_down(&mut self, ctx: &mut Context<Self>) {
        let is_done = self.workload.is_shut_down() || self.leaving && self.workload.may_be_left();
        if self.state == AgentState::Terminating && is_done {
            if !self.leaving {
                // Nothing is left to go on with, so the next agent starts anew.
                self.write(Write::Remove { path: self.workload.settings.layout.latest_agent() }.durable());
            }
            // Pending writes, such as the last sentinel, are finished first.
            journal::then(self, |_, ctx| ctx.terminate_self());
            journal::run(self, ctx);
        }
    }

    /// The processes that the agent needs. If one of them ends, the agent fails.
    fn parts(&self) -> impl Iterator<Item = &Upid> {
        self.helpers.iter().flat_map(Helpers::upids).chain(self.registration.follower.detector())
    }

    fn spawn_helpers(&mut self, ctx: &mut Context<Self>) -> Result<Helpers, SpawnError> {
        let forward = ctx.defer(|agent, update: StatusUpdate, ctx| agent.forward(update, ctx));
        let on_write_error = ctx.defer(|agent, reason, ctx| agent.disk_failed(reason, ctx));
        let removed = ctx.defer(|agent, path: PathBuf, _| {
            agent.checkpoints.forget(&path);
            agent.workload.collected(&path);
        });
        let disk: Arc<dyn Disk> = self.journal.disk();
        let collector = GarbageCollector::new(
            disk.clone(),
            *self.flags.gc_delay,
            self.flags.gc_disk_headroom,
            *self.flags.disk_watch_interval,
            removed,
        );
        let updates = StatusUpdateManager::new(forward, on_write_error, disk);
        let containerizer = self.containerizer.take().ok_or(SpawnError::ShuttingDown)?;
        Ok(Helpers {
            containerizer: containerizer(ctx)?,
            updates: ctx.spawn(Id::prefix("status-update-manager"), updates)?,
            collector: ctx.spawn(Id::prefix("gc"), collector)?,
        })
    }
}

impl Process for Agent {
    /// All messages and endpoints of the agent, in one list.
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        self.started = ctx.now();
        let settings = &mut self.workload.settings;
        settings.upid = ctx.upid().to_string();
        settings.endpoint = ctx.address().to_string();
        settings.ip = ctx.address().ip().to_string();
        settings.resource_version = ctx.uuid().as_bytes().to_vec();
        let mut rng = Rng::from_rng(ctx.rng());
        self.workload.uuids = Box::new(move || {
            let mut bytes = [0; 16];
            rng.fill_bytes(&mut bytes);
            uuid::Builder::from_random_bytes(bytes).into_uuid()
        });
        match self.spawn_helpers(ctx) {
            Ok(helpers) => self.helpers = Some(helpers),
            Err(error) => return self.fail(format!("it cannot start: {error}"), ctx),
        }
        for helper in self.helpers.iter().flat_map(Helpers::upids) {
            ctx.link(helper);
        }
        // From the master.
        ctx.install(Self::registered);
        ctx.install(Self::reregistered);
        ctx.install(Self::ping);
        ctx.install(Self::come_back);
        ctx.install(Self::run_task);
        ctx.install(Self::run_task_group);
        ctx.install(Self::kill_task);
        ctx.install(Self::shutdown_executor);
        ctx.install(Self::shutdown_framework);
        ctx.install(Self::update_framework);
        ctx.install(Self::checkpoint_resources);
        ctx.install(Self::apply_operation);
        ctx.install(Self::acknowledge_operation);
        ctx.install(Self::reconcile_operations);
        ctx.install(Self::acknowledge);
        ctx.install(Self::drain);
        ctx.install(Self::shutdown);
        // From the master, or directly from a framework's driver.
        ctx.install(Self::framework_to_executor);
        // From executors.
        ctx.inspect_connections();
        ctx.install(authenticated(Self::register_executor));
        ctx.install(authenticated(Self::reregister_executor));
        ctx.install(authenticated(Self::reconnect_executor));
        ctx.install(authenticated(Self::status_update));
        ctx.install(authenticated(Self::executor_to_framework));
        ctx.install(authenticated(Self::asked));
        http::install(self.security.gate.clone(), ctx);
        metrics::install(ctx);
        self.recover(ctx);
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        if self.parts().any(|part| part == pid) {
            return self.fail(format!("its process {pid} has ended"), ctx);
        }
        self.master_lost(pid, ctx);
    }

    fn unresponsive(&mut self, pid: &Upid, _: &mut Context<Self>) {
        self.master_unresponsive(pid);
    }

    fn responsive(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        self.master_silence_ended(pid, ctx);
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        for part in self.parts() {
            ctx.terminate(part);
        }
    }
}

impl Helpers {
    fn upids(&self) -> [&Upid; 3] {
        [self.containerizer.upid(), self.updates.as_ref(), self.collector.as_ref()]
    }
}
