//! What the agent has to do with the engine: it tells the process beside a container what to run, changes and measures
//! containers, and stops and removes them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::resources::Resources;
use api::v1::task_status::Reason;
use api::v1::volume::Mode;
use api::v1::{ContainerId, ContainerStatus, Resource, ResourceStatistics};
use libprocess::metrics::Metrics;
use serde_json::{Value, json};

use super::container::{Container, networks_in, pid_in};
use super::description::{LABEL, bind, shares};
use super::engine::{Call, Engine, EngineError};
use super::{Orders, Place, Wanted};
use crate::checkpoint::Layout;
use crate::containers::dns::DefaultDns;
use crate::containers::isolators::{Isolator, IsolatorError, Limitation};
use crate::containers::launch::{Preparation, Program};
use crate::containers::tracker::{Stat, process_tree};
use crate::containers::{Ceiling, ContainerConfig};
use crate::error::with_causes;

/// How often the agent looks for containers to remove.
const SWEEP: Duration = Duration::from_secs(60);
/// How often its thread looks whether the agent still runs.
const LOOK: Duration = Duration::from_secs(1);
/// The time that the engine may need to stop a container, beside that of the container.
const STOP_TIME: Duration = Duration::from_secs(30);

/// What the flags say about Docker.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) socket: PathBuf,
    pub(crate) accounts: Option<String>,
    /// The `mesos` command.
    pub(crate) launcher: PathBuf,
    pub(crate) layout: Layout,
    pub(crate) sandbox_directory: PathBuf,
    pub(crate) limits_cpu: bool,
    /// How long a container may take to end when its task has ended or is unknown.
    pub(crate) stop_timeout: Duration,
    /// How long a container is kept after its end.
    pub(crate) remove_delay: Duration,
    pub(crate) kills_orphans: bool,
    pub(crate) dns: DefaultDns,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Its supervisor is the command executor, which limits it and reports its end.
    Task,
    Executor,
}

struct Shared {
    engine: Engine,
    settings: Settings,
    /// The containers of this agent that have not ended.
    known: Mutex<BTreeMap<ContainerId, Kind>>,
    /// The names of those that have ended for the agent, but that the engine could not stop yet.
    unstopped: Mutex<BTreeSet<String>>,
}

/// The containers of an agent that a Docker engine runs.
pub(crate) struct Docker(Arc<Shared>);

fn name_of(id: &ContainerId) -> String {
    format!("mesos-{}", id.value)
}

/// The command executor has its task's command only later.
fn kind_of(config: &ContainerConfig) -> Kind {
    let is_own = config.command.arguments.get(1).is_some_and(|word| word == "executor");
    if is_own { Kind::Task } else { Kind::Executor }
}

fn failed(what: &str) -> impl FnOnce(String) -> IsolatorError {
    let what = what.to_owned();
    move |why| IsolatorError { isolator: "docker", what, source: io::Error::other(why) }
}

impl Docker {
    /// Finds the engine. Removes what ended long ago from time to time, until this is dropped.
    #[expect(clippy::disallowed_methods, reason = "a thread of its own, not an actor")]
    pub(crate) fn start(settings: Settings) -> Result<Docker, EngineError> {
        let engine = Engine::connect(&settings.socket)?;
        let (known, unstopped) = (Mutex::default(), Mutex::default());
        let shared = Arc::new(Shared { engine, settings, known, unstopped });
        let weak = Arc::downgrade(&shared);
        std::thread::spawn(move || {
            // When each of them was first seen to have ended.
            let mut ended: BTreeMap<String, Instant> = BTreeMap::new();
            let mut waited = Duration::ZERO;
            while let Some(shared) = weak.upgrade() {
                if waited >= SWEEP {
                    waited = Duration::ZERO;
                    if let Err(error) = shared.sweep(&mut ended) {
                        tracing::warn!(error = with_causes(&error), "old Docker containers are not removed");
                    }
                }
                drop(shared);
                std::thread::sleep(LOOK);
                waited += LOOK;
            }
        });
        Ok(Docker(shared))
    }

