//! `disk/du`: measures a container's disk usage by walking its files, like du(1).

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use super::disk::{DiskMeter, QuotaTree};

pub(super) struct DuMeter;

impl DiskMeter for DuMeter {
    const NAME: &'static str = "disk/du";
    const IS_QUICK: bool = false;

    fn usage(&self, tree: &QuotaTree) -> u64 {
        usage(&tree.roots)
    }
}

/// Returns the bytes allocated under these directories, without crossing filesystems. Hard-linked files count
/// once.
fn usage(roots: &[PathBuf]) -> u64 {
    let mut seen = HashSet::new();
    let mut total = 0;
    for root in roots {
        let Ok(found) = fs::symlink_metadata(root) else { continue };
        let device = found.dev();
        let mut left = vec![root.clone()];
        while let Some(directory) = left.pop() {
            for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
                // Does not follow symlinks.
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
    fn hard_links_count_once_and_symlinks_are_not_followed() {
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
