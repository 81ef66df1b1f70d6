//! Runs a job in a copy of the submitter's directory if this node does not share it, and returns the files that it writes.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, UNIX_EPOCH};

use libprocess::Deferred;
use mesos_api::try_eprintln;
use mesos_batch_api::protocol::{Attempt, Launch, Outcome};
use mesos_batch_api::{Output, Program, ShipMode, Shipment};
use mesos_batch_shipping::protocol::{
    Frame, INPUT, RELEASED, REQUIRED, Reply, Request, ResultName, SHARED, StoreError, WANTED, WITHHELD,
    worker_id,
};
use mesos_batch_shipping::{Remote, ShipError, Transport, Tree, Versions};
use nix::time::ClockId;
use nix::unistd::{AccessFlags, access};

use crate::error::WorkerError;
use crate::runner::{Event, now};
use crate::scratch::HOME;

/// How long a worker waits for a submitter who has expected the directory to be shared.
const INPUT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// An unanswered request is repeated at doubling intervals between these bounds.
const RESEND_MIN: Duration = Duration::from_secs(2);
const RESEND_MAX: Duration = Duration::from_secs(16);

/// A copy of the submitter's directory in the sandbox.
pub(crate) struct Workspace {
    link: QueueLink,
    shipment: u64,
    root: PathBuf,
    output: PathBuf,
    /// The name of the next result, except for its attempt.
    next: ResultName,
    versions: Versions,
    /// The files after the previous attempt.
    known: Tree,
    /// The files that exist only here, by the array index of their writer.
    unreturned: BTreeMap<u32, Vec<PathBuf>>,
    /// The [`siblings`] of the copy before the current attempt.
    siblings: BTreeSet<String>,
    /// The first path that the latest attempt has deleted.
    deleted: Option<PathBuf>,
}

impl Workspace {
    /// Points the program's directories at a copy, if it needs one. Blocks during the download.
    pub(crate) fn prepare(
        launch: &mut Launch,
        sandbox: &Path,
        events: Deferred<Event>,
    ) -> Result<Option<Workspace>, WorkerError> {
        let Launch { job, program, nodes, node_index, .. } = launch;
        let (Some(shipment), Output::Directory(output)) = (&job.spec.shipment, &program.output) else {
            return Ok(None);
        };
        let (root, link) = (sandbox.join(Shipment::COPY), QueueLink { events, n_requests: Cell::new(0) });
        let original = Path::new(&program.submit_directory).join(output);
        let resumes = job.spec.array.is_none();
        if !needs_copy(&link, shipment, resumes, &original)? {
            program.output = Output::Directory(original.display().to_string());
            return Ok(None);
        }
        // The masters would delete the job's results as soon as it ends.
        if Remote::new(&link, shipment.id).has(RELEASED)? {
            return Err(WorkerError::InputGone);
        }
        DirBuilder::new().mode(0o700).create(&root).map_err(WorkerError::file("create", &root))?;
        let marker = sandbox.join(Shipment::COPY_MARKER);
        fs::write(&marker, job.id.to_string()).map_err(WorkerError::file("write", &marker))?;
        // Task IDs can repeat after a restore.
        let worker = worker_id(&format!(
            "{:?} {:?}",
            nodes.get(*node_index).map(|it| &it.task_id),
            UNIX_EPOCH.elapsed()
        ));
        let mut workspace = Workspace {
            link,
            shipment: shipment.id,
            output: root.join(output),
            root,
            next: ResultName { worker, node: *node_index as u32, ..ResultName::default() },
            versions: Versions::default(),
            known: Tree::default(),
            unreturned: BTreeMap::new(),
            siblings: BTreeSet::new(),
            deleted: None,
        };
        if shipment.mode != ShipMode::OutputOnly {
            if shipment.mode == ShipMode::Never || !wait_for_input(Remote::new(&workspace.link, shipment.id))?
            {
                return Err(match shipment.is_uploaded {
                    true => WorkerError::InputGone,
                    false => WorkerError::NotShared(program.submit_directory.clone()),
                });
            }
            workspace.download(&shipment.after, resumes)?;
            relocate(program, &workspace.root);
        }
        fs::create_dir_all(&workspace.output).map_err(WorkerError::file("create", &workspace.output))?;
        program.output = Output::Directory(workspace.output.display().to_string());
        workspace.known = Tree::all(&workspace.root)?;
        wait_for_next_timestamp();
        Ok(Some(workspace))
    }

