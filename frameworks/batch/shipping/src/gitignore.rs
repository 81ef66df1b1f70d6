//! The rules of gitignore(5), from `.gitignore` and `.mesosignore` files.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::rc::Rc;

use ignore::gitignore::{Gitignore, GitignoreBuilder};

use crate::ShipError;

/// In order of increasing precedence.
const FILES: [&str; 3] = [".git/info/exclude", ".gitignore", ".mesosignore"];

/// The rules that apply in a directory, by file. The last rule that matches decides.
#[derive(Clone, Default)]
pub(crate) struct Rules(Vec<Rc<Gitignore>>);

impl Rules {
    /// Reads the rules of the ancestors of `directory` within its Git repository.
    pub(crate) fn above(directory: &Path) -> Result<Rules, ShipError> {
        let ancestors: Vec<_> = directory.ancestors().collect();
        let depth = ancestors.iter().position(|it| it.join(".git").exists()).unwrap_or(0);
        ancestors.iter().skip(1).take(depth).rev().try_fold(Rules::default(), |rules, it| rules.enter(it))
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
        let mut builder = GitignoreBuilder::new(base);
        for line in text.trim_start_matches('\u{feff}').lines().filter(|line| !line.starts_with('#')) {
            // The crate would read a class such as `[[:digit:]]` as a set of letters.
            if line.contains("[[:") || builder.add_line(None, &escape(line)).is_err() {
                return Err(io::Error::other(format!("the pattern `{line}` is not supported")));
            }
        }
        self.0.push(Rc::new(builder.build().map_err(io::Error::other)?));
        Ok(())
    }

    /// Returns whether the rules ignore `path`, or `None` if no rule matches.
    pub(crate) fn ignores(&self, path: &Path, is_directory: bool) -> Option<bool> {
        let mut matches = self.0.iter().rev().map(|file| file.matched(path, is_directory));
        matches.find(|it| !it.is_none()).map(|it| it.is_ignore())
    }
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
            ("a\\\nb", "b", "a"),
            ("{{name}}/\\{a,b}", "{{name}}/{a,b}", "name/a"),
        ] {
            let (mut rules, base) = (Rules::default(), Path::new("/r"));
            rules.add(base, text).unwrap();
            let ignores = |it: &str| rules.ignores(&base.join(it.trim_end_matches('/')), it.ends_with('/'));
            assert_eq!([ignored, kept].map(|it| ignores(it) == Some(true)), [true, false], "{text}");
        }
    }

    #[test]
    fn a_named_character_class_is_an_error_except_in_a_comment() {
        let add = |text| Rules::default().add(Path::new("/r"), text).map_err(|it| it.to_string());
        assert_eq!(add("key[[:digit:]]"), Err("the pattern `key[[:digit:]]` is not supported".to_owned()));
        assert_eq!(add("# key[[:digit:]]"), Ok(()));
    }
}
