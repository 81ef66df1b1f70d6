//! The metadata of a resource: reservations, disk, provider, and whether it is revocable or shared.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use crate::v1::resource::{DiskInfo, ReservationInfo, disk_info, reservation_info};
use crate::v1::{Labels, ResourceProviderId};

/// Most resources have no metadata. Entries with equal metadata usually share it.
#[derive(Debug)]
pub(super) struct Metadata {
    pub(super) reservations: Vec<ReservationInfo>,
    pub(super) disk: Option<Box<DiskInfo>>,
    pub(super) revocable: bool,
    pub(super) shared: bool,
    pub(super) provider_id: Option<ResourceProviderId>,
    /// Detects most differences quickly, even between long label lists.
    hash: u64,
    whole: bool,
}

/// How matching resources are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Divisibility {
    /// Amounts are summed and may be split.
    Divisible,
    /// Indivisible: a persistent volume or a whole disk.
    Whole,
    /// Reference-counted.
    Shared,
}

impl Metadata {
    /// Returns `None` if there is no metadata.
    pub(super) fn new(
        reservations: Vec<ReservationInfo>,
        disk: Option<Box<DiskInfo>>,
        revocable: bool,
        shared: bool,
        provider_id: Option<ResourceProviderId>,
    ) -> Option<Arc<Metadata>> {
        if reservations.is_empty() && disk.is_none() && !revocable && !shared && provider_id.is_none() {
            return None;
        }
        let whole = disk.as_deref().is_some_and(is_whole);
        let mut metadata = Metadata { reservations, disk, revocable, shared, provider_id, hash: 0, whole };
        metadata.hash = metadata.compute_hash();
        Some(Arc::new(metadata))
    }

    /// Returns a copy with different reservations.
    pub(super) fn with_reservations(
        this: Option<&Metadata>,
        reservations: Vec<ReservationInfo>,
    ) -> Option<Arc<Metadata>> {
        match this {
            None => Metadata::new(reservations, None, false, false, None),
            Some(m) => {
                Metadata::new(reservations, m.disk.clone(), m.revocable, m.shared, m.provider_id.clone())
            }
        }
    }

    /// Returns the metadata of the volume's underlying disk, with the given reservations.
    pub(super) fn without_volume(&self, reservations: Vec<ReservationInfo>) -> Option<Arc<Metadata>> {
        let source = self.disk.as_ref().and_then(|disk| disk.source.clone());
        let disk = source.map(|source| Box::new(DiskInfo { source: Some(source), ..DiskInfo::default() }));
        Metadata::new(reservations, disk, self.revocable, false, self.provider_id.clone())
    }

    pub(super) fn unit(&self) -> Divisibility {
        match (self.shared, self.whole) {
            (true, _) => Divisibility::Shared,
            (false, true) => Divisibility::Whole,
            (false, false) => Divisibility::Divisible,
        }
    }

    /// Returns the part of the hash that entries cache.
    pub(super) fn key(this: Option<&Arc<Metadata>>) -> u32 {
        this.map_or(0, |metadata| (metadata.hash >> 32) as u32)
    }

    pub(super) fn is_divisible(&self) -> bool {
        self.unit() == Divisibility::Divisible
    }

    fn equals(&self, other: &Metadata) -> bool {
        self.hash == other.hash
            && self.revocable == other.revocable
            && self.shared == other.shared
            && self.provider_id == other.provider_id
            && self.reservations.len() == other.reservations.len()
            && self.reservations.iter().zip(&other.reservations).all(|(a, b)| same_reservation(a, b))
            && same_disk(self.disk.as_deref(), other.disk.as_deref())
    }

    fn compute_hash(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.revocable, self.shared, &self.provider_id, self.reservations.len()).hash(&mut hasher);
        for reservation in &self.reservations {
            (reservation.r#type, &reservation.role, &reservation.principal).hash(&mut hasher);
            hash_labels(reservation.labels.as_ref()).hash(&mut hasher);
        }
        if let Some(disk) = &self.disk {
            disk.persistence.as_ref().map(|persistence| &persistence.id).hash(&mut hasher);
            if let Some(source) = &disk.source {
                (source.r#type, &source.path, &source.mount).hash(&mut hasher);
                (&source.vendor, &source.id, &source.profile).hash(&mut hasher);
                hash_labels(source.metadata.as_ref()).hash(&mut hasher);
            }
        }
        hasher.finish()
    }
}

/// Whether the metadata of two entries is equal.
pub(super) fn same(a: Option<&Arc<Metadata>>, b: Option<&Arc<Metadata>>) -> bool {
    match (a, b) {
        (None, None) => true,
        (Some(a), Some(b)) => Arc::ptr_eq(a, b) || a.equals(b),
        _ => false,
    }
}

/// Returns true if a disk is indivisible. A RAW disk without an ID is just a storage pool.
fn is_whole(disk: &DiskInfo) -> bool {
    use disk_info::source::Type;
    disk.persistence.is_some()
        || disk.source.as_ref().is_some_and(|source| match source.r#type() {
            Type::Mount | Type::Block => true,
            Type::Raw => source.id.is_some(),
            Type::Path | Type::Unknown => false,
        })
}

fn same_reservation(a: &ReservationInfo, b: &ReservationInfo) -> bool {
    a.r#type == b.r#type
        && a.role == b.role
        && a.principal == b.principal
        && same_labels(a.labels.as_ref(), b.labels.as_ref())
}

/// Compares disks, ignoring the volume's mount settings (`volume`) and creator principal.
fn same_disk(a: Option<&DiskInfo>, b: Option<&DiskInfo>) -> bool {
    let (a, b) = match (a, b) {
        (None, None) => return true,
        (Some(a), Some(b)) => (a, b),
        _ => return false,
    };
    let id = |disk: &DiskInfo| disk.persistence.as_ref().map(|persistence| persistence.id.clone());
    id(a) == id(b)
        && match (&a.source, &b.source) {
            (None, None) => true,
            (Some(a), Some(b)) => {
                (a.r#type, &a.path, &a.mount, &a.vendor, &a.id, &a.profile)
                    == (b.r#type, &b.path, &b.mount, &b.vendor, &b.id, &b.profile)
                    && same_labels(a.metadata.as_ref(), b.metadata.as_ref())
            }
            _ => false,
        }
}

/// Compares labels, ignoring their order.
fn same_labels(a: Option<&Labels>, b: Option<&Labels>) -> bool {
    match (a, b) {
        (None, None) => true,
        (Some(a), Some(b)) => {
            a.labels.len() == b.labels.len() && (a.labels == b.labels || sorted(a) == sorted(b))
        }
        _ => false,
    }
}

fn sorted(labels: &Labels) -> Vec<(&str, Option<&str>)> {
    let mut pairs: Vec<_> = labels.labels.iter().map(|l| (l.key.as_str(), l.value.as_deref())).collect();
    pairs.sort_unstable();
    pairs
}

/// Computes an order-independent hash by summing the label hashes.
fn hash_labels(labels: Option<&Labels>) -> Option<u64> {
    labels.map(|labels| {
        labels.labels.iter().fold(0, |sum: u64, label| {
            let mut hasher = DefaultHasher::new();
            (&label.key, &label.value).hash(&mut hasher);
            sum.wrapping_add(hasher.finish())
        })
    })
}

/// Returns true if the reservation was made by an operation rather than by agent flags.
pub(super) fn is_dynamic(reservation: &ReservationInfo) -> bool {
    reservation.r#type() == reservation_info::Type::Dynamic
}
