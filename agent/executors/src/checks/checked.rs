//! What the checks of one task have found, and what its framework is told.

use api::v1::task_status::Reason;
use api::v1::{CheckStatusInfo, TaskInfo, TaskStatus};
use libprocess::{Context, Deferred, Id, Pid, Process, Time};

use super::checker::{Checker, Elsewhere};
use super::{Finding, Health, Verdict, empty_status, plan_check, plan_health, status_of};

/// What an executor does after a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::executors) enum News {
    /// Report the task again, for this reason.
    Report(Reason),
    /// Report it, then kill it: it has failed too many health checks.
    Kill(Reason),
}

#[derive(Default)]
pub(in crate::executors) struct Checked {
    health: Option<Health>,
    /// Its health, as last reported.
    healthy: Option<bool>,
    /// The last result of its check.
    status: Option<CheckStatusInfo>,
    checkers: Vec<Pid<Checker>>,
}

impl Checked {
    pub(in crate::executors) fn new(task: &TaskInfo) -> Checked {
        Checked { status: task.check.as_ref().map(empty_status), ..Checked::default() }
    }

    /// Starts the checks. Results go to `health` and `check`.
    pub(in crate::executors) fn begin<P: Process>(
        &mut self,
        task: &TaskInfo,
        health: Deferred<Finding>,
        check: Deferred<Finding>,
        elsewhere: Option<Elsewhere>,
        ctx: &mut Context<P>,
    ) {
        let health_check = task.health_check.as_ref();
        self.health = health_check.map(|check| Health::new(check, ctx.now()));
        let plans = [
            health_check.and_then(plan_health).map(|plan| (plan, health)),
            task.check.as_ref().and_then(plan_check).map(|plan| (plan, check)),
        ];
        for (plan, found) in plans.into_iter().flatten() {
            match ctx.spawn(Id::prefix("checker"), Checker::new(plan, found, elsewhere.clone())) {
                Ok(checker) => self.checkers.push(checker),
                Err(error) => eprintln!("the task is not checked: {error}"),
            }
        }
    }

    pub(in crate::executors) fn found_health(&mut self, finding: &Finding, now: Time) -> Option<News> {
        let verdict = self.health.as_mut()?.judge(finding, now);
        let reason = Reason::TaskHealthCheckStatusUpdated;
        let (healthy, news) = match verdict {
            Verdict::Silence => return None,
            Verdict::Report { healthy } => (healthy, News::Report(reason)),
            Verdict::Kill => (false, News::Kill(reason)),
        };
        self.healthy = Some(healthy);
        Some(news)
    }

    pub(in crate::executors) fn found_check(&mut self, task: &TaskInfo, finding: &Finding) -> Option<News> {
        let status = Some(status_of(task.check.as_ref()?, finding));
        let is_new = self.status != status;
        self.status = status;
        is_new.then_some(News::Report(Reason::TaskCheckStatusUpdated))
    }

    /// Adds the results to a status of the task.
    pub(in crate::executors) fn describe(&self, status: &mut TaskStatus) {
        status.healthy = self.healthy;
        status.check_status = self.status;
    }

    pub(in crate::executors) fn end<P: Process>(&mut self, ctx: &mut Context<P>) {
        for checker in self.checkers.drain(..) {
            ctx.terminate(&checker);
        }
    }
}
