//! `mesos why /web`: explains why an app has fewer instances than desired.

use std::collections::BTreeMap;

use mesos_api::views::Page;
use mesos_api::views::why::WhyResponse;
use mesos_services::marathon::responses::{Info, Offer, Queue, QueueItem, TaskFailure};
use mesos_services::seconds_of;
use mesos_services::spec::TaskTemplate;
use mesos_services::stacks::{Outcome, Phase};
use serde_json::{Value, json};

use super::api::{App, Services};
use super::report;
use crate::client::with_query;
use crate::commands::why::full_text;
use crate::output::{Rows, counted, now, number, span, wrapped};
use crate::problems::{Problem, conditions_of, describe};

const HELD: &str = "is in an unknown state, because a restore awaits review. `mesos admin masters diff` compares it with the agents.";

/// The explanation of why an app is waiting.
pub(crate) struct AppExplanation {
    /// The full explanation, formatted for a terminal.
    pub(crate) text: String,
    /// The first line of the text.
    pub(crate) short: String,
    /// The raw API responses, for JSON output.
    pub(crate) document: Value,
}

pub(crate) fn explain(services: &Services, id: &str) -> anyhow::Result<AppExplanation> {
    let app = services.app(id)?;
    let queue: Queue = services.get_json("/queue?embed=lastUnusedOffers")?;
    let item = item(&queue, app.id());
    let short = answer(services, &app, item)?;
    let mut problems = conditions_of(&services.client, app.id()).unwrap_or_default();
    problems.extend(reservation_shortfalls(services, &app).unwrap_or_default());
    let mut document = json!({ "app": app.json, "queue": item, "problems": problems });
    let mut text = format!("{short}\n");
    if !problems.is_empty() {
        text.push_str(&format!("\n{}", wrapped(&describe(&services.client, &problems, false))));
    }
    // Offers are irrelevant during a launch backoff, or if nothing is queued.
    if let Some(item) = item.filter(|item| item.delay.overdue) {
        let reasons = reasons(item);
        if !reasons.is_empty() {
            let heads = vec![("AGENTS", true), ("BECAUSE", false), ("", false)];
            text.push_str(&format!("\n{}", Rows::new(heads, true).lines(&reasons)));
        }
        let framework = services.get_json::<Info>("/info")?.framework_id.unwrap_or_default();
        let asked = with_query("/views/why", &[("of", &framework)]);
        // A member may not see the scheduler's framework.
        if let Ok(answer) = services.client.get_json::<Value>(&asked) {
            let mut offers: WhyResponse = serde_json::from_value(answer.clone())?;
            // If offers were declined, more of the same offers would not help. A quota or a weight may.
            offers.help.retain(|it| reasons.is_empty() || it.role.is_some());
            text.push_str(&format!("\n{}", full_text(&offers, None)));
            document["offers"] = answer;
        }
    }
    Ok(AppExplanation { text, short: format!("{short}\n"), document })
}

/// Returns the reservations that no longer fit on the agents where the app's stopped instances have volumes.
fn reservation_shortfalls(services: &Services, app: &App) -> anyhow::Result<Vec<Problem>> {
    let stopped = app.status.tasks.iter().flatten().filter(|task| task.staged_at.is_none());
    let links: Vec<_> = stopped.map(|task| format!("#/agents/{}", task.slave_id)).collect();
    if links.is_empty() {
        return Ok(Vec::new());
    }
    let query = with_query("/views/problems", &[("filter", "kind:=reservation_shortfall")]);
    let page: Page<Problem> = services.client.get_json(&query)?;
    Ok(page.rows.into_iter().filter(|problem| links.iter().any(|link| *link == problem.link)).collect())
}

/// Returns the main reason an app is waiting, if it is in the launch queue.
pub(crate) fn short_summary(queue: &Queue, app: &str) -> Option<String> {
    let item = item(queue, app)?;
    let wait = item.delay.time_left_seconds as f64;
    if wait > 0.0 {
        return Some(format!("next launch in {}", span(wait)));
    }
    let reason = match reasons(item).first().map(|cells| &cells[1..]) {
        Some([because, detail]) if !detail.is_empty() => format!("{because}: {detail}"),
        Some([because, ..]) => because.clone(),
        _ => "waiting for offers".to_owned(),
    };
    Some(format!("{reason} (mesos why {app})"))
}

/// Returns an app's entry in the launch queue.
fn item<'a>(queue: &'a Queue, app: &str) -> Option<&'a QueueItem> {
    queue.queue.iter().find(|item| item.app.id == app)
}

