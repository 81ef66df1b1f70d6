//! What a user submits.

use std::collections::{BTreeMap, BTreeSet};

use mesos_api::gpus::GpuShare;
use mesos_api::schema::Described;
use mesos_api::{Timestamp, json, v1};
use nix::sys::resource::Resource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{IndexSet, JobRef, ShipMode, is_default};

/// What the queue needs to schedule a job. The [`Program`] is separate, because it is large and private.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct JobSpec {
    /// Need not be unique.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// The front end that submitted the job.
    #[serde(skip_serializing_if = "is_default")]
    pub origin: Origin,
    /// The role that is charged for the resources. Empty selects the submitter's default role.
    #[serde(skip_serializing_if = "is_default")]
    pub role: String,
    /// The resources of the job, or of each array task.
    #[serde(skip_serializing_if = "is_default")]
    pub request: Request,
    /// Makes the job an array.
    #[serde(skip_serializing_if = "is_default")]
    pub array: Option<Array>,
    /// Conditions for the start.
    #[serde(skip_serializing_if = "is_default")]
    pub dependencies: Vec<Dependency>,
    /// Whether one satisfied dependency is enough.
    #[serde(skip_serializing_if = "is_default")]
    pub needs_any_dependency: bool,
    /// Whether the job is cancelled, instead of staying pending, once its dependencies cannot be satisfied.
    #[serde(skip_serializing_if = "is_default")]
    pub cancels_on_failed_dependency: bool,
    /// The limit on the run time of each attempt.
    #[serde(skip_serializing_if = "is_default")]
    pub time_limit_secs: Option<u64>,
    /// How many times a failed attempt is repeated.
    #[serde(skip_serializing_if = "is_default")]
    pub retries: u32,
    /// Whether the loss of a node or a preemption ends the job instead of requeueing it.
    #[serde(skip_serializing_if = "is_default")]
    pub no_requeue: bool,
    /// Whether an attempt is killed when its node loses contact with the masters, so that it never overlaps with the next.
    #[serde(skip_serializing_if = "is_default")]
    pub at_most_once: bool,
    /// Asks for the job to be [preemptible](Self::is_preemptible) in any partition.
    #[serde(skip_serializing_if = "is_default")]
    pub preemptible: bool,
    /// Set by the queue if the job is preemptible: how long it may take to stop.
    #[serde(skip_serializing_if = "is_default")]
    pub grace_secs: Option<u64>,
    /// Whether the job waits for [`Action::Release`](crate::Action::Release).
    #[serde(skip_serializing_if = "is_default")]
    pub is_held: bool,
    /// The earliest start.
    #[serde(skip_serializing_if = "is_default")]
    pub begin: Option<Timestamp>,
    /// Orders the jobs of one user, lowest first. A negative value, which only a cluster admin can set, goes before all users.
    #[serde(skip_serializing_if = "is_default")]
    pub nice: i32,
    /// Only displayed.
    #[serde(skip_serializing_if = "is_default")]
    pub comment: String,
    /// Slurm's `--account`. If it names a team and `role` is empty, it selects that team's role.
    #[serde(skip_serializing_if = "is_default")]
    pub account: String,
    /// Without it, the job runs in [`Program::directory`] of each node.
    #[serde(skip_serializing_if = "is_default")]
    pub shipment: Option<crate::Shipment>,
    /// Set by the queue.
    #[serde(skip_serializing_if = "is_default")]
    pub access: Access,
}

impl JobSpec {
    /// Returns whether the job runs on what is idle, and gives way to all work that is not preemptible.
    pub fn is_preemptible(&self) -> bool {
        self.grace_secs.is_some()
    }

    /// Returns where the job runs. A job without a shipment, as from `sbatch`, runs in its directory itself.
    pub fn ship_mode(&self) -> ShipMode {
        self.shipment.as_ref().map_or(ShipMode::Never, |it| it.mode)
    }

    /// Returns the directories of its node that the job writes to.
    pub fn node_directories<'a>(&self, program: &'a Program) -> Vec<&'a str> {
        match self.shipment.as_ref().map(|it| it.mode) {
            Some(ShipMode::Always) => Vec::new(),
            Some(ShipMode::Never) => vec![&program.directory, &program.submit_directory],
            Some(ShipMode::OutputOnly) | None => vec![&program.directory],
        }
    }

    /// Returns whether the job runs in a copy of the submitter's directory.
    pub fn runs_in_copy(&self) -> bool {
        self.ship_mode() == ShipMode::Always
    }

    /// Returns whether the job's stdout and stderr reach its results directory only when the submitter fetches them.
    pub fn returns_output(&self) -> bool {
        self.ship_mode() != ShipMode::Never
    }
}

