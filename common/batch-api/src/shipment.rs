//! How a job gets the submitter's directory.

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
    /// The jobs whose outputs and results are laid over the directory, in that order. Only for a job in a copy.
    #[serde(skip_serializing_if = "is_default")]
    pub after: Vec<InheritedShipment>,
    /// Whether earlier jobs have run other tasks of the sweep, so that only the submitter has all results.
    #[serde(skip_serializing_if = "is_default")]
    pub continues_sweep: bool,
    /// The digest of the image that the earlier results and saves are from. If the tag has moved since, no task runs.
    #[serde(skip_serializing_if = "is_default")]
    pub expected_image: Option<String>,
}

/// The files of a job before this job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct InheritedShipment {
    /// The ID of its shipment, or 0 if the submitter has fetched it, and ships its results.
    pub id: u64,
    /// The dependency.
    pub job: JobId,
    /// Its `NAME.results`. Empty if that is another job's.
    pub results: String,
    /// Whether a copy gets that directory beside the outputs.
    pub ships_results: bool,
    /// The positions in the same list of the jobs that it depends on, directly or not. It may replace only their outputs.
    #[serde(skip_serializing_if = "is_default")]
    pub follows: IndexSet,
    /// Its declared outputs. 1.0.0 left them out.
    #[serde(skip_serializing_if = "is_default")]
    pub outputs: Vec<String>,
    /// The tasks whose outputs count. The shipped `results` have the files of those that are fetched. 1.0.0 left this out too.
    #[serde(skip_serializing_if = "is_default")]
    pub tasks: IndexSet,
}

impl InheritedShipment {
    /// Returns the ID of its shipment, unless the submitter has fetched it.
    pub fn unfetched_id(&self) -> Option<u64> {
        (self.id != 0).then_some(self.id)
    }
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
    /// The directory in the sandbox that gets the files for which the masters have no room, with a directory for each task.
    pub const UNRETURNED: &str = "unreturned";
    /// A file in a task's results that says that some of them are still in [`Self::UNRETURNED`].
    pub const INCOMPLETE: &str = ".mesos-incomplete";
    /// A file beside the copy, by which commands in the job recognize it. It has the job's ID.
    pub const COPY_MARKER: &str = ".work-is-temporary";

    /// Returns whether the queue has withheld its ID, because the reader is not the submitter.
    pub fn is_hidden(&self) -> bool {
        self.id == 0
    }

    /// Returns the root of the worker's copy that contains `directory`, an absolute path. It is deleted when the worker exits.
    pub fn copy_around(directory: &Path) -> Option<&Path> {
        directory
            .ancestors()
            .find(|it| it.ends_with(Self::COPY) && it.with_file_name(Self::COPY_MARKER).exists())
    }

    /// Returns the path of an empty file in the job's results directory. By it, a worker without a copy recognizes the submitter's directory.
    pub fn marker(&self, output: &Path) -> PathBuf {
        output.join(format!("{MARKER_PREFIX}{:016x}", self.id))
    }

    /// Returns `None` if the path is not a [marker](Self::marker).
    pub fn id_of_marker(path: &Path) -> Option<u64> {
        u64::from_str_radix(path.file_name()?.to_str()?.strip_prefix(MARKER_PREFIX)?, 16).ok()
    }
}
