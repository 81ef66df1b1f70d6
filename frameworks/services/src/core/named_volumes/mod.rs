//! Named volumes. Each is a shared persistent volume that belongs to a group, and outlives the services that mount it.
//!
//! Only a request that names a volume destroys it. `mount` places the instances that mount volumes, `moves` copies them,
//! `detached` decides which of several volumes has a name, and `lost` what follows the loss of a machine.

mod detached;
mod lost;
mod mount;
mod moves;

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::release::Reservation;
use mesos_api::v1::{Offer, Resource, TaskState, TaskStatus};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub(super) use self::mount::Site;
pub(crate) use self::moves::VolumeError;
use super::instance::has_terminated;
use super::volumes::persistence_id;
use super::{Instance, ManagedService, Services, Timestamp, constraints};
use crate::spec::parse_persistence_id;
use crate::spec::{Invalid, PathId, ServiceSpec, ShippedMount};

/// The maximum number of named volumes below a top-level group. All volumes are in one store entry.
const VOLUMES_MAX: usize = 1_000;
/// Seconds in which offers can show a volume under a new agent ID, before the master is asked about the old ID.
const PROBE_AFTER_SECS: u64 = 10;

/// All named volumes. A path is a group and a name, such as `/shop/data`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct NamedVolumes {
    /// The volumes that services mount, by path.
    attached: BTreeMap<String, NamedVolume>,
    /// The other volumes that agents have, by persistence ID.
    detached: BTreeMap<String, NamedVolume>,
    /// The last volume of each path whose agent was marked gone. It may return.
    lost: BTreeMap<String, NamedVolume>,
}

/// The location of a named volume. It is stored before the volume is created.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NamedVolume {
    /// The persistence ID, which also labels the reservation.
    pub(crate) id: String,
    pub(super) agent_id: String,
    pub(crate) host: String,
    pub(crate) role: String,
    /// The user of the service that mounted the volume first.
    pub(crate) user: Option<String>,
    /// In MB.
    pub(super) size: u64,
    /// The digest of the shipped files that have filled it. `None` for a volume that was found after a restore.
    pub(super) seed: Option<String>,
    /// The IDs of tasks that have no instance any more, but may still be writing.
    pub(super) orphans: BTreeSet<String>,
    /// For a lost volume, whether a client has agreed that its name gets an empty one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_abandoned: bool,
    /// Since when the agent's offers have lacked the volume.
    #[serde(skip)]
    pub(super) missing_since: Option<Timestamp>,
}

/// A volume cannot be destroyed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} mounts the volume; remove that service, or deploy it without the volume")]
pub(crate) struct VolumeInUse(PathId);

fn path_of(group: &PathId, name: &str) -> String {
    format!("{group}/{name}")
}

/// Returns the path that a persistence ID names.
fn path_in(id: &str) -> Option<String> {
    parse_persistence_id(id).map(|(group, name)| path_of(&group, name))
}

/// Returns the paths of the volumes that the service `id` mounts.
fn mounted(id: &PathId, service: &ServiceSpec) -> BTreeSet<String> {
    service.template.volumes.values().map(|it| path_of(&id.parent(), &it.name)).collect()
}

/// Returns the digest of the files with which the first of `services` that has any fills the volume `name`.
fn seed_of<'a>(mut services: impl Iterator<Item = &'a ServiceSpec>, name: &str) -> String {
    digest(services.find_map(|ServiceSpec { template, .. }| {
        let mut targets = template.volumes.iter().filter(|(_, it)| it.name == name);
        targets.find_map(|(target, _)| template.files.get(target))
    }))
}

fn digest(files: Option<&ShippedMount>) -> String {
    Sha256::digest(mesos_api::json::to_vec(&files)).iter().map(|byte| format!("{byte:02x}")).collect()
}

impl NamedVolume {
    /// The role matters, because another team can create a volume with the same ID.
    fn is(&self, resource: &Resource) -> bool {
        persistence_id(resource) == Some(self.id.as_str())
            && resource.reservations.last().is_some_and(|it| it.role() == self.role)
    }
}

impl NamedVolumes {
    fn get(&self, id: &str) -> Option<&NamedVolume> {
        self.attached.get(&path_in(id)?).filter(|it| it.id == id).or(self.detached.get(id))
    }

