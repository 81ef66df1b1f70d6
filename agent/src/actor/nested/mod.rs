//! Nested containers, such as one per task of a task group, and standalone containers. Both are launched and
//! removed through agent API calls rather than by the master.

pub(crate) mod relay;
mod session;
mod standalone;

use std::collections::BTreeMap;
use std::path::PathBuf;

use libprocess::http::StatusCode;
use libprocess::{Context, Future, Pid, Promise, Time, quoted};
use mesos_api::resources::{Entry, Range, Resources};
use mesos_api::secrets::HideSecrets;
use mesos_api::team_ids::TeamIds;
use mesos_api::v1::{CommandInfo, ContainerId, ContainerInfo, Resource};
use mesos_auth::admission::{Needs, Nesting};
use mesos_checkpoint::journal;
use mesos_containerizer::docker::is_for_docker;
use mesos_containerizer::host::environment::{DEFAULT_PATH, variables};
use mesos_containerizer::host::output_tail::OutputTail;
use mesos_containerizer::{ContainerConfig, Report, ReportKind, ResourceLimits, Termination};
use nix::sys::signal::Signal;

pub(crate) use self::session::{AttachTarget, Console, SessionLaunch, SessionTarget};
use super::Agent;
use super::ownership::named_user;
use crate::actor::nested::relay::Session;
use crate::task_log::record::{ContainerCheckpoint, Record};
use crate::workload::ExecutorState;

/// Maximum number of terminated containers to remember per root container. An executor need not remove them.
const TERMINATED_MAX: usize = 1000;

/// The HTTP status and message of a rejected container call.
pub(crate) type Refused = (StatusCode, String);

/// A request to launch a nested or standalone container.
pub(crate) struct NestedLaunch {
    pub(crate) id: ContainerId,
    pub(crate) command: Option<CommandInfo>,
    pub(crate) container: Option<ContainerInfo>,
    pub(crate) resources: Vec<Resource>,
    pub(crate) limits: ResourceLimits,
}

/// The outcome of an accepted launch request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Launched {
    Now,
    Already,
}

#[derive(Default)]
struct NestedContainer {
    /// Pending until the container's first process has been forked.
    launched: Option<Promise<Result<Launched, Refused>>>,
    waiting: Vec<Promise<Termination>>,
    /// How the container terminated. Kept until the container is removed or evicted.
    ended: Option<Termination>,
    ended_at: Option<Time>,
    session: Option<Pid<Session>>,
    check_output: Option<OutputTail>,
    pid: Option<u32>,
    user: Option<String>,
}

/// All nested and standalone containers, including terminated ones that have not been removed.
#[derive(Default)]
pub(crate) struct Nested(BTreeMap<ContainerId, NestedContainer>);

impl Nested {
    fn runs(&self, id: &ContainerId) -> bool {
        self.0.get(id).is_some_and(|inner| inner.launched.is_none() && inner.ended.is_none())
    }

    /// Returns the containers that have not terminated, each with the PID of its first process.
    pub(crate) fn running(&self) -> impl Iterator<Item = (&ContainerId, Option<u32>)> {
        self.0.iter().filter(|(_, inner)| inner.ended.is_none()).map(|(id, inner)| (id, inner.pid))
    }

    /// Forgets the container below `root` that terminated first, if there are more than [`TERMINATED_MAX`].
    /// Returns its ID.
    fn evict_terminated(&mut self, root: &ContainerId) -> Option<ContainerId> {
        let below = self.0.iter().filter(|(id, _)| id.parent.is_some() && id.root() == root);
        let terminated = below.filter_map(|(id, inner)| Some((inner.ended_at?, id)));
        let is_full = terminated.clone().count() > TERMINATED_MAX;
        let oldest = terminated.min().filter(|_| is_full)?.1.clone();
        self.0.remove(&oldest);
        Some(oldest)
    }

    /// Returns the containers whose root container is `root`.
    fn below<'a>(&'a self, root: &'a ContainerId) -> impl Iterator<Item = &'a ContainerId> {
        self.0.keys().filter(move |id| id.root() == root)
    }
}

fn unknown(id: &ContainerId) -> Refused {
    (StatusCode::NOT_FOUND, format!("Container '{id}' cannot be found"))
}

