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
//! | `lookahead` | lookaheads in the regular expressions of constraints |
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
mod lookahead;
mod normalize;
mod parts;
mod service;
mod validate;

pub use app::{App, VersionInfo, merged, read, read_within};
pub use checks::{Check, CheckTarget, Command, Exec, HealthCheck, ReadinessCheck};
pub use container::{Container, Docker, External, LinuxInfo, Parameter, Persistent, PullConfig, Volume};
pub use fields::{IgnoredField, is_blank, nearest_match, refuse_lost_fields, refuse_other_fields};
pub(crate) use fields::{other_fields, refuse_ignored};
pub use id::{PathId, PathIdError};
pub use limits::{
    CHECK_TIMEOUT_MAX, ConstraintPattern, LONG_LIST_MAX, RequestBudget, SHORT_LIST_MAX, check_count,
    compile_pattern, length_of,
};
pub use normalize::normalize_scalars;
pub use parts::{
    Constraint, Env, EnvValue, Fetch, Labels, Network, Port, Secrets, Unreachable, UpgradeStrategy, number,
};
pub use validate::{INSTANCES_MAX, Invalid};

/// Why every request with a pod is refused.
pub const NO_PODS: &str = "pods are not supported; run each container as an app";
