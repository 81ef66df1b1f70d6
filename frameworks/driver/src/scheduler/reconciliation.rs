//! Periodic task reconciliation. See "Task Reconciliation" in Apache Mesos's `docs/reconciliation.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use mesos_api::v1::{AgentId, TaskId};

use super::{Scheduler, SchedulerCalls};

/// The maximum number of tasks in one `RECONCILE` call.
const BATCH_SIZE: usize = 1_000;
/// The pause between batches, which lets the scheduler handle other events.
const BATCH_PAUSE: Duration = Duration::from_millis(50);

/// When the driver calls [`Scheduler::reconcile`].
///
/// The first round runs right after each registration or reregistration. Later rounds follow with exponential backoff.
///
/// A new leader does not answer for a task until the task's agent has reregistered or is marked unreachable. Between
/// rounds, the driver therefore reconciles every task whose launch, kill or reconciliation has not been followed by a
/// status update: within 4 s, and immediately when an agent is lost.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use mesos_api::v1::TaskId;
/// use mesos_driver::{ReconciliationSchedule, Scheduler, SchedulerCalls};
///
/// struct Tracker {
///     launched: Vec<TaskId>,
/// }
///
/// impl Scheduler for Tracker {
///     const RECONCILIATION: Option<ReconciliationSchedule> =
///         Some(ReconciliationSchedule::every(Duration::from_secs(15)));
///
///     fn reconcile(&mut self, calls: &mut SchedulerCalls<'_, Self>) {
///         calls.reconcile_tasks(self.launched.iter().map(|id| (id.clone(), None)).collect());
///     }
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReconciliationSchedule {
    /// The interval between the first and the second round. Doubles after each round.
    pub first_interval: Duration,
    /// The upper bound of the doubling.
    pub max_interval: Duration,
}

impl ReconciliationSchedule {
    /// Backs off from 5 seconds to 10 minutes. Suits long-running schedulers with many tasks.
    pub const BACKOFF: ReconciliationSchedule = ReconciliationSchedule {
        first_interval: Duration::from_secs(5),
        max_interval: Duration::from_mins(10),
    };

    /// A fixed interval. Suits short runs, which must notice a lost launch soon.
    pub const fn every(interval: Duration) -> ReconciliationSchedule {
        ReconciliationSchedule { first_interval: interval, max_interval: interval }
    }

    /// The interval that follows round number `round`, counted from 0.
    pub(super) fn interval_after(self, round: u32) -> Duration {
        self.first_interval.saturating_mul(2u32.saturating_pow(round)).min(self.max_interval)
    }
}

/// The tasks that have had no status update since they were last launched, killed or reconciled.
#[derive(Default)]
pub(super) struct UnconfirmedTasks {
    recent: BTreeMap<TaskId, Option<AgentId>>,
    /// Added before the last call of `take_overdue`.
    older: BTreeMap<TaskId, Option<AgentId>>,
}

impl UnconfirmedTasks {
    /// The interval between calls of `take_overdue`.
    pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(2);

    pub(super) fn insert(&mut self, task: TaskId, agent: Option<AgentId>) {
        self.older.remove(&task);
        self.recent.insert(task, agent);
    }

    pub(super) fn confirm(&mut self, task: &TaskId) {
        self.recent.remove(task);
        self.older.remove(task);
    }

    /// Removes the tasks that were already unconfirmed at the previous call.
    pub(super) fn take_overdue(&mut self) -> Vec<(TaskId, Option<AgentId>)> {
        std::mem::replace(&mut self.older, std::mem::take(&mut self.recent)).into_iter().collect()
    }

    pub(super) fn take_all(&mut self) -> Vec<(TaskId, Option<AgentId>)> {
        let UnconfirmedTasks { recent, older } = std::mem::take(self);
        older.into_iter().chain(recent).collect()
    }
}

impl<S: Scheduler> SchedulerCalls<'_, S> {
    /// Explicit reconciliation: asks for the states of `tasks`, in batches of 1,000 that are 50 ms apart. The states
    /// arrive as status updates. Unlike [`reconcile`](Self::reconcile), sends nothing if `tasks` is empty.
    ///
    /// Pass only tasks whose launch was already sent. The master reports any other task as lost or unknown.
    pub fn reconcile_tasks(&mut self, tasks: Vec<(TaskId, Option<AgentId>)>) {
        self.send_batches(batches(tasks).into_iter());
    }

    /// [`reconcile_tasks`](Self::reconcile_tasks), followed by implicit reconciliation, which also reports the tasks
    /// that the master knows and the scheduler does not.
    pub fn reconcile_all(&mut self, tasks: Vec<(TaskId, Option<AgentId>)>) {
        let mut batches = batches(tasks);
        batches.push(Vec::new());
        self.send_batches(batches.into_iter());
    }

    fn send_batches(&mut self, mut batches: std::vec::IntoIter<Vec<(TaskId, Option<AgentId>)>>) {
        let Some(batch) = batches.next() else { return };
        self.reconcile(batch);
        match batches.as_slice().first().map(Vec::is_empty) {
            Some(false) => self.after(BATCH_PAUSE, move |_, calls| calls.send_batches(batches)),
            // The implicit request needs no pause.
            Some(true) => self.send_batches(batches),
            None => {}
        }
    }
}

/// Splits `tasks` into batches. No batch is empty, because an empty request means implicit reconciliation.
fn batches<T: Clone>(tasks: Vec<T>) -> Vec<Vec<T>> {
    tasks.chunks(BATCH_SIZE).map(<[T]>::to_vec).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_doubles_up_to_the_maximum() {
        let secs = |round| ReconciliationSchedule::BACKOFF.interval_after(round).as_secs();
        assert_eq!([0, 1, 2, 6, 7, u32::MAX].map(secs), [5, 10, 20, 320, 600, 600]);
    }

    #[test]
    fn a_fixed_interval_does_not_grow() {
        let interval = Duration::from_secs(15);
        assert_eq!(ReconciliationSchedule::every(interval).interval_after(3), interval);
    }

    #[test]
    fn batches_are_bounded_and_never_empty() {
        let sizes = |n_tasks| batches(vec![0; n_tasks]).iter().map(Vec::len).collect::<Vec<_>>();
        assert_eq!(sizes(0), [0; 0]);
        assert_eq!(sizes(1_000), [1_000]);
        assert_eq!(sizes(2_001), [1_000, 1_000, 1]);
    }
}
