//! The paths below the agent's `work_dir`: sandboxes, and under `meta` what a restarted agent reads to find its
//! executors and their unacknowledged updates again.

use std::path::{Path, PathBuf};

use api::resources::Entry;
use api::v1::resource::disk_info::source;
use api::v1::{AgentId, ContainerId, ExecutorId, FrameworkId, TaskId};

/// The file name of a task's description. The task's updates are read only if this file exists.
pub(crate) const TASK_INFO: &str = "task.info";

/// The file with the pid of a container's first process, relative to [`Layout::run_meta`].
pub(crate) const FORKED_PID: &str = "pids/forked.pid";
/// A file that exists once a container has ended and all its updates are acknowledged, relative to
/// [`Layout::run_meta`].
pub(crate) const SENTINEL: &str = "executor.sentinel";

/// The link beside the directories of agents or containers, to the one in use.
pub(crate) const LATEST: &str = "latest";

const VOLUMES: &str = "volumes/roles";

/// The paths below one `work_dir`.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    work_dir: PathBuf,
}

/// The ids that determine the directories of an executor.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExecutorPath<'a> {
    pub(crate) agent: &'a AgentId,
    pub(crate) framework: &'a FrameworkId,
    pub(crate) executor: &'a ExecutorId,
}

impl Layout {
    /// Only computes paths; creates no files.
    pub(crate) fn new(work_dir: impl Into<PathBuf>) -> Layout {
        Layout { work_dir: work_dir.into() }
    }

    pub(crate) fn work_dir(&self) -> &Path {
        &self.work_dir
    }

    /// `meta`, the directory of all checkpoints.
    pub(crate) fn meta(&self) -> PathBuf {
        self.work_dir.join("meta")
    }

    /// The kernel's boot id when the agent last started.
    pub(crate) fn boot_id(&self) -> PathBuf {
        self.meta().join("boot_id")
    }

    /// The symbolic link to the directory of the agent id in use.
    pub(crate) fn latest_agent(&self) -> PathBuf {
        self.meta().join("slaves").join(LATEST)
    }

    /// The sandboxes of one agent id.
    pub(crate) fn agent(&self, agent: &AgentId) -> PathBuf {
        self.work_dir.join("slaves").join(&agent.value)
    }

    /// The checkpoints of one agent id.
    pub(crate) fn agent_meta(&self, agent: &AgentId) -> PathBuf {
        self.meta().join("slaves").join(&agent.value)
    }

    /// The agent's own description.
    pub(crate) fn agent_info(&self, agent: &AgentId) -> PathBuf {
        self.agent_meta(agent).join("slave.info")
    }

    /// How the agent is being drained. Exists only meanwhile.
    pub(crate) fn drain_config(&self, agent: &AgentId) -> PathBuf {
        self.agent_meta(agent).join("drain.config")
    }

    /// The resources that survive restarts, reservations and volumes, and unacknowledged operations on them.
    pub(crate) fn resource_state(&self) -> PathBuf {
        self.meta().join("resources").join("resources_and_operations.state")
    }

