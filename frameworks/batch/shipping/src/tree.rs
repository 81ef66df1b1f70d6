//! Lists the files of a job's copy, and finds changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::io;
use std::ops::Bound;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::LazyLock;

use rustix::fs::{Access, access};
use walkdir::WalkDir;

use crate::pack::BLOCK_BYTES;
use crate::{Outputs, ShipError, is_git_directory};

/// Not shipped in either direction, because Python rebuilds it.
pub(crate) const PYTHON_CACHE: &str = "__pycache__";
/// Never uploaded, because the viewers of a team can read a job's copy.
const CREDENTIALS: [&str; 9] = [
    ".config/mesos",
    ".ssh",
    ".gnupg",
    ".aws",
    ".kube",
    ".docker/config.json",
    ".netrc",
    ".git-credentials",
    ".pgpass",
];
/// The files by which a directory marks itself as a cache (<https://bford.info/cachedir/>) or as a virtualenv (PEP 405).
const CACHE_TAGS: [&str; 2] = ["CACHEDIR.TAG", "pyvenv.cfg"];

/// The name of a file while it is being downloaded. An interrupted download leaves that file behind.
pub(crate) const STAGING_PREFIX: &str = ".mesos-";
pub(crate) const STAGING_SUFFIX: &str = ".part";

pub(crate) fn is_staging_file(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| name.starts_with(STAGING_PREFIX) && name.ends_with(STAGING_SUFFIX))
}

pub(crate) fn is_cache(directory: &Path) -> bool {
    CACHE_TAGS.iter().any(|tag| directory.join(tag).exists())
}

/// The file in `NAME.results` in which the submitter records the outcome of each task.
pub const JOURNAL: &str = "results.jsonl";

/// The file in `NAME.results` with the values and the outcome of each task of a sweep.
pub const TABLE: &str = "results.csv";

/// The directory in `NAME.results` with what later jobs and attempts have replaced. It is never shipped.
pub const EARLIER: &str = "earlier";

/// Returns whether a relative path has the form `NAME.results`.
pub fn is_results_directory(path: &Path) -> bool {
    path.file_name() == Some(path.as_os_str()) && path.extension().is_some_and(|it| it == "results")
}

/// Identifies a version of a file without reading it. Readable directories have the default stamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamp {
    inode: u64,
    pub(crate) size: u64,
    /// Seconds and nanoseconds. Unlike the mtime, a program cannot set it.
    pub(crate) ctime: (i64, i64),
    pub(crate) mtime: (i64, i64),
    pub(crate) link: Link,
}

/// What a symlink among a job's outputs stands for. Only the outputs reach the next attempt and the submitter, so a link to anything else would dangle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Link {
    /// Itself. Also for all other entries.
    #[default]
    Kept,
    /// What it leads to.
    Followed,
    /// Nothing, so it is not an output.
    Stray,
}

impl Stamp {
    /// Takes the result of lstat(2).
    pub(crate) fn of(file: &Metadata) -> Stamp {
        Stamp {
            inode: file.ino(),
            size: file.len(),
            ctime: (file.ctime(), file.ctime_nsec()),
            mtime: (file.mtime(), file.mtime_nsec()),
            link: Link::Kept,
        }
    }

    /// Returns whether both are the same file, in any version.
    pub(crate) fn is_of(&self, file: &Metadata) -> bool {
        self.inode == file.ino()
    }

    /// Returns whether the file has not changed since it had this stamp.
    pub(crate) fn is_version_of(&self, file: &Metadata) -> bool {
        *self == Stamp { link: self.link, ..Stamp::of(file) }
    }

    /// Takes a symlink among the outputs, by its path below `root`.
    fn of_output_link(root: &Path, path: &Path, link: &Metadata, outputs: &Outputs) -> Stamp {
        let target =
            root.join(path).read_link().map(|it| portable_target(it, root, path)).unwrap_or_default();
        let mut resolved = path.parent().map(Path::to_owned).unwrap_or_default();
        let is_inside = target.components().all(|part| match part {
            Component::Normal(name) => {
                resolved.push(name);
                true
            }
            Component::ParentDir => resolved.pop(),
            part => part == Component::CurDir,
        });
        match root.join(path).metadata() {
            _ if is_inside && outputs.covers(&resolved) => Stamp::of(link),
            Ok(file) if file.is_file() => Stamp { link: Link::Followed, ..Stamp::of(&file) },
            _ => Stamp { link: Link::Stray, ..Stamp::of(link) },
        }
    }

