//! Explains why a framework receives no offers.

use std::collections::BTreeMap;

use mesos_allocator::explain::{
    Cycles, Explanation, Group, Kind, Reason as Detail, RoleExplanation, RoleTree, Standing,
};
use mesos_api::roles::{ancestors, is_below, lineage};
use mesos_api::v1::{AgentId, FrameworkId};
use mesos_auth::Action;

use super::{About, Reason, RoleShare, Suggestion, WhyResponse, amounts, span};
use crate::Framework;
use crate::lists::ViewSnapshot;
use crate::lists::rows::agents;
use crate::lists::unanswered::unanswered_offers;

/// Maximum number of names listed in one sentence.
const NAMES_MAX: usize = 3;

pub(super) fn answer(id: &FrameworkId, explanation: &Explanation, seen: &ViewSnapshot) -> WhyResponse {
    let framework = seen.snapshot.frameworks.get(id).map(|framework| &**framework);
    let name = framework.map_or(id.as_str(), |framework| &framework.info.name);
    // The role in which the framework is closest to receiving an offer.
    let role = explanation
        .roles
        .iter()
        .max_by_key(|role| (count(role, Kind::WouldBeOffered), role.standing == Standing::Active));
    let groups = role.and_then(|role| role.agents.as_deref()).unwrap_or_default();
    let (good, answer) = headline(name, explanation, role);
    WhyResponse {
        about: About::Framework,
        name: name.to_owned(),
        id: Some(id.to_string()),
        role: role.map(|role| role.role.clone()),
        good,
        answer,
        n_agents: groups.iter().map(|group| group.count).sum(),
        reasons: groups.iter().map(|group| reason(name, group, seen)).collect(),
        help: role.map(|role| help(name, role, framework, seen)).unwrap_or_default(),
        turns: drf_order(&seen.roles),
    }
}

fn count(role: &RoleExplanation, kind: Kind) -> usize {
    role.agents.iter().flatten().filter(|group| group.reason == kind).map(|group| group.count).sum()
}

fn headline(name: &str, explanation: &Explanation, role: Option<&RoleExplanation>) -> (bool, String) {
    let Some(role) = role else { return (false, format!("{name} is in no role, and is offered nothing.")) };
    if explanation.cycles != Cycles::Running {
        return (false, explanation.cycles_text.clone());
    }
    let in_role = if role.role == "*" { String::new() } else { format!(", in role {},", role.role) };
    let nothing = match role.standing {
        Standing::Active => "",
        Standing::NotSubscribed => "it is not subscribed to this role any more",
        Standing::FrameworkInactive => "it is disconnected or deactivated",
        Standing::Suppressed => "it suppressed its offers",
        Standing::Parked => "the limits of the role are reached",
    };
    if !nothing.is_empty() {
        return (false, format!("{name}{in_role} is offered nothing: {nothing}."));
    }
    let free = role.agents.iter().flatten().find(|group| group.reason == Kind::WouldBeOffered);
    if let Some(free) = free {
        let others_first = free
            .agents
            .iter()
            .filter(|it| matches!(&it.reason, Detail::WouldBeOffered { before: Some(_), .. }))
            .count();
        let agents = if free.count == 1 { "1 agent".to_owned() } else { format!("{} agents", free.count) };
        return match free.count - others_first.min(free.count) {
            0 => (
                false,
                format!(
                    "{name}{in_role} is waiting for {agents}: other frameworks come first, by priority or in DRF order."
                ),
            ),
            _ => (true, format!("{name}{in_role} will be offered {agents} in the next cycle.")),
        };
    }
    let next = filter_expiry_range(role.agents.as_deref().unwrap_or_default()).map(|(first, _)| first);
    let next = next.map(|secs| format!(" Its next chance comes in {}.", span(secs))).unwrap_or_default();
    (false, format!("{name}{in_role} will be offered nothing in the next cycle.{next}"))
}

/// Seconds until the first and the last offer filter expire.
fn filter_expiry_range(groups: &[Group]) -> Option<(f64, f64)> {
    let details = groups.iter().flat_map(|group| &group.agents);
    let left = details.filter_map(|it| match &it.reason {
        Detail::Refused { seconds_left, .. } => Some(*seconds_left),
        _ => None,
    });
    left.fold(None, |range, secs| {
        let (first, last) = range.unwrap_or((secs, secs));
        Some((secs.min(first), secs.max(last)))
    })
}

