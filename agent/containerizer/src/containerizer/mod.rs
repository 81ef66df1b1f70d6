//! All containers of an agent.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use api::v1::{ContainerId, Resource};
use libprocess::{Context, Deferred, Future, Id, Pid, Process, Promise, SpawnError, Upid};
use nix::sys::signal::Signal;

use super::container::{Container, Helpers, launch_failed};
use super::docker::is_for_docker;
use super::fetcher::cache::Cache;
use super::images::{Images, image_of};
use super::isolators::{Isolation, Isolators};
use super::tracker::Tracker;
use super::{
    Ceiling, ContainerConfig, Containerizer, ContainerizerSettings, Report, ReportKind, Termination, Usage,
    measurement, metrics,
};

/// Runs containers as process trees. One of these processes may have a Docker engine run the actual container.
pub(crate) struct MesosContainerizer {
    actor: Pid<Containers>,
    tracker: Arc<dyn Tracker>,
    docker: Option<Isolators>,
}

impl MesosContainerizer {
    /// Starts the actor on the node of `ctx`.
    pub(crate) fn start<P: Process>(
        settings: ContainerizerSettings,
        ctx: &mut Context<P>,
    ) -> Result<MesosContainerizer, SpawnError> {
        let tracker = settings.tracker.clone();
        let docker = settings.docker.clone();
        let settings = Arc::new(settings);
        let cache = ctx.spawn(Id::prefix("fetcher"), Cache::new(settings.clone())).ok();
        let has_images = settings.has("docker/runtime");
        let images = Images::new(settings.images.clone());
        let images = if has_images { ctx.spawn(Id::prefix("images"), images).ok() } else { None };
        let n_cores = std::thread::available_parallelism().map_or(1, usize::from);
        let containers = Containers {
            settings,
            cache,
            images,
            containers: BTreeMap::new(),
            free_turns: TURNS_PER_CORE * n_cores,
            waiting: VecDeque::new(),
        };
        Ok(MesosContainerizer { actor: ctx.spawn(Id::prefix("containerizer"), containers)?, tracker, docker })
    }

    fn with(
        &self,
        id: &ContainerId,
        f: impl FnOnce(&mut Container, &mut Context<Container>) + Send + 'static,
    ) {
        let id = id.clone();
        self.actor.call(move |it, _| {
            if let Some(kept) = it.containers.get(&id) {
                kept.pid.call(f);
            }
        });
    }
}

impl Containerizer for MesosContainerizer {
    fn upid(&self) -> &Upid {
        self.actor.upid()
    }

    fn launch(&self, config: ContainerConfig, report: Deferred<Report>) {
        self.actor.call(move |it, ctx| it.add(config, false, report, ctx));
    }

    fn recover(&self, config: ContainerConfig, report: Deferred<Report>) {
        self.actor.call(move |it, ctx| it.add(config, true, report, ctx));
    }

