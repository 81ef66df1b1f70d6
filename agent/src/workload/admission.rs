//! Admission checks for tasks sent to this agent.

use mesos_api::internal::ResourceVersionUuid;
use mesos_api::rates::Rate;
use mesos_api::v1::task_status::Reason;
use mesos_api::v1::{ExecutorInfo, FrameworkId, FrameworkInfo, Resource, TaskInfo, resource};
use mesos_auth::admission::{Needs, TEAM_LABEL};
use mesos_containerizer::docker::is_for_docker;
use mesos_discovery::OPTIONAL_LIMITS_LABEL;
use nix::unistd::{User, geteuid};
use tracing::warn;

use super::{ExecutorState, FrameworkState, Workload};

/// Returns the UID and the name of the agent's user.
pub(crate) fn own_user() -> Vec<String> {
    let name = User::from_uid(geteuid()).ok().flatten().map(|user| user.name);
    name.into_iter().chain([geteuid().to_string()]).collect()
}

/// Returns why an agent with this `--isolation`, in which `auto` is resolved, rejects the task's `limits`.
pub fn unenforced_limit(task: &TaskInfo, isolation: &str) -> Option<String> {
    if task.labels.iter().flat_map(|it| &it.labels).any(|it| it.key == OPTIONAL_LIMITS_LABEL) {
        return None;
    }
    let is_enforced = |resource: &str| {
        let isolators = match resource {
            "cpus" => ["cgroups/cpu", "cgroups/all", "cgroups"],
            "mem" => ["cgroups/mem", "cgroups/all", "cgroups"],
            // The launch fails unless an isolator has set the rate.
            _ => return resource.parse::<Rate>().is_ok(),
        };
        // The Docker engine enforces both limits itself.
        is_for_docker(task.container.as_ref())
            || isolation.split(',').any(|name| isolators.contains(&name.trim()))
    };
    // An infinite limit needs no enforcement.
    let (name, _) = task.limits.iter().find(|(name, it)| it.value != f64::INFINITY && !is_enforced(name))?;
    Some(format!("a limit of {name} needs an isolator that enforces it, and this agent has none"))
}

impl Workload {
    /// Returns the framework's ID if the tasks have valid IDs and are addressed to this agent.
    pub(super) fn admit(&self, framework: &FrameworkInfo, tasks: &[TaskInfo]) -> Option<FrameworkId> {
        debug_assert!(self.effects.is_empty(), "an earlier event has left effects behind");
        let Some(framework_id) = framework.id.clone() else {
            warn!("dropping tasks of a framework without an id");
            return None;
        };
        let ids = std::iter::once(&framework_id.value).chain(tasks.iter().map(|task| &task.task_id.value));
        if let Some(error) = ids.filter_map(|id| mesos_api::ids::validate(id).err()).next() {
            // No status update can be sent for an invalid ID either.
            warn!(%error, "dropping tasks");
            return None;
        }
        let agent_id = self.agent_id();
        if let Some(task) = tasks.iter().find(|task| task.agent_id != agent_id) {
            warn!(
                task = task.task_id.as_str(),
                agent = task.agent_id.as_str(),
                "dropping a task meant for another agent"
            );
            return None;
        }
        if let Some(framework) = self.frameworks.get(&framework_id)
            && framework.state == FrameworkState::Terminating
        {
            warn!(framework = framework_id.as_str(), "dropping tasks of a framework that is being shut down");
            return None;
        }
        (!self.terminating).then_some(framework_id)
    }

