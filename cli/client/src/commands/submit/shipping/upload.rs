//! Decides where a job runs, and uploads the working directory for a job in a copy.

use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail};
use indicatif::HumanBytes;
use libprocess::Upid;
use mesos_batch_api::{JobSpec, ShipMode, Shipment, Submission};
use mesos_batch_shipping::protocol::INPUT;
use mesos_batch_shipping::{InvalidOutput, Outputs, Remote, Required, ShipError, Tree, is_git_directory};

use super::dependencies::Inherited;
use super::{Marker, progress};
use crate::commands::jobs::session::QueueSession;
use crate::commands::submit::flags::{SubmitFlags, When};
use crate::commands::submit::results::{Receipt, results_directory};
use crate::commands::submit::stages;
use crate::error::CommandError;
use crate::output::{counted, outln};
use crate::poll::retry_during_outage;

const TOO_LARGE_ADVICE: &str = "list large files in .gitignore or .mesosignore, or pass --ship=never if the nodes share this \
    directory; --dry-run shows what is shipped";

/// How a job that the queue has checked gets its directory.
struct Plan {
    shipment: Shipment,
    /// Only for a job in a copy.
    upload: Option<Upload>,
    /// The queue's warnings. It repeats them at the submission.
    warnings: Vec<String>,
}

/// Changes nothing, so that a refusal costs no upload, and leaves the results of an earlier job alone.
#[expect(clippy::disallowed_methods, reason = "not an actor")]
fn plan(
    queue: &QueueSession,
    flags: &SubmitFlags,
    submission: &Submission,
    continues_sweep: bool,
) -> anyhow::Result<Plan> {
    let (root, outputs) = (std::env::current_dir()?, &flags.shipping.outputs);
    if let Some(path) =
        outputs.iter().find(|it| Path::new(it).ancestors().any(|it| is_git_directory(&root.join(it))))
    {
        bail!(CommandError::Usage(format!("--output={path}: {}", InvalidOutput::Git)));
    }
    let inherited = Inherited::of(queue, &submission.spec, &stages::names(queue, &flags.after)?, &root)?;
    let mode = choose_mode(queue, flags, submission, &root, &inherited)?;
    check_mode(mode, flags, &root, &inherited)?;
    let results = results_directory(&submission.spec.name);
    let began_in_copies = Receipt::read(&results)?.is_some_and(|it| it.mode == ShipMode::Always);
    if continues_sweep && began_in_copies != (mode == ShipMode::Always) {
        let (place, flag) =
            if began_in_copies { ("in copies", "always") } else { ("without a copy", "never") };
        bail!(CommandError::Conflict(format!(
            "the first tasks of this sweep ran {place}, so their files are not where the others' would be. Pass --ship={flag}, or move {} \
             elsewhere to run all tasks",
            results.display()
        )));
    }
    let shipment = Shipment {
        id: rand::random_range(1..1 << 53),
        mode,
        outputs: outputs.clone(),
        after: inherited.shipments,
        continues_sweep,
        ..Shipment::default()
    };
    let spec = JobSpec { shipment: Some(shipment.clone()), ..submission.spec.clone() };
    let warnings = queue.submit(Submission { dry_run: true, spec, ..submission.clone() })?.warnings;
    if mode != ShipMode::Always {
        return Ok(Plan { shipment, upload: None, warnings });
    }
    let upload = Upload {
        shipment: shipment.id,
        role: submission.spec.role.clone(),
        root,
        results,
        required: Required {
            outputs: Outputs::new(inherited.outputs.into_iter().chain(outputs.clone())),
            results: Vec::from_iter(inherited.results),
        },
    };
    Ok(Plan { shipment, upload: Some(upload), warnings })
}

/// How far the jobs before it have come has no part in this, so the same commands give the same result.
fn choose_mode(
    queue: &QueueSession,
    flags: &SubmitFlags,
    submission: &Submission,
    root: &Path,
    inherited: &Inherited,
) -> anyhow::Result<ShipMode> {
    let follows = |mode| inherited.modes.values().any(|it| *it == mode);
    let avoids_directory = why_copy(flags, root).is_some()
        || submission.program.image.is_some()
        || follows(ShipMode::Always)
        || follows(ShipMode::OutputOnly);
    let is_in_place = match flags.shipping.ship {
        When::Always => false,
        When::Never => true,
        When::Auto if avoids_directory => false,
        When::Auto if follows(ShipMode::Never) && flags.chdir.is_none() => true,
        When::Auto => is_own_cluster(queue, submission)?,
    };
    Ok(match (is_in_place, &flags.chdir) {
        (true, _) => ShipMode::Never,
        (false, Some(_)) => ShipMode::OutputOnly,
        (false, None) => ShipMode::Always,
    })
}

