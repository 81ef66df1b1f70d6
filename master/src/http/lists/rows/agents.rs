//! Agents: registered, unreachable, and those that have not come back since the last failover.

use api::resources::Resources;
use api::v1::{AgentId, AgentInfo, DrainState};
use libprocess::Time;

use super::{amount, attribute, text};
use crate::cluster::agents::{Agent, LostAgent};
use crate::http::lists::value::{Row, Value};
use crate::http::views::Snapshot;

#[derive(Clone, Copy)]
pub(crate) struct AgentRow<'a> {
    snapshot: &'a Snapshot,
    id: &'a AgentId,
    info: Option<&'a AgentInfo>,
    /// For an unreachable agent, as it was.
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
    registered.chain(recovered).chain(unreachable)
}

impl<'a> AgentRow<'a> {
    pub(crate) fn state(&self) -> &'static str {
        let orders = self.snapshot.orders.get(self.id).copied().unwrap_or_default();
        let drain = orders.drain.map(|drain| drain.state());
        match self.agent {
            _ if self.unreachable.is_some() => "unreachable",
            None => "recovering",
            Some(agent) if !agent.connected || agent.unresponsive => "disconnected",
            _ if drain == Some(DrainState::Drained) => "drained",
            _ if drain.is_some() => "draining",
            _ if orders.deactivated => "deactivated",
            Some(agent) if !agent.active => "deactivated",
            Some(_) => "active",
        }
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

    /// Since when, if it is unreachable.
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

    pub(crate) fn offered(&self, name: &str) -> f64 {
        let offers = self.agent.into_iter().flat_map(|agent| &agent.offers);
        let resources = offers.filter_map(|id| self.snapshot.offers.get(id)).map(|offer| &offer.resources);
        resources.map(|offered: &Resources| amount(offered, name)).sum()
    }
}

impl<'a> Row<'a> for AgentRow<'a> {
    const COLUMNS: &'static [&'static str] = &[
        "id",
        "host",
        "state",
        "since",
        "tasks",
        "cpus",
        "cpus_used",
        "cpus_offered",
        "mem",
        "mem_used",
        "mem_offered",
        "disk",
        "disk_used",
        "disk_offered",
        "gpus",
        "gpus_used",
        "gpus_offered",
        "zone",
        "address",
        "version",
        "attributes",
    ];
    const ORDER: &'static str = "host";
    const FACETS: &'static [&'static str] = &["state", "zone"];
    const STATE_NAMES: &'static [&'static str] =
        &["active", "draining", "drained", "deactivated", "disconnected", "unreachable", "recovering"];
    const HAS_ATTRIBUTES: bool = true;

    fn value(&self, column: &str) -> Value<'a> {
        let Some((name, kind)) = column.split_once('_').or(Some((column, ""))) else { return Value::Absent };
        match (name, kind) {
            ("id", _) => Value::text(self.id.as_str()),
            ("host", _) => Value::filled(self.host()),
            ("state", _) => Value::text(self.state()),
            ("since", _) => Value::time(self.since().map(|at| at.as_secs_f64())),
            ("tasks", _) => Value::Count(self.n_tasks()),
            ("cpus" | "mem" | "disk" | "gpus", _) if self.agent.is_none() => Value::Absent,
            ("cpus" | "mem" | "disk" | "gpus", "") => Value::Number(self.total(name)),
            ("cpus" | "mem" | "disk" | "gpus", "used") => Value::Number(self.used(name)),
            ("cpus" | "mem" | "disk" | "gpus", _) => Value::Number(self.offered(name)),
            ("zone", _) => {
                let domain = self.info.and_then(|info| info.domain.as_ref());
                let zone =
                    domain.and_then(|domain| domain.fault_domain.as_ref()).map(|it| it.zone.name.as_str());
                Value::filled(zone.unwrap_or_default())
            }
            ("address", _) => match self.agent {
                Some(agent) => Value::text(agent.pid.address().to_string()),
                None => Value::Absent,
            },
            ("version", _) => Value::filled(self.agent.map_or("", |agent| &agent.version)),
            ("attributes", _) => {
                let all = self.info.into_iter().flat_map(|info| &info.attributes);
                Value::Named(all.map(|it| (it.name.as_str(), text(it))).collect())
            }
            _ => Value::Absent,
        }
    }

    fn attribute(&self, name: &str) -> Value<'a> {
        self.info.map_or(Value::Absent, |info| attribute(info, name))
    }
}
