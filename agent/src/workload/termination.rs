//! Handles container launch and termination. Removes terminated executors and idle frameworks once their
//! updates are acknowledged.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{ContainerId, FrameworkId, NetworkInfo, TaskResourceLimitation, TaskState};
use mesos_checkpoint::ExecutorPath;
use mesos_containerizer::Termination;
use tracing::info;

use super::framework::{dropped, state_or_lost};
use super::{Effect, ExecutorState, FrameworkState, Workload, history, launch};
use crate::task_log::record::{Completed, Record};
use crate::task_state::COMPLETED_FRAMEWORKS_MAX;

impl Workload {
    /// Records the PID and networks of a launched container.
    pub(crate) fn forked(&mut self, container_id: &ContainerId, pid: u32, networks: Vec<NetworkInfo>) {
        if let Some(executor) = self.executor_mut(container_id) {
            executor.pid = Some(pid);
            executor.networks = networks;
        }
    }

    /// Handles a container that terminated or failed to launch.
    pub(crate) fn terminated(&mut self, container_id: &ContainerId, mut termination: Termination) {
        self.apply_early_updates(container_id);
        self.command_terminated(container_id, &mut termination);
        let Some((framework, executor_id)) = self.framework_mut(container_id) else { return };
        let (framework_id, sends_updates) =
            (framework.id.clone(), framework.state == FrameworkState::Running);
        let (never_ran, gone) =
            (dropped(&framework.info), state_or_lost(&framework.info, TaskState::TaskGone));
        let Some(executor) = framework.executors.get_mut(&executor_id) else { return };
        info!(
            %container_id,
            executor = executor_id.as_str(),
            message = termination.message,
            "executor terminated"
        );
        executor.state = ExecutorState::Terminated;
        executor.address = None;
        let pending = executor.pending_termination.take().unwrap_or_default();
        let for_command_task = executor.for_command_task;
        let tasks: Vec<_> = executor.launched.keys().chain(executor.queued.keys()).cloned().collect();
        if sends_updates {
            let state = termination.state.or(pending.state).unwrap_or(TaskState::TaskFailed);
            let state = match state {
                TaskState::TaskDropped => never_ran,
                TaskState::TaskGone => gone,
                state => state,
            };
            let reason = termination.reason.or(pending.reason).unwrap_or(Reason::ExecutorTerminated);
            if termination.reason.is_none() && reason == Reason::AgentRestarted {
                // How the container was cleaned up says nothing about its tasks. It may never have been created.
                termination.message.clear();
            }
            let messages = [pending.message.as_str(), termination.message.as_str()];
            let messages: Vec<_> = messages.into_iter().filter(|message| !message.is_empty()).collect();
            let message =
                if messages.is_empty() { "the executor terminated".to_owned() } else { messages.join("; ") };
            for task_id in tasks {
                let executor_id = Some(executor_id.clone());
                let mut update =
                    self.agent_update(&framework_id, &task_id, executor_id, state, Some(reason), &message);
                if !termination.limited_resources.is_empty() {
                    let resources = termination.limited_resources.clone();
                    update.status.limitation = Some(TaskResourceLimitation { resources });
                }
                self.store(update, None);
            }
        } else {
            // No updates are sent, so no acknowledgements will come.
            executor.terminated.clear();
            for (_, mut task) in std::mem::take(&mut executor.launched) {
                task.state = TaskState::TaskKilled as i32;
                executor.remember(task);
            }
            for (_, task) in std::mem::take(&mut executor.queued) {
                let mut task = launch::staging_task(task, &framework_id, for_command_task);
                task.state = TaskState::TaskKilled as i32;
                executor.remember(task);
            }
        }
        if sends_updates && !for_command_task {
            self.effects.push(Effect::ExitedExecutor {
                framework_id,
                executor_id,
                status: termination.status.unwrap_or(-1),
            });
        }
        self.remove_executor_if_done(container_id);
    }

