//! Attaches persistent volumes to sandboxes: as bind mounts if the container has its own mount namespace,
//! otherwise as symlinks.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use mesos_api::resources::{Entry, Resources};
use mesos_api::v1::Resource;
use mesos_checkpoint::Write;
use nix::libc;
use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::{
    AtFlags, CWD, Mode, OFlags, ResolveFlags, XattrFlags, fsetxattr, fstat, lgetxattr, lsetxattr, mkdirat,
    open, openat, openat2, statat, unlinkat,
};
use rustix::mount::{MoveMountFlags, OpenTreeFlags, UnmountFlags, move_mount, open_tree, unmount};

use super::settings::ContainerizerSettings;
use crate::host::namespaces::shares_mounts_with_agent;
use crate::host::own_program;
use crate::host::paths::{create_in_sandbox, path_of};
use crate::host::users::numeric_user;
use crate::isolators::gids;
use crate::plan::{ContainerConfig, FileId, ImageSemantics};
use crate::sandbox::volume_owner::is_unclaimed;
use crate::sandbox::{SandboxError, chown_to, failed, make_private, open_sandbox, owner_of};

const DIRECTORY: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
/// The sandbox's user controls its symlinks, which could point anywhere.
const INSIDE: ResolveFlags = ResolveFlags::BENEATH.union(ResolveFlags::NO_SYMLINKS);
/// The extended attribute that marks a volume's mount point or symlink. Setting it takes `CAP_SYS_ADMIN`, which root in an
/// image lacks.
const VOLUME_XATTR: &str = "trusted.mesos.volume";

/// How volumes are attached to a container.
pub(crate) enum AttachMethod {
    /// The launcher mounts them according to the plan.
    Plan,
    Links,
    /// The container is running. Mount them in the mount namespace of this process.
    MountsOf(u32),
}

impl AttachMethod {
    /// Returns the method for a running container, given one of its processes that is inside its namespaces.
    pub(crate) fn of_running(pid: u32) -> AttachMethod {
        // A shared mount namespace means that an agent without `filesystem/linux` launched the container. A
        // mount on the host would persist, and removing the sandbox would delete the volume's data.
        if shares_mounts_with_agent(pid) { AttachMethod::Links } else { AttachMethod::MountsOf(pid) }
    }
}

