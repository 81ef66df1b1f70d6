//! The problems that a scheduler has reported. See [`mesos_api::problems`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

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
    ///
    /// A service that is listed gets no further grace period, so it stays listed until it has recovered.
    pub(crate) fn replace(&mut self, problems: Vec<WorkloadProblem>, now: Time) -> bool {
        let key = |it: &WorkloadProblem| (it.service.clone(), it.condition, it.progress);
        let known: BTreeMap<_, _> = self.problems.iter().map(|(it, since)| (key(it), *since)).collect();
        let is_due = |(it, since): &&(WorkloadProblem, Time)| {
            it.happened_at.is_none()
                && now >= *since + Duration::from_secs(it.grace_secs.min(u32::MAX.into()))
        };
        let listed = BTreeSet::from_iter(self.problems.iter().filter(is_due).map(|(it, _)| &it.service));
        let with_start = |mut problem: WorkloadProblem| {
            let since = known.get(&key(&problem)).copied().unwrap_or(now);
            if listed.contains(&problem.service) {
                problem.grace_secs = 0;
            }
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

    #[test]
    fn a_listed_service_gets_no_grace_period_until_it_has_recovered() {
        let mut report = Report::default();
        let mut grace_at = |secs, condition: Option<Condition>| {
            let problem = |it| WorkloadProblem::new("/db".to_owned(), it, "is down", String::new());
            let problems = condition.map(|it| WorkloadProblem { grace_secs: 8, ..problem(it) });
            report.replace(Vec::from_iter(problems), Time::default() + Duration::from_secs(secs));
            report.problems.first().map(|(it, _)| it.grace_secs)
        };
        assert_eq!(grace_at(0, Some(Condition::AgentAbsent)), Some(8));
        assert_eq!(grace_at(9, Some(Condition::Waiting)), Some(0));
        assert_eq!(grace_at(10, Some(Condition::Degraded)), Some(0));
        assert_eq!(grace_at(11, None), None);
        assert_eq!(grace_at(12, Some(Condition::Waiting)), Some(8));
    }
}
