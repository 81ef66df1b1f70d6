//! What the agent requests of a container.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mesos_api::gpus::SharedGpu;
use mesos_api::process_options::{JobProfile, ProcessOptions};
use mesos_api::rates::Rates;
use mesos_api::team_ids::TeamIds;
use mesos_api::v1::value::Scalar;
use mesos_api::v1::{CommandInfo, ContainerId, ContainerInfo, Resource, TaskInfo, TaskStatus};

use super::image::{Account, Image};
use super::record::LaunchRecord;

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
    /// The subordinate IDs of the container's team, if it has one.
    pub team_ids: Option<TeamIds>,
    /// Whether the batch queue has launched the container.
    pub is_from_queue: bool,
    /// Whether the agent launches the container to find out what its machine can do.
    pub is_trial: bool,
    /// The user's credentials in the image, once the containerizer has resolved them. They override `user`.
    pub account: Option<Account>,
    /// How the parent container was launched. The containerizer sets it.
    pub parent: Option<Arc<LaunchRecord>>,
    /// The initial resource requests.
    pub resources: Vec<Resource>,
    /// The GPU that a fraction of `gpus` in the resources is part of.
    pub shared_gpu: Option<SharedGpu>,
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
    /// acknowledged.
    pub is_checkpointed: bool,
    /// Whether the container runs only while its agent holds a [lease](mesos_api::lease).
    pub is_leased: bool,
    /// The first process of a container that a previous agent run launched. The containerizer sets it.
    pub recovered_pid: Option<u32>,
}

impl ContainerConfig {
    /// Returns the options of the container's command. The launch rejects invalid options.
    pub(crate) fn options(&self) -> ProcessOptions {
        ProcessOptions::of(&self.command).unwrap_or_default()
    }

    /// Returns the team's IDs, if this agent can map them.
    pub(crate) fn mappable_ids(&self) -> Option<TeamIds> {
        self.team_ids.filter(|_| nix::unistd::geteuid().is_root())
    }

    /// Returns the profile of a batch job's container. Only in a team is the queue authenticated, and the user not the agent's.
    pub(crate) fn job_profile(&self) -> Option<JobProfile> {
        let requested = (self.is_from_queue && self.id.parent.is_none()).then(|| self.options().job)??;
        let is_own_user = self.mappable_ids().is_some() && self.user.is_some();
        // `--default_container_info` can add an image.
        Some(if is_own_user && super::image_of(self.container.as_ref()).is_none() {
            requested
        } else {
            JobProfile::Confined
        })
    }

    /// See [`JobProfile::Login`].
    pub(crate) fn is_login(&self) -> bool {
        self.job_profile() == Some(JobProfile::Login)
    }

    /// Returns the IDs of the container's user namespace, if it has one for its own image.
    pub(crate) fn image_ids(&self) -> Option<TeamIds> {
        let has_image = super::image_of(self.container.as_ref()).is_some();
        self.mappable_ids().filter(|_| has_image && self.options().image_user.is_some())
    }

    /// Returns the host UID and GID of the container's root.
    pub(crate) fn root_id(&self) -> u32 {
        self.account.as_ref().map_or(0, |it| it.host_id(0))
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
    /// Whether a failed health check is reported with its output, and also during the grace period.
    pub reports_details: bool,
    /// How long the task keeps running without an agent.
    pub agent_timeout: Duration,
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
}

/// The paths of a container's standard streams, which the launcher opens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stdio {
    /// The program's stdin. A terminal becomes its controlling terminal.
    pub(crate) input: PathBuf,
    pub(crate) output: PathBuf,
    pub(crate) errors: PathBuf,
}
