//! Runs a job in a copy of the submitter's directory, and returns the files that it writes.
//!
//! At the start of an attempt, the copy has the input and the saves of that task, and nothing else. If it cannot be
//! [reset](Workspace::reset) to the input, the worker takes no further attempt.

mod baseline;
mod dependencies;
mod link;
mod results;
mod saves;
mod steps;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use libprocess::Deferred;
use mesos_api::try_eprintln;
use mesos_batch_api::protocol::{Attempt, Launch};
use mesos_batch_api::{JobId, Output, Program, ShipMode, Shipment};
use mesos_batch_shipping::protocol::{ArchiveName, DISCARDED, INPUT, worker_id};
use mesos_batch_shipping::{Outputs, Remote, ShipError, Snapshot, Tree};
use nix::time::ClockId;
use nix::unistd::{AccessFlags, access};

use self::baseline::Baseline;
use self::link::QueueLink;
use self::steps::Sharing;
use crate::error::WorkerError;
use crate::event::Event;
use crate::scratch::HOME;

/// The directory of the sandbox that has the copy. It is read-only, so that a write to `../results` fails instead of vanishing.
const PARENT: &str = ".copy";

/// A copy of the submitter's directory in the sandbox.
pub(crate) struct Workspace {
    link: QueueLink,
    shipment: u64,
    sandbox: PathBuf,
    root: PathBuf,
    /// The job's `NAME.results`, relative to `root`. It gets stdout and stderr.
    results: PathBuf,
    /// Only for an array on one node.
    baseline: Option<Baseline>,
    /// Only for a job in copies on several nodes.
    sharing: Option<Sharing>,
    /// About the results of the jobs before it.
    pub(crate) input_warning: Option<String>,
    /// Those of the current task. Before the first, each placeholder stands for any value.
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
    /// Those of them that no other task or node writes to.
    unshared: Vec<String>,
    /// The outputs from before the job.
    input: Tree,
    /// The files that the task has not written on this node: the input, and the files from the other nodes.
    known: Tree,
    /// Whether the copy has files that exist nowhere else.
    must_keep_copy: bool,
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
        let Launch { job, program, nodes, node_index, takes_batches, .. } = launch;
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
        let root = sandbox.join(PARENT).join(Shipment::COPY);
        let link = QueueLink::new(events, *takes_batches);
        let remote = Remote::new(&link, shipment.id);
        // The masters would delete the results of a discarded shipment as soon as the job ends.
        if remote.has(DISCARDED)? || job.spec.runs_in_copy() && !remote.has(INPUT)? {
            return Err(WorkerError::InputGone);
        }
        create_copy(sandbox, job.id).map_err(WorkerError::file("create", &root))?;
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
            sandbox: sandbox.to_owned(),
            root,
            results: results.into(),
            baseline: None,
            sharing: None,
            input_warning: None,
            outputs: Outputs::new(shipment.outputs.clone()),
            result: ArchiveName { worker, node: *node_index as u32, ..ArchiveName::default() },
            is_restored: false,
            snapshot: None,
            declared: Vec::new(),
            input: Tree::default(),
            known: Tree::default(),
            unshared: Vec::new(),
            must_keep_copy: false,
            siblings: BTreeSet::new(),
        };
        if job.spec.runs_in_copy() {
            workspace.remote().download(INPUT, &workspace.root)?;
            workspace.input_warning =
                dependencies::lay_over(&workspace.link, &shipment.after, &workspace.root, sandbox)?;
            relocate(program, &workspace.root);
        }
        let results = workspace.root.join(&workspace.results);
        fs::create_dir_all(&results).map_err(WorkerError::file("create", &results))?;
        program.output = Output::Directory(results.display().to_string());
        let root = &workspace.root;
        if nodes.len() > 1 && job.spec.runs_in_copy() {
            workspace.sharing = Some(Sharing::new(root)?);
        } else if job.spec.array.is_some() {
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

    /// Lists what the attempt has written on this node.
    fn written(&mut self) -> Result<Tree, ShipError> {
        let files = match self.baseline.as_mut().and_then(Baseline::touched) {
            Some(touched) => {
                Tree::parts_of_copy(&self.root, &self.outputs, touched.iter().map(PathBuf::as_path))?
            }
            None => Tree::copy(&self.root, &self.outputs)?,
        };
        Ok(files.changed_since(&self.known))
    }

    /// Returns whether the current attempt has outputs to save.
    pub(crate) fn saves_outputs(&self) -> bool {
        self.is_restored
    }

    /// Gives the attempt the outputs of the task's earlier attempts. Blocks during the download.
    pub(crate) fn begin_attempt(&mut self, launch: &Launch, attempt: &Attempt) -> Result<(), WorkerError> {
        self.declared.clear();
        self.unshared.clear();
        for pattern in launch.job.spec.shipment.iter().flat_map(|shipment| &shipment.outputs) {
            let path = attempt
                .index
                .map_or_else(|| pattern.clone(), |index| launch.program.sweep.path(pattern, index));
            let is_shared = launch.nodes.len() > 1 || attempt.index.is_some() && path == *pattern;
            if !is_shared {
                self.unshared.extend(Outputs::normalize(&path));
            }
            self.declared.push(path);
        }
        self.outputs = Outputs::new(self.declared.iter().flat_map(|path| Outputs::normalize(path)));
        (self.result.index, self.result.restarts) = (attempt.index.unwrap_or(1), attempt.restarts);
        self.siblings = siblings(&self.sandbox);
        self.is_restored = false;
        if !self.outputs.is_empty() {
            self.restore()?;
            self.is_restored = true;
            // All nodes have restored the same saves.
            if self.sharing.is_some() {
                self.sharing = Some(Sharing::new(&self.root)?);
                wait_for_next_timestamp();
            }
        }
        Ok(())
    }

    /// Describes what the user may expect of the latest attempt, and does not get.
    pub(crate) fn warning(&self) -> Option<String> {
        self.input_warning.clone().or_else(|| self.warning_about_siblings())
    }

    fn warning_about_siblings(&self) -> Option<String> {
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

    /// Undoes what the latest attempt has done to the copy. Returns false if another attempt cannot use it.
    pub(crate) fn reset(&mut self) -> bool {
        // Such files stay for `mesos cp`, so the next attempt needs another sandbox.
        let has_left_files = self.must_keep_copy || !self.new_siblings().is_empty();
        !has_left_files && self.baseline.as_mut().is_some_and(|baseline| baseline.reset().unwrap_or(false))
    }

    /// Lists what the latest attempt has created beside the copy.
    fn new_siblings(&self) -> Vec<String> {
        siblings(&self.sandbox).difference(&self.siblings).cloned().collect()
    }
}

fn create_copy(sandbox: &Path, job: JobId) -> io::Result<()> {
    let parent = sandbox.join(PARENT);
    DirBuilder::new().recursive(true).mode(0o700).create(parent.join(Shipment::COPY))?;
    fs::write(parent.join(Shipment::COPY_MARKER), job.to_string())?;
    fs::set_permissions(&parent, Permissions::from_mode(0o500))?;
    symlink(Path::new(PARENT).join(Shipment::COPY), sandbox.join(Shipment::COPY))
}

impl Drop for Workspace {
    /// Deletes the copy, unless it has files that exist nowhere else.
    fn drop(&mut self) {
        // An agent that is not root could not delete the sandbox otherwise.
        let mut removed = fs::set_permissions(self.sandbox.join(PARENT), Permissions::from_mode(0o700));
        if !self.must_keep_copy && !std::thread::panicking() {
            removed = fs::remove_file(self.sandbox.join(Shipment::COPY)).and(fs::remove_dir_all(&self.root));
        }
        if let Err(error) = removed {
            try_eprintln!("cannot remove {}: {error}", self.root.display());
        }
    }
}

/// Lists where `~/NAME` ends up, and `../NAME` for a job that runs as root. Hidden files are a program's own affair.
fn siblings(sandbox: &Path) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    for directory in [HOME, PARENT] {
        for entry in fs::read_dir(sandbox.join(directory)).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if !name.starts_with('.') {
                paths.insert(format!("{directory}/{name}"));
            }
        }
    }
    paths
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
