//! Tracks the results of one task's check and health check, and decides what to report to its framework.

use libprocess::{Context, Deferred, Id, Pid, Process, Time};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{CheckStatusInfo, TaskInfo, TaskStatus};

use super::checker::{Checker, ProbeLocation};
use super::{Health, HealthVerdict, ProbeResult, empty_status, plan_check, plan_health, status_of};

/// What an executor must do after a check result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckAction {
    /// Send a status update with this reason.
    Report(Reason),
    /// Send a status update, then kill the task, which has failed too many health checks.
    Kill(Reason),
}

/// The checks of one task, and their latest results.
#[derive(Default)]
pub struct TaskChecks {
    health: Option<Health>,
    /// The last reported health.
    healthy: Option<bool>,
    /// See [`TaskChecks::new`].
    reports_details: bool,
    /// Why the last health check failed.
    failure: Option<String>,
    /// The last result of the task's check.
    status: Option<CheckStatusInfo>,
    checkers: Vec<Pid<Checker>>,
}

impl TaskChecks {
    /// With `reports_details`, a failure is reported with the check's output, and also during the grace period.
    pub fn new(task: &TaskInfo, reports_details: bool) -> TaskChecks {
        TaskChecks { reports_details, status: task.check.as_ref().map(empty_status), ..TaskChecks::default() }
    }

    /// Continues from the task's last status, after a restart of the agent.
    pub(crate) fn resume(&mut self, last: &TaskStatus) {
        (self.healthy, self.status) = (last.healthy, last.check_status.or(self.status));
    }

    /// Starts the checks. Their results are sent to `health` and `check`.
    pub fn start<P: Process>(
        &mut self,
        task: &TaskInfo,
        health: Deferred<ProbeResult>,
        check: Deferred<ProbeResult>,
        location: ProbeLocation,
        ctx: &mut Context<P>,
    ) {
        let health_check = task.health_check.as_ref();
        self.health = health_check.map(|check| Health {
            reported: self.healthy,
            was_healthy: self.healthy == Some(true),
            ..Health::new(check, ctx.now())
        });
        let plans = [
            health_check.and_then(plan_health).map(|plan| (plan, health)),
            task.check.as_ref().and_then(plan_check).map(|plan| (plan, check)),
        ];
        for (plan, found) in plans.into_iter().flatten() {
            // This fails only while the node shuts down.
            self.checkers.extend(
                ctx.spawn(Id::prefix("checker"), Checker { plan, found, location: location.clone() }),
            );
        }
    }

    /// Handles a result of the health check. Returns `None` if there is nothing to report.
    pub fn on_health_result(&mut self, result: &ProbeResult, now: Time) -> Option<CheckAction> {
        let verdict = self.health.as_mut()?.evaluate(result, now);
        let reason = Reason::TaskHealthCheckStatusUpdated;
        let (healthy, action) = match verdict {
            HealthVerdict::InGracePeriod if self.reports_details => (None, CheckAction::Report(reason)),
            HealthVerdict::Ignore | HealthVerdict::InGracePeriod => return None,
            HealthVerdict::Report { healthy } => (Some(healthy), CheckAction::Report(reason)),
            HealthVerdict::Kill => (Some(false), CheckAction::Kill(reason)),
        };
        self.healthy = healthy;
        self.failure = (healthy != Some(true)).then(|| result.describe(self.reports_details));
        Some(action)
    }

    /// Handles a result of the check. Returns `None` if it is the same as before.
    pub fn on_check_result(&mut self, task: &TaskInfo, result: &ProbeResult) -> Option<CheckAction> {
        let status = Some(status_of(task.check.as_ref()?, result));
        let is_new = self.status != status;
        self.status = status;
        is_new.then_some(CheckAction::Report(Reason::TaskCheckStatusUpdated))
    }

    /// Adds the latest results to a task status.
    pub fn describe(&self, status: &mut TaskStatus) {
        status.healthy = self.healthy;
        if self.failure.is_some() && status.reason() == Reason::TaskHealthCheckStatusUpdated {
            status.message.clone_from(&self.failure);
        }
        status.check_status = self.status;
    }

    /// Stops the checks. A probe that is running is not cancelled.
    pub fn stop<P: Process>(&mut self, ctx: &mut Context<P>) {
        for checker in self.checkers.drain(..) {
            ctx.terminate(&checker);
        }
    }
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::HealthCheck;

    use super::*;

    #[test]
    fn a_failure_in_the_grace_period_is_reported_only_on_request_and_without_a_verdict() {
        for reports_details in [false, true] {
            let health = Some(Health::new(&HealthCheck::default(), Time::default()));
            let mut checks = TaskChecks { health, reports_details, ..TaskChecks::default() };
            let action = checks.on_health_result(&ProbeResult::Exited(1, String::new()), Time::default());
            assert_eq!((action.is_some(), checks.healthy), (reports_details, None));
        }
    }
}
