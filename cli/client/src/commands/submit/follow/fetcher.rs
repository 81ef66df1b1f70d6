//! Brings what the tasks of a job have written to `NAME.results`.
//!
//! Each task, node and attempt has paths of its own there, so no file meets another. A fetch follows no symlink.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use mesos_batch_api::{Job, JobId, JobRow, NodeShare, Output, Shipment, State};
use mesos_batch_shipping::protocol::{ArchiveKind, ArchiveName};
use mesos_batch_shipping::{EntryKind, Layer, Remote, ShipError, Writer, hidden_from_git};

use crate::commands::jobs::session::QueueSession;
use crate::commands::sandbox_copy::copy;
use crate::commands::submit::output::sandbox_of;
use crate::commands::submit::results::Results;
use crate::commands::submit::shipments::{progress, repair_shipments};

/// A listing costs the masters time for each record, so a follower lists a large shipment less often.
const PAUSE_PER_RECORD: Duration = Duration::from_micros(200);

/// Returns once these files and directories are on disk.
pub(super) fn sync_all(paths: &[PathBuf]) -> anyhow::Result<()> {
    let synced = crate::parallel::map(&mut Vec::from_iter(paths), |path| {
        if !path.symlink_metadata().is_ok_and(|file| !file.is_symlink()) {
            return Ok(());
        }
        File::open(&path)
            .and_then(|file| file.sync_all())
            .with_context(|| format!("cannot fsync {}", path.display()))
    });
    synced.into_iter().collect()
}

/// What has become of the files of a row.
#[derive(Clone, Default)]
pub(super) struct Fetched {
    /// Whether the masters lack some of them.
    pub(super) is_lost: bool,
    pub(super) has_save: bool,
    /// The number of its nodes, up to the last that has files.
    pub(super) n_nodes: u32,
    /// Why those for which the masters had no room have not come from their node.
    pub(super) left_on_node: Option<String>,
}

/// An archive, and where it goes in the results directory.
struct Download {
    archive: ArchiveName,
    destination: Destination,
}

/// Where the files of one attempt on one node go, relative to the results directory.
struct Destination {
    writer: Writer,
    directory: PathBuf,
    /// The number of the attempt from 1, if a later attempt has started.
    attempt: Option<u32>,
}

impl Destination {
    fn new(job: JobId, writer: Writer, attempt: Option<u32>) -> Destination {
        let directory = match attempt {
            Some(attempt) => Output::of_attempt(&Results::earlier(job).join(writer.directory()), attempt),
            None => PathBuf::from(writer.directory()),
        };
        Destination { writer, directory, attempt }
    }

    /// The streams of earlier attempts stay beside the current ones, as they do in a shared directory.
    fn stream(&self, name: &Path) -> PathBuf {
        match self.attempt {
            Some(attempt) => Output::of_attempt(name, attempt),
            None => name.to_owned(),
        }
    }

    /// Returns the directory and the streams.
    fn paths(&self) -> Vec<PathBuf> {
        let mut paths = vec![self.directory.clone()];
        paths.extend(self.writer.streams().iter().map(|name| self.stream(Path::new(name))));
        paths
    }
}

/// Returns whether this is a success of which the queue's history has kept only the index.
fn is_forgotten(row: &JobRow) -> bool {
    row.state == State::Completed && row.nodes.is_empty()
}

/// Its caller holds the lock on the results.
pub(super) struct Fetcher<'a> {
    queue: &'a QueueSession,
    job: &'a Job,
    remote: Remote<'a>,
    /// The latest listing, by array index.
    archives: BTreeMap<u32, Vec<ArchiveName>>,
    /// The number of fetched files, apart from stdout and stderr.
    pub(super) n_files: usize,
}

