//! `mesos apps show web`: an app with its instances and versions.

use std::process::ExitCode;

use mesos_services::responses::{AppRow, ServiceAddresses, Task, Versions};
use mesos_services::rollout::{RolloutState, RolloutStatus};
use mesos_services::seconds_of;

use super::api::{Services, id, subresource};
use super::list::{row, running};
use super::rollout;
use crate::output::{Rows, megabytes, now, number, print, span};

/// Maximum number of versions shown.
const VERSIONS: usize = 5;
/// A time that is further in the future comes from a wrong clock, so its age is unknown.
const SKEW_SECS: f64 = 60.0;

pub(crate) fn run(services: &Services, name: &str, form: Option<&str>) -> anyhow::Result<ExitCode> {
    let found = services.find_json(name)?;
    let id = id(&found);
    let app = services.app(id)?;
    if let Some(form @ ("json" | "jsonl" | "name")) = form {
        print(&if form == "name" { format!("{id}\n") } else { format!("{}\n", app.json) });
        return Ok(ExitCode::SUCCESS);
    }
    let (row, rollout) = (row(services, id)?, rollout::status(services, id)?.unwrap_or_default());
    let versions = services.get_json::<Versions>(&subresource(&found, "versions"))?.versions;
    let instances: Vec<_> = app.tasks().iter().map(|task| instance(task, &row)).collect();
    let failure = app.status.last_task_failure.as_ref();
    let last_failure = failure.map(|it| format!("{}, on {}: {}", ago(&it.timestamp), it.host, it.message));
    let addresses = super::addresses::of(services, &[id].into())?.pop();
    print(&facts(&row, &rollout, addresses, last_failure));
    if !instances.is_empty() {
        let heads = ["STATE", "AGE", "ADDRESS", "VERSION", "ID"].map(|head| (head, false));
        print(&format!("\n{}", Rows::new(heads.to_vec(), true).lines(&instances)));
    }
    let shown: Vec<_> = versions.iter().take(VERSIONS).map(|it| version(it, &rollout)).collect();
    let heads = ["VERSIONS", "", ""].map(|head| (head, false));
    print(&format!("\n{}", Rows::new(heads.to_vec(), true).lines(&shown)));
    Ok(ExitCode::SUCCESS)
}

fn version(version: &str, rollout: &RolloutStatus) -> Vec<String> {
    let verdict = if rollout.healthy_versions.iter().any(|it| it.to_string() == version) {
        "healthy"
    } else if rollout.failure.as_ref().is_some_and(|it| it.version.to_string() == version) {
        "failed"
    } else {
        ""
    };
    vec![version.to_owned(), ago(version), verdict.to_owned()]
}

fn ago(time: &str) -> String {
    seconds_of(time)
        .filter(|at| *at < now() + SKEW_SECS)
        .map_or("–".to_owned(), |at| format!("{} ago", span(now() - at)))
}

fn facts(
    row: &AppRow,
    rollout: &RolloutStatus,
    addresses: Option<ServiceAddresses>,
    last_failure: Option<String>,
) -> String {
    let mut facts = vec![
        ("app", row.id.clone()),
        ("state", row.state.clone()),
        ("running", format!("{} of {}", running(row), number(row.instances as f64))),
        ("runs", row.runs.clone()),
        ("per instance", format!("cpus {}, {}", number(row.cpus), megabytes(row.mem))),
    ];
    if let Some(addresses) = addresses {
        facts.extend(super::addresses::describe_ports(&addresses).map(|it| ("published", it)));
        facts.extend(
            addresses
                .stack
                .map(|it| ("in its stack", format!("{} at {}", it.names.join(", "), it.virtual_ip))),
        );
        facts.extend(addresses.failure.map(|it| ("address fails", it)));
    }
    facts.extend(row.schedule.as_ref().map(|it| ("schedule", super::schedule::describe(it))));
    facts.extend(row.pull_progress.clone().map(|it| ("progress", it)));
    if rollout.state != RolloutState::Idle {
        facts.push(("deployment", rollout::progress(rollout)));
    }
    facts.extend(rollout.failure.as_ref().map(|it| ("last change", format!("failed: {it}"))));
    facts.extend(rollout::advice(&row.id, rollout.state).map(|it| ("next", it)));
    facts.extend(last_failure.map(|it| ("last failure", it)));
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
