//! Why a command had no result, and the exit code for that.

/// Why a request had no result. The exit code of the program says which.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    NotAllowed(String),
    #[error("no master answered: {}; name running masters with --master", .0.join("; "))]
    NoAnswer(Vec<String>),
    #[error("the scheduler of services does not answer: {0}")]
    Silent(String),
    #[error("{0}")]
    Starting(String),
    #[error("{0}")]
    Conflict(String),
    #[error("{0}")]
    TimedOut(String),
    #[error("nothing was changed, because of --dry_run")]
    DryRun,
}

impl Refusal {
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Refusal::Usage(_) => 2,
            Refusal::NotFound(_) => 3,
            Refusal::NotAllowed(_) => 4,
            Refusal::NoAnswer(_) | Refusal::Silent(_) | Refusal::Starting(_) => 5,
            Refusal::Conflict(_) => 6,
            Refusal::TimedOut(_) => 7,
            Refusal::DryRun => 8,
        }
    }
}
