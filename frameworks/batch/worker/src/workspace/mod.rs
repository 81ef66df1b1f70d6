//! Runs a job in a copy of the submitter's directory, and returns the files that it writes.
//!
//! At the start of an attempt, the copy has the input and the saves of that task, and nothing else. If it cannot be
//! [reset](Workspace::reset) to the input, the worker takes no further attempt.

mod baseline;
mod dependencies;
mod link;
mod saves;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use libprocess::Deferred;
use mesos_api::try_eprintln;
use mesos_batch_api::protocol::{Attempt, Launch, Outcome, OutputStatus};
use mesos_batch_api::{Output, Program, ShipMode, Shipment};
use mesos_batch_shipping::protocol::{ArchiveName, DISCARDED, INPUT, StoreError, worker_id};
use mesos_batch_shipping::{Deletions, Outputs, Remote, ShipError, Snapshot, Tree};
use nix::time::ClockId;
use nix::unistd::{AccessFlags, access};

use self::baseline::Baseline;
use self::link::QueueLink;
use crate::error::WorkerError;
use crate::event::Event;
use crate::scratch::HOME;

/// What is tried of a result for which the masters have no room, so that the job's errors come back.
const SMALL_RESULT_BYTES: u64 = 1 << 20;

/// A copy of the submitter's directory in the sandbox.
pub(crate) struct Workspace {
    link: QueueLink,
    shipment: u64,
    root: PathBuf,
    /// Only for an array.
    baseline: Option<Baseline>,
    outputs: Outputs,
    /// The team's limit, in bytes.
    limit: u64,
    /// The name of the current attempt's result.
    result: ArchiveName,
    /// The latest save of each array index and node, as far as this worker knows.
    saves: BTreeMap<(u32, u32), ArchiveName>,
    /// Whether the current attempt has all of the latest save. Otherwise it must not replace that save.
    is_restored: bool,
    /// Present from the start of an attempt with outputs until its saves begin.
    snapshot: Option<Snapshot>,
    /// The current task's declared outputs, with its values in place of the placeholders.
    declared: Vec<String>,
    /// The outputs from before the job.
    input: Tree,
    /// The files that the task has not written on this node: the input, and the saves of the other nodes.
    known: Tree,
    /// The outputs that the current attempt has got from this node's save.
    restored: Tree,
    /// The outputs that the current attempt has saved.
    saved: BTreeSet<PathBuf>,
    /// Whether the copy has files that exist nowhere else.
    has_unreturned_files: bool,
    /// The [`siblings`] of the copy before the current attempt.
    siblings: BTreeSet<String>,
}

impl Workspace {
    /// Points the program's directories at a copy, if it needs one. Blocks during the download.
    pub(crate) fn prepare(
        launch: &mut Launch,
        sandbox: &Path,
        events: Deferred<Event>,
    ) -> Result<Option<Workspace>, WorkerError> {
        let Launch { job, program, nodes, node_index, .. } = launch;
        let (Some(shipment), Output::Directory(results)) = (&job.spec.shipment, &program.output) else {
            return Ok(None);
        };
        if shipment.mode == ShipMode::Never {
            let results = Path::new(&program.submit_directory).join(results);
            if !is_shared(shipment, &results) {
                return Err(WorkerError::NotShared(program.submit_directory.clone()));
            }
            program.output = Output::Directory(results.display().to_string());
            return Ok(None);
        }
        let (root, link) = (sandbox.join(Shipment::COPY), QueueLink::new(events));
        let remote = Remote::new(&link, shipment.id);
        // The masters would delete the results of a discarded shipment as soon as the job ends.
        if remote.has(DISCARDED)? || job.spec.runs_in_copy() && !remote.has(INPUT)? {
            return Err(WorkerError::InputGone);
        }
        DirBuilder::new().mode(0o700).create(&root).map_err(WorkerError::file("create", &root))?;
        let (marker, results) = (sandbox.join(Shipment::COPY_MARKER), root.join(results));
        fs::write(&marker, job.id.to_string()).map_err(WorkerError::file("write", &marker))?;
        // Task IDs can repeat after a restore.
        let worker = worker_id(&format!(
            "{:?} {:?}",
            nodes.get(*node_index).map(|it| &it.task_id),
            UNIX_EPOCH.elapsed()
        ));
        let mut workspace = Workspace {
            limit: remote.limit()?,
            saves: ArchiveName::latest_saves(if shipment.outputs.is_empty() {
                Vec::new()
            } else {
                remote.archives()?
            }),
            link,
            shipment: shipment.id,
            root,
            baseline: None,
            outputs: Outputs::new(shipment.outputs.clone()),
            result: ArchiveName { worker, node: *node_index as u32, ..ArchiveName::default() },
            is_restored: false,
            snapshot: None,
            declared: Vec::new(),
            input: Tree::default(),
            known: Tree::default(),
            restored: Tree::default(),
            saved: BTreeSet::new(),
            has_unreturned_files: false,
            siblings: BTreeSet::new(),
        };
        if job.spec.runs_in_copy() {
            workspace.remote().download(INPUT, &workspace.root)?;
            dependencies::unpack(&workspace.link, &shipment.after, &workspace.root)?;
            relocate(program, &workspace.root);
        }
        fs::create_dir_all(&results).map_err(WorkerError::file("create", &results))?;
        program.output = Output::Directory(results.display().to_string());
        if job.spec.array.is_some() {
            let root = &workspace.root;
            workspace.baseline = Some(Baseline::of(root).map_err(WorkerError::file("list", root))?);
        }
        workspace.scan()?;
        workspace.input = Tree::outputs(&workspace.root, &workspace.outputs)?;
        Ok(Some(workspace))
    }

