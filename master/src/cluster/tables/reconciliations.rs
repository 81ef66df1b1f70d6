//! The progress of implicit reconciliations, which are answered in batches.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use mesos_api::v1::{FrameworkId, TaskId};

use crate::cluster::records::task::TaskRecord;

/// A million updates at once would block the master for seconds and overflow the connection's buffer.
const BATCH_MAX: usize = 2_000;

/// A framework has at most one reconciliation at a time.
#[derive(Debug, Default)]
pub(crate) struct Reconciliations(BTreeMap<FrameworkId, Progress>);

#[derive(Debug, Default)]
struct Progress {
    next: TaskId,
    /// The framework requested another reconciliation while this one was running.
    repeats: bool,
}

impl Reconciliations {
    pub(crate) fn is_running(&self, id: &FrameworkId) -> bool {
        self.0.contains_key(id)
    }

    /// Makes a running reconciliation start over when it ends. Returns false if none is running.
    pub(crate) fn repeat(&mut self, id: &FrameworkId) -> bool {
        self.0.get_mut(id).map(|progress| progress.repeats = true).is_some()
    }

    /// Returns the next batch of a framework's `tasks`. Starts a reconciliation unless one is running.
    pub(crate) fn next_batch(
        &mut self,
        id: &FrameworkId,
        tasks: &OrdMap<TaskId, Arc<TaskRecord>>,
    ) -> Vec<Arc<TaskRecord>> {
        let Progress { next, repeats } = self.0.remove(id).unwrap_or_default();
        let mut tasks = tasks.range(next..);
        let batch = tasks.by_ref().take(BATCH_MAX).map(|(_, task)| task.clone()).collect();
        let rest = tasks.next().map(|(next, _)| Progress { next: next.clone(), repeats });
        if let Some(rest) = rest.or(repeats.then(Progress::default)) {
            self.0.insert(id.clone(), rest);
        }
        batch
    }

    pub(crate) fn cancel(&mut self, id: &FrameworkId) {
        self.0.remove(id);
    }
}