fn answer(services: &Services, app: &App, item: Option<&QueueItem>) -> anyhow::Result<String> {
    let name = app.id();
    let row = services.row(name)?;
    if row.is_held {
        return Ok(format!("{name} {HELD}"));
    }
    let stack = services.stack(name, None)?;
    if let Some(status) = stack.services.get(name) {
        let progress = report::progress(status);
        match (&status.phase, &stack.outcome) {
            (Phase::Blocked(_) | Phase::Failed(_), Some(Outcome::Failed { failure, kept }))
                if item.is_none() =>
            {
                return Ok(format!("{name}: {progress}. {}.", report::way_out(&stack, failure, kept)));
            }
            (Phase::Pulling | Phase::Waiting(_) | Phase::Canary, _) => {
                let advice =
                    report::advice(name, &status.phase).map(|it| format!("; {it}")).unwrap_or_default();
                return Ok(format!("{name}: {progress}{advice}."));
            }
            _ => {}
        }
    }
    let (wanted, running) = (row.instances as f64, app.status.tasks_running as f64);
    let failed =
        app.status.last_task_failure.as_ref().map(|TaskFailure { host, message, timestamp, .. }| {
            let at = seconds_of(timestamp).unwrap_or_default();
            format!("An instance failed {} ago on {host}: {message}", span(now() - at))
        });
    if let Some(status) = row.schedule.as_ref().filter(|it| !it.is_active) {
        let last =
            if status.runs.last().is_some_and(|it| it.has_failed) { " Its last run failed." } else { "" };
        let schedule = super::schedule::describe(status);
        return Ok(format!("{name} is scheduled {schedule}.{last} `mesos run {name}` runs it now."));
    }
    match row.state.as_str() {
        "finished" => return Ok(format!("{name} has finished. `mesos restart {name}` runs it again.")),
        "failed" => {
            return Ok(format!(
                "{name} has failed, and its restart policy leaves it stopped. `mesos restart {name}` runs it again."
            ));
        }
        _ => {}
    }
    if let Some(item) = item {
        let missing = counted(item.count as f64, "instance");
        let wait = item.delay.time_left_seconds as f64;
        return Ok(match failed {
            failed if wait <= 0.0 => {
                let failed = failed.map(|it| format!(" {it}")).unwrap_or_default();
                let since = item.since.as_deref().and_then(seconds_of).unwrap_or_else(now);
                format!("{name} has waited {} for offers that fit {missing}.{failed}", span(now() - since))
            }
            Some(failed) => format!("{name} starts {missing} in {}. {failed}", span(wait)),
            None => format!("{name} starts {missing} in {}.", span(wait)),
        });
    }
    let is_unreachable = app.tasks().iter().any(|task| task.state == "TASK_UNREACHABLE") && running < wanted;
    if is_unreachable || !row.disconnected_agents.is_empty() {
        return Ok(format!("{name} has instances in an unknown state, because their agents do not respond."));
    }
    let unhealthy = app.status.tasks_unhealthy as f64;
    if unhealthy > 0.0 {
        return Ok(format!("{name}: {} of {} fail their health checks.", number(unhealthy), number(running)));
    }
    if wanted == 0.0 {
        return Ok(format!("{name} is suspended: it is scaled to 0. `mesos scale {name} 1` starts one."));
    }
    if running >= wanted && app.status.deployments.is_empty() {
        return Ok(format!("{name} is fully scaled: {} running.", number(running)));
    }
    Ok(match running >= wanted {
        true => format!(
            "{name} is being deployed: waiting for new instances to become ready, or for old ones to stop."
        ),
        false => {
            format!("{name}: {} of {} are running, the others are starting.", number(running), number(wanted))
        }
    })
}

/// Returns a row for each reason offers were declined: agent count, reason, and details.
fn reasons(item: &QueueItem) -> Vec<Vec<String>> {
    let app = &item.app.to_spec().unwrap_or_default().template;
    let mut agents: BTreeMap<&str, Vec<&Offer>> = BTreeMap::new();
    for unused in item.last_unused_offers.iter().flatten() {
        agents.entry(unused.reason.first().map_or("", String::as_str)).or_default().push(&unused.offer);
    }
    let mut rows: Vec<_> = agents.into_iter().collect();
    rows.sort_by_key(|(reason, offers)| (std::cmp::Reverse(offers.len()), *reason));
    let row = |(reason, offers): (&str, Vec<&Offer>)| {
        let (because, detail) = describe_decline_reason(reason, app, &offers);
        vec![number(offers.len() as f64), because, detail]
    };
    rows.into_iter().map(row).collect()
}

