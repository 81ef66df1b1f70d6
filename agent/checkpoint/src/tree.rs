//! Measures and removes directory trees that a task has written.
//!
//! Such a tree can be deeper than `PATH_MAX`, the stack or the limit on open files allow, and it can change during the
//! walk. The walk therefore holds one directory open and returns through `..`. It follows no symlink and enters no mount.
//!
//! Do not use `std::fs::remove_dir_all` instead: it overflows the stack on a deep tree.

use std::collections::HashSet;
use std::ffi::{CStr, CString};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::{fs, io};

use mesos_disk_space::Allocated;
use rustix::fs::{
    AtFlags, Dir, FileType, Mode, OFlags, ResolveFlags, Stat, fstat, openat, openat2, statat, unlinkat,
};
use rustix::io::{Errno, Result};

const DIRECTORY: OFlags =
    OFlags::PATH.union(OFlags::DIRECTORY).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Removes a file or a directory tree, including read-only directories. A filesystem that is mounted below `path` keeps
/// its files.
///
/// # Errors
///
/// Returns the first error, after removing everything else. Returns `NotFound` if `path` does not exist.
pub fn remove_tree(path: impl AsRef<Path>) -> io::Result<()> {
    let path = path.as_ref();
    if !path.symlink_metadata()?.is_dir() {
        return fs::remove_file(path);
    }
    walk(path, &mut Removal)?;
    fs::remove_dir(path)
}

/// Measures what is below these directories, like `du -x`. Hard-linked files count once, and unreadable directories count as
/// empty.
pub fn allocated(roots: &[PathBuf]) -> Allocated {
    let mut usage = Usage::default();
    for root in roots {
        let _ = walk(root, &mut usage);
    }
    usage.allocated
}

/// Calls `visit` with the parent directory, name and status of each entry below `root`.
///
/// # Errors
///
/// Returns the first error, after visiting everything else.
pub fn for_each_entry(
    root: &Path,
    mut visit: impl FnMut(&OwnedFd, &CStr, &Stat) -> Result<()>,
) -> io::Result<()> {
    walk(root, &mut visit)
}

trait Visitor {
    /// Called before a directory is read.
    fn enter(&mut self, _directory: &OwnedFd, _stat: &Stat) {}

    /// Called for each entry; for a directory, after its contents.
    fn visit(&mut self, parent: &OwnedFd, name: &CStr, stat: &Stat) -> Result<()>;
}

impl<F: FnMut(&OwnedFd, &CStr, &Stat) -> Result<()>> Visitor for F {
    fn visit(&mut self, parent: &OwnedFd, name: &CStr, stat: &Stat) -> Result<()> {
        self(parent, name, stat)
    }
}

struct Removal;

impl Visitor for Removal {
    fn enter(&mut self, directory: &OwnedFd, stat: &Stat) {
        if !Mode::from_raw_mode(stat.st_mode).contains(Mode::RWXU) {
            // fchmod(2) rejects an `O_PATH` descriptor. If this fails, the removal reports the missing permission.
            let _ = rustix::fs::chmod(format!("/proc/self/fd/{}", directory.as_raw_fd()), Mode::RWXU);
        }
    }

    fn visit(&mut self, parent: &OwnedFd, name: &CStr, stat: &Stat) -> Result<()> {
        unlinkat(parent, name, if is_directory(stat) { AtFlags::REMOVEDIR } else { AtFlags::empty() })
    }
}

#[derive(Default)]
struct Usage {
    allocated: Allocated,
    hard_links: HashSet<(u64, u64)>,
}

impl Visitor for Usage {
    fn visit(&mut self, _: &OwnedFd, _: &CStr, stat: &Stat) -> Result<()> {
        if stat.st_nlink == 1 || is_directory(stat) || self.hard_links.insert(file_id(stat)) {
            self.allocated.bytes += stat.st_blocks as u64 * 512;
            self.allocated.inodes += 1;
        }
        Ok(())
    }
}

/// A directory between the root and the walk's position.
struct Level {
    name: CString,
    stat: Stat,
    /// The subdirectories that have not been entered yet.
    pending: Vec<CString>,
}

/// The first error of a walk, other than an entry that has disappeared.
struct FirstError(Option<Errno>);

impl FirstError {
    fn record<T>(&mut self, result: Result<T>) -> Option<T> {
        self.0 = self.0.or(result.as_ref().err().copied().filter(|error| *error != Errno::NOENT));
        result.ok()
    }
}

