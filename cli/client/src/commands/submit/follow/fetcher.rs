//! Brings the files that a job wrote in copies of its directory to the submitter.
//!
//! Each task, node and attempt has paths of its own in `NAME.results`, so no file there meets another. Only the outputs that
//! were declared on this machine are written anywhere else.
//!
//! A fetch follows no symlink.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use mesos_batch_api::{IndexSet, Job, JobId, JobRef, JobView, Output, Progress, Shipment, State, Watch};
use mesos_batch_shipping::protocol::{ArchiveKind, ArchiveName, INPUT};
use mesos_batch_shipping::{
    EntryKind, Outputs, Remote, ShipError, Writer, is_credential, is_git_directory, is_results_directory,
};

use super::fetch_dependencies;
use crate::commands::jobs::describe::overall_state;
use crate::commands::jobs::session::QueueSession;
use crate::commands::submit::deliveries::{Deliveries, Source};
use crate::commands::submit::manifest::{Entry, MANIFEST, Version};
use crate::commands::submit::results::{
    ChangeTime, LOST, Receipt, create_earlier, describe_loss, earlier, local_directory,
};
use crate::commands::submit::shipping::{Marker, ancestors, discard, progress, repair_shipments};
use crate::commands::submit::stages::why_outputs_not_in_place;
use crate::error::CommandError;
use crate::output::counted;

/// A listing costs the masters time for each record, so a follower lists a large shipment less often.
const PAUSE_PER_RECORD: Duration = Duration::from_micros(200);
/// How many tasks are fetched before the queue is asked for the latest attempts again.
const TASKS_PER_QUERY: usize = 100;
/// How many saves of a running job `mesos cp` tries to download before it gives up.
const SAVE_ATTEMPTS: usize = 3;
/// Maximum number of task IDs in a warning.
const SANDBOXES_SHOWN_MAX: usize = 20;

/// An output in an archive.
struct FetchedOutput {
    path: PathBuf,
    /// Its copy in the results directory. `None` for a deletion.
    copy: Option<PathBuf>,
    placement: Placement,
}

/// What a fetch does with the local file at the path of an output.
#[derive(Clone, Copy, PartialEq)]
enum Placement {
    /// There is none.
    Create,
    Replace,
    /// It has changed since the submission, or that is not known.
    Keep,
    /// See [`Version::Protected`].
    Protect,
    /// See [`Version::Withdrawn`].
    Withdraw([u8; 32]),
}

impl Placement {
    fn writes(self) -> bool {
        matches!(self, Placement::Create | Placement::Replace)
    }
}

/// The unfetched archives of one task on one node.
#[derive(Default)]
struct Unfetched {
    results: Vec<ArchiveName>,
    save: Option<ArchiveName>,
}

/// Appends `.from-job` to each `.git` in `path`, and to a file `HEAD`. With either, Git would take a directory for a repository, and
/// run the commands in the job's `config` there. See gitrepository-layout(5).
///
/// A name that already has that suffix gets another, so that no two files collide.
fn hidden_from_git(path: &Path, kind: EntryKind) -> PathBuf {
    const SUFFIX: &str = ".from-job";
    let mut hidden = PathBuf::new();
    let mut parts = path.iter().peekable();
    while let Some(part) = parts.next() {
        let name = part.to_str().unwrap_or_default();
        let stem = name.trim_end_matches(SUFFIX);
        let is_head = stem == "HEAD" || cfg!(target_os = "macos") && stem.eq_ignore_ascii_case("HEAD");
        let is_file = parts.peek().is_none() && kind != EntryKind::Directory;
        if stem.eq_ignore_ascii_case(".git") || is_head && (is_file || stem != name) {
            hidden.push(format!("{name}{SUFFIX}"));
        } else {
            hidden.push(part);
        }
    }
    hidden
}

/// Where the files of a job go.
struct Destination {
    job: JobId,
    root: PathBuf,
    /// The results directory, relative to `root`.
    results: PathBuf,
    outputs: Outputs,
    /// See [`Receipt::is_recreated`].
    keeps_all: bool,
    /// What needs an fsync, relative to `root`.
    dirty: BTreeSet<PathBuf>,
    /// The number of fetched files, apart from stdout and stderr.
    n_files: usize,
    deliveries: Deliveries,
}

