//! Containers that are not those of executors: inside of one, for example one for each task of a group, or alone. They are
//! launched and removed by calls, not by messages of the master.

mod session;
mod standalone;

use std::collections::BTreeMap;
use std::path::PathBuf;

use api::resources::{Entry, Range, Resources};
use api::secrets::HideSecrets;
use api::v1::{CommandInfo, ContainerId, ContainerInfo, Resource, TaskId};
use libprocess::http::StatusCode;
use libprocess::{Context, Future, Pid, Promise};
use nix::sys::signal::Signal;

pub(crate) use self::session::{Attachable, Beside, SessionLaunch};
use super::Agent;
use crate::checkpoint::{FORKED_PID, Layout, Write, journal};
use crate::containers::docker::is_for_docker;
use crate::containers::environment::{DEFAULT_PATH, variables};
use crate::containers::{Ceiling, ContainerConfig, Report, ReportKind, Termination};
use crate::http::sessions::Session;
use crate::workload::ExecutorState;

/// Why a call about a container is refused.
pub(crate) type Refused = (StatusCode, String);

/// A container to launch inside another one.
pub(crate) struct NestedLaunch {
    pub(crate) id: ContainerId,
    pub(crate) command: Option<CommandInfo>,
    pub(crate) container: Option<ContainerInfo>,
    pub(crate) resources: Vec<Resource>,
    pub(crate) limits: Ceiling,
}

/// The outcome of a launch that was not refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Launched {
    Now,
    Already,
}

#[derive(Default)]
struct Inner {
    /// Until its first process runs.
    launched: Option<Promise<Result<Launched, Refused>>>,
    waiting: Vec<Promise<Termination>>,
    /// Kept until the container is removed.
    ended: Option<Termination>,
    session: Option<Pid<Session>>,
    pid: Option<u32>,
    user: Option<String>,
}

/// All containers but those of executors, also some that have ended.
#[derive(Default)]
pub(crate) struct Nested(BTreeMap<ContainerId, Inner>);

impl Nested {
    fn runs(&self, id: &ContainerId) -> bool {
        self.0.get(id).is_some_and(|inner| inner.launched.is_none() && inner.ended.is_none())
    }

    /// Those that run, with their first processes.
    pub(crate) fn running(&self) -> impl Iterator<Item = (&ContainerId, Option<u32>)> {
        self.0.iter().filter(|(_, inner)| inner.ended.is_none()).map(|(id, inner)| (id, inner.pid))
    }

    /// The containers inside this one, at any depth.
    fn below<'a>(&'a self, root: &'a ContainerId) -> impl Iterator<Item = &'a ContainerId> {
        self.0.keys().filter(move |id| id.root() == root)
    }
}

fn unknown(id: &ContainerId) -> Refused {
    (StatusCode::NOT_FOUND, format!("Container '{id}' cannot be found"))
}

impl Agent {
    /// Launches a container inside another one. Settled when its first process runs.
    pub(crate) fn launch_nested(
        &mut self,
        launch: NestedLaunch,
        ctx: &mut Context<Self>,
    ) -> Future<Result<Launched, Refused>> {
        match self.prepare_nested(launch) {
            Err(refused) => Future::ready(Err(refused)),
            Ok(None) => Future::ready(Ok(Launched::Already)),
            Ok(Some(config)) => {
                let (promise, launched) = Promise::new();
                let user = config.user.clone();
                if config.id.parent.is_none() {
                    self.note_standalone(&config);
                }
                if let (Some(pid), Some(container)) = (&config.forked_pid, &config.container) {
                    let asked = container.clone().without_secrets();
                    self.write(Write::message(Layout::container_info(pid), &asked));
                }
                let inner = Inner { launched: Some(promise), user, ..Inner::default() };
                self.nested.0.insert(config.id.clone(), inner);
                // The next agent has to know of it first.
                journal::then(self, move |agent, ctx| {
                    if let Some(containerizer) = agent.containerizer() {
                        let report = ctx
                            .defer(|agent: &mut Self, report: Report, ctx| agent.nested_report(report, ctx));
                        containerizer.launch(config, report);
                    }
                });
                journal::run(self, ctx);
                launched
            }
        }
    }

