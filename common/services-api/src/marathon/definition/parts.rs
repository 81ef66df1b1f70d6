//! Parts of an app's definition: networks, ports, URIs, constraints and limits. Field names and
//! defaults follow Marathon.

use std::collections::BTreeMap;

use mesos_api::rates::Rates;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use crate::spec::{Capacity, Constraint, EnvValue, Labels};

/// Serializes whole numbers without a fraction, as clients expect.
pub(crate) fn number<S: Serializer>(value: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    if value.fract() == 0.0 && value.abs() < 1e15 {
        serializer.serialize_i64(*value as i64)
    } else {
        serializer.serialize_f64(*value)
    }
}

pub(super) fn yes() -> bool {
    true
}

/// Environment variables by name.
pub(crate) type Env = BTreeMap<String, EnvValue>;
/// Secrets by their name within the definition.
pub(crate) type Secrets = BTreeMap<String, SecretSource>;

/// A reference to a secret. Definitions never contain the value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SecretSource {
    /// The secret's name in the operator's secret store.
    pub(crate) source: String,
}

/// A URI to download into the sandbox before the task starts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Fetch {
    /// The URL or local path that the fetcher downloads.
    pub(crate) uri: String,
    /// Whether an archive is unpacked into the sandbox. Defaults to true.
    #[serde(default = "yes")]
    pub(crate) extract: bool,
    /// Whether the file is made executable.
    #[serde(default)]
    pub(crate) executable: bool,
    /// Whether to use the agent's fetcher cache.
    #[serde(default)]
    pub(crate) cache: bool,
    /// The file's path in the sandbox.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) dest_path: Option<String>,
}

/// A network that the instances join.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Network {
    /// `host`, `container` or `container/bridge`.
    #[serde(default = "Network::container")]
    pub(crate) mode: String,
    /// The name of a CNI or Docker network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    /// Labels passed to the CNI plugin.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: Labels,
}

impl Network {
    fn container() -> String {
        "container".to_owned()
    }

    /// Returns the host network.
    pub(crate) fn host() -> Network {
        Network { mode: "host".to_owned(), name: None, labels: BTreeMap::new() }
    }

    /// Returns true if the container shares the network namespace of the host.
    pub(crate) fn is_host(&self) -> bool {
        self.mode == "host"
    }
}

/// A port on the host network.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct PortDefinition {
    /// The service port that load balancers use. 0 assigns one automatically.
    #[serde(default)]
    pub(crate) port: u16,
    /// `tcp`, `udp`, or `udp,tcp`.
    #[serde(default = "tcp")]
    pub(crate) protocol: String,
    /// The port's name, which also sets the variable `PORT_<NAME>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    /// Metadata for load balancers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: Labels,
}

fn tcp() -> String {
    "tcp".to_owned()
}

impl Default for PortDefinition {
    fn default() -> PortDefinition {
        PortDefinition { port: 0, protocol: tcp(), name: Some("default".to_owned()), labels: Labels::new() }
    }
}

/// A container port and its optional mapping to a host port.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PortMapping {
    /// The port inside the container. 0 means the same as the host port.
    #[serde(default)]
    pub(crate) container_port: u16,
    /// The host port. 0 assigns one dynamically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) host_port: Option<u16>,
    /// The service port that load balancers use. 0 assigns one automatically.
    #[serde(default)]
    pub(crate) service_port: u16,
    /// `tcp`, `udp`, or `udp,tcp`.
    #[serde(default = "tcp")]
    pub(crate) protocol: String,
    /// The port's name, which also sets the variable `PORT_<NAME>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    /// Metadata for load balancers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: Labels,
    /// The networks on which the port is exposed. Empty means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) network_names: Vec<String>,
}

impl Default for PortMapping {
    fn default() -> PortMapping {
        PortMapping {
            container_port: 0,
            host_port: None,
            service_port: 0,
            protocol: tcp(),
            name: Some("default".to_owned()),
            labels: Labels::new(),
            network_names: Vec::new(),
        }
    }
}

