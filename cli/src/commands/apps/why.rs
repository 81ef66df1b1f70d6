//! `mesos why app:/web`: why an app has fewer instances than it should have.

use std::collections::BTreeMap;

use frameworks::services::seconds_of;
use serde_json::{Value, json};

use super::super::look::why::Answer;
use super::api::{Services, id};
use crate::client::path;
use crate::output::{Rows, counted, now, number, span};

/// Why an app waits.
pub(crate) struct Explained {
    /// All reasons, for a terminal.
    pub(crate) text: String,
    /// The first line of the text.
    pub(crate) short: String,
    /// What the schedulers have said.
    pub(crate) document: Value,
}

pub(crate) fn explain(services: &Services, name: &str) -> anyhow::Result<Explained> {
    let app = services.find(name)?;
    let app = services.app(id(&app))?;
    let queue = services.get("/queue?embed=lastUnusedOffers")?;
    let item = item(&queue, id(&app));
    let short = answer(services, &app, item)?;
    let mut document = json!({ "app": app, "queue": item });
    let mut text = format!("{short}\n");
    // With a delay, or without a need, offers do not matter.
    if let Some(item) = item.filter(|item| item["delay"]["overdue"] == true) {
        let reasons = reasons(item);
        if !reasons.is_empty() {
            let heads = vec![("AGENTS", true), ("BECAUSE", false), ("", false)];
            text.push_str(&format!("\n{}", Rows::new(heads, true).lines(&reasons)));
        }
        let framework = services.get("/info")?["frameworkId"].as_str().unwrap_or_default().to_owned();
        let asked = path("/views/why", &[("of", &framework)]);
        // Another scheduler may use another cluster.
        if let Ok(answer) = services.client.get_json::<Value>(&asked) {
            let offers: Answer = serde_json::from_value(answer.clone())?;
            text.push_str(&format!("\n{}", offers.text(None)));
            document["offers"] = answer;
        }
    }
    Ok(Explained { text, short: format!("{short}\n"), document })
}

/// The first reason why an app waits for offers, if it does.
pub(super) fn in_short(queue: &Value, app: &str) -> Option<String> {
    let item = item(queue, app)?;
    let wait = item["delay"]["timeLeftSeconds"].as_f64().unwrap_or_default();
    if wait > 0.0 {
        return Some(format!("the next start is in {}", span(wait)));
    }
    let reason = match reasons(item).first().map(|cells| &cells[1..]) {
        Some([because, detail]) if !detail.is_empty() => format!("{because}: {detail}"),
        Some([because, ..]) => because.clone(),
        _ => "it waits for offers".to_owned(),
    };
    Some(format!("{reason} (mesos why app:{app})"))
}

/// What the scheduler still has to launch of an app.
fn item<'a>(queue: &'a Value, app: &str) -> Option<&'a Value> {
    queue["queue"].as_array()?.iter().find(|item| item["app"]["id"] == app)
}

fn answer(services: &Services, app: &Value, item: Option<&Value>) -> anyhow::Result<String> {
    let name = id(app);
    let wanted = app["instances"].as_f64().unwrap_or_default();
    let running = app["tasksRunning"].as_f64().unwrap_or_default();
    let failure = &app["lastTaskFailure"];
    let failed = failure["message"].as_str().map(|message| {
        let at = failure["timestamp"].as_str().and_then(seconds_of).unwrap_or_default();
        let host = failure["host"].as_str().unwrap_or_default();
        format!("One has failed {} ago on {host}: {message}", span(now() - at))
    });
    if let Some(item) = item {
        let missing = counted(item["count"].as_f64().unwrap_or_default(), "instance");
        let wait = item["delay"]["timeLeftSeconds"].as_f64().unwrap_or_default();
        return Ok(match failed {
            _ if wait <= 0.0 => {
                let since = item["since"].as_str().and_then(seconds_of).unwrap_or_else(now);
                format!("{name} has waited {} for offers that fit {missing}.", span(now() - since))
            }
            Some(failed) => format!("{name} starts {missing} in {}. {failed}", span(wait)),
            None => format!("{name} starts {missing} in {}.", span(wait)),
        });
    }
    let unhealthy = app["tasksUnhealthy"].as_f64().unwrap_or_default();
    if unhealthy > 0.0 {
        return Ok(format!("{name}: {} of {} fail their checks.", number(unhealthy), number(running)));
    }
    if wanted == 0.0 {
        return Ok(format!(
            "{name} is suspended: it should have no instance. `mesos apps scale {name} 1` starts one."
        ));
    }
    if running >= wanted && app["deployments"].as_array().is_none_or(Vec::is_empty) {
        return Ok(format!("{name} has all it should have: {} running.", number(running)));
    }
    let deployments = services.get("/deployments")?;
    let is_its = |it: &&Value| it["affectedApps"].as_array().is_some_and(|apps| apps.contains(&app["id"]));
    let ahead = deployments.as_array().into_iter().flatten().find(is_its).map(|deployment| {
        let actions = deployment["currentActions"].as_array().into_iter().flatten();
        actions.filter_map(|it| it["app"].as_str()).filter(|it| *it != name).collect::<Vec<_>>().join(", ")
    });
    Ok(match ahead.filter(|ahead| !ahead.is_empty()) {
        Some(ahead) => format!("{name} waits until {ahead} is ready, on which it depends."),
        None if running >= wanted => {
            format!(
                "{name} is being changed: it waits for new instances to be ready, or for old ones to end."
            )
        }
        None => {
            format!("{name}: {} of {} are running, the others are starting.", number(running), number(wanted))
        }
    })
}

