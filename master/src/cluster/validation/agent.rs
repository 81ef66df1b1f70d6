//! Validates agent registration and reregistration messages.

use std::collections::BTreeSet;
use std::sync::Arc;

use libprocess::quoted;
use mesos_api::ids::IdError;
use mesos_api::internal::{RegisterSlaveMessage, ReregisterSlaveMessage};
use mesos_api::resources::ResourceError;
use mesos_api::v1::{AgentId, AgentInfo, ExecutorId, FrameworkId, Resource, TaskId, TaskState};

use super::limits::{self, LimitError};
use crate::cluster::records::task::{ListedResourcesError, TaskRecord};

/// Why the registration or reregistration of an agent is rejected.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum AgentError {
    #[error("Not a valid agent id: {error}")]
    InvalidId {
        #[source]
        error: IdError,
    },
    #[error("Invalid resources: {error}")]
    InvalidResources {
        #[source]
        error: ResourceError,
    },
    #[error("An agent that reregisters must send its id")]
    MissingId,
    #[error("A framework in the message has no id")]
    FrameworkWithoutId,
    #[error("Not a valid framework id: {error}")]
    InvalidFrameworkId {
        #[source]
        error: IdError,
    },
    #[error("Framework {} is listed twice", quoted(framework_id))]
    DuplicateFramework { framework_id: FrameworkId },
    #[error("An executor in the message has no framework id")]
    ExecutorWithoutFramework,
    #[error(
        "Executor {} belongs to framework {}, which is not listed",
        quoted(executor_id),
        quoted(framework_id)
    )]
    UnlistedExecutorFramework { executor_id: ExecutorId, framework_id: FrameworkId },
    #[error("Executor {} of framework {framework_id} is listed twice", quoted(executor_id))]
    DuplicateExecutor { executor_id: ExecutorId, framework_id: FrameworkId },
    #[error("Task {} names agent {}, not the agent that lists it", quoted(task_id), quoted(agent_id))]
    TaskOnOtherAgent { task_id: TaskId, agent_id: AgentId },
    #[error("Task {} belongs to framework {}, which is not listed", quoted(task_id), quoted(framework_id))]
    UnlistedTaskFramework { task_id: TaskId, framework_id: FrameworkId },
    #[error("Task {} runs under executor {}, which is not listed", quoted(task_id), quoted(executor_id))]
    UnlistedTaskExecutor { task_id: TaskId, executor_id: ExecutorId },
    #[error("Task {} of framework {framework_id} is listed twice", quoted(task_id))]
    DuplicateTask { task_id: TaskId, framework_id: FrameworkId },
    #[error("Version '{}' is older than the minimum, 1.0.0", quoted(version))]
    VersionTooOld { version: String },
    #[error("Version '{}' is not of the form major.minor.patch", quoted(version))]
    MalformedVersion { version: String },
    #[error("the agent has a domain but the master has none; start the master with --domain")]
    UnexpectedDomain,
    #[error("the agent has no domain but this master requires one; start the agent with --domain")]
    MissingDomain,
    #[error("Invalid resources: {0}")]
    UndecodableResources(#[source] prost::DecodeError),
    /// Resources in the format before reservation refinement cannot be converted.
    #[error(transparent)]
    ResourceUpgrade(#[from] ResourceError),
    #[error(transparent)]
    Limit(#[from] LimitError),
}

impl From<ListedResourcesError> for AgentError {
    fn from(error: ListedResourcesError) -> AgentError {
        match error {
            ListedResourcesError::Undecodable(error) => AgentError::UndecodableResources(error),
            ListedResourcesError::Invalid(error) => AgentError::InvalidResources { error },
        }
    }
}

/// The oldest agent version that this master supports.
const MINIMUM_VERSION: (u32, u32, u32) = (1, 0, 0);

fn info(info: &AgentInfo) -> Result<(), AgentError> {
    if let Some(id) = &info.id {
        id.validate().map_err(|error| AgentError::InvalidId { error })?;
    }
    resources(&info.resources)
}

fn resources(resources: &[Resource]) -> Result<(), AgentError> {
    resources
        .iter()
        .try_for_each(mesos_api::resources::validate)
        .map_err(|error| AgentError::InvalidResources { error })
}

pub(crate) fn register(message: &RegisterSlaveMessage) -> Result<(), AgentError> {
    limits::agent(&message.slave, &message.checkpointed_resources)?;
    info(&message.slave)?;
    resources(&message.checkpointed_resources)
}

/// Validates a reregistration, except for its tasks.
pub(crate) fn reregister(message: &ReregisterSlaveMessage) -> Result<(), AgentError> {
    limits::agent(&message.slave, &message.checkpointed_resources)?;
    limits::frameworks(&message.frameworks)?;
    info(&message.slave)?;
    message.slave.id.as_ref().ok_or(AgentError::MissingId)?;
    resources(&message.checkpointed_resources)?;

    let mut frameworks = BTreeSet::new();
    for framework in &message.frameworks {
        let id = framework.id.as_ref().ok_or(AgentError::FrameworkWithoutId)?;
        id.validate().map_err(|error| AgentError::InvalidFrameworkId { error })?;
        if !frameworks.insert(id) {
            return Err(AgentError::DuplicateFramework { framework_id: id.clone() });
        }
    }
    let mut executors = BTreeSet::new();
    for executor in &message.executor_infos {
        let framework_id = executor.framework_id.as_ref().ok_or(AgentError::ExecutorWithoutFramework)?;
        if !frameworks.contains(framework_id) {
            return Err(AgentError::UnlistedExecutorFramework {
                executor_id: executor.executor_id.clone(),
                framework_id: framework_id.clone(),
            });
        }
        resources(&executor.resources)?;
        if !executors.insert((framework_id, &executor.executor_id)) {
            return Err(AgentError::DuplicateExecutor {
                executor_id: executor.executor_id.clone(),
                framework_id: framework_id.clone(),
            });
        }
    }
    Ok(())
}

/// Validates the tasks of a reregistration. The rest of the message and the tasks' resources must already be
/// validated.
pub(crate) fn listed_tasks(
    message: &ReregisterSlaveMessage,
    tasks: &[Arc<TaskRecord>],
) -> Result<(), AgentError> {
    let agent_id = message.slave.id.as_ref().ok_or(AgentError::MissingId)?;
    let frameworks: BTreeSet<_> = message.frameworks.iter().filter_map(|it| it.id.as_ref()).collect();
    let executors: BTreeSet<_> =
        message.executor_infos.iter().map(|it| (it.framework_id.as_ref(), &it.executor_id)).collect();
    for task in tasks {
        if task.agent_id != *agent_id {
            return Err(AgentError::TaskOnOtherAgent {
                task_id: task.task_id.clone(),
                agent_id: task.agent_id.clone(),
            });
        }
        if !frameworks.contains(&task.framework_id) {
            return Err(AgentError::UnlistedTaskFramework {
                task_id: task.task_id.clone(),
                framework_id: task.framework_id.clone(),
            });
        }
        if let Some(executor_id) = &task.executor_id
            && task.state() == TaskState::TaskRunning
            && !executors.contains(&(Some(&task.framework_id), executor_id))
        {
            return Err(AgentError::UnlistedTaskExecutor {
                task_id: task.task_id.clone(),
                executor_id: executor_id.clone(),
            });
        }
    }
    let mut ids: Vec<_> = tasks.iter().map(|task| (&task.task_id, &task.framework_id)).collect();
    ids.sort_unstable();
    match ids.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => {
            let (task_id, framework_id) = pair[0];
            Err(AgentError::DuplicateTask { task_id: task_id.clone(), framework_id: framework_id.clone() })
        }
        None => Ok(()),
    }
}

/// Checks that an agent's version is well-formed and at least `MINIMUM_VERSION`.
pub(crate) fn version(version: &str) -> Result<(), AgentError> {
    let core = version.split(['-', '+']).next().unwrap_or_default();
    let mut parts = core.split('.').map(str::parse::<u32>);
    let mut part = || parts.next().and_then(Result::ok);
    match (part(), part(), part()) {
        (Some(major), Some(minor), Some(patch)) if (major, minor, patch) >= MINIMUM_VERSION => Ok(()),
        (Some(_), Some(_), Some(_)) => Err(AgentError::VersionTooOld { version: version.to_string() }),
        _ => Err(AgentError::MalformedVersion { version: version.to_string() }),
    }
}

#[cfg(test)]
mod tests {
    use super::version;

    #[test]
    fn versions() {
        for good in ["1.0.0", "1.11.0", "1.12.0-dev", "2.0.0+build"] {
            assert_eq!(version(good), Ok(()), "{good}");
        }
        for bad in ["0.28.2", "", "1.2", "one.two.three"] {
            assert!(version(bad).is_err(), "{bad}");
        }
    }
}
