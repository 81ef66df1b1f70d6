//! Divides an offer's resources among instances.

pub(super) use mesos_api::release::{OWNER, owner_of};
use mesos_api::resources::{Entry, Name, Scalar, Value};
use mesos_api::v1::{Offer, Resource};
use mesos_driver::OfferRemainder;

/// The reason an instance does not fit an offer. Variants are in evaluation order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mismatch {
    UnfulfilledRole,
    UnfulfilledConstraint,
    NoCorrespondingReservationFound,
    AgentMaintenance,
    InsufficientCpus,
    InsufficientMemory,
    InsufficientDisk,
    InsufficientGpus,
    InsufficientPorts,
}

impl Mismatch {
    pub(crate) const ALL: [Mismatch; 9] = [
        Mismatch::UnfulfilledRole,
        Mismatch::UnfulfilledConstraint,
        Mismatch::NoCorrespondingReservationFound,
        Mismatch::AgentMaintenance,
        Mismatch::InsufficientCpus,
        Mismatch::InsufficientMemory,
        Mismatch::InsufficientDisk,
        Mismatch::InsufficientGpus,
        Mismatch::InsufficientPorts,
    ];

    /// Returns the resource that the offer has too little of, if a quota can limit it.
    pub(super) fn lacking_amount(self) -> Option<&'static str> {
        match self {
            Mismatch::InsufficientCpus => Some("CPUs"),
            Mismatch::InsufficientMemory => Some("memory"),
            Mismatch::InsufficientDisk => Some("disk"),
            Mismatch::InsufficientGpus => Some("GPUs"),
            _ => None,
        }
    }

    pub(crate) fn name(self) -> String {
        format!("{self:?}")
    }
}

/// Which resources an instance may use.
#[derive(Clone, Copy, Default)]
pub(super) struct Access<'a> {
    /// The accepted roles: `*` allows unreserved resources, and any other role allows reserved ones. `None`
    /// allows both.
    pub(super) roles: Option<&'a [String]>,
    /// The instance whose own reservations are also allowed.
    pub(super) instance: Option<&'a str>,
    /// Allows only unreserved resources, which can then be reserved for the instance.
    pub(super) is_unreserved_only: bool,
}

impl Access<'_> {
    pub(super) fn allows(self, resource: &Entry) -> bool {
        let is_reserved = resource.is_reserved();
        match owner_of(resource.reservations()) {
            Some(owner) => self.instance == Some(owner),
            None if self.is_unreserved_only => !is_reserved,
            None => self.roles.is_none_or(|roles| roles.iter().any(|role| (role != "*") == is_reserved)),
        }
    }
}

/// The resources of an offer, ordered so that an instance uses its own reservations first.
pub(super) fn remainder_of(offer: &Offer) -> OfferRemainder {
    OfferRemainder::new(offer).prefer(|it| owner_of(it.reservations()).is_some())
}

/// Returns `pool`, a remainder of `offer`, with `cpus` that the offer lacks.
pub(super) fn overcommitted(pool: &OfferRemainder, offer: &Offer, cpus: Scalar) -> OfferRemainder {
    let mut resources = pool.resources().clone();
    resources.push(Entry::new(Name::CPUS, Value::Scalar(cpus)));
    let allocated = |resource| Resource { allocation_info: offer.allocation_info.clone(), ..resource };
    remainder_of(&Offer {
        resources: resources.to_messages().into_iter().map(allocated).collect(),
        ..Offer::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::tests::offer;

    #[test]
    fn amounts_and_ports_are_taken_once() {
        let any = |it: &Entry| Access::default().allows(it);
        let mut pool = remainder_of(&offer("h", "", "cpus(eng):0.3;cpus:1;ports:[10-12,20-20]"));
        let taken: Vec<_> = pool.take_scalar("cpus", 0.5, any).unwrap();
        let amounts: Vec<_> = taken.iter().map(|it| it.scalar.as_ref().unwrap().value).collect();
        assert_eq!(amounts, [0.3, 0.2], "reserved ones first");
        let reserved = Access { roles: Some(&["eng".to_owned()]), ..Access::default() };
        assert!(pool.take_scalar("cpus", 0.1, |it| reserved.allows(it)).is_none());
        assert!(pool.take_scalar("cpus", 0.81, any).is_none());
        assert!(pool.take_scalar("cpus", 0.8, any).is_some());
        assert_eq!(pool.take_scalar("disk", 0.0, any).unwrap(), []);
        let ports: Vec<_> =
            [11, 11, 0, 0, 0, 0].map(|port| pool.take_port(port, any).map(|(port, _)| port)).into();
        assert_eq!(ports, [Some(11), None, Some(10), Some(12), Some(20), None]);
    }
}