    fn update(&self, container: &ContainerId, resources: Vec<Resource>, limits: Ceiling) -> Future<()> {
        let id = container.clone();
        let updated = self.actor.dispatch(move |it, _| match it.containers.get(&id) {
            Some(kept) => {
                kept.pid.dispatch(move |container, ctx| container.update(resources, limits, ctx)).flatten()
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
            let asked = containers.iter().map(|id| match it.containers.get(id) {
                Some(kept) => kept.pid.dispatch(|container, _| container.measurement()).outcome(),
                None => Future::ready(Ok(None)),
            });
            ctx.then(Future::all(asked), |it, all, ctx| {
                // A container that has ended meanwhile has no usage.
                let all = all.into_iter().flatten().map(|one| one.ok().flatten()).collect();
                promise.follow(measurement::take_all(all, &it.settings.tracker, ctx));
            });
        });
        usages
    }

    fn processes(&self, container: &ContainerId) -> Vec<u32> {
        // Those of the engine first: they have the network of the container.
        let docker = self.docker.iter().flat_map(|isolators| isolators.iter());
        let processes = docker.flat_map(|isolator| isolator.processes(container));
        processes.chain(self.tracker.processes(container)).collect()
    }

    fn wake(&self, container: &ContainerId) {
        self.with(container, |container, ctx| container.wake(ctx));
    }

    fn signal(&self, container: &ContainerId, signal: Signal) {
        self.with(container, move |container, ctx| container.signal(signal, ctx));
    }

    fn destroy(&self, container: &ContainerId) {
        self.with(container, |container, ctx| container.destroy(ctx));
    }

    fn prune_images(&self, excluded: Vec<String>) -> Future<Result<(), String>> {
        let pruned = self.actor.dispatch(move |it, _| match &it.images {
            Some(images) => images.dispatch(move |images, ctx| images.prune(&excluded, ctx)).flatten(),
            None => Future::ready(Ok(())),
        });
        pruned.flatten()
    }
}

/// A container that has not reported its end.
struct Kept {
    pid: Pid<Container>,
    isolation: Arc<Isolation>,
    is_for_docker: bool,
    has_image: bool,
    report: Deferred<Report>,
    /// Whether its first process was started.
    was_forked: bool,
    /// Its end, while containers inside it still run.
    ended: Option<Termination>,
}

/// How many containers start at once, for each core of the machine.
const TURNS_PER_CORE: usize = 2;

/// The right to start a container. It ends when this is dropped.
pub(super) struct Turn(Pid<Containers>);

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.call(|containers, ctx| {
            containers.free_turns += 1;
            containers.give_turns(ctx);
        });
    }
}

/// The actor that manages all containers. Each container has its own actor, too.
pub(super) struct Containers {
    settings: Arc<ContainerizerSettings>,
    cache: Option<Pid<Cache>>,
    /// `None` if containers cannot have images.
    images: Option<Pid<Images>>,
    containers: BTreeMap<ContainerId, Kept>,
    free_turns: usize,
    /// Containers that are to start, in order.
    waiting: VecDeque<Promise<Turn>>,
}

impl Containers {
    /// Settled when a container may start.
    pub(super) fn turn(&mut self, ctx: &mut Context<Self>) -> Future<Turn> {
        let (promise, turn) = Promise::new();
        self.waiting.push_back(promise);
        self.give_turns(ctx);
        turn
    }

    fn give_turns(&mut self, ctx: &mut Context<Self>) {
        while self.free_turns > 0
            && let Some(next) = self.waiting.pop_front()
        {
            self.free_turns -= 1;
            next.set(Turn(ctx.pid()));
        }
    }

    /// Adds a container. `runs` if an earlier agent has launched it.
    fn add(
        &mut self,
        mut config: ContainerConfig,
        runs: bool,
        report: Deferred<Report>,
        ctx: &mut Context<Self>,
    ) {
        let id = config.id.clone();
        if id.parent.is_none() && config.container.is_none() {
            config.container.clone_from(&self.settings.default_container);
        }
        let has_image = image_of(config.container.as_ref()).is_some();
        let news = ctx.defer(|it: &mut Self, news: Report, _| it.pass_on(news));
        let (alive, gone) = Promise::new();
        let outer = self.containers.get(id.root());
        let is_for_docker =
            outer.map_or(is_for_docker(config.container.as_ref()), |outer| outer.is_for_docker);
        let isolators = self.settings.docker.as_ref().filter(|_| is_for_docker);
        let isolators = isolators.unwrap_or(&self.settings.isolators).clone();
        let isolation = Arc::new(Isolation::new(id.clone(), isolators));
        let helpers =
            Helpers { containers: ctx.pid(), cache: self.cache.clone(), images: self.images.clone() };
        let container = Container::new(
            config,
            runs,
            self.settings.clone(),
            isolation.clone(),
            helpers,
            news,
            Arc::new(alive),
        );
        match ctx.spawn(Id::prefix("container"), container) {
            Ok(pid) => {
                let (was_forked, ended) = (false, None);
                let kept = Kept { pid, isolation, is_for_docker, has_image, report, was_forked, ended };
                self.containers.insert(id.clone(), kept);
                ctx.then(gone, move |it, _, ctx| it.gone(id, ctx));
            }
            Err(error) => {
                tracing::warn!(container = %id, %error, "cannot create a container");
                let ended = launch_failed(format!("the agent cannot create another container: {error}"));
                report.call(Report { container_id: id, kind: ReportKind::Ended(ended) });
            }
        }
    }

