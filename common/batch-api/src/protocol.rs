//! The protocol between the queue and its workers.
//!
//! [`Launch`] is the `data` of a worker's task. [`ToWorker`] and [`Report`] are framework messages, which may be lost or
//! duplicated, so both sides repeat them until they are acknowledged.
//!
//! Each of them, and each transfer of shipped files, begins with the [`VERSION`].
//!
//! No message contains a credential. Each worker and each client of steps generates its own key, and the queue only tells
//! them which [`PublicKey`]s to accept.

use std::collections::BTreeMap;

use mesos_api::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{Exit, Job, JobId, NodeShare, Program, SignalTarget, State, StepRow, Usage, is_default};

/// The first byte of every message. Increase it when a build could misread what the previous build sends.
pub const VERSION: u8 = 1;

/// The task ID of a worker is `batch.JOB.SLOT.NODE`.
pub const WORKER_PREFIX: &str = "batch.";
/// A script in a worker's sandbox. A shell that sources it has the directory and the variables of the job's command.
pub const ENTRY_SCRIPT: &str = "enter.mesos-private";

/// The sender of a message has this version of the protocol.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error(
    "the queue and the worker have different protocol versions: this build has {VERSION}, and its peer has {0}; \
     run the same release on the agent as on the masters"
)]
pub struct OtherVersion(pub u8);

/// Returns the message with this body.
pub fn with_version(body: &[u8]) -> Vec<u8> {
    [&[VERSION][..], body].concat()
}

/// Returns the body of a message.
///
/// # Errors
/// If the message has another version.
pub fn check_version(message: &[u8]) -> Result<&[u8], OtherVersion> {
    match message {
        [] => Ok(message),
        [VERSION, body @ ..] => Ok(body),
        [other, ..] => Err(OtherVersion(*other)),
    }
}

/// Everything that a worker needs to start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Launch {
    /// The job that the worker belongs to.
    pub job: Job,
    /// What it runs.
    pub program: Program,
    /// For `SLURM_CLUSTER_NAME`.
    pub cluster_name: String,
    /// All nodes of the gang.
    pub nodes: Vec<NodeShare>,
    /// This worker's place in `nodes`. Only the first worker runs the main process.
    pub node_index: usize,
    /// Random, and the same for the whole gang. It names a temporary directory, which others cannot create first.
    pub nonce: String,
    /// For the commands in the job. `None` if the masters require a client certificate.
    pub access: Option<QueueAccess>,
    /// Whether the queue takes several requests for shipped files in one message. The queue of 1.0.0 does not, and may lead while a
    /// standby's machine is already upgraded.
    #[serde(default)]
    pub takes_batches: bool,
}

impl Launch {
    /// The first byte of a launch that an agent of 1.0.0 would misread. That agent refuses it, and the job starts elsewhere.
    const LATER_VERSION: u8 = 2;

    /// Returns the `data` of the worker's task.
    pub fn encode(&self) -> Vec<u8> {
        let sweep = &self.program.sweep;
        let spec = &self.job.spec;
        let is_later = sweep.script.is_some()
            || spec.is_preemptible()
            || matches!(spec.request.gpus, Some(crate::Gpus::Share(_)))
            || !sweep.positions.is_empty()
            || sweep.parameters.iter().any(|parameter| parameter.is_zipped)
            || self
                .job
                .spec
                .shipment
                .iter()
                .flat_map(|shipment| &shipment.after)
                .any(|earlier| earlier.id == 0);
        [vec![if is_later { Launch::LATER_VERSION } else { VERSION }], mesos_api::json::to_vec(self)].concat()
    }

    /// Returns the JSON in the `data` of a worker's task.
    ///
    /// # Errors
    /// If a later release has written it.
    pub fn body(data: &[u8]) -> Result<&[u8], OtherVersion> {
        data.strip_prefix(&[Launch::LATER_VERSION]).map_or_else(|| check_version(data), Ok)
    }
}

/// How a command in a job, such as `sbatch` or `scontrol requeue`, reaches the queue.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct QueueAccess {
    /// `HOST:PORT,…`
    pub masters: String,
    /// The CA's certificate in PEM, if the masters use TLS.
    pub ca: Option<String>,
}

impl QueueAccess {
    /// The environment variable with `masters`.
    pub const MASTERS: &str = "MESOS_JOB_MASTERS";
    /// The environment variable with the path of a file that contains the [token](AttemptId). Scripts often print their environment.
    pub const TOKEN_FILE: &str = "MESOS_JOB_TOKEN_FILE";
    /// The environment variable with the path of a file that contains `ca`.
    pub const CA_FILE: &str = "MESOS_JOB_CA_FILE";
}

