//! `srun`: runs a step in the current job, or in a job of its own.

mod console;
mod launch;
mod request;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use console::{Console, Exits};
use launch::Launcher;
use mesos_batch_api::{Exit, JobId};
use mesos_batch_worker::steps::{Client, Contact, Control, Relay, StepRequest};
use mesos_slurm::options::{Options, Tool};
use nix::libc::{SIGHUP, SIGINT, SIGKILL, SIGTERM, SIGWINCH};
use tokio::sync::{Notify, broadcast};
use tokio::time::sleep;

use super::interactive::{self, InteractiveJob, after, node_failure, unless_busy};
use super::notices::Notices;
use super::signals::Signals;
use super::submission;

/// Between SIGTERM and SIGKILL, as for a whole job.
const GRACE_PERIOD: Duration = Duration::from_secs(30);
/// How long killed ranks may take to report. Disconnecting kills them too.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
const CONTROLS_MAX: usize = 64;

pub(super) fn run(args: &[String]) -> anyhow::Result<ExitCode> {
    let options = submission::parse(Tool::Srun, args)?;
    ensure!(!options.command.is_empty(), "No command given to execute.");
    let notices = Notices::new(Tool::Srun, &options);
    interactive::block_on(async {
        let Some(id) = enclosing_job(&options)? else {
            let request = request::whole_job(&options);
            let (job, signals) = InteractiveJob::allocate(&options, &request.name, notices).await?;
            let srun = Srun { options: &options, client: &job.client, notices, owns_job: true };
            let outcome = srun.run(request, signals).await;
            return job.end(outcome).await;
        };
        let client = find(id).await.with_context(|| format!("Unable to confirm allocation for job {id}"))?;
        let request =
            request::within(client.allocation(), &options, notices).with_context(|| creation_failed(id))?;
        let srun = Srun { options: &options, client: &client, notices, owns_job: false };
        srun.run(request, Signals::catch()?).await
    })
}

fn creation_failed(id: JobId) -> String {
    format!("Unable to create step for job {id}")
}

fn enclosing_job(options: &Options) -> anyhow::Result<Option<JobId>> {
    let variable = ["SLURM_JOB_ID", "SLURM_JOBID"].iter().find_map(|name| std::env::var(name).ok());
    let Some(text) = variable.filter(|it| !it.is_empty() && options.job_id.is_none()) else {
        return Ok(options.job_id);
    };
    text.parse().map(Some).with_context(|| format!("SLURM_JOB_ID is `{text}`, which is not a job ID"))
}

/// Prefers the job's own worker, which also answers while no master leads.
async fn find(id: JobId) -> anyhow::Result<Client> {
    if let Some(Ok(contact)) = Contact::directory().map(|it| Contact::read(&it))
        && let Ok(client) = contact.client().await
        && client.allocation().attempt.raw_id == id
    {
        return Ok(client);
    }
    super::attach(&super::connect()?, id)?.context("Job is pending execution")
}

struct Srun<'a> {
    options: &'a Options,
    client: &'a Client,
    notices: Notices,
    /// If so, `--time` applies to the job instead of the step.
    owns_job: bool,
}

