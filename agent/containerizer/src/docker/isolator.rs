//! The agent's side of Docker support: configures each container's shim, and updates, measures, stops
//! and removes containers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io};

use libprocess::metrics::Metrics;
use mesos_api::error::with_causes;
use mesos_api::resources::Resources;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::volume::Mode;
use mesos_api::v1::{ContainerId, ContainerStatus, Resource, ResourceStatistics};
use mesos_checkpoint::Layout;
use mesos_process_tree::Stat;
use serde_json::{Value, json};

use super::container::{Container, name_of, networks_in, pid_in};
use super::description::{LABEL, PersistentVolume, shares};
use super::engine::{Engine, EngineError, EngineRequest};
use super::parameters::REMOVE_LABEL;
use super::{AgentConfig, ContainerRequest, ShimConfig, session};
use crate::host::machine::scalar_amount;
use crate::images::DockerConfig;
use crate::isolators::gpu::{GpuGrant, GpuPool};
use crate::network::dns::DefaultDns;
use crate::plan::{
    ContainerConfig, Isolator, IsolatorError, Limitation, Preparation, Program, ResourceLimits, Stdio,
};

/// How often the agent sweeps for exited containers to remove.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// How often the sweeper thread checks whether the isolator has been dropped.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time allowed for a stop request on top of the container's grace period.
const STOP_TIME: Duration = Duration::from_secs(30);

/// The Docker settings from the agent's flags.
#[derive(Debug, Clone)]
pub struct Settings {
    /// `--docker_socket`: the engine's Unix socket.
    pub socket: PathBuf,
    /// `--docker_config`: registry credentials, as the JSON that `docker login` writes.
    pub accounts: Option<DockerConfig>,
    /// The path of the `mesos` binary.
    pub launcher: PathBuf,
    /// The paths below the agent's work directory.
    pub layout: Layout,
    /// `--sandbox_directory`: where the sandbox is mounted inside a container.
    pub sandbox_directory: PathBuf,
    /// `--cgroups_enable_cfs`: whether `cpus` is also a hard CFS quota.
    pub limits_cpu: bool,
    /// The grace period for stopping a container whose task is terminal or unknown.
    pub stop_timeout: Duration,
    /// How long an exited container is kept before it is removed.
    pub remove_delay: Duration,
    /// Whether recovery stops this agent's containers that it has no checkpoint for.
    pub kills_orphans: bool,
    /// `--default_container_dns`: name servers for networks that configure none.
    pub dns: DefaultDns,
    /// The GPUs of `gpu/nvidia`, which containers of both types share.
    pub gpus: Option<Arc<GpuPool>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ContainerKind {
    /// The shim is the command executor, which sets the container's limits and reports its exit.
    Task,
    Executor,
}

struct Shared {
    engine: Engine,
    settings: Settings,
    /// This agent's containers that have not terminated.
    known: Mutex<BTreeMap<ContainerId, ContainerKind>>,
    /// The names of containers that the agent considers terminated but that the engine failed to stop.
    unstopped: Mutex<BTreeSet<String>>,
    /// The engine's exec instance for each session.
    sessions: Mutex<BTreeMap<ContainerId, String>>,
}

/// The isolator for containers that a Docker engine runs.
pub struct Docker(Arc<Shared>);

/// Recognizes the command executor by its arguments. It receives the task's command only later.
fn kind_of(config: &ContainerConfig) -> ContainerKind {
    let is_own = config.command.arguments.get(1).is_some_and(|word| word == "executor");
    if is_own { ContainerKind::Task } else { ContainerKind::Executor }
}

pub(crate) fn failed<E: Into<Box<dyn std::error::Error + Send + Sync>>>(
    what: &str,
) -> impl FnOnce(E) -> IsolatorError {
    let what = what.to_owned();
    move |why| IsolatorError { isolator: "docker", what, source: io::Error::other(why) }
}

impl Docker {
    /// Connects to the engine and starts a thread that periodically removes old containers until the isolator
    /// is dropped.
    #[expect(clippy::disallowed_methods, reason = "a thread of its own, not an actor")]
    pub fn start(settings: Settings) -> Result<Docker, EngineError> {
        let engine = Engine::connect(&settings.socket)?;
        let (known, unstopped) = (Mutex::default(), Mutex::default());
        let shared = Arc::new(Shared { engine, settings, known, unstopped, sessions: Mutex::default() });
        let weak = Arc::downgrade(&shared);
        std::thread::spawn(move || {
            // When each container was first seen exited.
            let mut ended: BTreeMap<String, Instant> = BTreeMap::new();
            let mut waited = Duration::ZERO;
            while let Some(shared) = weak.upgrade() {
                if waited >= SWEEP_INTERVAL {
                    waited = Duration::ZERO;
                    if let Err(error) = shared.sweep(&mut ended) {
                        tracing::warn!(error = with_causes(&error), "cannot remove old Docker containers");
                    }
                }
                drop(shared);
                std::thread::sleep(POLL_INTERVAL);
                waited += POLL_INTERVAL;
            }
        });
        Ok(Docker(shared))
    }

