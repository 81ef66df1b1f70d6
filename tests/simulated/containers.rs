//! The host of a simulated agent. Its containers are command tasks that only sleep, and executors that use the real driver.
//! The containers and the disk outlive the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use libprocess::sim::{SimNode, Simulation};
use libprocess::{Context, Deferred, Future, Id, Pid, Process, Time, Upid};
use mesos_agent::{
    Cause, ContainerConfig, Containerizer, Host, Machine, ProgramEnd, Report, ReportKind, ResourceLimits,
    TaskConfig, Termination, Usage,
};
use mesos_api::gpus::SharedGpu;
use mesos_api::preemptible::Preemptible;
use mesos_api::resources::{Name, Resources};
use mesos_api::usage::{Group, workload};
use mesos_api::v1::{
    ContainerId, ContainerInfo, Resource, TaskId, TaskInfo, TaskState, TaskStatus, container_info,
    task_status,
};
use mesos_capacity::Load;
use mesos_driver::{Executor, ExecutorCalls, ExecutorEnvironment, ExecutorProcess};
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::batch::worker::{Run, Worker};
use crate::disk::{Countdown, MemoryDisk};

/// The resources of every agent.
pub const RESOURCES: &str = "cpus:4;mem:1024;disk:100";
/// Of each agent, in a cluster with GPUs.
pub const N_GPUS: usize = 2;

/// A task whose command starts with this word fails after a second.
pub const CRASHES: &str = "crash";
/// A task whose command starts with this word never passes its health check.
pub const HANGS: &str = "hang";
/// A task whose command starts with this word runs until it is killed.
pub const SERVES: &str = "serve";

const CHECK_GRACE: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The consecutive failed checks after which an executor kills its task.
const CHECK_FAILURES_MAX: usize = 3;
const ACKNOWLEDGEMENT_CHECKS_MAX: usize = 600;

/// Makes an agent run each command task through an executor process, as it does for Docker containers.
pub fn use_executors(flags: &mut mesos_agent::Flags) {
    let docker = ContainerInfo { r#type: container_info::Type::Docker.into(), ..Default::default() };
    flags.containers.default_container_info = Some(docker);
}

/// Tasks of different kinds may overcommit an agent's CPUs.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Service,
    Preemptible,
    Other,
}

/// The tasks of an agent.
#[derive(Default)]
pub struct Tasks {
    /// Whether tasks run until killed. Otherwise they finish after a few seconds.
    pub run_forever: bool,
    pub n_started: usize,
    /// Every task ever started, including before a reboot.
    pub started: BTreeSet<TaskId>,
    /// The started tasks, until a test takes them.
    pub launches: Vec<TaskInfo>,
    /// How many of its next health checks each task fails.
    pub failing_checks: BTreeMap<TaskId, usize>,
    running: BTreeMap<TaskId, (Kind, Load)>,
    /// Tasks whose executor was shut down.
    pub ended_early: Vec<TaskId>,
    /// What batch workers have run, including before a reboot.
    pub runs: Vec<Run>,
    /// When each batch worker became ready, by task ID.
    pub ready_at: BTreeMap<String, f64>,
    /// Violated invariants.
    pub broken: Vec<String>,
}

impl Tasks {
    pub fn running(&self) -> impl Iterator<Item = &TaskId> {
        self.running.keys()
    }

    pub fn start(&mut self, task: &TaskInfo) {
        let kind = match task.labels.as_ref().and_then(workload) {
            _ if Preemptible::of_labels(task.labels.as_ref()).is_some() => Kind::Preemptible,
            Some((Group::SERVICE, _)) => Kind::Service,
            _ => Kind::Other,
        };
        let resources = Resources::from_checked(&task.resources).scalar_quantities();
        self.running.insert(
            task.task_id.clone(),
            (kind, Load::of_task(resources, SharedGpu::of_labels(task.labels.as_ref()))),
        );
        self.n_started += 1;
        self.launches.push(task.clone());
        if !self.started.insert(task.task_id.clone()) {
            self.broken.push(format!("{} runs twice", task.task_id));
        }
        let total = Resources::parse(&format!("{RESOURCES};gpus:{N_GPUS}"), "*")
            .expect("resources")
            .scalar_quantities();
        let excess_of = |kinds: &[Kind]| {
            let counted = self.running.values().filter(|(kind, _)| kinds.contains(kind));
            counted.fold(Load::default(), |sum, (_, load)| sum + load).excess(&total)
        };
        let mut excess = excess_of(&[Kind::Service, Kind::Preemptible, Kind::Other]);
        let must_fit: &[Kind] = if kind == Kind::Other { &[Kind::Service, Kind::Other] } else { &[kind] };
        excess.set(Name::CPUS, excess_of(must_fit).get(&Name::CPUS));
        if !excess.is_empty() {
            let running: Vec<_> = self.running().map(TaskId::to_string).collect();
            self.broken.push(format!("the tasks exceed the agent by {excess}: {running:?}"));
        }
    }

