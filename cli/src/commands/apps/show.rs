//! `mesos apps show web`: an app with its instances and versions.

use std::process::ExitCode;

use mesos_services::responses::{AppRow, Task, TaskFailure, Versions};
use mesos_services::seconds_of;

use super::api::{App, Services, path_of};
use super::list::{row, running};
use crate::output::{Rows, megabytes, now, number, print, span};

/// Maximum number of versions shown.
const VERSIONS: usize = 5;
/// A time that is further in the future comes from a wrong clock, so its age is unknown.
const SKEW_SECS: f64 = 60.0;

pub(crate) fn run(services: &Services, name: &str, form: Option<&str>) -> anyhow::Result<ExitCode> {
    let app = services.app(services.find(name)?.id())?;
    if let Some(form @ ("json" | "jsonl" | "name")) = form {
        print(&if form == "name" { format!("{}\n", app.id()) } else { format!("{}\n", app.json) });
        return Ok(ExitCode::SUCCESS);
    }
    let row = row(services, app.id())?;
    let Versions { versions } = services.get_json(&format!("{}/versions", path_of(app.id())))?;
    print(&facts(&app, &row));
    let tasks: Vec<_> = app.tasks().iter().map(|task| instance(task, &row)).collect();
    if !tasks.is_empty() {
        let heads = ["STATE", "AGE", "ADDRESS", "VERSION", "ID"].map(|head| (head, false));
        print(&format!("\n{}", Rows::new(heads.to_vec(), true).lines(&tasks)));
    }
    let shown = versions.iter().take(VERSIONS).map(|version| vec![version.clone(), ago(version)]);
    print(&format!(
        "\n{}",
        Rows::new(vec![("VERSIONS", false), ("", false)], true).lines(&shown.collect::<Vec<_>>())
    ));
    Ok(ExitCode::SUCCESS)
}

fn ago(time: &str) -> String {
    seconds_of(time)
        .filter(|at| *at < now() + SKEW_SECS)
        .map_or("–".to_owned(), |at| format!("{} ago", span(now() - at)))
}

fn facts(app: &App, row: &AppRow) -> String {
    let mut facts = vec![
        ("app", app.id().to_owned()),
        ("state", row.state.clone()),
        ("running", format!("{} of {}", running(row), number(app.spec.instances as f64))),
        ("runs", row.runs.clone()),
        ("per instance", format!("cpus {}, {}", number(app.spec.cpus), megabytes(app.spec.mem))),
    ];
    facts.extend(row.pull_progress.clone().map(|it| ("progress", it)));
    if let Some(TaskFailure { host, message, timestamp: at, .. }) = &app.status.last_task_failure {
        facts.push(("last failure", format!("{}, on {host}: {message}", ago(at))));
    }
    let rows: Vec<_> = facts.into_iter().map(|(name, value)| vec![name.to_owned(), value]).collect();
    Rows::new(vec![("", false), ("", false)], false).lines(&rows)
}

fn instance(task: &Task, app: &AppRow) -> Vec<String> {
    let state = task.state.trim_start_matches("TASK_").to_ascii_lowercase();
    let is_unhealthy = task.health_check_results.first().is_some_and(|result| !result.alive);
    let ports: Vec<_> = task.ports.iter().map(u16::to_string).collect();
    let address =
        if ports.is_empty() { task.host.clone() } else { format!("{}:{}", task.host, ports.join(",")) };
    let since = task.started_at.as_deref().or(task.staged_at.as_deref());
    let age = since.and_then(seconds_of).map_or("–".to_owned(), |at| span(now() - at));
    let state = if app.is_held {
        "unknown".to_owned()
    } else if app.disconnected_agents.contains(&task.slave_id) {
        "disconnected".to_owned()
    } else if is_unhealthy {
        "unhealthy".to_owned()
    } else {
        state
    };
    vec![state, age, address, task.version.clone().unwrap_or_default(), task.id.clone()]
}
