//! Exec sessions in task containers, and attaching to containers.

use std::collections::BTreeMap;
use std::path::PathBuf;

use libprocess::http::StatusCode;
use libprocess::{Context, Future, Pid, Promise, Upid};
use mesos_api::v1::{CommandInfo, ContainerId, FrameworkId, TaskId};
use mesos_auth::{Action, Permissions};
use mesos_containerizer::docker::is_for_docker;
use mesos_containerizer::host::environment::variables;
use mesos_containerizer::host::output_tail::OutputTail;
use mesos_containerizer::{ContainerConfig, Report, Stdio};

use super::{NestedContainer, Refused, unknown};
use crate::actor::Agent;
use crate::actor::nested::relay::Session;
use crate::actor::ownership::authorize_container;

/// A request to run a command in an existing container.
pub(crate) struct SessionLaunch {
    /// The last component of the new container's ID.
    pub(crate) name: String,
    pub(crate) at: SessionTarget,
    pub(crate) command: CommandInfo,
    pub(crate) stdio: Stdio,
    pub(crate) is_terminal: bool,
    /// The session actor that holds the other ends of `stdio`.
    pub(crate) session: Option<Pid<Session>>,
    /// The client's permissions.
    pub(crate) permissions: Permissions,
}

/// The source of a container's stdin, stdout and stderr.
pub(crate) enum AttachTarget {
    Session(Pid<Session>),
    Console(Console),
}

/// The streams of a task's container.
pub(crate) enum Console {
    /// A TTY that is served from this directory.
    Terminal(PathBuf),
    /// A container of the Docker engine at this socket.
    Docker(PathBuf, ContainerId),
}

/// The task or container that a session runs in.
pub(crate) enum SessionTarget {
    Task(FrameworkId, TaskId),
    Container(ContainerId),
}

fn forbidden(id: &ContainerId) -> Refused {
    (StatusCode::FORBIDDEN, format!("Not authorized to do this in container '{id}'"))
}

fn no_task(id: &TaskId) -> Refused {
    (StatusCode::NOT_FOUND, format!("task {id} is not running on this agent"))
}

impl Agent {
    /// Runs a command in a task's container, with the task's user, directory and environment. The session's container
    /// does not survive an agent restart. The future resolves once the command is running.
    pub(crate) fn launch_session(
        &mut self,
        launch: SessionLaunch,
        ctx: &mut Context<Self>,
    ) -> Future<Result<ContainerId, Refused>> {
        let outer = match &launch.at {
            SessionTarget::Task(framework_id, task_id) => {
                let container = self.workload.container_of_task(framework_id, task_id);
                container.ok_or_else(|| no_task(task_id))
            }
            SessionTarget::Container(id) => {
                let runs =
                    self.nested.0.get(id).is_some_and(|it| it.launched.is_none() && it.ended.is_none());
                if runs || id.parent.is_none() { Ok(id.clone()) } else { Err(unknown(id)) }
            }
        };
        let outer = match outer {
            Ok(outer) => outer,
            Err(refused) => return Future::ready(Err(refused)),
        };
        if !authorize_container(self, &launch.permissions, Action::LaunchSessionUnder, &outer) {
            return Future::ready(Err(forbidden(&outer)));
        }
        if let Err(refused) = self.admit_nested(&outer, Some(&launch.command), None) {
            return Future::ready(Err(refused));
        }
        let user = launch.command.user.clone().filter(|_| self.flags.switch_user);
        let user = user.or_else(|| self.effective_user(&outer));
        if !launch.permissions.allow(Action::LaunchSession, user.as_deref())
            || !self.may_exec_in_docker(&launch.permissions, &outer)
        {
            return Future::ready(Err(forbidden(&outer)));
        }
        let (Some(containerizer), Some(sandbox)) = (self.containerizer(), self.sandbox(&outer)) else {
            return Future::ready(Err(unknown(&outer)));
        };
        let id = outer.child(launch.name);
        if let Err(error) = id.validate() {
            let why = format!("Invalid container id: {error}");
            return Future::ready(Err((StatusCode::BAD_REQUEST, why)));
        }
        if self.nested.0.contains_key(&id) {
            let why = format!("Container '{id}' already exists");
            return Future::ready(Err((StatusCode::ACCEPTED, why)));
        }
        let (started, runs) = Promise::new();
        let inner = NestedContainer {
            launched: Some(started),
            session: launch.session,
            user: user.clone(),
            ..NestedContainer::default()
        };
        self.nested.0.insert(id.clone(), inner);
        let own = launch.command.environment.iter().flat_map(variables);
        let mut environment: BTreeMap<_, _> =
            own.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        environment.entry("MESOS_DIRECTORY".to_owned()).or_insert_with(|| sandbox.display().to_string());
        if launch.is_terminal {
            environment.insert("TERM".to_owned(), "xterm-256color".to_owned());
        }
        let config = ContainerConfig {
            id: id.clone(),
            command: launch.command,
            environment,
            sandbox,
            user,
            stdio: Some(launch.stdio),
            ..ContainerConfig::default()
        };
        let report = ctx.defer(|agent: &mut Self, report: Report, ctx| agent.nested_report(report, ctx));
        containerizer.launch(config, report);
        runs.map(move |runs| runs.map(|_| id))
    }