    pub fn stop(&mut self, id: &TaskId) {
        self.running.remove(id);
    }
}

/// The state that survives agent restarts: the disk and the containers.
#[derive(Clone)]
pub struct Computer {
    pub tasks: Arc<Mutex<Tasks>>,
    pub disk: Arc<MemoryDisk>,
    /// Runs on a separate node.
    containers: Pid<Containers>,
    n_boots: u64,
}

impl Computer {
    pub fn new(sim: &mut Simulation, node: SimNode) -> Computer {
        let tasks = Arc::<Mutex<Tasks>>::default();
        let containers = Containers::start(sim, node, &tasks);
        Computer { tasks, disk: Arc::default(), containers, n_boots: 1 }
    }

    /// Reboots the host, which kills every container.
    pub fn reboot(&mut self, sim: &mut Simulation, node: SimNode, rng: &mut StdRng) {
        self.disk.cut_power(rng);
        let Tasks { run_forever, started, launches, runs, ready_at, .. } =
            std::mem::take(&mut *self.tasks.lock());
        self.tasks = Arc::new(Mutex::new(Tasks {
            run_forever,
            started,
            launches,
            runs,
            ready_at,
            ..Tasks::default()
        }));
        self.containers = Containers::start(sim, node, &self.tasks);
        self.n_boots += 1;
    }

    /// Kills a random container without a terminal update.
    pub fn crash_executor(&self) {
        self.containers.call(|containers, ctx| {
            let all: Vec<_> = containers.running.keys().chain(containers.commands.keys()).cloned().collect();
            if let Some(id) = all.get(ctx.rng().random_range(0..all.len().max(1))) {
                containers.destroy(id, ctx);
            }
        });
    }

    pub fn n_containers(&self, sim: &mut Simulation) -> usize {
        sim.with(&self.containers, |containers| containers.running.len() + containers.commands.len())
            .expect("it runs")
    }

    /// Returns the `Host` for the next agent process.
    pub fn host(&self) -> Host {
        let (containers, countdown) = (self.containers.clone(), self.disk.countdown.clone());
        Host {
            machine: Machine::default(),
            boot_id: format!("boot {}", self.n_boots),
            disk: self.disk.clone(),
            containerizer: Box::new(move |ctx| {
                let agent_side = ctx.spawn(Id::prefix("containerizer"), AgentSide)?;
                containers.call(|containers, _| containers.n_agents += 1);
                Ok(Arc::new(Simulated { agent_side, containers, countdown }))
            }),
            lock: None,
        }
    }
}

/// Terminates with its agent. The containers keep running.
struct AgentSide;

impl Process for AgentSide {}

struct Simulated {
    agent_side: Pid<AgentSide>,
    containers: Pid<Containers>,
    countdown: Countdown,
}

impl Simulated {
    fn call(&self, f: impl FnOnce(&mut Containers, &mut Context<Containers>) + Send + 'static) {
        self.countdown.around(|| {
            self.containers.call(f);
        });
    }
}

impl Drop for Simulated {
    fn drop(&mut self) {
        self.containers.call(Containers::disconnected);
    }
}

impl Containerizer for Simulated {
    fn upid(&self) -> &Upid {
        self.agent_side.upid()
    }

    fn launch(&self, config: ContainerConfig, report: Deferred<Report>) {
        self.call(move |containers, ctx| containers.launch(config, report, ctx));
    }

    fn start(&self, container: &ContainerId) {
        let id = container.clone();
        self.call(move |containers, ctx| containers.start_command(id, ctx));
    }

    fn stop(&self, container: &ContainerId, _: Duration) {
        let id = container.clone();
        self.call(move |containers, _| containers.exit(&id, 15, Some(Cause::Requested)));
    }

    fn renew_lease(&self, remaining: mesos_api::lease::Remaining) {
        self.containers.call(move |containers, ctx| {
            containers.lease_expiry = ctx.now() + remaining.kill;
            ctx.delay(remaining.kill, Containers::enforce_lease);
        });
    }

    fn acknowledge(&self, container: &ContainerId) {
        let id = container.clone();
        self.call(move |containers, _| drop(containers.exits.remove(&id)));
    }

