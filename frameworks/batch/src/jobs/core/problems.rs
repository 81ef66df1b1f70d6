//! Finds the jobs that fail, wait or are overdue, for `mesos status` and `mesos why`.

use std::collections::BTreeSet;

use mesos_api::Timestamp;
use mesos_api::problems::{Condition, Workload, WorkloadProblem};
use serde::{Deserialize, Serialize};

use super::{History, Job, JobRecord, Jobs, Stage};

/// Seconds that a run may start late. Longer than the offer filter.
const START_GRACE_SECS: u64 = 8;
/// Seconds that a launched task may take to start, as while its image is pulled.
const STAGING_GRACE_SECS: u64 = 120;
/// Seconds within which an agent reconnects after a restart or a failover.
const RECONNECT_GRACE_SECS: u64 = 3;
/// Seconds that a retry must stay up before the failed attempt is no longer reported.
const STABLE_SECS: u64 = 5;

/// A failed attempt. Stopping a run on purpose is none.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Failure {
    pub(super) cause: String,
    pub(super) task_id: Option<String>,
}

/// An occurrence of a schedule that started no run.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SkippedRun {
    pub(super) due_at: Timestamp,
    /// True if the previous run was still active, and false if the starting deadline had passed.
    pub(super) is_blocked: bool,
}

impl History {
    /// Forgets the skipped run, and the failure too if `is_repaired`.
    pub(super) fn resolve_problems(&mut self, is_repaired: bool) {
        self.skipped = None;
        self.open_failure.take_if(|_| is_repaired);
    }
}

fn problem(job: &Job, condition: Condition, summary: &str, detail: String) -> WorkloadProblem {
    let problem = WorkloadProblem::new(Workload::Job(job.id.clone()), condition, summary, detail);
    WorkloadProblem { user: job.app.user.clone(), ..problem }
}

impl Jobs {
    /// Returns the problems of all jobs. `absent_agents` has the IDs of agents that the master has no contact with.
    pub(crate) fn problems(&self, absent_agents: &BTreeSet<String>, now: Timestamp) -> Vec<WorkloadProblem> {
        let of_job = |record: &JobRecord| {
            let not_started = self.not_started(&record.job, now).or_else(|| self.overdue(record, now));
            [self.failure(record, now), not_started, self.on_absent_agent(&record.job, absent_agents)]
        };
        self.iter().flat_map(of_job).flatten().collect()
    }

    fn failure(&self, record: &JobRecord, now: Timestamp) -> Option<WorkloadProblem> {
        let failure = record.history.open_failure.as_ref()?;
        let retried = self.runs_of(&record.job.id).find(|run| run.n_failed > 0);
        if retried.and_then(|run| run.task()?.started_at).is_some_and(|at| now.secs_since(at) >= STABLE_SECS)
        {
            return None;
        }
        let summary = if retried.is_some() { "failed and is being retried" } else { "failed" };
        let problem = problem(&record.job, Condition::JobFailed, summary, failure.cause.clone());
        Some(WorkloadProblem { task_id: failure.task_id.clone(), ..problem })
    }

    fn not_started(&self, job: &Job, now: Timestamp) -> Option<WorkloadProblem> {
        let run = self
            .runs_of(&job.id)
            .find(|it| it.stage() != Stage::Active && !it.is_stopped && it.waits_since <= now)?;
        let (mut grace_secs, mut needs) = (START_GRACE_SECS, None);
        let cause = match run.tasks.last() {
            Some(task) if run.n_launched > run.n_failed + 1 => {
                format!("is dropped at launch on {}", task.host)
            }
            Some(task) if task.completed_at.is_none() => {
                grace_secs = STAGING_GRACE_SECS;
                format!("is still starting on {}", task.host)
            }
            _ => {
                needs = Some([job.app.cpus, job.app.mem, job.app.disk, job.app.gpus.into()]);
                let constraints = run.overrides.constraints.as_ref().unwrap_or(&job.app.constraints);
                constraints
                    .iter()
                    .fold("is waiting for an agent".to_owned(), |text, it| format!("{text}, with {it}"))
            }
        };
        let problem = problem(job, Condition::Waiting, "is overdue", format!("its run {cause}"));
        Some(WorkloadProblem { grace_secs, needs, progress: run.created_at.0, ..problem })
    }

    fn overdue(&self, record: &JobRecord, now: Timestamp) -> Option<WorkloadProblem> {
        // A run in the future was skipped by a wrong clock, and is still to come.
        let skipped = record.history.skipped.as_ref().filter(|it| it.due_at <= now)?;
        let cause = match (skipped.is_blocked, self.runs_of(&record.job.id).next()) {
            (true, _) => "the previous run has not finished",
            (false, None) => "its starting deadline passed while no scheduler was active",
            (false, Some(_)) => return None,
        };
        let detail = format!("the run of {} was skipped: {cause}", skipped.due_at);
        let problem = problem(&record.job, Condition::JobOverdue, "is overdue", detail);
        Some(WorkloadProblem { grace_secs: START_GRACE_SECS, progress: skipped.due_at.0, ..problem })
    }

    fn on_absent_agent(&self, job: &Job, absent_agents: &BTreeSet<String>) -> Option<WorkloadProblem> {
        let task = self
            .runs_of(&job.id)
            .filter_map(|run| run.task())
            .find(|it| absent_agents.contains(&it.agent_id))?;
        let problem = problem(
            job,
            Condition::AgentAbsent,
            "is on an absent agent",
            format!("no contact with {}", task.host),
        );
        Some(WorkloadProblem { grace_secs: RECONNECT_GRACE_SECS, ..problem })
    }
}
