//! The bodies of the queue's HTTP API, below `/jobs/queue` on the leading master. Its `/openapi.json` lists the requests.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Dependency, JobId, JobRef, JobRow, JobSpec, JobView, Owner, Program, SignalTarget, State};

/// Asks to start steps in a running job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Attach {
    /// One task of a job.
    #[serde(flatten)]
    pub job: JobRef,
    /// The client's key. The workers accept it until it has been unused for a minute, or the client's credential ends.
    pub key: crate::protocol::PublicKey,
}

/// The prefix of the API's paths.
pub const QUEUE_PATH: &str = "/jobs/queue";
/// The same API for commands in a job, which authenticate with the [job's token](crate::protocol::QueueAccess).
pub const NESTED_PATH: &str = "/jobs/nested";

/// Adds a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Submission {
    /// A random idempotency key. A client that got no response repeats the request, and gets the same job.
    pub key: String,
    /// How to schedule the job.
    pub spec: JobSpec,
    /// What to run.
    pub program: Program,
    /// The client's own Unix user. The queue uses it only if the client is proven to be, or may act as, that user.
    pub client_user: String,
    /// Asks to run as this user. The submission is refused unless the client may.
    pub user: Option<String>,
    /// Only checks the job. The response then has the ID 0.
    pub dry_run: bool,
}

/// The job is durable.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Submitted {
    /// The job's ID.
    pub id: JobId,
    /// Who the job runs as.
    pub owner: Owner,
    /// For the client's stderr.
    pub warnings: Vec<String>,
}

/// Selects rows. A row must match every list that is not empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JobFilter")]
pub struct Filter {
    /// Jobs and array tasks.
    pub jobs: Vec<JobRef>,
    /// Accounts, Unix users or UIDs.
    pub users: Vec<String>,
    /// Job names.
    pub names: Vec<String>,
    /// Roles.
    pub roles: Vec<String>,
    /// Partitions.
    pub partitions: Vec<String>,
    /// States.
    pub states: Vec<State>,
    /// Only the client's own jobs.
    pub is_mine: bool,
}

/// Lists jobs in the order of their IDs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JobQuery")]
pub struct Query {
    /// Which rows to list.
    pub filter: Filter,
    /// Also lists the rows that ended at or after this time.
    pub ended_since: Option<Timestamp>,
    /// Omits later jobs.
    pub submitted_until: Option<Timestamp>,
    /// Omits the rows of array tasks that have ended. [`JobView::indices`] still has them.
    pub is_summary: bool,
    /// Fills [`JobView::earlier_attempts`].
    pub has_earlier_attempts: bool,
    /// Reverses the order of jobs.
    pub is_newest_first: bool,
    /// The page size in rows. The queue may return fewer rows, or exceed it slightly.
    pub limit: Option<usize>,
    /// [`Listing::next`] of the previous page.
    pub from: Option<Cursor>,
}

/// Where a page of a [`Query`] starts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Cursor {
    /// The first job of the page.
    pub job: JobId,
    /// How many results of that job the earlier pages have covered.
    pub result: u64,
}

impl From<JobId> for Cursor {
    fn from(job: JobId) -> Cursor {
        Cursor { job, result: 0 }
    }
}

/// A page of jobs. The rows of an array can continue on the next page.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Listing {
    /// The jobs that have matching rows.
    pub jobs: Vec<JobView>,
    /// The entries of [`Filter::jobs`] that are neither in the queue nor in the history. Each is on at least one page.
    pub unknown: Vec<JobRef>,
    /// Set if more pages may follow.
    pub next: Option<Cursor>,
    /// The queue's clock.
    pub now: Timestamp,
}

/// Changes one page of jobs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Control {
    /// Must not be empty.
    pub filter: Filter,
    /// What to do.
    pub action: Action,
    /// [`Controlled::next`] of the previous page.
    pub from: Option<JobId>,
    /// Only reports what would be changed and refused.
    pub dry_run: bool,
}

impl Control {
    /// Starts with the first page.
    pub fn new(filter: Filter, action: Action) -> Control {
        Control { filter, action, from: None, dry_run: false }
    }
}

