//! Explains whether any agent can fit a given resource demand.

use std::collections::BTreeSet;

use mesos_api::resources::{Entry, Resources};

use super::{About, Reason, Suggestion, WhyResponse};
use crate::Agent;
use crate::lists::ViewSnapshot;

pub(super) fn answer(demand: &Resources, seen: &ViewSnapshot) -> WhyResponse {
    let agents: Vec<&Agent> = seen.snapshot.agents.values().map(|agent| &**agent).collect();
    let large_enough: Vec<&Agent> =
        agents.iter().copied().filter(|agent| plain(&agent.total).contains(demand)).collect();
    // Offered resources count as free, and volumes do not, as in `AgentRow::free`.
    let has_room = |agent: &Agent, counts: fn(&Entry) -> bool| {
        let counts = |entry: &Entry| counts(entry) && !entry.is_persistent_volume();
        let free = plain(&agent.total.filter(counts)).checked_sub(&plain(&agent.total_used().filter(counts)));
        free.is_some_and(|free| free.contains(demand))
    };
    let active: Vec<&Agent> = large_enough.iter().copied().filter(|agent| agent.active).collect();
    let n_free = active.iter().filter(|agent| has_room(agent, |_| true)).count();
    let has_unreserved = || active.iter().any(|agent| has_room(agent, |entry| entry.is_allocatable_to("*")));
    let reserved =
        if n_free == 0 || has_unreserved() { "" } else { ", with resources that are reserved for a role" };
    let are = |n: usize| if n == 1 { "1 agent is".to_owned() } else { format!("{n} agents are") };
    let mut help = Vec::new();
    let answer = match (agents.len(), large_enough.len(), n_free) {
        (0, ..) => "No agent is registered.".to_owned(),
        (_, 0, _) => {
            help.push(Suggestion {
                what: "A smaller demand, or a larger agent".to_owned(),
                ..Suggestion::default()
            });
            impossible(demand, &agents)
        }
        (_, n, _) if active.is_empty() => {
            help.push(Suggestion {
                what: "Reactivate or reconnect an agent".to_owned(),
                ..Suggestion::default()
            });
            format!(
                "{} large enough for {demand}, but unhealthy, deactivated, draining or disconnected.",
                are(n)
            )
        }
        (_, _, 0) => {
            help.push(Suggestion {
                what: "Add an agent, or wait for tasks to finish".to_owned(),
                ..Suggestion::default()
            });
            let large = are(active.len());
            format!("{large} large enough for {demand}, but too much is already used.")
        }
        (_, _, 1) => format!("1 agent has room for {demand}{reserved}."),
        (_, _, n) => format!("{n} agents have room for {demand}{reserved}."),
    };
    help.extend(active.iter().find_map(|agent| super::framework::help_with_claim(seen, Some(&agent.id))));
    let parts = [
        (n_free, "have room now"),
        (active.len() - n_free, "are large enough, but in use"),
        (large_enough.len() - active.len(), "are large enough, but not active"),
        (agents.len() - large_enough.len(), "are too small"),
    ];
    let reasons = parts.into_iter().filter(|(n, _)| *n > 0);
    WhyResponse {
        about: About::Demand,
        name: demand.to_string(),
        id: None,
        role: None,
        good: n_free > 0,
        answer,
        n_agents: agents.len(),
        reasons: reasons
            .map(|(agents, why)| Reason { agents, because: why.to_owned(), detail: String::new() })
            .collect(),
        help,
        turns: Vec::new(),
    }
}

/// Strips roles, reservations and volumes, to compare amounts.
fn plain(resources: &Resources) -> Resources {
    resources.iter().map(|entry| Entry::new(entry.name().clone(), entry.value().clone())).collect()
}

/// Describes the part of the demand that no agent can satisfy.
fn impossible(demand: &Resources, agents: &[&Agent]) -> String {
    let names: BTreeSet<&str> =
        agents.iter().flat_map(|agent| agent.total.iter()).map(|it| it.name().as_str()).collect();
    for entry in demand.iter() {
        let name = entry.name().as_str();
        if !names.contains(name) {
            let other = names
                .iter()
                .find(|it| it.strip_suffix('s') == Some(name) || name.strip_suffix('s') == Some(**it));
            let meant = other.map(|other| format!(" Did you mean `{other}`?")).unwrap_or_default();
            let names: Vec<_> = names.iter().copied().collect();
            return format!("No agent has a resource `{name}`.{meant} There are {}.", names.join(", "));
        }
        let of = |agent: &&&Agent| agent.total.scalar(entry.name()).to_f64();
        let largest = agents.iter().max_by(|one, other| of(one).total_cmp(&of(other)));
        if let (Some(wanted), Some(largest)) = (entry.scalar(), largest)
            && of(&largest) < wanted.to_f64()
        {
            let (has, host) = (of(&largest), &largest.info.hostname);
            return format!(
                "No agent has {name}:{}. The largest has {name}:{has}, on {host}.",
                wanted.to_f64()
            );
        }
    }
    format!("No agent has {demand} together.")
}
