//! Sets up a container's mounts and enters its working directory.
//!
//! The launcher runs as root, but the paths come from an untrusted request, and volumes, images and symlinks
//! change what a path resolves to. The launcher therefore uses root's permissions only on filesystems that
//! belong to the container: its image, its sandbox and the filesystems that the launcher creates. Everywhere
//! else it opens and creates files with the effective IDs of the container's user. It decides by the mount ID
//! of an open directory, never by the path string.
//!
//! A requested mount point and the working directory may lie below a directory that is closed to either of them: to the user
//! in an image, and to root on NFS. Finding them reads and creates nothing, so either's permissions suffice.
//!
//! A container's mounts are made in its own mount namespace, so none is left on the host.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use mesos_api::process_options::FileTree;
use mesos_api::team_ids::TeamIds;
use nix::libc;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use prost::Message as _;
use rustix::fs::{
    AtFlags, CWD, FileType, Mode, OFlags, ResolveFlags, StatVfsMountFlags, StatxFlags, fstat, openat2,
};
use rustix::io::Errno;
use rustix::process::fchdir;

use super::mirror::Mirrors;
use super::secret::SecretFile;
use super::{Identity, seed};
use crate::host::error::{LaunchError, step};
use crate::host::paths::{chown_to_owner_of, create, in_proc, open, open_below, open_path, steps};
use crate::plan::{Access, FileId, LaunchPlan, Mount, Namespace, Overlay, Run, Secret};
use crate::sandbox::file_tree;

const NONE: Option<&str> = None;
/// The kernel's limit on symlinks in one path. See path_resolution(7).
const SYMLINKS_MAX: usize = 40;

/// The symlinks in `/dev` of a container with an image, as `(target, name)`.
const DEVICE_LINKS: [(&str, &str); 5] = [
    ("/proc/self/fd", "fd"),
    ("/proc/self/fd/0", "stdin"),
    ("/proc/self/fd/1", "stdout"),
    ("/proc/self/fd/2", "stderr"),
    ("pts/ptmx", "ptmx"),
];

/// Why a requested path is rejected.
#[derive(Debug, thiserror::Error)]
enum PathError {
    #[error("the container's user may not reach `{0}`, and it is not below the agent's --allowed_host_paths")]
    Unreachable(PathBuf),
    #[error("`{0}` was replaced after the agent had checked it")]
    Replaced(PathBuf),
    #[error("without an image, a volume may not cover `{0}` or lie in the agent's work directory")]
    Covers(PathBuf),
    #[error(
        "a nested container needs its own image to mount secret or image volumes if its parent has an image"
    )]
    ForeignRoot,
    #[error("`{0}` has a comma or a backslash, so it cannot be an overlayfs option")]
    MountOption(PathBuf),
    #[error("it must be a directory in the image, not a symbolic link")]
    Symlink,
    #[error("without an image, no mount point can be created in `{0}`")]
    Reserved(PathBuf),
}

impl From<PathError> for io::Error {
    fn from(refusal: PathError) -> io::Error {
        io::Error::other(refusal)
    }
}

/// The launcher's view of the filesystem, which tracks the mounts that belong to the container.
pub(super) struct MountView<'a> {
    plan: &'a LaunchPlan,
    user: &'a Identity,
    /// The host's `/proc`. File descriptors are named relative to it, because a volume can shadow the path
    /// `/proc`.
    proc: OwnedFd,
    host_root: FileId,
    /// The host's user namespace, or `None` if the kernel has no user namespaces.
    host_users: Option<FileId>,
    sandbox: FileId,
    /// The canonical paths of the work directory and the top-level sandbox.
    canonical: [PathBuf; 2],
    /// The IDs of the mounts that belong to the container.
    private: Vec<u64>,
    /// Whether a requested mount may have changed what host paths resolve to.
    is_altered: bool,
}

