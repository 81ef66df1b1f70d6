//! The Mesos containerizer, which manages all containers of an agent.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use libprocess::{Context, Deferred, Future, Id, Pid, Process, Promise, SpawnError, Upid};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{ContainerId, Resource};
use nix::sys::signal::Signal;

use super::container::{Container, LaunchPermit, Request, Shared, State, launch_failed};
use super::docker::Docker;
use super::fetcher_cache::Cache;
use super::measurement::Measurement;
use super::native::Native;
use super::report::{Report, ReportKind, Termination};
use super::settings::ContainerizerSettings;
use super::start::Runtime;
use super::{Containerizer, Footprint, measurement, metrics};
use crate::docker::is_for_docker;
use crate::host::long_wait::on_own_thread;
use crate::host::unlinked::unlinked;
use crate::images::{Images, PruneError};
use crate::isolators::disk::own_tree;
use crate::isolators::{Isolation, Usage};
use crate::plan::{ContainerConfig, Isolators, Limitation, ResourceLimits, image_of};

/// Runs containers as process trees. For a Docker container, the tree holds a shim and the Docker
/// engine runs the container itself.
pub struct MesosContainerizer {
    actor: Pid<Containers>,
    supervisor: Arc<mesos_supervisor::Client>,
    docker: Option<Isolators>,
    runs_processes: bool,
}

impl MesosContainerizer {
    /// Starts the actor on the node of `ctx`.
    pub fn start<P: Process>(
        settings: ContainerizerSettings,
        ctx: &mut Context<P>,
    ) -> Result<MesosContainerizer, SpawnError> {
        let supervisor = settings.supervisor.clone();
        let docker = settings.docker.clone();
        let runs_processes = settings.runs_processes;
        let settings = Arc::new(settings);
        let cache = ctx.spawn(Id::prefix("fetcher"), Cache::new(settings.clone())).ok();
        let has_images = settings.has("docker/runtime");
        let images = Images::new(settings.images.clone());
        let images = if has_images { ctx.spawn(Id::prefix("images"), images).ok() } else { None };
        let n_cores = std::thread::available_parallelism().map_or(1, usize::from);
        let of_docker = |isolators| Arc::new(Docker { settings: settings.clone(), isolators }) as _;
        let containers = Containers {
            native: Arc::new(Native(settings.clone())),
            docker: docker.clone().map(of_docker),
            settings,
            cache,
            images,
            containers: BTreeMap::new(),
            free_permits: PERMITS_PER_CORE * n_cores,
            waiting: VecDeque::new(),
        };
        Ok(MesosContainerizer {
            actor: ctx.spawn(Id::prefix("containerizer"), containers)?,
            supervisor,
            docker,
            runs_processes,
        })
    }

    fn with(
        &self,
        id: &ContainerId,
        f: impl FnOnce(&mut Container, &mut Context<Container>) + Send + 'static,
    ) {
        let id = id.clone();
        self.actor.call(move |it, _| {
            if let Some(entry) = it.containers.get(&id) {
                entry.pid.call(f);
            }
        });
    }
}

impl Containerizer for MesosContainerizer {
    fn upid(&self) -> &Upid {
        self.actor.upid()
    }

    fn launch(&self, config: ContainerConfig, report: Deferred<Report>) {
        self.actor.call(move |it, ctx| it.add(config, State::new(), report, ctx));
    }

    fn start(&self, container: &ContainerId) {
        self.with(container, Container::start_program);
    }

    fn stop(&self, container: &ContainerId, grace: Duration) {
        self.with(container, move |container, ctx| container.stop(grace, ctx));
    }

    fn renew_lease(&self, remaining: mesos_api::lease::Remaining) {
        self.supervisor.renew(remaining.stop, remaining.kill);
    }

    fn runs_processes(&self) -> bool {
        self.runs_processes
    }

    fn ping_supervisor(&self) -> u32 {
        self.supervisor.ping()
    }

    fn recover(&self, config: ContainerConfig, report: Deferred<Report>) {
        self.actor.call(move |it, ctx| it.add(config, State::Recovering(Vec::new()), report, ctx));
    }

