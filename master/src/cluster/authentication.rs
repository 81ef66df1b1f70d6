//! Who agents and drivers have proved to be.

use std::collections::BTreeMap;

use api::resources::Resources;
use api::v1::{AgentInfo, FrameworkInfo};
use auth::{Action, Rights};
use libprocess::{Upid, quoted};

use crate::cluster::Cluster;
use crate::cluster::effect::Connection;

/// The principals of agents and drivers, by their addresses. An entry ends with its link.
#[derive(Debug, Clone, Default)]
pub(crate) struct Proven(BTreeMap<Upid, String>);

impl Cluster {
    /// An agent or a driver has proved who it is.
    pub(crate) fn prove(&mut self, pid: Upid, principal: String) {
        self.proven.0.insert(pid, principal);
    }

    /// It has to prove itself again.
    pub(crate) fn forget_proof(&mut self, pid: &Upid) {
        self.proven.0.remove(pid);
    }

    /// Checks the principal that a driver claims, or fills it in.
    pub(crate) fn identify_driver(&self, from: &Connection, info: &mut FrameworkInfo) -> Result<(), String> {
        let Connection::Driver(pid) = from else { return Ok(()) };
        // Only this program can send from the master's own node.
        let is_own = || Upid::parse_ip(self.info.pid()).is_some_and(|own| pid.is_on_same_node(&own));
        match (self.proven.0.get(pid), &info.principal) {
            (None, _) if self.rules.authenticate_drivers && !is_own() => {
                Err(format!("Framework at {} is not authenticated", quoted(pid)))
            }
            (Some(proven), Some(claimed)) if proven != claimed => Err(format!(
                "Framework principal '{}' does not match authenticated principal '{}'",
                quoted(claimed),
                quoted(proven)
            )),
            (Some(proven), None) => {
                info.principal = Some(proven.clone());
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Whether an agent has proved who it is, if it has to.
    pub(crate) fn has_agent_proved_itself(&self, pid: &Upid) -> bool {
        let has = !self.rules.authenticate_agents || self.proven.0.contains_key(pid);
        if !has {
            // It tries again, and by then it may have.
            tracing::warn!(agent = %quoted(pid), "ignoring an agent that has not authenticated; give it a --credential");
        }
        has
    }

    /// Whether an agent may register, with the reservations of its flags.
    pub(crate) fn may_agent_register(&self, pid: &Upid, info: &AgentInfo) -> bool {
        let principal = self.proven.0.get(pid).map(String::as_str);
        let rights = Rights::named(self.rules.acls.clone(), principal);
        let reserved = Resources::try_from(&info.resources).unwrap_or_default().reservations();
        let allowed = rights.allow(Action::RegisterAgent, None)
            && reserved.keys().all(|role| rights.allow(Action::Reserve, Some(role)));
        if !allowed {
            let principal = quoted(principal.unwrap_or_default()).to_string();
            tracing::warn!(agent = %quoted(pid), principal, "ignoring an agent that is not authorized to register: it needs `register_agents`, and `reserve_resources` for the roles in its --resources");
        }
        allowed
    }
}