fn walk(root: &Path, visitor: &mut impl Visitor) -> io::Result<()> {
    let mut error = FirstError(None);
    let mut current = rustix::fs::open(root, DIRECTORY, Mode::empty())?;
    let mut level = read_level(&current, CString::default(), visitor, &mut error)?;
    let mut ancestors = Vec::new();
    loop {
        if let Some(name) = level.pending.pop() {
            let entered = openat2(&current, &name, DIRECTORY, Mode::empty(), ResolveFlags::NO_XDEV)
                // Report a mount point as rmdir(2) does.
                .map_err(|error| if error == Errno::XDEV { Errno::BUSY } else { error })
                .and_then(|child| Ok((read_level(&child, name, visitor, &mut error)?, child)));
            if let Some((below, child)) = error.record(entered) {
                ancestors.push(std::mem::replace(&mut level, below));
                current = child;
            }
        } else if let Some(parent) = ancestors.pop() {
            current = openat(&current, "..", DIRECTORY, Mode::empty())?;
            if file_id(&fstat(&current)?) != file_id(&parent.stat) {
                return Err(io::Error::other("a subdirectory was moved concurrently"));
            }
            error.record(visitor.visit(&current, &level.name, &level.stat));
            level = parent;
        } else {
            return error.0.map_or(Ok(()), |error| Err(error.into()));
        }
    }
}

/// Visits the files of a directory and lists its subdirectories.
fn read_level(
    directory: &OwnedFd,
    name: CString,
    visitor: &mut impl Visitor,
    error: &mut FirstError,
) -> Result<Level> {
    let mut level = Level { name, stat: fstat(directory)?, pending: Vec::new() };
    visitor.enter(directory, &level.stat);
    for entry in Dir::new(openat(directory, ".", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        let Some(stat) = error.record(statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)) else { continue };
        if is_directory(&stat) {
            level.pending.push(name.to_owned());
        } else {
            error.record(visitor.visit(directory, name, &stat));
        }
    }
    Ok(level)
}

fn is_directory(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode).is_dir()
}

fn file_id(stat: &Stat) -> (u64, u64) {
    (stat.st_dev, stat.st_ino)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_tree_deeper_than_path_max_is_measured_and_removed_on_a_small_stack() {
        let directory = tempfile::tempdir().unwrap();
        let roots = [directory.path().join("d")];
        let mut deepest = rustix::fs::open(directory.path(), DIRECTORY, Mode::empty()).unwrap();
        for _ in 0..2500 {
            rustix::fs::mkdirat(&deepest, "d", Mode::RWXU).unwrap();
            deepest = openat(&deepest, "d", DIRECTORY, Mode::empty()).unwrap();
        }
        let empty = allocated(&roots);
        let file = openat(deepest, "file", OFlags::CREATE | OFlags::WRONLY, Mode::RUSR).unwrap();
        fs::File::from(file).write_all(&vec![1; 1 << 20]).unwrap();
        assert!(allocated(&roots).bytes > empty.bytes);
        assert_eq!(allocated(&roots).inodes, empty.inodes + 1);
        let removal = std::thread::Builder::new().stack_size(64 << 10).spawn(move || remove_tree(&roots[0]));
        removal.unwrap().join().unwrap().unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn read_only_directories_are_removed_and_the_targets_of_symlinks_are_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        fs::create_dir_all(path("tree/read-only/closed/inner")).unwrap();
        fs::create_dir_all(path("other/kept")).unwrap();
        for link in ["link", "tree/link"] {
            std::os::unix::fs::symlink(path("other"), path(link)).unwrap();
        }
        for (name, mode) in [("tree/read-only/closed", 0), ("tree/read-only", 0o555)] {
            rustix::fs::chmod(path(name), Mode::from_raw_mode(mode)).unwrap();
        }
        for name in ["link", "tree"] {
            remove_tree(path(name)).unwrap();
            assert_eq!(remove_tree(path(name)).unwrap_err().kind(), io::ErrorKind::NotFound);
        }
        assert!(path("other/kept").exists());
    }

    #[test]
    fn a_moved_directory_does_not_lead_the_walk_out_of_its_tree() {
        struct Mover<'a>(&'a Path);
        impl Visitor for Mover<'_> {
            fn visit(&mut self, _: &OwnedFd, name: &CStr, _: &Stat) -> Result<()> {
                assert_eq!(name, c"inner");
                rustix::fs::rename(self.0.join("tree/moved"), self.0.join("moved"))
            }
        }
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir_all(directory.path().join("tree/moved/inner")).unwrap();
        assert!(walk(&directory.path().join("tree"), &mut Mover(directory.path())).is_err());
    }

    #[test]
    fn hard_links_count_once_and_symlinks_are_not_followed() {
        let directory = tempfile::tempdir().unwrap();
        let (sandbox, other) = (directory.path().join("sandbox"), directory.path().join("other"));
        fs::create_dir_all(sandbox.join("deep")).unwrap();
        fs::create_dir(&other).unwrap();
        fs::write(sandbox.join("deep/file"), vec![1; 1 << 20]).unwrap();
        fs::write(other.join("file"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(sandbox.join("deep/file"), sandbox.join("again")).unwrap();
        std::os::unix::fs::symlink(&other, sandbox.join("link")).unwrap();
        let used = allocated(&[sandbox, directory.path().join("none")]).bytes;
        assert!((1 << 20..1_200_000).contains(&used), "{used}");
    }
}
