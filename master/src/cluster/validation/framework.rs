//! Validates `FrameworkInfo`, suppressed roles and offer constraints.

use std::collections::BTreeSet;

use libprocess::quoted;
use mesos_allocator::constraints::Constraints;
use mesos_api::ids::IdError;
use mesos_api::roles::RoleError;
use mesos_api::v1::{FrameworkInfo, OfferFilters};

use super::limits::{self, LimitError};
use crate::cluster::ClusterConfig;
use crate::cluster::capabilities::FrameworkCapabilities;
use crate::cluster::records::framework::{OfferOptions, roles_of};

/// Why a `FrameworkInfo`, its options or an update of them is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameworkError {
    #[error("Not a valid framework id: {error}")]
    InvalidId {
        #[source]
        error: IdError,
    },
    #[error("The framework failover_timeout ({shown}) is invalid")]
    InvalidFailoverTimeout { shown: String },
    #[error("User 'root' is not allowed to run frameworks without --root_submissions set")]
    RootNotAllowed,
    #[error("Role '{}' is not present in the master's --roles", quoted(role))]
    RoleNotAllowed { role: String },
    #[error("'FrameworkInfo.role' must not be set when the framework is MULTI_ROLE capable")]
    RoleWithMultiRole,
    #[error("'FrameworkInfo.roles' contains duplicate items: {roles}")]
    DuplicateRoles { roles: String },
    #[error("'FrameworkInfo.roles' must not be set when the framework is not MULTI_ROLE capable")]
    RolesWithoutMultiRole,
    #[error("{what}: {error}")]
    InvalidRole {
        what: &'static str,
        #[source]
        error: RoleError,
    },
    #[error(
        "Invalid offer filters for role '{role}': there are {count} sets of minimum quantities; at most {MAX_MINIMUMS} are accepted"
    )]
    TooManyMinimums { role: String, count: usize },
    #[error(
        "Invalid offer filters for role '{role}': a set of minimum quantities is empty; name at least one resource"
    )]
    EmptyMinimum { role: String },
    #[error("Invalid resource quantity for '{}': {what}", quoted(name))]
    InvalidQuantity { name: String, what: &'static str },
    #[error("Suppressed roles {roles} are not contained in the set of roles")]
    UnknownSuppressedRoles { roles: String },
    #[error("Changing framework's principal is not allowed.")]
    PrincipalChanged,
    #[error(
        "Updating 'FrameworkInfo.user' is unsupported; attempted to update from '{}' to '{}'",
        quoted(old),
        quoted(new)
    )]
    UserChanged { old: String, new: String },
    #[error(
        "Updating 'FrameworkInfo.checkpoint' is unsupported; attempted to update from '{old}' to '{new}'"
    )]
    CheckpointChanged { old: bool, new: bool },
    #[error(transparent)]
    Constraints(mesos_allocator::constraints::ConstraintsError),
    #[error(transparent)]
    Limit(#[from] LimitError),
}

/// The longest duration in Mesos: 2^63 - 1 nanoseconds.
const FAILOVER_TIMEOUT_SECS_MAX: f64 = 9_223_372_036.0;

pub(crate) fn info(info: &FrameworkInfo, config: &ClusterConfig) -> Result<(), FrameworkError> {
    limits::framework(info)?;
    let capabilities = FrameworkCapabilities::of(&info.capabilities);
    roles(info, capabilities)?;
    if let Some(id) = info.id.as_ref().filter(|id| !id.value.is_empty()) {
        id.validate().map_err(|error| FrameworkError::InvalidId { error })?;
    }
    for (role, filters) in &info.offer_filters {
        offer_filters(role, filters)?;
    }
    let timeout = info.failover_timeout();
    if !(0.0..=FAILOVER_TIMEOUT_SECS_MAX).contains(&timeout) {
        // Format large numbers as Apache Mesos (C++) does.
        let shown = if timeout.abs() < 1e15 {
            timeout.to_string()
        } else {
            format!("{timeout:e}").replace('e', "e+")
        };
        return Err(FrameworkError::InvalidFailoverTimeout { shown });
    }
    for role in roles_of(info, capabilities) {
        allowed_role(&role, config)?;
    }
    if info.user == "root" && !config.root_submissions {
        return Err(FrameworkError::RootNotAllowed);
    }
    Ok(())
}

