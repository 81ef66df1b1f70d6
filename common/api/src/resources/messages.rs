//! Converts resources to and from protobuf messages, in both reservation formats.
//!
//! In the old (pre-refinement) format, a resource has a `role`, plus a `reservation` if it is dynamically
//! reserved. The new (post-refinement) format has a `reservations` stack instead. This crate uses only the
//! new format internally: input is upgraded, and output is downgraded for peers that support only the old
//! format.
#![allow(deprecated)] // `Resource.role` is the old format.

use super::metadata::Metadata;
use super::{ANY_ROLE, Entry, Range, ResourceError, Resources, Value, validate};
use crate::v1::resource::{AllocationInfo, ReservationInfo, RevocableInfo, SharedInfo, reservation_info};
use crate::v1::{self, value};

/// Converts a resource to the new format and clears the old fields.
///
/// # Errors
///
/// Fails if the name is invalid, or if the reservation is invalid in both formats.
pub fn upgrade(resource: &mut v1::Resource) -> Result<(), ResourceError> {
    resource.reservations = stack(resource)?;
    resource.role = None;
    resource.reservation = None;
    Ok(())
}

/// Calls [`upgrade`] on each resource.
///
/// # Errors
///
/// Stops at the first invalid resource. Earlier resources stay upgraded.
pub fn upgrade_all(resources: &mut [v1::Resource]) -> Result<(), ResourceError> {
    resources.iter_mut().try_for_each(upgrade)
}

/// Converts a resource to the old format, with `role` and `reservation`.
///
/// # Errors
///
/// Returns `Refined` if there is more than one reservation, which the old format cannot represent.
pub fn downgrade(resource: &mut v1::Resource) -> Result<(), ResourceError> {
    if resource.reservations.len() > 1 {
        return Err(ResourceError::Refined(resource.name.clone()));
    }
    to_endpoint(resource);
    resource.reservations.clear();
    Ok(())
}

/// Calls [`downgrade`] on each resource.
///
/// # Errors
///
/// Returns `Refined` and changes nothing if any resource has a refined reservation.
pub fn downgrade_all(resources: &mut [v1::Resource]) -> Result<(), ResourceError> {
    if let Some(refined) = resources.iter().find(|resource| resource.reservations.len() > 1) {
        return Err(ResourceError::Refined(refined.name.clone()));
    }
    resources.iter_mut().try_for_each(downgrade)
}

/// Adds the old fields to a resource in the new format, for operator tools that read only those fields. They
/// stay unset for refined reservations, which they cannot represent.
pub fn to_endpoint(resource: &mut v1::Resource) {
    match resource.reservations.as_slice() {
        [] if resource.role.is_none() => resource.role = Some(ANY_ROLE.to_owned()),
        [only] => {
            let dynamic = only.r#type() == reservation_info::Type::Dynamic;
            resource.reservation = dynamic.then(|| ReservationInfo {
                principal: only.principal.clone(),
                labels: only.labels.clone(),
                ..ReservationInfo::default()
            });
            resource.role.clone_from(&only.role);
        }
        _ => {}
    }
}

