//! Drains the agent: kills its tasks with their grace periods, and rejects new tasks until none are left.

use mesos_api::v1::framework_info::capability;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{DrainConfig, DurationInfo, FrameworkId, KillPolicy, TaskId, TaskState, TaskStatus};
use mesos_checkpoint::Write;
use tracing::info;

use super::framework::is_capable_of;
use super::{Effect, Workload};
use crate::task_state;

impl Workload {
    /// Starts or updates a drain. The master may repeat the request.
    pub(crate) fn drain(&mut self, config: DrainConfig) {
        if self.frameworks.is_empty() {
            return;
        }
        if self.draining.as_ref() != Some(&config) {
            info!("draining");
            let file = self.settings.layout.drain_config(&self.agent_id());
            self.effects.push(Effect::Write(Write::message(file, &config).durable()));
        }
        self.draining = Some(config);
        self.drained_since.get_or_insert(self.now);
        let grace = config.max_grace_period;
        let kills: Vec<(FrameworkId, TaskId, Option<KillPolicy>)> = self
            .executors()
            .flat_map(|(framework, executor)| {
                let queued = executor.queued.values().map(|task| (&task.task_id, task.kill_policy));
                let launched = executor.launched.values().map(|task| (&task.task_id, task.kill_policy));
                let both = queued.chain(launched);
                both.map(|(id, policy)| (framework.id.clone(), id.clone(), shortened(policy, grace)))
            })
            .collect();
        for (framework_id, task_id, policy) in kills {
            self.kill_task(&framework_id, &task_id, policy);
        }
    }

    /// Accepts tasks again. The drain has already killed the current tasks, so they still terminate with its reason.
    pub(crate) fn cancel_drain(&mut self) {
        if self.draining.is_some() {
            info!("the drain is cancelled");
            self.drained_tasks = self.tasks().map(|task| (task.framework_id, task.task_id)).collect();
            self.end_drain();
        }
    }

    /// Finishes the drain once no framework is left, so that the agent accepts tasks again.
    pub(super) fn finish_drain(&mut self) {
        if self.frameworks.is_empty() && self.draining.is_some() {
            info!("drained");
            self.end_drain();
        }
    }

    fn end_drain(&mut self) {
        (self.draining, self.drained_since) = (None, None);
        let path = self.settings.layout.drain_config(&self.agent_id());
        self.effects.push(Effect::Write(Write::Remove { path }.durable()));
    }

    /// Sets `REASON_AGENT_DRAINING` on a kill update during a drain. With `mark_gone`, also turns
    /// `TASK_KILLED` into `TASK_GONE_BY_OPERATOR` for partition-aware frameworks.
    pub(super) fn apply_drain_reason(&self, framework_id: &FrameworkId, status: &mut TaskStatus) {
        let state = task_state::of(status);
        let is_drained = || {
            self.draining.is_some()
                || self.drained_tasks.contains(&(framework_id.clone(), status.task_id.clone()))
        };
        if !matches!(state, TaskState::TaskKilling | TaskState::TaskKilled) || !is_drained() {
            return;
        }
        status.reason = Some(Reason::AgentDraining as i32);
        let framework = self.frameworks.get(framework_id);
        let is_aware = framework
            .is_some_and(|framework| is_capable_of(&framework.info, capability::Type::PartitionAware));
        if self.draining.is_some_and(|it| it.mark_gone()) && is_aware && state == TaskState::TaskKilled {
            status.state = TaskState::TaskGoneByOperator as i32;
        }
    }
}

/// Returns a kill policy override if the drain's maximum grace period is shorter than the task's.
fn shortened(policy: Option<KillPolicy>, most: Option<DurationInfo>) -> Option<KillPolicy> {
    let own = policy.and_then(|policy| policy.grace_period);
    let is_less = most.is_some_and(|most| own.is_none_or(|own| most.nanoseconds < own.nanoseconds));
    is_less.then_some(KillPolicy { grace_period: most })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_can_only_shorten_the_grace_period_of_a_task() {
        let of = |nanoseconds| DurationInfo { nanoseconds };
        let policy = |nanoseconds| Some(KillPolicy { grace_period: Some(of(nanoseconds)) });
        assert_eq!(shortened(policy(5), Some(of(3))), policy(3));
        assert_eq!(shortened(None, Some(of(3))), policy(3));
        assert_eq!(shortened(policy(2), Some(of(3))), None);
        assert_eq!(shortened(policy(2), None), None);
    }
}
