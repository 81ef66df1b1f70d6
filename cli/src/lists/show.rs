//! Shows all about one row of a list: `mesos tasks show web`.

use std::process::ExitCode;

use serde_json::Value;

use super::columns::{Object, named, text, texts};
use super::{FormFlags, List, find};
use crate::client::{Client, path};
use crate::commands::work::Sandbox;
use crate::output::{Rows, now, number, print, shell_word, span};

/// `mesos tasks show web`: everything that is known of one row.
pub(super) fn show(list: &List, client: &Client, name: &str, form: &FormFlags) -> anyhow::Result<ExitCode> {
    let row = &find(list, client, name, "")?;
    if let Some(form @ ("json" | "jsonl" | "name")) = form.output.as_deref() {
        let line = if form == "name" { text(row, list.name) } else { serde_json::to_string(row)? };
        print(&(line + "\n"));
        return Ok(ExitCode::SUCCESS);
    }
    let mut rows = Rows::new(vec![("", false), ("", false)], false);
    let cells = |(name, value): (&String, &Value)| {
        let value = match (name.as_str(), value) {
            ("since" | "started" | "offered", Value::Number(at)) => {
                format!("{} ago", span(now() - at.as_f64().unwrap_or_default()))
            }
            ("ends", Value::Number(at)) => format!("in {}", span(at.as_f64().unwrap_or_default() - now())),
            (_, Value::String(text)) => text.clone(),
            (_, Value::Number(amount)) => number(amount.as_f64().unwrap_or_default()),
            (_, Value::Object(_)) => named(row, name),
            (_, other) => other.as_array().map_or(other.to_string(), |_| texts(row, name)),
        };
        vec![name.replace('_', " "), value]
    };
    print(&rows.lines(&row.iter().map(cells).collect::<Vec<_>>()));
    if list.view == "tasks" {
        print(&history(client, row)?);
        // Not in a table, which would cut the path.
        print(&match Sandbox::of_row(client, row) {
            Ok(sandbox) => {
                format!(
                    "\nsandbox  {}\n         mesos files {}\n",
                    sandbox.directory(),
                    shell_word(&text(row, "id"))
                )
            }
            Err(why) => format!("\nsandbox  {why}\n"),
        });
    }
    Ok(ExitCode::SUCCESS)
}

/// What a task has, and the states that it went through.
fn history(client: &Client, task: &Object) -> anyhow::Result<String> {
    let of = [("framework_id", text(task, "framework_id")), ("task_id", text(task, "id"))];
    let of = of.each_ref().map(|(name, value)| (*name, value.as_str()));
    let document: Value = client.get_json(&path("/tasks", &of))?;
    let task = &document["tasks"][0];
    let mut facts = Vec::new();
    if let Some(ports) = task["resources"]["ports"].as_str() {
        facts.push(vec!["ports".to_owned(), ports.trim_matches(['[', ']']).to_owned()]);
    }
    for (name, limit) in task["limits"].as_object().into_iter().flatten() {
        // Infinity is a text.
        let limit = limit.as_f64().map_or("none".to_owned(), number);
        facts.push(vec![format!("limit of {name}"), limit]);
    }
    let statuses = task["statuses"].as_array().cloned().unwrap_or_default();
    let cells = |status: &Value| {
        let state =
            status["state"].as_str().unwrap_or_default().trim_start_matches("TASK_").to_ascii_lowercase();
        let at = status["timestamp"].as_f64().map_or(String::new(), |at| format!("{} ago", span(now() - at)));
        let reason = status["reason"].as_str().unwrap_or_default().trim_start_matches("REASON_");
        let message = status["message"].as_str().unwrap_or_default().to_owned();
        vec![at, state, message, reason.replace('_', " ").to_ascii_lowercase()]
    };
    let tables = [(2, facts), (4, statuses.iter().map(cells).collect())];
    let tables = tables.into_iter().filter(|(_, rows)| !rows.is_empty());
    Ok(tables.map(|(n, rows)| format!("\n{}", Rows::new(vec![("", false); n], false).lines(&rows))).collect())
}
