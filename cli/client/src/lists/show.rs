//! Prints the details of one row, e.g. `mesos tasks show web`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use mesos_api::views::TaskRow;
use serde::Deserialize;
use serde_json::Value;

use super::columns::{Object, named, text};
use super::{List, OutputFlags, find};
use crate::client::{Client, with_query};
use crate::output::{Rows, now, number, print, shell_word, span};
use crate::task_io::sandbox::{Sandbox, is_workload, one};

/// Prints every field of the row called `name`.
pub(crate) fn show<R>(
    list: &List<R>,
    client: &Client,
    name: &str,
    form: &OutputFlags,
) -> anyhow::Result<ExitCode> {
    let row: &Object = &if list.view == "tasks" && is_workload(name) {
        let task = one(client, name)?;
        find(list, client, &task.id, &format!("framework_id:={}", task.framework_id))?
    } else {
        find(list, client, name, "")?
    };
    if let Some(form @ ("json" | "jsonl" | "name")) = form.output() {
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
            (_, Value::Object(values)) => {
                named(values.iter().map(|(name, value)| (name, value.as_str().unwrap_or_default())))
            }
            (_, Value::Array(values)) => {
                values.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",")
            }
            (_, other) => other.to_string(),
        };
        vec![name.replace('_', " "), value]
    };
    print(&rows.lines(&row.iter().map(cells).collect::<Vec<_>>()));
    if list.view == "tasks" {
        let task: TaskRow<'_> = serde_json::from_value(Value::Object(row.clone()))?;
        print(&history(client, &task)?);
        // Printed outside the table, which would truncate the path.
        print(&match Sandbox::of_row(client, row) {
            Ok(sandbox) => {
                format!("\nsandbox  {}\n         mesos files {}\n", sandbox.directory(), shell_word(&task.id))
            }
            Err(why) => format!("\nsandbox  {why}\n"),
        });
    }
    // An agent may be unreachable, and not every client may see its flags.
    if list.view == "agents"
        && let Ok(text) = isolation(&client.clone().without_leader_wait(), &text(row, "id"))
    {
        print(&text);
    }
    Ok(ExitCode::SUCCESS)
}

/// Formats an agent's isolators, and the isolators that `--isolation=auto` left out.
fn isolation(client: &Client, agent_id: &str) -> anyhow::Result<String> {
    #[derive(Deserialize)]
    struct Response {
        flags: BTreeMap<String, String>,
    }
    let Response { flags } = client.get_json(&format!("/relay/agents/{agent_id}/flags"))?;
    let mut text = "\n".to_owned();
    for (label, flag) in [("isolation", "isolation"), ("left out", "isolation_left_out")] {
        for line in flags.get(flag).into_iter().flat_map(|value| value.lines()) {
            text += &format!("{label:9}  {line}\n");
        }
    }
    Ok(text)
}

/// The parts of the master's `/tasks` response that `mesos tasks show` prints. The format is Apache Mesos's.
#[derive(Deserialize)]
struct Tasks {
    tasks: Vec<Task>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Task {
    resources: TaskResources,
    limits: BTreeMap<String, Value>,
    statuses: Vec<TaskStatus>,
}

#[derive(Default, Deserialize)]
struct TaskResources {
    /// For example `[31000-31001]`.
    ports: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TaskStatus {
    state: String,
    timestamp: Option<f64>,
    reason: String,
    message: String,
}

/// Formats a task's ports, limits and status history.
fn history(client: &Client, task: &TaskRow<'_>) -> anyhow::Result<String> {
    let of = [("framework_id", &*task.framework_id), ("task_id", &*task.id)];
    let subject = [("task", &*task.id), ("framework", &*task.framework_id)];
    let task =
        client.get_json::<Tasks>(&with_query("/tasks", &of))?.tasks.into_iter().next().unwrap_or_default();
    let mut facts = Vec::new();
    if let Some(ports) = &task.resources.ports {
        facts.push(vec!["ports".to_owned(), ports.trim_matches(['[', ']']).to_owned()]);
    }
    for (name, limit) in &task.limits {
        // Infinity is serialized as a string.
        let limit = limit.as_f64().map_or("none".to_owned(), number);
        facts.push(vec![format!("limit of {name}"), limit]);
    }
    facts
        .extend(crate::gpu_usage::current(client, &subject).map(|usage| vec!["GPU usage".to_owned(), usage]));
    let cells = |status: &TaskStatus| {
        let state = status.state.trim_start_matches("TASK_").to_ascii_lowercase();
        let at = status.timestamp.map_or(String::new(), |at| format!("{} ago", span(now() - at)));
        let reason = status.reason.trim_start_matches("REASON_");
        vec![at, state, status.message.clone(), reason.replace('_', " ").to_ascii_lowercase()]
    };
    let tables = [(2, facts), (4, task.statuses.iter().map(cells).collect())];
    let tables = tables.into_iter().filter(|(_, rows)| !rows.is_empty());
    Ok(tables.map(|(n, rows)| format!("\n{}", Rows::new(vec![("", false); n], false).lines(&rows))).collect())
}
