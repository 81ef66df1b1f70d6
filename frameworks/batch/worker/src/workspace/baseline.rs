//! Resets a copy of the submitter's directory, so that the next task of an array need not download it again.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use walkdir::os::unix::MetadataExt;
use walkdir::{DirEntry, WalkDir};

/// Identifies a version of an entry without reading it.
#[derive(PartialEq)]
struct Stamp {
    inode: u64,
    mode: u32,
    /// Seconds and nanoseconds. `None` for a directory, whose ctime changes with its entries.
    ctime: Option<(i64, i64)>,
}

impl Stamp {
    fn of(entry: &DirEntry) -> io::Result<Stamp> {
        let file = entry.metadata()?;
        let ctime = (!file.is_dir()).then(|| (file.ctime(), file.ctime_nsec()));
        Ok(Stamp { inode: file.ino(), mode: file.mode(), ctime })
    }
}

/// Every entry of a directory, including the caches and repositories that are not shipped.
pub(super) struct Baseline(BTreeMap<PathBuf, Stamp>);

impl Baseline {
    pub(super) fn of(root: &Path) -> io::Result<Baseline> {
        let mut stamps = BTreeMap::new();
        for entry in walk(root) {
            let entry = entry?;
            stamps.insert(entry.path().to_owned(), Stamp::of(&entry)?);
        }
        Ok(Baseline(stamps))
    }

    /// Removes the new entries. Returns whether that has restored the baseline, which it cannot if an entry has changed or is gone.
    pub(super) fn reset(&self, root: &Path) -> io::Result<bool> {
        let (mut entries, mut n_unchanged) = (walk(root), 0);
        while let Some(entry) = entries.next().transpose()? {
            match self.0.get(entry.path()) {
                Some(stamp) if *stamp == Stamp::of(&entry)? => n_unchanged += 1,
                Some(_) => return Ok(false),
                None if entry.file_type().is_dir() => {
                    entries.skip_current_dir();
                    fs::remove_dir_all(entry.path())?;
                }
                None => fs::remove_file(entry.path())?,
            }
        }
        Ok(n_unchanged == self.0.len())
    }
}

fn walk(root: &Path) -> walkdir::IntoIter {
    WalkDir::new(root).follow_root_links(false).into_iter()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Returns the entries after a script and a reset, if that has succeeded.
    fn reset_after(script: &str) -> Option<Vec<String>> {
        let root = tempfile::tempdir().unwrap();
        let run =
            |it| assert!(Command::new("sh").args(["-ec", it]).current_dir(&root).status().unwrap().success());
        run("mkdir d; echo 1 > d/f");
        let baseline = Baseline::of(root.path()).unwrap();
        super::super::wait_for_next_timestamp();
        run(script);
        let names = || walk(root.path()).skip(1).map(|it| it.unwrap().file_name().display().to_string());
        baseline.reset(root.path()).unwrap().then(|| names().collect())
    }

    #[test]
    fn all_additions_are_removed_and_no_symlink_is_followed() {
        let script = "cat d/f > copy; mkdir -p .git d/__pycache__/x; mkfifo d/pipe; ln -s d link";
        assert_eq!(reset_after(script).unwrap(), ["d", "f"]);
    }

    #[test]
    fn any_other_change_is_noticed() {
        for script in ["echo 2 > d/f", "rm d/f", "mv d e", "chmod +t d", "chmod +t .", "touch -d @0 d/f"] {
            assert_eq!(reset_after(script), None, "{script}");
        }
    }
}
