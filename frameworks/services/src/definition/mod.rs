//! App definitions, in the format of Marathon's API.
//!
//! | module | contents |
//! | --- | --- |
//! | `app` | the definition |
//! | `service` | what the core derives from it |
//! | `parts`, `checks`, `container` | its components |
//! | `extensions` | settings that Marathon lacks |
//! | `legacy` | deprecated fields from older Marathon versions |
//! | `normalize` | the variants that Marathon accepts |
//! | `limits` | size limits |
//! | `fields` | unknown and misspelled fields |
//! | `validate` | validation rules |

mod app;
mod checks;
mod container;
pub mod extensions;
mod fields;
mod id;
mod legacy;
mod limits;
mod normalize;
mod parts;
mod service;
mod validate;

pub use app::{App, VersionInfo, read};
pub(crate) use app::{merged, read_within};
pub use checks::{Check, CheckTarget, Command, Exec, HealthCheck, ReadinessCheck};
pub use container::{Container, Docker, External, LinuxInfo, Parameter, Persistent, PullConfig, Volume};
pub use fields::{IgnoredField, nearest_match};
pub(crate) use fields::{is_blank, refuse_other_fields};
pub(crate) use fields::{other_fields, refuse_ignored};
pub use id::{PathId, PathIdError};
pub(crate) use limits::{CHECK_TIMEOUT_MAX, SHORT_LIST_MAX, check_count, length_of};
pub use limits::{LONG_LIST_MAX, RequestBudget};
pub(crate) use normalize::normalize_scalars;
pub(crate) use parts::Limit;
pub use parts::{
    Constraint, Env, EnvValue, Fetch, Labels, Network, Port, Secrets, Unreachable, UpgradeStrategy, number,
};
pub(crate) use validate::INSTANCES_MAX;
pub use validate::Invalid;

/// Why every request with a pod is refused.
pub const NO_PODS: &str = "pods are not supported; run each container as an app";
