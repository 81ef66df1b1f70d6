//! Launches tasks: finds or starts the executor, and sends it the task once it has registered.

use std::path::Path;

use mesos_api::gpus::SharedGpu;
use mesos_api::internal::{ResourceVersionUuid, RunTaskGroupMessage};
use mesos_api::rates::Rate;
use mesos_api::secrets::{HideSecrets, unresolved};
use mesos_api::shipping;
use mesos_api::team_ids::TeamIds;
use mesos_api::v1::framework_info::capability;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{
    CommandInfo, ContainerId, ExecutorId, ExecutorInfo, FrameworkId, FrameworkInfo, Task, TaskInfo,
    TaskState, executor_info, resource,
};
use mesos_auth::admission::Needs;
use mesos_checkpoint::ExecutorPath;
use mesos_containerizer::ContainerConfig;
use tracing::{info, warn};

use super::executor::{is_batch_worker, limits};
use super::framework::dropped;
use super::{
    Admission, Effect, Executor, ExecutorEvent, ExecutorState, Framework, FrameworkState, Timeout, Workload,
    command_task, commands, environment,
};
use crate::task_log::record::{ExecutorCheckpoint, NewTask, Record};

/// The arguments of the `mesos` command that start the default executor, which runs task groups.
pub(crate) const DEFAULT_EXECUTOR_ARGUMENTS: [&str; 2] = ["executor", "default"];
pub(crate) const BATCH_WORKER_ARGUMENTS: [&str; 2] = ["executor", "batch"];

/// A request from the master to run a task.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct RunTask {
    /// The framework, with its id.
    pub framework: FrameworkInfo,
    /// The libprocess address of the framework's driver.
    pub framework_pid: Option<String>,
    pub task: TaskInfo,
    /// The versions of the agent's resources that the master used for its decision.
    pub resource_versions: Vec<ResourceVersionUuid>,
    /// Whether the master expects this task to start its executor.
    pub launch_executor: Option<bool>,
    /// See [`ContainerConfig::trusts_image_users`].
    pub trusts_image_users: bool,
    /// Selects [`ContainerConfig::team_ids`].
    pub team_number: Option<u32>,
}

/// A task or task group to launch on one executor.
struct Launch {
    framework: FrameworkInfo,
    framework_pid: Option<String>,
    tasks: Vec<TaskInfo>,
    /// `None` for a command task, whose executor the agent generates.
    executor: Option<ExecutorInfo>,
    is_group: bool,
    resource_versions: Vec<ResourceVersionUuid>,
    launch_executor: Option<bool>,
    trusts_image_users: bool,
    team_number: Option<u32>,
}

impl Workload {
    /// Handles a task launch from the master.
    pub(crate) fn run_task(&mut self, run: RunTask) {
        self.run(Launch {
            framework: run.framework,
            framework_pid: run.framework_pid,
            executor: run.task.executor.clone(),
            tasks: vec![run.task],
            is_group: false,
            resource_versions: run.resource_versions,
            launch_executor: run.launch_executor,
            trusts_image_users: run.trusts_image_users,
            team_number: run.team_number,
        });
    }

    /// Handles a task group launch from the master. The tasks are delivered to the executor atomically.
    pub(crate) fn run_task_group(&mut self, group: RunTaskGroupMessage) {
        self.run(Launch {
            framework: group.framework,
            framework_pid: None,
            executor: Some(group.executor),
            tasks: group.task_group.tasks,
            is_group: true,
            resource_versions: group.resource_version_uuids,
            launch_executor: group.launch_executor,
            trusts_image_users: group.trusts_image_users == Some(true),
            team_number: group.team_number,
        });
    }