    pub(crate) fn to_bytes(self) -> Vec<u8> {
        let Stamp { inode, size, ctime, mtime, link } = self;
        let numbers = [inode as i64, size as i64, ctime.0, ctime.1, mtime.0, mtime.1, link as i64];
        numbers.map(i64::to_le_bytes).concat()
    }

    pub(crate) fn archive_bytes(&self) -> u64 {
        BLOCK_BYTES + self.size.next_multiple_of(BLOCK_BYTES)
    }
}

/// What a scan lists beside the outputs.
#[derive(Clone, Copy, PartialEq)]
enum Selection {
    Everything,
    /// All but caches, virtualenvs and Git repositories.
    Others,
    Nothing,
}

/// Regular files, symlinks and directories, by relative path. No tree has Python's bytecode.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tree(BTreeMap<PathBuf, Stamp>);

impl Tree {
    /// Lists what could come back from a job's copy: the outputs, and what else is not in a cache, a virtualenv or a Git repository.
    ///
    /// # Errors
    /// `File` if `root` is unreadable.
    pub fn copy(root: &Path, outputs: &Outputs) -> Result<Tree, ShipError> {
        let mut tree = Tree::default();
        tree.add_entries(root, Path::new(""), Selection::Others, outputs)?;
        Ok(tree.resolve_links(root, outputs))
    }

    /// As [`Tree::copy`], but also lists caches, virtualenvs and Git repositories.
    pub fn everything(root: &Path) -> Result<Tree, ShipError> {
        let mut tree = Tree::default();
        tree.add_entries(root, Path::new(""), Selection::Everything, &Outputs::default())?;
        Ok(tree)
    }

