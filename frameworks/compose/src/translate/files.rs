//! Reads the local files that are shipped with an app.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mesos_services::definition::extensions::process::{
    SHIPPED_BYTES_MAX, SHIPPED_ENTRIES_MAX, ShippedFile, ShippedMount,
};

use crate::diagnostic::Result;
use crate::load::{read_at_most, unreadable};
use crate::node::Node;

/// Returns a read-only file, or without `data` an empty, writable directory.
pub(super) fn single(data: Option<&[u8]>, mode: u32) -> ShippedMount {
    let entry = ShippedFile { data: data.map(|it| STANDARD.encode(it)), mode };
    ShippedMount { entries: [(String::new(), entry)].into(), read_only: data.is_some() }
}

/// Reads the file or directory at `path`, which `node` names.
pub(super) fn read(node: &Node, path: &Path, read_only: bool) -> Result<ShippedMount> {
    let root = path.canonicalize().map_err(|error| unreadable(node, path, &error))?;
    let mut mount = ShippedMount { read_only, ..ShippedMount::default() };
    let (mut pending, mut bytes_left) = (vec![root.clone()], SHIPPED_BYTES_MAX);
    while let Some(path) = pending.pop() {
        let mut add = || {
            // A link in a cloned repository must not upload the user's other files.
            if !path.canonicalize()?.starts_with(&root) {
                return Err(io::Error::other("it is a symlink that leads out of the mounted directory"));
            }
            let metadata = fs::metadata(&path)?;
            let mut entry = ShippedFile { data: None, mode: metadata.permissions().mode() & 0o777 };
            if metadata.is_dir() {
                for child in fs::read_dir(&path)?.take(SHIPPED_ENTRIES_MAX + 1) {
                    pending.extend(Some(child?.path()).filter(|it| !it.ends_with(".git")));
                }
            } else if metadata.is_file() {
                let data = read_at_most(&path, bytes_left)?;
                bytes_left -= data.len();
                entry.data = Some(STANDARD.encode(data));
            } else {
                return Err(io::Error::other("only regular files and directories can be shipped"));
            }
            let name = path.strip_prefix(&root).ok().and_then(Path::to_str);
            mount
                .entries
                .insert(name.ok_or_else(|| io::Error::other("its name is not UTF-8"))?.to_owned(), entry);
            if mount.entries.len() + pending.len() > SHIPPED_ENTRIES_MAX {
                Err(io::ErrorKind::FileTooLarge.into())
            } else {
                Ok(())
            }
        };
        add().map_err(|error| match error.kind() {
            io::ErrorKind::FileTooLarge => node.diagnostic(format!(
                "`{}` is too large to ship: the limit is {} KiB in {SHIPPED_ENTRIES_MAX} files; put programs into the image, \
                 and data into a named volume",
                root.display(),
                SHIPPED_BYTES_MAX >> 10
            )),
            _ => unreadable(node, &path, &error),
        })?;
    }
    Ok(mount)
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
