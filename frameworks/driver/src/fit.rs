//! Fits tasks into offers.

use mesos_api::resources::{Entry, Resources, Scalar, Value};
use mesos_api::v1::resource::AllocationInfo;
use mesos_api::v1::{Offer, Resource, value};

/// The resources of an offer that have not been assigned to a task yet.
///
/// Each `take` method either removes everything it was asked for, or returns `None` and changes nothing. To make several
/// calls atomic, run them on a clone and keep the clone if all succeed.
///
/// # Examples
///
/// ```
/// use mesos_api::resources::Resources;
/// use mesos_api::v1::Offer;
/// use mesos_driver::OfferRemainder;
///
/// let offered = Resources::parse("cpus:2.5;mem:1024;ports:[8000-8009]", "*").unwrap();
/// let offer = Offer { resources: offered.to_messages(), ..Offer::default() };
/// let per_task = Resources::parse("cpus:1;mem:128", "*").unwrap();
///
/// let mut remainder = OfferRemainder::new(&offer);
/// let tasks: Vec<Resources> = std::iter::from_fn(|| remainder.take(&per_task)).collect();
/// assert_eq!(tasks.len(), 2);
/// assert_eq!(remainder.resources().cpus().to_f64(), 0.5);
///
/// let (port, _resource) = remainder.take_port(0, |_| true).unwrap();
/// assert_eq!(port, 8000);
/// ```
#[derive(Clone, Debug)]
pub struct OfferRemainder {
    /// Unallocated, in the order in which they are used.
    resources: Resources,
    /// The role that the offer is allocated to. All resources of an offer have the same role.
    allocation: Option<AllocationInfo>,
}

impl OfferRemainder {
    /// Starts with the offer's non-revocable resources. Reserved resources are ordered before unreserved resources,
    /// because other roles cannot use them.
    pub fn new(offer: &Offer) -> OfferRemainder {
        let resources = Resources::from_checked(&offer.resources).unallocated().non_revocable();
        let allocation = offer.resources.first().and_then(|resource| resource.allocation_info.clone());
        OfferRemainder { resources, allocation }.prefer(Entry::is_reserved)
    }

    /// Moves the resources that match `is_preferred` to the front, so that they are taken first. The sort is stable.
    #[must_use]
    pub fn prefer(self, is_preferred: impl Fn(&Entry) -> bool) -> OfferRemainder {
        let mut entries: Vec<Entry> = self.resources.into_iter().collect();
        entries.sort_by_key(|entry| !is_preferred(entry));
        OfferRemainder { resources: entries.into_iter().collect(), allocation: self.allocation }
    }

    /// The remaining resources, without allocation info.
    pub fn resources(&self) -> &Resources {
        &self.resources
    }

    /// Takes all of `needed`, and returns the resources for the task, without allocation info.
    ///
    /// An exact match is tried first. Failing that, an unreserved scalar is collected from reserved and unreserved
    /// resources, as by [`take_scalar`](Self::take_scalar).
    pub fn take(&mut self, needed: &Resources) -> Option<Resources> {
        let (mut left, mut taken) = (self.resources.clone(), Resources::new());
        for entry in needed.iter() {
            let parts = if left.contains_entry(entry) {
                vec![entry.clone()]
            } else {
                let amount = entry.scalar().filter(|_| !entry.is_reserved() && entry.disk().is_none())?;
                scalar_parts(&left, entry.name().as_str(), amount, |_| true)?
            };
            parts.iter().for_each(|part| left.subtract(part));
            taken.extend(parts);
        }
        self.resources = left;
        Some(taken)
    }

    /// Takes `amount` of the scalar `name` (cores for `cpus`, megabytes for `mem` and `disk`) from the resources that
    /// match `is_allowed`. Returns one message for each reservation that contributes; none if `amount` is zero.
    ///
    /// Persistent volumes and `PATH` or `MOUNT` disks are never used; see [`take_one`](Self::take_one).
    pub fn take_scalar(
        &mut self,
        name: &str,
        amount: f64,
        is_allowed: impl Fn(&Entry) -> bool,
    ) -> Option<Vec<Resource>> {
        let parts = scalar_parts(&self.resources, name, Scalar::from_f64(amount).ok()?, is_allowed)?;
        Some(parts.iter().map(|part| self.remove(part)).collect())
    }

    /// Takes `port`, or the first free port if `port` is 0, from the resources that match `is_allowed`.
    pub fn take_port(&mut self, port: u16, is_allowed: impl Fn(&Entry) -> bool) -> Option<(u16, Resource)> {
        let wanted = u64::from(port);
        let is_candidate = |entry: &&Entry| entry.name().as_str() == "ports" && is_allowed(entry);
        let (entry, port) = self.resources.iter().filter(is_candidate).find_map(|entry| {
            let Value::Ranges(ranges) = entry.value() else { return None };
            let range = ranges.iter().find(|it| wanted == 0 || (it.begin..=it.end).contains(&wanted))?;
            Some((entry, wanted.max(range.begin)))
        })?;
        let ranges = value::Ranges { range: vec![value::Range { begin: port, end: port }] };
        let part = Entry::try_from(&Resource { ranges: Some(ranges), ..entry.into() }).ok()?;
        Some((u16::try_from(port).ok()?, self.remove(&part)))
    }

    /// Takes the first resource that matches `is_wanted`, such as a persistent volume or a disk for a new volume.
    ///
    /// With a `limit`, takes at most that amount of a divisible scalar. Indivisible resources (persistent volumes,
    /// `MOUNT` disks) are always taken whole.
    pub fn take_one(
        &mut self,
        limit: Option<Scalar>,
        is_wanted: impl Fn(&Entry) -> bool,
    ) -> Option<Resource> {
        let mut part = self.resources.iter().find(|entry| is_wanted(entry))?.clone();
        if let Some(limit) = limit {
            part.shrink(limit);
        }
        Some(self.remove(&part))
    }

