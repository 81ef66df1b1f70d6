//! Decides when to upload the working directory, and uploads it.

use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::{Args, ValueEnum};
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use libprocess::Upid;
use mesos_api::flag::Bytes;
use mesos_batch_api::{Dependency, ShipMode, Shipment, Submission};
use mesos_batch_shipping::protocol::{INPUT, WANTED};
use mesos_batch_shipping::{ARCHIVE_BYTES_MAX, Remote, ShipError, Stamp, Tree};

use super::Marker;
use crate::commands::jobs::session::QueueSession;
use crate::commands::submit::SubmitFlags;
use crate::commands::submit::results::local_directory;
use crate::output::counted;

/// The types in statfs(2) of NFS, Lustre, GPFS, CephFS, BeeGFS, CIFS and SMB2.
const NETWORK_FILESYSTEMS: [u32; 7] =
    [0x6969, 0x0bd0_0bd0, 0x4750_4653, 0x00c3_6400, 0x1983_0326, 0xff53_4d42, 0xfe53_4d42];
/// Nobody can upload on demand for a detached job, so a directory up to this size is uploaded as a precaution.
const PRECAUTION_BYTES_MAX: u64 = 8 << 20;
/// The masters are asked whether a worker wants the directory at doubling intervals between these bounds.
const POLL_MIN: Duration = Duration::from_millis(100);
const POLL_MAX: Duration = Duration::from_secs(3);

