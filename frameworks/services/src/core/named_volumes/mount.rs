//! Places the instances that mount named volumes, and creates each volume with its first instance.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use mesos_api::v1::offer::Operation;
use mesos_api::v1::{Offer, Resource};
use mesos_driver::OfferRemainder;
use uuid::Uuid;

use super::sharing::{Sharing, VolumeGroup};
use super::{NamedVolume, NamedVolumes, seed_of};
use crate::core::ids::AgentId;
use crate::core::instance::LocalVolume;
use crate::core::launch::InstanceResources;
use crate::core::offers::is_for_role;
use crate::core::pool::{Access, owner_of};
use crate::core::{Instance, ManagedService, Mismatch, Services, Settings, Timestamp, constraints, volumes};
use crate::spec::{
    DEFAULT_VOLUME_SIZE, INCOMING, PathId, ServiceSpec, VolumeMount, persistence_id, sandbox_path,
};

/// An agent does not have a volume if its offers lack it for this many seconds.
pub(super) const MISSING_AFTER_SECS: u64 = 3;
/// Why an offer does not fit while a volume is elsewhere, or not free.
const UNAVAILABLE: Mismatch = Mismatch::NoCorrespondingReservationFound;

/// What the next instances of a service need of the named volumes.
pub(in crate::core) struct VolumeDemand {
    id: PathId,
    service: Arc<ServiceSpec>,
    /// One mount of each of its volumes, by path.
    mounts: BTreeMap<String, VolumeMount>,
    /// The groups of the volumes that do not exist yet.
    groups: Vec<Rc<VolumeGroup>>,
    /// The agent that has volumes of the service, or of those groups.
    agent: Option<AgentId>,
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

/// How an instance gets one of its volumes.
enum Supply {
    /// The agent has it as this resource.
    Existing(Resource),
    New(NamedVolume),
    /// The holder of an import starts without the volume that it replaces, because there is none.
    Omitted,
}

type Placed = Result<(Instance, InstanceResources), Mismatch>;

impl VolumeDemand {
    /// Returns whether only one agent will do.
    pub(in crate::core) fn is_pinned(&self) -> bool {
        self.agent.is_some()
    }

    /// Returns whether the services that will share the new volumes can run on the agent of `offer`.
    fn suits_peers(&self, offer: &Offer, settings: &Settings) -> bool {
        let has_gpus = offer.resources.iter().any(|resource| resource.name == "gpus");
        let region = settings.region.as_deref();
        self.groups.iter().flat_map(|group| &group.choosy).all(|peer| {
            constraints::are_satisfied(&peer.template.constraints, offer, std::iter::empty(), region)
                && (has_gpus || peer.template.resources.gpus.is_none())
        })
    }

    /// Otherwise a backup or a copy could succeed on an empty volume, which would also take the name of one that may return.
    fn may_create(&self, mount: &VolumeMount) -> bool {
        !mount.is_external() && (!self.service.is_volume_holder() || mount.name.ends_with(INCOMING))
    }

    fn new_volume(&self, path: &str, mount: &VolumeMount, offer: &Offer) -> NamedVolume {
        let own_mounts = self.service.template.volumes.values().filter(|other| other.name == mount.name);
        let of_peers = self.groups.iter().filter_map(|group| group.sizes.get(path).copied());
        let size = own_mounts.filter_map(|mount| mount.size).chain(of_peers).max();
        let peers = self.groups.iter().flat_map(|group| &group.with_files);
        let specs = [&self.service].into_iter().chain(peers).map(|spec| &**spec);
        NamedVolume {
            id: persistence_id(&self.id.parent(), &mount.name, self.suffix),
            agent_id: AgentId::from(&offer.agent_id),
            host: offer.hostname.clone(),
            role: self.service.role().unwrap_or("*").to_owned(),
            user: self.service.template.process.user.clone(),
            size: size.unwrap_or(DEFAULT_VOLUME_SIZE),
            seed: Some(seed_of(specs, &mount.name)),
            ..NamedVolume::default()
        }
    }
}

impl Services {
    /// Returns the demand of a version of the service `id`, or `None` if it mounts no named volume.
    pub(in crate::core) fn volume_demand(
        &self,
        id: &PathId,
        version: Timestamp,
        sharing: &mut Sharing,
        uuid: impl FnOnce() -> Uuid,
    ) -> Option<VolumeDemand> {
        let managed = self.all.get(id)?;
        let (service, _) = managed.launched_as(version);
        if !service.template.has_named_volumes() {
            return None;
        }
        let attached = &self.named_volumes.attached;
        let mounts = BTreeMap::from_iter(
            service.template.volumes.values().map(|mount| (mount.path(id), mount.clone())),
        );
        let new_paths = mounts.keys().filter(|path| !attached.contains_key(*path));
        let groups = Vec::from_iter(new_paths.map(|path| sharing.group_of(self, path)));
        let mut tied_paths = mounts.keys().chain(groups.iter().flat_map(|group| &group.paths));
        let agent = tied_paths.find_map(|path| attached.get(path)).map(|volume| volume.agent_id.clone());
        let room = self.room_for_instances(id, managed, &service, sharing);
        if version != managed.latest() {
            sharing.forget_writers();
        }
        let suffix = uuid().as_u128() as u32;
        Some(VolumeDemand {
            id: id.clone(),
            service,
            mounts,
            groups,
            agent,
            room,
            suffix,
            has_changed: false,
        })
    }