fn reason(name: &str, group: &Group, seen: &ViewSnapshot) -> Reason {
    let first = group.agents.first();
    let (because, detail) = match group.reason {
        Kind::WouldBeOffered => ("free".to_owned(), largest(group)),
        Kind::NotTakingTurns => (format!("free, but {name} is not eligible for offers"), largest(group)),
        Kind::Holds => (format!("{name} holds everything"), String::new()),
        Kind::NothingLeft => ("others hold everything".to_owned(), holders(group, seen)),
        Kind::AgentInactive => ("the agents are inactive".to_owned(), inactive(group, seen)),
        Kind::Refused => {
            let detail = filter_expiry_range(std::slice::from_ref(group)).map(|(first, last)| {
                match last - first < 1.0 {
                    true => format!("its offer filters expire in {}", span(last)),
                    false => format!(
                        "the first offer filter expires in {}, the last in {}",
                        span(first),
                        span(last)
                    ),
                }
            });
            (format!("{name} declined the free resources"), detail.unwrap_or_default())
        }
        Kind::HeldBack | Kind::OverLimit => {
            let quota = first.map(|it| &it.reason);
            let Some(Detail::Quota { limits, missing, .. }) = quota else {
                return Reason { agents: group.count, because: group.text.clone(), detail: String::new() };
            };
            match (missing.first(), limits) {
                (Some(missing), _) if !sees_role(&missing.role, seen) => {
                    ("what is left is held back for another role".to_owned(), String::new())
                }
                (Some(missing), _) => (
                    format!("what is left is held back for role {}", missing.role),
                    format!("{} are missing from its guarantee", amounts(&missing.amounts)),
                ),
                (None, Some(spent)) => (
                    format!("role {} is at its limit", spent.role),
                    format!("it may have {} and has {}", amounts(&spent.limits), amounts(&spent.consumed)),
                ),
                (None, None) => (group.text.clone(), String::new()),
            }
        }
        // The available resources may include the reservations and volumes of hidden roles.
        _ if !seen.snapshot.permissions.allow(Action::ViewRole, None) => (group.text.clone(), String::new()),
        _ => (
            group.text.clone(),
            first.map(|it| format!("{} on {}", it.available, it.hostname)).unwrap_or_default(),
        ),
    };
    Reason { agents: group.count, because, detail }
}

fn largest(group: &Group) -> String {
    let Some(first) = group.agents.first() else { return String::new() };
    let offer = match &first.reason {
        Detail::WouldBeOffered { offer, .. } | Detail::NotTakingTurns { offer, .. } => offer,
        _ => &first.available,
    };
    format!("{offer} on {}", first.hostname)
}

fn sees_role(role: &str, seen: &ViewSnapshot) -> bool {
    seen.snapshot.permissions.allow(Action::ViewRole, Some(role))
}

/// Lists the frameworks that hold resources on the group's agents: `marathon on 31, trino on 24`.
fn holders(group: &Group, seen: &ViewSnapshot) -> String {
    let mut names: BTreeMap<&str, usize> = BTreeMap::new();
    for it in &group.agents {
        let Some(agent) = seen.snapshot.agents.get(&AgentId::from(it.agent_id.as_str())) else { continue };
        let offers =
            agent.offers.iter().filter_map(|id| seen.snapshot.offers.get(id)).map(|it| it.framework_id());
        for id in agent.used.keys().chain(offers) {
            let framework = seen.snapshot.frameworks.get(id);
            let unknown = if seen.snapshot.permissions.are_limited() { "others" } else { id.as_str() };
            *names.entry(framework.map_or(unknown, |it| &it.info.name)).or_default() += 1;
        }
    }
    let mut names: Vec<_> = names.into_iter().collect();
    names.sort_by_key(|(_, n)| std::cmp::Reverse(*n));
    let names = names.iter().take(NAMES_MAX).map(|(name, n)| format!("{name} on {n}"));
    names.collect::<Vec<_>>().join(", ")
}

