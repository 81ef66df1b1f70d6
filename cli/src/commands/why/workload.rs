//! Explains an app, pod or job by what its scheduler has reported to the master.

use mesos_api::problems::Workload;
use serde_json::json;

use crate::client::Client;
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
    let problems = conditions_of(client, workload)?;
    let answer = problems.first().map_or(state, |it| Ok(facts(it)))?;
    if is_json {
        let document = json!({ "workload": workload.to_string(), "answer": answer, "problems": problems });
        return Ok((format!("{document}\n"), format!("{document}\n")));
    }
    let short = answer + "\n";
    Ok((
        if problems.is_empty() { short.clone() } else { wrapped(&describe(client, &problems, false)) },
        short,
    ))
}
