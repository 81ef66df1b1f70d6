//! Gives a job the directory as `mesos wait` for the jobs before it would leave it.
//!
//! A dependency that has run in a copy has left its files on the masters, so the job needs a copy too. One that has run in the
//! submitter's directory has left them there, so the job needs a node that shares it.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use mesos_batch_api::{InheritedShipment, JobId};
use mesos_batch_shipping::protocol::{ArchiveKind, ArchiveName, INPUT, SHARED};
use mesos_batch_shipping::{EntryKind, JOURNAL, Remote, Transport, Writer, Writers};

use crate::error::WorkerError;

/// The jobs before a job, oldest first.
pub(super) struct Dependencies<'a>(Vec<Dependency<'a>>);

struct Dependency<'a> {
    shipment: &'a InheritedShipment,
    archives: Vec<ArchiveName>,
    /// Whether a task has run in the submitter's directory.
    ran_in_place: bool,
    /// Whether a task has run in a copy, and the next job gets its results.
    needs_copy: bool,
}

impl<'a> Dependencies<'a> {
    pub(super) fn list(
        link: &dyn Transport,
        shipments: &'a [InheritedShipment],
    ) -> Result<Dependencies<'a>, WorkerError> {
        let mut all = Vec::new();
        for shipment in shipments {
            let records = match shipment.id {
                0 => vec![SHARED.to_owned()],
                id => Remote::new(link, id).records()?,
            };
            let [has_input, ran_in_place] = [INPUT, SHARED].map(|name| records.iter().any(|it| it == name));
            let mut archives = Vec::from_iter(records.iter().filter_map(|it| ArchiveName::parse(it)));
            archives.sort_unstable();
            let ran_in_copy = !archives.is_empty() || has_input && !ran_in_place;
            let needs_copy = ran_in_copy && shipment.results.is_some();
            if shipment.is_uploaded && !has_input {
                return Err(WorkerError::DependencyFilesGone);
            } else if ran_in_place && needs_copy {
                // Only the queue knows whether an archive is from an attempt that was repeated in place.
                return Err(WorkerError::DependencyNotFetched(shipment.job));
            }
            all.push(Dependency { shipment, archives, ran_in_place, needs_copy });
        }
        Ok(Dependencies(all))
    }

    /// Returns a job whose files are only in the submitter's directory.
    pub(super) fn in_place(&self) -> Option<JobId> {
        self.0.iter().find(|it| it.ran_in_place).map(|it| it.shipment.job)
    }

    /// Returns a job whose results are only on the masters.
    pub(super) fn on_masters(&self) -> Option<JobId> {
        self.0.iter().find(|it| it.needs_copy).map(|it| it.shipment.job)
    }

    /// Unpacks the outputs and the results into the copy at `root`.
    pub(super) fn unpack(&self, link: &dyn Transport, root: &Path) -> Result<(), WorkerError> {
        let mut writers = Writers::default();
        for dependency in &self.0 {
            let InheritedShipment { id, job, follows, rivals, results, .. } = dependency.shipment;
            let (remote, results) = (Remote::new(link, *id), results.as_deref().map(Path::new));
            results.iter().try_for_each(|it| dependency.unpack_results(remote, root, it))?;
            for (path, rival) in rivals {
                writers.assume(root.join(path), *rival);
            }
            let followed = (0..).zip(&self.0).filter(|(n, _)| follows.contains(*n));
            let predecessors = Vec::from_iter(followed.map(|(_, it)| it.shipment.job));
            for save in ArchiveName::latest_saves(dependency.archives.clone()).values().rev() {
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

impl Dependency<'_> {
    /// Replaces what the input has of the job's tasks, which may be from earlier attempts, with their last results.
    fn unpack_results(&self, remote: Remote<'_>, root: &Path, results: &Path) -> Result<(), WorkerError> {
        // Only the submitter completes the journal, and a program would take a part of it for the whole.
        remove(root, &results.join(JOURNAL))?;
        let all = self.archives.iter().filter(|it| it.kind == ArchiveKind::Result);
        for (writer, result) in BTreeMap::from_iter(all.map(|it| (Writer::of(self.shipment.job, it), it))) {
            let paths = writer.paths(results);
            paths.iter().try_for_each(|it| remove(root, it))?;
            remote.download_to(&result.to_string(), root, |path, _| {
                vec![if paths[1..].iter().any(|it| it == path) {
                    path.to_owned()
                } else {
                    paths[0].join(path)
                }]
            })?;
        }
        Ok(())
    }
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
