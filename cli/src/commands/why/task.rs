//! `mesos why TASK`: its state, the reason, and the end of its stderr.

use serde_json::{Value, json};

use crate::client::{Client, path};
use crate::commands::look::lists::{Object, TASKS, age, text};
use crate::commands::work::{Sandbox, end_of};
use crate::output::{shell_word, wrapped};

const LAST_LINES: usize = 5;
/// In characters. Longer lines are cut.
const MAX_LINE: usize = 300;

/// The answer as text, and in short. `None` if no task has this name or id.
pub(super) fn explain(
    client: &Client,
    name: &str,
    is_json: bool,
) -> anyhow::Result<Option<(String, String)>> {
    let Some(task) = find(client, name)? else { return Ok(None) };
    let part = |before: &str, field: &str| match text(&task, field) {
        value if value.is_empty() => value,
        value => format!("{before}{value}"),
    };
    let (id, state) = (text(&task, "id"), text(&task, "state"));
    let verb = match state.as_str() {
        "failed" | "finished" => "",
        "error" => "has an ",
        _ => "is ",
    };
    let answer = format!("Task {id} {verb}{state}{}{}", part(" on ", "agent"), part(": ", "reason"));
    // The reason is worth showing even if the agent is away, or the sandbox is not for this account.
    let stderr = last_lines(client, &task).unwrap_or_default();
    if is_json {
        let document =
            json!({ "about": "task", "name": name, "answer": answer, "task": task, "stderr": stderr });
        return Ok(Some((format!("{document}\n"), format!("{document}\n"))));
    }
    let ago =
        if task.contains_key("since") { format!(" ({} ago)", age(&task, "since")) } else { String::new() };
    let mut whole = wrapped(&format!("{answer}{ago}\n"));
    if !stderr.is_empty() {
        whole.push_str(&format!("\nIts stderr ends with:\n  {}\n", stderr.join("\n  ")));
    }
    whole.push_str(&format!("\nAll its output: mesos logs {}\n", shell_word(&id)));
    Ok(Some((whole, answer + "\n")))
}

/// The latest task with this name that failed, or else the latest one: a scheduler may have replaced it already.
fn find(client: &Client, name: &str) -> anyhow::Result<Option<Object>> {
    if name.is_empty() {
        return Ok(None);
    }
    for key in TASKS.called {
        for states in ["state:failed,error,lost,dropped,gone", ""] {
            let filter = format!("{key}:\"{name}\" {states}");
            let asked = path("/views/tasks", &[("filter", &filter), ("sort", "-since"), ("rows", "1")]);
            if let Some(task) = client.get_json::<Value>(&asked)?["rows"][0].as_object() {
                return Ok(Some(task.clone()));
            }
        }
    }
    Ok(None)
}

fn last_lines(client: &Client, task: &Object) -> anyhow::Result<Vec<String>> {
    let (_, end) = end_of(&Sandbox::of_row(client, task)?, "stderr")?.unwrap_or_default();
    let printable = |line: &str| line.chars().filter(|c| !c.is_control()).take(MAX_LINE).collect();
    let mut lines: Vec<String> =
        String::from_utf8_lossy(&end).lines().rev().take(LAST_LINES).map(printable).collect();
    lines.reverse();
    Ok(lines)
}
