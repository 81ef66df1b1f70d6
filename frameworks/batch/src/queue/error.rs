//! Why the queue refuses a request.

use mesos_batch_api::{JobId, JobRef, PolicyError, State};

use crate::plan::Infeasible;

/// Why the queue refused a request. Nothing has changed.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum QueueError {
    #[error(transparent)]
    Invalid(#[from] InvalidRequest),
    #[error(transparent)]
    Infeasible(#[from] Infeasible),
    #[error(transparent)]
    Limit(#[from] LimitError),
    #[error(transparent)]
    Policy(#[from] PolicyError),
    #[error("Access/permission denied: only a cluster admin can {0}")]
    NeedsAdmin(&'static str),
    #[error("there is no job {0}")]
    Unknown(JobId),
    #[error("job {0} belongs to another user")]
    Forbidden(JobId),
    #[error("job {id} has ended ({state:?}){}{message}", if message.is_empty() { "" } else { ": " })]
    Ended { id: JobId, state: State, message: String },
}

/// What is wrong with a request, whatever the state of the cluster.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum InvalidRequest {
    #[error("{what} is {value}; expected {min} to {max}")]
    OutOfRange { what: &'static str, value: f64, min: f64, max: f64 },
    #[error("the name and the account must not contain a NUL character")]
    Nul,
    #[error("the job has nothing to run; `program.command` needs `argv` or `script`")]
    NoCommand,
    #[error("an interactive job cannot be an array")]
    InteractiveArray,
    #[error(transparent)]
    Output(#[from] mesos_batch_api::UnknownPlaceholder),
    #[error("no job is selected; give an ID, a user, a name, a role or a state")]
    EmptyFilter,
    #[error("job {0} would depend on itself")]
    DependencyCycle(JobId),
    #[error("there is no job {0} to wait for; `mesos ps` lists the jobs")]
    UnknownDependency(JobRef),
    #[error(
        "job {0} is in another team or role, so this job cannot get its files; run `mesos wait {0}` first"
    )]
    FilesOfOtherRole(JobId),
    #[error(transparent)]
    MixedPipeline(#[from] mesos_batch_api::MixedPipeline),
    #[error(
        "`{0}` would be a directory of the container, and what the job writes there would be lost. Choose another, mount it with \
         --volume={0}:{0}, or let `mesos submit` run the job in a copy"
    )]
    DirectoryInContainer(String),
    #[error(
        "the copy of job {0} was made for the dependencies that it has; submit it again with another --after"
    )]
    DependenciesOfCopy(JobId),
    #[error("only a job whose `shipment.mode` is `always` can have `outputs` or `after`")]
    FilesWithoutCopy,
    #[error("job {0} is an array; select one task, as in {0}_1")]
    NotOneTask(JobId),
    #[error("job {0} names this partition; wait for it, cancel it, or move it with `scontrol update`")]
    PartitionInUse(JobId),
    #[error("the job cannot be encoded: {0}")]
    Encoding(#[from] serde_json::Error),
}

/// A user has too much in the queue.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum LimitError {
    #[error("{user} has reached the limit of {max} jobs in the queue; wait, cancel jobs, or use a job array")]
    Jobs { user: String, max: usize },
    #[error(
        "the jobs of {user}, with their scripts and environments, would exceed the limit of {max_mib} MiB; wait, cancel \
         jobs, or use a job array"
    )]
    Bytes { user: String, max_mib: usize },
    #[error("{0} clients have entered the job within a minute; start the steps from within the job, or wait")]
    Clients(usize),
}