impl Srun<'_> {
    async fn run(&self, request: StepRequest, mut signals: Signals) -> anyhow::Result<Exit> {
        let allocation = self.client.allocation();
        let id = allocation.attempt.raw_id;
        let waits = Notify::new();
        let created = self.client.create(request, || waits.notify_one());
        let mut has_waited = false;
        let busy = async {
            waits.notified().await;
            has_waited = true;
            self.notices.info(format_args!(
                "Job {id} step creation temporarily disabled, retrying (Requested nodes are busy)"
            ));
            after(self.options.immediate_secs).await;
        };
        let step = unless_busy(created, busy, &mut signals).await.with_context(|| creation_failed(id))?;
        if has_waited {
            self.notices.info(format_args!("Step created for job {id}"));
        }

        let launcher = Launcher::new(self.options, allocation, &step.grant)?;
        let launches = launcher.launches(step.local_address())?;
        launcher.warnings().for_each(|warning| self.notices.warn(format_args!("Warning: {warning}")));
        let exits = Arc::new(Exits::default());
        let (console, input, events) = Console::open(&launcher, self.notices, exits.clone())?;
        let controls = broadcast::Sender::new(CONTROLS_MAX);
        let relay = Relay { input, controls: controls.clone(), events };
        let limit = self.limit(step.grant.id, &exits);
        // On a node of the job, the worker terminates `srun` itself, and many steps would only load the masters.
        let is_on_node = launcher.is_inside_job() && std::env::var_os("SLURMD_NODENAME").is_some();
        let finished = async {
            let exit = step.run(launches, relay).await;
            console.close().await?.map_or(exit, Ok).map_err(Into::into)
        };
        tokio::select! {
            biased;
            outcome = finished => outcome,
            failure = node_failure(allocation), if !is_on_node => Err(failure.into()),
            () = self.control(signals, &controls, limit) => {
                self.notices.warn(format_args!(
                    "warning: some tasks of job {id} may still be running; their nodes kill them when they notice that srun has exited"
                ));
                Ok(Exit { code: 0, signal: SIGKILL })
            }
        }
    }

    /// Waits for `--time` or `--wait` to expire, or for a failure with `--kill-on-bad-exit`. Returns what terminates the ranks.
    async fn limit(&self, step: u32, exits: &Exits) -> Control {
        let stragglers = async {
            exits.any.notified().await;
            after(self.options.wait_secs).await;
        };
        let terminate = Control::Signal(SIGTERM);
        let (cause, control) = tokio::select! {
            () = after(self.options.spec.time_limit_secs), if !self.owns_job => ("TIME LIMIT", Control::TimeLimit),
            () = stragglers => ("--wait", terminate),
            () = exits.failure.notified(), if self.options.kills_on_bad_exit => ("TASK FAILURE", terminate),
        };
        let job = self.client.allocation().attempt.raw_id;
        self.notices.warn(format_args!("error: *** STEP {job}.{step} CANCELLED DUE TO {cause} ***"));
        control
    }

    /// Forwards signals. The ranks are killed by two SIGINTs within a second, or if they outlast a grace period after
    /// SIGTERM, SIGHUP or `limit`. Returns only if they do not report that in time.
    async fn control(
        &self,
        mut signals: Signals,
        controls: &broadcast::Sender<Control>,
        limit: impl Future<Output = Control>,
    ) {
        // Sending fails only once all ranks have exited.
        let send = |control| _ = controls.send(control);
        let terminating = Notify::new();
        let forward = async {
            let mut interrupted_at = None::<tokio::time::Instant>;
            loop {
                let signal = signals.next().await;
                send(if signal == SIGWINCH {
                    Control::Resize(console::window_size())
                } else {
                    Control::Signal(signal)
                });
                match signal {
                    SIGINT if interrupted_at.is_some_and(|at| at.elapsed().as_secs() == 0) => break,
                    SIGINT => {
                        interrupted_at = Some(tokio::time::Instant::now());
                        self.notices.info("interrupt (one more within 1 sec to abort)");
                    }
                    SIGTERM | SIGHUP => terminating.notify_one(),
                    _ => {}
                }
            }
        };
        let overdue = async {
            tokio::select! {
                control = limit => send(control),
                () = terminating.notified() => {}
            }
            let of_preemption =
                Duration::from_secs(self.client.allocation().job.spec.grace_secs.unwrap_or(0));
            sleep(GRACE_PERIOD.max(of_preemption)).await;
        };
        tokio::select! {
            () = forward => {}
            () = overdue => {}
        }
        send(Control::Signal(SIGKILL));
        sleep(KILL_TIMEOUT).await;
    }
}
