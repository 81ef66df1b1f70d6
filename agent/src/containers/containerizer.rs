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
mod tests {
    use std::collections::VecDeque;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::sync::Mutex;
    use std::time::{Duration, Instant};

    use api::v1::{CommandInfo, ContainerStatus, ResourceStatistics, TaskState, task_status::Reason};
    use libprocess::Node;

    use super::*;
    use crate::containers::fetcher::FetcherSettings;
    use crate::containers::images::ImageSettings;
    use crate::containers::isolators::{Isolator, IsolatorError, Limitation};
    use crate::containers::launch::{Preparation, Program};
    use crate::containers::tracker::{ProcessTrees, Stat};

    const LIMIT: Duration = Duration::from_secs(30);

    /// Receives the reports instead of an agent.
    #[derive(Default)]
    struct Listener {
        news: VecDeque<ReportKind>,
    }

    impl Process for Listener {}

    struct Stage {
        node: Node,
        listener: Pid<Listener>,
        containerizer: Arc<MesosContainerizer>,
        directory: tempfile::TempDir,
    }

    impl Stage {
        /// Launches the container `c` with a shell script as the launcher.
        fn launch(script: &str, isolators: Vec<Arc<dyn Isolator>>) -> Stage {
            let directory = tempfile::tempdir().unwrap();
            let launcher = directory.path().join("launcher");
            fs::write(&launcher, format!("#!/bin/sh\n{script}\n")).unwrap();
            fs::set_permissions(&launcher, fs::Permissions::from_mode(0o755)).unwrap();
            let settings = ContainerizerSettings {
                launcher,
                own_program: None,
                fork_server: None,
                isolators: isolators.into(),
                docker: None,
                runs_processes: true,
                default_container: None,
                fetcher: FetcherSettings {
                    frameworks_home: None,
                    hadoop_home: None,
                    stall: Duration::from_secs(60),
                    cache: directory.path().join("fetch"),
                    cache_bytes: 1 << 20,
                },
                tracker: Arc::new(ProcessTrees::new()),
                layout: crate::checkpoint::Layout::new(directory.path()),
                sandbox_directory: "/sandbox".into(),
                limits: [None; 2],
                images: ImageSettings::in_directory(directory.path()),
            };
            let config = ContainerConfig {
                id: "c".into(),
                command: CommandInfo { value: Some("true".into()), ..Default::default() },
                container: None,
                environment: BTreeMap::new(),
                sandbox: directory.path().join("sandbox"),
                user: None,
                resources: Vec::new(),
                limits: Ceiling::default(),
                stdio: None,
                image: None,
                volume_images: Vec::new(),
                forked_pid: None,
            };
            let node = Node::local().unwrap();
            let listener = node.spawn("listener", Listener::default()).unwrap();
            let started = listener.dispatch(move |_, ctx| {
                let containerizer = Arc::new(MesosContainerizer::start(settings, ctx).unwrap());
                let news =
                    ctx.defer(|listener: &mut Listener, news: Report, _| listener.news.push_back(news.kind));
                containerizer.launch(config, news);
                containerizer
            });
            let containerizer = started.wait(LIMIT).unwrap();
            Stage { node, listener, containerizer, directory }
        }

        fn next_news(&self) -> ReportKind {
            let deadline = Instant::now() + LIMIT;
            loop {
                let news = self.listener.dispatch(|listener, _| listener.news.pop_front());
                if let Some(news) = news.wait(LIMIT).unwrap() {
                    return news;
                }
                assert!(Instant::now() < deadline, "the container reported nothing");
            }
        }

        fn is_forked(&self) {
            assert!(matches!(self.next_news(), ReportKind::Forked { .. }), "the container did not start");
        }

        fn until_processes(&self, n: usize) -> Vec<u32> {
            let deadline = Instant::now() + LIMIT;
            loop {
                let processes = self.containerizer.processes(&"c".into());
                if processes.len() == n {
                    return processes;
                }
                assert!(Instant::now() < deadline, "{processes:?} are not {n} processes");
            }
        }

        fn until_ended(self) -> Termination {
            let ReportKind::Ended(ended) = self.next_news() else { panic!("the container started") };
            let kept = self.containerizer.actor.dispatch(|it, _| it.containers.len());
            assert_eq!(kept.wait(LIMIT).unwrap(), 0);
            self.node.shutdown().wait(LIMIT).unwrap();
            ended
        }
    }

    #[test]
    fn if_the_actor_of_a_container_fails_its_processes_are_killed_and_its_end_is_reported() {
        // Starts a grandchild in another session.
        let stage = Stage::launch(
            "read plan; read go; exec setsid sh -c 'setsid sleep 1000 & exec sleep 1000'",
            vec![],
        );
        stage.is_forked();
        let processes = stage.until_processes(2);
        stage.containerizer.with(&"c".into(), |_, _| panic!("on purpose"));
        let ended = stage.until_ended();
        // The workload turns this into TASK_FAILED and REASON_EXECUTOR_TERMINATED.
        assert_eq!((ended.state, ended.reason), (None, None));
        assert!(ended.message.contains("failed"), "{}", ended.message);
        assert!(processes.into_iter().all(|pid| Stat::of(pid).is_none_or(|stat| stat.state == 'Z')));
    }

