//! `mesos submit`: adds a job to the batch queue, follows it, and records its results. `docs/shipping.md` has the rules.

mod continuation;
mod declared;
mod delivered;
pub(crate) mod flags;
mod follow;
mod interrupt;
mod mode;
mod omissions;
mod output;
mod pipeline;
mod plan;
mod results;
mod shipments;
mod snapshot;
mod sweep;
mod terminal;

use std::io::IsTerminal;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use mesos_batch_api::{Action, JobRef, JobView, ShipMode, Shipment, State};
use mesos_batch_shipping::journal::{Definition, Journal};

use self::continuation::Change;
pub(crate) use self::flags::SubmitFlags;
pub use self::follow::fetch_remaining;
use self::follow::{Follower, collect_earlier};
pub(crate) use self::follow::{fetch, wait};
pub(crate) use self::output::{print_output, stderr_tail};
use self::pipeline::job_of;
use self::plan::{Draft, Planned};
use self::results::{JobFile, Results, results_directory};
pub use self::shipments::repair_shipments;
pub(crate) use self::shipments::{call_until_available, check_retry, progress};
use super::jobs::describe::{overall_state, state_name};
use super::jobs::session::QueueSession;
use crate::error::CommandError;
use crate::logging;
use crate::output::{counted, outln};

pub(crate) fn run(flags: SubmitFlags) -> anyhow::Result<ExitCode> {
    logging::start(&flags.logging_level, false);
    let (mut submission, definition) = flags.job()?;
    submission.spec.name = name(&flags, &definition)?;
    let directory = results_directory(&submission.spec.name);
    let queue = QueueSession::patient(&flags.cluster.client()?);
    if flags.dry_run {
        Draft::new(&queue, &flags, submission, definition)?.list()?;
        return Err(CommandError::DryRun.into());
    }
    let is_new = !directory.exists();
    let Some(mut results) = Results::lock(&directory)? else {
        bail!("another process is writing results to `{}`; choose another --name", directory.display());
    };
    if let Some(name) = results.foreign_entry()? {
        bail!(
            "`{}` has {name:?}, which is not from `mesos submit`; choose another --name, or move it away",
            directory.display()
        );
    }
    let started = Draft::new(&queue, &flags, submission, definition)
        .and_then(|draft| start(&queue, &flags, draft, &mut results));
    if started.is_err() {
        clean_up(&queue, &results, is_new);
    }
    let Some(view) = started? else { return report_finished(&queue, &flags, &results) };
    crate::output::record("id", &view.job.id);
    if flags.detach {
        outln!("{}", view.job.id);
        return Ok(ExitCode::SUCCESS);
    }
    if flags.tty
        && let Err(error) = terminal::attend(&queue, &view.job, &flags.command()?)
    {
        eprintln!("mesos: the session of job {} has ended: {error:#}", view.job.id);
        queue.retry(|| queue.control(&[view.job.id.into()], Action::Cancel, false))?;
    }
    if !flags.tty && std::io::stderr().is_terminal() {
        interrupt::catch(&queue, Some(view.job.id))?;
        eprintln!("job {}: Ctrl-C cancels it; it keeps running if this terminal closes", view.job.id);
    }
    Follower::new(&queue, &view.job, Some(&mut results)).attend().map(ExitCode::from)
}

fn array_tasks(n: u64) -> String {
    counted(n as f64, "array task")
}

/// Returns `--name`, or else the first of `python`, `python-2`, … that has no results of another command.
fn name(flags: &SubmitFlags, definition: &Definition) -> anyhow::Result<String> {
    if let Some(name) = &flags.name {
        if name.is_empty() || name.contains(['/', ':']) || name.parse::<JobRef>().is_ok() {
            bail!(CommandError::Usage(
                "--name must not be empty, contain `/` or `:`, or look like a job ID".to_owned()
            ));
        }
        return Ok(name.clone());
    }
    let mut name = flags.program_name().to_owned();
    for n in 2.. {
        let journal = Journal::read(&results_directory(&name))?;
        if journal.headers.last().is_none_or(|header| header.definition == *definition) {
            break;
        }
        name = format!("{}-{n}", flags.program_name());
    }
    Ok(name)
}

/// Returns the job to follow, or `None` if all tasks have succeeded before.
fn start(
    queue: &QueueSession,
    flags: &SubmitFlags,
    mut draft: Draft<'_>,
    results: &mut Results,
) -> anyhow::Result<Option<JobView>> {
    if let Some(view) = settle_earlier_job(queue, flags, &mut draft, results)? {
        return Ok(Some(view));
    }
    draft.plan(results)?.map(|planned| submit(queue, flags, planned, results)).transpose()
}

