//! Handles containers that wait for their images.

use mesos_api::internal::StatusUpdate;
use mesos_api::pull_progress;
use mesos_api::v1::{ContainerId, TaskState};

use super::{Effect, ExecutorState, Timeout, Workload};

impl Workload {
    /// Returns whether the container belongs to an executor that is still expected to register.
    pub(crate) fn is_registering(&self, container_id: &ContainerId) -> bool {
        self.executor_of(container_id).is_some_and(|it| it.state == ExecutorState::Registering)
    }

    /// Starts the registration timeout again, after a pull has cancelled it.
    pub(crate) fn pulled(&mut self, container_id: &ContainerId) {
        if self.is_registering(container_id) {
            let delay = *self.settings.flags.executor_registration_timeout;
            self.effects.push(Effect::After {
                delay,
                container_id: container_id.clone(),
                timeout: Timeout::Registration,
            });
        }
    }

    /// Returns the [`pull_progress`] reports for the tasks of a container's executor that do not run yet.
    pub(crate) fn pull_reports(
        &mut self,
        container_id: &ContainerId,
        progress: Option<&str>,
    ) -> Vec<StatusUpdate> {
        let Some(executor) = self.executor_of(container_id.root()) else { return Vec::new() };
        let (framework_id, executor_id) = (executor.framework_id.clone(), executor.id().clone());
        if !self.framework(&framework_id).is_some_and(|it| pull_progress::is_requested(&it.info)) {
            return Vec::new();
        }
        let waiting: Vec<_> = (executor.queued.keys().chain(executor.launched.keys()))
            .filter_map(|id| Some((id.clone(), executor.task_state(id)?)))
            .filter(|(_, state)| matches!(state, TaskState::TaskStaging | TaskState::TaskStarting))
            .collect();
        let reports = waiting.into_iter().map(|(id, state)| {
            let mut update =
                self.agent_update(&framework_id, &id, Some(executor_id.clone()), state, None, "");
            (update.uuid, update.status.uuid) = (None, None);
            update.status.message = progress.map(str::to_owned);
            update
        });
        reports.collect()
    }
}
