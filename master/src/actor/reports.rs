//! Polls schedulers for the problems of their apps. See [`mesos_api::problems`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use imbl::OrdMap;
use libprocess::{Context, Message, Time, Upid};
use mesos_api::problems::{ProblemReport, ProblemRequest, WorkloadProblem, reported_workloads};
use mesos_api::v1::FrameworkId;

use super::Master;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Requests without a response after which a scheduler is unresponsive. Unlike a duration, the count excludes stalls of
/// the master.
const UNANSWERED_MAX: u32 = 8;
/// The maximum size of an encoded report. Every [bounded](ProblemReport::bounded) report is smaller.
const REPORT_BYTES_MAX: usize = 4 << 20;
/// The maximum number of agents in a request. Right after a failover, all agents are absent.
const ABSENT_AGENTS_MAX: usize = 1000;

/// The latest report of a connected scheduler.
#[derive(Debug, Clone, Default)]
pub(crate) struct Report {
    /// Each problem with the monotonic time since which it has been reported without progress.
    pub(crate) problems: Arc<Vec<(WorkloadProblem, Time)>>,
    n_unanswered: u32,
    /// Whether the scheduler has answered this leader at least once.
    pub(crate) is_received: bool,
}

impl Report {
    pub(crate) fn is_stale(&self) -> bool {
        self.n_unanswered > UNANSWERED_MAX
    }

    /// Replaces the problems. Returns whether the views change.
    fn replace(&mut self, problems: Vec<WorkloadProblem>, now: Time) -> bool {
        let key = |it: &WorkloadProblem| (it.app.clone(), it.condition, it.progress);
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

impl Master {
    /// Asks each scheduler that has opted in for a report, and drops the reports of disconnected schedulers.
    /// Also continues the drains that wait for a scheduler.
    pub(super) fn poll_schedulers(&mut self, ctx: &mut Context<Self>) {
        ctx.delay(POLL_INTERVAL, Self::poll_schedulers);
        for id in self.cluster.held_drains() {
            self.act(ctx, |cluster| cluster.resend_drain(&id));
        }
        let vacating = self.cluster.vacating_agents(ctx.wall_time());
        let agents = &self.cluster.agents;
        let mut reports: OrdMap<FrameworkId, Report> = OrdMap::new();
        for framework in self.cluster.frameworks.registered.values() {
            let Some(driver) = reported_workloads(&framework.info).and(framework.pid()) else { continue };
            let mut report = self.reports.get(&framework.id).cloned().unwrap_or_default();
            if report.n_unanswered == UNANSWERED_MAX {
                self.version += 1;
            }
            report.n_unanswered = report.n_unanswered.saturating_add(1);
            reports.insert(framework.id.clone(), report);

            let in_use = framework.used.keys().take_while(|_| agents.sums.n_inactive > 0);
            let disconnected = in_use.filter(|id| agents.registered.get(id).is_some_and(|it| it.is_absent()));
            let absent = disconnected.chain(agents.recovered.keys()).take(ABSENT_AGENTS_MAX);
            let mut request = ProblemRequest {
                absent_agents: absent.map(ToString::to_string).collect(),
                ..ProblemRequest::default()
            };
            if mesos_api::vacate::is_supported(&framework.info) {
                request.vacating_agents.clone_from(&vacating);
            }
            ctx.send(driver, request);
        }
        self.reports = reports;
    }

    /// Handles a [`ProblemReport`]. It is decoded only if the sender was asked for it.
    pub(super) fn problem_report(&mut self, from: &Upid, _: &str, body: Bytes, ctx: &mut Context<Self>) {
        let Some(id) = self.cluster.frameworks.of_driver(from) else { return };
        let Some(report) = self.reports.get_mut(id).filter(|it| it.n_unanswered > 0) else { return };
        if body.len() > REPORT_BYTES_MAX {
            return tracing::warn!(framework = %id, "ignoring a problem report of more than {REPORT_BYTES_MAX} bytes");
        }
        match ProblemReport::decode(&body) {
            Ok(received) => {
                if report.replace(ProblemReport::bounded(received.problems).problems, ctx.now()) {
                    self.version += 1;
                }
            }
            Err(error) => tracing::warn!(framework = %id, %error, "ignoring an invalid problem report"),
        }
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
            let app = "/web".to_owned();
            vec![WorkloadProblem {
                progress,
                ..WorkloadProblem::new(app, Condition::Waiting, "waits", detail.to_owned())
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