    fn remote(&self) -> Remote<'_> {
        Remote::new(&self.link, self.shipment)
    }

    /// Takes all files as known.
    fn scan(&mut self) -> Result<(), ShipError> {
        self.known = Tree::copy(&self.root, &self.outputs)?;
        wait_for_next_timestamp();
        Ok(())
    }

    /// Returns whether the current attempt has outputs to save.
    pub(crate) fn saves_outputs(&self) -> bool {
        self.is_restored
    }

    /// Gives the attempt the outputs of the task's earlier attempts. Blocks during the download.
    pub(crate) fn begin_attempt(&mut self, launch: &Launch, attempt: &Attempt) -> Result<(), WorkerError> {
        let expand = |path: &String| match attempt.index {
            Some(index) => launch.program.sweep.path(path, index),
            None => path.clone(),
        };
        self.declared = launch.job.spec.shipment.iter().flat_map(|it| &it.outputs).map(expand).collect();
        (self.result.index, self.result.restarts) = (attempt.index.unwrap_or(1), attempt.restarts);
        self.siblings = siblings(&self.root);
        (self.is_restored, self.restored, self.saved) = Default::default();
        if !self.outputs.is_empty() {
            self.restore()?;
            (self.snapshot, self.is_restored) = (Some(self.first_snapshot()?), true);
        }
        Ok(())
    }

    /// Describes what the user may expect of the latest attempt, and does not get.
    pub(crate) fn warning(&self) -> Option<String> {
        let paths = self.new_siblings();
        paths.first().map(|first| {
            let (what, verb) = match paths.len() {
                1 => (format!("{first:?} was"), "stays"),
                n => (format!("{n} files or directories, such as {first:?}, were"), "stay"),
            };
            let source = if paths.iter().all(|it| Path::new(it).starts_with(HOME)) { HOME } else { "PATH" };
            format!(
                "{what} written outside the job's directory, and {verb} in the sandbox; use `mesos cp JOB:{source} DIR`"
            )
        })
    }

    /// Uploads what the attempt has written, and notes that in its outcome. Blocks until the masters have stored it.
    pub(crate) fn return_files(
        &mut self,
        has_completed: bool,
        outcome: &mut Outcome,
    ) -> Result<(), WorkerError> {
        let sequence = self.result.sequence;
        self.has_unreturned_files = true;
        let uploaded = self.upload(has_completed, outcome).map_err(WorkerError::Upload);
        outcome.n_archives = self.result.sequence - sequence;
        uploaded.inspect_err(|error| outcome.message = error.to_string())?;
        self.has_unreturned_files = false;
        Ok(())
    }

    /// Undoes what the latest attempt has done to the copy. Returns false if another attempt cannot use it.
    pub(crate) fn reset(&self) -> bool {
        let reset = |baseline: &Baseline| baseline.reset(&self.root).unwrap_or(false);
        // Such files stay for `mesos cp`, so the next attempt needs another sandbox.
        let has_left_files = self.has_unreturned_files || !self.new_siblings().is_empty();
        !has_left_files && self.baseline.as_ref().is_some_and(reset)
    }

    /// Lists what the latest attempt has created beside the copy.
    fn new_siblings(&self) -> Vec<String> {
        siblings(&self.root).difference(&self.siblings).cloned().collect()
    }

    /// If a file cannot be shipped, uploads the result without it before it fails.
    fn upload(&mut self, has_completed: bool, outcome: &mut Outcome) -> Result<(), ShipError> {
        // The other nodes are told only that the command has ended, and not how.
        let is_first = self.result.node == 0;
        let adopted = if has_completed && !is_first { self.adopt_deletions() } else { Ok(()) };
        let has_succeeded = has_completed && is_first;
        let (gone, files) = (self.gone_outputs(), Tree::copy(&self.root, &self.outputs)?);
        let written = files.changed_since(&self.known);
        let (declared, mut others) = written.clone().split(&self.outputs);
        let stray =
            others.paths().find(|it| self.outputs.covers(it)).map(|it| ShipError::StrayLink(it.into()));
        let is_directory = |path: &Path| self.root.join(path).symlink_metadata().is_ok_and(|it| it.is_dir());
        let mut deleted = BTreeSet::new();
        for path in &self.declared {
            // A value may begin with `./`.
            let output = Outputs::new(Outputs::normalize(path));
            // A command that removes its old output and then fails must not cost the user that output.
            let is_file = |path: &Path| self.root.join(path).is_file();
            if has_succeeded && files.paths().any(|it| output.covers(it) && is_file(it)) {
                deleted.extend(gone.iter().filter(|it| output.covers(it)).cloned());
            }
            // An empty directory is no change, nor is a temporary file that has come and gone.
            let removed = deleted.iter().map(PathBuf::as_path).filter(|it| self.input.contains(it));
            let files =
                declared.paths().filter(|it| !is_directory(it) && declared.was_written(it, &self.known));
            let is_written = files.chain(removed).any(|it| output.covers(it));
            outcome.outputs.push(OutputStatus { path: path.clone(), is_written });
        }
        // The result of a retry, even if it is empty, makes the submitter set aside the earlier attempt's.
        if written.is_empty() && gone.is_empty() && self.result.restarts == 0 {
            return Ok(());
        }
        let saves = self.is_restored && !(declared.is_empty() && gone.is_empty());
        if is_first {
            deleted.extend(self.taken_over(&declared).into_iter().filter(|it| !is_directory(it)));
        }
        let deleted = Deletions { confirmed: deleted, ..self.pending(gone) };
        // First, so that a submitter who finds the result finds the final save too.
        let root = self.root.clone();
        let saved = if saves {
            self.written_outputs().and_then(|it| self.save(&root, &it, &deleted))
        } else {
            Ok(())
        };
        let mut left_out = others.remove_unshippable(&self.root, self.limit);
        let upload = |files: &Tree| self.remote().upload(&self.result.to_string(), &self.root, files);
        match upload(&others) {
            Err(full @ ShipError::Store(StoreError::TeamFull { .. } | StoreError::Full { .. })) => {
                others.remove_unshippable(&self.root, SMALL_RESULT_BYTES);
                left_out.insert(0, full);
                upload(&others)?
            }
            uploaded => uploaded?,
        };
        self.result.sequence += 1;
        left_out.into_iter().chain(stray).next().map_or(saved.and(adopted), Err)
    }
}

