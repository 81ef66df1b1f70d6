//! The containerizer: launches, isolates and destroys containers. Each container has a sandbox and a set of
//! processes that are destroyed together.
//!
//! This crate does not depend on frameworks. Of a task, it knows the command and the checks.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "a test waits with a deadline"))]
#![cfg_attr(not(test), deny(clippy::print_stderr, reason = "panics on a full disk; use `try_eprintln!`"))]

pub mod checks;
mod compression;
mod container;
mod containerizer;
mod digest;
pub mod dns;
pub mod docker;
pub mod environment;
pub mod fetcher;
pub mod flags;
pub mod gc;
mod http;
pub mod images;
pub mod isolators;
pub mod launch;
pub mod linkage;
pub mod long_wait;
pub mod machine;
mod measurement;
mod metrics;
pub mod output_tail;
pub mod rootless;
pub mod rotation;
pub mod stdio;
pub mod supervision;
pub mod terminal;
pub mod wait_status;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use libprocess::{Deferred, Future, Upid};
use mesos_api::process_options::ProcessOptions;
use mesos_api::rates::Rates;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::value::Scalar;
use mesos_api::v1::{
    CommandInfo, ContainerId, ContainerInfo, ContainerStatus, NetworkInfo, Resource, ResourceStatistics,
    TaskInfo, TaskState, TaskStatus,
};
use mesos_checkpoint::Layout;
pub use mesos_process_tree::Stat;
pub use mesos_supervisor::Cause;
use nix::sys::signal::Signal;

pub use self::containerizer::MesosContainerizer;
use self::fetcher::FetcherSettings;
use self::images::{Account, Image, ImageSettings, PruneError};
use self::isolators::Isolators;
use self::launch::LaunchRecord;
use self::rotation::Limits;
pub use self::stdio::Stdio;
use crate::machine::{scalar_amount, whole_machine};

/// Launches and destroys containers. Every method except `processes` returns immediately and works
/// asynchronously.
pub trait Containerizer: Send + Sync + 'static {
    /// Returns the address of the containerizer's actor. The agent fails if this actor exits, and terminates
    /// it on shutdown.
    fn upid(&self) -> &Upid;

    /// Launches a container. `report` is called when its first process has started and when the container has
    /// terminated.
    fn launch(&self, config: ContainerConfig, report: Deferred<Report>);

    /// Executes the command of a container that has reported [`ReportKind::Ready`].
    fn start(&self, container: &ContainerId);

    /// Asks a command task to exit, and kills it after `grace`, even if the agent is down by then. A later call can only
    /// shorten the grace period.
    fn stop(&self, container: &ContainerId, grace: Duration);

    /// Returns whether a container without an image can run the host's programs.
    fn runs_processes(&self) -> bool {
        false
    }

    /// Recovers a container that a previous agent run launched. `report` is called as for `launch`. If the
    /// first process is gone, the container is reported as terminated.
    fn recover(&self, config: ContainerConfig, report: Deferred<Report>);

    /// Updates a container's resources and limits. The future resolves when the update is in effect.
    fn update(&self, container: &ContainerId, resources: Vec<Resource>, limits: ResourceLimits)
    -> Future<()>;

    /// Signals that the container's executor has registered, so that other containers may launch.
    fn has_started(&self, _container: &ContainerId) {}

    /// Returns a container's usage, or `None` if it is not running.
    fn usage(&self, container: &ContainerId) -> Future<Option<Usage>>;

    /// Returns the usage of several containers, in the same order.
    fn usages(&self, containers: Vec<ContainerId>) -> Future<Vec<Option<Usage>>> {
        Future::all(containers.iter().map(|id| self.usage(id).outcome().map(|usage| usage.ok().flatten())))
    }

    /// Returns the pids of a container's processes. Blocks.
    fn processes(&self, container: &ContainerId) -> Vec<u32>;

    /// Resumes a container's stopped processes with SIGCONT.
    fn wake(&self, container: &ContainerId);

    /// Sends a signal to the container's processes.
    fn signal(&self, container: &ContainerId, signal: Signal);

    /// Destroys a container and its nested containers. Does nothing for an unknown container.
    fn destroy(&self, container: &ContainerId);

    /// Says that no later agent needs the exit status of a terminated container, or of its nested containers.
    fn acknowledge(&self, _container: &ContainerId) {}

    /// Removes every image that is neither in `excluded` nor used by a container.
    ///
    /// # Errors
    ///
    /// The future resolves to an error message if a name in `excluded` is invalid, a pull is in progress, or
    /// the image store cannot be modified.
    fn prune_images(&self, _excluded: Vec<String>) -> Future<Result<(), PruneError>> {
        Future::ready(Ok(()))
    }
}

