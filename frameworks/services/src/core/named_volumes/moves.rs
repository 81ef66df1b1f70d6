//! Imports and moves. The client copies the data through [holders](crate::spec::ServiceSpec::as_volume_holder).
//!
//! 1. No copy changes or creates the volume itself. It fills a destination, whose name has the suffix [`INCOMING`], and whose ID
//!    has the final name.
//! 2. While a destination has a holder, no service with the volume runs.
//! 3. One write makes the destination the volume, and releases the old one.
//! 4. A destination without a holder is released, and a holder that has exited or failed is removed.
//! 5. The volumes that services connect move one after another. All are checked before the first.

use super::path_of;
use crate::core::stacks::Request;
use crate::core::{ManagedService, Services, Timestamp, constraints};
use crate::spec::{INCOMING, PathId, split_volume_path};
use crate::stacks::{Cause, RevisionState};

/// Why a volume is not copied or attached.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error(
        "no volume of that name is attached: none was created yet, its machine was declared gone, or `mesos volumes` lists it as detached"
    )]
    NoVolume,
    #[error("the volume is already on that machine")]
    SameHost,
    #[error("the constraints of {0} exclude that machine; first deploy it with constraints that allow both")]
    Excluded(PathId),
    #[error("{0} is replacing the volume; wait for it, or remove it")]
    InProgress(PathId),
    #[error("{0} mounts the volume; stop it first, with `mesos scale {0} 0`")]
    InUse(PathId),
    #[error("the volume is reserved for a role that {0} does not use")]
    OtherRole(PathId),
    #[error("the copy has been interrupted, so the volume is unchanged")]
    Interrupted,
}

impl Services {
    /// Returns the holder of the volume's destination.
    pub(super) fn replacing(&self, group: &PathId, name: &str) -> Option<(&PathId, &ManagedService)> {
        self.mounting(group, &format!("{name}{INCOMING}")).next()
    }

    /// Checks an import, or a move to `host`. Returns the volume's size in MB, if it exists.
    pub(crate) fn check_move(
        &self,
        group: &PathId,
        name: &str,
        host: Option<&str>,
    ) -> Result<Option<u64>, VolumeError> {
        let volume = self.named_volumes.attached.get(&path_of(group, name));
        if let Some((id, _)) = self.replacing(group, name) {
            return Err(VolumeError::InProgress(id.clone()));
        } else if host.is_some() && Some(volume.ok_or(VolumeError::NoVolume)?.host.as_str()) == host {
            return Err(VolumeError::SameHost);
        }
        for (id, managed) in self.mounting(group, name).filter(|(_, it)| !it.latest_spec().is_volume_holder())
        {
            let mut constraints = managed.latest_spec().template.constraints.iter();
            if managed.may_run() {
                return Err(VolumeError::InUse(id.clone()));
            } else if host.is_some_and(|host| constraints.any(|it| constraints::excludes_host(it, host))) {
                return Err(VolumeError::Excluded(id.clone()));
            }
        }
        Ok(volume.map(|it| it.size))
    }

    /// Checks that the volumes which have to be on one machine with `name` can follow it to `host`. Returns their paths.
    pub(crate) fn check_followers(
        &self,
        group: &PathId,
        name: &str,
        host: &str,
    ) -> Result<Vec<String>, VolumeError> {
        let own = path_of(group, name);
        let mut followers = Vec::new();
        for path in self.volume_group(&own).paths {
            let is_elsewhere =
                self.named_volumes.attached.get(&path).is_some_and(|volume| volume.host != host);
            let follows = is_elsewhere && path != own && !path.ends_with(INCOMING);
            if follows && let Some((group, name)) = split_volume_path(&path) {
                self.check_move(&group, name, Some(host))?;
                followers.push(path);
            }
        }
        Ok(followers)
    }

    /// Rule 3. The client calls it once the holder's task `task_id` has a complete copy. Another task may have another destination.
    pub(crate) fn commit_move(
        &mut self,
        group: &PathId,
        name: &str,
        task_id: &str,
        now: Timestamp,
    ) -> Result<(), VolumeError> {
        let (path, incoming) = (path_of(group, name), path_of(group, &format!("{name}{INCOMING}")));
        let mut holders = self.replacing(group, name).into_iter().flat_map(|(_, it)| it.instances.values());
        holders.find(|it| it.is_running() && it.task_id() == task_id).ok_or(VolumeError::Interrupted)?;
        let copy = self.named_volumes.attached.remove(&incoming).ok_or(VolumeError::Interrupted)?;
        self.replace_with_copy(path, copy, now);
        Ok(())
    }

    /// Rule 4.
    pub(crate) fn clean_up_copies(&mut self, now: Timestamp) {
        let has_ended = |id| {
            self.stacks.get(id).is_some_and(|it| {
                matches!(it.latest().state, RevisionState::Good | RevisionState::Failed(..))
            })
        };
        let holders =
            self.all.iter().filter(|(_, it)| it.latest_spec().is_volume_holder() && !it.is_being_deleted);
        for id in Vec::from_iter(holders.map(|(id, _)| id).filter(|id| has_ended(*id)).cloned()) {
            let request =
                Request { services: [(id.clone(), None)].into(), cause: Cause::Remove, ..Request::default() };
            if let Err(error) = self.update(&request, id.as_str(), now) {
                tracing::warn!(service = %id, %error, "cannot remove the holder of a volume");
            }
        }
        self.delete_unfinished_copies(now);
    }
}