impl Destination {
    fn paths(&self, archive: &ArchiveName) -> Vec<PathBuf> {
        Writer::of(self.job, archive).paths(&self.results)
    }

    /// Returns where the [`paths`](Self::paths) of an attempt are once a later attempt has started. Attempts count from 1.
    fn paths_of_attempt(&self, archive: &ArchiveName, attempt: u32) -> Vec<PathBuf> {
        let mut paths = self.paths(archive);
        // The streams stay beside the current ones, as they do in a shared directory.
        paths[0] = earlier(&self.results, self.job).join(Writer::of(self.job, archive).directory());
        paths.iter().map(|it| Output::of_attempt(it, attempt)).collect()
    }

    /// Gives what is at the paths of `result` the first of these attempts' names that is free.
    fn set_aside(&mut self, result: &ArchiveName, attempts: [u32; 2]) -> Result<(), ShipError> {
        let targets = attempts.map(|it| self.paths_of_attempt(result, it));
        for (n, path) in self.paths(result).iter().map(|it| self.root.join(it)).enumerate() {
            let free = targets.iter().map(|it| &it[n]).find(|it| !self.root.join(it).exists());
            if let Some(to) = free.filter(|_| path.exists()) {
                create_earlier(&self.root.join(&self.results), self.job)
                    .and_then(|_| fs::rename(&path, self.root.join(to)))
                    .map_err(|cause| ShipError::File { action: "rename", path, cause })?;
                self.dirty.extend(to.ancestors().skip(1).map(Path::to_owned));
            }
        }
        Ok(())
    }

    /// Unpacks an archive, under the names of its attempt if a later attempt has started.
    fn unpack(
        &mut self,
        remote: Remote<'_>,
        archive: &ArchiveName,
        is_superseded: bool,
    ) -> Result<(), ShipError> {
        let (paths, root) = (self.paths(archive), self.root.clone());
        let named =
            if is_superseded { self.paths_of_attempt(archive, archive.restarts + 1) } else { paths.clone() };
        let (writer, mut outputs, mut prepared) = (Writer::of(self.job, archive), Vec::new(), Ok(()));
        let place = |original: &Path, kind: EntryKind| {
            if kind == EntryKind::PendingDeletion {
                return Vec::new();
            }
            let (path, is_file) = (&*hidden_from_git(original, kind), kind == EntryKind::File);
            if path != original && path.parent() == original.parent() && kind != EntryKind::Deletion {
                eprintln!(
                    "warning: {original:?} arrives as {path:?}, so that Git does not run the job's hooks here"
                );
            }
            let mut targets = Vec::new();
            // The streams are printed, so they must not lead to other local files.
            if let Some(stream) = (1..paths.len()).find(|n| is_file && paths[*n] == path) {
                targets.push(named[stream].clone());
            } else {
                targets.push(named[0].join(path));
                if archive.kind == ArchiveKind::Save && self.outputs.covers(original) {
                    match self.placement(writer, original, kind) {
                        Ok(placement) => {
                            let copy = (kind != EntryKind::Deletion).then(|| targets[0].clone());
                            outputs.push(FetchedOutput { path: original.to_owned(), copy, placement });
                            targets.extend(placement.writes().then(|| path.to_owned()));
                        }
                        Err(error) => prepared = Err(error),
                    }
                }
                self.n_files += usize::from(is_file);
            }
            self.dirty.extend(targets.iter().flat_map(|it| it.ancestors()).map(Path::to_owned));
            targets
        };
        let downloaded =
            remote.with_progress(&progress("fetching")).download_to(&archive.to_string(), &root, place);
        if archive.kind == ArchiveKind::Save && downloaded.is_ok() && prepared.is_ok() {
            // A save replaces the one before it, and a new worker cannot name what that had.
            let saved = outputs.iter().map(|it| it.path.as_path()).collect();
            for (path, file) in self.deliveries.dropped(writer, &saved) {
                if file.is_created {
                    prepared = prepared.and(self.deliveries.remove_dropped(writer, &path));
                    self.dirty.extend(path.parent().map(Path::to_owned));
                }
                let placement =
                    if file.is_created { Placement::Keep } else { Placement::Withdraw(file.hash) };
                outputs.push(FetchedOutput { path, copy: None, placement });
            }
        }
        let recorded = self.record(writer, outputs, downloaded.is_ok());
        downloaded.and(recorded).and(prepared)
    }

