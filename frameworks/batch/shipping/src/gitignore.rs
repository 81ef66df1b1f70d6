//! The rules of gitignore(5), from `.gitignore` and `.mesosignore` files.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use glob::{MatchOptions, Pattern};

use crate::ShipError;

/// In order of increasing precedence.
const FILES: [&str; 3] = [".git/info/exclude", ".gitignore", ".mesosignore"];
const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

/// The rules that apply in a directory. The last rule that matches decides.
#[derive(Clone, Default)]
pub(crate) struct Rules(Vec<Rc<Rule>>);

struct Rule {
    base: PathBuf,
    pattern: Pattern,
    is_negated: bool,
    needs_directory: bool,
}

impl Rules {
    /// Reads the rules of the ancestors of `directory` within its Git repository. Before them comes a rule that ignores the
    /// hidden entries of the directory `home`, where programs keep their tokens.
    pub(crate) fn above(directory: &Path, home: Option<&Path>) -> Result<Rules, ShipError> {
        let mut rules = Rules::default();
        if let Some(home) = home {
            rules.add(home, "/.*").map_err(ShipError::file("read", home))?;
        }
        let ancestors: Vec<_> = directory.ancestors().collect();
        let depth = ancestors.iter().position(|it| it.join(".git").exists()).unwrap_or(0);
        ancestors.iter().skip(1).take(depth).rev().try_fold(rules, |rules, it| rules.enter(it))
    }

    /// Adds the rules of `directory`.
    pub(crate) fn enter(mut self, directory: &Path) -> Result<Rules, ShipError> {
        for path in FILES.map(|name| directory.join(name)) {
            match std::fs::read(&path) {
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
                read => read
                    .and_then(|bytes| self.add(directory, &String::from_utf8_lossy(&bytes)))
                    .map_err(ShipError::file("read", &path))?,
            }
        }
        Ok(self)
    }

    /// An unsupported pattern is an error, because it may be what keeps a secret from being shipped.
    fn add(&mut self, base: &Path, text: &str) -> io::Result<()> {
        let lines = text.trim_start_matches('\u{feff}').lines().map(|line| line.trim_end_matches(' '));
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let glob = line.strip_prefix('!').unwrap_or(line).trim_end_matches('/');
            let depth = if glob.contains('/') { "" } else { "**/" };
            let parts: Vec<_> = glob.trim_start_matches('/').split('/').map(translate).collect();
            let pattern =
                Pattern::new(&format!("{depth}{}", parts.join("/"))).ok().filter(|_| !glob.contains("[[:"));
            self.0.push(Rc::new(Rule {
                base: base.to_owned(),
                pattern: pattern
                    .ok_or_else(|| io::Error::other(format!("the pattern `{line}` is not supported")))?,
                is_negated: line.starts_with('!'),
                needs_directory: line.ends_with('/'),
            }));
        }
        Ok(())
    }

    pub(crate) fn ignores(&self, path: &Path, is_directory: bool) -> bool {
        let matches = |rule: &Rule| {
            (is_directory || !rule.needs_directory)
                && path
                    .strip_prefix(&rule.base)
                    .is_ok_and(|it| rule.pattern.matches_with(&it.to_string_lossy(), OPTIONS))
        };
        self.0.iter().rfind(|rule| matches(rule)).is_some_and(|rule| !rule.is_negated)
    }
}

/// Translates one component of a pattern to the syntax of [`Pattern`].
fn translate(component: &str) -> String {
    let (mut glob, mut characters) = (String::new(), component.chars());
    while let Some(character) = characters.next() {
        match character {
            // An escaped space at the end of the line has been trimmed.
            '\\' => glob += &Pattern::escape(&characters.next().unwrap_or(' ').to_string()),
            '*' if glob.ends_with('*') && component != "**" => {}
            '^' if glob.ends_with('[') => glob.push('!'),
            _ => glob.push(character),
        }
    }
    glob
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hidden_entries_directly_in_the_home_directory_are_ignored() {
        let rules = Rules::above(Path::new("/no-home"), Some(Path::new("/no-home"))).unwrap();
        let paths = ["/no-home/.npmrc", "/no-home/a.py", "/no-home/p/.env", "/no-home/.work/a.py"];
        assert_eq!(paths.map(|it| rules.ignores(Path::new(it), false)), [true, false, false, false]);
    }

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
        ] {
            let (mut rules, base) = (Rules::default(), Path::new("/r"));
            rules.add(base, text).unwrap();
            assert_eq!(
                [ignored, kept].map(|it| rules.ignores(&base.join(it), it.ends_with('/'))),
                [true, false],
                "{text}"
            );
        }
    }
}
