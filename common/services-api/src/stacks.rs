//! The request and response bodies of the stacks API, which is served under `/v1`.
//!
//! A stack is a numbered revision of service specs. One request applies it, and the scheduler converges to it.
//! The master's `/openapi.json` is derived from these types.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use mesos_api::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::responses::ServiceAddresses;
use crate::spec::{PathId, ServiceSpec};

/// The body of `POST /v1/apply`. The response is a [`Plan`].
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Apply {
    /// What to change.
    pub change: Change,
    /// Returns the plan without applying it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// If not empty, fails with 409 unless the change affects exactly these stacks, and they have these revisions. 0 stands for a
    /// stack that does not exist.
    #[serde(default)]
    pub if_revisions: BTreeMap<String, u64>,
    /// The secrets that the client will store before it applies the change. Only for a dry run.
    #[serde(default)]
    pub planned_secrets: BTreeSet<String>,
}

/// A change to stacks. Services and stacks are named by their absolute IDs.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Change {
    /// Makes these specs the next revision of a stack.
    Deploy {
        /// The stack, which is the parent of each service's ID.
        stack: String,
        /// The specs by ID.
        services: BTreeMap<PathId, ServiceSpec>,
        /// Removes the stack's other services, after all of `services` are ready.
        #[serde(default)]
        prune: bool,
        /// Other services that stay even with `prune`, such as services in inactive Compose profiles.
        #[serde(default)]
        keep: BTreeSet<String>,
        /// Resolves every tag again, whatever its pull policy.
        #[serde(default)]
        pull: bool,
        /// The text of the file that the specs were made from, for the history.
        #[serde(default)]
        source: Option<String>,
        /// With `source`, the project's name if it is not the stack's last segment, as for `my_app` in `/eng/my-app`. A stack
        /// refuses any other project than its first.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        project: Option<String>,
    },
    /// Adds a service that does not exist yet. It is a stack of its own, unless its parent is a stack.
    Create {
        /// The new service.
        service: PathId,
        /// Its spec.
        spec: Box<ServiceSpec>,
    },
    /// Replaces the spec of one service.
    Update {
        /// The service.
        service: PathId,
        /// The new spec.
        spec: Box<ServiceSpec>,
        /// Resolves its tag again.
        #[serde(default)]
        pull: bool,
    },
    /// Sets the number of instances, by service.
    Scale(BTreeMap<String, usize>),
    /// Replaces all instances of these services. A one-off service runs again.
    Restart(Vec<String>),
    /// Removes services, or all services of a stack or group. Named volumes are kept.
    Remove(Vec<String>),
    /// Makes the templates of a kept revision the next revision. Each service keeps its number of instances.
    Rollback {
        /// The stack, or one of its services.
        stack: String,
        /// Defaults to the previous release. Directly after an automatic rollback, that is the current release.
        #[serde(default)]
        revision: Option<u64>,
    },
    /// Adds a one-off service with the image, volumes and network of a service, but without its ports and checks. It stays until
    /// it is removed.
    RunOnce {
        /// The service.
        service: String,
        /// Replaces its command, unless empty.
        command: Vec<String>,
        /// Leaves the command to an exec session with the program `mesos-own-command`, which passes stdin to it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        with_input: bool,
    },
    /// Adds a one-off service that mounts a named volume read-only, for an exec session that copies it. See
    /// [`mesos_api::built_in::volume`]. It has the image of a service that mounts the volume, and stays until it is removed.
    OpenVolume {
        /// The volume's stack and name, such as `/eng/shop/data`.
        volume: String,
    },
    /// Like `OpenVolume`, but mounts a new, empty volume for writing. After `POST /v1/volumes?moved=VOLUME&task=ID`, that replaces the
    /// volume; if the service is removed first, it is discarded. The volume's services must be stopped, and cannot start meanwhile.
    OpenDestination {
        /// The volume's stack and name.
        volume: String,
        /// The hostname of another machine. By default, it is placed like the volume.
        host: Option<String>,
    },
    /// Gives up the named volumes of this service whose machine was declared gone, and starts it on empty ones. The one-off services
    /// that depend on them run again.
    AbandonVolumes(String),
    /// Applies apps and groups in Marathon's format. New apps of one group form a stack, unless the group is a team.
    Import {
        /// The definitions.
        apps: Vec<Map<String, Value>>,
        /// The settings of groups, each with its `id`.
        #[serde(default)]
        groups: Vec<Map<String, Value>>,
        /// Removes the other apps below this group.
        #[serde(default)]
        prune: Option<String>,
    },
}

