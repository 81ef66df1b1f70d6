//! Tracks the authenticated principals of agents and scheduler drivers.

use std::collections::BTreeMap;

use libprocess::{Upid, quoted};
use mesos_api::resources::Resources;
use mesos_api::v1::{AgentInfo, FrameworkInfo};
use mesos_auth::directory::nodes::NodeRole;
use mesos_auth::{Action, Permissions};

use crate::cluster::Cluster;
use crate::cluster::records::framework::Connection;

/// Why the identity of a scheduler driver is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuthenticationError {
    #[error("Framework at {} is not authenticated", quoted(pid))]
    NotAuthenticated { pid: Upid },
    #[error(
        "Framework principal '{}' does not match authenticated principal '{}'",
        quoted(claimed),
        quoted(authenticated)
    )]
    PrincipalMismatch { claimed: String, authenticated: String },
}

/// Authenticated principals by PID. An entry is removed when its link breaks.
#[derive(Debug, Clone, Default)]
pub(crate) struct AuthenticatedPeers(BTreeMap<Upid, String>);

impl Cluster {
    /// Records a successful authentication.
    pub(crate) fn set_authenticated(&mut self, pid: Upid, principal: String) {
        self.authenticated.0.insert(pid, principal);
    }

    /// Drops a peer's authentication, so that it must authenticate again.
    pub(crate) fn clear_authentication(&mut self, pid: &Upid) {
        self.authenticated.0.remove(pid);
    }

    /// Checks that the framework's principal matches the driver's authenticated principal, or fills it in if
    /// unset.
    pub(crate) fn identify_driver(
        &self,
        from: &Connection,
        info: &mut FrameworkInfo,
    ) -> Result<(), AuthenticationError> {
        let Connection::Driver(pid) = from else { return Ok(()) };
        // Only code in this OS process can send from the master's own node.
        let is_own = || Upid::parse_ip(self.info.pid()).is_some_and(|own| pid.is_on_same_node(&own));
        match (self.authenticated.0.get(pid), &info.principal) {
            (None, _) if self.config.authenticate_drivers && !is_own() => {
                Err(AuthenticationError::NotAuthenticated { pid: pid.clone() })
            }
            (Some(authenticated), Some(claimed)) if authenticated != claimed => {
                Err(AuthenticationError::PrincipalMismatch {
                    claimed: claimed.clone(),
                    authenticated: authenticated.clone(),
                })
            }
            (Some(authenticated), None) => {
                info.principal = Some(authenticated.clone());
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Returns true if the agent is authenticated or authentication is not required.
    pub(crate) fn is_agent_authenticated(&self, pid: &Upid) -> bool {
        if self.config.node_certificates {
            return self.node_of(pid).is_some();
        }
        let has = !self.config.authenticate_agents || self.authenticated.0.contains_key(pid);
        if !has {
            // The agent retries, and may have authenticated by then.
            tracing::warn!(agent = %quoted(pid), "ignoring an agent that has not authenticated; give it a --credential");
        }
        has
    }

    /// Returns true if the agent is authorized to register and to make its static reservations.
    pub(crate) fn may_agent_register(&self, pid: &Upid, info: &AgentInfo) -> bool {
        let principal = self.node_of(pid).or_else(|| self.authenticated.0.get(pid).map(String::as_str));
        let permissions = Permissions::named(self.config.acls.clone(), principal);
        let reserved = Resources::try_from(&info.resources).unwrap_or_default().reservations();
        // A node may reserve its own resources. `reserve_resources` would let it reserve other agents' too.
        let has_joined = permissions.directory().is_some() && principal.and_then(NodeRole::of).is_some();
        let allowed = permissions.allow(Action::RegisterAgent, None)
            && (has_joined || reserved.keys().all(|role| permissions.allow(Action::Reserve, Some(role))));
        if !allowed {
            let principal = quoted(principal.unwrap_or_default()).to_string();
            tracing::warn!(agent = %quoted(pid), principal, "ignoring an agent that is not authorized to register: it needs `register_agents`, and `reserve_resources` for the roles in its --resources");
        }
        allowed
    }
}
