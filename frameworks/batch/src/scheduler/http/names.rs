//! Lists the jobs that a [name](mesos_api::names) could mean.
//!
//! In each directory of each machine, a name stands for the caller's active jobs with that name, or else for the latest. Array indices may follow an
//! ID or a name, as in `12_3` and `train_3`.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::Timestamp;
use mesos_api::names::{Candidate, Kind, Match, Object};
use mesos_batch_api::{Filter, JobRef, JobView, Query};

use crate::queue::{Caller, Queue};

/// How many of the latest jobs with a name are considered.
const JOBS_MAX: usize = 100;
/// Bounds the work of a lookup. A page skips up to 20,000 active jobs, or 1,000 that have ended.
const PAGES_MAX: usize = 2;

pub(super) struct Search<'a> {
    pub(super) queue: &'a Queue,
    pub(super) caller: &'a Caller<'a>,
    pub(super) directory: &'a str,
    pub(super) now: Timestamp,
}

impl Search<'_> {
    pub(super) fn candidates(&self, word: &str) -> Vec<Candidate> {
        let candidate =
            |job: JobRef, by| Candidate { object: Object { kind: Kind::Job, id: job.to_string() }, by };
        // A number such as 0003 is the end of a framework's ID.
        if let Some(job) = word.parse::<JobRef>().ok().filter(|_| !word.starts_with('0'))
            && !self.newest(Filter { jobs: vec![job.id.into()], ..Filter::default() }).is_empty()
        {
            return vec![candidate(job, Match::Id)];
        }
        let (whole, by) = self.named(word);
        let tasks = word
            .rsplit_once('_')
            .and_then(|(name, it)| Some((name, format!("1_{it}").parse::<JobRef>().ok()?)));
        let Some((name, tasks)) = tasks.filter(|_| whole.is_empty()) else {
            return whole.into_iter().map(|it| candidate(it.job.id.into(), by)).collect();
        };
        let (views, by) = self.named(name);
        let arrays = views.into_iter().filter(|it| it.job.spec.array.is_some());
        arrays.map(|it| candidate(JobRef { id: it.job.id, ..tasks.clone() }, by)).collect()
    }

    fn named(&self, name: &str) -> (Vec<JobView>, Match) {
        let filter = |is_mine| Filter { names: vec![name.to_owned()], is_mine, ..Filter::default() };
        let own = self.newest(filter(true));
        if own.is_empty() {
            return (self.newest(filter(false)), Match::Foreign);
        }
        let (here, elsewhere): (Vec<_>, Vec<_>) =
            own.into_iter().partition(|it| it.job.submit_directory() == self.directory);
        let (mut views, by) =
            if here.is_empty() { (elsewhere, Match::Elsewhere) } else { (here, Match::Name) };
        let is_active = |it: &JobView| it.rows.iter().any(|row| !row.state.is_terminal());
        // The active jobs first, and then the newest.
        views.sort_by_key(|it| !is_active(it));
        let mut directories = BTreeSet::new();
        let directory = |it: &JobView| (it.job.submit_host.clone(), it.job.submit_directory().to_owned());
        views.retain(|it| directories.insert(directory(it)) || is_active(it));
        (views, by)
    }

    /// Searches the active jobs apart, so that a long history does not hide an old one.
    fn newest(&self, filter: Filter) -> Vec<JobView> {
        let mut views = BTreeMap::new();
        for ended_since in [None, Some(Timestamp(0))] {
            let (filter, limit) = (filter.clone(), Some(JOBS_MAX));
            let mut query = Query {
                filter,
                ended_since,
                limit,
                is_summary: true,
                is_newest_first: true,
                ..Query::default()
            };
            for _ in 0..PAGES_MAX {
                let page = self.queue.query(&query, self.caller, self.now);
                views.extend(page.jobs.into_iter().map(|it| (it.job.id, it)));
                query.from = page.next;
                if query.from.is_none() {
                    break;
                }
            }
        }
        views.into_values().rev().collect()
    }
}