    /// As [`Tree::copy`], but lists only these relative paths, and what is below them.
    pub fn parts_of_copy<'a>(
        root: &Path,
        outputs: &Outputs,
        paths: impl IntoIterator<Item = &'a Path>,
    ) -> Result<Tree, ShipError> {
        let mut tree = Tree::default();
        for path in paths {
            let mut parents = path.ancestors().skip(1).filter(|parent| parent.file_name().is_some());
            if !path.ancestors().any(|part| part.ends_with(PYTHON_CACHE)) {
                let is_selected = parents.all(|parent| is_selected(&root.join(parent), true));
                tree.add(
                    root,
                    path,
                    if is_selected { Selection::Others } else { Selection::Nothing },
                    outputs,
                )?;
            }
        }
        Ok(tree.resolve_links(root, outputs))
    }

    /// Lists the outputs.
    ///
    /// # Errors
    /// `File` if `root` is unreadable; `Unreadable` if an output or a directory above it is, because the list would be incomplete.
    pub fn outputs(root: &Path, outputs: &Outputs) -> Result<Tree, ShipError> {
        Ok(Tree::outputs_as_they_are(root, outputs)?.resolve_links(root, outputs).split(outputs).0)
    }

    /// As [`Tree::outputs`], but each symlink stands for itself.
    pub(crate) fn outputs_as_they_are(root: &Path, outputs: &Outputs) -> Result<Tree, ShipError> {
        let mut tree = Tree::default();
        if outputs.is_empty() {
            return Ok(tree);
        }
        match outputs.literal_paths() {
            Some(paths) => paths.iter().try_for_each(|path| tree.add_output(root, path, outputs))?,
            None => tree.add_entries(root, Path::new(""), Selection::Nothing, outputs)?,
        }
        tree.check_readable(root)?;
        Ok(tree.split(outputs).0)
    }

    /// Checks the permissions of the entries.
    ///
    /// # Errors
    /// `Unreadable`.
    pub fn check_readable(&self, root: &Path) -> Result<(), ShipError> {
        let unreadable = self.paths().find(|path| is_unreadable(&root.join(path)));
        unreadable.map_or(Ok(()), |path| Err(ShipError::Unreadable(path.to_owned())))
    }

    fn resolve_links(mut self, root: &Path, outputs: &Outputs) -> Tree {
        for (path, stamp) in self.0.iter_mut().filter(|(path, _)| outputs.covers(path)) {
            if let Some(link) = root.join(path).symlink_metadata().ok().filter(Metadata::is_symlink) {
                *stamp = Stamp::of_output_link(root, path, &link, outputs);
            }
        }
        self
    }

    /// Adds an output, unless the way to it leads through a symlink.
    fn add_output(&mut self, root: &Path, path: &Path, outputs: &Outputs) -> Result<(), ShipError> {
        if path.ancestors().skip(1).any(|parent| root.join(parent).is_symlink()) {
            return Ok(());
        }
        self.add(root, path, Selection::Nothing, outputs)
    }

    fn add_entries(
        &mut self,
        root: &Path,
        parent: &Path,
        selection: Selection,
        outputs: &Outputs,
    ) -> Result<(), ShipError> {
        let directory = root.join(parent);
        for entry in fs::read_dir(&directory).map_err(ShipError::file("list", &directory))? {
            let path = parent.join(entry.map_err(ShipError::file("list", &directory))?.file_name());
            if selection != Selection::Nothing || outputs.covers(&path) || outputs.leads_to(&path) {
                self.add(root, &path, selection, outputs)?;
            }
        }
        Ok(())
    }

    /// Adds the entry at `path` with all below it, as far as they are wanted.
    fn add(
        &mut self,
        root: &Path,
        path: &Path,
        selection: Selection,
        outputs: &Outputs,
    ) -> Result<(), ShipError> {
        let absolute = root.join(path);
        let file = match absolute.symlink_metadata() {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(());
            }
            file => file.map_err(ShipError::file("read", path))?,
        };
        let is_selected = match selection {
            Selection::Everything => true,
            Selection::Others => is_selected(&absolute, file.is_dir()),
            Selection::Nothing => false,
        };
        let is_wanted = is_selected || outputs.covers(path) || !file.is_file() && outputs.leads_to(path);
        let is_special = !file.is_file() && !file.is_dir() && !file.is_symlink();
        if is_special || !is_wanted || path.ends_with(PYTHON_CACHE) {
            return Ok(());
        }
        if !file.is_dir() || is_unreadable(&absolute) {
            self.0.insert(path.to_owned(), Stamp::of(&file));
            return Ok(());
        }
        self.0.insert(path.to_owned(), Stamp::default());
        self.add_entries(root, path, if is_selected { selection } else { Selection::Nothing }, outputs)
    }

    /// Returns the paths that are `path` or below it.
    pub fn paths_within<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = &'a Path> {
        let from = self.0.range::<Path, _>((Bound::Included(path), Bound::Unbounded));
        from.map(|(entry, _)| entry.as_path()).take_while(move |entry| entry.starts_with(path))
    }

    /// Gives `path` the version that it has in `other`, or removes it if `other` lacks it.
    pub fn adopt(&mut self, path: &Path, other: &Tree) {
        match other.stamp(path) {
            Some(stamp) => self.0.insert(path.to_owned(), stamp),
            None => self.0.remove(path),
        };
    }

    /// Keeps only the entries for whose paths `is_kept` holds.
    pub fn retain(&mut self, is_kept: impl Fn(&Path) -> bool) {
        self.0.retain(|path, _| is_kept(path));
    }

    /// Returns the outputs, and the other entries.
    pub fn split(self, outputs: &Outputs) -> (Tree, Tree) {
        let (declared, others) =
            self.0.into_iter().partition(|(path, it)| outputs.covers(path) && it.link != Link::Stray);
        (Tree(declared), Tree(others))
    }

    /// Returns the entries that are new or different.
    pub fn changed_since(&self, earlier: &Tree) -> Tree {
        let changed = self.0.iter().filter(|(path, stamp)| earlier.0.get(*path) != Some(stamp));
        Tree(changed.map(|(path, stamp)| (path.clone(), *stamp)).collect())
    }

    /// Returns whether the entry at `path` differs from its `earlier` version in more than what chmod(2) or link(2) changes.
    pub fn was_written(&self, path: &Path, earlier: &Tree) -> bool {
        let without_ctime = |tree: &Tree| tree.0.get(path).map(|it| Stamp { ctime: (0, 0), ..*it });
        without_ctime(self) != without_ctime(earlier)
    }

    /// Checks that this has the entries of an `earlier` listing, and that each is unchanged or has only grown.
    ///
    /// # Errors
    /// `Rewritten`, with an entry that is new, gone or replaced.
    pub fn check_only_grown_since(&self, earlier: &Tree) -> Result<(), ShipError> {
        let is_kept = |path: &&Path| {
            let stamps = earlier.stamp(path).zip(self.stamp(path));
            stamps.is_some_and(|(old, new)| old == new || old.inode == new.inode && old.size < new.size)
        };
        let changed = self.paths().chain(earlier.paths()).find(|path| !is_kept(path));
        changed.map_or(Ok(()), |path| Err(ShipError::Rewritten(path.to_owned())))
    }

    /// Removes the unreadable entries, and the largest files until the rest has at most `limit` bytes. Returns those, each with its
    /// error.
    pub fn remove_unshippable(&mut self, root: &Path, limit: u64) -> Vec<(PathBuf, ShipError)> {
        let mut by_size = Vec::from_iter(std::mem::take(&mut self.0));
        by_size.sort_by_key(|(_, stamp)| stamp.size);
        let (mut room, mut removed) = (limit, Vec::new());
        for (path, stamp) in by_size {
            if is_unreadable(&root.join(&path)) {
                removed.push((path.clone(), ShipError::Unreadable(path)));
            } else if stamp.archive_bytes() > room {
                removed.push((path.clone(), ShipError::TooLarge { limit, path }));
            } else {
                room -= stamp.archive_bytes();
                self.0.insert(path, stamp);
            }
        }
        removed
    }

    /// Returns whether there is an entry at this relative path.
    pub fn contains(&self, path: &Path) -> bool {
        self.0.contains_key(path)
    }

    /// Returns the sorted paths. A directory precedes its entries.
    pub fn paths(&self) -> impl ExactSizeIterator<Item = &Path> {
        self.0.keys().map(PathBuf::as_path)
    }

    /// Returns whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks the size of the archive.
    ///
    /// # Errors
    /// `TooLarge`, with the largest file, if the archive would exceed `limit` bytes.
    pub fn check_size(&self, limit: u64) -> Result<(), ShipError> {
        match self.0.iter().max_by_key(|(_, stamp)| stamp.size).filter(|_| self.archive_bytes() > limit) {
            Some((path, _)) => Err(ShipError::TooLarge { limit, path: path.clone() }),
            None => Ok(()),
        }
    }

    /// Returns the approximate size of the archive.
    pub fn archive_bytes(&self) -> u64 {
        self.0.values().map(Stamp::archive_bytes).fold(0, u64::saturating_add)
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (&Path, Stamp)> {
        self.0.iter().map(|(path, stamp)| (path.as_path(), *stamp))
    }

    pub(crate) fn stamp(&self, path: &Path) -> Option<Stamp> {
        self.0.get(path).copied()
    }
}