impl Drop for Workspace {
    /// Deletes the copy, unless it has files that exist nowhere else.
    fn drop(&mut self) {
        if !self.has_unreturned_files
            && !std::thread::panicking()
            && let Err(error) = fs::remove_dir_all(&self.root)
        {
            try_eprintln!("cannot remove {}: {error}", self.root.display());
        }
    }
}

/// Lists where a job's `../NAME` and `~/NAME` end up, without hidden files and the logs that appear in the sandbox meanwhile.
fn siblings(root: &Path) -> BTreeSet<String> {
    let visible = |directory: &str| {
        let entries = fs::read_dir(root.join("..").join(directory)).into_iter().flatten().flatten();
        entries.map(|it| it.file_name().to_string_lossy().into_owned()).filter(|it| !it.starts_with('.'))
    };
    let beside = visible("").filter(|it| !matches!(it.split('.').next(), Some("logs" | "stdout" | "stderr")));
    beside.chain(visible(HOME).map(|it| format!("{HOME}/{it}"))).collect()
}

/// Returns whether `output` is the results directory that the submitter has created, and not another at the same path.
fn is_shared(shipment: &Shipment, output: &Path) -> bool {
    // Opening a directory revalidates what an NFS client has cached of it.
    let _ = output.parent().map(fs::read_dir);
    fs::read_dir(output).is_ok()
        && shipment.marker(output).exists()
        && access(output, AccessFlags::W_OK).is_ok()
}

/// Moves the program to the copy, along with search paths such as `PATH`, so that an activated virtualenv stays active.
fn relocate(program: &mut Program, root: &Path) {
    let in_copy = |entry: &str| {
        let path = root.join(Path::new(entry).strip_prefix(&program.submit_directory).ok()?);
        path.exists().then(|| path.display().to_string())
    };
    for (_, value) in
        program.env.iter_mut().filter(|(name, _)| name.ends_with("PATH") || *name == "VIRTUAL_ENV")
    {
        *value =
            Vec::from_iter(value.split(':').map(|it| in_copy(it).unwrap_or_else(|| it.to_owned()))).join(":");
    }
    program.directory = root.display().to_string();
    program.submit_directory.clone_from(&program.directory);
}

/// File times come from the coarse clock. A write in the same tick as the last scan would go unnoticed.
fn wait_for_next_timestamp() {
    let start = ClockId::CLOCK_REALTIME_COARSE.now();
    while start.is_ok() && ClockId::CLOCK_REALTIME_COARSE.now() == start {
        sleep(Duration::from_millis(1));
    }
}

#[expect(clippy::disallowed_methods, reason = "the runner's thread may block")]
fn sleep(duration: Duration) {
    std::thread::sleep(duration);
}
