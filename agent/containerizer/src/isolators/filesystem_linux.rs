//! `filesystem/linux`: gives each container its own mount namespace. Volumes are bind-mounted instead of
//! symlinked, so they can be read-only and are also visible in containers with an image.

use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use mesos_api::process_options::ProcessOptions;
use mesos_api::resources::Resources;
use mesos_api::v1::volume::{self, Mode, source};
use mesos_api::v1::{ContainerId, ContainerInfo, Resource, Secret, Volume};
use mesos_checkpoint::Layout;
use rustix::fs::{AtFlags, Gid, OFlags, ResolveFlags, Uid, chmodat, chownat, mkdirat, openat2};
use rustix::io::Errno;

use super::inherited::Inherited;
use crate::host::paths::open_path;
use crate::host::permissions::Permissions;
use crate::host::user_namespace::is_rootless;
use crate::host::users::groups_of;
use crate::plan::{
    Access, Account, ContainerConfig, FileId, IsolationFeature, Isolator, IsolatorError, Mount, Namespace,
    Preparation, ResourceLimits,
};
use crate::sandbox::volume_owner::admit_writer;
use crate::sandbox::{SandboxError, make_sandbox, owner_of};

const TMP: &str = "/tmp";
/// The name of [`ProcessOptions::private_tmp`] in the sandbox. The suffix keeps the agent from serving its files.
const PRIVATE_TMP: &str = ".tmp.mesos-private";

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
    /// The persistent volumes of each container, which its nested containers can name by a `sandbox_path`.
    pub(super) persistent: Arc<Inherited<Vec<PersistentVolume>>>,
}

