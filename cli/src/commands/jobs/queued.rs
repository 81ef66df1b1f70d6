//! The subcommands of `mesos jobs` for the jobs in the queue.

use std::process::ExitCode;

use anyhow::bail;
use clap::{ArgAction, Args, Subcommand};
use mesos_batch_api::{Action, Dependency, JobId, JobRef, JobView, Refusal, State};
use serde::Serialize;

use super::JobRow;
use super::describe::{self, overall_state, seconds, state_name};
use super::session::{MASTER_TIMEOUT, QueueSession};
use crate::change::ChangeFlags;
use crate::client::ClusterFlags;
use crate::commands::submit;
use crate::error::CommandError;
use crate::lists::{List, amount, column};
use crate::output::{Rows, megabytes, now, number, outln, print, span};

#[derive(Subcommand, Debug, Clone)]
pub(super) enum QueueCommand {
    /// Wait for submitted jobs and collect their results. Exits as `mesos submit` does for the first job that fails.
    Wait {
        /// Job IDs or names.
        #[arg(value_name = "JOB", required = true)]
        jobs: Vec<String>,
        #[command(flatten)]
        cluster: ClusterFlags,
    },
    /// Fetch the files that a job has written in copies of its directory, without waiting for it.
    Fetch(submit::FetchFlags),
    /// Print the output of a submitted job or of an array task.
    Logs {
        /// A job's ID or name, or an array task such as 12_3.
        job: String,
        /// Follow the output until the job ends.
        #[arg(short = 'f', long = "follow", default_value_t = false, action = ArgAction::Set)]
        follow: bool,
        #[command(flatten)]
        cluster: ClusterFlags,
    },
    /// Cancel submitted jobs or array tasks.
    Cancel(Selection),
    /// Rerun the jobs or array tasks that did not succeed.
    Retry(Selection),
    /// Keep pending jobs from starting.
    Hold(Selection),
    /// Let held jobs start.
    Release(Selection),
}

#[derive(Args, Debug, Clone)]
pub(super) struct Selection {
    /// Job IDs, array tasks such as 12_3 or 12_[4-9], or names. A name stands for your latest job with that name.
    #[arg(value_name = "JOB", required = true)]
    jobs: Vec<String>,
    #[command(flatten)]
    flags: ChangeFlags,
}

pub(super) fn run(command: QueueCommand) -> anyhow::Result<ExitCode> {
    match command {
        QueueCommand::Wait { jobs, cluster } => {
            return wait(&QueueSession::of(&cluster.client()?).with_timeout(MASTER_TIMEOUT), &jobs);
        }
        QueueCommand::Logs { job, follow, cluster } => {
            let queue = QueueSession::of(&cluster.client()?);
            submit::print_output(&queue, &queue.resolve(&job)?, follow)?;
        }
        QueueCommand::Fetch(flags) => submit::fetch(flags)?,
        QueueCommand::Cancel(selection) => selection.apply(Action::Cancel, "cancelled")?,
        QueueCommand::Retry(selection) => selection.apply(Action::Retry, "requeued")?,
        QueueCommand::Hold(selection) => selection.apply(Action::Hold, "held")?,
        QueueCommand::Release(selection) => selection.apply(Action::Release, "released")?,
    }
    Ok(ExitCode::SUCCESS)
}

fn wait(queue: &QueueSession, words: &[String]) -> anyhow::Result<ExitCode> {
    let mut views = Vec::new();
    for word in words {
        let job = queue.resolve(word)?;
        if job.indices.is_some() {
            bail!(CommandError::Usage(format!("cannot wait for a part of an array; pass {}", job.id)));
        }
        views.push(queue.view(job)?);
    }
    let codes: Vec<u8> =
        views.iter().map(|it| submit::wait(queue, &it.job)).collect::<anyhow::Result<_>>()?;
    Ok(codes.into_iter().find(|code| *code != 0).unwrap_or(0).into())
}

impl Selection {
    /// `done` is the past participle of the action.
    fn apply(&self, action: Action, done: &str) -> anyhow::Result<()> {
        let queue = QueueSession::of(&self.flags.client()?);
        let jobs: Vec<_> = self.jobs.iter().map(|it| queue.resolve(it)).collect::<anyhow::Result<_>>()?;
        // A typo changes none of the jobs.
        for job in &jobs {
            let view = queue.view(job.clone())?;
            if matches!(action, Action::Retry) {
                if overall_state(&view) == State::Completed {
                    bail!(CommandError::Conflict(format!("job {job} cannot be requeued: it has succeeded")));
                }
                check_dependencies(&queue, &view, &jobs)?;
                submit::check_retry(&queue, &view)?;
            }
        }
        self.flags.confirm(&format!("{}: will be {done}", self.jobs.join(", ")), false)?;
        let refused = queue.control(jobs.clone(), action)?.refused;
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
        Refusal::WrongState => "its state does not allow that (`mesos jobs show`)",
        Refusal::NoRequeue => "the queue cannot run it again; submit it again",
    }
}

/// The fields that only the jobs in the queue have in `mesos jobs`.
#[derive(Serialize)]
pub(super) struct QueuedRow {
    id: JobId,
    user: String,
    /// In Unix seconds.
    submitted: f64,
    detail: String,
}

fn cell(row: &JobRow, format: fn(&QueuedRow) -> String) -> String {
    row.queued.as_ref().map(format).unwrap_or_default()
}