/// Describes a Marathon decline reason, and compares the best offer with the requirement.
fn describe_decline_reason(reason: &str, app: &TaskTemplate, offers: &[&Offer]) -> (String, String) {
    let (resource, needed) = match reason {
        "InsufficientCpus" => ("cpus", app.resources.cpus),
        "InsufficientMemory" => ("mem", app.resources.mem),
        "InsufficientDisk" if !app.volumes.is_empty() || app.persistent_volumes().next().is_some() => {
            let advice = "`mesos volumes` lists the volumes that occupy the disks";
            return ("no free disk fits its volumes".to_owned(), advice.to_owned());
        }
        "InsufficientDisk" => ("disk", app.resources.disk),
        "InsufficientGpus" => ("gpus", f64::from(app.resources.gpus)),
        "InsufficientPorts" => return ("no suitable port is free".to_owned(), String::new()),
        "UnfulfilledConstraint" if !app.volumes.is_empty() => {
            let because = "they do not suit all the apps that share its volumes";
            return (because.to_owned(), "compare their constraints and GPUs".to_owned());
        }
        "UnfulfilledConstraint" => {
            let constraints: Vec<_> = app.constraints.iter().map(ToString::to_string).collect();
            return ("its constraints exclude them".to_owned(), constraints.join(", "));
        }
        "NoCorrespondingReservationFound" => {
            return ("they do not offer its volumes".to_owned(), String::new());
        }
        "UnfulfilledRole" => {
            return ("their resources are for other roles".to_owned(), String::new());
        }
        "AgentMaintenance" => return ("they are scheduled for maintenance".to_owned(), String::new()),
        other => return (other.to_owned(), String::new()),
    };
    let largest = |with_reserved: bool| {
        let amount = |offer: &&Offer| {
            let usable =
                offer.resources.iter().filter(|it| it.name == resource && (with_reserved || it.role == "*"));
            usable.filter_map(|it| it.scalar).sum::<f64>()
        };
        offers.iter().map(amount).fold(0.0, f64::max)
    };
    let (most, unreserved) = (largest(true), largest(false));
    if most >= needed && unreserved < needed {
        let detail = format!(
            "it needs {}, they offer {} at most; apps with persistent volumes keep their reservations when scaled down",
            number(needed),
            number(unreserved)
        );
        return (format!("too little unreserved {resource}"), detail);
    }
    (
        format!("too little {resource}"),
        format!("it needs {}, they offer {} at most", number(needed), number(most)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reservations_of_stopped_instances_do_not_count_as_offered() {
        let resources = [("*", 0.5), ("marathon", 3.0)]
            .map(|(role, n)| json!({"name": "cpus", "role": role, "scalar": n}));
        let offer = serde_json::from_value(json!({"resources": resources})).unwrap();
        let app = serde_json::from_value(json!({"resources": {"cpus": 2}})).unwrap();
        let (because, detail) = describe_decline_reason("InsufficientCpus", &app, &[&offer]);
        assert_eq!(because, "too little unreserved cpus");
        assert!(detail.starts_with("it needs 2, they offer 0.5 at most"), "{detail}");
    }

    #[test]
    fn reasons_are_counted_and_compared_with_the_need() {
        let offer = |cpus: f64, reason: &str| {
            let resources = json!([{"name": "cpus", "role": "*", "scalar": cpus}]);
            json!({"reason": [reason], "timestamp": "", "offer": {"resources": resources}})
        };
        let offers =
            [offer(1.0, "InsufficientCpus"), offer(2.5, "InsufficientCpus"), offer(9.0, "AgentMaintenance")];
        let item = json!({
            "app": {"id": "/web", "cpus": 4}, "count": 1, "delay": {"timeLeftSeconds": 0, "overdue": true},
            "lastUnusedOffers": offers,
        });
        let item: QueueItem = serde_json::from_value(item).unwrap();
        assert_eq!(
            reasons(&item),
            [
                ["2", "too little cpus", "it needs 4, they offer 2.5 at most"],
                ["1", "they are scheduled for maintenance", ""]
            ]
        );
        let queue = Queue { queue: vec![item] };
        let short = "too little cpus: it needs 4, they offer 2.5 at most (mesos why /web)";
        assert_eq!(short_summary(&queue, "/web").as_deref(), Some(short));
        assert_eq!(short_summary(&queue, "/db"), None);
    }
}
