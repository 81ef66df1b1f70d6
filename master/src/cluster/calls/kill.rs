//! KILL: asks an agent to kill a task. A status update reports the outcome.

use libprocess::quoted;
use mesos_api::v1::FrameworkId;
use mesos_api::v1::scheduler::call::Kill;

use crate::cluster::Cluster;

impl Cluster {
    pub(crate) fn kill(&mut self, framework_id: &FrameworkId, kill: Kill) {
        self.count("master/messages_kill_task");
        let Kill { task_id, agent_id, kill_policy } = kill;
        let Some(task) = self.task(framework_id, &task_id) else {
            // The task is unknown, so reply as for RECONCILE.
            return self.reconcile_task(framework_id, &task_id, agent_id.as_ref());
        };
        if agent_id.as_ref().is_some_and(|id| *id != task.agent_id) {
            tracing::warn!(framework = %framework_id, task = %quoted(&task_id), "ignoring a KILL: the task is on another agent");
            return;
        }
        self.send_kill(framework_id, task_id, kill_policy);
    }
}
