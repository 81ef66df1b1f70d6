//! The size of the queue, for metrics.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use mesos_batch_api::State;

use super::Queue;

/// A single job counts as one task.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    /// The jobs that have not ended.
    pub(crate) jobs: u64,
    pub(crate) running: u64,
    /// The pending tasks that wait only for their turn.
    pub(crate) ready: u64,
    /// The pending tasks that are held, or that wait for a dependency or a time.
    pub(crate) blocked: u64,
    /// How often the tasks of these jobs were started again.
    pub(crate) restarts: u64,
}

impl Queue {
    /// Returns the totals of each role that has jobs. Takes time linear in the number of active jobs.
    pub(crate) fn totals(&self, now: Timestamp) -> BTreeMap<&str, Totals> {
        let mut by_role = BTreeMap::<_, Totals>::new();
        for record in self.jobs.values() {
            let (totals, n_ready) =
                (by_role.entry(&*record.job.spec.role).or_default(), record.ready(now).len());
            totals.jobs += 1;
            totals.restarts += record.tasks.restarts.sum();
            totals.ready += n_ready;
            totals.blocked += record.tasks.pending.len() - n_ready;
        }
        for slot in self.slots.values() {
            let Some(record) = self.jobs.get(&slot.job) else { continue };
            let totals = by_role.entry(&*record.job.spec.role).or_default();
            for (_, _, state) in slot.states() {
                *(if state == State::Pending { &mut totals.ready } else { &mut totals.running }) += 1;
            }
        }
        by_role
    }
}
