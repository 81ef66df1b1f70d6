//! The submitter's side of shipping: uploads the working directory, and fetches the files that the job wrote.

mod download;
mod merge;
mod upload;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use mesos_batch_api::{IndexSet, JobId, JobRow};
use mesos_batch_shipping::protocol::{Operation, Reply, Request, ResultName, StoreError};
use mesos_batch_shipping::{ShipError, Stamp, Transport};
use serde::{Deserialize, Serialize};

pub(crate) use self::download::{FetchFlags, check_retry, fetch};
pub(super) use self::download::{
    Fetcher, has_stale_output, mention_foreign, mention_old_copy, mention_unfetched, recreate_results,
    release_unused, runs_in_copy,
};
pub(super) use self::upload::{ShipFlags, prepare, unfetched_ancestors};
use super::results::open_if_present;
use crate::commands::jobs::session::QueueSession;
use crate::output::now;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a request is repeated while the leader lacks a quorum of responsive disks.
const RETRY_SECS: f64 = 60.0;
/// How long a repair may take before it is mentioned.
const QUIET_SECS: f64 = 3.0;

impl Transport for QueueSession {
    #[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
    fn call(&self, request: Request) -> Result<Reply, ShipError> {
        let deadline = now() + RETRY_SECS;
        loop {
            match self
                .retry(|| self.api.post("files", &request))
                .map_err(|error| ShipError::Transport(error.into()))?
            {
                Reply::Failed(StoreError::Unavailable) if now() < deadline => {
                    std::thread::sleep(RETRY_INTERVAL)
                }
                reply => return Ok(reply),
            }
        }
    }
}

/// Blocks until the masters have copied their shipped files to each other. Returns the masters that may still lack some.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(crate) fn repair_shipments(queue: &QueueSession) -> anyhow::Result<BTreeSet<String>> {
    let (mut awaited, mut report_at) = (None, Some(now() + QUIET_SECS));
    loop {
        match queue.call(Request { shipment: 0, operation: Operation::Repair(awaited) })? {
            Reply::Repaired(lagging) => return Ok(lagging),
            Reply::Repairing(pass) => awaited = Some(pass),
            Reply::Failed(error) => bail!(error),
            _ => bail!(ShipError::Corrupt),
        }
        if report_at.take_if(|at| now() > *at).is_some() {
            eprintln!("waiting: the masters are copying the files of batch jobs to each other");
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// The content of a shipment's [marker](mesos_batch_api::Shipment::marker). Workers check only that the file exists.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Marker {
    /// `None` until something is fetched.
    job: Option<JobId>,
    /// `--ship_max`.
    limit: Option<u64>,
    /// The marker's own first stamp: the time of the submission by the filesystem's clock.
    submitted: Stamp,
    /// Whether the results were fetched after the job had ended.
    is_collected: bool,
    /// The sequence numbers of the fetched results, by worker.
    fetched: BTreeMap<u64, IndexSet>,
    /// Their array indices, by the number of restarts and then by node.
    attempts: BTreeMap<u32, BTreeMap<u32, IndexSet>>,
    /// The tasks that have succeeded, but whose files the masters have lost.
    lost: IndexSet,
    /// The fetched files by path, each with the result that it is from.
    written: BTreeMap<String, (Stamp, ResultName)>,
    /// The paths whose conflicts have been reported, each with the suffix of its attempt.
    conflicts: BTreeSet<String>,
    /// Whether the job has replaced a file that its copy did not have.
    has_replaced_ignored: bool,
}

impl Marker {
    fn has_result(&self, result: &ResultName) -> bool {
        self.fetched.get(&result.worker).is_some_and(|it| it.contains(result.sequence))
    }

    fn add_result(&mut self, result: &ResultName) {
        self.fetched.entry(result.worker).or_default().insert(result.sequence);
        self.attempts
            .entry(result.restarts)
            .or_default()
            .entry(result.node)
            .or_default()
            .insert(result.index);
    }

    /// Returns whether all files of the row's attempt have been fetched.
    fn has_files_of(&self, row: &JobRow) -> bool {
        let nodes = self.attempts.get(&row.restarts).into_iter().flat_map(BTreeMap::values);
        nodes.filter(|it| it.contains(row.index.unwrap_or(1))).count() >= row.n_archives as usize
    }

    fn read(path: &Path) -> anyhow::Result<Option<Marker>> {
        let parsed =
            open_if_present(path)?.map(|file| serde_json::from_reader(std::io::BufReader::new(file)));
        parsed.transpose().with_context(|| format!("cannot read {}", path.display()))
    }

    fn write(&self, path: &Path) -> anyhow::Result<()> {
        crate::output_file::write_durably(path, 0o666, serde_json::to_vec(self)?)
    }
}