    /// Stops this agent's running containers that are not in `running`, and returns how many it stopped.
    pub fn stop_others(&self, running: &[ContainerId]) -> Result<usize, EngineError> {
        let names: Vec<String> = running.iter().map(name_of).collect();
        let mut others = self.0.list()?;
        others.retain(|(name, state)| state == "running" && !names.contains(name));
        others.iter().try_for_each(|(name, _)| self.0.stop(name))?;
        Ok(others.len())
    }
}

impl Shared {
    fn known(&self) -> MutexGuard<'_, BTreeMap<ContainerId, ContainerKind>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn unstopped(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.unstopped.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn sessions(&self) -> MutexGuard<'_, BTreeMap<ContainerId, String>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The directory with a file for each container that has GPUs. The engine cannot be the record, because it does
    /// not know a container until its image is pulled.
    fn gpu_records(&self) -> PathBuf {
        self.settings.layout.work_dir().join("docker-gpus")
    }

    fn assign_gpus(&self, config: &ContainerConfig) -> Result<Option<GpuGrant>, IsolatorError> {
        let Some(pool) = &self.settings.gpus else { return Ok(None) };
        let grant = pool.grant(config)?;
        if !grant.indices.is_empty() {
            let (directory, text) = (self.gpu_records(), json!(grant.indices).to_string());
            let written = fs::create_dir_all(&directory)
                .and_then(|()| fs::write(directory.join(&config.id.value), text));
            written.map_err(failed("record the container's GPUs"))?;
        }
        Ok(Some(grant))
    }

    fn release_gpus(&self, name: &str) {
        if let (Some(pool), Some(id)) = (&self.settings.gpus, name.strip_prefix("mesos-")) {
            let _ = fs::remove_file(self.gpu_records().join(id));
            pool.release(&id.into());
        }
    }

    fn recover_gpus(&self, running: &[ContainerId]) -> io::Result<()> {
        let Some(pool) = &self.settings.gpus else { return Ok(()) };
        for record in fs::read_dir(self.gpu_records()).into_iter().flatten() {
            let record = record?;
            match running.iter().find(|id| id.parent.is_none() && record.file_name() == *id.value) {
                Some(id) => pool.restore(id, &serde_json::from_slice::<Vec<_>>(&fs::read(record.path())?)?),
                None => fs::remove_file(record.path())?,
            }
        }
        Ok(())
    }

    /// Prepares a process that relays the streams of a command in the container `parent`.
    fn prepare_session(
        &self,
        parent: &ContainerId,
        stdio: &Stdio,
        config: &ContainerConfig,
    ) -> Result<Preparation, IsolatorError> {
        let preparing = || failed("prepare the session");
        let command =
            Program::of(&config.command).ok_or_else(|| preparing()("the command has no value".to_owned()))?;
        let exec = session::create(&self.engine, parent, command, config)
            .map_err(|error| preparing()(with_causes(&error)))?;
        self.sessions().insert(config.id.clone(), exec.clone());
        let [path, socket, input] =
            [&self.settings.launcher, &self.settings.socket, &stdio.input].map(|it| it.display().to_string());
        let arguments =
            [&*path, "containerizer", "docker", "exec", &socket, &exec, &input].map(str::to_owned).into();
        Ok(Preparation { program: Some(Program { path, arguments }), ..Preparation::default() })
    }

    fn container(&self, id: &ContainerId) -> Container {
        Container::named(&self.engine, &name_of(id))
    }

    /// Inspects a container. Returns `None` if the agent does not know it or the request fails.
    fn inspect(&self, id: &ContainerId) -> Option<Value> {
        if !self.known().contains_key(id) {
            return None;
        }
        self.container(id).inspect().ok()
    }

