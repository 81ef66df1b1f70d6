//! Agent rows: registered agents, unreachable agents, recovered agents that have not reregistered since
//! the last failover, and removed agents whose volumes have not returned.

use std::borrow::Cow;
use std::collections::BTreeMap;

use libprocess::Time;
use mesos_api::resources::Resources;
use mesos_api::v1::{AgentId, AgentInfo, DrainState};
use mesos_api::views;

use super::{amount, attribute, text};
use crate::Snapshot;
use crate::lists::value::{Row, Value, columns, non_empty, time};
use crate::{Agent, LostAgent};

#[derive(Clone, Copy)]
pub(crate) struct AgentRow<'a> {
    snapshot: &'a Snapshot,
    id: &'a AgentId,
    info: Option<&'a AgentInfo>,
    /// For an unreachable agent, its last known state.
    agent: Option<&'a Agent>,
    unreachable: Option<Time>,
}

pub(crate) fn agents(snapshot: &Snapshot) -> impl Iterator<Item = AgentRow<'_>> {
    let registered = snapshot.agents.iter().map(move |(id, agent)| AgentRow {
        snapshot,
        id,
        info: Some(&*agent.info),
        agent: Some(&**agent),
        unreachable: None,
    });
    let recovered = snapshot.recovered.iter().map(move |(id, info)| AgentRow {
        snapshot,
        id,
        info: Some(&**info),
        agent: None,
        unreachable: None,
    });
    let unreachable = snapshot.unreachable.iter().map(move |(id, since)| {
        let lost: Option<&LostAgent> = snapshot.lost.get(id);
        AgentRow {
            snapshot,
            id,
            info: lost.map(|lost| &*lost.info),
            agent: lost.and_then(|lost| lost.last.as_deref()),
            unreachable: Some(*since),
        }
    });
    // An agent is remembered one registry write before it is removed.
    let removed = snapshot.policy.removed().filter(move |(id, _)| snapshot.agent_info(id).is_none());
    let removed = removed.map(move |(id, info)| AgentRow {
        snapshot,
        id,
        info: Some(info),
        agent: None,
        unreachable: None,
    });
    registered.chain(recovered).chain(unreachable).chain(removed)
}

impl<'a> AgentRow<'a> {
    pub(crate) fn state(&self) -> &'static str {
        let admin_state = self.snapshot.admin_states.get(self.id).copied().unwrap_or_default();
        let drain = admin_state.drain.map(|drain| drain.state());
        match self.agent {
            _ if self.unreachable.is_some() => "unreachable",
            None if self.snapshot.recovered.contains_key(self.id) => "recovering",
            None => "removed",
            Some(agent) if agent.is_absent() => "disconnected",
            // An imported registry can be older than the agent's tasks. Nothing kills them until the next drain.
            Some(agent) if drain == Some(DrainState::Drained) && !agent.tasks.is_empty() => "deactivated",
            _ if drain == Some(DrainState::Drained) => "drained",
            _ if drain.is_some() => "draining",
            _ if admin_state.deactivated => "deactivated",
            Some(agent) if !agent.is_healthy() => "unhealthy",
            Some(agent) if !agent.active => "deactivated",
            Some(_) => "active",
        }
    }

    /// Why the agent is unhealthy. `None` if it is healthy, or if it is disconnected and its report is stale.
    pub(crate) fn conditions(&self) -> Option<String> {
        let agent = self.agent.filter(|agent| agent.connected && !agent.is_healthy())?;
        Some(agent.conditions.iter().map(|it| it.message.as_str()).collect::<Vec<_>>().join("; "))
    }

    pub(crate) fn id(&self) -> &'a str {
        self.id.as_str()
    }

    fn zone(&self) -> Option<&'a str> {
        Some(self.info?.domain.as_ref()?.fault_domain.as_ref()?.zone.name.as_str())
    }

    fn attributes(&self) -> BTreeMap<Cow<'a, str>, Cow<'a, str>> {
        let all = self.info.into_iter().flat_map(|info| &info.attributes);
        all.map(|it| (Cow::from(it.name.as_str()), text(it))).collect()
    }

    pub(crate) fn has_id(&self, id: &str) -> bool {
        self.id.as_str() == id
    }

    pub(crate) fn host(&self) -> &'a str {
        self.info.map_or("", |info| &info.hostname)
    }

    pub(crate) fn info(&self) -> Option<&'a AgentInfo> {
        self.info
    }

    /// When the agent was marked unreachable, if it is.
    pub(crate) fn unreachable(&self) -> Option<Time> {
        self.unreachable
    }

    pub(crate) fn n_tasks(&self) -> usize {
        self.agent.map_or(0, |agent| agent.tasks.len())
    }

    pub(crate) fn since(&self) -> Option<Time> {
        self.unreachable.or_else(|| self.agent.map(|agent| agent.reregistered.unwrap_or(agent.registered)))
    }

    pub(crate) fn total(&self, name: &str) -> f64 {
        self.agent.map_or(0.0, |agent| amount(&agent.total, name))
    }

    pub(crate) fn used(&self, name: &str) -> f64 {
        let used = |all: &'a Agent| all.used.values().map(|used| amount(used, name)).sum();
        self.agent.map_or(0.0, used)
    }

    /// The amount that no task, executor or volume takes. Includes offered resources, because beside idle frameworks
    /// nearly everything is on offer at any moment.
    pub(crate) fn free(&self, name: &str) -> f64 {
        let free = match self.agent {
            Some(agent) if name == "disk" => {
                disk_outside_volumes(&agent.total)
                    - agent.used.values().map(disk_outside_volumes).sum::<f64>()
            }
            _ => self.total(name) - self.used(name),
        };
        // Mesos scalars have three decimal places.
        if free > 0.0 { (free * 1000.0).round() / 1000.0 } else { 0.0 }
    }

    pub(crate) fn offered(&self, name: &str) -> f64 {
        let offers = self.agent.into_iter().flat_map(|agent| &agent.offers);
        let resources = offers.filter_map(|id| self.snapshot.offers.get(id)).map(|offer| &offer.resources);
        resources.map(|offered: &Resources| amount(offered, name)).sum()
    }
}

