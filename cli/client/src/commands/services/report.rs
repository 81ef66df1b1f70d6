//! Formats the status of services, and the outcome of a revision.

use std::collections::BTreeSet;

use anyhow::bail;
use mesos_services_api::responses::ServiceAddresses;
use mesos_services_api::stacks::{
    Action, Failure, FailureReason, Fault, NoRollback, Outcome, Phase, ServiceStatus, StackPlan, StackStatus,
};

use super::api::Services;
use super::schedule;
use crate::error::CommandError;
use crate::output::outln;
use crate::problems::stderr_of;

/// The maximum number of endpoints in the summary of a service.
const ENDPOINTS_SHOWN_MAX: usize = 3;

/// Says where unreachable instances may still run, whatever the state of their services is.
pub(super) fn unreachable(status: &StackStatus) -> Option<String> {
    let machines = Vec::from_iter(status.unreachable_machines.iter().map(String::as_str)).join(", ");
    (!machines.is_empty()).then(|| {
        format!(
            "earlier instances of {} may still run and answer on {machines}, which the master cannot reach",
            status.id
        )
    })
}

/// Prints the services that `plan` names, or fails with a report.
pub(super) fn outcome(services: &Services, plan: &StackPlan, status: &StackStatus) -> anyhow::Result<()> {
    let (id, revision) = (&status.id, plan.revision);
    let report = |failure: &Failure| report(services, failure);
    if let Some(warning) =
        unreachable(status).filter(|_| !matches!(status.outcome, Some(Outcome::Unconfirmed(_))))
    {
        eprintln!("warning: {warning}");
    }
    match &status.outcome {
        Some(Outcome::Good | Outcome::AwaitingPromotion) | None => {
            print_services(plan, status, &BTreeSet::new())
        }
        Some(Outcome::Degraded(down)) => {
            print_services(plan, status, down);
            let lines =
                status.services.iter().filter(|(id, _)| down.contains(*id)).map(|(id, it)| why_down(id, it));
            bail!("revision {revision} of {id} is applied, but:\n{}", lines.collect::<Vec<_>>().join("\n"));
        }
        Some(Outcome::Unconfirmed(why)) => {
            bail!("revision {revision} of {id} is applied, but {why}")
        }
        Some(Outcome::AwaitingRestore) => {
            let why = format!(
                "{id}: stored, but not deployed until the restore is accepted; see `mesos admin masters diff`. With --no-wait, this is no error"
            );
            bail!(CommandError::Conflict(why));
        }
        Some(Outcome::Superseded) => {
            let why = format!("{id}: revision {revision} was superseded by another; see `mesos show {id}`");
            bail!(CommandError::Conflict(why));
        }
        Some(Outcome::RolledBack { failure, to, kept, applied }) => {
            let mut lines = vec![
                report(failure),
                format!("revision {revision} of {id} was rolled back to revision {to}"),
            ];
            lines.extend(kept.iter().map(|service| {
                format!("{service} keeps its new version, which may have changed the data in its volumes")
            }));
            lines.extend(
                applied.iter().map(|service| format!("{service} has run, and what it has changed stays")),
            );
            bail!("{}", lines.join("\n"));
        }
        Some(Outcome::RollbackFailed { failure, then }) => {
            bail!("{}\nthe rollback of {id} failed too: {}", report(failure), report(then));
        }
        Some(Outcome::Failed { failure, kept }) => {
            let others = status.services.iter().filter(|(id, _)| **id != failure.service);
            let others: String = others.map(|(id, it)| format!("\n{id}: {}", progress(it))).collect();
            bail!("{}{others}\n{}", report(failure), way_out(status, failure, kept));
        }
    }
    Ok(())
}

/// Says why a failed revision stays, and which commands go back or on.
pub(super) fn way_out(status: &StackStatus, failure: &Failure, kept: &NoRollback) -> String {
    let (id, service) = (&status.id, &failure.service);
    let back = status.last_good.map(|it| format!("`mesos rollback {id} {it}` goes back, and "));
    let on = match failure.reason {
        FailureReason::Exited => format!("`mesos restart {service}` runs it again"),
        _ => "deploying again tries again".to_owned(),
    };
    format!("{id} is not rolled back, because {kept}; {}{on}", back.unwrap_or_default())
}

/// Prints the services that `plan` names, except those that are `down`.
fn print_services(plan: &StackPlan, status: &StackStatus, down: &BTreeSet<String>) {
    for (id, planned) in &plan.services {
        let Some(service) = status.services.get(id) else {
            outln!("{id}: removed");
            continue;
        };
        if down.contains(id) {
            continue;
        }
        outln!(
            "{id}: {}{}",
            progress(service),
            advice(id, service).map(|it| format!("; {it}")).unwrap_or_default()
        );
        if matches!(planned.action, Action::Create | Action::Replace | Action::Pull) {
            for (target, name) in &service.image_volumes {
                outln!(
                    "{id}: its image asks for the volume {name} at {target}, which ties it to one machine"
                );
            }
        }
        if let Some(ports) =
            service.addresses.as_ref().and_then(published_ports).filter(|_| service.wanted > 0)
        {
            outln!("{id}: published at {ports}");
        }
    }
}