impl<'a> MountView<'a> {
    /// Call this before entering any namespace.
    pub(super) fn of_host(plan: &'a LaunchPlan, user: &'a Identity) -> io::Result<MountView<'a>> {
        let canonical = match plan.mounts.iter().any(|it| it.is_requested) {
            true => [plan.work_dir.canonicalize()?, plan.untrusted.canonicalize()?],
            false => [plan.work_dir.clone(), plan.untrusted.clone()],
        };
        Ok(MountView {
            plan,
            user,
            proc: open(Path::new("/proc"))?,
            host_root: FileId::at("/")?,
            host_users: FileId::at("/proc/self/ns/user").ok(),
            sandbox: FileId::of(open_path(&plan.sandbox, &plan.untrusted)?)?,
            canonical,
            private: Vec::new(),
            // A nested container with an image does not join its parent's mount namespace.
            is_altered: plan.enter.is_some() && plan.root.is_none(),
        })
    }

    /// Performs the plan's mounts and, if it has a root filesystem, calls pivot_root(2). The process must be
    /// in its own mount namespace.
    pub(super) fn mount_all(&mut self) -> Result<(), LaunchError> {
        let plan = self.plan;
        let mut root = self.mount_root().map_err(step("mount the root file system"))?;
        if let (Some(libraries), Some(_)) = (&plan.libraries, &plan.root) {
            super::linker::register(libraries, &root, self.user)
                .map_err(step("update `/etc/ld.so.cache`"))?;
        }
        // Before any mount, so that root copies only the image's own files, and no mount hides them.
        let seeded = || plan.mounts.iter().filter(|it| it.is_seeded && plan.root.is_some());
        for each in seeded() {
            self.seed(each, &root)
                .map_err(step(format!("fill the volume at `{}`", each.target.display())))?;
        }
        let is_seed = |it: &Mount| it.is_tree && seeded().any(|volume| volume.target == it.target);
        let mut mirrors = Mirrors::default();
        for each in plan.mounts.iter().filter(|it| !is_seed(it)) {
            let is_in = |it: &Mount| {
                it.is_requested && it.target != each.target && each.target.starts_with(&it.target)
            };
            if each.needs_mirror && !plan.mounts.iter().any(is_in) {
                self.create_in_mirror(each, &mut root, &mut mirrors)
                    .map_err(step(format!("create the mount point `{}`", each.target.display())))?;
            }
            // A task names the sources of its fetcher, and the targets of its volumes.
            let named = if matches!(plan.run, Run::Fetch(_)) { &each.source } else { &each.target };
            self.mount(each, &root).map_err(step(format!("mount `{}`", named.display())))?;
            self.is_altered |= each.is_requested;
        }
        mirrors.seal().map_err(step("make the parents of mount points read-only"))?;
        if let Some(path) = &plan.root {
            self.link_devices(&root).map_err(step("create symlinks in `/dev`"))?;
            let requested = Mount { is_requested: true, ..Mount::default() };
            self.create_target(&requested, &root, &plan.directory, true, SYMLINKS_MAX)
                .map_err(step(format!("create the working directory `{}`", plan.directory.display())))?;
            let change = || -> io::Result<()> {
                nix::unistd::chdir(path)?;
                nix::unistd::pivot_root(".", ".")?;
                Ok(umount2(".", MntFlags::MNT_DETACH)?)
            };
            change().map_err(step("change the root directory"))?;
            if plan.is_read_only {
                let flags = MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
                let protect = || io::Result::Ok(mount(NONE, "/", NONE, flags | locked_flags(&root)?, NONE)?);
                protect().map_err(step("make the root file system read-only"))?;
            }
        }
        nix::unistd::chdir("/").map_err(step("enter the root directory"))
    }

    /// Enters the first directory that is the sandbox, belongs to the container or is accessible to its user.
    /// Closes the host file descriptors, which the container must not inherit (CVE-2024-21626).
    pub(super) fn enter(self, directories: &[PathBuf]) -> io::Result<()> {
        let enter = |path: &PathBuf| -> io::Result<()> {
            let directory = match self.user.with_permissions(|| open_for_request(path)) {
                Err(denied) if denied.kind() == io::ErrorKind::PermissionDenied => {
                    let directory = open_for_request(path)?;
                    if FileId::of(&directory)? != self.sandbox && !self.is_private(&directory)? {
                        return Err(denied);
                    }
                    directory
                }
                opened => opened?,
            };
            self.user.with_permissions_or_root(|| Ok(fchdir(&directory)?))
        };
        let mut first_error = None;
        for path in directories {
            match enter(path) {
                Ok(()) => return Ok(()),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| io::ErrorKind::NotFound.into()))
    }

    fn mount_root(&mut self) -> io::Result<OwnedFd> {
        let Some(path) = &self.plan.root else { return Ok(open(Path::new("/"))?) };
        match &self.plan.overlay {
            Some(overlay) => overlay.mount(path, self.plan.is_rootless)?,
            None if matches!(self.plan.run, Run::Fetch(_)) => {
                // The fetcher's user must be able to traverse the directories above its mounts.
                rustix::process::umask(Mode::from_raw_mode(0o022));
                if self.plan.namespaces.contains(&Namespace::Pid) {
                    // A local URI must not lead to the processes of other containers.
                    mount(Some("proc"), "/proc", Some("proc"), MsFlags::MS_NOSUID, NONE)?;
                }
                mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::MS_NOSUID, Some("mode=755"))?;
            }
            // pivot_root(2) requires the new root to be a mount point.
            None => mount(Some(path), path, NONE, MsFlags::MS_BIND, NONE)?,
        }
        if self.plan.is_rootless {
            crate::host::owners::restore(path)?;
        }
        let root = open(path)?;
        self.private.push(mount_id(&root)?);
        Ok(root)
    }

    /// Fills an empty volume with the task's files for the same target, or else with the image's.
    fn seed(&self, volume: &Mount, root: &OwnedFd) -> io::Result<()> {
        let root_id = self.plan.team_ids().map_or(0, TeamIds::root);
        let shipped = self.plan.mounts.iter().find(|it| it.is_tree && it.target == volume.target);
        if let Some(bytes) = shipped.and_then(|it| it.secret.as_ref()) {
            if !self.sees_host()? {
                return Err(PathError::ForeignRoot.into());
            }
            let source = self.open_source(volume)?.0;
            fchdir(&self.proc)?;
            let files = SecretFile::of_tree(&FileTree::decode(&bytes.0[..])?, self.user.ids())?;
            return seed::seed(&source, &open(&files.path())?, None, root_id);
        }
        let files = match open_below(root, &volume.target, false) {
            Err(Errno::NOENT) => return Ok(()),
            opened => opened?,
        };
        let imposed = self.plan.account.as_ref().filter(|it| it.is_imposed);
        seed::seed(&self.open_source(volume)?.0, &files, imposed.map(|it| (it.uid, it.gid)), root_id)
    }

    fn is_private(&self, directory: &OwnedFd) -> io::Result<bool> {
        Ok(!self.private.is_empty() && self.private.contains(&mount_id(directory)?))
    }

    /// Returns whether paths resolve as on the host. False inside a parent container with an image. Also
    /// false if the parent container's process has created a user namespace, in which it can mount anything
    /// anywhere.
    fn sees_host(&self) -> io::Result<bool> {
        let users =
            || rustix::fs::openat(&self.proc, "self/ns/user", OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
        Ok(FileId::at("/")? == self.host_root
            && (!self.user.differs_from_launcher()
                || users().ok().map(FileId::of).transpose()? == self.host_users))
    }

    /// Opens a path in the top-level sandbox without following symlinks. Also returns whether it is on the
    /// sandbox's own mount rather than on a volume.
    fn open_in_sandbox(&self, path: &Path) -> io::Result<(OwnedFd, bool)> {
        let sandbox = &self.plan.untrusted;
        if !self.sees_host()? {
            return Ok((self.user.with_permissions(|| Ok(open_path(path, sandbox)?))?, false));
        }
        let mut at = open(sandbox)?;
        let (own, mut is_own) = (mount_id(&at)?, true);
        for part in path.strip_prefix(sandbox).map_err(io::Error::other)? {
            let next = || Ok(open_below(&at, Path::new(part), true)?);
            at = if is_own { next()? } else { self.user.with_permissions(next)? };
            is_own = is_own && mount_id(&at)? == own;
        }
        Ok((at, is_own))
    }

    /// Opens the source of a bind mount. Also returns whether it belongs to the container.
    fn open_source(&self, mount: &Mount) -> io::Result<(OwnedFd, bool)> {
        let path = &mount.source;
        match mount.access {
            Access::Allowed(expected) => {
                // The ID alone is not enough: once a task removes the directory, any new file can get its inode number.
                let source = match mount.source_volume.as_ref().map(|volume| open_path(path, volume)) {
                    Some(Err(Errno::LOOP)) => return Err(PathError::Replaced(path.clone()).into()),
                    Some(opened) => opened?,
                    None => open_for_request(path)?,
                };
                if FileId::of(&source)? != expected {
                    return Err(PathError::Replaced(path.clone()).into());
                }
                // Root in a user namespace has all permissions in its team's volume, but `with_permissions` lacks them.
                Ok((source, mount.source_volume.is_some() && self.plan.team_ids().is_some()))
            }
            Access::Agent if path.starts_with(&self.plan.untrusted) => self.open_in_sandbox(path),
            // A requested mount whose source the agent chose is an image volume.
            Access::Agent if self.sees_host()? => Ok((open(path)?, mount.is_requested || mount.is_populated)),
            Access::Agent | Access::User => match self.user.with_permissions(|| open_for_request(path)) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    Err(PathError::Unreachable(path.clone()).into())
                }
                source => Ok((source?, false)),
            },
        }
    }

    /// Opens a path relative to the mount's `inside`, or else to the root. Also returns whether a mount point
    /// may be created there as root.
    fn open_target(&self, mount: &Mount, root: &OwnedFd, below: &Path) -> io::Result<(OwnedFd, bool)> {
        let has_image = self.plan.root.is_some();
        let (at, is_own) = match &mount.inside {
            Some(inside) if !has_image => self.open_in_sandbox(&inside.join(below))?,
            _ if mount.is_requested => {
                (self.user.with_permissions_or_root(|| open_mount_point(mount, root, below))?, false)
            }
            // The operator's isolators may create mount points on the host.
            _ => (open_mount_point(mount, root, below)?, !has_image && !self.is_altered),
        };
        let is_own = is_own || self.is_private(&at)?;
        Ok((at, is_own))
    }

    /// Creates the missing components of a mount point. In an image, also creates the targets of up to `n_symlinks`
    /// nested dangling symlinks.
    fn create_target(
        &self,
        mount: &Mount,
        root: &OwnedFd,
        below: &Path,
        is_directory: bool,
        n_symlinks: usize,
    ) -> io::Result<()> {
        for (above, name, is_last) in steps(below) {
            match self.open_target(mount, root, &above.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
                Ok(_) => continue,
            }
            let is_directory = is_directory || !is_last;
            let (directory, is_own) = self.open_target(mount, root, &above)?;
            let read_link = || Ok(rustix::fs::readlinkat(&directory, name, Vec::new())?);
            if self.plan.root.is_some()
                && let Ok(link) =
                    if is_own { read_link() } else { self.user.with_permissions_or_root(read_link) }
            {
                let target = above.join(OsStr::from_bytes(link.as_bytes()));
                let n_symlinks = n_symlinks.checked_sub(1).ok_or(Errno::LOOP)?;
                self.create_target(mount, root, &target, is_directory, n_symlinks)?;
            } else if is_own {
                create(&directory, name, is_directory)?;
                if mount.inside.is_some() {
                    chown_to_owner_of(&self.open_target(mount, root, Path::new(""))?.0, &directory, name)?;
                }
            } else if mount.inside.is_some() && self.plan.root.is_none() {
                // `open_in_sandbox` has already traversed the components beyond the sandbox's own mount with
                // the user's permissions.
                self.user.with_permissions(|| create(&directory, name, is_directory))?;
            } else {
                self.user.with_permissions(|| {
                    create(&open_mount_point(mount, root, &above)?, name, is_directory)
                })?;
            }
        }
        Ok(())
    }

    /// Creates a mount point that the host lacks, without changing the host. May replace `root`.
    fn create_in_mirror(
        &mut self,
        mount: &Mount,
        root: &mut OwnedFd,
        mirrors: &mut Mirrors,
    ) -> io::Result<()> {
        let is_directory = match &mount.secret {
            Some(secret) => mount.is_tree && file_tree::is_directory(&FileTree::decode(&secret.0[..])?),
            None => {
                mount.overlay.is_some()
                    || FileType::from_raw_mode(fstat(self.open_source(mount)?.0)?.st_mode).is_dir()
            }
        };
        for (above, name, is_last) in steps(&mount.target) {
            let open_as_user =
                |path: &Path| self.user.with_permissions(|| Ok(open_below(root, path, false)?));
            match open_as_user(&above.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
                Ok(_) => continue,
            }
            let mut parent = open_as_user(&above)?;
            if !mirrors.contains(&parent)? {
                let path = rustix::fs::readlinkat(&self.proc, in_proc(&parent), Vec::new())?;
                let path = Path::new(OsStr::from_bytes(path.as_bytes()));
                let reserved = [Path::new("/proc"), Path::new("/sys"), Path::new("/dev"), &self.canonical[0]];
                if reserved.iter().any(|it| path.starts_with(it)) {
                    return Err(PathError::Reserved(path.to_owned()).into());
                }
                parent = mirrors.cover(&parent, path, self.user)?;
                if path == Path::new("/") {
                    // A mount over the root directory takes effect only for processes that join the namespace.
                    fchdir(&parent)?;
                    rustix::process::chroot(".")?;
                    (*root, self.host_root) = (open(path)?, FileId::of(&parent)?);
                }
            }
            create(&parent, name, is_directory || !is_last)?;
            // The agent's umask must not keep the container's user out.
            rustix::fs::chmodat(&parent, name, Mode::from_raw_mode(0o755), AtFlags::empty())?;
        }
        Ok(())
    }

    /// Rejects a volume that would shadow a host path that the launcher uses. Without an image, the launcher
    /// keeps resolving these paths as root, for this container and its nested containers.
    fn reject_shadowing(&self, target: &OwnedFd) -> io::Result<()> {
        let target = rustix::fs::readlinkat(&self.proc, in_proc(target), Vec::new())?;
        let target = PathBuf::from(target.to_string_lossy().into_owned());
        let [work_dir, sandbox] = &self.canonical;
        let used = [&self.plan.work_dir, work_dir, sandbox, Path::new("/dev/null"), Path::new("/proc")];
        let is_in_work_dir = target.starts_with(work_dir) && !target.starts_with(sandbox);
        match used.into_iter().find(|it| it.starts_with(&target) || is_in_work_dir) {
            Some(covered) => Err(PathError::Covers(covered.to_owned()).into()),
            None => Ok(()),
        }
    }

    fn mount(&mut self, each: &Mount, root: &OwnedFd) -> io::Result<()> {
        let uses_host_paths = each.overlay.is_some() || each.secret.is_some();
        if uses_host_paths && !self.sees_host()? {
            return Err(PathError::ForeignRoot.into());
        }
        if let Some(overlay) = &each.overlay {
            overlay.mount(&each.source, self.plan.is_rootless)?;
        }
        let below =
            each.inside.as_ref().and_then(|it| each.target.strip_prefix(it).ok()).unwrap_or(&each.target);
        let below: PathBuf = below
            .components()
            .filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir))
            .collect();
        // A later mount could change where the symlink leads, and the masks would then miss this filesystem.
        if ["proc", "sys"].iter().any(|it| below == Path::new(it))
            && open_below(root, &below, true).err() == Some(Errno::LOOP)
        {
            return Err(PathError::Symlink.into());
        }
        // Bind the file descriptor, not the path: a task may replace a directory in its sandbox with a
        // symlink at any time.
        let binds_source = each.file_system.is_none() && each.secret.is_none();
        let source = binds_source.then(|| self.open_source(each)).transpose()?;
        let tree = each
            .secret
            .as_ref()
            .filter(|_| each.is_tree)
            .map(|it| FileTree::decode(&it.0[..]))
            .transpose()?;
        let (at, _) = match self.open_target(each, root, &below) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let is_directory = match &source {
                    Some((source, _)) => FileType::from_raw_mode(fstat(source)?.st_mode).is_dir(),
                    None => each.file_system.is_some() || tree.as_ref().is_some_and(file_tree::is_directory),
                };
                self.create_target(each, root, &below, is_directory, SYMLINKS_MAX)?;
                self.open_target(each, root, &below)?
            }
            at => at?,
        };
        if each.is_requested
            && each.inside.is_none()
            && self.plan.root.is_none()
            && self.user.differs_from_launcher()
        {
            self.reject_shadowing(&at)?;
        }
        fchdir(&self.proc)?;
        if each.is_populated {
            populate(&each.source, &in_proc(&at).join("."))?;
            // The image expects to write here, and an imposed user cannot chown the directory.
            if let Some(account) = self.plan.account.as_ref().filter(|it| it.is_imposed) {
                std::os::unix::fs::chown(&each.source, Some(account.uid), Some(account.gid))?;
            }
        }
        if let Some(kind) = &each.file_system {
            let mut flags = match kind.as_str() {
                "proc" | "sysfs" | "mqueue" => MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC | MsFlags::MS_NODEV,
                "devpts" => MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC,
                _ => MsFlags::MS_NOSUID,
            };
            flags.set(MsFlags::MS_RDONLY, each.read_only);
            let options =
                self.plan.team_ids().map_or(each.options.clone(), |ids| shifted(&each.options, ids));
            let data = Some(options.as_str()).filter(|options| !options.is_empty());
            mount(Some(kind.as_str()), &in_proc(&at), Some(kind.as_str()), flags, data)?;
        } else {
            let secret = match &tree {
                Some(tree) => Some(SecretFile::of_tree(tree, self.user.ids())?),
                None => each.secret.as_ref().map(Secret::file).transpose()?,
            };
            if let Some((secret, access)) = secret.as_ref().zip(each.secret_access) {
                secret.set_access(access)?;
            }
            let bound = secret.as_ref().map(SecretFile::path).or_else(|| Some(in_proc(&source.as_ref()?.0)));
            mount(bound.as_ref(), &in_proc(&at), NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)?;
        }
        // Reopen the target, because `at` still refers to the file underneath the new mount.
        let (mounted, _) = self.open_target(each, root, &below)?;
        // Verify the mount: a task could have redirected the path to a mount that is not the container's.
        let is_private = match &source {
            Some((source, is_private)) => *is_private && FileId::of(source)? == FileId::of(&mounted)?,
            None => each.file_system.is_some() && !self.is_altered,
        };
        if is_private && self.plan.root.is_some() {
            self.private.push(mount_id(&mounted)?);
        }
        if each.read_only && each.file_system.is_none() {
            let mut flags = MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY | MsFlags::MS_NOSUID;
            flags.set(MsFlags::MS_NODEV | MsFlags::MS_NOEXEC, each.source.starts_with("/proc"));
            mount(NONE, &in_proc(&mounted), NONE, flags | locked_flags(&mounted)?, NONE)?;
            protect_mounts_below(&mounted)?;
        }
        Ok(())
    }

    /// Creates the standard symlinks in `/dev`, unless `/dev` is a volume.
    fn link_devices(&self, root: &OwnedFd) -> io::Result<()> {
        let dev = open_below(root, Path::new("dev"), false)?;
        if !self.is_private(&dev)? {
            return Ok(());
        }
        DEVICE_LINKS.iter().try_for_each(|(target, name)| match rustix::fs::symlinkat(*target, &dev, *name) {
            Ok(()) | Err(Errno::EXIST) => Ok(()),
            Err(error) => Err(error.into()),
        })
    }
}

