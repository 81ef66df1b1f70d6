//! What users define: apps and pods, as in Marathon's API.
//!
//! | file | contents |
//! | --- | --- |
//! | `app`, `pod` | the two kinds of definitions |
//! | `service` | what the core asks both |
//! | `parts`, `checks`, `container` | what they consist of |
//! | `legacy` | fields of older versions of Marathon |
//! | `limits` | how large definitions and requests may be, and fields that are not known |
//! | `validate` | what a definition has to fulfil |

mod app;
mod checks;
mod container;
mod id;
mod legacy;
mod limits;
mod parts;
mod pod;
mod service;
mod validate;

pub(crate) use app::{App, VersionInfo, merged, read, read_within};
pub(crate) use checks::{Check, Command, Exec, HealthCheck, ReadinessCheck, Target};
pub(crate) use container::{
    Container, Docker, External, LinuxInfo, Parameter, Persistent, PullConfig, Volume,
};
pub(crate) use id::PathId;
pub(crate) use limits::{
    CHECK_TIMEOUT_MAX, LONG_LIST_MAX, RequestBudget, SHORT_LIST_MAX, check_count, compile_pattern, is_blank,
    length_of, refuse_lost_fields, refuse_other_fields,
};
pub(crate) use parts::{
    Constraint, Env, EnvValue, Fetch, Labels, Network, Port, Secrets, Unreachable, UpgradeStrategy,
};
pub(crate) use pod::{
    Pod, PodContainer, PodVolume, VolumeMount, read as read_pod, read_within as read_pod_within,
};
pub(crate) use service::Service;
pub(crate) use validate::{INSTANCES_MAX, Invalid};
