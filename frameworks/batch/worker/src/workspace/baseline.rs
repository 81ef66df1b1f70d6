//! Resets a copy of the submitter's directory, so that the next task of an array need not download it again.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use walkdir::os::unix::MetadataExt;
use walkdir::{DirEntry, WalkDir};

use super::watch::Watch;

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
pub(super) struct Baseline {
    root: PathBuf,
    /// By absolute path.
    stamps: BTreeMap<PathBuf, Stamp>,
    /// Without it, each task is followed by a look at all entries.
    watch: Option<Watch>,
}

impl Baseline {
    pub(super) fn of(root: &Path) -> io::Result<Baseline> {
        let mut stamps = BTreeMap::new();
        for entry in walk(root) {
            let entry = entry?;
            stamps.insert(entry.path().to_owned(), Stamp::of(&entry)?);
        }
        let directories = stamps.iter().filter(|(_, stamp)| stamp.ctime.is_none());
        let watch = Watch::new(root, directories.filter_map(|(path, _)| path.strip_prefix(root).ok())).ok();
        Ok(Baseline { root: root.to_owned(), stamps, watch })
    }

    /// Returns relative paths outside of which nothing has changed, or `None` if anything may have.
    pub(super) fn touched(&mut self) -> Option<Vec<PathBuf>> {
        let touched = self.watch.as_mut()?.touched()?;
        // A write through a hard link is reported only under that name.
        let is_linked =
            |entry: DirEntry| entry.metadata().is_ok_and(|file| !file.is_dir() && file.nlink() > 1);
        let has_link = touched.iter().any(|path| walk(&self.root.join(path)).flatten().any(is_linked));
        (!has_link).then_some(touched)
    }

    /// Removes the new entries. Returns whether that has restored the baseline, which it cannot if an entry has changed or is gone.
    pub(super) fn reset(&mut self) -> io::Result<bool> {
        let tops = match self.touched() {
            Some(touched) => touched.iter().map(|path| self.root.join(path)).collect(),
            None => vec![self.root.clone()],
        };
        for top in &tops {
            if !self.reset_within(top)? {
                return Ok(false);
            }
        }
        if let Some(watch) = &mut self.watch {
            watch.clear();
        }
        Ok(true)
    }

    fn reset_within(&self, top: &Path) -> io::Result<bool> {
        let n_expected =
            self.stamps.range(top.to_owned()..).take_while(|(path, _)| path.starts_with(top)).count();
        if top.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            return Ok(n_expected == 0);
        }
        let mut entries = walk(top);
        let mut n_unchanged = 0;
        while let Some(entry) = entries.next().transpose()? {
            match self.stamps.get(entry.path()) {
                Some(stamp) if *stamp == Stamp::of(&entry)? => n_unchanged += 1,
                Some(_) => return Ok(false),
                None if entry.file_type().is_dir() => {
                    entries.skip_current_dir();
                    fs::remove_dir_all(entry.path())?;
                }
                None => fs::remove_file(entry.path())?,
            }
        }
        Ok(n_unchanged == n_expected)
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
        let mut baseline = Baseline::of(root.path()).unwrap();
        super::super::wait_for_next_timestamp();
        run(script);
        let names = || walk(root.path()).skip(1).map(|it| it.unwrap().file_name().display().to_string());
        baseline.reset().unwrap().then(|| names().collect())
    }

    #[test]
    fn all_additions_are_removed_and_no_symlink_is_followed() {
        let script = "cat d/f > copy; mkdir -p .git d/__pycache__/x; mkfifo d/pipe; ln -s d link";
        assert_eq!(reset_after(script).unwrap(), ["d", "f"]);
    }

    #[test]
    fn any_other_change_is_noticed() {
        for script in [
            "echo 2 > d/f",
            "rm d/f",
            "mv d e",
            "chmod +t d",
            "chmod +t .",
            "touch -d @0 d/f",
            "mkdir e; ln d/f e; echo 2 > e/f",
        ] {
            assert_eq!(reset_after(script), None, "{script}");
        }
    }
}