/// Returns the directory's earlier job if this command stands for it, and it is active or has succeeded unnoticed. Otherwise collects
/// its results.
fn settle_earlier_job(
    queue: &QueueSession,
    flags: &SubmitFlags,
    draft: &mut Draft<'_>,
    results: &mut Results,
) -> anyhow::Result<Option<JobView>> {
    let Some(file) = results.job.clone() else { return Ok(None) };
    let Some(view) = job_of(queue, &file)? else {
        if !file.is_collected
            && let Some(id) = file.id
        {
            eprintln!("warning: this cluster does not know the earlier job {id}");
        }
        return Ok(None);
    };
    let id = view.job.id;
    let state = overall_state(&view);
    let directory = results.directory.display();
    // The queue shows the shipment's ID only to its submitter, who alone can fetch the files.
    if let Some(shipment) = view.job.spec.shipment.as_ref().filter(|shipment| shipment.is_hidden()) {
        if file.is_collected && state.is_terminal() {
            return Ok(None);
        }
        bail!(CommandError::Conflict(format!(
            "`{directory}` belongs to job {id}, for which {} has to run `mesos wait {id}` first; or choose another --name",
            shipment.namespace
        )));
    }
    // The command that followed the job has died, so repeating it is the way to get the results.
    let is_unnoticed = state == State::Completed && !file.is_collected && !file.is_detached;
    let asks_for_new_job = flags.detach || flags.tty || draft.request != file.request;
    let mut difference = "may have other flags or variables".to_owned();
    if !asks_for_new_job && (!state.is_terminal() || is_unnoticed) {
        // A job that runs in the directory itself sees the edits anyway.
        let sees_edits = file.mode == ShipMode::Never && !state.is_terminal();
        let is_missed = |change: &Change| !(sees_edits && matches!(change, Change::Files(_)));
        let Some(change) = draft.changes(results)?.into_iter().find(is_missed) else {
            eprintln!("this command was already submitted as job {id} ({})", state_name(state));
            return Ok(Some(view));
        };
        difference = format!("{change} since");
    }
    if !state.is_terminal() {
        bail!(CommandError::Conflict(format!(
            "job {id} still uses `{directory}`, and {difference}. Follow it with `mesos wait {id}`, cancel it with `mesos stop {id}`, or \
             choose another --name"
        )));
    }
    // A job that is collected may have been retried since.
    collect_earlier(queue, &view.job, Some(results))?;
    // Its outputs may have come into place.
    draft.forget_snapshot();
    Ok(None)
}

fn submit(
    queue: &QueueSession,
    flags: &SubmitFlags,
    planned: Planned,
    results: &mut Results,
) -> anyhow::Result<JobView> {
    let Planned { mut submission, file } = planned;
    let previous = results.job.clone();
    // That submission may have created the job, and this one must not create a second.
    let unanswered = previous.clone().filter(|previous| is_unanswered_attempt(previous, &file));
    match &unanswered {
        Some(unanswered) => submission.key.clone_from(&unanswered.key),
        None => {
            submission.key.clone_from(&file.key);
            results.set_job(Some(file.clone()))?;
        }
    }
    let key = submission.key.clone();
    if !flags.detach {
        interrupt::catch(queue, None)?;
    }
    let submitted = match queue.submit(submission) {
        Ok(submitted) => submitted,
        Err(error) => {
            if !crate::queue::is_unavailable(&error) {
                results.set_job(previous)?;
            }
            return Err(error);
        }
    };
    if !flags.detach {
        interrupt::catch(queue, Some(submitted.id))?;
    }
    for warning in &submitted.warnings {
        eprintln!("warning: {warning}");
    }
    let view = queue.view(submitted.id.into())?;
    let shipment = view.job.spec.shipment.as_ref().map(|shipment| shipment.id);
    let file = match unanswered {
        // The queue knew the key, so the job has the files of the earlier submission.
        Some(unanswered) if shipment != file.shipment => unanswered,
        _ => file,
    };
    let submitted_at = view.job.submitted_at;
    results.set_job(Some(JobFile { key, id: Some(view.job.id), submitted_at, shipment, ..file }))?;
    discard_others(queue, shipment, results)?;
    Ok(view)
}

/// Returns whether `previous` is the same submission as `file`, and has had no response.
fn is_unanswered_attempt(previous: &JobFile, file: &JobFile) -> bool {
    let has_same_files = file.mode != ShipMode::Always || previous.inputs == file.inputs;
    previous.id.is_none() && previous.request == file.request && has_same_files
}

/// Discards the shipments of failed submissions and of the earlier job, whose saves the `current` shipment has.
fn discard_others(queue: &QueueSession, current: Option<u64>, results: &Results) -> anyhow::Result<()> {
    for id in results.entries()?.iter().filter_map(|name| Shipment::id_of_marker(Path::new(name))) {
        if Some(id) != current {
            shipments::discard(queue, id, &results.directory)?;
        }
    }
    Ok(())
}

/// Removes what a failed submission has created, unless there may be a job.
fn clean_up(queue: &QueueSession, results: &Results, is_new: bool) {
    if results.job.is_some() {
        return;
    }
    // The caller reports the submission's error. A shipment that is not discarded expires.
    let _ = discard_others(&queue.with_timeout(Duration::ZERO), None, results);
    if is_new && let Err(error) = std::fs::remove_dir_all(&results.directory) {
        eprintln!("warning: cannot remove {}: {error}", results.directory.display());
    }
}

fn report_finished(queue: &QueueSession, flags: &SubmitFlags, results: &Results) -> anyhow::Result<ExitCode> {
    let all = array_tasks(results.journal.asked().len());
    let text = format!("{all} had succeeded before; --start-over runs them again");
    if flags.detach {
        // A script expects an ID.
        let view = job_of(queue, &results.job.clone().unwrap_or_default())?;
        let view = view.ok_or_else(|| CommandError::Conflict(text.clone()))?;
        eprintln!("{text}");
        outln!("{}", view.job.id);
    } else {
        outln!("{text}");
    }
    Ok(ExitCode::SUCCESS)
}
