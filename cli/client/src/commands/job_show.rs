//! A job in `mesos ps`, `mesos show` and `mesos why`.

use std::collections::BTreeMap;

use mesos_batch_api::{IndexSet, JobId, JobRef, JobView, State};
use serde::Serialize;

use super::jobs::describe;
use crate::commands::jobs::describe::{overall_state, state_name};
use crate::commands::jobs::session::QueueSession;
use crate::commands::submit::stderr_tail;
use crate::lists::{List, amount, column};
use crate::output::{Rows, megabytes, now, number, outln, print, seconds, span};

/// The most failed tasks whose values are shown.
const VALUES_MAX: usize = 10;

/// A row of `mesos ps`. Times are in Unix seconds.
#[derive(Clone, Default, Serialize)]
pub(crate) struct JobRow {
    id: String,
    name: String,
    user: String,
    state: &'static str,
    submitted: f64,
    /// When the last task ended, once all have. An array has none.
    ended: Option<f64>,
    successes: u64,
    failures: u64,
    detail: String,
}

pub(crate) static JOBS: List<JobRow> = List {
    columns: &[
        amount("JOB", |row| row.id.clone()),
        column("NAME", |row| row.name.clone()),
        column("USER", |row| row.user.clone()),
        column("STATE", |row| row.state.to_owned()),
        amount("AGE", |row| span(now() - row.submitted)),
        column("DETAIL", |row| row.detail.clone()),
    ],
    ..List::of("jobs", &["id", "name"])
};

fn is_failure(state: State) -> bool {
    state.is_terminal() && !matches!(state, State::Completed | State::Cancelled)
}

pub(crate) fn row(view: &JobView) -> JobRow {
    let (job, state, counts) = (&view.job, overall_state(view), describe::counts(view));
    let detail = match (view.rows.first(), state) {
        (Some(row), State::Pending) => describe::reason(row.reason).to_owned(),
        _ if job.spec.array.is_some() => describe::progress(view),
        (Some(row), _) if is_failure(state) => describe::failure(row),
        (row, _) => row.map(describe::hosts).unwrap_or_default(),
    };
    let successes = counts.get(&State::Completed).copied().unwrap_or(0);
    let n_ended: u64 = counts.iter().filter(|(state, _)| state.is_terminal()).map(|(_, n)| n).sum();
    JobRow {
        id: job.id.to_string(),
        name: job.spec.name.clone(),
        user: job.owner.name().to_owned(),
        state: state_name(if is_failure(state) { State::Failed } else { state }),
        submitted: seconds(job.submitted_at),
        ended: view
            .rows
            .iter()
            .filter_map(|row| row.ended_at)
            .max()
            .filter(|_| state.is_terminal())
            .map(seconds),
        successes,
        failures: n_ended - successes,
        detail,
    }
}

/// Formats the values of the first tasks of a sweep, such as `rate=0.1 seed=7`, by index.
fn values(queue: &QueueSession, id: JobId, indices: IndexSet) -> anyhow::Result<BTreeMap<u32, String>> {
    let pair =
        |(name, value): (String, String)| if name.is_empty() { value } else { format!("{name}={value}") };
    let all = if indices.is_empty() {
        BTreeMap::new()
    } else {
        queue.api.values(&JobRef { id, indices: Some(indices) })?
    };
    let all = all.into_iter().filter(|(_, values)| !values.is_empty()).take(VALUES_MAX);
    Ok(all.map(|(index, values)| (index, Vec::from_iter(values.into_iter().map(pair)).join(" "))).collect())
}

