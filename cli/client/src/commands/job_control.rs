//! Cancels, holds, releases and requeues jobs.

use std::time::Duration;

use anyhow::bail;
use mesos_api::names::Object;
use mesos_batch_api::{Action, JobId, JobRef, JobView, Refusal, State};

use crate::change::ChangeFlags;
use crate::commands::jobs::describe::{self, overall_state};
use crate::commands::jobs::session::QueueSession;
use crate::commands::submit;
use crate::error::CommandError;
use crate::output::outln;
use crate::poll;

/// `done` is the past participle of the action. Waits up to `timeout` for the processes of cancelled jobs to exit.
pub(crate) fn apply(
    flags: &ChangeFlags,
    jobs: &[Object],
    action: Action,
    done: &str,
    timeout: Option<Duration>,
) -> anyhow::Result<()> {
    let queue = QueueSession::of(&flags.client()?);
    let jobs = jobs.iter().map(|it| it.id.parse()).collect::<Result<Vec<JobRef>, _>>()?;
    for job in &jobs {
        let view = queue.view(job.clone())?;
        let state = overall_state(&view);
        if state != State::Completed
            && (action == Action::Retry || action == Action::Requeue && state.is_terminal())
        {
            submit::check_retry(&queue, &view)?;
        }
    }
    let timeout = timeout.filter(|_| action == Action::Cancel && !flags.dry_run);
    let outcome = queue.control(&jobs, action.clone(), flags.dry_run)?;
    crate::output::record("jobs", &outcome);
    let (refused, mut unconfirmed) = (outcome.refused, Vec::new());
    for job in &jobs {
        let refusal = refused.iter().find(|(id, _)| *id == job.id).map(|(_, why)| *why);
        // Also for a job that had ended, so that repeating the command repeats the answer.
        if let Some(timeout) = timeout
            && refusal.is_none_or(|it| it == Refusal::Ended)
        {
            let view = wait_for_exit(&queue, job, timeout)?;
            unconfirmed.extend(describe::lost_attempts(&view).map(|it| format!("job {job} {it}")));
        }
        if refusal.is_none() {
            let is_running =
                action == Action::Hold && overall_state(&queue.view(job.clone())?) == State::Running;
            let note = if is_running { "; what has started keeps running" } else { "" };
            outln!("{job}: {}{done}{note}", if flags.dry_run { "will be " } else { "" });
        }
    }
    let named = |id: &JobId| {
        Vec::from_iter(jobs.iter().filter(|it| it.id == *id).map(ToString::to_string)).join(", ")
    };
    let lines =
        refused.iter().map(|(id, why)| format!("job {} cannot be {done}: {}", named(id), refusal(*why)));
    let why = lines.chain(unconfirmed).collect::<Vec<_>>().join("; ");
    match refused.first() {
        None if flags.dry_run => bail!(CommandError::DryRun),
        None if why.is_empty() => Ok(()),
        None => bail!(why),
        Some((_, Refusal::Forbidden)) => bail!(CommandError::NotAllowed(why)),
        Some(_) => bail!(CommandError::Conflict(why)),
    }
}

/// Returns the job once it has no processes on any reachable machine.
fn wait_for_exit(queue: &QueueSession, job: &JobRef, timeout: Duration) -> anyhow::Result<JobView> {
    let exited = || {
        let Some(view) = queue.summary(job.clone())? else { return Ok(Some(JobView::default())) };
        let is_exiting = view.rows.iter().any(|it| it.state == State::Completing)
            || view.lost_workers.iter().any(|it| it.is_being_killed);
        Ok((!is_exiting).then_some(view))
    };
    let why = format!("job {job} is cancelled, but has not exited yet; see `mesos why {job}`");
    Ok(poll::until(timeout, exited)?.ok_or(CommandError::TimedOut(why))?)
}

fn refusal(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::Unknown => "the queue does not know it",
        Refusal::Forbidden => "it belongs to another user",
        Refusal::Ended => "it has ended",
        Refusal::WrongState => "its state does not allow that (`mesos show`)",
        Refusal::NoRequeue => {
            "the queue no longer has its program or its files, or it forbids that; submit it again"
        }
        Refusal::Succeeded => {
            "a task that has succeeded keeps its result; name only other tasks, use `mesos retry`, or submit it again"
        }
        Refusal::DependencyFailed => {
            "a job that it depends on has failed; retry both in one command, or submit it again"
        }
    }
}
