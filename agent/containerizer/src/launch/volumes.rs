//! Persistent volumes in sandboxes: as mounts if the container has mounts of its own, otherwise as symbolic links.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use api::resources::{Entry, Resources};
use api::v1::Resource;
use nix::libc;
use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::{
    AtFlags, CWD, Mode, OFlags, ResolveFlags, XattrFlags, fsetxattr, fstat, lgetxattr, mkdirat, open, openat,
    openat2, statat, unlinkat,
};
use rustix::mount::{MoveMountFlags, OpenTreeFlags, UnmountFlags, move_mount, open_tree, unmount};

use super::mounts::{create_in_sandbox, path_of};
use super::sandbox::{failed, give_to, open_sandbox, owner_of};
use super::{FileId, SandboxError, own_program};
use crate::checkpoint::Write;
use crate::containers::isolators::gids;
use crate::containers::{ContainerConfig, ContainerizerSettings};

const DIRECTORY: OFlags = OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
/// Links in a sandbox are its user's, and could lead anywhere.
const INSIDE: ResolveFlags = ResolveFlags::BENEATH.union(ResolveFlags::NO_SYMLINKS);
/// An attribute of the directory that a volume is mounted on. Only root can set it.
const MARK: &str = "trusted.mesos.volume";

/// How the volumes get into a container.
pub(crate) enum Way {
    /// The launcher mounts them.
    Plan,
    Links,
    /// The container runs, and this process of it sees the container's mounts.
    MountsOf(u32),
}

impl Way {
    /// That for a container which runs, by the process in it that sees most.
    pub(crate) fn of_running(pid: u32) -> Way {
        let mounts = |pid: u32| fs::read_link(format!("/proc/{pid}/ns/mnt")).ok();
        // An agent without `filesystem/linux` has launched it. A mount on the host would stay, and the volume would be removed with
        // the sandbox.
        if mounts(pid) == mounts(std::process::id()) { Way::Links } else { Way::MountsOf(pid) }
    }
}

/// Shows the volumes among `resources` in a container, and gives them to its user. `runs` tells whether the container's
/// processes have started: they could redirect the directories below their sandbox, so only names in it are used.
pub(crate) fn show_volumes(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    resources: &[Resource],
    way: &Way,
    runs: bool,
) -> Result<(), SandboxError> {
    let of_launch = Resources::from_checked(&config.resources);
    let of_launch: Vec<_> = of_launch.iter().filter_map(|it| settings.layout.volume(it)).collect();
    let mut mounted_at = BTreeSet::new();
    for volume in Resources::from_checked(resources).iter() {
        let (Some(target), Some(mounted)) =
            (settings.layout.volume(volume), volume.disk().and_then(|disk| disk.volume.as_ref()))
        else {
            continue;
        };
        let found = fs::metadata(&target).map_err(failed(format!("the volume `{}`", target.display())))?;
        let mut owner = owner_of(config)?;
        if let Some(owner) = owner.as_mut().filter(|_| volume.is_shared() && settings.has(gids::NAME)) {
            // Its other users reach it by its group.
            owner.gid = found.gid().into();
        }
        give_to(&target, owner.as_ref())?;
        // Like a sandbox, it is closed to other tenants. Root's stays open: programs in images switch to users of their own.
        if owner.is_some_and(|it| !it.uid.is_root()) && !volume.is_shared() && found.mode() & 0o007 != 0 {
            let private = fs::Permissions::from_mode(found.mode() & !0o007);
            fs::set_permissions(&target, private)
                .map_err(failed(format!("the volume `{}`", target.display())))?;
        }
        let name = Path::new(&mounted.container_path);
        if matches!(way, Way::Plan) {
            if !runs {
                mark(config, name, &target);
            }
            continue;
        }
        let n_parts = name.components().count();
        if runs && n_parts > 1 && of_launch.contains(&target) {
            // It is there since the launch, where it can be at any path.
            continue;
        }
        if n_parts == 0 || !name.components().all(|part| matches!(part, Component::Normal(_))) {
            return Err(SandboxError::VolumePath(mounted.container_path.clone()));
        }
        if runs && n_parts > 1 {
            tracing::warn!(container = %config.id, path = mounted.container_path, "a volume is not there: its path has directories, and the container runs already");
            continue;
        }
        let path = config.sandbox.join(name);
        let adding = || failed(format!("the volume `{}`", path.display()));
        if let Way::MountsOf(pid) = way {
            // The tasks of a group can have different volumes at the same path, and see their own. Here, they would cover each other
            // again and again.
            if !mounted_at.insert(name.to_owned()) {
                continue;
            }
            let sandboxes = [config.sandbox.clone(), settings.sandbox_directory.clone()];
            let read_only = mounted.mode() == api::v1::volume::Mode::Ro;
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
            Write::Link { path: link, target }.perform()?;
        }
    }
    Ok(())
}

