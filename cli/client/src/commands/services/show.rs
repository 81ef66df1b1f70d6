//! Stacks and services in `mesos ps` and `mesos show`.

use mesos_api::Timestamp;
use mesos_api::names::Object;
use mesos_services_api::responses::{InstanceRow, Run, ServiceDetail, ServiceRow};
use mesos_services_api::stacks::{Outcome, Phase, StackStatus};

use super::api::Services;
use super::{history, report, schedule};
use crate::lists::{List, OutputFlags, age, amount, column, lines_of};
use crate::output::{Rows, megabytes, now, number, outln, print, seconds, span};

/// Maximum number of revisions shown.
const REVISIONS: usize = 5;
/// A time that is further in the future comes from a wrong clock, so its age is unknown.
const SKEW_SECS: f64 = 60.0;

pub(crate) static SERVICES: List<ServiceRow> = List {
    columns: &[
        column("SERVICE", |row| row.id.clone()),
        column("STATE", |row| row.state.clone()),
        amount("RUNNING", |row| format!("{}/{}", running(row), number(row.instances as f64))),
        amount("HEALTHY", |row| match row.healthy {
            Some(n) if !row.is_held => number(n as f64),
            _ => "–".to_owned(),
        }),
        amount("CPUS", |row| number(row.cpus)),
        amount("MEM", |row| megabytes(row.mem)),
        column("CHANGED", |row| age(Some(row.since))),
        column("RUNS", runs),
    ],
    ..List::of("services", &["id"])
};

/// Formats the number of running instances, or `?` if it is unknown.
fn running(row: &ServiceRow) -> String {
    if row.is_held { "?".to_owned() } else { number(row.running as f64) }
}

fn runs(row: &ServiceRow) -> String {
    let Some(status) = &row.schedule else { return row.pull_progress.as_ref().unwrap_or(&row.runs).clone() };
    let last = status.runs.last().map(run_row).map(|cells| format!("; last {} {}", cells[1], cells[0]));
    schedule::describe(status) + &last.unwrap_or_default()
}

/// Prints a stack's services and revisions.
pub(crate) fn stack(services: &Services, stack: &Object, is_json: bool) -> anyhow::Result<()> {
    let status = services.stack(&stack.id, None)?;
    if is_json {
        outln!("{}", serde_json::json!(status));
    } else {
        let members = lines_of(&SERVICES, &services.members(stack)?, &OutputFlags::default());
        print(&format!("{members}\n{}", history::table(&status, usize::MAX)));
        report::unreachable(&status).iter().for_each(|warning| eprintln!("warning: {warning}"));
    }
    Ok(())
}

/// Prints a service with its instances, and the latest revisions of its stack.
pub(crate) fn service(services: &Services, id: &str, is_json: bool) -> anyhow::Result<()> {
    let detail = services.detail(id)?;
    if is_json {
        outln!("{}", serde_json::json!(detail));
        return Ok(());
    }
    let (ServiceDetail { service: row, instances, last_failure, crashes, .. }, stack) =
        (detail, services.stack(id, None)?);
    let instances: Vec<_> = instances.into_iter().map(instance).collect();
    let last_failure = last_failure.map(|it| format!("{}, on {}: {}", ago(it.at), it.host, it.message));
    let gpu_usage = crate::gpu_usage::current(&services.client, &[("service", id)]);
    print(&facts(&row, &stack, last_failure, gpu_usage));
    if !instances.is_empty() {
        let heads = ["STATE", "AGE", "ADDRESS", "SPEC", "ID"].map(|head| (head, false));
        print(&format!("\n{}", Rows::new(heads.to_vec(), true).lines(&instances)));
    }
    if crashes.len() > 1 {
        let heads = ["CRASHED", "ON", "CAUSE"].map(|head| (head, false));
        let rows = Vec::from_iter(
            crashes.into_iter().rev().map(|crash| vec![ago(crash.at), crash.host, crash.message]),
        );
        print(&format!("\n{}", Rows::new(heads.to_vec(), true).lines(&rows)));
    }
    let runs: Vec<_> = row.schedule.iter().flat_map(|it| it.runs.iter().rev()).map(run_row).collect();
    if !runs.is_empty() {
        let heads = ["RUN ENDED", "RESULT", "LOGS OF"].map(|head| (head, false));
        print(&format!("\n{}", Rows::new(heads.to_vec(), true).lines(&runs)));
    }
    print(&format!("\n{}", history::table(&stack, REVISIONS)));
    Ok(())
}

fn run_row(run: &Run) -> Vec<String> {
    let result = if run.has_failed { "failed" } else { "finished" };
    vec![ago(run.ended_at), result.to_owned(), run.task_id.clone().unwrap_or_default()]
}

fn ago(time: Timestamp) -> String {
    Some(seconds(time))
        .filter(|at| *at < now() + SKEW_SECS)
        .map_or("–".to_owned(), |at| format!("{} ago", span(now() - at)))
}

fn facts(
    row: &ServiceRow,
    stack: &StackStatus,
    last_failure: Option<String>,
    gpu_usage: Option<String>,
) -> String {
    let status = stack.services.get(&row.id);
    let mut facts = vec![
        ("service", row.id.clone()),
        ("state", row.state.clone()),
        ("running", format!("{} of {}", running(row), number(row.instances as f64))),
        ("runs", row.runs.clone()),
        ("per instance", format!("cpus {}, {}", number(row.cpus), megabytes(row.mem))),
    ];
    facts.extend(gpu_usage.map(|usage| ("GPU usage", usage)));
    facts.extend((stack.id != row.id).then(|| ("stack", stack.id.clone())));
    facts.extend(status.into_iter().flat_map(|it| &it.urls).map(|it| ("URL", it.clone())));
    facts.extend(status.and_then(|it| it.digest.clone()).map(|it| ("digest", it)));
    if let Some(addresses) = status.and_then(|it| it.addresses.clone()) {
        facts.extend(report::published_ports(&addresses).map(|it| ("published", it)));
        facts.extend(
            addresses
                .stack
                .map(|it| ("in its stack", format!("{} at {}", it.names.join(", "), it.virtual_ip))),
        );
        facts.extend(addresses.failure.map(|it| ("address fails", it)));
    }
    facts.extend(row.schedule.as_ref().map(|it| ("schedule", schedule::describe(it))));
    facts.extend(row.pull_progress.clone().map(|it| ("progress", it)));
    if let Some(status) =
        status.filter(|it| !matches!(it.phase, Phase::Ready | Phase::Completed | Phase::Scheduled(_)))
    {
        facts.push(("deployment", report::progress(status)));
        facts.extend(report::advice(&row.id, status).map(|it| ("next", it)));
    }
    if let Some(Outcome::Failed { failure, kept }) = &stack.outcome {
        facts.push(("next", report::way_out(stack, failure, kept)));
    }
    facts.extend(report::unreachable(stack).map(|it| ("warning", it)));
    facts.extend(last_failure.map(|it| ("last failure", it)));
    let rows: Vec<_> = facts.into_iter().map(|(name, value)| vec![name.to_owned(), value]).collect();
    Rows::new(vec![("", false), ("", false)], false).lines(&rows)
}

fn instance(InstanceRow { state, since, host, ports, is_current, task_id, .. }: InstanceRow) -> Vec<String> {
    let ports = Vec::from_iter(ports.iter().map(u16::to_string)).join(",");
    let address = if ports.is_empty() { host } else { format!("{host}:{ports}") };
    let age = since.map_or("–".to_owned(), |at| span(now() - seconds(at)));
    vec![state, age, address, if is_current { "current" } else { "old" }.to_owned(), task_id]
}
