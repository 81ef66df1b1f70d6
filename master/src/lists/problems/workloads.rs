//! The problems that schedulers report about services, and the absence of those schedulers.

use std::cell::LazyCell;

use mesos_api::problems::{Condition, PROBLEMS_MAX, WorkloadProblem, reported_workloads};
use mesos_api::v1::FrameworkId;
use mesos_auth::Action;

use super::capacity::{capacities, exceeded_quota, shortage};
use super::{Kind, Problem, ViewSnapshot, shell_word};
use crate::stored_services::{has_scheduler, has_unscheduled_services, stored_scheduler};

/// Seconds after an election within which the schedulers are expected to subscribe.
const SUBSCRIBE_SECS: f64 = 8.0;
/// The workloads of the scheduler of services.
const SERVICES: &str = "services";
/// The label that the scheduler of services puts on its reservations.
const INSTANCE_LABEL: &str = "service_instance";

/// Everything that the schedulers report and the client may view, even within its grace period.
pub(in crate::lists) fn conditions(seen: &ViewSnapshot) -> Vec<Problem> {
    let snapshot = &seen.snapshot;
    let agents = LazyCell::new(|| capacities(snapshot));
    let mut problems = Vec::new();
    for (id, report) in snapshot.reports.iter().filter(|(_, report)| !report.is_stale()) {
        // The snapshot has only the frameworks that the client may view.
        let Some(framework) = snapshot.frameworks.get(id).filter(|it| it.is_connected()) else { continue };
        for (reported, since) in report.problems.iter() {
            let user = reported.user.as_deref().unwrap_or(&framework.info.user);
            if snapshot.permissions.allow_owned(Action::ViewTask, Some(user), team_of(&reported.service)) {
                let mut problem = describe(reported, id, seen.unix_secs(*since));
                if let Some(needs) = reported.needs {
                    let quota = reported
                        .role
                        .as_deref()
                        .and_then(|role| exceeded_quota(needs, role, &seen.roles.roles));
                    problem.detail =
                        format!("{}; {}", problem.detail, quota.unwrap_or_else(|| shortage(needs, &agents)));
                }
                problems.push(problem);
            }
        }
        if let Some((last, since)) = report.problems.get(PROBLEMS_MAX - 1) {
            problems.push(Problem {
                key: format!("truncated {id}"),
                what: format!("Only {PROBLEMS_MAX} problems of {} are listed", framework.info.name),
                since: Some(seen.unix_secs(*since)),
                min_age_secs: last.grace_secs as f64,
                link: format!("#/frameworks/{id}"),
                see: "Framework",
                command: format!("mesos frameworks id:{id}"),
                ..Problem::new(Kind::ReportTruncated)
            });
        }
    }
    problems
}

/// Returns `eng` for the service `/eng/web`.
fn team_of(service: &str) -> Option<&str> {
    Some(service.strip_prefix('/')?.split_once('/')?.0)
}

fn describe(reported: &WorkloadProblem, framework: &FrameworkId, since: f64) -> Problem {
    let WorkloadProblem { service, condition, summary, .. } = reported;
    let segment = |id: &str| id.replace('%', "%25").replace('/', "%2F").replace('?', "%3F");
    Problem {
        key: format!("{} {service}", condition.name()),
        state: match condition {
            Condition::Crashing
            | Condition::CheckFailing
            | Condition::AddressFailing
            | Condition::DataLost => "failed",
            Condition::AgentAbsent => "unreachable",
            // The service runs again, so the cluster counts as healthy.
            Condition::CrashedLately => mesos_api::views::ProblemRow::PAST,
            Condition::AtRisk => mesos_api::views::ProblemRow::NOTICE,
            Condition::Waiting
            | Condition::Degraded
            | Condition::DeploymentStuck
            | Condition::VolumeDetached => "warning",
        },
        what: format!("Service {service} {summary}"),
        detail: reported.detail.clone(),
        since: Some(reported.happened_at.unwrap_or(since)),
        happened: reported.happened_at.is_some(),
        min_age_secs: reported.grace_secs as f64,
        link: format!("#/services/{}", segment(service)),
        see: "Service",
        command: format!("mesos why {}", shell_word(service)),
        kind: Kind::Workload(*condition),
        service: Some(service.clone()),
        task: reported.task_id.clone().map(|task| (framework.clone(), task)),
    }
}

