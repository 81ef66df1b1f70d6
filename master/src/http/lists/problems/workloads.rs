//! The problems that schedulers report about apps, pods and jobs, and the absence of those schedulers.

use std::cell::LazyCell;

use mesos_api::problems::{Condition, PROBLEMS_MAX, Workload, WorkloadProblem, reported_workloads};
use mesos_api::v1::FrameworkId;
use mesos_auth::Action;

use super::capacity::{capacities, shortage};
use super::{Kind, Problem, ViewSnapshot, shell_word};
use crate::cluster::frameworks::stored::{has_scheduler, has_unscheduled_services, stored_schedulers};

/// Seconds after an election within which the schedulers are expected to subscribe.
const SUBSCRIBE_SECS: f64 = 8.0;
/// The workloads of the scheduler of apps and pods.
const SERVICES: &str = "services";
/// The label that the scheduler of services puts on its reservations.
const INSTANCE_LABEL: &str = "marathon_instance";

/// Everything that the schedulers report and the client may view, even within its grace period.
pub(in crate::http::lists) fn conditions(seen: &ViewSnapshot) -> Vec<Problem> {
    let snapshot = &seen.snapshot;
    let agents = LazyCell::new(|| capacities(snapshot));
    let mut problems = Vec::new();
    for (id, report) in snapshot.reports.iter().filter(|(_, report)| !report.is_stale()) {
        // The snapshot has only the frameworks that the client may view.
        let Some(framework) = snapshot.frameworks.get(id).filter(|it| it.is_connected()) else { continue };
        for (reported, since) in report.problems.iter() {
            let user = reported.user.as_deref().unwrap_or(&framework.info.user);
            if snapshot.permissions.allow_owned(Action::ViewTask, Some(user), team_of(&reported.workload)) {
                let mut problem = describe(reported, id, seen.unix_secs(*since));
                if let Some(needs) = reported.needs {
                    problem.detail = format!("{}; {}", problem.detail, shortage(needs, &agents));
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

/// Returns `eng` for the app `/eng/web` and the job `eng.nightly`.
fn team_of(workload: &Workload) -> Option<&str> {
    let parts = match workload {
        Workload::App(id) | Workload::Pod(id) => id.strip_prefix('/')?.split_once('/'),
        Workload::Job(name) => name.split_once('.'),
    };
    parts.map(|(team, _)| team)
}

fn describe(reported: &WorkloadProblem, framework: &FrameworkId, since: f64) -> Problem {
    let WorkloadProblem { workload, condition, summary, .. } = reported;
    let segment = |id: &str| id.replace('%', "%25").replace('/', "%2F").replace('?', "%3F");
    let (name, link, see) = match workload {
        Workload::App(id) => (format!("App {id}"), format!("#/apps/{}", segment(id)), "App"),
        Workload::Job(id) => (format!("Job {id}"), format!("#/jobs/{}", segment(id)), "Job"),
        Workload::Pod(id) => (format!("Pod {id}"), format!("#/apps/{}", segment(id)), "Pod"),
    };
    Problem {
        key: format!("{} {workload}", condition.name()),
        state: match condition {
            Condition::Crashing
            | Condition::CheckFailing
            | Condition::AddressFailing
            | Condition::DataLost
            | Condition::JobFailed => "failed",
            Condition::AgentAbsent => "unreachable",
            Condition::Waiting | Condition::Degraded | Condition::DeploymentStuck | Condition::JobOverdue => {
                "warning"
            }
        },
        what: format!("{name} {summary}"),
        detail: reported.detail.clone(),
        since: Some(reported.happened_at.unwrap_or(since)),
        happened: reported.happened_at.is_some(),
        min_age_secs: reported.grace_secs as f64,
        link,
        see,
        command: format!("mesos why {}", shell_word(&workload.to_string())),
        kind: Kind::Workload(*condition),
        workload: Some(workload.to_string()),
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
        let has_successor = || {
            let mut connected = snapshot.frameworks.values().filter(|it| it.is_connected());
            connected.any(|it| reported_workloads(&it.info) == Some(workloads))
        };
        if !framework.is_connected() && has_successor() {
            problems.push(Problem {
                what: format!("One of several schedulers of {workloads} is disconnected"),
                detail: format!(
                    "if it was retired, remove it with `mesos frameworks teardown {}`",
                    shell_word(id.as_str())
                ),
                ..absent(id, workloads, "")
            });
        } else if !framework.is_connected() {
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
                command: "mesos apps".to_owned(),
                ..absent(&FrameworkId::default(), SERVICES, "cannot register")
            });
        }
        for (id, workloads) in stored_schedulers(store) {
            if !known.contains_key(&id) {
                problems.push(Problem {
                    since: snapshot.leading_since.map(|at| seen.unix_secs(at)),
                    min_age_secs: SUBSCRIBE_SECS,
                    ..absent(&id, workloads, "is missing")
                });
            }
        }
    }
    problems
}

/// Reports volumes of apps that neither the registry nor a connected scheduler accounts for.
fn unknown_volumes(seen: &ViewSnapshot) -> Option<Problem> {
    let snapshot = &seen.snapshot;
    let known = &snapshot.whole.as_ref().unwrap_or(snapshot).frameworks;
    if snapshot.sums.n_with_volumes == 0
        || !snapshot.permissions.allow(Action::ViewFramework, None)
        || seen.stores.iter().any(|store| has_scheduler(store, SERVICES))
        || known.values().any(|it| it.is_connected() && reported_workloads(&it.info) == Some(SERVICES))
    {
        return None;
    }
    let resources = snapshot.agents.values().flat_map(|agent| agent.total.iter());
    let reservations = resources.filter(|it| it.is_persistent_volume()).flat_map(|it| it.reservations());
    let has_volumes =
        reservations.flat_map(|it| &it.labels).flat_map(|it| &it.labels).any(|it| it.key == INSTANCE_LABEL);
    has_volumes.then(|| Problem {
        key: "unknown volumes".to_owned(),
        state: "failed",
        what: "The registry has no apps, but agents hold volumes of apps".to_owned(),
        detail: "check the masters' --work_dir, or start the `mesos service` that stores the apps; \
                 an app that is deployed again gets empty volumes"
            .to_owned(),
        link: "#/agents".to_owned(),
        see: "Agents",
        command: "mesos volumes".to_owned(),
        ..Problem::new(Kind::SchedulerAbsent)
    })
}
