//! Explains an app, pod or job by what its scheduler has reported to the master.

use mesos_api::problems::Workload;
use mesos_batch_api::{Filter, JobId, JobRow, Origin, Query, State};
use serde_json::json;

use crate::client::Client;
use crate::commands::jobs::describe::pending;
use crate::commands::jobs::job_state;
use crate::output::wrapped;
use crate::problems::{conditions_of, describe, facts};

/// Returns the full text and a one-line summary. `state` is the scheduler's own answer. It is needed only if the
/// master knows of no problem, so the commands that `mesos status` suggests work without `--service`.
pub(super) fn explain(
    client: &Client,
    workload: &Workload,
    state: anyhow::Result<String>,
    is_json: bool,
) -> anyhow::Result<(String, String)> {
    explain_with_note(client, workload, state, None, is_json)
}

/// Like [`explain`], for a job definition. Adds the place in the queue of a run that waits.
pub(super) fn explain_job(client: &Client, name: &str, is_json: bool) -> anyhow::Result<(String, String)> {
    let note = waiting_run(client, name)
        .map(|(id, row)| format!("Its run is job {id}, which is {}.", pending(&row)));
    explain_with_note(client, &Workload::Job(name.to_owned()), job_state(client, name), note, is_json)
}

/// Also returns `None` if the queue does not respond, because the master's explanation is still useful then.
fn waiting_run(client: &Client, name: &str) -> Option<(JobId, JobRow)> {
    let filter = Filter { names: vec![name.to_owned()], states: vec![State::Pending], ..Filter::default() };
    let jobs = client.queue().query(&Query { filter, ..Query::default() }).ok()?.jobs;
    let mut run = jobs.into_iter().find(|it| it.job.spec.origin == Origin::Scheduled)?;
    Some((run.job.id, run.rows.pop()?))
}

fn explain_with_note(
    client: &Client,
    workload: &Workload,
    state: anyhow::Result<String>,
    note: Option<String>,
    is_json: bool,
) -> anyhow::Result<(String, String)> {
    let problems = conditions_of(client, workload)?;
    let mut answer = problems.first().map_or(state, |it| Ok(facts(it)))?;
    answer.extend(note.iter().map(|it| format!(" {it}")));
    if is_json {
        let document = json!({ "workload": workload.to_string(), "answer": answer, "problems": problems });
        return Ok((format!("{document}\n"), format!("{document}\n")));
    }
    let short = answer + "\n";
    if problems.is_empty() {
        return Ok((short.clone(), short));
    }
    let mut text = describe(client, &problems, false);
    text.extend(note.map(|it| it + "\n"));
    Ok((wrapped(&text), short))
}
