//! Prepares the paths that the fetcher writes to.
//!
//! An archive can contain symlinks to any path, and the fetcher may see the host's filesystem. Later entries and later
//! URIs must therefore not follow a symlink out of the sandbox.

use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use rustix::fs::{Mode, OFlags, ResolveFlags, mkdirat, open, openat2};
use rustix::io::Errno;

/// How often a path with `..` is resolved. Any concurrent mount or rename on the host fails an attempt. See openat2(2).
const OPEN_ATTEMPTS: usize = 128;

pub(super) fn escapes(name: &Path) -> io::Error {
    io::Error::other(format!("`{}` escapes the sandbox", name.display()))
}

/// Creates the directory `name` and its ancestors in the sandbox, and returns its path. Ignores a leading `/`, as tar(1)
/// does.
pub(super) fn create_directory(sandbox: &Path, name: &Path) -> io::Result<PathBuf> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let root = open(sandbox, flags, Mode::empty())?;
    let (mut parent, mut path) = (root.try_clone()?, PathBuf::new());
    for part in name.components() {
        let part = match part {
            Component::Normal(part) => part,
            Component::ParentDir => return Err(escapes(name)),
            _ => continue,
        };
        match mkdirat(&parent, part, Mode::from_raw_mode(0o777)) {
            Ok(()) | Err(Errno::EXIST) => path.push(part),
            Err(error) => return Err(error.into()),
        }
        let mut attempts =
            (0..OPEN_ATTEMPTS).map(|_| openat2(&root, &path, flags, Mode::empty(), ResolveFlags::BENEATH));
        parent = match attempts.find(|it| !matches!(it, Err(Errno::AGAIN))).unwrap_or(Err(Errno::AGAIN)) {
            Err(Errno::XDEV) => return Err(escapes(name)),
            opened => opened?,
        };
    }
    Ok(sandbox.join(path))
}

/// Returns the path of the file `name` in the sandbox, and creates its directory. The file itself may be a symlink.
pub(super) fn locate_file(sandbox: &Path, name: &Path) -> io::Result<PathBuf> {
    let leads_up = name.components().any(|part| part == Component::ParentDir);
    let (parent, file) =
        name.parent().zip(name.file_name()).filter(|_| !leads_up).ok_or_else(|| escapes(name))?;
    Ok(create_directory(sandbox, parent)?.join(file))
}

/// Returns the path for a new file `name` in the sandbox. Creates its directory, and unlinks an earlier file of that name,
/// which may be a link or read-only. An empty directory gives way too, as with tar(1).
pub(super) fn prepare_file(sandbox: &Path, name: &Path) -> io::Result<PathBuf> {
    let path = locate_file(sandbox, name)?;
    match fs::remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => fs::remove_dir(&path).map(|()| path),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// MESOS-9610
    #[test]
    fn symlinks_are_followed_only_within_the_sandbox() {
        let host = tempfile::tempdir().unwrap();
        let sandbox = create_directory(host.path(), Path::new("sandbox")).unwrap();
        fs::write(host.path().join("file"), "host").unwrap();
        for (name, target) in [("file", "../file"), ("up", ".."), ("here", ".")] {
            std::os::unix::fs::symlink(target, sandbox.join(name)).unwrap();
        }
        let write =
            |name| prepare_file(&sandbox, Path::new(name)).and_then(|it| fs::write(it, "task")).is_ok();
        assert_eq!(["file", "here/a/b", "/c"].map(write), [true; 3]);
        assert_eq!(["up/file", "up/new/file", "../file", ".."].map(write), [false; 4]);
        assert_eq!(fs::read_to_string(host.path().join("file")).unwrap(), "host");
        assert_eq!(fs::read_dir(host.path()).unwrap().count(), 2);
    }
}
