//! Tells which files in the submitter's directory come from the jobs before a job. Their arrival is no change of its inputs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use mesos_batch_api::InheritedShipment;
use mesos_batch_shipping::journal::Journal;
use mesos_batch_shipping::{JOURNAL, Layer, Outputs, Writer};

use super::continuation::Inputs;
use super::results::index_of_output;

#[derive(Default)]
pub(super) struct InheritedFiles {
    /// The outputs that are laid over the snapshot, whatever it has there.
    outputs: BTreeSet<PathBuf>,
    /// The results directories into which tasks were fetched between the two submissions.
    grown: Vec<PathBuf>,
    /// The other results directories. Only the user can have changed the files of their tasks.
    settled: Vec<PathBuf>,
}

impl InheritedFiles {
    pub(super) fn of(
        jobs: &[InheritedShipment],
        old: &Inputs,
        new: &Inputs,
    ) -> anyhow::Result<InheritedFiles> {
        let mut files = InheritedFiles::default();
        for job in jobs.iter().filter(|job| !job.results.is_empty()) {
            let results = PathBuf::from(&job.results);
            let sweep = Journal::read(&results)?.sweep();
            for writer in
                Writer::all_in(&results)?.into_iter().filter(|writer| job.tasks.contains(writer.index))
            {
                let outputs = Outputs::new(Outputs::paths_of_task(&job.outputs, &sweep, writer.index));
                let layer = Layer::read(&results.join(writer.directory()), &outputs)?;
                files.outputs.extend(layer.paths().map(Path::to_owned));
            }
            let journal = format!("{}/{JOURNAL}", job.results);
            let version =
                |inputs: &Inputs| inputs.files.as_ref().and_then(|files| files.get(&journal).copied());
            if version(old) == version(new) && job.unfetched_id().is_none() {
                files.settled.push(results);
            } else {
                files.grown.push(results);
            }
        }
        Ok(files)
    }

    pub(super) fn contains(&self, path: &Path) -> bool {
        if let Some(entry) =
            self.settled.iter().find_map(|results| path.strip_prefix(results).ok()?.iter().next())
        {
            return entry.to_str().and_then(index_of_output).is_none();
        }
        self.outputs.contains(path) || self.grown.iter().any(|results| path.starts_with(results))
    }
}
