//! `disk/xfs`: the kernel accounts and limits containers' disk usage with XFS project quotas. See
//! xfs_quota(8).
//!
//! Each sandbox and each volume is a project, and new files inherit the project ID of their directory. The
//! filesystem knows which IDs are in use, so the agent does not checkpoint them.

use std::ffi::{OsStr, c_long};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use libprocess::metrics::Metrics;
use mesos_api::resources::Ranges;
use nix::libc;
use rustix::fs::{CWD, Dir, FileType, Mode, OFlags, ResolveFlags, openat, openat2};
use rustix::io::Errno;
use rustix::ioctl::{Getter, Opcode, Setter, ioctl, opcode};

use super::SetupError;
use super::disk::{DiskMeter, QuotaTree};
use crate::plan::Profile;

/// The unit of the kernel's block limits, in bytes.
const BLOCK: u64 = 1024;

/// The XFS settings from the agent's flags.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// `--xfs_project_range`
    pub projects: Ranges,
    /// `--enforce_container_disk_quota`
    pub enforces: bool,
    /// The bytes that a container may write beyond its quota before it is killed (`--xfs_quota_headroom` with
    /// `--xfs_kill_containers`). With `None`, writes beyond the quota fail and the container keeps running.
    pub headroom: Option<u64>,
}

pub(super) struct Projects {
    settings: Settings,
    /// Where the search for a free project ID resumes, as an offset into the range.
    next: AtomicU64,
}

impl Projects {
    /// Checks that the work directory supports project quotas. An error explains what is missing.
    pub(super) fn new(work_dir: &Path, settings: Settings) -> Result<Projects, SetupError> {
        // Project 0 holds all files that have no project.
        let found = open(work_dir).and_then(|directory| used(&directory, 0));
        found.map_err(SetupError::XfsQuota)?;
        Ok(Projects { settings, next: AtomicU64::new(0) })
    }

    fn is_ours(&self, project: u32) -> bool {
        self.settings.projects.iter().any(|range| (range.begin..=range.end).contains(&project.into()))
    }

    /// Returns a project ID that no file uses. Concurrent callers get different IDs.
    fn free(&self, directory: &OwnedFd) -> io::Result<u32> {
        let n = self.settings.projects.count();
        for _ in 0..n {
            let mut nth = self.next.fetch_add(1, Ordering::Relaxed) % n;
            for range in self.settings.projects.iter() {
                if nth >= range.count() {
                    nth -= range.count();
                    continue;
                }
                let project = u32::try_from(range.begin + nth).map_err(io::Error::other)?;
                if used(directory, project)?.n_files == 0 {
                    return Ok(project);
                }
                break;
            }
        }
        let why = "all IDs in --xfs_project_range are used by existing sandboxes and volumes; make the range larger or \
                   --gc_delay shorter";
        Err(io::Error::other(why))
    }
}

impl DiskMeter for Projects {
    const NAME: &'static str = "disk/xfs";
    const IS_QUICK: bool = true;

    fn usage(&self, tree: &QuotaTree) -> u64 {
        let measure = || -> io::Result<u64> {
            let directory = open(&tree.roots[0])?;
            Ok(used(&directory, attributes(&directory)?.project)?.bytes)
        };
        measure().unwrap_or(0)
    }

    fn limit(&self, tree: &QuotaTree) -> io::Result<()> {
        let directory = open(&tree.roots[0])?;
        if used(&directory, 0).is_err() {
            // A volume on another filesystem, without project quotas. The sandboxes' filesystem was checked
            // at startup.
            return Ok(());
        }
        let project = match attributes(&directory)?.project {
            // Assigned by an earlier container or agent run.
            project if self.is_ours(project) => project,
            _ => self.free(&directory)?,
        };
        for root in &tree.roots {
            match open(root) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                root => assign(&root?, project)?,
            }
        }
        let soft = tree.quota.filter(|_| self.settings.enforces).unwrap_or(0);
        // Zero means unlimited.
        let hard = if soft == 0 { 0 } else { soft + self.settings.headroom.unwrap_or(0) };
        limit(&directory, project, soft, hard)
    }

    fn set_metrics(&self, work_dir: &Path, metrics: &Metrics) -> bool {
        let total = self.settings.projects.count() as f64;
        metrics.gauge("containerizer/mesos/disk/project_ids_total").set(total);
        if let Ok(directory) = open(work_dir) {
            let next = |it: &NextQuota| next_quota(&directory, it.project.checked_add(1)?);
            let all = std::iter::successors(next_quota(&directory, 1), next);
            let n_used = all.filter(|it| it.n_files > 0 && self.is_ours(it.project)).count();
            metrics.gauge("containerizer/mesos/disk/project_ids_free").set(total - n_used as f64);
        }
        true
    }

    /// Blocks changing project IDs. Otherwise a file's owner could charge it to another container's quota.
    fn system_calls(&self) -> Option<Profile> {
        let forbidden = [
            ("ioctl", Some((1, u64::from(SET)))),
            ("ioctl", Some((1, u64::from(SET_FLAGS)))),
            ("file_setattr", None),
        ];
        self.settings.enforces.then(|| Profile::without(&forbidden))
    }
}

fn open(directory: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(CWD, directory, flags, Mode::empty())?)
}

/// `struct fsxattr` of linux/fs.h.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Attributes {
    flags: u32,
    extent_size: u32,
    n_extents: u32,
    project: u32,
    extent_size_of_copies: u32,
    padding: [u8; 8],
}

