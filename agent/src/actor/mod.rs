//! The agent actor: receives the agent's messages and executes the workload's effects.

mod detached;
mod effects;
mod event_streams;
mod executor_auth;
mod from_executor;
mod from_master;
mod full_disk;
mod health;
mod hung_disk;
mod leader;
mod lease;
mod metrics;
pub(crate) mod nested;
pub(crate) mod operations;
pub(crate) mod oversubscription;
pub(crate) mod ownership;
mod recovery;
mod registration;
mod routes;
mod to_executor;
mod updates;
mod usage;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::File;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use libprocess::daemon::{DaemonContext, with_sender};
use libprocess::{Context, Id, Limiter, Message, Peer, Pid, Process, Rng, SpawnError, Time, Timer, Upid};
use mesos_api::internal::*;
use mesos_api::v1::{AgentId, AgentInfo, ContainerId, Task};
use mesos_auth::AuthPolicy;
use mesos_checkpoint::journal::Journal;
use mesos_checkpoint::{Disk, Layout, Write, journal};
use mesos_containerizer::Containerizer;
use mesos_containerizer::sandbox::gc::GarbageCollector;
use mesos_detector::{Masters, RetryAfter};
use mesos_discovery::TableUpdate;
use nix::fcntl::Flock;
use rand::{Rng as _, SeedableRng as _};

use self::event_streams::EventStreams;
use self::executor_auth::DriverConnections;
pub(crate) use self::executor_auth::authenticated;
use self::full_disk::Checkpoints;
use self::nested::Nested;
use self::operations::Operations;
use self::oversubscription::Oversubscription;
use self::registration::Registration;
pub(crate) use self::registration::capabilities;
use crate::abilities::{Abilities, TrialRunner};
use crate::flags::{Flags, Security};
use crate::health::{Evictor, HealthMonitor, Links};
use crate::identity::IdentityManager;
use crate::recovery::RecoveredState;
use crate::resources::Machine;
use crate::router::{Router, Routes};
use crate::status_updates::{StatusUpdateManager, TaskKey};
use crate::task_log::TaskLog;
use crate::workload::{RunTask, Settings, Workload};

/// The agent's lifecycle state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AgentState {
    /// Waiting for executors to reregister after an agent restart.
    Recovering,
    /// Not registered with a master.
    Disconnected,
    /// Registered with a master.
    Running,
    /// Shutting down all executors, or only those that cannot survive an agent restart.
    Terminating,
}

/// What a terminating agent leaves for the next agent in its work directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExitMode {
    /// The agent ID, and the executors of checkpointing frameworks.
    KeepExecutors,
    /// The agent ID.
    KeepId,
    /// Only reservations and volumes.
    DiscardId,
}

/// Why an agent is not registered with a master.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotRegistered {
    /// The agent has restarted, and is waiting for executors to reregister.
    #[error("recovering executors")]
    Recovering,
    /// The agent is shutting down.
    #[error("shutting down")]
    Terminating,
    /// The leading master, with this hostname, has not confirmed the registration yet.
    #[error("registering with {0}")]
    Registering(String),
    /// No leader was detected. Holds the value of `--master`.
    #[error("no leading master among {0}")]
    NoLeader(String),
}

/// Spawns the containerizer on the agent's node.
pub type StartContainerizer =
    Box<dyn FnOnce(&mut Context<Agent>) -> Result<Arc<dyn Containerizer>, SpawnError> + Send>;

/// The machine that an agent runs on, real or simulated.
pub struct Host {
    /// The machine's detected resources.
    pub machine: Machine,
    /// The kernel's boot ID, used to detect reboots.
    pub boot_id: String,
    /// The disk that holds the work directory.
    pub disk: Arc<dyn Disk>,
    /// Starts the containerizer.
    pub containerizer: StartContainerizer,
    /// The exclusive lock on the work directory. See flock(2).
    pub lock: Option<Flock<File>>,
}

/// Installs the HTTP endpoints and their message handlers. Injected, because the endpoints depend on the actor.
type InstallApi = fn(AuthPolicy, &mut Context<Agent>);

