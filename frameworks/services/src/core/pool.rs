//! The resources of an offer, from which instances take theirs.

use api::resources::Scalar;
use api::v1::{Offer, Resource, value};

/// The label of a reservation that names its instance.
pub(super) const OWNER: &str = "marathon_instance";

/// The instance that a resource is reserved for.
pub(super) fn owner_of(resource: &Resource) -> Option<&str> {
    let labels = resource.reservations.iter().flat_map(|it| &it.labels).flat_map(|it| &it.labels);
    labels.filter(|label| label.key == OWNER).find_map(|label| label.value.as_deref())
}

/// Why an instance does not fit an offer. In the order in which it is tried.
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
    DeclinedScarceResources,
}

impl Mismatch {
    pub(crate) const ALL: [Mismatch; 10] = [
        Mismatch::UnfulfilledRole,
        Mismatch::UnfulfilledConstraint,
        Mismatch::NoCorrespondingReservationFound,
        Mismatch::AgentMaintenance,
        Mismatch::InsufficientCpus,
        Mismatch::InsufficientMemory,
        Mismatch::InsufficientDisk,
        Mismatch::InsufficientGpus,
        Mismatch::InsufficientPorts,
        Mismatch::DeclinedScarceResources,
    ];

    pub(crate) fn name(self) -> String {
        format!("{self:?}")
    }
}

/// Which resources an instance may use.
#[derive(Clone, Copy, Default)]
pub(super) struct Access<'a> {
    /// With `*` the unreserved ones, with another role those reserved to it. `None` for all.
    pub(super) roles: Option<&'a [String]>,
    /// The instance whose own reservations it may use, too.
    pub(super) instance: Option<&'a str>,
    /// Only what can be reserved for it.
    pub(super) is_unreserved_only: bool,
}

impl Access<'_> {
    pub(super) fn allows(self, resource: &Resource) -> bool {
        let is_reserved = !resource.reservations.is_empty();
        match owner_of(resource) {
            Some(owner) => self.instance == Some(owner),
            None if self.is_unreserved_only => !is_reserved,
            None => self.roles.is_none_or(|roles| roles.iter().any(|role| (role != "*") == is_reserved)),
        }
    }
}

/// What is left of an offer.
#[derive(Clone)]
pub(super) struct Pool(pub(super) Vec<Resource>);

impl Pool {
    pub(super) fn new(offer: &Offer) -> Pool {
        let may = |resource: &&Resource| resource.revocable.is_none() && resource.shared.is_none();
        let mut resources: Vec<_> = offer.resources.iter().filter(may).cloned().collect();
        // What others cannot use goes first.
        resources.sort_by_key(|it| (owner_of(it).is_none(), it.reservations.is_empty()));
        Pool(resources)
    }

    /// Takes an amount, perhaps from several resources. Takes nothing if there is too little.
    pub(super) fn take(&mut self, name: &str, amount: f64, access: Access<'_>) -> Option<Vec<Resource>> {
        let mut missing = Scalar::from_f64(amount).ok()?;
        let mut left = self.0.clone();
        let mut taken = Vec::new();
        // Disks of their own are for volumes.
        let may = |it: &&mut Resource| it.name == name && it.disk.is_none() && access.allows(it);
        for resource in left.iter_mut().filter(may) {
            let Some(scalar) = &mut resource.scalar else { continue };
            let has = Scalar::from_f64(scalar.value).ok()?;
            let part = has.min(missing);
            if part == Scalar::default() {
                continue;
            }
            scalar.value = has.checked_sub(part)?.to_f64();
            missing = missing.checked_sub(part)?;
            taken.push(Resource { scalar: Some(value::Scalar { value: part.to_f64() }), ..resource.clone() });
        }
        (missing == Scalar::default()).then(|| {
            self.0 = left;
            taken
        })
    }

    /// Takes a port: this one, or any if it is 0.
    pub(super) fn take_port(&mut self, port: u16, access: Access<'_>) -> Option<(u16, Resource)> {
        let port = u64::from(port);
        for resource in self.0.iter_mut().filter(|it| it.name == "ports" && access.allows(it)) {
            let Some(ranges) = &mut resource.ranges else { continue };
            let has = |range: &value::Range| port == 0 || (range.begin..=range.end).contains(&port);
            let Some(at) = ranges.range.iter().position(has) else { continue };
            let range = ranges.range.remove(at);
            let port = if port == 0 { range.begin } else { port };
            if port < range.end {
                ranges.range.insert(at, value::Range { begin: port + 1, end: range.end });
            }
            if range.begin < port {
                ranges.range.insert(at, value::Range { begin: range.begin, end: port - 1 });
            }
            let one = value::Ranges { range: vec![value::Range { begin: port, end: port }] };
            return Some((u16::try_from(port).ok()?, Resource { ranges: Some(one), ..resource.clone() }));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::core::tests::offer;

    #[test]
    fn amounts_and_ports_are_taken_once() {
        let any = Access::default();
        let mut pool = Pool::new(&offer("h", "", "cpus(eng):0.3;cpus:1;ports:[10-12,20-20]"));
        let taken: Vec<_> = pool.take("cpus", 0.5, any).unwrap();
        let amounts: Vec<_> = taken.iter().map(|it| it.scalar.as_ref().unwrap().value).collect();
        assert_eq!(amounts, [0.3, 0.2], "reserved ones first");
        let reserved = Access { roles: Some(&["eng".to_owned()]), ..any };
        assert!(pool.take("cpus", 0.1, reserved).is_none());
        assert!(pool.take("cpus", 0.81, any).is_none() && pool.take("cpus", 0.8, any).is_some());
        assert_eq!(pool.take("disk", 0.0, any).unwrap(), []);
        let ports: Vec<_> =
            [11, 11, 0, 0, 0, 0].map(|port| pool.take_port(port, any).map(|(port, _)| port)).into();
        assert_eq!(ports, [Some(11), None, Some(10), Some(12), Some(20), None]);
    }
}
