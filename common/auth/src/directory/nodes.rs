//! Nodes, and the tokens with which they join. All times are in seconds since the Unix epoch.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::Directory;

/// The response header that tells a node that its certificate is revoked.
pub const REMOVED_HEADER: &str = "mesos-node-removed";

const NODES_MAX: usize = 100_000;
const JOIN_TOKENS_MAX: usize = 1000;
const JOIN_TOKEN_SECS_MAX: u64 = 366 * 24 * 3600;
/// The maximum number of DNS names and IP addresses in a request.
const HOSTS_MAX: usize = 8;
/// A join token's ID is a prefix of its hash, of this many hex digits.
const TOKEN_ID_DIGITS: usize = 12;

/// The role that a node's certificate grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(clap::ValueEnum))]
#[serde(rename_all = "lowercase")]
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

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NodeRole::Master => "master",
            NodeRole::Agent => "agent",
        })
    }
}

/// A master or agent that has joined.
#[derive(Clone, PartialEq, prost::Message)]
pub struct NodeRecord {
    /// Whether an admin has removed the node. Its certificates are then rejected.
    #[prost(bool, tag = "1")]
    pub revoked: bool,
    /// The hostname that the node reported when it joined. For display only.
    #[prost(string, tag = "2")]
    pub hostname: String,
    /// The IP address that the node advertises.
    #[prost(string, tag = "3")]
    pub address: String,
    /// The [`hosts`](JoinTokenRecord::hosts) of its join token.
    #[prost(string, repeated, tag = "4")]
    pub granted_hosts: Vec<String>,
    /// When the last of the certificates that the leaders issued to it expires.
    #[prost(uint64, tag = "5")]
    pub expires_at: u64,
    /// How many rotations of the keys preceded that certificate.
    #[prost(uint32, tag = "6")]
    pub key_generation: u32,
    /// Counts the nodes in the order in which they have joined. Unlike a date, it does not depend on a clock.
    #[prost(uint64, tag = "7")]
    pub number: u64,
    /// When it joined. For display only.
    #[prost(uint64, tag = "8")]
    pub joined_at: u64,
}

/// A token for `mesos join`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct JoinTokenRecord {
    /// The expiry time.
    #[prost(uint64, tag = "1")]
    pub expires_at: u64,
    /// The SHA-256 hash of the secret, in hex.
    #[prost(string, tag = "2")]
    pub hash: String,
    /// Whether the token admits masters instead of agents.
    #[prost(bool, tag = "3")]
    pub for_masters: bool,
    /// The DNS names and IP addresses that a node gets without connecting from them.
    #[prost(string, repeated, tag = "4")]
    pub hosts: Vec<String>,
    /// The account or node that created the token, unless it is an account from `--credentials`.
    #[prost(string, optional, tag = "5")]
    pub creator: Option<String>,
}

impl JoinTokenRecord {
    /// The role of the nodes that the token admits.
    pub fn role(&self) -> NodeRole {
        if self.for_masters { NodeRole::Master } else { NodeRole::Agent }
    }
}

/// The body of `POST /nodes/tokens`. The response is the token's secret.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewJoinToken {
    /// The role of the nodes that the token admits.
    pub role: NodeRole,
    /// How long the token is valid.
    pub lifetime_secs: u64,
    /// See [`JoinTokenRecord::hosts`].
    #[serde(default)]
    pub hosts: Vec<String>,
}

/// A row of `GET /nodes/tokens`.
#[derive(Serialize, Deserialize)]
#[allow(missing_docs, reason = "see `JoinTokenRecord`")]
pub struct JoinTokenRow {
    pub id: String,
    pub role: NodeRole,
    pub expires_at: u64,
    pub creator: Option<String>,
}

/// A row of `GET /nodes`.
#[derive(Serialize, Deserialize)]
#[allow(missing_docs, reason = "see `NodeRecord`")]
pub struct NodeRow {
    pub name: String,
    pub hostname: String,
    pub address: String,
    pub state: NodeState,
    /// The release that its daemon runs. `None` unless it is up.
    pub version: Option<String>,
    pub joined_at: u64,
    /// `None` for a master, which signs its own certificates.
    pub expires_at: Option<u64>,
}

