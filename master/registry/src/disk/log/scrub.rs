//! Reads the log of a running master as its next start would, so that damage is known while the other masters still run.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use super::contents::{Contents, Writer};
use super::guard::GuardedFileSystem;
use super::{LogError, Sizes};
use crate::disk::System;

/// A purge or a rotation during a read looks like damage, but not several times in a row.
const ATTEMPTS: usize = 3;

/// Describes what is corrupt in the log of the registry in `directory`. Changes nothing, and does not delay writes. Blocks.
pub fn scrub(directory: &Path) -> Option<String> {
    let attempt = |_, _| match read_live(directory) {
        Ok(Err(LogError::Corrupt { what, .. })) => Some(what),
        // An empty directory is a valid log for a new master, but not for one that has its log open.
        Ok(Ok(())) if is_gone(&directory.join("log")) => Some("its files have been deleted".to_owned()),
        _ => None,
    };
    (0..ATTEMPTS).try_fold(String::new(), attempt)
}

fn is_gone(log: &Path) -> bool {
    match fs::read_dir(log) {
        Ok(entries) => entries.flatten().all(|it| it.file_name() == "LOCK"),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// The engine locks its directory, so this reads through another one with symlinks.
fn read_live(directory: &Path) -> io::Result<Result<(), LogError>> {
    let (view, directory) = (tempfile::tempdir()?, std::path::absolute(directory)?);
    // The copy comes first, so that the log has at least what it names.
    match fs::copy(directory.join("acknowledged"), view.path().join("acknowledged")) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => fs::create_dir(view.path().join("log"))?,
    }
    for entry in fs::read_dir(directory.join("log")).into_iter().flatten() {
        let entry = entry?;
        if entry.file_name() != "LOCK" {
            std::os::unix::fs::symlink(entry.path(), view.path().join("log").join(entry.file_name()))?;
        }
    }
    let files = GuardedFileSystem::read_only(Arc::new(System::default()));
    Ok(Contents::read(&files, view.path(), Sizes::DEFAULT, Writer::Running).map(drop))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::disk::{Disk, Log};
    use crate::raft::Write;

    #[test]
    fn damage_is_found_while_the_log_is_open_and_writes_are_not_taken_for_it() {
        let directory = tempfile::tempdir().unwrap();
        let (mut log, _) = Log::open(directory.path(), 1).unwrap();
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| (0..300).for_each(|_| log.submit(Write::default())().unwrap()));
            while !writer.is_finished() {
                assert_eq!(scrub(directory.path()), None);
            }
        });
        drop(log);
        let (_log, _) = Log::open(directory.path(), 1).expect("a scrub changes nothing");

        let files = fs::read_dir(directory.path().join("log")).unwrap().map(|it| it.unwrap().path());
        let first = files.filter(|it| it.extension().is_some_and(|it| it == "raftlog")).min().unwrap();
        fs::File::options().write(true).open(first).unwrap().write_all_at(&[7; 100], 1000).unwrap();
        assert!(scrub(directory.path()).is_some());
        fs::remove_dir_all(directory.path()).unwrap();
        assert_eq!(scrub(directory.path()).as_deref(), Some("its files have been deleted"));
    }
}
