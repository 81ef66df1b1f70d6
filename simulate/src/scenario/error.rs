//! Errors in scenario and trace files, with line numbers.

use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use flate2::read::MultiGzDecoder;

/// An error reading a scenario or a trace.
#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    /// The file cannot be read.
    #[error("could not read `{path}`")]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A line of the file is invalid.
    #[error("`{path}`, {fault}")]
    InvalidLine {
        /// The file.
        path: PathBuf,
        /// The line and the error message.
        fault: InvalidLine,
    },
    /// The file is valid, but not with the values of a sweep.
    #[error("`{path}` with {changes}: {message}")]
    InvalidChange {
        /// The file.
        path: PathBuf,
        /// The values, as `KEY=VALUE`.
        changes: String,
        /// What was expected.
        message: String,
    },
}

/// An invalid line, and what was expected there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidLine {
    line: usize,
    text: String,
    message: String,
}

impl std::error::Error for InvalidLine {}

impl fmt::Display for InvalidLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.message)?;
        if !self.text.is_empty() {
            write!(f, "\n  {} | {}", self.line, self.text)?;
        }
        Ok(())
    }
}

impl InvalidLine {
    /// An error at a byte range of `text`.
    pub(super) fn new(text: &str, at: Range<usize>, message: &str) -> InvalidLine {
        let before = text.get(..at.start).unwrap_or(text);
        InvalidLine::in_line(text, before.matches('\n').count() + 1, message)
    }

    /// An error at a 1-based line number of `text`.
    pub(crate) fn in_line(text: &str, line: usize, message: &str) -> InvalidLine {
        InvalidLine::at(line, text.lines().nth(line - 1).unwrap_or_default(), message)
    }

    /// An error at line `line`, whose content is `text`.
    pub(crate) fn at(line: usize, text: &str, message: &str) -> InvalidLine {
        InvalidLine { line, text: text.trim().chars().take(120).collect(), message: message.to_owned() }
    }

    /// Blames `changes` instead of the line, which may not be in the file.
    pub(super) fn in_changes(self, path: &Path, changes: &[(&str, &str)]) -> ScenarioError {
        let changes: Vec<_> = changes.iter().map(|(key, value)| format!("{key}={value}")).collect();
        ScenarioError::InvalidChange {
            path: path.to_owned(),
            changes: changes.join(" "),
            message: self.message,
        }
    }

    pub(crate) fn in_file(self, path: &Path) -> ScenarioError {
        ScenarioError::InvalidLine { path: path.to_owned(), fault: self }
    }
}

pub(super) fn read(path: &Path) -> Result<String, ScenarioError> {
    std::fs::read_to_string(path).map_err(|source| ScenarioError::Read { path: path.to_owned(), source })
}

/// Opens a file, and decompresses it if its name ends in `.gz`.
pub(crate) fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    let file = File::open(path)?;
    Ok(if path.extension() == Some("gz".as_ref()) {
        Box::new(MultiGzDecoder::new(file))
    } else {
        Box::new(file)
    })
}

/// Reads a trace as an editor or a spreadsheet has saved it.
pub(crate) fn read_text(path: &Path) -> Result<String, ScenarioError> {
    let mut bytes = Vec::new();
    let read = open(path).and_then(|mut file| file.read_to_end(&mut bytes));
    let text = read.and_then(|_| mesos_table::decode(&bytes).map_err(io::Error::other));
    text.map_err(|source| ScenarioError::Read { path: path.to_owned(), source })
}
