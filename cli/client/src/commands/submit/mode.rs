//! Decides whether a job runs in a copy of the directory.

use std::net::{IpAddr, UdpSocket};
use std::path::Path;

use libprocess::Upid;
use mesos_batch_api::{ShipMode, Shipment, Submission};

use super::flags::{SubmitFlags, When};
use super::pipeline::Pipeline;
use crate::commands::jobs::session::QueueSession;
use crate::error::CommandError;
use crate::poll::retry_during_outage;

/// Returns where the job runs. That does not depend on the progress of the jobs before it, so the same commands give the same result.
pub(super) fn choose(
    queue: &QueueSession,
    flags: &SubmitFlags,
    submission: &Submission,
    root: &Path,
    pipeline: &Pipeline,
) -> anyhow::Result<ShipMode> {
    let follows = |mode| pipeline.modes.values().any(|earlier| *earlier == mode);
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
    let mode = match (is_in_place, &flags.chdir) {
        (true, _) => ShipMode::Never,
        (false, Some(_)) => ShipMode::OutputOnly,
        (false, None) => ShipMode::Always,
    };
    check_mode(mode, flags, root, pipeline)?;
    Ok(mode)
}

/// Fails if the job would miss files in this mode.
fn check_mode(
    mode: ShipMode,
    flags: &SubmitFlags,
    root: &Path,
    pipeline: &Pipeline,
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
    for (job, earlier) in &pipeline.modes {
        mode.check_follows(job, *earlier).map_err(|error| CommandError::Usage(error.to_string()))?;
    }
    let runs_here = flags.chdir.as_ref().is_none_or(|chdir| Path::new(chdir).starts_with(root));
    match pipeline.unfetched_output {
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
        queue.master.first().resolve().is_ok_and(|all| all.iter().any(|address| is_local(address.ip())));
    if !has_local_master
        || queue.submit(Submission { dry_run: true, ..submission.clone() })?.owner.user
            != mesos_driver::user()
    {
        return Ok(false);
    }
    // A client that may not list the agents, such as a job, gets a copy.
    let agents = retry_during_outage(|| queue.master.agents()).unwrap_or_default();
    let is_local_agent = |pid: &str| Upid::parse_ip(pid).is_some_and(|pid| is_local(pid.address().ip()));
    Ok(!agents.is_empty() && agents.iter().all(|agent| is_local_agent(agent.pid())))
}