/// What a [`Change`] does.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Plan {
    /// The affected stacks, by ID.
    pub stacks: BTreeMap<String, StackPlan>,
    /// The changed settings of Marathon's groups, by ID. Each is a line for display.
    pub groups: BTreeMap<String, Vec<String>>,
    /// What can lose requests or data. For display.
    pub warnings: Vec<String>,
    /// Those of the `warnings` that say that the change hides the data of a volume, or gives it a second writer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub risks: Vec<String>,
    /// Whether a person should see the plan first: it removes something, changes several running services, or puts
    /// data at risk.
    pub needs_confirmation: bool,
    /// For the move of a volume, the other volumes that the client has to move, because a service needs them on the same machine.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub followers: Vec<String>,
}

impl Plan {
    /// Returns the plans of all services, by ID.
    pub fn services(&self) -> BTreeMap<&String, &ServicePlan> {
        self.stacks.values().flat_map(|it| it.services.iter().chain(&it.pending)).collect()
    }

    /// Returns whether applying the plan would do nothing.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.stacks.values().all(|it| it.revision == it.base)
    }
}

/// What a [`Change`] does to one stack.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StackPlan {
    /// The revision that the plan starts from. 0 for a new stack.
    pub base: u64,
    /// The resulting revision. It equals `base` if nothing changes.
    pub revision: u64,
    /// The services that the change names, by ID.
    pub services: BTreeMap<String, ServicePlan>,
    /// The other services that have yet to reach their latest spec, by ID. The change may unblock them.
    pub pending: BTreeMap<String, ServicePlan>,
}

/// What a [`Change`] does to one service. It never has the value of an environment variable or a file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServicePlan {
    /// The kind of change.
    pub action: Action,
    /// For display, such as `replaces 3 instances`.
    pub summary: String,
    /// For display, such as `mem: 128 → 256`.
    pub details: Vec<String>,
}

/// The kind of change to a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// It is new.
    Create,
    /// Its instances are replaced.
    Replace,
    /// Its tag is resolved again, and its instances are replaced if the tag has moved.
    Pull,
    /// Only the number of instances changes.
    Scale,
    /// Settings change that do not affect running instances.
    Update,
    /// It has failed, and gets another try with the same spec.
    Retry,
    /// It leaves the stack.
    Remove,
    /// Nothing happens to it.
    Unchanged,
}

/// The body of `GET /v1/stacks/{id}`, where `id` is a stack or one of its services.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StackStatus {
    /// The stack's ID.
    pub id: String,
    /// How the revision in the parameter `revision`, or else the latest, has ended. `None` until it has.
    pub outcome: Option<Outcome>,
    /// The services of the latest revision, and those that are still being removed, by ID.
    pub services: BTreeMap<String, ServiceStatus>,
    /// The kept revisions, oldest first. Empty only for a removed stack, while its removal is not confirmed.
    pub history: Vec<RevisionSummary>,
    /// The last revision that became good.
    pub last_good: Option<u64>,
    /// The addresses of the unreachable machines on which its instances, of any revision, may still run.
    pub unreachable_machines: BTreeSet<String>,
}