/// The reasons why offers did not fit: how many agents, why, and what they had.
fn reasons(item: &Value) -> Vec<Vec<String>> {
    let mut agents: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
    for unused in item["lastUnusedOffers"].as_array().into_iter().flatten() {
        let reason = unused["reason"][0].as_str().unwrap_or_default();
        agents.entry(reason).or_default().push(&unused["offer"]);
    }
    let mut rows: Vec<_> = agents.into_iter().collect();
    rows.sort_by_key(|(reason, offers)| (std::cmp::Reverse(offers.len()), *reason));
    let row = |(reason, offers): (&str, Vec<&Value>)| {
        let (because, detail) = in_words(reason, &item["app"], &offers);
        vec![number(offers.len() as f64), because, detail]
    };
    rows.into_iter().map(row).collect()
}

/// A reason of Marathon's, and the best offer against what is needed.
fn in_words(reason: &str, app: &Value, offers: &[&Value]) -> (String, String) {
    let resource = match reason {
        "InsufficientCpus" => "cpus",
        "InsufficientMemory" => "mem",
        "InsufficientDisk" => "disk",
        "InsufficientGpus" => "gpus",
        "InsufficientPorts" => return ("no port is left that it may use".to_owned(), String::new()),
        "UnfulfilledConstraint" => {
            return ("its constraints exclude them".to_owned(), app["constraints"].to_string());
        }
        "UnfulfilledRole" | "NoCorrespondingReservationFound" => {
            return ("their resources are for other roles".to_owned(), String::new());
        }
        "AgentMaintenance" => return ("they will be away for maintenance".to_owned(), String::new()),
        other => return (other.to_owned(), String::new()),
    };
    let amount = |offer: &&Value| {
        let resources = offer["resources"].as_array().into_iter().flatten();
        let amounts =
            resources.filter(|it| it["name"] == resource).filter_map(|it| it["scalar"]["value"].as_f64());
        amounts.sum::<f64>()
    };
    let most = offers.iter().map(amount).fold(0.0, f64::max);
    let needed = app[resource].as_f64().unwrap_or_default();
    (
        format!("too little {resource}"),
        format!("it needs {}, they offer {} at most", number(needed), number(most)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_are_counted_and_compared_with_the_need() {
        let offer = |cpus: f64, reason: &str| json!({"reason": [reason], "offer": {"resources": [{"name": "cpus", "scalar": {"value": cpus}}]}});
        let offers =
            [offer(1.0, "InsufficientCpus"), offer(2.5, "InsufficientCpus"), offer(9.0, "AgentMaintenance")];
        let item = json!({"app": {"id": "/web", "cpus": 4}, "delay": {"timeLeftSeconds": 0}, "lastUnusedOffers": offers});
        assert_eq!(
            reasons(&item),
            [
                ["2", "too little cpus", "it needs 4, they offer 2.5 at most"],
                ["1", "they will be away for maintenance", ""]
            ]
        );
        let queue = json!({"queue": [item]});
        let short = "too little cpus: it needs 4, they offer 2.5 at most (mesos why app:/web)";
        assert_eq!(in_short(&queue, "/web").as_deref(), Some(short));
        assert_eq!(in_short(&queue, "/db"), None);
    }
}
