//! Lays the results and the outputs of the jobs before a job over its copy.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use mesos_batch_api::{InheritedShipment, Shipment};
use mesos_batch_shipping::journal::{Header, Journal};
use mesos_batch_shipping::protocol::{ArchiveKind, ArchiveName, INPUT};
use mesos_batch_shipping::{
    EntryKind, JOURNAL, Layer, Outputs, Remote, Transport, Versions, Writer, hidden_from_git,
};

use crate::error::WorkerError;

/// A directory of the sandbox for the results that the copy does not get.
const WITHHELD: &str = ".withheld";

/// Applies the `jobs` in order to the copy at `root`. Returns a warning if some of their results are missing.
pub(super) fn lay_over(
    link: &dyn Transport,
    jobs: &[InheritedShipment],
    root: &Path,
    sandbox: &Path,
) -> Result<Option<String>, WorkerError> {
    let mut versions = Versions::default();
    let mut warning = None;
    for (position, job) in jobs.iter().enumerate() {
        let results = results_of(job, root, &sandbox.join(WITHHELD).join(position.to_string()))?;
        if let Some(id) = job.unfetched_id() {
            download(Remote::new(link, id), job, root, &results)?;
            Journal::complete(&results, &job.tasks)?;
        }
        let followed = (0..).zip(jobs).filter(|(earlier, _)| job.follows.contains(*earlier));
        let predecessors = Vec::from_iter(followed.map(|(_, earlier)| earlier.job));
        let sweep = Journal::read(&results)?.headers.last().map(Header::sweep);
        for writer in Writer::all_in(&results)?.into_iter().filter(|writer| job.tasks.contains(writer.index))
        {
            let directory = results.join(writer.directory());
            if job.ships_results && directory.join(Shipment::INCOMPLETE).exists() {
                warning = Some(format!(
                    "{} is incomplete, because the masters had no room for some files of the tasks that have a {}",
                    job.results,
                    Shipment::INCOMPLETE
                ));
            }
            let outputs = Outputs::new(match &sweep {
                Some(sweep) => Outputs::paths_of_task(&job.outputs, sweep, writer.index),
                // A job that submits its own successor has no journal in its copy.
                None => job.outputs.clone(),
            });
            let layer = Layer::read(&directory, &outputs)?;
            versions.add(&layer, job.job, &predecessors)?;
            layer.place(root, |_| Ok(()))?;
        }
    }
    remove(&sandbox.join(WITHHELD))?;
    Ok(warning)
}

/// Returns the directory with the job's results: its `NAME.results` in the copy, or else `withheld`.
fn results_of(job: &InheritedShipment, root: &Path, withheld: &Path) -> Result<PathBuf, WorkerError> {
    let shipped = root.join(&job.results);
    // Nothing may be removed or written where it leads.
    if shipped.is_symlink() {
        remove(&shipped)?;
    }
    let results = if job.ships_results { &shipped } else { withheld };
    fs::create_dir_all(results).map_err(WorkerError::file("create", results))?;
    // The submitter has shipped the journal and the outputs in it, and nothing else.
    if !job.ships_results && !job.outputs.is_empty() && !job.results.is_empty() && shipped.is_dir() {
        fs::rename(&shipped, withheld).map_err(WorkerError::file("move", &shipped))?;
    }
    Ok(results.to_owned())
}

/// Gives `results` the last result and save of each of the job's tasks.
fn download(
    remote: Remote<'_>,
    job: &InheritedShipment,
    root: &Path,
    results: &Path,
) -> Result<(), WorkerError> {
    // A job need not return any file, so only its input shows that the masters have lost its shipment.
    if !remote.has(INPUT)? {
        return Err(WorkerError::DependencyGone(job.job));
    }
    let mut all = remote.archives()?;
    all.retain(|archive| job.tasks.is_empty() || job.tasks.contains(archive.index));
    let all_results = all.iter().filter(|archive| archive.kind == ArchiveKind::Result);
    let last_results = BTreeMap::from_iter(all_results.map(|result| (result.writer(), *result)));
    let saves = ArchiveName::latest_saves(all).into_values();
    let archives = Vec::from_iter(last_results.values().copied().chain(saves));

    // A job that was queued by 1.0.0 does not say which tasks complete the journal.
    if job.tasks.is_empty() {
        remove(&results.join(JOURNAL))?;
    }
    for writer in archives.iter().map(ArchiveName::writer) {
        for name in writer.streams().into_iter().chain([writer.directory()]) {
            remove(&results.join(name))?;
        }
    }
    let mut removed = BTreeMap::<Writer, Vec<PathBuf>>::new();
    let records = Vec::from_iter(archives.iter().map(ArchiveName::to_string));
    let place = |position: usize, path: &Path, kind| {
        let writer = archives[position].writer();
        if kind == EntryKind::Deletion {
            removed.entry(writer).or_default().push(path.to_owned());
            return None;
        }
        if writer.is_stream(path, Path::new(&job.results)) {
            return path.file_name().map(PathBuf::from);
        }
        // A result has the name that a fetch would give it. An output has to keep its own.
        let is_output = archives[position].kind == ArchiveKind::Save;
        let name = if is_output { path.to_owned() } else { hidden_from_git(path, kind) };
        Some(Path::new(&writer.directory()).join(name))
    };
    remote.download_all(&records, results, place)?.into_iter().collect::<Result<(), _>>()?;
    for (writer, paths) in removed {
        Layer::note_removed(results, Path::new(&writer.directory()), &paths)?;
    }
    // A job that was queued by 1.0.0 does not name the outputs before it, but only saves have outputs.
    if job.outputs.is_empty() {
        for save in archives.iter().filter(|archive| archive.kind == ArchiveKind::Save) {
            remote.download(&save.to_string(), root)?;
        }
    }
    Ok(())
}

fn remove(path: &Path) -> Result<(), WorkerError> {
    let removed = match path.symlink_metadata() {
        Ok(file) if file.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    };
    removed.map_err(WorkerError::file("remove", path))
}
