//! Validates tasks, task groups and their executors before launch.

use std::collections::{BTreeMap, BTreeSet};

use libprocess::quoted;
use mesos_api::ids::IdError;
use mesos_api::rates::{Rate, RateError};
use mesos_api::resources::{Name, ResourceError, Resources, Scalar, Value};
use mesos_api::v1::{
    AgentId, CommandInfo, ContainerInfo, ExecutorId, ExecutorInfo, FrameworkId, Resource, TaskGroupInfo,
    TaskId, TaskInfo, container_info, executor_info, health_check,
};

use super::container::ContainerError;
use super::health::{CheckError, CommandError};
use super::limits::LimitError;
use super::{container, health, limits};
use crate::cluster::records::agent::Agent;
use crate::cluster::records::framework::Framework;

/// Why a task, a task group or an executor is invalid. The text becomes the message of the TASK_ERROR update.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum TaskError {
    #[error("Task should have at least one (but not both) of CommandInfo or ExecutorInfo present")]
    CommandOrExecutor,
    #[error("'ExecutorInfo.type' must be 'CUSTOM'")]
    ExecutorNotCustom,
    #[error("'ExecutorInfo.command' must be set for 'CUSTOM' executor")]
    MissingExecutorCommand,
    #[error("The field `share_cgroups` in `LinuxInfo` may only be set to `false` on tasks of a task group")]
    OwnCgroupsOutsideGroup,
    #[error("Task group cannot be empty")]
    EmptyGroup,
    #[error("Task '{}' is invalid: {error}", quoted(task_id))]
    InvalidGroupMember {
        task_id: TaskId,
        #[source]
        error: Box<TaskError>,
    },
    #[error("Task '{}' is in the task group twice", quoted(task_id))]
    DuplicateInGroup { task_id: TaskId },
    #[error("'ExecutorInfo.type' must be set to DEFAULT or CUSTOM")]
    MissingExecutorType,
    #[error("Docker ContainerInfo is not supported on the executor of a task group")]
    DockerGroupExecutor,
    #[error(
        "Executor '{}' uses less CPUs ({cpus}) than the minimum required ({MIN_CPUS})",
        quoted(executor_id)
    )]
    TooFewExecutorCpus { executor_id: ExecutorId, cpus: Scalar },
    #[error(
        "Executor '{}' uses less memory ({mem} MB) than the minimum required ({MIN_MEM_MB} MB)",
        quoted(executor_id)
    )]
    TooLittleExecutorMemory { executor_id: ExecutorId, mem: Scalar },
    #[error("Executor '{}' has no disk; it needs some for its sandbox", quoted(executor_id))]
    NoExecutorDisk { executor_id: ExecutorId },
    #[error("The field `share_cgroups` in `LinuxInfo` must be the same for all tasks under one executor")]
    InconsistentShareCgroups,
    #[error("'TaskInfo.executor' must be set")]
    MissingExecutor,
    #[error("The `ExecutorInfo` of task and task group must be identical")]
    ExecutorDiffersFromGroup,
    #[error(
        "HTTP and TCP health checks are not supported for nested containers not joining the network of their executor"
    )]
    UnsupportedNestedHealthCheck,
    #[error("Docker ContainerInfo is not supported on the task")]
    DockerGroupMember,
    #[error(
        "Resource limits may only be set for tasks within a task group when the field `share_cgroups` is set to `false`"
    )]
    LimitsWithSharedCgroups,
    #[error("Task has duplicate ID: {}", quoted(task_id))]
    DuplicateId { task_id: TaskId },
    #[error("Task reuses the ID {} of a task on an unreachable agent", quoted(task_id))]
    UnreachableId { task_id: TaskId },
    #[error("Task uses invalid agent {} while agent {expected} is expected", quoted(actual))]
    WrongAgent { actual: AgentId, expected: AgentId },
    #[error("Task's 'kill_policy.grace_period' must be non-negative")]
    NegativeKillGracePeriod,
    #[error("Task's `max_completion_time` must be non-negative")]
    NegativeMaxCompletionTime,
    #[error("Task uses invalid check: {error}")]
    InvalidCheck {
        #[source]
        error: CheckError,
    },
    #[error("Task uses invalid health check: {error}")]
    InvalidHealthCheck {
        #[source]
        error: CheckError,
    },
    #[error("Task uses no resources")]
    NoResources,
    #[error("Task uses invalid resources: {error}")]
    InvalidResources {
        #[source]
        error: ResourceListError,
    },
    #[error("Task's `CommandInfo` is invalid: {error}")]
    InvalidCommand {
        #[source]
        error: CommandError,
    },
    #[error("Task's `ContainerInfo` is invalid: {error}")]
    InvalidContainer {
        #[source]
        error: ContainerError,
    },
    #[error("Executor ID is invalid: {error}")]
    InvalidExecutorId {
        #[source]
        error: IdError,
    },
    #[error("ExecutorInfo's 'shutdown_grace_period' must be non-negative")]
    NegativeShutdownGracePeriod,
    #[error("Executor's `CommandInfo` is invalid: {error}")]
    InvalidExecutorCommand {
        #[source]
        error: CommandError,
    },
    #[error("Executor's `ContainerInfo` is invalid: {error}")]
    InvalidExecutorContainer {
        #[source]
        error: ContainerError,
    },
    #[error("'ExecutorInfo.command' must not be set for 'DEFAULT' executor")]
    DefaultExecutorCommand,
    #[error("'ExecutorInfo.container.type' must be 'MESOS' for 'DEFAULT' executor")]
    DefaultExecutorContainerType,
    #[error("'ExecutorInfo.container.mesos.image' must not be set for 'DEFAULT' executor")]
    DefaultExecutorImage,
    #[error("'ExecutorInfo.framework_id' must be set")]
    MissingFrameworkId,
    #[error("ExecutorInfo has an invalid FrameworkID (Actual: {} vs Expected: {expected})", quoted(actual))]
    WrongFramework { actual: FrameworkId, expected: FrameworkId },
    #[error("Executor uses invalid resources: {error}")]
    InvalidExecutorResources {
        #[source]
        error: ResourceListError,
    },
    #[error("Executor uses shared resources; only tasks may use them")]
    SharedExecutorResources,
    #[error(
        "ExecutorInfo is not compatible with existing ExecutorInfo of the same ExecutorID '{}': they must be identical",
        quoted(executor_id)
    )]
    IncompatibleExecutor { executor_id: ExecutorId },
    #[error("The field `share_cgroups` in `LinuxInfo` may not be set to `true` on executors")]
    ExecutorSharesCgroups,
    #[error("Agent {agent_id} is not capable of task resource limits")]
    LimitsNotSupported { agent_id: AgentId },
    #[error(
        "Setting a limit on '{}' is not supported; there are limits on 'cpus' and 'mem', and {}",
        quoted(name),
        RateError::Unknown
    )]
    UnsupportedLimit { name: String },
    #[error(transparent)]
    Rate(#[from] RateError),
    #[error("Only a command task outside the Docker Engine can have a limit of {0}")]
    RateWithoutOwnContainer(Rate),
    #[error("When '{name}' has a limit, a request for it must be set too")]
    LimitWithoutRequest { name: String },
    #[error("The {name} limit must be greater than or equal to the {name} request")]
    LimitBelowRequest { name: &'static str },
    #[error("Task '{}' uses the same ports or items as another of its group", quoted(task_id))]
    OverlapInGroup { task_id: TaskId },
    #[error("Executor '{}' uses the same ports or items as its task", quoted(executor_id))]
    OverlapWithExecutor { executor_id: ExecutorId },
    #[error(
        "Total resources {} required by {what} and its executor is more than available {}",
        quoted(required),
        quoted(available)
    )]
    InsufficientResources { required: Box<Resources>, what: &'static str, available: Box<Resources> },
    #[error(transparent)]
    InvalidId(#[from] IdError),
    #[error(transparent)]
    Limit(#[from] LimitError),
}

/// Why the resources of a task or an executor are invalid.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum ResourceListError {
    #[error("Persistence ID '{}' is not unique", quoted(id))]
    DuplicatePersistenceId { id: String },
    #[error("Dynamically reserved resource '{name}' cannot be created from revocable resources")]
    RevocableReservation { name: Name },
    #[error("The resources have multiple allocation roles")]
    MultipleRoles,
    #[error("Cannot use both revocable and non-revocable '{name}' at the same time")]
    MixedRevocable { name: Name },
    #[error("The resources contain '{name}' with overlapping values")]
    Overlap { name: String },
    #[error(transparent)]
    Invalid(#[from] ResourceError),
}

/// The minimum resources of a task group's executor.
const MIN_CPUS: f64 = 0.01;
const MIN_MEM_MB: f64 = 32.0;

/// The framework, agent and resources of a launch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LaunchTarget<'a> {
    pub framework: &'a Framework,
    pub agent: &'a Agent,
    /// The offered resources that are still unused.
    pub available: &'a Resources,
}

/// Validates one task of a LAUNCH operation.
pub(crate) fn single(task: &TaskInfo, target: LaunchTarget<'_>) -> Result<(), TaskError> {
    common(task, target)?;
    match (&task.executor, &task.command) {
        (Some(_), Some(_)) | (None, None) => {
            return Err(TaskError::CommandOrExecutor);
        }
        (Some(info), None) => {
            executor(info, target)?;
            match info.r#type() {
                executor_info::Type::Default => {
                    return Err(TaskError::ExecutorNotCustom);
                }
                executor_info::Type::Custom | executor_info::Type::Unknown if info.command.is_none() => {
                    return Err(TaskError::MissingExecutorCommand);
                }
                _ => {}
            }
        }
        (None, Some(_)) => {}
    }
    fits("task", std::slice::from_ref(task), task.executor.as_ref(), target)?;
    if !shares_cgroups(task.container.as_ref()) {
        return Err(TaskError::OwnCgroupsOutsideGroup);
    }
    Ok(())
}