    /// Applies the updates of an executor that exited before it reregistered, so that a finished task is not reported as
    /// failed.
    fn apply_early_updates(&mut self, container_id: &ContainerId) {
        let Some(executor) = self.executor_mut(container_id) else { return };
        let (updates, from) = (std::mem::take(&mut executor.early_updates), executor.address.clone());
        for update in updates {
            if self.frameworks.get(&update.framework_id).is_some_and(|it| it.state == FrameworkState::Running)
            {
                self.store(update, from.clone());
            }
        }
    }

    /// Removes a terminated executor once all its updates are acknowledged.
    pub(super) fn remove_executor_if_done(&mut self, container_id: &ContainerId) {
        let (agent_id, terminating) = (self.agent_id(), self.terminating);
        let at_most = self.settings.flags.max_completed_executors_per_framework;
        let Some((framework, executor_id)) = self.framework_mut(container_id) else { return };
        let ignores_acknowledgements = terminating || framework.state == FrameworkState::Terminating;
        let is_finished = framework.executors.get(&executor_id).is_some_and(|e| {
            e.state == ExecutorState::Terminated && (e.is_idle() || ignores_acknowledgements)
        });
        if !is_finished {
            return;
        }
        let Some(mut executor) = framework.executors.remove(&executor_id) else { return };
        for (_, task) in std::mem::take(&mut executor.terminated) {
            executor.remember(task);
        }
        let framework_id = framework.id.clone();
        let (sandbox, checkpoint) = (executor.sandbox.clone(), executor.checkpoint);
        let bytes = history::executor_bytes(&executor);
        framework.remember(executor, at_most);
        self.history_grew(bytes);
        self.containers.remove(container_id);
        let layout = &self.settings.layout;
        let path = ExecutorPath { agent: &agent_id, framework: &framework_id, executor: &executor_id };
        let paths = vec![sandbox, layout.executor(path)];
        if checkpoint {
            let record = Completed { container_id: container_id.clone(), time: self.now };
            self.effects.push(Effect::Record(Record::Completed(record)));
            self.effects.push(Effect::AcknowledgeExit { container_id: container_id.clone() });
        }
        self.schedule_removal(paths);
        self.remove_framework_if_idle(&framework_id);
    }

    /// Removes a framework that has no executors here.
    pub(super) fn remove_framework_if_idle(&mut self, framework_id: &FrameworkId) {
        if !self.frameworks.get(framework_id).is_some_and(|framework| framework.executors.is_empty()) {
            return;
        }
        let Some(framework) = self.frameworks.remove(framework_id) else { return };
        let (agent_id, layout) = (self.agent_id(), &self.settings.layout);
        let paths = vec![layout.framework(&agent_id, framework_id)];
        // If the framework was completed here before, merge both entries.
        let mut framework = framework;
        if let Some(at) = self.completed.iter().position(|known| known.id == *framework_id)
            && let Some(before) = self.completed.remove(at)
        {
            let at_most = self.settings.flags.max_completed_executors_per_framework;
            let now = std::mem::replace(&mut framework.completed_executors, before.completed_executors);
            for executor in now {
                framework.remember(executor, at_most);
            }
        }
        if self.completed.len() == COMPLETED_FRAMEWORKS_MAX {
            self.completed.pop_front();
        }
        self.completed.push_back(framework);
        self.schedule_removal(paths);
        self.finish_drain();
    }

    fn schedule_removal(&mut self, paths: Vec<PathBuf>) {
        let paths: Vec<Arc<Path>> = paths.into_iter().map(Arc::from).collect();
        self.to_remove.extend(paths.iter().cloned());
        self.effects.push(Effect::ScheduleGc { paths });
    }

    /// Records that a directory was garbage collected and can no longer be unscheduled.
    pub(crate) fn collected(&mut self, path: &Path) {
        self.to_remove.remove(path);
    }
}
