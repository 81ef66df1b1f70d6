//! Why somebody gets nothing, in words: `GET /views/why?of=spark`.
//!
//! The allocator explains each agent; here that becomes an answer, the reasons with the number of agents for each, and what
//! would help.

mod agent;
mod demand;
mod framework;

use std::collections::BTreeMap;

use allocator::Allocator;
use allocator::explain::{Explanation, Page, Question};
use api::resources::Resources;
use api::v1::{AgentId, FrameworkId};
use libprocess::http::StatusCode;
use libprocess::{Time, quoted};
use serde::Serialize;

use super::Seen;
use super::rows::agents;
use super::value::{Row as _, Value};

/// Frameworks that are asked about one agent.
const FRAMEWORKS_MAX: usize = 50;
/// The longest list of candidates in an error.
const CANDIDATES_MAX: usize = 5;

/// Who or what the question is about.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Subject {
    Framework {
        id: FrameworkId,
        role: Option<String>,
        agent: Option<AgentId>,
    },
    Agent(AgentId),
    /// Resources that a task needs.
    Demand(Resources),
}

#[derive(Debug, Serialize, PartialEq)]
pub(crate) struct Answer {
    /// `framework`, `agent` or `demand`.
    about: &'static str,
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<String>,
    /// Whether somebody is offered something.
    good: bool,
    answer: String,
    n_agents: usize,
    reasons: Vec<Reason>,
    help: Vec<Help>,
    /// Roles that take turns, in their order.
    turns: Vec<Turn>,
}

/// The agents with one reason; or, about one agent, a framework.
#[derive(Debug, Serialize, PartialEq)]
struct Reason {
    agents: usize,
    because: String,
    detail: String,
}

#[derive(Debug, Default, Serialize, PartialEq)]
struct Help {
    what: String,
    effect: String,
    /// The role whose weight or quota is to be changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<String>,
}

#[derive(Debug, Serialize, PartialEq)]
struct Turn {
    role: String,
    share: f64,
    weight: f64,
    /// `share / weight`. The smallest is first.
    weighted: f64,
}

type Refused = (StatusCode, String);

impl Subject {
    /// Finds out what the parameters mean: `of` is a framework, `role:NAME`, an agent, or resources. `on` is an agent.
    pub(crate) fn find(parameters: &BTreeMap<String, String>, seen: &Seen) -> Result<Subject, Refused> {
        let of = parameters.get("of").map_or("", |of| of.trim());
        if of.is_empty() {
            let why = "say of whom: ?of=FRAMEWORK, ?of=role:NAME, ?of=AGENT or ?of=cpus:4;mem:1024";
            return Err((StatusCode::BAD_REQUEST, why.to_owned()));
        }
        let on = parameters.get("on").filter(|on| !on.is_empty());
        let on = on.map(|on| one_of("agent", on, agents_named(on, seen))).transpose()?;
        if let Some(role) = of.strip_prefix("role:") {
            let below = format!("{role}/");
            let in_role = |it: &String| it == role || it.starts_with(&below);
            let found = seen.snapshot.frameworks.values().find_map(|framework| {
                let role = framework.roles().into_iter().find(in_role)?;
                Some(Subject::Framework { id: framework.id.clone(), role: Some(role), agent: on.clone() })
            });
            let why = || {
                format!(
                    "no framework is subscribed to role `{}`, so nobody is offered its resources",
                    quoted(role)
                )
            };
            return found.ok_or_else(|| (StatusCode::NOT_FOUND, why()));
        }
        let frameworks = frameworks_named(of, seen);
        if !frameworks.is_empty() {
            let id = one_of("framework", of, frameworks)?;
            return Ok(Subject::Framework { id, role: parameters.get("role").cloned(), agent: on });
        }
        let agents = agents_named(of, seen);
        if !agents.is_empty() {
            return one_of("agent", of, agents).map(Subject::Agent);
        }
        if of.contains(':') {
            return match Resources::parse(of, "*") {
                Ok(demand) => Ok(Subject::Demand(demand)),
                Err(error) => Err((
                    StatusCode::BAD_REQUEST,
                    format!("`{}` is no list of resources: {error}", quoted(of)),
                )),
            };
        }
        let why = format!(
            "no framework or agent is called `{}`; `mesos frameworks` and `mesos agents` list them",
            quoted(of)
        );
        Err((StatusCode::NOT_FOUND, why))
    }

