//! Decides when to upload the working directory, and uploads it.

use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use anyhow::{anyhow, bail};
use indicatif::HumanBytes;
use libprocess::Upid;
use mesos_batch_api::{InheritedShipment, ShipMode, Shipment, Submission};
use mesos_batch_shipping::protocol::{INPUT, WANTED, WITHHELD};
use mesos_batch_shipping::{InvalidOutput, Outputs, Remote, Required, ShipError, Tree, is_git_directory};

use super::dependencies::Inherited;
use super::{Marker, progress};
use crate::commands::jobs::session::QueueSession;
use crate::commands::submit::flags::{ShipFlags, SubmitFlags, When};
use crate::commands::submit::results::{Receipt, results_directory};
use crate::commands::submit::stages;
use crate::error::CommandError;
use crate::output::{counted, outln};

/// The types in statfs(2) of NFS, Lustre, GPFS, CephFS, BeeGFS, CIFS and SMB2.
const NETWORK_FILESYSTEMS: [u32; 7] =
    [0x6969, 0x0bd0_0bd0, 0x4750_4653, 0x00c3_6400, 0x1983_0326, 0xff53_4d42, 0xfe53_4d42];
const TOO_LARGE_ADVICE: &str =
    "list large files in .gitignore or .mesosignore; --dry-run shows what is shipped";
const SHARED_ONLY: &str = "the job runs only on agents that share this directory";
/// Nobody can upload on demand for a detached job, so a directory up to this size is uploaded as a precaution.
const PRECAUTION_BYTES_MAX: u64 = 8 << 20;
/// The masters are asked whether a worker wants the directory at doubling intervals between these bounds.
const POLL_MIN: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(3);

/// Decides how a job gets its directory, and what is uploaded for it.
#[expect(clippy::disallowed_methods, reason = "not an actor")]
fn plan(
    queue: &QueueSession,
    flags: &SubmitFlags,
    submission: &Submission,
) -> anyhow::Result<(Shipment, Upload)> {
    let (root, ShipFlags { ship, outputs }) = (std::env::current_dir()?, &flags.shipping);
    if let Some(path) =
        outputs.iter().find(|it| Path::new(it).ancestors().any(|it| is_git_directory(&root.join(it))))
    {
        bail!(CommandError::Usage(format!("--output={path}: {}", InvalidOutput::Git)));
    }
    let inherited = Inherited::of(queue, &submission.spec, &stages::names(queue, &flags.after)?, &root)?;
    let needs_copy = if Shipment::copy_around(flags.chdir.as_ref().map_or(&root, Path::new)).is_some() {
        Some("it is submitted from another job's temporary copy")
    } else if !outputs.is_empty() {
        Some("it has --output")
    } else {
        inherited.has_unfetched_outputs.then_some("the outputs of a dependency are not here yet")
    };
    let refusal = |why, flag| {
        CommandError::Usage(format!("the job needs a copy of this directory, because {why}; omit {flag}"))
    };
    let mode = match (needs_copy, ship) {
        (Some(why), _) if flags.chdir.is_some() => bail!(refusal(why, "--chdir")),
        (Some(why), When::Never) => bail!(refusal(why, "--ship=never")),
        (None, _) if flags.chdir.is_some() => ShipMode::OutputOnly,
        (None, When::Auto) if !inherited.follows_copy => ShipMode::Auto,
        (None, When::Never) => ShipMode::Never,
        _ => ShipMode::Always,
    };
    if matches!(ship, When::Always)
        && let Some(InheritedShipment { job, .. }) =
            inherited.shipments.iter().find(|it| it.mode != ShipMode::Always)
    {
        bail!(CommandError::Conflict(format!(
            "job {job} may run in this directory itself, so a job after it cannot be shielded from later edits. Run `mesos wait {job}` first, \
             or give both jobs --ship=always"
        )));
    }
    let is_elsewhere = flags.chdir.as_ref().is_some_and(|it| !root.join(it).starts_with(&root));
    let shipment = Shipment {
        id: rand::random_range(1..1 << 53),
        mode,
        outputs: outputs.clone(),
        inherited_outputs: Vec::from_iter(inherited.outputs.iter().cloned()),
        inherited_results: Vec::from_iter(inherited.results),
        after: if is_elsewhere { Vec::new() } else { inherited.shipments },
        ..Shipment::default()
    };
    let upload = Upload {
        shipment: shipment.id,
        role: submission.spec.role.clone(),
        root,
        results: results_directory(&submission.spec.name),
        required: Required {
            outputs: Outputs::new(inherited.outputs.into_iter().chain(outputs.clone())),
            results: shipment.inherited_results.clone(),
        },
    };
    Ok((shipment, upload))
}

