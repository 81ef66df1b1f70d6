//! What the queue reports.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{IndexSet, JobId, JobSpec, Owner, is_default};

/// The state of a job, an array task or a step, with Slurm's names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "JobState")]
pub enum State {
    /// Waits to start.
    #[default]
    Pending,
    /// Has its nodes.
    Running,
    /// Its processes are being terminated.
    Completing,
    /// Exited with status 0.
    Completed,
    /// Exited with another status, or could not start.
    Failed,
    /// Was cancelled.
    Cancelled,
    /// Reached its time limit.
    Timeout,
    /// Lost a node.
    NodeFail,
    /// Exceeded its memory limit.
    OutOfMemory,
    /// Gave way to other work. It is a final state only for a job that cannot be requeued.
    Preempted,
}

/// Why a job is pending, with Slurm's names where Slurm has one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "PendingReason")]
pub enum Reason {
    /// Not pending, or not considered yet.
    #[default]
    None,
    /// First in line, and waits for resources.
    Resources,
    /// Other jobs come first.
    Priority,
    /// Waits for other jobs.
    Dependency,
    /// Its dependencies can no longer be satisfied.
    DependencyNeverSatisfied,
    /// Is held.
    JobHeldUser,
    /// Waits for its earliest start, or for the backoff before a retry.
    BeginTime,
    /// The array already runs as many tasks as it may.
    JobArrayTaskLimit,
    /// The nodes that could run it are down, draining or due for maintenance.
    ReqNodeNotAvail,
    /// Its role has reached its quota limit, or its user a [limit](crate::UserLimit).
    Quota,
}

/// A job, with the rows that a [`Query`](crate::Query) selected.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct JobView {
    /// What all rows have in common.
    pub job: Job,
    /// A single job has one row. An array has one for each task that has started, and rows for groups of other tasks.
    pub rows: Vec<JobRow>,
    /// On request, the attempts of those rows before their latest. One that was requeued on request is `Cancelled`, by nobody.
    #[serde(default, skip_serializing_if = "is_default")]
    pub earlier_attempts: Vec<JobRow>,
    /// For an array, all its indices by state, whatever the query selected.
    pub indices: BTreeMap<State, IndexSet>,
    /// Where an attempt of a selected task may still run, whatever the rows say.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lost_workers: Vec<LostWorker>,
}

/// A worker that the queue has given up, because its agent was unreachable or after a restore, and that may not have terminated.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LostWorker {
    /// Where it is.
    pub node: NodeShare,
    /// The tasks that it had not finished. A single job has the index 0.
    pub indices: IndexSet,
    /// False while its agent is unreachable.
    pub is_being_killed: bool,
}

/// A submitted job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Job {
    /// Assigned by the queue.
    #[serde(skip_serializing_if = "is_default")]
    pub id: JobId,
    /// As submitted or last updated, with the role filled in.
    #[serde(skip_serializing_if = "is_default")]
    pub spec: JobSpec,
    /// Who submitted it.
    #[serde(skip_serializing_if = "is_default")]
    pub owner: Owner,
    /// When the queue accepted it.
    #[serde(skip_serializing_if = "is_default")]
    pub submitted_at: Timestamp,
    /// The command line or the script's path, shortened for display.
    #[serde(skip_serializing_if = "is_default")]
    pub command: String,
    /// The working directory.
    #[serde(skip_serializing_if = "is_default")]
    pub directory: String,
    /// The submitter's directory, if that is not the working directory.
    #[serde(skip_serializing_if = "is_default")]
    pub submitted_from: Option<String>,
    /// For a job with a shipment, the submitter's hostname. Two machines may have different directories at one path.
    #[serde(skip_serializing_if = "is_default")]
    pub submit_host: String,
    /// Where its output goes.
    #[serde(skip_serializing_if = "is_default")]
    pub output: crate::Output,
    /// The digest of the image that its first worker has got, such as `sha256:…`. All its tasks and attempts run that image.
    #[serde(skip_serializing_if = "is_default")]
    pub image_digest: Option<String>,
}

impl Job {
    /// Returns the submitter's directory.
    pub fn submit_directory(&self) -> &str {
        self.submitted_from.as_ref().unwrap_or(&self.directory)
    }
}

