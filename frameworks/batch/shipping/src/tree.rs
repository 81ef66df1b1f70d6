//! Lists the files of a directory, finds changes, and writes archives.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::LazyLock;

use rustix::fs::{Access, access};
use tar::{Builder, EntryType, Header};
use walkdir::WalkDir;

use crate::gitignore::{Rules, is_git_directory};
use crate::{Outputs, ShipError};

const TAR_BLOCK_BYTES: u64 = 512;
/// Not shipped in either direction, because Python rebuilds it.
const PYTHON_CACHE: &str = "__pycache__";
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

/// Returns the name of a file while it is being downloaded. An interrupted download leaves that file behind.
pub(crate) fn staging_name(shipment: u64) -> String {
    format!(".mesos-{shipment:016x}.part")
}

fn is_staging_file(path: &Path) -> bool {
    let name = path.file_name().and_then(|it| it.to_str());
    name.is_some_and(|it| it.starts_with(".mesos-") && it.ends_with(".part"))
}

/// The file in `NAME.results` in which the submitter records the outcome of each task.
pub const JOURNAL: &str = "results.jsonl";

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
    ctime: (i64, i64),
    mtime: (i64, i64),
    pub(crate) link: Link,
}

/// What a symlink among a job's outputs stands for. Only the outputs reach the next attempt and the submitter, so a link to anything else would dangle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Link {
    /// Itself. Also for all other entries.
    #[default]
    Kept,
    /// The regular file that it leads to.
    Followed,
    /// Nothing, so it is not an output.
    Stray,
}

impl Stamp {
    /// Takes the result of lstat(2).
    fn of(file: &Metadata) -> Stamp {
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

    fn archive_bytes(&self) -> u64 {
        TAR_BLOCK_BYTES + self.size.next_multiple_of(TAR_BLOCK_BYTES)
    }
}

/// What a scan lists beside the outputs.
#[derive(Clone)]
enum Selection {
    Unignored(Rules),
    AllButCaches,
    Nothing,
}

impl Selection {
    fn includes(&self, path: &Path, is_dir: bool) -> bool {
        match self {
            Selection::Unignored(rules) => !rules.ignores(path, is_dir),
            Selection::AllButCaches => !(is_dir && CACHE_TAGS.iter().any(|it| path.join(it).exists())),
            Selection::Nothing => false,
        }
    }
}

/// The relative paths that an archive removes. A directory is removed only if it is empty by then.
#[derive(Debug, Default)]
pub struct Deletions {
    /// See [`EntryKind::Deletion`](crate::EntryKind::Deletion).
    pub confirmed: BTreeSet<PathBuf>,
    /// See [`EntryKind::PendingDeletion`](crate::EntryKind::PendingDeletion). It may repeat the confirmed paths.
    pub pending: BTreeSet<PathBuf>,
}

/// What the input of a job has whole, whatever the ignore files say.
#[derive(Clone, Debug, Default)]
pub struct Required {
    /// The outputs of the job, and of the jobs before it.
    pub outputs: Outputs,
    /// The `NAME.results` of the jobs before it.
    pub results: Vec<String>,
}

/// Regular files, symlinks and directories, by relative path. No tree has Python's bytecode.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tree(BTreeMap<PathBuf, Stamp>);

impl Tree {
    /// Lists the input of a job: what is required, and what else is below the absolute path `root` and is not ignored. Leaves out
    /// credentials, Git repositories, and the relative paths `excluded`.
    ///
    /// # Errors
    /// `TooLarge` as soon as the archive would exceed `limit` bytes; `File` if `root` or a file of rules is unreadable.
    pub fn input(
        root: &Path,
        required: &Required,
        excluded: &[PathBuf],
        limit: u64,
    ) -> Result<Tree, ShipError> {
        let is_private = |it: &Path| is_credential(it) || is_git_directory(it);
        let is_earlier = |it: &Path| it.ends_with(EARLIER) && it.parent().is_some_and(is_results_directory);
        let is_excluded = |it: &Path| {
            excluded.iter().any(|path| path == it)
                || is_staging_file(it)
                || is_earlier(it)
                || is_private(&root.join(it))
        };
        let mut rules = Rules::above(root)?;
        rules.exempt = required.results.iter().map(|it| root.join(it)).collect();
        Tree::scan(root, Selection::Unignored(rules), &required.outputs, &is_excluded, limit)
    }

