//! Compares restored jobs with the tasks that the agents report.

use mesos_services::host::{Consequence, Difference, Inventory};

use super::Jobs;

impl Jobs {
    /// Returns what the scheduler will do when it resumes.
    pub(in crate::jobs) fn compare(&self, inventory: &Inventory<'_>) -> Vec<Difference> {
        let mut differences = Vec::new();
        for (id, task) in &inventory.tasks {
            let detail = match self.owners.get(*id).and_then(|run| self.runs.get(run)) {
                None => "its run is not in the backup; to let it finish, accept later",
                Some(run) if run.is_stopped => "its run was stopped",
                Some(_) => continue,
            };
            differences.push(Consequence::Kill.of(inventory.describe(task), detail));
        }
        for run in self.runs.values().filter(|run| !run.is_stopped) {
            if run.task().is_none_or(|task| !inventory.tasks.contains_key(task.id.as_str())) {
                let detail = format!("run {} is unfinished in the backup, and may run again", run.id);
                differences.push(Consequence::Start.of(format!("job {}", run.job), detail));
            }
        }
        for job in self.jobs.values().map(|record| &record.job).filter(|job| !job.is_disabled) {
            if job.schedules.iter().any(|it| it.is_enabled && it.clone().take_due(inventory.now)) {
                let detail = "it was due after the backup, and may have run already";
                differences.push(Consequence::Start.of(format!("job {}", job.id), detail));
            }
        }
        differences
    }
}