/// The status of a single job, of one array task, or of a group of array tasks that have not started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JobRow {
    /// Set for one array task.
    #[serde(skip_serializing_if = "is_default")]
    pub index: Option<u32>,
    /// Set for a group of array tasks.
    #[serde(skip_serializing_if = "is_default")]
    pub group: Option<IndexSet>,
    /// `SLURM_JOB_ID`. Each task of an array from `sbatch` has its own; otherwise the job's ID.
    #[serde(skip_serializing_if = "is_default")]
    pub raw_id: JobId,
    /// The state of the latest attempt.
    #[serde(skip_serializing_if = "is_default")]
    pub state: State,
    /// Why it is pending.
    #[serde(skip_serializing_if = "is_default")]
    pub reason: Reason,
    /// Details of the reason or of a failure, for people.
    #[serde(skip_serializing_if = "is_default")]
    pub message: String,
    /// The place among the jobs that are eligible to start, from 1.
    #[serde(skip_serializing_if = "is_default")]
    pub position: Option<u64>,
    /// An estimate from the time limits of other jobs.
    #[serde(skip_serializing_if = "is_default")]
    pub expected_start: Option<Timestamp>,
    /// The start of the latest attempt.
    #[serde(skip_serializing_if = "is_default")]
    pub started_at: Option<Timestamp>,
    /// Set in terminal states.
    #[serde(skip_serializing_if = "is_default")]
    pub ended_at: Option<Timestamp>,
    /// How many times it was requeued or retried.
    #[serde(skip_serializing_if = "is_default")]
    pub restarts: u32,
    /// How the previous attempt ended, for the job's most recently requeued task while it is active. A new leader has forgotten it.
    #[serde(skip_serializing_if = "is_default")]
    pub previous: Option<Box<JobRow>>,
    /// The nodes of the latest attempt. The main process runs on the first.
    #[serde(skip_serializing_if = "is_default")]
    pub nodes: Vec<NodeShare>,
    /// How the main process ended.
    #[serde(skip_serializing_if = "is_default")]
    pub exit: Exit,
    /// Over all nodes. While it runs, a sample that is at most about 30 s old.
    #[serde(skip_serializing_if = "is_default")]
    pub usage: Usage,
    /// How many nodes have returned files to the masters. A client that finds fewer archives knows that files are lost.
    #[serde(skip_serializing_if = "is_default")]
    pub n_archives: u32,
    /// The positions in `nodes` of those that have kept files for which the masters had no room.
    #[serde(skip_serializing_if = "is_default")]
    pub unreturned: IndexSet,
    /// The UID of the user who cancelled it.
    #[serde(skip_serializing_if = "is_default")]
    pub cancelled_by: Option<u32>,
    /// In the order in which they started.
    #[serde(skip_serializing_if = "is_default")]
    pub steps: Vec<StepRow>,
}

/// What an attempt holds on one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NodeShare {
    /// The agent's hostname.
    #[serde(skip_serializing_if = "is_default")]
    pub host: String,
    /// The agent's ID.
    #[serde(skip_serializing_if = "is_default")]
    pub agent_id: String,
    /// The partition of the attempt.
    #[serde(skip_serializing_if = "is_default")]
    pub partition: String,
    /// The Mesos task, whose sandbox has the logs.
    #[serde(skip_serializing_if = "is_default")]
    pub task_id: String,
    /// The number of ranks.
    #[serde(skip_serializing_if = "is_default")]
    pub tasks: u32,
    /// For all ranks together.
    #[serde(skip_serializing_if = "is_default")]
    pub cpus: f64,
    /// For all ranks together.
    #[serde(skip_serializing_if = "is_default")]
    pub mem_mib: u64,
    /// For all ranks together.
    #[serde(skip_serializing_if = "is_default")]
    pub gpus: u32,
    /// Set if its one GPU is shared.
    #[serde(skip_serializing_if = "is_default")]
    pub gpu_share: Option<GpuPart>,
    /// The indices of the GPUs, unique among the node's jobs. An agent that isolates GPUs selects the devices itself.
    #[serde(skip_serializing_if = "is_default")]
    pub gpu_ids: Vec<u32>,
    /// The indices of the CPUs, unique among the node's jobs. Empty if `cpus` is fractional.
    #[serde(skip_serializing_if = "is_default")]
    pub cpu_ids: Vec<u32>,
}

impl NodeShare {
    /// Returns the GPUs that count for quota and accounting: a share counts as its fraction.
    pub fn gpus_held(&self) -> f64 {
        self.gpu_share.as_ref().map_or(self.gpus.into(), |share| share.fraction)
    }
}

/// What an attempt holds of a GPU that it shares with its team.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GpuPart {
    /// Of the GPU's memory.
    pub fraction: f64,
    /// Equal for the team's tasks on this node that are on the same GPU.
    pub gpu_number: u32,
}

/// How a process ended. At most one field is not 0.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JobExit")]
pub struct Exit {
    /// The exit status.
    #[serde(skip_serializing_if = "is_default")]
    pub code: i32,
    /// The signal that terminated it.
    #[serde(skip_serializing_if = "is_default")]
    pub signal: i32,
}

