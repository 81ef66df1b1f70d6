//! Parts that definitions of apps and pods share: networks, ports, downloads, constraints, limits. Names and defaults are those
//! of Marathon.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// Writes whole numbers without a fraction, as clients expect them.
pub(super) fn number<S: Serializer>(value: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    if value.fract() == 0.0 && value.abs() < 1e15 {
        serializer.serialize_i64(*value as i64)
    } else {
        serializer.serialize_f64(*value)
    }
}

pub(super) fn yes() -> bool {
    true
}

/// The value of an environment variable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a text, or an object with `secret`")]
pub(crate) enum EnvValue {
    Text(String),
    /// That of a secret, by its name in `secrets`.
    Secret {
        secret: String,
    },
}

/// Environment variables by name.
pub(crate) type Env = BTreeMap<String, EnvValue>;
/// Secrets by the name that the definition gives them.
pub(crate) type Secrets = BTreeMap<String, SecretSource>;
pub(crate) type Labels = BTreeMap<String, String>;

/// Where a secret comes from. The value itself is in no definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SecretSource {
    /// Its name at the operator's.
    pub(crate) source: String,
}

/// A file to download before the start.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Fetch {
    pub(crate) uri: String,
    #[serde(default = "yes")]
    pub(crate) extract: bool,
    #[serde(default)]
    pub(crate) executable: bool,
    /// Whether the agent keeps it for others.
    #[serde(default)]
    pub(crate) cache: bool,
    /// Its name in the sandbox.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) dest_path: Option<String>,
}

/// A network that the instances join.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Network {
    /// `host`, `container` or `container/bridge`.
    #[serde(default = "Network::container")]
    pub(crate) mode: String,
    /// The name of a CNI network, or of one of Docker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    /// For the CNI plugin.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: Labels,
}

impl Network {
    fn container() -> String {
        "container".to_owned()
    }

    /// The network of the agent's machine.
    pub(crate) fn host() -> Network {
        Network { mode: "host".to_owned(), name: None, labels: BTreeMap::new() }
    }

    pub(crate) fn is_host(&self) -> bool {
        self.mode == "host"
    }

    pub(crate) fn is_bridge(&self) -> bool {
        self.mode == "container/bridge"
    }
}

/// A port on the network of the agent's machine.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct PortDefinition {
    /// The port that load balancers use; 0 gets one.
    #[serde(default)]
    pub(crate) port: u16,
    /// `tcp`, `udp`, or `udp,tcp`.
    #[serde(default = "tcp")]
    pub(crate) protocol: String,
    /// A name for its variable `PORT_<NAME>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    /// For load balancers.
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

/// A port of a container.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PortMapping {
    /// The port inside; 0 is the same as outside.
    #[serde(default)]
    pub(crate) container_port: u16,
    /// The port of the agent's machine; 0 gets one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) host_port: Option<u16>,
    /// The port that load balancers use; 0 gets one.
    #[serde(default)]
    pub(crate) service_port: u16,
    /// `tcp`, `udp`, or `udp,tcp`.
    #[serde(default = "tcp")]
    pub(crate) protocol: String,
    /// A name for its variable `PORT_<NAME>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) name: Option<String>,
    /// For load balancers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: Labels,
    /// The networks on which it is reached. Empty for all.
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

/// A port as the core and agents see it.
#[derive(Clone, Copy)]
pub(crate) struct Port<'a> {
    pub(crate) name: Option<&'a str>,
    pub(crate) protocol: &'a str,
    pub(crate) labels: &'a Labels,
    /// The port of the machine: `Some(0)` for any, `None` for none.
    pub(crate) host: Option<u16>,
    pub(crate) container: Option<u16>,
    pub(crate) service: u16,
    pub(crate) networks: &'a [String],
}

/// On which agents instances run. Apps write it as a list, pods as an object.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Constraint {
    pub(crate) field_name: String,
    #[serde(default)]
    pub(crate) operator: String,
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "text")]
    pub(crate) value: Option<String>,
}

/// Values may be numbers in old definitions.
fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<Value>::deserialize(deserializer)?.map(as_text))
}

fn as_text(value: Value) -> String {
    match value {
        Value::String(text) => text,
        other => other.to_string(),
    }
}

/// Constraints as lists: `["hostname", "LIKE", "a.*"]`.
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
        let read = |list: Vec<Value>| {
            let mut parts = list.into_iter().map(as_text);
            let mut next = || parts.next();
            let (field_name, operator) = (next().unwrap_or_default(), next().unwrap_or_default());
            Constraint { field_name, operator, value: next() }
        };
        Ok(lists.into_iter().map(read).collect())
    }
}

/// How much more than its resources a task may use.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ResourceLimits {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cpus: Option<Limit>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mem: Option<Limit>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a number or `unlimited`")]
pub(crate) enum Limit {
    Amount(#[serde(serialize_with = "number")] f64),
    /// `unlimited`.
    Word(String),
}

impl Limit {
    pub(crate) fn amount(&self) -> f64 {
        match self {
            Limit::Amount(amount) => *amount,
            Limit::Word(_) => f64::INFINITY,
        }
    }
}

/// What the executor of a pod gets; memory and disk in MB.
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

/// How careful a replacement is.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct UpgradeStrategy {
    /// The part of the instances that stays healthy.
    #[serde(serialize_with = "number")]
    pub(crate) minimum_health_capacity: f64,
    /// The part that may exist beyond them.
    #[serde(serialize_with = "number")]
    pub(crate) maximum_over_capacity: f64,
}

impl Default for UpgradeStrategy {
    fn default() -> UpgradeStrategy {
        UpgradeStrategy { minimum_health_capacity: 1.0, maximum_over_capacity: 1.0 }
    }
}

impl UpgradeStrategy {
    /// A persistent volume is free only when its instance has ended.
    pub(super) const WITH_VOLUMES: UpgradeStrategy =
        UpgradeStrategy { minimum_health_capacity: 0.5, maximum_over_capacity: 0.0 };
}

/// What to do with instances on an agent that is away.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "expected `disabled`, or an object with inactiveAfterSeconds and expungeAfterSeconds"
)]
pub(crate) enum Unreachable {
    /// `disabled`: wait for it.
    Disabled(String),
    /// Replace them.
    #[serde(rename_all = "camelCase")]
    Replace {
        /// After so long another one starts.
        #[serde(default)]
        inactive_after_seconds: u64,
        /// After so long it is forgotten.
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
    /// The default with persistent volumes: their data would be missing elsewhere.
    pub(super) fn disabled() -> Unreachable {
        Unreachable::Disabled("disabled".to_owned())
    }
}
