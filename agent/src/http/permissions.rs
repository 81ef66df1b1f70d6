//! Authorizes clients' access to frameworks, executors, tasks and containers.

use mesos_api::resources::{Conversion, Entry};
use mesos_api::v1::agent::{Call, call};
use mesos_api::v1::{CommandInfo, ContainerId, Operation};
use mesos_auth::{Action, Permissions};

use crate::actor::Agent;
use crate::actor::ownership::{named_user, owner, user_of};
use crate::workload::{Executor, Framework};

pub(super) fn can_view_framework(permissions: &Permissions, framework: &Framework) -> bool {
    permissions.allow(Action::ViewFramework, Some(&framework.info.user))
}

pub(super) fn can_view_executor(
    permissions: &Permissions,
    framework: &Framework,
    executor: &Executor,
) -> bool {
    permissions.allow(Action::ViewExecutor, Some(user_of(framework, executor)))
}

pub(super) fn can_view_tasks(permissions: &Permissions, framework: &Framework, executor: &Executor) -> bool {
    permissions.allow(Action::ViewTask, Some(user_of(framework, executor)))
}

/// Whether a client may see the role that a resource is reserved to.
pub(super) fn can_view_role(permissions: &Permissions, entry: &Entry) -> bool {
    entry.reservation_role().is_none_or(|role| permissions.allow(Action::ViewRole, Some(role)))
}

/// Returns whether a client may view the roles of all resources in an operation.
pub(super) fn can_view_operation(permissions: &Permissions, operation: &Operation) -> bool {
    !permissions.are_limited()
        || Conversion::of(&operation.info).is_ok_and(|it| {
            it.consumed.iter().chain(it.converted.iter()).all(|entry| can_view_role(permissions, entry))
        })
}

/// Returns whether a client is authorized to make an agent API call.
pub(super) fn authorize_call(agent: &Agent, permissions: &Permissions, call: &Call) -> bool {
    if !permissions.are_limited() {
        return true;
    }
    if let Some(own) = permissions.own_container() {
        return is_own(agent, own, call);
    }
    let about = |id: &ContainerId, nested: Action, standalone: Action| match owner(agent, id) {
        Some(user) => permissions.allow(nested, Some(&user)),
        None => permissions.allow(standalone, None),
    };
    // A command without a user runs as the parent container's user.
    let runs = |id: &ContainerId, action: Action, command: &Option<CommandInfo>| {
        let named = command.as_ref().and_then(|command| named_user(command.user.as_deref()));
        permissions.allow(action, named.or_else(|| owner(agent, id)).as_deref())
    };
    use Action::{KillNested, KillStandalone, RemoveNested, RemoveStandalone, WaitNested, WaitStandalone};
    let launches = |id: &ContainerId, command: &Option<CommandInfo>| {
        about(id, Action::LaunchNestedUnder, Action::LaunchStandalone)
            && runs(id, Action::LaunchNested, command)
    };
    let all = [
        call.launch_container.as_ref().map(|it| launches(&it.container_id, &it.command)),
        call.launch_nested_container.as_ref().map(|it| launches(&it.container_id, &it.command)),
        call.launch_nested_container_session.as_ref().map(|it| {
            about(&it.container_id, Action::LaunchSessionUnder, Action::LaunchStandalone)
                && runs(&it.container_id, Action::LaunchSession, &it.command)
                && agent.may_exec_in_docker(permissions, &it.container_id)
        }),
        call.kill_container.as_ref().map(|it| about(&it.container_id, KillNested, KillStandalone)),
        call.kill_nested_container.as_ref().map(|it| about(&it.container_id, KillNested, KillStandalone)),
        call.wait_container.as_ref().map(|it| about(&it.container_id, WaitNested, WaitStandalone)),
        call.wait_nested_container.as_ref().map(|it| about(&it.container_id, WaitNested, WaitStandalone)),
        call.remove_container.as_ref().map(|it| about(&it.container_id, RemoveNested, RemoveStandalone)),
        call.remove_nested_container
            .as_ref()
            .map(|it| about(&it.container_id, RemoveNested, RemoveStandalone)),
        call.attach_container_output
            .as_ref()
            .map(|it| about(&it.container_id, Action::AttachOutput, Action::ViewStandalone)),
    ];
    let general = match call.r#type() {
        call::Type::GetFlags => permissions.allow(Action::ViewFlags, None),
        call::Type::SetLoggingLevel => permissions.allow(Action::SetLogLevel, None),
        call::Type::PruneImages => permissions.allow(Action::PruneImages, None),
        call::Type::AttachContainerInput => permissions.allow(Action::AttachInput, None),
        call::Type::AddResourceProviderConfig
        | call::Type::UpdateResourceProviderConfig
        | call::Type::RemoveResourceProviderConfig => permissions.allow(Action::ModifyProvider, None),
        call::Type::MarkResourceProviderGone => permissions.allow(Action::MarkProviderGone, None),
        _ => true,
    };
    general && all.into_iter().flatten().all(|allowed| allowed)
}