/// The volume that a container sees at this place in its sandbox. Others see an empty directory there.
pub(crate) fn volume_at(place: &Path) -> Option<PathBuf> {
    let mut volume = [0; libc::PATH_MAX as usize];
    let length = lgetxattr(place, MARK, &mut volume).ok()?;
    Some(OsStr::from_bytes(&volume[..length]).into())
}

/// Marks the place of a volume for [`volume_at`], and makes it if it is missing.
fn mark(config: &ContainerConfig, name: &Path, volume: &Path) {
    let mark = || -> io::Result<()> {
        let sandbox = open_sandbox(config)?;
        create_in_sandbox(&sandbox, name)?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let place = openat2(&sandbox, name, flags, Mode::empty(), INSIDE)?;
        Ok(fsetxattr(&place, MARK, volume.as_os_str().as_bytes(), XattrFlags::empty())?)
    };
    if let Err(error) = mark() {
        // The container has the volume nevertheless.
        tracing::debug!(container = %config.id, %error, "`/files` does not show a volume");
    }
}

/// Takes the volumes that are not among `resources` any more out of a container that runs: the tasks that had them have ended.
/// `before` are its earlier resources.
pub(crate) fn hide_volumes(
    settings: &ContainerizerSettings,
    config: &ContainerConfig,
    before: &[Resource],
    resources: &[Resource],
    way: &Way,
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
        let hidden = match way {
            Way::Plan => Ok(()),
            Way::MountsOf(pid) => {
                let sandboxes = [config.sandbox.clone(), settings.sandbox_directory.clone()];
                hide(*pid, volume, sandboxes, name)
            }
            Way::Links => {
                let link = config.sandbox.join(name);
                // Directories on the way to it belong to the container's user, who could have moved them.
                let is_it =
                    name.components().count() == 1 && fs::read_link(&link).is_ok_and(|it| it == *volume);
                if is_it { fs::remove_file(&link) } else { Ok(()) }
            }
        };
        if let Err(error) = hidden {
            tracing::warn!(container = %config.id, path = %name.display(), %error, "the volume of a task that has ended is still there");
        }
    }
}

/// Calls `act` with the sandbox of a container that runs, on a thread that sees the container's mounts. `sandboxes` are the paths
/// that the sandbox can have there.
fn in_sandbox(
    pid: u32,
    sandboxes: [PathBuf; 2],
    act: impl FnOnce(OwnedFd) -> io::Result<()> + Send + 'static,
) -> io::Result<()> {
    let namespace = File::open(format!("/proc/{pid}/ns/mnt"))?;
    // The container's image and volumes decide where these paths lead.
    let expected = FileId::at(&sandboxes[0])?;
    // The thread ends after that. All others stay where they are.
    let done = std::thread::spawn(move || -> io::Result<()> {
        unshare(CloneFlags::CLONE_FS)?;
        setns(namespace, CloneFlags::CLONE_NEWNS)?;
        let mut opened = sandboxes.iter().filter_map(|path| open(path, DIRECTORY, Mode::empty()).ok());
        let sandbox = opened.find(|it| FileId::of(it).is_ok_and(|it| it == expected));
        act(sandbox.ok_or(io::ErrorKind::NotFound)?)
    });
    done.join().map_err(|_| io::Error::other("the thread for it has failed"))?
}

/// Ends the mount of a volume in a container that runs.
fn hide(pid: u32, volume: &Path, sandboxes: [PathBuf; 2], name: &Path) -> io::Result<()> {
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
        // Programs that still have files open there can go on.
        unmount(last, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
        // The container may have put files at the place of the mount.
        let _ = unlinkat(&above, last, AtFlags::REMOVEDIR);
        Ok(())
    })
}

/// Mounts a volume in a container that runs. `sandboxes` are the paths that its sandbox can have there.
fn mount(pid: u32, volume: &Path, read_only: bool, sandboxes: [PathBuf; 2], name: &Path) -> io::Result<()> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let (tree, of_volume) = (open_tree(CWD, volume, flags)?, fs::metadata(volume)?);
    // What the container mounts below it must not appear on the host.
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
