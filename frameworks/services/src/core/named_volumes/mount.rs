//! Places the instances that mount named volumes, and creates each volume with its first instance.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mesos_api::v1::offer::Operation;
use mesos_api::v1::{Offer, Resource};
use mesos_driver::OfferRemainder;
use uuid::Uuid;

use super::{NamedVolume, NamedVolumes, mounted, path_of, seed_of};
use crate::core::instance::LocalVolume;
use crate::core::launch::InstanceResources;
use crate::core::offers::is_for_role;
use crate::core::pool::{Access, owner_of};
use crate::core::{Instance, ManagedService, Mismatch, Services, Settings, Timestamp, constraints, volumes};
use crate::spec::{DEFAULT_VOLUME_SIZE, INCOMING, persistence_id, sandbox_path};
use crate::spec::{PathId, ServiceSpec};

/// An agent does not have a volume if its offers lack it for this many seconds.
pub(super) const MISSING_AFTER_SECS: u64 = 3;

/// What the next instances of a service need of the named volumes.
pub(in crate::core) struct VolumeDemand {
    group: PathId,
    service: Arc<ServiceSpec>,
    /// The size of each volume by name, in MB.
    sizes: BTreeMap<String, u64>,
    /// The services that must run on the same agent, because a chain of shared volumes connects them.
    peers: Vec<Arc<ServiceSpec>>,
    /// The agent that has volumes of the service or of its peers.
    agent: Option<String>,
    /// How many instances may start before an earlier instance has terminated.
    room: usize,
    /// The last part of new persistence IDs.
    suffix: u32,
    /// Whether [`NamedVolumes`] has changed.
    pub(in crate::core) has_changed: bool,
}

/// An offer, and the response to it so far.
pub(in crate::core) struct Site<'a> {
    pub(in crate::core) offer: &'a Offer,
    pub(in crate::core) pool: &'a mut OfferRemainder,
    pub(in crate::core) operations: &'a mut Vec<Operation>,
}

type Placed = Result<(Instance, InstanceResources), Mismatch>;

impl VolumeDemand {
    /// Returns whether only one agent will do.
    pub(in crate::core) fn is_pinned(&self) -> bool {
        self.agent.is_some()
    }

    fn suits_peers(&self, offer: &Offer, settings: &Settings) -> bool {
        let has_gpus = offer.resources.iter().any(|it| it.name == "gpus");
        self.peers.iter().all(|peer| {
            constraints::are_satisfied(
                &peer.template.constraints,
                offer,
                std::iter::empty(),
                settings.region.as_deref(),
            ) && (has_gpus || peer.template.resources.gpus == 0)
        })
    }
}

impl Services {
    /// Returns the demand of a version of the service `id`, or `None` if it mounts no named volume.
    pub(in crate::core) fn volume_demand(
        &self,
        id: &PathId,
        version: Timestamp,
        uuid: impl FnOnce() -> Uuid,
    ) -> Option<VolumeDemand> {
        let managed = self.all.get(id)?;
        let service = Some(managed.launched_as(version).0).filter(|it| it.template.has_named_volumes())?;
        let (group, own) = (id.parent(), mounted(id, &service));
        let (connected, peers) = self.connected(&group, Some(id), &own);
        let mounts = || peers.iter().chain([&service]).flat_map(|it| it.template.volumes.values());
        let size = |name: &str| {
            mounts()
                .filter(|it| it.name == name)
                .filter_map(|it| it.size)
                .max()
                .unwrap_or(DEFAULT_VOLUME_SIZE)
        };
        let sizes = service.template.volumes.values().map(|it| (it.name.clone(), size(&it.name))).collect();
        let agent = own
            .iter()
            .chain(&connected)
            .find_map(|it| self.named_volumes.attached.get(it))
            .map(|it| it.agent_id.clone());
        let room =
            if service.stops_first() { self.room_for_writers(id, managed, &service) } else { usize::MAX };
        Some(VolumeDemand {
            group,
            service,
            sizes,
            peers,
            agent,
            room,
            suffix: uuid().as_u128() as u32,
            has_changed: false,
        })
    }

