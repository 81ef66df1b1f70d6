//! Explains why a framework is or is not offered an agent.
//!
//! An explanation runs the cycle's own decision functions on the current state. It therefore always agrees
//! with them, and cycles need not record anything.
//!
//! **Cost.** One check per agent and role, up to [`PAIRS_MAX`] in total, although the first role is always
//! checked on every agent. At most [`DETAILS_MAX`] agents are listed in detail.

#![allow(missing_docs)] // Most fields are named for what they hold, and the reasons have texts.

mod constraints;
mod format;
mod http;
mod order;
mod reason;
mod roles;
mod verdict;

use std::collections::BTreeMap;

pub use constraints::{ConstraintsDebug, ExcludedAgents};
pub use format::Numbers;
use format::numbers;
use mesos_api::v1::{AgentId, FrameworkId};
use order::SortOrder;
pub use order::{Level, SortPosition};
pub use reason::{CompetingFramework, Kind, OfferedOrUsed, QuotaUsage, Reason, UnsatisfiedGuarantee};
pub use roles::{FrameworkCounts, QuotaView, RoleTree, RoleView};
use serde::Serialize;

use crate::events::Result;
use crate::tables::keys::{AgentKey, ClientKey, FrameworkKey};
use crate::{Allocator, AllocatorError, Time};

/// Maximum number of roles in one explanation. Request further roles by name.
pub const ROLES_MAX: usize = 100;
/// Maximum number of (role, agent) checks per explanation. The first role is always checked on all agents.
pub const PAIRS_MAX: usize = 100_000;
/// Maximum number of agents listed in detail in one explanation.
pub const DETAILS_MAX: usize = 5_000;

/// Pagination parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Page {
    /// How many entries to list, at most [`Page::LIMIT_MAX`].
    pub limit: usize,
    /// How many entries to skip.
    pub offset: usize,
}

impl Page {
    /// Maximum number of entries per page.
    pub const LIMIT_MAX: usize = 1000;

    fn limit(self) -> usize {
        self.limit.min(Page::LIMIT_MAX)
    }
}

impl Default for Page {
    /// Returns the first 100 entries.
    fn default() -> Page {
        Page { limit: 100, offset: 0 }
    }
}

/// Selects what to explain about a framework.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExplainQuery<'q> {
    /// Only this agent; `None` means all.
    pub agent: Option<&'q AgentId>,
    /// Only this role; `None` means all roles of the framework.
    pub role: Option<&'q str>,
    /// Which agents to list for each reason.
    pub page: Page,
}

/// The result of [`Allocator::explain`].
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Explanation {
    pub framework_id: String,
    /// The time of the explanation, in seconds since the Unix epoch.
    pub time: f64,
    pub cycles: Cycles,
    /// A human-readable form of `cycles`.
    pub cycles_text: String,
    /// The total number of agents.
    pub n_agents: usize,
    /// The number of roles that the framework is subscribed to or holds resources in.
    pub n_roles: usize,
    /// Which agents are listed for each reason.
    pub page: Page,
    pub roles: Vec<RoleExplanation>,
}

impl Explanation {
    /// Converts the times from the allocator's monotonic clock to the wall clock.
    fn dated(mut self, wall_time: Time) -> Explanation {
        self.time = wall_time.as_secs_f64();
        let groups = self.roles.iter_mut().flat_map(|role| role.agents.iter_mut().flatten());
        for agent in groups.flat_map(|group| &mut group.agents) {
            if let Reason::Refused { until, seconds_left, .. } = &mut agent.reason {
                *until = self.time + *seconds_left;
            }
        }
        self
    }
}

/// Whether allocation cycles are running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub enum Cycles {
    /// Cycles run after events and at every allocation interval.
    Running,
    /// The master paused allocation.
    Paused,
    /// Allocation is suspended until agents reregister after a master failover.
    Recovering {
        /// The number of agents to wait for.
        expected: usize,
    },
}

/// The explanation for one role of a framework.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RoleExplanation {
    pub role: String,
    pub standing: Standing,
    /// A human-readable form of `standing` and `turn`.
    pub text: String,
    /// The sort position at each level of the role tree, then among the role's frameworks.
    pub turn: SortPosition,
    /// The resources offered to or used by the framework in this role on all agents, including reservations.
    pub held: Numbers,
    /// The number of agents on which the framework has an offer filter.
    pub n_refused_agents: usize,
    /// All agents, grouped by reason. `None` if the check budget was exhausted; request this role alone to
    /// see them.
    pub agents: Option<Vec<Group>>,
}

/// Whether a framework is eligible for offers in a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    Active,
    /// The framework is not subscribed to this role, but still holds resources in it.
    NotSubscribed,
    /// The framework is disconnected or deactivated.
    FrameworkInactive,
    Suppressed,
    /// The role's quota limits leave too little for an offer.
    Parked,
}

impl Standing {
    fn text(self) -> &'static str {
        match self {
            Standing::Active => "is eligible for offers in every cycle",
            Standing::NotSubscribed => "is not subscribed to this role, but still holds resources in it",
            Standing::FrameworkInactive => {
                "is disconnected or deactivated, and gets no offers until it is reactivated"
            }
            Standing::Suppressed => "suppressed offers for this role, and gets none until it revives them",
            Standing::Parked => {
                "gets no offers, as the limits of the role leave less than the minimum amounts of an offer"
            }
        }
    }
}

/// The agents that share one reason.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Group {
    pub reason: Kind,
    /// A human-readable form of `reason`.
    pub text: String,
    /// The number of agents with this reason.
    pub count: usize,
    /// The agents on the requested page, sorted by ID.
    pub agents: Vec<AgentExplanation>,
}

