//! `filesystem/linux`: gives each container its own mount namespace. Volumes are bind-mounted instead of
//! symlinked, so they can be read-only and are also visible in containers with an image.

use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use mesos_api::resources::Resources;
use mesos_api::v1::volume::{Mode, source};
use mesos_api::v1::{ContainerInfo, Secret, Volume, volume};
use mesos_checkpoint::Layout;
use rustix::fs::{AtFlags, Gid, OFlags, ResolveFlags, Uid, chownat, mkdirat, openat2};
use rustix::io::Errno;

use super::{Isolator, IsolatorError};
use crate::ContainerConfig;
use crate::launch::{
    Access, FileId, IsolationFeature, Mount, Namespace, Preparation, SandboxError, make_sandbox, open_path,
    owner_of,
};

#[derive(Clone)]
pub(super) struct FilesystemLinux {
    pub(super) layout: Layout,
    /// The sandbox's path inside containers with an image.
    pub(super) sandbox_directory: PathBuf,
    /// Missing host directories are created if they are under one of these paths.
    pub(super) may_create: Vec<PathBuf>,
    /// Paths under these directories are mounted even if the container's user cannot access them.
    pub(super) allowed: Vec<PathBuf>,
    /// The operator's volumes from `--default_container_info`.
    pub(super) default_volumes: Vec<Volume>,
}

