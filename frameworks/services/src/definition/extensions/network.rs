//! The stable addresses of a service.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The names and ports at which clients reach a service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Addresses {
    /// Whether the app's parent group is a stack. The apps of a stack reach each other by the last segment of their IDs.
    pub stack: bool,
    /// Additional names within the stack.
    pub aliases: Vec<String>,
    /// Additional entries for `/etc/hosts`.
    pub extra_hosts: BTreeMap<String, IpAddr>,
    /// The ports that answer on every agent.
    pub ports: Vec<PublishedPort>,
}

/// A port that answers on every agent, and reaches a ready instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PublishedPort {
    /// The port that clients connect to.
    pub published: u16,
    /// The target's index in `portMappings` or `portDefinitions`, which also gives the protocol.
    #[serde(default)]
    pub port_index: usize,
    /// Whether the port answers only on each agent's loopback address.
    #[serde(default)]
    pub loopback_only: bool,
}