    /// Subtracts `part`, and returns it as a message with the offer's allocation info.
    fn remove(&mut self, part: &Entry) -> Resource {
        self.resources.subtract(part);
        Resource { allocation_info: self.allocation.clone(), ..part.into() }
    }
}

/// Subdivides resources that were already taken, for example between a task and its executor.
impl From<Resources> for OfferRemainder {
    fn from(resources: Resources) -> OfferRemainder {
        OfferRemainder { resources: resources.unallocated(), allocation: None }
    }
}

/// Selects parts of `resources` that add up to `amount`. An amount may span several reservations.
fn scalar_parts(
    resources: &Resources,
    name: &str,
    amount: Scalar,
    is_allowed: impl Fn(&Entry) -> bool,
) -> Option<Vec<Entry>> {
    let (mut missing, mut parts) = (amount, Vec::new());
    let is_candidate = |it: &&Entry| it.name().as_str() == name && it.disk().is_none() && is_allowed(it);
    for mut part in resources.iter().filter(is_candidate).cloned() {
        if part.shrink(missing) {
            missing = missing.checked_sub(part.scalar()?)?;
            parts.push(part);
        }
    }
    missing.is_zero().then_some(parts)
}

#[cfg(test)]
mod tests {
    use mesos_api::resources::amount;
    use mesos_api::v1::resource::disk_info::{Source, source};
    use mesos_api::v1::resource::{DiskInfo, RevocableInfo};

    use super::*;

    fn parse(text: &str) -> Resources {
        Resources::parse(text, "*").unwrap()
    }

    fn remainder(resources: Vec<Resource>) -> OfferRemainder {
        OfferRemainder::new(&Offer { resources, ..Offer::default() })
    }

    fn disk(kind: source::Type) -> Resource {
        let source = Source { r#type: kind as i32, ..Source::default() };
        let disk = DiskInfo { source: Some(source), ..DiskInfo::default() };
        Resource { disk: Some(Box::new(disk)), ..parse("disk:100").to_messages().remove(0) }
    }

    #[test]
    fn reserved_and_free_resources_are_taken_together() {
        let mut offered = remainder(parse("cpus(eng):2;cpus:1;mem(eng):100;ports:[1-9]").to_messages());
        assert_eq!(offered.take(&parse("cpus:4")), None);
        assert_eq!(offered.take(&parse("mem:50;ports:[10-11]")), None);
        let taken = offered.take(&parse("cpus:2.5;mem:50;ports:[3-4]")).unwrap();
        assert_eq!((taken.cpus().to_f64(), taken.mem().to_f64()), (2.5, 50.0));
        assert_eq!(offered.resources().cpus().to_f64(), 0.5);
        assert_eq!(taken + offered.resources(), parse("cpus(eng):2;cpus:1;mem(eng):100;ports:[1-9]"));
    }

    #[test]
    fn scalars_come_from_reservations_first_unless_another_order_is_preferred() {
        let offered = remainder(parse("cpus:1;cpus(eng):0.3").to_messages());
        let amounts = |mut offered: OfferRemainder| -> Vec<f64> {
            offered.take_scalar("cpus", 0.5, |_| true).unwrap().iter().map(amount).collect()
        };
        assert_eq!(amounts(offered.clone()), [0.3, 0.2]);
        assert_eq!(amounts(offered.prefer(|entry| !entry.is_reserved())), [0.5]);
    }

    #[test]
    fn a_failed_take_changes_nothing() {
        let mut offered = remainder(parse("cpus:1;cpus(eng):0.3").to_messages());
        assert_eq!(offered.take_scalar("cpus", 0.5, Entry::is_reserved), None);
        assert_eq!(offered.take_port(0, |_| true), None);
        assert_eq!(offered.resources(), &parse("cpus:1;cpus(eng):0.3"));
    }

    #[test]
    fn each_port_is_taken_once() {
        let mut offered = remainder(parse("ports:[10-12,20-20]").to_messages());
        let ports = [11, 11, 0, 0, 0, 0].map(|port| offered.take_port(port, |_| true).map(|(port, _)| port));
        assert_eq!(ports, [Some(11), None, Some(10), Some(12), Some(20), None]);
    }

    #[test]
    fn revocable_resources_are_not_used() {
        let mut resources = parse("cpus:1").to_messages();
        resources[0].revocable = Some(RevocableInfo::default());
        assert!(remainder(resources).resources().is_empty());
    }

    #[test]
    fn messages_keep_the_allocation_of_the_offer() {
        let allocation = Some(AllocationInfo { role: Some("eng".to_owned()) });
        let mut resources = parse("cpus:2").to_messages();
        resources[0].allocation_info = allocation.clone();
        let taken = remainder(resources).take_scalar("cpus", 1.0, |_| true).unwrap();
        assert_eq!(taken[0].allocation_info, allocation);
    }

    #[test]
    fn a_path_disk_is_not_used_as_sandbox_space() {
        assert_eq!(remainder(vec![disk(source::Type::Path)]).take(&parse("disk:10")), None);
    }

    #[test]
    fn a_path_disk_is_divided_and_a_mount_disk_is_taken_whole() {
        for (kind, expected) in [(source::Type::Path, 10.0), (source::Type::Mount, 100.0)] {
            let mut offered = remainder(vec![disk(kind)]);
            let taken = offered.take_one(Some(Scalar::from_units(10)), |_| true).unwrap();
            assert_eq!(amount(&taken), expected);
            assert_eq!(offered.resources().disk().to_f64(), 100.0 - expected);
        }
    }
}