    /// Lists the name and state of every container labeled with this work directory.
    fn list(&self) -> Result<Vec<(String, String)>, EngineError> {
        let label = format!("{LABEL}={}", self.settings.layout.work_dir().display());
        let filters = json!({ "label": [label] }).to_string();
        let found =
            self.engine.get("list containers", "/containers/json", &[("all", "1"), ("filters", &filters)])?;
        let text = |value: &Value| value.as_str().map(|it| it.trim_start_matches('/').to_owned());
        let found = found.as_array().into_iter().flatten();
        Ok(found.filter_map(|it| Some((text(&it["Names"][0])?, text(&it["State"])?))).collect())
    }

    fn stop(&self, name: &str) -> Result<(), EngineError> {
        let grace_period = self.settings.stop_timeout;
        let seconds = grace_period.as_secs().to_string();
        let stopped = self.engine.post(&EngineRequest {
            query: &[("t", &seconds)],
            timeout: Some(grace_period + STOP_TIME),
            ..EngineRequest::new("stop the container", format!("/containers/{name}/stop"))
        });
        match stopped {
            // A missing container was never created.
            Err(error) if !error.is_missing() => return Err(error),
            _ => self.release_gpus(name),
        }
        let asks_for_removal = || {
            let found = Container::named(&self.engine, name).inspect();
            found.is_ok_and(|it| it["Config"]["Labels"][REMOVE_LABEL] == "true")
        };
        if self.settings.remove_delay.is_zero() || asks_for_removal() { self.remove(name) } else { Ok(()) }
    }

    fn remove(&self, name: &str) -> Result<(), EngineError> {
        // `v=1` also removes anonymous volumes.
        let query = [("v", "1"), ("force", "1")];
        match self.engine.delete("remove the container", &format!("/containers/{name}"), &query) {
            Err(error) if error.is_missing() || error.is_conflict() => Ok(()),
            removed => removed,
        }
    }

    /// Retries failed stops, and removes containers that have not been running for `remove_delay`. Tries
    /// every container and returns the last error.
    #[expect(clippy::disallowed_methods, reason = "it does not run on an actor's thread")]
    fn sweep(&self, ended: &mut BTreeMap<String, Instant>) -> Result<(), EngineError> {
        let mut found = self.list()?;
        let mut outcome = Ok(());
        let unstopped = self.unstopped().clone();
        for name in unstopped {
            match self.stop(&name) {
                Ok(()) => {
                    self.unstopped().remove(&name);
                }
                Err(error) => outcome = Err(error),
            }
        }
        // Read `known` after listing, so that a container created in the meantime is not mistaken for an old
        // one.
        let known: Vec<String> = self.known().keys().map(name_of).collect();
        found.retain(|(name, state)| state != "running" && !known.contains(name));
        ended.retain(|name, _| found.iter().any(|(found, _)| found == name));
        for (name, _) in found {
            let since = ended.entry(name.clone()).or_insert_with(Instant::now);
            if since.elapsed() >= self.settings.remove_delay
                && let Err(error) = self.remove(&name)
            {
                outcome = Err(error);
            }
        }
        outcome
    }

