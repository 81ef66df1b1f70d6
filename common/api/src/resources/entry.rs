//! [`Entry`]: one resource with its name, value, role and metadata.

use std::fmt;
use std::sync::Arc;

use super::metadata::{self, Divisibility, Metadata};
use super::{Name, Scalar, Value};
use crate::roles;
use crate::v1::ResourceProviderId;
use crate::v1::resource::{DiskInfo, ReservationInfo, disk_info, reservation_info};

/// A single resource, the element type of [`super::Resources`].
///
/// It fits in a cache line, because cluster-wide arithmetic reads many entries.
#[derive(Clone, Debug)]
pub struct Entry {
    pub(super) name: Name,
    /// The allocation role.
    pub(super) role: Option<Arc<str>>,
    pub(super) metadata: Option<Arc<Metadata>>,
    /// Part of the metadata's hash, which detects most differences without dereferencing the metadata.
    key: u32,
    /// The reference count of a shared resource, otherwise 1. Zero only during a subtraction.
    pub(super) copies: u32,
    pub(super) value: Value,
}

impl Entry {
    /// Creates an unreserved, unallocated resource.
    pub fn new(name: impl Into<Name>, value: Value) -> Entry {
        Entry { name: name.into(), role: None, metadata: None, key: 0, copies: 1, value }
    }

    /// Replaces the metadata.
    pub(super) fn with_metadata(mut self, metadata: Option<Arc<Metadata>>) -> Entry {
        self.key = Metadata::key(metadata.as_ref());
        self.metadata = metadata;
        self
    }

    /// Returns the name, for example `cpus`.
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// Returns the scalar, ranges or set value.
    pub fn value(&self) -> &Value {
        &self.value
    }

    /// Returns the amount if the resource is a scalar.
    pub fn scalar(&self) -> Option<Scalar> {
        match self.value {
            Value::Scalar(amount) => Some(amount),
            _ => None,
        }
    }

    /// Returns the number of copies of a shared resource, or 1 for any other resource.
    pub fn copies(&self) -> u32 {
        self.copies
    }

    /// Returns true if the value is zero or empty.
    pub fn is_empty(&self) -> bool {
        self.value.is_empty()
    }

    /// Returns the allocation role, if any.
    pub fn allocated_to(&self) -> Option<&str> {
        self.role.as_deref()
    }

    /// Returns the reservation stack, outermost first. Each reservation refines the previous one.
    pub fn reservations(&self) -> &[ReservationInfo] {
        self.metadata.as_deref().map_or(&[], |metadata| &metadata.reservations)
    }

    /// Returns true if the resource is reserved to any role.
    pub fn is_reserved(&self) -> bool {
        !self.reservations().is_empty()
    }

    /// Returns the role of the most refined reservation.
    pub fn reservation_role(&self) -> Option<&str> {
        self.reservations().last().map(|reservation| reservation.role())
    }

    /// Returns true if the resource is reserved to exactly `role`.
    pub fn is_reserved_to(&self, role: &str) -> bool {
        self.reservation_role() == Some(role)
    }

    /// Returns true if the most refined reservation is dynamic: made by an operation rather than by agent
    /// flags.
    pub fn is_dynamically_reserved(&self) -> bool {
        self.reservations().last().is_some_and(metadata::is_dynamic)
    }

    /// Returns true if there is more than one reservation. Old frameworks and agents do not support
    /// refinement.
    pub fn has_refined_reservation(&self) -> bool {
        self.reservations().len() > 1
    }

    /// Returns true if the resource may be offered to `role`: it is unreserved, or reserved to the role or an
    /// ancestor.
    pub fn is_allocatable_to(&self, role: &str) -> bool {
        self.reservation_role().is_none_or(|reserved| reserved == role || roles::is_below(role, reserved))
    }

    /// Returns true if the resource may be revoked at any time.
    pub fn is_revocable(&self) -> bool {
        self.metadata.as_ref().is_some_and(|metadata| metadata.revocable)
    }

    /// Returns true if several tasks may use the resource at once.
    pub fn is_shared(&self) -> bool {
        self.metadata.as_ref().is_some_and(|metadata| metadata.shared)
    }