/// Why one agent is or is not offered to a framework in a role.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct AgentExplanation {
    pub agent_id: String,
    pub hostname: String,
    #[serde(flatten)]
    pub reason: Reason,
    /// A human-readable form of `reason`.
    pub text: String,
    /// The agent's available resources.
    pub available: String,
    /// The agent's resources that are offered to or used by the framework in this role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<String>,
}

impl Allocator {
    /// Explains, for each role and agent, why the framework would or would not be offered the agent at `now`.
    ///
    /// Each offer is computed as if the framework were first in the sort order.
    ///
    /// # Errors
    ///
    /// Returns `UnknownFramework`, `UnknownAgent` or `NotInRole`.
    pub fn explain(
        &self,
        now: Time,
        framework_id: &FrameworkId,
        question: &ExplainQuery<'_>,
    ) -> Result<Explanation> {
        let framework = self.framework(framework_id)?;
        let agents = match question.agent {
            Some(id) => vec![self.agent(id)?],
            None => self.agents_by_id(),
        };
        let clients = self.clients_in(framework, question.role)?;
        let mut queue = SortOrder::new(self);
        let (mut pairs_left, mut details_left) = (PAIRS_MAX.max(agents.len()), DETAILS_MAX);
        let mut roles = Vec::new();
        for &client in clients.iter().take(ROLES_MAX) {
            let mut told = None;
            if pairs_left >= agents.len() {
                pairs_left -= agents.len();
                told = Some(self.explain_agents(
                    now,
                    client,
                    &agents,
                    question.page,
                    &mut queue,
                    &mut details_left,
                ));
            }
            roles.push(self.explain_role(now, client, told));
        }
        let (cycles, cycles_text) = self.cycles();
        Ok(Explanation {
            framework_id: framework_id.to_string(),
            time: now.as_secs_f64(),
            cycles,
            cycles_text,
            n_agents: self.agents.len(),
            n_roles: self.frameworks[framework.0].clients.len(),
            page: question.page,
            roles,
        })
    }

    fn clients_in(&self, framework: FrameworkKey, role: Option<&str>) -> Result<Vec<ClientKey>> {
        let state = &self.frameworks[framework.0];
        let Some(role) = role else { return Ok(state.clients.values().copied().collect()) };
        let client = state.clients.get(role).copied();
        client.map(|client| vec![client]).ok_or_else(|| AllocatorError::NotInRole {
            framework_id: state.id.to_string(),
            role: role.to_owned(),
        })
    }

    fn agents_by_id(&self) -> Vec<AgentKey> {
        let mut agents: Vec<AgentKey> = self.agents.iter().map(|(key, _)| AgentKey(key)).collect();
        agents
            .sort_unstable_by(|left, right| self.agents[left.0].id.value.cmp(&self.agents[right.0].id.value));
        agents
    }

    fn explain_role(&self, now: Time, client: ClientKey, agents: Option<Vec<Group>>) -> RoleExplanation {
        let state = &self.clients[client.0];
        let role = &self.roles[state.role.0];
        let standing = self.standing(client);
        let turn = self.sort_position(client);
        RoleExplanation {
            role: role.name.to_string(),
            standing,
            text: format!("The framework {}. {}", standing.text(), turn.text()),
            turn,
            held: role.sorter.held(client).map(|held| numbers(held, &self.pool)).unwrap_or_default(),
            n_refused_agents: self.filters.n_in_force(client, now),
            agents,
        }
    }

    fn explain_agents(
        &self,
        now: Time,
        client: ClientKey,
        agents: &[AgentKey],
        page: Page,
        queue: &mut SortOrder<'_>,
        details_left: &mut usize,
    ) -> Vec<Group> {
        let mut groups: BTreeMap<Kind, (usize, Vec<AgentKey>)> = BTreeMap::new();
        for &agent in agents {
            let (count, told) = groups.entry(self.kind(client, agent, now)).or_default();
            if *count >= page.offset && told.len() < page.limit() {
                told.push(agent);
            }
            *count += 1;
        }
        let tell = |(kind, (count, told)): (Kind, (usize, Vec<AgentKey>))| {
            let told = told.into_iter().take(*details_left);
            let agents: Vec<_> =
                told.map(|agent| self.explain_agent(now, client, agent, kind, queue)).collect();
            *details_left -= agents.len();
            Group { reason: kind, text: kind.text().to_owned(), count, agents }
        };
        groups.into_iter().map(tell).collect()
    }

    fn standing(&self, client: ClientKey) -> Standing {
        let state = &self.clients[client.0];
        let framework = &self.frameworks[state.framework.0];
        if self.active.contains(client.0) {
            Standing::Active
        } else if !state.subscribed {
            Standing::NotSubscribed
        } else if !framework.active {
            Standing::FrameworkInactive
        } else if state.suppressed {
            Standing::Suppressed
        } else {
            Standing::Parked
        }
    }

    fn cycles(&self) -> (Cycles, String) {
        if let Some(expected) = self.recovering {
            let text = format!(
                "After a failover there are no offers until {expected} agents have reregistered (now {}), or {:?} have \
                 passed.",
                self.agents.len(),
                self.options.recovery_timeout
            );
            return (Cycles::Recovering { expected }, text);
        }
        if self.paused {
            let text = "There are no offers until the master resumes allocation.";
            return (Cycles::Paused, text.to_owned());
        }
        let interval = self.options.allocation_interval;
        (Cycles::Running, format!("Offers are made every {interval:?}, and after events."))
    }
}
