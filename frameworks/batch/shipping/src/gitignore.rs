//! The rules of gitignore(5), from `.gitignore` and `.mesosignore` files.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::rc::Rc;

use ignore::gitignore::{Gitignore, GitignoreBuilder, gitconfig_excludes_path};

use crate::ShipError;

/// The file of rules that takes precedence over Git's.
pub const MESOSIGNORE: &str = ".mesosignore";

/// What the rules say about a path.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Verdict {
    /// A `.mesosignore` has a rule with `!` for it.
    Included,
    /// A `.mesosignore` lists it.
    Listed,
    /// It is a hidden entry of the home directory, where programs keep tokens and startup files.
    Hidden,
    /// It matches a rule of Git.
    Ignored,
    Unmatched,
}

/// A work tree of Git.
struct Repository {
    root: PathBuf,
    /// Relative to `root`. Git is asked only once a path is ignored.
    tracked: OnceCell<BTreeSet<PathBuf>>,
}

impl Repository {
    /// Returns no paths if Git is not installed, or refuses the repository. The submission then names them as left out.
    fn list_tracked(&self) -> BTreeSet<PathBuf> {
        let mut git = Command::new("git");
        // A monitor would be a program of the repository's choice.
        git.args(["-c", "core.fsmonitor=false", "ls-files", "-z"])
            .current_dir(&self.root)
            .stdin(Stdio::null());
        let listed = git.output().map(|output| output.stdout).unwrap_or_default();
        let paths = listed.split(|byte| *byte == 0).filter(|path| !path.is_empty());
        paths.map(|path| PathBuf::from(OsStr::from_bytes(path))).collect()
    }
}

/// The rules that apply in a directory, by file. Within each list, the last rule that matches decides.
#[derive(Clone, Default)]
pub(crate) struct Rules {
    git: Vec<Rc<Gitignore>>,
    mesos: Vec<Rc<Gitignore>>,
    /// The submitter's home directory, without symlinks.
    home: Option<Rc<Path>>,
    /// The innermost repository.
    repository: Option<Rc<Repository>>,
}

impl Rules {
    /// Reads the rules of the ancestors of `directory` within its Git repository.
    pub(crate) fn above(directory: &Path) -> Result<Rules, ShipError> {
        let ancestors: Vec<_> = directory.ancestors().collect();
        let depth = ancestors.iter().position(|it| it.join(".git").exists()).unwrap_or(0);
        let home = std::env::home_dir().and_then(|it| it.canonicalize().ok());
        let empty = Rules { home: home.map(Rc::from), ..Rules::default() };
        ancestors.iter().skip(1).take(depth).rev().try_fold(empty, |rules, it| rules.enter(it))
    }

    /// Adds the rules of `directory`.
    pub(crate) fn enter(mut self, directory: &Path) -> Result<Rules, ShipError> {
        if directory.join(".git").exists() {
            if let Some(users_rules) = gitconfig_excludes_path() {
                self.git.extend(load(directory, &users_rules)?);
            }
            self.git.extend(load(directory, &git_directory(directory)?.join("info/exclude"))?);
            self.repository =
                Some(Rc::new(Repository { root: directory.to_owned(), tracked: OnceCell::new() }));
        }
        self.git.extend(load(directory, &directory.join(".gitignore"))?);
        self.mesos.extend(load(directory, &directory.join(MESOSIGNORE))?);
        Ok(self)
    }

    pub(crate) fn verdict(&self, path: &Path, is_directory: bool) -> Verdict {
        match verdict(&self.mesos, path, is_directory) {
            Some(true) => Verdict::Listed,
            Some(false) => Verdict::Included,
            None if self.is_hidden_in_home(path) => Verdict::Hidden,
            None if verdict(&self.git, path, is_directory) == Some(true) => Verdict::Ignored,
            None => Verdict::Unmatched,
        }
    }

