//! Nodes, and the tokens with which they join.

/// The role that a node's certificate grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeRole {
    /// The certificate's common name is `master:ID`.
    Master,
    /// The certificate's common name is `agent:ID`.
    Agent,
}

impl NodeRole {
    /// Returns the role of the principal or common name `name`. Account names have no colon, and thus no role.
    pub fn of(name: &str) -> Option<NodeRole> {
        match name.split_once(':')?.0 {
            "master" => Some(NodeRole::Master),
            "agent" => Some(NodeRole::Agent),
            _ => None,
        }
    }
}

/// A master or agent that has joined.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NodeRecord {
    /// Whether an admin has removed the node. Its certificates are then rejected.
    #[prost(bool, tag = "1")]
    pub revoked: bool,
}

/// A token for `mesos join`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct JoinTokenRecord {
    /// The expiry time, in seconds since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub expires_at: u64,
}