    /// A shared volume is offered while it is in use, so only this count keeps a second database off the same files.
    fn room_for_instances(
        &self,
        id: &PathId,
        managed: &ManagedService,
        service: &ServiceSpec,
        sharing: &mut Sharing,
    ) -> usize {
        if !service.stops_first() {
            return usize::MAX;
        }
        let has_orphans = self.named_volumes.of(id, service).iter().any(|volume| !volume.orphans.is_empty());
        let mut written = service.written_volume_paths(id).into_iter();
        if has_orphans || written.any(|path| sharing.has_leaving_writer(self, id, path)) {
            return 0;
        }
        let mounting = managed.instances.values().filter(|instance| {
            let is_alive = instance.task.as_ref().is_some_and(|task| !task.has_terminated());
            is_alive && managed.spec_of(instance).template.has_named_volumes()
        });
        managed.status.wanted.saturating_sub(mounting.count())
    }
}

impl NamedVolumes {
    /// Places an instance with `fit`, and adds its volumes. Takes nothing from the offer if either fails.
    pub(in crate::core) fn mount(
        &mut self,
        demand: Option<&mut VolumeDemand>,
        site: Site<'_>,
        settings: &Settings,
        now: Timestamp,
        fit: impl FnOnce(&mut OfferRemainder) -> Placed,
    ) -> Placed {
        let Some(demand) = demand.filter(|demand| is_for_role(site.offer, &demand.service)) else {
            return fit(site.pool);
        };
        let is_elsewhere = demand.agent.as_ref().is_some_and(|agent| *agent != site.offer.agent_id);
        if demand.room == 0 || is_elsewhere {
            return Err(UNAVAILABLE);
        }
        if !demand.is_pinned() && !demand.suits_peers(site.offer, settings) {
            return Err(Mismatch::UnfulfilledConstraint);
        }

        let mut left = site.pool.clone();
        let mut resources = Vec::new();
        let mut created = Vec::new();
        for (path, mount) in demand.mounts.clone() {
            match self.supply(&path, &mount, demand, &site, now)? {
                Supply::Existing(resource) => resources.push(resource),
                Supply::New(volume) => {
                    let made = volume.create(&mount.name, &mut left, settings.principal.as_deref());
                    let (resource, operations) = made.ok_or(Mismatch::InsufficientDisk)?;
                    resources.push(resource);
                    created.push((path, volume, operations));
                }
                Supply::Omitted => {}
            }
        }
        let (instance, mut taken) = fit(&mut left)?;

        *site.pool = left;
        for (path, volume, operations) in created {
            self.attached.insert(path, volume);
            site.operations.extend(operations);
            demand.has_changed = true;
        }
        taken.task.extend(resources);
        for (path, mount) in &demand.mounts {
            if self.attached.get(path).is_some_and(|volume| volume.is_filled) {
                taken.filled_volumes.insert(mount.name.clone());
            }
        }
        demand.agent = Some(instance.agent_id.clone());
        demand.room -= 1;
        Ok((instance, taken))
    }

    /// Decides how an instance at `site` gets the volume `path`.
    fn supply(
        &mut self,
        path: &str,
        mount: &VolumeMount,
        demand: &mut VolumeDemand,
        site: &Site<'_>,
        now: Timestamp,
    ) -> Result<Supply, Mismatch> {
        let is_undecided = self.detached_at(path).next().is_some();
        let is_lost = self.awaited_at(path).is_some();
        let Some(volume) = self.attached.get_mut(path) else {
            if demand.may_create(mount) && !is_undecided && !is_lost {
                return Ok(Supply::New(demand.new_volume(path, mount, site.offer)));
            }
            let is_import = demand.service.is_volume_holder() && demand.mounts.len() > 1;
            return if is_import && !demand.may_create(mount) {
                Ok(Supply::Omitted)
            } else {
                Err(UNAVAILABLE)
            };
        };
        if let Some(resource) = volume.find(site, &mount.name) {
            return Ok(Supply::Existing(resource));
        }

        let is_expected_here =
            volume.agent_id == site.offer.agent_id && demand.service.role() == Some(volume.role.as_str());
        if !is_expected_here || !demand.may_create(mount) {
            return Err(UNAVAILABLE);
        }
        let missing_since = *volume.missing_since.get_or_insert(now);
        if now.secs_since(missing_since) < MISSING_AFTER_SECS {
            return Err(UNAVAILABLE);
        }
        if is_undecided {
            // It was moved, or destroyed, since a backup.
            self.attached.remove(path);
            demand.has_changed = true;
            return Err(UNAVAILABLE);
        }
        // Creating it again is safe: the master refuses a second volume with the same ID on this agent.
        Ok(Supply::New(NamedVolume { missing_since: None, is_filled: false, ..volume.clone() }))
    }
}

impl NamedVolume {
    /// Returns its resource for a mount with this `name`, if it is offered or about to be created.
    fn find(&self, site: &Site<'_>, name: &str) -> Option<Resource> {
        let creations = site.operations.iter().flat_map(|operation| &operation.create);
        let mut resources = site.offer.resources.iter().chain(creations.flat_map(|create| &create.volumes));
        let mut resource = resources.find(|resource| self.is(resource))?.clone();
        // It was created under another name if it has moved, or belongs to another stack.
        if let Some(volume) = resource.disk.as_mut().and_then(|disk| disk.volume.as_mut()) {
            volume.container_path = sandbox_path(name);
        }
        Some(resource)
    }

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
