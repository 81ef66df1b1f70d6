//! `disk/du`: measures the disk that a container uses by looking at all its files.

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use super::disk::{Meter, Tree};

pub(super) struct Files;

impl Meter for Files {
    const NAME: &'static str = "disk/du";
    const IS_QUICK: bool = false;

    fn usage(&self, tree: &Tree) -> u64 {
        usage(&tree.roots)
    }
}

/// The bytes on disk below these directories, on their own file systems. A file with several names counts once.
fn usage(roots: &[PathBuf]) -> u64 {
    let mut seen = HashSet::new();
    let mut total = 0;
    for root in roots {
        let Ok(found) = fs::symlink_metadata(root) else { continue };
        let device = found.dev();
        let mut left = vec![root.clone()];
        while let Some(directory) = left.pop() {
            for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
                // Not of what a link points to.
                let Ok(found) = entry.metadata() else { continue };
                if found.dev() != device || found.nlink() > 1 && !found.is_dir() && !seen.insert(found.ino())
                {
                    continue;
                }
                total += found.blocks() * 512;
                if found.is_dir() {
                    left.push(entry.path());
                }
            }
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_counts_once_and_links_do_not_lead_away() {
        let directory = tempfile::tempdir().unwrap();
        let (sandbox, other) = (directory.path().join("sandbox"), directory.path().join("other"));
        fs::create_dir_all(sandbox.join("deep")).unwrap();
        fs::create_dir(&other).unwrap();
        fs::write(sandbox.join("deep/file"), vec![1; 1 << 20]).unwrap();
        fs::write(other.join("file"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(sandbox.join("deep/file"), sandbox.join("again")).unwrap();
        std::os::unix::fs::symlink(&other, sandbox.join("link")).unwrap();
        let used = usage(&[sandbox, directory.path().join("none")]);
        assert!((1 << 20..1_200_000).contains(&used), "{used}");
    }
}