fn why_down(id: &str, service: &ServiceStatus) -> String {
    match service.addresses.as_ref().and_then(|it| it.failure.as_ref()) {
        Some(why) => format!("{id} is deployed, but its address does not work: {why}"),
        None => format!("{id}: {}; see `mesos why {id}`", progress(service)),
    }
}

/// Formats where a service is, such as `2 of 3 new ones running, 1 old left`.
pub(super) fn progress(status: &ServiceStatus) -> String {
    let running = status.running;
    let kept = if running > 0 { format!("; {running} running as before") } else { String::new() };
    match &status.phase {
        Phase::Pulling => status.pull_progress.clone().unwrap_or_else(|| "resolving the images".to_owned()),
        Phase::Waiting(need) => format!("waiting for {need}{kept}"),
        Phase::Blocked(failed) => format!("blocked, because {failed} has failed; {running} running"),
        Phase::Leaving => "to be removed".to_owned(),
        Phase::Completed => "finished".to_owned(),
        Phase::Scheduled(schedule) => format!("scheduled {}", schedule::describe(schedule)),
        Phase::Failed(reason) => reason.to_string(),
        Phase::Degraded if status.is_checked && running > 0 && status.healthy == 0 => {
            format!("{running} of {} running, none healthy", status.wanted)
        }
        Phase::Degraded => format!("{running} of {} running", status.wanted),
        Phase::Ready if status.endpoints.is_empty() => format!("{running} running"),
        Phase::Ready => {
            let shown = &status.endpoints[..status.endpoints.len().min(ENDPOINTS_SHOWN_MAX)];
            let more = if shown.len() < status.endpoints.len() { ", …" } else { "" };
            format!("{running} running at {}{more}", shown.join(", "))
        }
        Phase::Rolling | Phase::Canary => counts(status),
    }
}

fn counts(status: &ServiceStatus) -> String {
    let kind = match status.phase {
        Phase::Canary => "canaries ",
        _ if status.outdated > 0 => "new ones ",
        _ => "",
    };
    let verb = if status.is_checked { "healthy" } else { "running" };
    let mut text = format!("{} of {} {kind}{verb}", status.healthy, status.wanted);
    if status.stable < status.healthy {
        text += &format!(" ({} stable)", status.stable);
    }
    if status.outdated > 0 {
        text += &format!(", {} old left", status.outdated);
    }
    match (&status.fault, &status.pull_progress) {
        (Some(fault), _) if status.has_crashed => format!("{text}; {}", fault_text(fault)),
        (Some(fault), _) => format!("{text}; waiting for a check on {}: {}", fault.host, fault.message),
        (None, Some(progress)) => format!("{text}; {progress}"),
        (None, None) => text,
    }
}

/// Says what to do about canaries. `None` in other phases.
pub(super) fn advice(id: &str, status: &ServiceStatus) -> Option<String> {
    let promote = format!("mesos promote {id} --revision={}", status.revision);
    (status.phase == Phase::Canary)
        .then(|| format!("`{promote}` continues the upgrade, `mesos rollback {id}` reverts it"))
}

/// Returns a text such as `80/tcp, 127.0.0.1:53/udp on every reachable agent`.
pub(super) fn published_ports(addresses: &ServiceAddresses) -> Option<String> {
    let describe = |(local_only, place)| {
        let ports = addresses.ports.iter().filter(|it| it.local_only == local_only);
        let ports = Vec::from_iter(
            ports.map(|it| format!("{}{it}", if it.loopback_only { "127.0.0.1:" } else { "" })),
        );
        (!ports.is_empty()).then(|| format!("{} on {place}", ports.join(", ")))
    };
    let groups = Vec::from_iter(
        [(false, "every reachable agent"), (true, "the agents of its instances")]
            .into_iter()
            .filter_map(describe),
    );
    (!groups.is_empty()).then(|| groups.join("; "))
}

fn fault_text(fault: &Fault) -> String {
    format!("the last failure, on {}: {}", fault.host, fault.message)
}

/// Explains a failure, with the last lines of the failed task's stderr.
fn report(services: &Services, failure: &Failure) -> String {
    let mut lines = vec![failure.to_string()];
    if let Some(fault) = &failure.fault {
        lines.push(fault_text(fault));
        match stderr_of(&services.client, &fault.task_id, None) {
            Ok(stderr) => lines.extend(stderr.iter().map(|line| format!("stderr: {line}"))),
            Err(error) => lines.push(format!("cannot read its stderr: {error:#}")),
        }
        lines.push(format!("`mesos logs {}` shows its output", fault.task_id));
    }
    lines.join("\n    ")
}