    /// Returns whether Git tracks `path`, or a file below it.
    pub(crate) fn is_tracked(&self, path: &Path) -> bool {
        let Some(repository) = &self.repository else { return false };
        let Ok(path) = path.strip_prefix(&repository.root) else { return false };
        let tracked = repository.tracked.get_or_init(|| repository.list_tracked());
        tracked.range(path.to_owned()..).next().is_some_and(|first| first.starts_with(path))
    }

    /// Returns whether a `.mesosignore` has the line `!/PATH` for this symlink, so that its target is shipped in its place.
    pub(crate) fn follows(&self, link: &Path) -> bool {
        self.mesos.iter().any(|file| {
            let Ok(path) = link.strip_prefix(file.path()) else { return false };
            let rule = file.matched(link, false);
            rule.inner().is_some_and(|rule| rule.original() == escape(&format!("!/{}", escape_path(path))))
        })
    }

    fn is_hidden_in_home(&self, path: &Path) -> bool {
        let parent = || Path::new(".").join(path).parent()?.canonicalize().ok();
        path.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"."))
            && self.home.as_deref().is_some_and(|home| parent().as_deref() == Some(home))
    }
}

/// Returns whether the path is ignored, or `None` if no rule matches it.
fn verdict(files: &[Rc<Gitignore>], path: &Path, is_directory: bool) -> Option<bool> {
    let mut matches = files.iter().rev().map(|file| file.matched(path, is_directory));
    matches.find(|it| !it.is_none()).map(|it| it.is_ignore())
}

/// Returns whether a `.mesosignore` lists the results directory `name` in `root`, an absolute path.
///
/// # Errors
/// `File` if a file of rules is unreadable. `PartlyWithheld` for a rule such as `NAME.results/*`, which would have no effect.
pub fn is_withheld(root: &Path, name: &Path) -> Result<bool, ShipError> {
    let (rules, results) = (Rules::above(root)?.enter(root)?, root.join(name));
    let lists = |path: &Path, is_directory| verdict(&rules.mesos, path, is_directory) == Some(true);
    let is_withheld = lists(&results, true);
    if !is_withheld && lists(&results.join("1"), true) {
        return Err(ShipError::PartlyWithheld(name.to_owned()));
    }
    Ok(is_withheld)
}

/// Returns whether a `.mesosignore` lists the entry at the absolute `path`.
///
/// # Errors
/// `File` if a file of rules is unreadable.
pub fn is_listed(path: &Path) -> Result<bool, ShipError> {
    let Some(directory) = path.parent() else { return Ok(false) };
    let rules = Rules::above(directory)?.enter(directory)?;
    Ok(verdict(&rules.mesos, path, path.is_dir()) == Some(true))
}

/// Returns the pattern that matches exactly this path.
pub fn escape_path(path: &Path) -> String {
    let mut pattern = String::new();
    for character in path.to_string_lossy().chars() {
        match character {
            '*' | '?' | '[' | '\\' | ' ' => pattern.extend(['\\', character]),
            // No line can have these.
            '\n' | '\r' | char::REPLACEMENT_CHARACTER => pattern.push('*'),
            _ => pattern.push(character),
        }
    }
    pattern
}

/// Returns whether `path` is named `.git`, or is the repository that a `.git` file beside it refers to.
pub fn is_git_directory(path: &Path) -> bool {
    let is_linked = || {
        let linked = git_directory(path.parent()?).ok()?.canonicalize().ok()?;
        Some(linked == path.canonicalize().ok()?)
    };
    path.file_name().is_some_and(|it| it.eq_ignore_ascii_case(".git"))
        || path.join("HEAD").is_file() && is_linked() == Some(true)
}

/// Returns `None` if there is no such file. A dangling symlink is an error.
fn read(path: &Path) -> Result<Option<Vec<u8>>, ShipError> {
    use ErrorKind::{IsADirectory, NotADirectory, NotFound};
    match std::fs::read(path) {
        Err(error)
            if matches!(error.kind(), NotFound | NotADirectory | IsADirectory) && !path.is_symlink() =>
        {
            Ok(None)
        }
        read => read.map(Some).map_err(ShipError::file("read", path)),
    }
}