    /// Lists what could come back from a job's copy: the outputs, and what else is not in a cache, a virtualenv or a Git repository.
    ///
    /// # Errors
    /// `File` if `root` is unreadable.
    pub fn copy(root: &Path, outputs: &Outputs) -> Result<Tree, ShipError> {
        let is_excluded = |it: &Path| !outputs.covers(it) && is_git_directory(&root.join(it));
        Ok(Tree::scan(root, Selection::AllButCaches, outputs, &is_excluded, u64::MAX)?
            .resolve_links(root, outputs))
    }

    /// Lists the outputs.
    ///
    /// # Errors
    /// `File` if `root` is unreadable; `Unreadable` if an output or a directory above it is, because the list would be incomplete.
    pub fn outputs(root: &Path, outputs: &Outputs) -> Result<Tree, ShipError> {
        let tree = Tree::scan(root, Selection::Nothing, outputs, &|_| false, u64::MAX)?;
        if let Some(path) = tree.paths().find(|it| is_unreadable(&root.join(it))) {
            return Err(ShipError::Unreadable(path.to_owned()));
        }
        Ok(tree.resolve_links(root, outputs).split(outputs).0)
    }

    fn resolve_links(mut self, root: &Path, outputs: &Outputs) -> Tree {
        for (path, stamp) in self.0.iter_mut().filter(|(path, _)| outputs.covers(path)) {
            if let Some(link) = root.join(path).symlink_metadata().ok().filter(Metadata::is_symlink) {
                *stamp = Stamp::of_output_link(root, path, &link, outputs);
            }
        }
        self
    }