    fn volumes(&self, config: &ContainerConfig) -> Vec<PersistentVolume> {
        let resources = Resources::from_checked(&config.resources);
        let mounts = resources.iter().filter_map(|entry| {
            let mounted = entry.disk()?.volume.as_ref()?;
            let target = self.settings.sandbox_directory.join(&mounted.container_path);
            let source = self.settings.layout.volume(entry)?;
            Some(PersistentVolume { source, target, read_only: mounted.mode() == Mode::Ro })
        });
        mounts.collect()
    }
}

impl Isolator for Docker {
    fn name(&self) -> &'static str {
        "docker"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let preparing = || failed("prepare the container");
        match (config.id.parent.as_deref(), &config.stdio) {
            (None, _) => {}
            (Some(parent), Some(stdio)) if parent.parent.is_none() => {
                return self.0.prepare_session(parent, stdio, config);
            }
            (Some(_), _) => {
                return Err(preparing()("a Docker container cannot have nested containers".to_owned()));
            }
        }
        let Shared { settings, .. } = &*self.0;
        let agent_config = AgentConfig {
            name: name_of(&config.id),
            work_dir: settings.layout.work_dir().to_owned(),
            sandbox: config.sandbox.clone(),
            sandbox_directory: settings.sandbox_directory.clone(),
            limits_cpu: settings.limits_cpu,
            volumes: self.0.volumes(config),
            dns: settings.dns.clone(),
            gpus: self.0.assign_gpus(config)?,
        };
        let kind = kind_of(config);
        let (executor, program) = match &config.container {
            Some(container) if kind == ContainerKind::Executor => {
                let mut environment = config.environment.clone();
                let inside = settings.sandbox_directory.display().to_string();
                environment.insert("MESOS_DIRECTORY".to_owned(), inside);
                let described = agent_config.describe(&ContainerRequest {
                    container,
                    command: &config.command,
                    environment,
                    labels: BTreeMap::new(),
                    resources: &config.resources,
                    limits: config.limits,
                });
                let path = settings.launcher.display().to_string();
                let arguments = [&*path].into_iter().chain(super::ARGUMENTS).map(str::to_owned).collect();
                (Some(described.map_err(failed("prepare the container"))?), Some(Program { path, arguments }))
            }
            _ => (None, None),
        };
        let accounts = settings.accounts.as_ref().map(DockerConfig::read).transpose();
        let (socket, accounts) = (settings.socket.clone(), accounts.map_err(failed("read --docker_config"))?);
        let json = serde_json::to_string(&ShimConfig { socket, accounts, agent_config, executor });
        let json = json.map_err(|error| preparing()(error.to_string()))?;
        self.0.known().insert(config.id.clone(), kind);
        Ok(Preparation {
            program,
            environment: [(ShimConfig::VARIABLE.to_owned(), json)].into(),
            ..Preparation::default()
        })
    }

    fn set_metrics(&self, metrics: &Metrics) -> bool {
        super::pulls::collect(self.0.settings.layout.work_dir(), metrics);
        true
    }

    fn resume(&self, config: &ContainerConfig) {
        self.0.known().insert(config.id.clone(), kind_of(config));
        if let Some(pool) = &self.0.settings.gpus {
            pool.resume(config);
        }
    }

    fn watch(&self, container: &ContainerId) -> Option<libprocess::Future<Limitation>> {
        self.0.settings.gpus.as_ref()?.watch(container)
    }

    fn processes(&self, container: &ContainerId) -> Vec<u32> {
        let first = self.0.inspect(container).as_ref().and_then(pid_in);
        first
            .into_iter()
            .flat_map(|pid| std::iter::once(pid).chain(mesos_process_tree::descendants(pid)))
            .collect()
    }

    fn update(
        &self,
        container: &ContainerId,
        resources: &[Resource],
        limits: ResourceLimits,
    ) -> Result<(), IsolatorError> {
        if self.0.known().get(container) != Some(&ContainerKind::Executor) {
            return Ok(());
        }
        let held = self.0.settings.gpus.as_ref().map(|pool| pool.n_held(container));
        if held.is_some_and(|n| scalar_amount(resources, "gpus") as usize > n) {
            let why = "a Docker container cannot gain GPUs; put them into its executor's resources";
            return Err(failed("update the container")(why));
        }
        // A container that does not exist yet is updated when its executor registers.
        let Some(found) = self.0.inspect(container) else { return Ok(()) };
        let mut body = shares(resources, limits, self.0.settings.limits_cpu);
        // Never lower the memory limit: that could OOM-kill the container for memory that it still uses.
        let had = found["HostConfig"]["Memory"].as_i64().unwrap_or_default();
        match body["Memory"].as_i64() {
            Some(memory) if memory > had && had > 0 => body["MemorySwap"] = json!(memory.saturating_mul(2)),
            _ => {
                if let Some(body) = body.as_object_mut() {
                    body.remove("Memory");
                }
            }
        }
        let path = format!("/containers/{}/update", name_of(container));
        match self.0.engine.post(&EngineRequest { body, ..EngineRequest::new("update the container", path) })
        {
            Err(error) if !error.is_missing() && !error.is_conflict() => {
                Err(failed("update the container")(with_causes(&error)))
            }
            _ => Ok(()),
        }
    }

    fn busy_gpus(&self, container: &ContainerId) -> Option<f64> {
        self.0.settings.gpus.as_ref()?.busy(container)
    }

    fn gpu_memory(&self, container: &ContainerId) -> Option<u64> {
        self.0.settings.gpus.as_ref()?.memory(container)
    }

