//! The field `extensions`, which has the settings of a spec that Marathon lacks. [`crate::spec`] describes them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use mesos_api::gpus::GpuShare;
use mesos_api::process_options::FileAccess;
use serde::{Deserialize, Serialize};

use crate::spec::{self, Condition, FailureAction, PathId, Restart, ShippedFile, Ulimit, is_default};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Extensions {
    #[serde(skip_serializing_if = "is_default")]
    pub(super) update: Option<Update>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) image: Option<ImageSettings>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) lifecycle: Lifecycle,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) network: Addresses,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) process: Process,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) volumes: BTreeMap<String, VolumeMount>,
    /// Counts only while the app has one GPU.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) gpu_share: Option<GpuShare>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) shares_gpu_in_stack: bool,
}

/// Defines a struct that is one of `spec` with its keys in camel case, and the conversions between the two.
macro_rules! in_camel_case {
    ($name:ident = $of:path { $($(#[$attribute:meta])* $field:ident: $type:ty),* $(,)? }) => {
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        #[serde(rename_all = "camelCase", default)]
        pub(super) struct $name { $($(#[$attribute])* pub(super) $field: $type),* }

        impl Default for $name {
            fn default() -> Self {
                <$of>::default().into()
            }
        }

        impl From<$of> for $name {
            fn from(it: $of) -> Self {
                Self { $($field: it.$field),* }
            }
        }

        impl From<$name> for $of {
            fn from(it: $name) -> Self {
                Self { $($field: it.$field),* }
            }
        }
    };
}

in_camel_case!(
    Update = spec::RolloutPolicy {
        min_healthy_seconds: f64,
        shutdown_delay_seconds: f64,
        deadline_seconds: f64,
        on_failure: FailureAction,
        parallelism: usize,
        canaries: usize,
        auto_promote: bool,
    }
);
in_camel_case!(
    HealthTiming = spec::HealthTiming { interval: u32, timeout: u32, start_period: u32, retries: u32 }
);
in_camel_case!(ShippedMount = spec::ShippedMount {
    entries: BTreeMap<String, ShippedFile>,
    read_only: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    archive: Option<spec::MountArchive>,
});
in_camel_case!(VolumeMount = spec::VolumeMount {
    name: String,
    size: Option<u64>,
    read_only: bool,
    subpath: Option<String>,
    no_copy: bool,
    anonymous: bool,
});

/// Its presence pins the image.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ImageSettings {
    pub(super) health_check: Option<HealthTiming>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Lifecycle {
    pub(super) global: bool,
    pub(super) restart: Restart,
    pub(super) max_restarts: Option<u32>,
    pub(super) once: bool,
    /// Only if it differs from what the `upgradeStrategy` implies.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) at_most_once: Option<bool>,
    /// For some of the app's `dependencies`.
    pub(super) conditions: BTreeMap<PathId, Condition>,
    pub(super) schedule: Option<Schedule>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Schedule {
    pub(super) cron: String,
    pub(super) time_zone: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Addresses {
    pub(super) stack: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) networks: BTreeMap<String, spec::Membership>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) ingress: bool,
    pub(super) aliases: Vec<String>,
    pub(super) extra_hosts: BTreeMap<String, IpAddr>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) name_servers: Vec<Ipv4Addr>,
    pub(super) ports: Vec<PublishedPort>,
    /// For each of `portDefinitions`, an unmanaged host port, or 0 for a dynamic port.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) fixed_ports: Vec<u16>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PublishedPort {
    pub(super) published: u16,
    /// The target's index in `portMappings` or `portDefinitions`.
    #[serde(default)]
    pub(super) port_index: usize,
    #[serde(default)]
    pub(super) loopback_only: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) local_only: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Process {
    pub(super) entrypoint: Option<Vec<String>>,
    pub(super) working_dir: Option<String>,
    pub(super) stop_signal: Option<String>,
    pub(super) init: bool,
    pub(super) hostname: Option<String>,
    pub(super) files: BTreeMap<String, ShippedMount>,
    /// The program and arguments of the `COMMAND` health check, which then needs no shell.
    pub(super) health_command: Option<Vec<String>>,
    pub(super) ulimits: BTreeMap<String, Ulimit>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) security: spec::Security,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) awaits_session: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) expanded_env: BTreeSet<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) unset_env: BTreeSet<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) file_access: BTreeMap<String, FileAccess>,
}

/// Converts the values of a map.
pub(super) fn converted<A: Clone, B: From<A>>(map: &BTreeMap<String, A>) -> BTreeMap<String, B> {
    map.iter().map(|(key, value)| (key.clone(), value.clone().into())).collect()
}
