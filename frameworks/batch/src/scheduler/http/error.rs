//! The error responses of the queue's API.

use libprocess::http::{Response, StatusCode};
use libprocess::quoted;
use mesos_host::access::Denied;
use mesos_host::{BodyError, NoRoom};

use crate::queue::QueueError;

/// The limits on the roles that have jobs. They keep the `FrameworkInfo` within the master's limits.
pub(super) const ROLES_MAX: usize = 500;
pub(super) const TEAM_ROLES_MAX: usize = 32;
pub(super) const ROLE_LEN_MAX: usize = 128;

/// Why a request is refused. The text is the body of the response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ApiError {
    #[error("404 Not Found: the queue has no such route for this method")]
    Route,
    #[error("invalid request: {0}")]
    Body(#[from] BodyError),
    #[error("invalid request: {}", quoted(&.0.to_string()))]
    Field(#[from] serde_path_to_error::Error<serde_json::Error>),
    #[error("invalid request: unknown field `{}`", quoted(.0))]
    UnknownField(String),
    #[error("invalid request: expected the parameters `from` and `to`, in days since 1970")]
    Days,
    #[error("invalid request: the body is not a batch of requests for files")]
    Batch,
    #[error(
        "the job token is not valid; it ends with its attempt, its machine, its account and that account's password"
    )]
    Token,
    #[error("your token has been revoked; sign in again")]
    Revoked,
    #[error("the job's worker has not reported to the new leader yet; try again")]
    WorkerUnknown,
    #[error("a job cannot pass on the {0} `{name}`, which it was not given itself", name = quoted(.1))]
    Escalation(&'static str, String),
    #[error(
        "a job that runs as root cannot submit jobs, because its machine could then become root on all others"
    )]
    RootToken,
    #[error("not authorized to run a job as `{}`: you are `{own}`", quoted(wanted))]
    OtherUser { wanted: String, own: String },
    #[error(
        "not authorized to run a job as `{}`: the masters cannot verify who you are without an account; \
         see docs/batch-admin.md#who-a-job-runs-as", quoted(.0)
    )]
    Unidentified(String),
    #[error("a job can submit jobs only in its own role, `{0}`")]
    OtherRole(String),
    #[error("not authorized to run jobs for `{}`; `mesos admin teams` shows your teams", quoted(.0))]
    Role(String),
    #[error("the role `{}` is not in the masters' --roles", quoted(.0))]
    UnknownRole(String),
    #[error("there is no team `{}`; `mesos admin teams` lists them", quoted(.0))]
    UnknownTeam(String),
    #[error(
        "jobs can use {ROLES_MAX} roles at once, {TEAM_ROLES_MAX} in each team, with names of up to {ROLE_LEN_MAX} bytes"
    )]
    RoleLimit,
    #[error(transparent)]
    DefaultTeam(#[from] mesos_auth::directory::accounts::AccountError),
    #[error(transparent)]
    InvalidRole(#[from] mesos_api::roles::RoleError),
    #[error("`{}` is not the name of a Unix user", quoted(.0))]
    InvalidUser(String),
    #[error(transparent)]
    Denied(#[from] Denied),
    #[error(transparent)]
    Queue(#[from] QueueError),
    #[error("too many of your requests are in progress; try again")]
    Busy,
    #[error("the queue has not registered with the master yet; try again")]
    NotRegistered,
    #[error("the queue is paused after a restore; see `mesos admin masters diff`")]
    Held,
    #[error(transparent)]
    Full(#[from] NoRoom),
    #[error(transparent)]
    Share(#[from] mesos_auth::share::ShareExceeded),
}

impl From<ApiError> for Response {
    fn from(error: ApiError) -> Response {
        use ApiError::*;
        let status = match &error {
            Route | Queue(QueueError::Unknown(_)) => StatusCode::NOT_FOUND,
            Body(BodyError::TooLong(_) | BodyError::TooManyValues) => StatusCode::PAYLOAD_TOO_LARGE,
            Denied(denied) if denied.status() == 403 => StatusCode::FORBIDDEN,
            Token
            | Revoked
            | Escalation(..)
            | RootToken
            | DefaultTeam(_)
            | Unidentified(_)
            | OtherUser { .. }
            | OtherRole(_)
            | Role(_)
            | Queue(QueueError::Forbidden(_) | QueueError::NeedsAdmin(_)) => StatusCode::FORBIDDEN,
            Held | RoleLimit | Queue(QueueError::Limit(..) | QueueError::Ended { .. }) => {
                StatusCode::CONFLICT
            }
            Body(_) | Field(_) | UnknownField(_) | Days | Batch | UnknownRole(_) | UnknownTeam(_)
            | InvalidRole(_) | InvalidUser(_) | Denied(_) | Queue(_) => StatusCode::BAD_REQUEST,
            Busy => StatusCode::TOO_MANY_REQUESTS,
            NotRegistered | WorkerUnknown => StatusCode::SERVICE_UNAVAILABLE,
            Full(_) | Share(_) => StatusCode::INSUFFICIENT_STORAGE,
        };
        Response::text(status, error.to_string())
    }
}
