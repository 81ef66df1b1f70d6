//! Gives a job the directory as `mesos wait` for the jobs before it would leave it.
//!
//! The files of each dependency come from one place. If it has run only in copies, that is the masters, and the job needs a copy too.
//! Otherwise it is the submitter's directory, which the node has to share.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use mesos_batch_api::{InheritedShipment, JobId, ShipMode, Shipment};
use mesos_batch_shipping::protocol::{ArchiveKind, ArchiveName, INPUT, SHARED};
use mesos_batch_shipping::{EntryKind, JOURNAL, Remote, Transport, Writer, Writers};

use crate::error::WorkerError;

/// The jobs before a job, oldest first.
pub(super) struct Dependencies<'a>(Vec<Dependency<'a>>);

struct Dependency<'a> {
    shipment: &'a InheritedShipment,
    /// `None` if its files are in the submitter's directory.
    archives: Option<Vec<ArchiveName>>,
}

impl<'a> Dependencies<'a> {
    /// `shared` is the submitter's directory, if this node shares it. Fails if the files of a dependency are out of reach.
    pub(super) fn locate(
        link: &dyn Transport,
        own: &'a Shipment,
        shared: Option<&Path>,
    ) -> Result<Dependencies<'a>, WorkerError> {
        let locate = |shipment: &'a InheritedShipment| {
            let InheritedShipment { id, job, mode, is_uploaded, ref results, .. } = *shipment;
            let records = if id == 0 { Vec::new() } else { Remote::new(link, id).records()? };
            let [has_input, has_shared] = [INPUT, SHARED].map(|name| records.iter().any(|it| it == name));
            let mut archives = Vec::from_iter(records.iter().filter_map(|it| ArchiveName::parse(it)));
            if mode.ran_only_in_copies(has_input, has_shared)
                && matches!(own.mode, ShipMode::Auto | ShipMode::Always)
            {
                archives.sort_unstable();
                return Ok(Dependency { shipment, archives: Some(archives) });
            }
            let directory = shared.ok_or(WorkerError::DependencyNotShared(job))?;
            let ran_only_in_place = archives.is_empty() && (has_shared || !is_uploaded);
            // The submitter removes the marker once it has fetched everything.
            let marker = Shipment { id, ..Shipment::default() }.marker(&directory.join(results));
            if !ran_only_in_place && marker.exists() {
                return Err(WorkerError::DependencyNotFetched(job));
            }
            Ok(Dependency { shipment, archives: None })
        };
        own.after.iter().map(locate).collect::<Result<_, _>>().map(Dependencies)
    }

    /// Returns whether a copy must be taken from the submitter's directory, because the input is too old.
    pub(super) fn any_in_directory(&self) -> bool {
        self.0.iter().any(|it| it.archives.is_none())
    }

    pub(super) fn any_on_masters(&self) -> bool {
        self.0.iter().any(|it| it.archives.is_some())
    }

    /// Unpacks the outputs and the results into the copy at `root`.
    pub(super) fn unpack(&self, link: &dyn Transport, root: &Path) -> Result<(), WorkerError> {
        let mut writers = Writers::default();
        for Dependency { shipment, archives } in &self.0 {
            let Some(archives) = archives else { continue };
            let InheritedShipment { id, job, follows, rivals, .. } = shipment;
            let (remote, results) =
                (Remote::new(link, *id), shipment.ships_results.then(|| Path::new(&shipment.results)));
            results.iter().try_for_each(|it| unpack_results(remote, *job, archives, root, it))?;
            for (path, rival) in rivals {
                writers.assume(root.join(path), *rival);
            }
            let followed = (0..).zip(&self.0).filter(|(n, _)| follows.contains(*n));
            let predecessors = Vec::from_iter(followed.map(|(_, it)| it.shipment.job));
            for save in ArchiveName::latest_saves(archives.clone()).values().rev() {
                let writer = Writer::of(*job, save);
                remote.download_to(&save.to_string(), root, |path, kind| {
                    let applies = writers.add(root.join(path), kind, writer, &predecessors);
                    let copy = results.filter(|_| kind != EntryKind::PendingDeletion);
                    let copy = copy.map(|it| it.join(writer.directory()).join(path));
                    applies.then(|| path.to_owned()).into_iter().chain(copy).collect()
                })?;
                writers.check(root)?;
            }
            writers.forget(&rivals.values().copied().collect());
        }
        Ok(())
    }
}

/// Replaces what the copy has of a job's tasks, which may be from earlier attempts, with their last results.
fn unpack_results(
    remote: Remote<'_>,
    job: JobId,
    archives: &[ArchiveName],
    root: &Path,
    results: &Path,
) -> Result<(), WorkerError> {
    // Only the submitter completes the journal, and a program would take a part of it for the whole.
    remove(root, &results.join(JOURNAL))?;
    let all = archives.iter().filter(|it| it.kind == ArchiveKind::Result);
    for (writer, result) in BTreeMap::from_iter(all.map(|it| (Writer::of(job, it), it))) {
        let paths = writer.paths(results);
        paths.iter().try_for_each(|it| remove(root, it))?;
        remote.download_to(&result.to_string(), root, |path, _| {
            let is_stream = paths[1..].iter().any(|it| it == path);
            vec![if is_stream { path.to_owned() } else { paths[0].join(path) }]
        })?;
    }
    Ok(())
}

/// Removes an entry of a results directory, unless that is a symlink, which may lead out of the copy.
fn remove(root: &Path, entry: &Path) -> Result<(), WorkerError> {
    let path = root.join(entry);
    let removed = match path.symlink_metadata() {
        _ if path.parent().is_some_and(Path::is_symlink) => Ok(()),
        Ok(file) if file.is_dir() => fs::remove_dir_all(&path),
        Ok(_) => fs::remove_file(&path),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    };
    removed.map_err(WorkerError::file("remove", entry))
}