impl Exit {
    /// Returns the exit status as a shell reports it: the code, or 128 plus the signal.
    pub fn status(&self) -> u8 {
        let status = if self.signal == 0 { self.code } else { self.signal.saturating_add(128) };
        u8::try_from(status).unwrap_or(u8::MAX)
    }
}

/// What processes have consumed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JobUsage")]
pub struct Usage {
    /// User and system time.
    #[serde(skip_serializing_if = "is_default")]
    pub cpu_ms: u64,
    /// The peak resident memory: of a job on any one node, or of any one rank of a step.
    #[serde(skip_serializing_if = "is_default")]
    pub peak_memory_kib: u64,
    /// For a job, the same for only the processes outside its steps.
    #[serde(skip_serializing_if = "is_default")]
    pub peak_script_memory_kib: u64,
}

/// A step of an attempt.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StepRow {
    /// From 0.
    #[serde(skip_serializing_if = "is_default")]
    pub id: u32,
    /// By default, the program's name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// Never pending.
    #[serde(skip_serializing_if = "is_default")]
    pub state: State,
    /// The step's nodes.
    #[serde(skip_serializing_if = "is_default")]
    pub hosts: Vec<String>,
    /// The number of ranks.
    #[serde(skip_serializing_if = "is_default")]
    pub tasks: u32,
    /// On all nodes together.
    #[serde(skip_serializing_if = "is_default")]
    pub cpus: f64,
    /// When it got its CPUs.
    #[serde(skip_serializing_if = "is_default")]
    pub started_at: Timestamp,
    /// Set in terminal states.
    #[serde(skip_serializing_if = "is_default")]
    pub ended_at: Option<Timestamp>,
    /// The worst exit of its ranks.
    #[serde(skip_serializing_if = "is_default")]
    pub exit: Exit,
    /// Over all ranks.
    #[serde(skip_serializing_if = "is_default")]
    pub usage: Usage,
}

/// The nodes and settings of the queue.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterView {
    /// The cluster's name.
    pub name: String,
    /// By hostname.
    pub nodes: Vec<NodeRow>,
    /// Its partitions and limits.
    pub policy: crate::Policy,
    /// The maximum number of tasks in an array.
    pub array_size_max: u64,
    /// The framework that the workers belong to.
    pub framework_id: String,
}

/// An agent, as the queue sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeRow {
    /// The agent's hostname.
    pub host: String,
    /// The agent's ID.
    pub agent_id: String,
    /// Whether it takes jobs.
    pub state: NodeState,
    /// Scalar resources: `cpus`, `gpus`, `mem` in MiB, and others.
    pub total: BTreeMap<String, f64>,
    /// What jobs and other frameworks use.
    pub used: BTreeMap<String, f64>,
    /// Its attributes, as `NAME:VALUE`.
    pub features: Vec<String>,
}

/// Whether a node takes jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// It does.
    #[default]
    Up,
    /// Deactivated, draining or unhealthy.
    Drain,
    /// Disconnected or unreachable.
    Down,
}

/// A user's consumption within a role.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct UserUsage {
    /// The role that was charged.
    pub role: String,
    /// See [`Owner::name`].
    pub user: String,
    /// Whether `user` is the client.
    pub is_own: bool,
    /// Allocated CPU time, with a half-life of 7 days.
    pub cpu_secs: f64,
    /// Allocated GPU time, with the same half-life.
    pub gpu_secs: f64,
    /// Jobs and array tasks.
    pub running: u64,
    /// Jobs and array tasks.
    pub pending: u64,
}

/// What the jobs of a user have held within a role, in a range of days.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AccountedUsage {
    /// The role that was charged.
    pub role: String,
    /// See [`Owner::name`].
    pub user: String,
    /// Allocated, whether used or not.
    pub cpu_hours: f64,
    /// Allocated, whether used or not.
    pub gpu_hours: f64,
}

impl JobRow {
    /// Returns the partition of the attempt, or else the partitions that `job` may run in.
    pub fn partitions<'a>(&'a self, job: &'a Job) -> &'a [String] {
        let node = self.nodes.first().filter(|_| self.state != State::Pending);
        node.map_or(&job.spec.request.partitions, |it| std::slice::from_ref(&it.partition))
    }
}

impl Usage {
    /// Adds the usage of another node.
    pub fn add_node(&mut self, other: &Usage) {
        self.cpu_ms = self.cpu_ms.saturating_add(other.cpu_ms);
        self.peak_memory_kib = self.peak_memory_kib.max(other.peak_memory_kib);
        self.peak_script_memory_kib = self.peak_script_memory_kib.max(other.peak_script_memory_kib);
    }
}

impl State {
    /// Returns whether the job has ended.
    pub fn is_terminal(self) -> bool {
        !matches!(self, State::Pending | State::Running | State::Completing)
    }
}