fn disk_outside_volumes(resources: &Resources) -> f64 {
    amount(&resources.filter(|it| it.name().as_str() == "disk" && !it.is_persistent_volume()), "disk")
}

impl<'a> Row<'a> for AgentRow<'a> {
    const ORDER: &'static str = "host";
    const FACETS: &'static [&'static str] = &["state", "zone"];
    const STATE_NAMES: &'static [&'static str] = &[
        "active",
        "unhealthy",
        "draining",
        "drained",
        "deactivated",
        "disconnected",
        "unreachable",
        "recovering",
        "removed",
    ];
    const HAS_ATTRIBUTES: bool = true;

    columns!(row => views::AgentRow<'a> {
        id: Text = Cow::from(row.id());
        host: Text = non_empty(row.host());
        state: Text = Cow::from(row.state());
        conditions: Text = row.conditions().map(Cow::from);
        since: Time = time(row.since().map(|at| at.as_secs_f64()));
        tasks: Count = row.n_tasks();
        cpus: Number = row.agent.map(|_| row.total("cpus"));
        cpus_used: Number = row.agent.map(|_| row.used("cpus"));
        cpus_offered: Number = row.agent.map(|_| row.offered("cpus"));
        mem: Number = row.agent.map(|_| row.total("mem"));
        mem_used: Number = row.agent.map(|_| row.used("mem"));
        mem_offered: Number = row.agent.map(|_| row.offered("mem"));
        disk: Number = row.agent.map(|_| row.total("disk"));
        disk_used: Number = row.agent.map(|_| row.used("disk"));
        disk_offered: Number = row.agent.map(|_| row.offered("disk"));
        gpus: Number = row.agent.map(|_| row.total("gpus"));
        gpus_used: Number = row.agent.map(|_| row.used("gpus"));
        gpus_offered: Number = row.agent.map(|_| row.offered("gpus"));
        zone: Text = row.zone().and_then(non_empty);
        address: Text = row.agent.map(|agent| Cow::from(agent.pid.address().to_string()));
        version: Text = row.agent.map(|agent| mesos_http::product_version_of(&agent.version));
        attributes: Named = row.attributes();
    });

    fn attribute(&self, name: &str) -> Value<'a> {
        self.info.map_or(Value::Absent, |info| attribute(info, name))
    }
}
