//! The errors of this crate.

use std::time::Duration;

use libprocess::{ExitReason, FutureError, StopError};

/// Why a [`Cluster`](crate::Cluster) or a [`Team`](crate::Team) could not be created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ConnectError {
    #[error(transparent)]
    Masters(#[from] mesos_detector::InvalidMasters),
    #[error("could not register with a master: {0}")]
    NoMaster(String),
    #[error("the master rejected the framework: {0}")]
    Refused(String),
    #[error(transparent)]
    Account(#[from] mesos_auth::InvalidAccounts),
    #[error(transparent)]
    Environment(#[from] libprocess::EnvironmentError),
    #[error(transparent)]
    Contexts(#[from] mesos_driver::contexts::ConfigError),
    #[error("could not reach the team's actors with the context of `mesos login`: {0}")]
    Login(String),
    #[error(
        "this process has `MESOS_ACTORS_KEY` or the arguments of a deployed actor, but is not a service of this release"
    )]
    NoService,
    #[error("set both `MESOS_PRINCIPAL` and `MESOS_SECRET`, or neither")]
    IncompleteAccount,
    #[error("could not set up the TLS key of this program's actors")]
    Key(#[source] std::io::Error),
    #[error(transparent)]
    Ship(#[from] mesos_driver::ShipError),
    #[error(transparent)]
    Bind(#[from] mesos_driver::BindError),
    #[error(transparent)]
    Node(#[from] libprocess::StartError),
    #[error(transparent)]
    Spawn(#[from] libprocess::SpawnError),
}

/// Why an actor was not found.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum FindError {
    #[error(
        "no actor `{0}` has ever started; name a deployed one as `STACK/ACTOR`, without its team. `mesos ps` shows their states"
    )]
    Unknown(String),
    #[error("could not ask the masters for an actor: {0}")]
    Masters(String),
    #[error("only the nodes of a `Cluster`, a `Deployment` or a `Team` can find actors")]
    NoFinder(#[source] FutureError),
    #[error(transparent)]
    Spawn(#[from] libprocess::SpawnError),
}

/// Why [`Cluster::spawn`](crate::Cluster::spawn) refused an actor.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum SpawnError {
    #[error("`{0}` is not registered; add it with `ActorTypes::register`")]
    UnknownType(&'static str),
    #[error(
        "`{0}` is not a valid actor name; use 1 to 100 ASCII letters, digits, `-`, `_` and `.`, and no `.` at the start"
    )]
    Name(String),
    #[error(transparent)]
    Resources(#[from] mesos_api::resources::ParseError),
    #[error("the resources `{0}` must include `cpus` and `mem`, as in `cpus:0.5;mem:64`")]
    MissingResources(String),
    #[error(transparent)]
    Constraint(#[from] mesos_constraints::InvalidConstraint),
    #[error(
        "the environment variable `{0}` is invalid: a name is not empty, has no `=` and does not begin with `MESOS_`; a value has at most 64 KiB; neither has a NUL"
    )]
    Variable(String),
    #[error(
        "without a cluster, all actors share this program's environment; start it with the variable `{0}` set to that value"
    )]
    SharedEnvironment(String),
    #[error(transparent)]
    Attributes(#[from] mesos_api::attributes::AttributeError),
    #[error("the actor's initial state cannot be encoded: {0}")]
    State(#[from] libprocess::EncodeError),
    #[error("the actor's initial state has {0} bytes; the limit is 32 MiB")]
    StateTooLarge(usize),
    /// The name is reserved or in use, or the cluster is shutting down.
    #[error(transparent)]
    Node(#[from] libprocess::SpawnError),
}

/// Why an actor does not run, and will not be restarted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ActorError {
    /// The program could not be downloaded, executed or reached three times on one agent, or ten times in a row.
    #[error("the program cannot run on {hostname}: {reason}")]
    CannotStart { hostname: String, reason: String },
    #[error("the actor has reached its restart limit; its last instance {0}")]
    RestartLimit(ExitReason),
    #[error("the framework was removed or rejected by the master: {0}")]
    FrameworkRemoved(String),
    /// All actors of this copy have ended.
    #[error(
        "another copy of this program has taken over its saved state, or a backup has replaced that state"
    )]
    Replaced,
    #[error(
        "`{actor}` did not stop within {timeout:?}: it never started, or it is stuck or unreachable and may still be running"
    )]
    StopTimedOut { actor: String, timeout: Duration },
    /// It failed, or its `stop_timeout` passed.
    #[error("`{actor}` did not stop cleanly: {error}")]
    StopFailed { actor: String, error: StopError },
    #[error(
        "{0} messages were dropped during the shutdown; spawn a receiver before its senders, so that it is stopped after them"
    )]
    MessagesDropped(usize),
    #[error("the program's node did not shut down cleanly: {0}")]
    Node(FutureError),
    #[error("the actor has finished or was stopped")]
    Stopped,
}