fn as_text(value: Value) -> String {
    match value {
        Value::String(text) => text,
        other => other.to_string(),
    }
}

/// Serializes constraints as arrays: `["hostname", "LIKE", "a.*"]`.
pub(super) mod lists {
    use super::*;

    pub(crate) fn serialize<S: Serializer>(all: &[Constraint], serializer: S) -> Result<S::Ok, S::Error> {
        let list = |it: &Constraint| {
            [Some(it.field_name.clone()), Some(it.operator.clone()), it.value.clone()]
                .into_iter()
                .flatten()
                .collect::<Vec<_>>()
        };
        serializer.collect_seq(all.iter().map(list))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<Constraint>, D::Error> {
        let lists: Vec<Vec<Value>> = Deserialize::deserialize(deserializer)?;
        if let Some(list) = lists.iter().find(|list| list.len() > 3) {
            return Err(serde::de::Error::invalid_length(
                list.len(),
                &"a field, an operator and at most one value",
            ));
        }
        let read = |list: Vec<Value>| {
            let mut parts = list.into_iter().map(as_text);
            let mut next = || parts.next();
            let (field_name, operator) = (next().unwrap_or_default(), next().unwrap_or_default());
            Constraint { field_name, operator, value: next() }
        };
        Ok(lists.into_iter().map(read).collect())
    }
}

/// The limits up to which a task may burst beyond its resource requests.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ResourceLimits {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cpus: Option<Limit>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mem: Option<Limit>,
    /// The limits on disk I/O and network bandwidth, which Marathon lacks.
    #[serde(default, skip_serializing_if = "Rates::is_empty")]
    pub(crate) rates: Rates,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a number or `unlimited`")]
pub(crate) enum Limit {
    Amount(#[serde(serialize_with = "number")] f64),
    /// `unlimited`.
    Word(String),
}

/// The resources of a custom executor. Memory and disk are in MB.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ExecutorResources {
    #[serde(serialize_with = "number")]
    pub(crate) cpus: f64,
    #[serde(serialize_with = "number")]
    pub(crate) mem: f64,
    #[serde(serialize_with = "number")]
    pub(crate) disk: f64,
}

impl Default for ExecutorResources {
    fn default() -> ExecutorResources {
        ExecutorResources { cpus: 0.1, mem: 32.0, disk: 10.0 }
    }
}

/// The capacity bounds during a rolling upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct UpgradeStrategy {
    /// The fraction of the target instance count that must stay healthy.
    #[serde(serialize_with = "number")]
    pub(crate) minimum_health_capacity: f64,
    /// The fraction by which the instance count may exceed the target.
    #[serde(serialize_with = "number")]
    pub(crate) maximum_over_capacity: f64,
}

impl Default for UpgradeStrategy {
    fn default() -> UpgradeStrategy {
        Capacity::START_FIRST.into()
    }
}

impl From<Capacity> for UpgradeStrategy {
    fn from(it: Capacity) -> UpgradeStrategy {
        UpgradeStrategy { minimum_health_capacity: it.min_available, maximum_over_capacity: it.max_surge }
    }
}

/// The strategy for instances on an unreachable agent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "expected `disabled`, or an object with inactiveAfterSeconds and expungeAfterSeconds"
)]
pub(crate) enum Unreachable {
    /// `disabled`: wait for the agent indefinitely.
    Disabled(String),
    /// Replace the instances.
    #[serde(rename_all = "camelCase")]
    Replace {
        /// A replacement is launched after this long.
        #[serde(default)]
        inactive_after_seconds: u64,
        /// The instance is expunged after this long.
        #[serde(default)]
        expunge_after_seconds: u64,
    },
}

impl Default for Unreachable {
    fn default() -> Unreachable {
        Unreachable::Replace { inactive_after_seconds: 0, expunge_after_seconds: 0 }
    }
}

impl Unreachable {
    /// The default with persistent volumes, because a replacement on another agent would not have the data.
    pub(super) fn disabled() -> Unreachable {
        Unreachable::Disabled("disabled".to_owned())
    }
}
