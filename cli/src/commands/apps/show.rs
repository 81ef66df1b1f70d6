//! `mesos apps show web`: an app with its instances and versions.

use std::process::ExitCode;

use frameworks::services::seconds_of;
use serde_json::Value;

use super::api::{Services, id, path_of};
use super::list::row;
use crate::commands::look::lists::{Object, text};
use crate::output::{Rows, megabytes, now, number, print, span};

/// The most versions that are shown.
const VERSIONS: usize = 5;

pub(super) fn run(services: &Services, name: &str, form: Option<&str>) -> anyhow::Result<ExitCode> {
    let app = services.app(id(&services.find(name)?))?;
    if let Some(form @ ("json" | "jsonl" | "name")) = form {
        print(&if form == "name" { format!("{}\n", id(&app)) } else { format!("{app}\n") });
        return Ok(ExitCode::SUCCESS);
    }
    let row = row(services, id(&app))?;
    let versions = services.get(&format!("{}/versions", path_of(id(&app))))?;
    print(&facts(&app, &row));
    let tasks: Vec<_> = app["tasks"].as_array().into_iter().flatten().map(instance).collect();
    if !tasks.is_empty() {
        let heads = ["STATE", "AGE", "ADDRESS", "VERSION", "ID"].map(|head| (head, false));
        print(&format!("\n{}", Rows::new(heads.to_vec(), true).lines(&tasks)));
    }
    let versions: Vec<_> =
        versions["versions"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let shown = versions.iter().take(VERSIONS).map(|version| vec![(*version).to_owned(), ago(version)]);
    print(&format!(
        "\n{}",
        Rows::new(vec![("VERSIONS", false), ("", false)], true).lines(&shown.collect::<Vec<_>>())
    ));
    Ok(ExitCode::SUCCESS)
}

fn ago(time: &str) -> String {
    seconds_of(time).map_or("–".to_owned(), |at| format!("{} ago", span(now() - at)))
}

fn facts(app: &Value, row: &Object) -> String {
    let amount = |name: &str| app[name].as_f64().unwrap_or_default();
    let mut facts = vec![
        ("app", id(app).to_owned()),
        ("state", text(row, "state")),
        ("running", format!("{} of {}", number(amount("tasksRunning")), number(amount("instances")))),
        ("runs", text(row, "runs")),
        ("each has", format!("cpus {}, {}", number(amount("cpus")), megabytes(amount("mem")))),
    ];
    let failure = &app["lastTaskFailure"];
    if let (Some(message), Some(at)) = (failure["message"].as_str(), failure["timestamp"].as_str()) {
        let host = failure["host"].as_str().unwrap_or_default();
        facts.push(("last failure", format!("{}, on {host}: {message}", ago(at))));
    }
    let rows: Vec<_> = facts.into_iter().map(|(name, value)| vec![name.to_owned(), value]).collect();
    Rows::new(vec![("", false), ("", false)], false).lines(&rows)
}

fn instance(task: &Value) -> Vec<String> {
    let of = |name: &str| task[name].as_str().unwrap_or_default();
    let state = of("state").trim_start_matches("TASK_").to_ascii_lowercase();
    let is_unhealthy = task["healthCheckResults"][0]["alive"] == false;
    let ports = task["ports"].as_array().into_iter().flatten().map(Value::to_string).collect::<Vec<_>>();
    let address =
        if ports.is_empty() { of("host").to_owned() } else { format!("{}:{}", of("host"), ports.join(",")) };
    let since = task["startedAt"].as_str().or_else(|| task["stagedAt"].as_str());
    let age = since.and_then(seconds_of).map_or("–".to_owned(), |at| span(now() - at));
    let state = if is_unhealthy { "unhealthy".to_owned() } else { state };
    vec![state, age, address, of("version").to_owned(), of("id").to_owned()]
}