    /// Backs up a file from before the job that is about to be replaced.
    fn placement(&self, writer: Writer, path: &Path, kind: EntryKind) -> Result<Placement, ShipError> {
        let is_private = |it: &Path| is_git_directory(it) || is_credential(it);
        if hidden_from_git(path, kind) != path || path.ancestors().any(|it| is_private(&self.root.join(it))) {
            return Ok(Placement::Protect);
        }
        match self.deliveries.source(path) {
            _ if self.keeps_all => return Ok(Placement::Keep),
            Source::Other => return Ok(Placement::Keep),
            // A task deletes nothing that another task or node has written.
            Source::Fetch(other)
                if kind == EntryKind::Deletion && other.job == self.job && other != writer =>
            {
                return Ok(Placement::Keep);
            }
            Source::Fetch(other) if other.job == self.job => {}
            Source::Submission | Source::Fetch(_) => {
                self.deliveries.back_up(self.job, path, &self.results)?
            }
        }
        Ok(if ChangeTime::of_file(&self.root.join(path)).is_some() {
            Placement::Replace
        } else {
            Placement::Create
        })
    }

    /// Adds outputs to the manifest. Of a download that is not complete, and will be repeated, adds only those that are in place.
    fn record(
        &mut self,
        writer: Writer,
        outputs: Vec<FetchedOutput>,
        is_complete: bool,
    ) -> Result<(), ShipError> {
        let mut entries = Vec::new();
        for FetchedOutput { path, copy, placement } in outputs {
            let version = match (copy, placement) {
                (None, Placement::Withdraw(hash)) => Version::Withdrawn(hash),
                (None, _) => Version::NoFile,
                (Some(_), Placement::Protect) => Version::Protected,
                (Some(copy), _) => Version::of(&self.root.join(copy)),
            };
            let local = self.root.join(&path);
            // An interrupted fetch may have put a kept file there.
            let is_placed = is_complete && placement.writes() || Version::of(&local) == version;
            if is_placed || is_complete {
                let placed_at = ChangeTime::of_file(&local).filter(|_| is_placed);
                entries.push(Entry {
                    writer,
                    path: path.into(),
                    version,
                    placed_at,
                    is_created: is_placed && placement == Placement::Create,
                });
            }
        }
        if entries.is_empty() {
            return Ok(());
        }
        self.dirty.insert(self.results.join(MANIFEST));
        self.deliveries.add(entries, &self.results)
    }

    fn sync(&mut self) -> anyhow::Result<()> {
        let paths = std::mem::take(&mut self.dirty).into_iter().map(|it| self.root.join(it));
        for path in paths.filter(|path| path.symlink_metadata().is_ok_and(|it| it.is_file() || it.is_dir())) {
            File::open(&path)
                .and_then(|it| it.sync_all())
                .with_context(|| format!("cannot fsync {}", path.display()))?;
        }
        Ok(())
    }
}

/// Fetches the files of a job as its tasks end. Its caller holds the lock on the results.
pub(super) struct Fetcher<'a> {
    queue: &'a QueueSession,
    job: &'a Job,
    shipment: &'a Shipment,
    to: Destination,
    marker: Marker,
    n_records: u32,
    /// The tasks that have succeeded, but whose files the masters have lost.
    lost: IndexSet,
    /// Whether a save has vanished during its download, as it does when the job saves again.
    has_missed: bool,
    warnings: Warnings,
    /// Whether the files of the job's dependencies must come first. They go only to the directory of the submission.
    awaits_dependencies: bool,
}

