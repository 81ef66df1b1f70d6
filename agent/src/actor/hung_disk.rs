//! Drops the launches that a hung disk blocks, so that their frameworks can use other agents.

use libprocess::Context;

use super::Agent;
use crate::status_updates::TaskKey;
use crate::workload::{Effect, ExecutorEvent};

impl Agent {
    /// Drops every task that has not reached its executor.
    ///
    /// The updates are sent before they are checkpointed, and again afterwards. That is safe, because a restarted
    /// agent never delivers a task either.
    pub(super) fn drop_pending_launches(&mut self, ctx: &mut Context<Self>) {
        self.launch_queued_tasks(ctx);
        let undelivered = std::mem::take(&mut self.undelivered);
        for update in self.act(ctx, |workload| workload.drop_pending_launches(&undelivered)) {
            tracing::warn!(task = update.status.task_id.as_str(), "dropping a task: the disk is hung");
            self.forward(vec![update], ctx);
        }
    }
}

/// Returns the tasks that `effect` sends to an executor.
pub(super) fn delivered_by(effect: &Effect) -> Vec<TaskKey> {
    let Effect::ExecutorNotification(notification) = effect else { return Vec::new() };
    let tasks = match &notification.event {
        ExecutorEvent::Launch { task, .. } => std::slice::from_ref(&**task),
        ExecutorEvent::LaunchGroup { tasks, .. } => tasks.as_slice(),
        _ => &[],
    };
    let framework_id = &notification.framework_id;
    tasks
        .iter()
        .map(|task| TaskKey { framework_id: framework_id.clone(), task_id: task.task_id.clone() })
        .collect()
}