    /// Returns the disk source and volume information.
    pub fn disk(&self) -> Option<&DiskInfo> {
        self.metadata.as_ref()?.disk.as_deref()
    }

    /// Returns the persistence information of a persistent volume.
    pub fn persistence(&self) -> Option<&disk_info::Persistence> {
        self.disk()?.persistence.as_ref()
    }

    /// Returns true if the resource is a persistent volume.
    pub fn is_persistent_volume(&self) -> bool {
        self.persistence().is_some()
    }

    /// Returns the resource provider's ID, or `None` for an agent's own resources.
    pub fn provider_id(&self) -> Option<&ResourceProviderId> {
        self.metadata.as_ref()?.provider_id.as_ref()
    }

    /// Returns true if an agent must checkpoint the resource: it has no provider, and is dynamically reserved
    /// or a persistent volume.
    pub fn needs_checkpointing(&self) -> bool {
        self.provider_id().is_none()
            && (self.is_persistent_volume() || self.reservations().iter().any(metadata::is_dynamic))
    }

    /// Sets the allocation role.
    pub fn allocated(mut self, role: impl Into<Arc<str>>) -> Entry {
        self.role = Some(role.into());
        self
    }

    /// Pushes a reservation onto the stack.
    pub fn reserved(self, reservation: ReservationInfo) -> Entry {
        let mut stack = self.reservations().to_vec();
        stack.push(reservation);
        let metadata = Metadata::with_reservations(self.metadata.as_deref(), stack);
        self.with_metadata(metadata)
    }

    /// Pops the most refined reservation.
    pub fn unreserved(self) -> Entry {
        let Some((_, stack)) = self.reservations().split_last() else { return self };
        let metadata = Metadata::with_reservations(self.metadata.as_deref(), stack.to_vec());
        self.with_metadata(metadata)
    }

    /// Removes all reservations.
    pub fn flattened(self) -> Entry {
        if !self.is_reserved() {
            return self;
        }
        let metadata = Metadata::with_reservations(self.metadata.as_deref(), Vec::new());
        self.with_metadata(metadata)
    }

    /// Converts a persistent volume to its underlying disk. Other resources are unchanged.
    pub fn without_volume(self) -> Entry {
        let Some(metadata) = self.metadata.as_deref().filter(|it| it.disk.is_some() || it.shared) else {
            return self;
        };
        let metadata = metadata.without_volume(metadata.reservations.clone());
        Entry { copies: 1, ..self.with_metadata(metadata) }
    }

    /// Strips dynamic reservations and volumes, giving the resource as the agent's flags declare it.
    pub fn before_operations(self) -> Entry {
        if !self.needs_checkpointing() {
            return self;
        }
        let stack = self.reservations().iter().filter(|it| !metadata::is_dynamic(it)).cloned().collect();
        let metadata = self.metadata.as_deref().and_then(|metadata| metadata.without_volume(stack));
        Entry { copies: 1, ..self.with_metadata(metadata) }
    }

    /// Shrinks the resource to at most `limit`. Returns false and changes nothing if it exceeds `limit` but
    /// is indivisible (a persistent volume, whole disk, shared resource or non-scalar), or if nothing would
    /// remain.
    pub fn shrink(&mut self, limit: Scalar) -> bool {
        if self.value.quantity() > limit {
            match &mut self.value {
                Value::Scalar(amount)
                    if !limit.is_zero() && self.metadata.as_deref().is_none_or(Metadata::is_divisible) =>
                {
                    *amount = limit;
                }
                _ => return false,
            }
        }
        !self.is_empty()
    }

    /// Returns false for persistent volumes, whole disks and shared resources.
    pub fn is_divisible(&self) -> bool {
        self.unit() == Divisibility::Divisible
    }

    pub(super) fn unit(&self) -> Divisibility {
        self.metadata.as_ref().map_or(Divisibility::Divisible, |metadata| metadata.unit())
    }