/// Returns false for a cache, a virtualenv or a Git repository.
fn is_selected(path: &Path, is_dir: bool) -> bool {
    if is_dir { !is_cache(path) && !is_git_directory(path) } else { !path.ends_with(".git") }
}

/// Makes the target of the symlink `name` relative if it is below `root`, which has another path on the receiver.
pub(crate) fn portable_target(target: PathBuf, root: &Path, name: &Path) -> PathBuf {
    match target.strip_prefix(root) {
        Ok(rest) => {
            std::iter::once(".").chain(name.iter().skip(1).map(|_| "..")).collect::<PathBuf>().join(rest)
        }
        Err(_) => target,
    }
}

/// Returns whether `path` is a well-known file or directory of credentials, which is neither shipped nor replaced.
pub fn is_credential(path: &Path) -> bool {
    // `XDG_CONFIG_HOME` can move the directories of `mesos login`.
    let is_login = path.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"login-"))
        && path.parent().is_some_and(|it| it.ends_with("mesos"))
        && path.join("token").is_file();
    is_login
        || CREDENTIALS.iter().any(|it| path.ends_with(it))
        || !RESOLVED_CREDENTIALS.is_empty()
            && std::path::absolute(path)
                .is_ok_and(|path| path.ancestors().any(|it| RESOLVED_CREDENTIALS.contains(it)))
}

/// The real paths of the home directory's credentials, and of the symlinks among them, which dotfile managers create.
static RESOLVED_CREDENTIALS: LazyLock<BTreeSet<PathBuf>> = LazyLock::new(|| {
    let places = std::env::home_dir().into_iter().flat_map(|home| CREDENTIALS.map(|it| home.join(it)));
    let entries =
        places.flat_map(WalkDir::new).flatten().filter(|it| it.depth() == 0 || it.path_is_symlink());
    entries.filter_map(|it| it.path().canonicalize().ok()).collect()
});

pub(crate) fn is_unreadable(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|file| {
        let needed = if file.is_dir() { Access::READ_OK | Access::EXEC_OK } else { Access::READ_OK };
        !file.is_symlink() && access(path, needed).is_err_and(|it| it != rustix::io::Errno::NOENT)
    })
}

pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
