//! How a scheduler reports problems of its services to `mesos status`. Not part of Apache Mesos.
//!
//! A framework opts in with [`label`]. The leading master then sends its driver a [`ProblemRequest`] every second, and
//! each [`ProblemReport`] replaces the previous report. Nothing is stored, so a lost message or a failover needs no repair.

use std::collections::{BTreeMap, BTreeSet};

use libprocess::Message;
use serde::{Deserialize, Serialize};

use crate::v1::{FrameworkInfo, Label};
use crate::vacate::VacateReason;

/// The maximum number of problems in a report.
pub const PROBLEMS_MAX: usize = 500;
/// The maximum length of each text in a problem, in characters.
const TEXT_MAX: usize = 400;
const LABEL_KEY: &str = "mesos.reports_problems";

/// The framework label that asks for [`ProblemRequest`]s. `workloads` names what the scheduler runs, such as `services`.
pub fn label(workloads: &str) -> Label {
    Label { key: LABEL_KEY.to_owned(), value: Some(workloads.to_owned()) }
}

/// Returns the value of the framework's [`label`], if it reports problems.
pub fn reported_workloads(framework: &FrameworkInfo) -> Option<&str> {
    framework.labels.as_ref()?.labels.iter().find(|it| it.key == LABEL_KEY)?.value.as_deref()
}

/// Asks a scheduler for its current problems.
#[derive(Debug, Clone, Default, Serialize, Deserialize, Message)]
#[message(name = "mesos.ProblemRequest")]
pub struct ProblemRequest {
    /// IDs of agents that are disconnected, or have not reregistered since a failover. Until they are marked unreachable,
    /// no status update tells a scheduler that the state of their tasks is unknown.
    pub absent_agents: BTreeSet<String>,
    /// The agents that the scheduler should [vacate](crate::vacate), by ID.
    pub vacating_agents: BTreeMap<String, VacateReason>,
    /// Whether any role has a quota. Then an offer may be only a part of what its agent has free, and other agents make none.
    pub has_quotas: bool,
    /// The number of agents that can make offers.
    pub n_active_agents: usize,
}

/// The response to a [`ProblemRequest`].
#[derive(Debug, Clone, Serialize, Deserialize, Message)]
#[message(name = "mesos.ProblemReport")]
pub struct ProblemReport {
    /// At most one problem of each kind for each service.
    pub problems: Vec<WorkloadProblem>,
}

impl ProblemReport {
    /// Keeps the [`PROBLEMS_MAX`] most urgent problems, and makes each text one short line.
    pub fn bounded(mut problems: Vec<WorkloadProblem>) -> ProblemReport {
        problems.sort_by_key(|it| it.grace_secs);
        problems.truncate(PROBLEMS_MAX);
        for it in &mut problems {
            for text in [&mut it.service, &mut it.summary, &mut it.detail]
                .into_iter()
                .chain(&mut it.task_id)
                .chain(&mut it.user)
                .chain(&mut it.role)
            {
                *text = text.chars().take(TEXT_MAX).map(|c| if c == '\n' { ' ' } else { c }).collect();
            }
        }
        ProblemReport { problems }
    }
}

/// How a service differs from its spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Condition {
    /// Instances exit or cannot be launched.
    Crashing,
    /// A health or readiness check fails.
    CheckFailing,
    /// No offer fits.
    Waiting,
    /// Tasks are on an agent that is absent or unreachable.
    AgentAbsent,
    /// Fewer instances are up than wanted, for none of the reasons above.
    Degraded,
    /// A deployment makes no progress.
    DeploymentStuck,
    /// Persistent volumes were lost.
    DataLost,
    /// An agent has a volume with a name that the workload mounts, but the workload does not get that volume.
    VolumeDetached,
    /// A stable address does not work on some agents.
    AddressFailing,
    /// An instance has crashed, and the service has recovered.
    CrashedLately,
    /// All instances are on one machine, and no other has the memory or the GPUs for one of them.
    AtRisk,
}

impl Condition {
    /// The `kind` of the problem's row in `/views/problems`.
    pub const fn name(self) -> &'static str {
        match self {
            Condition::Crashing => "crashing",
            Condition::CheckFailing => "check_failing",
            Condition::Waiting => "waiting",
            Condition::AgentAbsent => "agent_absent",
            Condition::Degraded => "degraded",
            Condition::DeploymentStuck => "deployment_stuck",
            Condition::DataLost => "data_lost",
            Condition::VolumeDetached => "volume_detached",
            Condition::AddressFailing => "address_failing",
            Condition::CrashedLately => "crashed_lately",
            Condition::AtRisk => "at_risk",
        }
    }
}

/// A problem of one service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WorkloadProblem {
    /// The service's absolute ID. It is the subject of `summary`.
    pub service: String,
    /// Selects the runbook.
    pub condition: Condition,
    /// Continues the workload's name to a sentence, such as `is crash-looping`.
    pub summary: String,
    /// The cause, such as an exit status or the answer to a check.
    pub detail: String,
    /// Seconds for which the condition is normal. `mesos why` shows it at once, and `mesos status` afterwards.
    pub grace_secs: u64,
    /// Any number that changes when the workload makes progress, which restarts the grace period.
    pub progress: u64,
    /// For a one-time event, its time in Unix seconds.
    pub happened_at: Option<f64>,
    /// The CPUs, megabytes of memory, megabytes of disk and GPUs that a waiting task needs. The master compares them
    /// with the agents, of which a scheduler sees only its offers.
    pub needs: Option<[f64; 4]>,
    /// The task whose stderr may show the cause.
    pub task_id: Option<String>,
    /// The Unix user of the tasks, for the `view_tasks` ACL. `None` is the framework's user.
    pub user: Option<String>,
    /// The role of the tasks, whose quota may explain `needs`.
    pub role: Option<String>,
}

impl WorkloadProblem {
    /// Creates an ongoing problem without a grace period.
    pub fn new(service: String, condition: Condition, summary: &str, detail: String) -> WorkloadProblem {
        WorkloadProblem {
            service,
            condition,
            summary: summary.to_owned(),
            detail,
            grace_secs: 0,
            progress: 0,
            happened_at: None,
            needs: None,
            task_id: None,
            user: None,
            role: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_bounded_and_has_one_line_for_each_text() {
        let urgent = WorkloadProblem::new("a\nb".to_owned(), Condition::Crashing, "failed", "é".repeat(1000));
        let mut problems = vec![WorkloadProblem { grace_secs: 9, ..urgent.clone() }; PROBLEMS_MAX];
        problems.push(urgent);
        let problems = ProblemReport::bounded(problems).problems;
        assert_eq!((problems.len(), problems[0].grace_secs), (PROBLEMS_MAX, 0));
        assert_eq!(problems[0].service, "a b");
        assert_eq!(problems[0].detail, "é".repeat(TEXT_MAX));
    }
}
