//! Pod definitions: containers that run together on one agent and share a network and volumes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::app::from_json;
use super::checks::{Check, Exec};
use super::container::{LinuxInfo, Persistent, PullConfig};
use super::extensions::{Extensions, is_default};
use super::limits::{RequestBudget, checked_length};
use super::parts::{
    Constraint, Env, ExecutorResources, Fetch, Labels, Limit, Network, Port, ResourceLimits, Secrets,
    Unreachable, UpgradeStrategy, number,
};
use super::{Invalid, PathId, normalize, normalize_scalars, refuse_ignored, validate};

/// A pod definition in Marathon's JSON format. Unset fields are omitted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Pod {
    #[serde(default)]
    pub(crate) id: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: Labels,
    /// The time of the last change.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) version: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) environment: Env,
    pub(crate) containers: Vec<PodContainer>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) secrets: Secrets,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) volumes: Vec<PodVolume>,
    #[serde(default)]
    pub(crate) networks: Vec<Network>,
    #[serde(default)]
    pub(crate) scaling: Scaling,
    #[serde(default)]
    pub(crate) scheduling: Scheduling,
    #[serde(default)]
    pub(crate) executor_resources: ExecutorResources,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) linux_info: Option<LinuxInfo>,
    /// The role that the pod's resources are allocated to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) role: Option<String>,
    /// Settings that Marathon lacks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) extensions: Extensions,
}

/// The desired number of instances.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Scaling {
    /// `fixed`.
    pub(crate) kind: String,
    pub(crate) instances: usize,
}

impl Default for Scaling {
    fn default() -> Scaling {
        Scaling { kind: "fixed".to_owned(), instances: 1 }
    }
}

/// Backoff, upgrade and placement policies.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Scheduling {
    pub(crate) backoff: Backoff,
    pub(crate) upgrade: UpgradeStrategy,
    pub(crate) placement: Placement,
    pub(crate) kill_selection: String,
    pub(crate) unreachable_strategy: Unreachable,
}

impl Default for Scheduling {
    fn default() -> Scheduling {
        Scheduling {
            backoff: Backoff::default(),
            upgrade: UpgradeStrategy::default(),
            placement: Placement::default(),
            kill_selection: "YOUNGEST_FIRST".to_owned(),
            unreachable_strategy: Unreachable::default(),
        }
    }
}

/// The launch backoff after failures. Durations are in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Backoff {
    #[serde(serialize_with = "number")]
    pub(crate) backoff: f64,
    #[serde(serialize_with = "number")]
    pub(crate) backoff_factor: f64,
    #[serde(serialize_with = "number")]
    pub(crate) max_launch_delay: f64,
}

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff { backoff: 1.0, backoff_factor: 1.15, max_launch_delay: 300.0 }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Placement {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) constraints: Vec<Constraint>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) accepted_resource_roles: Option<Vec<String>>,
}

/// A directory shared by the containers, or a secret. Without a source it is ephemeral and lasts as long as
/// the instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PodVolume {
    pub(crate) name: String,
    /// A path on the host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) host: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) persistent: Option<Persistent>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) secret: Option<String>,
}

/// One container of a pod. It runs as one task of the pod's task group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodContainer {
    pub(crate) name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) exec: Option<Exec>,
    #[serde(default)]
    pub(crate) resources: ContainerResources,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) resource_limits: Option<ResourceLimits>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) endpoints: Vec<Endpoint>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) image: Option<PodImage>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) environment: Env,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) health_check: Option<Check>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) check: Option<Check>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) volume_mounts: Vec<VolumeMount>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) artifacts: Vec<Fetch>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: Labels,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lifecycle: Option<Lifecycle>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tty: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) linux_info: Option<LinuxInfo>,
}

/// The resources of a container. Memory and disk are in MB.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ContainerResources {
    #[serde(serialize_with = "number")]
    pub(crate) cpus: f64,
    #[serde(serialize_with = "number")]
    pub(crate) mem: f64,
    #[serde(serialize_with = "number")]
    pub(crate) disk: f64,
    pub(crate) gpus: u32,
}

impl Default for ContainerResources {
    fn default() -> ContainerResources {
        ContainerResources { cpus: 1.0, mem: 128.0, disk: 0.0, gpus: 0 }
    }
}

/// A port of a container.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Endpoint {
    pub(crate) name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) container_port: Option<u16>,
    /// The host port. 0 assigns one dynamically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) host_port: Option<u16>,
    #[serde(default = "Endpoint::tcp")]
    pub(crate) protocol: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: Labels,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) network_names: Vec<String>,
}

