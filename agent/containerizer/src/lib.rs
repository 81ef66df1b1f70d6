//! Containers: each one has a sandbox, and processes that end together.
//!
//! The code in this directory does not depend on frameworks or tasks.

mod container;
mod containerizer;
pub(crate) mod dns;
pub(crate) mod docker;
pub(crate) mod environment;
pub(crate) mod fetcher;
pub(crate) mod gc;
pub(crate) mod images;
pub(crate) mod isolators;
pub(crate) mod launch;
pub(crate) mod logger;
pub(crate) mod long_wait;
mod measurement;
mod metrics;
pub(crate) mod rotation;
pub(crate) mod stdio;
pub(crate) mod terminal;
pub(crate) mod tracker;
pub(crate) mod wait_status;

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::v1::task_status::Reason;
use api::v1::value::Scalar;
use api::v1::{
    CommandInfo, ContainerId, ContainerInfo, ContainerStatus, NetworkInfo, Resource, ResourceStatistics,
    TaskState,
};
use libprocess::{Deferred, Future, Upid};
use nix::sys::signal::Signal;

pub(crate) use self::containerizer::MesosContainerizer;
use self::fetcher::FetcherSettings;
use self::images::{Image, ImageSettings};
use self::isolators::Isolators;
use self::launch::ForkServer;
use self::rotation::Limits;
pub(crate) use self::stdio::Stdio;
use self::tracker::Tracker;
use crate::checkpoint::Layout;
use crate::resources::{scalar_amount, whole_machine};

/// Launches and ends containers. All methods except `processes` return at once, before the work is done.
pub trait Containerizer: Send + Sync + 'static {
    /// The containerizer's actor. If it ends, the agent fails. The agent terminates it when it ends itself.
    fn upid(&self) -> &Upid;

    /// Launches a container. `report` is called when its first process has started, and when the container has ended.
    fn launch(&self, config: ContainerConfig, report: Deferred<Report>);

    /// Goes on with a container that an earlier agent has launched. `report` is called likewise. If its first process
    /// does not run any more, the container has ended.
    fn recover(&self, config: ContainerConfig, report: Deferred<Report>);

    /// Changes the resources that the container may use. Settled when the change is in effect.
    fn update(&self, container: &ContainerId, resources: Vec<Resource>, limits: Ceiling) -> Future<()>;

    /// The container's executor has registered. Others may start now.
    fn has_started(&self, _container: &ContainerId) {}

    /// The container's usage; `None` if it is not running.
    fn usage(&self, container: &ContainerId) -> Future<Option<Usage>>;

    /// The same for several containers, in their order.
    fn usages(&self, containers: Vec<ContainerId>) -> Future<Vec<Option<Usage>>> {
        Future::all(containers.iter().map(|id| self.usage(id).outcome().map(|usage| usage.ok().flatten())))
    }

    /// The pids of the container's processes. This one blocks.
    fn processes(&self, container: &ContainerId) -> Vec<u32>;

    /// Continues the container's processes if they were stopped.
    fn wake(&self, container: &ContainerId);

    /// Sends a signal to the container's processes.
    fn signal(&self, container: &ContainerId, signal: Signal);

    /// Ends a container and those inside it. An unknown container has ended already.
    fn destroy(&self, container: &ContainerId);

    /// Removes all images but these, and those that containers use. The error says why it could not.
    fn prune_images(&self, _excluded: Vec<String>) -> Future<Result<(), String>> {
        Future::ready(Ok(()))
    }
}

/// The settings for all containers.
pub(crate) struct ContainerizerSettings {
    /// The `mesos` command.
    pub(crate) launcher: PathBuf,
    /// The same, for containers. `None` on machines that cannot protect it.
    pub(crate) own_program: Option<OwnedFd>,
    /// Starts launchers; `None` to execute the `launcher` for each.
    pub(crate) fork_server: Option<ForkServer>,
    pub(crate) isolators: Isolators,
    /// The isolator of containers that a Docker engine runs; `None` if there are no such containers.
    pub(crate) docker: Option<Isolators>,
    /// Whether there are others.
    pub(crate) runs_processes: bool,
    /// `--default_container_info`
    pub(crate) default_container: Option<ContainerInfo>,
    pub(crate) fetcher: FetcherSettings,
    pub(crate) images: ImageSettings,
    pub(crate) tracker: Arc<dyn Tracker>,
    pub(crate) layout: Layout,
    /// Where containers with an image have their sandbox.
    pub(crate) sandbox_directory: PathBuf,
    /// Of the output files.
    pub(crate) limits: Limits,
}

