//! The paths that a job declares as its outputs.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::path::{Component, Path, PathBuf};

use mesos_batch_api::Sweep;

use crate::tree::is_results_directory;

/// Relative paths of files or directories. `*` stands for any part of a name but a leading dot, as in sh(1).
#[derive(Clone, Debug, Default)]
pub struct Outputs {
    /// A sweep has one for each task, so they are searched and not scanned.
    paths: BTreeSet<PathBuf>,
    /// Those with a `*`.
    patterns: Vec<String>,
}

/// Why a path cannot be an output.
#[derive(Debug, PartialEq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum InvalidOutput {
    #[error("expected a file or a directory below the current directory, such as model.pt or checkpoints")]
    Outside,
    #[error("a job cannot write to `.git`")]
    Git,
    #[error("`NAME.results` gets the job's files in any case; name the path that the job writes")]
    Results,
    #[error("`**` is not supported; name the directory, which includes all below it")]
    Recursive,
}

impl Outputs {
    /// Takes paths from [`Outputs::normalize`]. A placeholder such as `{}` or `{seed}` matches like `*`. Any other text matches nothing.
    pub fn new(patterns: impl IntoIterator<Item = String>) -> Outputs {
        let mut outputs = Outputs::default();
        for pattern in patterns.into_iter().map(|pattern| without_placeholders(&pattern)) {
            if pattern.contains('*') {
                outputs.patterns.push(pattern);
            } else if Outputs::normalize(&pattern).is_ok_and(|normal| normal == pattern) {
                outputs.paths.insert(pattern.into());
            }
        }
        outputs
    }

    /// Returns the paths that the `declared` outputs stand for in the task `index` of a sweep.
    pub fn paths_of_task(declared: &[String], sweep: &Sweep, index: u32) -> Vec<String> {
        declared.iter().flat_map(|template| Outputs::normalize(&sweep.path(template, index))).collect()
    }

    /// Returns a path as it is declared: without `./` and a final `/`.
    ///
    /// # Errors
    /// If the path could lead a job's files anywhere but to the user's own.
    pub fn normalize(text: &str) -> Result<String, InvalidOutput> {
        if text.contains("**") {
            return Err(InvalidOutput::Recursive);
        }
        let mut names = Vec::new();
        for part in Path::new(text).components().filter(|it| *it != Component::CurDir) {
            match part {
                Component::Normal(name) if name.eq_ignore_ascii_case(".git") => {
                    return Err(InvalidOutput::Git);
                }
                Component::Normal(name) => names.push(name.to_string_lossy()),
                _ => return Err(InvalidOutput::Outside),
            }
        }
        match names.first() {
            None => Err(InvalidOutput::Outside),
            Some(first) if is_results_directory(Path::new(&**first)) => Err(InvalidOutput::Results),
            Some(_) => Ok(names.join("/")),
        }
    }

    /// Returns whether nothing is declared.
    pub fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.patterns.is_empty()
    }

    /// Returns the paths, unless one of them has a `*`.
    pub(crate) fn literal_paths(&self) -> Option<Vec<&Path>> {
        self.patterns.is_empty().then(|| self.paths.iter().map(PathBuf::as_path).collect())
    }

    /// Returns whether a relative path is an output, or is below one.
    pub fn covers(&self, path: &Path) -> bool {
        path.ancestors().any(|part| self.paths.contains(part))
            || self.patterns.iter().any(|pattern| covers(pattern, path))
    }

    /// Returns whether a relative path is an output, or is above one.
    pub fn leads_to(&self, path: &Path) -> bool {
        let next = self.paths.range::<Path, _>((Bound::Included(path), Bound::Unbounded)).next();
        let is_above =
            |pattern: &String| agree(pattern, path) && path.iter().count() <= pattern.split('/').count();
        next.is_some_and(|output| output.starts_with(path)) || self.patterns.iter().any(is_above)
    }
}

fn without_placeholders(name: &str) -> String {
    match name.split_once('{').and_then(|(before, rest)| Some((before, rest.split_once('}')?.1))) {
        Some((before, after)) => format!("{before}*{}", without_placeholders(after)),
        None => name.to_owned(),
    }
}

fn covers(pattern: &str, path: &Path) -> bool {
    agree(pattern, path) && path.iter().count() >= pattern.split('/').count()
}

/// Returns whether the names match, as far as both have names.
fn agree(pattern: &str, path: &Path) -> bool {
    !path.iter().next().is_some_and(|it| is_results_directory(Path::new(it)))
        && pattern.split('/').zip(path).all(|(pattern, name)| matches(pattern, &name.to_string_lossy()))
}

fn matches(pattern: &str, name: &str) -> bool {
    let Some((head, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, tail) = rest.rsplit_once('*').unwrap_or(("", rest));
    // As in a shell, a leading `*` does not match a hidden file.
    if head.is_empty() && name.starts_with('.') {
        return false;
    }
    let Some(mut left) = name.strip_prefix(head).and_then(|it| it.strip_suffix(tail)) else { return false };
    for part in middle.split('*') {
        let Some((_, after)) = left.split_once(part) else { return false };
        left = after;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_output_is_below_the_directory_and_is_not_its_repository() {
        assert_eq!(Outputs::normalize("./runs/{rate}-{}.pt/").as_deref(), Ok("runs/{rate}-{}.pt"));
        for text in ["", ".", "..", "a/../..", "/tmp"] {
            assert_eq!(Outputs::normalize(text), Err(InvalidOutput::Outside), "{text}");
        }
        assert_eq!(Outputs::normalize("sub/.Git/hooks"), Err(InvalidOutput::Git));
        assert_eq!(Outputs::normalize("a.results/x"), Err(InvalidOutput::Results));
    }

    #[test]
    fn a_star_matches_within_one_name() {
        let check = |pattern: &str, path: &str| {
            let outputs = Outputs::new([pattern.to_owned()]);
            (outputs.leads_to(Path::new(path)), outputs.covers(Path::new(path)))
        };
        assert_eq!(check("runs/a*-*.pt", "runs"), (true, false));
        assert_eq!(check("runs/{rate}-{}.pt", "runs/1-2.pt"), (true, true));
        assert_eq!(check("runs/a*-*.pt", "runs/a1-2.pt"), (true, true));
        assert_eq!(check("runs/a*-*.pt", "runs/a-.pt/x"), (false, true));
        for (pattern, path) in
            [("a*-*.pt", "a.pt"), ("a*a", "a"), ("*", ".profile"), ("*", "a.results/1.out"), ("", "a")]
        {
            assert_eq!(check(pattern, path), (false, false), "{pattern} {path}");
        }
    }
}