/// Validates the executor and tasks of a LAUNCH_GROUP operation. One invalid task invalidates the whole
/// group.
pub(crate) fn group(
    info: &ExecutorInfo,
    group: &TaskGroupInfo,
    target: LaunchTarget<'_>,
) -> Result<(), TaskError> {
    if group.tasks.is_empty() {
        return Err(TaskError::EmptyGroup);
    }
    let mut seen = BTreeSet::new();
    for task in &group.tasks {
        group_member(task, info, target).map_err(|error| TaskError::InvalidGroupMember {
            task_id: task.task_id.clone(),
            error: Box::new(error),
        })?;
        if !seen.insert(&task.task_id) {
            return Err(TaskError::DuplicateInGroup { task_id: task.task_id.clone() });
        }
    }
    executor(info, target)?;
    match info.r#type() {
        executor_info::Type::Unknown => {
            return Err(TaskError::MissingExecutorType);
        }
        executor_info::Type::Custom if info.command.is_none() => {
            return Err(TaskError::MissingExecutorCommand);
        }
        _ => {}
    }
    if info.container.as_ref().is_some_and(is_docker) {
        return Err(TaskError::DockerGroupExecutor);
    }
    let resources = Resources::from_checked(&info.resources);
    if resources.cpus().to_f64() < MIN_CPUS {
        return Err(TaskError::TooFewExecutorCpus {
            executor_id: info.executor_id.clone(),
            cpus: resources.cpus(),
        });
    }
    if resources.mem().to_f64() < MIN_MEM_MB {
        return Err(TaskError::TooLittleExecutorMemory {
            executor_id: info.executor_id.clone(),
            mem: resources.mem(),
        });
    }
    if resources.disk().to_f64() <= 0.0 {
        return Err(TaskError::NoExecutorDisk { executor_id: info.executor_id.clone() });
    }
    // The executor's running tasks already agree on `share_cgroups`, so checking one of them is enough.
    let on_agent = target.agent.tasks.iter().filter(|(framework_id, _)| *framework_id == target.framework.id);
    let running = on_agent
        .filter_map(|(_, task_id)| target.framework.tasks.get(task_id))
        .find(|task| task.executor_id.as_ref() == Some(&info.executor_id))
        .map(|task| shares_cgroups(task.to_task().container.as_deref()));
    let shares = running.unwrap_or_else(|| shares_cgroups(group.tasks[0].container.as_ref()));
    if group.tasks.iter().any(|task| shares_cgroups(task.container.as_ref()) != shares) {
        return Err(TaskError::InconsistentShareCgroups);
    }
    fits("task group", &group.tasks, Some(info), target)
}