#[derive(Clone)]
pub(super) struct PersistentVolume {
    /// The volume's directory on the host.
    pub(super) source: PathBuf,
    container_path: String,
    read_only: bool,
    is_shared: bool,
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
    #[error(
        "`{0}` does not exist, and the container has no image; a relative path is created in the sandbox"
    )]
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
            return if has_image || !is_missing_for_user(config, path)? {
                Ok(requested(path.to_owned(), None))
            } else if config.has_portable_mounts() && path.components().all(|it| it != Component::ParentDir) {
                Ok(Mount { needs_mirror: true, ..requested(path.to_owned(), None) })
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

    /// Returns the parent's persistent volume that `volume` names, if the parent has it as a symlink. Without root, an
    /// executor may have no mount namespace. The symlink is not followed, because tasks can replace it.
    pub(super) fn linked_volume(
        &self,
        config: &ContainerConfig,
        volume: &Volume,
    ) -> Option<PersistentVolume> {
        let named = volume.source.as_ref()?.sandbox_path.as_ref()?;
        if !is_rootless() || named.r#type() != source::sandbox_path::Type::Parent {
            return None;
        }
        let found = self
            .persistent
            .of_ancestor(&config.id)?
            .into_iter()
            .find(|it| it.container_path == named.path)?;
        config.sandbox.ancestors().nth(2)?.join(&named.path).is_symlink().then_some(found)
    }

    fn persistent_mount(
        &self,
        config: &ContainerConfig,
        volume: PersistentVolume,
    ) -> Result<Mount, VolumeError> {
        let PersistentVolume { source, container_path, read_only, .. } = volume;
        let file = FileId::at(&source)
            .map_err(|error| VolumeError::PersistentVolume { path: source.clone(), source: error })?;
        Ok(Mount {
            source,
            access: Access::Allowed(file),
            read_only,
            ..self.mount_at(config, &container_path)?
        })
    }

    fn volume(
        &self,
        config: &ContainerConfig,
        volume: &Volume,
        options: &ProcessOptions,
    ) -> Result<Mount, VolumeError> {
        if let Some(mut linked) = self.linked_volume(config, volume) {
            linked.container_path.clone_from(&volume.container_path);
            linked.read_only |= volume.mode() == Mode::Ro;
            return self.persistent_mount(config, linked);
        }
        let on_host = |path: &str| self.host_path(config, volume, path);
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
        let mount = Mount { source, access, read_only, ..self.mount_at(config, &volume.container_path)? };
        if access == Access::Agent {
            return self.resolve_persistent(config, mount, options, &volume.container_path);
        }
        Ok(mount)
    }

    fn persistent_volumes(&self, resources: &[Resource]) -> Vec<PersistentVolume> {
        let resources = Resources::from_checked(resources);
        let volumes = resources.iter().filter_map(|entry| {
            let volume = entry.disk()?.volume.as_ref()?;
            Some(PersistentVolume {
                source: self.layout.volume(entry)?,
                container_path: volume.container_path.clone(),
                read_only: volume.mode() == Mode::Ro,
                is_shared: entry.is_shared(),
            })
        });
        volumes.collect()
    }

    /// Redirects a source in a sandbox to the persistent volume at that path, if any. With an image, the launcher sees
    /// the host's view of the sandbox, in which a persistent volume is only an empty mount point. Also admits the
    /// writers of a task group, with or without an image.
    fn resolve_persistent(
        &self,
        config: &ContainerConfig,
        mount: Mount,
        options: &ProcessOptions,
        container_path: &str,
    ) -> Result<Mount, VolumeError> {
        let (sandbox, volumes) = match config.sandbox.ancestors().nth(2) {
            Some(parent) if !mount.source.starts_with(&config.sandbox) => {
                (parent, self.persistent.of_ancestor(&config.id).unwrap_or_default())
            }
            _ => (config.sandbox.as_path(), self.persistent_volumes(&config.resources)),
        };
        let containing = volumes
            .iter()
            .filter_map(|it| Some((it, mount.source.strip_prefix(sandbox.join(&it.container_path)).ok()?)));
        let Some((volume, below)) = containing.min_by_key(|(_, below)| below.iter().count()) else {
            return Ok(mount);
        };
        let source = volume.source.join(below);
        let owner =
            owner_of(config)?.map(|it| (Uid::from_raw(it.uid.as_raw()), Gid::from_raw(it.gid.as_raw())));
        let read_only = mount.read_only || volume.read_only;
        let is_of_parent = sandbox != config.sandbox;
        let has_image = has_image(config.container.as_ref());
        let is_named = options.has_named_volumes && volume.is_shared && !is_of_parent;
        let is_direct = has_image || is_named;
        let is_seeded = is_named && !volume.read_only && options.seeded_volumes.contains(container_path);
        if !is_direct && (!is_of_parent || source != volume.source) {
            return Ok(mount);
        }
        let identify = || -> io::Result<FileId> {
            if is_direct && !volume.read_only {
                create_dirs_beneath(&volume.source, &source, owner, false)?;
            }
            // A container's own volumes are given to its user when they are attached.
            if let Some((uid, gid)) = owner.filter(|_| is_of_parent && !read_only && source == volume.source)
            {
                let (uid, gid) = (uid.as_raw(), gid.as_raw());
                let groups = config.account.as_ref().map(Account::host_groups).unwrap_or_default();
                let executor = fs::metadata(config.outermost_sandbox())?.uid();
                // The supplementary groups of a host user are not known here, so that user may still have access.
                if !admit_writer(&volume.source, (uid, gid), &groups, executor)? && has_image {
                    return Err(io::Error::other(format!(
                        "it belongs to user {}, so user {uid} could not write to it; mount it read-only in the containers \
                         that do not write, give the others the same `user`, and `chown -R` that directory on the agent to that user",
                        fs::metadata(&volume.source)?.uid()
                    )));
                }
            }
            FileId::of(open_path(&source, &volume.source)?)
        };
        let file = identify()
            .map_err(|error| VolumeError::PersistentVolume { path: source.clone(), source: error })?;
        Ok(if is_direct {
            let source_volume = Some(volume.source.clone());
            Mount { source, source_volume, access: Access::Allowed(file), read_only, is_seeded, ..mount }
        } else {
            mount
        })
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

    /// Resolves a `host_path`, and decides whose permissions open it. A relative path is relative to the sandbox.
    fn host_path(
        &self,
        config: &ContainerConfig,
        volume: &Volume,
        path: &str,
    ) -> Result<(PathBuf, Access), VolumeError> {
        let source = Path::new(path);
        if !source.is_absolute() {
            return Ok((sandbox_subdirectory(config, &config.sandbox, path)?, Access::Agent));
        }
        let leads_up = source.components().any(|part| part == Component::ParentDir);
        let allowed =
            self.may_create.iter().find(|allowed| allowed.is_absolute() && source.starts_with(allowed));
        if !leads_up && let Some(allowed) = allowed {
            create_host_path(config, allowed, source)?;
        }
        let access = self.access(volume, source);
        if access == Access::User && is_missing_for_user(config, source)? {
            return Err(VolumeError::NoHostPath(source.to_owned()));
        }
        Ok((source.to_owned(), access))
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

/// Returns the permissions of the container's user, or `None` if that is the agent's user.
fn permissions_of(config: &ContainerConfig) -> Result<Option<Permissions>, SandboxError> {
    let Some(user) = owner_of(config)? else { return Ok(None) };
    let groups = match &config.account {
        Some(account) => account.host_groups().into_iter().map(Into::into).collect(),
        None => groups_of(&user)?,
    };
    Ok(Some(Permissions { uid: user.uid, gid: user.gid, groups }))
}

/// Returns whether the container's user finds that a path does not exist. If the user may not look, the launcher reports that.
fn is_missing_for_user(config: &ContainerConfig, path: &Path) -> Result<bool, VolumeError> {
    let found = match permissions_of(config)? {
        Some(user) => user.apply(|| fs::metadata(path)),
        None => fs::metadata(path),
    };
    Ok(found.is_err_and(|error| error.kind() != io::ErrorKind::PermissionDenied))
}

/// Creates a missing directory below `allowed`, in which the operator lets root do so. Where root is denied, as on NFS, the
/// container's user creates it.
fn create_host_path(config: &ContainerConfig, allowed: &Path, path: &Path) -> Result<(), VolumeError> {
    let create = || {
        if !path.exists() {
            fs::create_dir_all(allowed)?;
            create_dirs_beneath(allowed, path, None, false)?;
        }
        io::Result::Ok(())
    };
    let created = match (create(), permissions_of(config)?) {
        (Err(error), Some(user)) if error.kind() == io::ErrorKind::PermissionDenied => user.apply(create),
        (created, _) => created,
    };
    created.map_err(|source| VolumeError::CreateHostPath { path: path.to_owned(), source })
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
    // The images of a task group have different users, and any of them can start first. The executor's sandbox keeps
    // the host's users out.
    let is_shared = config.account.is_some() && sandbox != config.sandbox;
    match create_dirs_beneath(config.outermost_sandbox(), &found, owner, is_shared) {
        Ok(()) => Ok(found),
        Err(Errno::LOOP) => Err(VolumeError::Symlink(path.into())),
        Err(source) => Err(VolumeError::CreateSandboxPath { path: path.into(), source }),
    }
}

/// Creates the missing directories of `path`. Never follows symlinks under `base`, because tasks can modify
/// it. With `is_shared`, all users can write to the new directories.
pub(crate) fn create_dirs_beneath(
    base: &Path,
    path: &Path,
    owner: Option<(Uid, Gid)>,
    is_shared: bool,
) -> Result<(), Errno> {
    let mut reached = base.to_owned();
    let mut at = open_path(base, base)?;
    for part in path.strip_prefix(base).map_err(|_| Errno::XDEV)? {
        let is_new = match mkdirat(&at, part, rustix::fs::Mode::from_raw_mode(0o755)) {
            Err(Errno::EXIST) => false,
            made => made.map(|()| true)?,
        };
        reached.push(part);
        at = open_path(&reached, base)?;
        if is_new && is_shared {
            chmodat(&at, ".", rustix::fs::Mode::from_raw_mode(0o777), AtFlags::empty())?;
        }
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

    fn resume(&self, config: &ContainerConfig) {
        self.persistent.insert(&config.id, self.persistent_volumes(&config.resources));
    }

    fn update(
        &self,
        container: &ContainerId,
        resources: &[Resource],
        _: ResourceLimits,
    ) -> Result<(), IsolatorError> {
        self.persistent.insert(container, self.persistent_volumes(resources));
        Ok(())
    }

    fn cleanup(&self, container: &ContainerId) -> Result<(), IsolatorError> {
        self.persistent.forget(container);
        Ok(())
    }

    fn prepare(&self, config: &ContainerConfig) -> Result<Preparation, IsolatorError> {
        self.resume(config);
        let is_inner = config.id.parent.is_some();
        if is_inner && config.container.is_none() {
            return Ok(Preparation { joins: true, ..Preparation::default() });
        }
        let mut mounts = Vec::new();
        let mut add = || -> Result<(), VolumeError> {
            let options = config.options();
            // A second mount in the sandbox would bypass a read-only mount.
            let persistent = self.persistent_volumes(&config.resources).into_iter();
            for volume in persistent.filter(|it| !(it.is_shared && options.has_named_volumes)) {
                mounts.push(self.persistent_mount(config, volume)?);
            }
            let volumes = config.container.iter().flat_map(|container| &container.volumes);
            // `volume/secret` and `docker/runtime` mount secret and image volumes.
            for volume in volumes.filter(|volume| secret_in(volume).is_none() && volume.image.is_none()) {
                let mount = self.volume(config, volume, &options);
                mounts.push(mount.map_err(|error| VolumeError::At {
                    container_path: volume.container_path.clone(),
                    source: Box::new(error),
                })?);
            }
            if options.private_tmp && !has_image(config.container.as_ref()) {
                let is_needed = config.sandbox.starts_with(TMP)
                    || Path::new(config.command.value()).starts_with(TMP)
                    || mounts.iter().any(|mount| mount.target.starts_with(TMP));
                if !is_needed && Path::new(TMP).is_dir() {
                    mounts
                        .push(Mount::bind(sandbox_subdirectory(config, &config.sandbox, PRIVATE_TMP)?, TMP));
                }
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
