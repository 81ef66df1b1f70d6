//! Why a command line is not executed.

use mesos_batch_api::hostlist::HostlistError;
use mesos_batch_api::{IndexSetError, JobRefError};

/// A command line is invalid, or only asks for information.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum UsageError {
    /// The output of `--help` or `--version`. It belongs on stdout, and the exit code is 0.
    #[error("{0}")]
    Information(String),
    #[error("unrecognized option '{0}'; --help lists the options")]
    Unknown(String),
    #[error("option '{0}' is ambiguous; possibilities: {names}", names = .1.join(" "))]
    Ambiguous(String, Vec<&'static str>),
    #[error("{0} is not supported by Mesos; --help lists what is")]
    Unsupported(String),
    #[error("option '{0}' requires an argument")]
    MissingValue(&'static str),
    #[error("option '{0}' does not allow an argument")]
    UnexpectedValue(&'static str),
    #[error("unexpected argument '{0}'; see --help")]
    UnexpectedArgument(String),
    #[error("Invalid {name} specification '{value}': {cause}")]
    Invalid { name: String, value: String, cause: ValueError },
    #[error("{0}; see --help")]
    Incomplete(&'static str),
    #[error("unmatched quote in the directive `{0}`")]
    Quote(String),
    /// Slurm's controller finds these mistakes, so they count as a failed submission instead of a syntax error.
    #[error("{what}: {cause}")]
    Rejected { what: &'static str, cause: ValueError },
}

impl UsageError {
    pub(crate) fn invalid(name: &str, value: &str, cause: impl Into<ValueError>) -> UsageError {
        UsageError::Invalid { name: name.to_owned(), value: value.to_owned(), cause: cause.into() }
    }
}

/// Why the value of an option is invalid.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum ValueError {
    #[error("expected {0}")]
    Expected(&'static str),
    #[error("unknown or unsupported field `{name}`; the fields are {known}")]
    Field { name: String, known: String },
    #[error(transparent)]
    Hostlist(#[from] HostlistError),
    #[error(transparent)]
    Indices(#[from] IndexSetError),
    #[error(transparent)]
    Job(#[from] JobRefError),
}
