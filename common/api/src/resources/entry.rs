//! [`Entry`]: one resource with its name, value, role and metadata.

use std::fmt;
use std::sync::Arc;

use super::metadata::{self, Metadata, Unit};
use super::{Name, Scalar, Value};
use crate::roles;
use crate::v1::ResourceProviderId;
use crate::v1::resource::{DiskInfo, ReservationInfo, disk_info, reservation_info};

/// One resource. Only [`super::Resources`] changes it.
///
/// It has the size of a cache line, because arithmetic over a whole cluster reads many of them.
#[derive(Clone, Debug)]
pub struct Entry {
    pub(super) name: Name,
    /// The role it is allocated to.
    pub(super) role: Option<Arc<str>>,
    pub(super) metadata: Option<Arc<Metadata>>,
    /// A part of the metadata's hash. It shows most differences without reading the metadata.
    key: u32,
    /// How often a shared resource is held; 1 for any other. Zero only during a subtraction.
    pub(super) copies: u32,
    pub(super) value: Value,
}

impl Entry {
    /// A plain resource: unreserved, unallocated.
    pub fn new(name: impl Into<Name>, value: Value) -> Entry {
        Entry { name: name.into(), role: None, metadata: None, key: 0, copies: 1, value }
    }

    /// The same with other metadata.
    pub(super) fn with_metadata(mut self, metadata: Option<Arc<Metadata>>) -> Entry {
        self.key = Metadata::key(metadata.as_ref());
        self.metadata = metadata;
        self
    }

    /// The name, for example `cpus`.
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// The amount, the ranges or the set.
    pub fn value(&self) -> &Value {
        &self.value
    }

    /// The amount, if it is a scalar.
    pub fn scalar(&self) -> Option<Scalar> {
        match self.value {
            Value::Scalar(amount) => Some(amount),
            _ => None,
        }
    }

    /// How often a shared resource is held; one for any other.
    pub fn copies(&self) -> u32 {
        self.copies
    }

    /// Whether its value is zero or empty.
    pub fn is_empty(&self) -> bool {
        self.value.is_empty()
    }

    /// The role it is allocated to.
    pub fn allocated_to(&self) -> Option<&str> {
        self.role.as_deref()
    }

    /// Its reservations, the outermost first; each refines the one before.
    pub fn reservations(&self) -> &[ReservationInfo] {
        self.metadata.as_deref().map_or(&[], |metadata| &metadata.reservations)
    }

    /// Whether it is reserved to a role.
    pub fn is_reserved(&self) -> bool {
        !self.reservations().is_empty()
    }

    /// The role that it is reserved to: that of its last reservation.
    pub fn reservation_role(&self) -> Option<&str> {
        self.reservations().last().map(|reservation| reservation.role())
    }

    /// Whether it is reserved to exactly this role.
    pub fn is_reserved_to(&self, role: &str) -> bool {
        self.reservation_role() == Some(role)
    }

    /// Whether its last reservation was made by an operation, not by the agent's flags.
    pub fn is_dynamically_reserved(&self) -> bool {
        self.reservations().last().is_some_and(metadata::is_dynamic)
    }

    /// Whether it has reservations that refine others. Old frameworks and agents do not support that.
    pub fn has_refined_reservation(&self) -> bool {
        self.reservations().len() > 1
    }

    /// Whether it may be offered to `role`: it is unreserved, or reserved to the role or to one above it.
    pub fn is_allocatable_to(&self, role: &str) -> bool {
        self.reservation_role().is_none_or(|reserved| reserved == role || roles::is_below(role, reserved))
    }

    /// Whether it may be taken back at any time.
    pub fn is_revocable(&self) -> bool {
        self.metadata.as_ref().is_some_and(|metadata| metadata.revocable)
    }

    /// Whether several tasks may hold it at once.
    pub fn is_shared(&self) -> bool {
        self.metadata.as_ref().is_some_and(|metadata| metadata.shared)
    }

    /// The kind of disk, and the volume on it.
    pub fn disk(&self) -> Option<&DiskInfo> {
        self.metadata.as_ref()?.disk.as_deref()
    }

    /// What makes it a persistent volume, if it is one.
    pub fn persistence(&self) -> Option<&disk_info::Persistence> {
        self.disk()?.persistence.as_ref()
    }

    /// Whether it is a persistent volume.
    pub fn is_persistent_volume(&self) -> bool {
        self.persistence().is_some()
    }

