//! Moves file owners between the inode and an extended attribute.
//!
//! Outside a user namespace, a user can neither read nor delete the files of subordinate IDs. So a file that no
//! container uses belongs to the agent's user, and an extended attribute records the owner that containers see.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use mesos_api::try_eprintln;
use mesos_checkpoint::for_each_entry;
use rustix::fs::{
    FileType, Gid, Mode, OFlags, Uid, XattrFlags, fchmod, fchown, fgetxattr, fremovexattr, fsetxattr, fstat,
    open, openat,
};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

use super::id_map;
use super::id_map::SubordinateIds;

/// Its value is `UID:GID`, where 0 stands for the container's own user or group.
const XATTR: &str = "user.mesos.owner";
/// The ID of the agent's user while it reclaims files. It displaces no subordinate ID.
const RECLAIMER: u32 = u32::MAX - 1;

/// Returns the name and value of the extended attribute that records an owner. Root needs none.
pub(crate) fn xattr(uid: u32, gid: u32) -> Option<(Vec<u8>, Vec<u8>)> {
    ((uid, gid) != (0, 0)).then(|| (XATTR.into(), format!("{uid}:{gid}").into()))
}

fn recorded(file: &OwnedFd) -> Option<(u32, u32)> {
    let mut value = [0; 24];
    let length = fgetxattr(file, XATTR, &mut value).ok()?;
    let (uid, gid) = str::from_utf8(&value[..length]).ok()?.split_once(':')?;
    let parse = |id: &str| id.parse().ok().filter(|id: &u32| *id < RECLAIMER);
    parse(uid).zip(parse(gid))
}

/// Gives the files below `path` their recorded owners. The caller is in the container's user namespace.
pub(crate) fn restore(path: &Path) -> io::Result<()> {
    walk(path, |file| {
        let Some((uid, gid)) = recorded(file) else { return Ok(()) };
        let uid = if uid == 0 { geteuid() } else { Uid::from_raw(uid) };
        let gid = if gid == 0 { getegid() } else { Gid::from_raw(gid) };
        if (uid, gid) == (geteuid(), getegid()) {
            // overlayfs would copy the file for nothing.
            return Ok(());
        }
        match fchown(file, Some(uid), Some(gid)).and_then(|()| fremovexattr(file, XATTR)) {
            // The ID is not mapped, or another container was faster.
            Err(Errno::INVAL | Errno::NODATA) => Ok(()),
            result => result,
        }
    })
}

/// Records the owners of the files below `path`, and makes the files deletable by the agent's user.
fn reclaim(path: &Path) -> io::Result<()> {
    walk(path, |file| {
        let stat = fstat(file)?;
        let [uid, gid] = [stat.st_uid, stat.st_gid].map(|id| if id == RECLAIMER { 0 } else { id });
        if let Some((_, value)) = xattr(uid, gid) {
            // Without room for the record, the file is still reclaimed: deleting files is how a full disk recovers.
            let _ = fsetxattr(file, XATTR, &value, XattrFlags::empty());
            fchown(file, Some(geteuid()), Some(getegid()))?;
        }
        if FileType::from_raw_mode(stat.st_mode).is_dir() && stat.st_mode & 0o700 != 0o700 {
            fchmod(file, Mode::from_raw_mode(stat.st_mode | 0o700))?;
        }
        Ok(())
    })
}

/// Visits the directory `root`, and the directories and regular files below it. Other files cannot have the attribute.
fn walk(root: &Path, visit: fn(&OwnedFd) -> rustix::io::Result<()>) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let below = for_each_entry(root, |parent, name, stat| match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory | FileType::RegularFile => visit(&openat(parent, name, flags, Mode::empty())?),
        _ => Ok(()),
    });
    let itself = open(root, flags, Mode::empty()).and_then(|root| visit(&root));
    match below.and(itself.map_err(io::Error::from)) {
        // A file of another host user, such as `lost+found`, is not a container's.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result,
    }
}

/// `mesos containerizer reclaim DIRECTORY…`: returns the files of subordinate IDs to the calling user.
pub fn main() -> ExitCode {
    let paths: Vec<PathBuf> = std::env::args_os().skip(3).map(PathBuf::from).collect();
    if paths.is_empty() {
        try_eprintln!("usage: mesos containerizer reclaim DIRECTORY…");
        return ExitCode::from(2);
    }
    if let Err(error) = id_map::enter(RECLAIMER, RECLAIMER, SubordinateIds::find().ok()) {
        try_eprintln!("could not create a user namespace: {error}");
        return ExitCode::FAILURE;
    }
    let mut code = ExitCode::SUCCESS;
    for path in paths {
        if let Err(error) = path.read_dir().and_then(|_| reclaim(&path)) {
            try_eprintln!("could not reclaim `{}`: {error}", path.display());
            code = ExitCode::FAILURE;
        }
    }
    code
}
