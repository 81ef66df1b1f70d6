//! Cancels the job of `mesos submit` on Ctrl-C, and says so if the command exits before that is certain.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use mesos_batch_api::{Action, JobId, Refusal};
use tokio::signal::unix::SignalKind;

use crate::commands::jobs::session::QueueSession;
use crate::signals::{exit_interrupted, signalled_with_notice};

static IS_CAUGHT: AtomicBool = AtomicBool::new(false);
/// Empty until the queue has responded to the submission.
static JOB: OnceLock<JobId> = OnceLock::new();
static IS_CANCELLED: AtomicBool = AtomicBool::new(false);

/// Catches SIGINT from now on. Call it before the submission, and again once the job is known.
pub(super) fn catch(queue: &QueueSession, job: Option<JobId>) -> anyhow::Result<()> {
    if let Some(id) = job {
        JOB.get_or_init(|| id);
    }
    if !IS_CAUGHT.swap(true, Ordering::SeqCst) {
        let queue = queue.with_timeout(std::time::Duration::MAX);
        // On a thread of its own, so that a second Ctrl-C exits while no master responds.
        signalled_with_notice(vec![SignalKind::interrupt()], notice)?
            .on_complete(move |_| _ = std::thread::spawn(move || cancel(&queue)));
    }
    Ok(())
}

fn cancel(queue: &QueueSession) {
    let Some(&id) = JOB.get() else { exit_interrupted(&notice()) };
    eprintln!("cancelling job {id}; the same command runs what has not succeeded");
    match queue.retry(|| queue.control(&[id.into()], Action::Cancel, false)) {
        Ok(it) if it.refused.iter().all(|(_, why)| *why == Refusal::Ended) => {
            IS_CANCELLED.store(true, Ordering::SeqCst)
        }
        Ok(_) => eprintln!("mesos: job {id} is not cancelled; `mesos stop {id}` says why"),
        Err(error) => eprintln!("mesos: job {id} is not cancelled: {error:#}"),
    }
}

fn notice() -> String {
    match (JOB.get(), IS_CANCELLED.load(Ordering::SeqCst)) {
        (None, _) => {
            "mesos: the job may have been submitted, and is not cancelled; see `mesos ps`\n".to_owned()
        }
        (Some(id), false) => format!(
            "mesos: job {id} may still be running, because no master has confirmed its cancellation; run `mesos stop {id}`\n"
        ),
        (Some(id), true) => format!("job {id} is cancelled; `mesos wait {id}` collects its results\n"),
    }
}