    fn recover(&self, config: ContainerConfig, report: Deferred<Report>) {
        self.call(move |containers, _| containers.recover(config.id, report));
    }

    fn update(&self, _: &ContainerId, _: Vec<Resource>, _: ResourceLimits) -> Future<()> {
        Future::ready(())
    }

    fn usage(&self, _: &ContainerId) -> Future<Option<Usage>> {
        Future::ready(None)
    }

    fn processes(&self, _: &ContainerId) -> Vec<u32> {
        Vec::new()
    }

    fn wake(&self, _: &ContainerId) {}

    fn signal(&self, _: &ContainerId, _: Signal) {}

    fn destroy(&self, container: &ContainerId) {
        let id = container.clone();
        self.call(move |containers, ctx| containers.destroy(&id, ctx));
    }
}

struct Containers {
    /// Each container's executor, and the callback that reports its termination to the agent.
    running: BTreeMap<ContainerId, (Upid, Deferred<Report>)>,
    commands: BTreeMap<ContainerId, Command>,
    /// The unacknowledged terminations of command tasks.
    exits: BTreeMap<ContainerId, Termination>,
    leased: BTreeSet<ContainerId>,
    lease_expiry: Time,
    /// How many agents have connected.
    n_agents: u64,
    tasks: Arc<Mutex<Tasks>>,
}

/// The container of a command task.
struct Command {
    config: Arc<TaskConfig>,
    is_started: bool,
    report: Deferred<Report>,
}

impl Process for Containers {}

impl Containers {
    fn start(sim: &mut Simulation, node: SimNode, tasks: &Arc<Mutex<Tasks>>) -> Pid<Containers> {
        let containers = Containers {
            running: BTreeMap::new(),
            commands: BTreeMap::new(),
            exits: BTreeMap::new(),
            leased: BTreeSet::new(),
            lease_expiry: Time::default(),
            n_agents: 0,
            tasks: tasks.clone(),
        };
        sim.spawn(node, "containers", containers).expect("a process")
    }

    fn launch(&mut self, config: ContainerConfig, report: Deferred<Report>, ctx: &mut Context<Self>) {
        if config.is_leased && ctx.now() >= self.lease_expiry {
            let kind = ReportKind::Terminated(Termination::without_lease());
            report.call(Report { container_id: config.id, kind });
            return;
        }
        self.leased.extend(config.is_leased.then(|| config.id.clone()));
        if let Some(task) = config.task {
            for kind in [ReportKind::Forked { pid: 1, networks: Vec::new() }, ReportKind::Ready] {
                report.call(Report { container_id: config.id.clone(), kind });
            }
            self.commands.insert(config.id, Command { config: task, is_started: false, report });
            return;
        }
        let environment = ExecutorEnvironment::read(|name| config.environment.get(name).cloned());
        let (environment, tasks) = (environment.expect("an executor has one"), self.tasks.clone());
        if mesos_batch::queue::is_worker(environment.executor_id.as_str()) {
            return self.spawn(Worker::new(tasks), environment, config.id, report, ctx);
        }
        let life = Duration::from_millis(ctx.rng().random_range(500..15_000));
        self.spawn(Sleeper { life, task: None, tasks }, environment, config.id, report, ctx);
    }

    fn spawn(
        &mut self,
        executor: impl Executor,
        environment: ExecutorEnvironment,
        container_id: ContainerId,
        report: Deferred<Report>,
        ctx: &mut Context<Self>,
    ) {
        let (executor, ended) = ExecutorProcess::new(executor, environment);
        let executor = ctx.spawn(Id::prefix("executor"), executor).expect("an executor").upid().clone();
        report.call(Report {
            container_id: container_id.clone(),
            kind: ReportKind::Forked { pid: 1, networks: Vec::new() },
        });
        self.running.insert(container_id.clone(), (executor, report));
        ctx.then(ended, move |containers, outcome, _| {
            let Some((_, report)) = containers.running.remove(&container_id) else { return };
            let status = Some(if outcome.is_ok() { 0 } else { 9 });
            let kind = ReportKind::Terminated(Termination { status, ..Default::default() });
            report.call(Report { container_id, kind });
        });
    }

    fn recover(&mut self, container_id: ContainerId, report: Deferred<Report>) {
        let forked = ReportKind::Forked { pid: 1, networks: Vec::new() };
        let kind = if let Some((_, listener)) = self.running.get_mut(&container_id) {
            *listener = report.clone();
            forked
        } else if let Some(command) = self.commands.get_mut(&container_id) {
            command.report = report.clone();
            report.call(Report { container_id: container_id.clone(), kind: forked });
            ReportKind::Running(Box::default())
        } else {
            ReportKind::Terminated(self.exits.get(&container_id).cloned().unwrap_or_default())
        };
        report.call(Report { container_id, kind });
    }

