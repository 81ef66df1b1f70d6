//! Reads the local files that are shipped with a service.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mesos_batch_shipping::mount::{self, MountFiles};
use mesos_batch_shipping::{Input, MESOSIGNORE, Omission, Selection, ShipError, is_credential, is_listed};
use mesos_services_api::spec::{
    MountArchive, SHIPPED_BYTES_MAX, SHIPPED_ENTRIES_MAX, ShippedFile, ShippedMount, unpacked_path,
};

use crate::diagnostic::Result;
use crate::load::{read_at_most, unreadable};
use crate::node::Node;

const NAMES_SHOWN_MAX: usize = 20;

/// Returns a read-only file, or without `data` an empty, writable directory.
pub(super) fn single(data: Option<&[u8]>, mode: u32) -> ShippedMount {
    let entry = ShippedFile { data: data.map(|it| STANDARD.encode(it)), mode };
    ShippedMount { entries: [(String::new(), entry)].into(), read_only: data.is_some(), archive: None }
}

/// The files of a mount, before they are read.
pub(super) struct Listing {
    /// A file or a directory.
    root: PathBuf,
    /// `root` and its entries.
    paths: BTreeSet<PathBuf>,
    n_bytes: u64,
}

impl Listing {
    /// Lists the file or directory at `path`, which `node` names. A directory has all its files except those that a `.mesosignore`
    /// lists, or else it is refused. The files in `secrets` are never shipped.
    pub(super) fn of(
        node: &Node,
        path: &Path,
        secrets: &[PathBuf],
        warn: impl Fn(String),
    ) -> Result<Listing> {
        let root = path.canonicalize().map_err(|error| unreadable(node, path, &error))?;
        if root.ancestors().any(is_credential) || secrets.contains(&root) {
            return Err(node.diagnostic(format!(
                "`{}` holds credentials, which are not shipped; use `secrets`",
                path.display()
            )));
        }
        let too_large = || {
            node.diagnostic(format!(
                "`{}` is too large to ship: the limit is {} GiB; put programs into the image, and data into a named volume",
                root.display(),
                mount::BYTES_MAX >> 30
            ))
        };
        let mut paths = BTreeSet::from([root.clone()]);
        if root.is_dir() {
            let tree = match Input::scan(&root, &Selection::default(), mount::BYTES_MAX, usize::MAX) {
                Err(ShipError::TooLarge { .. }) => return Err(too_large()),
                scanned => scanned.map_err(|error| node.diagnostic(error))?,
            };
            if let Some((path, _)) = tree.omitted.iter().find(|(_, reason)| *reason == Omission::Unreadable) {
                return Err(unreadable(node, &root.join(path), &io::ErrorKind::PermissionDenied.into()));
            }
            paths.extend(tree.paths().map(|path| root.join(path)).filter(|path| !secrets.contains(path)));
            check_complete(node, &root, &paths, &tree.omitted, warn)?;
        }
        let mut n_bytes = 0;
        for path in &paths {
            n_bytes += size_of_entry(path, &paths).map_err(|error| unreadable(node, path, &error))?;
        }
        if n_bytes > mount::BYTES_MAX {
            return Err(too_large());
        }
        Ok(Listing { root, paths, n_bytes })
    }

    /// Returns about how much memory the listing takes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.paths.iter().map(|path| size_of::<PathBuf>() + path.as_os_str().len()).sum()
    }

    /// Returns whether the files fit into a spec beside its `other` ones.
    pub(super) fn fits_beside<'a>(&self, other: impl Iterator<Item = &'a ShippedMount>) -> bool {
        let mut n_entries = self.paths.len();
        let mut n_bytes = self.n_bytes as usize;
        for entry in other.flat_map(|mount| mount.entries.values()) {
            n_entries += 1;
            n_bytes += entry.data.as_ref().map_or(0, |data| data.trim_end_matches('=').len() * 3 / 4);
        }
        n_entries <= SHIPPED_ENTRIES_MAX && n_bytes <= SHIPPED_BYTES_MAX
    }

    /// Reads the files into a part of a spec.
    pub(super) fn read(&self, node: &Node, read_only: bool) -> Result<ShippedMount> {
        let mut mount = ShippedMount { read_only, ..ShippedMount::default() };
        for path in &self.paths {
            let mut add = || {
                let metadata = fs::metadata(path)?;
                let mut entry = ShippedFile { data: None, mode: metadata.permissions().mode() & 0o777 };
                if metadata.is_file() {
                    entry.data = Some(STANDARD.encode(read_at_most(path, SHIPPED_BYTES_MAX)?));
                }
                let name = path.strip_prefix(&self.root).ok().and_then(Path::to_str);
                let name = name.ok_or_else(|| io::Error::other("its name is not UTF-8"))?;
                mount.entries.insert(name.to_owned(), entry);
                io::Result::Ok(())
            };
            add().map_err(|error| unreadable(node, path, &error))?;
        }
        Ok(mount)
    }

    /// Returns a mount for `target` whose archive still needs its digests, and the files of that archive.
    pub(super) fn into_archive(self, target: &str) -> (ShippedMount, MountFiles) {
        let unknown = || "0".repeat(64);
        let archive = Some(MountArchive { index: unknown(), sha256: unknown() });
        let files = MountFiles {
            root: self.root,
            paths: Vec::from_iter(self.paths),
            name: unpacked_path(target).into(),
        };
        (ShippedMount { read_only: true, archive, ..ShippedMount::default() }, files)
    }
}