/// What the leader knows of a node. Displayed as in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// Its daemon is connected.
    Up,
    /// Its daemon is not connected.
    Down,
    /// It is down, and a node with its role and hostname has joined after it. Its certificate is still valid.
    Replaced,
    /// Its certificate is revoked.
    Revoked,
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The body of `POST /nodes/leave`, with which an agent takes a step out of the cluster. The response is the number of tasks that
/// it still has.
#[derive(Serialize, Deserialize)]
pub struct LeaveRequest {
    /// A certificate signing request, as PEM. It proves the node's key, also if the certificate has expired.
    pub csr: String,
    /// What to do.
    pub step: LeaveStep,
}

/// The steps of leaving, in their order. Each may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LeaveStep {
    /// Drain the node's agent.
    Drain,
    /// Revoke the node's certificate. Its tasks must have stopped, because they are replaced at once.
    Revoke,
}

/// The body of `POST /nodes/certificate`, with which a node joins or renews its certificate.
#[derive(Serialize, Deserialize)]
pub struct CertificateRequest {
    /// Authenticates the request.
    pub credential: NodeCredential,
    /// A certificate signing request, as PEM.
    pub csr: String,
    /// The machine's hostname.
    pub hostname: String,
    /// The IP address that the node advertises.
    pub address: IpAddr,
}

/// What entitles a node to a certificate.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeCredential {
    /// The role to join in, and the secret of a join token for that role.
    JoinToken(NodeRole, String),
    /// An agent's previous certificate, as PEM. It is not presented through TLS, because it may have expired.
    Certificate(String),
}

/// The response to a [`CertificateRequest`].
#[derive(Serialize, Deserialize)]
pub struct CertificateResponse {
    /// The node's certificate chain, as PEM.
    pub certificate: String,
    /// The certificate of the CA that issued it, as PEM.
    pub authority: String,
    /// For a joining master, the masters' keys.
    pub keys: Option<KeyFiles>,
}

/// The secret files that the masters share. The response to `POST /nodes/keys`.
#[derive(Serialize, Deserialize)]
pub struct KeyFiles {
    /// The CA's private key, its certificate and its cross-certificates, as PEM.
    pub authority_key: String,
    /// The cluster keys, oldest first, with 32 bytes each.
    pub token_key: Vec<u8>,
}

/// The response to `GET /nodes/rotation`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RotationStatus {
    /// How often the keys have been rotated.
    pub generation: u32,
    /// The fingerprint of the current CA.
    pub fingerprint: String,
    /// Whether every master has the current keys, and they encrypt every secret.
    pub masters_are_done: bool,
    /// The hostnames of the agents that still trust an earlier CA.
    pub agents_left: Vec<String>,
}

/// Why a change to nodes or join tokens was refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum NodeError {
    #[error(
        "the join token is wrong, has expired or was revoked; an admin creates a token with `mesos admin nodes token`"
    )]
    InvalidToken,
    #[error(
        "this join token is not for {0}s; an admin creates one with `mesos admin nodes token --role={0}`"
    )]
    WrongRole(NodeRole),
    #[error(
        "this node was removed from the cluster; to join again, run `mesos admin nodes leave` and `mesos join`"
    )]
    Removed,
    #[error(
        "the node advertises {address} but connects from {peer}; to allow that, join with a token from \
         `mesos admin nodes token --host={address}`"
    )]
    UnverifiedAddress { address: IpAddr, peer: IpAddr },
    #[error("expected at most {HOSTS_MAX} hostnames or IP addresses, without ports or wildcards")]
    InvalidHosts,
    #[error("the lifetime of a join token must be between 1 second and 366 days")]
    InvalidLifetime,
    #[error("there are {JOIN_TOKENS_MAX} join tokens; revoke some with `mesos admin nodes revoke`")]
    TooManyTokens,
    #[error("there are {NODES_MAX} nodes; remove some with `mesos admin nodes remove`")]
    TooManyNodes,
    #[error(
        "`mesos admin nodes` lists {listed} masters, but the Raft group has {members}. Each listed master would get the new keys, \
         so first remove the others with `mesos admin nodes remove`"
    )]
    ExtraMasters { listed: usize, members: usize },
    #[error(
        "not every master answers with the current keys; start the masters that are down, or remove them with \
         `mesos admin masters remove` and `mesos admin nodes remove`"
    )]
    KeysNotShared,
    #[error("there is no such node; `mesos admin nodes` lists them")]
    UnknownNode,
    #[error("there is no such join token; `mesos admin nodes tokens` lists them")]
    UnknownToken,
}

