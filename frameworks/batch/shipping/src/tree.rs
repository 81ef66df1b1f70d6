//! Lists the files of a directory, finds changes, and writes archives.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use rustix::fs::{Access, access};
use serde::{Deserialize, Serialize};
use tar::{Builder, Header};
use walkdir::WalkDir;

use crate::gitignore::{Rules, is_git_directory};
use crate::protocol::{Hash, hex};
use crate::versions::ANCESTORS;
use crate::{ARCHIVE_BYTES_MAX, ShipError, Versions};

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
/// The directory in `NAME.results` with the previous versions of overwritten files. It is not shipped.
pub const REPLACED: &str = "replaced";

/// Returns the name of a file while it is being downloaded. An interrupted download leaves that file behind.
pub(crate) fn staging_name(shipment: u64) -> String {
    format!(".mesos-{shipment:016x}.part")
}

fn is_staging_file(path: &Path) -> bool {
    let name = path.file_name().and_then(|it| it.to_str());
    name.is_some_and(|it| it.starts_with(".mesos-") && it.ends_with(".part"))
}

/// Returns whether a relative path has the form `NAME.results`.
pub fn is_results_directory(path: &Path) -> bool {
    path.file_name() == Some(path.as_os_str()) && path.extension().is_some_and(|it| it == "results")
}

/// Identifies a version of a file without reading it. Readable directories have the default stamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    inode: u64,
    size: u64,
    /// Seconds and nanoseconds. Unlike the mtime, a program cannot set it.
    ctime: (i64, i64),
}

impl Stamp {
    /// Takes the result of lstat(2).
    pub fn of(file: &Metadata) -> Stamp {
        Stamp { inode: file.ino(), size: file.len(), ctime: (file.ctime(), file.ctime_nsec()) }
    }

    /// Returns whether this file was changed after `other`, which must be on the same filesystem.
    pub fn is_newer_than(&self, other: &Stamp) -> bool {
        self.ctime > other.ctime
    }

    fn archive_bytes(&self) -> u64 {
        TAR_BLOCK_BYTES + self.size.next_multiple_of(TAR_BLOCK_BYTES)
    }
}

/// Regular files, symlinks and directories, by relative path.
#[derive(Debug, Default)]
pub struct Tree(BTreeMap<PathBuf, Stamp>);

impl Tree {
    /// Lists everything below `root`.
    ///
    /// # Errors
    /// `File` if `root` is unreadable.
    pub fn all(root: &Path) -> Result<Tree, ShipError> {
        Tree::scan(root, None, Path::new(""), u64::MAX)
    }

    /// Lists what is below the absolute path `root`, except for ignored files and the relative path `excluded`.
    ///
    /// # Errors
    /// `TooLarge` as soon as the archive would exceed `limit` bytes; `File` if `root` or a file of rules is unreadable.
    pub fn unignored(root: &Path, excluded: &Path, limit: u64) -> Result<Tree, ShipError> {
        Tree::scan(root, Some(Rules::above(root)?), excluded, limit)
    }

    fn scan(root: &Path, rules: Option<Rules>, excluded: &Path, limit: u64) -> Result<Tree, ShipError> {
        let (mut tree, mut n_bytes, mut pending) = (Tree::default(), 0_u64, vec![(PathBuf::new(), rules)]);
        while let Some((parent, rules)) = pending.pop() {
            let directory = root.join(&parent);
            let rules = rules.map(|rules| rules.enter(&directory)).transpose()?;
            for entry in fs::read_dir(&directory).map_err(ShipError::file("list", &directory))? {
                let entry = entry.map_err(ShipError::file("list", &directory))?;
                let path = parent.join(entry.file_name());
                let Some(file) = if_present(entry.metadata()).map_err(ShipError::file("read", &path))? else {
                    continue;
                };
                if !(file.is_file() || file.is_dir() || file.is_symlink())
                    || path == excluded
                    || path.ends_with(REPLACED) && is_results_directory(&parent)
                    || path.ends_with(PYTHON_CACHE)
                    || rules.is_some()
                        && (is_git_directory(&entry.path())
                            || is_staging_file(&path)
                            || is_credential(&entry.path()))
                    || rules.as_ref().is_some_and(|rules| rules.ignores(&entry.path(), file.is_dir()))
                {
                    continue;
                }
                let descends = file.is_dir() && !is_unreadable(&entry.path());
                let stamp = if descends { Stamp::default() } else { Stamp::of(&file) };
                n_bytes = n_bytes.saturating_add(stamp.archive_bytes());
                if n_bytes > limit {
                    return Err(ShipError::TooLarge { limit, path });
                }
                pending.extend(descends.then(|| (path.clone(), rules.clone())));
                tree.0.insert(path, stamp);
            }
        }
        Ok(tree)
    }