    fn remove(&mut self, id: &str) -> Option<NamedVolume> {
        self.get(id)?;
        self.detached.remove(id).or_else(|| self.attached.remove(&path_in(id)?))
    }

    /// Notes that a task has terminated, or belongs to an instance again. Returns whether it was an orphan.
    pub(super) fn remove_orphan(&mut self, task_id: &str) -> bool {
        let volumes = self.attached.values_mut().chain(self.detached.values_mut());
        volumes.filter_map(|it| it.orphans.take(task_id)).count() > 0
    }

    pub(super) fn of(&self, id: &PathId, service: &ServiceSpec) -> Vec<&NamedVolume> {
        mounted(id, service).iter().filter_map(|path| self.attached.get(path)).collect()
    }

    /// Records the task of a removed instance, if its termination was never confirmed. Returns whether it did.
    pub(super) fn add_orphans(&mut self, id: &PathId, service: &ServiceSpec, instance: &Instance) -> bool {
        let mut is_changed = false;
        for path in mounted(id, service) {
            let Some(volume) = self.attached.get_mut(&path).filter(|it| it.agent_id == instance.agent_id)
            else {
                continue;
            };
            if instance.task.as_ref().is_some_and(|it| !it.has_terminated()) {
                is_changed |= volume.orphans.insert(instance.task_id());
            }
        }
        is_changed
    }
}

impl ManagedService {
    /// Returns whether `instance` mounts a named volume on an unreachable agent.
    pub(super) fn is_stranded_with_named_volume(&self, instance: &Instance) -> bool {
        instance.is_unreachable() && self.spec_of(instance).template.has_named_volumes()
    }

    fn has_live_task(&self) -> bool {
        self.instances.values().any(|it| it.task.as_ref().is_some_and(|task| !task.has_terminated()))
    }

    /// Returns whether it has an instance that has not terminated, or may start one without a request.
    pub(crate) fn may_run(&self) -> bool {
        let spec = self.latest_spec();
        self.has_live_task() || self.to_launch > 0 || spec.instances > 0 && !spec.mode.is_once()
    }

    /// Returns whether the service `id` mounts the volume `path`, will mount it, or would after a rollback.
    fn mounts(&self, id: &PathId, path: &str) -> bool {
        let fallback = self.fallback_version().and_then(|it| self.versions.get(&it));
        let running = self.instances.values().map(|it| self.spec_of(it));
        running
            .chain([self.latest_spec(), self.target_spec()])
            .chain(fallback)
            .any(|it| mounted(id, it).contains(path))
    }
}

impl Services {
    /// Rejects specs that could never mount their volumes.
    pub(super) fn check_named_volumes(
        &self,
        services: &BTreeMap<PathId, Option<ServiceSpec>>,
    ) -> Result<(), Invalid> {
        let refuse = |why: String| Err(Invalid::value("/template/volumes", why));
        let mut new: BTreeMap<PathId, BTreeSet<String>> = BTreeMap::new();
        for (id, service) in services.iter().filter_map(|(id, it)| Some((id, it.as_ref()?))) {
            let mut first = None;
            for (target, mount) in &service.template.volumes {
                let is_alone = service.instances <= 1 && !service.mode.is_global();
                if mount.anonymous && (!is_alone || service.template.has_persistent_volumes()) {
                    return refuse(format!(
                        "{id} has an anonymous volume at {target}, which only a single instance without other persistent volumes can have; mount a volume or a tmpfs there"
                    ));
                }
                let group = id.parent();
                let starts = service.instances > 0 && !service.is_volume_holder();
                if let Some((holder, _)) = self.replacing(&group, &mount.name).filter(|_| starts) {
                    return refuse(VolumeError::InProgress(holder.clone()).to_string());
                }
                let path = path_of(&group, &mount.name);
                let Some(volume) = self.named_volumes.attached.get(&path) else {
                    new.entry(id.first(1).unwrap_or_else(PathId::root)).or_default().insert(path);
                    continue;
                };
                let (other_path, other) = first.get_or_insert((path.clone(), volume));
                if service.role() != Some(volume.role.as_str()) {
                    return refuse(format!(
                        "{path} is reserved for the role {}, which {id} does not have",
                        volume.role
                    ));
                } else if mount.size.is_some_and(|it| it > volume.size) {
                    let why = crate::spec::cannot_resize(&path, &volume.host);
                    return refuse(format!("the volume has {} MB, and {why}", volume.size));
                } else if self.has_new_seed(id, service, target, volume) {
                    return refuse(format!(
                        "the local files for {target} have changed since they filled {path}, where {id} writes. To deploy the local files, mount them with `:ro`, or destroy that volume; to keep the volume's, empty the local directory"
                    ));
                } else if self.newly_excludes(id, service, &volume.host) {
                    return refuse(format!(
                        "the constraints of {id} exclude {}, and {path} cannot move from there; allow that agent, or mount another volume",
                        volume.host
                    ));
                } else if other.agent_id != volume.agent_id {
                    return refuse(format!(
                        "{id} cannot mount volumes of two agents: {other_path} is on {0}, and {path} on {1}. `mesos volumes move {other_path} {1}` brings them together",
                        other.host, volume.host
                    ));
                }
            }
        }
        for (group, added) in new {
            let prefix = path_of(&group, "");
            let existing = self
                .named_volumes
                .attached
                .range(prefix.clone()..)
                .take_while(|(it, _)| it.starts_with(&prefix));
            if existing.count() + added.len() > VOLUMES_MAX {
                return refuse(format!("{group} can have {VOLUMES_MAX} named volumes; destroy some"));
            }
        }
        Ok(())
    }

