//! Cancels, holds, releases and requeues jobs.

use anyhow::bail;
use mesos_api::names::Object;
use mesos_batch_api::{Action, Dependency, JobRef, JobView, Refusal, State};

use super::describe::overall_state;
use super::session::QueueSession;
use crate::change::ChangeFlags;
use crate::commands::submit;
use crate::error::CommandError;
use crate::output::outln;

/// `done` is the past participle of the action.
pub(crate) fn apply(flags: &ChangeFlags, jobs: &[Object], action: Action, done: &str) -> anyhow::Result<()> {
    let queue = QueueSession::of(&flags.client()?);
    let jobs = jobs.iter().map(|it| it.id.parse()).collect::<Result<Vec<JobRef>, _>>()?;
    for job in &jobs {
        let view = queue.view(job.clone())?;
        if matches!(action, Action::Retry) {
            if overall_state(&view) == State::Completed {
                bail!(CommandError::Conflict(format!("job {job} cannot be requeued: it has succeeded")));
            }
            check_dependencies(&queue, &view, &jobs)?;
        }
        if matches!(action, Action::Retry)
            || matches!(action, Action::Requeue) && overall_state(&view).is_terminal()
        {
            submit::check_retry(&queue, &view)?;
        }
    }
    let ids = Vec::from_iter(jobs.iter().map(JobRef::to_string));
    flags.confirm(&format!("{}: will be {done}", ids.join(", ")), false)?;
    let outcome = queue.control(jobs.clone(), action)?;
    crate::output::record("jobs", &outcome);
    let refused = outcome.refused;
    for job in jobs.iter().filter(|job| refused.iter().all(|(id, _)| *id != job.id)) {
        outln!("{job}: {done}");
    }
    let lines = refused.iter().map(|(id, why)| format!("job {id} cannot be {done}: {}", refusal(*why)));
    let why = lines.collect::<Vec<_>>().join("; ");
    match refused.first() {
        None => Ok(()),
        Some((_, Refusal::Forbidden)) => bail!(CommandError::NotAllowed(why)),
        Some(_) => bail!(CommandError::Conflict(why)),
    }
}

/// Fails if the queue would cancel the job again at once. `retried` are all jobs of the command.
fn check_dependencies(queue: &QueueSession, view: &JobView, retried: &[JobRef]) -> anyhow::Result<()> {
    let (id, spec) = (view.job.id, &view.job.spec);
    for dependency in spec.dependencies.iter().filter(|_| spec.cancels_on_failed_dependency) {
        if let Dependency::AfterOk(JobRef { id: needed, indices: None }) = dependency
            && !spec.needs_any_dependency
            && retried.iter().all(|it| it.id != *needed)
            && let Some(state) = queue.find((*needed).into())?.as_ref().map(overall_state)
            && state.is_terminal()
            && state != State::Completed
        {
            bail!(CommandError::Conflict(format!(
                "job {id} cannot be requeued: it depends on job {needed}, which has not succeeded; \
                 submit it again, or retry both jobs in one command if job {needed} has not been replaced"
            )));
        }
    }
    Ok(())
}

fn refusal(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::Unknown => "the queue does not know it",
        Refusal::Forbidden => "it belongs to another user",
        Refusal::Ended => "it has ended",
        Refusal::WrongState => "its state does not allow that (`mesos show`)",
        Refusal::NoRequeue => "the queue cannot run it again; submit it again",
    }
}
