//! Which frameworks, executors, tasks and containers a client may see and touch.

use api::resources::{Conversion, Entry};
use api::v1::agent::{Call, call};
use api::v1::{CommandInfo, ContainerId, Operation};
use auth::{Action, Rights};

use super::operator::containers_in;
use crate::actor::Agent;
use crate::workload::{Executor, Framework};

/// The user of an executor's processes.
fn user_of<'a>(framework: &'a Framework, executor: &'a Executor) -> &'a str {
    let command = executor.info.command.as_ref();
    command.and_then(|command| command.user.as_deref()).unwrap_or(&framework.info.user)
}

pub(super) fn sees_framework(rights: &Rights, framework: &Framework) -> bool {
    rights.allow(Action::ViewFramework, Some(&framework.info.user))
}

/// Whether a client may see an executor.
pub(super) fn sees_executor(rights: &Rights, framework: &Framework, executor: &Executor) -> bool {
    rights.allow(Action::ViewExecutor, Some(user_of(framework, executor)))
}

/// Whether a client may see the tasks of an executor.
pub(super) fn sees_tasks(rights: &Rights, framework: &Framework, executor: &Executor) -> bool {
    rights.allow(Action::ViewTask, Some(user_of(framework, executor)))
}

/// Whether a client may see the role that a resource is reserved to.
pub(super) fn sees_role(rights: &Rights, entry: &Entry) -> bool {
    entry.reservation_role().is_none_or(|role| rights.allow(Action::ViewRole, Some(role)))
}

/// Whether a client may see the roles of all resources that an operation is about.
pub(super) fn sees_operation(rights: &Rights, operation: &Operation) -> bool {
    !rights.are_limited()
        || Conversion::of(&operation.info).is_ok_and(|it| {
            it.consumed.iter().chain(it.converted.iter()).all(|entry| sees_role(rights, entry))
        })
}

/// Whether a client may make a call about containers.
pub(super) fn permits(agent: &Agent, rights: &Rights, call: &Call) -> bool {
    if !rights.are_limited() {
        return true;
    }
    if let Some(own) = rights.own_container() {
        return is_for_executors(call) && is_own(agent, own, call);
    }
    let about = |id: &ContainerId, nested: Action, standalone: Action| match owner(agent, id) {
        Some(user) => rights.allow(nested, Some(&user)),
        None => rights.allow(standalone, None),
    };
    // A command that names no user runs as that of the container around it.
    let runs = |id: &ContainerId, action: Action, command: &Option<CommandInfo>| {
        let named = command.as_ref().and_then(|command| command.user.clone());
        rights.allow(action, named.or_else(|| owner(agent, id)).as_deref())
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
        call::Type::GetFlags => rights.allow(Action::ViewFlags, None),
        call::Type::SetLoggingLevel => rights.allow(Action::SetLogLevel, None),
        call::Type::PruneImages => rights.allow(Action::PruneImages, None),
        call::Type::AttachContainerInput => rights.allow(Action::AttachInput, None),
        call::Type::AddResourceProviderConfig
        | call::Type::UpdateResourceProviderConfig
        | call::Type::RemoveResourceProviderConfig => rights.allow(Action::ModifyProvider, None),
        call::Type::MarkResourceProviderGone => rights.allow(Action::MarkProviderGone, None),
        _ => true,
    };
    general && all.into_iter().flatten().all(|allowed| allowed)
}

/// Whether an executor may make a call as far as containers and users are concerned: it is about its own container and those inside
/// it, and names no user but those that its framework has named.
pub(super) fn is_own(agent: &Agent, own: &str, call: &Call) -> bool {
    let commands = [
        call.launch_container.as_ref().and_then(|it| it.command.as_ref()),
        call.launch_nested_container.as_ref().and_then(|it| it.command.as_ref()),
        call.launch_nested_container_session.as_ref().and_then(|it| it.command.as_ref()),
    ];
    let mut users = commands.into_iter().flatten().filter_map(|command| command.user.as_deref());
    let executor = agent.workload.executor_of(&ContainerId::from(own));
    are_inside(own, call) && users.all(|user| executor.is_none_or(|it| it.may_run_as(user)))
}

/// Whether a call is only about an executor's container and those inside it.
fn are_inside(own: &str, call: &Call) -> bool {
    let mut named = containers_in(call).peekable();
    named.peek().is_some() && named.all(|id| id.root().value == own)
}

/// Whether an executor may make a call with its token. As in Mesos, it writes to no container.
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

/// The user of the executor in whose container this one is.
fn owner(agent: &Agent, id: &ContainerId) -> Option<String> {
    let executor = agent.workload.executor_of(id.root())?;
    let framework = agent.workload.frameworks().find(|it| it.id == executor.framework_id)?;
    Some(user_of(framework, executor).to_owned())
}

/// Whether a client may do that to a container.
pub(crate) fn may_touch(agent: &Agent, rights: &Rights, action: Action, id: &ContainerId) -> bool {
    !rights.are_limited() || rights.allow(action, owner(agent, id).as_deref())
}

/// Whether a client may see a container.
pub(super) fn sees_container(agent: &Agent, rights: &Rights, id: &ContainerId) -> bool {
    match owner(agent, id) {
        _ if !rights.are_limited() => true,
        Some(user) => rights.allow(Action::ViewContainer, Some(&user)),
        None => rights.allow(Action::ViewStandalone, None),
    }
}