    /// Stops all containers of the agent that `running` does not name.
    pub(crate) fn stop_others(&self, running: &[ContainerId]) -> Result<usize, EngineError> {
        let names: Vec<String> = running.iter().map(name_of).collect();
        let mut others = self.0.list()?;
        others.retain(|(name, state)| state == "running" && !names.contains(name));
        others.iter().try_for_each(|(name, _)| self.0.stop(name))?;
        Ok(others.len())
    }
}

impl Shared {
    fn known(&self) -> MutexGuard<'_, BTreeMap<ContainerId, Kind>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn unstopped(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.unstopped.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn container(&self, id: &ContainerId) -> Container {
        Container::named(&self.engine, &name_of(id))
    }

    /// What the engine says of a container that this agent knows; `None` if there is no such container.
    fn inspect(&self, id: &ContainerId) -> Option<Value> {
        if !self.known().contains_key(id) {
            return None;
        }
        self.container(id).inspect().ok()
    }

    /// All containers of agents in this work directory, with their state.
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
        let patience = self.settings.stop_timeout;
        let seconds = patience.as_secs().to_string();
        let stopped = self.engine.post(&Call {
            query: &[("t", &seconds)],
            timeout: Some(patience + STOP_TIME),
            ..Call::new("stop the container", format!("/containers/{name}/stop"))
        });
        match stopped {
            // It was never made.
            Err(error) if error.is_missing() => return Ok(()),
            stopped => stopped?,
        };
        if self.settings.remove_delay.is_zero() { self.remove(name) } else { Ok(()) }
    }

    fn remove(&self, name: &str) -> Result<(), EngineError> {
        // With its anonymous volumes.
        let query = [("v", "1"), ("force", "1")];
        match self.engine.delete("remove the container", &format!("/containers/{name}"), &query) {
            Err(error) if error.is_missing() || error.is_conflict() => Ok(()),
            removed => removed,
        }
    }

    /// Removes containers that ended long ago, or were never started. Stops those that could not be stopped before. Returns one of
    /// the errors, after it has tried all.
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
        // After the list, so that a container that has started meanwhile is not taken for an old one.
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

    /// The persistent volumes of a container, as mounts.
    fn volumes(&self, config: &ContainerConfig) -> Vec<Value> {
        let resources = Resources::from_checked(&config.resources);
        let mounts = resources.iter().filter_map(|entry| {
            let mounted = entry.disk()?.volume.as_ref()?;
            let target = self.settings.sandbox_directory.join(&mounted.container_path);
            Some(bind(&self.settings.layout.volume(entry)?, &target, mounted.mode() == Mode::Ro))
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
        if config.id.parent.is_some() {
            let why = "no other containers can be inside one that a Docker engine runs";
            return Err(preparing()(why.to_owned()));
        }
        let Shared { settings, .. } = &*self.0;
        let place = Place {
            name: name_of(&config.id),
            work_dir: settings.layout.work_dir().to_owned(),
            sandbox: config.sandbox.clone(),
            sandbox_directory: settings.sandbox_directory.clone(),
            limits_cpu: settings.limits_cpu,
            volumes: self.0.volumes(config),
            dns: settings.dns.clone(),
        };
        let kind = kind_of(config);
        let (executor, program) = match &config.container {
            Some(container) if kind == Kind::Executor => {
                let mut environment = config.environment.clone();
                let inside = settings.sandbox_directory.display().to_string();
                environment.insert("MESOS_DIRECTORY".to_owned(), inside);
                let described = place.describe(&Wanted {
                    container,
                    command: &config.command,
                    environment,
                    labels: BTreeMap::new(),
                    resources: &config.resources,
                    limits: config.limits,
                });
                let path = settings.launcher.display().to_string();
                let arguments = vec![path.clone(), "containerizer".to_owned(), "docker".to_owned()];
                (Some(described.map_err(preparing())?), Some(Program { path, arguments }))
            }
            _ => (None, None),
        };
        let (socket, accounts) = (settings.socket.clone(), settings.accounts.clone());
        let orders = serde_json::to_string(&Orders { socket, accounts, place, executor });
        let orders = orders.map_err(|error| preparing()(error.to_string()))?;
        self.0.known().insert(config.id.clone(), kind);
        Ok(Preparation {
            program,
            environment: [(Orders::VARIABLE.to_owned(), orders)].into(),
            is_of_agent: true,
            ..Preparation::default()
        })
    }

    fn set_metrics(&self, metrics: &Metrics) -> bool {
        super::pulls::collect(self.0.settings.layout.work_dir(), metrics);
        true
    }

    fn resume(&self, config: &ContainerConfig) {
        self.0.known().insert(config.id.clone(), kind_of(config));
    }

    fn processes(&self, container: &ContainerId) -> Vec<u32> {
        let first = self.0.inspect(container).as_ref().and_then(pid_in);
        first.into_iter().flat_map(|pid| std::iter::once(pid).chain(process_tree::descendants(pid))).collect()
    }

    fn update(
        &self,
        container: &ContainerId,
        resources: &[Resource],
        limits: Ceiling,
    ) -> Result<(), IsolatorError> {
        if self.0.known().get(container) != Some(&Kind::Executor) {
            return Ok(());
        }
        // A container that is not there yet gets them when its executor has registered.
        let Some(found) = self.0.inspect(container) else { return Ok(()) };
        let mut body = shares(resources, limits, self.0.settings.limits_cpu);
        // A lower limit could end a container for memory that it may still use.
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
        match self.0.engine.post(&Call { body, ..Call::new("change the container", path) }) {
            Err(error) if !error.is_missing() && !error.is_conflict() => {
                Err(failed("change the container")(with_causes(&error)))
            }
            _ => Ok(()),
        }
    }

    fn usage(&self, container: &ContainerId, _: &[Stat], usage: &mut ResourceStatistics) {
        if !self.0.known().contains_key(container) {
            return;
        }
        let path = format!("/containers/{}/stats", name_of(container));
        // `one-shot` answers at once, without a second look after a second.
        let query = [("stream", "0"), ("one-shot", "1")];
        if let Ok(found) = self.0.engine.get("measure the container", &path, &query) {
            measured(&found, usage);
        }
    }

    fn status(&self, container: &ContainerId, status: &mut ContainerStatus) {
        if let Some(found) = self.0.inspect(container) {
            status.network_infos = networks_in(&found);
        }
    }

    /// Of an executor. The command executor reports by itself how its task has ended.
    fn cause_of_end(&self, container: &ContainerId) -> Option<Limitation> {
        if self.0.known().get(container) != Some(&Kind::Executor) {
            return None;
        }
        let (reason, message) = match self.0.container(container).inspect() {
            Ok(found) if found["State"]["OOMKilled"] == true => {
                let limit = found["HostConfig"]["Memory"].as_u64().unwrap_or_default() >> 20;
                (Reason::ContainerLimitationMemory, format!("Memory limit exceeded: Requested: {limit}MB"))
            }
            Err(error) if error.is_missing() => {
                let why = "the Docker engine has not started the container; the sandbox's stderr says why";
                (Reason::ContainerLaunchFailed, why.to_owned())
            }
            _ => return None,
        };
        Some(Limitation { reason, resources: Vec::new(), message })
    }

    fn recover(&self, running: &[ContainerId]) -> Result<(), IsolatorError> {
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
            // `prepare` has refused it. The id came with the call, so it may be that of another framework's container.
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

/// Reads the engine's statistics. Version 2 of control groups has other names for memory.
fn measured(found: &Value, usage: &mut ResourceStatistics) {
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
