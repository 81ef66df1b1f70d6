//! `GET /views/why?of=spark`: explains why a framework gets no offers, an agent is unused, or a demand does
//! not fit.
//!
//! The allocator gives a reason per agent. This module condenses those into a headline, the reasons with an
//! agent count each, and suggested remedies.

mod agent;
mod demand;
mod framework;

use std::collections::BTreeMap;

use libprocess::http::StatusCode;
use libprocess::{Time, quoted};
use mesos_allocator::Allocator;
use mesos_allocator::explain::{ExplainQuery, Explanation, Page};
use mesos_api::resources::{ParseError, Resources};
use mesos_api::v1::{AgentId, FrameworkId};
use mesos_api::views::why::{About, Reason, RoleShare, Suggestion, WhyResponse};
use mesos_auth::Action;

use super::ViewSnapshot;
use super::rows::agents;

/// Maximum number of frameworks examined when explaining one agent.
const FRAMEWORKS_MAX: usize = 50;
/// Maximum number of candidates listed in an ambiguity error.
const CANDIDATES_MAX: usize = 5;

/// The subject of the question.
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

/// Why a `/views/why` request has no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WhyError {
    #[error("specify a subject: ?of=FRAMEWORK, ?of=role:NAME, ?of=AGENT or ?of=cpus:4;mem:1024")]
    MissingSubject,
    #[error("no framework is subscribed to role `{}`, so its resources are not offered", quoted(.role))]
    NoFrameworkInRole { role: String },
    #[error("`{}` is not a valid resource list: {source}", quoted(.text))]
    InvalidResources { text: String, source: ParseError },
    #[error("no framework or agent is called `{}`; `mesos frameworks` and `mesos agents` list them", quoted(.name))]
    UnknownSubject { name: String },
    #[error("the framework `{}` has ended, and gets no offers; `mesos tasks` lists its tasks", quoted(.name))]
    FrameworkEnded { name: String },
    #[error("this framework is not in that role, or has just been removed")]
    NotInRole,
    /// `kind` is `agent` or `framework`.
    #[error("no {kind} is called `{}`; `mesos {kind}s` lists them", quoted(.name))]
    NotFound { kind: &'static str, name: String },
    /// `ids` holds the first few of the `count` matches.
    #[error("{count} {kind}s are called `{}`; name one by its id: {}", quoted(.name), .ids.join(", "))]
    Ambiguous { kind: &'static str, name: String, count: usize, ids: Vec<String> },
}

impl WhyError {
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::MissingSubject | Self::InvalidResources { .. } | Self::Ambiguous { .. } => {
                StatusCode::BAD_REQUEST
            }
            Self::NoFrameworkInRole { .. }
            | Self::UnknownSubject { .. }
            | Self::FrameworkEnded { .. }
            | Self::NotInRole
            | Self::NotFound { .. } => StatusCode::NOT_FOUND,
        }
    }
}

