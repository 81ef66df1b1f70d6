//! Fetches and formats the progress of a change to an app.

use mesos_services::responses::Info;
use mesos_services::rollout::{Failure, FailureOutcome, FailureReason, Fault, RolloutState, RolloutStatus};

use super::api::{Services, is_missing};
use crate::client::percent_encode;
use crate::problems::stderr_of_task;

pub(super) fn path_of(id: &str) -> String {
    format!("/rollouts/{}", percent_encode(id.trim_matches('/')))
}

/// Returns `None` if the service was deleted.
pub(crate) fn status(services: &Services, id: &str) -> anyhow::Result<Option<RolloutStatus>> {
    match services.get_json(&path_of(id)) {
        Err(error) if is_missing(&error) => Ok(None),
        status => status.map(Some),
    }
}

/// Warns of the data that the app `id` loses with each instance.
pub(crate) fn warn_of_ephemeral_volumes(id: &str, status: &RolloutStatus) {
    for path in &status.ephemeral_volumes {
        eprintln!(
            "warning: {id}: its image keeps data in {path}, which is lost at each upgrade or restart; mount a volume there (it starts without that data), or a tmpfs for a cache"
        );
    }
}

/// Returns whether the rollout waits for a person.
pub(super) fn needs_decision(status: &RolloutStatus) -> bool {
    status.state == RolloutState::AwaitingPromotion
        || status.failure.as_ref().is_some_and(|it| it.outcome != FailureOutcome::RolledBack)
}

/// Formats the progress, e.g. `2 of 3 new ones running, 1 old left`.
pub(super) fn progress(status: &RolloutStatus) -> String {
    let (phase, kind, others) = match status.state {
        RolloutState::RollingBack => ("rolling back: ", "", "failed"),
        RolloutState::Paused => ("paused: ", "new ones ", "old"),
        RolloutState::Cancelled => ("cancelled: ", "new ones ", "old"),
        RolloutState::StartingCanaries | RolloutState::AwaitingPromotion => ("", "canaries ", "old"),
        RolloutState::Idle | RolloutState::Pending | RolloutState::Deploying => {
            ("", if status.outdated > 0 { "new ones " } else { "" }, "old")
        }
    };
    let verb = if status.is_checked { "healthy" } else { "running" };
    let mut text = format!("{phase}{} of {} {kind}{verb}", status.healthy, status.wanted);
    if status.stable < status.healthy {
        text.push_str(&format!(" ({} stable)", status.stable));
    }
    if status.outdated > 0 {
        text.push_str(&format!(", {} {others} left", status.outdated));
    }
    match &status.fault {
        Some(fault) if status.has_crashed => text.push_str(&format!("; {}", fault_text(fault))),
        Some(fault) => text.push_str(&format!("; waiting for a check on {}: {}", fault.host, fault.message)),
        None => {}
    }
    text
}

/// Says what to do about an upgrade that is held. `None` for other states.
pub(super) fn advice(id: &str, state: RolloutState) -> Option<String> {
    let verb = match state {
        RolloutState::AwaitingPromotion | RolloutState::Paused => "promote",
        RolloutState::Cancelled => "restart",
        _ => return None,
    };
    Some(format!("`mesos apps {verb} {id}` continues the upgrade, `mesos apps rollback {id}` reverts it"))
}

fn fault_text(fault: &Fault) -> String {
    format!("the last failure, on {}: {}", fault.host, fault.message)
}

/// Explains a failure, with the last lines of the failed task's stderr.
pub(super) fn report(services: &Services, id: &str, status: &RolloutStatus, failure: &Failure) -> String {
    let mut lines = vec![format!("{id}: {failure}")];
    if let Some(fault) = &failure.fault {
        lines.push(fault_text(fault));
        lines.extend(output_of(services, fault));
    } else if (&failure.reason, failure.outcome) == (&FailureReason::Unplaced, FailureOutcome::Retrying) {
        lines.push(format!("run `mesos why app:{id}` for details"));
    }
    if let Some(fault) = status.fault.as_ref().filter(|_| failure.outcome == FailureOutcome::RollbackFailed) {
        lines.push(format!("the restored version fails on {}: {}", fault.host, fault.message));
        lines.extend(output_of(services, fault));
    }
    if (&failure.reason, failure.outcome) == (&FailureReason::Exited, FailureOutcome::Retrying) {
        lines.push(format!("`mesos apps restart {id}` runs it again"));
    }
    lines.extend(advice(id, status.state));
    lines.join("\n    ")
}

fn output_of(services: &Services, fault: &Fault) -> Vec<String> {
    let mut lines = match stderr(services, fault) {
        Ok(stderr) => stderr.iter().map(|line| format!("stderr: {line}")).collect(),
        Err(error) => vec![format!("cannot read its stderr: {error:#}")],
    };
    lines.push(format!("`mesos logs {}` shows its output", fault.task_id));
    lines
}

fn stderr(services: &Services, fault: &Fault) -> anyhow::Result<Vec<String>> {
    let framework = services.get_json::<Info>("/info")?.framework_id.unwrap_or_default();
    // With --service, the masters may be out of reach.
    stderr_of_task(&services.client.clone().without_leader_wait(), &framework, &fault.task_id)
}
