//! Validates a reservation or volume operation and computes its resource conversion.

use libprocess::quoted;
use mesos_api::resources::{Conversion, Entry, Resources, amount, resized};
use mesos_api::v1::offer::{Operation, operation};
use mesos_api::v1::resource::disk_info::source;
use mesos_api::v1::{Resource, framework_info, volume};

use super::error::{OperationError, VolumeError};
use crate::cluster::records::agent::Agent;
use crate::cluster::records::framework::Framework;

/// The origin of an operation.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Requester<'a> {
    /// A framework, with the role that the resources were offered to.
    Framework(&'a Framework, &'a str),
    Operator,
}

/// Validates an operation and returns its conversion. Does not check that the resources are available.
pub(crate) fn conversion(
    operation: &Operation,
    agent: &Agent,
    by: Requester<'_>,
) -> Result<Conversion, OperationError> {
    check(operation, agent, by)?;
    Conversion::of(operation).map_err(OperationError::Conversion)
}

fn check(operation: &Operation, agent: &Agent, by: Requester<'_>) -> Result<(), OperationError> {
    use operation::Type;
    let kind = operation.r#type();
    let missing = || OperationError::MissingBody { kind };
    match kind {
        Type::Reserve => reserve(operation.reserve.as_ref().ok_or_else(missing)?, agent, by),
        Type::Unreserve => {
            let entries = read(&operation.unreserve.as_ref().ok_or_else(missing)?.resources, by)?;
            let wrong = entries.iter().find(|it| !it.is_dynamically_reserved() || it.is_persistent_volume());
            if let Some(wrong) = wrong {
                return Err(OperationError::NotUnreservable { wrong: Box::new(wrong.clone()) });
            }
            Ok(())
        }
        Type::Create => {
            let volumes = read(&operation.create.as_ref().ok_or_else(missing)?.volumes, by)?;
            for (n, volume) in volumes.iter().enumerate() {
                new_volume(volume, by)?;
                if agent.total.iter().chain(&volumes[..n]).any(|other| is_same_volume(volume, other)) {
                    return Err(OperationError::VolumeExists {
                        volume: Box::new(volume.clone()),
                        agent_id: agent.id.clone(),
                    });
                }
            }
            Ok(())
        }
        Type::Destroy => {
            let volumes = read(&operation.destroy.as_ref().ok_or_else(missing)?.volumes, by)?;
            for volume in &volumes {
                existing_volume(volume, agent)?;
                if agent.used.values().flat_map(Resources::iter).any(|it| is_same_volume(volume, it)) {
                    return Err(OperationError::VolumeInUse { volume: Box::new(volume.clone()) });
                }
            }
            Ok(())
        }
        Type::GrowVolume => {
            let grow = operation.grow_volume.as_ref().ok_or_else(missing)?;
            let (volume, addition) = (read_entry(&grow.volume, by)?, read_entry(&grow.addition, by)?);
            resizable(&volume, agent)?;
            let amount = amount(&grow.addition);
            if resized(&volume.clone().without_volume(), amount).map_err(OperationError::Conversion)?
                != addition
                || addition.is_empty()
            {
                return Err(OperationError::IncompatibleAddition {
                    addition: Box::new(addition.clone()),
                    volume: Box::new(volume.clone()),
                });
            }
            Ok(())
        }
        Type::ShrinkVolume => {
            let shrink = operation.shrink_volume.as_ref().ok_or_else(missing)?;
            let volume = read_entry(&shrink.volume, by)?;
            resizable(&volume, agent)?;
            let (size, less) = (amount(&shrink.volume), shrink.subtract.value);
            let is_mount = volume
                .disk()
                .and_then(|disk| disk.source.as_ref())
                .is_some_and(|source| source.r#type() == source::Type::Mount);
            if is_mount || !(less > 0.0 && less < size) {
                return Err(OperationError::InvalidShrink { volume: Box::new(volume.clone()), less });
            }
            Ok(())
        }
        _ => Err(OperationError::Unsupported { kind: kind.as_str_name() }),
    }
}

fn reserve(reserve: &operation::Reserve, agent: &Agent, by: Requester<'_>) -> Result<(), OperationError> {
    let entries = read(&reserve.resources, by)?;
    for entry in &entries {
        if !entry.is_dynamically_reserved() || entry.is_revocable() || entry.is_persistent_volume() {
            return Err(OperationError::NotReservable { entry: Box::new(entry.clone()) });
        }
        if entry.has_refined_reservation() && !agent.capabilities.reservation_refinement {
            return Err(OperationError::RefinementNotSupported { entry: Box::new(entry.clone()) });
        }
        let is_nested = entry.reservation_role().is_some_and(|role| role.contains('/'));
        if is_nested && !agent.capabilities.hierarchical_role {
            return Err(OperationError::HierarchicalRoleNotSupported { entry: Box::new(entry.clone()) });
        }
        let reservation = entry.reservations().last();
        check_principal(entry, reservation.and_then(|it| it.principal.as_deref()), by)?;
        if let Requester::Framework(_, role) = by
            && !entry.is_reserved_to(role)
        {
            return Err(OperationError::ReservedForOtherRole {
                entry: Box::new(entry.clone()),
                role: role.to_string(),
            });
        }
    }
    if reserve.source.is_empty() {
        return Ok(());
    }
    let source: Resources = match by {
        Requester::Operator => read(&reserve.source, by)?.into_iter().collect(),
        Requester::Framework(..) => return Err(OperationError::SourceNotAllowed),
    };
    let converted: Resources = entries.into_iter().collect();
    if source.clone().to_unreserved() != converted.clone().to_unreserved() {
        return Err(OperationError::SourceMismatch {
            original: Box::new(source),
            converted: Box::new(converted),
        });
    }
    Ok(())
}

fn read(resources: &[Resource], by: Requester<'_>) -> Result<Vec<Entry>, OperationError> {
    if resources.is_empty() {
        return Err(OperationError::NoResources);
    }
    resources.iter().map(|resource| read_entry(resource, by)).collect()
}

fn read_entry(resource: &Resource, by: Requester<'_>) -> Result<Entry, OperationError> {
    mesos_api::resources::require_whole_gpus(resource)?;
    let entry = Entry::try_from(resource)?;
    if entry.provider_id().is_some() {
        return Err(OperationError::ResourceProvider { entry: Box::new(entry.clone()) });
    }
    match by {
        Requester::Operator if entry.allocated_to().is_some() => {
            Err(OperationError::AllocationInfoSet { entry: Box::new(entry.clone()) })
        }
        Requester::Framework(_, role) if entry.allocated_to() != Some(role) => {
            Err(OperationError::OfferedToOtherRole { entry: Box::new(entry.clone()), role: role.to_string() })
        }
        _ => Ok(entry),
    }
}

/// Checks that a framework's reservation or volume names the framework's own principal.
fn check_principal(entry: &Entry, principal: Option<&str>, by: Requester<'_>) -> Result<(), OperationError> {
    match by {
        Requester::Framework(framework, _) if framework.info.principal.is_some() => {
            if principal == framework.info.principal.as_deref() {
                return Ok(());
            }
            let own = quoted(framework.info.principal());
            Err(OperationError::WrongPrincipal { entry: Box::new(entry.clone()), own: own.to_string() })
        }
        _ => Ok(()),
    }
}

fn new_volume(volume: &Entry, by: Requester<'_>) -> Result<(), OperationError> {
    let wrong = |error| Err(OperationError::InvalidVolume { volume: Box::new(volume.clone()), error });
    let Some(persistence) = volume.persistence() else { return wrong(VolumeError::MissingPersistence) };
    if let Err(error) = mesos_api::ids::validate(&persistence.id) {
        return wrong(VolumeError::InvalidId(error));
    }
    if !volume.is_reserved() || volume.is_revocable() {
        return wrong(VolumeError::NotReserved);
    }
    let mounted = volume.disk().and_then(|disk| disk.volume.as_ref());
    let is_mounted = mounted.is_some_and(|it| {
        it.mode() == volume::Mode::Rw && !it.container_path.is_empty() && it.host_path.is_none()
    });
    if !is_mounted {
        return wrong(VolumeError::InvalidMount);
    }
    if let Requester::Framework(framework, _) = by
        && volume.is_shared()
        && !framework
            .info
            .capabilities
            .iter()
            .any(|it| it.r#type() == framework_info::capability::Type::SharedResources)
    {
        return wrong(VolumeError::SharingNotSupported);
    }
    check_principal(volume, persistence.principal.as_deref(), by)
}

fn existing_volume(volume: &Entry, agent: &Agent) -> Result<(), OperationError> {
    match agent.total.iter().any(|other| is_same_volume(volume, other)) {
        true => Ok(()),
        false => Err(OperationError::UnknownVolume {
            volume: Box::new(volume.clone()),
            agent_id: agent.id.clone(),
        }),
    }
}

fn resizable(volume: &Entry, agent: &Agent) -> Result<(), OperationError> {
    existing_volume(volume, agent)?;
    if volume.is_shared() {
        return Err(OperationError::ResizeShared { volume: Box::new(volume.clone()) });
    }
    if !agent.capabilities.resize_volume {
        return Err(OperationError::ResizeNotSupported { volume: Box::new(volume.clone()) });
    }
    Ok(())
}

/// Persistence IDs are scoped to the reservation role.
fn is_same_volume(a: &Entry, b: &Entry) -> bool {
    let id = |it: &Entry| it.persistence().map(|persistence| persistence.id.clone());
    id(a).is_some() && id(a) == id(b) && a.reservation_role() == b.reservation_role()
}
