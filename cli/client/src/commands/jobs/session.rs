//! Reads and controls the jobs of the queue, and waits out outages of the masters.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use mesos_api::Timestamp;
use mesos_api::names::Kind;
use mesos_batch_api::{
    Action, Control, Controlled, Filter, JobRef, JobRow, JobView, Listing, Progress, Query, Submission,
    Submitted, Watch,
};

use crate::client::Client;
use crate::error::CommandError;
use crate::{names, poll};

/// How many of the jobs that have ended are listed by default.
const ENDED_LISTED: usize = 20;
/// The number of latest rows among which they are looked for.
const ENDED_SEARCHED: usize = 500;

/// A command's use of the queue.
#[derive(Clone)]
pub struct QueueSession {
    pub(crate) master: Client,
    pub(crate) api: crate::queue::Queue,
    /// How long requests are repeated while the queue is unavailable.
    timeout: Duration,
}

pub(crate) fn with_history(filter: Filter) -> Query {
    Query {
        filter,
        ended_since: Some(Timestamp(0)),
        is_summary: true,
        is_newest_first: true,
        ..Query::default()
    }
}

impl QueueSession {
    pub fn of(master: &Client) -> QueueSession {
        QueueSession { master: master.clone(), api: master.queue(), timeout: Duration::ZERO }
    }

    /// Like [`of`](Self::of), for a command that waits for a master.
    pub(crate) fn patient(master: &Client) -> QueueSession {
        QueueSession::of(master).with_timeout(poll::OUTAGE_TIMEOUT)
    }

    pub(crate) fn with_timeout(&self, timeout: Duration) -> QueueSession {
        QueueSession { timeout, ..self.clone() }
    }

    /// Repeats an idempotent request until the queue responds or the timeout passes.
    pub(crate) fn retry<T>(&self, request: impl Fn() -> anyhow::Result<T>) -> anyhow::Result<T> {
        poll::retry(
            self.timeout,
            |error| crate::queue::is_unavailable(error).then(|| format!("waiting: {error:#}")),
            request,
        )
    }

    /// The submission must have a key.
    pub(crate) fn submit(&self, submission: Submission) -> anyhow::Result<Submitted> {
        let submission = Submission { client_user: mesos_driver::user(), ..submission };
        self.retry(|| self.api.post("submit", &submission))
    }

    pub(crate) fn watch(&self, watch: &Watch) -> anyhow::Result<Progress> {
        self.retry(|| self.api.watch(watch))
    }

    pub(crate) fn control(
        &self,
        jobs: &[JobRef],
        action: Action,
        dry_run: bool,
    ) -> anyhow::Result<Controlled> {
        self.api.control(&Control {
            dry_run,
            ..Control::new(Filter { jobs: jobs.to_vec(), ..Filter::default() }, action)
        })
    }

    fn page(&self, query: &Query) -> anyhow::Result<Listing> {
        self.retry(|| self.api.query(query))
    }

    /// Reads pages until they have at least `n` jobs.
    fn at_least(&self, n: usize, mut query: Query) -> anyhow::Result<Vec<JobView>> {
        let mut jobs = Vec::new();
        loop {
            let page = self.page(&query)?;
            jobs.extend(page.jobs);
            query.from = page.next;
            if query.from.is_none() || jobs.len() >= n {
                return Ok(jobs);
            }
        }
    }

    /// Returns a job, active or ended. An array has rows for ended tasks only if `job` selects them.
    pub(crate) fn find(&self, job: JobRef) -> anyhow::Result<Option<JobView>> {
        let is_summary = job.indices.is_none();
        let query = Query { is_summary, ..with_history(Filter { jobs: vec![job], ..Filter::default() }) };
        Ok(self.at_least(1, query)?.pop())
    }

    /// Like [`find`](Self::find), without rows for the ended tasks of an array. Those could push the active rows off the page.
    pub(crate) fn summary(&self, job: JobRef) -> anyhow::Result<Option<JobView>> {
        Ok(self.at_least(1, with_history(Filter { jobs: vec![job], ..Filter::default() }))?.pop())
    }

    /// Like [`find`](Self::find), but an unknown job is an error.
    pub(crate) fn view(&self, job: JobRef) -> anyhow::Result<JobView> {
        let hint = if job.indices.is_some() {
            "; a sweep that was submitted again has only the remaining tasks"
        } else {
            ""
        };
        Ok(self.find(job.clone())?.ok_or_else(|| {
            CommandError::NotFound(format!("Job '{job}' does not exist{hint} (`mesos ps`)"))
        })?)
    }

    /// Returns a single job, or one task of an array, with its row.
    pub(crate) fn one_task(&self, selected: &JobRef) -> anyhow::Result<(JobView, JobRow)> {
        let mut view = self.view(selected.clone())?;
        if let Some(array) =
            view.job.spec.array.as_ref().filter(|_| selected.indices.as_ref().is_none_or(|it| it.len() != 1))
        {
            let (id, first) = (view.job.id, array.indices.first().unwrap_or(1));
            bail!(CommandError::Usage(format!("job {id} is an array; name one task, such as {id}_{first}")));
        }
        let row = view.rows.pop().unwrap_or_default();
        Ok((view, row))
    }

    /// Parses an ID, or asks the master for the job with this name.
    pub(crate) fn resolve(&self, word: &str) -> anyhow::Result<JobRef> {
        self.resolve_in(names::Scope::Here, word)
    }

    pub(crate) fn resolve_in(&self, scope: names::Scope, word: &str) -> anyhow::Result<JobRef> {
        word.parse().or_else(|_| {
            Ok(self.retry(|| names::resolve_in(scope, &self.master, word, &[Kind::Job]))?.id.parse()?)
        })
    }

    /// Of the wanted jobs, returns the active ones and the latest others, or all, in the order of their IDs.
    pub(crate) fn list(
        &self,
        has_all: bool,
        is_wanted: impl Fn(&JobView) -> bool,
    ) -> anyhow::Result<Vec<JobView>> {
        let all = with_history(Filter::default());
        let query = Query { ended_since: all.ended_since.filter(|_| has_all), ..all.clone() };
        let listed =
            |views: Vec<JobView>| views.into_iter().filter(&is_wanted).map(|view| (view.job.id, view));
        let mut jobs: BTreeMap<_, _> = listed(self.at_least(usize::MAX, query)?).collect();
        let latest = listed(self.page(&Query { limit: Some(ENDED_SEARCHED), ..all })?.jobs);
        let ended: Vec<_> = latest.filter(|(id, _)| !jobs.contains_key(id)).take(ENDED_LISTED).collect();
        jobs.extend(ended);
        Ok(jobs.into_values().collect())
    }
}