fn group_member(task: &TaskInfo, info: &ExecutorInfo, target: LaunchTarget<'_>) -> Result<(), TaskError> {
    common(task, target)?;
    match &task.executor {
        None => return Err(TaskError::MissingExecutor),
        Some(own) if own != info => {
            return Err(TaskError::ExecutorDiffersFromGroup);
        }
        Some(_) => {}
    }
    let networked = task.container.as_ref().is_some_and(|container| !container.network_infos.is_empty());
    if let Some(check) = task.health_check.as_ref().filter(|_| networked)
        && matches!(check.r#type(), health_check::Type::Http | health_check::Type::Tcp)
    {
        return Err(TaskError::UnsupportedNestedHealthCheck);
    }
    if task.container.as_ref().is_some_and(is_docker) {
        return Err(TaskError::DockerGroupMember);
    }
    if !task.limits.is_empty() && shares_cgroups(task.container.as_ref()) {
        return Err(TaskError::LimitsWithSharedCgroups);
    }
    Ok(())
}

/// Checks that apply to every task.
fn common(task: &TaskInfo, target: LaunchTarget<'_>) -> Result<(), TaskError> {
    task.task_id.validate()?;
    limits::task(task)?;
    if target.framework.tasks.contains_key(&task.task_id) {
        return Err(TaskError::DuplicateId { task_id: task.task_id.clone() });
    }
    if target.framework.unreachable_tasks.contains(&task.task_id) {
        return Err(TaskError::UnreachableId { task_id: task.task_id.clone() });
    }
    if task.agent_id != target.agent.id {
        return Err(TaskError::WrongAgent {
            actual: task.agent_id.clone(),
            expected: target.agent.id.clone(),
        });
    }
    if task.kill_policy.as_ref().and_then(|it| it.grace_period).is_some_and(|grace| grace.nanoseconds < 0) {
        return Err(TaskError::NegativeKillGracePeriod);
    }
    if task.max_completion_time.is_some_and(|time| time.nanoseconds < 0) {
        return Err(TaskError::NegativeMaxCompletionTime);
    }
    if let Some(check) = &task.check {
        health::check(check).map_err(|error| TaskError::InvalidCheck { error })?;
    }
    if let Some(check) = &task.health_check {
        health::health_check(check).map_err(|error| TaskError::InvalidHealthCheck { error })?;
    }
    if task.resources.is_empty() {
        return Err(TaskError::NoResources);
    }
    resources(&task.resources).map_err(|error| TaskError::InvalidResources { error })?;
    if let Some(command) = &task.command {
        health::command(command).map_err(|error| TaskError::InvalidCommand { error })?;
    }
    if let Some(info) = &task.container {
        container::container(info).map_err(|error| TaskError::InvalidContainer { error })?;
    }
    limits(task, target.agent)
}

fn executor(info: &ExecutorInfo, target: LaunchTarget<'_>) -> Result<(), TaskError> {
    info.executor_id.validate().map_err(|error| TaskError::InvalidExecutorId { error })?;
    if info.shutdown_grace_period.is_some_and(|grace| grace.nanoseconds < 0) {
        return Err(TaskError::NegativeShutdownGracePeriod);
    }
    if let Some(command) = &info.command {
        health::command(command).map_err(|error| TaskError::InvalidExecutorCommand { error })?;
    }
    if let Some(own) = &info.container {
        container::container(own).map_err(|error| TaskError::InvalidExecutorContainer { error })?;
    }
    if info.r#type() == executor_info::Type::Default {
        // The master of a managed cluster sets the user.
        let has_only_user =
            |it: &CommandInfo| *it == CommandInfo { user: Some(it.user().to_owned()), ..Default::default() };
        if !info.command.as_ref().is_none_or(has_only_user) {
            return Err(TaskError::DefaultExecutorCommand);
        }
        if let Some(own) = &info.container {
            if own.r#type() != container_info::Type::Mesos {
                return Err(TaskError::DefaultExecutorContainerType);
            }
            if own.mesos.as_ref().is_some_and(|mesos| mesos.image.is_some()) {
                return Err(TaskError::DefaultExecutorImage);
            }
        }
    }
    match &info.framework_id {
        None => return Err(TaskError::MissingFrameworkId),
        Some(id) if *id != target.framework.id => {
            return Err(TaskError::WrongFramework {
                actual: id.clone(),
                expected: target.framework.id.clone(),
            });
        }
        Some(_) => {}
    }
    limits::resources(&info.resources)?;
    resources(&info.resources).map_err(|error| TaskError::InvalidExecutorResources { error })?;
    let own = Resources::from_checked(&info.resources);
    if !own.shared().is_empty() {
        return Err(TaskError::SharedExecutorResources);
    }
    if let Some(existing) = target.agent.executor(&target.framework.id, &info.executor_id)
        && !same_executor(existing, info)
    {
        return Err(TaskError::IncompatibleExecutor { executor_id: info.executor_id.clone() });
    }
    let linux = info.container.as_ref().and_then(|it| it.linux_info.as_ref());
    if linux.is_some_and(|linux| linux.share_cgroups == Some(true)) {
        return Err(TaskError::ExecutorSharesCgroups);
    }
    Ok(())
}