    /// An isolator that records its calls.
    struct Fake {
        name: &'static str,
        calls: Arc<Mutex<Vec<String>>>,
        preparation: Mutex<Option<Preparation>>,
        limit: Mutex<Option<Promise<Limitation>>>,
    }

    impl Fake {
        fn new(name: &'static str, calls: &Arc<Mutex<Vec<String>>>, preparation: Preparation) -> Arc<Fake> {
            let (calls, preparation) = (calls.clone(), Mutex::new(Some(preparation)));
            Arc::new(Fake { name, calls, preparation, limit: Mutex::default() })
        }

        fn note(&self, what: &str) {
            self.calls.lock().unwrap().push(format!("{} {what}", self.name));
        }
    }

    impl Isolator for Fake {
        fn name(&self) -> &'static str {
            self.name
        }

        fn prepare(&self, _: &ContainerConfig) -> Result<Preparation, IsolatorError> {
            self.note("prepare");
            Ok(self.preparation.lock().unwrap().take().expect("it is called once"))
        }

        fn isolate(&self, _: &ContainerId, _: u32) -> Result<(), IsolatorError> {
            self.note("isolate");
            Ok(())
        }

        fn watch(&self, _: &ContainerId) -> Option<Future<Limitation>> {
            let (promise, limit) = Promise::new();
            *self.limit.lock().unwrap() = Some(promise);
            Some(limit)
        }

        fn update(&self, _: &ContainerId, resources: &[Resource], _: Ceiling) -> Result<(), IsolatorError> {
            self.note(&format!("update {}", resources[0].name));
            Ok(())
        }

        fn counts_processes(&self) -> bool {
            true
        }

        fn usage(&self, _: &ContainerId, processes: &[Stat], usage: &mut ResourceStatistics) {
            usage.processes = Some(processes.len() as u32);
        }

        fn status(&self, _: &ContainerId, status: &mut ContainerStatus) {
            status.executor_pid = Some(7);
        }

        fn cleanup(&self, _: &ContainerId) -> Result<(), IsolatorError> {
            self.note("cleanup");
            Ok(())
        }
    }

    fn mem(megabytes: f64) -> Vec<Resource> {
        let scalar = Some(api::v1::value::Scalar { value: megabytes });
        vec![Resource { name: "mem".into(), scalar, ..Default::default() }]
    }

    #[test]
    fn isolators_prepare_measure_and_limit_a_container_and_clean_up_in_reverse() {
        let calls = Arc::default();
        let before = Program { path: "/bin/before".into(), arguments: vec![] };
        let preparation = Preparation {
            environment: [("COLOR".to_owned(), "green".to_owned())].into(),
            commands: vec![before],
            ..Default::default()
        };
        let one = Fake::new("one", &calls, preparation);
        let two = Fake::new("two", &calls, Preparation::default());
        let script =
            "read -r plan; printf %s \"$plan\" >\"$MESOS_DIRECTORY/plan\"; read go; exec setsid sleep 1000";
        let stage = Stage::launch(script, vec![one.clone(), two]);
        stage.is_forked();
        let container = ContainerId::from("c");
        stage.containerizer.update(&container, mem(64.0), Ceiling::default()).wait(LIMIT).unwrap();
        stage.until_processes(1);
        let usage = stage.containerizer.usage(&container).wait(LIMIT).unwrap().unwrap();
        assert_eq!((usage.statistics.processes, usage.status.executor_pid), (Some(1), Some(7)));
        assert_eq!(usage.statistics.mem_limit_bytes, Some(64 << 20));
        let deadline = Instant::now() + LIMIT;
        let plan = loop {
            match fs::read_to_string(stage.directory.path().join("sandbox/plan")) {
                Ok(plan) if plan.ends_with('}') => break plan,
                _ => assert!(Instant::now() < deadline, "the launcher never got its plan"),
            }
        };
        assert!(plan.contains(r#""COLOR":"green""#) && plan.contains("/bin/before"), "{plan}");
        let (reason, resources, message) =
            (Reason::ContainerLimitationMemory, mem(65.0), "too much".to_owned());
        one.limit.lock().unwrap().take().unwrap().set(Limitation { reason, resources, message });
        let ended = stage.until_ended();
        assert_eq!((ended.state, ended.reason), (Some(TaskState::TaskFailed), Some(reason)));
        assert_eq!((ended.limited_resources, ended.message.as_str()), (mem(65.0), "too much"));
        let calls: &[String] = &calls.lock().unwrap();
        let expected =
            ["one prepare", "two prepare", "one isolate", "two isolate", "one update mem", "two update mem"];
        assert_eq!(calls, [&expected[..], &["two cleanup", "one cleanup"]].concat());
    }

    #[test]
    fn if_the_actor_of_a_container_fails_before_the_first_process_the_launch_has_failed() {
        // `prepare` panics, because there is no preparation to return.
        let broken = Fake::new("broken", &Arc::default(), Preparation::default());
        broken.preparation.lock().unwrap().take();
        let stage = Stage::launch("exit 1", vec![broken]);
        assert_eq!(stage.until_ended().reason, Some(Reason::ContainerLaunchFailed));
    }
}
