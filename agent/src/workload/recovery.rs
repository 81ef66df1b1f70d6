//! A restarted agent goes on with the executors and tasks of the earlier one.
//!
//! The executors still run. Those with a driver are asked to register again; those that use HTTP subscribe again by
//! themselves. Until all have done so, or the time for it is over, the agent does not register with a master: so the
//! master learns of all tasks at once.

use std::path::PathBuf;

use api::internal::StatusUpdate;
use api::v1::task_status::Reason;
use api::v1::{ContainerId, ContainerInfo, FrameworkId, TaskId, TaskState};
use libprocess::{Time, Upid};
use tracing::info;

use super::framework::{aware, dropped};
use super::{
    Effect, Executor, ExecutorAddress, ExecutorState, Framework, FrameworkState, Workload, task_state,
};
use crate::checkpoint::ExecutorPath;
use crate::containers::{ContainerConfig, Termination};
use crate::recovery::{Past, PastExecutor, PastFramework, PastTask};

pub(super) const REBOOTED: &str = "the machine of the agent was restarted";

/// The updates of a task that an earlier agent has stored.
#[derive(Debug)]
pub(crate) struct PastUpdates {
    pub(crate) framework_id: FrameworkId,
    pub(crate) task_id: TaskId,
    pub(crate) file: PathBuf,
    /// Not acknowledged yet, oldest first.
    pub(crate) pending: Vec<StatusUpdate>,
    pub(crate) acknowledged: Vec<Vec<u8>>,
}

impl Workload {
    /// Takes over what an earlier agent has left. Returns the updates of its tasks.
    pub(crate) fn recover(&mut self, past: Past) -> Vec<PastUpdates> {
        let mut updates = Vec::new();
        self.checkpointed_resources = past.resources;
        if let Some(id) = past.info.and_then(|info| info.id) {
            self.info.id = Some(id);
        }
        self.rebooted = past.rebooted;
        self.draining = past.drain;
        self.drained_since = past.drained_since.map(Time::as_secs_f64);
        for framework in past.completed.into_iter().chain(past.frameworks) {
            self.recover_framework(framework, past.rebooted, &mut updates);
        }
        // The caller schedules the removal, because the delay has begun earlier.
        self.to_remove.extend(past.over.into_iter().map(|(path, _)| path));
        self.end_drain();
        updates
    }

    fn recover_framework(&mut self, past: PastFramework, rebooted: bool, updates: &mut Vec<PastUpdates>) {
        let Some(id) = past.info.id.clone() else { return };
        let mut framework = Framework {
            id: id.clone(),
            info: past.info,
            pid: past.pid,
            state: FrameworkState::Running,
            executors: Default::default(),
            completed_executors: Default::default(),
        };
        for executor in past.completed {
            let executor = self.completed_executor(&id, executor);
            framework.remember(executor, self.settings.flags.max_completed_executors_per_framework);
        }
        if past.executors.is_empty() {
            return self.completed.push_back(framework);
        }
        self.frameworks.insert(id.clone(), framework);
        for executor in past.executors {
            self.recover_executor(&id, executor, rebooted, updates);
        }
    }

    /// An executor that had ended.
    fn completed_executor(&self, framework_id: &FrameworkId, past: PastExecutor) -> Executor {
        let mut executor = self.as_it_was(framework_id, &past);
        executor.state = ExecutorState::Terminated;
        executor.address = None;
        for PastTask { mut task, .. } in past.tasks {
            // No update tells of the end of a task whose framework was shut down.
            if !task_state::of_task(&task).is_terminal() {
                task.state = TaskState::TaskKilled as i32;
            }
            executor.remember(task);
        }
        executor
    }

    /// An executor without its tasks.
    fn as_it_was(&self, framework_id: &FrameworkId, past: &PastExecutor) -> Executor {
        let agent_id = self.agent_id();
        let path =
            ExecutorPath { agent: &agent_id, framework: framework_id, executor: &past.info.executor_id };
        Executor {
            info: past.info.clone(),
            framework_id: framework_id.clone(),
            container_id: past.container_id.clone(),
            sandbox: self.settings.layout.sandbox(path, &past.container_id),
            state: ExecutorState::Recovering,
            address: past.address.as_deref().and_then(Upid::parse_ip).map(ExecutorAddress::Process),
            pid: None,
            for_command_task: past.for_command_task,
            checkpoint: true,
            user: None,
            queued: Default::default(),
            queued_groups: Default::default(),
            launched: Default::default(),
            terminated: Default::default(),
            completed: Default::default(),
            networks: Vec::new(),
            was_sent: true,
            sent_before_reconnect: Vec::new(),
            pending_termination: None,
        }
    }