/// Fails if the job would miss files in this mode.
fn check_mode(
    mode: ShipMode,
    flags: &SubmitFlags,
    root: &Path,
    inherited: &Inherited,
) -> Result<(), CommandError> {
    if mode != ShipMode::Always
        && let Some(why) = why_copy(flags, root)
    {
        let advice = if flags.chdir.is_some() { "omit --chdir" } else { "pass --ship=always" };
        return Err(CommandError::Usage(format!(
            "the job needs a copy of this directory, because {why}; {advice}"
        )));
    }
    // The queue checks only dependencies, which a stage is not once it has been fetched.
    for (job, earlier) in &inherited.modes {
        mode.check_follows(job, *earlier).map_err(|it| CommandError::Usage(it.to_string()))?;
    }
    let runs_here = flags.chdir.as_ref().is_none_or(|it| Path::new(it).starts_with(root));
    match inherited.unfetched_output {
        Some(job) if runs_here => Err(CommandError::Conflict(format!(
            "the output of job {job} comes to this directory only with `mesos wait {job}`; run that first, or give both jobs --ship=never"
        ))),
        _ => Ok(()),
    }
}

/// Returns why the job can run only in a copy.
fn why_copy(flags: &SubmitFlags, root: &Path) -> Option<&'static str> {
    if matches!(flags.shipping.ship, When::Always) {
        Some("it has --ship=always")
    } else if !flags.shipping.outputs.is_empty() {
        Some("it has --output")
    } else {
        let directory = flags.chdir.as_ref().map_or(root, Path::new);
        Shipment::copy_around(directory).map(|_| "it is submitted from another job's temporary copy")
    }
}

/// Returns whether the whole cluster is on this machine, and would run the job as this Unix user.
fn is_own_cluster(queue: &QueueSession, submission: &Submission) -> anyhow::Result<bool> {
    let is_local = |ip: IpAddr| UdpSocket::bind((ip, 0)).is_ok();
    let has_local_master =
        queue.master.first().resolve().is_ok_and(|all| all.iter().any(|it| is_local(it.ip())));
    if !has_local_master
        || queue.submit(Submission { dry_run: true, ..submission.clone() })?.owner.user
            != mesos_driver::user()
    {
        return Ok(false);
    }
    // A client that may not list the agents, such as a job, gets a copy.
    let agents = retry_during_outage(|| queue.master.agents()).unwrap_or_default();
    let is_local_agent = |pid: &str| Upid::parse_ip(pid).is_some_and(|it| is_local(it.address().ip()));
    Ok(!agents.is_empty() && agents.iter().all(|it| is_local_agent(it.pid())))
}

/// `mesos submit --dry-run`: checks the job, and prints the files that a copy would have.
pub(crate) fn list_input(
    queue: &QueueSession,
    flags: &SubmitFlags,
    submission: &Submission,
) -> anyhow::Result<()> {
    let Plan { upload, warnings, .. } = plan(queue, flags, submission, false)?;
    warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    let Some(upload) = upload else {
        eprintln!("would ship nothing: the job would run in {} on its nodes", submission.program.directory);
        return Ok(());
    };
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

/// Checks the job, writes the marker to its results directory, and uploads the working directory if the job runs in a copy.
pub(crate) fn prepare(
    queue: &QueueSession,
    flags: &SubmitFlags,
    submission: &Submission,
    continues_sweep: bool,
) -> anyhow::Result<Shipment> {
    let Plan { shipment, upload, .. } = plan(queue, flags, submission, continues_sweep)?;
    Marker::default().write(&shipment.marker(&results_directory(&submission.spec.name)))?;
    if let Some(upload) = upload {
        upload.run(queue).map_err(|it| upload.explain(it))?;
    }
    Ok(shipment)
}

struct Upload {
    shipment: u64,
    role: String,
    root: PathBuf,
    /// The results directory, relative to `root`. It is not shipped.
    results: PathBuf,
    required: Required,
}

impl Upload {
    fn remote<'a>(&'a self, queue: &'a QueueSession) -> Remote<'a> {
        Remote::new(queue, self.shipment).with_role(&self.role)
    }

    fn run(&self, queue: &QueueSession) -> Result<(), ShipError> {
        let mut tree = self.scan(self.remote(queue).limit()?)?;
        self.remove_unreadable(&mut tree);
        self.check_search_path(&tree);
        let n_sent =
            self.remote(queue).with_progress(&progress("shipping")).upload(INPUT, &self.root, &tree)?;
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
        let tree = Tree::input(&self.root, &self.required, std::slice::from_ref(&self.results), limit)?;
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
}