    /// `None` if the container exists.
    fn prepare_nested(&self, launch: NestedLaunch) -> Result<Option<ContainerConfig>, Refused> {
        let bad = |why: String| Err((StatusCode::BAD_REQUEST, why));
        let id = launch.id;
        if let Err(error) = id.validate() {
            return bad(format!("Invalid container id: {error}"));
        }
        if self.nested.0.contains_key(&id) {
            return Ok(None);
        }
        if let Some(parent) = &id.parent {
            let inside = match self.workload.executor_of(id.root()) {
                Some(executor) => {
                    let ends =
                        matches!(executor.state, ExecutorState::Terminating | ExecutorState::Terminated);
                    !ends && (**parent == executor.container_id || self.nested.runs(parent))
                }
                None => self.nested.runs(parent),
            };
            if !inside {
                return bad(format!("Container '{parent}' does not run"));
            }
            if let Some(foreign) = self.foreign(id.root(), &launch.resources) {
                return bad(format!("It names {foreign}, which its executor does not have"));
            }
        } else {
            standalone::check(&launch.resources)?;
            if is_for_docker(launch.container.as_ref()) {
                // The next agent would not know that the engine has it.
                return bad("A container without an executor cannot have the type DOCKER".to_owned());
            }
        }
        let [sandbox, meta] = self.directories(&id).ok_or_else(|| unknown(&id))?;
        let command = launch.command.unwrap_or_default();
        let mut environment: BTreeMap<String, String> = BTreeMap::new();
        for name in ["MESOS_SANDBOX", "MESOS_DIRECTORY"] {
            environment.insert(name.to_owned(), sandbox.display().to_string());
        }
        environment.insert("PATH".to_owned(), DEFAULT_PATH.to_owned());
        let own = command.environment.iter().flat_map(variables);
        environment.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let outlives_agent = self.workload.executor_of(id.root()).is_none_or(|executor| executor.checkpoint);
        let user = command.user.clone().filter(|_| self.flags.switch_user);
        Ok(Some(ContainerConfig {
            user: user.or_else(|| self.user_around(&id)),
            id,
            command,
            container: launch.container,
            environment,
            sandbox,
            resources: launch.resources,
            limits: launch.limits,
            stdio: None,
            image: None,
            volume_images: Vec::new(),
            forked_pid: outlives_agent.then(|| meta.join(FORKED_PID)),
        }))
    }

    /// A volume, or ports, that the executor of the outermost container does not have. The caller has chosen the path of a volume, and
    /// would get any directory of the machine.
    fn foreign(&self, root: &ContainerId, wanted: &[Resource]) -> Option<String> {
        let layout = &self.workload.settings.layout;
        let place = |it: &Entry| Some((layout.volume(it)?, it.disk()?.volume.as_ref()?.mode()));
        let executor = self.workload.executor_of(root);
        let own = Resources::from_checked(executor.into_iter().flat_map(|executor| executor.resources()));
        let (volumes, ports): (Vec<_>, _) = (own.iter().filter_map(place).collect(), own.ports());
        let wanted = Resources::from_checked(wanted);
        let volume = wanted.iter().find(|it| place(it).is_some_and(|it| !volumes.contains(&it)));
        let has = |wanted: &Range| ports.iter().any(|it| it.begin <= wanted.begin && wanted.end <= it.end);
        let range = wanted.ports().iter().find(|it| executor.is_some() && !has(it));
        let range = range.map(|it| format!("the ports {}-{}", it.begin, it.end));
        volume.map(Entry::to_string).or(range)
    }

    /// The user of the outermost container; `None` for the agent's own.
    fn user_around(&self, id: &ContainerId) -> Option<String> {
        match self.workload.executor_of(id.root()) {
            Some(executor) => executor.user.clone(),
            None => self.nested.0.get(id.root())?.user.clone(),
        }
    }

    /// The user that a container runs as; `None` for the agent's own. Checks and shells in it default to this user, because
    /// the executor's user may have more privileges.
    fn user_in(&self, id: &ContainerId) -> Option<String> {
        // A restarted agent knows the user of a nested container only from its task.
        let of_task = || {
            let executor = self.workload.executor_of(id.root()).filter(|_| self.flags.switch_user)?;
            let is_in_it = |task: &TaskId| {
                self.workload.container_of_task(&executor.framework_id, task).as_ref() == Some(id)
            };
            executor.launched.iter().find(|(task, _)| is_in_it(task))?.1.user.clone()
        };
        let Some(parent) = &id.parent else { return self.user_around(id) };
        let own = self.nested.0.get(id).and_then(|inner| inner.user.clone());
        own.or_else(of_task).or_else(|| self.user_in(parent))
    }

