//! Refuses the specs that could never mount their named volumes.

use std::collections::{BTreeMap, BTreeSet};

use super::{NamedVolume, VolumeError, digest, path_of};
use crate::core::{Services, constraints};
use crate::spec::{Invalid, PathId, ServiceSpec, VolumeMount, cannot_resize, split_volume_path};

/// The maximum number of named volumes below a top-level group. All volumes are in one store entry.
const VOLUMES_MAX: usize = 1_000;

fn refusal(why: impl Into<String>) -> Invalid {
    Invalid::value("/template/volumes", why.into())
}

impl Services {
    /// Checks the specs that a request changes.
    pub(in crate::core) fn check_named_volumes(
        &self,
        services: &BTreeMap<PathId, Option<ServiceSpec>>,
    ) -> Result<(), Invalid> {
        let mut new_paths: BTreeMap<PathId, BTreeSet<String>> = BTreeMap::new();
        for (id, service) in services {
            let Some(service) = service else { continue };
            let mut existing = BTreeMap::new();
            for (target, mount) in &service.template.volumes {
                self.check_mount(id, service, target, mount)?;
                let path = mount.path(id);
                if let Some(volume) = self.named_volumes.attached.get(&path) {
                    self.check_existing(id, service, target, volume)?;
                    existing.insert(path, volume);
                } else if !mount.is_external() {
                    new_paths.entry(id.first(1).unwrap_or_else(PathId::root)).or_default().insert(path);
                }
            }
            check_one_machine(id, &existing)?;
        }
        for (group, added) in new_paths {
            let prefix = path_of(&group, "");
            let from = self.named_volumes.attached.range(prefix.clone()..);
            let n_existing = from.take_while(|(path, _)| path.starts_with(&prefix)).count();
            if n_existing + added.len() > VOLUMES_MAX {
                return Err(refusal(format!("{group} can have {VOLUMES_MAX} named volumes; destroy some")));
            }
        }
        Ok(())
    }

    fn check_mount(
        &self,
        id: &PathId,
        service: &ServiceSpec,
        target: &str,
        mount: &VolumeMount,
    ) -> Result<(), Invalid> {
        let is_alone = service.instances <= 1 && !service.mode.is_global();
        if mount.anonymous && (!is_alone || service.template.has_persistent_volumes()) {
            return Err(refusal(format!(
                "{id} has an anonymous volume at {target}, which only a single instance without other persistent volumes can have; mount a volume or a tmpfs there"
            )));
        }
        let path = mount.path(id);
        let starts = service.instances > 0 && !service.is_volume_holder();
        if starts
            && let Some((holder, _)) =
                split_volume_path(&path).and_then(|(group, name)| self.replacing(&group, name))
        {
            return Err(refusal(VolumeError::InProgress(holder.clone()).to_string()));
        }
        // A service can still be stopped or rolled back after the volume is lost.
        let has_mounted_it = self.all.get(id).is_some_and(|managed| managed.mounts(id, &path));
        if mount.is_external() && !has_mounted_it && !self.named_volumes.attached.contains_key(&path) {
            return Err(refusal(format!(
                "there is no volume {path}; `mesos volumes` lists those that exist"
            )));
        }
        Ok(())
    }

    /// Checks the mount at `target`, whose `volume` exists.
    fn check_existing(
        &self,
        id: &PathId,
        service: &ServiceSpec,
        target: &str,
        volume: &NamedVolume,
    ) -> Result<(), Invalid> {
        let mount = &service.template.volumes[target];
        let path = mount.path(id);
        let why = if service.role() != Some(volume.role.as_str()) {
            format!("{path} is reserved for the role {}, which {id} does not have", volume.role)
        } else if mount.size.is_some_and(|size| size > volume.size) {
            format!("the volume has {} MB, and {}", volume.size, cannot_resize(&path, &volume.host))
        } else if self.has_new_seed(id, service, target, volume) {
            format!(
                "the local files for {target} have changed since they filled {path}, where {id} writes. To deploy the local files, mount them with `:ro`, or destroy that volume; to keep the volume's, empty the local directory"
            )
        } else if self.newly_excludes(id, service, &volume.host) {
            format!(
                "the constraints of {id} exclude {}, and {path} cannot move from there; allow that agent, or mount another volume",
                volume.host
            )
        } else {
            return Ok(());
        };
        Err(refusal(why))
    }

    fn versions_in_use(&self, id: &PathId) -> impl Iterator<Item = &ServiceSpec> {
        self.all.get(id).into_iter().flat_map(|managed| managed.versions.values()).map(|spec| &**spec)
    }

    /// Returns whether `service` ships other files to `target` than have filled `volume`. Its earlier files pass, so no rollback is
    /// refused.
    fn has_new_seed(&self, id: &PathId, service: &ServiceSpec, target: &str, volume: &NamedVolume) -> bool {
        let Some(files) = service.template.files.get(target) else { return false };
        volume.seed.as_ref().is_some_and(|seed| *seed != digest(Some(files)))
            && !self.versions_in_use(id).any(|earlier| earlier.template.files.get(target) == Some(files))
    }

    /// Returns whether `service` adds a constraint against `host`. Earlier constraints pass, so no rollback is refused.
    fn newly_excludes(&self, id: &PathId, service: &ServiceSpec, host: &str) -> bool {
        service.template.constraints.iter().any(|constraint| {
            constraints::excludes_host(constraint, host)
                && !self.versions_in_use(id).any(|earlier| earlier.template.constraints.contains(constraint))
        })
    }
}

/// Checks that the `volumes` of the service `id`, by path, are on one agent.
fn check_one_machine(id: &PathId, volumes: &BTreeMap<String, &NamedVolume>) -> Result<(), Invalid> {
    let Some((first_path, first)) = volumes.first_key_value() else { return Ok(()) };
    let Some((path, other)) = volumes.iter().find(|(_, volume)| volume.agent_id != first.agent_id) else {
        return Ok(());
    };
    Err(refusal(format!(
        "{id} cannot mount volumes of two agents: {first_path} is on {0}, and {path} on {1}. `mesos volumes move {first_path} {1}` brings them together",
        first.host, other.host
    )))
}
