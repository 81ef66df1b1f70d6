//! The problems that a scheduler has reported. See [`mesos_api::problems`].

use std::collections::BTreeMap;
use std::sync::Arc;

use libprocess::Time;
use mesos_api::problems::WorkloadProblem;

/// Requests without a response after which a scheduler is unresponsive. Unlike a duration, the count excludes stalls of
/// the master.
const UNANSWERED_MAX: u32 = 8;

/// The latest report of a connected scheduler.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Each problem with the monotonic time since which it has been reported without progress.
    pub problems: Arc<Vec<(WorkloadProblem, Time)>>,
    n_unanswered: u32,
    /// Whether the scheduler has answered this leader at least once.
    pub is_received: bool,
}

impl Report {
    /// Returns whether the scheduler has stopped answering.
    pub fn is_stale(&self) -> bool {
        self.n_unanswered > UNANSWERED_MAX
    }

    /// Returns whether a request is unanswered.
    pub fn is_awaited(&self) -> bool {
        self.n_unanswered > 0
    }

    /// Counts a request. Returns whether the views change.
    pub(crate) fn count_request(&mut self) -> bool {
        self.n_unanswered = self.n_unanswered.saturating_add(1);
        self.n_unanswered == UNANSWERED_MAX + 1
    }

    /// Replaces the problems. Returns whether the views change.
    pub(crate) fn replace(&mut self, problems: Vec<WorkloadProblem>, now: Time) -> bool {
        let key = |it: &WorkloadProblem| (it.service.clone(), it.condition, it.progress);
        let known: BTreeMap<_, _> = self.problems.iter().map(|(it, since)| (key(it), *since)).collect();
        let with_start = |problem: WorkloadProblem| {
            let since = known.get(&key(&problem)).copied().unwrap_or(now);
            (problem, since)
        };
        let problems: Arc<Vec<_>> = Arc::new(problems.into_iter().map(with_start).collect());
        let has_changed = self.is_stale() || !self.is_received || problems != self.problems;
        *self = Report { problems, n_unanswered: 0, is_received: true };
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mesos_api::problems::Condition;

    use super::*;

    #[test]
    fn a_problem_keeps_its_start_until_there_is_progress() {
        let at = |secs| Time::default() + Duration::from_secs(secs);
        let waiting = |detail: &str, progress| {
            let service = "/web".to_owned();
            vec![WorkloadProblem {
                progress,
                ..WorkloadProblem::new(service, Condition::Waiting, "waits", detail.to_owned())
            }]
        };
        let mut report = Report::default();
        assert!(report.replace(waiting("ports", 0), at(1)));
        assert!(!report.replace(waiting("ports", 0), at(2)));
        assert!(report.replace(waiting("constraints", 0), at(3)));
        assert_eq!(report.problems[0].1, at(1));
        assert!(report.replace(waiting("constraints", 1), at(4)));
        assert_eq!(report.problems[0].1, at(4));
    }
}
