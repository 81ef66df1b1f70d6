//! Runs a job in a copy of the submitter's directory if this node does not share it, and returns the files that it writes.

use std::cell::Cell;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, UNIX_EPOCH};

use libprocess::Deferred;
use mesos_batch_api::protocol::{Attempt, Launch};
use mesos_batch_api::{Output, ShipMode, Shipment};
use mesos_batch_shipping::protocol::{
    Frame, INPUT, Reply, Request, StoreError, WANTED, Writer, result_name, writer_of,
};
use mesos_batch_shipping::{Remote, Replace, ShipError, Transport, Tree};
use nix::time::ClockId;
use nix::unistd::{AccessFlags, access};

use crate::error::WorkerError;
use crate::runner::{Event, now};

/// The name of the copy in the sandbox.
const COPY: &str = "work";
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
    task_id: String,
    started_ms: u64,
    /// The files after the previous attempt.
    known: Tree,
    has_unreturned_files: bool,
}

impl Workspace {
    /// Points the program's directories at a copy, if it needs one. Blocks during the download.
    pub(crate) fn prepare(
        launch: &mut Launch,
        sandbox: &Path,
        events: Deferred<Event>,
    ) -> Result<Option<Workspace>, WorkerError> {
        let Launch { job, program, nodes, node_index, .. } = launch;
        let (Some(shipment), Output::Directory(output)) = (&job.spec.shipment, &mut program.output) else {
            return Ok(None);
        };
        let original = Path::new(&program.submit_directory).join(&output);
        if shipment.mode != ShipMode::Always && is_shared(shipment, &original) {
            *output = original.display().to_string();
            return Ok(None);
        }
        let (root, link) = (sandbox.join(COPY), QueueLink { events, n_requests: Cell::new(0) });
        DirBuilder::new().mode(0o700).create(&root).map_err(WorkerError::file("create", &root))?;
        if shipment.mode != ShipMode::OutputOnly {
            if !download(&link, shipment, job.spec.array.is_none(), &root).map_err(WorkerError::Download)? {
                return Err(WorkerError::NotShared(program.submit_directory.clone()));
            }
            program.directory = root.display().to_string();
            program.submit_directory.clone_from(&program.directory);
        }
        let copy = root.join(&output);
        fs::create_dir_all(&copy).map_err(WorkerError::file("create", &copy))?;
        *output = copy.display().to_string();
        let known = Tree::all(&root).map_err(WorkerError::Download)?;
        wait_for_next_timestamp();
        Ok(Some(Workspace {
            link,
            shipment: shipment.id,
            root,
            output: copy,
            task_id: nodes.get(*node_index).map(|node| node.task_id.clone()).unwrap_or_default(),
            started_ms: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
            known,
            has_unreturned_files: false,
        }))
    }

    /// Uploads what an attempt has written. Blocks until the masters have stored it.
    pub(crate) fn return_files(&mut self, attempt: &Attempt, node: usize) -> Result<(), WorkerError> {
        let index = attempt.index.unwrap_or(1);
        let writer = Writer { task: (index, node as u32), restarts: attempt.restarts };
        if let Err(error) = self.upload(attempt.sequence, writer) {
            self.has_unreturned_files = true;
            return Err(WorkerError::Upload(error));
        }
        for suffix in ["out", "err"] {
            // Only keeps the scans of a large array short.
            let _ = fs::remove_file(self.output.join(format!("{index}.{suffix}")));
        }
        Ok(())
    }

    fn upload(&mut self, sequence: u64, writer: Writer) -> Result<(), ShipError> {
        let earlier = std::mem::replace(&mut self.known, Tree::all(&self.root)?);
        let changed = self.known.changed_since(&earlier);
        if changed.paths().len() > 0 {
            let record = result_name(self.started_ms, &self.task_id, sequence, writer);
            Remote::new(&self.link, self.shipment).upload(&record, &self.root, &changed, &drop)?;
            wait_for_next_timestamp();
        }
        Ok(())
    }

    /// Deletes the copy, unless it has files that exist nowhere else.
    pub(crate) fn remove(self) {
        if !self.has_unreturned_files
            && let Err(error) = fs::remove_dir_all(&self.root)
        {
            eprintln!("cannot remove {}: {error}", self.root.display());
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
        path.strip_prefix(&self.submitted).or(path.strip_prefix(COPY)).ok().map(|rest| self.local.join(rest))
    }
}

fn is_shared(shipment: &Shipment, output: &Path) -> bool {
    // Opening a directory revalidates what an NFS client has cached of it.
    let _ = output.parent().map(fs::read_dir);
    fs::read_dir(output).is_ok()
        && shipment.marker(output).exists()
        && access(output, AccessFlags::W_OK).is_ok()
}

/// Unpacks the input, the results of dependencies, and if the job `resumes` the results of its earlier attempts.
/// Returns false if there is no input.
fn download(link: &QueueLink, shipment: &Shipment, resumes: bool, root: &Path) -> Result<bool, ShipError> {
    if shipment.mode == ShipMode::Never || !download_input(Remote::new(link, shipment.id), root)? {
        return Ok(false);
    }
    for id in shipment.after.iter().chain(resumes.then_some(&shipment.id)) {
        let remote = Remote::new(link, *id);
        let mut records = Vec::from_iter(remote.records()?);
        // A retry may have run on an older worker.
        records.sort_by_key(|it| writer_of(it).map(|writer| writer.restarts));
        for record in records.iter().filter(|it| writer_of(it).is_some()) {
            remote.download(record, root, &mut Replace)?;
        }
    }
    Ok(true)
}

fn download_input(remote: Remote<'_>, root: &Path) -> Result<bool, ShipError> {
    let (deadline, mut has_asked) = (now() + INPUT_TIMEOUT, false);
    while now() < deadline {
        if remote.has(INPUT)? {
            return remote.download(INPUT, root, &mut Replace).map(|()| true);
        }
        if !std::mem::replace(&mut has_asked, true) {
            remote.mark(WANTED)?;
        }
        sleep(RETRY_INTERVAL);
    }
    Ok(false)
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