/// Follows the `.git` file of a worktree or a submodule. See gitrepository-layout(5).
fn git_directory(directory: &Path) -> Result<PathBuf, ShipError> {
    let path_in = |text: &[u8]| PathBuf::from(OsStr::from_bytes(text.trim_ascii()));
    let git = directory.join(".git");
    let link = if git.is_file() { read(&git)? } else { None };
    let Some(own) = link.as_ref().and_then(|it| it.strip_prefix(b"gitdir:")) else { return Ok(git) };
    let own = directory.join(path_in(own));
    Ok(own.join(path_in(&read(&own.join("commondir"))?.unwrap_or_default())))
}

fn load(base: &Path, path: &Path) -> Result<Option<Rc<Gitignore>>, ShipError> {
    let rules = read(path)?.map(|bytes| parse(base, &String::from_utf8_lossy(&bytes)).map(Rc::new));
    rules.transpose().map_err(ShipError::file("read", path))
}

/// An unsupported pattern is an error, because it may be what keeps a secret from being shipped.
fn parse(base: &Path, text: &str) -> io::Result<Gitignore> {
    let mut builder = GitignoreBuilder::new(base);
    let lines = text.trim_start_matches('\u{feff}').lines().map(|line| line.trim_end_matches('\r'));
    for line in lines.filter(|line| !line.starts_with('#')) {
        // The crate would read a class such as `[[:digit:]]` as a set of letters.
        let has_class = line.contains("[:") && line.contains(":]");
        if has_class
            || line.contains(char::REPLACEMENT_CHARACTER)
            || builder.add_line(None, &escape(line)).is_err()
        {
            return Err(io::Error::other(format!(
                "the pattern `{line}` is not supported; use UTF-8, and write classes as ranges such as `[0-9]`"
            )));
        }
    }
    builder.build().map_err(io::Error::other)
}

/// Escapes what Git accepts as plain text: the crate reads braces as alternatives, and rejects a trailing backslash.
fn escape(line: &str) -> String {
    let (mut escaped, mut follows_backslash) = (String::new(), false);
    for character in line.chars() {
        if matches!(character, '{' | '}') && !follows_backslash {
            escaped.push('\\');
        }
        follows_backslash = character == '\\' && !follows_backslash;
        escaped.push(character);
    }
    escaped.extend(follows_backslash.then_some('\\'));
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_git() {
        for (text, ignored, kept) in [
            ("*.py[cod]", "a/.b.pyc", "a.py"),
            ("/build", "build", "a/build"),
            ("data/", "a/data/", "data"),
            ("doc/*.md", "doc/a.md", "doc/a/b.md"),
            ("a/**/b", "a/b", "c/a/b"),
            ("a/**", "a/b/c", "a/"),
            ("**.log\r\n!keep.log  ", "a.log", "a/keep.log"),
            ("#a\n\\#b\\*\\ ", "#b* ", "#a"),
            ("[^a]", "b", "a"),
            ("a\r", "a", "b"),
            ("a\\\nb", "b", "a"),
            ("{{name}}/\\{a,b}", "{{name}}/{a,b}", "name/a"),
        ] {
            let base = Path::new("/r");
            let rules = Rules { git: vec![Rc::new(parse(base, text).unwrap())], ..Rules::default() };
            let ignores = |it: &str| {
                rules.verdict(&base.join(it.trim_end_matches('/')), it.ends_with('/')) == Verdict::Ignored
            };
            assert_eq!([ignored, kept].map(ignores), [true, false], "{text}");
        }
    }

    #[test]
    fn an_unsupported_pattern_is_an_error_except_in_a_comment() {
        let is_ok = |text| parse(Path::new("/r"), text).is_ok();
        assert_eq!(["key[a[:digit:]]", "caf\u{fffd}*", "# key[[:digit:]]"].map(is_ok), [false, false, true]);
    }
}