    fn destroy(&mut self, id: &ContainerId, ctx: &mut Context<Self>) {
        if let Some((executor, _)) = self.running.get(id) {
            ctx.terminate(executor);
        }
        self.terminate(id, Termination { status: Some(9), ..Default::default() });
    }

    fn enforce_lease(&mut self, ctx: &mut Context<Self>) {
        if ctx.now() < self.lease_expiry {
            return;
        }
        for container_id in std::mem::take(&mut self.leased) {
            self.terminate(&container_id, Termination::without_lease());
            if let Some((executor, report)) = self.running.remove(&container_id) {
                ctx.terminate(&executor);
                self.exits.insert(container_id.clone(), Termination::without_lease());
                report.call(Report {
                    container_id,
                    kind: ReportKind::Terminated(Termination::without_lease()),
                });
            }
        }
    }

    /// Does what the supervisor does when its agent has gone.
    fn disconnected(&mut self, ctx: &mut Context<Self>) {
        let all: Vec<_> = self
            .commands
            .iter()
            .map(|(id, it)| (id.clone(), it.is_started, it.config.agent_timeout))
            .collect();
        for (id, is_started, timeout) in all {
            if !is_started {
                let (state, reason) =
                    (Some(TaskState::TaskDropped), Some(task_status::Reason::AgentRestarted));
                self.terminate(&id, Termination { state, reason, ..Default::default() });
            } else if timeout.is_zero() {
                self.exit(&id, 15, Some(Cause::AgentDown));
            } else {
                let n_agents = self.n_agents;
                ctx.delay(timeout, move |containers, _| {
                    if containers.n_agents == n_agents {
                        containers.exit(&id, 15, Some(Cause::AgentDown));
                    }
                });
            }
        }
    }

    fn start_command(&mut self, id: ContainerId, ctx: &mut Context<Self>) {
        let Some(command) = self.commands.get_mut(&id) else { return };
        command.is_started = true;
        command.report.call(Report { container_id: id.clone(), kind: ReportKind::Running(Box::default()) });
        let (task, mut tasks) = (&command.config.info, self.tasks.lock());
        tasks.start(task);
        let life = Duration::from_millis(ctx.rng().random_range(500..15_000));
        let mut exit_after = |delay, status, cause| {
            let id = id.clone();
            ctx.delay(delay, move |containers, _| containers.exit(&id, status, cause));
        };
        let line = task.command.as_ref().map_or("", |it| it.value());
        if line.starts_with(CRASHES) {
            exit_after(Duration::from_secs(1), 1 << 8, None);
        }
        if !tasks.run_forever && !line.starts_with(SERVES) {
            exit_after(life, 0, None);
        }
        if line.starts_with(HANGS) {
            exit_after(CHECK_GRACE, 15, Some(Cause::Requested));
        } else if task.health_check.is_some() {
            ctx.delay(CHECK_INTERVAL, move |containers, ctx| containers.check(id, None, ctx));
        }
    }

    /// Runs the health check. `n_failures` counts the consecutive failures, and is `None` before the first check.
    fn check(&mut self, id: ContainerId, n_failures: Option<usize>, ctx: &mut Context<Self>) {
        let Some(command) = self.commands.get(&id) else { return };
        let task_id = &command.config.info.task_id;
        let fails =
            self.tasks.lock().failing_checks.get_mut(task_id).filter(|n| **n > 0).map(|n| *n -= 1).is_some();
        let n_now = if fails { n_failures.unwrap_or(0) + 1 } else { 0 };
        let mut is_heard = true;
        if fails || n_failures != Some(0) {
            let status = Box::new(TaskStatus {
                reason: Some(task_status::Reason::TaskHealthCheckStatusUpdated as i32),
                healthy: Some(!fails),
                ..TaskStatus::default()
            });
            let kind = ReportKind::Checked { status, must_be_killed: n_now >= CHECK_FAILURES_MAX };
            is_heard = command.report.call(Report { container_id: id.clone(), kind });
        }
        // The next agent checks again.
        let n_failures = if is_heard { Some(n_now) } else { None };
        ctx.delay(CHECK_INTERVAL, move |containers, ctx| containers.check(id, n_failures, ctx));
    }