/// Returns the size of a file, or 0 for a directory. Fails for anything else.
fn size_of_entry(path: &Path, shipped: &BTreeSet<PathBuf>) -> io::Result<u64> {
    let is_link = path.is_symlink();
    // A link in a cloned repository must not upload the user's other files.
    if is_link && !shipped.contains(&path.canonicalize()?) {
        return Err(io::Error::other("it is a symlink to a file that is not shipped"));
    }
    match fs::metadata(path)? {
        file if file.is_file() => Ok(file.len()),
        directory if directory.is_dir() && !is_link => Ok(0),
        _ => Err(io::Error::other("only regular files, links to them, and directories can be shipped")),
    }
}

/// Checks that nothing in the directory `root` is left out without the user's word. `omitted` has the reasons by relative path.
fn check_complete(
    node: &Node,
    root: &Path,
    shipped: &BTreeSet<PathBuf>,
    omitted: &[(PathBuf, Omission)],
    warn: impl Fn(String),
) -> Result<()> {
    let omitted = BTreeMap::from_iter(omitted.iter().map(|(path, reason)| (root.join(path), *reason)));
    let mut missing = BTreeSet::new();
    for directory in shipped.iter().filter(|path| path.is_dir() && !path.is_symlink()) {
        let entries = fs::read_dir(directory).map_err(|error| unreadable(node, directory, &error))?;
        missing.extend(entries.flatten().map(|entry| entry.path()).filter(|path| !shipped.contains(path)));
    }
    let mut undecided = Vec::new();
    for path in missing {
        let name = path.strip_prefix(root).unwrap_or(&path).display().to_string();
        match omitted.get(&path) {
            Some(Omission::Listed) => {}
            Some(_) => undecided.push(name),
            None if path.ends_with(".git") || is_listed(&path).map_err(|error| node.diagnostic(error))? => {}
            None if is_credential(&path) => {
                return Err(node.diagnostic(format!(
                    "`{name}` in it holds credentials, which are not shipped; list it in {MESOSIGNORE}, and use `secrets`"
                )));
            }
            None if path.is_dir() => warn(format!("`{name}` in it is a cache, and is not shipped")),
            None => {
                return Err(node.diagnostic(format!(
                    "`{name}` in it is a secret or a special file, which is not shipped; list it in {MESOSIGNORE}, or move it"
                )));
            }
        }
    }
    if undecided.is_empty() {
        return Ok(());
    }
    let more = if undecided.len() > NAMES_SHOWN_MAX { " and more" } else { "" };
    undecided.truncate(NAMES_SHOWN_MAX);
    Err(node.diagnostic(format!(
        "Git ignores {}{more} in it. In `{}`, write `!PATH` for each that the service needs, and `PATH` for each that it must not get",
        undecided.join(", "),
        root.join(MESOSIGNORE).display()
    )))
}

/// Returns whether `path` is missing, or is a directory that holds only placeholders for Git.
pub(super) fn is_missing_or_empty(path: &Path) -> bool {
    let is_placeholder =
        |it: fs::DirEntry| matches!(it.file_name().to_str(), Some(".gitkeep" | ".gitignore" | ".keep"));
    match fs::read_dir(path) {
        Ok(mut entries) => entries.all(|it| it.is_ok_and(is_placeholder)),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

pub(super) fn is_executable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|it| it.permissions().mode() & 0o100 != 0)
}
