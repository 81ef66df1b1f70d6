//! Tells which files in the submitter's directory come from a job, or from the jobs before it. Their arrival is no change of its inputs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use mesos_batch_api::{IndexSet, InheritedShipment};
use mesos_batch_shipping::journal::Journal;
use mesos_batch_shipping::{JOURNAL, Layer, Outputs, ShipError, Writer, digest};

use super::continuation::Inputs;
use super::declared;
use super::results::{Results, index_of_output};

/// Lists what each of the `tasks` has written to the `declared` outputs.
fn layers(
    results: &Path,
    declared: &[String],
    journal: &Journal,
    tasks: &IndexSet,
) -> Result<Vec<Layer>, ShipError> {
    let mut layers = Vec::new();
    if declared.is_empty() {
        return Ok(layers);
    }
    let writers = Writer::all_in(results)?;
    let mut remaining = tasks.clone();
    // A task that the sweep has dropped has its values in an earlier header.
    for header in journal.headers.iter().rev() {
        let sweep = header.sweep();
        let own = remaining.intersection(&header.steps);
        remaining.remove_all(&own);
        for writer in writers.iter().filter(|writer| own.contains(writer.index)) {
            let outputs = Outputs::new(Outputs::paths_of_task(declared, &sweep, writer.index));
            layers.push(Layer::read(&results.join(writer.directory()), &outputs)?);
        }
    }
    Ok(layers)
}

/// Returns an output of a task that returns to the sweep with `tasks`, if any other task has written a different version.
pub(super) fn replaced_output(
    results: &Results,
    declared: &[String],
    tasks: &IndexSet,
) -> Result<Option<PathBuf>, ShipError> {
    let journal = &results.journal;
    let dropped = journal.succeeded.difference(&journal.current_successes());
    let returning = tasks.intersection(&dropped);
    if returning.is_empty() {
        return Ok(None);
    }
    let mut returning_files = BTreeMap::new();
    for layer in layers(&results.directory, declared, journal, &returning)? {
        for path in layer.paths() {
            returning_files.insert(path.to_owned(), layer.source(path));
        }
    }
    let others = journal.succeeded.difference(&returning);
    for layer in layers(&results.directory, declared, journal, &others)? {
        for path in layer.paths() {
            if let Some(returning_file) = returning_files.get(path)
                && digest(returning_file) != digest(&layer.source(path))
            {
                return Ok(Some(path.to_owned()));
            }
        }
    }
    Ok(None)
}

/// The outputs of a job's own tasks. A file that only matches `--output`, and that no success has written, is an input.
pub(super) struct OwnOutputs {
    declared: Outputs,
    written: BTreeSet<PathBuf>,
}

impl OwnOutputs {
    pub(super) fn of(results: &Results, declared: &[String]) -> Result<OwnOutputs, ShipError> {
        let journal = &results.journal;
        let mut written = BTreeSet::new();
        for layer in layers(&results.directory, declared, journal, &journal.succeeded)? {
            written.extend(layer.paths().map(Path::to_owned));
        }
        // The user may have deleted the tasks' directories.
        for header in &journal.headers {
            let succeeded = header.steps.intersection(&journal.succeeded);
            if !succeeded.is_empty() {
                written.extend(
                    declared::of_tasks(declared, &header.sweep(), &succeeded).into_iter().map(PathBuf::from),
                );
            }
        }
        Ok(OwnOutputs { declared: Outputs::new(declared::of_journal(declared, journal)), written })
    }

    /// To delete a declared output is no change either.
    pub(super) fn contains(&self, path: &Path) -> bool {
        self.written.contains(path) || self.declared.covers(path) && path.symlink_metadata().is_err()
    }
}

/// The files of the jobs before a job.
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
            for layer in layers(&results, &job.outputs, &Journal::read(&results)?, &job.tasks)? {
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
        for results in &self.settled {
            if let Ok(within) = path.strip_prefix(results) {
                let top_name = within.iter().next().and_then(|name| name.to_str());
                let is_of_task = top_name.and_then(index_of_output).is_some();
                return !is_of_task;
            }
        }
        self.outputs.contains(path) || self.grown.iter().any(|results| path.starts_with(results))
    }
}