/// An Ed25519 public key (RFC 8032), in Base64.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PublicKey(pub String);

impl PublicKey {
    /// The length of a valid key.
    pub const LEN: usize = 44;
}

/// A worker's step server.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Endpoint {
    /// `IP:PORT`
    pub address: String,
    /// The worker's key.
    pub key: PublicKey,
}

/// An attempt on one node. Its bearer token for [`NESTED_PATH`](crate::NESTED_PATH) is `TASK_ID.SEQUENCE.SIGNATURE`, where the
/// worker has signed [`AttemptId::message`]. The token is valid while the attempt runs there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptId {
    /// The worker's task.
    pub task_id: String,
    /// See [`Attempt::sequence`].
    pub sequence: u64,
}

impl AttemptId {
    /// Returns what the worker signs. No TLS handshake signs such a text.
    pub fn message(&self) -> String {
        format!("job token {}", self.token(""))
    }

    /// Returns the token with this signature, which is in Base64.
    pub fn token(&self, signature: &str) -> String {
        format!("{}.{}.{signature}", self.task_id, self.sequence)
    }

    /// Returns the attempt that a token claims, and its signature.
    pub fn parse(token: &str) -> Option<(AttemptId, &str)> {
        let (id, signature) = token.rsplit_once('.')?;
        let (task_id, sequence) = id.rsplit_once('.')?;
        Some((AttemptId { task_id: task_id.to_owned(), sequence: sequence.parse().ok()? }, signature))
    }
}

/// The keys from outside the gang that may start steps. A worker closes the connections of all others.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClientKeys {
    /// Increases with each change.
    pub version: u64,
    /// In a [`Report`], only those that are connected.
    pub keys: Vec<PublicKey>,
}

/// One execution of a job or of an array task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attempt {
    /// Numbers a worker's attempts from 1, without gaps.
    #[serde(skip_serializing_if = "is_default")]
    pub sequence: u64,
    /// The array index.
    #[serde(skip_serializing_if = "is_default")]
    pub index: Option<u32>,
    /// See [`JobRow::raw_id`](crate::JobRow::raw_id).
    #[serde(skip_serializing_if = "is_default")]
    pub raw_id: JobId,
    /// How many attempts came before.
    #[serde(skip_serializing_if = "is_default")]
    pub restarts: u32,
}

/// A message from the queue to a worker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ToWorker {
    /// The step servers of the gang. Sent with the first attempt, once all workers have reported.
    #[serde(skip_serializing_if = "is_default")]
    pub endpoints: Vec<Endpoint>,
    /// Sent until the worker reports their version.
    #[serde(skip_serializing_if = "is_default")]
    pub clients: ClientKeys,
    /// To run in order, one at a time. The worker takes only the next sequence number.
    #[serde(skip_serializing_if = "is_default")]
    pub attempts: Vec<Attempt>,
    /// The attempts whose outcomes are durable, so that the worker can forget them.
    #[serde(skip_serializing_if = "is_default")]
    pub stored: Vec<u64>,
    /// Attempts to return if they have not started.
    #[serde(skip_serializing_if = "is_default")]
    pub recalls: Vec<u64>,
    /// Attempts to terminate, or to return if they have not started.
    #[serde(skip_serializing_if = "is_default")]
    pub terminations: Vec<(u64, Termination)>,
    /// Signals that the worker has not acknowledged.
    #[serde(skip_serializing_if = "is_default")]
    pub signals: Vec<Signal>,
    /// The job's current limit, in every message.
    #[serde(skip_serializing_if = "is_default")]
    pub time_limit_secs: Option<u64>,
    /// The worker finishes its task and exits.
    #[serde(skip_serializing_if = "is_default")]
    pub exits: bool,
    /// Why the queue has failed an attempt that the workers reported as completed. The worker's task then fails too.
    #[serde(skip_serializing_if = "is_default")]
    pub failure: Option<String>,
}

/// Why an attempt gets SIGCONT and SIGTERM, and SIGKILL after a grace period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Termination {
    /// A user cancelled it.
    #[default]
    Cancelled,
    /// A user requeued it.
    Requeued,
    /// Other work needs its resources. It gets its [warning](crate::Warning) instead of SIGTERM, if it has one.
    Preempted,
    /// Another worker of the gang was lost.
    NodeFail,
    /// The main process has ended on the first node. There is no grace period.
    Finished,
}