/// What a job was admitted with, besides its role and its user. Its token gives no more.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JobAccess")]
pub struct Access {
    /// The names of its secrets.
    #[serde(skip_serializing_if = "is_default")]
    pub secrets: BTreeSet<String>,
    /// Its privileges, such as `host-path=/data`.
    #[serde(skip_serializing_if = "is_default")]
    pub privileges: BTreeSet<String>,
    /// The IDs of the agents whose jobs have submitted it, directly or not. It ends if one of those machines is removed.
    #[serde(skip_serializing_if = "is_default")]
    pub agents: BTreeSet<String>,
    /// The version of the cluster's directory when it, or the first job that led to it, was submitted. A later account of its owner's name is
    /// another account.
    #[serde(skip_serializing_if = "is_default")]
    pub directory_version: u64,
    /// Whether it runs as a personal user, without an image. It can then do what that user's login shell can.
    #[serde(skip_serializing_if = "is_default")]
    pub is_login: bool,
}

/// The front end that submitted a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// `mesos submit`.
    #[default]
    Submit,
    /// `sbatch`.
    Sbatch,
    /// `srun` or `salloc`.
    Interactive,
}

/// Resources and placement. A field is `None` unless the user set it, because Slurm's environment variables depend on that.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ResourceRequest")]
pub struct Request {
    /// The number of nodes. By default, as few as hold the tasks.
    #[serde(skip_serializing_if = "is_default")]
    pub nodes: Option<u32>,
    /// Makes `nodes` a minimum.
    #[serde(skip_serializing_if = "is_default")]
    pub nodes_max: Option<u32>,
    /// The number of ranks. By default, one for each node.
    #[serde(skip_serializing_if = "is_default")]
    pub tasks: Option<u32>,
    /// The number of ranks on each node; an upper bound if `tasks` is set too.
    #[serde(skip_serializing_if = "is_default")]
    pub tasks_per_node: Option<u32>,
    /// Defaults to 1.
    #[serde(skip_serializing_if = "is_default")]
    pub cpus_per_task: Option<f64>,
    /// The queue fills in the partition's default. Without that, the job reserves 128 MiB for each CPU, has no memory limit, and is
    /// killed first if its node runs out.
    #[serde(skip_serializing_if = "is_default")]
    pub memory: Option<Memory>,
    /// Set by the queue: the most MiB that the job's partitions allow on one node.
    #[serde(skip_serializing_if = "is_default")]
    pub memory_max_mib: Option<u64>,
    /// Defaults to none.
    #[serde(skip_serializing_if = "is_default")]
    pub gpus: Option<Gpus>,
    /// Only for the environment: the amount from which the client has derived `cpus_per_task`.
    #[serde(skip_serializing_if = "is_default")]
    pub cpus_per_gpu: Option<u32>,
    /// Only for the environment: the MiB from which the client has derived `memory`.
    #[serde(skip_serializing_if = "is_default")]
    pub mem_per_gpu: Option<u64>,
    /// Further scalar resources on each node, such as `disk` in MiB.
    #[serde(skip_serializing_if = "is_default")]
    pub other: BTreeMap<String, f64>,
    /// Whether the job gets whole nodes.
    #[serde(skip_serializing_if = "is_default")]
    pub is_exclusive: bool,
    /// The [partitions](crate::Partition) that the job may run in, in order of preference. The queue fills in the default.
    #[serde(skip_serializing_if = "is_default")]
    pub partitions: Vec<String>,
    /// Hostnames that must be among the job's nodes.
    #[serde(skip_serializing_if = "is_default")]
    pub required_nodes: Vec<String>,
    /// Hostnames that must not be among the job's nodes.
    #[serde(skip_serializing_if = "is_default")]
    pub excluded_nodes: Vec<String>,
    /// Alternatives, of which a node must match one in full. A feature is `NAME:VALUE`, or the name or value of an agent attribute.
    #[serde(skip_serializing_if = "is_default")]
    pub features: Vec<Vec<String>>,
    /// Marathon constraints that each node must satisfy: a field, an operator and its operand.
    #[serde(skip_serializing_if = "is_default")]
    pub constraints: Vec<(String, String, Option<String>)>,
}