    fn run(&mut self, mut run: Launch) {
        let Some(framework_id) = self.admit(&run.framework, &run.tasks) else { return };
        let framework = self.frameworks.get(&framework_id);
        let is_known = |task: &TaskInfo| {
            let executor = framework.and_then(|framework| framework.executor_with(&task.task_id));
            executor.is_some_and(|executor| !executor.terminated.contains_key(&task.task_id))
        };
        if let Some(known) = run.tasks.iter().find(|task| is_known(task)) {
            return warn!(task = known.task_id.as_str(), "ignoring a task that was launched already");
        }
        inject_allocation_info(&mut run);
        let Some(first) = run.tasks.first() else { return warn!("ignoring an empty task group") };
        let generated =
            command_task::executor_info(first, &self.settings.flags.launcher).filter(|_| !run.is_group);
        let for_command_task = generated.is_some();
        let Some(mut executor_info) = generated.or_else(|| run.executor.clone()) else {
            let reason = "the task has neither a command nor an executor";
            return self.refuse(&run, TaskState::TaskError, Reason::TaskInvalid, reason);
        };
        executor_info.framework_id = Some(framework_id.clone());
        if let Err(error) = executor_info.executor_id.validate() {
            let reason = format!("the executor's id is invalid: {error}");
            return self.refuse(&run, TaskState::TaskError, Reason::TaskInvalid, &reason);
        }
        if let Some(user) = self.unavailable_team_user(&run.tasks) {
            let reason = format!(
                "this agent cannot run a team's task as user `{user}`: that requires root and --switch_user. Start the \
                 agent as root, or give the team the agent's user"
            );
            return self.refuse(&run, TaskState::TaskError, Reason::TaskUnauthorized, &reason);
        }
        if let Some((reason, message)) = self.rejection_reason(
            &framework_id,
            &run.tasks,
            &run.resource_versions,
            run.launch_executor,
            &executor_info,
            for_command_task,
        ) {
            return self.refuse(&run, dropped(&run.framework), reason, &message);
        }
        self.ensure_framework(&run);
        let launch = self.start_executor(&framework_id, &executor_info, &run.tasks, for_command_task);
        let executors = self.frameworks.get_mut(&framework_id).map(|it| &mut it.executors);
        if let Some(executor) = executors.and_then(|it| it.get_mut(&executor_info.executor_id)) {
            executor.trusts_image_users |= run.trusts_image_users;
            executor.team_number = run.team_number;
        }
        self.queue(&framework_id, &executor_info, run.tasks, run.is_group, launch.is_some());
        if let Some(mut launch) = launch {
            launch.trusts_image_users = run.trusts_image_users;
            launch.team_ids = run.team_number.and_then(TeamIds::nth);
            launch.is_from_queue = run.framework.principal() == mesos_api::built_in::BATCH_PRINCIPAL;
            let (container_id, delay) =
                (launch.id.clone(), *self.settings.flags.executor_registration_timeout);
            self.effects.push(Effect::Launch(Box::new(launch)));
            self.effects.push(Effect::After { delay, container_id, timeout: Timeout::Registration });
        }
    }

    /// Rejects tasks by sending a terminal update for each.
    fn refuse(&mut self, run: &Launch, state: TaskState, reason: Reason, message: &str) {
        let Some(framework_id) = &run.framework.id else { return };
        let executor_id = run.executor.as_ref().map(|executor| executor.executor_id.clone());
        for task in &run.tasks {
            warn!(task = task.task_id.as_str(), ?reason, message, "not running a task");
            let executor_id = executor_id.clone();
            let update =
                self.agent_update(framework_id, &task.task_id, executor_id, state, Some(reason), message);
            self.effects.push(Effect::Store { update: Box::new(update), checkpoint: None, then: None });
        }
        if let (Some(executor_id), Some(true)) = (&executor_id, run.launch_executor) {
            self.executor_not_launched(framework_id, executor_id);
        }
        self.remove_framework_if_idle(framework_id);
    }

    /// Tells the master that a rejected task's executor was not launched, so that it releases the executor's
    /// resources.
    pub(super) fn executor_not_launched(&mut self, framework_id: &FrameworkId, executor_id: &ExecutorId) {
        let known = self.frameworks.get(framework_id).and_then(|f| f.executors.get(executor_id));
        if known.is_none_or(|executor| executor.state == ExecutorState::Terminated) {
            let (framework_id, executor_id) = (framework_id.clone(), executor_id.clone());
            self.effects.push(Effect::ExitedExecutor { framework_id, executor_id, status: -1 });
        }
    }