/// Translates `uid=` and `gid=` in mount options to the host's IDs.
fn shifted(options: &str, ids: TeamIds) -> String {
    let shift = |option: &str| match option.split_once('=') {
        Some((key @ ("uid" | "gid"), id)) => format!("{key}={}", ids.shift(id.parse().unwrap_or(u32::MAX))),
        _ => option.to_owned(),
    };
    options.split(',').map(shift).collect::<Vec<_>>().join(",")
}

/// Copies a directory of the image, with its owner and mode, to an anonymous volume.
fn populate(volume: &Path, from: &Path) -> io::Result<()> {
    crate::images::copy(std::iter::once(from.to_owned()), volume)?;
    let found = rustix::fs::stat(from)?;
    std::os::unix::fs::chown(volume, Some(found.st_uid), Some(found.st_gid))?;
    Ok(rustix::fs::chmod(volume, Mode::from_raw_mode(found.st_mode))?)
}

/// Opens a path relative to the mount's `inside`, in which no symlink is followed, or else to the root.
fn open_mount_point(mount: &Mount, root: &OwnedFd, below: &Path) -> io::Result<OwnedFd> {
    match &mount.inside {
        Some(inside) => Ok(open_below(&open_below(root, inside, false)?, below, true)?),
        None => Ok(open_below(root, below, false)?),
    }
}