    fn update(
        &self,
        container: &ContainerId,
        resources: Vec<Resource>,
        limits: ResourceLimits,
    ) -> Future<()> {
        let id = container.clone();
        let updated = self.actor.dispatch(move |it, _| match it.containers.get_mut(&id) {
            Some(entry) => {
                entry.measurement = Measurement::new(entry.isolation.clone(), &resources, limits);
                entry.pid.dispatch(move |container, ctx| container.update(resources, limits, ctx)).flatten()
            }
            None => Future::ready(()),
        });
        updated.flatten()
    }

    fn has_started(&self, container: &ContainerId) {
        self.with(container, |container, ctx| container.has_started(ctx));
    }

    fn usage(&self, container: &ContainerId) -> Future<Option<Usage>> {
        self.usages(vec![container.clone()]).map(|mut usages| usages.pop().flatten())
    }

    fn usages(&self, containers: Vec<ContainerId>) -> Future<Vec<Option<Usage>>> {
        let (promise, usages) = Promise::new();
        self.actor.call(move |it, ctx| {
            let all = containers.iter().map(|id| {
                let entry = it.containers.get(id).filter(|entry| entry.was_forked && entry.ended.is_none());
                entry.map(|entry| entry.measurement.clone())
            });
            promise.follow(measurement::take_all(all.collect(), &it.settings.supervisor, ctx));
        });
        usages
    }

    fn processes(&self, container: &ContainerId) -> Vec<u32> {
        // List the Docker container's processes first, because they are in its network namespace.
        let docker = self.docker.iter().flat_map(|isolators| isolators.iter());
        let processes = docker.flat_map(|isolator| isolator.processes(container));
        processes.chain(self.supervisor.processes(&container.to_string())).collect()
    }

    fn wake(&self, container: &ContainerId) {
        self.with(container, |container, ctx| container.signal(Signal::SIGCONT, ctx));
    }

    fn signal(&self, container: &ContainerId, signal: Signal) {
        self.with(container, move |container, ctx| container.signal(signal, ctx));
    }

    fn destroy(&self, container: &ContainerId) {
        self.with(container, |container, ctx| container.destroy(ctx));
    }

    fn footprints(&self) -> Future<Vec<Footprint>> {
        self.actor.dispatch(Containers::footprints).flatten()
    }

    fn evict(&self, container: &ContainerId, message: String) {
        let limit = Limitation { reason: Reason::ContainerLimitationDisk, resources: Vec::new(), message };
        self.with(container, |container, ctx| container.limited(limit, ctx));
    }

    fn keep_images(&self, digests: BTreeSet<String>) {
        self.actor.call(|it, _| {
            if let Some(images) = &it.images {
                images.call(|images, _| images.keep(digests));
            }
        });
    }

    fn acknowledge(&self, container: &ContainerId) {
        self.supervisor.acknowledge(&container.to_string());
    }

    fn prune_images(&self, excluded: Vec<String>) -> Future<Result<(), PruneError>> {
        let pruned = self.actor.dispatch(move |it, _| match &it.images {
            Some(images) => images.dispatch(move |images, ctx| images.prune(&excluded, ctx)).flatten(),
            None => Future::ready(Ok(())),
        });
        pruned.flatten()
    }
}

/// A container whose termination has not been reported yet.
struct ContainerEntry {
    pid: Pid<Container>,
    isolation: Arc<Isolation>,
    /// Kept here, so that a request for statistics does not wake the actor of every container.
    measurement: Measurement,
    runtime: Arc<dyn Runtime>,
    has_image: bool,
    sandbox: PathBuf,
    report: Deferred<Report>,
    /// Whether the first process has been spawned.
    was_forked: bool,
    /// The termination, held back while nested containers are still running.
    ended: Option<Termination>,
}

/// The number of concurrent container launches per CPU core.
const PERMITS_PER_CORE: usize = 2;

/// The actor that manages all containers. Each container also has its own actor.
struct Containers {
    native: Arc<dyn Runtime>,
    /// `None` if the Docker containerizer is disabled.
    docker: Option<Arc<dyn Runtime>>,
    settings: Arc<ContainerizerSettings>,
    cache: Option<Pid<Cache>>,
    /// `None` if container images are not enabled.
    images: Option<Pid<Images>>,
    containers: BTreeMap<ContainerId, ContainerEntry>,
    free_permits: usize,
    /// FIFO queue of the containers that wait for a launch permit.
    waiting: VecDeque<Promise<LaunchPermit>>,
}