/// Why a client can stop waiting for a revision.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// Its services are ready, their addresses are applied, and its removals are complete.
    Good,
    /// It has been good, but these services are down now, or their addresses do not work. If the request's path names a service,
    /// the others do not count.
    Degraded(BTreeSet<String>),
    /// Its canaries are stable, and nothing else can happen until they are promoted.
    AwaitingPromotion,
    /// It has failed, and the stack has the templates of the good revision `to` again.
    RolledBack {
        /// The first failure.
        failure: Failure,
        /// The revision whose content was restored.
        to: u64,
        /// The services that keep their new templates, because they may have changed the data in their volumes.
        #[serde(default)]
        kept: BTreeSet<String>,
        /// The one-off services that have run since `to`. What they have changed stays.
        #[serde(default)]
        applied: BTreeSet<String>,
    },
    /// It has failed, and the stack stays as it is.
    Failed {
        /// The first failure.
        failure: Failure,
        /// Why it was not rolled back.
        kept: NoRollback,
    },
    /// It has failed, and so has the rollback.
    RollbackFailed {
        /// The revision's failure.
        failure: Failure,
        /// The rollback's failure.
        then: Failure,
    },
    /// A later revision took its place before it had ended.
    Superseded,
    /// It is stored, but nothing is deployed until the restore of a backup is accepted.
    AwaitingRestore,
    /// It is applied, but an HTTP route, a published port or a service that the stack no longer has may still be up, for this reason.
    Unconfirmed(String),
}

/// An entry of a stack's history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RevisionSummary {
    /// Counts from 1.
    pub number: u64,
    /// When it was applied.
    pub at: Timestamp,
    /// The principal that applied it. `None` without authentication, and for an automatic rollback.
    pub author: Option<String>,
    /// The kind of request.
    pub cause: Cause,
    /// How it has ended.
    pub state: RevisionState,
    /// How it differs from its predecessor, by service ID.
    pub changes: BTreeMap<String, Action>,
}

/// The body of `GET /v1/specs/{id}`, which needs the right to change the stack.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StackSpecs {
    /// The stack's ID.
    pub id: String,
    /// The revision in the parameter `revision`, or else the latest.
    pub revision: u64,
    /// The specs by service ID.
    pub services: BTreeMap<String, ServiceSpec>,
    /// The file that the revision was deployed from.
    pub source: Option<String>,
}

/// What created a revision.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// Files, or a new service.
    Deploy,
    /// New specs for some services.
    #[default]
    Update,
    /// [`Change::Scale`].
    Scale,
    /// [`Change::Restart`].
    Restart,
    /// [`Change::Remove`].
    Remove,
    /// A client's return to earlier specs.
    Rollback,
    /// The scheduler's return to this good revision, after a failure.
    AutomaticRollback(u64),
}

/// The state of a revision. Only the latest revision can be `Deploying`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RevisionState {
    /// Images are being pulled, or services are not ready yet.
    Deploying,
    /// Every service has been ready for its minimum healthy time, or has completed.
    Good,
    /// It has failed, and the next revision is the rollback.
    RolledBack(Failure),
    /// It has failed. It still becomes good if all services get ready without another replacement.
    Failed(Failure, NoRollback),
    /// The next revision came before it had ended.
    Superseded,
}

/// Why a failed revision was not rolled back. It displays as a clause that follows "because".
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)] // The messages document the variants.
pub enum NoRollback {
    #[error("the stack has no other good revision")]
    NoGoodRevision,
    #[error("{0} has started, and may have changed data")]
    ChangedData(String),
    #[error("its update policy or a cancellation says so")]
    NotWanted,
    #[error("the last good revision is no longer valid: {0}")]
    Refused(String),
}

/// The failure of one service, which fails its revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Failure {
    /// The service's ID.
    pub service: String,
    /// What went wrong.
    pub reason: FailureReason,
    /// The task whose output is most likely to explain it.
    pub fault: Option<Fault>,
}