    /// Asks the allocator.
    pub(crate) fn ask(
        &self,
        allocator: &Allocator,
        frameworks: &[FrameworkId],
        now: Time,
    ) -> Vec<Explanation> {
        let page = Page { limit: Page::LIMIT_MAX, offset: 0 };
        let explain = |id: &FrameworkId, agent: Option<&AgentId>, role: Option<&str>| {
            allocator.explain(now, id, &Question { agent, role, page }).ok()
        };
        match self {
            Subject::Framework { id, role, agent } => {
                explain(id, agent.as_ref(), role.as_deref()).into_iter().collect()
            }
            Subject::Agent(agent) => {
                let frameworks = frameworks.iter().take(FRAMEWORKS_MAX);
                frameworks.filter_map(|id| explain(id, Some(agent), None)).collect()
            }
            Subject::Demand(_) => Vec::new(),
        }
    }

    pub(crate) fn answer(&self, explanations: &[Explanation], seen: &Seen) -> Result<Answer, Refused> {
        match self {
            Subject::Framework { id, .. } => match explanations {
                [explanation] => Ok(framework::answer(id, explanation, seen)),
                _ => Err((
                    StatusCode::NOT_FOUND,
                    "this framework is not in that role, or has just ended".to_owned(),
                )),
            },
            Subject::Agent(id) => Ok(agent::answer(id, explanations, seen)),
            Subject::Demand(demand) => Ok(demand::answer(demand, seen)),
        }
    }
}

/// The only one of the found ids.
fn one_of<T: Clone + ToString>(what: &str, name: &str, found: Vec<T>) -> Result<T, Refused> {
    match &found[..] {
        [one] => Ok(one.clone()),
        [] => Err((
            StatusCode::NOT_FOUND,
            format!("no {what} is called `{}`; `mesos {what}s` lists them", quoted(name)),
        )),
        many => {
            let ids: Vec<_> = many.iter().take(CANDIDATES_MAX).map(T::to_string).collect();
            let why = format!(
                "{} {what}s are called `{}`; name one by its id: {}",
                many.len(),
                quoted(name),
                ids.join(", ")
            );
            Err((StatusCode::BAD_REQUEST, why))
        }
    }
}

/// An id matches as a whole, by its beginning, or by its end after a `-`.
fn is_id(id: &str, name: &str) -> bool {
    id == name
        || name.len() > 3 && id.starts_with(name)
        || id.strip_suffix(name).is_some_and(|head| head.ends_with('-'))
}

fn frameworks_named(name: &str, seen: &Seen) -> Vec<FrameworkId> {
    let all = || seen.snapshot.frameworks.values();
    let named: Vec<_> =
        all().filter(|it| it.info.name.eq_ignore_ascii_case(name)).map(|it| it.id.clone()).collect();
    if !named.is_empty() {
        return named;
    }
    all().filter(|it| is_id(it.id.as_str(), name)).map(|it| it.id.clone()).collect()
}

fn agents_named(name: &str, seen: &Seen) -> Vec<AgentId> {
    let id = |agent: super::rows::AgentRow<'_>| match agent.value("id") {
        Value::Text(id) => AgentId::from(&*id),
        _ => AgentId::default(),
    };
    let named: Vec<_> =
        agents(&seen.snapshot).filter(|it| it.host().eq_ignore_ascii_case(name)).map(id).collect();
    if !named.is_empty() {
        return named;
    }
    agents(&seen.snapshot).map(id).filter(|id| is_id(id.as_str(), name)).collect()
}

/// Amounts as people write them: `cpus:4; mem:1024`.
fn amounts<'a>(amounts: impl IntoIterator<Item = (&'a String, &'a f64)>) -> String {
    let texts: Vec<_> = amounts.into_iter().map(|(name, amount)| format!("{name}:{amount}")).collect();
    texts.join("; ")
}

/// `55 s`, `4 min`, `3 h`.
fn span(secs: f64) -> String {
    match secs {
        ..1.0 => "less than a second".to_owned(),
        ..90.0 => format!("{secs:.0} s"),
        ..5400.0 => format!("{:.0} min", secs / 60.0),
        _ => format!("{:.0} h", secs / 3600.0),
    }
}
