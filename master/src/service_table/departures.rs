//! Remembers the instances that have left the service table, until their agents have applied that change.
//!
//! An agent that is cut off keeps its instances and its table, so it still serves their ports. Any other agent with an old table leads
//! to an instance that no longer exists.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use mesos_api::v1::AgentId;
use mesos_discovery::{Protocol, Revision, Service, ServiceTable, StrandedPort};

/// The instances of one service that have left one agent.
struct Departure {
    machine: IpAddr,
    /// The agents' first table without them.
    revision: Option<Revision>,
    ports: BTreeSet<(u16, Protocol)>,
}

#[derive(Default)]
pub(super) struct Departures(BTreeMap<(AgentId, String), Departure>);

impl Departures {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the `old` entry of a service that `revision` has changed into the one in `table`.
    pub(super) fn add(&mut self, id: &str, old: &Service, table: &ServiceTable, revision: Option<Revision>) {
        let has_left =
            |instance| !table.services.get(id).is_some_and(|it| it.instances.contains_key(instance));
        for (_, instance) in old.instances.iter().filter(|(id, it)| !it.targets.is_empty() && has_left(*id)) {
            let Some(machine) = instance.agent_ip else { continue };
            let key = (instance.agent_id.as_str().into(), id.to_owned());
            let departure =
                self.0.entry(key).or_insert(Departure { machine, revision, ports: BTreeSet::new() });
            departure.revision = revision;
            departure.ports.extend(instance.targets.iter().map(|it| (it.published, it.protocol)));
        }
    }

    /// Forgets the departures for which `is_over` holds. It takes an agent, and the revision that the agent needs.
    pub(super) fn forget(&mut self, is_over: impl Fn(&AgentId, Option<Revision>) -> bool) {
        self.0.retain(|(agent, _), it| !is_over(agent, it.revision));
    }

    /// Returns the ports that the silent agents may still serve.
    pub(super) fn stranded(&self, is_silent: impl Fn(&AgentId) -> bool) -> Vec<StrandedPort> {
        let mut stranded = Vec::new();
        for ((_, service), Departure { machine, ports, .. }) in
            self.0.iter().filter(|((agent, _), _)| is_silent(agent))
        {
            for &(port, protocol) in ports {
                stranded.push(StrandedPort { service: service.clone(), port, protocol, machine: *machine });
            }
        }
        stranded
    }
}