/// Why a service has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)] // The messages document the variants.
pub enum FailureReason {
    #[error("its image cannot be pulled: {0}")]
    Pull(String),
    #[error("its image does not fit its spec: {0}")]
    Image(String),
    #[error("its instances keep failing")]
    CrashLoop,
    #[error("an instance failed its health check")]
    Unhealthy,
    #[error("an instance failed, and is not restarted")]
    Exited,
    #[error("an instance did not become healthy before the deadline")]
    Deadline,
    #[error("no agent met its constraints and had room before the deadline")]
    Unplaced,
    #[error("it waited for {0} until the deadline")]
    Dependency(String),
    #[error("it needs {0} to complete, which was stopped")]
    DependencyStopped(String),
    #[error("its deployment was cancelled")]
    Cancelled,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.service, self.reason)
    }
}

/// A task that crashed or fails a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Fault {
    /// Mesos task ID.
    pub task_id: String,
    /// Hostname of the agent.
    pub host: String,
    /// The message of the status update, or the result of the check.
    pub message: String,
}

/// How far a service is from its spec.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceStatus {
    /// Where it is in the latest revision.
    pub phase: Phase,
    /// The number of that revision.
    #[serde(default)]
    pub revision: u64,
    /// The number of instances that should be up to date. Before promotion, the number of canaries.
    pub wanted: usize,
    /// The number of instances that run on connected agents, whatever their spec.
    pub running: usize,
    /// The number of up-to-date instances that run and pass their health checks.
    pub healthy: usize,
    /// The number of up-to-date instances that have been ready for the minimum healthy time.
    pub stable: usize,
    /// The number of outdated instances whose tasks have not terminated.
    pub outdated: usize,
    /// Whether the instances have health checks.
    pub is_checked: bool,
    /// The digest of the spec that its instances converge to. It changes only when the service moves to a new spec.
    pub digest: Option<String>,
    /// The progress of an image pull. For display.
    pub pull_progress: Option<String>,
    /// The latest crash or failing check of an up-to-date instance, until the service recovers.
    pub fault: Option<Fault>,
    /// Whether `fault` is a crash. A failing check is normal while an instance starts.
    pub has_crashed: bool,
    /// `HOST:PORT` of the first few instances.
    pub endpoints: Vec<String>,
    /// Where a browser finds it, if it speaks HTTP: the hosts of its ingress routes, its published ports, or else an instance.
    pub urls: Vec<String>,
    /// The IDs of the services that it depends on.
    pub needs: Vec<String>,
    /// The names of the volumes that only its image asks for, by path in the container.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_volumes: BTreeMap<String, String>,
    /// Its published ports, and its names within the stack.
    pub addresses: Option<ServiceAddresses>,
}

/// Where a service is in the latest revision of its stack.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// An image of the revision is not resolved yet. Nothing starts or stops until all are.
    Pulling,
    /// It keeps its previous spec until this dependency is ready, or this one-off service of an earlier revision has ended.
    Waiting(String),
    /// It keeps the instances that it has, because this service has failed.
    Blocked(String),
    /// Instances start and stop.
    Rolling,
    /// Its canaries are stable, and await promotion.
    Canary,
    /// Its instances have become stable.
    Ready,
    /// It has been ready, but now has too few instances, or no healthy one.
    Degraded,
    /// Its instances have exited with status 0.
    Completed,
    /// It runs at the times of its schedule.
    Scheduled(crate::responses::ScheduleStatus),
    /// It has not become ready.
    Failed(FailureReason),
    /// It is not in the latest revision, and is removed once the others are ready.
    Leaving,
}

/// The state of a named volume. `GET /v1/volumes` returns it by persistence ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VolumeState {
    /// Services that name the volume mount it.
    Attached,
    /// No service mounts it: another volume has its name, or it awaits `POST /v1/volumes?attach=ID`.
    Detached,
    /// An import or a move is writing to it.
    Filling,
    /// It is deleted once its agent is connected, and no task uses it.
    Deleting,
}

impl Cause {
    /// Returns whether the revision goes back to an earlier one.
    pub fn is_rollback(self) -> bool {
        matches!(self, Cause::Rollback | Cause::AutomaticRollback(_))
    }
}
