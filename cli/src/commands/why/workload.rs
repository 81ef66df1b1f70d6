//! Explains an app whose scheduler does not answer, by what it has reported to the master.

use serde_json::json;

use crate::client::Client;
use crate::output::wrapped;
use crate::problems::{conditions_of, describe, facts};

/// Returns the full text and a one-line summary, or the scheduler's `error` if the master knows of no problem.
pub(super) fn explain(
    client: &Client,
    app: &str,
    error: anyhow::Error,
    is_json: bool,
) -> anyhow::Result<(String, String)> {
    let problems = conditions_of(client, app)?;
    let answer = facts(problems.first().ok_or(error)?);
    if is_json {
        let document = json!({ "workload": format!("app:{app}"), "answer": answer, "problems": problems });
        return Ok((format!("{document}\n"), format!("{document}\n")));
    }
    Ok((wrapped(&describe(client, &problems, false)), answer + "\n"))
}