/// `FS_XFLAG_PROJINHERIT`: new files inherit the directory's project ID.
const INHERITS: u32 = 0x200;
/// `FS_IOC_FSGETXATTR` and `FS_IOC_FSSETXATTR`
const GET: Opcode = opcode::read::<Attributes>(b'X', 31);
const SET: Opcode = opcode::write::<Attributes>(b'X', 32);
/// `FS_IOC_SETFLAGS`, which can clear [`INHERITS`] on a directory.
const SET_FLAGS: Opcode = opcode::write::<std::ffi::c_long>(b'f', 2);

fn attributes(file: &OwnedFd) -> io::Result<Attributes> {
    // SAFETY: `FS_IOC_FSGETXATTR` writes a `struct fsxattr`, which `Attributes` mirrors.
    Ok(unsafe { ioctl(file, Getter::<GET, Attributes>::new()) }?)
}

fn set_project(file: &OwnedFd, project: u32) -> io::Result<()> {
    let old = attributes(file)?;
    let new = Attributes { flags: old.flags | INHERITS, project, ..old };
    // SAFETY: `FS_IOC_FSSETXATTR` reads a `struct fsxattr`, which `Attributes` mirrors.
    Ok(unsafe { ioctl(file, Setter::<SET, Attributes>::new(new)) }?)
}

/// Recursively assigns a directory to a project. Never follows symlinks, because containers may be modifying
/// the volume.
fn assign(root: &OwnedFd, project: u32) -> io::Result<()> {
    if attributes(root)?.project == project {
        return Ok(());
    }
    let mut left = vec![(PathBuf::from("."), FileType::Directory)];
    while let Some((path, kind)) = left.pop() {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        let file = match openat2(root, &path, flags, Mode::empty(), resolve) {
            Err(Errno::NOENT | Errno::LOOP | Errno::NOTDIR) => continue,
            file => file?,
        };
        if path != Path::new(".") {
            set_project(&file, project)?;
        }
        if kind != FileType::Directory {
            continue;
        }
        for entry in Dir::read_from(&file)? {
            let entry = entry?;
            let name = entry.file_name().to_bytes();
            // Other file types have no data blocks.
            let counts = matches!(entry.file_type(), FileType::Directory | FileType::RegularFile);
            if counts && !matches!(name, b"." | b"..") {
                left.push((path.join(OsStr::from_bytes(name)), entry.file_type()));
            }
        }
    }
    // Set the root last, so that the next agent redoes an interrupted assignment.
    set_project(root, project)
}

struct ProjectUsage {
    bytes: u64,
    n_files: u64,
}

/// `PRJQUOTA` of linux/quota.h.
const PRJQUOTA: i32 = 2;

/// Gets or sets a project's quota on the filesystem of `directory`. See quotactl(2).
fn quota(command: i32, directory: impl AsFd, project: u32, quota: &mut libc::dqblk) -> io::Result<()> {
    let (directory, command) = (directory.as_fd().as_raw_fd(), command << 8 | PRJQUOTA);
    // SAFETY: `Q_GETQUOTA` and `Q_SETQUOTA` both take a `struct dqblk`.
    let done: c_long = unsafe {
        libc::syscall(libc::SYS_quotactl_fd, directory, command, project, std::ptr::from_mut(quota))
    };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// `struct if_nextdqblk` of linux/quota.h.
#[repr(C)]
#[derive(Default)]
struct NextQuota {
    space: [u64; 3],
    limits_of_files: [u64; 2],
    n_files: u64,
    times: [u64; 2],
    valid: u32,
    project: u32,
}

/// Returns the first project with an ID of at least `from` that the filesystem knows.
fn next_quota(directory: &OwnedFd, from: u32) -> Option<NextQuota> {
    const Q_GETNEXTQUOTA: i32 = 0x80_0009;
    let (mut found, command) = (NextQuota::default(), Q_GETNEXTQUOTA << 8 | PRJQUOTA);
    // SAFETY: `Q_GETNEXTQUOTA` writes a `struct if_nextdqblk`, which `NextQuota` mirrors.
    let done =
        unsafe { libc::syscall(libc::SYS_quotactl_fd, directory.as_raw_fd(), command, from, &raw mut found) };
    (done == 0).then_some(found)
}

fn no_quota() -> libc::dqblk {
    // SAFETY: `dqblk` has only integer fields, so all zeroes is valid.
    unsafe { std::mem::zeroed() }
}

fn used(directory: &OwnedFd, project: u32) -> io::Result<ProjectUsage> {
    let mut found = no_quota();
    match quota(libc::Q_GETQUOTA, directory, project, &mut found) {
        // The project ID has never been used.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(ProjectUsage { bytes: 0, n_files: 0 }),
        done => done.map(|()| ProjectUsage { bytes: found.dqb_curspace, n_files: found.dqb_curinodes }),
    }
}

fn limit(directory: &OwnedFd, project: u32, soft: u64, hard: u64) -> io::Result<()> {
    let (soft, hard) = (soft.div_ceil(BLOCK), hard.div_ceil(BLOCK));
    let valid = libc::QIF_BLIMITS;
    let mut new = libc::dqblk { dqb_bsoftlimit: soft, dqb_bhardlimit: hard, dqb_valid: valid, ..no_quota() };
    quota(libc::Q_SETQUOTA, directory, project, &mut new)
}