/// A memory request, in MiB.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "MemoryRequest")]
pub enum Memory {
    /// For each node. 0 requests all of its memory.
    PerNode(u64),
    /// For each CPU.
    PerCpu(u64),
}

/// A GPU request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "GpuRequest")]
pub enum Gpus {
    /// For the whole job.
    Total(u32),
    /// For each node.
    PerNode(u32),
    /// For each rank, which sees only its own GPUs.
    PerTask(u32),
    /// A part of one GPU on each node.
    Share(GpuShare),
}

impl Gpus {
    /// How many of Slurm's *shards* a GPU has.
    pub const SHARDS: u64 = 8;
}

/// The interfaces through which the ranks of a step find each other: `srun --mpi`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mpi {
    /// Both, so that the program's library chooses. PMIx only where the node has it.
    #[default]
    Any,
    /// PMI 1 and 2, for MPICH and its derivatives.
    Pmi,
    /// PMIx, for Open MPI.
    Pmix,
    /// Each rank is on its own.
    None,
}

/// The tasks of a job array.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "JobArray")]
pub struct Array {
    /// Must not be empty.
    #[serde(skip_serializing_if = "is_default")]
    pub indices: IndexSet,
    /// The maximum number of tasks that run at once.
    #[serde(skip_serializing_if = "is_default")]
    pub running_max: Option<u32>,
    /// Once this many tasks have failed, those that have not started are cancelled.
    #[serde(skip_serializing_if = "is_default")]
    pub failures_max: Option<u32>,
}

/// A condition for the start of a job, as in sbatch(1). A condition on an unknown job is satisfied.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "JobDependency")]
pub enum Dependency {
    /// The other job has started or was cancelled.
    After(JobRef),
    /// The other job has completed.
    AfterOk(JobRef),
    /// The other job has ended without completing.
    AfterNotOk(JobRef),
    /// The other job has ended.
    AfterAny(JobRef),
    /// The other array's task with the same index has completed.
    AfterCorr(JobRef),
    /// All earlier jobs with this name and owner have ended.
    Singleton,
}

/// What the workers of a job run. No route of the queue returns it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Program {
    /// Runs on the job's first node.
    #[serde(skip_serializing_if = "is_default")]
    pub command: Command,
    /// Shown in place of the command, unless empty: for example, the path that a script was read from.
    #[serde(skip_serializing_if = "is_default")]
    pub label: String,
    /// The submitter's environment. The queue stores equal environments once.
    #[serde(skip_serializing_if = "is_default")]
    pub env: BTreeMap<String, String>,
    /// The values for the placeholders in [`Command::Argv`].
    #[serde(skip_serializing_if = "is_default")]
    pub sweep: crate::Sweep,
    /// The absolute path of the working directory.
    #[serde(skip_serializing_if = "is_default")]
    pub directory: String,
    /// Where the job was submitted.
    #[serde(skip_serializing_if = "is_default")]
    pub submit_directory: String,
    /// The submitter's hostname.
    #[serde(skip_serializing_if = "is_default")]
    pub submit_host: String,
    /// Keeps the job off agents that cannot switch to its user. They run other jobs as their own user.
    #[serde(skip_serializing_if = "is_default")]
    pub requires_user: bool,
    /// A filename pattern for stdin. By default, stdin is empty.
    #[serde(skip_serializing_if = "is_default")]
    pub input: Option<String>,
    /// Where stdout and stderr go.
    #[serde(skip_serializing_if = "is_default")]
    pub output: Output,
    /// The submitter's umask.
    #[serde(skip_serializing_if = "is_default")]
    pub umask: Option<u32>,
    /// The submitter's soft limits, by names such as `NOFILE`. `None` is unlimited.
    #[serde(skip_serializing_if = "is_default")]
    pub rlimits: BTreeMap<String, Option<u64>>,
    /// A signal before the time limit, and at a preemption.
    #[serde(skip_serializing_if = "is_default")]
    pub warning: Option<Warning>,
    /// An OCI image to run in.
    #[serde(skip_serializing_if = "is_default")]
    pub image: Option<String>,
    /// The secret with the credentials for the image's registry, in the format of Docker's `config.json`.
    #[serde(skip_serializing_if = "is_default")]
    pub pull_secret: Option<String>,
    /// Mounted in the container on each node.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "messages")]
    #[schemars(with = "Vec<serde_json::Map<String, serde_json::Value>>")]
    pub volumes: Vec<v1::Volume>,
    /// Variables that refer to secrets. They override `env`.
    #[serde(skip_serializing_if = "is_default", deserialize_with = "messages")]
    #[schemars(with = "Vec<serde_json::Map<String, serde_json::Value>>")]
    pub secret_env: Vec<v1::environment::Variable>,
}

