//! Finds the user who owns a container, for authorization.

use mesos_api::v1::ContainerId;
use mesos_auth::{Action, Permissions};

use super::Agent;
use crate::workload::{Executor, Framework};

/// Returns the user that an executor runs as.
pub(crate) fn user_of<'a>(framework: &'a Framework, executor: &'a Executor) -> &'a str {
    let command = executor.info.command.as_ref();
    command.and_then(|command| command.user.as_deref()).unwrap_or(&framework.info.user)
}

/// Returns the user of the executor that owns the container's root container.
pub(crate) fn owner(agent: &Agent, id: &ContainerId) -> Option<String> {
    let executor = agent.workload.executor_of(id.root())?;
    let framework = agent.workload.frameworks().find(|it| it.id == executor.framework_id)?;
    Some(user_of(framework, executor).to_owned())
}

/// Returns whether a client is authorized to perform `action` on a container.
pub(crate) fn authorize_container(
    agent: &Agent,
    permissions: &Permissions,
    action: Action,
    id: &ContainerId,
) -> bool {
    !permissions.are_limited() || permissions.allow(action, owner(agent, id).as_deref())
}

/// Returns the user for whom a command with this `user` must be authorized.
pub(crate) fn named_user(user: Option<&str>) -> Option<String> {
    user.map(|user| mesos_auth::admission::authorized_as(user).to_owned())
}
