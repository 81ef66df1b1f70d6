//! Errors and warnings about a place in a file.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use mesos_services_api::nearest_match;

pub(crate) type Result<T, E = Diagnostic> = std::result::Result<T, E>;

/// An error or warning. Displayed as `compose.yaml:7: services.web.ports: MESSAGE`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    /// A Compose file or an environment file.
    pub file: PathBuf,
    /// Starts at 1. 0 stands for the whole file.
    pub line: usize,
    /// The path of the key, such as `services.web.ports`. It may be empty.
    pub key: String,
    /// What is wrong, and what would be right.
    pub message: String,
}

impl Diagnostic {
    pub(crate) fn at(file: impl Into<PathBuf>, line: usize, message: impl fmt::Display) -> Diagnostic {
        Diagnostic { file: file.into(), line, key: String::new(), message: message.to_string() }
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.file.display())?;
        if self.line > 0 {
            write!(f, ":{}", self.line)?;
        }
        if !self.key.is_empty() {
            write!(f, ": {}", self.key)?;
        }
        write!(f, ": {}", self.message)
    }
}

/// The reasons why a project cannot be deployed. Displayed one per line.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.iter().map(Diagnostic::to_string).collect::<Vec<_>>().join("\n"))]
pub struct Error(pub BTreeSet<Diagnostic>);

impl From<Diagnostic> for Error {
    fn from(diagnostic: Diagnostic) -> Error {
        Error([diagnostic].into())
    }
}

/// Collects warnings in file order. A key that several services share through an anchor is reported once.
#[derive(Default)]
pub(crate) struct Warnings(RefCell<BTreeSet<Diagnostic>>);

impl Warnings {
    pub(crate) fn add(&self, warning: Diagnostic) {
        self.0.borrow_mut().insert(warning);
    }

    pub(crate) fn into_vec(self) -> Vec<Diagnostic> {
        self.0.into_inner().into_iter().collect()
    }
}

/// Returns ``; did you mean `NAME`?``, or nothing if no known name is similar.
pub(crate) fn suggestion<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    nearest_match(name, known).map(|it| format!("; did you mean `{it}`?")).unwrap_or_default()
}
