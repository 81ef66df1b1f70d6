//! What `srun` and `salloc` share: a job without a main process, which lasts as long as the command.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow};
use mesos_batch_api::environment::{self, Variables};
use mesos_batch_api::protocol::Allocation;
use mesos_batch_api::{Action, Command, Control, Exit, Filter, JobId, JobRef, Output, Query, State, Watch};
use mesos_batch_worker::steps::{Client, ClientError, Hold};
use mesos_slurm::options::Options;
use tokio::task::spawn_blocking;

use super::connection::Queue;
use super::notices::Notices;
use super::signals::Signals;
use super::submission;

const ALLOCATION_FAILED: &str = "Unable to allocate resources";
/// A job that cannot be cancelled this soon is dropped by the queue, once it misses its client.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);
const NODE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
#[error("Node failure: job {0} has lost a node or was requeued; see `scontrol show job {0}`")]
pub(super) struct NodeFailure(JobId);

pub(super) struct InteractiveJob {
    pub(super) client: Client,
    pub(super) hold: Hold,
    notices: Notices,
}

impl InteractiveJob {
    /// Submits the job and waits for its nodes. After an error, the job is cancelled.
    pub(super) async fn allocate(
        options: &Options,
        default_name: &str,
        notices: Notices,
    ) -> anyhow::Result<(InteractiveJob, Signals)> {
        let queue = super::connect().context(ALLOCATION_FAILED)?;
        let program = submission::program(options, Command::Allocation, Output::Discard)?;
        let submitted = submission::send(&queue, options, default_name, program, notices);
        let id = submitted.context(ALLOCATION_FAILED)?.id;
        let mut signals = Signals::catch()?;
        let granted = async {
            let client = attach(queue, id, notices).await?;
            anyhow::Ok(InteractiveJob { hold: client.hold().await?, client, notices })
        };
        let busy = still_pending(id, options.immediate_secs);
        let job = unless_busy(granted, busy, &mut signals).await;
        if job.is_err() {
            let filter = Filter { jobs: vec![id.into()], ..Default::default() };
            let cancel =
                spawn_blocking(move || super::connect()?.control(&Control::new(filter, Action::Cancel)));
            if !matches!(tokio::time::timeout(CANCEL_TIMEOUT, cancel).await, Ok(Ok(Ok(_)))) {
                notices.warn(format_args!(
                    "warning: no master has confirmed that job {id} is cancelled; run `scancel {id}`"
                ));
            }
        }
        Ok((job.context(ALLOCATION_FAILED)?, signals))
    }

    pub(super) fn id(&self) -> JobId {
        self.client.allocation().attempt.raw_id
    }

    /// Ends the job with the command's outcome, and passes the outcome on.
    pub(super) async fn end(self, outcome: anyhow::Result<Exit>) -> anyhow::Result<Exit> {
        if outcome.as_ref().is_err_and(anyhow::Error::is::<NodeFailure>) {
            return outcome;
        }
        match self.hold.end(outcome.as_ref().unwrap_or(&Exit { code: 1, signal: 0 })).await {
            Err(error) if outcome.is_ok() && !matches!(error, ClientError::Ended) => {
                self.notices.warn(format_args!("warning: the job's result may not be recorded: {error}"));
            }
            _ => {}
        }
        outcome
    }
}

async fn attach(queue: Queue, id: JobId, notices: Notices) -> anyhow::Result<Client> {
    let mut attached = spawn_blocking(move || {
        loop {
            if queue.await_start(&id.into())?
                && let Some(client) = super::attach(&queue, id)?
            {
                return anyhow::Ok(client);
            }
        }
    });
    // A person wants to know soon, whereas a script's log need not mention a short wait.
    let silence = Duration::from_secs(if std::io::stderr().is_terminal() { 1 } else { 30 });
    if let Ok(client) = tokio::time::timeout(silence, &mut attached).await {
        return client?;
    }
    notices.info(format_args!("job {id} queued and waiting for resources"));
    attached.await?.inspect(|_| notices.info(format_args!("job {id} has been allocated resources")))
}

/// Returns if the job has no nodes after `secs`. The time that its workers take to start does not count.
async fn still_pending(id: JobId, secs: Option<u64>) {
    loop {
        after(secs.map(|secs| secs.max(1))).await;
        let progress =
            spawn_blocking(move || super::connect()?.watch(&Watch { id, ..Default::default() })).await;
        if !matches!(progress, Ok(Ok(it)) if it.counts.get(&State::Running) > Some(&0)) {
            return;
        }
    }
}

/// Returns once the queue has given up on the attempt. TCP keepalive would take minutes longer to notice a silent node.
pub(super) async fn node_failure(Allocation { job, attempt, .. }: &Allocation) -> NodeFailure {
    let task = JobRef { id: job.id, indices: attempt.index.map(|index| (index..=index).into()) };
    loop {
        tokio::time::sleep(NODE_CHECK_INTERVAL).await;
        let filter = Filter { jobs: vec![task.clone()], ..Filter::default() };
        let query = Query { filter, ended_since: Some(job.submitted_at), ..Query::default() };
        // Steps need no master, so a failed query means nothing.
        let Ok(Ok(listing)) = spawn_blocking(move || super::connect()?.query_all(&query)).await else {
            continue;
        };
        let mut rows = listing.jobs.iter().flat_map(|it| &it.rows);
        if rows.any(|row| {
            row.state == State::NodeFail || row.state == State::Preempted || row.restarts > attempt.restarts
        }) {
            return NodeFailure(attempt.raw_id);
        }
    }
}

/// Waits for resources, until `busy` returns or a signal interrupts the wait.
pub(super) async fn unless_busy<T>(
    granted: impl Future<Output = Result<T, impl Into<anyhow::Error>>>,
    busy: impl Future<Output = ()>,
    signals: &mut Signals,
) -> anyhow::Result<T> {
    tokio::select! {
        biased;
        granted = granted => granted.map_err(Into::into),
        () = busy => Err(anyhow!("Requested nodes are busy")),
        () = signals.interrupted() => Err(anyhow!("interrupted by a signal")),
    }
}

/// Never returns for `None`.
pub(super) async fn after(secs: Option<u64>) {
    match secs {
        Some(secs) => tokio::time::sleep(Duration::from_secs(secs)).await,
        None => std::future::pending().await,
    }
}

/// Runs a command, without waiting for threads that are blocked on stdin or on a master.
pub(super) fn block_on(command: impl Future<Output = anyhow::Result<Exit>>) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let outcome = runtime.block_on(command);
    runtime.shutdown_background();
    Ok(outcome?.status().into())
}

/// Returns the job-wide variables, without the per-node and per-rank variables.
pub(super) fn job_variables(allocation: &Allocation) -> anyhow::Result<Variables> {
    let (directory, host) = (std::env::current_dir()?, nix::unistd::gethostname()?);
    let mut all = environment::job_variables(&allocation.job, &allocation.cluster_name, &allocation.nodes);
    all.extend(environment::attempt_variables(&allocation.attempt));
    all.extend(environment::submit_variables(&directory.to_string_lossy(), &host.to_string_lossy()));
    Ok(all)
}
