//! When a named volume is deleted. Nothing outside this file deletes one.
//!
//! 1. A request names the volume, and no service mounts it, not even a stopped one.
//! 2. An import or a move has made a complete copy, which takes its place.
//! 3. It is the unfinished copy of an import or a move that has ended.
//!
//! Removing a service or a stack deletes no named volume, and neither does a rollback, a restore or the loss of a machine.

use mesos_api::release::Reservation;

use super::{NamedVolume, path_in};
use crate::core::{Services, Timestamp};
use crate::spec::{INCOMING, PathId, parse_persistence_id};

/// A volume cannot be destroyed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} mounts the volume; remove that service, or deploy it without the volume")]
pub(crate) struct VolumeInUse(PathId);

impl Services {
    /// Rule 1, for the volume with the persistence ID `id`.
    pub(crate) fn destroy_named_volume(&mut self, id: &str, now: Timestamp) -> Result<(), VolumeInUse> {
        self.check_unused(id)?;
        if let Some(path) = path_in(id)
            && self.named_volumes.attached.get(&path).is_some_and(|volume| volume.id == id)
        {
            // It may have replaced a lost volume.
            self.abandon_named_volume(&path);
        }
        if let Some(volume) = self.named_volumes.remove(id) {
            self.named_volumes.lost.retain(|_, lost| lost.id != id);
            self.release(volume, now);
        }
        Ok(())
    }

    /// Fails if a service mounts the volume with the persistence ID `id`.
    pub(crate) fn check_unused(&self, id: &str) -> Result<(), VolumeInUse> {
        if self.named_volumes.detached.contains_key(id) {
            return Ok(());
        }
        let Some(path) = path_in(id) else { return Ok(()) };
        match self.users_of_volume(&path).next() {
            Some((service, _)) => Err(VolumeInUse(service.clone())),
            None => Ok(()),
        }
    }

    /// Rule 2: gives `path` to a complete `copy`.
    pub(super) fn replace_with_copy(&mut self, path: String, mut copy: NamedVolume, now: Timestamp) {
        copy.seed = None;
        if let Some(old) = self.named_volumes.attached.remove(&path) {
            copy.user.clone_from(&old.user);
            copy.seed.clone_from(&old.seed);
            copy.is_filled = old.is_filled;
            self.release(old, now);
        }
        self.named_volumes.attached.insert(path, copy);
        self.dirty.volumes = true;
    }

    /// Rule 3.
    pub(super) fn delete_unfinished_copies(&mut self, now: Timestamp) {
        let mut unfinished = Vec::new();
        for (path, volume) in self.named_volumes.attached.iter().filter(|(path, _)| path.ends_with(INCOMING))
        {
            let holder =
                parse_persistence_id(&volume.id).and_then(|(group, name)| self.replacing(&group, name));
            if holder.is_none() {
                unfinished.push(path.clone());
            }
        }
        for path in unfinished {
            if let Some(volume) = self.named_volumes.attached.remove(&path) {
                self.release(volume, now);
            }
        }
    }

    fn release(&mut self, volume: NamedVolume, now: Timestamp) {
        self.releases.add(
            volume.id,
            Reservation { agent_id: volume.agent_id.to_string(), role: volume.role },
            now,
        );
        self.dirty.volumes = true;
    }
}