/// Whether two executors are equal, except for the order of their resources.
fn same_executor(one: &ExecutorInfo, other: &ExecutorInfo) -> bool {
    let bare = |info: &ExecutorInfo| ExecutorInfo { resources: Vec::new(), ..info.clone() };
    Resources::from_checked(&one.resources) == Resources::from_checked(&other.resources)
        && bare(one) == bare(other)
}

fn resources(list: &[Resource]) -> Result<(), ResourceListError> {
    let parsed = Resources::try_from(list)?;
    let mut volumes = BTreeSet::new();
    for entry in parsed.iter() {
        let reservation = entry.reservation_role().unwrap_or("*");
        if let Some(persistence) = entry.persistence()
            && !volumes.insert((reservation.to_owned(), persistence.id.clone()))
        {
            return Err(ResourceListError::DuplicatePersistenceId { id: persistence.id.clone() });
        }
        if entry.is_revocable() && entry.is_dynamically_reserved() {
            return Err(ResourceListError::RevocableReservation { name: entry.name().clone() });
        }
    }
    if parsed
        .iter()
        .any(|entry| entry.allocated_to() != parsed.iter().next().and_then(|first| first.allocated_to()))
    {
        return Err(ResourceListError::MultipleRoles);
    }
    let mut revocable = BTreeMap::new();
    for entry in parsed.iter() {
        if *revocable.entry(entry.name().clone()).or_insert(entry.is_revocable()) != entry.is_revocable() {
            return Err(ResourceListError::MixedRevocable { name: entry.name().clone() });
        }
    }
    // Overlapping ranges or sets would use the same port or item twice.
    for (nth, one) in list.iter().enumerate() {
        for other in &list[nth + 1..] {
            let pair = |it: &Resource| {
                Resources::from_checked(std::iter::once(it)).iter().next().map(|it| it.value().clone())
            };
            let overlap = one.name == other.name
                && match (pair(one), pair(other)) {
                    (Some(Value::Ranges(a)), Some(Value::Ranges(b))) => a.intersects(&b),
                    (Some(Value::Set(a)), Some(Value::Set(b))) => a.intersects(&b),
                    _ => false,
                };
            if overlap {
                return Err(ResourceListError::Overlap { name: one.name.clone() });
            }
        }
    }
    Ok(())
}