    /// Returns whether `service` ships other files to `target` than have filled `volume`. Its earlier files pass, so no rollback is
    /// refused.
    fn has_new_seed(&self, id: &PathId, service: &ServiceSpec, target: &str, volume: &NamedVolume) -> bool {
        let Some(files) = service.template.files.get(target) else { return false };
        let mut versions = self.all.get(id).into_iter().flat_map(|it| it.versions.values());
        volume.seed.as_ref().is_some_and(|it| *it != digest(Some(files)))
            && !versions.any(|it| it.template.files.get(target) == Some(files))
    }

    /// Returns whether `service` adds a constraint against `host`. Earlier constraints pass, so no rollback is refused.
    fn newly_excludes(&self, id: &PathId, service: &ServiceSpec, host: &str) -> bool {
        let versions = || self.all.get(id).into_iter().flat_map(|it| it.versions.values());
        let mut excluding =
            service.template.constraints.iter().filter(|it| constraints::excludes_host(it, host));
        excluding.any(|constraint| !versions().any(|it| it.template.constraints.contains(constraint)))
    }

    /// Notes which volumes `offer` has, and follows them to a new agent ID.
    pub(super) fn observe_named_volumes(&mut self, offer: &Offer, now: Timestamp) {
        let mut groups = BTreeSet::new();
        for resource in offer.resources.iter().filter(|it| it.shared.is_some()) {
            let Some((group, name)) = persistence_id(resource).and_then(parse_persistence_id) else {
                continue;
            };
            self.observe_unattached(&group, name, resource, offer);
            let path = path_of(&group, name);
            let Some(volume) = self.named_volumes.attached.get_mut(&path).filter(|it| it.is(resource)) else {
                continue;
            };
            volume.missing_since = None;
            if volume.agent_id != offer.agent_id.as_str() {
                // An agent kills all its tasks before it takes a new ID.
                volume.orphans.clear();
                volume.host.clone_from(&offer.hostname);
                volume.agent_id = offer.agent_id.to_string();
                self.dirty.volumes = true;
            }
            groups.insert(group);
        }
        self.forget_missing(offer, now);
        let mut gone = Vec::new();
        for (id, managed) in groups.iter().flat_map(|group| self.within(group)) {
            for instance in managed.instances.values().filter(|it| managed.is_stranded_with_named_volume(it))
            {
                if self
                    .named_volumes
                    .of(id, managed.spec_of(instance))
                    .iter()
                    .any(|it| it.agent_id != instance.agent_id)
                {
                    gone.push((id.clone(), instance.id.clone()));
                }
            }
        }
        for (id, instance) in gone {
            self.retire(&id, &instance, now);
            self.drive(&id, now);
        }
    }