    fn pass_on(&mut self, news: Report) {
        let Some(kept) = self.containers.get_mut(&news.container_id) else { return };
        match &news.kind {
            ReportKind::Forked { .. } => {
                kept.was_forked = true;
                kept.report.call(news);
            }
            ReportKind::Ended(termination) => {
                kept.ended = Some(termination.clone());
                let id = news.container_id;
                // A container has not ended before those inside it.
                self.inside(&id).for_each(|inner| inner.pid.call(Container::destroy));
                self.report_end(id);
            }
        }
    }

    /// The containers directly inside another one.
    fn inside(&self, outer: &ContainerId) -> impl Iterator<Item = &Kept> {
        let inside = |id: &&ContainerId| id.parent.as_deref() == Some(outer);
        self.containers.iter().filter(move |(id, _)| inside(id)).map(|(_, kept)| kept)
    }

    /// Reports the end of a container if nothing inside it runs any more, and then perhaps that of the one around it.
    fn report_end(&mut self, id: ContainerId) {
        let has_ended = self.containers.get(&id).is_some_and(|kept| kept.ended.is_some());
        if !has_ended || self.inside(&id).next().is_some() {
            return;
        }
        let Some(Kept { report, ended: Some(termination), .. }) = self.containers.remove(&id) else { return };
        let outer = id.parent.as_deref().cloned();
        report.call(Report { container_id: id, kind: ReportKind::Ended(termination) });
        if let Some(outer) = outer {
            self.report_end(outer);
        }
    }

    /// A container goes on without its actor, for the next agent. So do those inside it.
    pub(super) fn leave(&mut self, id: &ContainerId) {
        self.containers.remove(id);
    }

    /// A container's actor has ended, and no process is being started for the container any more. If the actor has not
    /// reported the container's end, it has failed. Then this ends the container.
    fn gone(&mut self, id: ContainerId, ctx: &mut Context<Self>) {
        let Some(kept) = self.containers.get(&id).filter(|kept| kept.ended.is_none()) else { return };
        tracing::error!(container = %id, "a container's actor has failed; the container is ended");
        let message = "the agent's actor for the container failed".to_owned();
        let ended = match kept.was_forked {
            true => Termination { message, ..Default::default() },
            false => launch_failed(message),
        };
        let (settings, isolation, container) = (self.settings.clone(), kept.isolation.clone(), id.clone());
        let cleaned = ctx.blocking(move || {
            settings.tracker.end(&container);
            isolation.cleanup()
        });
        ctx.then(cleaned, move |it, failed, ctx| {
            metrics::count(&failed.unwrap_or_default(), ctx);
            it.pass_on(Report { container_id: id, kind: ReportKind::Ended(ended) });
        });
    }
}

impl Process for Containers {
    fn initialize(&mut self, ctx: &mut Context<Self>) {
        metrics::install(ctx);
        let docker = self.settings.docker.iter().flat_map(|docker| docker.iter());
        metrics::refresh(self.settings.isolators.iter().chain(docker).cloned().collect(), ctx);
        if self.images.is_some() {
            let name = "containerizer/mesos/filesystem/containers_new_rootfs";
            ctx.pull_gauge(name, |it: &Self| {
                it.containers.values().filter(|kept| kept.has_image).count() as f64
            });
        }
    }

    fn finalize(&mut self, ctx: &mut Context<Self>) {
        for kept in self.containers.values() {
            ctx.terminate(&kept.pid);
        }
        if let Some(cache) = &self.cache {
            ctx.terminate(cache);
        }
        if let Some(images) = &self.images {
            ctx.terminate(images);
        }
    }
}

#[cfg(test)]
mod tests;
