//! Named volumes. Each is a shared persistent volume that belongs to a group, and outlives the services that mount it.
//!
//! Other stacks of its team can mount it by its path.
//!
//! | module | contents |
//! | --- | --- |
//! | `admission` | the specs that could never mount their volumes |
//! | `mount` | placing the instances that mount volumes, and creating a volume with its first instance |
//! | `sharing` | which services a volume ties together, and which of them still write to it |
//! | `deletion` | when a volume is deleted |
//! | `moves` | imports and moves |
//! | `detached` | which of several volumes has a name |
//! | `lost` | what follows the loss of a machine |

mod admission;
mod deletion;
mod detached;
mod lost;
mod mount;
mod moves;
mod sharing;

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::v1::{Offer, Resource, TaskState, TaskStatus};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub(super) use self::mount::Site;
pub(crate) use self::moves::VolumeError;
pub(super) use self::sharing::Sharing;
use super::instance::has_terminated;
use super::volumes::persistence_id;
use super::{Instance, ManagedService, Services, Timestamp};
use crate::core::ids::AgentId;
use crate::spec::parse_persistence_id;
use crate::spec::{PathId, ServiceSpec, ShippedMount};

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
    pub(super) agent_id: AgentId,
    pub(crate) host: String,
    pub(crate) role: String,
    /// The user of the service that mounted the volume first.
    pub(crate) user: Option<String>,
    /// In MB.
    pub(super) size: u64,
    /// The digest of the shipped files that have filled it. `None` for a volume that was found after a restore.
    pub(super) seed: Option<String>,
    /// Whether a task has run with shipped files at the volume's mount point. They do not return if it deletes them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_filled: bool,
    /// The IDs of tasks that have no instance any more, but may still be writing.
    pub(super) orphans: BTreeSet<String>,
    /// For a lost volume, whether a client has agreed that its name gets an empty one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_abandoned: bool,
    /// Since when the agent's offers have lacked the volume.
    #[serde(skip)]
    pub(super) missing_since: Option<Timestamp>,
}

fn path_of(group: &PathId, name: &str) -> String {
    format!("{group}/{name}")
}

/// Returns the path that a persistence ID names.
fn path_in(id: &str) -> Option<String> {
    parse_persistence_id(id).map(|(group, name)| path_of(&group, name))
}

/// Returns the paths of the volumes that the service `id` mounts.
fn mounted(id: &PathId, service: &ServiceSpec) -> BTreeSet<String> {
    service.template.volumes.values().map(|mount| mount.path(id)).collect()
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

    /// Notes that a task of the service `id` has started with `service`. Returns whether that has filled a volume.
    pub(super) fn note_start(&mut self, id: &PathId, service: &ServiceSpec) -> bool {
        let mut has_filled = false;
        for (target, mount) in &service.template.volumes {
            if service.template.files.contains_key(target)
                && let Some(volume) = self.attached.get_mut(&mount.path(id))
            {
                has_filled |= !volume.is_filled;
                volume.is_filled = true;
            }
        }
        has_filled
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

    pub(super) fn has_live_task(&self) -> bool {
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
    /// Notes which volumes `offer` has, and follows them to a new agent ID.
    pub(super) fn observe_named_volumes(&mut self, offer: &Offer, now: Timestamp) {
        let mut offered = BTreeSet::new();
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
            if volume.agent_id != offer.agent_id {
                // An agent kills all its tasks before it takes a new ID.
                volume.orphans.clear();
                volume.host.clone_from(&offer.hostname);
                volume.agent_id = AgentId::from(&offer.agent_id);
                self.dirty.volumes = true;
            }
            offered.insert(path);
        }
        self.forget_missing(offer, now);
        let mut gone = BTreeSet::new();
        for (id, managed) in offered.iter().flat_map(|path| self.users_of_volume(path)) {
            for instance in managed.instances.values() {
                if !managed.is_stranded_with_named_volume(instance) {
                    continue;
                }
                let volumes = self.named_volumes.of(id, managed.spec_of(instance));
                if volumes.iter().any(|volume| volume.agent_id != instance.agent_id) {
                    gone.insert((id.clone(), instance.id.clone()));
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
        let mut sharing = Sharing::default();
        for (id, managed) in self.queued.iter().filter_map(|id| self.all.get_key_value(id)) {
            let is_due = managed
                .queue
                .since
                .is_some_and(|it| now.secs_since(it.max(managed.delay.until)) >= PROBE_AFTER_SECS);
            for volume in self.named_volumes.of(id, managed.target_spec()) {
                probes.extend(volume.orphans.iter().map(|task| (task.clone(), volume.agent_id.as_str())));
            }
            if is_due {
                // The volumes of its peers pin it to their agent too.
                for path in mounted(id, managed.target_spec()) {
                    let group = sharing.group_of(self, &path);
                    let volumes = group.paths.iter().filter_map(|path| self.named_volumes.attached.get(path));
                    probes.extend(volumes.map(|volume| (volume.id.clone(), volume.agent_id.as_str())));
                }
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
        let is_here = |it: &NamedVolume| status.agent_id.as_ref().is_some_and(|agent| it.agent_id == *agent);
        if status.state() == TaskState::TaskGoneByOperator && self.named_volume(task).is_some_and(is_here) {
            self.lose_named_volume(task, now);
        }
        true
    }

    /// Returns the services that mount the volume `name` of `group`.
    pub(crate) fn mounting(
        &self,
        group: &PathId,
        name: &str,
    ) -> impl Iterator<Item = (&PathId, &ManagedService)> + use<'_> {
        self.users_of_volume(&path_of(group, name))
    }

    /// Returns the services that mount the volume `path`, except those that are being deleted.
    pub(crate) fn users_of_volume(
        &self,
        path: &str,
    ) -> impl Iterator<Item = (&PathId, &ManagedService)> + use<'_> {
        let candidates = self.index.volume_users(path).filter_map(|id| self.all.get_key_value(id));
        let path = path.to_owned();
        candidates.filter(move |(id, managed)| !managed.is_being_deleted && managed.mounts(id, &path))
    }

    pub(crate) fn attached_volume(&self, group: &PathId, name: &str) -> Option<&NamedVolume> {
        self.named_volumes.attached.get(&path_of(group, name))
    }

    /// Looks up an attached or detached volume by its persistence ID.
    pub(crate) fn named_volume(&self, id: &str) -> Option<&NamedVolume> {
        self.named_volumes.get(id)
    }
}