    /// Unpacks the input, the results of dependencies, and if the job `resumes` the results of its earlier attempts.
    fn download(&mut self, dependencies: &[u64], resumes: bool) -> Result<(), ShipError> {
        let own = Remote::new(&self.link, self.shipment);
        own.download(INPUT, &self.root, &mut self.versions)?;
        let dependencies = Vec::from_iter(dependencies.iter().map(|id| Remote::new(&self.link, *id)));
        self.versions.merge(&dependencies, &self.root)?;
        let mut earlier = if resumes { own.results()? } else { Vec::new() };
        // If several nodes of a gang wrote a file, each gets its own version back.
        earlier.sort_by_key(|it| (it.restarts, it.node == self.next.node));
        earlier.iter().try_for_each(|it| own.download(&it.to_string(), &self.root, &mut self.versions))
    }

    pub(crate) fn begin_attempt(&mut self) {
        self.siblings = siblings(&self.root);
    }

    /// Describes the changes of the latest attempt that [`return_files`](Self::return_files) has not returned.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let paths = Vec::from_iter(siblings(&self.root).into_iter().filter(|it| !self.siblings.contains(it)));
        let outside = paths.first().map(|first| {
            let (what, verb) = match paths.len() {
                1 => (format!("{first:?} was"), "stays"),
                n => (format!("{n} files or directories, such as {first:?}, were"), "stay"),
            };
            let source = if paths.iter().all(|it| Path::new(it).starts_with(HOME)) { HOME } else { "PATH" };
            format!(
                "{what} written outside the job's directory, and {verb} in the sandbox; use `mesos cp TASK:{source} DIR`"
            )
        });
        let deleted =
            self.deleted.iter().map(|it| format!("files such as {it:?} were deleted only in the job's copy"));
        outside.into_iter().chain(deleted).collect()
    }

    /// Uploads what an attempt has written, and notes that in its outcome. Blocks until the masters have stored it.
    pub(crate) fn return_files(
        &mut self,
        attempt: &Attempt,
        outcome: &mut Outcome,
    ) -> Result<(), WorkerError> {
        let name = ResultName { index: attempt.index.unwrap_or(1), restarts: attempt.restarts, ..self.next };
        let outputs = ["out", "err"].map(|suffix| self.output.join(format!("{}.{suffix}", name.index)));
        if name.restarts > 0 && name.node == 0 {
            // Empty files replace the output of earlier attempts. This fails if the attempt has its own.
            outputs.iter().for_each(|path| _ = File::create_new(path));
        }
        let uploaded = self.upload(name).map_err(WorkerError::Upload);
        outcome.n_archives = self.next.sequence - name.sequence;
        uploaded.inspect_err(|error| outcome.message = error.to_string())?;
        self.unreturned.remove(&name.index);
        for path in outputs {
            // Only keeps the scans of a large array short.
            let _ = fs::remove_file(path);
        }
        Ok(())
    }

    /// If a file cannot be shipped, uploads the others before it fails.
    fn upload(&mut self, name: ResultName) -> Result<(), ShipError> {
        // A retry may find the files of its failed attempt, and not write them again.
        let unreturned = self.unreturned.entry(name.index).or_default();
        unreturned.iter().for_each(|path| self.known.remove(path));
        let earlier = std::mem::replace(&mut self.known, Tree::all(&self.root)?);
        let is_output = |path: &Path| self.root.join(path).starts_with(&self.output);
        self.deleted = self.known.deleted_since(&earlier).find(|it| !is_output(it)).map(Path::to_owned);
        let mut changed = self.known.changed_since(&earlier);
        *unreturned = changed.paths().map(Path::to_owned).collect();
        if unreturned.is_empty() {
            return Ok(());
        }
        let left_out = changed.remove_unshippable(&self.root);
        let remote = Remote::new(&self.link, self.shipment);
        let uploaded = remote.upload(&name.to_string(), &self.root, &changed, &self.versions, &drop);
        wait_for_next_timestamp();
        uploaded?;
        self.next.sequence += 1;
        left_out.into_iter().next().map_or(Ok(()), Err)
    }
}

impl Drop for Workspace {
    /// Deletes the copy, unless it has files that exist nowhere else.
    fn drop(&mut self) {
        if self.unreturned.is_empty()
            && !std::thread::panicking()
            && let Err(error) = fs::remove_dir_all(&self.root)
        {
            try_eprintln!("cannot remove {}: {error}", self.root.display());
        }
    }
}

/// Translates a step's directory from another node of the gang, since only one of the two nodes may have a copy.
pub(crate) struct DirectoryMap {
    submitted: PathBuf,
    local: PathBuf,
}