/// The arguments of `Agent::new`.
pub(crate) struct Setup {
    pub(crate) flags: Arc<Flags>,
    pub(crate) security: Security,
    pub(crate) masters: Masters,
    pub(crate) info: AgentInfo,
    pub(crate) host: Host,
    pub(crate) install_api: InstallApi,
    pub(crate) oversubscription: Oversubscription,
    /// State recovered from the previous agent's checkpoints.
    pub(crate) recovered: RecoveredState,
    pub(crate) task_log: TaskLog,
    /// Set when the agent exits with an error.
    pub(crate) failure: Arc<OnceLock<String>>,
}

/// The agent's helper actors.
struct Helpers {
    containerizer: Arc<dyn Containerizer>,
    updates: Pid<StatusUpdateManager>,
    collector: Pid<GarbageCollector>,
    evictor: Pid<Evictor>,
    monitor: Pid<HealthMonitor>,
    routes: Pid<Routes>,
    identity: Pid<IdentityManager>,
}

/// The agent actor: registers with the master, launches executors and forwards their status updates.
pub struct Agent {
    pub(crate) flags: Arc<Flags>,
    /// The authentication and authorization policy, and the agent's own credential.
    pub(crate) security: Security,
    pub(crate) state: AgentState,
    pub(crate) workload: Workload,
    pub(crate) registration: Registration,
    /// Open event streams of HTTP executors.
    pub(crate) streams: EventStreams,
    drivers: DriverConnections,
    install_api: InstallApi,
    pub(crate) started: Time,
    /// `started` by the wall clock.
    pub(crate) start_time: Time,
    /// Rate-limits statistics requests to two per second.
    pub(crate) statistics: Limiter,
    pub(crate) usage: usage::UsageHistory,
    journal: Journal<Agent>,
    task_log: TaskLog,
    pub(crate) checkpoints: Checkpoints,
    /// `None` until the agent is first unhealthy. Until then, the registration has told the master all there is to know.
    health: Option<AgentHealthMessage>,
    boot_id: String,
    failure: Arc<OnceLock<String>>,
    #[expect(dead_code, reason = "held open to keep the lock")]
    lock: Option<Flock<File>>,
    /// `None` once the agent has started.
    containerizer: Option<StartContainerizer>,
    helpers: Option<Helpers>,
    /// Tasks received from the master and not yet launched.
    incoming: VecDeque<RunTask>,
    /// Tasks whose launch event waits in the journal. Removing a task cancels the event.
    undelivered: BTreeSet<TaskKey>,
    /// Pending timers by container.
    timers: BTreeMap<ContainerId, Vec<Timer>>,
    pub(crate) nested: Nested,
    /// `None` on a simulated host, and once the agent has started.
    pub(crate) router: Option<Router>,
    /// `None` on a simulated host.
    pub(crate) features: Option<mesos_discovery::AgentFeatures>,
    /// `None` on a simulated host, and once the agent has started.
    pub(crate) abilities: Option<Arc<Abilities>>,
    /// `None` on a simulated host.
    trials: Option<Pid<TrialRunner>>,
    pub(crate) operations: Operations,
    pub(crate) oversubscription: Oversubscription,
    /// State recovered from checkpoints. Consumed at startup.
    pub(crate) recovered: RecoveredState,
    /// Applies in the state `Terminating`.
    exit_mode: ExitMode,
    /// The reason for a shutdown that waits for the end of recovery.
    pending_shutdown: Option<String>,
    /// Set at the end of an orderly shutdown.
    pub(crate) has_shut_down: Arc<AtomicBool>,
    /// Set if that shutdown was not for a restart, so the machine should stop routing to services.
    pub(crate) has_left_cluster: Arc<AtomicBool>,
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
            own_user: crate::workload::own_user(),
            separates_teams: setup.flags.security.http.managed.is_some(),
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
            install_api: setup.install_api,
            started: Time::EPOCH,
            start_time: Time::EPOCH,
            statistics: Limiter::new(2, Duration::from_secs(1)),
            usage: usage::UsageHistory::default(),
            journal: Journal::new(setup.host.disk),
            task_log: setup.task_log,
            checkpoints: Checkpoints::default(),
            health: None,
            boot_id: setup.host.boot_id,
            failure: setup.failure,
            lock: setup.host.lock,
            containerizer: Some(setup.host.containerizer),
            helpers: None,
            incoming: VecDeque::new(),
            undelivered: BTreeSet::new(),
            timers: BTreeMap::new(),
            nested: Nested::default(),
            router: None,
            features: None,
            abilities: None,
            trials: None,
            operations: Operations::default(),
            oversubscription: setup.oversubscription,
            recovered: setup.recovered,
            pending_shutdown: None,
            exit_mode: ExitMode::DiscardId,
            has_shut_down: Arc::default(),
            has_left_cluster: Arc::default(),
        }
    }

    /// Returns the ID that the master assigned. This and the other accessors are for tests and embedding
    /// programs.
    pub fn id(&self) -> Option<&AgentId> {
        self.workload.info.id.as_ref()
    }

    /// Whether the agent is registered with a master.
    pub fn is_registered(&self) -> bool {
        self.state == AgentState::Running
    }

    /// Returns a one-line status. It is `Err` while the agent is not registered.
    pub(crate) fn status_line(&self) -> Result<String, NotRegistered> {
        match (self.state, self.registration.registered_with(), self.registration.master_hostname()) {
            (AgentState::Running, Some(master), _) => {
                let n_tasks = self.workload.tasks().count();
                Ok(format!("registered with {} (tasks: {n_tasks})", master.address()))
            }
            (AgentState::Recovering, ..) => Err(NotRegistered::Recovering),
            (AgentState::Terminating, ..) => Err(NotRegistered::Terminating),
            (.., Some(master)) => Err(NotRegistered::Registering(master.to_string())),
            _ => Err(NotRegistered::NoLeader(self.flags.master.clone())),
        }
    }

    /// Returns all tasks on this agent, including terminated tasks whose terminal update is unacknowledged.
    pub fn tasks(&self) -> Vec<Task> {
        self.workload.tasks().collect()
    }

    /// Checks the consistency of the agent's state.
    ///
    /// # Panics
    ///
    /// Panics if an invariant is violated.
    pub fn check_invariants(&self) {
        self.workload.check_invariants();
    }

    /// Applies an event to the workload and executes the resulting effects.
    pub(crate) fn act<R>(&mut self, ctx: &mut Context<Self>, event: impl FnOnce(&mut Workload) -> R) -> R {
        self.workload.now = ctx.wall_time().as_secs_f64();
        let answer = event(&mut self.workload);
        let effects = self.workload.take_effects();
        self.perform(effects, ctx);
        if self.state == AgentState::Recovering {
            self.finish_recovery(ctx);
        }
        answer
    }

    /// Shuts down all executors, then terminates the agent.
    pub fn shut_down(&mut self, reason: &str, ctx: &mut Context<Self>) {
        // An executor that has not reregistered yet would be destroyed without its tasks' grace periods. The
        // reregistration timeout bounds the wait.
        if self.state == AgentState::Recovering && self.workload.is_recovering() {
            tracing::warn!(reason, "agent shutting down once its executors have reregistered");
            self.pending_shutdown = Some(reason.to_owned());
            return;
        }
        tracing::info!(reason, "agent shutting down");
        self.launch_queued_tasks(ctx);
        self.state = AgentState::Terminating;
        self.act(ctx, Workload::shutdown_all);
        self.exit_if_shut_down(ctx);
    }

    /// Terminates the agent immediately with an error. [`Handle::failure`](crate::Handle::failure) returns
    /// the reason.
    fn fail(&mut self, reason: String, ctx: &mut Context<Self>) {
        tracing::error!(reason, "agent failed");
        // Only the first reason is kept.
        let _ = self.failure.set(reason);
        ctx.terminate_self();
    }

    fn exit_if_shut_down(&mut self, ctx: &mut Context<Self>) {
        let is_done = self.workload.is_shut_down()
            || self.exit_mode == ExitMode::KeepExecutors && self.workload.can_survive_restart();
        if self.state == AgentState::Terminating && is_done {
            if self.exit_mode == ExitMode::DiscardId {
                // Nothing is left to recover, so the next agent starts with a new ID.
                self.write(Write::Remove { path: self.workload.settings.layout.latest_agent() }.durable());
            }
            // Flush pending writes, such as the completion of the last executor, first.
            journal::then(self, |agent, ctx| {
                agent.has_left_cluster.store(agent.exit_mode != ExitMode::KeepExecutors, Ordering::Release);
                agent.has_shut_down.store(true, Ordering::Release);
                ctx.terminate_self();
            });
            journal::run(self, ctx);
        }
    }

    /// The actors that the agent depends on. If one of them exits, the agent fails.
    fn essential_actors(&self) -> impl Iterator<Item = &Upid> {
        let helpers = self.helpers.iter().flat_map(Helpers::upids);
        helpers.chain(self.trials.as_ref().map(Pid::upid)).chain(self.registration.follower.detector())
    }

    fn spawn_helpers(&mut self, ctx: &mut Context<Self>) -> Result<Helpers, SpawnError> {
        let forward = ctx.defer(Self::forward);
        let on_write_error = ctx.defer(|agent, reason, ctx| agent.disk_failed(reason, ctx));
        let removed = ctx.defer(|agent, path: PathBuf, _| agent.workload.collected(&path));
        let disk: Arc<dyn Disk> = self.journal.disk();
        let collector = GarbageCollector::new(
            disk.clone(),
            *self.flags.gc_delay,
            self.flags.gc_disk_headroom,
            *self.flags.disk_watch_interval,
            self.flags.gc_max_directories,
            removed,
        )
        .with_launcher(&self.flags.launcher);
        let updates = StatusUpdateManager::new(forward, on_write_error, self.task_log.clone());
        let containerizer = self.containerizer.take().ok_or(SpawnError::ShuttingDown)?;
        let containerizer = containerizer(ctx)?;
        let updates = ctx.spawn(Id::prefix("status-update-manager"), updates)?;
        let collector = ctx.spawn(Id::prefix("gc"), collector)?;
        let evictor = Evictor::new(containerizer.clone(), collector.clone(), self.flags.gc_disk_headroom);
        let evictor = ctx.spawn(Id::prefix("evictor"), evictor)?;
        let identity = IdentityManager::new(
            self.recovered.identity.clone(),
            self.recovered.fingerprint.clone(),
            self.workload.settings.layout.clone(),
            disk.clone(),
            ctx.defer(|agent, reason, ctx| agent.disk_failed(reason, ctx)),
        );
        let identity = ctx.spawn(Id::prefix("identity"), identity)?;
        let monitor = HealthMonitor::new(Links {
            agent: ctx.defer(Self::health_event),
            disk,
            layout: self.workload.settings.layout.clone(),
            containerizer: containerizer.clone(),
            evictor: evictor.clone(),
        });
        let info = AgentInfo {
            id: self.recovered.info.as_ref().and_then(|it| it.id.clone()),
            ..self.workload.info.clone()
        };
        let router = self.router.take().unwrap_or_default();
        // Before anything deletes the images that the stored table pins.
        containerizer.keep_images(router.images());
        let routes = Routes::new(router, info, containerizer.clone(), ctx.defer(Self::report_routes));
        let (monitor, routes) =
            (ctx.spawn(Id::prefix("health"), monitor)?, ctx.spawn(Id::prefix("routes"), routes)?);
        if let Some(abilities) = self.abilities.take() {
            let runner = TrialRunner { abilities, report: ctx.defer(Self::set_features) };
            self.trials = Some(ctx.spawn(Id::prefix("trials"), runner)?);
        }
        Ok(Helpers { containerizer, updates, collector, evictor, monitor, routes, identity })
    }
}