/// `mesos submit --dry-run`: prints the files that a copy would have.
pub(crate) fn list_input(
    queue: &QueueSession,
    flags: &SubmitFlags,
    submission: &Submission,
) -> anyhow::Result<()> {
    let (shipment, upload) = plan(queue, flags, submission)?;
    if matches!(shipment.mode, ShipMode::Never | ShipMode::OutputOnly) {
        eprintln!("would ship nothing");
        return Ok(());
    }
    let mut tree = upload.scan(u64::MAX).map_err(|it| upload.explain(it))?;
    upload.remove_unreadable(&mut tree);
    let files = Vec::from_iter(
        tree.paths().filter_map(|it| Some((it, it.symlink_metadata().ok()?))).filter(|it| !it.1.is_dir()),
    );
    for (path, file) in &files {
        outln!("{:>10}  {}", HumanBytes(file.len()).to_string(), path.display().to_string().escape_debug());
    }
    let (size, limit) = (HumanBytes(tree.archive_bytes()), upload.remote(queue).limit()?);
    eprintln!(
        "would ship {} ({size}); the team's limit is {}",
        counted(files.len() as f64, "file"),
        HumanBytes(limit)
    );
    tree.check_size(limit).map_err(|it| upload.explain(it))
}

/// Writes the marker to the job's results directory, and uploads the working directory unless all agents seem to share it.
pub(crate) fn prepare(
    queue: &QueueSession,
    flags: &SubmitFlags,
    submission: &Submission,
) -> anyhow::Result<Shipment> {
    let (mut shipment, upload) = plan(queue, flags, submission)?;
    // The caller is about to retire the results of that job, which a refusal could not undo.
    if Receipt::read(&upload.results)?.is_some_and(|it| it.id.is_some()) {
        let mut checked = Submission { dry_run: true, ..submission.clone() };
        checked.spec.shipment = Some(shipment.clone());
        queue.submit(checked)?;
    }
    Marker { required: upload.required.clone(), ..Marker::default() }
        .write(&shipment.marker(&upload.results))?;
    let may_share = shipment.mode == ShipMode::Auto && submission.program.image.is_none();
    match shipment.mode {
        ShipMode::Never | ShipMode::OutputOnly => {}
        _ if may_share && seems_shared(queue, &upload.root) => {
            shipment.is_uploaded = flags.detach
                && upload.scan(PRECAUTION_BYTES_MAX).and_then(|tree| upload.send(queue, &tree)).is_ok();
        }
        _ => match upload.run(queue) {
            Ok(()) => shipment.is_uploaded = true,
            // This machine may export the directory to the agents.
            Err(error @ ShipError::TooLarge { .. }) if may_share => {
                eprintln!("warning: {SHARED_ONLY}: {}", upload.explain(error));
                shipment.mode = ShipMode::Never;
            }
            Err(error) => return Err(upload.explain(error)),
        },
    }
    Ok(shipment)
}

/// Returns the `f_type` of statfs(2).
#[cfg(target_os = "linux")]
fn filesystem_type(directory: &Path) -> Option<u32> {
    Some(nix::sys::statfs::statfs(directory).ok()?.filesystem_type().0 as u32)
}

#[cfg(not(target_os = "linux"))]
fn filesystem_type(_: &Path) -> Option<u32> {
    None
}

/// A guess that only postpones the upload. Each worker looks for the marker.
fn seems_shared(queue: &QueueSession, directory: &Path) -> bool {
    let is_local = |ip: IpAddr| UdpSocket::bind((ip, 0)).is_ok();
    if filesystem_type(directory).is_some_and(|it| NETWORK_FILESYSTEMS.contains(&it)) {
        return true;
    }
    // The master comes first, which spares a large cluster the list of its agents.
    queue.master.first().resolve().is_ok_and(|addresses| addresses.iter().any(|it| is_local(it.ip())))
        && queue.master.agents().is_ok_and(|agents| {
            agents
                .iter()
                .all(|agent| Upid::parse_ip(agent.pid()).is_some_and(|pid| is_local(pid.address().ip())))
        })
}