/// A volume cannot be mounted.
#[derive(Debug, thiserror::Error)]
pub(super) enum VolumeError {
    #[error("the volume at `{container_path}`")]
    At { container_path: String, source: Box<VolumeError> },
    #[error("it must have either a `host_path` or a `source`")]
    AmbiguousSource,
    #[error("`{0}` is not set")]
    MissingField(&'static str),
    #[error("volumes of the type {} are not supported", .0.as_str_name())]
    UnsupportedType(source::Type),
    #[error("`{0}` does not exist, and the container has no image")]
    NoMountPoint(PathBuf),
    #[error("there is no `{0}` on this machine")]
    NoHostPath(PathBuf),
    #[error("only a nested container has a parent")]
    NoParent,
    #[error("`{0}` escapes the sandbox")]
    OutsideSandbox(PathBuf),
    #[error("`{0}` has a symbolic link, which could point outside the sandbox")]
    Symlink(PathBuf),
    #[error("cannot create `{path}`")]
    CreateHostPath { path: PathBuf, source: io::Error },
    #[error("cannot use `{path}` in the sandbox")]
    CreateSandboxPath { path: PathBuf, source: Errno },
    #[error("`{path}`")]
    PersistentVolume { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Sandbox(#[from] SandboxError),
}

impl FilesystemLinux {
    /// Returns a mount whose target is a requested `container_path`. The caller sets the source.
    pub(super) fn mount_at(&self, config: &ContainerConfig, path: &str) -> Result<Mount, VolumeError> {
        let requested = |target, inside| Mount { target, inside, is_requested: true, ..Mount::default() };
        let has_image = has_image(config.container.as_ref());
        let path = Path::new(path);
        if path.is_absolute() {
            return if has_image || path.exists() {
                Ok(requested(path.to_owned(), None))
            } else {
                Err(VolumeError::NoMountPoint(path.to_owned()))
            };
        }
        let sandbox = if has_image { &self.sandbox_directory } else { &config.sandbox };
        let is_below = path.components().all(|part| matches!(part, Component::Normal(_)));
        if !is_below || path.as_os_str().is_empty() {
            return Err(VolumeError::OutsideSandbox(path.to_owned()));
        }
        Ok(requested(sandbox.join(path), Some(sandbox.clone())))
    }

    fn volume(&self, config: &ContainerConfig, volume: &Volume) -> Result<Mount, VolumeError> {
        let on_host = |path: &str| -> Result<_, VolumeError> {
            let source = self.host_path(config, path)?;
            let access =
                if Path::new(path).is_absolute() { self.access(volume, &source) } else { Access::Agent };
            Ok((source, access))
        };
        let (source, access) = match (&volume.host_path, &volume.source) {
            (Some(path), None) => on_host(path)?,
            (None, Some(source)) => match source.r#type() {
                source::Type::HostPath => {
                    on_host(&source.host_path.as_ref().ok_or(VolumeError::MissingField("host_path"))?.path)?
                }
                source::Type::SandboxPath => {
                    let path =
                        source.sandbox_path.as_ref().ok_or(VolumeError::MissingField("sandbox_path"))?;
                    (self.sandbox_path(config, path)?, Access::Agent)
                }
                kind => return Err(VolumeError::UnsupportedType(kind)),
            },
            _ => return Err(VolumeError::AmbiguousSource),
        };
        let read_only = volume.mode() == Mode::Ro;
        Ok(Mount { source, access, read_only, ..self.mount_at(config, &volume.container_path)? })
    }

    /// Decides whose permissions are used to open an absolute host path. The operator's allowance does not
    /// cover a symlink or `..` that escapes the allowed directory.
    fn access(&self, volume: &Volume, path: &Path) -> Access {
        let beneath = |allowed: &PathBuf| {
            let below =
                Path::new(".").join(path.strip_prefix(allowed).ok().filter(|_| allowed.is_absolute())?);
            if path == allowed {
                return FileId::at(path).ok();
            }
            let (flags, resolve) = (OFlags::PATH | OFlags::CLOEXEC, ResolveFlags::BENEATH);
            let base = open_path(allowed, allowed).ok()?;
            FileId::of(openat2(base, below, flags, rustix::fs::Mode::empty(), resolve).ok()?).ok()
        };
        let file = match self.default_volumes.contains(volume) {
            true => FileId::at(path).ok(),
            false => self.allowed.iter().chain(&self.may_create).find_map(beneath),
        };
        file.map_or(Access::User, Access::Allowed)
    }

    /// Resolves a `host_path`. A relative path is relative to the sandbox.
    fn host_path(&self, config: &ContainerConfig, path: &str) -> Result<PathBuf, VolumeError> {
        let found = Path::new(path);
        if found.is_absolute() {
            let leads_up = found.components().any(|part| part == Component::ParentDir);
            let allowed = self.may_create.iter().find(|it| it.is_absolute() && found.starts_with(it));
            if let Some(allowed) = allowed.filter(|_| !leads_up && !found.exists()) {
                let made =
                    fs::create_dir_all(allowed).and_then(|()| Ok(create_dirs_beneath(allowed, found, None)?));
                made.map_err(|source| VolumeError::CreateHostPath { path: path.into(), source })?;
            }
            return if found.exists() {
                Ok(found.to_owned())
            } else {
                Err(VolumeError::NoHostPath(path.into()))
            };
        }
        sandbox_subdirectory(config, &config.sandbox, path)
    }

    pub(super) fn sandbox_path(
        &self,
        config: &ContainerConfig,
        it: &source::SandboxPath,
    ) -> Result<PathBuf, VolumeError> {
        let sandbox = match it.r#type() {
            source::sandbox_path::Type::Parent => {
                // `…/containers/ID` is inside the parent container's sandbox.
                let outer = config.id.parent.as_ref().and(config.sandbox.ancestors().nth(2));
                outer.ok_or(VolumeError::NoParent)?
            }
            _ => &config.sandbox,
        };
        sandbox_subdirectory(config, sandbox, &it.path)
    }
}

/// Resolves a directory in a sandbox. Missing directories are created and owned by the container's user.
fn sandbox_subdirectory(
    config: &ContainerConfig,
    sandbox: &Path,
    path: &str,
) -> Result<PathBuf, VolumeError> {
    let owner = owner_of(config)?;
    make_sandbox(config, owner.as_ref())?;
    let below = Path::new(path.trim_start_matches('/'));
    if below.components().any(|part| part == Component::ParentDir) {
        return Err(VolumeError::OutsideSandbox(path.into()));
    }
    let found = sandbox.join(below);
    let owner = owner.map(|it| (Uid::from_raw(it.uid.as_raw()), Gid::from_raw(it.gid.as_raw())));
    match create_dirs_beneath(config.outermost_sandbox(), &found, owner) {
        Ok(()) => Ok(found),
        Err(Errno::LOOP) => Err(VolumeError::Symlink(path.into())),
        Err(source) => Err(VolumeError::CreateSandboxPath { path: path.into(), source }),
    }
}

/// Creates the missing directories of `path`. Never follows symlinks under `base`, because tasks can modify
/// it.
fn create_dirs_beneath(base: &Path, path: &Path, owner: Option<(Uid, Gid)>) -> Result<(), Errno> {
    let mut reached = base.to_owned();
    let mut at = open_path(base, base)?;
    for part in path.strip_prefix(base).map_err(|_| Errno::XDEV)? {
        let is_new = match mkdirat(&at, part, rustix::fs::Mode::from_raw_mode(0o755)) {
            Err(Errno::EXIST) => false,
            made => made.map(|()| true)?,
        };
        reached.push(part);
        at = open_path(&reached, base)?;
        if let Some((uid, gid)) = owner.filter(|_| is_new) {
            // Fails if the directory has been replaced by a file.
            chownat(&at, ".", Some(uid), Some(gid), AtFlags::empty())?;
        }
    }
    Ok(())
}

/// Returns the secret of a secret volume.
pub(crate) fn secret_in(volume: &Volume) -> Option<&Secret> {
    let source = volume.source.as_ref()?;
    source.secret.as_ref().filter(|_| source.r#type() == volume::source::Type::Secret)
}

pub(super) fn has_image(container: Option<&ContainerInfo>) -> bool {
    container.and_then(|it| it.mesos.as_ref()).is_some_and(|mesos| mesos.image.is_some())
}

impl Isolator for FilesystemLinux {
    fn name(&self) -> &'static str {
        "filesystem/linux"
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        let is_inner = config.id.parent.is_some();
        if is_inner && config.container.is_none() {
            return Ok(Preparation { joins: true, ..Preparation::default() });
        }
        let mut mounts = Vec::new();
        let mut add = || -> Result<(), VolumeError> {
            for entry in Resources::from_checked(&config.resources).iter() {
                let mounted = entry.disk().and_then(|disk| disk.volume.as_ref());
                let (Some(source), Some(mounted)) = (self.layout.volume(entry), mounted) else { continue };
                let volume = FileId::at(&source)
                    .map_err(|error| VolumeError::PersistentVolume { path: source.clone(), source: error })?;
                let (place, access) =
                    (self.mount_at(config, &mounted.container_path)?, Access::Allowed(volume));
                let read_only = mounted.mode() == volume::Mode::Ro;
                mounts.push(Mount { source, access, read_only, ..place });
            }
            let volumes = config.container.iter().flat_map(|container| &container.volumes);
            // `volume/secret` and `docker/runtime` mount secret and image volumes.
            for volume in volumes.filter(|volume| secret_in(volume).is_none() && volume.image.is_none()) {
                let mount = self.volume(config, volume);
                mounts.push(mount.map_err(|error| VolumeError::At {
                    container_path: volume.container_path.clone(),
                    source: Box::new(error),
                })?);
            }
            Ok(())
        };
        add().map_err(|why| IsolatorError {
            isolator: "filesystem/linux",
            what: "mount a volume".to_owned(),
            source: io::Error::other(why),
        })?;
        Ok(Preparation {
            grants: vec![IsolationFeature::Volumes],
            joins: is_inner,
            namespaces: vec![Namespace::Mount],
            mounts,
            ..Preparation::default()
        })
    }
}
