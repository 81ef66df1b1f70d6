//! Creates and starts an agent from its flags.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::sleep;
use std::time::{Duration, Instant};

use libprocess::{Future, Id, Node, Pid, Upid};
use mesos_api::error::with_causes;
use mesos_api::resources::Resources;
use mesos_api::usage::Group;
use mesos_api::v1::{AgentInfo, ContainerId, DomainInfo};
use mesos_checkpoint::{FileSystem, Layout, Write};
use mesos_containerizer::docker::{self, Docker, EngineError};
use mesos_containerizer::host::own_program;
use mesos_containerizer::images::fetcher::FetcherSettings;
use mesos_containerizer::network::cni::{self, agent_port};
use mesos_containerizer::plan::{Isolator, Isolators};
use mesos_containerizer::runtime::trial::Trial;
use mesos_containerizer::runtime::{fetcher_cache, supervision};
use mesos_containerizer::{ContainerizerSettings, MesosContainerizer, isolators};
use mesos_detector::{HostPort, Masters};
use mesos_http::files::Files;
use mesos_supervisor::{Client, State};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::sys::stat::{Mode, umask};
use nix::unistd::geteuid;

use crate::abilities::Abilities;
use crate::actor::oversubscription::Oversubscription;
use crate::actor::{Agent, Host, NotRegistered, Setup};
use crate::error::StartError;
use crate::flags::Flags;
use crate::identity::Fingerprint;
use crate::recovery;
use crate::recovery::RecoveredState;
use crate::resources::oversubscription::ConfigError;
use crate::resources::{self, Machine, boot_id};
use crate::router::Router;

/// The largest allowed `--registration_backoff_factor`.
const BACKOFF_FACTOR_MAX: Duration = Duration::from_secs(60);

/// How long a starting agent waits for its port and `work_dir` lock. A child forked by a killed agent holds
/// both until it calls `exec`.
pub const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// A handle to a running agent.
#[derive(Clone)]
pub struct Handle {
    pid: Pid<Agent>,
    failure: Arc<OnceLock<String>>,
    has_shut_down: Arc<AtomicBool>,
    has_left_cluster: Arc<AtomicBool>,
    ended: Arc<dyn Fn() -> Future<()> + Send + Sync>,
    work_dir: PathBuf,
    isolators: Isolators,
    /// Weak, because the trial has a connection to the supervisor, which the next agent needs.
    abilities: Weak<Abilities>,
}

impl Handle {
    /// Returns the agent's libprocess address, for example `slave(1)@127.0.0.1:5051`.
    pub fn upid(&self) -> &Upid {
        self.pid.upid()
    }

    /// Sets the names and the problems of the extensions that keep failing, which `mesos status` shows. The agent still gets tasks.
    pub fn set_failing_extensions(&self, failing: BTreeMap<String, String>) {
        self.pid.call(|agent, ctx| agent.set_failing_extensions(failing, ctx));
    }

    /// Terminates the agent. Executors of checkpointing frameworks keep running, and the next agent with the
    /// same `work_dir` recovers them. [`Handle::ended`] resolves once the agent has terminated.
    pub fn leave(&self) {
        self.pid.call(Agent::leave);
    }

    /// Unregisters from the master, shuts down all executors and terminates the agent.
    pub fn retire(&self, reason: &str) {
        let reason = reason.to_owned();
        self.pid.call(move |agent, ctx| agent.retire(&reason, ctx));
    }

    /// Shuts down all executors and terminates the agent. [`Handle::ended`] resolves afterwards.
    pub fn shut_down(&self, reason: &str) {
        let reason = reason.to_owned();
        self.pid.call(move |agent, ctx| agent.shut_down(&reason, ctx));
    }

    /// Like [`Handle::shut_down`], but the next agent with the same `work_dir` keeps the agent ID, as it does
    /// after a reboot.
    pub fn halt(&self, reason: &str) {
        let reason = reason.to_owned();
        self.pid.call(move |agent, ctx| agent.halt(&reason, ctx));
    }

