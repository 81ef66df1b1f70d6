//! The size of the queue, for metrics.

use mesos_api::Timestamp;
use mesos_batch_api::State;

use super::{Queue, Slot};

/// A single job counts as one task.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    /// The jobs that have not ended.
    pub(crate) jobs: usize,
    pub(crate) running: u64,
    /// The pending tasks that wait only for their turn.
    pub(crate) ready: u64,
    /// The pending tasks that are held, or that wait for a dependency or a time.
    pub(crate) blocked: u64,
}

impl Queue {
    /// Takes time linear in the number of active jobs.
    pub(crate) fn totals(&self, now: Timestamp) -> Totals {
        let mut totals = Totals { jobs: self.jobs.len(), ..Totals::default() };
        for record in self.jobs.values() {
            let n_ready = record.ready(now).len();
            totals.ready += n_ready;
            totals.blocked += record.tasks.pending.len() - n_ready;
        }
        for (_, _, state) in self.slots.values().flat_map(Slot::states) {
            *(if state == State::Pending { &mut totals.ready } else { &mut totals.running }) += 1;
        }
        totals
    }
}