/// Returns whether an executor's call stays within its own container and nested containers, and names only
/// users that its framework has named.
pub(super) fn is_own(agent: &Agent, own: &str, call: &Call) -> bool {
    let commands = [
        call.launch_container.as_ref().and_then(|it| it.command.as_ref()),
        call.launch_nested_container.as_ref().and_then(|it| it.command.as_ref()),
        call.launch_nested_container_session.as_ref().and_then(|it| it.command.as_ref()),
    ];
    let mut users = commands.into_iter().flatten().filter_map(|command| command.user.as_deref());
    // A token outlives its executor, and a standalone container would run as the agent's user.
    let Some(executor) = agent.workload.executor_of(&ContainerId::from(own)) else { return false };
    let is_standalone = call.launch_container.as_ref().is_some_and(|it| it.container_id.parent.is_none());
    // A command task has the credentials of an executor. A nested container or its fetcher would let
    // that task out of its image.
    let is_confined =
        executor.for_command_task && mesos_auth::admission::has_image(executor.info.container.as_ref());
    is_for_executors(call)
        && !is_confined
        && !is_standalone
        && are_inside(own, call)
        && users.all(|user| executor.may_run_as(user))
}

/// Returns whether a call names only the container `own` and its nested containers.
fn are_inside(own: &str, call: &Call) -> bool {
    let mut named = containers_in(call).peekable();
    named.peek().is_some() && named.all(|id| id.root().value == own)
}

/// Returns whether an executor may make a call of this type. As in Apache Mesos, executors cannot attach
/// to container input.
fn is_for_executors(call: &Call) -> bool {
    use call::Type;
    matches!(
        call.r#type(),
        Type::LaunchContainer
            | Type::LaunchNestedContainer
            | Type::LaunchNestedContainerSession
            | Type::WaitContainer
            | Type::WaitNestedContainer
            | Type::KillContainer
            | Type::KillNestedContainer
            | Type::RemoveContainer
            | Type::RemoveNestedContainer
            | Type::AttachContainerOutput
    )
}

pub(super) fn can_view_container(agent: &Agent, permissions: &Permissions, id: &ContainerId) -> bool {
    match owner(agent, id) {
        _ if !permissions.are_limited() => true,
        Some(user) => permissions.allow(Action::ViewContainer, Some(&user)),
        None => permissions.allow(Action::ViewStandalone, None),
    }
}

/// Returns every container ID in any field of a call.
pub(super) fn containers_in(call: &Call) -> impl Iterator<Item = &ContainerId> {
    let all = [
        call.launch_container.as_ref().map(|it| &it.container_id),
        call.launch_nested_container.as_ref().map(|it| &it.container_id),
        call.launch_nested_container_session.as_ref().map(|it| &it.container_id),
        call.wait_container.as_ref().map(|it| &it.container_id),
        call.wait_nested_container.as_ref().map(|it| &it.container_id),
        call.kill_container.as_ref().map(|it| &it.container_id),
        call.kill_nested_container.as_ref().map(|it| &it.container_id),
        call.remove_container.as_ref().map(|it| &it.container_id),
        call.remove_nested_container.as_ref().map(|it| &it.container_id),
        call.attach_container_output.as_ref().map(|it| &it.container_id),
    ];
    all.into_iter().flatten()
}
