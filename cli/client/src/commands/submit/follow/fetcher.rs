//! Brings what the tasks of a job have written to `NAME.results`.
//!
//! Each task, node and attempt has paths of its own there, so no file meets another. A fetch follows no symlink.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use mesos_batch_api::{Job, JobRow, Output, Shipment, State};
use mesos_batch_shipping::protocol::{ArchiveKind, ArchiveName};
use mesos_batch_shipping::{EntryKind, Layer, Remote, ShipError, Writer};

use crate::commands::jobs::session::QueueSession;
use crate::commands::sandbox_copy::copy;
use crate::commands::submit::output::sandbox_of;
use crate::commands::submit::results::Results;
use crate::commands::submit::shipments::{progress, repair_shipments};

/// A listing costs the masters time for each record, so a follower lists a large shipment less often.
const PAUSE_PER_RECORD: Duration = Duration::from_micros(200);
/// How many files wait for the disk together.
const SYNC_THREADS: usize = 16;
/// See [`hidden_from_git`].
pub(super) const HIDDEN_SUFFIX: &str = ".from-job";

/// Appends `.from-job` to each `.git` in `path`, and to a file `HEAD`. With either, Git would take a directory for a repository, and
/// run the commands in the job's `config` there. See gitrepository-layout(5).
///
/// A name that already has that suffix gets another, so that no two files collide.
pub(super) fn hidden_from_git(path: &Path, kind: EntryKind) -> PathBuf {
    let mut hidden = PathBuf::new();
    let mut parts = path.iter().peekable();
    while let Some(part) = parts.next() {
        let name = part.to_str().unwrap_or_default();
        let stem = name.trim_end_matches(HIDDEN_SUFFIX);
        let is_head = stem == "HEAD" || cfg!(target_os = "macos") && stem.eq_ignore_ascii_case("HEAD");
        let is_file = parts.peek().is_none() && kind != EntryKind::Directory;
        if stem.eq_ignore_ascii_case(".git") || is_head && (is_file || stem != name) {
            hidden.push(format!("{name}{HIDDEN_SUFFIX}"));
        } else {
            hidden.push(part);
        }
    }
    hidden
}