/// Returns the reservation stack of a resource in either format.
fn stack(resource: &v1::Resource) -> Result<Vec<ReservationInfo>, ResourceError> {
    validate::name(&resource.name)?;
    if !resource.reservations.is_empty() {
        validate::reservations(&resource.name, &resource.reservations)?;
        return Ok(resource.reservations.clone());
    }
    let role = resource.role();
    let Some(old) = &resource.reservation else {
        if role == ANY_ROLE {
            return Ok(Vec::new());
        }
        validate::reserved_role(&resource.name, role)?;
        let r#type = Some(reservation_info::Type::Static.into());
        return Ok(vec![ReservationInfo { r#type, role: Some(role.to_owned()), ..Default::default() }]);
    };
    validate::reserved_role(&resource.name, role)?;
    if old.r#type.is_some() || old.role.is_some() {
        return Err(ResourceError::MixedFormats(resource.name.clone()));
    }
    Ok(vec![ReservationInfo {
        r#type: Some(reservation_info::Type::Dynamic.into()),
        role: Some(role.to_owned()),
        principal: old.principal.clone(),
        labels: old.labels.clone(),
    }])
}

/// Accepts both formats.
impl TryFrom<&v1::Resource> for Entry {
    type Error = ResourceError;

    fn try_from(resource: &v1::Resource) -> Result<Entry, ResourceError> {
        Entry::from_message(resource, None)
    }
}

impl Entry {
    /// Shares the allocation role of `previous` if it is equal, as it is within a task or an offer.
    fn from_message(resource: &v1::Resource, previous: Option<&Entry>) -> Result<Entry, ResourceError> {
        let value = validate::value(resource)?;
        validate::disk(resource)?;
        let metadata = Metadata::new(
            stack(resource)?,
            resource.disk.clone(),
            resource.revocable.is_some(),
            resource.shared.is_some(),
            resource.provider_id.clone(),
        );
        let role = resource.allocation_info.as_ref().and_then(|allocation| allocation.role.as_deref());
        let entry = Entry::new(&resource.name, value).with_metadata(metadata);
        Ok(match (role, previous.and_then(|it| it.role.as_ref())) {
            (Some(role), Some(shared)) if *role == **shared => entry.allocated(shared.clone()),
            (Some(role), _) => entry.allocated(role),
            (None, _) => entry,
        })
    }
}

/// Uses the new format. The number of copies of a shared resource is not encoded.
impl From<&Entry> for v1::Resource {
    fn from(entry: &Entry) -> v1::Resource {
        let mut resource = v1::Resource {
            name: entry.name.as_str().to_owned(),
            r#type: entry.value.kind().into(),
            allocation_info: entry.allocated_to().map(|role| AllocationInfo { role: Some(role.to_owned()) }),
            ..v1::Resource::default()
        };
        match &entry.value {
            Value::Scalar(amount) => resource.scalar = Some(value::Scalar { value: amount.to_f64() }),
            Value::Ranges(ranges) => {
                let range = ranges.iter().map(|Range { begin, end }| value::Range { begin, end }).collect();
                resource.ranges = Some(value::Ranges { range });
            }
            Value::Set(items) => {
                resource.set = Some(value::Set { item: items.iter().map(str::to_owned).collect() });
            }
        }
        if let Some(metadata) = &entry.metadata {
            resource.reservations.clone_from(&metadata.reservations);
            resource.disk.clone_from(&metadata.disk);
            resource.revocable = metadata.revocable.then(RevocableInfo::default);
            resource.shared = metadata.shared.then(SharedInfo::default);
            resource.provider_id.clone_from(&metadata.provider_id);
        }
        resource
    }
}

impl Resources {
    /// Converts already validated messages in either format, silently skipping invalid resources. Use
    /// `try_from` for untrusted input.
    pub fn from_checked<'a>(resources: impl IntoIterator<Item = &'a v1::Resource>) -> Resources {
        let resources = resources.into_iter();
        let mut all = Resources::for_messages(resources.size_hint().0);
        resources.for_each(|resource| drop(all.push_message(resource)));
        all
    }

    /// A growing `Vec` starts with room for four entries, and most tasks have two or three.
    fn for_messages(n: usize) -> Resources {
        Resources { entries: Vec::with_capacity(n.min(4)) }
    }

    fn push_message(&mut self, resource: &v1::Resource) -> Result<(), ResourceError> {
        Entry::from_message(resource, self.entries.last()).map(|entry| self.push(entry))
    }

    /// Converts to messages in the new format.
    pub fn to_messages(&self) -> Vec<v1::Resource> {
        self.iter().map(v1::Resource::from).collect()
    }

    /// Converts to messages for operator endpoints, with the fields of both formats.
    pub fn to_endpoint_messages(&self) -> Vec<v1::Resource> {
        let mut messages = self.to_messages();
        messages.iter_mut().for_each(to_endpoint);
        messages
    }
}

/// Accepts both formats. Fails for the first invalid resource.
impl TryFrom<&[v1::Resource]> for Resources {
    type Error = ResourceError;

    fn try_from(resources: &[v1::Resource]) -> Result<Resources, ResourceError> {
        let mut all = Resources::for_messages(resources.len());
        resources.iter().try_for_each(|resource| all.push_message(resource))?;
        Ok(all)
    }
}

/// Accepts both formats. Fails for the first invalid resource.
impl TryFrom<&Vec<v1::Resource>> for Resources {
    type Error = ResourceError;

    fn try_from(resources: &Vec<v1::Resource>) -> Result<Resources, ResourceError> {
        resources.as_slice().try_into()
    }
}

impl From<&Resources> for Vec<v1::Resource> {
    fn from(resources: &Resources) -> Vec<v1::Resource> {
        resources.to_messages()
    }
}
