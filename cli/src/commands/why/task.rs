//! `mesos why TASK`: prints a task's state, the reason, and the tail of its stderr.

use mesos_api::views::{Page, TaskRow};
use serde_json::json;

use crate::client::{Client, with_query};
use crate::lists::{TASKS, age};
use crate::output::{shell_word, wrapped};
use crate::problems::stderr_tail;

/// Returns the full text and a one-line summary, or `None` if no task has this name or ID.
pub(crate) fn explain(
    client: &Client,
    name: &str,
    is_json: bool,
) -> anyhow::Result<Option<(String, String)>> {
    let Some(task) = find(client, name)? else { return Ok(None) };
    let part =
        |before: &str, value: Option<&str>| value.map(|value| format!("{before}{value}")).unwrap_or_default();
    let (id, state) = (&*task.id, &*task.state);
    let verb = match state {
        "failed" | "finished" => "",
        "error" => "has an ",
        _ => "is ",
    };
    let answer = format!(
        "Task {id} {verb}{state}{}{}",
        part(" on ", task.agent.as_deref()),
        part(": ", task.reason.as_deref())
    );
    // Show the reason even if the agent is unreachable or the user may not read the sandbox.
    let stderr = stderr_tail(client, &task).unwrap_or_default();
    if is_json {
        let document =
            json!({ "about": "task", "name": name, "answer": answer, "task": task, "stderr": stderr });
        return Ok(Some((format!("{document}\n"), format!("{document}\n"))));
    }
    let ago = if task.since.is_some() { format!(" ({} ago)", age(task.since)) } else { String::new() };
    let mut whole = wrapped(&format!("{answer}{ago}\n"));
    if !stderr.is_empty() {
        whole.push_str(&format!("\nIts stderr ends with:\n  {}\n", stderr.join("\n  ")));
    }
    whole.push_str(&format!("\nFull output: mesos logs {}\n", shell_word(id)));
    Ok(Some((whole, answer + "\n")))
}

/// Finds the latest failed task with this name, or else the latest task. A scheduler may already have
/// replaced the failed one.
fn find(client: &Client, name: &str) -> anyhow::Result<Option<TaskRow<'static>>> {
    if name.is_empty() {
        return Ok(None);
    }
    for key in TASKS.name_fields {
        for states in ["state:failed,error,lost,dropped,gone", ""] {
            let filter = format!("{key}:\"{name}\" {states}");
            let asked = with_query("/views/tasks", &[("filter", &filter), ("sort", "-since"), ("rows", "1")]);
            if let Some(task) = client.get_json::<Page<TaskRow<'static>>>(&asked)?.rows.pop() {
                return Ok(Some(task));
            }
        }
    }
    Ok(None)
}