/// Opens a requested path without following magic links such as `/proc/self/fd/3`, which would expose the
/// launcher's file descriptors. See openat2(2).
fn open_for_request(path: &Path) -> io::Result<OwnedFd> {
    Ok(openat2(CWD, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::NO_MAGICLINKS)?)
}

fn mount_id(file: &OwnedFd) -> io::Result<u64> {
    let found = rustix::fs::statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::MNT_ID)?;
    match StatxFlags::from_bits_retain(found.stx_mask).contains(StatxFlags::MNT_ID) {
        true => Ok(found.stx_mnt_id),
        false => Err(io::Error::new(io::ErrorKind::Unsupported, "volumes and images need Linux 5.8")),
    }
}

impl Overlay {
    fn mount(&self, root: &Path, is_rootless: bool) -> io::Result<()> {
        // An executor chooses the IDs of its nested containers, which are part of these paths.
        if [&self.upper, &self.work].iter().any(|path| path.to_string_lossy().contains([',', '\\'])) {
            return Err(PathError::MountOption(self.upper.clone()).into());
        }
        // Mount options are limited in length, so use layer paths relative to the store.
        nix::unistd::chdir(&self.store)?;
        let layers: Vec<_> = self.layers.iter().rev().map(String::as_str).collect();
        let (upper, work) = (self.upper.display(), self.work.display());
        // A user namespace cannot set `trusted.overlay.*` attributes.
        let xattrs = if is_rootless { ",userxattr" } else { "" };
        let options = format!("lowerdir={},upperdir={upper},workdir={work}{xattrs}", layers.join(":"));
        // An image may contain a node for any device of the host.
        let mount =
            |options: &str| mount(Some("overlay"), root, Some("overlay"), MsFlags::MS_NODEV, Some(options));
        // `volatile` skips syncing, because the upper layer is not needed after a host crash. Otherwise every
        // unmount would wait for a sync of the whole disk.
        match mount(&format!("{options},volatile")) {
            // `volatile` needs Linux 5.10.
            Err(nix::Error::EINVAL) => Ok(mount(&options)?),
            mounted => Ok(mounted?),
        }
    }
}

