//! Explains why an agent's resources are unused.

use mesos_allocator::explain::{Explanation, Kind, Standing};
use mesos_api::v1::{AgentId, FrameworkId};

use super::{About, Reason, Suggestion, WhyResponse};
use crate::lists::ViewSnapshot;
use crate::lists::rows::agents;
use crate::lists::totals::RESOURCES;

pub(super) fn answer(id: &AgentId, explanations: &[Explanation], seen: &ViewSnapshot) -> WhyResponse {
    let agent = agents(&seen.snapshot).find(|agent| agent.has_id(id.as_str()));
    let name = agent.map(|agent| agent.host()).filter(|host| !host.is_empty()).unwrap_or(id.as_str());
    let state = agent.map_or("unknown", |agent| agent.state());
    let mut good = false;
    let mut reasons = Vec::new();
    let mut help = Vec::new();
    let mut advise = |what: String, effect: &str| {
        let advice = Suggestion { what, effect: effect.to_owned(), role: None };
        if !help.contains(&advice) {
            help.push(advice);
        }
    };
    let conditions = agent.and_then(|agent| agent.conditions());
    if conditions.is_some() {
        advise(format!("Repair {name}"), "Its agent detects the repair by itself.");
    }
    match state {
        "deactivated" | "drained" => {
            advise(format!("Reactivate {name}"), "`mesos agents reactivate` does that.")
        }
        "disconnected" | "unreachable" => {
            advise(format!("{name} connects again"), "Check its agent and its network.")
        }
        "removed" => {
            advise(format!("{name} returns with its volumes"), "If it never will, run `mesos agents gone`.")
        }
        "active" if explanations.is_empty() => advise("A framework that subscribes".to_owned(), ""),
        _ => {}
    }
    for explanation in explanations {
        let framework = seen.snapshot.frameworks.get(&FrameworkId::from(explanation.framework_id.as_str()));
        let framework = framework.map_or(&*explanation.framework_id, |framework| &framework.info.name);
        for role in &explanation.roles {
            for group in role.agents.iter().flatten() {
                good |= group.reason == Kind::WouldBeOffered;
                let is_suppressed =
                    group.reason == Kind::NotTakingTurns && matches!(role.standing, Standing::Suppressed);
                if is_suppressed || group.reason == Kind::Refused {
                    advise(format!("{framework} revives its offers"), "Only its scheduler can do that.");
                }
                // The per-agent text may name frameworks and roles that the client is not authorized to view.
                let agent = group.agents.first().filter(|_| !seen.snapshot.permissions.are_limited());
                let detail = agent.map_or(&group.text, |agent| &agent.text).clone();
                reasons.push(Reason { agents: 1, because: framework.to_owned(), detail });
            }
        }
    }
    help.extend(super::framework::help_with_unanswered_offers(seen, Some(id)));
    help.extend(super::framework::help_with_claim(seen, Some(id)));
    let free: Vec<_> = RESOURCES
        .into_iter()
        .filter_map(|name| {
            let free = agent?.free(name);
            (free > 0.0).then(|| format!("{name}:{free}"))
        })
        .collect();
    let answer = match (state, &free[..]) {
        ("active", []) => format!("Everything on {name} is used."),
        ("active", free) if explanations.is_empty() => {
            format!("{} are free on {name}, but no framework is subscribed.", free.join("; "))
        }
        ("active", free) => format!("{} are free on {name}.", free.join("; ")),
        (state, _) => {
            let reported = conditions.map(|it| format!(" It reports that {it}.")).unwrap_or_default();
            format!("{name} is {state}, so its resources are not offered.{reported}")
        }
    };
    WhyResponse {
        about: About::Agent,
        name: name.to_owned(),
        id: Some(id.to_string()),
        role: None,
        good,
        answer,
        n_agents: 1,
        reasons,
        help,
        turns: Vec::new(),
    }
}