    /// The sandbox and the checkpoints of a container, which may not exist yet.
    fn directories(&self, id: &ContainerId) -> Option<[PathBuf; 2]> {
        let is_alone = id.parent.is_none() || self.nested.0.contains_key(id.root());
        let alone = || is_alone.then(|| self.workload.settings.layout.standalone(id));
        self.workload.directories(id).or_else(alone)
    }

    /// Goes on with a container that an earlier agent has launched.
    pub(super) fn recover_nested(&mut self, config: ContainerConfig, ctx: &mut Context<Self>) {
        let inner = Inner { user: config.user.clone(), ..Inner::default() };
        self.nested.0.insert(config.id.clone(), inner);
        if let Some(containerizer) = self.containerizer() {
            let report = ctx.defer(|agent: &mut Self, report: Report, ctx| agent.nested_report(report, ctx));
            containerizer.recover(config, report);
        }
    }

    fn nested_report(&mut self, report: Report, ctx: &mut Context<Self>) {
        let Some(inner) = self.nested.0.get_mut(&report.container_id) else { return };
        match report.kind {
            ReportKind::Forked { pid, .. } => {
                inner.pid = Some(pid);
                if let Some(launched) = inner.launched.take() {
                    launched.set(Ok(Launched::Now));
                }
            }
            ReportKind::Ended(termination) => {
                if let Some(launched) = inner.launched.take() {
                    launched.set(Err((StatusCode::BAD_REQUEST, termination.message.clone())));
                    self.nested.0.remove(&report.container_id);
                    return self.standalone_ended(&report.container_id, ctx);
                }
                for waiting in inner.waiting.drain(..) {
                    waiting.set(termination.clone());
                }
                inner.ended = Some(termination);
                self.collect_nested(&report.container_id);
                self.standalone_ended(&report.container_id, ctx);
            }
        }
    }

    /// Schedules the removal of the sandbox of a nested container that has ended. Its checkpoints stay: they have its exit status.
    fn collect_nested(&self, id: &ContainerId) {
        if self.flags.gc_non_executor_container_sandboxes
            && id.parent.is_some()
            && let (Some([sandbox, _]), Some(helpers)) = (self.directories(id), &self.helpers)
        {
            helpers.collector.call(move |collector, ctx| collector.schedule(vec![sandbox], ctx));
        }
    }

    /// Settled when a container has ended.
    pub(crate) fn wait_for_nested(&mut self, id: &ContainerId) -> Result<Future<Termination>, Refused> {
        let inner = self.nested.0.get_mut(id).ok_or_else(|| unknown(id))?;
        if let Some(ended) = &inner.ended {
            return Ok(Future::ready(ended.clone()));
        }
        let (promise, ended) = Promise::new();
        inner.waiting.push(promise);
        Ok(ended)
    }

    /// Sends a signal to the processes of a container.
    pub(crate) fn kill_nested(&mut self, id: &ContainerId, signal: Option<i32>) -> Result<(), Refused> {
        let inner = self.nested.0.get(id).filter(|inner| inner.ended.is_none());
        inner.ok_or_else(|| unknown(id))?;
        let number = signal.unwrap_or(Signal::SIGKILL as i32);
        let signal = Signal::try_from(number)
            .map_err(|_| (StatusCode::BAD_REQUEST, format!("There is no signal {number}")))?;
        if let Some(containerizer) = self.containerizer() {
            containerizer.signal(id, signal);
        }
        Ok(())
    }

    /// Forgets a container that has ended, and removes its sandbox.
    pub(crate) fn remove_nested(&mut self, id: &ContainerId) -> Result<(), Refused> {
        if id.parent.is_none() {
            let why = "Only containers inside others are removed; the agent removes this one by itself";
            return Err((StatusCode::BAD_REQUEST, why.to_owned()));
        }
        let Some(paths) = self.directories(id) else {
            return Err((StatusCode::INTERNAL_SERVER_ERROR, unknown(id).1));
        };
        let has_ended = self.nested.0.get(id).is_none_or(|inner| inner.ended.is_some());
        if !has_ended {
            return Err((
                StatusCode::INTERNAL_SERVER_ERROR,
                "Nested container has not terminated yet".to_owned(),
            ));
        }
        if self.nested.0.remove(id).is_some()
            && let Some(helpers) = &self.helpers
        {
            helpers.collector.call(move |collector, ctx| collector.remove_now(paths.into(), ctx));
        }
        Ok(())
    }

    /// The container of an executor has ended, and so have all inside it.
    pub(super) fn forget_nested(&mut self, root: &ContainerId) {
        let below: Vec<_> = self.nested.below(root).cloned().collect();
        for id in below {
            self.nested.0.remove(&id);
        }
    }
}
