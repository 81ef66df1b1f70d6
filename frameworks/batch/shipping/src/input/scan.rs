//! Decides which entries of the submitter's directory a job gets.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::{Entry, Input, Omission, Selection};
use crate::gitignore::{Rules, Verdict, is_git_directory};
use crate::tree::{Link, PYTHON_CACHE, Stamp, if_present, is_cache, is_staging_file, is_unreadable};
use crate::{EARLIER, JOURNAL, ShipError, is_credential, is_results_directory};

/// Which entries of a directory are shipped, beside the required ones.
#[derive(Clone, Copy, PartialEq)]
enum Scope {
    Unignored,
    /// Git ignores the directory, but tracks files in it.
    Tracked,
    Nothing,
}

/// A directory that is being listed.
struct Directory {
    path: PathBuf,
    rules: Rules,
    scope: Scope,
    /// Whether the user hears of what it lacks. In a cache, that does not matter.
    reports: bool,
}

struct Scan<'a> {
    selection: &'a Selection,
    input: Input,
    n_bytes: u64,
    limit: u64,
    entries_max: usize,
    user: u32,
}

impl Input {
    /// Lists what a job gets of the directory `root`, an absolute path without symlinks.
    ///
    /// # Errors
    /// `TooLarge` as soon as the archive would exceed `limit` bytes or `entries_max` entries; `File` if `root` or a file of rules is
    /// unreadable; `LinkedOutput` if the way to an output leads through a symlink.
    pub fn scan(
        root: &Path,
        selection: &Selection,
        limit: u64,
        entries_max: usize,
    ) -> Result<Input, ShipError> {
        let input = Input { root: root.to_owned(), entries: Vec::new(), omitted: Vec::new() };
        let user = rustix::process::geteuid().as_raw();
        let mut scan = Scan { selection, input, n_bytes: 0, limit, entries_max, user };
        let rules = Rules::above(root)?;
        scan.list(Directory { path: PathBuf::new(), rules, scope: Scope::Unignored, reports: true })?;
        Ok(scan.input)
    }
}

