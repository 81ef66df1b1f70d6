//! Renames the files of a job by which Git would recognize a repository.

use std::path::{Path, PathBuf};

use crate::EntryKind;

/// See [`hidden_from_git`].
pub const HIDDEN_SUFFIX: &str = ".from-job";

/// Appends `.from-job` to each `.git` in `path`, and to a file `HEAD`. With either, Git would take a directory for a repository, and
/// run the commands in the job's `config` there. See gitrepository-layout(5).
///
/// A name that already has that suffix gets another, so that no two files collide.
pub fn hidden_from_git(path: &Path, kind: EntryKind) -> PathBuf {
    let mut hidden = PathBuf::new();
    let mut parts = path.iter().peekable();
    while let Some(part) = parts.next() {
        let name = part.to_str().unwrap_or_default();
        let stem = name.trim_end_matches(HIDDEN_SUFFIX);
        let is_head = stem == "HEAD" || cfg!(target_os = "macos") && stem.eq_ignore_ascii_case("HEAD");
        let is_file = parts.peek().is_none() && kind != EntryKind::Directory;
        if stem.eq_ignore_ascii_case(".git") || is_head && (is_file || stem != name) {
            hidden.push(format!("{name}{HIDDEN_SUFFIX}"));
        } else {
            hidden.push(part);
        }
    }
    hidden
}