    /// Returns the longest shutdown grace period of the agent's executors, or zero if it has none.
    pub fn longest_grace_period(&self) -> Future<Duration> {
        self.pid.dispatch(|agent, _| agent.workload.longest_grace_period())
    }

    /// After [`Handle::halt`], kills the executors and their tasks without waiting for their grace periods.
    pub fn expire_grace_periods(&self) {
        self.pid.call(|agent, ctx| agent.act(ctx, |workload| workload.expire_grace_periods()));
    }

    /// Returns whether the agent has completed an orderly shutdown. False after a panic.
    pub fn has_shut_down(&self) -> bool {
        self.has_shut_down.load(Ordering::Acquire)
    }

    /// Returns a one-line status. It is `Err` while the agent is not registered.
    pub fn status_line(&self) -> Future<Result<String, NotRegistered>> {
        self.pid.dispatch(|agent, _| agent.status_line())
    }

    /// Returns the members of the masters' Raft group. Empty while no master reports a leader.
    pub fn masters(&self) -> Future<Vec<HostPort>> {
        self.pid.dispatch(|agent, _| agent.masters()).flatten()
    }

    /// Returns the error that terminated the agent, if any, such as the master assigning a different agent
    /// ID.
    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    /// Returns a future that resolves when the agent has terminated.
    pub fn ended(&self) -> Future<()> {
        (self.ended)()
    }

    /// Removes the agent's cgroups and networks from the host, unless containers still use them. Call it after the
    /// node has shut down. Does nothing if an agent uses the work directory. Blocks.
    pub fn release_host(&self) {
        if let Some(abilities) = self.abilities.upgrade() {
            abilities.stop();
        }
        if let Ok(_lock) = lock(&self.work_dir) {
            self.isolators.iter().for_each(|isolator| isolator.shut_down());
            if self.has_left_cluster.load(Ordering::Acquire) {
                agent_port::release(&self.work_dir);
                if let Some(mut backend) = self.isolators.iter().find_map(|it| it.service_backend()) {
                    backend.apply(&Default::default(), "");
                }
            }
        }
    }
}

/// An agent that has not been spawned yet.
pub struct Prepared {
    /// The agent actor. Spawn it as `slave(1)` and make it the node's delegate. It spawns its own helper
    /// actors.
    pub agent: Agent,
    /// Set when the agent terminates with an error.
    pub failure: Arc<OnceLock<String>>,
}

/// Kills the processes and containers that a previous agent left running in `work_dir`, and returns their
/// number. The next agent there starts with a new ID.
///
/// # Errors
///
/// Fails if the directory is unusable or locked by another agent, or if the Docker engine is configured but
/// unreachable.
pub fn clean_up(mut flags: Flags) -> Result<usize, StartError> {
    let _lock = lock(&flags.work_dir)?;
    flags.work_dir = fs::canonicalize(&flags.work_dir).map_err(|source| unusable(&flags.work_dir, source))?;
    let layout = Layout::new(&flags.work_dir);
    let supervisor = supervisor(&flags);
    let mut n_ended = take_over(&supervisor, &flags, &mut RecoveredState::default())?.1;
    if let Some(settings) = flags.docker() {
        n_ended += Docker::start(settings).and_then(|docker| docker.stop_others(&[])).map_err(no_docker)?;
    }
    supervisor.wait_for_orphans().map_err(no_supervisor(&flags.work_dir))?;
    cni::clean_up(&flags.isolators().cni);
    agent_port::release(&flags.work_dir);
    Write::Remove { path: layout.latest_agent() }.durable().perform()?;
    Ok(n_ended)
}

/// Returns a client that has not connected yet.
fn supervisor(flags: &Flags) -> Client {
    Client::new(mesos_supervisor::Settings {
        directory: Layout::new(&flags.work_dir).supervisor(),
        program: flags.launcher.clone(),
        protected: own_program(&flags.launcher),
        cgroup: isolators::supervisor_cgroup(),
    })
}