impl ContainerizerSettings {
    pub(crate) fn has(&self, isolator: &str) -> bool {
        self.isolators.iter().any(|it| it.name() == isolator)
    }
}

/// A container to launch.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ContainerConfig {
    /// Its id.
    pub id: ContainerId,
    /// What to execute.
    pub command: CommandInfo,
    /// Its requirements beyond a sandbox, such as an image.
    pub container: Option<ContainerInfo>,
    /// Its whole environment.
    pub environment: BTreeMap<String, String>,
    /// The path of its sandbox, which does not exist yet.
    pub sandbox: PathBuf,
    /// The user it runs as; `None` for the agent's own.
    pub user: Option<String>,
    /// The resources that it may use at first.
    pub resources: Vec<Resource>,
    /// How much it may use beyond them.
    pub limits: Ceiling,
    /// Where it reads and writes; `None` for the files `stdout` and `stderr` in its sandbox, and no input.
    pub(crate) stdio: Option<Stdio>,
    /// Its image, once that is there.
    pub(crate) image: Option<Arc<Image>>,
    /// Those of its volumes, in their order.
    pub(crate) volume_images: Vec<Arc<Image>>,
    /// Where to write the pid of its first process. Such a container goes on if the agent ends.
    pub forked_pid: Option<PathBuf>,
}

impl ContainerConfig {
    /// A directory that has the sandbox, and that no task can replace. Each inner sandbox is at `containers/ID` in the one around it.
    pub(crate) fn outermost_sandbox(&self) -> &Path {
        let n_around = std::iter::successors(self.id.parent.as_deref(), |id| id.parent.as_deref()).count();
        self.sandbox.ancestors().nth(2 * n_around).unwrap_or(&self.sandbox)
    }
}

/// The most that a container may use, if that is not what its resources say. A limit may be infinite.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Ceiling {
    /// Processors.
    pub cpus: Option<f64>,
    /// Memory, in megabytes.
    pub mem: Option<f64>,
}

impl Ceiling {
    /// The limits that a call or a task names.
    pub(crate) fn of(limits: &BTreeMap<String, Scalar>) -> Ceiling {
        let limit = |name: &str| limits.get(name).map(|limit| limit.value);
        Ceiling { cpus: limit("cpus"), mem: limit("mem") }
    }

    /// How early the kernel ends a container when the machine has no memory left: 1000 is first. One that may use more than its
    /// resources goes before the others, and the sooner the less it has. `None` for the others.
    pub(crate) fn oom_score(self, resources: &[Resource]) -> Option<u32> {
        let own = scalar_amount(resources, "mem");
        let whole = self.mem.filter(|limit| *limit > own).and_then(|_| whole_machine("mem"))?;
        Some(1000u32.saturating_sub((1000.0 * own / whole) as u32))
    }
}

/// A report about a container.
#[derive(Debug, Clone)]
pub struct Report {
    /// The container.
    pub container_id: ContainerId,
    /// What happened.
    pub kind: ReportKind,
}

/// The start or the end of a container.
#[derive(Debug, Clone)]
pub enum ReportKind {
    /// Its first process has started.
    Forked {
        /// That process.
        pid: u32,
        /// The networks that it has for itself.
        networks: Vec<NetworkInfo>,
    },
    /// The container and all its processes have ended.
    Ended(Termination),
}

/// How a container ended.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Termination {
    /// The wait status of its first process.
    pub status: Option<i32>,
    /// The final state of its tasks, if the container determines it, for example after it exceeded a limit.
    pub state: Option<TaskState>,
    /// The reason for its tasks' terminal updates.
    pub reason: Option<Reason>,
    /// The reason as text.
    pub message: String,
    /// The resources that it exceeded.
    pub limited_resources: Vec<Resource>,
}

/// The current usage and status of a container.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Usage {
    /// Its usage and limits.
    pub statistics: ResourceStatistics,
    /// Its status, as reported by the isolators.
    pub status: ContainerStatus,
}