impl Containers {
    fn serve(&mut self, request: Request, ctx: &mut Context<Self>) {
        match request {
            Request::Permit(promise) => {
                self.waiting.push_back(promise);
                self.grant_permits(ctx);
            }
            Request::Launch(config, report) => self.add(*config, State::new(), report, ctx),
            Request::Destroy(id) => {
                self.containers.get(&id).iter().for_each(|it| it.pid.call(Container::destroy))
            }
            Request::Leave(id) => drop(self.containers.remove(&id)),
        }
    }

    fn footprints(&mut self, ctx: &mut Context<Self>) -> Future<Vec<Footprint>> {
        let running = self.containers.iter().filter(|(id, it)| id.parent.is_none() && it.ended.is_none());
        let ask = |(id, entry): (&ContainerId, &ContainerEntry)| {
            let (id, sandbox) = (id.clone(), entry.sandbox.clone());
            let family =
                Vec::from_iter(self.containers.keys().filter(|it| *it.root() == id).map(ToString::to_string));
            let resources = entry.pid.dispatch(|container, _| container.resources().to_vec());
            resources.outcome().map(move |resources| Some((id, sandbox, family, resources.ok()?)))
        };
        let all = Future::all(running.map(ask).collect::<Vec<_>>());
        ctx.and_then(all, |it, all, ctx| {
            let settings = it.settings.clone();
            on_own_thread(ctx, move || {
                let measure = |(container, sandbox, family, resources): (
                    ContainerId,
                    PathBuf,
                    Vec<String>,
                    Vec<Resource>,
                )| {
                    let tree = own_tree(&settings.layout, &container, &sandbox, &resources);
                    let mut used = mesos_checkpoint::allocated(&tree.roots);
                    let pids = family.iter().flat_map(|it| settings.supervisor.processes(it));
                    let hidden = unlinked(pids, &sandbox);
                    used.bytes += hidden.bytes;
                    used.inodes += hidden.inodes;
                    Footprint { container, used, requested_bytes: tree.quota.unwrap_or(0) }
                };
                all.into_iter().flatten().map(measure).collect()
            })
        })
    }

    fn grant_permits(&mut self, ctx: &mut Context<Self>) {
        while self.free_permits > 0
            && let Some(next) = self.waiting.pop_front()
        {
            self.free_permits -= 1;
            next.set(LaunchPermit(ctx.defer(|containers: &mut Self, (), ctx| {
                containers.free_permits += 1;
                containers.grant_permits(ctx);
            })));
        }
    }

    fn add(
        &mut self,
        mut config: ContainerConfig,
        state: State,
        report: Deferred<Report>,
        ctx: &mut Context<Self>,
    ) {
        let id = config.id.clone();
        if id.parent.is_none() && config.container.is_none() {
            config.container.clone_from(&self.settings.default_container);
        }
        let has_image = image_of(config.container.as_ref()).is_some();
        let news = ctx.defer(|it: &mut Self, news: Report, _| it.forward_report(news));
        let (alive, gone) = Promise::new();
        let runtime = match (self.containers.get(id.root()), &self.docker) {
            (Some(root), _) => root.runtime.clone(),
            (None, Some(docker)) if is_for_docker(config.container.as_ref()) => docker.clone(),
            (None, _) => self.native.clone(),
        };
        let isolation = Arc::new(Isolation::new(id.clone(), runtime.isolators().clone()));
        let measurement = Measurement::new(isolation.clone(), &config.resources, config.limits);
        let parent = id.parent.as_deref().and_then(|id| self.containers.get(id)).map(|it| it.pid.clone());
        let shared = Shared {
            settings: self.settings.clone(),
            runtime: runtime.clone(),
            containerizer: ctx.defer(Self::serve),
            cache: self.cache.clone(),
            images: self.images.clone(),
            parent,
        };
        let sandbox = config.sandbox.clone();
        let container = Container::new(config, state, shared, isolation.clone(), news, Arc::new(alive));
        match ctx.spawn(Id::prefix("container"), container) {
            Ok(pid) => {
                let (was_forked, ended) = (false, None);
                let entry = ContainerEntry {
                    pid,
                    isolation,
                    measurement,
                    runtime,
                    has_image,
                    sandbox,
                    report,
                    was_forked,
                    ended,
                };
                self.containers.insert(id.clone(), entry);
                ctx.then(gone, move |it, _, ctx| it.on_actor_exit(id, ctx));
            }
            Err(error) => {
                tracing::warn!(container = %id, %error, "cannot create a container");
                let ended = launch_failed(format!("the agent cannot create another container: {error}"));
                report.call(Report { container_id: id, kind: ReportKind::Terminated(ended) });
            }
        }
    }

