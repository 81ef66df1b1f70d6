//! `scontrol update JobId=…`.

use mesos_batch_api::{Action, Control, Filter, IndexSet, JobId, JobRef, JobView, Listing, Query, Update};

use crate::ValueError::{self, Expected};
use crate::values::{dependencies, list, number};
use crate::{Clock, time};

/// New settings, some of which may be relative to a job's current settings.
#[derive(Debug, Default, PartialEq)]
pub struct JobUpdate {
    update: Update,
    /// `TimeLimit=+5` or `TimeLimit-=5`.
    time_limit_delta_secs: Option<i64>,
}

/// Why a [`JobUpdate`] does not apply to a job.
#[derive(Debug, PartialEq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum UpdateError {
    #[error("job {0} has no time limit to add to or subtract from; set one, as in TimeLimit=30")]
    Unlimited(JobId),
    #[error("the decrement would leave job {0} no time; `scancel {0}` cancels it")]
    NoTimeLeft(JobId),
    #[error("the unfinished tasks of an array share their settings; update all of them with JobId={0}")]
    SharedSettings(JobId),
}

impl JobUpdate {
    pub(super) fn set(&mut self, key: &str, value: &str, clock: Clock) -> Result<(), ValueError> {
        let update = &mut self.update;
        let secs = |text| time::limit(text)?.map(u64::cast_signed).ok_or(Expected("a finite difference"));
        match (key.to_ascii_lowercase().as_str(), value.split_at_checked(1)) {
            ("jobname" | "name", _) => update.name = Some(value.to_owned()),
            ("comment", _) => update.comment = Some(value.to_owned()),
            ("timelimit", Some((sign @ ("+" | "-"), rest))) => {
                self.set(&format!("{key}{sign}"), rest, clock)?
            }
            ("timelimit+", _) => self.time_limit_delta_secs = Some(secs(value)?),
            ("timelimit-", _) => self.time_limit_delta_secs = Some(-secs(value)?),
            ("timelimit", _) => update.time_limit_secs = Some(time::limit(value)?.unwrap_or(0)),
            ("starttime" | "eligibletime", _) => update.begin = Some(clock.parse_future(value)?),
            ("nice", _) => update.nice = Some(number(value)?),
            ("partition", _) => update.partitions = Some(list(value)?),
            ("arraytaskthrottle", _) => update.running_max = Some(number(value)?),
            ("dependency", _) if value.contains('?') => return Err(Expected("conditions joined by `,`")),
            ("dependency", _) => update.dependencies = Some(dependencies(value)?),
            _ => {
                let known = "JobName Comment TimeLimit StartTime Nice Partition ArrayTaskThrottle Dependency"
                    .to_owned();
                return Err(ValueError::Field { name: key.to_owned(), known });
            }
        }
        Ok(())
    }

    /// Returns the query whose result [`JobUpdate::control`] takes.
    pub fn query(job: &JobRef) -> Query {
        Query { filter: only(job.clone()), ..Query::default() }
    }

    /// Returns the request for one job. It has only absolute values, and is therefore idempotent.
    ///
    /// # Errors
    /// If there is no valid new time limit, or if array tasks that `job` does not name would be affected.
    pub fn control(&self, job: &JobRef, listing: &Listing, clock: Clock) -> Result<Control, UpdateError> {
        let mut update = self.update.clone();
        // The queue's refusal tells whether the job is unknown or has ended.
        let Some(view) = listing.jobs.first() else {
            return Ok(Control::new(only(job.clone()), Action::Update(update)));
        };
        let (id, spec) = (view.job.id, &view.job.spec);
        if let Some(delta) = self.time_limit_delta_secs {
            let limit = spec.time_limit_secs.ok_or(UpdateError::Unlimited(id))?.checked_add_signed(delta);
            update.time_limit_secs = Some(limit.filter(|it| *it > 0).ok_or(UpdateError::NoTimeLeft(id))?);
        }
        // Scripts send `StartTime=now` to a requeued task, to skip Slurm's delay.
        let has_no_effect = update == Update { begin: update.begin, ..Update::default() }
            && update.begin.max(spec.begin) <= Some(clock.now);
        if omits_unfinished_tasks(view) && !has_no_effect {
            return Err(UpdateError::SharedSettings(id));
        }
        Ok(Control::new(only(id.into()), Action::Update(update)))
    }
}

fn only(job: JobRef) -> Filter {
    Filter { jobs: vec![job], ..Filter::default() }
}

fn omits_unfinished_tasks(view: &JobView) -> bool {
    let selected: u64 = view.rows.iter().map(|row| row.group.as_ref().map_or(1, IndexSet::len)).sum();
    let unfinished = view.indices.iter().filter(|(state, _)| !state.is_terminal());
    selected < unfinished.map(|(_, indices)| indices.len()).sum()
}
