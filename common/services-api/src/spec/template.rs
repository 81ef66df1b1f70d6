//! What each instance of a service runs.

use std::collections::BTreeMap;

use mesos_api::gpus::GpuAmount;
use mesos_api::rates::Rates;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Check, Constraint, HealthCheck, Image, Labels, Mount, Network, Process, ReadinessCheck, RestartPolicy,
    ShippedMount, VolumeMount, is_default,
};

/// The label that is `true` if a service without an image has a `/tmp` of its own. The stacks API adds it to
/// each new template of a team, unless the client has set it.
pub const PRIVATE_TMP_LABEL: &str = "mesos.private-tmp";

/// Everything that determines an instance's task. Specs with equal templates share instances.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TaskTemplate {
    /// Without an image, the task uses the file system of its agent.
    #[serde(skip_serializing_if = "is_default")]
    pub image: Option<Image>,
    /// The program, and its settings.
    #[serde(skip_serializing_if = "is_default")]
    pub process: Process,
    /// What is set aside for each instance.
    pub resources: Resources,
    /// How much an instance may use.
    #[serde(skip_serializing_if = "is_default")]
    pub limits: Limits,
    /// The Mesos role that the resources are allocated to. The server assigns it; in a team it is the team.
    #[serde(skip_serializing_if = "is_default")]
    pub role: Option<String>,
    /// The roles whose reservations may be used, with `*` for unreserved resources. By default, all may be.
    #[serde(skip_serializing_if = "is_default")]
    pub accepted_roles: Option<Vec<String>>,
    /// The conditions that an instance's agent must meet.
    #[serde(skip_serializing_if = "is_default")]
    pub constraints: Vec<Constraint>,
    /// Networks, ports and names.
    #[serde(skip_serializing_if = "is_default")]
    pub network: Network,
    /// Host paths, secrets, and the volumes of each instance, in the order in which they are mounted.
    #[serde(skip_serializing_if = "is_default")]
    pub mounts: Vec<Mount>,
    /// The named volumes of the stack, by path in the container.
    #[serde(skip_serializing_if = "is_default")]
    pub volumes: BTreeMap<String, VolumeMount>,
    /// The files that are part of the spec, by path in the container.
    #[serde(skip_serializing_if = "is_default")]
    pub files: BTreeMap<String, ShippedMount>,
    /// What is downloaded into the sandbox before the task starts.
    #[serde(skip_serializing_if = "is_default")]
    pub downloads: Vec<Download>,
    /// An instance that keeps failing one of these is replaced. The checks that the agent runs come first.
    #[serde(skip_serializing_if = "is_default")]
    pub health_checks: Vec<HealthCheck>,
    /// A new instance gets no traffic until it has passed this check once.
    #[serde(skip_serializing_if = "is_default")]
    pub readiness_check: Option<ReadinessCheck>,
    /// A check whose result is only reported.
    #[serde(skip_serializing_if = "is_default")]
    pub check: Option<Check>,
    /// When an instance whose program has exited is started again.
    #[serde(skip_serializing_if = "is_default")]
    pub restart: RestartPolicy,
    /// Whether an instance never overlaps with its replacement: it stops first, and also when its agent loses the masters.
    /// By default only scheduled and one-off services do, unless their data is on their agent.
    #[serde(skip_serializing_if = "is_default")]
    pub at_most_once: Option<bool>,
    /// Metadata for load balancers and other tools. Copied to the tasks.
    #[serde(skip_serializing_if = "is_default")]
    pub labels: Labels,
}

impl TaskTemplate {
    /// See [`PRIVATE_TMP_LABEL`].
    pub fn has_private_tmp(&self) -> bool {
        self.image.is_none() && self.labels.get(PRIVATE_TMP_LABEL).is_some_and(|value| value == "true")
    }

    /// Returns whether a variable or the hostname has [placeholders](super::placeholders).
    pub fn has_placeholders(&self) -> bool {
        let hostname = self.network.hostname.as_deref().unwrap_or_default();
        !self.process.expanded_env.is_empty() || super::placeholders::are_in(hostname) == Ok(true)
    }
}

/// Amounts of resources.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Resources {
    /// CPUs, at least 0.001.
    pub cpus: f64,
    /// Memory, in MB.
    pub mem: f64,
    /// Disk space of the sandbox, in MB.
    #[serde(skip_serializing_if = "is_default")]
    pub disk: f64,
    /// Whole GPUs, or a share of one. An instance that exceeds its share is killed.
    #[serde(skip_serializing_if = "is_default")]
    pub gpus: GpuAmount,
    /// Whether a share is on a GPU that only the services of this stack use. It then reserves the GPU for them, and is no limit.
    #[serde(skip_serializing_if = "is_default")]
    pub shares_gpu_in_stack: bool,
}

impl Default for Resources {
    fn default() -> Resources {
        Resources { cpus: 1.0, mem: 128.0, disk: 0.0, gpus: GpuAmount::NONE, shares_gpu_in_stack: false }
    }
}

/// The limits of an instance. Without a limit for CPUs or memory, the agent's default for a task with these resources applies.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// CPUs.
    #[serde(skip_serializing_if = "is_default")]
    pub cpus: Option<Limit>,
    /// Memory, in MB.
    #[serde(skip_serializing_if = "is_default")]
    pub mem: Option<Limit>,
    /// Disk I/O and network bandwidth per second, by names such as `disk_write_bps` and `disk_read_iops`.
    #[serde(skip_serializing_if = "is_default")]
    #[schemars(with = "BTreeMap<String, u64>")]
    pub rates: Rates,
}

/// How far an instance may exceed its resources.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", expecting = "a number or `unlimited`")]
pub enum Limit {
    /// As far as its machine allows.
    Unlimited,
    /// Up to this amount.
    #[serde(untagged)]
    Amount(f64),
}

impl Limit {
    /// Returns the limit, or infinity if there is none.
    pub fn amount(self) -> f64 {
        match self {
            Limit::Amount(amount) => amount,
            Limit::Unlimited => f64::INFINITY,
        }
    }
}

/// A file that the agent's fetcher puts into the sandbox.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Download {
    /// A URL, or a path on the agent.
    pub uri: String,
    /// Whether an archive is unpacked.
    pub extract: bool,
    /// Whether the file is made executable.
    pub executable: bool,
    /// Whether to use the agent's cache.
    pub cache: bool,
    /// The file's path in the sandbox. The default is the last segment of `uri`.
    #[serde(skip_serializing_if = "is_default")]
    pub path: Option<String>,
}
