//! Validates `Resource` messages.

use libprocess::{QUOTED_MAX, quoted};

use super::{ANY_ROLE, Ranges, RangesError, Scalar, ScalarError};
use crate::roles::{self, RoleError};
use crate::v1::resource::{ReservationInfo, disk_info, reservation_info};
use crate::v1::{self, value};

/// The reason a resource, or a list of resources, is invalid.
#[allow(missing_docs)] // The error messages document the variants.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ResourceError {
    #[error("a resource has no name")]
    NoName,
    /// Name length is limited so that the other errors can quote names in full.
    #[error("the name of a resource has at most {QUOTED_MAX} bytes, not {length}: '{}'", quoted(name))]
    LongName { name: String, length: usize },
    #[error("resource '{0}': its type is SCALAR, RANGES or SET")]
    Type(String),
    #[error("resource '{name}' is of type {kind}: it has '{field}' set and no other value")]
    Value { name: String, kind: &'static str, field: &'static str },
    #[error("resource '{0}': {1}")]
    Scalar(String, ScalarError),
    #[error("resource '{0}': {1}")]
    Ranges(String, RangesError),
    #[error("resource '{name}': '{}' is in the set twice", quoted(item))]
    DuplicateItem { name: String, item: String },
    #[error("resource '{0}' has disk information; only 'disk' may")]
    NotADisk(String),
    #[error("a disk's source is PATH, MOUNT, BLOCK or RAW")]
    DiskSource,
    #[error("Invalid 'gpus' resource: The 'gpus' resource must be an unsigned integer")]
    PartOfGpu(Scalar),
    #[error("a reservation of '{0}' names no role")]
    ReservationRole(String),
    #[error("resource '{0}': {1}")]
    Role(String, RoleError),
    #[error("resource '{0}' cannot be reserved to role '*', which stands for unreserved resources")]
    ReservedToAny(String),
    #[error("a reservation of '{0}' is of type STATIC or DYNAMIC")]
    ReservationType(String),
    #[error("resource '{0}': only its first reservation may be STATIC, as that is made by an agent's flags")]
    StaticRefinement(String),
    #[error(
        "resource '{name}': the reservation to '{}' does not refine that to '{}'; a subrole of it would",
        quoted(role),
        quoted(outer)
    )]
    NotRefined { name: String, outer: String, role: String },
    #[error("resource '{0}': its `reservation` may not set `type` or `role`; `reservations` may")]
    MixedFormats(String),
    #[error(
        "resource '{0}' has refined reservations, which a peer without RESERVATION_REFINEMENT does not support"
    )]
    Refined(String),
    #[error("resource '{0}' is given with two types")]
    TwoTypes(String),
}

/// Validates a `Resource` message in either reservation format.
///
/// # Errors
///
/// Returns an error that names the resource and the violated rule.
pub fn validate(resource: &v1::Resource) -> Result<(), ResourceError> {
    super::Entry::try_from(resource)?;
    require_whole_gpus(resource)
}

/// Checks the rule of Apache's API that [shares of a GPU](crate::gpus) are exempt from.
///
/// # Errors
///
/// [`ResourceError::PartOfGpu`].
pub fn require_whole_gpus(resource: &v1::Resource) -> Result<(), ResourceError> {
    let amount = resource.scalar.and_then(|scalar| Scalar::from_f64(scalar.value).ok());
    match amount {
        Some(amount) if resource.name == "gpus" && !amount.is_whole() => {
            Err(ResourceError::PartOfGpu(amount))
        }
        _ => Ok(()),
    }
}

pub(super) fn name(name: &str) -> Result<(), ResourceError> {
    match name.len() {
        0 => Err(ResourceError::NoName),
        1..=QUOTED_MAX => Ok(()),
        length => Err(ResourceError::LongName { name: name.to_owned(), length }),
    }
}

/// Converts the value from the field that the resource's type selects.
pub(super) fn value(resource: &v1::Resource) -> Result<super::Value, ResourceError> {
    let name = || resource.name.clone();
    self::name(&resource.name)?;
    let kind = value::Type::try_from(resource.r#type).map_err(|_| ResourceError::Type(name()))?;
    let field = match kind {
        value::Type::Scalar => "scalar",
        value::Type::Ranges => "ranges",
        value::Type::Set => "set",
        value::Type::Text => return Err(ResourceError::Type(name())),
    };
    let wrong = || ResourceError::Value { name: name(), kind: kind.as_str_name(), field };
    match (kind, &resource.scalar, &resource.ranges, &resource.set) {
        (value::Type::Scalar, Some(scalar), None, None) => {
            let amount =
                Scalar::from_f64(scalar.value).map_err(|error| ResourceError::Scalar(name(), error))?;
            Ok(super::Value::Scalar(amount))
        }
        (value::Type::Ranges, None, Some(ranges), None) => {
            let pairs = ranges.range.iter().map(|range| (range.begin, range.end));
            let ranges = Ranges::disjoint(pairs).map_err(|error| ResourceError::Ranges(name(), error))?;
            Ok(super::Value::Ranges(ranges))
        }
        (value::Type::Set, None, None, Some(set)) => {
            let mut items: Vec<&String> = set.item.iter().collect();
            items.sort_unstable();
            match items.windows(2).find(|pair| pair[0] == pair[1]) {
                Some(pair) => Err(ResourceError::DuplicateItem { name: name(), item: pair[0].clone() }),
                None => Ok(super::Value::Set(items.into_iter().cloned().collect())),
            }
        }
        _ => Err(wrong()),
    }
}

/// Checks that only `disk` has disk information, and that its source type is known.
pub(super) fn disk(resource: &v1::Resource) -> Result<(), ResourceError> {
    let Some(disk) = &resource.disk else { return Ok(()) };
    if resource.name != "disk" {
        return Err(ResourceError::NotADisk(resource.name.clone()));
    }
    match disk.source.as_ref().map(|source| disk_info::source::Type::try_from(source.r#type)) {
        Some(Err(_) | Ok(disk_info::source::Type::Unknown)) => Err(ResourceError::DiskSource),
        _ => Ok(()),
    }
}

/// Validates a reservation stack: each reservation has a type and a role nested under the previous role, and
/// only the first may be static.
pub(super) fn reservations(name: &str, stack: &[ReservationInfo]) -> Result<(), ResourceError> {
    let mut outer: Option<&str> = None;
    for reservation in stack {
        let role =
            reservation.role.as_deref().ok_or_else(|| ResourceError::ReservationRole(name.to_owned()))?;
        reserved_role(name, role)?;
        match reservation.r#type() {
            reservation_info::Type::Unknown => return Err(ResourceError::ReservationType(name.to_owned())),
            reservation_info::Type::Static if outer.is_some() => {
                return Err(ResourceError::StaticRefinement(name.to_owned()));
            }
            _ => {}
        }
        if let Some(outer) = outer
            && !roles::is_below(role, outer)
        {
            let (outer, role) = (outer.to_owned(), role.to_owned());
            return Err(ResourceError::NotRefined { name: name.to_owned(), outer, role });
        }
        outer = Some(role);
    }
    Ok(())
}

/// Checks that resources can be reserved to this role.
pub(super) fn reserved_role(name: &str, role: &str) -> Result<(), ResourceError> {
    roles::validate(role).map_err(|error| ResourceError::Role(name.to_owned(), error))?;
    if role == ANY_ROLE {
        return Err(ResourceError::ReservedToAny(name.to_owned()));
    }
    Ok(())
}