#[derive(Args, Debug, Clone)]
pub(crate) struct ShipFlags {
    /// When the job runs in a copy of this directory, which lacks what .gitignore and .mesosignore list.
    #[arg(long = "ship", value_name = "WHEN", default_value = "auto", conflicts_with = "chdir")]
    ship: When,
    /// Maximum size of that copy, up to 2GB.
    #[arg(long = "ship_max", value_name = "SIZE", default_value = "256MB", value_parser = limit)]
    ship_max: u64,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum When {
    /// On agents that do not share the directory.
    Auto,
    /// On all agents, so that later edits do not affect the job.
    Always,
    /// Run only on agents that share the directory.
    Never,
}

fn limit(text: &str) -> anyhow::Result<u64> {
    let Bytes(limit) = text.parse()?;
    anyhow::ensure!(limit <= ARCHIVE_BYTES_MAX, "the maximum is {}", Bytes(ARCHIVE_BYTES_MAX));
    Ok(limit)
}

/// Writes the marker to the directory `output`, and uploads the working directory unless all agents seem to share it.
#[expect(clippy::disallowed_methods, reason = "not an actor")]
pub(crate) fn prepare(
    queue: &QueueSession,
    flags: &SubmitFlags,
    submission: &Submission,
    output: &Path,
) -> anyhow::Result<Shipment> {
    let mode = match flags.shipping.ship {
        _ if flags.chdir.is_some() => ShipMode::OutputOnly,
        When::Auto => ShipMode::Auto,
        When::Always => ShipMode::Always,
        When::Never => ShipMode::Never,
    };
    let shipment = Shipment {
        id: rand::random(),
        mode,
        after: unfetched(queue, &submission.spec.dependencies)?,
        ..Shipment::default()
    };
    let (path, limit) = (shipment.marker(output), flags.shipping.ship_max);
    let created = std::fs::write(&path, "{}").and_then(|()| path.metadata());
    let submitted = Stamp::of(&created.with_context(|| format!("cannot create {}", path.display()))?);
    let upload =
        Upload { shipment: shipment.id, root: std::env::current_dir()?, output: output.to_owned(), limit };
    let is_stored = match mode {
        ShipMode::Never | ShipMode::OutputOnly => false,
        ShipMode::Auto if submission.program.image.is_none() && seems_shared(queue, &upload.root) => {
            flags.detach && Upload { limit: limit.min(PRECAUTION_BYTES_MAX), ..upload }.send(queue).is_ok()
        }
        ShipMode::Auto | ShipMode::Always => upload.run(queue).map(|()| true)?,
    };
    Marker { limit, submitted, is_stored, ..Marker::default() }.write(&path)?;
    Ok(shipment)
}

/// Returns the shipments of the dependencies whose files have not come back yet, and of their dependencies.
fn unfetched(queue: &QueueSession, dependencies: &[Dependency]) -> anyhow::Result<Vec<u64>> {
    let mut ids = Vec::new();
    for dependency in dependencies {
        let Dependency::AfterOk(job) = dependency else { continue };
        let job = queue.view(job.clone())?.job;
        // A relative path means that the job is from this directory.
        if let Some((shipment, output)) = job.spec.shipment.as_ref().zip(local_directory(&job))
            && output.is_relative()
            && shipment.marker(&output).exists()
        {
            let new: Vec<u64> =
                shipment.after.iter().copied().chain([shipment.id]).filter(|id| !ids.contains(id)).collect();
            ids.extend(new);
        }
    }
    Ok(ids)
}

/// A guess that only postpones the upload. Each worker looks for the marker.
fn seems_shared(queue: &QueueSession, directory: &Path) -> bool {
    let is_local = |ip: IpAddr| UdpSocket::bind((ip, 0)).is_ok();
    let filesystem = nix::sys::statfs::statfs(directory);
    if filesystem.is_ok_and(|it| NETWORK_FILESYSTEMS.contains(&(it.filesystem_type().0 as u32))) {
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

pub(super) struct Upload {
    pub(super) shipment: u64,
    pub(super) root: PathBuf,
    /// The results directory, relative to `root`. It is not shipped.
    pub(super) output: PathBuf,
    pub(super) limit: u64,
}

impl Upload {
    fn run(&self, queue: &QueueSession) -> anyhow::Result<()> {
        let sent = self.send(queue).map_err(|error| match error {
            ShipError::TooLarge { .. } => anyhow!(
                "{error}; list large files in .gitignore or .mesosignore, raise --ship_max, or pass --ship=never if the agents \
                 share this directory"
            ),
            error => error.into(),
        });
        let (tree, n_sent) = sent.with_context(|| format!("cannot ship {}", self.root.display()))?;
        let (files, size) = (counted(tree.paths().len() as f64, "file"), tree.archive_bytes());
        eprintln!(
            "shipped {files} ({}, of which {} had to be sent)",
            HumanBytes(size),
            HumanBytes(n_sent.min(size))
        );
        Ok(())
    }

    /// Returns the files, and how many bytes were sent.
    fn send(&self, queue: &QueueSession) -> Result<(Tree, u64), ShipError> {
        let tree = Tree::unignored(&self.root, &self.output, self.limit)?;
        let style = ProgressStyle::with_template("shipping {wide_bar} {bytes}/{total_bytes}, {eta} left");
        let bar = ProgressBar::new(tree.archive_bytes()).with_style(style.expect("the template is valid"));
        let n_sent = Remote::new(queue, self.shipment).upload(INPUT, &self.root, &tree, &|n| bar.inc(n))?;
        Ok((tree, n_sent))
    }

    /// Starts a thread that uploads once a worker asks for the directory.
    pub(super) fn on_demand(self, queue: QueueSession) -> std::io::Result<OnDemand> {
        let (stop, stopped) = channel();
        let run = move || {
            let mut interval = POLL_MIN;
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                // The follower reports an outage of the masters.
                let records = Remote::new(&queue, self.shipment).records().unwrap_or_default();
                match [INPUT, WANTED].map(|name| records.iter().any(|it| it == name)) {
                    [true, _] => break,
                    [_, true] => return self.run(&queue),
                    _ => interval = POLL_MAX.min(2 * interval),
                }
            }
            Ok(())
        };
        Ok(OnDemand {
            thread: Some(std::thread::Builder::new().name("upload".to_owned()).spawn(run)?),
            _stop: stop,
        })
    }
}

/// Dropping it stops the thread.
pub(super) struct OnDemand {
    thread: Option<JoinHandle<anyhow::Result<()>>>,
    _stop: Sender<()>,
}

impl OnDemand {
    /// Returns the error of an upload that has failed by now.
    pub(super) fn check(&mut self) -> anyhow::Result<()> {
        let Some(thread) = self.thread.take_if(|it| it.is_finished()) else { return Ok(()) };
        thread.join().map_err(|_| anyhow!("the upload thread panicked"))?
    }
}
