//! `mesos why web`: a sentence on the state of a service, and the problems that its scheduler has reported.

use mesos_services_api::responses::ServiceDetail;
use mesos_services_api::stacks::{Cause, Outcome, Phase, RevisionState, StackStatus};
use serde_json::json;

use super::api::Services;
use super::{report, schedule};
use crate::client::Client;
use crate::output::{now, seconds, span, wrapped};
use crate::problems::{Problem, conditions_of, describe, facts};

/// Returns the full text and a one-line summary.
pub(crate) fn explain(services: &Services, id: &str, is_json: bool) -> anyhow::Result<(String, String)> {
    let (detail, stack) = (services.detail(id)?, services.stack(id, None)?);
    let unreachable = report::unreachable(&stack).map(|it| format!(" Note that {it}.")).unwrap_or_default();
    let (answer, mut problems) = (
        answer(&detail, &stack) + &rollback(id, &stack).unwrap_or_default() + &unreachable,
        conditions_of(&services.client, id)?,
    );
    // A stopped instance waits for the agent that has its volumes.
    let stopped = Vec::from_iter(
        detail.instances.iter().filter(|it| it.since.is_none()).map(|it| format!("#/agents/{}", it.agent_id)),
    );
    if !stopped.is_empty() {
        let shortfalls = services.client.rows::<Problem>("problems", "kind:=reservation_shortfall")?;
        problems
            .extend(shortfalls.into_iter().filter(|problem| stopped.iter().any(|it| *it == problem.link)));
    }
    Ok(format(&services.client, id, &answer, &problems, is_json))
}

/// Mentions the latest revision if the service has made it fail.
fn rollback(id: &str, stack: &StackStatus) -> Option<String> {
    let revision = stack.history.iter().rfind(|it| !matches!(it.cause, Cause::AutomaticRollback(_)))?;
    let RevisionState::RolledBack(failure) = &revision.state else { return None };
    let fault = failure
        .fault
        .as_ref()
        .map(|it| format!(" ({}; `mesos logs {}`)", it.message, it.task_id))
        .unwrap_or_default();
    (failure.service == id)
        .then(|| format!(" Revision {} was rolled back: {failure}{fault}.", revision.number))
}

/// For a scheduler that has not answered with `error`: explains a service by what the master knows.
pub(crate) fn explain_reported(
    client: &Client,
    id: &str,
    error: anyhow::Error,
    is_json: bool,
) -> anyhow::Result<(String, String)> {
    let problems = conditions_of(client, id)?;
    Ok(format(client, id, &facts(problems.first().ok_or(error)?), &problems, is_json))
}

fn format(client: &Client, id: &str, answer: &str, problems: &[Problem], is_json: bool) -> (String, String) {
    if is_json {
        let document = format!("{}\n", json!({"service": id, "answer": answer, "problems": problems}));
        return (document.clone(), document);
    }
    let gap = if problems.is_empty() { "" } else { "\n" };
    (format!("{answer}\n{gap}{}", wrapped(&describe(client, problems, false))), format!("{answer}\n"))
}

/// Returns why no agent takes an instance of a service, if that is what it waits for.
pub(crate) fn obstacle(services: &Services, id: &str) -> Option<String> {
    let problem = conditions_of(&services.client, id).ok()?.into_iter().find(|it| it.kind == "waiting")?;
    let detail = problem.detail?;
    // It begins with the number of instances that are up.
    Some(detail.split_once("; ").map_or(&*detail, |(_, cause)| cause).to_owned())
}

fn answer(
    ServiceDetail { service: row, last_failure, next_launch_at, .. }: &ServiceDetail,
    stack: &StackStatus,
) -> String {
    let (name, status) = (&row.id, stack.services.get(&row.id));
    let counts = format!("{} of {} running", row.running, row.instances);
    let failure = last_failure.as_ref().map(|it| {
        format!(" An instance failed {} ago on {}: {}", span(now() - seconds(it.at)), it.host, it.message)
    });
    let failure = failure.unwrap_or_default();
    if let Some(status) = status.filter(|_| !row.is_held) {
        let progress = report::progress(status);
        match (&status.phase, &stack.outcome) {
            (Phase::Blocked(_) | Phase::Failed(_), Some(Outcome::Failed { failure, kept }))
                if !matches!(&*row.state, "waiting" | "crashing") =>
            {
                return format!("{name}: {progress}. {}.", report::way_out(stack, failure, kept));
            }
            (Phase::Pulling | Phase::Waiting(_) | Phase::Canary, _) => {
                return format!(
                    "{name}: {progress}{}.",
                    report::advice(name, &status.phase).map(|it| format!("; {it}")).unwrap_or_default()
                );
            }
            _ => {}
        }
        if let Some(runs) = row.schedule.as_ref().filter(|it| !it.is_active) {
            let last =
                if runs.runs.last().is_some_and(|it| it.has_failed) { " Its last run failed." } else { "" };
            return format!(
                "{name} is scheduled {}.{last} `mesos run {name}` runs it now.",
                schedule::describe(runs)
            );
        }
    }
    match row.state.as_str() {
        "unknown" => format!(
            "{name} is in an unknown state, because a restore awaits review. `mesos admin masters diff` compares it with the agents."
        ),
        "finished" => format!("{name} has finished. `mesos restart {name}` runs it again."),
        "failed" => {
            format!("{name} has failed, and stays stopped. `mesos restart {name}` runs it again.{failure}")
        }
        "crashing" => format!(
            "{name} has {counts}, and starts another in {}.{failure}",
            span(next_launch_at.map_or(0.0, seconds) - now())
        ),
        "waiting" => format!("{name} has {counts}, and waits for a machine.{failure}"),
        "disconnected" | "unreachable" => {
            format!("{name} has instances in an unknown state, because their machines do not respond.")
        }
        "unhealthy" => {
            format!("{name} has {counts}, but only {} pass their health checks.", row.healthy.unwrap_or(0))
        }
        "stopped" => format!("{name} is stopped. `mesos scale {name} 1` starts an instance."),
        "running" => format!("{name} has {counts}."),
        _ => format!("{name} is being deployed: {}.{failure}", status.map_or(counts, report::progress)),
    }
}