    fn forward_report(&mut self, news: Report) {
        let Some(entry) = self.containers.get_mut(&news.container_id) else { return };
        match &news.kind {
            ReportKind::Pulling(_)
            | ReportKind::Pulled
            | ReportKind::Ready
            | ReportKind::Running(_)
            | ReportKind::Checked { .. } => _ = entry.report.call(news),
            ReportKind::Forked { .. } => {
                entry.was_forked = true;
                entry.report.call(news);
            }
            ReportKind::Terminated(termination) => {
                entry.ended = Some(termination.clone());
                let id = news.container_id;
                // A container terminates only after its nested containers.
                self.children(&id).for_each(|inner| inner.pid.call(Container::destroy));
                self.report_termination(id);
            }
        }
    }

    /// Returns the direct children of a container.
    fn children(&self, outer: &ContainerId) -> impl Iterator<Item = &ContainerEntry> {
        let children = |id: &&ContainerId| id.parent.as_deref() == Some(outer);
        self.containers.iter().filter(move |(id, _)| children(id)).map(|(_, entry)| entry)
    }

    /// Reports a container's termination once it has no nested containers left, then checks its parent in the
    /// same way.
    fn report_termination(&mut self, id: ContainerId) {
        let has_ended = self.containers.get(&id).is_some_and(|entry| entry.ended.is_some());
        if !has_ended || self.children(&id).next().is_some() {
            return;
        }
        let Some(ContainerEntry { report, ended: Some(termination), .. }) = self.containers.remove(&id)
        else {
            return;
        };
        let outer = id.parent.as_deref().cloned();
        report.call(Report { container_id: id, kind: ReportKind::Terminated(termination) });
        if let Some(outer) = outer {
            self.report_termination(outer);
        }
    }

    /// Called when a container's actor has terminated and no process is being spawned for the container. If
    /// the actor did not report a termination, it crashed, and this destroys the container.
    fn on_actor_exit(&mut self, id: ContainerId, ctx: &mut Context<Self>) {
        let Some(entry) = self.containers.get(&id).filter(|entry| entry.ended.is_none()) else { return };
        tracing::error!(container = %id, "a container's actor failed; destroying the container");
        let message = "the agent's actor for the container failed".to_owned();
        let ended = match entry.was_forked {
            true => Termination { message, ..Default::default() },
            false => launch_failed(message),
        };
        let (settings, isolation, container) = (self.settings.clone(), entry.isolation.clone(), id.clone());
        let cleaned = ctx.try_blocking(move || {
            settings.supervisor.kill_and_wait(&container.to_string());
            isolation.cleanup()
        });
        ctx.then(cleaned, move |it, failed, ctx| {
            metrics::count(&failed.unwrap_or_default(), ctx);
            it.forward_report(Report { container_id: id, kind: ReportKind::Terminated(ended) });
        });
    }
}

impl Process for Containers {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        metrics::install(ctx);
        let runtimes = std::iter::once(&self.native).chain(&self.docker);
        metrics::refresh(runtimes.flat_map(|it| it.isolators().iter()).cloned().collect(), ctx);
        if self.images.is_some() {
            let name = "containerizer/mesos/filesystem/containers_new_rootfs";
            ctx.pull_gauge(name, |it: &Self| {
                it.containers.values().filter(|entry| entry.has_image).count() as f64
            });
        }
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        for entry in self.containers.values() {
            ctx.terminate(&entry.pid);
        }
        if let Some(cache) = &self.cache {
            ctx.terminate(cache);
        }
        if let Some(images) = &self.images {
            ctx.terminate(images);
        }
    }
}