/// Asks the supervisor what runs, and kills what `recovered` does not have. Returns the containers that still have processes,
/// and the number of killed processes. Blocks until these are gone.
fn take_over(
    supervisor: &Client,
    flags: &Flags,
    recovered: &mut RecoveredState,
) -> Result<(Vec<ContainerId>, usize), StartError> {
    supervisor.attach().map_err(no_supervisor(&flags.work_dir))?;
    let states = supervisor.states();
    let state = |id: &ContainerId| states.get(&id.to_string());
    recovered.retain_nested(|id| state(id).is_some_and(State::was_started));
    let known: BTreeSet<_> = recovered.containers().map(ContainerId::to_string).collect();
    let n_unknown = supervision::kill_unknown(supervisor, |name| known.contains(name))?;
    // A killed process that is blocked in the kernel keeps its cgroups and volumes too.
    let is_left = |state: &State| !matches!(state, State::Exited(_));
    let running = Vec::from_iter(recovered.containers().filter(|id| state(id).is_some_and(is_left)).cloned());
    let owner =
        isolators::cgroups::Owner::of(&flags.work_dir).map_err(|source| unusable(&flags.work_dir, source))?;
    owner.kill_orphans(&running.iter().map(ContainerId::to_string).collect(), &known)?;
    Ok((running, n_unknown))
}

fn no_supervisor(work_dir: &Path) -> impl FnOnce(mesos_supervisor::Error) -> StartError + use<> {
    let directory = Layout::new(work_dir).supervisor();
    |source| StartError::Supervisor { directory, source }
}

fn unusable(path: &Path, source: io::Error) -> StartError {
    StartError::WorkDir { path: path.to_owned(), source }
}

/// Takes an exclusive flock(2) on the directory until the guard is dropped or the process dies. The guard
/// unlocks explicitly: closing the file is not enough, because a child just forked by another agent in this
/// process may also have it open.
#[expect(clippy::disallowed_methods, reason = "it runs before there is an actor")]
fn lock(work_dir: &Path) -> Result<Flock<File>, StartError> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        let directory = File::open(work_dir).map_err(|source| unusable(work_dir, source))?;
        match Flock::lock(directory, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(lock),
            Err((_, Errno::EWOULDBLOCK)) if Instant::now() < deadline => sleep(Duration::from_millis(20)),
            Err((_, Errno::EWOULDBLOCK)) => return Err(StartError::WorkDirInUse(work_dir.to_owned())),
            Err((_, errno)) => return Err(unusable(work_dir, errno.into())),
        }
    }
}