/// Lists the states of the group's inactive agents: `a72 is draining, a95 is deactivated`.
fn inactive(group: &Group, seen: &ViewSnapshot) -> String {
    let of = |id: &str| agents(&seen.snapshot).find(|agent| agent.has_id(id));
    let told = group
        .agents
        .iter()
        .take(NAMES_MAX)
        .filter_map(|it| Some(format!("{} is {}", it.hostname, of(&it.agent_id)?.state())));
    told.collect::<Vec<_>>().join(", ")
}

/// Names the frameworks that sit on offers of `agent`, or of any agent.
pub(super) fn help_with_unanswered_offers(seen: &ViewSnapshot, agent: Option<&AgentId>) -> Vec<Suggestion> {
    let held = unanswered_offers(seen, agent).into_iter().take(NAMES_MAX);
    held.map(|held| Suggestion {
        what: format!("{} answers its offers", held.framework.info.name),
        effect: format!(
            "It has held an offer for {}. The master's --offer_timeout limits that.",
            span(seen.now - held.since)
        ),
        role: None,
    })
    .collect()
}

/// The allocator's explanation does not know the batch queue's claim. `agent` defaults to all agents.
pub(super) fn help_with_claim(seen: &ViewSnapshot, agent: Option<&AgentId>) -> Option<Suggestion> {
    let claimed = seen.snapshot.contested.iter().find(|id| agent.is_none_or(|it| it == *id))?;
    let host = &seen.snapshot.agent_info(claimed)?.hostname;
    Some(Suggestion {
        what: "The first waiting batch job starts, or is held or cancelled".to_owned(),
        effect: format!(
            "Until then, its reservation on {host} is not offered to other frameworks. See `mesos ps`."
        ),
        role: None,
    })
}

fn help(
    name: &str,
    role: &RoleExplanation,
    framework: Option<&Framework>,
    seen: &ViewSnapshot,
) -> Vec<Suggestion> {
    let mut help = help_with_unanswered_offers(seen, None);
    help.extend(help_with_claim(seen, None));
    let mut add_for = |role: Option<&str>, what: String, effect: String| {
        if !help.iter().any(|it: &Suggestion| it.what == what) {
            help.push(Suggestion { what, effect, role: role.map(str::to_owned) });
        }
    };
    match role.standing {
        Standing::Suppressed => add_for(
            None,
            format!("{name} revives its offers"),
            format!("It suppressed offers for role {}. Only its scheduler can do that.", role.role),
        ),
        Standing::FrameworkInactive => {
            add_for(
                None,
                format!("{name} connects again"),
                "Its scheduler has to subscribe with its id.".to_owned(),
            );
        }
        Standing::NotSubscribed => {
            add_for(
                None,
                format!("{name} subscribes to role {}", role.role),
                "Its scheduler sets its roles.".to_owned(),
            );
        }
        Standing::Active | Standing::Parked => {}
    }
    for group in role.agents.iter().flatten() {
        let n = group.count;
        let quota = group.agents.first().map(|it| &it.reason);
        match group.reason {
            Kind::Refused => add_for(
                None,
                format!("{name} revives its offers"),
                format!(
                    "Clears its {n} offer filters. Only its scheduler can do that. If it declined because the offers are too small for \
                     its tasks, it needs larger agents or smaller tasks instead; `mesos agents` shows what each agent has."
                ),
            ),
            Kind::HeldBack | Kind::OverLimit => {
                let Some(Detail::Quota { missing, limits, .. }) = quota else { continue };
                if let Some(missing) = missing.first().filter(|missing| sees_role(&missing.role, seen)) {
                    add_for(
                        Some(&missing.role),
                        format!("A lower guarantee for role {}", missing.role),
                        format!("{} are held back for it.", amounts(&missing.amounts)),
                    );
                } else if let Some(spent) = limits {
                    add_for(
                        Some(&spent.role),
                        format!("A higher limit for role {}", spent.role),
                        format!(
                            "It may have {} and has {}.",
                            amounts(&spent.limits),
                            amounts(&spent.consumed)
                        ),
                    );
                }
            }
            Kind::NeedsGpuResources => {
                add_for(
                    None,
                    "The capability GPU_RESOURCES".to_owned(),
                    format!("{name} must declare it when it subscribes."),
                );
            }
            Kind::NeedsRegionAware => {
                add_for(
                    None,
                    "The capability REGION_AWARE".to_owned(),
                    format!("{name} must declare it when it subscribes."),
                );
            }
            Kind::NotWhitelisted => {
                add_for(
                    None,
                    "More hosts on the whitelist".to_owned(),
                    format!("{n} agents are not in the --whitelist file."),
                );
            }
            Kind::ExcludedByConstraints => {
                add_for(
                    None,
                    "Other offer constraints".to_owned(),
                    format!("The constraints of {name} exclude {n} agents."),
                );
            }
            Kind::NothingLeft => {
                if let Some(weight) = weight_to_be_first(&role.role, seen) {
                    let effect = "The role is then first in DRF order when resources become free.".to_owned();
                    let role = top(&role.role);
                    add_for(Some(role), format!("A weight of {weight} for role {role}"), effect);
                }
                add_for(
                    None,
                    "Add an agent, or wait for tasks to finish".to_owned(),
                    format!("Others hold everything on {n} agents."),
                );
            }
            _ => {}
        }
    }
    // A role may also have declined the little that a higher priority has left.
    if count(role, Kind::NothingLeft) + count(role, Kind::Refused) > 0 {
        help.splice(..0, help_with_priority(&role.role, seen));
    }
    if framework.is_some_and(|it| it.offers.is_empty())
        && help.is_empty()
        && count(role, Kind::WouldBeOffered) == 0
    {
        let effect = "No agent is left for it.".to_owned();
        help.push(Suggestion { what: "Another agent".to_owned(), effect, role: None });
    }
    help
}