fn limits(task: &TaskInfo, agent: &Agent) -> Result<(), TaskError> {
    if task.limits.is_empty() {
        return Ok(());
    }
    if !agent.capabilities.task_resource_limits {
        return Err(TaskError::LimitsNotSupported { agent_id: agent.id.clone() });
    }
    let requests = Resources::from_checked(&task.resources);
    let mut limits: Vec<_> = task.limits.iter().collect();
    limits.sort_by_key(|(name, _)| name.as_str());
    for (name, limit) in limits {
        let request = match name.as_str() {
            "cpus" => requests.cpus(),
            "mem" => requests.mem(),
            _ => {
                let rate: Rate =
                    name.parse().map_err(|_| TaskError::UnsupportedLimit { name: name.clone() })?;
                rate.check(limit.value)?;
                // The tasks of an executor share its cgroup and its network.
                if task.executor.is_some() || task.container.as_ref().is_some_and(is_docker) {
                    return Err(TaskError::RateWithoutOwnContainer(rate));
                }
                continue;
            }
        }
        .to_f64();
        if request <= 0.0 {
            return Err(TaskError::LimitWithoutRequest { name: name.clone() });
        }
        if limit.value.is_nan() || limit.value < request {
            let name = if name == "cpus" { "cpu" } else { "memory" };
            return Err(TaskError::LimitBelowRequest { name });
        }
    }
    Ok(())
}