/// `mesos show JOB`.
pub(crate) fn show(queue: &QueueSession, selected: &JobRef, is_json: bool) -> anyhow::Result<()> {
    let view = queue.view(selected.clone())?;
    if is_json {
        outln!("{}", serde_json::json!(view));
        return Ok(());
    }
    let job = &view.job;
    let mut facts = vec![
        ("id", selected.to_string()),
        ("name", job.spec.name.clone()),
        ("user", job.owner.name().to_owned()),
        ("team", job.spec.role.clone()),
        ("command", job.command.clone()),
        ("directory", job.directory.clone()),
        ("submitted", format!("{} ago", span(now() - seconds(job.submitted_at)))),
    ];
    facts.extend((job.owner.name() != job.owner.user).then(|| ("Unix user", job.owner.user.clone())));
    facts.extend(job.image_digest.clone().map(|digest| ("image", digest)));
    facts.extend(job.spec.time_limit_secs.map(|secs| ("time limit", span(secs as f64))));
    if let Some(grace_secs) = job.spec.grace_secs {
        facts.push(("preemptible", format!("with {} of grace", span(grace_secs as f64))));
    }
    match &view.rows[..] {
        [row] if job.spec.array.is_none() || selected.indices.is_some() => {
            facts.extend(
                values(queue, job.id, row.index.into_iter().collect())?
                    .into_values()
                    .map(|it| ("values", it)),
            );
            facts.extend(attempt_facts(row));
        }
        _ => {
            facts.push(("tasks", describe::progress(&view)));
            facts.extend(view.indices.iter().map(|(state, it)| (state_name(*state), it.to_string())));
        }
    }
    facts.extend(
        view.rows.iter().find(|it| it.state == State::Pending).map(|it| ("reason", describe::pending(it))),
    );
    if job.spec.request.gpus.is_some() && overall_state(&view) == State::Running {
        let name = if job.spec.array.is_some() { "GPU usage, all tasks" } else { "GPU usage" };
        facts.extend(
            crate::gpu_usage::current(&queue.master, &[("job", &job.id.to_string())])
                .map(|usage| (name, usage)),
        );
    }
    facts.extend(describe::lost_attempts(&view).map(|it| ("lost attempt", it)));
    let facts =
        facts.into_iter().filter(|(_, it)| !it.is_empty()).map(|(name, it)| vec![name.to_owned(), it]);
    print(&Rows::new(vec![("", false); 2], false).lines(&facts.collect::<Vec<_>>()));
    Ok(())
}

fn attempt_facts(row: &mesos_batch_api::JobRow) -> Vec<(&'static str, String)> {
    let mut facts = vec![("state", state_name(row.state).to_owned())];
    facts.extend(row.nodes.iter().map(|it| {
        ("node", format!("{} (cpus:{};mem:{};gpus:{})", it.host, it.cpus, it.mem_mib, it.gpus_held()))
    }));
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

/// Returns the answer of `mesos why`: a job's state, why it waits, and the values and the stderr of what has failed.
pub(crate) fn explain(queue: &QueueSession, selected: &JobRef, is_json: bool) -> anyhow::Result<String> {
    let view = queue.view(selected.clone())?;
    let (status, indices, stderr): (_, IndexSet, _) = match &view.rows[..] {
        [row] if view.job.spec.array.is_none() || selected.indices.is_some() => {
            // The state stands even if the agent is unreachable.
            let stderr = is_failure(row.state).then(|| stderr_tail(queue, &view.job, row).ok()).flatten();
            (
                describe::status(row) + &describe::preemption(row),
                row.index.into_iter().collect(),
                stderr.unwrap_or_default(),
            )
        }
        rows => {
            let pending = rows.iter().find(|row| row.state == State::Pending);
            let pending = pending.map(|row| format!(". It is {}", describe::pending(row)));
            let failed =
                view.indices.iter().filter(|(state, _)| is_failure(**state)).flat_map(|(_, it)| it.iter());
            (
                format!("has {}{}", describe::progress(&view), pending.unwrap_or_default()),
                failed.collect(),
                Vec::new(),
            )
        }
    };
    let failed = if selected.indices.is_none() && !indices.is_empty() {
        format!(" Failed: {indices}.")
    } else {
        String::new()
    };
    let first_failed = indices.iter().next().filter(|_| !failed.is_empty());
    let (id, values) = (view.job.id, values(queue, view.job.id, indices)?);
    let lost = describe::lost_attempts(&view).map(|it| format!(" A lost attempt {it}.")).unwrap_or_default();
    let answer = format!("Job {selected} ({}) {status}.{failed}{lost}", view.job.spec.name);
    if is_json {
        let document = serde_json::json!({ "answer": answer, "job": view.job, "rows": view.rows, "values": values, "stderr": stderr });
        return Ok(format!("{document}\n"));
    }
    let mut text = answer + "\n";
    let verb = if selected.indices.is_some() { "has" } else { "failed with" };
    text.extend(values.iter().map(|(index, values)| format!("  {id}_{index} {verb} {values}\n")));
    if let Some(first) = first_failed {
        text +=
            &format!("\n{}", explain(queue, &JobRef { id, indices: Some((first..=first).into()) }, false)?);
    }
    if !stderr.is_empty() {
        text += &format!(
            "\nIts stderr ends with:\n  {}\n\nFull output: mesos logs {selected}\n",
            stderr.join("\n  ")
        );
    }
    Ok(text)
}