pub(crate) struct Upload {
    pub(crate) shipment: u64,
    pub(crate) role: String,
    pub(crate) root: PathBuf,
    /// The results directory, relative to `root`. It is not shipped.
    pub(crate) results: PathBuf,
    pub(crate) required: Required,
}

impl Upload {
    fn remote<'a>(&'a self, queue: &'a QueueSession) -> Remote<'a> {
        Remote::new(queue, self.shipment).with_role(&self.role)
    }

    fn run(&self, queue: &QueueSession) -> Result<(), ShipError> {
        let mut tree = self.scan(self.remote(queue).limit()?)?;
        self.remove_unreadable(&mut tree);
        self.check_search_path(&tree);
        let n_sent = self.send(queue, &tree)?;
        let (files, size) = (counted(tree.paths().len() as f64, "file"), tree.archive_bytes());
        eprintln!(
            "shipped {files} ({}, of which {} had to be sent)",
            HumanBytes(size),
            HumanBytes(n_sent.min(size))
        );
        Ok(())
    }

    fn explain(&self, error: ShipError) -> anyhow::Error {
        let root = self.root.display();
        match error {
            ShipError::TooLarge { .. } => anyhow!("cannot ship {root}: {error}; {TOO_LARGE_ADVICE}"),
            _ => anyhow!("cannot ship {root}: {error}"),
        }
    }

    fn scan(&self, limit: u64) -> Result<Tree, ShipError> {
        let tree = Tree::input(&self.root, None, &self.required, std::slice::from_ref(&self.results), limit)?;
        let outputs = &self.required.outputs;
        let is_output = |real: PathBuf| real.strip_prefix(&self.root).is_ok_and(|it| outputs.covers(it));
        let leads_elsewhere = |link: PathBuf| link.is_symlink() && !link.canonicalize().is_ok_and(is_output);
        let link = tree
            .paths()
            .find(|it| outputs.leads_to(it) && leads_elsewhere(self.root.join(it)))
            .map(Path::to_owned);
        link.map_or(Ok(tree), |it| Err(ShipError::LinkedOutput(it)))
    }

    fn remove_unreadable(&self, tree: &mut Tree) {
        for error in tree.remove_unshippable(&self.root, u64::MAX) {
            eprintln!("warning: {error}, so it is not shipped");
        }
    }

    /// Without its virtualenv, for example, the job would run the node's `python`.
    fn check_search_path(&self, tree: &Tree) {
        for entry in std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()) {
            if let Ok(path) = entry.strip_prefix(&self.root)
                && entry.is_dir()
                && !tree.paths().any(|it| it.starts_with(path))
            {
                eprintln!(
                    "warning: `{}` is in PATH, but is ignored and not shipped; see docs/shipping.md#what-is-shipped",
                    path.display()
                );
            }
        }
    }

    /// Returns how many bytes were sent.
    fn send(&self, queue: &QueueSession, tree: &Tree) -> Result<u64, ShipError> {
        self.remote(queue).with_progress(&progress("shipping")).upload(INPUT, &self.root, tree)
    }

    /// Starts a thread that uploads whenever a worker asks for the directory. After a restore, workers ask again.
    pub(crate) fn on_demand(self, queue: QueueSession, mut is_uploaded: bool) -> std::io::Result<OnDemand> {
        let (stop, stopped) = channel();
        let run = move || {
            let (remote, mut interval) = (self.remote(&queue), POLL_MIN);
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                interval = POLL_MAX.min(2 * interval);
                // The follower reports an outage of the masters.
                if remote.has(INPUT).unwrap_or(true) || !remote.has(WANTED).unwrap_or(false) {
                    continue;
                }
                if std::mem::replace(&mut is_uploaded, true) {
                    eprintln!(
                        "warning: the masters have lost the job's directory, so it is shipped again as it is now"
                    );
                }
                if let Err(error) = self.run(&queue) {
                    eprintln!("warning: {SHARED_ONLY}: {}", self.explain(error));
                    // Without this record, the workers time out.
                    let _ = remote.mark(WITHHELD);
                    return;
                }
            }
        };
        std::thread::Builder::new().name("upload".to_owned()).spawn(run)?;
        Ok(OnDemand { _stop: stop })
    }
}

/// Dropping it stops the thread.
pub(crate) struct OnDemand {
    _stop: Sender<()>,
}