impl<'a> Fetcher<'a> {
    pub(super) fn new(queue: &'a QueueSession, job: &'a Job, shipment: &Shipment) -> Fetcher<'a> {
        Fetcher { queue, job, remote: Remote::new(queue, shipment.id), archives: BTreeMap::new(), n_files: 0 }
    }

    /// Returns how long to wait before the next fetch, while the job runs.
    pub(super) fn pause(&self) -> Duration {
        PAUSE_PER_RECORD * self.archives.len() as u32
    }

    /// Fetches the files of terminal rows, one for each task, and returns once they are on disk.
    pub(super) fn fetch(
        &mut self,
        rows: &[&JobRow],
        results: &Results,
    ) -> anyhow::Result<BTreeMap<u32, Fetched>> {
        let rows = Vec::from_iter(rows.iter().copied().filter(|row| self.may_have_files(row)));
        if rows.is_empty() {
            return Ok(BTreeMap::new());
        }
        self.list()?;
        if !rows.iter().all(|row| self.has_results_of(row)) {
            // The listing may have come from a master that has just joined.
            repair_shipments(self.queue)?;
            self.list()?;
        }
        let mut fetched = BTreeMap::new();
        let mut downloads = Vec::new();
        for row in &rows {
            let index = row.index.unwrap_or(1);
            let is_lost = !self.has_results_of(row);
            let planned = if is_lost { Vec::new() } else { self.make_room(row, results)? };
            let has_save = planned.iter().any(|download| download.archive.kind == ArchiveKind::Save);
            fetched
                .insert(index, Fetched { is_lost, has_save, n_nodes: self.n_nodes(row), left_on_node: None });
            downloads.extend(planned);
        }
        for index in self.download(&downloads, results)? {
            fetched.entry(index).or_default().is_lost = true;
        }
        for row in rows {
            fetched.entry(row.index.unwrap_or(1)).or_default().left_on_node =
                self.fetch_from_nodes(row, results);
        }
        Ok(fetched)
    }

    /// Fetches the saves of the tasks that have no result here. Returns whether they have all stayed for the whole download.
    pub(super) fn fetch_saves(
        &mut self,
        is_running: impl Fn(u32) -> bool,
        results: &Results,
    ) -> anyhow::Result<bool> {
        self.list()?;
        let mut downloads = Vec::new();
        for archive in ArchiveName::latest_saves(self.archives.values().flatten().copied()).into_values() {
            if is_running(archive.index) {
                self.set_aside(archive.writer(), results)?;
                downloads.push(self.plan(archive, None));
            }
        }
        Ok(self.download(&downloads, results)?.is_empty())
    }

    fn may_have_files(&self, row: &JobRow) -> bool {
        if row.nodes.is_empty() {
            return is_forgotten(row);
        }
        let has_outputs =
            self.job.spec.shipment.as_ref().is_some_and(|shipment| !shipment.outputs.is_empty());
        row.n_archives > 0 || row.restarts > 0 || has_outputs || !row.unreturned.is_empty()
    }

    fn n_nodes(&self, row: &JobRow) -> u32 {
        let n_with_files = self.archives_of(row).map(|archive| archive.node + 1).max().unwrap_or(1);
        n_with_files.max(row.nodes.len() as u32)
    }

    fn plan(&self, archive: ArchiveName, attempt: Option<u32>) -> Download {
        Download { archive, destination: Destination::new(self.job.id, archive.writer(), attempt) }
    }

    fn list(&mut self) -> Result<(), ShipError> {
        self.archives.clear();
        for archive in self.remote.archives()? {
            self.archives.entry(archive.index).or_default().push(archive);
        }
        Ok(())
    }

    fn archives_of(&self, row: &JobRow) -> impl Iterator<Item = ArchiveName> + Clone {
        self.archives.get(&row.index.unwrap_or(1)).into_iter().flatten().copied()
    }

    fn has_results_of(&self, row: &JobRow) -> bool {
        let is_own =
            |archive: &ArchiveName| archive.kind == ArchiveKind::Result && archive.restarts == row.restarts;
        self.archives_of(row).filter(is_own).count() >= row.n_archives as usize
    }

    /// Frees the paths of the row's task, and returns what goes there.
    fn make_room(&self, row: &JobRow, results: &Results) -> anyhow::Result<Vec<Download>> {
        let index = row.index.unwrap_or(1);
        let all_results = self.archives_of(row).filter(|archive| archive.kind == ArchiveKind::Result);
        let restarts = if is_forgotten(row) {
            all_results.clone().map(|archive| archive.restarts).max().unwrap_or(0)
        } else {
            row.restarts
        };
        for node in 0..self.n_nodes(row) {
            self.set_aside(Writer { index, node }, results)?;
        }
        let mut downloads = Vec::new();
        for archive in all_results.filter(|archive| archive.restarts <= restarts) {
            let attempt = (archive.restarts < restarts).then_some(archive.restarts + 1);
            downloads.push(self.plan(archive, attempt));
        }
        let saves = ArchiveName::latest_saves(self.archives_of(row)).into_values();
        downloads.extend(saves.map(|archive| self.plan(archive, None)));
        Ok(downloads)
    }

    /// Frees a writer's paths. The files of a failed attempt get the name of that attempt.
    fn set_aside(&self, writer: Writer, results: &Results) -> anyhow::Result<()> {
        let root = &results.directory;
        let failed_attempt = results.journal.failed.get(&writer.index).map(|restarts| restarts + 1);
        let current = Destination::new(self.job.id, writer, None).paths();
        let of_attempt = Destination::new(self.job.id, writer, failed_attempt).paths();
        for (path, earlier) in current.iter().zip(of_attempt) {
            let (path, earlier) = (root.join(path), root.join(earlier));
            let Ok(file) = path.symlink_metadata() else { continue };
            // Anything else is from a save, or from a fetch that was interrupted.
            let is_of_failure = failed_attempt.is_some() && !earlier.exists();
            let freed = if is_of_failure {
                results.create_earlier(self.job.id).and_then(|_| fs::rename(&path, earlier))
            } else if file.is_dir() {
                fs::remove_dir_all(&path)
            } else {
                fs::remove_file(&path)
            };
            freed.with_context(|| format!("cannot move {}", path.display()))?;
        }
        Ok(())
    }

    /// Counts an entry that arrives, and warns if it is renamed. Returns its path in the results directory.
    fn receive(&mut self, destination: &Destination, entry: &Path, kind: EntryKind) -> PathBuf {
        // The streams are printed, so they must not lead to other local files.
        if kind == EntryKind::File
            && let Output::Directory(results) = &self.job.output
            && destination.writer.is_stream(entry, Path::new(results))
            && let Some(name) = entry.file_name()
        {
            return destination.stream(Path::new(name));
        }
        let hidden = hidden_from_git(entry, kind);
        if hidden != entry && hidden.parent() == entry.parent() {
            eprintln!(
                "warning: {entry:?} arrives as {hidden:?}, so that Git does not run the job's hooks here"
            );
        }
        if kind == EntryKind::File && entry != Shipment::INCOMPLETE {
            self.n_files += 1;
        }
        destination.directory.join(hidden)
    }

    /// Returns the tasks of which the masters have lost an archive meanwhile.
    fn download(&mut self, downloads: &[Download], results: &Results) -> anyhow::Result<Vec<u32>> {
        let root = &results.directory;
        let records = Vec::from_iter(downloads.iter().map(|download| download.archive.to_string()));
        let mut written = BTreeSet::new();
        let mut removed = BTreeMap::<usize, Vec<PathBuf>>::new();
        let (remote, show_progress) = (self.remote, progress("fetching"));
        let outcomes =
            remote.with_progress(&show_progress).download_all(&records, root, |position, entry, kind| {
                if kind == EntryKind::Deletion {
                    removed.entry(position).or_default().push(entry.to_owned());
                    return None;
                }
                let path = self.receive(&downloads[position].destination, entry, kind);
                written.extend(path.ancestors().map(|path| root.join(path)));
                Some(path)
            });
        let failed = "cannot fetch all of the job's files, which stay on the masters";
        let mut lost = Vec::new();
        for (download, outcome) in downloads.iter().zip(outcomes.context(failed)?) {
            match outcome {
                Err(ShipError::Missing) => lost.push(download.archive.index),
                outcome => outcome.context(failed)?,
            }
        }
        for (position, entries) in removed {
            Layer::note_removed(root, &downloads[position].destination.directory, &entries)?;
        }
        sync_all(&Vec::from_iter(written))?;
        Ok(lost)
    }

    /// Fetches the files for which the masters had no room. Returns why some are still there.
    fn fetch_from_nodes(&mut self, row: &JobRow, results: &Results) -> Option<String> {
        let index = row.index.unwrap_or(1);
        for position in 0..self.n_nodes(row) {
            let destination = Destination::new(self.job.id, Writer { index, node: position }, None);
            let marker = results.directory.join(&destination.directory).join(Shipment::INCOMPLETE);
            if is_forgotten(row) && marker.exists() {
                return Some("some of its files are on a node that the queue no longer knows. The same `mesos submit` runs it again".to_owned());
            }
            let Some(node) = row.nodes.get(position as usize) else { continue };
            if !row.unreturned.contains(position) {
                continue;
            }
            if let Err(error) = self.fetch_from_node(node, &destination, &results.directory) {
                return Some(format!(
                    "some of its files are still on {}: {error:#}; `mesos wait {}` tries again",
                    node.host, self.job.id
                ));
            }
            // The masters may have had no room even for the marker.
            let _ = fs::remove_file(marker);
        }
        None
    }

    /// Returns once the files are on disk below `root`, the results directory.
    fn fetch_from_node(
        &mut self,
        node: &NodeShare,
        destination: &Destination,
        root: &Path,
    ) -> anyhow::Result<()> {
        let staging = tempfile::TempDir::with_prefix_in(".mesos-", root)?;
        let source = format!("{}/{}", Shipment::UNRETURNED, destination.writer.index);
        let sandbox = sandbox_of(self.queue, node)?;
        let n_skipped =
            copy(&sandbox, &source, staging.path(), true)?.context("its sandbox no longer has them")?;
        let mut written = BTreeSet::new();
        for entry in files_below(staging.path(), Path::new(""))? {
            let path = self.receive(destination, &entry, EntryKind::File);
            let is_below_symlink = path.ancestors().skip(1).any(|parent| root.join(parent).is_symlink());
            ensure!(!is_below_symlink, "{} is below a symlink", path.display());
            let target = root.join(&path);
            fs::create_dir_all(target.parent().unwrap_or(root))?;
            fs::rename(staging.path().join(entry), target)?;
            written.extend(path.ancestors().map(|path| root.join(path)));
        }
        sync_all(&Vec::from_iter(written))?;
        ensure!(n_skipped == 0, "{n_skipped} were skipped");
        Ok(())
    }
}

/// Lists all but the directories below `directory` of `root`, relative to `root`.
fn files_below(root: &Path, directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(root.join(directory))? {
        let entry = entry?;
        let path = directory.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            files.extend(files_below(root, &path)?);
        } else {
            files.push(path);
        }
    }
    Ok(files)
}
