//! Fills an empty named volume with the image's files at its mount point, as Docker does.
//!
//! Other containers can write to the volume meanwhile. So every file is created relative to an open directory, is
//! changed only through its descriptor, and no symlink is followed.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;

use rustix::fs::{
    AtFlags, Dir, FileType, FlockOperation, Gid, Mode, OFlags, ResolveFlags, Stat, Uid, fchmod, fchown,
    flock, fstat, mkdirat, openat2, readlinkat, statat, symlinkat,
};
use rustix::io::Errno;

/// Copies the directory `image` to `volume` if the volume is empty. `owner` replaces the UID and GID of all files. `root`
/// is the host UID of the image's root.
pub(super) fn seed(
    volume: &OwnedFd,
    image: &OwnedFd,
    owner: Option<(u32, u32)>,
    root: u32,
) -> io::Result<()> {
    if !FileType::from_raw_mode(fstat(volume)?.st_mode).is_dir() {
        return Ok(());
    }
    let (to, from) = (open(volume, c".", OFlags::DIRECTORY)?, open(image, c".", OFlags::DIRECTORY)?);
    if lock(&to) && names(&to)?.next().is_none() {
        copy_directory(&from, &to, owner)?;
        let stat = fstat(&from)?;
        // The volume already belongs to the container's user, who could not write to a directory of root.
        if stat.st_uid != root || stat.st_mode & 0o002 != 0 {
            set_attributes(&to, &stat, owner)?;
        }
    }
    Ok(())
}

/// Waits while another launcher fills the volume. The wait is bounded, because a program may lock its data directory.
#[expect(clippy::disallowed_methods, reason = "the launcher is not an actor")]
fn lock(volume: &OwnedFd) -> bool {
    (0..500).any(|_| {
        let is_busy = flock(volume, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK);
        if is_busy {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        !is_busy
    })
}

fn open(directory: &OwnedFd, name: &CStr, flags: OFlags) -> rustix::io::Result<OwnedFd> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    openat2(directory, name, flags | OFlags::CLOEXEC, Mode::empty(), resolve)
}

fn names(directory: &OwnedFd) -> io::Result<impl Iterator<Item = rustix::io::Result<CString>>> {
    let all = Dir::read_from(directory)?.map(|entry| entry.map(|it| it.file_name().to_owned()));
    Ok(all.filter(|name| !name.as_ref().is_ok_and(|it| matches!(it.to_bytes(), b"." | b".."))))
}

fn copy_directory(from: &OwnedFd, to: &OwnedFd, owner: Option<(u32, u32)>) -> io::Result<()> {
    for name in names(from)? {
        match copy_entry(from, to, &name?, owner) {
            // Another container has created the file.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            result => result?,
        }
    }
    Ok(())
}

fn copy_entry(from: &OwnedFd, to: &OwnedFd, name: &CStr, owner: Option<(u32, u32)>) -> io::Result<()> {
    let stat = statat(from, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let copy = match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => {
            let source = open(from, name, OFlags::DIRECTORY)?;
            mkdirat(to, name, Mode::RWXU)?;
            let copy = open(to, name, OFlags::DIRECTORY)?;
            copy_directory(&source, &copy, owner)?;
            copy
        }
        FileType::RegularFile => {
            let mut source = File::from(open(from, name, OFlags::RDONLY)?);
            let mut copy = File::from(open(to, name, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?);
            io::copy(&mut source, &mut copy)?;
            copy.into()
        }
        FileType::Symlink => return Ok(symlinkat(readlinkat(from, name, Vec::new())?, to, name)?),
        // A device node would give access to the host's device.
        _ => return Ok(()),
    };
    set_attributes(&copy, &stat, owner)
}

fn set_attributes(file: &OwnedFd, stat: &Stat, owner: Option<(u32, u32)>) -> io::Result<()> {
    let (uid, gid) = owner.unwrap_or((stat.st_uid, stat.st_gid));
    fchown(file, Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))?;
    // An image must not leave setuid or setgid programs on the host.
    let allowed = if FileType::from_raw_mode(stat.st_mode).is_dir() { 0o3777 } else { 0o777 };
    Ok(fchmod(file, Mode::from_raw_mode(stat.st_mode & allowed))?)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    fn fd(dir: &tempfile::TempDir) -> OwnedFd {
        File::open(dir).unwrap().into()
    }

    fn image() -> tempfile::TempDir {
        let image = tempfile::tempdir().unwrap();
        fs::create_dir(image.path().join("bin")).unwrap();
        fs::write(image.path().join("bin/su"), "x").unwrap();
        fs::set_permissions(image.path().join("bin/su"), fs::Permissions::from_mode(0o4755)).unwrap();
        symlink("/etc/passwd", image.path().join("link")).unwrap();
        image
    }

    #[test]
    fn only_an_empty_volume_is_filled() {
        let (image, volume) = (image(), tempfile::tempdir().unwrap());
        seed(&fd(&volume), &fd(&image), None, 0).unwrap();
        assert_eq!(fs::metadata(volume.path().join("bin/su")).unwrap().permissions().mode(), 0o100_755);
        assert!(volume.path().join("link").is_symlink());
        fs::remove_dir_all(volume.path().join("bin")).unwrap();
        seed(&fd(&volume), &fd(&image), None, 0).unwrap();
        assert!(!volume.path().join("bin").exists());
    }

    #[test]
    fn a_symlink_of_another_container_is_not_followed() {
        let (image, [volume, host]) = (image(), [(); 2].map(|()| tempfile::tempdir().unwrap()));
        symlink(&host, volume.path().join("bin")).unwrap();
        copy_directory(&fd(&image), &fd(&volume), None).unwrap();
        assert_eq!(fs::read_dir(&host).unwrap().count(), 0);
    }
}
