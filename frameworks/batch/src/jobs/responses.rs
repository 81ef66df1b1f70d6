//! Response bodies of the Metronome API that the scheduler serializes and the CLI deserializes.
//!
//! Timestamps are in Metronome's format: `2016-07-15T13:02:59.735+0000`.

use serde::{Deserialize, Serialize};

/// The parts of a job in `GET /v1/jobs` that the CLI reads. Each `embed` parameter adds the field with its name.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Job {
    /// Job name.
    pub id: String,
    /// Jobs that must succeed before this one runs.
    #[serde(default)]
    pub dependencies: Vec<Dependency>,
    /// What each run executes.
    pub run: Command,
    /// Empty unless embedded.
    #[serde(default)]
    pub schedules: Vec<Schedule>,
    /// Unfinished runs. Empty unless embedded.
    #[serde(default)]
    pub active_runs: Vec<Run>,
    /// Counts without the lists of runs. Zero unless embedded.
    #[serde(default)]
    pub history_summary: History,
    /// Counts and recent runs. Empty unless embedded.
    #[serde(default)]
    pub history: History,
}

/// A job that another job waits for.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Dependency {
    /// Job name.
    pub id: String,
}

/// The command and resources in a job's `run` field.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct Command {
    /// Shell command.
    pub cmd: Option<String>,
    /// Arguments, used if there is no shell command.
    #[serde(default)]
    pub args: Vec<String>,
    /// CPUs per run.
    pub cpus: f64,
    /// Megabytes of memory per run.
    pub mem: f64,
}

/// When a job runs.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Schedule {
    /// A cron expression, or an ISO 8601 repeating interval for a job created through the Chronos API.
    pub cron: String,
    /// A disabled schedule starts no runs.
    pub enabled: bool,
    /// When the next run is due.
    pub next_run_at: Option<String>,
}

/// An unfinished run, as in `GET /v1/jobs/{id}/runs`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Run {
    /// Run ID.
    pub id: String,
    /// Job name.
    pub job_id: String,
    /// Progress of the run.
    pub status: RunStatus,
    /// When the run was created.
    pub created_at: String,
    /// Always `null`. Metronome's clients expect the field.
    pub completed_at: Option<String>,
    /// One task per attempt, oldest first.
    pub tasks: Vec<RunTask>,
}

/// Progress of an unfinished run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum RunStatus {
    /// No task has been launched.
    Initial,
    /// A task has been launched but is not running yet.
    Starting,
    /// A task is running.
    Active,
}

/// One attempt of a run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunTask {
    /// Mesos task ID.
    pub id: String,
    /// Mesos task state, reduced to the six states that Metronome knows.
    pub status: String,
    /// When the task began to run, or else when it was launched.
    pub started_at: String,
    /// When the task terminated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<String>,
}

/// Outcomes of the finished runs of a job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct History {
    /// Number of successful runs.
    pub success_count: u64,
    /// Number of failed runs.
    pub failure_count: u64,
    /// When the latest successful run finished, or `null`.
    pub last_success_at: Option<String>,
    /// When the latest failed run finished, or `null`.
    pub last_failure_at: Option<String>,
    /// Recent successful runs, newest first. Absent in `historySummary`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub successful_finished_runs: Option<Vec<FinishedRun>>,
    /// Recent failed runs, newest first. Absent in `historySummary`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_finished_runs: Option<Vec<FinishedRun>>,
}

/// A run in the history of a job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FinishedRun {
    /// Run ID.
    pub id: String,
    /// When the run was created.
    pub created_at: String,
    /// When the run finished.
    pub finished_at: String,
    /// Mesos task IDs, oldest first.
    pub tasks: Vec<String>,
    /// Numbers the job's runs from 1 in the order in which they finished, or 0 if unknown. Not part of Metronome's API.
    #[serde(default)]
    pub sequence: u64,
}

impl History {
    /// Returns the recent runs, each with whether it succeeded. The run that finished last comes first, even if a
    /// scheduler had a wrong date.
    pub fn newest_first(&self) -> Vec<(&FinishedRun, bool)> {
        let successes = self.successful_finished_runs.iter().flatten().map(|run| (run, true));
        let failures = self.failed_finished_runs.iter().flatten().map(|run| (run, false));
        let mut runs: Vec<_> = successes.chain(failures).collect();
        runs.sort_by_key(|&(run, _)| std::cmp::Reverse((run.sequence, &run.finished_at)));
        runs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_order_only_the_runs_without_a_sequence_number() {
        let run =
            |sequence, year: &str| FinishedRun { sequence, finished_at: year.into(), ..Default::default() };
        let history = History {
            successful_finished_runs: Some(vec![run(5, "2026"), run(3, "2027"), run(0, "2024")]),
            failed_finished_runs: Some(vec![run(4, "1970"), run(0, "2025")]),
            ..History::default()
        };
        let years: Vec<_> = history.newest_first().into_iter().map(|(run, _)| &*run.finished_at).collect();
        assert_eq!(years, ["2026", "1970", "2027", "2025", "2024"]);
    }
}
