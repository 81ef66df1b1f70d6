//! The submitter's side of shipping: uploads the working directory, and tracks which of the job's files are fetched.

mod dependencies;
mod files;
mod upload;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use mesos_batch_api::{IndexSet, JobRow};
use mesos_batch_shipping::protocol::{ArchiveName, Operation, Reply, Request, StoreError};
use mesos_batch_shipping::{ShipError, Transport};
use serde::{Deserialize, Serialize};

pub(super) use self::dependencies::{ancestors, unfetched_ancestors};
pub(crate) use self::files::check_retry;
pub(super) use self::files::{
    discard, discard_unused, has_stale_output, has_stored_files, mention_foreign, mention_old_copy,
    mention_unfetched, recreate_results,
};
pub(super) use self::upload::{list_input, prepare};
use super::results::open_if_present;
use crate::commands::jobs::session::QueueSession;
use crate::output::now;
use crate::poll::{OUTAGE_TIMEOUT, poll};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How often a transfer reports its progress if stderr is not a terminal.
const REPORT_SECS: f64 = 10.0;
/// How long a repair may take before it is mentioned.
const QUIET_SECS: f64 = 3.0;

impl Transport for QueueSession {
    fn call(&self, request: Request) -> Result<Reply, ShipError> {
        let send = || self.retry(|| self.api.post("files", &request));
        poll(OUTAGE_TIMEOUT, RETRY_INTERVAL, send, |it| {
            !matches!(it, Ok(Reply::Failed(StoreError::Unavailable)))
        })
        .map_err(|error| ShipError::Transport(error.into()))
    }
}

/// Blocks until the masters have copied their shipped files to each other. Returns the masters that may still lack some.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub fn repair_shipments(queue: &QueueSession) -> anyhow::Result<BTreeSet<String>> {
    let (mut awaited, mut report_at) = (None, Some(now() + QUIET_SECS));
    loop {
        match queue.call(Request {
            shipment: 0,
            role: String::new(),
            operation: Operation::Repair(awaited),
        })? {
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

/// Returns a [`Progress`](mesos_batch_shipping::Progress) that shows a long transfer on stderr.
pub(super) fn progress(verb: &'static str) -> impl Fn(f64) {
    let bar = crate::progress::bar("{msg} {wide_bar} {percent}%, {eta} left").with_message(verb);
    bar.set_length(1000);
    let (started, reported_at) = (now(), Cell::new(now()));
    move |done| {
        if bar.is_hidden() && now() > reported_at.get() + REPORT_SECS {
            reported_at.set(now());
            eprintln!("{verb}: {:.0}%", 100.0 * done);
        } else if now() > started + 0.5 {
            bar.set_position((1000.0 * done) as u64);
        }
    }
}

/// The content of a shipment's [marker](mesos_batch_api::Shipment::marker): what has been fetched.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Marker {
    /// Whether the results were fetched after the job had ended.
    pub(super) is_collected: bool,
    /// The sequence numbers of the fetched results, by worker.
    pub(super) fetched: BTreeMap<u64, IndexSet>,
    /// Their array indices, by the number of restarts and then by node.
    pub(super) attempts: BTreeMap<u32, BTreeMap<u32, IndexSet>>,
    /// The saves that were fetched without a result of their attempt.
    pub(super) saves: BTreeSet<String>,
}

impl Marker {
    pub(super) fn has_result(&self, result: &ArchiveName) -> bool {
        self.fetched.get(&result.worker).is_some_and(|it| it.contains(result.sequence))
    }

    /// Returns whether a result of the archive's task and node has been fetched for the attempt after `restarts` others.
    pub(super) fn has_attempt(&self, archive: &ArchiveName, restarts: u32) -> bool {
        self.attempts
            .get(&restarts)
            .and_then(|it| it.get(&archive.node))
            .is_some_and(|it| it.contains(archive.index))
    }

    pub(super) fn add_result(&mut self, result: &ArchiveName) {
        self.fetched.entry(result.worker).or_default().insert(result.sequence);
        self.attempts
            .entry(result.restarts)
            .or_default()
            .entry(result.node)
            .or_default()
            .insert(result.index);
    }

    /// Returns whether all files of the row's attempt have been fetched.
    pub(super) fn has_files_of(&self, row: &JobRow) -> bool {
        let nodes = self.attempts.get(&row.restarts).into_iter().flat_map(BTreeMap::values);
        nodes.filter(|it| it.contains(row.index.unwrap_or(1))).count() >= row.n_archives as usize
    }

    pub(super) fn read(path: &Path) -> anyhow::Result<Option<Marker>> {
        let parsed =
            open_if_present(path)?.map(|file| serde_json::from_reader(std::io::BufReader::new(file)));
        parsed.transpose().with_context(|| format!("cannot read {}", path.display()))
    }

    pub(super) fn write(&self, path: &Path) -> anyhow::Result<()> {
        crate::output_file::write_durably(path, 0o666, serde_json::to_vec(self)?)
    }
}