/// Checks a role against `--roles`.
pub(crate) fn allowed_role(role: &str, config: &ClusterConfig) -> Result<(), FrameworkError> {
    match &config.roles {
        Some(allowed) if role != "*" && !allowed.iter().any(|it| it == role) => {
            Err(FrameworkError::RoleNotAllowed { role: role.to_string() })
        }
        _ => Ok(()),
    }
}

fn roles(info: &FrameworkInfo, capabilities: FrameworkCapabilities) -> Result<(), FrameworkError> {
    #[allow(deprecated)]
    let role_is_set = info.role.is_some();
    if capabilities.multi_role {
        if role_is_set {
            return Err(FrameworkError::RoleWithMultiRole);
        }
        let mut seen = BTreeSet::new();
        let twice: BTreeSet<_> = info.roles.iter().filter(|role| !seen.insert(role.as_str())).collect();
        if !twice.is_empty() {
            return Err(FrameworkError::DuplicateRoles { roles: set(twice) });
        }
    } else if !info.roles.is_empty() {
        return Err(FrameworkError::RolesWithoutMultiRole);
    }
    let what = match capabilities.multi_role {
        true => "'FrameworkInfo.roles' contains invalid role",
        false => "'FrameworkInfo.role' is not a valid role",
    };
    for role in roles_of(info, capabilities) {
        mesos_api::roles::validate(&role).map_err(|error| FrameworkError::InvalidRole { what, error })?;
    }
    Ok(())
}

/// Formats a set of roles as Apache Mesos does.
fn set<'a>(roles: impl IntoIterator<Item = &'a String>) -> String {
    let roles: Vec<_> = roles.into_iter().map(String::as_str).collect();
    format!("{{ {} }}", quoted(&roles.join(", ")))
}

/// Maximum number of `min_allocatable_resources` sets. The allocator compares each offer with every set.
const MAX_MINIMUMS: usize = 100;

fn offer_filters(role: &str, filters: &OfferFilters) -> Result<(), FrameworkError> {
    let Some(minimum) = &filters.min_allocatable_resources else { return Ok(()) };
    let role = quoted(role);
    if minimum.quantities.len() > MAX_MINIMUMS {
        return Err(FrameworkError::TooManyMinimums {
            role: role.to_string(),
            count: minimum.quantities.len(),
        });
    }
    for quantities in &minimum.quantities {
        if quantities.quantities.is_empty() {
            return Err(FrameworkError::EmptyMinimum { role: role.to_string() });
        }
        for (name, scalar) in &quantities.quantities {
            let what = match scalar.value {
                value if !value.is_finite() => "Only finite values supported",
                value if value < 0.0 => "Negative values not supported",
                _ => continue,
            };
            return Err(FrameworkError::InvalidQuantity { name: name.to_string(), what });
        }
    }
    Ok(())
}

/// Checks that suppressed roles and constraints name only subscribed roles.
pub(crate) fn options(
    info: &FrameworkInfo,
    options: &OfferOptions,
    config: &ClusterConfig,
) -> Result<(), FrameworkError> {
    limits::roles(&options.suppressed_roles)?;
    let roles = roles_of(info, FrameworkCapabilities::of(&info.capabilities));
    let unknown: Vec<_> = options.suppressed_roles.iter().filter(|role| !roles.contains(*role)).collect();
    if !unknown.is_empty() {
        return Err(FrameworkError::UnknownSuppressedRoles { roles: set(unknown) });
    }
    match &options.constraints {
        Some(constraints) => Constraints::compile_within(constraints, &roles, config.regex)
            .map(drop)
            .map_err(FrameworkError::Constraints),
        None => Ok(()),
    }
}

/// Rejects a change of the framework's principal.
pub(crate) fn unchanged_principal(old: &FrameworkInfo, new: &FrameworkInfo) -> Result<(), FrameworkError> {
    if old.principal == new.principal { Ok(()) } else { Err(FrameworkError::PrincipalChanged) }
}

/// Validates an UPDATE_FRAMEWORK. Changing `user` or `checkpoint` is an error here, whereas SUBSCRIBE ignores
/// it.
pub(crate) fn update(old: &FrameworkInfo, new: &FrameworkInfo) -> Result<(), FrameworkError> {
    unchanged_principal(old, new)?;
    if old.user != new.user {
        return Err(FrameworkError::UserChanged { old: old.user.clone(), new: new.user.clone() });
    }
    if old.checkpoint() != new.checkpoint() {
        return Err(FrameworkError::CheckpointChanged { old: old.checkpoint(), new: new.checkpoint() });
    }
    Ok(())
}