/// Attaches the volumes in `resources` to a container and chowns the unclaimed ones to its user. `before` has the
/// previous resources of a running container. Its processes could redirect subdirectories of the sandbox, so only
/// single-component paths are used.
pub(crate) fn attach_volumes(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    resources: &[Resource],
    method: &AttachMethod,
    before: Option<&[Resource]>,
) -> Result<(), SandboxError> {
    let runs = before.is_some();
    let in_use = Resources::from_checked(before.unwrap_or_default());
    let in_use: Vec<_> = in_use.iter().filter_map(|it| settings.layout.volume(it)).collect();
    let of_launch = Resources::from_checked(&config.resources);
    let of_launch: Vec<_> = of_launch.iter().filter_map(|it| settings.layout.volume(it)).collect();
    let has_named_volumes = config.options().has_named_volumes;
    let mut mounted_at = BTreeSet::new();
    for volume in Resources::from_checked(resources).iter() {
        let (Some(target), Some(mounted)) =
            (settings.layout.volume(volume), volume.disk().and_then(|disk| disk.volume.as_ref()))
        else {
            continue;
        };
        let found = fs::metadata(&target).map_err(failed(format!("the volume `{}`", target.display())))?;
        let root = config.root_id();
        if root != 0 && found.uid() == 0 {
            // A new volume belongs to the host's root, which has no ID in the container.
            chown_to(&target, Some(&numeric_user(root, root)))?;
        }
        // A running database may have given its volume to another user, and must still be able to write to it.
        let mut owner = owner_of(config)?.filter(|_| !in_use.contains(&target));
        let is_named = has_named_volumes && volume.is_shared();
        // The services of a stack start in any order. Root and readers must not take the volume from its writer.
        owner = owner.filter(|it| {
            !is_named || (it.uid.as_raw() != root && writes_to(config, &mounted.container_path))
        });
        // Apache Mesos chowns the volume at every launch.
        if let Some(user) = owner.as_ref().filter(|_| settings.image_semantics == ImageSemantics::Docker)
            && !is_unclaimed(&target, user.uid.as_raw(), root)
                .map_err(failed(format!("the volume `{}`", target.display())))?
        {
            owner = None;
        }
        if let Some(owner) = owner.as_mut().filter(|_| volume.is_shared() && settings.has(gids::NAME)) {
            // Keep the group, through which the volume's other users access it.
            owner.gid = found.gid().into();
        }
        chown_to(&target, owner.as_ref())?;
        // A bind mount needs no access to the volume's host path, so that path can be closed whatever the volume's mode.
        let volumes = settings.layout.volumes();
        let is_hidden =
            settings.separates_teams && settings.has("filesystem/linux") && target.starts_with(&volumes);
        if is_hidden {
            make_private(&volumes)?;
        }
        // Close the volume to other tenants, like a sandbox. Root's volumes stay open, because programs in
        // images switch to their own users.
        let closed = match (settings.separates_teams, volume.is_shared()) {
            // The volume is reachable only through its mounts, and the tasks of a group may have different users.
            (true, false) if is_hidden => 0,
            (true, true) if is_hidden && is_named => 0,
            (true, false) => 0o077,
            (true, true) | (false, false) => 0o007,
            (false, true) => 0,
        };
        if owner.is_some_and(|it| !it.uid.is_root()) && found.mode() & closed != 0 {
            let private = fs::Permissions::from_mode(found.mode() & !closed);
            fs::set_permissions(&target, private)
                .map_err(failed(format!("the volume `{}`", target.display())))?;
        }
        let name = Path::new(&mounted.container_path);
        if matches!(method, AttachMethod::Plan) {
            if !runs {
                mark(config, name, &target);
            }
            continue;
        }
        let n_parts = name.components().count();
        if runs && n_parts > 1 && of_launch.contains(&target) {
            // Attached at launch, when any path is allowed.
            continue;
        }
        if n_parts == 0 || !name.components().all(|part| matches!(part, Component::Normal(_))) {
            return Err(SandboxError::VolumePath(mounted.container_path.clone()));
        }
        if runs && n_parts > 1 {
            tracing::warn!(container = %config.id, path = mounted.container_path, "cannot attach a volume to a running container: its path has several components");
            continue;
        }
        let path = config.sandbox.join(name);
        let adding = || failed(format!("the volume `{}`", path.display()));
        if let AttachMethod::MountsOf(pid) = method {
            if crate::host::user_namespace::is_rootless() && of_launch.contains(&target) {
                // The launcher has mounted it, and this agent cannot enter the container to check.
                continue;
            }
            // The tasks of a group can have different volumes at the same path, and each sees its own. In the
            // executor's sandbox, the mounts would stack up on every update.
            if !mounted_at.insert(name.to_owned()) {
                continue;
            }
            let sandboxes = [config.sandbox.clone(), settings.sandbox_directory.clone()];
            let read_only = mounted.mode() == mesos_api::v1::volume::Mode::Ro;
            mount(*pid, &target, read_only, sandboxes, name).map_err(adding())?;
            mark(config, name, &target);
            continue;
        }
        let above = name.parent().unwrap_or(Path::new(""));
        let above = open_sandbox(config).and_then(|it| create_in_sandbox(&it, above)).map_err(adding())?;
        let link = path_of(&above).join(name.file_name().unwrap_or_default());
        if fs::symlink_metadata(&link).is_ok_and(|it| !it.is_symlink()) {
            return Err(adding()(io::ErrorKind::AlreadyExists.into()));
        }
        if fs::read_link(&link).ok().as_ref() != Some(&target) {
            Write::Link { path: link.clone(), target: target.clone() }.perform()?;
            // Without the mark, the volume works but `/files` does not show it.
            let _ = lsetxattr(&link, VOLUME_XATTR, target.as_os_str().as_bytes(), XattrFlags::empty());
        }
    }
    Ok(())
}

/// Returns whether the container maps a path at or below `sandbox_path` for writing.
fn writes_to(config: &ContainerConfig, sandbox_path: &str) -> bool {
    let mut volumes = config.container.iter().flat_map(|it| &it.volumes);
    volumes.any(|it| {
        it.mode() == mesos_api::v1::volume::Mode::Rw && Path::new(it.host_path()).starts_with(sandbox_path)
    })
}

/// Returns the volume that the agent has attached at `place` in a sandbox, if that is a directory beneath `volumes`. A task
/// can create any symlink there, so only the agent's mark counts. An agent without root cannot set the mark, but its tasks
/// are its own user.
pub fn volume_at(place: &Path, volumes: &Path) -> Option<PathBuf> {
    let volume = if nix::unistd::geteuid().is_root() {
        let mut volume = [0; libc::PATH_MAX as usize];
        let length = lgetxattr(place, VOLUME_XATTR, &mut volume).ok()?;
        OsStr::from_bytes(&volume[..length]).into()
    } else {
        fs::read_link(place).ok()?
    };
    let root = open(volumes, DIRECTORY, Mode::empty()).ok()?;
    openat2(root, volume.strip_prefix(volumes).ok()?, DIRECTORY, Mode::empty(), INSIDE).ok()?;
    Some(volume)
}

/// Marks a volume's mount point for [`volume_at`], creating it if necessary.
fn mark(config: &ContainerConfig, name: &Path, volume: &Path) {
    let mark = || -> io::Result<()> {
        let sandbox = open_sandbox(config)?;
        create_in_sandbox(&sandbox, name)?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let place = openat2(&sandbox, name, flags, Mode::empty(), INSIDE)?;
        Ok(fsetxattr(&place, VOLUME_XATTR, volume.as_os_str().as_bytes(), XattrFlags::empty())?)
    };
    if let Err(error) = mark() {
        // The volume is attached regardless.
        tracing::debug!(container = %config.id, %error, "`/files` does not show a volume");
    }
}