fn top(role: &str) -> &str {
    role.split('/').next().unwrap_or(role)
}

/// The top-level roles with active frameworks, by descending priority, and then in DRF order (lowest weighted share first).
fn drf_order(roles: &RoleTree) -> Vec<RoleShare> {
    let top = roles.roles.iter().filter(|it| !it.name.contains('/') && is_active(&it.name, roles));
    let mut turns: Vec<_> = top
        .map(|it| RoleShare {
            role: it.name.clone(),
            share: it.share,
            weight: it.weight,
            priority: it.priority,
            weighted: it.weighted_share,
        })
        .collect();
    turns.sort_by(|a, b| {
        b.priority.cmp(&a.priority).then(a.weighted.total_cmp(&b.weighted)).then_with(|| a.role.cmp(&b.role))
    });
    turns
}

/// Returns whether the role or a descendant has an active framework.
fn is_active(role: &str, roles: &RoleTree) -> bool {
    roles.roles.iter().any(|it| (it.name == role || is_below(&it.name, role)) && it.frameworks.active > 0)
}

/// Finds each level of the role's path at which a sibling has a higher priority. The client may not be allowed to view that sibling.
fn help_with_priority(role: &str, seen: &ViewSnapshot) -> impl Iterator<Item = Suggestion> {
    let all = &seen.all_roles;
    lineage(role).filter_map(move |own| {
        let priority = all.roles.iter().find(|it| it.name == own)?.priority;
        let siblings = all.roles.iter().filter(|it| ancestors(&it.name).next() == ancestors(own).next());
        let ahead = siblings.filter(|it| it.priority > priority && is_active(&it.name, all));
        let first = ahead.max_by_key(|it| it.priority)?;
        let who = if sees_role(&first.name, seen) {
            format!("Role {}", first.name)
        } else {
            "Another role".to_owned()
        };
        Some(Suggestion {
            what: format!("A priority of {} for role {own}", first.priority),
            effect: format!("{who} has that priority, and is offered free resources first."),
            role: None,
        })
    })
}

/// The weight that would put the role first in DRF order. `None` if it is already first or no practical
/// weight would do.
fn weight_to_be_first(role: &str, seen: &ViewSnapshot) -> Option<f64> {
    let turns = drf_order(&seen.roles);
    let own = turns.iter().find(|turn| turn.role == top(role))?;
    let first = turns
        .first()
        .filter(|first| first.role != own.role && first.priority == own.priority && first.weighted > 0.0)?;
    let weight = (own.share / first.weighted).floor() + 1.0;
    (weight > own.weight && weight < 1000.0).then_some(weight)
}
