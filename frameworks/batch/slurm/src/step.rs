//! The steps of a job in Slurm's terms.

use mesos_batch_api::{Exit, JobRef, Origin, State, StepRow};

use crate::ValueError;
use crate::record::Record;
use crate::values::{jobs, list};

/// A step of `srun`, or the job's main process.
pub(crate) struct Step<'a> {
    pub record: Record<'a>,
    pub row: StepRow,
    /// What follows the job's ID: `.0` or `.batch`.
    pub suffix: String,
}

impl<'a> Step<'a> {
    /// Returns the steps of the latest attempt, in the order in which they started.
    pub(crate) fn all(record: Record<'a>) -> impl Iterator<Item = Step<'a>> {
        let batch = batch_row(&record).map(|row| (row, ".batch".to_owned()));
        let numbered = record.row.steps.iter().map(|row| (row.clone(), format!(".{}", row.id)));
        let steps = batch.into_iter().chain(numbered).map(move |(row, suffix)| Step { record, row, suffix });
        steps.filter(|step| step.record.started_at().is_some())
    }
}

/// Describes the job's main process. Jobs of `srun` and `salloc` have none.
fn batch_row(record: &Record) -> Option<StepRow> {
    let row = record.row;
    let node = row.nodes.first().filter(|_| record.job.spec.origin != Origin::Interactive)?;
    let mut usage = row.usage.clone();
    usage.cpu_ms = row.steps.iter().fold(usage.cpu_ms, |rest, step| rest.saturating_sub(step.usage.cpu_ms));
    if !row.steps.is_empty() && usage.peak_script_memory_kib > 0 {
        usage.peak_memory_kib = usage.peak_script_memory_kib;
    }
    let state = match (row.state, &row.exit) {
        (State::NodeFail, _)
        | (State::Failed | State::Cancelled | State::Timeout | State::Preempted, Exit { signal: 1.., .. }) => {
            State::Cancelled
        }
        (State::Cancelled | State::Timeout | State::Preempted, Exit { code: 0, .. }) => State::Completed,
        (State::Cancelled | State::Timeout | State::Preempted, _) => State::Failed,
        (state, _) => state,
    };
    Some(StepRow {
        name: "batch".to_owned(),
        state,
        hosts: vec![node.host.clone()],
        tasks: 1,
        cpus: node.cpus,
        started_at: row.started_at?,
        ended_at: row.ended_at,
        exit: row.exit.clone(),
        usage,
        ..StepRow::default()
    })
}

/// IDs such as `12`, `12.0` and `12_3.batch`, each split into the job and the suffix.
#[derive(Default)]
pub(crate) struct StepFilter(Vec<(String, String)>);

impl StepFilter {
    /// Adds a list of IDs, and returns their jobs.
    pub(crate) fn add(&mut self, text: &str) -> Result<Vec<JobRef>, ValueError> {
        let mut named = Vec::new();
        for item in list(text)? {
            let (job, suffix) = item.split_at(item.find('.').unwrap_or(item.len()));
            named.extend(jobs(job)?);
            self.0.push((job.to_owned(), suffix.to_owned()));
        }
        Ok(named)
    }

    /// Returns false if the IDs name only other steps of this job.
    pub(crate) fn matches(&self, record: &Record, suffix: &str) -> bool {
        let ids = [record.id(), record.job.id.to_string(), record.row.raw_id.to_string()];
        let mut suffixes = self.0.iter().filter(|it| ids.contains(&it.0)).map(|it| &it.1).peekable();
        suffixes.peek().is_none() || suffixes.any(|it| it.is_empty() || it == suffix)
    }
}
