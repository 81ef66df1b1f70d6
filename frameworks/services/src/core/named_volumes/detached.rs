//! Decides which volume has a name. There can be several after a restore, or after a gone agent has returned.
//!
//! 1. Services mount only the attached volume of a name. Any other volume is detached: it is reported, and only a request deletes it.
//! 2. A name with a detached volume never gets an empty one. Its services wait.
//! 3. A volume that is found is attached if it is the only one of its name, cannot be an unfinished copy, and no import runs.
//! 4. A restore detaches all volumes of a name that has several, except one that a service's task mounts.
//! 5. Otherwise only a request attaches a volume.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::v1::{Offer, Resource};

use super::mount::MISSING_AFTER_SECS;
use super::{NamedVolume, NamedVolumes, VolumeError, mounted, path_in, path_of};
use crate::core::ids::AgentId;
use crate::core::pool::owner_of;
use crate::core::residency::DataLoss;
use crate::core::volumes::persistence_id;
use crate::core::{Services, Timestamp};
use crate::spec::{INCOMING, PathId, ServiceSpec, is_copy, parse_persistence_id};
use crate::stacks::VolumeState;

impl NamedVolumes {
    pub(super) fn detached_at<'a>(&'a self, path: &'a str) -> impl Iterator<Item = &'a NamedVolume> {
        self.detached.values().filter(move |it| path_in(&it.id).as_deref() == Some(path))
    }

    /// Returns the detached volumes with a name that the service `id` mounts.
    pub(in crate::core) fn detached_of(&self, id: &PathId, service: &ServiceSpec) -> Vec<&NamedVolume> {
        let is_own =
            |it: &&NamedVolume| path_in(&it.id).is_some_and(|path| mounted(id, service).contains(&path));
        self.detached.values().filter(is_own).collect()
    }

    /// Returns whether the services that mount the name of the detached `volume` wait for a request.
    pub(in crate::core) fn blocks_start(&self, volume: &NamedVolume) -> bool {
        path_in(&volume.id).is_some_and(|path| !self.attached.contains_key(&path))
    }

    fn detach(&mut self, path: &str) {
        self.detached.extend(self.attached.remove(path).map(|it| (it.id.clone(), it)));
    }

    /// Rule 3, for the volume `id` that has just been found.
    fn is_sole_candidate(&self, path: &str, id: &str) -> bool {
        let is_alone = !self.attached.contains_key(path) && self.detached_at(path).all(|it| it.id == id);
        is_alone && self.lost.get(path).map_or(!is_copy(id), |lost| lost.id == id)
    }
}

impl Services {
    /// Gives the detached volume `id` its name, and detaches the volume that had it.
    fn attach(&mut self, id: &str) {
        let (Some(path), Some(volume)) = (path_in(id), self.named_volumes.detached.remove(id)) else {
            return;
        };
        self.named_volumes.detach(&path);
        if self.named_volumes.lost.get(&path).is_some_and(|it| it.id == id) {
            self.named_volumes.lost.remove(&path);
            for (service, managed) in self.all.iter_mut().filter(|(id, it)| it.mounts(id, &path)) {
                managed.status.data_loss = None;
                self.dirty.services.insert(service.clone());
            }
        }
        self.named_volumes.attached.insert(path, volume);
        self.dirty.volumes = true;
    }

    /// Attaches the volume with the persistence ID `id` on request. Does nothing if it is attached.
    pub(crate) fn attach_named_volume(&mut self, id: &str) -> Result<(), VolumeError> {
        let known = parse_persistence_id(id).filter(|_| self.named_volume(id).is_some());
        let (group, name) = known.ok_or(VolumeError::NoVolume)?;
        if !self.named_volumes.detached.contains_key(id) {
            return Ok(());
        } else if let Some((holder, _)) = self.replacing(&group, name) {
            return Err(VolumeError::InProgress(holder.clone()));
        } else if let Some((service, _)) = self.mounting(&group, name).find(|(_, it)| it.has_live_task()) {
            return Err(VolumeError::InUse(service.clone()));
        }
        let role = self.named_volume(id).map(|it| it.role.as_str());
        if let Some((service, _)) =
            self.mounting(&group, name).find(|(_, it)| it.latest_spec().role() != role)
        {
            return Err(VolumeError::OtherRole(service.clone()));
        }
        self.attach(id);
        Ok(())
    }

    /// Returns the state of each volume by persistence ID.
    pub(crate) fn named_volume_states(&self) -> impl Iterator<Item = (&NamedVolume, VolumeState)> {
        let NamedVolumes { attached, detached, .. } = &self.named_volumes;
        let state =
            |path: &str| if path.ends_with(INCOMING) { VolumeState::Filling } else { VolumeState::Attached };
        let attached = attached.iter().map(move |(path, it)| (it, state(path)));
        attached.chain(detached.values().map(|it| (it, VolumeState::Detached)))
    }