impl DirectoryMap {
    /// Takes the launch after [`Workspace::prepare`]. Returns `None` if the job never runs in a copy.
    pub(crate) fn of(launch: &Launch) -> Option<DirectoryMap> {
        launch.job.spec.shipment.as_ref().filter(|it| it.mode != ShipMode::OutputOnly)?;
        Some(DirectoryMap {
            submitted: (&launch.job.directory).into(),
            local: (&launch.program.directory).into(),
        })
    }

    /// A relative path starts in the sandbox. Returns `None` for a path outside the job's directory.
    pub(crate) fn translate(&self, path: &Path) -> Option<PathBuf> {
        path.strip_prefix(&self.submitted)
            .or(path.strip_prefix(Shipment::COPY))
            .ok()
            .map(|rest| self.local.join(rest))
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

fn is_shared(shipment: &Shipment, output: &Path) -> bool {
    // Opening a directory revalidates what an NFS client has cached of it.
    let _ = output.parent().map(fs::read_dir);
    fs::read_dir(output).is_ok()
        && Shipment::copy_around(output).is_none()
        && shipment.marker(output).exists()
        && access(output, AccessFlags::W_OK).is_ok()
}

/// Chooses between the submitter's directory and a copy, so that the job finds all files of its dependencies, and if it
/// `resumes` the files of its earlier attempts.
fn needs_copy(
    link: &QueueLink,
    shipment: &Shipment,
    resumes: bool,
    output: &Path,
) -> Result<bool, WorkerError> {
    let (mut is_original_stale, mut is_copy_stale, mut is_gone) = (false, false, false);
    if resumes && shipment.is_uploaded {
        let own = Remote::new(link, shipment.id);
        is_original_stale = !own.results()?.is_empty() && !own.has(SHARED)?;
    }
    for id in &shipment.after {
        let records = Remote::new(link, *id).records()?;
        let has = |name| records.iter().any(|it| it == name);
        is_original_stale |= !has(RELEASED) && records.iter().any(|it| ResultName::parse(it).is_some());
        is_copy_stale |= has(SHARED) && shipment.is_uploaded && shipment.predates_dependencies;
        is_gone |= !has(REQUIRED);
    }
    if shipment.mode != ShipMode::Always && !is_original_stale && is_shared(shipment, output) {
        // Masters without disk space must not stop a job that needs none.
        if shipment.is_uploaded
            && let Err(error) = Remote::new(link, shipment.id).mark(SHARED)
        {
            try_eprintln!("cannot record that the job runs in the submitter's directory: {error}");
        }
        Ok(false)
    } else if is_copy_stale || is_original_stale && shipment.mode == ShipMode::Never {
        Err(WorkerError::SplitPipeline)
    } else if is_gone {
        Err(WorkerError::DependencyFilesGone)
    } else {
        Ok(true)
    }
}

/// Asks the submitter for the directory if the masters lack it. Returns false if it does not arrive.
fn wait_for_input(remote: Remote<'_>) -> Result<bool, ShipError> {
    let deadline = now() + INPUT_TIMEOUT;
    while !remote.has(INPUT)? {
        if now() >= deadline || remote.has(WITHHELD)? {
            return Ok(false);
        }
        if !remote.has(WANTED)? {
            remote.mark(WANTED)?;
        }
        sleep(RETRY_INTERVAL);
    }
    Ok(true)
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

/// Sends requests as framework messages, which need neither credentials nor a route from the container to the masters.
struct QueueLink {
    events: Deferred<Event>,
    n_requests: Cell<u64>,
}

impl Transport for QueueLink {
    /// Waits through any outage of the masters. Fails if the executor gives up.
    fn call(&self, body: Request) -> Result<Reply, ShipError> {
        let number = self.n_requests.replace(self.n_requests.get() + 1);
        let (message, mut timeout) = (Frame { number, body }.encode(), RESEND_MIN);
        loop {
            let (sender, reply) = sync_channel(1);
            self.events.call(Event::Transfer { number, message: message.clone(), reply: sender });
            match reply.recv_timeout(timeout) {
                Ok(Reply::Failed(StoreError::Unavailable)) => sleep(RETRY_INTERVAL),
                Ok(reply) => return Ok(reply),
                Err(RecvTimeoutError::Timeout) => timeout = RESEND_MAX.min(2 * timeout),
                Err(RecvTimeoutError::Disconnected) => return Err(StoreError::Unavailable.into()),
            }
        }
    }
}