impl Agent {
    /// Launches a nested or standalone container. The future resolves once its first process is running.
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
                    // An earlier container may have had this ID.
                    self.unschedule_gc(vec![config.sandbox.clone()]);
                }
                if config.is_checkpointed {
                    let info = config.container.clone().map(HideSecrets::without_secrets);
                    let id = config.id.clone();
                    let record = Record::Container(
                        ContainerCheckpoint { id: id.clone(), info, user: user.clone() }.into(),
                    );
                    self.write_task_log(
                        |log| log.admit(vec![record]),
                        |agent, reason, ctx| {
                            let message = format!("the agent cannot checkpoint the container: {reason}");
                            let kind =
                                ReportKind::Terminated(Termination { message, ..Termination::default() });
                            agent.nested_report(Report { container_id: id, kind }, ctx);
                        },
                    );
                }
                let inner = NestedContainer { launched: Some(promise), user, ..NestedContainer::default() };
                self.nested.0.insert(config.id.clone(), inner);
                // Checkpoint before launching, so that a restarted agent finds the container.
                journal::then(self, move |agent, ctx| {
                    if let Some(containerizer) =
                        agent.containerizer().filter(|_| agent.nested.0.contains_key(&config.id))
                    {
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

    /// Validates a launch request and builds the container's config. Returns `None` if the container already
    /// exists.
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
                return bad(format!("Container '{parent}' is not running"));
            }
            self.admit_nested(parent, launch.command.as_ref(), launch.container.as_ref())?;
            if let Some(foreign) = self.foreign_resource(id.root(), &launch.resources) {
                return bad(format!("The container requests {foreign}, which its executor does not have"));
            }
        } else {
            standalone::check(&launch.resources)?;
            if is_for_docker(launch.container.as_ref()) {
                // A restarted agent would not know that Docker manages the container.
                return bad("A container without an executor cannot have the type DOCKER".to_owned());
            }
        }
        let sandbox = self.sandbox(&id).ok_or_else(|| unknown(&id))?;
        let command = launch.command.unwrap_or_default();
        let mut environment: BTreeMap<String, String> = BTreeMap::new();
        for name in ["MESOS_SANDBOX", "MESOS_DIRECTORY"] {
            environment.insert(name.to_owned(), sandbox.display().to_string());
        }
        environment.insert("PATH".to_owned(), DEFAULT_PATH.to_owned());
        let own = command.environment.iter().flat_map(variables);
        environment.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let outlives_agent = self.workload.executor_of(id.root()).is_none_or(|executor| executor.checkpoint);
        let user = named_user(command.user.as_deref()).filter(|_| self.flags.switch_user);
        Ok(Some(ContainerConfig {
            launched_for: None,
            task: None,
            user: user.or_else(|| self.root_user(&id)),
            trusts_image_users: self.workload.executor_of(id.root()).is_some_and(|it| it.trusts_image_users),
            team_ids: self.workload.executor_of(id.root()).and_then(|it| TeamIds::nth(it.team_number?)),
            is_from_queue: false,
            shared_gpu: None,
            is_trial: false,
            account: None,
            parent: None,
            id,
            command,
            container: launch.container,
            environment,
            sandbox,
            resources: launch.resources,
            limits: launch.limits,
            rates: Default::default(),
            stdio: None,
            image: None,
            volume_images: Vec::new(),
            is_checkpointed: outlives_agent,
            is_leased: false,
            recovered_pid: None,
        }))
    }

    /// In a managed cluster, limits a container under an executor to the users and privileges that the master has
    /// admitted for that executor and its tasks.
    fn admit_nested(
        &self,
        parent: &ContainerId,
        command: Option<&CommandInfo>,
        container: Option<&ContainerInfo>,
    ) -> Result<(), Refused> {
        let is_managed = self.flags.security.http.managed.is_some();
        let Some(executor) = self.workload.executor_of(parent.root()).filter(|_| is_managed) else {
            return Ok(());
        };
        let mut needs = Needs::default();
        needs.add(command, container, Nesting::Nested);
        let user = needs.users.iter().find(|user| !executor.may_run_as(user));
        let lacking = match (user, needs.missing(&executor.admitted())) {
            (Some(user), _) => format!("the user `{}`", quoted(user)),
            (None, Some(privilege)) => format!("the privilege `{}`", quoted(privilege)),
            (None, None) => return Ok(()),
        };
        Err((
            StatusCode::FORBIDDEN,
            format!(
                "The container requests {lacking}, which neither its executor nor the executor's tasks have"
            ),
        ))
    }

    /// Describes the first requested volume or port range that the root container's executor does not hold.
    /// The caller chooses a volume's path, so without this check it could mount any host directory.
    fn foreign_resource(&self, root: &ContainerId, wanted: &[Resource]) -> Option<String> {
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

    /// Returns the root container's user, or `None` for the agent's user.
    fn root_user(&self, id: &ContainerId) -> Option<String> {
        match self.workload.executor_of(id.root()) {
            Some(executor) => executor.user.clone(),
            None => self.nested.0.get(id.root())?.user.clone(),
        }
    }

    /// Returns the user that a container runs as, or `None` for the agent's user. Checks and shells in the
    /// container default to this user, because the executor's user may be more privileged.
    fn effective_user(&self, id: &ContainerId) -> Option<String> {
        let Some(parent) = &id.parent else { return self.root_user(id) };
        let own = self.nested.0.get(id).and_then(|inner| inner.user.clone());
        own.or_else(|| self.effective_user(parent))
    }

    /// Returns the container's sandbox, which may not exist yet.
    fn sandbox(&self, id: &ContainerId) -> Option<PathBuf> {
        let is_alone = id.parent.is_none() || self.nested.0.contains_key(id.root());
        let alone = || is_alone.then(|| self.workload.settings.layout.standalone(id));
        self.workload.sandbox(id).or_else(alone)
    }

    /// Recovers a container that was launched before the agent restarted.
    pub(super) fn recover_nested(&mut self, config: ContainerConfig, ctx: &mut Context<Self>) {
        let inner = NestedContainer { user: config.user.clone(), ..NestedContainer::default() };
        self.nested.0.insert(config.id.clone(), inner);
        if let Some(containerizer) = self.containerizer() {
            let report = ctx.defer(|agent: &mut Self, report: Report, ctx| agent.nested_report(report, ctx));
            containerizer.recover(config, report);
        }
    }

    fn nested_report(&mut self, report: Report, ctx: &mut Context<Self>) {
        let Some(inner) = self.nested.0.get_mut(&report.container_id) else { return };
        match report.kind {
            ReportKind::Pulling(progress) => self.report_pull(&report.container_id, Some(&progress), ctx),
            ReportKind::Pulled => self.report_pull(&report.container_id, None, ctx),
            // Only command tasks report these.
            ReportKind::Ready | ReportKind::Running(_) | ReportKind::Checked { .. } => {}
            ReportKind::Forked { pid, .. } => {
                inner.pid = Some(pid);
                if let Some(launched) = inner.launched.take() {
                    launched.set(Ok(Launched::Now));
                }
            }
            ReportKind::Terminated(termination) => {
                if let Some(launched) = inner.launched.take() {
                    launched.set(Err((StatusCode::BAD_REQUEST, termination.message.clone())));
                    self.nested.0.remove(&report.container_id);
                    if report.container_id.parent.is_some() {
                        self.remove_checkpoint(&report.container_id, ctx);
                    }
                    return self.standalone_terminated(&report.container_id, ctx);
                }
                for waiting in inner.waiting.drain(..) {
                    waiting.set(termination.clone());
                }
                (inner.ended, inner.ended_at) = (Some(termination), Some(ctx.now()));
                if let Some(evicted) = self.nested.evict_terminated(report.container_id.root()) {
                    self.remove_checkpoint(&evicted, ctx);
                }
                self.collect_nested(&report.container_id);
                self.standalone_terminated(&report.container_id, ctx);
            }
        }
    }

    /// No later agent needs to know the container or its exit status.
    fn remove_checkpoint(&mut self, id: &ContainerId, ctx: &mut Context<Self>) {
        self.containerizer().inspect(|containerizer| containerizer.acknowledge(id));
        self.record(Record::ContainerRemoved(id.clone()));
        journal::run(self, ctx);
    }

    /// Schedules a terminated nested container's sandbox for garbage collection. Its checkpoint is kept, so that a
    /// restarted agent still reports its exit status.
    fn collect_nested(&self, id: &ContainerId) {
        if self.flags.gc_non_executor_container_sandboxes
            && id.parent.is_some()
            && let (Some(sandbox), Some(helpers)) = (self.sandbox(id), &self.helpers)
        {
            helpers.collector.call(move |collector, ctx| collector.schedule(vec![sandbox], ctx));
        }
    }

    /// Returns a future that resolves when the container terminates.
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
            .map_err(|_| (StatusCode::BAD_REQUEST, format!("Invalid signal {number}")))?;
        if let Some(containerizer) = self.containerizer() {
            containerizer.signal(id, signal);
        }
        Ok(())
    }

    /// Removes a terminated nested container along with its sandbox and checkpoint.
    pub(crate) fn remove_nested(&mut self, id: &ContainerId, ctx: &mut Context<Self>) -> Result<(), Refused> {
        if id.parent.is_none() {
            let why = "Only nested containers can be removed; the agent removes this container automatically";
            return Err((StatusCode::BAD_REQUEST, why.to_owned()));
        }
        let Some(sandbox) = self.sandbox(id) else {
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
            helpers.collector.call(move |collector, ctx| collector.remove_now(vec![sandbox], ctx));
            self.remove_checkpoint(id, ctx);
        }
        Ok(())
    }

    /// Drops all containers under a terminated root container. They have terminated with it.
    pub(super) fn forget_nested(&mut self, root: &ContainerId) {
        let below: Vec<_> = self.nested.below(root).cloned().collect();
        for id in below {
            self.nested.0.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_terminated_containers_are_evicted() {
        let (root, mut nested) = (ContainerId::from("root"), Nested::default());
        let id = |n: usize| ContainerId { value: n.to_string(), parent: Some(Box::new(root.clone())) };
        for n in 0..TERMINATED_MAX + 3 {
            let ended_at = (n > 0).then(|| Time::from_nanos(n as u64));
            nested.0.insert(id(n), NestedContainer { ended_at, ..NestedContainer::default() });
            nested.evict_terminated(&root);
        }
        assert_eq!([0, 1, 2, 3].map(|n| nested.0.contains_key(&id(n))), [true, false, false, true]);
    }
}