impl<'a> Fetcher<'a> {
    /// Returns `None` if the job has nothing left to fetch.
    pub(super) fn start(
        queue: &'a QueueSession,
        job: &'a Job,
        results: Option<&Path>,
    ) -> anyhow::Result<Option<Fetcher<'a>>> {
        let Some((shipment, results)) = job.spec.shipment.as_ref().zip(results) else { return Ok(None) };
        let Some(marker) = Marker::read(&shipment.marker(results))? else { return Ok(None) };
        Fetcher::new(queue, job, shipment, results, marker).map(Some)
    }

    pub(super) fn new(
        queue: &'a QueueSession,
        job: &'a Job,
        shipment: &'a Shipment,
        results: &Path,
        marker: Marker,
    ) -> anyhow::Result<Fetcher<'a>> {
        let results = std::path::absolute(results)?;
        let (root, name) =
            results.parent().zip(results.file_name()).context("the results directory has no name")?;
        let receipt = Receipt::read(&results)?.filter(|it| it.is_of(job)).unwrap_or_default();
        let mut deliveries = Deliveries::new(root, receipt.shipped_at);
        deliveries.load(job.id, Path::new(name))?;
        Ok(Fetcher {
            queue,
            job,
            shipment,
            to: Destination {
                job: job.id,
                root: root.to_owned(),
                results: name.into(),
                outputs: Outputs::new(receipt.outputs),
                keeps_all: receipt.is_recreated,
                dirty: BTreeSet::new(),
                n_files: 0,
                deliveries,
            },
            marker,
            n_records: 0,
            lost: IndexSet::default(),
            has_missed: false,
            warnings: Warnings::default(),
            awaits_dependencies: local_directory(job)
                .is_some_and(|it| std::path::absolute(it).is_ok_and(|it| it == results)),
        })
    }

    /// Fetches the files of the tasks that have ended. Call it before recording the tasks, because a recorded success never
    /// runs again.
    #[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
    pub(super) fn update(&mut self, progress: &Progress) -> anyhow::Result<()> {
        if progress.is_done || progress.results.iter().any(|row| !self.marker.has_files_of(row)) {
            if !progress.active.is_empty() {
                std::thread::sleep(PAUSE_PER_RECORD * self.n_records);
            }
            self.fetch(progress.is_done)?;
        }
        if self.lost.is_empty() && progress.results.iter().any(|row| !self.marker.has_files_of(row)) {
            // The listing may have come from a master that has just joined.
            repair_shipments(self.queue)?;
            self.fetch(progress.is_done)?;
        }
        self.warnings.update(progress);
        for row in progress.results.iter().filter(|it| !self.marker.has_files_of(it)) {
            if row.state == State::Completed {
                self.lost.insert(row.index.unwrap_or(1));
            } else if row.index.is_none() {
                eprintln!("warning: job {}: {LOST}", self.job.id);
            }
        }
        Ok(())
    }

    /// Returns the tasks that have succeeded, but whose files are lost.
    pub(super) fn lost(&self) -> &IndexSet {
        &self.lost
    }

    /// Takes successes whose rows the history has dropped, for which only the loss of the whole shipment shows.
    pub(super) fn check_unseen(&mut self, tasks: &IndexSet) -> anyhow::Result<()> {
        if !tasks.is_empty()
            && self.job.spec.runs_in_copy()
            && !Remote::new(self.queue, self.shipment.id).has(INPUT)?
        {
            self.lost.insert_all(tasks);
        }
        Ok(())
    }

    /// Fetches all that the job has so far, and returns the number of files. Fails if a successful task's files are lost.
    pub(super) fn fetch_all(&mut self) -> anyhow::Result<usize> {
        for _ in 0..SAVE_ATTEMPTS {
            self.has_missed = false;
            self.fetch(true)?;
            if !self.has_missed {
                break;
            }
        }
        let mut watch = Watch { id: self.job.id, ..Watch::default() };
        loop {
            let progress = self.queue.watch(&watch)?;
            self.update(&progress)?;
            watch.cursor = progress.cursor;
            if progress.is_done || progress.results.is_empty() {
                break;
            }
        }
        let id = self.job.id;
        ensure!(self.lost.is_empty(), CommandError::OutputIncomplete(describe_loss(id, &self.lost)));
        let results = self.to.root.join(&self.to.results);
        if let Some(why) = why_outputs_not_in_place(&results, |it| it.job == id)? {
            bail!(CommandError::OutputIncomplete(why));
        }
        ensure!(
            !self.has_missed,
            "job {id} replaces its saves faster than they can be downloaded, so only a part is here; repeat this, or use `mesos wait {id}`"
        );
        Ok(self.to.n_files)
    }

    /// Discards the shipment of a job that has succeeded. Any other job may be retried.
    pub(super) fn finish(self, view: &JobView) -> anyhow::Result<()> {
        let marker = self.marker_path();
        if self.to.n_files > 0 && self.job.spec.array.is_none() {
            let results = self.to.root.join(&self.to.results);
            let results = results.strip_prefix(std::env::current_dir()?).unwrap_or(&results);
            eprintln!(
                "fetched {} to {}",
                counted(self.to.n_files as f64, "file"),
                results.join("1").display()
            );
        }
        if overall_state(view) != State::Completed || !self.lost.is_empty() {
            return Marker { is_collected: true, ..self.marker }.write(&marker);
        }
        // The job itself has returned nothing.
        if self.awaits_dependencies {
            fetch_dependencies(self.queue, self.job)?;
        }
        discard(self.queue, self.shipment.id, &marker)
    }

    fn marker_path(&self) -> PathBuf {
        self.shipment.marker(&self.to.root.join(&self.to.results))
    }

    /// Lists what is new, by array index and node. A save comes with a result, or else only if `takes_all_saves`.
    fn unfetched(&mut self, takes_all_saves: bool) -> Result<BTreeMap<(u32, u32), Unfetched>, ShipError> {
        let (archives, mut tasks) =
            (Remote::new(self.queue, self.shipment.id).archives()?, BTreeMap::<_, Unfetched>::new());
        self.n_records = archives.len() as u32;
        for result in
            archives.iter().filter(|it| it.kind == ArchiveKind::Result && !self.marker.has_result(it))
        {
            tasks.entry((result.index, result.node)).or_default().results.push(*result);
        }
        for (key, save) in ArchiveName::latest_saves(archives) {
            let is_fetched = || {
                self.marker.has_attempt(&save, save.restarts) || self.marker.saves.contains(&save.to_string())
            };
            if tasks.contains_key(&key) || takes_all_saves && !is_fetched() {
                tasks.entry(key).or_default().save = Some(save);
            }
        }
        Ok(tasks)
    }

    /// Returns once the files are fsynced. If a file cannot be written, fetches the others before it fails.
    fn fetch(&mut self, takes_all_saves: bool) -> anyhow::Result<()> {
        let tasks = Vec::from_iter(self.unfetched(takes_all_saves)?);
        if tasks.is_empty() {
            return Ok(());
        }
        if std::mem::take(&mut self.awaits_dependencies) {
            fetch_dependencies(self.queue, self.job)?;
            self.load_deliveries_of_dependencies()?;
        }
        let mut unwritten = Ok(());
        let fetched = tasks.chunks(TASKS_PER_QUERY).try_for_each(|tasks| {
            let latest =
                latest_attempts(self.queue, self.job, tasks.iter().map(|((index, _), _)| *index).collect())?;
            for ((index, _), task) in tasks {
                match self.fetch_task(task, latest.get(index).copied().unwrap_or(0)) {
                    Ok(()) => {}
                    // `update` reports a loss.
                    Err(ShipError::Missing) => self.has_missed |= task.save.is_some(),
                    failed @ Err(ShipError::File { .. }) => unwritten = failed,
                    failed => failed?,
                }
            }
            anyhow::Ok(())
        });
        let saved = self.to.sync().and_then(|()| self.marker.write(&self.marker_path()));
        let fetched = fetched.and(unwritten.map_err(anyhow::Error::from));
        fetched.context("cannot fetch all of the job's files, which stay on the masters").and(saved)
    }

    fn load_deliveries_of_dependencies(&mut self) -> anyhow::Result<()> {
        if self.to.outputs.is_empty() {
            return Ok(());
        }
        for JobView { job, .. } in ancestors(self.queue, &self.job.spec, &self.to.root)? {
            if let Output::Directory(results) = &job.output
                && is_results_directory(Path::new(results))
            {
                self.to.deliveries.load(job.id, Path::new(results))?;
            }
        }
        Ok(())
    }

    /// `restarts` is the number of attempts before the task's latest.
    fn fetch_task(
        &mut self,
        Unfetched { results, save }: &Unfetched,
        restarts: u32,
    ) -> Result<(), ShipError> {
        let remote = Remote::new(self.queue, self.shipment.id);
        let restarts = results.iter().map(|it| it.restarts).fold(restarts, u32::max);
        let newest = results.iter().max_by_key(|it| it.restarts);
        if let Some(result @ &ArchiveName { restarts: restarts @ 1.., .. }) = newest {
            // An attempt that was killed has returned nothing, so the files may be from an attempt before it.
            let previous = (1..=restarts).rev().find(|n| self.marker.has_attempt(result, n - 1));
            self.to.set_aside(result, [previous.unwrap_or(restarts), restarts])?;
        }
        results.iter().try_for_each(|it| self.to.unpack(remote, it, it.restarts < restarts))?;
        let is_superseded = |save: &ArchiveName| {
            save.restarts < restarts && newest.is_some_and(|it| it.restarts == save.restarts)
        };
        save.iter().try_for_each(|it| self.to.unpack(remote, it, is_superseded(it)))?;
        results.iter().for_each(|it| self.marker.add_result(it));
        let is_alone = |save: &ArchiveName| !self.marker.has_attempt(save, save.restarts);
        self.marker.saves.extend(save.filter(is_alone).map(|it| it.to_string()));
        Ok(())
    }
}