/// Starts an agent on `node`. Its HTTP endpoints are under its ID, `slave(1)`, which should be the node's
/// delegate. Build the node with [`Flags::access_policy`]; by default a node serves every peer.
///
/// Recovers the executors that a previous agent left running in `work_dir`. Blocks while reading checkpoints
/// and detecting the machine's resources, and while it tries what its isolators promise.
///
/// Containers are children of a supervisor process, which the first launch starts from [`Flags::launcher`].
///
/// # Errors
///
/// Returns a `StartError` if a flag is invalid, the work directory is unusable or recovery fails. The node is
/// left unchanged.
pub fn start(node: &Node, flags: Flags) -> Result<Handle, StartError> {
    let work_dir = flags.work_dir.clone();
    let (Prepared { agent, failure }, isolators) = prepare_local(node.address(), flags)?;
    let files = Files::new(agent.path_resolver(), agent.may_read(), agent.virtual_paths());
    if let Some(guard) = agent.security.gate.clone().guard() {
        node.set_guard(guard);
    }
    agent.security.gate.report_authorizer_panics(node);
    let security = agent.security.clone();
    node.metrics().hide(move |client| {
        let client = security.permissions(client.cloned());
        let is_limited = !client.is_monitor() && !client.allow(mesos_auth::Action::ViewTask, None);
        Group::ALL.iter().filter(|_| is_limited).map(|it| it.prefix).collect()
    });
    Group::ALL.iter().for_each(|it| node.metrics().label(it.pattern));
    // Fails if an earlier agent on this node has started the log.
    let _ = agent.security.gate.start_audit_log(node, Some(&work_dir));
    let has_shut_down = agent.has_shut_down.clone();
    let has_left_cluster = agent.has_left_cluster.clone();
    let abilities = agent.abilities.as_ref().map(Arc::downgrade).unwrap_or_default();
    let pid = node.spawn(Id::prefix("slave"), agent)?;
    // A separate actor, so that sandboxes stay readable. Spawning fails if another agent on this node has
    // already started it.
    let _ = node.spawn("files", files);
    let (waiting, upid) = (node.clone(), pid.upid().clone());
    Ok(Handle {
        pid,
        failure,
        has_shut_down,
        has_left_cluster,
        ended: Arc::new(move || waiting.wait(&upid)),
        work_dir,
        isolators,
        abilities,
    })
}

/// Opens the binary that containers execute through a read-only mount. Only needed as root, because only root
/// in a container could overwrite it.
fn own_program(launcher: &Path) -> Option<OwnedFd> {
    let opened = geteuid().is_root().then(|| own_program::read_only(launcher))?;
    let warn = |error: &io::Error| {
        tracing::warn!(%error, "cannot protect this binary from root in containers; that requires Linux 5.12");
    };
    opened.inspect_err(warn).ok()
}

/// Sets the umask to 022 if this process runs as root, because tasks of other users must be able to traverse the
/// directories that lead to their sandboxes and mounts. Call it before anything creates the work directory.
pub fn reset_umask() {
    if geteuid().is_root() {
        umask(Mode::from_bits_truncate(0o022));
    }
}

