//! Finds the agent, the user and the role that a relayed request concerns.

use std::sync::Arc;

use libprocess::http::{Response, StatusCode};
use libprocess::quoted;
use mesos_api::v1::{AgentId, ExecutorId, FrameworkId, TaskId};
use mesos_auth::{Action, Permissions};

use crate::{Agent, Framework, Snapshot, TaskRecord};

pub(super) fn reachable<'a>(cluster: &'a Snapshot, id: &AgentId) -> Result<&'a Agent, Response> {
    let refused = |status, why| Err(Response::text(status, format!("Agent {} {why}", quoted(id))));
    match cluster.agent(id) {
        Some(agent) if agent.connected => Ok(agent),
        Some(_) => refused(StatusCode::SERVICE_UNAVAILABLE, "is disconnected"),
        None => refused(StatusCode::NOT_FOUND, "is not registered"),
    }
}

/// Returns whether the client may do `action` with an executor's container or sandbox.
pub(super) fn allows(
    permissions: &Permissions,
    action: Action,
    cluster: &Snapshot,
    agent: &AgentId,
    framework: &str,
    executor: &str,
) -> bool {
    let user = owner_of_executor(cluster, agent, framework, executor);
    permissions.allow_owned(action, user.as_deref(), role_of_executor(cluster, agent, framework, executor))
}

/// The user of an active task's executor, and the task's role.
pub(super) fn owner_of_task<'a>(
    cluster: &'a Snapshot,
    agent: &AgentId,
    framework: &str,
    task: &str,
) -> Option<(Option<String>, Option<&'a str>)> {
    let task = cluster
        .framework(&framework.into())?
        .tasks
        .get(&TaskId::from(task))
        .filter(|it| it.agent_id == *agent)?;
    Some((
        owner_of_executor(cluster, agent, framework, executor_of(task)),
        task.resources().allocation_role(),
    ))
}

fn active_or_completed<'a>(cluster: &'a Snapshot, framework: &str) -> Option<&'a Framework> {
    let id = FrameworkId::from(framework);
    cluster.framework(&id).or_else(|| cluster.completed.iter().find(|it| it.id == id).map(AsRef::as_ref))
}

fn all_tasks(framework: &Framework) -> impl Iterator<Item = &Arc<TaskRecord>> {
    framework.tasks.values().chain(framework.unreachable_tasks.iter()).chain(&framework.completed_tasks)
}

fn tasks_of_executor<'a>(
    framework: &'a Framework,
    agent: &AgentId,
    executor: &str,
) -> impl Iterator<Item = &'a Arc<TaskRecord>> {
    all_tasks(framework).filter(move |task| task.agent_id == *agent && executor_of(task) == executor)
}

/// The role of an executor's tasks. `None` if its ID was reused in another role, because a grant covers all runs.
pub(super) fn role_of_executor<'a>(
    cluster: &'a Snapshot,
    agent: &AgentId,
    framework: &str,
    executor: &str,
) -> Option<&'a str> {
    let framework = active_or_completed(cluster, framework)?;
    let mut roles =
        tasks_of_executor(framework, agent, executor).map(|task| task.resources().allocation_role());
    let role = roles.next()??;
    roles.all(|other| other == Some(role)).then_some(role)
}

pub(super) fn owner_of_executor(
    cluster: &Snapshot,
    agent: &AgentId,
    framework: &str,
    executor: &str,
) -> Option<String> {
    let framework = active_or_completed(cluster, framework)?;
    let user = match framework.executors.get(&(agent.clone(), ExecutorId::from(executor))) {
        Some(executor) => executor.command.as_ref().and_then(|command| command.user.clone()),
        None => tasks_of_executor(framework, agent, executor).next().and_then(|task| task.to_task().user),
    };
    Some(user.unwrap_or_else(|| framework.info.user.clone()))
}

/// A command executor has the same ID as its task.
pub(super) fn executor_of(task: &TaskRecord) -> &str {
    task.executor_id.as_ref().map_or(task.task_id.as_str(), ExecutorId::as_str)
}