/// Detaches from a running container the volumes that are no longer in `resources`, because their tasks have
/// terminated. `before` holds the previous resources.
pub(crate) fn detach_volumes(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    before: &[Resource],
    resources: &[Resource],
    method: &AttachMethod,
) {
    let volumes = |resources: &[Resource]| -> BTreeSet<(PathBuf, PathBuf)> {
        let place = |it: &Entry| {
            let path = &it.disk()?.volume.as_ref()?.container_path;
            Some((PathBuf::from(path), settings.layout.volume(it)?))
        };
        Resources::from_checked(resources).iter().filter_map(place).collect()
    };
    let left = volumes(resources);
    let earlier = volumes(before).into_iter().chain(volumes(&config.resources));
    for (name, volume) in earlier.collect::<BTreeSet<_>>().difference(&left) {
        let hidden = match method {
            AttachMethod::Plan => Ok(()),
            AttachMethod::MountsOf(pid) => {
                let sandboxes = [config.sandbox.clone(), settings.sandbox_directory.clone()];
                unmount_volume(*pid, volume, sandboxes, name)
            }
            AttachMethod::Links => {
                let link = config.sandbox.join(name);
                // Only remove top-level symlinks: the container's user could have redirected any
                // subdirectory.
                let is_it =
                    name.components().count() == 1 && fs::read_link(&link).is_ok_and(|it| it == *volume);
                if is_it { fs::remove_file(&link) } else { Ok(()) }
            }
        };
        if let Err(error) = hidden {
            tracing::warn!(container = %config.id, path = %name.display(), %error, "cannot detach the volume of a terminated task");
        }
    }
}

/// Calls `act` with a running container's sandbox, on a thread in the container's mount namespace.
/// `sandboxes` lists the paths that the sandbox may have there.
fn in_sandbox(
    pid: u32,
    sandboxes: [PathBuf; 2],
    act: impl FnOnce(OwnedFd) -> io::Result<()> + Send + 'static,
) -> io::Result<()> {
    let namespace = File::open(format!("/proc/{pid}/ns/mnt"))?;
    // Verify the directory, because the container's image and volumes control what these paths resolve to.
    let expected = FileId::at(&sandboxes[0])?;
    // Use a short-lived thread, so that all other threads keep their namespace.
    let done = std::thread::spawn(move || -> io::Result<()> {
        unshare(CloneFlags::CLONE_FS)?;
        setns(namespace, CloneFlags::CLONE_NEWNS)?;
        let mut opened = sandboxes.iter().filter_map(|path| open(path, DIRECTORY, Mode::empty()).ok());
        let sandbox = opened.find(|it| FileId::of(it).is_ok_and(|it| it == expected));
        act(sandbox.ok_or(io::ErrorKind::NotFound)?)
    });
    done.join().map_err(|_| io::Error::other("the mount thread panicked"))?
}

/// Unmounts a volume in a running container.
fn unmount_volume(pid: u32, volume: &Path, sandboxes: [PathBuf; 2], name: &Path) -> io::Result<()> {
    let (of_volume, name) = (fs::metadata(volume)?, name.to_owned());
    in_sandbox(pid, sandboxes, move |sandbox| {
        let last = name.file_name().ok_or(io::ErrorKind::InvalidInput)?;
        let above = name.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let above = openat2(&sandbox, above, DIRECTORY, Mode::empty(), INSIDE)?;
        let there = statat(&above, last, AtFlags::SYMLINK_NOFOLLOW)?;
        if (there.st_dev, there.st_ino) != (of_volume.dev(), of_volume.ino()) {
            return Ok(());
        }
        rustix::process::fchdir(&above)?;
        // A lazy unmount keeps open files usable.
        unmount(last, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
        // This fails if the container has put files in the mount point.
        let _ = unlinkat(&above, last, AtFlags::REMOVEDIR);
        Ok(())
    })
}

/// Mounts a volume in a running container. `sandboxes` lists the paths that its sandbox may have there.
fn mount(pid: u32, volume: &Path, read_only: bool, sandboxes: [PathBuf; 2], name: &Path) -> io::Result<()> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let (tree, of_volume) = (open_tree(CWD, volume, flags)?, fs::metadata(volume)?);
    // The container's submounts must not propagate to the host.
    let attributes = if read_only { libc::MOUNT_ATTR_RDONLY } else { 0 };
    let changed = own_program::change(&tree, attributes, libc::MS_SLAVE);
    if read_only {
        changed?;
    }
    let name = name.to_owned();
    in_sandbox(pid, sandboxes, move |sandbox| {
        match mkdirat(&sandbox, &name, Mode::from_raw_mode(0o755)) {
            Err(error) if error != rustix::io::Errno::EXIST => return Err(error.into()),
            _ => {}
        }
        let target = openat(&sandbox, &name, DIRECTORY | OFlags::NOFOLLOW, Mode::empty())?;
        let there = fstat(&target)?;
        if (there.st_dev, there.st_ino) == (of_volume.dev(), of_volume.ino()) {
            return Ok(());
        }
        let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
        Ok(move_mount(&tree, "", &target, "", flags)?)
    })
}