    /// Returns the entries that are new or different.
    pub fn changed_since(&self, earlier: &Tree) -> Tree {
        let changed = self.0.iter().filter(|(path, stamp)| earlier.0.get(*path) != Some(stamp));
        Tree(changed.map(|(path, stamp)| (path.clone(), *stamp)).collect())
    }

    /// Returns the sorted paths that only `earlier` has.
    pub fn deleted_since<'a>(&self, earlier: &'a Tree) -> impl Iterator<Item = &'a Path> {
        earlier.paths().filter(|path| !self.contains(path))
    }

    /// Removes the unreadable entries, and the largest files until the rest fits into an archive. Returns an error for each.
    pub fn remove_unshippable(&mut self, root: &Path) -> Vec<ShipError> {
        let mut by_size = Vec::from_iter(std::mem::take(&mut self.0));
        by_size.sort_by_key(|(_, stamp)| stamp.size);
        let (mut room, mut removed) = (ARCHIVE_BYTES_MAX, Vec::new());
        for (path, stamp) in by_size {
            if is_unreadable(&root.join(&path)) {
                removed.push(ShipError::Unreadable(path));
            } else if stamp.archive_bytes() > room {
                removed.push(ShipError::TooLarge { limit: ARCHIVE_BYTES_MAX, path });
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

    /// Removes an entry, but not the entries below it.
    pub fn remove(&mut self, path: &Path) {
        self.0.remove(path);
    }

    /// Returns the sorted paths. A directory precedes its entries.
    pub fn paths(&self) -> impl ExactSizeIterator<Item = &Path> {
        self.0.keys().map(PathBuf::as_path)
    }

    /// Returns the approximate size of the archive.
    pub fn archive_bytes(&self) -> u64 {
        self.0.values().map(Stamp::archive_bytes).fold(0, u64::saturating_add)
    }

    pub(crate) fn pack(&self, root: &Path, ancestors: &Versions, to: impl Write) -> Result<(), ShipError> {
        let mut archive = Builder::new(to);
        for path in self.paths() {
            if_present(append(&mut archive, root, path, ancestors.of(path)))
                .map_err(ShipError::file("read", path))?;
        }
        archive.finish().map_err(ShipError::archive)
    }
}

/// Makes the target of the symlink `name` relative if it is below `root`, which has another path on the receiver.
fn portable_target(target: PathBuf, root: &Path, name: &Path) -> PathBuf {
    match target.strip_prefix(root) {
        Ok(rest) => {
            std::iter::once(".").chain(name.iter().skip(1).map(|_| "..")).collect::<PathBuf>().join(rest)
        }
        Err(_) => target,
    }
}

/// Returns whether `path` is a well-known file or directory of credentials, which is not shipped in either direction.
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

/// Returns whether `path` is a hidden entry directly in the user's home directory, where programs keep tokens and startup files.
pub fn is_hidden_in_home(path: &Path) -> bool {
    path.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"."))
        && std::env::home_dir().and_then(|it| it.canonicalize().ok()).is_some_and(|home| {
            Path::new(".").join(path).parent().and_then(|it| it.canonicalize().ok()) == Some(home)
        })
}

fn is_unreadable(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|file| {
        let needed = if file.is_dir() { Access::READ_OK | Access::EXEC_OK } else { Access::READ_OK };
        !file.is_symlink() && access(path, needed).is_err()
    })
}

/// Writes nothing if the source has disappeared.
fn append(archive: &mut Builder<impl Write>, root: &Path, name: &Path, ancestors: &[Hash]) -> io::Result<()> {
    let source = &root.join(name);
    let (file, mut header) = (source.symlink_metadata()?, Header::new_gnu());
    let link = file.is_symlink().then(|| source.read_link()).transpose()?;
    let content = file.is_file().then(|| File::open(source)).transpose()?;
    if !ancestors.is_empty() {
        let list = Vec::from_iter(ancestors.iter().map(|it| hex(it))).join(" ");
        archive.append_pax_extensions([(ANCESTORS, list.as_bytes())])?;
    }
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
    if content.limit() > 0 { Err(io::Error::other("it was truncated meanwhile")) } else { Ok(()) }
}

pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
