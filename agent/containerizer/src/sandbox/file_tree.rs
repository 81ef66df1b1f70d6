//! Unpacks the files that are shipped with a task. Each container gets a copy on a tmpfs of its own.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::Path;

use mesos_api::process_options::{FileTree, TreeEntry, is_plain_path};

/// The maximum number of files and directories in a tree, including the implied directories.
const ENTRIES_MAX: usize = 10_000;

pub(crate) fn is_directory(tree: &FileTree) -> bool {
    tree.entries.get("").is_none_or(|root| root.data.is_none())
}

/// Creates `tree` at the new path `root`, which nobody else can reach. `owner` is a UID and a GID.
pub(crate) fn unpack(tree: &FileTree, root: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    let implied = TreeEntry { data: None, mode: 0o755 };
    // A directory sorts before its contents.
    let mut entries = BTreeMap::from([(Path::new(""), &implied)]);
    for (path, entry) in &tree.entries {
        if !path.is_empty() && !is_plain_path(path) {
            return Err(io::Error::other(format!(
                "`{}` is not a path below the volume",
                libprocess::quoted(path)
            )));
        }
        for parent in Path::new(path).ancestors() {
            entries.entry(parent).or_insert(&implied);
        }
        entries.insert(Path::new(path), entry);
        if entries.len() > ENTRIES_MAX {
            return Err(io::Error::other(format!("it has more than {ENTRIES_MAX} files and directories")));
        }
    }
    for (below, entry) in entries {
        let mut path = root.to_owned();
        path.extend(below);
        match &entry.data {
            Some(data) => fs::write(&path, data)?,
            None => fs::create_dir(&path)?,
        }
        let (uid, gid) = owner.unzip();
        chown(&path, uid, gid)?;
        fs::set_permissions(&path, Permissions::from_mode(entry.mode & 0o1777))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(path: &str) -> FileTree {
        FileTree { entries: [(path.to_owned(), TreeEntry { data: Some(b"x".into()), mode: 0o6750 })].into() }
    }

    #[test]
    fn a_file_keeps_its_mode_except_setuid() {
        for (path, unpacked) in [("", "root"), ("a/b/c", "root/a/b/c")] {
            let dir = tempfile::tempdir().unwrap();
            unpack(&tree(path), &dir.path().join("root"), None).unwrap();
            assert_eq!(fs::metadata(dir.path().join(unpacked)).unwrap().permissions().mode(), 0o100_750);
        }
    }

    #[test]
    fn a_path_cannot_leave_the_tree() {
        let dir = tempfile::tempdir().unwrap();
        for path in ["../x", "a/../../x", dir.path().join("x").to_str().unwrap()] {
            assert!(unpack(&tree(path), &dir.path().join("root"), None).is_err(), "{path}");
        }
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    }
}