impl Process for Agent {
    const AUTHORIZES_REQUESTS: bool = true;

    /// Installs all message handlers and HTTP endpoints, then starts recovery.
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        ctx.open_realms();
        (self.started, self.start_time) = (ctx.now(), ctx.wall_time());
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
            Err(error) => return self.fail(format!("cannot start: {error}"), ctx),
        }
        for helper in self.helpers.iter().flat_map(Helpers::upids) {
            ctx.link(helper);
        }
        // From the master.
        ctx.install::<SlaveRegisteredMessage>(with_sender(Self::registered));
        ctx.install::<SlaveReregisteredMessage>(with_sender(Self::reregistered));
        ctx.install::<PingSlaveMessage>(with_sender(Self::ping));
        ctx.install::<LeaseRenewedMessage>(with_sender(Self::lease_renewed));
        ctx.install::<ReadClockMessage>(with_sender(Self::read_clock));
        ctx.install::<RetryAfter>(with_sender(Self::come_back));
        ctx.install::<RunTaskMessage>(with_sender(Self::run_task));
        ctx.install::<RunTaskGroupMessage>(with_sender(Self::run_task_group));
        ctx.install::<KillTaskMessage>(with_sender(Self::kill_task));
        ctx.install::<ShutdownExecutorMessage>(with_sender(Self::shutdown_executor));
        ctx.install::<ShutdownFrameworkMessage>(with_sender(Self::shutdown_framework));
        ctx.install::<UpdateFrameworkMessage>(with_sender(Self::update_framework));
        ctx.install::<CheckpointResourcesMessage>(with_sender(Self::checkpoint_resources));
        ctx.install::<ApplyOperationMessage>(with_sender(Self::apply_operation));
        ctx.install::<AcknowledgeOperationStatusMessage>(with_sender(Self::acknowledge_operation));
        ctx.install::<ReconcileOperationsMessage>(with_sender(Self::reconcile_operations));
        ctx.install::<StatusUpdateAcknowledgementMessage>(with_sender(Self::acknowledge));
        ctx.install::<AcknowledgementBatchMessage>(with_sender(Self::acknowledge_all));
        ctx.install::<DrainSlaveMessage>(with_sender(Self::drain));
        ctx.install::<CancelDrainMessage>(with_sender(Self::cancel_drain));
        ctx.install::<ShutdownMessage>(with_sender(Self::shutdown));
        ctx.install_raw(TableUpdate::name(), Self::table_update);
        // From the master, or directly from a framework's driver.
        ctx.install::<FrameworkToExecutorMessage>(with_sender(Self::framework_to_executor));
        // From executors.
        ctx.inspect_connections();
        ctx.open_to(&[Peer::Anonymous], |ctx| {
            ctx.install::<RegisterExecutorMessage>(authenticated(Self::register_executor));
            ctx.install::<ReregisterExecutorMessage>(authenticated(Self::reregister_executor));
            ctx.install::<ReconnectExecutorMessage>(authenticated(Self::reconnect_executor));
            ctx.install::<StatusUpdateMessage>(authenticated(Self::status_update));
            ctx.install::<ExecutorToFrameworkMessage>(authenticated(Self::executor_to_framework));
        });
        (self.install_api)(self.security.gate.clone(), ctx);
        metrics::install(ctx);
        self.sample_usage_later(ctx);
        self.recover(ctx);
    }

    fn exited(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        if self.essential_actors().any(|part| part == pid) {
            return self.fail(format!("actor {pid} exited"), ctx);
        }
        self.master_lost(pid, ctx);
    }

    fn unresponsive(&mut self, pid: &Upid, _: &mut Context<Self>) {
        self.master_unresponsive(pid);
    }

    fn responsive(&mut self, pid: &Upid, ctx: &mut Context<Self>) {
        self.master_responsive(pid, ctx);
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        for part in self.essential_actors() {
            ctx.terminate(part);
        }
    }
}

impl Helpers {
    fn upids(&self) -> [&Upid; 7] {
        [
            self.containerizer.upid(),
            self.updates.as_ref(),
            self.collector.as_ref(),
            self.evictor.as_ref(),
            self.monitor.as_ref(),
            self.routes.as_ref(),
            self.identity.as_ref(),
        ]
    }
}