    /// Records an offered volume that is not attached, if it was lost, or if a service of its role mounts its name.
    pub(super) fn observe_unattached(
        &mut self,
        group: &PathId,
        name: &str,
        resource: &Resource,
        offer: &Offer,
    ) {
        let (id, path) = (persistence_id(resource).unwrap_or_default(), path_of(group, name));
        let (agent_id, host) = (AgentId::from(&offer.agent_id), offer.hostname.clone());
        if let Some(known) = self.named_volumes.detached.get_mut(id).filter(|it| it.is(resource)) {
            if known.agent_id != agent_id {
                known.orphans.clear();
                self.dirty.volumes = true;
            }
            (known.agent_id, known.host, known.missing_since) = (agent_id, host, None);
            return;
        }
        let destination = self.named_volumes.attached.get(&format!("{path}{INCOMING}"));
        let is_known = self.named_volume(id).is_some() || destination.is_some_and(|it| it.id == id);
        if is_known || self.releases.contains(id) || owner_of(&resource.reservations) != Some(id) {
            return;
        }
        let role = resource.reservations.last().map_or("*", |it| it.role());
        let service =
            self.mounting(group, name).map(|(_, it)| it.latest_spec()).find(|it| it.role() == Some(role));
        let user = service.map(|it| &it.template.process.user);
        let lost = self.named_volumes.lost.get(&path).filter(|it| it.is(resource));
        let Some(user) = lost.map(|it| &it.user).or(user).cloned() else { return };
        let (role, size) = (role.to_owned(), resource.scalar.map_or(0, |it| it.value as u64));
        let volume =
            NamedVolume { id: id.to_owned(), agent_id, host, role, user, size, ..NamedVolume::default() };
        self.named_volumes.detached.insert(id.to_owned(), volume);
        self.dirty.volumes = true;
        // An import would delete it, although its user took it for lost.
        if self.named_volumes.is_sole_candidate(&path, id) && self.replacing(group, name).is_none() {
            self.attach(id);
        }
    }

    /// Forgets the detached volumes that the agent of `offer` no longer has.
    pub(super) fn forget_missing(&mut self, offer: &Offer, now: Timestamp) {
        let role = offer.allocation_info.as_ref().and_then(|it| it.role.as_deref());
        self.named_volumes.detached.retain(|_, it| {
            let is_expected = it.agent_id == offer.agent_id && role.is_none_or(|role| role == it.role);
            if !is_expected || offer.resources.iter().any(|resource| it.is(resource)) {
                return true;
            }
            let since = *it.missing_since.get_or_insert(now);
            let is_missing = now.secs_since(since) >= MISSING_AFTER_SECS;
            self.dirty.volumes |= is_missing;
            !is_missing
        });
    }

    /// Records that the agent of a volume is gone. Nothing is destroyed.
    pub(super) fn lose_named_volume(&mut self, id: &str, now: Timestamp) {
        let was_attached = !self.named_volumes.detached.contains_key(id);
        let (Some(path), Some(volume)) = (path_in(id), self.named_volumes.remove(id)) else { return };
        self.dirty.volumes = true;
        if self.named_volumes.attached.contains_key(&path) {
            return;
        }
        tracing::warn!(
            volume = path,
            host = volume.host,
            "the data of a named volume is lost: its agent was marked gone"
        );
        for (service, managed) in self.all.iter_mut().filter(|(id, it)| it.mounts(id, &path)) {
            managed.status.data_loss =
                Some(DataLoss { host: volume.host.clone(), at: now, version: managed.latest() });
            self.dirty.services.insert(service.clone());
        }
        if was_attached {
            self.named_volumes.lost.insert(path, volume);
        } else {
            // Only an attached volume is known to be complete. Without its ID, this one stays detached if it returns.
            self.named_volumes.lost.entry(path).or_insert(NamedVolume { id: String::new(), ..volume });
        }
    }

    /// Returns the roles in whose offers a volume may return or disappear, also while no service waits for an offer.
    pub(in crate::core) fn roles_of_unattached_volumes(&self) -> impl Iterator<Item = &str> {
        let NamedVolumes { detached, lost, .. } = &self.named_volumes;
        detached.values().chain(lost.values()).map(|it| it.role.as_str())
    }

    /// Rules 3 and 4. `found` has the volumes of the registered agents by persistence ID, `used` the IDs that tasks of services
    /// mount, and `is_registered` takes an agent ID.
    pub(in crate::core) fn reconcile_after_restore(
        &mut self,
        found: BTreeMap<String, NamedVolume>,
        used: &BTreeSet<&str>,
        is_registered: impl Fn(&str) -> bool,
    ) {
        let volumes = &mut self.named_volumes;
        let is_destroyed = |it: &NamedVolume| is_registered(&it.agent_id) && !found.contains_key(&it.id);
        // A copy may have been committed since the backup.
        for path in Vec::from_iter(volumes.attached.keys().filter(|it| it.ends_with(INCOMING)).cloned()) {
            volumes.detach(&path);
        }
        volumes.detached.retain(|_, it| !is_destroyed(it));
        let new = Vec::from_iter(found.keys().filter(|id| volumes.get(id).is_none()));
        for (id, volume) in &found {
            let attached = path_in(id).and_then(|it| volumes.attached.get_mut(&it)).filter(|it| it.id == *id);
            let known = attached.unwrap_or_else(|| volumes.detached.entry(id.clone()).or_default());
            *known = NamedVolume { user: known.user.take(), ..volume.clone() };
        }
        for path in BTreeSet::from_iter(volumes.detached.keys().filter_map(|id| path_in(id))) {
            let volumes = &mut self.named_volumes;
            let user = volumes.attached.get(&path).and_then(|it| it.user.clone());
            volumes.detach(&path);
            volumes.detached.retain(|_, it| !is_destroyed(it));
            let candidates = || volumes.detached_at(&path).map(|it| &it.id);
            let chosen = match Vec::from_iter(candidates().filter(|id| used.contains(id.as_str())))[..] {
                [only] => Some(only),
                _ => candidates().find(|id| new.contains(id) && volumes.is_sole_candidate(&path, id)),
            };
            if let Some(id) = chosen.cloned() {
                volumes.detached.entry(id.clone()).and_modify(|it| it.user = it.user.take().or(user));
                self.attach(&id);
            }
        }
        self.dirty.volumes = true;
    }
}
