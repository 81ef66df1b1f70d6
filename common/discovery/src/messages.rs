//! The messages that replicate the service table. They are JSON, so that a later release can add fields.

use std::collections::BTreeMap;

use libprocess::{Ask, DecodeError, EncodeError, Message};
use serde::{Deserialize, Serialize};

use crate::{AgentFeatures, Revision, RouteFailure, TableUpdate, TunnelVersion};

/// The master's reply to a scheduler's [`TableUpdate`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct TableStatus {
    /// The revision that the master has.
    pub received: Option<Revision>,
    /// The latest revision that all agents have applied, except for agents that have long been silent.
    pub confirmed: Option<Revision>,
    /// By service ID, where and why its addresses do not work. For display.
    pub failures: BTreeMap<String, String>,
    /// Set unless the ingress is known to have the `confirmed` revision, or there is no ingress.
    pub stale_ingress: Option<StaleIngress>,
    /// Set if the master ignores the scheduler's table.
    pub refusal: Option<Refusal>,
}

/// Why the ingress may serve other routes than the table has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum StaleIngress {
    #[error("the ingress keeps its old routes, because the agent {0} does not answer")]
    Agent(String),
    #[error("the ingress has no instance on a reachable agent")]
    NoInstance,
}

/// Why a master ignores a scheduler's table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum Refusal {
    #[error("the scheduler's principal is not an administrator; see the masters' --acls")]
    NotAdministrator,
    #[error("another services scheduler manages this cluster's addresses; deploy the service there")]
    OtherScheduler,
}

/// What an agent has applied. Sent after each [`TableUpdate`], and whenever the failures change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RouterStatus {
    /// `None` if the agent has no table.
    pub applied: Option<Revision>,
    /// The parts of that revision that do not work.
    pub failures: Vec<RouteFailure>,
    /// The newest format of tunnel packets that the agent understands.
    #[serde(default)]
    pub tunnel_version: TunnelVersion,
}

/// The status of an agent of this build that has applied nothing yet.
impl Default for RouterStatus {
    fn default() -> RouterStatus {
        RouterStatus { applied: None, failures: Vec::new(), tunnel_version: TunnelVersion::CURRENT }
    }
}

impl RouterStatus {
    /// The maximum encoded size. Every [bounded](Self::bounded) status is smaller.
    pub const BYTES_MAX: usize = 1 << 20;

    /// Limits the number of failures, and the length of their reasons.
    #[must_use]
    pub fn bounded(mut self) -> RouterStatus {
        self.failures.truncate(500);
        for it in &mut self.failures {
            it.reason = it.reason.chars().take(300).collect();
        }
        self
    }
}

/// Asks the leading master for the changes to the whole table. Only masters get a reply.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TableRequest {
    /// The revision that the sender has.
    pub since: Option<Revision>,
}

macro_rules! json_messages {
    ($($message:ident),*) => {$(
        impl Message for $message {
            fn name() -> &'static str {
                concat!("mesos.discovery.", stringify!($message))
            }

            fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
                serde_json::to_writer(out, self).map_err(EncodeError::new)
            }

            fn decode(body: &[u8]) -> Result<Self, DecodeError> {
                serde_json::from_slice(body).map_err(|error| DecodeError::new(Self::name(), error))
            }
        }
    )*};
}

json_messages!(TableUpdate, TableStatus, RouterStatus, TableRequest, AgentFeatures);

impl Ask for TableUpdate {
    type Reply = TableStatus;

    fn reply_format() -> libprocess::ReplyFormat<TableStatus> {
        libprocess::ReplyFormat::message()
    }
}

impl Ask for TableRequest {
    type Reply = TableUpdate;

    fn reply_format() -> libprocess::ReplyFormat<TableUpdate> {
        libprocess::ReplyFormat::message()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_status_of_version_1_0_0_has_the_first_tunnel_format() {
        let old = RouterStatus::decode(br#"{"applied": null, "failures": []}"#).unwrap();
        assert!(old.tunnel_version < TunnelVersion::CLIENT_ADDRESSES);
        assert_eq!(RouterStatus::default().tunnel_version, TunnelVersion::CURRENT);
    }
}
