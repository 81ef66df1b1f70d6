//! The machine of a simulated agent. Its containers are executors with the real driver, whose tasks only sleep. They and the
//! disk outlive the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent::{
    Ceiling, CheckpointError, ContainerConfig, Containerizer, Disk, Host, Machine, Report, ReportKind,
    Termination, Usage, Write,
};
use api::v1::{ContainerId, Resource, TaskId, TaskInfo, TaskState};
use frameworks::driver::{Executor, ExecutorCalls, ExecutorEnvironment, ExecutorProcess};
use libprocess::sim::{SimNode, Simulation};
use libprocess::{Context, Deferred, Future, Id, Pid, Process, Upid};
use nix::sys::signal::Signal;
use parking_lot::Mutex;
use rand::Rng as _;

/// The resources of every agent.
pub const RESOURCES: &str = "cpus:4;mem:1024;disk:100";

/// The tasks of an agent.
#[derive(Default)]
pub struct Tasks {
    /// Tasks run until they are killed. Otherwise they end after some seconds.
    pub are_endless: bool,
    pub n_started: usize,
    /// The cpus of each task that runs.
    running: BTreeMap<TaskId, f64>,
    /// Tasks whose executor was shut down.
    pub ended_early: Vec<TaskId>,
    /// Violated invariants.
    pub broken: Vec<String>,
}

impl Tasks {
    pub fn running(&self) -> impl Iterator<Item = &TaskId> {
        self.running.keys()
    }
}

/// What outlives the agents of a machine: its disk and its containers.
#[derive(Clone)]
pub struct Computer {
    pub tasks: Arc<Mutex<Tasks>>,
    disk: Arc<MemoryDisk>,
    /// Runs on a node of its own.
    containers: Pid<Containers>,
    n_boots: u64,
}

impl Computer {
    pub fn new(sim: &mut Simulation, node: SimNode) -> Computer {
        let tasks = Arc::<Mutex<Tasks>>::default();
        let containers = Containers::start(sim, node, &tasks);
        Computer { tasks, disk: Arc::default(), containers, n_boots: 1 }
    }

    /// The machine was restarted: nothing runs any more.
    pub fn reboot(&mut self, sim: &mut Simulation, node: SimNode) {
        self.tasks = Arc::default();
        self.containers = Containers::start(sim, node, &self.tasks);
        self.n_boots += 1;
    }

    /// An executor dies with its task. False if there is none.
    pub fn crash_an_executor(&self, sim: &mut Simulation) -> bool {
        let first = sim.with(&self.containers, |it| it.running.values().next().map(|it| it.0.clone()));
        first.flatten().map(|executor| sim.terminate(executor.upid())).is_some()
    }

    /// The machine for the next agent.
    pub fn host(&self) -> Host {
        let containers = self.containers.clone();
        Host {
            machine: Machine::default(),
            boot_id: format!("boot {}", self.n_boots),
            disk: self.disk.clone(),
            containerizer: Box::new(move |ctx| {
                let agent_side = ctx.spawn(Id::prefix("containerizer"), AgentSide)?;
                Ok(Arc::new(Simulated { agent_side, containers }))
            }),
            lock: None,
        }
    }
}

enum Entry {
    File(Vec<u8>),
    Link(PathBuf),
}

#[derive(Default)]
struct MemoryDisk(Mutex<BTreeMap<PathBuf, Entry>>);

impl Disk for MemoryDisk {
    fn write(&self, write: &Write) -> Result<(), CheckpointError> {
        let mut entries = self.0.lock();
        match write.clone() {
            Write::Replace { path, bytes } => drop(entries.insert(path, Entry::File(bytes))),
            Write::Append { path, bytes, .. } => {
                let entry = entries.entry(path).or_insert(Entry::File(Vec::new()));
                if let Entry::File(all) = entry {
                    all.extend(bytes);
                }
            }
            Write::Link { path, target } => drop(entries.insert(path, Entry::Link(target))),
            Write::Remove { path } => drop(entries.remove(&path)),
            // Volumes are empty here, and the map has no empty directories.
            Write::Directory { .. } | Write::Rename { .. } | Write::Empty { .. } => {}
        }
        Ok(())
    }

    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, CheckpointError> {
        Ok(self.0.lock().get(path).and_then(|entry| match entry {
            Entry::File(bytes) => Some(bytes.clone()),
            Entry::Link(_) => None,
        }))
    }

    fn list(&self, directory: &Path) -> Result<Vec<String>, CheckpointError> {
        let entries = self.0.lock();
        let below = entries.keys().filter_map(|path| path.strip_prefix(directory).ok()?.iter().next());
        let names: BTreeSet<_> = below.filter_map(|name| name.to_str()).map(str::to_owned).collect();
        Ok(names.into_iter().collect())
    }

    fn link_target(&self, link: &Path) -> Result<Option<PathBuf>, CheckpointError> {
        Ok(self.0.lock().get(link).and_then(|entry| match entry {
            Entry::Link(target) => Some(target.clone()),
            Entry::File(_) => None,
        }))
    }