/// Makes all submounts read-only, which a remount does not do. See mount_setattr(2).
fn protect_mounts_below(at: &OwnedFd) -> io::Result<()> {
    let change =
        libc::mount_attr { attr_set: libc::MOUNT_ATTR_RDONLY, attr_clr: 0, propagation: 0, userns_fd: 0 };
    let (flags, size) = (libc::AT_EMPTY_PATH | libc::AT_RECURSIVE, size_of_val(&change));
    // SAFETY: the kernel only reads the path and the `mount_attr`, which outlive the call.
    let done = unsafe {
        libc::syscall(libc::SYS_mount_setattr, at.as_raw_fd(), c"".as_ptr(), flags, &raw const change, size)
    };
    match nix::Error::result(done) {
        // mount_setattr(2) needs Linux 5.12.
        Ok(_) | Err(nix::Error::ENOSYS) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns the mount's `nosuid`, `nodev`, `noexec` and `nosymfollow` flags, which a remount would clear.
fn locked_flags(at: &OwnedFd) -> io::Result<MsFlags> {
    let has = rustix::fs::fstatvfs(at)?.f_flag;
    // `ST_NOSYMFOLLOW` and `MS_NOSYMFOLLOW`. See statfs(2).
    let no_symlinks = (StatVfsMountFlags::from_bits_retain(0x2000), MsFlags::from_bits_retain(0x100));
    let pairs = [
        (StatVfsMountFlags::NOSUID, MsFlags::MS_NOSUID),
        (StatVfsMountFlags::NODEV, MsFlags::MS_NODEV),
        (StatVfsMountFlags::NOEXEC, MsFlags::MS_NOEXEC),
        no_symlinks,
    ];
    Ok(pairs.iter().filter(|(flag, _)| has.contains(*flag)).map(|(_, flag)| *flag).collect())
}