pub(super) static QUEUED: List<JobRow> = List {
    view: "jobs",
    name: "name",
    key: &["id"],
    name_fields: &["name"],
    columns: &[
        amount("ID", |row| cell(row, |it| it.id.to_string())),
        column("NAME", |row| row.name.clone()),
        column("USER", |row| cell(row, |it| it.user.clone())),
        column("STATE", |row| row.state.to_owned()),
        amount("AGE", |row| cell(row, |it| span(now() - it.submitted))),
        column("DETAIL", |row| cell(row, |it| it.detail.clone())),
    ],
};

/// Returns the rows of the submitted jobs.
pub(super) fn rows(queue: &QueueSession, has_all: bool) -> anyhow::Result<Vec<JobRow>> {
    Ok(queue.list(has_all)?.iter().map(row).collect())
}

fn row(view: &JobView) -> JobRow {
    let (job, state, counts) = (&view.job, overall_state(view), describe::counts(view));
    let detail = match (view.rows.first(), state) {
        (Some(row), State::Pending) => describe::reason(row.reason).to_owned(),
        _ if job.spec.array.is_some() => describe::progress(view),
        (Some(row), State::Failed) => describe::failure(row),
        (row, _) => row.map(describe::hosts).unwrap_or_default(),
    };
    let successes = counts.get(&State::Completed).copied().unwrap_or(0);
    let n_ended: u64 = counts.iter().filter(|(state, _)| state.is_terminal()).map(|(_, n)| n).sum();
    JobRow {
        name: job.spec.name.clone(),
        state: state_name(state),
        schedule: "–".to_owned(),
        next: view.rows.iter().find_map(|row| row.expected_start).map(seconds),
        successes,
        failures: n_ended - successes,
        last: view.rows.iter().filter_map(|row| row.ended_at).max().map(seconds),
        outcome: (n_ended > 0).then_some(if n_ended == successes { "finished" } else { "failed" }),
        queued: Some(QueuedRow {
            id: job.id,
            user: job.owner.name().to_owned(),
            submitted: seconds(job.submitted_at),
            detail,
        }),
    }
}

pub(super) fn show(queue: &QueueSession, word: &str) -> anyhow::Result<()> {
    let selected = queue.resolve(word)?;
    let view = queue.view(selected.clone())?;
    let job = &view.job;
    let mut facts = vec![
        ("id", selected.to_string()),
        ("name", job.spec.name.clone()),
        ("user", job.owner.name().to_owned()),
        ("role", job.spec.role.clone()),
        ("command", job.command.clone()),
        ("directory", job.directory.clone()),
        ("submitted", format!("{} ago", span(now() - seconds(job.submitted_at)))),
    ];
    facts.extend((job.owner.name() != job.owner.user).then(|| ("Unix user", job.owner.user.clone())));
    facts.extend(job.spec.time_limit_secs.map(|secs| ("time limit", span(secs as f64))));
    match &view.rows[..] {
        [row] if job.spec.array.is_none() || selected.indices.is_some() => facts.extend(attempt_facts(row)),
        _ => {
            facts.push(("tasks", describe::progress(&view)));
            facts.extend(view.indices.iter().map(|(state, it)| (state_name(*state), it.to_string())));
        }
    }
    facts.extend(
        view.rows.iter().find(|it| it.state == State::Pending).map(|it| ("reason", describe::pending(it))),
    );
    let facts =
        facts.into_iter().filter(|(_, it)| !it.is_empty()).map(|(name, it)| vec![name.to_owned(), it]);
    print(&Rows::new(vec![("", false); 2], false).lines(&facts.collect::<Vec<_>>()));
    Ok(())
}

fn attempt_facts(row: &mesos_batch_api::JobRow) -> Vec<(&'static str, String)> {
    let mut facts = vec![("state", state_name(row.state).to_owned())];
    facts.extend(
        row.nodes.iter().map(|it| {
            ("node", format!("{} (cpus:{};mem:{};gpus:{})", it.host, it.cpus, it.mem_mib, it.gpus))
        }),
    );
    facts.extend((row.restarts > 0).then(|| ("restarts", row.restarts.to_string())));
    facts.extend(row.previous.as_ref().map(|it| ("last attempt", describe::failure(it))));
    facts.extend(describe::elapsed_secs(row).map(|secs| ("run time", span(secs))));
    if row.state.is_terminal() && row.state != State::Completed {
        facts.push(("cause", describe::failure(row)));
    }
    if row.state == State::Completed || row.usage.cpu_ms > 0 {
        facts.push(("CPU time", format!("{} s", number(row.usage.cpu_ms as f64 / 1000.0))));
    }
    if row.usage.peak_memory_kib > 0 {
        facts.push(("peak memory", megabytes(row.usage.peak_memory_kib as f64 / 1024.0)));
    }
    facts
}

/// Returns the answer of `mesos why`: a job's state, and for a pending job its reason, place and expected start.
pub(crate) fn explain(queue: &QueueSession, word: &str, is_json: bool) -> anyhow::Result<String> {
    let selected = queue.resolve(word)?;
    let view = queue.view(selected.clone())?;
    let status = match &view.rows[..] {
        [row] if view.job.spec.array.is_none() || selected.indices.is_some() => describe::status(row),
        rows => {
            let pending = rows.iter().find(|row| row.state == State::Pending);
            let pending = pending.map(|row| format!(". It is {}", describe::pending(row)));
            format!("has {}{}", describe::progress(&view), pending.unwrap_or_default())
        }
    };
    let answer = format!("Job {selected} ({}) {status}.", view.job.spec.name);
    Ok(if is_json {
        serde_json::json!({ "answer": answer, "job": view.job, "rows": view.rows }).to_string()
    } else {
        answer
    } + "\n")
}