    fn scan(
        root: &Path,
        selection: Selection,
        outputs: &Outputs,
        is_excluded: &dyn Fn(&Path) -> bool,
        limit: u64,
    ) -> Result<Tree, ShipError> {
        let (mut tree, mut n_bytes, mut pending) =
            (Tree::default(), 0_u64, vec![(PathBuf::new(), selection)]);
        while let Some((parent, mut selection)) = pending.pop() {
            let directory = root.join(&parent);
            if let Selection::Unignored(rules) = selection {
                selection = Selection::Unignored(rules.enter(&directory)?);
            }
            for entry in fs::read_dir(&directory).map_err(ShipError::file("list", &directory))? {
                let entry = entry.map_err(ShipError::file("list", &directory))?;
                let path = parent.join(entry.file_name());
                let Some(file) = if_present(entry.metadata()).map_err(ShipError::file("read", &path))? else {
                    continue;
                };
                let is_selected = selection.includes(&entry.path(), file.is_dir());
                let is_special = !file.is_file() && !file.is_dir() && !file.is_symlink();
                let leads_to_output = !file.is_file() && outputs.leads_to(&path);
                let is_wanted = is_selected || outputs.covers(&path) || leads_to_output;
                if is_special || !is_wanted {
                    continue;
                }
                if path.ends_with(PYTHON_CACHE) || is_excluded(&path) {
                    continue;
                }
                let descends = file.is_dir() && !is_unreadable(&entry.path());
                let stamp = if descends { Stamp::default() } else { Stamp::of(&file) };
                n_bytes = n_bytes.saturating_add(stamp.archive_bytes());
                if n_bytes > limit {
                    return Err(ShipError::TooLarge { limit, path });
                }
                if descends {
                    pending.push((
                        path.clone(),
                        if is_selected { selection.clone() } else { Selection::Nothing },
                    ));
                }
                tree.0.insert(path, stamp);
            }
        }
        Ok(tree)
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

    /// Removes the unreadable entries, and the largest files until the rest has at most `limit` bytes. Returns an error for each.
    pub fn remove_unshippable(&mut self, root: &Path, limit: u64) -> Vec<ShipError> {
        let mut by_size = Vec::from_iter(std::mem::take(&mut self.0));
        by_size.sort_by_key(|(_, stamp)| stamp.size);
        let (mut room, mut removed) = (limit, Vec::new());
        for (path, stamp) in by_size {
            if is_unreadable(&root.join(&path)) {
                removed.push(ShipError::Unreadable(path));
            } else if stamp.archive_bytes() > room {
                removed.push(ShipError::TooLarge { limit, path });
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

    pub(crate) fn pack(&self, root: &Path, deleted: &Deletions, to: impl Write) -> Result<(), ShipError> {
        let mut archive = Builder::new(to);
        // A directory is deleted after its entries, and before a file takes its place.
        for path in (&deleted.confirmed | &deleted.pending).iter().rev() {
            let mut header = Header::new_gnu();
            header.set_entry_type(if deleted.confirmed.contains(path) {
                EntryType::Char
            } else {
                EntryType::Block
            });
            header.set_mode(0);
            header.set_size(0);
            archive.append_data(&mut header, path, io::empty()).map_err(ShipError::archive)?;
        }
        for (path, stamp) in self.entries() {
            if_present(append(&mut archive, root, path, stamp.link))
                .map_err(ShipError::file("read", path))?;
        }
        archive.finish().map_err(ShipError::archive)
    }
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
        || std::path::absolute(path)
            .is_ok_and(|path| path.ancestors().any(|it| RESOLVED_CREDENTIALS.contains(it)))
}

/// The real paths of the home directory's credentials, and of the symlinks among them, which dotfile managers create.
static RESOLVED_CREDENTIALS: LazyLock<BTreeSet<PathBuf>> = LazyLock::new(|| {
    let places = std::env::home_dir().into_iter().flat_map(|home| CREDENTIALS.map(|it| home.join(it)));
    let entries =
        places.flat_map(WalkDir::new).flatten().filter(|it| it.depth() == 0 || it.path_is_symlink());
    entries.filter_map(|it| it.path().canonicalize().ok()).collect()
});

fn is_unreadable(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|file| {
        let needed = if file.is_dir() { Access::READ_OK | Access::EXEC_OK } else { Access::READ_OK };
        !file.is_symlink() && access(path, needed).is_err_and(|it| it != rustix::io::Errno::NOENT)
    })
}

/// Writes nothing if the source has disappeared.
fn append(archive: &mut Builder<impl Write>, root: &Path, name: &Path, link: Link) -> io::Result<()> {
    let source = &root.join(name);
    let file = if link == Link::Followed { source.metadata() } else { source.symlink_metadata() };
    let (file, mut header) = (file?, Header::new_gnu());
    let link = file.is_symlink().then(|| source.read_link()).transpose()?;
    let content = file.is_file().then(|| File::open(source)).transpose()?;
    // Another file may have been renamed to this path meanwhile.
    let file = content.as_ref().map_or(Ok(file), File::metadata)?;
    header.set_metadata(&file);
    let Some(mut content) = content.map(|it| it.take(file.len())) else {
        // The mtime of a directory changes with its ignored entries, and would change the chunk.
        header.set_mtime(0);
        return match link {
            Some(link) => archive.append_link(&mut header, name, portable_target(link, root, name)),
            None => archive.append_data(&mut header, name, io::empty()),
        };
    };
    archive.append_data(&mut header, name, &mut content)?;
    // A file that has only grown, as a log does, is archived as it was.
    let after = content.get_ref().metadata()?;
    let is_intact =
        content.limit() == 0 && (after.modified()? == file.modified()? || after.len() > file.len());
    if is_intact { Ok(()) } else { Err(io::Error::other(ShipError::Rewritten(name.to_owned()))) }
}

pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
