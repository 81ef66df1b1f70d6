//! How a job gets the submitter's directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{IndexSet, JobId, is_default};

const MARKER_PREFIX: &str = ".shipment-";

/// Says where a job of `mesos submit` runs, and which files it gets and returns. The job's output must be an
/// [`Output::Directory`](crate::Output::Directory), relative to the submitter's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Shipment {
    /// Names the job's files among the files of its submitter, who chooses it at random, below 2^53 for JavaScript. Listings show others 0.
    pub id: u64,
    /// Identifies the submitter, who may differ from the job's user. The queue overwrites it at the submission.
    pub namespace: String,
    /// Where the job runs.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: ShipMode,
    /// The declared outputs: paths below the directory, in which `*` stands for any part of a name. Only for a job in a copy.
    #[serde(skip_serializing_if = "is_default")]
    pub outputs: Vec<String>,
    /// The shipments of the dependencies whose files were not in the directory yet, oldest first. Only for a job in a copy.
    #[serde(skip_serializing_if = "is_default")]
    pub after: Vec<InheritedShipment>,
    /// Whether earlier jobs have run other tasks of the sweep, so that only the submitter has all results.
    #[serde(skip_serializing_if = "is_default")]
    pub continues_sweep: bool,
}

/// The shipment of a dependency.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct InheritedShipment {
    /// The shipment's ID.
    pub id: u64,
    /// The dependency.
    pub job: JobId,
    /// Its `NAME.results`.
    pub results: String,
    /// Whether a copy gets that directory beside the outputs.
    pub ships_results: bool,
    /// The positions in the same list of the jobs that it depends on, directly or not. It may replace only their outputs.
    #[serde(skip_serializing_if = "is_default")]
    pub follows: IndexSet,
    /// The files in the shipped directory that other dependencies have delivered and that it must not replace, with those jobs.
    #[serde(skip_serializing_if = "is_default")]
    pub rivals: BTreeMap<String, JobId>,
}

/// Where a job runs. The submission decides that for all its tasks, nodes and attempts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ShipMode {
    /// In a copy of the submitter's directory, which was uploaded before the submission.
    #[default]
    Always,
    /// In the submitter's directory itself, and so only on nodes that share it.
    Never,
    /// In a directory of the node. Only its stdout and stderr come back.
    OutputOnly,
}

impl ShipMode {
    /// Checks that a job in this mode would see what `job`, the ID or name of a dependency in the mode `earlier`, leaves behind.
    ///
    /// # Errors
    /// Unless the modes are equal, or this job runs in a directory of the node after a job in the submitter's directory.
    pub fn check_follows(self, job: impl ToString, earlier: ShipMode) -> Result<(), MixedPipeline> {
        if self == earlier || (earlier, self) == (ShipMode::Never, ShipMode::OutputOnly) {
            return Ok(());
        }
        Err(MixedPipeline { job: job.to_string(), earlier, later: self })
    }

    fn place(self) -> &'static str {
        match self {
            ShipMode::Always => "in a copy of its directory",
            ShipMode::Never => "in its directory itself",
            ShipMode::OutputOnly => "in a --chdir of the nodes",
        }
    }
}

/// A job would not see the files of its dependency.
#[derive(Debug, thiserror::Error)]
#[error(
    "job {job} runs {}, and this job {}, so they would not see the same files. Run `mesos wait {job}` and omit the dependency, or \
     submit both with `mesos submit` and the same --ship and --chdir",
    earlier.place(),
    later.place()
)]
pub struct MixedPipeline {
    job: String,
    earlier: ShipMode,
    later: ShipMode,
}

impl Shipment {
    /// The name of a worker's copy in its sandbox.
    pub const COPY: &str = "work";
    /// A file beside the copy, by which commands in the job recognize it. It has the job's ID.
    pub const COPY_MARKER: &str = ".work-is-temporary";

    /// Returns the root of the worker's copy that contains `directory`, an absolute path. It is deleted when the worker exits.
    pub fn copy_around(directory: &Path) -> Option<&Path> {
        directory
            .ancestors()
            .find(|it| it.ends_with(Self::COPY) && it.with_file_name(Self::COPY_MARKER).exists())
    }

    /// Returns the path of the file that says what the submitter has fetched. By it, a worker without a copy recognizes the submitter's directory.
    pub fn marker(&self, output: &Path) -> PathBuf {
        output.join(format!("{MARKER_PREFIX}{:016x}", self.id))
    }

    /// Returns `None` if the path is not a [marker](Self::marker).
    pub fn id_of_marker(path: &Path) -> Option<u64> {
        u64::from_str_radix(path.file_name()?.to_str()?.strip_prefix(MARKER_PREFIX)?, 16).ok()
    }
}
