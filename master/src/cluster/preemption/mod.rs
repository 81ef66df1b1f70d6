//! Preemption: takes resources back from running tasks. Every victim goes through [`Cluster::preempt`].
//!
//! [Preemptible](mesos_api::preemptible) tasks give way to any other task (`room.rs`). With `--preemption`, other tasks also
//! give way to a quota guarantee (`guarantees.rs`, `victims.rs`).

mod guarantees;
mod room;
mod victims;

use std::time::Duration;

use libprocess::quoted;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{DurationInfo, FrameworkId, KillPolicy, TaskId, TaskState, TaskStatus};

use crate::cluster::Cluster;
use crate::cluster::effect::{Effect, Timeout};

/// How long after its grace period a preemptible task may take to return its outputs.
const LAST_SAVE_TIME: Duration = Duration::from_secs(15);

impl Cluster {
    /// Makes a task give way. `cause` completes the words "Preempted for".
    fn preempt(&mut self, framework_id: &FrameworkId, task_id: &TaskId, cause: &str) {
        let Some(framework) = self.frameworks.get(framework_id) else { return };
        let Some(task) = framework.tasks.get(task_id).cloned() else { return };
        let Some(label) = task.preemptible() else {
            self.record_preemption(framework_id, task_id, cause);
            return self.send_kill(framework_id, task_id.clone(), None);
        };
        let mut gang = vec![task];
        if label.n_tasks > 1 {
            let members = framework.tasks.values().filter(|other| other.preemptible() == Some(label));
            gang = members.cloned().collect();
        }
        for task in gang.iter().filter(|task| task.holds_resources()) {
            self.record_preemption(framework_id, &task.task_id, cause);
            let (state, reason) = (TaskState::TaskKilling, Reason::ContainerPreempted);
            self.forward(self.master_update(framework_id, task, state, reason, preempted_for(cause)));
            let after = Duration::from_secs(label.grace_secs) + LAST_SAVE_TIME;
            self.push(Effect::Delay {
                after,
                then: Timeout::Grace(framework_id.clone(), task.task_id.clone()),
            });
        }
    }

    fn record_preemption(&mut self, framework_id: &FrameworkId, task_id: &TaskId, cause: &str) {
        tracing::info!(framework = %framework_id, task = %quoted(task_id), cause, "preempting a task");
        self.count("master/tasks_preempted");
        self.preemptions.record((framework_id.clone(), task_id.clone()), cause.to_owned());
    }

    /// Kills a preempted task that has not stopped by itself.
    pub(crate) fn grace_timed_out(&mut self, framework_id: &FrameworkId, task_id: TaskId) {
        if self.task(framework_id, &task_id).is_some_and(|task| task.holds_resources()) {
            let at_once = KillPolicy { grace_period: Some(DurationInfo { nanoseconds: 0 }) };
            self.send_kill(framework_id, task_id, Some(at_once));
        }
    }

    /// Adds the cause of a preemption to a task's status. The agent knows only that the task was killed.
    pub(crate) fn explain_preemption(&self, framework_id: &FrameworkId, status: &mut TaskStatus) {
        if matches!(status.state(), TaskState::TaskKilling | TaskState::TaskKilled)
            && let Some(cause) = self.preemptions.cause(&(framework_id.clone(), status.task_id.clone()))
        {
            status.set_reason(Reason::ContainerPreempted);
            status.message = Some(preempted_for(cause));
        }
    }
}

fn preempted_for(cause: &str) -> String {
    format!("Preempted for {cause}")
}