    fn ensure_framework(&mut self, run: &Launch) {
        let Some(id) = &run.framework.id else { return };
        if self.frameworks.contains_key(id) {
            return;
        }
        let framework = Framework {
            id: id.clone(),
            info: run.framework.clone(),
            pid: run.framework_pid.clone().filter(|pid| !pid.is_empty()),
            state: FrameworkState::Running,
            executors: Default::default(),
            completed_executors: Default::default(),
        };
        let agent_id = self.agent_id();
        let layout = &self.settings.layout;
        self.unschedule_gc(vec![layout.framework(&agent_id, id)]);
        self.frameworks.insert(id.clone(), framework);
    }

    /// Adds the executor and returns the container to launch for it. Returns `None` if the executor already
    /// exists.
    fn start_executor(
        &mut self,
        framework_id: &FrameworkId,
        info: &ExecutorInfo,
        first: &[TaskInfo],
        for_command_task: bool,
    ) -> Option<ContainerConfig> {
        let agent_id = self.agent_id();
        let framework = self.frameworks.get_mut(framework_id)?;
        if framework.executors.contains_key(&info.executor_id) {
            return None;
        }
        let checkpoint = framework.checkpoint();
        let container_id = ContainerId::from((self.uuids)().to_string());
        let layout = &self.settings.layout;
        let path = ExecutorPath { agent: &agent_id, framework: framework_id, executor: &info.executor_id };
        let sandbox = layout.sandbox(path, &container_id);
        let flags = &self.settings.flags;
        let task = first
            .first()
            .filter(|_| for_command_task && commands::needs_no_executor(info.container.as_ref(), flags));
        let command =
            task.and_then(|it| it.command.clone()).unwrap_or_else(|| command_of(info, &flags.launcher));
        let user = Executor::user_of(info, &framework.info, self.settings.flags.switch_user);
        let token = self.settings.key.as_ref().map(|key| {
            key.of_executor(framework_id.as_str(), info.executor_id.as_str(), &container_id.value)
        });
        let has_custom_isolators = !self.settings.flags.own_isolators.is_empty();
        let launched_for = has_custom_isolators.then(|| (framework.info.clone(), first.to_vec()).into());
        let added = self.settings.flags.hooks.environment(info, &framework.info);
        let environment = environment::of_executor(
            environment::Agent {
                id: &agent_id.value,
                upid: &self.settings.upid,
                endpoint: &self.settings.endpoint,
                flags: &self.settings.flags,
                libprocess_ip: self.settings.libprocess_ip.as_deref(),
                java_library: self.settings.java_library.as_deref(),
                token: token.as_deref(),
                added: &added,
            },
            info,
            framework_id,
            checkpoint,
            &sandbox,
        );
        // Only the container gets the values of the cluster's secrets. The executor's record is checkpointed, and
        // is sent to the next leader.
        let stored = unresolved(info.clone());
        let directories = vec![layout.executor(path)];
        info!(
            framework = framework_id.as_str(),
            executor = info.executor_id.as_str(),
            %container_id,
            "launching an executor"
        );
        framework.executors.insert(
            info.executor_id.clone(),
            Executor {
                info: stored,
                framework_id: framework_id.clone(),
                container_id: container_id.clone(),
                sandbox: sandbox.clone(),
                state: ExecutorState::Registering,
                address: None,
                pid: None,
                for_command_task,
                checkpoint,
                user: user.clone(),
                queued: Default::default(),
                queued_groups: Default::default(),
                launched: Default::default(),
                terminated: Default::default(),
                completed: Default::default(),
                networks: Vec::new(),
                was_sent: false,
                sent_before_reconnect: Vec::new(),
                early_updates: Vec::new(),
                pending_termination: None,
                privileges: Default::default(),
                trusts_image_users: false,
                team_number: None,
            },
        );
        let task = task.zip(framework.executors.get(&info.executor_id));
        let task = task.map(|(task, executor)| commands::task_config(task, executor, flags));
        self.containers.insert(container_id.clone(), (framework_id.clone(), info.executor_id.clone()));
        self.unschedule_gc(directories);
        let resources = info.resources.iter().chain(first.iter().flat_map(|task| &task.resources));
        let resources = resources.cloned().collect();
        let command = self.relay_shipped_program(command, framework_id, &container_id);
        Some(ContainerConfig {
            id: container_id,
            command,
            launched_for,
            task,
            container: info.container.clone(),
            environment,
            sandbox,
            user,
            resources,
            limits: limits(
                &info.resources,
                first.iter().map(|task| (&task.resources, &task.limits)),
                self.settings.flags.cgroups_enable_cfs,
            ),
            rates: first.iter().flat_map(|task| Rate::all_in(&task.limits)).collect(),
            shared_gpu: first.iter().find_map(|task| SharedGpu::of_labels(task.labels.as_ref())),
            is_checkpointed: checkpoint,
            is_leased: first.iter().any(|it| mesos_api::lease::is_requested(it.labels.as_ref())),
            ..ContainerConfig::default()
        })
    }

