//! Imports and moves. The client copies the data through [holders](crate::spec::ServiceSpec::as_volume_holder).
//!
//! 1. No copy changes or creates the volume itself. It fills a destination, whose name has the suffix [`INCOMING`], and whose ID
//!    has the final name.
//! 2. While a destination has a holder, no service with the volume runs.
//! 3. One write makes the destination the volume, and releases the old one.
//! 4. A destination without a holder is released by the leader that created it. Another leader only forgets it, because after a
//!    restore it may have become the volume.

use mesos_api::release::Reservation;

use super::{NamedVolume, path_of};
use crate::core::{ManagedService, Services, Timestamp, constraints};
use crate::spec::{PathId, parse_persistence_id};

/// Ends the name of a destination.
pub(crate) const INCOMING: &str = "-mesos-incoming";

/// Why a volume is not copied.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MoveError {
    #[error("the volume does not exist: no instance has mounted it yet, or its machine was declared gone")]
    NoVolume,
    #[error("the volume is already on that machine")]
    SameHost,
    #[error("the constraints of {0} exclude that machine; first deploy it with constraints that allow both")]
    Excluded(PathId),
    #[error("{0} is replacing the volume; wait for it, or remove it")]
    InProgress(PathId),
    #[error("{0} mounts the volume; stop it first, with `mesos apps scale {0} 0`")]
    InUse(PathId),
    #[error("the copy has been interrupted, so the volume is unchanged")]
    Interrupted,
}

impl Services {
    /// Returns the holder of the volume's destination.
    pub(super) fn replacing<'a>(
        &'a self,
        group: &'a PathId,
        name: &str,
    ) -> Option<(&'a PathId, &'a ManagedService)> {
        let path = path_of(group, &format!("{name}{INCOMING}"));
        self.within(group).find(|(id, it)| it.mounts(id, &path))
    }

    /// Checks an import, or a move to `host`. Returns the volume's size in MB, if it exists.
    pub(crate) fn check_move(
        &self,
        group: &PathId,
        name: &str,
        host: Option<&str>,
    ) -> Result<Option<u64>, MoveError> {
        let volume = self.named_volumes.0.get(&path_of(group, name));
        if let Some((id, _)) = self.replacing(group, name) {
            return Err(MoveError::InProgress(id.clone()));
        } else if host.is_some() && Some(volume.ok_or(MoveError::NoVolume)?.host.as_str()) == host {
            return Err(MoveError::SameHost);
        }
        for (id, managed) in self.mounting(group, name).filter(|(_, it)| !it.service().is_volume_holder()) {
            let mut constraints = managed.service().template.constraints.iter();
            if managed.may_run() {
                return Err(MoveError::InUse(id.clone()));
            } else if host.is_some_and(|host| constraints.any(|it| constraints::excludes_host(it, host))) {
                return Err(MoveError::Excluded(id.clone()));
            }
        }
        Ok(volume.map(|it| it.size))
    }

    /// Rule 3. The client calls it once the copy is complete.
    pub(crate) fn commit_move(
        &mut self,
        group: &PathId,
        name: &str,
        now: Timestamp,
    ) -> Result<(), MoveError> {
        let (path, incoming) = (path_of(group, name), path_of(group, &format!("{name}{INCOMING}")));
        self.replacing(group, name).filter(|(_, it)| it.may_run()).ok_or(MoveError::Interrupted)?;
        let mut new = self.named_volumes.0.remove(&incoming).ok_or(MoveError::Interrupted)?;
        new.seed = None;
        if let Some(NamedVolume { id, agent_id, role, user, seed, .. }) = self.named_volumes.0.remove(&path) {
            (new.user, new.seed) = (user, seed);
            self.release(id, Reservation { agent_id, role }, now);
        }
        self.named_volumes.0.insert(path, new);
        self.dirty.volumes = true;
        Ok(())
    }

    /// Rule 4.
    pub(crate) fn discard_destinations(&mut self, now: Timestamp) {
        let destinations = self.named_volumes.0.iter().filter(|(path, _)| path.ends_with(INCOMING));
        for (path, volume) in Vec::from_iter(destinations.map(|(path, it)| (path.clone(), it.clone()))) {
            let NamedVolume { id, agent_id, role, is_new, .. } = volume;
            if parse_persistence_id(&id).is_some_and(|(group, name)| self.replacing(&group, name).is_none()) {
                self.named_volumes.0.remove(&path);
                self.dirty.volumes = true;
                if is_new {
                    self.release(id, Reservation { agent_id, role }, now);
                }
            }
        }
    }
}