/// Returns the SHA-256 digest in lowercase hexadecimal.
pub fn sha256_hex(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the public ID of the join token with this secret.
pub fn join_token_id(secret: &str) -> String {
    sha256_hex(secret.as_bytes())[..TOKEN_ID_DIGITS].to_owned()
}

/// Returns whether `host` is an IP address or a DNS name (RFC 1123).
pub fn is_host(host: &str) -> bool {
    let is_label = |label: &str| {
        let has_outer_hyphen = label.starts_with('-') || label.ends_with('-');
        let has_valid_characters = label.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
        (1..=63).contains(&label.len()) && has_valid_characters && !has_outer_hyphen
    };
    host.parse::<IpAddr>().is_ok() || (host.len() <= 253 && host.split('.').all(is_label))
}

impl CertificateRequest {
    /// Returns the subject alternative names for an agent that connects from `peer`: the hosts that an admin has
    /// `granted`, its address, and its hostname if `hostname_ips` include `peer`.
    ///
    /// # Errors
    ///
    /// `UnverifiedAddress` if the advertised address is neither `peer` nor granted.
    pub fn verified_hosts(
        &self,
        peer: IpAddr,
        hostname_ips: &[IpAddr],
        granted: &[String],
    ) -> Result<Vec<String>, NodeError> {
        let is_own = |ip: &IpAddr| *ip == peer || (ip.is_loopback() && peer.is_loopback());
        let address = self.address.to_string();
        if !is_own(&self.address) && !granted.contains(&address) {
            return Err(NodeError::UnverifiedAddress { address: self.address, peer });
        }
        let mut hosts = [granted, &[address]].concat();
        hosts.extend(hostname_ips.iter().any(is_own).then(|| self.hostname.clone()));
        hosts.sort();
        hosts.dedup();
        Ok(hosts)
    }
}

impl Directory {
    /// Stores the hash of a new join token, and deletes the tokens that are no longer valid.
    ///
    /// # Errors
    ///
    /// `InvalidLifetime`, `InvalidHosts` or `TooManyTokens`.
    pub fn add_join_token(
        &mut self,
        new: NewJoinToken,
        secret: &str,
        creator: Option<String>,
        now: u64,
    ) -> Result<(), NodeError> {
        if !(1..=JOIN_TOKEN_SECS_MAX).contains(&new.lifetime_secs) {
            return Err(NodeError::InvalidLifetime);
        }
        if new.hosts.len() > HOSTS_MAX || !new.hosts.iter().all(|host| is_host(host)) {
            return Err(NodeError::InvalidHosts);
        }
        // Only when there is no room, because the clock may be wrong.
        if self.join_tokens.len() >= JOIN_TOKENS_MAX {
            self.join_tokens =
                self.valid_join_tokens(now).map(|(id, token)| (id.clone(), token.clone())).collect();
        }
        if self.join_tokens.len() >= JOIN_TOKENS_MAX {
            return Err(NodeError::TooManyTokens);
        }
        let record = JoinTokenRecord {
            expires_at: now + new.lifetime_secs,
            hash: sha256_hex(secret.as_bytes()),
            for_masters: new.role == NodeRole::Master,
            hosts: new.hosts,
            creator: creator.filter(|name| self.accounts.contains_key(name) || NodeRole::of(name).is_some()),
        };
        self.join_tokens.insert(join_token_id(secret), record);
        Ok(())
    }

    /// The join tokens that have not expired, and whose creators are still admins.
    pub fn valid_join_tokens(&self, now: u64) -> impl Iterator<Item = (&String, &JoinTokenRecord)> {
        self.join_tokens.iter().filter(move |(_, token)| {
            now < token.expires_at && token.creator.as_ref().is_none_or(|name| self.is_cluster_admin(name))
        })
    }

    /// Returns the valid join token with this secret.
    ///
    /// # Errors
    ///
    /// `InvalidToken`, or `WrongRole` if it does not admit `role`.
    pub fn join_token(&self, secret: &str, role: NodeRole, now: u64) -> Result<&JoinTokenRecord, NodeError> {
        let hash = sha256_hex(secret.as_bytes());
        let mut tokens = self.valid_join_tokens(now).map(|(_, token)| token);
        let token = tokens
            .find(|it| it.hash.as_bytes().ct_eq(hash.as_bytes()).into())
            .ok_or(NodeError::InvalidToken)?;
        if token.role() == role { Ok(token) } else { Err(NodeError::WrongRole(role)) }
    }

    /// The masters that have not been removed.
    pub fn masters(&self) -> impl Iterator<Item = (&String, &NodeRecord)> + Clone {
        self.nodes.range("master:".to_owned().."master;".to_owned()).filter(|(_, node)| !node.revoked)
    }

    /// Returns whether the node `name` was removed.
    pub fn is_node_revoked(&self, name: &str) -> bool {
        self.nodes.get(name).is_some_and(|node| node.revoked)
    }

    /// Returns whether the agent with this ID belongs to a node that was removed.
    pub fn is_agent_revoked(&self, agent_id: &str) -> bool {
        self.nodes
            .iter()
            .any(|(name, node)| node.revoked && crate::directory::nodes::owns_agent_id(name, agent_id))
    }

    /// Checks that the agent `name` may renew a certificate that expires at `expires_at`. Returns its granted hosts.
    ///
    /// An agent has no record if it joined after the backup that was restored, or if it was removed long ago. Only
    /// in the first case can its certificate still be valid.
    ///
    /// # Errors
    ///
    /// `Removed`.
    pub fn check_renewal(&self, name: &str, expires_at: u64, now: u64) -> Result<&[String], NodeError> {
        match self.nodes.get(name) {
            Some(node) if !node.revoked => Ok(&node.granted_hosts),
            None if now < expires_at => Ok(&[]),
            _ => Err(NodeError::Removed),
        }
    }

    /// Records that the node `name` gets a certificate. If the table is full, deletes the removed agents whose
    /// certificates have expired.
    ///
    /// # Errors
    ///
    /// `Removed` or `TooManyNodes`.
    pub fn put_node(&mut self, name: String, mut record: NodeRecord, now: u64) -> Result<(), NodeError> {
        if self.nodes.len() >= NODES_MAX {
            self.nodes.retain(|name, it| {
                !it.revoked || now <= it.expires_at || NodeRole::of(name) == Some(NodeRole::Master)
            });
        }
        match self.nodes.get(&name) {
            Some(old) if old.revoked => return Err(NodeError::Removed),
            Some(old) => {
                record.expires_at = record.expires_at.max(old.expires_at);
                (record.number, record.joined_at) = (old.number, old.joined_at);
                // Otherwise a stolen key could hide from `mesos admin nodes remove HOST` by renewing.
                if NodeRole::of(&name) == Some(NodeRole::Agent) {
                    record.hostname.clone_from(&old.hostname);
                }
            }
            None if self.nodes.len() >= NODES_MAX => return Err(NodeError::TooManyNodes),
            None => {
                let last = self.nodes.values().map(|it| it.number).max().unwrap_or_default();
                (record.number, record.joined_at) = (last + 1, now);
            }
        }
        self.nodes.insert(name, record);
        Ok(())
    }

    /// Lists the nodes in the order in which they have joined. `versions` has the release of each connected node, by name.
    pub fn node_rows(&self, versions: &BTreeMap<String, String>) -> Vec<NodeRow> {
        let mut nodes = Vec::from_iter(&self.nodes);
        nodes.sort_by_key(|(_, node)| Reverse(node.number));
        let mut later = BTreeSet::new();
        let rows = nodes.into_iter().map(|(name, node)| {
            let (is_agent, version) = (NodeRole::of(name) == Some(NodeRole::Agent), versions.get(name));
            let state = match version {
                _ if node.revoked => NodeState::Revoked,
                Some(_) => NodeState::Up,
                None if later.contains(&(is_agent, &node.hostname)) => NodeState::Replaced,
                None => NodeState::Down,
            };
            later.extend((!node.revoked).then_some((is_agent, &node.hostname)));
            NodeRow {
                name: name.clone(),
                hostname: node.hostname.clone(),
                address: node.address.clone(),
                state,
                version: version.filter(|_| state == NodeState::Up).cloned(),
                joined_at: node.joined_at,
                expires_at: is_agent.then_some(node.expires_at),
            }
        });
        let mut rows = Vec::from_iter(rows);
        rows.reverse();
        rows
    }
}

/// Returns the start of every agent ID of the node `name`: a hash of the name, formatted like the first four groups
/// of a UUID. The binding needs no state, so it also holds for agents that the registry has forgotten.
pub fn agent_id_prefix(name: &str) -> String {
    let hex: String = Sha256::digest(name).iter().take(10).map(|byte| format!("{byte:02x}")).collect();
    format!("{}-{}-{}-{}-", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..])
}