/// Creates an agent that runs on this machine.
fn prepare_local(address: SocketAddr, mut flags: Flags) -> Result<(Prepared, Isolators), StartError> {
    reset_umask();
    // Executors need absolute paths, because they start in another directory.
    fs::create_dir_all(&flags.work_dir).map_err(|source| unusable(&flags.work_dir, source))?;
    flags.work_dir = fs::canonicalize(&flags.work_dir).map_err(|source| unusable(&flags.work_dir, source))?;
    let lock = lock(&flags.work_dir)?;
    flags.resolve_isolation()?;
    flags.warn_of_ignored_values();
    let launcher = isolators::needs::launcher(flags.containers.launcher, &flags.isolation);
    flags.containers.launcher =
        Some(launcher.map_err(|error| StartError::Flag { flag: "launcher", reason: error.to_string() })?);
    let mut isolator_settings = flags.isolators();
    isolator_settings.cni.agent = Some(address);
    let built_in = isolators::named(&flags.isolation, &isolator_settings)?;
    let monitor = flags.own_isolators.monitor();
    let custom =
        flags.own_isolators.iter().map(|it| Arc::new(isolators::Monitored(it.clone(), monitor.clone())) as _);
    let isolators: Isolators = built_in.iter().cloned().chain(custom).collect();
    let layout = Layout::new(&flags.work_dir);
    let fetcher = FetcherSettings {
        frameworks_home: flags.frameworks_home.clone(),
        hadoop_home: flags.hadoop_home.clone(),
        environment: mesos_containerizer::images::fetcher::base_environment(
            &flags.executor_environment_variables,
        ),
        keeps_query: flags.fetcher_query_in_file_names,
        stall: *flags.fetcher_stall_timeout,
        // The cache is cleared on every start, so use a subdirectory of the operator's directory.
        cache: flags
            .fetcher_cache_dir
            .as_ref()
            .map_or_else(|| flags.work_dir.join("fetch"), |dir| dir.join("mesos-fetch")),
        cache_bytes: *flags.fetcher_cache_size,
    };
    let gpu_pool = isolators::gpu::pool_of(&isolators);
    let docker = flags
        .docker()
        .map(|it| Docker::start(docker::Settings { gpus: gpu_pool.clone(), ..it }))
        .transpose()
        .map_err(no_docker)?;
    let docker = docker.map(|docker| Isolators::from([Arc::new(docker) as Arc<dyn Isolator>]));
    let supervisor = Arc::new(supervisor(&flags));
    let settings = ContainerizerSettings {
        layout: layout.clone(),
        sandbox_directory: flags.sandbox_directory.clone(),
        limits: flags.log_limits(),
        launcher: flags.launcher.clone(),
        supervisor: supervisor.clone(),
        isolators: isolators.clone(),
        isolates_on_request: flags.isolates_on_request,
        left_out: flags.isolation_left_out.clone(),
        limits_capabilities: flags.limits_capabilities == Some(true),
        docker: docker.clone(),
        runs_processes: flags.containerizers.names("mesos"),
        separates_teams: flags.security.http.managed.is_some(),
        default_container: flags.containers.default_container_info.clone(),
        fetcher: fetcher.clone(),
        images: flags.images(),
        image_semantics: flags.containers.image_semantics,
    };
    // A custom isolator would take the trial's container for a task's.
    let trial_settings = ContainerizerSettings { isolators: built_in, ..settings.clone() };
    let boot_id = boot_id();
    let gpus = isolators.iter().find_map(|isolator| isolator.gpus());
    let host = Host {
        machine: Machine { gpus, ..Machine::detect(&flags.work_dir) },
        boot_id: boot_id.clone(),
        disk: Arc::new(FileSystem { directory: flags.work_dir.clone() }),
        containerizer: Box::new(move |ctx| Ok(Arc::new(MesosContainerizer::start(settings, ctx)?))),
        lock: Some(lock),
    };
    if supervision::has_apache_containers(&layout, &boot_id) {
        return Err(StartError::ApacheTasksRunning(flags.work_dir));
    }
    let port_holder = flags.port_holder.clone();
    let guarded_port = flags.security.http.managed.is_some().then_some(address.port());
    let promised = isolators::features::of(&flags.isolation, &flags.isolation_left_out);
    let mut prepared = prepare(address, flags, host)?;
    prepared.agent.recovered.fingerprint = Fingerprint::detect(&layout);
    let kernel = isolators.iter().find_map(|isolator| isolator.service_backend());
    let stacks = isolators.iter().find_map(|isolator| isolator.stack_backend());
    prepared.agent.router = Some(
        Router::open(layout.meta().join("service-table.json"), kernel, address.ip())
            .with_stacks(stacks)
            .with_port_holder(port_holder)
            .guarding(guarded_port),
    );
    guarded_port.into_iter().for_each(|port| agent_port::reserve(layout.work_dir(), port));
    fetcher_cache::clear(&fetcher.cache);
    let (running, n_ended) = take_over(&supervisor, &prepared.agent.flags, &mut prepared.agent.recovered)?;
    if n_ended > 0 {
        tracing::warn!(processes = n_ended, "killed processes that an earlier agent had left running");
    }
    let docker = docker.iter().flat_map(|docker| docker.iter());
    isolators.iter().chain(docker).try_for_each(|isolator| isolator.recover(&running))?;
    supervisor.wait_for_orphans().map_err(no_supervisor(layout.work_dir()))?;
    let shared_trial = prepared.agent.flags.shared_trial.clone();
    let abilities =
        Abilities::new(Trial::new(trial_settings), promised, gpu_pool, shared_trial, layout.work_dir());
    // Running tasks wait for their agent, and may have leases. The first trial then follows the recovery.
    if running.is_empty() {
        abilities.tick();
    }
    abilities.record(&layout);
    prepared.agent.features = Some(abilities.features());
    prepared.agent.abilities = Some(Arc::new(abilities));
    Ok((prepared, isolators))
}

