//! Gives a container its own view of the machine: processes, mounts, and a root directory.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

use nix::libc;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, ResolveFlags, StatVfsMountFlags, openat2, statat};
use rustix::io::Errno;

use super::error::{LaunchError, step};
use super::secret::{Secret, SecretFile};
use super::{LaunchPlan, Mount, Namespace, Overlay, users};

const NONE: Option<&str> = None;

/// The namespaces of a process, with their flags. That of users is first: it gives the rights to enter the others. That of mounts is last:
/// paths mean something else after it.
const KINDS: [(&str, CloneFlags); 7] = [
    ("user", CloneFlags::CLONE_NEWUSER),
    ("ipc", CloneFlags::CLONE_NEWIPC),
    ("uts", CloneFlags::CLONE_NEWUTS),
    ("net", CloneFlags::CLONE_NEWNET),
    ("cgroup", CloneFlags::CLONE_NEWCGROUP),
    ("pid", CloneFlags::CLONE_NEWPID),
    ("mnt", CloneFlags::CLONE_NEWNS),
];

/// Enters the namespaces of the outer container, and makes that of processes. Returns whether the next process that is forked is in
/// another one of these.
pub(super) fn enter(plan: &LaunchPlan) -> Result<bool, LaunchError> {
    let mut has_own_pids = false;
    if let Some(pid) = plan.enter {
        let place = |pid: &str, kind: &str| PathBuf::from(format!("/proc/{pid}/ns/{kind}"));
        let outer = pid.to_string();
        let [own, of_children] =
            ["pid", "pid_for_children"].map(|kind| std::fs::read_link(place(&outer, kind)).ok());
        if own != of_children {
            // That process waits outside of the container, which is starting or ending. It has the files of the host.
            return Err(step("enter the outer container")(io::Error::other("it does not run")));
        }
        let mut entered = Vec::new();
        for (kind, flag) in KINDS {
            let (ours, theirs) = (place("self", kind), place(&outer, kind));
            let differ = std::fs::read_link(&ours).ok() != std::fs::read_link(&theirs).ok();
            // An image of its own has to be visible. A process that has entered a namespace for processes cannot make one.
            let has_own = match kind {
                "mnt" => plan.root.is_some(),
                "pid" => plan.namespaces.contains(&Namespace::Pid),
                _ => false,
            };
            if differ && !has_own {
                let file = File::open(&theirs).map_err(step("find the namespaces of the outer container"))?;
                entered.push((file, flag));
            }
        }
        for (file, flag) in entered {
            has_own_pids |= flag == CloneFlags::CLONE_NEWPID;
            setns(&file, flag).map_err(step("enter the namespaces of the outer container"))?;
        }
    }
    if !plan.namespaces.is_empty() && !users::is_administrator() {
        users::separate().map_err(step("make a namespace for users"))?;
    }
    if plan.namespaces.contains(&Namespace::Pid) {
        unshare(CloneFlags::CLONE_NEWPID).map_err(step("make a namespace for processes"))?;
        has_own_pids = true;
    }
    Ok(has_own_pids)
}

/// Makes the other namespaces, mounts what the plan says, and changes the root directory.
pub(super) fn furnish(plan: &LaunchPlan) -> Result<(), LaunchError> {
    if let Some(network) = &plan.network {
        let enter = || -> io::Result<()> { Ok(setns(File::open(network)?, CloneFlags::CLONE_NEWNET)?) };
        enter().map_err(step("enter the container's network"))?;
    }
    let mut flags = CloneFlags::empty();
    for namespace in &plan.namespaces {
        flags |= match namespace {
            Namespace::Mount => CloneFlags::CLONE_NEWNS,
            Namespace::Ipc => CloneFlags::CLONE_NEWIPC,
            Namespace::Hostname => CloneFlags::CLONE_NEWUTS,
            Namespace::Cgroup => CloneFlags::CLONE_NEWCGROUP,
            Namespace::Network => CloneFlags::CLONE_NEWNET,
            Namespace::Pid => CloneFlags::empty(),
        };
    }
    if flags.is_empty() {
        return Ok(());
    }
    unshare(flags).map_err(step("make namespaces"))?;
    if flags.contains(CloneFlags::CLONE_NEWNET) {
        raise_loopback().map_err(step("start the loopback interface"))?;
    }
    if let Some(hostname) = &plan.hostname {
        nix::unistd::sethostname(hostname).map_err(step("set the host name"))?;
    }
    if !flags.contains(CloneFlags::CLONE_NEWNS) {
        return Ok(());
    }
    // What is mounted here must not appear on the host.
    mount(NONE, "/", NONE, MsFlags::MS_SLAVE | MsFlags::MS_REC, NONE)
        .map_err(step("separate the mounts from those of the host"))?;
    if plan.root.is_none() && plan.enter.is_some() && plan.namespaces.contains(&Namespace::Pid) {
        // The mounts below need `/proc/self`, and the `/proc` of the outer container does not have this process.
        mount(Some("proc"), "/proc", Some("proc"), MsFlags::MS_NOSUID, NONE)
            .map_err(step("mount `/proc`"))?;
    }
    if let Some(root) = &plan.root {
        let mounted = match &plan.overlay {
            Some(overlay) => overlay.mount(root),
            // Only a mount can become the root directory.
            None => mount(Some(root), root, NONE, MsFlags::MS_BIND, NONE).map_err(io::Error::from),
        };
        mounted.map_err(step("mount the root file system"))?;
    }
    let root = plan.root.as_deref().unwrap_or(Path::new("/"));
    for each in &plan.mounts {
        each.mount(root, &plan.untrusted).map_err(step(format!("mount `{}`", each.target.display())))?;
    }
    if plan.root.is_some() {
        let change = || -> io::Result<()> {
            nix::unistd::chdir(root)?;
            nix::unistd::pivot_root(".", ".")?;
            umount2(".", MntFlags::MNT_DETACH)?;
            Ok(nix::unistd::chdir("/")?)
        };
        change().map_err(step("change the root directory"))?;
    }
    Ok(())
}