    /// Returns why the tasks are rejected, or `None` if they can run. If the master expects a new executor
    /// whose ID is still in use, also shuts down the old executor.
    pub(super) fn rejection_reason(
        &mut self,
        framework_id: &FrameworkId,
        tasks: &[TaskInfo],
        resource_versions: &[ResourceVersionUuid],
        launch_executor: Option<bool>,
        executor: &ExecutorInfo,
        for_command_task: bool,
    ) -> Option<(Reason, String)> {
        if self.draining.is_some() {
            return Some((Reason::AgentDraining, "the agent is being drained".to_owned()));
        }
        if let Some(message) =
            tasks.iter().filter_map(|it| unenforced_limit(it, &self.settings.flags.isolation)).min()
        {
            return Some((Reason::GcError, message));
        }
        let ours = |version: &&ResourceVersionUuid| version.resource_provider_id.is_none();
        if let Some(version) = resource_versions.iter().find(ours)
            && version.uuid.value != self.settings.resource_version
        {
            return Some((
                Reason::InvalidOffers,
                "the agent's resources have changed since they were offered".to_owned(),
            ));
        }
        let resources = tasks.iter().flat_map(|task| &task.resources).chain(&executor.resources);
        if let Some(unknown) = resources.filter(|r| needs_checkpoint(r)).find(|r| !self.is_checkpointed(r)) {
            let message = format!("the agent does not know the reservation or volume of `{}`", unknown.name);
            return Some((Reason::ResourcesUnknown, message));
        }
        let known = self.frameworks.get(framework_id).and_then(|f| f.executors.get(&executor.executor_id));
        match known {
            Some(_) if for_command_task => Some((
                Reason::TaskInvalid,
                format!("a task with the id `{}` is still known here", executor.executor_id.value),
            )),
            Some(known) if launch_executor == Some(true) => {
                let container_id = known.container_id.clone();
                self.shut_down(&container_id);
                let message = "the master asked for a new executor, but one of that id is still running";
                Some((Reason::ExecutorTerminated, message.to_owned()))
            }
            None if launch_executor == Some(false) => {
                Some((Reason::ExecutorTerminated, "the task's executor has terminated".to_owned()))
            }
            Some(known) if matches!(known.state, ExecutorState::Terminating | ExecutorState::Terminated) => {
                Some((Reason::ExecutorTerminated, "the task's executor is terminating".to_owned()))
            }
            _ => None,
        }
    }

    /// Returns a user of a team's task that this agent cannot switch to. As the agent's own user, the task could read
    /// the agent's keys and the sandboxes of other teams.
    pub(super) fn unavailable_team_user(&self, tasks: &[TaskInfo]) -> Option<String> {
        let flags = &self.settings.flags;
        if flags.switch_user || flags.security.http.managed.is_none() {
            return None;
        }
        let has_team =
            |task: &&TaskInfo| task.labels.iter().flat_map(|it| &it.labels).any(|it| it.key == TEAM_LABEL);
        let mut users = tasks.iter().filter(has_team).flat_map(|task| Needs::of_task(task, None).users);
        users.find(|user| !self.settings.own_user.contains(user))
    }

    fn is_checkpointed(&self, resource: &Resource) -> bool {
        // Task resources carry allocation info; checkpointed resources do not.
        let bare = Resource { allocation_info: None, ..resource.clone() };
        let amount = |r: &Resource| r.scalar.as_ref().map_or(0.0, |scalar| scalar.value);
        self.checkpointed_resources.iter().any(|known| {
            // As in Apache Mesos, each task chooses where it mounts a volume, and whether read-only.
            let volume = bare.disk.as_ref().and_then(|it| it.volume.clone());
            let same = Resource {
                disk: known.disk.clone().map(|mut disk| {
                    disk.volume = volume;
                    disk
                }),
                scalar: bare.scalar,
                ranges: bare.ranges.clone(),
                set: bare.set.clone(),
                ..known.clone()
            };
            same == bare && amount(known) + 0.0005 >= amount(&bare)
        })
    }
}

/// Whether a resource is a reservation or a persistent volume, which the agent must have checkpointed.
fn needs_checkpoint(resource: &Resource) -> bool {
    use resource::reservation_info::Type;
    let is_volume = resource.disk.as_ref().is_some_and(|disk| disk.persistence.is_some());
    let is_dynamic = resource.reservations.iter().any(|it| it.r#type == Some(Type::Dynamic as i32));
    let is_reserved = is_dynamic || resource.reservation.is_some();
    resource.provider_id.is_none() && (is_volume || is_reserved)
}