fn no_docker(error: EngineError) -> StartError {
    StartError::Flag { flag: "containerizers", reason: with_causes(&error) }
}

/// Creates an agent for the node at `address`, without spawning it. Works with any host, including a
/// simulated one.
///
/// # Errors
///
/// Returns a `StartError` if a flag is invalid, a checkpoint is corrupt, or the configuration changed in a
/// way that `--reconfiguration_policy` forbids.
pub fn prepare(address: SocketAddr, flags: Flags, host: Host) -> Result<Prepared, StartError> {
    let refused = |flag, reason: &str| Err(StartError::Flag { flag, reason: reason.to_owned() });
    if !(0.0..=1.0).contains(&flags.gc_disk_headroom) {
        return refused("gc_disk_headroom", "it must be from 0 to 1");
    }
    if *flags.registration_backoff_factor > BACKOFF_FACTOR_MAX {
        return refused("registration_backoff_factor", "it must be at most 1mins");
    }
    let periods = [
        ("container_disk_watch_interval", flags.disk.container_disk_watch_interval),
        ("container_ports_watch_interval", flags.container_ports_watch_interval),
        ("disk_watch_interval", flags.disk_watch_interval),
        ("executor_reregistration_retry_interval", flags.executor_reregistration_retry_interval),
        ("oversubscribed_resources_interval", flags.oversubscription.oversubscribed_resources_interval),
    ];
    if let Some((flag, _)) = periods.iter().find(|(_, period)| period.is_zero()) {
        return refused(flag, "it must be more than 0secs");
    }
    let invalid = |flag| move |error: ConfigError| StartError::Flag { flag, reason: error.to_string() };
    let (estimator, controller) =
        (&flags.oversubscription.resource_estimator, &flags.oversubscription.qos_controller);
    let named = resources::oversubscription::estimator(estimator).map_err(invalid("resource_estimator"))?;
    let oversubscription = Oversubscription {
        estimator: flags
            .own_estimators
            .iter()
            .last()
            .map(|make| make())
            .or(named)
            .map(|it| Arc::new(it.into())),
        controller: resources::oversubscription::controller(controller).map_err(invalid("qos_controller"))?,
        ..Oversubscription::default()
    };
    if flags.secret_dir.is_some() && flags.security.http.managed.is_some() {
        let reason = "every team could read these files; store them with `mesos secrets set`".to_owned();
        return Err(StartError::Flag { flag: "secret_dir", reason });
    }
    let security = flags.security.read()?;
    let masters: Masters = flags.master.parse()?;
    let mut resources = resources::of_agent(flags.resources.as_deref(), &flags.default_role, host.machine)?;
    if flags.has_no_gpus {
        resources = resources::without_gpus(&resources);
    }
    let attributes = match flags.attributes.as_deref().map(str::trim) {
        None | Some("") => Vec::new(),
        Some(text) => mesos_api::attributes::parse(text)?,
    };
    let domain: Option<DomainInfo> = match &flags.domain {
        None => None,
        Some(text) => match mesos_api::json::from_slice(text.as_bytes()) {
            Ok(domain) => Some(domain),
            Err(error) => return refused("domain", &error.to_string()),
        },
    };
    let hostname = match &flags.hostname {
        Some(hostname) => hostname.clone(),
        None if flags.hostname_lookup && !address.ip().is_loopback() => nix::unistd::gethostname()
            .ok()
            .and_then(|name| name.into_string().ok())
            .unwrap_or_else(|| address.ip().to_string()),
        None if flags.hostname_lookup => "localhost".to_owned(),
        None => address.ip().to_string(),
    };
    let mut info = AgentInfo {
        hostname,
        port: Some(i32::from(address.port())),
        resources: resources.to_messages(),
        attributes,
        id: None,
        domain,
        checkpoint: Some(true),
    };
    resources::apply_hooks(&mut info, &flags.hooks, &flags.default_role)?;
    let layout = Layout::new(&flags.work_dir);
    let reserved =
        recovery::resources::read(&*host.disk, &layout, &Resources::from_checked(&info.resources))?;
    let read = || recovery::read(&host.disk, &layout, &host.boot_id, flags.strict);
    let (mut recovered, mut task_log) = read()?;
    if let Some(node) = &security.gate.managed
        && let Some(id) = recovered.info.as_ref().and_then(|info| info.id.as_ref())
        && !mesos_auth::peers::owns_agent_id(&node.name, id.as_str())
    {
        if recovered.has_survivors() {
            let work_dir = flags.work_dir.display().to_string();
            return Err(StartError::OtherNode { master: flags.master, work_dir });
        }
        tracing::info!(previous = %id, "this machine has joined as a new node, so the agent gets a new id");
        host.disk.write(&Write::Remove { path: layout.latest_agent() }.durable())?;
        (recovered, task_log) = read()?;
    }
    if let Some(old) = &recovered.info
        && let Some(what) = recovery::reconfigured(old, &info, flags.reconfiguration_policy)
    {
        // Tasks do not survive a new IP address, and DHCP may change the hostname with it.
        let has_moved = recovered.identity.had_other_address(&address.ip().to_string());
        if recovered.has_survivors() && !has_moved {
            let work_dir = flags.work_dir.display().to_string();
            return Err(StartError::Reconfigured { what, master: flags.master, work_dir });
        }
        tracing::info!("{what} changed since the last start; no task survives, so the agent keeps its id");
    }
    (recovered.resources, recovered.operations) = (reserved.resources, reserved.operations);
    let failure = Arc::default();
    let (flags, ended) = (Arc::new(flags), Arc::clone(&failure));
    let setup = Setup {
        flags,
        security,
        masters,
        info,
        host,
        install_api: crate::http::install,
        oversubscription,
        recovered,
        task_log,
        failure: ended,
    };
    Ok(Prepared { agent: Agent::new(setup), failure })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_invalid_flag() {
        let directory = tempfile::tempdir().unwrap();
        let address: SocketAddr = "127.0.0.1:5051".parse().unwrap();
        let error_with = |change: fn(&mut Flags)| {
            let mut flags = Flags::new("127.0.0.1:5050", directory.path());
            change(&mut flags);
            with_causes(&prepare_local(address, flags).err().unwrap())
        };
        assert!(error_with(|flags| flags.master = " , ".into()).starts_with("--master: no master specified"));
        assert!(error_with(|flags| flags.gc_disk_headroom = 2.0).starts_with("--gc_disk_headroom"));
        assert!(error_with(|flags| flags.resources = Some("cpus".into())).starts_with("--resources"));
        assert!(error_with(|flags| flags.isolation = "x".into()).starts_with("--isolation"));
        assert!(error_with(|flags| flags.domain = Some("{".into())).starts_with("--domain"));
        assert!(error_with(|flags| flags.work_dir = "/dev/null/x".into()).starts_with("--work_dir"));
    }

    #[test]
    #[ignore = "slow: cargo xtask long"]
    fn only_one_agent_at_a_time_can_use_a_work_dir() {
        let directory = tempfile::tempdir().unwrap();
        let address: SocketAddr = "127.0.0.1:5051".parse().unwrap();
        let prepare = || prepare_local(address, Flags::new("127.0.0.1:5050", directory.path()));
        let first = prepare().unwrap();
        let refusal = prepare().err().unwrap().to_string();
        assert!(refusal.starts_with("--work_dir: another agent uses"), "{refusal}");
        assert!(matches!(clean_up(Flags::new("", directory.path())), Err(StartError::WorkDirInUse(_))));
        drop(first);
        assert!(prepare().is_ok());
    }
}