impl Endpoint {
    /// Returns `tcp`, `udp` or `udp,tcp`. Marathon accepts any protocol name, such as `http`.
    fn transport(&self) -> &'static str {
        let names = self.protocol.iter().flat_map(|it| it.split(','));
        match names.clone().filter(|it| it.eq_ignore_ascii_case("udp")).count() {
            0 => "tcp",
            n if n == names.count() => "udp",
            _ => "udp,tcp",
        }
    }

    fn tcp() -> Vec<String> {
        vec!["tcp".to_owned()]
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PodImage {
    /// `DOCKER`.
    pub(crate) kind: String,
    pub(crate) id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) force_pull: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pull_config: Option<PullConfig>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: Labels,
}

/// Mounts one of the pod's volumes into a container.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeMount {
    /// The name of the pod volume to mount.
    pub(crate) name: String,
    pub(crate) mount_path: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) read_only: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Lifecycle {
    /// The time between SIGTERM and SIGKILL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kill_grace_period_seconds: Option<f64>,
}

/// Parses and validates a pod definition. A relative ID is resolved against `group`.
pub fn read(definition: Map<String, Value>, group: &PathId) -> Result<(PathId, Pod), Invalid> {
    let mut budget = RequestBudget::default();
    let read = read_within(definition, group, &mut budget)?;
    refuse_ignored(budget.ignored).map(|()| read)
}

/// Like [`read`], for one of several definitions that share a request's `budget`. Fields without an effect are
/// noted in `budget` instead of being rejected.
pub fn read_within(
    mut definition: Map<String, Value>,
    group: &PathId,
    budget: &mut RequestBudget,
) -> Result<(PathId, Pod), Invalid> {
    normalize_scalars(&mut definition);
    definition.remove("version");
    checked_length(&definition)?;
    normalize::enums(&mut definition);
    let volumes = definition.get("volumes").and_then(Value::as_array);
    let has_volumes = volumes.into_iter().flatten().any(|volume| volume.get("persistent").is_some());
    if has_volumes {
        let scheduling = definition.entry("scheduling").or_insert_with(|| json!({}));
        if let Value::Object(scheduling) = scheduling {
            scheduling.entry("upgrade").or_insert_with(|| json!(UpgradeStrategy::WITH_VOLUMES));
            scheduling.entry("unreachableStrategy").or_insert_with(|| json!(Unreachable::disabled()));
        }
    }
    let mut pod: Pod = from_json(definition, budget)?;
    let id = PathId::resolve(&pod.id, group).map_err(|why| Invalid::value("/id", why.to_string()))?;
    id.check_size()?;
    pod.id = id.to_string();
    if pod.networks.is_empty() {
        pod.networks = vec![Network::host()];
    }
    for check in pod.containers.iter_mut().filter_map(|it| it.health_check.as_mut()) {
        check.grace_period_seconds.get_or_insert(300);
        check.max_consecutive_failures.get_or_insert(3);
    }
    validate::pod(&id, &pod, budget)?;
    budget.charge(&pod)?;
    Ok((id, pod))
}

impl Pod {
    pub(crate) fn persistent_volumes(&self) -> impl Iterator<Item = (&str, &Persistent)> {
        self.volumes.iter().filter_map(|it| Some((it.name.as_str(), it.persistent.as_ref()?)))
    }
}

impl PodContainer {
    pub(crate) fn ports<'a>(&'a self, networks: &[Network]) -> Vec<Port<'a>> {
        let is_host = networks.iter().all(Network::is_host);
        let is_bridge = networks.iter().any(Network::is_bridge);
        let port = |it: &'a Endpoint| Port {
            name: Some(&it.name),
            protocol: it.transport(),
            labels: &it.labels,
            host: it.host_port.or((is_host || is_bridge).then_some(0)),
            container: if is_host { None } else { Some(it.container_port.unwrap_or(0)) },
            service: 0,
            networks: &it.network_names,
        };
        self.endpoints.iter().map(port).collect()
    }

    pub(crate) fn limits(&self) -> impl Iterator<Item = (&'static str, &Limit)> {
        let limits = self.resource_limits.iter();
        limits
            .flat_map(|it| [("cpus", &it.cpus), ("mem", &it.mem)])
            .filter_map(|(name, it)| Some((name, it.as_ref()?)))
    }
}