impl Scan<'_> {
    fn list(&mut self, mut directory: Directory) -> Result<(), ShipError> {
        let absolute = self.input.root.join(&directory.path);
        if directory.scope != Scope::Nothing {
            directory.rules = directory.rules.enter(&absolute)?;
        }
        let entries = fs::read_dir(&absolute).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let mut entries = entries.map_err(ShipError::file("list", &absolute))?;
        entries.sort_by_cached_key(fs::DirEntry::file_name);
        for entry in entries {
            let path = directory.path.join(entry.file_name());
            if let Some(file) = if_present(entry.metadata()).map_err(ShipError::file("read", &path))? {
                self.visit(&directory, path, file)?;
            }
        }
        Ok(())
    }

    fn visit(&mut self, parent: &Directory, path: PathBuf, mut file: Metadata) -> Result<(), ShipError> {
        let absolute = self.input.root.join(&path);
        if self.is_never_shipped(&path, &absolute, &file) {
            return Ok(());
        }
        let mut link = Link::Kept;
        if file.is_symlink() {
            self.check_not_on_way_to_output(&path, &absolute)?;
            if let Some(target) = self.followed(&absolute, &parent.rules) {
                (file, link) = (target, Link::Followed);
            }
        }
        let reports = parent.reports && !(file.is_dir() && is_cache(&absolute));
        let (scope, omission) = self.decide(parent, &path, &absolute, file.is_dir());
        let leads_to_required = file.is_dir() && self.leads_to_required(&path);
        if let Some(omission) = omission
            && reports
            && !leads_to_required
        {
            self.input.omitted.push((path.clone(), omission));
        }
        if scope == Scope::Nothing && !leads_to_required {
            return Ok(());
        }
        if !self.is_readable(&absolute, &file) {
            self.input.omitted.push((path, Omission::Unreadable));
            return Ok(());
        }
        if file.is_symlink() && reports && self.leads_out(&absolute) {
            self.input.omitted.push((path.clone(), Omission::Link));
        }
        self.add(&path, &file, link)?;
        if file.is_dir() {
            let reports = reports && !self.selection.outputs_in.contains(&path);
            self.list(Directory { path, rules: parent.rules.clone(), scope, reports })?;
        }
        Ok(())
    }

    /// Returns how much of an entry is shipped, and why if that is nothing.
    fn decide(
        &self,
        parent: &Directory,
        path: &Path,
        absolute: &Path,
        is_dir: bool,
    ) -> (Scope, Option<Omission>) {
        if self.is_required(path) {
            return (Scope::Unignored, None);
        }
        if parent.scope == Scope::Nothing {
            return (Scope::Nothing, Some(Omission::Ignored));
        }
        let is_results = is_dir && is_results_directory(path) && absolute.join(JOURNAL).exists();
        match parent.rules.verdict(absolute, is_dir) {
            Verdict::Included => (Scope::Unignored, None),
            Verdict::Listed => (Scope::Nothing, Some(Omission::Listed)),
            _ if is_results => (Scope::Nothing, Some(Omission::Results)),
            Verdict::Unmatched if parent.scope == Scope::Unignored => (Scope::Unignored, None),
            Verdict::Unmatched | Verdict::Ignored if parent.rules.is_tracked(absolute) => {
                (Scope::Tracked, None)
            }
            Verdict::Unmatched | Verdict::Ignored | Verdict::Hidden => {
                (Scope::Nothing, Some(Omission::Ignored))
            }
        }
    }

    fn add(&mut self, path: &Path, file: &Metadata, link: Link) -> Result<(), ShipError> {
        let mut stamp = if file.is_dir() { Stamp::default() } else { Stamp::of(file) };
        stamp.link = link;
        self.n_bytes = self.n_bytes.saturating_add(stamp.archive_bytes());
        if self.n_bytes > self.limit || self.input.entries.len() >= self.entries_max {
            return Err(ShipError::TooLarge { limit: self.limit, path: path.to_owned() });
        }
        self.input.entries.push(Entry { path: path.to_owned(), stamp, mode: file.mode() });
        Ok(())
    }

    fn is_never_shipped(&self, path: &Path, absolute: &Path, file: &Metadata) -> bool {
        let is_special = !file.is_file() && !file.is_dir() && !file.is_symlink();
        let is_earlier = path.ends_with(EARLIER) && path.parent().is_some_and(is_results_directory);
        let may_be_repository =
            !file.is_file() || path.file_name().is_some_and(|name| name.eq_ignore_ascii_case(".git"));
        is_special
            || is_earlier
            || path.ends_with(PYTHON_CACHE)
            || is_staging_file(path)
            || self.selection.excluded.iter().any(|excluded| excluded == path)
            || is_credential(absolute)
            || may_be_repository && is_git_directory(absolute)
    }

    fn is_required(&self, path: &Path) -> bool {
        let Selection { outputs, results, outputs_in, .. } = self.selection;
        outputs.covers(path)
            || results.iter().any(|results| path.starts_with(results))
            || self.within_withheld_task(path).is_some_and(|rest| outputs.covers(rest))
            || outputs_in.iter().any(|results| results.join(JOURNAL) == path)
    }

    fn leads_to_required(&self, path: &Path) -> bool {
        let Selection { outputs, outputs_in, .. } = self.selection;
        outputs.leads_to(path)
            || outputs_in.iter().any(|results| results == path)
            || self.within_withheld_task(path).is_some_and(|rest| outputs.leads_to(rest))
    }

    /// Returns the part of `path` after `NAME.results/TASK/`, if only the outputs of those results are shipped.
    fn within_withheld_task<'p>(&self, path: &'p Path) -> Option<&'p Path> {
        let rest = self.selection.outputs_in.iter().find_map(|results| path.strip_prefix(results).ok())?;
        let mut parts = rest.components();
        parts.next()?;
        Some(parts.as_path())
    }

    /// Returns what a symlink leads to, if that is shipped in its place.
    fn followed(&self, link: &Path, rules: &Rules) -> Option<Metadata> {
        let mut results = self.selection.results.iter().chain(&self.selection.outputs_in);
        if !rules.follows(link) && !results.any(|results| self.input.root.join(results) == link) {
            return None;
        }
        let target = link.canonicalize().ok()?;
        let is_cycle = link.parent()?.canonicalize().ok()?.starts_with(&target);
        if is_cycle || target.ancestors().any(is_credential) {
            return None;
        }
        target.metadata().ok().filter(|file| file.is_file() || file.is_dir())
    }

    fn leads_out(&self, link: &Path) -> bool {
        link.canonicalize().is_ok_and(|target| !target.starts_with(&self.input.root))
    }

    fn check_not_on_way_to_output(&self, path: &Path, absolute: &Path) -> Result<(), ShipError> {
        let outputs = &self.selection.outputs;
        let is_output =
            |target: PathBuf| target.strip_prefix(&self.input.root).is_ok_and(|rest| outputs.covers(rest));
        if outputs.leads_to(path) && !absolute.canonicalize().is_ok_and(is_output) {
            return Err(ShipError::LinkedOutput(path.to_owned()));
        }
        Ok(())
    }

    /// The mode answers for most entries, which saves a system call for each.
    fn is_readable(&self, absolute: &Path, file: &Metadata) -> bool {
        let needed = if file.is_dir() { 0o500 } else { 0o400 };
        file.uid() == self.user && file.mode() & needed == needed || !is_unreadable(absolute)
    }
}