/// The limits that sbatch(1) propagates, by their names in [`Program::rlimits`].
#[cfg(target_os = "linux")]
pub const RLIMITS: [(&str, Resource); 10] = [
    ("AS", Resource::RLIMIT_AS),
    ("CORE", Resource::RLIMIT_CORE),
    ("CPU", Resource::RLIMIT_CPU),
    ("DATA", Resource::RLIMIT_DATA),
    ("FSIZE", Resource::RLIMIT_FSIZE),
    ("MEMLOCK", Resource::RLIMIT_MEMLOCK),
    ("NOFILE", Resource::RLIMIT_NOFILE),
    ("NPROC", Resource::RLIMIT_NPROC),
    ("RSS", Resource::RLIMIT_RSS),
    ("STACK", Resource::RLIMIT_STACK),
];

/// The limits of another system would not suit a node.
#[cfg(not(target_os = "linux"))]
pub const RLIMITS: [(&str, Resource); 0] = [];

/// Deserializes protobuf messages from Mesos's JSON mapping.
fn messages<'de, D: serde::Deserializer<'de>, M: Described>(from: D) -> Result<Vec<M>, D::Error> {
    let values = Vec::<serde_json::Value>::deserialize(from)?;
    values.iter().map(|value| json::from_value_strict(value).map_err(serde::de::Error::custom)).collect()
}

/// The main process of a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)] // Each variant describes its fields.
#[schemars(rename = "JobCommand")]
pub enum Command {
    /// No process: the job holds its nodes until its client releases them or disappears.
    #[default]
    Allocation,
    /// A script that starts with `#!`.
    Script { text: String, arguments: Vec<String> },
    /// A program and its arguments, in which placeholders such as `{}` are replaced.
    Argv(Vec<String>),
}

/// Where the output of a job goes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)] // Each variant describes its fields.
#[schemars(rename = "JobOutput")]
pub enum Output {
    /// Nowhere.
    #[default]
    Discard,
    /// Files named by the patterns of sbatch(1). Without `stderr`, both streams share a file.
    Patterns { stdout: String, stderr: Option<String>, appends: bool },
    /// `INDEX.out` and `INDEX.err` in this directory, created only if there is output. A single job has the index 1.
    Directory(String),
}

impl Output {
    /// Returns the name under which a retry keeps the file `path` of an earlier attempt, such as `1.out.attempt-1`.
    /// Attempts count from 1.
    pub fn of_attempt(path: &std::path::Path, attempt: u32) -> std::path::PathBuf {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".attempt-{attempt}"));
        name.into()
    }
}

/// A signal that announces the time limit or a preemption.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "TimeWarning")]
pub struct Warning {
    /// The signal's number.
    pub signal: i32,
    /// How long before the limit it is sent.
    pub before_secs: u64,
    /// Which processes get it.
    pub target: SignalTarget,
}

/// Which processes of a job get a signal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SignalTarget {
    /// The ranks of all steps.
    #[default]
    Steps,
    /// The ranks of the step with this ID.
    Step(u32),
    /// Only the main process.
    Main,
    /// The main process, its descendants, and all steps.
    All,
}

/// Who submitted a job. The queue determines this from the authenticated request.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Owner {
    /// The account, in a cluster that authenticates.
    #[serde(skip_serializing_if = "is_default")]
    pub principal: Option<String>,
    /// The Unix user that the job runs as.
    #[serde(skip_serializing_if = "is_default")]
    pub user: String,
    /// The UID of that user, if the master knows it.
    #[serde(skip_serializing_if = "is_default")]
    pub uid: Option<u32>,
}

impl Owner {
    /// Returns the name under which limits and fair share are accounted.
    pub fn name(&self) -> &str {
        self.principal.as_deref().unwrap_or(&self.user)
    }
}