    fn usage(&self, container: &ContainerId, _: &[Stat], usage: &mut ResourceStatistics) {
        if !self.0.known().contains_key(container) {
            return;
        }
        let path = format!("/containers/{}/stats", name_of(container));
        // `one-shot` returns immediately instead of taking a second sample a second later.
        let query = [("stream", "0"), ("one-shot", "1")];
        if let Ok(found) = self.0.engine.get("measure the container", &path, &query) {
            fill_statistics(&found, usage);
        }
    }

    fn status(&self, container: &ContainerId, status: &mut ContainerStatus) {
        if let Some(found) = self.0.inspect(container) {
            status.network_infos = networks_in(&found);
        }
    }

    /// Applies only to custom executors. The command executor reports its task's termination itself.
    fn limitation_at_exit(&self, container: &ContainerId) -> Option<Limitation> {
        if self.0.known().get(container) != Some(&ContainerKind::Executor) {
            return None;
        }
        let (reason, message) = match self.0.container(container).inspect() {
            Ok(found) if found["State"]["OOMKilled"] == true => {
                let limit = found["HostConfig"]["Memory"].as_u64().unwrap_or_default() >> 20;
                (Reason::ContainerLimitationMemory, format!("Memory limit exceeded: Requested: {limit}MB"))
            }
            Err(error) if error.is_missing() => {
                let why = "the Docker engine has not started the container; see the sandbox's stderr";
                (Reason::ContainerLaunchFailed, why.to_owned())
            }
            _ => return None,
        };
        Some(Limitation { reason, resources: Vec::new(), message })
    }

    /// Kills a session's command before its relay, so that the command does not take truncated input for complete.
    fn kill(&self, container: &ContainerId) {
        let Some(exec) = self.0.sessions().get(container).cloned() else { return };
        if let Err(error) = session::kill_processes(&self.0.engine, &exec)
            && !error.is_missing()
        {
            tracing::warn!(%container, error = with_causes(&error), "cannot kill the command of a session");
        }
    }

    fn recover(&self, running: &[ContainerId]) -> Result<(), IsolatorError> {
        self.0.recover_gpus(running).map_err(failed("recover the GPUs of containers"))?;
        if self.0.settings.kills_orphans {
            let stopped = self.stop_others(running);
            let stopped = stopped
                .map_err(|error| failed("stop the containers of an earlier agent")(with_causes(&error)))?;
            if stopped > 0 {
                tracing::warn!(containers = stopped, "stopped Docker containers of an earlier agent");
            }
        }
        Ok(())
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        if container.parent.is_some() {
            // The caller chose this ID, which may match another framework's container.
            self.0.sessions().remove(container);
            return Ok(());
        }
        let name = name_of(container);
        let stopped = self.0.stop(&name);
        if stopped.is_err() {
            self.0.unstopped().insert(name);
        }
        self.0.known().remove(container);
        stopped.map_err(|error| failed("stop the container")(with_causes(&error)))
    }
}

/// Converts the engine's statistics. The memory fields have different names under cgroups v1 and v2.
fn fill_statistics(found: &Value, usage: &mut ResourceStatistics) {
    let seconds = |value: &Value| value.as_f64().map(|nanos| nanos / 1e9);
    let cpu = &found["cpu_stats"];
    usage.cpus_user_time_secs = seconds(&cpu["cpu_usage"]["usage_in_usermode"]);
    usage.cpus_system_time_secs = seconds(&cpu["cpu_usage"]["usage_in_kernelmode"]);
    let throttling = &cpu["throttling_data"];
    usage.cpus_nr_periods = throttling["periods"].as_u64().map(|it| it as u32);
    usage.cpus_nr_throttled = throttling["throttled_periods"].as_u64().map(|it| it as u32);
    usage.cpus_throttled_time_secs = seconds(&throttling["throttled_time"]);
    let memory = &found["memory_stats"];
    let stat = |names: [&str; 2]| names.iter().find_map(|name| memory["stats"][name].as_u64());
    usage.mem_total_bytes = memory["usage"].as_u64();
    usage.mem_rss_bytes = stat(["total_rss", "anon"]);
    usage.mem_anon_bytes = usage.mem_rss_bytes;
    usage.mem_cache_bytes = stat(["total_cache", "file"]);
    usage.mem_file_bytes = usage.mem_cache_bytes;
    usage.mem_mapped_file_bytes = stat(["total_mapped_file", "file_mapped"]);
    usage.threads = found["pids_stats"]["current"].as_u64().map(|it| it as u32);
}
