//! Commands beside tasks, for people, and who attaches to containers.

use std::collections::BTreeMap;
use std::path::PathBuf;

use api::v1::{CommandInfo, ContainerId, FrameworkId, TaskId};
use auth::{Action, Rights};
use libprocess::http::StatusCode;
use libprocess::{Context, Future, Pid, Promise, Upid};

use super::{Inner, Refused, unknown};
use crate::actor::Agent;
use crate::containers::environment::{DEFAULT_PATH, variables};
use crate::containers::{Ceiling, ContainerConfig, Report, Stdio};
use crate::http::may_touch;
use crate::http::sessions::Session;

/// A command to run beside a task, for a person.
pub(crate) struct SessionLaunch {
    /// Of the new container.
    pub(crate) name: String,
    pub(crate) at: Beside,
    pub(crate) command: CommandInfo,
    pub(crate) stdio: Stdio,
    pub(crate) is_terminal: bool,
    /// Who has the other ends of `stdio`.
    pub(crate) session: Option<Pid<Session>>,
    /// Those of the person.
    pub(crate) rights: Rights,
}

/// Where the input and output of a container can be had.
pub(crate) enum Attachable {
    Session(Pid<Session>),
    /// A terminal, which is served in this directory.
    Terminal(PathBuf),
}

/// Where a session is.
pub(crate) enum Beside {
    Task(FrameworkId, TaskId),
    Container(ContainerId),
}

fn not_yours(id: &ContainerId) -> Refused {
    (StatusCode::FORBIDDEN, format!("You have no right to do this in container '{id}'"))
}

fn no_task(id: &TaskId) -> Refused {
    (StatusCode::NOT_FOUND, format!("task {id} does not run on this agent"))
}

/// The environment of a task, from its processes: the first one may be an executor, whose child is the task's own.
fn environment_of(processes: &[u32]) -> BTreeMap<String, String> {
    let read = |pid: &u32| std::fs::read(format!("/proc/{pid}/environ")).ok();
    let environment = processes.iter().take(2).filter_map(read).next_back().unwrap_or_default();
    let variables = environment.split(|byte| *byte == 0).filter_map(|it| std::str::from_utf8(it).ok());
    let named = variables.filter_map(|variable| variable.split_once('='));
    named.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

impl Agent {
    /// Runs a command in the container of a task, in its directory and with its environment. The container ends with the
    /// agent. Settled when the command runs.
    pub(crate) fn launch_session(
        &mut self,
        launch: SessionLaunch,
        ctx: &mut Context<Self>,
    ) -> Future<Result<ContainerId, Refused>> {
        let outer = match &launch.at {
            Beside::Task(framework_id, task_id) => {
                let container = self.workload.container_of_task(framework_id, task_id);
                container.ok_or_else(|| no_task(task_id))
            }
            Beside::Container(id) => {
                let runs =
                    self.nested.0.get(id).is_some_and(|it| it.launched.is_none() && it.ended.is_none());
                if runs || id.parent.is_none() { Ok(id.clone()) } else { Err(unknown(id)) }
            }
        };
        let outer = match outer {
            Ok(outer) => outer,
            Err(refused) => return Future::ready(Err(refused)),
        };
        if !may_touch(self, &launch.rights, Action::LaunchSessionUnder, &outer) {
            return Future::ready(Err(not_yours(&outer)));
        }
        let user = launch.command.user.clone().filter(|_| self.flags.switch_user);
        let user = user.or_else(|| self.user_in(&outer));
        if !launch.rights.allow(Action::LaunchSession, user.as_deref()) {
            return Future::ready(Err(not_yours(&outer)));
        }
        let (Some(containerizer), Some([sandbox, _])) = (self.containerizer(), self.directories(&outer))
        else {
            return Future::ready(Err(unknown(&outer)));
        };
        let id = outer.child(launch.name);
        if let Err(error) = id.validate() {
            let why = format!("Invalid container id: {error}");
            return Future::ready(Err((StatusCode::BAD_REQUEST, why)));
        }
        if self.nested.0.contains_key(&id) {
            let why = format!("Container '{id}' exists already");
            return Future::ready(Err((StatusCode::ACCEPTED, why)));
        }
        let (started, runs) = Promise::new();
        let inner = Inner {
            launched: Some(started),
            session: launch.session,
            user: user.clone(),
            ..Inner::default()
        };
        self.nested.0.insert(id.clone(), inner);
        let (processes, task) = (containerizer.clone(), outer);
        let environment = ctx.blocking(move || environment_of(&processes.processes(&task)));
        let (promise, launched) = Promise::new();
        ctx.then(environment, move |agent, environment, ctx| {
            if !agent.nested.0.contains_key(&id) {
                // The person has left already.
                return;
            }
            let mut environment = environment.unwrap_or_default();
            environment.entry("PATH".to_owned()).or_insert_with(|| DEFAULT_PATH.to_owned());
            environment.insert("MESOS_DIRECTORY".to_owned(), sandbox.display().to_string());
            let own = launch.command.environment.iter().flat_map(variables);
            environment.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
            if launch.is_terminal {
                environment.insert("TERM".to_owned(), "xterm-256color".to_owned());
            }
            let config = ContainerConfig {
                id: id.clone(),
                command: launch.command,
                container: None,
                environment,
                sandbox,
                user,
                resources: Vec::new(),
                limits: Ceiling::default(),
                stdio: Some(launch.stdio),
                image: None,
                volume_images: Vec::new(),
                forked_pid: None,
            };
            let report = ctx.defer(|agent: &mut Self, report: Report, ctx| agent.nested_report(report, ctx));
            containerizer.launch(config, report);
            promise.follow(runs.map(move |runs| runs.map(|_| id)));
        });
        launched
    }

    /// Where to attach to a container.
    pub(crate) fn attachable(&self, id: &ContainerId) -> Result<Attachable, Refused> {
        if self.workload.executor_of(id.root()).is_none() {
            return Err(unknown(id));
        }
        match self.nested.0.get(id) {
            None if id.parent.is_some() => Err((StatusCode::INTERNAL_SERVER_ERROR, unknown(id).1)),
            Some(Inner { session: Some(session), .. }) => Ok(Attachable::Session(session.clone())),
            _ => Ok(Attachable::Terminal(self.workload.settings.layout.terminal(id))),
        }
    }

    /// The same for a client who will type there.
    pub(crate) fn attachable_for_input(
        &self,
        id: &ContainerId,
        rights: &Rights,
    ) -> Result<Attachable, Refused> {
        if may_touch(self, rights, Action::AttachInput, id) {
            self.attachable(id)
        } else {
            Err(not_yours(id))
        }
    }

    pub(crate) fn terminal_of_task(
        &self,
        framework_id: &FrameworkId,
        task_id: &TaskId,
        rights: &Rights,
    ) -> Result<Attachable, Refused> {
        let container = self.workload.container_of_task(framework_id, task_id);
        let container = container.ok_or_else(|| no_task(task_id))?;
        if !may_touch(self, rights, Action::AttachOutput, &container) {
            return Err(not_yours(&container));
        }
        self.attachable_for_input(&container, rights)
    }

    /// Ends the container of a session. Forgets it, unless somebody may still ask how it ended.
    pub(crate) fn end_session(&mut self, session: &Upid, is_kept: bool) {
        let is_it = |inner: &Inner| inner.session.as_ref().is_some_and(|it| it.upid() == session);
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