/// Returns the number of restarts before the latest attempt that has started, by array index. An attempt that runs or was killed
/// has no result, so only the queue knows about it.
fn latest_attempts(queue: &QueueSession, job: &Job, indices: IndexSet) -> anyhow::Result<BTreeMap<u32, u32>> {
    let rows =
        queue.rows(JobRef { id: job.id, indices: job.spec.array.is_some().then_some(indices) })?.into_iter();
    Ok(rows.filter(|it| !it.nodes.is_empty()).map(|it| (it.index.unwrap_or(1), it.restarts)).collect())
}

/// The message of a success names files that do not come back.
#[derive(Default)]
struct Warnings {
    indices: BTreeSet<u32>,
    /// The IDs of the Mesos tasks that ran them.
    sandboxes: BTreeSet<String>,
}

impl Warnings {
    /// The tasks of an array tend to be alike, so this prints the first message, and counts the others.
    fn update(&mut self, progress: &Progress) {
        for row in progress.results.iter().filter(|it| it.state == State::Completed && !it.message.is_empty())
        {
            let Some(node) = row.nodes.first() else { continue };
            if self.indices.is_empty() {
                let index = row.index.map(|it| format!("array task {it}: ")).unwrap_or_default();
                let others = if row.nodes.len() > 1 { ", or another node of the job" } else { "" };
                eprintln!("warning: {index}{} (task {} on {}{others})", row.message, node.task_id, node.host);
            }
            self.indices.insert(row.index.unwrap_or(1));
            self.sandboxes.extend(row.nodes.iter().map(|it| it.task_id.clone()));
        }
        if progress.is_done && self.indices.len() > 1 {
            let shown = Vec::from_iter(self.sandboxes.iter().take(SANDBOXES_SHOWN_MAX).map(String::as_str));
            let more = match self.sandboxes.len() - shown.len() {
                0 => String::new(),
                n => format!(" and {n} more"),
            };
            eprintln!(
                "warning: {} had such warnings, in the sandboxes of {}{more}",
                counted(self.indices.len() as f64, "array task"),
                shown.join(", ")
            );
        }
    }
}