/// Reports the schedulers that cannot report for themselves.
pub(super) fn absent_schedulers(seen: &ViewSnapshot) -> Vec<Problem> {
    let snapshot = &seen.snapshot;
    // After a restore, the schedulers stay away on purpose.
    if snapshot.policy.pending_restore().is_some() {
        return Vec::new();
    }
    let absent = |id: &FrameworkId, workloads: &str, how: &str| Problem {
        key: super::disconnected(id),
        state: "unreachable",
        what: format!("The scheduler of {workloads} {how}"),
        detail: "nothing is started, replaced or checked until it returns".to_owned(),
        link: "#/frameworks".to_owned(),
        see: "Frameworks",
        command: "mesos frameworks".to_owned(),
        ..Problem::new(Kind::SchedulerAbsent)
    };
    let mut problems = Vec::new();
    let mut unknown = unknown_volumes(seen);
    for (id, framework) in &snapshot.frameworks {
        let Some(workloads) = reported_workloads(&framework.info) else { continue };
        if !framework.is_connected() {
            problems.push(match unknown.take_if(|_| workloads == SERVICES) {
                Some(cause) => Problem { key: super::disconnected(id), ..cause },
                None => absent(id, workloads, "is disconnected"),
            });
        } else if snapshot.reports.get(id).is_some_and(|report| report.is_stale()) {
            problems.push(absent(id, workloads, "is not responding"));
        }
    }
    problems.extend(unknown);
    // A new leader learns of frameworks from their tasks. Without tasks, only the store shows that a scheduler is expected.
    let known = &snapshot.whole.as_ref().unwrap_or(snapshot).frameworks;
    for store in seen.stores.iter().filter(|_| snapshot.permissions.allow(Action::ViewFramework, None)) {
        if has_unscheduled_services(store) {
            problems.push(Problem {
                min_age_secs: SUBSCRIBE_SECS,
                command: "mesos ps".to_owned(),
                ..absent(&FrameworkId::default(), SERVICES, "cannot register")
            });
        }
        if let Some(id) = stored_scheduler(store).filter(|id| !known.contains_key(id)) {
            problems.push(Problem {
                since: snapshot.leading_since.map(|at| seen.unix_secs(at)),
                min_age_secs: SUBSCRIBE_SECS,
                ..absent(&id, SERVICES, "is missing")
            });
        }
    }
    problems
}

/// Reports volumes of services that neither the registry nor a connected scheduler accounts for.
fn unknown_volumes(seen: &ViewSnapshot) -> Option<Problem> {
    let snapshot = &seen.snapshot;
    let known = &snapshot.whole.as_ref().unwrap_or(snapshot).frameworks;
    if snapshot.sums.n_with_volumes == 0 || !snapshot.permissions.allow(Action::ViewFramework, None) {
        return None;
    }
    let is_scheduler_connected =
        known.values().any(|it| it.is_connected() && reported_workloads(&it.info) == Some(SERVICES));
    if is_scheduler_connected || seen.stores.iter().any(has_scheduler) {
        return None;
    }
    let resources = snapshot.agents.values().flat_map(|agent| agent.total.iter());
    let reservations = resources.filter(|it| it.is_persistent_volume()).flat_map(|it| it.reservations());
    let has_volumes =
        reservations.flat_map(|it| &it.labels).flat_map(|it| &it.labels).any(|it| it.key == INSTANCE_LABEL);
    has_volumes.then(|| Problem {
        key: "unknown volumes".to_owned(),
        state: "failed",
        what: "The registry has no services, but agents hold volumes of services".to_owned(),
        detail: "check the masters' --work_dir; a service that is deployed again gets empty volumes"
            .to_owned(),
        link: "#/agents".to_owned(),
        see: "Agents",
        command: "mesos volumes".to_owned(),
        ..Problem::new(Kind::SchedulerAbsent)
    })
}
