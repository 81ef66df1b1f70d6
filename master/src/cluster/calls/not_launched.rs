//! Logs an operation's rejected tasks in one line. There may be thousands, usually with the same reason.

use libprocess::quoted;
use mesos_api::v1::{FrameworkId, TaskInfo};

#[derive(Default)]
pub(super) struct RejectedTasks {
    n_tasks: usize,
    /// The ID of the first rejected task, and the reason.
    first: String,
}

impl RejectedTasks {
    pub(super) fn record(&mut self, task: &TaskInfo, why: &str) {
        if self.n_tasks == 0 {
            self.first = format!("{}: {why}", quoted(&task.task_id));
        }
        self.n_tasks += 1;
    }

    pub(super) fn log(&self, framework_id: &FrameworkId) {
        let RejectedTasks { n_tasks, first } = self;
        if *n_tasks > 0 {
            tracing::info!(framework = %framework_id, n_tasks, first, "tasks not launched");
        }
    }
}
