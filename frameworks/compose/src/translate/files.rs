//! Reads the local files that are shipped with a service.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mesos_batch_shipping::{Input, MESOSIGNORE, Omission, Selection, ShipError, is_credential};
use mesos_services_api::spec::{SHIPPED_BYTES_MAX, SHIPPED_ENTRIES_MAX, ShippedFile, ShippedMount};

use crate::diagnostic::Result;
use crate::load::{read_at_most, unreadable};
use crate::node::Node;

/// Bounds the listing of a directory. Each entry takes up to 1 KiB of an archive besides its contents.
const ARCHIVE_BYTES_MAX: u64 = (SHIPPED_BYTES_MAX + (SHIPPED_ENTRIES_MAX << 10)) as u64;

const NAMES_SHOWN_MAX: usize = 20;

/// Returns a read-only file, or without `data` an empty, writable directory.
pub(super) fn single(data: Option<&[u8]>, mode: u32) -> ShippedMount {
    let entry = ShippedFile { data: data.map(|it| STANDARD.encode(it)), mode };
    ShippedMount { entries: [(String::new(), entry)].into(), read_only: data.is_some() }
}

/// Reads the file or directory at `path`, which `node` names. A directory has all its files except those that a `.mesosignore`
/// lists, or else it is refused. The files in `secrets` are never shipped.
pub(super) fn read(
    node: &Node,
    path: &Path,
    read_only: bool,
    secrets: &[PathBuf],
    warn: impl Fn(String),
) -> Result<ShippedMount> {
    let root = path.canonicalize().map_err(|error| unreadable(node, path, &error))?;
    if root.ancestors().any(is_credential) || secrets.contains(&root) {
        return Err(node.diagnostic(format!(
            "`{}` holds credentials, which are not shipped; use `secrets`",
            path.display()
        )));
    }
    let too_large = || {
        node.diagnostic(format!(
            "`{}` is too large to ship: the limit is {} KiB in {SHIPPED_ENTRIES_MAX} files; put programs into the image, \
             and data into a named volume",
            root.display(),
            SHIPPED_BYTES_MAX >> 10
        ))
    };
    let mut paths = vec![root.clone()];
    if root.is_dir() {
        let tree =
            Input::scan(&root, &Selection::default(), ARCHIVE_BYTES_MAX, usize::MAX).map_err(|error| {
                match error {
                    ShipError::TooLarge { .. } => too_large(),
                    error => node.diagnostic(error),
                }
            })?;
        if let Some((path, _)) = tree.omitted.iter().find(|(_, reason)| *reason == Omission::Unreadable) {
            return Err(unreadable(node, &root.join(path), &io::ErrorKind::PermissionDenied.into()));
        }
        paths.extend(tree.paths().map(|it| root.join(it)).filter(|it| !secrets.contains(it)));
        check_complete(node, &root, &paths, &tree.omitted, warn)?;
    }
    if paths.len() > SHIPPED_ENTRIES_MAX {
        return Err(too_large());
    }
    let (mut mount, mut bytes_left) =
        (ShippedMount { read_only, ..ShippedMount::default() }, SHIPPED_BYTES_MAX);
    for path in &paths {
        let mut add = || {
            // A link in a cloned repository must not upload the user's other files.
            if !paths.contains(&path.canonicalize()?) {
                return Err(io::Error::other("it is a symlink to a file that is not shipped"));
            }
            let metadata = fs::metadata(path)?;
            let mut entry = ShippedFile { data: None, mode: metadata.permissions().mode() & 0o777 };
            if metadata.is_file() {
                let data = read_at_most(path, bytes_left)?;
                bytes_left -= data.len();
                entry.data = Some(STANDARD.encode(data));
            } else if !metadata.is_dir() || path.is_symlink() {
                return Err(io::Error::other(
                    "only regular files, links to them, and directories can be shipped",
                ));
            }
            let name = path.strip_prefix(&root).ok().and_then(Path::to_str);
            mount
                .entries
                .insert(name.ok_or_else(|| io::Error::other("its name is not UTF-8"))?.to_owned(), entry);
            Ok(())
        };
        add().map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => too_large(),
            _ => unreadable(node, path, &error),
        })?;
    }
    Ok(mount)
}

/// Checks that nothing in the directory `root` is left out without the user's word. `omitted` has the reasons by relative path.
fn check_complete(
    node: &Node,
    root: &Path,
    shipped: &[PathBuf],
    omitted: &[(PathBuf, Omission)],
    warn: impl Fn(String),
) -> Result<()> {
    let shipped = BTreeSet::from_iter(shipped);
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
            None if path.ends_with(".git") => {}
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