/// Checks that the tasks, plus their executor if it is new on the agent, fit in the remaining offered
/// resources.
fn fits(
    what: &'static str,
    tasks: &[TaskInfo],
    info: Option<&ExecutorInfo>,
    target: LaunchTarget<'_>,
) -> Result<(), TaskError> {
    let mut total = Resources::new();
    for task in tasks {
        let resources = Resources::from_checked(&task.resources);
        if overlaps(&total, &resources) {
            return Err(TaskError::OverlapInGroup { task_id: task.task_id.clone() });
        }
        total += &resources;
    }
    if let Some(info) =
        info.filter(|info| !target.agent.has_executor(&target.framework.id, &info.executor_id))
    {
        let resources = Resources::from_checked(&info.resources);
        if overlaps(&total, &resources) {
            return Err(TaskError::OverlapWithExecutor { executor_id: info.executor_id.clone() });
        }
        total += &resources;
    }
    if target.available.contains(&total) {
        Ok(())
    } else {
        Err(TaskError::InsufficientResources {
            required: Box::new(total),
            what,
            available: Box::new(target.available.clone()),
        })
    }
}

fn overlaps(one: &Resources, other: &Resources) -> bool {
    let discrete = |resources: &Resources| resources.filter(|entry| entry.scalar().is_none());
    discrete(one).intersects(&discrete(other))
}

fn shares_cgroups(container: Option<&ContainerInfo>) -> bool {
    container.and_then(|it| it.linux_info.as_ref()).is_none_or(|linux| linux.share_cgroups())
}

fn is_docker(container: &ContainerInfo) -> bool {
    container.r#type() == container_info::Type::Docker
}