    fn recover_executor(
        &mut self,
        framework_id: &FrameworkId,
        past: PastExecutor,
        rebooted: bool,
        updates: &mut Vec<PastUpdates>,
    ) {
        let agent_id = self.agent_id();
        let executor_id = past.info.executor_id.clone();
        let path = ExecutorPath { agent: &agent_id, framework: framework_id, executor: &executor_id };
        let (layout, container_id) = (&self.settings.layout, past.container_id.clone());
        let as_it_was = self.as_it_was(framework_id, &past);
        let Some(framework) = self.frameworks.get_mut(framework_id) else { return };
        // No task was sent to an executor that had not registered.
        let had_registered = past.address.is_some() || past.http;
        let ended = |state, message: &str| Termination {
            state: Some(state),
            reason: Some(Reason::AgentRestarted),
            message: message.to_owned(),
            ..Default::default()
        };
        let gone = aware(&framework.info, TaskState::TaskGone);
        let user = Executor::user_of(&past.info, &framework.info, self.settings.flags.switch_user);
        let pending_termination = match (had_registered, rebooted) {
            (false, false) => {
                let message = "the agent restarted before the task had reached its executor";
                Some(ended(dropped(&framework.info), message))
            }
            // A power cut may have lost the note that it had registered.
            (_, true) => Some(ended(gone, REBOOTED)),
            (true, false) => None,
        };
        let mut executor = Executor { user: user.clone(), pending_termination, ..as_it_was };
        for past in past.tasks {
            let (task_id, mut task) = (past.task.task_id.clone(), past.task);
            // The master compares this with what it has acknowledged.
            if let Some(sent) = past.pending.first() {
                task.status_update_state = Some(sent.status.state);
                task.status_update_uuid = sent.uuid.clone();
            }
            let has_ended = task_state::of_task(&task).is_terminal();
            if has_ended && past.pending.is_empty() {
                executor.remember(task);
                continue;
            }
            let tasks = if has_ended { &mut executor.terminated } else { &mut executor.launched };
            tasks.insert(task_id.clone(), task);
            updates.push(PastUpdates {
                framework_id: framework_id.clone(),
                task_id,
                file: past.file,
                pending: past.pending,
                acknowledged: past.acknowledged,
            });
        }
        let reconnect = executor.address.clone().filter(|_| !rebooted);
        let container = |id: &ContainerId, info: Option<ContainerInfo>| ContainerConfig {
            id: id.clone(),
            container: info,
            sandbox: layout.sandbox(path, id),
            user: user.clone(),
            forked_pid: Some(layout.forked_pid(path, id)),
            ..ContainerConfig::default()
        };
        let nested: Vec<_> = past.nested.into_iter().map(|it| container(&it.id, it.info)).collect();
        let container = ContainerConfig {
            command: executor.info.command.clone().unwrap_or_default(),
            resources: executor.resources().cloned().collect(),
            ..container(&container_id, executor.info.container.clone())
        };
        framework.executors.insert(executor.info.executor_id.clone(), executor);
        self.containers.insert(container_id.clone(), (framework_id.clone(), executor_id));
        if rebooted {
            return self.terminated(&container_id, Termination::default());
        }
        let containers = std::iter::once(container).chain(nested);
        self.effects.extend(containers.map(|container| Effect::Recover(Box::new(container))));
        if !had_registered {
            self.end_recovering(&container_id);
        } else if let Some(ExecutorAddress::Process(to)) = reconnect {
            self.effects.push(Effect::Reconnect { to });
        }
    }

    /// Whether executors have not come back yet, and still have time.
    pub(crate) fn is_recovering(&self) -> bool {
        self.executors().any(|(_, executor)| executor.state == ExecutorState::Recovering)
    }

    /// Asks the drivers that have not come back yet once more.
    pub(crate) fn reconnect_again(&mut self) {
        for executor in self.frameworks.values().flat_map(|framework| framework.executors.values()) {
            if let (ExecutorState::Recovering, Some(ExecutorAddress::Process(to))) =
                (executor.state, &executor.address)
            {
                self.effects.push(Effect::Reconnect { to: to.clone() });
            }
        }
    }

    /// The time to come back is over. Executors that have not done so are ended.
    pub(crate) fn recovery_timeout(&mut self) {
        let late = self.executors().filter(|(_, executor)| executor.state == ExecutorState::Recovering);
        let late: Vec<_> = late
            .map(|(framework, executor)| {
                (executor.container_id.clone(), aware(&framework.info, TaskState::TaskGone))
            })
            .collect();
        for (container_id, state) in late {
            let waited = &self.settings.flags.executor_reregistration_timeout;
            let message = format!("the executor did not come back within {waited} after the agent restarted");
            if let Some(executor) = self.executor_mut(&container_id) {
                executor.pending_termination = Some(Termination {
                    state: Some(state),
                    reason: Some(Reason::ExecutorReregistrationTimeout),
                    message,
                    ..Default::default()
                });
            }
            self.end_recovering(&container_id);
        }
    }

    fn end_recovering(&mut self, container_id: &ContainerId) {
        info!(%container_id, "ending an executor that an earlier agent had started");
        if let Some(executor) = self.executor_mut(container_id) {
            executor.state = ExecutorState::Terminating;
        }
        self.effects.push(Effect::Destroy { container_id: container_id.clone() });
    }

    /// The agent ends, but the executors of checkpointing frameworks go on. Ends the others.
    pub(crate) fn leave(&mut self) {
        let ended = self.frameworks.values().filter(|framework| !framework.checkpoint());
        let ended: Vec<_> = ended.map(|framework| framework.id.clone()).collect();
        ended.iter().for_each(|id| self.shutdown_framework(id));
    }

    /// Whether only executors run that can go on without their agent.
    pub(crate) fn may_be_left(&self) -> bool {
        self.frameworks.values().all(Framework::checkpoint)
    }
}
