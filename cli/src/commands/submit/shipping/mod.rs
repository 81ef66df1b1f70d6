//! The submitter's side of shipping: uploads the working directory, and fetches the files that the job wrote.

mod download;
mod merge;
mod upload;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use mesos_batch_shipping::protocol::{Reply, Request, StoreError, Writer};
use mesos_batch_shipping::{ShipError, Stamp, Transport};
use serde::{Deserialize, Serialize};

pub(crate) use self::download::{FetchFlags, fetch};
pub(super) use self::download::{Fetcher, mention_unfetched, release_earlier};
pub(super) use self::upload::{ShipFlags, prepare};
use super::results::open_if_present;
use crate::commands::jobs::session::QueueSession;
use crate::output::now;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a request is repeated while the leader lacks a quorum of responsive disks.
const RETRY_SECS: f64 = 60.0;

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

/// The content of a shipment's [marker](mesos_batch_api::Shipment::marker). Workers check only that the file exists.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Marker {
    /// `--ship_max`.
    limit: u64,
    /// The marker's own first stamp: the time of the submission by the filesystem's clock.
    submitted: Stamp,
    /// Whether the masters have had any record of the shipment.
    is_stored: bool,
    /// Whether the results were fetched after the job had ended.
    is_collected: bool,
    /// The latest fetched record of each worker.
    fetched: BTreeMap<String, String>,
    /// The fetched files by path, each with the worker and the attempt that wrote it.
    written: BTreeMap<String, (Stamp, String, Writer)>,
    /// The paths whose conflicts have been reported.
    conflicts: BTreeSet<String>,
}

impl Marker {
    fn read(path: &Path) -> anyhow::Result<Option<Marker>> {
        let parsed =
            open_if_present(path)?.map(|file| serde_json::from_reader(std::io::BufReader::new(file)));
        parsed.transpose().with_context(|| format!("cannot read {}", path.display()))
    }

    fn write(&self, path: &Path) -> anyhow::Result<()> {
        crate::output_file::write_durably(path, 0o666, serde_json::to_vec(self)?)
    }
}