/// A signal for an attempt.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Signal {
    /// Increases for each worker, so that a signal is delivered once.
    pub id: u64,
    /// The attempt.
    pub sequence: u64,
    /// The signal's number.
    pub signal: i32,
    /// Which processes get it.
    pub target: SignalTarget,
}

/// A message from a worker to the queue: at its start, after changes, and as a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The worker's monotonic clock. Never decreases.
    #[serde(skip_serializing_if = "is_default")]
    pub clock_ms: u64,
    /// The step server. Set once the worker is ready to run attempts.
    #[serde(skip_serializing_if = "is_default")]
    pub endpoint: Option<Endpoint>,
    /// The latest [`ToWorker::clients`].
    #[serde(skip_serializing_if = "is_default")]
    pub clients: ClientKeys,
    /// Why this node cannot run the job, although another node might.
    #[serde(skip_serializing_if = "is_default")]
    pub unusable: Option<String>,
    /// The digest of the worker's image, if it has one.
    #[serde(skip_serializing_if = "is_default")]
    pub image_digest: Option<String>,
    /// The highest sequence number that the worker has taken.
    #[serde(skip_serializing_if = "is_default")]
    pub received: u64,
    /// The highest [`Signal::id`] that the worker has handled.
    #[serde(skip_serializing_if = "is_default")]
    pub last_signal: u64,
    /// The current attempt.
    #[serde(skip_serializing_if = "is_default")]
    pub running: Option<RunningAttempt>,
    /// Repeated until the queue has stored them.
    #[serde(skip_serializing_if = "is_default")]
    pub outcomes: Vec<Outcome>,
}

/// The attempt that a worker is running.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunningAttempt {
    /// See [`Attempt::sequence`].
    #[serde(skip_serializing_if = "is_default")]
    pub sequence: u64,
    /// By the worker's clock.
    #[serde(skip_serializing_if = "is_default")]
    pub started_at: Timestamp,
    /// The latest sample on this node.
    #[serde(skip_serializing_if = "is_default")]
    pub usage: Usage,
    /// The part of `usage` that belongs to each running step, by ID.
    #[serde(skip_serializing_if = "is_default")]
    pub step_usage: BTreeMap<u32, Usage>,
    /// Reported by the first worker of a gang.
    #[serde(skip_serializing_if = "is_default")]
    pub steps: Vec<StepRow>,
}

/// How an attempt ended on one node. All its processes there have exited.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outcome {
    /// See [`Attempt::sequence`].
    #[serde(skip_serializing_if = "is_default")]
    pub sequence: u64,
    /// A terminal state, or `Pending` for an attempt that is returned without having started.
    #[serde(skip_serializing_if = "is_default")]
    pub state: State,
    /// Why it could not start, or was terminated.
    #[serde(skip_serializing_if = "is_default")]
    pub message: String,
    /// By the worker's clock.
    #[serde(skip_serializing_if = "is_default")]
    pub started_at: Timestamp,
    /// The run time.
    #[serde(skip_serializing_if = "is_default")]
    pub elapsed_ms: u64,
    /// How the main process ended.
    #[serde(skip_serializing_if = "is_default")]
    pub exit: Exit,
    /// 1 if this node has returned files. See [`JobRow::n_archives`](crate::JobRow::n_archives).
    #[serde(skip_serializing_if = "is_default")]
    pub n_archives: u32,
    /// See [`JobRow::unreturned`](crate::JobRow::unreturned).
    #[serde(skip_serializing_if = "is_default")]
    pub has_unreturned_files: bool,
    /// One for each of [`Shipment::outputs`](crate::Shipment::outputs), in that order.
    #[serde(skip_serializing_if = "is_default")]
    pub outputs: Vec<OutputStatus>,
    /// On this node.
    #[serde(skip_serializing_if = "is_default")]
    pub usage: Usage,
    /// Reported by the first worker of a gang.
    #[serde(skip_serializing_if = "is_default")]
    pub steps: Vec<StepRow>,
}

/// A declared output on one node, at the end of an attempt.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OutputStatus {
    /// With the task's values in place of the placeholders.
    pub path: String,
    /// Whether it exists, and this attempt or an earlier one of the task has written or deleted a file in it.
    pub is_written: bool,
}

/// What a client needs to start steps in a running attempt.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Allocation {
    /// The job.
    pub job: Job,
    /// The attempt.
    pub attempt: Attempt,
    /// For `SLURM_CLUSTER_NAME`.
    pub cluster_name: String,
    /// The nodes of the gang.
    pub nodes: Vec<NodeShare>,
    /// The step server of each node.
    pub endpoints: Vec<Endpoint>,
}