    /// Who provides it; an agent's own resources have no provider.
    pub fn provider_id(&self) -> Option<&ResourceProviderId> {
        self.metadata.as_ref()?.provider_id.as_ref()
    }

    /// Whether an agent has to checkpoint it: it is the agent's own, and an operation reserved it or made it a volume.
    pub fn needs_checkpointing(&self) -> bool {
        self.provider_id().is_none()
            && (self.is_persistent_volume() || self.reservations().iter().any(metadata::is_dynamic))
    }

    /// The same allocated to `role`.
    pub fn allocated(mut self, role: impl Into<Arc<str>>) -> Entry {
        self.role = Some(role.into());
        self
    }

    /// The same under one more reservation.
    pub fn reserved(self, reservation: ReservationInfo) -> Entry {
        let mut stack = self.reservations().to_vec();
        stack.push(reservation);
        let metadata = Metadata::with_reservations(self.metadata.as_deref(), stack);
        self.with_metadata(metadata)
    }

    /// The same without its last reservation.
    pub fn unreserved(self) -> Entry {
        let Some((_, stack)) = self.reservations().split_last() else { return self };
        let metadata = Metadata::with_reservations(self.metadata.as_deref(), stack.to_vec());
        self.with_metadata(metadata)
    }

    /// The same without any reservation.
    pub fn flattened(self) -> Entry {
        if !self.is_reserved() {
            return self;
        }
        let metadata = Metadata::with_reservations(self.metadata.as_deref(), Vec::new());
        self.with_metadata(metadata)
    }

    /// The disk that a persistent volume is made of; anything else stays as it is.
    pub fn without_volume(self) -> Entry {
        let Some(metadata) = self.metadata.as_deref().filter(|it| it.disk.is_some() || it.shared) else {
            return self;
        };
        let metadata = metadata.without_volume(metadata.reservations.clone());
        Entry { copies: 1, ..self.with_metadata(metadata) }
    }

    /// The resource as the agent's flags name it, before operations reserved it or made it a volume.
    pub fn before_operations(self) -> Entry {
        if !self.needs_checkpointing() {
            return self;
        }
        let stack = self.reservations().iter().filter(|it| !metadata::is_dynamic(it)).cloned().collect();
        let metadata = self.metadata.as_deref().and_then(|metadata| metadata.without_volume(stack));
        Entry { copies: 1, ..self.with_metadata(metadata) }
    }

    /// Reduces it to `limit` if it is larger. Returns false and changes nothing if it cannot be divided (a persistent
    /// volume, a whole disk, a shared resource, or anything but a scalar), or if nothing would be left.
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

    /// Whether it can be divided. Persistent volumes, whole disks and shared resources cannot.
    pub fn is_divisible(&self) -> bool {
        self.unit() == Unit::Divisible
    }

    pub(super) fn unit(&self) -> Unit {
        self.metadata.as_ref().map_or(Unit::Divisible, |metadata| metadata.unit())
    }

    /// Uses the metadata of `other` if it is equal, so that later only pointers are compared. Returns whether it is
    /// equal.
    pub(super) fn share_metadata(&mut self, other: &Entry) -> bool {
        let same = self.key == other.key && metadata::same(self.metadata.as_ref(), other.metadata.as_ref());
        if same {
            self.metadata.clone_from(&other.metadata);
        }
        same
    }

    /// Whether the two differ only in their values.
    pub(super) fn is_like(&self, other: &Entry) -> bool {
        self.key == other.key
            && self.name == other.name
            && metadata::same(self.metadata.as_ref(), other.metadata.as_ref())
            && same_role(self.role.as_ref(), other.role.as_ref())
            && self.value.same_kind(&other.value)
    }

    /// Whether `other` can be added to this entry or subtracted. If it is indivisible, the values have to be equal too.
    pub(super) fn matches(&self, other: &Entry) -> bool {
        self.is_like(other) && (other.unit() == Unit::Divisible || self.value == other.value)
    }
}

fn same_role(a: Option<&Arc<str>>, b: Option<&Arc<str>>) -> bool {
    match (a, b) {
        (None, None) => true,
        (Some(a), Some(b)) => Arc::ptr_eq(a, b) || a == b,
        _ => false,
    }
}

/// Equal in everything, also the number of copies.
impl PartialEq for Entry {
    fn eq(&self, other: &Entry) -> bool {
        self.is_like(other) && self.value == other.value && self.copies == other.copies
    }
}

impl Eq for Entry {}

/// `name(allocated: role)(reservations: [(STATIC,role)]):value`, for people.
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
