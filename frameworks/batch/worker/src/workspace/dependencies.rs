//! Makes a job's copy what `mesos wait` for the jobs before it would make of the submitter's directory.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use mesos_batch_api::{InheritedShipment, JobId};
use mesos_batch_shipping::protocol::{ArchiveKind, ArchiveName, INPUT};
use mesos_batch_shipping::{EntryKind, JOURNAL, Remote, Transport, Writer, Writers};

use crate::error::WorkerError;

/// Unpacks the outputs and the results of `shipments`, oldest first, into the copy at `root`.
pub(super) fn unpack(
    link: &dyn Transport,
    shipments: &[InheritedShipment],
    root: &Path,
) -> Result<(), WorkerError> {
    let mut writers = Writers::default();
    for InheritedShipment { id, job, results, ships_results, follows, rivals } in shipments {
        let (remote, results) = (Remote::new(link, *id), ships_results.then(|| Path::new(results)));
        // A job need not return any file, so only its input shows that the masters have lost its shipment.
        if !remote.has(INPUT)? {
            return Err(WorkerError::DependencyGone(*job));
        }
        let archives = remote.archives()?;
        results.iter().try_for_each(|it| unpack_results(remote, *job, &archives, root, it))?;
        for (path, rival) in rivals {
            writers.assume(root.join(path), *rival);
        }
        let followed = (0..).zip(shipments).filter(|(n, _)| follows.contains(*n));
        let predecessors = Vec::from_iter(followed.map(|(_, it)| it.job));
        for save in ArchiveName::latest_saves(archives).values().rev() {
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