/// The settings for all containers.
pub struct ContainerizerSettings {
    /// The path of the `mesos` binary.
    pub launcher: PathBuf,
    /// The parent of all containers.
    pub supervisor: Arc<mesos_supervisor::Client>,
    /// The isolators of the Mesos containerizer, in the order in which they are called.
    pub isolators: Isolators,
    /// The isolators that `--isolation=auto` left out.
    pub left_out: isolators::auto::LeftOut,
    /// The isolator for Docker containers. `None` if the Docker containerizer is disabled.
    pub docker: Option<Isolators>,
    /// Whether the Mesos containerizer is enabled.
    pub runs_processes: bool,
    /// Whether the cluster is managed. Sandboxes and volumes are then closed to their owner's group too.
    pub separates_teams: bool,
    /// Whether a container that requests no isolation runs as an ordinary process, without namespaces, seccomp or
    /// no_new_privs.
    pub isolates_on_request: bool,
    /// `--default_container_info`
    pub default_container: Option<ContainerInfo>,
    /// How the URIs of commands are downloaded and cached.
    pub fetcher: FetcherSettings,
    /// How images are pulled, stored and garbage-collected.
    pub images: ImageSettings,
    /// `--image_semantics`
    pub image_semantics: flags::ImageSemantics,
    /// The paths below the agent's work directory.
    pub layout: Layout,
    /// The sandbox's path inside containers with an image.
    pub sandbox_directory: PathBuf,
    /// The size limits of `stdout` and `stderr`.
    pub limits: Limits,
}

impl ContainerizerSettings {
    pub(crate) fn has(&self, isolator: &str) -> bool {
        self.isolators.iter().any(|it| it.name() == isolator)
    }
}

/// The configuration of a container to launch.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ContainerConfig {
    /// The container's ID.
    pub id: ContainerId,
    /// The command to execute.
    pub command: CommandInfo,
    /// The framework and the tasks for which an executor's container is launched, for custom isolators. `None` for other
    /// containers, and for a recovered one.
    pub launched_for: Option<Arc<(mesos_api::v1::FrameworkInfo, Vec<mesos_api::v1::TaskInfo>)>>,
    /// Set for a command task, which runs without an executor.
    pub task: Option<Arc<TaskConfig>>,
    /// The requirements beyond a sandbox, such as an image.
    pub container: Option<ContainerInfo>,
    /// The environment of the command. A session also inherits its parent container's.
    pub environment: BTreeMap<String, String>,
    /// The host path of the sandbox, which the launch creates.
    pub sandbox: PathBuf,
    /// The user to run as. `None` means the agent's user.
    pub user: Option<String>,
    /// Whether the master allows the image to define the user that the command names, who may then be root.
    pub trusts_image_users: bool,
    /// The user's credentials in the image, once the containerizer has resolved them. They override `user`.
    pub account: Option<Account>,
    /// How the parent container was launched. The containerizer sets it.
    pub parent: Option<Arc<LaunchRecord>>,
    /// The initial resource requests.
    pub resources: Vec<Resource>,
    /// The limits up to which the container may exceed its requests.
    pub limits: ResourceLimits,
    /// The limits on disk I/O and network bandwidth. They do not change while the container runs.
    pub rates: Rates,
    /// The standard streams. `None` means no stdin, and output to `stdout` and `stderr` in the sandbox.
    pub stdio: Option<Stdio>,
    /// The container's image, once it has been pulled.
    pub image: Option<Arc<Image>>,
    /// The images of the container's image volumes, in order.
    pub volume_images: Vec<Arc<Image>>,
    /// Whether the container survives agent restarts, and its exit status is kept until it is
    /// [acknowledged](Containerizer::acknowledge).
    pub is_checkpointed: bool,
    /// The first process of a container that a previous agent run launched. The containerizer sets it.
    pub recovered_pid: Option<u32>,
}

impl ContainerConfig {
    /// Returns the options of the container's command. The launch rejects invalid options.
    pub(crate) fn options(&self) -> ProcessOptions {
        ProcessOptions::of(&self.command).unwrap_or_default()
    }

    /// See [`mesos_discovery::PORTABLE_MOUNTS_VARIABLE`].
    pub(crate) fn has_portable_mounts(&self) -> bool {
        let mut variables = self.command.environment.iter().flat_map(|it| &it.variables);
        self.id.parent.is_none() && variables.any(|it| it.name == mesos_discovery::PORTABLE_MOUNTS_VARIABLE)
    }