/// A change to jobs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)] // Each variant describes its fields.
#[schemars(rename = "JobAction")]
pub enum Action {
    /// Keeps pending jobs from starting.
    #[default]
    Hold,
    /// Ends a hold.
    Release,
    /// Removes pending jobs, and terminates running jobs.
    Cancel,
    /// Signals running jobs.
    Signal { signal: i32, target: SignalTarget },
    /// Terminates running jobs, and runs them or recently ended jobs again under the same ID.
    Requeue,
    /// Runs the jobs or array tasks again that ended without completing.
    Retry,
    /// Changes settings.
    Update(Update),
}

/// New settings of a job. `None` keeps a setting.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JobUpdate")]
pub struct Update {
    /// See [`JobSpec::name`].
    pub name: Option<String>,
    /// See [`JobSpec::comment`].
    pub comment: Option<String>,
    /// 0 removes the limit. Only a cluster admin can raise the limit of a running job.
    pub time_limit_secs: Option<u64>,
    /// See [`JobSpec::begin`].
    pub begin: Option<Timestamp>,
    /// See [`JobSpec::nice`].
    pub nice: Option<i32>,
    /// See [`Request::partitions`](crate::Request::partitions). Only while no task runs.
    pub partitions: Option<Vec<String>>,
    /// For an array. 0 removes the limit.
    pub running_max: Option<u32>,
    /// Replaces all dependencies.
    pub dependencies: Option<Vec<Dependency>>,
}

/// The outcome of a [`Control`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Controlled {
    /// The jobs that the action applied to.
    pub changed: Vec<JobId>,
    /// The other selected jobs.
    pub refused: Vec<(JobId, Refusal)>,
    /// Set if more jobs may match. The client repeats the request from there.
    pub next: Option<JobId>,
}

/// Why an [`Action`] did not apply to a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// There is no such job.
    #[default]
    Unknown,
    /// The job belongs to another user.
    Forbidden,
    /// The job has ended.
    Ended,
    /// The action does not apply in the job's state.
    WrongState,
    /// The job cannot be requeued: it forbids that, its program has expired, or its files have been discarded.
    NoRequeue,
    /// A task has succeeded, and the job has a results directory. Such a result is final, because later jobs may have used it.
    Succeeded,
    /// A job that it depends on has failed, and is not retried by the same request.
    DependencyFailed,
}

/// Waits up to a few seconds for a job to change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Watch {
    /// The job.
    pub id: JobId,
    /// [`Progress::cursor`] of the previous response, or 0.
    pub cursor: u64,
    /// [`Progress::counts`] of the previous response. Any difference ends the wait.
    pub counts: BTreeMap<State, u64>,
}

/// The changes to a job since the previous [`Watch`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Progress {
    /// Terminal rows after the cursor, in the order in which they ended. A retried task appears again.
    pub results: Vec<JobRow>,
    /// For the next [`Watch`].
    pub cursor: u64,
    /// How many results after the old cursor the history no longer has.
    pub n_expired: u64,
    /// The number of array tasks in each state. A single job counts as one.
    pub counts: BTreeMap<State, u64>,
    /// The first few pending and running rows.
    pub active: Vec<JobRow>,
    /// Whether the job has ended and no more results follow.
    pub is_done: bool,
}

impl Filter {
    /// Returns whether an owner matches `users` and `is_mine`, for the client with this [name](Owner::name).
    pub fn matches_owner(&self, owner: &Owner, client: &str) -> bool {
        let is_owner = |user: &String| {
            *user == owner.user
                || user == owner.name()
                || user.parse().is_ok_and(|uid| owner.uid == Some(uid))
        };
        (self.users.is_empty() || self.users.iter().any(is_owner))
            && (!self.is_mine || owner.name() == client)
    }

    /// Returns whether a job matches `names`, `roles` and `partitions`.
    pub fn matches_spec(&self, spec: &JobSpec) -> bool {
        let has_name = self.names.is_empty() || self.names.contains(&spec.name);
        let has_role = self.roles.is_empty() || self.roles.contains(&spec.role);
        let has_partition = self.partitions.is_empty()
            || spec.request.partitions.iter().any(|it| self.partitions.contains(it));
        has_name && has_role && has_partition
    }
}