    /// If the metadata is equal, shares the allocation of `other` so that later comparisons only check
    /// pointers. Returns true if it is equal.
    pub(super) fn share_metadata(&mut self, other: &Entry) -> bool {
        let same = self.key == other.key && metadata::same(self.metadata.as_ref(), other.metadata.as_ref());
        if same {
            self.metadata.clone_from(&other.metadata);
        }
        same
    }

    /// Returns true if the entries differ at most in their values.
    pub(super) fn eq_ignoring_value(&self, other: &Entry) -> bool {
        self.key == other.key
            && self.name == other.name
            && metadata::same(self.metadata.as_ref(), other.metadata.as_ref())
            && same_role(self.role.as_ref(), other.role.as_ref())
            && self.value.same_kind(&other.value)
    }

    /// Returns true if `other` can be added to or subtracted from this entry. Indivisible entries must also
    /// have equal values.
    pub(super) fn matches(&self, other: &Entry) -> bool {
        self.eq_ignoring_value(other)
            && (other.unit() == Divisibility::Divisible || self.value == other.value)
    }
}

fn same_role(a: Option<&Arc<str>>, b: Option<&Arc<str>>) -> bool {
    match (a, b) {
        (None, None) => true,
        (Some(a), Some(b)) => Arc::ptr_eq(a, b) || a == b,
        _ => false,
    }
}

/// Compares all fields, including the number of copies.
impl PartialEq for Entry {
    fn eq(&self, other: &Entry) -> bool {
        self.eq_ignoring_value(other) && self.value == other.value && self.copies == other.copies
    }
}

impl Eq for Entry {}

/// Formats as `name(allocated: role)(reservations: [(STATIC,role)]):value`. The output is not meant to be
/// parsed.
impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.name)?;
        if let Some(role) = self.allocated_to() {
            write!(f, "(allocated: {role})")?;
        }
        if self.is_reserved() {
            f.write_str("(reservations: [")?;
            for (i, reservation) in self.reservations().iter().enumerate() {
                let comma = if i == 0 { "" } else { "," };
                let kind = match reservation.r#type() {
                    reservation_info::Type::Unknown => "UNKNOWN",
                    reservation_info::Type::Static => "STATIC",
                    reservation_info::Type::Dynamic => "DYNAMIC",
                };
                write!(f, "{comma}({kind},{}", reservation.role())?;
                if let Some(principal) = &reservation.principal {
                    write!(f, ",{principal}")?;
                }
                if let Some(labels) = &reservation.labels {
                    f.write_str(",{")?;
                    for (i, label) in labels.labels.iter().enumerate() {
                        let comma = if i == 0 { "" } else { ", " };
                        write!(f, "{comma}{}: {}", label.key, label.value())?;
                    }
                    f.write_str("}")?;
                }
                f.write_str(")")?;
            }
            f.write_str("])")?;
        }
        if let Some(disk) = self.disk() {
            write_disk(disk, f)?;
        }
        if self.is_revocable() {
            f.write_str("{REV}")?;
        }
        if self.is_shared() {
            f.write_str("<SHARED>")?;
            if self.copies != 1 {
                write!(f, "<{}>", self.copies)?;
            }
        }
        write!(f, ":{}", self.value)
    }
}

/// `[MOUNT(id,profile):root,persistence id:container path]`
fn write_disk(disk: &DiskInfo, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str("[")?;
    if let Some(source) = &disk.source {
        f.write_str(source.r#type().as_str_name())?;
        if source.id.is_some() || source.profile.is_some() {
            write!(f, "({},{})", source.id(), source.profile())?;
        }
        let path = source.path.as_ref().and_then(|path| path.root.as_deref());
        let mount = source.mount.as_ref().and_then(|mount| mount.root.as_deref());
        if let Some(root) = path.or(mount) {
            write!(f, ":{root}")?;
        }
    }
    if let Some(persistence) = &disk.persistence {
        let comma = if disk.source.is_some() { "," } else { "" };
        write!(f, "{comma}{}", persistence.id)?;
    }
    if let Some(volume) = &disk.volume {
        write!(f, ":{}", volume.container_path)?;
    }
    f.write_str("]")
}
