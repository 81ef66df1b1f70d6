//! How a job gets the submitter's directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{IndexSet, JobId, is_default};

const MARKER_PREFIX: &str = ".shipment-";

/// Makes a worker check that it shares the submitter's directory, and otherwise use a copy. The job's output must be
/// an [`Output::Directory`](crate::Output::Directory), relative to the submitter's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Shipment {
    /// Names the job's files among the files of its submitter, who chooses it at random, below 2^53 for JavaScript. Listings show others 0.
    pub id: u64,
    /// Identifies the submitter, who may differ from the job's user. The queue overwrites it at the submission.
    pub namespace: String,
    /// When a worker uses a copy.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: ShipMode,
    /// The declared outputs: paths below the directory, in which `*` stands for any part of a name.
    #[serde(skip_serializing_if = "is_default")]
    pub outputs: Vec<String>,
    /// The declared outputs of its dependencies, which a copy has even if they are ignored.
    #[serde(skip_serializing_if = "is_default")]
    pub inherited_outputs: Vec<String>,
    /// The `NAME.results` of its dependencies, which a copy has even if they are ignored.
    #[serde(skip_serializing_if = "is_default")]
    pub inherited_results: Vec<String>,
    /// The shipments of the dependencies whose files were not in the directory yet, oldest first.
    #[serde(skip_serializing_if = "is_default")]
    pub after: Vec<InheritedShipment>,
    /// Whether earlier jobs have run other tasks of the sweep, so that only the submitter has all results.
    #[serde(skip_serializing_if = "is_default")]
    pub continues_sweep: bool,
    /// Whether the directory was uploaded before the submission.
    #[serde(skip_serializing_if = "is_default")]
    pub is_uploaded: bool,
}

/// The shipment of a dependency.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct InheritedShipment {
    /// The shipment's ID. 0 for a job without one, such as a job of `sbatch`, which runs in the submitter's directory.
    pub id: u64,
    /// The dependency.
    pub job: JobId,
    /// Its `NAME.results`.
    pub results: String,
    /// Whether a copy gets that directory beside the outputs.
    pub ships_results: bool,
    /// See [`Shipment::mode`].
    #[serde(skip_serializing_if = "is_default")]
    pub mode: ShipMode,
    /// See [`Shipment::is_uploaded`].
    #[serde(skip_serializing_if = "is_default")]
    pub is_uploaded: bool,
    /// The positions in the same list of the jobs that it depends on, directly or not. It may replace only their outputs.
    #[serde(skip_serializing_if = "is_default")]
    pub follows: IndexSet,
    /// The files in the shipped directory that other dependencies have delivered and that it must not replace, with those jobs.
    #[serde(skip_serializing_if = "is_default")]
    pub rivals: BTreeMap<String, JobId>,
}

/// When a worker uses a copy of the submitter's directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ShipMode {
    /// If its node does not share the directory.
    #[default]
    Auto,
    /// Even if its node shares the directory.
    Always,
    /// The job runs only on nodes that share the directory.
    Never,
    /// The job runs in a directory of the node. Only its stdout and stderr come back.
    OutputOnly,
}

impl ShipMode {
    /// Returns whether all files of a job are on the masters, given whether they have its input and whether it has run in the
    /// submitter's directory. The jobs after it then run in copies.
    pub fn ran_only_in_copies(self, has_input: bool, has_run_in_place: bool) -> bool {
        !has_run_in_place && (has_input || self == ShipMode::OutputOnly)
    }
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

    /// Returns the path of the file by which a worker recognizes the submitter's output directory.
    pub fn marker(&self, output: &Path) -> PathBuf {
        output.join(format!("{MARKER_PREFIX}{:016x}", self.id))
    }

    /// Returns `None` if the path is not a [marker](Self::marker).
    pub fn id_of_marker(path: &Path) -> Option<u64> {
        u64::from_str_radix(path.file_name()?.to_str()?.strip_prefix(MARKER_PREFIX)?, 16).ok()
    }
}
