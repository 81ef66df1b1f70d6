//! Cancels, holds, releases and requeues jobs.

use std::time::Duration;

use anyhow::bail;
use mesos_api::names::Object;
use mesos_api::views::AgentRow;
use mesos_batch_api::{Action, JobRef, JobRow, Refusal, State};

use crate::change::ChangeFlags;
use crate::commands::jobs::describe::overall_state;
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
        if action == Action::Retry && overall_state(&view) != State::Completed
            || action == Action::Requeue && overall_state(&view).is_terminal()
        {
            submit::check_retry(&queue, &view)?;
        }
    }
    let timeout = timeout.filter(|_| action == Action::Cancel && !flags.dry_run);
    let outcome = queue.control(&jobs, action, flags.dry_run)?;
    crate::output::record("jobs", &outcome);
    let refused = outcome.refused;
    for job in jobs.iter().filter(|job| refused.iter().all(|(id, _)| *id != job.id)) {
        if let Some(timeout) = timeout {
            let has_exited = || {
                Ok(queue.view(job.clone())?.rows.iter().all(|it| it.state != State::Completing).then_some(()))
            };
            let why = format!("job {job} is cancelled, but has not exited yet; see `mesos why {job}`");
            poll::until(timeout, has_exited)?.ok_or(CommandError::TimedOut(why))?;
        }
        outln!("{job}: {}{done}", if flags.dry_run { "will be " } else { "" });
    }
    // Also for a job that had ended, so that repeating the command repeats the answer.
    let mut unconfirmed = Vec::new();
    for job in jobs.iter().filter(|_| timeout.is_some()) {
        unconfirmed.extend(unreachable_host(&queue, job)?.map(|host| {
            format!(
                "job {job} may still run on {host}, until its agent responds or an admin marks it as gone"
            )
        }));
    }
    let lines = refused.iter().map(|(id, why)| format!("job {id} cannot be {done}: {}", refusal(*why)));
    let why = lines.chain(unconfirmed).collect::<Vec<_>>().join("; ");
    match refused.first() {
        None if flags.dry_run => bail!(CommandError::DryRun),
        None if why.is_empty() => Ok(()),
        None => bail!(why),
        Some((_, Refusal::Forbidden)) => bail!(CommandError::NotAllowed(why)),
        Some(_) => bail!(CommandError::Conflict(why)),
    }
}

/// Returns an unreachable machine on which the queue has given up an attempt that has no lease.
fn unreachable_host(queue: &QueueSession, job: &JobRef) -> anyhow::Result<Option<String>> {
    let agents = queue.master.rows::<AgentRow<'_>>("agents", "state:unreachable")?;
    if agents.is_empty() || queue.view(job.clone())?.job.spec.at_most_once {
        return Ok(None);
    }
    let given_up = |attempt: &JobRow| {
        let ended_at = attempt.ended_at?.0 as f64 / 1000.0;
        let was_away = |id: &str| agents.iter().any(|it| it.id == id && it.since < Some(ended_at + 1.0));
        attempt.nodes.iter().find(|it| was_away(&it.agent_id)).map(|it| it.host.clone())
    };
    Ok(queue.attempts(job.clone())?.iter().find_map(given_up))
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
        Refusal::DependencyFailed => {
            "a job that it depends on has failed; retry both in one command, or submit it again"
        }
    }
}