    /// Returns the volumes and the services of `group`, except for `id`, that are connected to the volumes `own`.
    pub(super) fn connected(
        &self,
        group: &PathId,
        id: Option<&PathId>,
        own: &BTreeSet<String>,
    ) -> (BTreeSet<String>, Vec<Arc<ServiceSpec>>) {
        let mut others = Vec::new();
        for (other, managed) in
            self.within(group).filter(|(other, it)| Some(*other) != id && !it.is_being_deleted)
        {
            // With the volumes of its image.
            let (spec, _) = managed.launched_as(managed.latest());
            if spec.template.has_named_volumes() {
                others.push((mounted(other, &spec), spec));
            }
        }
        let (mut connected, mut peers) = (own.clone(), Vec::new());
        while let Some(n) = others.iter().position(|(paths, _)| !paths.is_disjoint(&connected)) {
            let (paths, peer) = others.swap_remove(n);
            connected.extend(paths);
            peers.push(peer);
        }
        (connected, peers)
    }

    /// Returns whether an instance of another service still writes to a volume of `service`, although it is being stopped or its
    /// latest spec does not. It may be this service under its former name.
    fn has_leaving_writer(&self, id: &PathId, service: &ServiceSpec) -> bool {
        let (group, own) = (id.parent(), service.written_volumes());
        // `within` would leave out the services that are being deleted.
        let below = self
            .all
            .range::<PathId, _>(&group..)
            .take_while(|(it, _)| it.as_str().starts_with(group.as_str()));
        below.filter(|(other, _)| *other != id && other.parent() == group).any(|(id, other)| {
            // Until its image is resolved, a spec lacks the image's volumes, and replaces nothing.
            let latest =
                self.spec(id).and_then(|it| if it.is_resolved() { Some(it) } else { self.current_spec(id) });
            let latest = latest.map(|it| it.effective(id));
            let kept = latest.as_ref().map(|it| it.written_volumes()).unwrap_or_default();
            let mut alive =
                other.instances.values().filter(|it| it.task.as_ref().is_some_and(|it| !it.has_terminated()));
            alive.any(|instance| {
                let written = other.spec_of(instance).template.volumes.values().filter(|it| !it.read_only);
                let mut shared = written.map(|it| it.name.as_str()).filter(|it| own.contains(it));
                shared.any(|name| instance.is_being_killed() || !kept.contains(name))
            })
        })
    }

    /// A shared volume is offered while it is in use, so only this count keeps a second database off the same files.
    fn room_for_writers(&self, id: &PathId, managed: &ManagedService, service: &ServiceSpec) -> usize {
        let has_orphans = self.named_volumes.of(id, service).iter().any(|it| !it.orphans.is_empty());
        if has_orphans || self.has_leaving_writer(id, service) {
            return 0;
        }
        let alive = managed
            .instances
            .values()
            .filter(|it| it.task.as_ref().is_some_and(|task| !task.has_terminated()));
        managed
            .status
            .wanted
            .saturating_sub(alive.filter(|it| managed.spec_of(it).template.has_named_volumes()).count())
    }
}