    /// Points the URI of a shipped program at this agent, if only the master can reach the scheduler.
    fn relay_shipped_program(
        &self,
        mut command: CommandInfo,
        framework_id: &FrameworkId,
        container_id: &ContainerId,
    ) -> CommandInfo {
        let is_reachable = self.framework(framework_id).is_some_and(|framework| framework.pid.is_some());
        for uri in &mut command.uris {
            if (!is_reachable || shipping::needs_relay(&uri.value))
                && let Some(digest) = shipping::digest_of(&uri.value)
            {
                let server = format!("{}/shipped/{}", self.settings.endpoint, container_id.value);
                uri.value = shipping::uri(&server, digest);
            }
        }
        command
    }

    /// Queues tasks for their executor, and sends them immediately if it is running. `starts` is set if the
    /// executor is being launched for these tasks.
    fn queue(
        &mut self,
        framework_id: &FrameworkId,
        info: &ExecutorInfo,
        tasks: Vec<TaskInfo>,
        is_group: bool,
        starts: bool,
    ) {
        let agent_id = self.agent_id();
        let Some(framework) = self.frameworks.get_mut(framework_id) else { return };
        let of_framework = framework.record();
        let Some(executor) = framework.executors.get_mut(&info.executor_id) else { return };
        if let Some(task) = tasks.iter().find(|task| executor.has(&task.task_id)) {
            warn!(task = task.task_id.as_str(), "dropping a task that its executor already has");
            return;
        }
        let ids: Vec<_> = tasks.iter().map(|task| task.task_id.clone()).collect();
        if executor.checkpoint {
            let container_id = executor.container_id.clone();
            let of_executor = starts.then(|| ExecutorCheckpoint {
                agent_id,
                container_id: container_id.clone(),
                info: executor.info.clone(),
                for_command_task: executor.for_command_task,
                team_number: executor.team_number,
                ..ExecutorCheckpoint::default()
            });
            let mut records = vec![of_framework];
            records.extend(of_executor.map(|it| Record::Executor(it.into())));
            records.extend(tasks.iter().map(|task| {
                let task = staging_task(task.clone(), framework_id, executor.for_command_task);
                Record::Task(NewTask { container_id: container_id.clone(), task }.into())
            }));
            self.effects.push(Effect::Admit(Box::new(Admission {
                records,
                container_id,
                tasks: ids.clone(),
                starts,
            })));
        }
        executor.privileges.extend(tasks.iter().flat_map(|task| Needs::of_task(task, None).privileges));
        executor.queued.extend(tasks.into_iter().map(|task| (task.task_id.clone(), task)));
        if is_group {
            executor.queued_groups.push(ids);
        }
        if !starts {
            self.effects.push(executor.resize(self.settings.flags.cgroups_enable_cfs));
        }
        // An executor whose stream is closed gets the task when it subscribes again.
        if executor.state == ExecutorState::Running && executor.address.is_some() {
            self.send_queued(framework_id, info);
        }
    }