    fn probe(&self, _: &Path) -> Result<(), CheckpointError> {
        Ok(())
    }

    fn remove(&self, directory: &Path) -> io::Result<()> {
        self.0.lock().retain(|path, _| !path.starts_with(directory));
        Ok(())
    }

    fn usage(&self) -> Option<f64> {
        None
    }
}

/// Ends with its agent. The containers go on.
struct AgentSide;

impl Process for AgentSide {}

struct Simulated {
    agent_side: Pid<AgentSide>,
    containers: Pid<Containers>,
}

impl Containerizer for Simulated {
    fn upid(&self) -> &Upid {
        self.agent_side.upid()
    }

    fn launch(&self, config: ContainerConfig, report: Deferred<Report>) {
        self.containers.call(move |containers, ctx| containers.launch(config, report, ctx));
    }

    fn recover(&self, config: ContainerConfig, report: Deferred<Report>) {
        self.containers.call(move |containers, _| containers.recover(config.id, report));
    }

    fn update(&self, _: &ContainerId, _: Vec<Resource>, _: Ceiling) -> Future<()> {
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
        self.containers.call(move |containers, ctx| {
            if let Some((executor, _)) = containers.running.get(&id) {
                ctx.terminate(executor);
            }
        });
    }
}

struct Containers {
    /// Each with the agent that wants to know of its end.
    running: BTreeMap<ContainerId, (Pid<ExecutorProcess<Sleeper>>, Deferred<Report>)>,
    tasks: Arc<Mutex<Tasks>>,
}

impl Process for Containers {}

impl Containers {
    fn start(sim: &mut Simulation, node: SimNode, tasks: &Arc<Mutex<Tasks>>) -> Pid<Containers> {
        let containers = Containers { running: BTreeMap::new(), tasks: tasks.clone() };
        sim.spawn(node, "containers", containers).expect("a process")
    }

    fn launch(&mut self, config: ContainerConfig, report: Deferred<Report>, ctx: &mut Context<Self>) {
        let environment = ExecutorEnvironment::read(|name| config.environment.get(name).cloned());
        let life = Duration::from_millis(ctx.rng().random_range(500..15_000));
        let sleeper = Sleeper { life, task: None, tasks: self.tasks.clone() };
        let (executor, ended) = ExecutorProcess::new(sleeper, environment.expect("that of an executor"));
        let executor = ctx.spawn(Id::prefix("executor"), executor).expect("an executor");
        let container_id = config.id;
        report.call(Report {
            container_id: container_id.clone(),
            kind: ReportKind::Forked { pid: 1, networks: Vec::new() },
        });
        self.running.insert(container_id.clone(), (executor, report));
        ctx.then(ended, move |containers, outcome, _| {
            let Some((_, report)) = containers.running.remove(&container_id) else { return };
            let status = Some(if outcome.is_ok() { 0 } else { 9 });
            let kind = ReportKind::Ended(Termination { status, ..Default::default() });
            report.call(Report { container_id, kind });
        });
    }

    fn recover(&mut self, container_id: ContainerId, report: Deferred<Report>) {
        let kind = match self.running.get_mut(&container_id) {
            Some((_, listener)) => {
                *listener = report.clone();
                ReportKind::Forked { pid: 1, networks: Vec::new() }
            }
            None => ReportKind::Ended(Termination::default()),
        };
        report.call(Report { container_id, kind });
    }
}

/// Runs one task, which ends by itself after `life`.
struct Sleeper {
    life: Duration,
    task: Option<TaskId>,
    tasks: Arc<Mutex<Tasks>>,
}

impl Sleeper {
    fn ends(&mut self, calls: &mut ExecutorCalls<'_, Self>, state: TaskState) {
        if let Some(task_id) = self.task.take() {
            self.tasks.lock().running.remove(&task_id);
            calls.report(task_id, state, None).expect("a state that executors may report");
            calls.after(Duration::from_millis(100), |_, calls| calls.stop());
        }
    }
}

impl Executor for Sleeper {
    fn launch_task(&mut self, calls: &mut ExecutorCalls<'_, Self>, task: TaskInfo) {
        let cpus = task.resources.iter().filter(|it| it.name == "cpus").filter_map(|it| it.scalar.as_ref());
        let cpus: f64 = cpus.map(|it| it.value).sum();
        {
            let mut tasks = self.tasks.lock();
            tasks.running.insert(task.task_id.clone(), cpus);
            tasks.n_started += 1;
            if tasks.running.values().sum::<f64>() > 4.0 {
                let running: Vec<_> = tasks.running.keys().map(TaskId::to_string).collect();
                tasks.broken.push(format!("more tasks than there are cpus: {running:?}"));
            }
        }
        self.task = Some(task.task_id.clone());
        calls.report(task.task_id, TaskState::TaskRunning, None).expect("a state that executors may report");
        if !self.tasks.lock().are_endless {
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
            self.tasks.lock().running.remove(task_id);
        }
    }
}