impl Subject {
    /// Resolves the query parameters: `of` is a framework, `role:NAME`, an agent, or resources; `on` is an
    /// agent.
    pub(crate) fn find(
        parameters: &BTreeMap<String, String>,
        seen: &ViewSnapshot,
    ) -> Result<Subject, WhyError> {
        let of = parameters.get("of").map_or("", |of| of.trim());
        if of.is_empty() {
            return Err(WhyError::MissingSubject);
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
            return found.ok_or_else(|| WhyError::NoFrameworkInRole { role: role.to_owned() });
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
                Err(source) => Err(WhyError::InvalidResources { text: of.to_owned(), source }),
            };
        }
        let mut ended = seen.snapshot.completed.iter();
        if ended.any(|it| it.info.name.eq_ignore_ascii_case(of) || is_id(it.id.as_str(), of)) {
            return Err(WhyError::FrameworkEnded { name: of.to_owned() });
        }
        Err(WhyError::UnknownSubject { name: of.to_owned() })
    }

    /// Collects the allocator's explanations for this subject.
    pub(crate) fn ask(
        &self,
        allocator: &Allocator,
        frameworks: &[FrameworkId],
        now: Time,
    ) -> Vec<Explanation> {
        let page = Page { limit: Page::LIMIT_MAX, offset: 0 };
        let explain = |id: &FrameworkId, agent: Option<&AgentId>, role: Option<&str>| {
            allocator.explain(now, id, &ExplainQuery { agent, role, page }).ok()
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

    pub(crate) fn answer(
        &self,
        mut explanations: Vec<Explanation>,
        seen: &ViewSnapshot,
    ) -> Result<WhyResponse, WhyError> {
        // A framework may also serve other teams.
        explanations.retain_mut(|explanation| {
            let framework =
                seen.snapshot.frameworks.get(&FrameworkId::from(explanation.framework_id.as_str()));
            let user = framework.map(|it| it.info.user.as_str());
            let had_roles = !explanation.roles.is_empty();
            explanation.roles.retain(|it| {
                seen.snapshot.permissions.allow_owned(Action::ViewFramework, user, Some(&it.role))
            });
            !had_roles || !explanation.roles.is_empty()
        });
        let explanations = &explanations[..];
        match self {
            Subject::Framework { id, .. } => match explanations {
                [explanation] => Ok(framework::answer(id, explanation, seen)),
                _ => Err(WhyError::NotInRole),
            },
            Subject::Agent(id) => Ok(agent::answer(id, explanations, seen)),
            Subject::Demand(demand) => Ok(demand::answer(demand, seen)),
        }
    }
}

/// Returns the only match, or an error if there is none or the name is ambiguous.
fn one_of<T: Clone + ToString>(kind: &'static str, name: &str, found: Vec<T>) -> Result<T, WhyError> {
    match &found[..] {
        [one] => Ok(one.clone()),
        [] => Err(WhyError::NotFound { kind, name: name.to_owned() }),
        many => {
            let ids = many.iter().take(CANDIDATES_MAX).map(T::to_string).collect();
            Err(WhyError::Ambiguous { kind, name: name.to_owned(), count: many.len(), ids })
        }
    }
}

/// Whether `name` is the whole ID, a prefix of it, or its suffix after a `-`.
fn is_id(id: &str, name: &str) -> bool {
    id == name
        || name.len() > 3 && id.starts_with(name)
        || id.strip_suffix(name).is_some_and(|head| head.ends_with('-'))
}

fn frameworks_named(name: &str, seen: &ViewSnapshot) -> Vec<FrameworkId> {
    let all = || seen.snapshot.frameworks.values();
    let named: Vec<_> =
        all().filter(|it| it.info.name.eq_ignore_ascii_case(name)).map(|it| it.id.clone()).collect();
    if !named.is_empty() {
        return named;
    }
    all().filter(|it| is_id(it.id.as_str(), name)).map(|it| it.id.clone()).collect()
}

fn agents_named(name: &str, seen: &ViewSnapshot) -> Vec<AgentId> {
    let named: Vec<_> = agents(&seen.snapshot)
        .filter(|it| it.host().eq_ignore_ascii_case(name))
        .map(|it| AgentId::from(it.id()))
        .collect();
    if !named.is_empty() {
        return named;
    }
    agents(&seen.snapshot).filter(|it| is_id(it.id(), name)).map(|it| AgentId::from(it.id())).collect()
}

/// Formats amounts as `cpus:4; mem:1024`.
fn amounts<'a>(amounts: impl IntoIterator<Item = (&'a String, &'a f64)>) -> String {
    let texts: Vec<_> = amounts.into_iter().map(|(name, amount)| format!("{name}:{amount}")).collect();
    texts.join("; ")
}

/// Formats a duration as `55 s`, `4 min` or `3 h`.
fn span(secs: f64) -> String {
    match secs {
        ..1.0 => "less than a second".to_owned(),
        ..90.0 => format!("{secs:.0} s"),
        ..5400.0 => format!("{:.0} min", secs / 60.0),
        _ => format!("{:.0} h", secs / 3600.0),
    }
}
