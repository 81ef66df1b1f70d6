//! Moves a named volume to another agent. The client copies the data, between two [holders](crate::spec::ServiceSpec::as_volume_holder).
//!
//! 1. The holder of the source mounts it for writing, so no service can start meanwhile.
//! 2. The holder of the destination mounts a volume whose name has the suffix [`INCOMING`], and whose ID has the final name.
//! 3. One write makes the destination the volume, and releases the source. Until then, the source is untouched.

use mesos_api::release::Reservation;

use super::{NamedVolume, path_of};
use crate::core::{Services, Timestamp, constraints};
use crate::spec::PathId;

/// Ends the name of a move's destination.
pub(crate) const INCOMING: &str = "-mesos-incoming";

/// Why a volume does not move.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MoveError {
    #[error("the volume does not exist yet, because no instance has mounted it")]
    NoVolume,
    #[error("the volume is already on that machine")]
    SameHost,
    #[error("the constraints of {0} exclude that machine; first deploy it with constraints that allow both")]
    Excluded(PathId),
    #[error("{0} is the destination of an earlier move; remove it")]
    InProgress(PathId),
    #[error("the copy has been interrupted, so the volume stays where it is")]
    Interrupted,
}

impl Services {
    /// Checks a move to `host`, and discards the destination of an earlier one. Returns the volume's size in MB.
    pub(crate) fn begin_move(
        &mut self,
        group: &PathId,
        name: &str,
        host: &str,
        now: Timestamp,
    ) -> Result<u64, MoveError> {
        let volume = self.named_volumes.0.get(&path_of(group, name)).ok_or(MoveError::NoVolume)?;
        let size = volume.size;
        if volume.host == host {
            return Err(MoveError::SameHost);
        }
        for (id, managed) in self.mounting(group, name).filter(|(_, it)| !it.service().imports_volume()) {
            if managed.service().template.constraints.iter().any(|it| constraints::excludes_host(it, host)) {
                return Err(MoveError::Excluded(id.clone()));
            }
        }
        let discarded = self.destroy_named_volume(group, &format!("{name}{INCOMING}"), now);
        discarded.map(|()| size).map_err(|in_use| MoveError::InProgress(in_use.0))
    }

    /// Rule 3. The client calls it once the copy is complete.
    pub(crate) fn commit_move(
        &mut self,
        group: &PathId,
        name: &str,
        now: Timestamp,
    ) -> Result<(), MoveError> {
        let (path, incoming) = (path_of(group, name), format!("{name}{INCOMING}"));
        let is_held = |name| self.mounting(group, name).any(|(_, it)| it.is_importing());
        let source = self.named_volumes.0.get(&path).filter(|_| is_held(name) && is_held(&incoming));
        let NamedVolume { id, agent_id, role, user, seed, .. } =
            source.cloned().ok_or(MoveError::Interrupted)?;
        let destination =
            self.named_volumes.0.remove(&path_of(group, &incoming)).ok_or(MoveError::Interrupted)?;
        self.named_volumes.0.insert(path, NamedVolume { user, seed, ..destination });
        self.dirty.volumes = true;
        self.release(id, Reservation { agent_id, role }, now);
        Ok(())
    }
}
