//! Command errors and their exit codes.

/// The exit code of a command that stopped a remote process because its own stdout was closed: 128 + SIGPIPE, as a shell
/// reports it for a local process.
pub(crate) const CLOSED_PIPE: u8 = 141;

/// A command failure that has its own exit code.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    NotAllowed(String),
    #[error("no master answered: {}; start a master, or pass the addresses of running masters with --master", .0.join("; "))]
    NoAnswer(Vec<String>),
    /// For `mesos join` and `mesos login`, which take no addresses from `--master`.
    #[error("no master answered: {}; check that a master runs there, and that no firewall blocks its port", .0.join("; "))]
    AuthorityUnreachable(Vec<String>),
    #[error("no master leads: {0}; see docs/runbooks.md#the-masters-have-no-quorum")]
    NoLeader(String),
    #[error("agent {0} does not respond; check its process and its network (`mesos agents` shows its state)")]
    AgentUnreachable(String),
    #[error("the service scheduler does not respond: {0}")]
    SchedulerUnreachable(String),
    #[error("the batch queue is unavailable: {0}")]
    QueueUnavailable(String),
    #[error("{0}")]
    Starting(String),
    #[error("{0}")]
    Conflict(String),
    #[error("{0}")]
    AlreadyExists(String),
    #[error("{0}")]
    TimedOut(String),
    #[error("nothing was changed, because of --dry-run")]
    DryRun,
    #[error("{0}")]
    OutputIncomplete(String),
    #[error(
        "only the last {0} lines are shown. Without -t and --since, the log of one job or array task is complete"
    )]
    LinesOmitted(usize),
    #[error("only the latest {0} tasks are shown. Select others with a filter of `mesos tasks`")]
    TasksOmitted(usize),
    #[error("part of the output of {0} was rotated away before it could be read")]
    RotatedAway(String),
    #[error(
        "part of the output of {0} is lost: its disk was full, or it has removed the file. --tail and --since do not check that"
    )]
    OutputLost(String),
}

impl CommandError {
    pub fn exit_code(&self) -> u8 {
        match self {
            CommandError::Usage(_) => 2,
            CommandError::NotFound(_) => 3,
            CommandError::NotAllowed(_) => 4,
            CommandError::NoAnswer(_)
            | CommandError::AuthorityUnreachable(_)
            | CommandError::NoLeader(_)
            | CommandError::AgentUnreachable(_)
            | CommandError::SchedulerUnreachable(_)
            | CommandError::QueueUnavailable(_)
            | CommandError::Starting(_) => 5,
            CommandError::Conflict(_) | CommandError::AlreadyExists(_) => 6,
            CommandError::TimedOut(_) => 7,
            CommandError::DryRun => 8,
            CommandError::OutputIncomplete(_)
            | CommandError::LinesOmitted(_)
            | CommandError::TasksOmitted(_)
            | CommandError::RotatedAway(_)
            | CommandError::OutputLost(_) => 9,
        }
    }
}

pub(crate) fn is_missing(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(CommandError::NotFound(_)))
}