fn raise_loopback() -> io::Result<()> {
    let socket = std::os::unix::net::UnixDatagram::unbound()?;
    // SAFETY: it consists of numbers, and of a pointer that may be null.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_name[..2].copy_from_slice(&b"lo".map(|byte| byte as libc::c_char));
    request.ifr_ifru.ifru_flags = libc::IFF_UP as libc::c_short;
    // SAFETY: the kernel reads this structure.
    let done = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS as _, &raw const request) };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Opens a path, and follows no link in the part of it that is below `untrusted`.
pub(crate) fn open_path(path: &Path, untrusted: &Path) -> rustix::io::Result<OwnedFd> {
    let open = |path| rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
    match path.strip_prefix(untrusted) {
        Ok(below) => open_below(&open(untrusted)?, below, true),
        Err(_) => open(path),
    }
}

/// A path that names an open file, wherever that is moved.
fn path_of(file: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Opens a path below `base`. Links lead nowhere outside of it, and nowhere at all if they are `untrusted`.
fn open_below(base: &OwnedFd, path: &Path, untrusted: bool) -> rustix::io::Result<OwnedFd> {
    let resolve =
        if untrusted { ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS } else { ResolveFlags::IN_ROOT };
    let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
    openat2(base, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve)
}

impl Overlay {
    fn mount(&self, root: &Path) -> io::Result<()> {
        // The options of a mount are short, so the layers are named within their directory.
        nix::unistd::chdir(&self.store)?;
        let layers: Vec<_> = self.layers.iter().rev().map(String::as_str).collect();
        let (upper, work) = (self.upper.display(), self.work.display());
        let options = format!("lowerdir={},upperdir={upper},workdir={work}", layers.join(":"));
        let mount =
            |options: &str| mount(Some("overlay"), root, Some("overlay"), MsFlags::empty(), Some(options));
        // Nobody needs the changes after a crash of the machine. Otherwise, the end of each container would wait for the whole disk.
        match mount(&format!("{options},volatile")) {
            // Linux has this since 5.10.
            Err(nix::Error::EINVAL) => Ok(mount(&options)?),
            mounted => Ok(mounted?),
        }
    }
}

impl Mount {
    fn mount(&self, root: &Path, sandbox: &Path) -> io::Result<()> {
        if let Some(overlay) = &self.overlay {
            overlay.mount(&self.source)?;
        }
        let (base, below) = match &self.inside {
            Some(inside) => (join(root, inside), self.target.strip_prefix(inside).unwrap_or(&self.target)),
            None => (root.to_owned(), self.target.as_path()),
        };
        let untrusted = self.inside.is_some();
        let below: PathBuf = below.components().filter(|part| matches!(part, Component::Normal(_))).collect();
        let base = open_path(&base, sandbox)?;
        // The descriptor is bound, not the path: a task may replace a directory of its sandbox by a link at any time.
        let binds_source = self.file_system.is_none() && self.secret.is_none();
        let source = binds_source.then(|| open_path(&self.source, sandbox)).transpose()?;
        let at = match open_below(&base, &below, untrusted) {
            Err(Errno::NOENT) => {
                let is_directory =
                    self.file_system.is_some() || source.as_ref().is_some_and(|it| path_of(it).is_dir());
                make(&base, &below, is_directory, untrusted)?;
                open_below(&base, &below, untrusted)?
            }
            at => at?,
        };
        let target = path_of(&at);
        let data = Some(self.options.as_str()).filter(|options| !options.is_empty());
        if let Some(kind) = &self.file_system {
            let flags =
                MsFlags::MS_NOSUID | if self.read_only { MsFlags::MS_RDONLY } else { MsFlags::empty() };
            mount(Some(kind.as_str()), &target, Some(kind.as_str()), flags, data)?;
            return Ok(());
        }
        let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
        let secret = self.secret.as_ref().map(Secret::file).transpose()?;
        let bound = secret.as_ref().map(SecretFile::path).or_else(|| source.as_ref().map(path_of));
        mount(bound.as_ref(), &target, NONE, flags, NONE)?;
        drop(secret);
        if self.read_only {
            // The descriptor is that of the place below the mount.
            let at = open_below(&base, &below, untrusted)?;
            let target = path_of(&at);
            let flags =
                MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY | MsFlags::MS_NOSUID | kept(&at)?;
            mount(NONE, &target, NONE, flags, NONE)?;
            protect_mounts_below(&at)?;
        }
        Ok(())
    }
}

/// Makes the mounts inside a mount read-only, which a remount does not.
fn protect_mounts_below(at: &OwnedFd) -> io::Result<()> {
    let change =
        libc::mount_attr { attr_set: libc::MOUNT_ATTR_RDONLY, attr_clr: 0, propagation: 0, userns_fd: 0 };
    let (flags, size) = (libc::AT_EMPTY_PATH | libc::AT_RECURSIVE, size_of_val(&change));
    // SAFETY: the kernel only reads the text and the structure.
    let done = unsafe {
        libc::syscall(libc::SYS_mount_setattr, at.as_raw_fd(), c"".as_ptr(), flags, &raw const change, size)
    };
    match nix::Error::result(done) {
        // Linux has this since 5.12.
        Ok(_) | Err(nix::Error::ENOSYS) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// What the file system of a mount forbids already. Only root of the host may allow it again.
fn kept(at: &OwnedFd) -> io::Result<MsFlags> {
    let has = rustix::fs::fstatvfs(at)?.f_flag;
    let pairs =
        [(StatVfsMountFlags::NODEV, MsFlags::MS_NODEV), (StatVfsMountFlags::NOEXEC, MsFlags::MS_NOEXEC)];
    Ok(pairs.iter().filter(|(flag, _)| has.contains(*flag)).map(|(_, flag)| *flag).collect())
}

fn join(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

/// Makes what is missing of a path: directories, and a file at its end for the mount of one.
pub(super) fn make(base: &OwnedFd, path: &Path, is_directory: bool, untrusted: bool) -> io::Result<()> {
    let parts: Vec<_> = path.iter().collect();
    let owner = rustix::fs::fstat(base)?;
    let mut above = PathBuf::new();
    for (n, part) in parts.iter().enumerate() {
        let whole = above.join(part);
        match open_below(base, &whole, untrusted) {
            Ok(_) => {}
            Err(Errno::NOENT) => {
                let directory = open_below(base, &above, untrusted)?;
                if is_directory || n + 1 < parts.len() {
                    rustix::fs::mkdirat(&directory, *part, Mode::from_raw_mode(0o755))?;
                } else {
                    let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::CLOEXEC;
                    rustix::fs::openat(&directory, *part, flags, Mode::from_raw_mode(0o644))?;
                }
                if untrusted {
                    // In a sandbox, all belongs to its user.
                    let (uid, gid) =
                        (rustix::fs::Uid::from_raw(owner.st_uid), rustix::fs::Gid::from_raw(owner.st_gid));
                    rustix::fs::chownat(
                        directory.as_fd(),
                        *part,
                        Some(uid),
                        Some(gid),
                        AtFlags::SYMLINK_NOFOLLOW,
                    )?;
                }
            }
            Err(error) => return Err(error.into()),
        }
        above = whole;
    }
    Ok(())
}

/// Links in `/dev` of a container with an image.
pub(super) fn link_devices() -> io::Result<()> {
    let is_link = |path: &str| {
        statat(CWD, path, AtFlags::SYMLINK_NOFOLLOW)
            .is_ok_and(|it| FileType::from_raw_mode(it.st_mode) == FileType::Symlink)
    };
    let links = [
        ("/proc/self/fd", "/dev/fd"),
        ("/proc/self/fd/0", "/dev/stdin"),
        ("/proc/self/fd/1", "/dev/stdout"),
        ("/proc/self/fd/2", "/dev/stderr"),
        ("pts/ptmx", "/dev/ptmx"),
    ];
    links.iter().filter(|(_, at)| !is_link(at)).try_for_each(|(to, at)| std::os::unix::fs::symlink(to, at))
}
