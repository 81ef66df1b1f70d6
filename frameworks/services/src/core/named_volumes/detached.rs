//! Decides which volume has a name. There can be several after a restore, or after a gone agent has returned.
//!
//! 1. Services mount only the attached volume of a name. Any other volume is detached: it is reported, and only a request deletes it.
//! 2. A name with a detached volume never gets an empty one. Its services wait.
//! 3. A volume is attached on request, or if there is no doubt: a service's task mounts it, or it is the only one and cannot be an
//!    unfinished copy.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::v1::{Offer, Resource};

use super::mount::MISSING_AFTER_SECS;
use super::{MoveError, NamedVolume, NamedVolumes, mounted, path_in, path_of};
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

    /// Returns the detached volumes with a name that the service `id` mounts, each with whether that name has no attached volume.
    pub(in crate::core) fn detached_of(
        &self,
        id: &PathId,
        service: &ServiceSpec,
    ) -> Vec<(&NamedVolume, bool)> {
        let paths = self.detached.values().filter_map(|it| Some((it, path_in(&it.id)?)));
        let own = paths.filter(|(_, path)| mounted(id, service).contains(path));
        own.map(|(it, path)| (it, !self.attached.contains_key(&path))).collect()
    }

    fn detach(&mut self, path: &str) {
        self.detached.extend(self.attached.remove(path).map(|it| (it.id.clone(), it)));
    }

    /// Rule 3, for a name without an attached volume.
    fn undisputed(&self, path: &str) -> Option<String> {
        let [only] = Vec::from_iter(self.detached_at(path))[..] else { return None };
        let was_attached = self.lost.get(path).is_some_and(|it| it.id == only.id);
        (was_attached || !is_copy(&only.id)).then(|| only.id.clone())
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
                managed.data_loss = None;
                self.dirty.services.insert(service.clone());
            }
        }
        self.named_volumes.attached.insert(path, volume);
        self.dirty.volumes = true;
    }

    /// Attaches the volume with the persistence ID `id` on request. Does nothing if it is attached.
    pub(crate) fn attach_named_volume(&mut self, id: &str) -> Result<(), MoveError> {
        let known = parse_persistence_id(id).filter(|_| self.named_volume(id).is_some());
        let (group, name) = known.ok_or(MoveError::NoVolume)?;
        if !self.named_volumes.detached.contains_key(id) {
            return Ok(());
        } else if let Some((holder, _)) = self.replacing(&group, name) {
            return Err(MoveError::InProgress(holder.clone()));
        } else if let Some((service, _)) = self.mounting(&group, name).find(|(_, it)| it.has_live_task()) {
            return Err(MoveError::InUse(service.clone()));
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

    /// Records an offered volume that is not attached, if a service of its role mounts its name.
    pub(super) fn observe_unattached(
        &mut self,
        group: &PathId,
        name: &str,
        resource: &Resource,
        offer: &Offer,
    ) {
        let (id, path) = (persistence_id(resource).unwrap_or_default(), path_of(group, name));
        let (agent_id, host) = (offer.agent_id.to_string(), offer.hostname.clone());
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
        if is_known || self.is_releasing(id) || owner_of(&resource.reservations) != Some(id) {
            return;
        }
        let role = resource.reservations.last().map_or("*", |it| it.role());
        let service =
            self.mounting(group, name).map(|(_, it)| it.service()).find(|it| it.role() == Some(role));
        let Some(user) = service.map(|it| it.template.process.user.clone()) else { return };
        let (id, role, size) =
            (id.to_owned(), role.to_owned(), resource.scalar.map_or(0, |it| it.value as u64));
        let volume =
            NamedVolume { id: id.clone(), agent_id, host, role, user, size, ..NamedVolume::default() };
        self.named_volumes.detached.insert(id, volume);
        self.dirty.volumes = true;
    }

    /// Completes the observation of `offer`: attaches what is beyond doubt, and forgets the detached volumes that the agent lacks.
    pub(super) fn resolve_detached(&mut self, offer: &Offer, now: Timestamp) {
        let role = offer.allocation_info.as_ref().and_then(|it| it.role.as_deref());
        let mut paths = BTreeSet::new();
        self.named_volumes.detached.retain(|id, it| {
            if it.agent_id != offer.agent_id.as_str() || role.is_some_and(|role| role != it.role) {
                return true;
            } else if offer.resources.iter().any(|resource| it.is(resource)) {
                paths.extend(path_in(id));
                return true;
            }
            let is_missing = now.secs_since(*it.missing_since.get_or_insert(now)) >= MISSING_AFTER_SECS;
            self.dirty.volumes |= is_missing;
            !is_missing
        });
        for path in paths {
            if !self.named_volumes.attached.contains_key(&path) {
                self.named_volumes.undisputed(&path).inspect(|id| self.attach(id));
            }
        }
    }

    /// Forgets a volume whose agent is gone, so that its services start with an empty volume. Nothing is destroyed.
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
            managed.data_loss =
                Some(DataLoss { host: volume.host.clone(), at: now, version: managed.latest() });
            self.dirty.services.insert(service.clone());
        }
        // Only an attached volume is known to be complete.
        self.named_volumes.lost.extend(was_attached.then_some((path, volume)));
    }

    /// Stops waiting for the lost volumes that no service mounts.
    pub(in crate::core) fn forget_unmounted_losses(&mut self) {
        let mut lost = std::mem::take(&mut self.named_volumes.lost);
        let before = lost.len();
        lost.retain(|_, it| {
            parse_persistence_id(&it.id)
                .is_some_and(|(group, name)| self.mounting(&group, name).next().is_some())
        });
        self.dirty.volumes |= lost.len() != before;
        self.named_volumes.lost = lost;
    }

    /// Returns the roles in whose offers a volume may return or disappear, also while no service waits for an offer.
    pub(in crate::core) fn roles_of_unattached_volumes(&self) -> impl Iterator<Item = &str> {
        let NamedVolumes { detached, lost, .. } = &self.named_volumes;
        detached.values().chain(lost.values()).map(|it| it.role.as_str())
    }

    /// Decides the names again after a restore. `found` has the volumes of the registered agents by persistence ID, `used` the IDs
    /// that tasks of services mount, and `is_registered` takes an agent ID.
    pub(in crate::core) fn review_named_volumes(
        &mut self,
        found: BTreeMap<String, NamedVolume>,
        used: &BTreeSet<&str>,
        is_registered: impl Fn(&str) -> bool,
    ) {
        let volumes = &mut self.named_volumes;
        let is_destroyed = |it: &NamedVolume| is_registered(&it.agent_id) && !found.contains_key(&it.id);
        let mut disputed = BTreeSet::new();
        // A copy may have been committed since the backup.
        for path in Vec::from_iter(volumes.attached.keys().filter(|it| it.ends_with(INCOMING)).cloned()) {
            let exists = volumes.attached.get(&path).is_some_and(|it| !is_destroyed(it));
            disputed.extend(path.strip_suffix(INCOMING).filter(|_| exists).map(str::to_owned));
            volumes.detach(&path);
        }
        volumes.detached.retain(|_, it| !is_destroyed(it));
        for (id, volume) in &found {
            let Some(path) = path_in(id) else { continue };
            let attached = volumes.attached.get_mut(&path);
            let is_replaced = attached.as_deref().is_some_and(is_destroyed);
            match attached.filter(|it| it.id == *id).or(volumes.detached.get_mut(id)) {
                Some(known) => *known = NamedVolume { user: known.user.take(), seed: None, ..volume.clone() },
                None => {
                    volumes.detached.insert(id.clone(), volume.clone());
                    disputed.insert(path.clone());
                }
            }
            if is_replaced || (used.contains(id.as_str()) && volumes.detached.contains_key(id)) {
                disputed.insert(path);
            }
        }
        for path in disputed {
            let volumes = &mut self.named_volumes;
            let user = volumes.attached.get(&path).and_then(|it| it.user.clone());
            volumes.detach(&path);
            volumes.detached.retain(|_, it| !is_destroyed(it));
            let in_use = volumes.detached_at(&path).map(|it| &it.id).filter(|it| used.contains(it.as_str()));
            let chosen = match Vec::from_iter(in_use)[..] {
                [only] => Some(only.clone()),
                _ => volumes.undisputed(&path),
            };
            chosen.inspect(|id| self.attach(id));
            self.named_volumes.attached.entry(path).and_modify(|it| it.user = it.user.take().or(user));
        }
        self.dirty.volumes = true;
    }
}
