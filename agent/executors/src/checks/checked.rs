//! Tracks the results of one task's check and health check, and decides what to report to its framework.

use libprocess::{Context, Deferred, Id, Pid, Process, Time};
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{CheckStatusInfo, TaskInfo, TaskStatus};

use super::checker::{Checker, ProbeLocation};
use super::{Health, HealthVerdict, ProbeResult, empty_status, plan_check, plan_health, status_of};

/// What an executor must do after a check result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckAction {
    /// Send a status update with this reason.
    Report(Reason),
    /// Send a status update, then kill the task, which has failed too many health checks.
    Kill(Reason),
}

#[derive(Default)]
pub(crate) struct TaskChecks {
    health: Option<Health>,
    /// The last reported health.
    healthy: Option<bool>,
    /// Why the task is unhealthy.
    failure: Option<String>,
    /// The last result of the task's check.
    status: Option<CheckStatusInfo>,
    checkers: Vec<Pid<Checker>>,
}

impl TaskChecks {
    pub(crate) fn new(task: &TaskInfo) -> TaskChecks {
        TaskChecks { status: task.check.as_ref().map(empty_status), ..TaskChecks::default() }
    }

    /// Starts the checks. Their results are sent to `health` and `check`.
    pub(crate) fn start<P: Process>(
        &mut self,
        task: &TaskInfo,
        health: Deferred<ProbeResult>,
        check: Deferred<ProbeResult>,
        location: Option<ProbeLocation>,
        ctx: &mut Context<P>,
    ) {
        let health_check = task.health_check.as_ref();
        self.health = health_check.map(|check| Health::new(check, ctx.now()));
        let plans = [
            health_check.and_then(plan_health).map(|plan| (plan, health)),
            task.check.as_ref().and_then(plan_check).map(|plan| (plan, check)),
        ];
        for (plan, found) in plans.into_iter().flatten() {
            match ctx.spawn(Id::prefix("checker"), Checker::new(plan, found, location.clone())) {
                Ok(checker) => self.checkers.push(checker),
                Err(error) => eprintln!("cannot start the task's checker: {error}"),
            }
        }
    }

    pub(crate) fn on_health_result(&mut self, result: &ProbeResult, now: Time) -> Option<CheckAction> {
        let verdict = self.health.as_mut()?.evaluate(result, now);
        let reason = Reason::TaskHealthCheckStatusUpdated;
        let (healthy, action) = match verdict {
            HealthVerdict::Ignore => return None,
            HealthVerdict::Report { healthy } => (healthy, CheckAction::Report(reason)),
            HealthVerdict::Kill => (false, CheckAction::Kill(reason)),
        };
        self.healthy = Some(healthy);
        self.failure = (!healthy).then(|| result.describe());
        Some(action)
    }

    pub(crate) fn on_check_result(&mut self, task: &TaskInfo, result: &ProbeResult) -> Option<CheckAction> {
        let status = Some(status_of(task.check.as_ref()?, result));
        let is_new = self.status != status;
        self.status = status;
        is_new.then_some(CheckAction::Report(Reason::TaskCheckStatusUpdated))
    }

    /// Adds the latest results to a task status.
    pub(crate) fn describe(&self, status: &mut TaskStatus) {
        status.healthy = self.healthy;
        if self.failure.is_some() && status.reason() == Reason::TaskHealthCheckStatusUpdated {
            status.message.clone_from(&self.failure);
        }
        status.check_status = self.status;
    }

    pub(crate) fn stop<P: Process>(&mut self, ctx: &mut Context<P>) {
        for checker in self.checkers.drain(..) {
            ctx.terminate(&checker);
        }
    }
}
