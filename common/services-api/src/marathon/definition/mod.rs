//! App definitions in Marathon's format, and their conversion to and from specs.
//!
//! | module | contents |
//! | --- | --- |
//! | `app` | the definition, and how it is read |
//! | `parts`, `checks`, `container` | its components |
//! | `extensions` | the settings of a spec that Marathon lacks |
//! | `legacy`, `normalize` | the deprecated fields and the variants that Marathon accepts |
//! | `fields` | unknown and misspelled fields |
//! | `to_spec`, `from_spec` | the conversions. A spec survives both; a definition does with the help of `as_written` |
//! | `inherited` | the dependencies that come from groups |
//! | `paths` | where a spec's invalid field is in a definition |

mod app;
mod as_written;
mod checks;
mod container;
mod extensions;
mod fields;
mod from_spec;
pub mod inherited;
mod legacy;
mod normalize;
mod parts;
mod paths;
#[cfg(test)]
mod tests;
mod to_spec;

pub use app::{App, read};
pub use app::{VersionInfo, merged, read_within};
pub use checks::HealthCheck;
pub use fields::RequestBudget;
pub(crate) use fields::other_fields;
pub use fields::{IgnoredField, is_blank};
pub use fields::{refuse_ignored, refuse_other_fields};
pub use inherited::{inherited, set_inherited};
pub use paths::path_in_definition;

/// Why every request with a pod is refused.
pub const NO_PODS: &str = "pods are not supported; run each container as an app";

/// Returns whether an app implies `at_most_once`: Marathon's way to say that it must not run twice is an `upgradeStrategy` of zeros.
fn forbids_overlap(spec: &crate::spec::ServiceSpec) -> bool {
    spec.capacity() == crate::spec::Capacity::STOP_FIRST
        && spec.mode.is_continuous()
        && spec.is_protected_by_lease()
        && spec.on_unreachable() != crate::spec::Unreachable::Wait
}