    /// Sends an executor its queued tasks.
    pub(super) fn send_queued(&mut self, framework_id: &FrameworkId, info: &ExecutorInfo) {
        let Some(framework) = self.frameworks.get_mut(framework_id) else { return };
        let (framework_info, framework_pid) = (framework.info.clone(), framework.pid.clone());
        let Some(executor) = framework.executors.get_mut(&info.executor_id) else { return };
        let mut queued = std::mem::take(&mut executor.queued);
        for group in std::mem::take(&mut executor.queued_groups) {
            let tasks: Vec<_> = group.iter().filter_map(|id| queued.shift_remove(id)).collect();
            if tasks.is_empty() {
                continue;
            }
            for task in &tasks {
                let staging = staging_task(task.clone(), framework_id, executor.for_command_task);
                executor.launched.insert(task.task_id.clone(), staging);
            }
            executor.was_sent = true;
            let event = ExecutorEvent::LaunchGroup {
                framework: Box::new(framework_info.clone()),
                executor: Box::new(executor.info.clone()),
                tasks,
            };
            self.effects.extend(
                executor.notification(event).map(|tell| Effect::ExecutorNotification(Box::new(tell))),
            );
        }
        for (id, task) in queued {
            let event = ExecutorEvent::Launch {
                framework: Box::new(framework_info.clone()),
                framework_pid: framework_pid.clone(),
                task: Box::new(task.clone()),
            };
            executor.launched.insert(id, staging_task(task, framework_id, executor.for_command_task));
            executor.was_sent = true;
            self.effects.extend(
                executor.notification(event).map(|tell| Effect::ExecutorNotification(Box::new(tell))),
            );
        }
    }

    /// Unschedules directories that are needed again from garbage collection.
    fn unschedule_gc(&mut self, paths: Vec<std::path::PathBuf>) {
        let paths: Vec<_> = paths.into_iter().filter(|path| self.to_remove.remove(path.as_path())).collect();
        if !paths.is_empty() {
            self.effects.push(Effect::UnscheduleGc { paths });
        }
    }
}

/// Injects allocation info into resources. Old masters do not send it, but then the framework has only one
/// role.
#[allow(deprecated)] // Such frameworks set `role`.
fn inject_allocation_info(run: &mut Launch) {
    if super::framework::is_capable_of(&run.framework, capability::Type::MultiRole) {
        return;
    }
    let role = run.framework.role.clone().unwrap_or_else(|| "*".to_owned());
    let executors = run.tasks.iter_mut().filter_map(|task| task.executor.as_mut()).chain(&mut run.executor);
    let of_executors: Vec<_> = executors.flat_map(|executor| &mut executor.resources).collect();
    for resource in of_executors {
        resource.allocation_info.get_or_insert_with(|| resource::AllocationInfo { role: Some(role.clone()) });
    }
    for resource in run.tasks.iter_mut().flat_map(|task| &mut task.resources) {
        resource.allocation_info.get_or_insert_with(|| resource::AllocationInfo { role: Some(role.clone()) });
    }
}

/// Returns the command that starts an executor. The default executor and the batch worker are subcommands of `launcher`.
fn command_of(info: &ExecutorInfo, launcher: &Path) -> CommandInfo {
    let own = info.command.clone().unwrap_or_default();
    let (arguments, rest) = match info.r#type() {
        executor_info::Type::Default => (DEFAULT_EXECUTOR_ARGUMENTS, CommandInfo::default()),
        _ if is_batch_worker(info) => (BATCH_WORKER_ARGUMENTS, own),
        _ => return own,
    };
    let launcher = launcher.display().to_string();
    let words = std::iter::once(launcher.clone()).chain(arguments.map(str::to_owned));
    CommandInfo { shell: Some(false), value: Some(launcher), arguments: words.collect(), ..rest }
}

/// Converts a `TaskInfo` to a `Task` in state `TASK_STAGING`.
pub(crate) fn staging_task(task: TaskInfo, framework_id: &FrameworkId, of_command_executor: bool) -> Task {
    let executor_command = task.executor.as_ref().and_then(|executor| executor.command.as_ref());
    let user = task.command.as_ref().or(executor_command).and_then(|command| command.user.clone());
    Task {
        executor_id: task.executor.map(|executor| executor.executor_id).filter(|_| !of_command_executor),
        framework_id: framework_id.clone(),
        state: TaskState::TaskStaging as i32,
        name: task.name,
        task_id: task.task_id,
        agent_id: task.agent_id,
        resources: task.resources,
        labels: task.labels,
        discovery: task.discovery.map(Box::new),
        container: task.container.map(|it| Box::new(it.without_secrets())),
        health_check: task.health_check.map(|it| Box::new(it.without_secrets())),
        kill_policy: task.kill_policy,
        limits: task.limits,
        user,
        ..Default::default()
    }
}