    fn exit(&mut self, id: &ContainerId, status: i32, cause: Option<Cause>) {
        let Some(command) = self.commands.get(id) else { return };
        if cause == Some(Cause::AgentDown) {
            self.tasks.lock().ended_early.push(command.config.info.task_id.clone());
        }
        let program = command.is_started.then_some(ProgramEnd::Exited { cause, hint: None });
        self.terminate(id, Termination { status: Some(status), program, ..Default::default() });
    }

    fn terminate(&mut self, id: &ContainerId, termination: Termination) {
        let Some(command) = self.commands.remove(id) else { return };
        self.tasks.lock().stop(&command.config.info.task_id);
        self.exits.insert(id.clone(), termination.clone());
        command.report.call(Report { container_id: id.clone(), kind: ReportKind::Terminated(termination) });
    }
}

/// The executor of a task in a Docker container. Runs one task, which finishes after `life`.
struct Sleeper {
    life: Duration,
    task: Option<TaskId>,
    tasks: Arc<Mutex<Tasks>>,
}

impl Sleeper {
    /// Runs the health check. `n_failures` counts the consecutive failures, and is `None` before the first check.
    fn check(&mut self, calls: &mut ExecutorCalls<'_, Self>, n_failures: Option<usize>) {
        let Some(task_id) = self.task.clone() else { return };
        let fails =
            self.tasks.lock().failing_checks.get_mut(&task_id).filter(|n| **n > 0).map(|n| *n -= 1).is_some();
        if fails || n_failures != Some(0) {
            let status = TaskStatus {
                task_id,
                state: TaskState::TaskRunning as i32,
                reason: Some(task_status::Reason::TaskHealthCheckStatusUpdated as i32),
                healthy: Some(!fails),
                ..TaskStatus::default()
            };
            calls.send_status_update(status).expect("a state that executors may report");
        }
        let n_failures = if fails { n_failures.unwrap_or(0) + 1 } else { 0 };
        if n_failures == CHECK_FAILURES_MAX {
            return self.ends(calls, TaskState::TaskKilled);
        }
        calls.after(CHECK_INTERVAL, move |sleeper, calls| sleeper.check(calls, Some(n_failures)));
    }

    fn ends(&mut self, calls: &mut ExecutorCalls<'_, Self>, state: TaskState) {
        if let Some(task_id) = self.task.take() {
            self.tasks.lock().stop(&task_id);
            calls.report(task_id, state, None).expect("a state that executors may report");
            Sleeper::exit_when_acknowledged(calls, ACKNOWLEDGEMENT_CHECKS_MAX);
        }
    }

    /// Like the command executor. An earlier exit would lose the terminal update if the agent crashes before its checkpoint.
    fn exit_when_acknowledged(calls: &mut ExecutorCalls<'_, Self>, n_checks: usize) {
        calls.after(Duration::from_millis(100), move |_, calls| match calls.has_unacknowledged_updates() {
            true if n_checks > 1 => Sleeper::exit_when_acknowledged(calls, n_checks - 1),
            _ => calls.stop(),
        });
    }
}

impl Executor for Sleeper {
    fn launch_task(&mut self, calls: &mut ExecutorCalls<'_, Self>, task: TaskInfo) {
        self.tasks.lock().start(&task);
        self.task = Some(task.task_id.clone());
        let command = task.command.as_ref().map_or("", |it| it.value());
        if command.starts_with(CRASHES) {
            calls.after(Duration::from_secs(1), |sleeper, calls| sleeper.ends(calls, TaskState::TaskFailed));
        }
        if command.starts_with(HANGS) {
            calls.after(CHECK_GRACE, |sleeper, calls| sleeper.ends(calls, TaskState::TaskKilled));
        } else if task.health_check.is_some() {
            calls.after(CHECK_INTERVAL, |sleeper, calls| sleeper.check(calls, None));
        }
        calls.report(task.task_id, TaskState::TaskRunning, None).expect("a state that executors may report");
        if !self.tasks.lock().run_forever && !command.starts_with(SERVES) {
            calls.after(self.life, |sleeper, calls| sleeper.ends(calls, TaskState::TaskFinished));
        }
    }

    fn kill_task(&mut self, calls: &mut ExecutorCalls<'_, Self>, _: &TaskId) {
        self.ends(calls, TaskState::TaskKilled);
    }

    fn shutdown(&mut self, _: &mut ExecutorCalls<'_, Self>) {
        self.tasks.lock().ended_early.extend(self.task.clone());
    }
}

impl Drop for Sleeper {
    fn drop(&mut self) {
        if let Some(task_id) = &self.task {
            self.tasks.lock().stop(task_id);
        }
    }
}