    /// The root of the disk that a resource is on: the work directory, unless it says another one.
    fn disk(&self, resource: &Entry) -> PathBuf {
        let source = resource.disk().and_then(|disk| disk.source.as_ref());
        let root = source.and_then(|source| match source.r#type() {
            source::Type::Path => source.path.as_ref()?.root.as_deref(),
            source::Type::Mount => source.mount.as_ref()?.root.as_deref(),
            _ => None,
        });
        self.work_dir.join(root.unwrap_or_default())
    }

    /// The directory of a persistent volume; `None` for other resources.
    pub(crate) fn volume(&self, resource: &Entry) -> Option<PathBuf> {
        let root = self.disk(resource);
        if is_mount(resource) {
            return resource.persistence().map(|_| root);
        }
        // A role like `a/b` is one directory.
        let role = resource.reservation_role()?.replace('/', " ");
        Some(root.join(VOLUMES).join(role).join(&resource.persistence()?.id))
    }

    /// The persistent volumes on the agent's own disk.
    pub(crate) fn volumes(&self) -> PathBuf {
        self.work_dir.join(VOLUMES)
    }

    /// Where destroyed volumes wait for their deletion: on the same disk, so that renaming them is enough.
    pub(crate) fn destroyed_volumes(&self, resource: &Entry) -> PathBuf {
        self.disk(resource).join("volumes/destroyed")
    }

    /// Where the terminal of a container is served.
    pub(crate) fn terminal(&self, container: &ContainerId) -> PathBuf {
        let above = match &container.parent {
            Some(parent) => self.terminal(parent),
            None => self.work_dir.join("terminals"),
        };
        above.join(&container.value)
    }

    /// The root file systems of containers with an image.
    pub(crate) fn all_provisioned(&self) -> PathBuf {
        self.work_dir.join("provisioner/containers")
    }

    /// That of one container, and of those inside it.
    pub(crate) fn provisioned(&self, container: &ContainerId) -> PathBuf {
        let above = match &container.parent {
            Some(parent) => self.provisioned(parent).join("containers"),
            None => self.all_provisioned(),
        };
        above.join(&container.value)
    }

    /// The sandbox and the checkpoints of a container without an executor, or of one inside it.
    pub(crate) fn standalone(&self, container: &ContainerId) -> [PathBuf; 2] {
        fn below(root: &Path, container: &ContainerId) -> PathBuf {
            let above = container.parent.as_ref().map(|parent| below(root, parent));
            above.unwrap_or_else(|| root.to_owned()).join("containers").join(&container.value)
        }
        [below(&self.work_dir, container), below(&self.meta(), container)]
    }

    /// Its user; empty for the agent's own.
    pub(crate) fn user_of_standalone(&self, container: &ContainerId) -> PathBuf {
        let [_, meta] = self.standalone(container);
        meta.join("user")
    }

    fn framework_below(root: &Path, agent: &AgentId, framework: &FrameworkId) -> PathBuf {
        root.join("slaves").join(&agent.value).join("frameworks").join(&framework.value)
    }

    fn executor_below(root: &Path, path: ExecutorPath<'_>) -> PathBuf {
        Self::framework_below(root, path.agent, path.framework).join("executors").join(&path.executor.value)
    }

    /// A framework's sandboxes.
    pub(crate) fn framework(&self, agent: &AgentId, framework: &FrameworkId) -> PathBuf {
        Self::framework_below(&self.work_dir, agent, framework)
    }

    /// The checkpoints of a framework.
    pub(crate) fn framework_meta(&self, agent: &AgentId, framework: &FrameworkId) -> PathBuf {
        Self::framework_below(&self.meta(), agent, framework)
    }

    /// An executor's sandboxes, one for each run.
    pub(crate) fn executor(&self, path: ExecutorPath<'_>) -> PathBuf {
        Self::executor_below(&self.work_dir, path)
    }

    /// The checkpoints of an executor.
    pub(crate) fn executor_meta(&self, path: ExecutorPath<'_>) -> PathBuf {
        Self::executor_below(&self.meta(), path)
    }

    /// A container's directory: inside that of its parent container, or in `runs` of its executor.
    fn container_below(executor: &Path, container: &ContainerId) -> PathBuf {
        let siblings = match &container.parent {
            Some(parent) => Self::container_below(executor, parent).join("containers"),
            None => executor.join("runs"),
        };
        siblings.join(&container.value)
    }

    /// The sandbox of a container.
    pub(crate) fn sandbox(&self, path: ExecutorPath<'_>, container: &ContainerId) -> PathBuf {
        Self::container_below(&self.executor(path), container)
    }

    /// The checkpoints of a container.
    pub(crate) fn run_meta(&self, path: ExecutorPath<'_>, container: &ContainerId) -> PathBuf {
        Self::container_below(&self.executor_meta(path), container)
    }

    /// The file with the pid of the container's first process.
    pub(crate) fn forked_pid(&self, path: ExecutorPath<'_>, container: &ContainerId) -> PathBuf {
        self.run_meta(path, container).join(FORKED_PID)
    }

    /// The file with the libprocess address of a driver-based executor.
    pub(crate) fn libprocess_pid(&self, path: ExecutorPath<'_>, container: &ContainerId) -> PathBuf {
        self.run_meta(path, container).join("pids").join("libprocess.pid")
    }

    /// A file that exists once the executor has subscribed over HTTP.
    pub(crate) fn http_marker(&self, path: ExecutorPath<'_>, container: &ContainerId) -> PathBuf {
        self.run_meta(path, container).join("pids").join("http.marker")
    }

    /// The file with the wait status of a container's program, once it has ended.
    pub(crate) fn status(forked_pid: &Path) -> PathBuf {
        forked_pid.with_file_name("status")
    }

    /// The file with what a container had asked for, if it is not that of an executor.
    pub(crate) fn container_info(forked_pid: &Path) -> PathBuf {
        forked_pid.with_file_name("container.info")
    }

    /// See [`SENTINEL`].
    pub(crate) fn sentinel(&self, path: ExecutorPath<'_>, container: &ContainerId) -> PathBuf {
        self.run_meta(path, container).join(SENTINEL)
    }

    /// The checkpoints of a task.
    pub(crate) fn task_meta(
        &self,
        path: ExecutorPath<'_>,
        container: &ContainerId,
        task: &TaskId,
    ) -> PathBuf {
        self.run_meta(path, container).join("tasks").join(&task.value)
    }

    /// The task's description.
    pub(crate) fn task_info(
        &self,
        path: ExecutorPath<'_>,
        container: &ContainerId,
        task: &TaskId,
    ) -> PathBuf {
        self.task_meta(path, container, task).join(TASK_INFO)
    }

    /// The task's updates and acknowledgements, in the order in which they came.
    pub(crate) fn task_updates(
        &self,
        path: ExecutorPath<'_>,
        container: &ContainerId,
        task: &TaskId,
    ) -> PathBuf {
        self.task_meta(path, container, task).join("task.updates")
    }
}

/// Whether a resource is a whole file system. Then its volume is the root itself.
pub(crate) fn is_mount(resource: &Entry) -> bool {
    let source = resource.disk().and_then(|disk| disk.source.as_ref());
    source.is_some_and(|source| source.r#type() == source::Type::Mount)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_paths_are_those_that_mesos_tools_expect() {
        let layout = Layout::new("/var/lib/mesos");
        let (agent, framework) = (AgentId::from("S0"), FrameworkId::from("F-0000"));
        let executor = ExecutorId::from("e");
        let path = ExecutorPath { agent: &agent, framework: &framework, executor: &executor };
        let runs = Path::new("/var/lib/mesos/slaves/S0/frameworks/F-0000/executors/e/runs");
        let container = ContainerId::from("c");
        assert_eq!(layout.sandbox(path, &container), runs.join("c"));
        let nested = container.child("d").child("e");
        assert_eq!(layout.sandbox(path, &nested), runs.join("c/containers/d/containers/e"));
        assert_eq!(
            layout.task_updates(path, &container, &TaskId::from("t")),
            Path::new(
                "/var/lib/mesos/meta/slaves/S0/frameworks/F-0000/executors/e/runs/c/tasks/t/task.updates"
            )
        );
        assert_eq!(layout.agent_info(&agent), Path::new("/var/lib/mesos/meta/slaves/S0/slave.info"));
    }
}
