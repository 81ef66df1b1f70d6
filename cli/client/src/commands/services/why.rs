//! `mesos why web`: a sentence on the state of a service, and the problems that its scheduler has reported.

use std::collections::BTreeMap;

use mesos_api::names::Object;
use mesos_services_api::responses::{ServiceDetail, ServiceRow};
use mesos_services_api::stacks::{Cause, Outcome, Phase, RevisionState, StackStatus};
use serde_json::json;

use super::api::Services;
use super::{report, schedule};
use crate::client::Client;
use crate::output::{now, seconds, span, wrapped};
use crate::problems::{Problem, conditions_of, describe, facts};

/// Explains a service, or each service of a stack. Returns the full text, and a line for each service.
pub(crate) fn explain(
    services: &Services,
    object: &Object,
    is_json: bool,
) -> anyhow::Result<(String, String)> {
    let mut members = services.members(object)?;
    let mut whole = String::new();
    let mut short = String::new();
    let Some(first) = members.first() else { return Ok((whole, short)) };
    // Each of these grows with the stack, so they are fetched once.
    let stack = services.stack(&first.id, None)?;
    let mut conditions = conditions_by_service(&services.client)?;
    let unreachable =
        report::unreachable(&stack).map(|note| format!(" Note that {note}.")).unwrap_or_default();
    let details = crate::parallel::map(&mut members, |member| services.detail(&member.id));
    for (ServiceRow { id, .. }, detail) in members.iter().zip(details) {
        let detail = detail?;
        let answer = answer(&detail, &stack) + &rollback(id, &stack).unwrap_or_default() + &unreachable;
        let mut problems = conditions.remove(id).unwrap_or_default();
        problems.extend(shortfalls(&services.client, &detail)?);
        let (text, line) = format(&services.client, id, &answer, &problems, is_json);
        whole += &text;
        short += &line;
    }
    Ok((whole, short))
}

fn conditions_by_service(client: &Client) -> anyhow::Result<BTreeMap<String, Vec<Problem>>> {
    let mut conditions = BTreeMap::<_, Vec<_>>::new();
    for problem in client.rows::<Problem>("conditions", "")? {
        if let Some(service) = &problem.service {
            conditions.entry(service.to_string()).or_default().push(problem);
        }
    }
    Ok(conditions)
}

/// Returns the problems of the agents for whose volumes a stopped instance waits.
fn shortfalls(client: &Client, detail: &ServiceDetail) -> anyhow::Result<Vec<Problem>> {
    let stopped = detail.instances.iter().filter(|instance| instance.since.is_none());
    let links = Vec::from_iter(stopped.map(|instance| format!("#/agents/{}", instance.agent_id)));
    if links.is_empty() {
        return Ok(Vec::new());
    }
    let mut problems = client.rows::<Problem>("problems", "kind:=reservation_shortfall")?;
    problems.retain(|problem| links.iter().any(|link| *link == problem.link));
    Ok(problems)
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
                    report::advice(name, status).map(|it| format!("; {it}")).unwrap_or_default()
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
        "running" => format!("{name} has {counts}.{failure}"),
        _ => format!("{name} is being deployed: {}.{failure}", status.map_or(counts, report::progress)),
    }
}