    /// Returns the top-level container's sandbox, which contains this one and which no task can replace. Each
    /// nested sandbox is at `containers/ID` in its parent's.
    pub(crate) fn outermost_sandbox(&self) -> &Path {
        let n_around = std::iter::successors(self.id.parent.as_deref(), |id| id.parent.as_deref()).count();
        self.sandbox.ancestors().nth(2 * n_around).unwrap_or(&self.sandbox)
    }
}

/// What the container of a command task does in place of an executor.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TaskConfig {
    /// For the task's checks and `max_completion_time`. Empty in a recovered container, whose launch record has the checks.
    pub info: TaskInfo,
    /// See [`TaskChecks::new`](checks::TaskChecks::new).
    pub reports_details: bool,
    /// How long the task keeps running without an agent.
    pub lease: Duration,
    /// The grace period after that.
    pub grace: Duration,
    /// In a recovered container, the task's last status, which is empty if it has none.
    pub last_status: Option<TaskStatus>,
}

/// The upper limits of a container, where they differ from its resource requests. A limit may be infinite.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ResourceLimits {
    /// The CPU limit, in CPUs.
    pub cpus: Option<f64>,
    /// The memory limit, in megabytes.
    pub mem: Option<f64>,
}

impl ResourceLimits {
    /// Reads the `limits` map of a call or a task.
    pub fn of(limits: &BTreeMap<String, Scalar>) -> ResourceLimits {
        let limit = |name: &str| limits.get(name).map(|limit| limit.value);
        ResourceLimits { cpus: limit("cpus"), mem: limit("mem") }
    }

    /// Returns the `oom_score_adj` for a container whose memory limit exceeds its request, or `None`
    /// otherwise. The score approaches 1000 as the request shrinks, so these containers are OOM-killed first
    /// when the host runs out of memory. See proc(5).
    pub(crate) fn oom_score(self, resources: &[Resource]) -> Option<u32> {
        let own = scalar_amount(resources, "mem");
        let whole = self.mem.filter(|limit| *limit > own).and_then(|_| whole_machine("mem"))?;
        Some(1000u32.saturating_sub((1000.0 * own / whole) as u32))
    }
}

/// A container lifecycle event, sent by the containerizer to the agent.
#[derive(Debug, Clone)]
pub struct Report {
    /// The container that the event is about.
    pub container_id: ContainerId,
    /// The event.
    pub kind: ReportKind,
}

/// The kind of a container lifecycle event.
#[derive(Debug, Clone)]
pub enum ReportKind {
    /// The container waits for an image. Repeated every few seconds, with a description of the progress.
    Pulling(String),
    /// The images are in the store. Sent only after `Pulling`.
    Pulled,
    /// The container's first process has started.
    Forked {
        /// The pid of the first process.
        pid: u32,
        /// The container's own networks. Empty on the host network.
        networks: Vec<NetworkInfo>,
    },
    /// A command task's files are fetched, and it waits for [`Containerizer::start`].
    Ready,
    /// A command task's program has been executed. Also sent after recovery, and before the termination of a program that
    /// has exited at once. The status has only labels and the results of checks.
    Running(Box<TaskStatus>),
    /// A check of a command task has a result to report.
    Checked {
        /// Has only a reason, a message and the results of checks.
        status: Box<TaskStatus>,
        /// Whether the task has failed too many health checks.
        must_be_killed: bool,
    },
    /// The container has terminated and all of its processes have exited.
    Terminated(Termination),
}

/// How a container terminated.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Termination {
    /// The raw wait status of the first process, if known. See waitpid(2).
    pub status: Option<i32>,
    /// The terminal state for the container's tasks, if the containerizer determines it, for example after a
    /// limit was exceeded.
    pub state: Option<TaskState>,
    /// The reason for the tasks' terminal status updates.
    pub reason: Option<Reason>,
    /// A human-readable description.
    pub message: String,
    /// The resources whose limits the container exceeded.
    pub limited_resources: Vec<Resource>,
    /// Set if the container ended with its program. `None` if it could not be set up, or was destroyed.
    pub program: Option<ProgramEnd>,
}

/// How a container's program ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProgramEnd {
    /// execve(2) failed, with this message.
    NotExecuted(String),
    /// It exited with [`Termination::status`].
    Exited {
        /// Why it was asked to, if it was.
        cause: Option<Cause>,
        /// A likely cause of a failure, such as the wrong user for its image.
        hint: Option<String>,
    },
}

/// The current usage and status of a container.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Usage {
    /// The resource usage and limits. Boxed, because the message takes kilobytes.
    pub statistics: Box<ResourceStatistics>,
    /// The status that the isolators report, such as IP addresses.
    pub status: ContainerStatus,
}