impl NamedVolumes {
    /// Places an instance with `fit`, and adds its volumes. Takes nothing from the offer if either fails.
    pub(in crate::core) fn mount(
        &mut self,
        demand: Option<&mut VolumeDemand>,
        Site { offer, pool, operations }: Site<'_>,
        settings: &Settings,
        now: Timestamp,
        fit: impl FnOnce(&mut OfferRemainder) -> Placed,
    ) -> Placed {
        let Some(demand) = demand.filter(|it| is_for_role(offer, &it.service)) else { return fit(pool) };
        if demand.room == 0 || demand.agent.as_ref().is_some_and(|it| it != offer.agent_id.as_str()) {
            return Err(Mismatch::NoCorrespondingReservationFound);
        } else if !demand.is_pinned() && !demand.suits_peers(offer, settings) {
            return Err(Mismatch::UnfulfilledConstraint);
        }
        let (mut left, mut resources, mut created) = (pool.clone(), Vec::new(), Vec::new());
        for (name, size) in &demand.sizes {
            let path = path_of(&demand.group, name);
            // Otherwise a copy could succeed on an empty volume, which would also take the name of one that may return.
            let may_create = !demand.service.is_volume_holder() || name.ends_with(INCOMING);
            let is_undecided = self.detached_at(&path).next().is_some();
            let is_lost = self.awaited_at(&path).is_some();
            let volume = match self.attached.get_mut(&path) {
                None if !may_create && demand.sizes.len() > 1 => continue,
                None if !may_create || is_undecided || is_lost => {
                    return Err(Mismatch::NoCorrespondingReservationFound);
                }
                Some(volume) => {
                    let pending = operations.iter().flat_map(|it| &it.create).flat_map(|it| &it.volumes);
                    if let Some(found) = offer.resources.iter().chain(pending).find(|it| volume.is(it)) {
                        let mut found = found.clone();
                        // A volume that has moved was created under another name.
                        let mount = found.disk.iter_mut().flat_map(|it| &mut it.volume);
                        mount.for_each(|it| it.container_path = sandbox_path(name));
                        resources.push(found);
                        continue;
                    }
                    // Creating it again is safe: the master refuses a second volume with the same ID on this agent.
                    let is_here = volume.agent_id == offer.agent_id.as_str()
                        && demand.service.role() == Some(volume.role.as_str());
                    if !is_here
                        || !may_create
                        || now.secs_since(*volume.missing_since.get_or_insert(now)) < MISSING_AFTER_SECS
                    {
                        return Err(Mismatch::NoCorrespondingReservationFound);
                    }
                    if is_undecided {
                        // It was moved, or destroyed, since a backup.
                        self.attached.remove(&path);
                        demand.has_changed = true;
                        return Err(Mismatch::NoCorrespondingReservationFound);
                    }
                    NamedVolume { missing_since: None, ..volume.clone() }
                }
                None => NamedVolume {
                    id: persistence_id(&demand.group, name, demand.suffix),
                    agent_id: offer.agent_id.to_string(),
                    host: offer.hostname.clone(),
                    role: demand.service.role().unwrap_or("*").to_owned(),
                    user: demand.service.template.process.user.clone(),
                    size: *size,
                    seed: Some(seed_of(
                        [&demand.service].into_iter().chain(&demand.peers).map(|it| &**it),
                        name,
                    )),
                    ..NamedVolume::default()
                },
            };
            let (resource, steps) = volume
                .create(name, &mut left, settings.principal.as_deref())
                .ok_or(Mismatch::InsufficientDisk)?;
            resources.push(resource);
            created.push((path, volume, steps));
        }
        let (instance, mut taken) = fit(&mut left)?;
        *pool = left;
        taken.task.extend(resources);
        for (path, volume, steps) in created {
            self.attached.insert(path, volume);
            operations.extend(steps);
            demand.has_changed = true;
        }
        demand.agent = Some(instance.agent_id.clone());
        demand.room -= 1;
        Ok((instance, taken))
    }
}

impl NamedVolume {
    /// Takes the volume's disk. Returns the volume's resource, and the operations that create it.
    fn create(
        &self,
        name: &str,
        pool: &mut OfferRemainder,
        principal: Option<&str>,
    ) -> Option<(Resource, Vec<Operation>)> {
        let access = Access { roles: None, instance: Some(&self.id), is_unreserved_only: true };
        let [mut disk] =
            <[Resource; 1]>::try_from(pool.take_scalar("disk", self.size as f64, |it| access.allows(it))?)
                .ok()?;
        let mut operations = Vec::new();
        // An earlier attempt may have left its reservation.
        if owner_of(&disk.reservations).is_none() {
            volumes::reserve(&mut disk, &self.role, principal, &self.id);
            operations.push(volumes::reserve_operation(vec![disk.clone()]));
        }
        let local = LocalVolume {
            container_path: sandbox_path(name),
            uuid: String::new(),
            persistence_id: self.id.clone(),
        };
        let resource =
            Resource { shared: Some(Default::default()), ..volumes::make(&disk, &local, principal) };
        operations.push(volumes::create_operation(vec![resource.clone()]));
        Some((resource, operations))
    }
}