    /// Runs an executor's check command as a session in `outer`, and records the end of its output.
    pub(crate) fn launch_check(
        &mut self,
        outer: ContainerId,
        name: String,
        command: CommandInfo,
        ctx: &mut Context<Self>,
    ) -> Future<Result<ContainerId, Refused>> {
        let mut output = OutputTail::default();
        let pipe = match output.pipe() {
            Ok(pipe) => pipe,
            Err(error) => {
                let why = format!("Failed to create a pipe for the check: {error}");
                return Future::ready(Err((StatusCode::INTERNAL_SERVER_ERROR, why)));
            }
        };
        let id = outer.child(name.clone());
        let launch = SessionLaunch {
            name,
            at: SessionTarget::Container(outer),
            command,
            stdio: Stdio::writing_to(&pipe),
            is_terminal: false,
            session: None,
            // Executors are always authorized for their own container.
            permissions: Permissions::default(),
        };
        let launched = self.launch_session(launch, ctx);
        if let Some(inner) = self.nested.0.get_mut(&id) {
            inner.check_output = Some(output);
        }
        launched.map(move |launched| {
            drop(pipe);
            launched
        })
    }

    /// Takes the output of a container from [`launch_check`](Self::launch_check).
    pub(crate) fn take_check_output(&mut self, id: &ContainerId) -> Option<OutputTail> {
        self.nested.0.get_mut(id)?.check_output.take()
    }

    /// Returns where to attach to a container.
    pub(crate) fn attachable(&self, id: &ContainerId) -> Result<AttachTarget, Refused> {
        if self.workload.executor_of(id.root()).is_none() {
            return Err(unknown(id));
        }
        match self.nested.0.get(id) {
            None if id.parent.is_some() => Err((StatusCode::INTERNAL_SERVER_ERROR, unknown(id).1)),
            Some(NestedContainer { session: Some(session), .. }) => {
                Ok(AttachTarget::Session(session.clone()))
            }
            _ if self.is_in_docker(id) => {
                let socket = self.flags.containerizers.docker_socket.clone();
                Ok(AttachTarget::Console(Console::Docker(socket, id.root().clone())))
            }
            _ => Ok(AttachTarget::Console(Console::Terminal(self.workload.settings.layout.terminal(id)))),
        }
    }

    fn is_in_docker(&self, id: &ContainerId) -> bool {
        let default = self.flags.containers.default_container_info.as_ref();
        let executor = self.workload.executor_of(id.root());
        executor.is_some_and(|it| is_for_docker(it.info.container.as_ref().or(default)))
    }

    /// A Docker container runs as its image's user, not as its task's, so the ACLs must allow sessions as root, as they
    /// must for its launch. In a managed cluster, Docker is a privilege of the task's team instead.
    pub(crate) fn may_exec_in_docker(&self, permissions: &Permissions, id: &ContainerId) -> bool {
        !self.is_in_docker(id)
            || permissions.directory().is_some()
            || permissions.allow(Action::LaunchSession, Some("root"))
    }

    /// Like `attachable`, but first authorizes the client to attach to the container's input.
    pub(crate) fn attachable_for_input(
        &self,
        id: &ContainerId,
        permissions: &Permissions,
    ) -> Result<AttachTarget, Refused> {
        if authorize_container(self, permissions, Action::AttachInput, id) {
            self.attachable(id)
        } else {
            Err(forbidden(id))
        }
    }

    pub(crate) fn terminal_of_task(
        &self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        permissions: &Permissions,
    ) -> Result<AttachTarget, Refused> {
        let container = self.workload.container_of_task(framework_id, task_id);
        let container = container.ok_or_else(|| no_task(task_id))?;
        if !authorize_container(self, permissions, Action::AttachOutput, &container) {
            return Err(forbidden(&container));
        }
        self.attachable_for_input(&container, permissions)
    }

    /// Destroys a session's container. With `is_kept`, its record stays so that clients can still wait for
    /// its exit status.
    pub(crate) fn end_session(&mut self, session: &Upid, is_kept: bool) {
        let is_it = |inner: &NestedContainer| inner.session.as_ref().is_some_and(|it| it.upid() == session);
        let found = self.nested.0.iter().find(|(_, inner)| is_it(inner)).map(|(id, _)| id.clone());
        let Some(id) = found else { return };
        let runs = self.nested.0.get(&id).is_some_and(|inner| inner.ended.is_none());
        if !is_kept {
            self.nested.0.remove(&id);
        }
        if runs && let Some(containerizer) = self.containerizer() {
            containerizer.destroy(&id);
        }
    }
}
