//! Binds agents to the certificates of their nodes, in a managed cluster. A node runs one agent, and cannot use the
//! agent IDs of other nodes.

use libprocess::{Upid, quoted};
use mesos_api::v1::AgentId;
use mesos_auth::directory::Directory;
use mesos_auth::peers::{AGENT_PREFIX, agent_id_prefix, owns_agent_id};

use crate::cluster::Cluster;
use crate::cluster::records::agent::Agent;

const REVOKED: &str = "its node was removed from the cluster";

impl Cluster {
    /// Returns the node name of the sender `pid`, if the cluster is managed and the sender is an agent.
    pub(crate) fn node_of<'a>(&self, pid: &'a Upid) -> Option<&'a str> {
        pid.certificate().filter(|name| self.config.node_certificates && name.starts_with(AGENT_PREFIX))
    }

    /// Returns whether the certificate of `from` allows the agent ID `id`.
    pub(super) fn may_use_id(&self, from: &Upid, id: &AgentId) -> bool {
        !self.config.node_certificates
            || self.node_of(from).is_some_and(|node| owns_agent_id(node, id.as_str()))
    }

    pub(super) fn agents_of_node(&self, node: &str) -> Vec<&Agent> {
        self.agents.registered().with_prefix(agent_id_prefix(node)).collect()
    }

    /// Returns whether the node of `from` has a responsive agent at another address.
    pub(super) fn is_second_agent_of_node(&self, from: &Upid) -> bool {
        let Some(node) = self.node_of(from) else { return false };
        let is_second = self.agents_of_node(node).iter().any(|it| it.pid != *from && !it.is_absent());
        if is_second {
            tracing::warn!(from = %quoted(from), node, "ignoring an agent: another agent uses its certificate; each agent needs its own `mesos join`");
        }
        is_second
    }

    /// Marks the other agents of the newcomer's node unreachable. They were silent when the newcomer asked to
    /// register, or have registered concurrently.
    pub(super) fn supersede_agents_of_node(&mut self, newcomer: &AgentId) {
        let Some(node) = self.agents.get(newcomer).and_then(|it| self.node_of(&it.pid)) else { return };
        let ids: Vec<_> = self.agents_of_node(node).iter().map(|it| it.id.clone()).collect();
        for id in ids.iter().filter(|id| *id != newcomer) {
            self.mark_unreachable(id, "another agent uses its certificate");
        }
    }

    /// Shuts down and removes the agents of revoked nodes. Skips agents with a pending registry write, so call
    /// this periodically.
    pub(crate) fn remove_revoked_agents(&mut self, directory: &Directory) {
        let revoked = directory.nodes.iter().filter(|(_, node)| node.revoked);
        let agents: Vec<_> = revoked
            .flat_map(|(name, _)| self.agents_of_node(name))
            .filter(|agent| !self.agents.has_pending_write(&agent.id))
            .map(|agent| (agent.id.clone(), agent.pid.clone()))
            .collect();
        for (id, pid) in agents {
            self.shut_down(&pid, REVOKED);
            self.remove_agent(&id, REVOKED, "master/slave_removals/reason_unregistered");
        }
    }
}