/// Returns once these files and directories are on disk.
pub(super) fn sync_all(paths: &[PathBuf]) -> anyhow::Result<()> {
    let sync = |paths: &[PathBuf]| {
        for path in paths.iter().filter(|path| path.symlink_metadata().is_ok_and(|file| !file.is_symlink())) {
            File::open(path)
                .and_then(|file| file.sync_all())
                .with_context(|| format!("cannot fsync {}", path.display()))?;
        }
        anyhow::Ok(())
    };
    std::thread::scope(|scope| {
        let parts = paths.chunks(paths.len().div_ceil(SYNC_THREADS).max(1));
        let threads = Vec::from_iter(parts.map(|part| scope.spawn(move || sync(part))));
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// What has become of the files of a row.
#[derive(Clone, Default)]
pub(super) struct Fetched {
    /// Whether the masters lack some of them.
    pub(super) is_lost: bool,
    pub(super) has_save: bool,
    /// Why those for which the masters had no room have not come from their node.
    pub(super) left_on_node: Option<String>,
}

/// An archive, and where it goes in the results directory.
struct Download {
    archive: ArchiveName,
    /// The number of its attempt from 1, if a later attempt has started.
    attempt: Option<u32>,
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
        let has_outputs =
            self.job.spec.shipment.as_ref().is_some_and(|shipment| !shipment.outputs.is_empty());
        let may_have_files = |row: &&JobRow| match row.nodes.is_empty() {
            // The history has dropped the row of this success.
            true => row.state == State::Completed,
            false => row.n_archives > 0 || row.restarts > 0 || has_outputs || !row.unreturned.is_empty(),
        };
        let rows = Vec::from_iter(rows.iter().copied().filter(may_have_files));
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
            fetched.insert(index, Fetched { is_lost, has_save, left_on_node: None });
            downloads.extend(planned);
        }
        for index in self.download(&downloads, results)? {
            fetched.entry(index).or_default().is_lost = true;
        }
        for row in rows {
            fetched.entry(row.index.unwrap_or(1)).or_default().left_on_node =
                self.fetch_from_nodes(row, results)?;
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
                downloads.push(Download { archive, attempt: None });
            }
        }
        Ok(self.download(&downloads, results)?.is_empty())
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
        let restarts = match row.nodes.is_empty() {
            true => all_results.clone().map(|archive| archive.restarts).max().unwrap_or(0),
            false => row.restarts,
        };
        for node in 0..row.nodes.len().max(1) as u32 {
            self.set_aside(Writer { index, node }, results)?;
        }
        let mut downloads = Vec::new();
        for archive in all_results.filter(|archive| archive.restarts <= restarts) {
            let attempt = (archive.restarts < restarts).then_some(archive.restarts + 1);
            downloads.push(Download { archive, attempt });
        }
        let saves = ArchiveName::latest_saves(self.archives_of(row)).into_values();
        downloads.extend(saves.map(|archive| Download { archive, attempt: None }));
        Ok(downloads)
    }

    /// Returns a writer's directory and then its streams, relative to the results directory.
    fn paths(&self, writer: Writer, attempt: Option<u32>) -> Vec<PathBuf> {
        let mut paths =
            Vec::from_iter([writer.directory()].into_iter().chain(writer.streams()).map(PathBuf::from));
        let Some(attempt) = attempt else { return paths };
        // The streams stay beside the current ones, as they do in a shared directory.
        paths[0] = Results::earlier(self.job.id).join(&paths[0]);
        paths.iter().map(|path| Output::of_attempt(path, attempt)).collect()
    }

    /// Gives the files of a failed attempt its name. Anything else there is from a save, or from a fetch that was interrupted.
    fn set_aside(&self, writer: Writer, results: &Results) -> anyhow::Result<()> {
        let attempt = results.journal.failed.get(&writer.index).map(|restarts| restarts + 1);
        for (path, earlier) in self.paths(writer, None).iter().zip(self.paths(writer, attempt)) {
            let (path, earlier) = (results.directory.join(path), results.directory.join(earlier));
            let moved = match path.symlink_metadata() {
                Err(_) => Ok(()),
                Ok(_) if !earlier.exists() => {
                    results.create_earlier(self.job.id).and_then(|_| fs::rename(&path, earlier))
                }
                Ok(file) if file.is_dir() => fs::remove_dir_all(&path),
                Ok(_) => fs::remove_file(&path),
            };
            moved.with_context(|| format!("cannot move {}", path.display()))?;
        }
        Ok(())
    }

    /// Returns where an entry of a writer's archive goes, relative to the results directory.
    fn destination(&mut self, writer: Writer, paths: &[PathBuf], entry: &Path, kind: EntryKind) -> PathBuf {
        let is_stream =
            matches!(&self.job.output, Output::Directory(name) if writer.is_stream(entry, Path::new(name)));
        // The streams are printed, so they must not lead to other local files.
        if is_stream && kind == EntryKind::File {
            return paths[if entry.extension() == Some("out".as_ref()) { 1 } else { 2 }].clone();
        }
        let hidden = hidden_from_git(entry, kind);
        if hidden != entry && hidden.parent() == entry.parent() {
            eprintln!(
                "warning: {entry:?} arrives as {hidden:?}, so that Git does not run the job's hooks here"
            );
        }
        self.n_files += usize::from(kind == EntryKind::File && entry != Shipment::INCOMPLETE);
        paths[0].join(hidden)
    }

    /// Returns the tasks of which the masters have lost an archive meanwhile.
    fn download(&mut self, downloads: &[Download], results: &Results) -> anyhow::Result<Vec<u32>> {
        let root = &results.directory;
        let records = Vec::from_iter(downloads.iter().map(|download| download.archive.to_string()));
        let paths = Vec::from_iter(
            downloads.iter().map(|download| self.paths(download.archive.writer(), download.attempt)),
        );
        let mut written = BTreeSet::new();
        let mut removed = BTreeMap::<usize, Vec<PathBuf>>::new();
        let (remote, show_progress) = (self.remote, progress("fetching"));
        let outcomes =
            remote.with_progress(&show_progress).download_all(&records, root, |position, entry, kind| {
                if kind == EntryKind::Deletion {
                    removed.entry(position).or_default().push(entry.to_owned());
                    return None;
                }
                let path =
                    self.destination(downloads[position].archive.writer(), &paths[position], entry, kind);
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
            Layer::note_removed(root, &paths[position][0], &entries)?;
        }
        sync_all(&Vec::from_iter(written))?;
        Ok(lost)
    }

    /// Fetches the files for which the masters had no room. Returns why some are still there.
    fn fetch_from_nodes(&mut self, row: &JobRow, results: &Results) -> anyhow::Result<Option<String>> {
        let index = row.index.unwrap_or(1);
        for (position, node) in
            (0..).zip(&row.nodes).filter(|(position, _)| row.unreturned.contains(*position))
        {
            let writer = Writer { index, node: position };
            let staging = tempfile::TempDir::with_prefix_in(".mesos-", &results.directory)?;
            let source = format!("{}/{index}", Shipment::UNRETURNED);
            let paths = self.paths(writer, None);
            let fetched = sandbox_of(self.queue, node)
                .and_then(|sandbox| {
                    copy(&sandbox, &source, staging.path(), true)?.context("its sandbox no longer has them")
                })
                .and_then(|n_skipped| {
                    self.move_in(staging.path(), Path::new(""), writer, &paths, &results.directory)?;
                    ensure!(n_skipped == 0, "{n_skipped} were skipped");
                    Ok(())
                });
            if let Err(error) = fetched {
                return Ok(Some(format!(
                    "some of its files are still on {}: {error:#}; `mesos wait {}` tries again",
                    node.host, self.job.id
                )));
            }
            // It may be missing.
            let _ = fs::remove_file(results.directory.join(&paths[0]).join(Shipment::INCOMPLETE));
        }
        Ok(None)
    }

    /// Moves the files below `directory` of `staging` to their destinations.
    fn move_in(
        &mut self,
        staging: &Path,
        directory: &Path,
        writer: Writer,
        paths: &[PathBuf],
        root: &Path,
    ) -> io::Result<()> {
        for entry in fs::read_dir(staging.join(directory))? {
            let entry = entry?;
            let path = directory.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                self.move_in(staging, &path, writer, paths, root)?;
                continue;
            }
            let to = self.destination(writer, paths, &path, EntryKind::File);
            if to.ancestors().skip(1).any(|parent| root.join(parent).is_symlink()) {
                return Err(io::Error::other(format!("{} is below a symlink", to.display())));
            }
            let to = root.join(to);
            fs::create_dir_all(to.parent().unwrap_or(root))?;
            fs::rename(entry.path(), to)?;
        }
        Ok(())
    }
}