/// Returns whether the node `name` may use the agent ID `id`.
pub fn owns_agent_id(name: &str, id: &str) -> bool {
    id.starts_with(&agent_id_prefix(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_token_is_bound_to_its_role_its_lifetime_and_its_creator() {
        let mut directory = Directory::default();
        directory.accounts.entry("root".to_owned()).or_default().admin = true;
        let new = NewJoinToken { role: NodeRole::Agent, lifetime_secs: 10, hosts: Vec::new() };
        directory.add_join_token(new, "secret", Some("root".to_owned()), 100).unwrap();
        let error = |secret, role, now| directory.join_token(secret, role, now).err();
        assert_eq!(error("secret", NodeRole::Agent, 109), None);
        assert_eq!(error("secret", NodeRole::Agent, 110), Some(NodeError::InvalidToken));
        assert_eq!(error("other", NodeRole::Agent, 100), Some(NodeError::InvalidToken));
        assert_eq!(error("secret", NodeRole::Master, 100), Some(NodeError::WrongRole(NodeRole::Master)));
        directory.accounts.clear();
        assert_eq!(directory.valid_join_tokens(100).count(), 0);
    }

    #[test]
    fn an_agent_gets_only_names_that_lead_to_it_or_were_granted() {
        let (own, other) = (IpAddr::from([10, 0, 0, 2]), IpAddr::from([10, 0, 0, 1]));
        let hosts = |address, resolved, granted: &[String]| {
            let credential = NodeCredential::Certificate(String::new());
            let request =
                CertificateRequest { credential, csr: String::new(), hostname: "m1".to_owned(), address };
            request.verified_hosts(own, &[resolved], granted).ok().map(|hosts| hosts.join(" "))
        };
        assert_eq!(hosts(own, own, &[]).unwrap(), "10.0.0.2 m1");
        assert_eq!(hosts(own, other, &[]).unwrap(), "10.0.0.2");
        assert_eq!(hosts(other, other, &[other.to_string()]).unwrap(), "10.0.0.1");
        assert_eq!(hosts(other, own, &[]), None);
        assert_eq!(hosts([127, 0, 0, 1].into(), own, &[]), None);
    }

    #[test]
    fn an_agent_keeps_the_hostname_with_which_it_joined() {
        let mut directory = Directory::default();
        for hostname in ["a1", "other"] {
            let record = NodeRecord { hostname: hostname.to_owned(), ..NodeRecord::default() };
            directory.put_node("agent:1".to_owned(), record, 0).unwrap();
        }
        assert_eq!(directory.nodes.get("agent:1").unwrap().hostname, "a1");
    }

    #[test]
    fn an_expired_certificate_is_renewed_only_for_a_recorded_agent() {
        let (mut directory, name) = (Directory::default(), "agent:1");
        let renews =
            |directory: &Directory| [5, 15].map(|now| directory.check_renewal(name, 10, now).is_ok());
        assert_eq!(renews(&directory), [true, false]);
        directory.put_node(name.to_owned(), NodeRecord::default(), 0).unwrap();
        assert_eq!(renews(&directory), [true, true]);
        directory.nodes.get_mut(name).unwrap().revoked = true;
        assert_eq!(renews(&directory), [false, false]);
        assert_eq!(directory.put_node(name.to_owned(), NodeRecord::default(), 0), Err(NodeError::Removed));
    }
}