    /// Returns the task IDs and agent IDs to reconcile for the services that wait for a volume. A persistence ID stands in
    /// for a task, because reconciliation is the only way to learn that an agent was marked gone.
    pub(crate) fn named_volume_probes(&self, now: Timestamp) -> BTreeSet<(String, &str)> {
        let detached = self.named_volumes.detached.values();
        let mut probes: BTreeSet<_> = detached.map(|it| (it.id.clone(), it.agent_id.as_str())).collect();
        for (id, managed) in self.queued.iter().filter_map(|id| self.all.get_key_value(id)) {
            let is_due = managed
                .queue
                .since
                .is_some_and(|it| now.secs_since(it.max(managed.delay.until)) >= PROBE_AFTER_SECS);
            for volume in self.named_volumes.of(id, managed.target_spec()) {
                probes.extend(volume.orphans.iter().map(|task| (task.clone(), volume.agent_id.as_str())));
            }
            let own = mounted(id, managed.target_spec());
            if is_due && !own.is_empty() {
                // The volumes of its peers pin it to their agent too.
                let (connected, _) = self.connected(&id.parent(), Some(id), &own);
                let volumes = connected.iter().filter_map(|path| self.named_volumes.attached.get(path));
                probes.extend(volumes.map(|it| (it.id.clone(), it.agent_id.as_str())));
            }
        }
        probes
    }

    /// Applies a status update to the named volumes. Returns true if it answers a probe, and is about no task.
    pub(super) fn update_named_volumes(&mut self, status: &TaskStatus, now: Timestamp) -> bool {
        let task = status.task_id.as_str();
        if parse_persistence_id(task).is_none() {
            if has_terminated(status.state()) && self.instance(task).is_none() {
                self.dirty.volumes |= self.named_volumes.remove_orphan(task);
            }
            return false;
        }
        let is_here =
            |it: &NamedVolume| status.agent_id.as_ref().is_some_and(|agent| agent.as_str() == it.agent_id);
        if status.state() == TaskState::TaskGoneByOperator && self.named_volume(task).is_some_and(is_here) {
            self.lose_named_volume(task, now);
        }
        true
    }

    /// Returns the services that mount the volume `name` of `group`.
    pub(crate) fn mounting<'a>(
        &'a self,
        group: &'a PathId,
        name: &str,
    ) -> impl Iterator<Item = (&'a PathId, &'a ManagedService)> {
        let path = path_of(group, name);
        self.within(group).filter(move |(id, it)| it.mounts(id, &path))
    }

    pub(crate) fn attached_volume(&self, group: &PathId, name: &str) -> Option<&NamedVolume> {
        self.named_volumes.attached.get(&path_of(group, name))
    }

    /// Looks up an attached or detached volume by its persistence ID.
    pub(crate) fn named_volume(&self, id: &str) -> Option<&NamedVolume> {
        self.named_volumes.get(id)
    }

    /// Schedules the volume with this persistence ID for destruction.
    pub(crate) fn destroy_named_volume(&mut self, id: &str, now: Timestamp) -> Result<(), VolumeInUse> {
        self.check_unused(id)?;
        if let Some(path) =
            path_in(id).filter(|it| self.named_volumes.attached.get(it).is_some_and(|it| it.id == id))
        {
            // It may have replaced a lost volume.
            self.abandon_named_volume(&path);
        }
        if let Some(volume) = self.named_volumes.remove(id) {
            self.named_volumes.lost.retain(|_, it| it.id != id);
            self.release_named_volume(volume, now);
        }
        Ok(())
    }

    /// Fails if a service mounts the volume, even one that is stopped.
    pub(crate) fn check_unused(&self, id: &str) -> Result<(), VolumeInUse> {
        if self.named_volumes.detached.contains_key(id) {
            return Ok(());
        }
        let Some((group, name)) = parse_persistence_id(id) else { return Ok(()) };
        match self.mounting(&group, name).next() {
            Some((service, _)) => Err(VolumeInUse(service.clone())),
            None => Ok(()),
        }
    }

    fn release_named_volume(&mut self, NamedVolume { id, agent_id, role, .. }: NamedVolume, now: Timestamp) {
        self.releases.add(id, Reservation { agent_id, role }, now);
        self.dirty.volumes = true;
    }
}
