//! Authorizes framework and operator requests against the ACLs.

use std::sync::Arc;

use libprocess::quoted;
use mesos_api::resources::Entry;
use mesos_api::v1::offer::{Operation, operation};
use mesos_api::v1::{
    AgentId, ExecutorInfo, FrameworkId, FrameworkInfo, Resource, TaskId, TaskInfo, container_info,
};
use mesos_auth::admission::{Needs, Refusal, admit};
use mesos_auth::directory::Directory;
use mesos_auth::directory::teams::SCHEDULERS;
use mesos_auth::{Action, Permissions};

use crate::cluster::capabilities::FrameworkCapabilities;
use crate::cluster::records::framework::{Framework, roles_of};
use crate::cluster::{Cluster, OperatorRequest};

/// Why a framework or an operator is not authorized.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuthorizationError {
    #[error("Not authorized to register framework {id} with roles {{ {} }}", quoted(roles))]
    Roles { id: String, roles: String },
    #[error("Task {task_id} may not run as user 'root' without --root_submissions")]
    RootNotAllowed { task_id: TaskId },
    #[error("Task {task_id} is not admitted: {refusal}")]
    NotAdmitted { task_id: TaskId, refusal: Box<Refusal> },
    #[error("Task {task_id} may not use the volume '{}', which belongs to a service", quoted(volume_id))]
    ServiceVolume { task_id: TaskId, volume_id: String },
    #[error(
        "Principal '{}' is not authorized to launch task {task_id} of framework {framework_id} under user '{}'",
        quoted(principal),
        quoted(user)
    )]
    TaskUser { principal: String, task_id: TaskId, framework_id: FrameworkId, user: String },
    #[error("Principal '{principal}' is not authorized to perform this {kind} operation")]
    Operation { principal: String, kind: &'static str },
    #[error(
        "{entry} names the principal '{}', but the authenticated principal is '{}'",
        quoted(named),
        quoted(authenticated)
    )]
    OtherPrincipal { entry: Box<Entry>, named: String, authenticated: String },
    #[error("{entry} names no principal; it has to be '{}'", quoted(authenticated))]
    MissingPrincipal { entry: Box<Entry>, authenticated: String },
}

const ROOT: &str = "root";
/// The principal of the built-in services scheduler.
const SERVICES: &str = "services";

impl Cluster {
    /// Returns the current directory, or `None` if the cluster is not managed.
    pub(crate) fn directory(&self) -> Option<Arc<Directory>> {
        Permissions::named(self.config.acls.clone(), None).directory()
    }

    pub(crate) fn permissions_of(&self, info: &FrameworkInfo) -> Permissions {
        Permissions::named(self.config.acls.clone(), info.principal.as_deref())
    }

    /// Authorizes a framework to subscribe with its roles.
    pub(crate) fn authorize_roles(&self, info: &FrameworkInfo) -> Result<(), AuthorizationError> {
        let permissions = self.permissions_of(info);
        let mut roles = roles_of(info, FrameworkCapabilities::of(&info.capabilities));
        // Someone who has left a team must not control its tasks by resubscribing in another team's role.
        if permissions.directory().is_some()
            && !permissions.allow(Action::RegisterFramework, None)
            && let Some(framework) = info.id.as_ref().and_then(|id| self.frameworks.get(id))
        {
            roles.extend(framework.roles_in_use().into_iter().map(str::to_owned));
            roles.sort();
            roles.dedup();
        }
        let allowed = match &*roles {
            [] => permissions.allow(Action::RegisterFramework, None),
            roles => roles.iter().all(|role| permissions.allow(Action::RegisterFramework, Some(role))),
        };
        if allowed {
            return Ok(());
        }
        let id = info.id.as_ref().map_or("", |id| id.as_str());
        // The roles in use may be those of other teams.
        let requested = roles_of(info, FrameworkCapabilities::of(&info.capabilities));
        Err(AuthorizationError::Roles { id: id.to_string(), roles: requested.join(", ") })
    }

    /// Authorizes the users that a task and its executor run as in `role`, their privileges and their persistent volumes.
    pub(crate) fn authorize_task(
        &self,
        framework: &Framework,
        role: &str,
        task: &TaskInfo,
        executor: Option<&ExecutorInfo>,
    ) -> Result<(), AuthorizationError> {
        let users = || users(&framework.info, task, executor);
        if !self.config.root_submissions && users().any(|user| user == ROOT) {
            return Err(AuthorizationError::RootNotAllowed { task_id: task.task_id.clone() });
        }
        // The service volumes of all tenants share one role, and an agent chowns a volume to the user of the task
        // that mounts it.
        let resources = task.resources.iter().chain(executor.into_iter().flat_map(|it| &it.resources));
        let mut volumes = resources.filter(|it| it.disk.is_some()).filter_map(read);
        if framework.info.principal() != SERVICES
            && let Some(volume) =
                volumes.find(|it| self.creator(&task.agent_id, it).as_deref() == Some(SERVICES))
        {
            let id = volume.persistence().map_or("", |it| &it.id);
            return Err(AuthorizationError::ServiceVolume {
                task_id: task.task_id.clone(),
                volume_id: id.to_string(),
            });
        }
        let permissions = self.permissions_of(&framework.info);
        let directory = permissions.directory();
        if directory.is_some() {
            admit(&permissions, role, &Needs::of_task(task, executor)).map_err(|refusal| {
                AuthorizationError::NotAdmitted { task_id: task.task_id.clone(), refusal: Box::new(refusal) }
            })?;
        }
        // The Docker daemon runs as root regardless of the task's user, and can mount any host path. In a managed
        // cluster, it is a privilege instead.
        let mut containers = task.container.iter().chain(executor.and_then(|it| it.container.as_ref()));
        let engine = containers.any(|it| it.r#type() == container_info::Type::Docker).then_some(ROOT);
        let engine = engine.filter(|_| directory.is_none());
        let Some(user) =
            users().chain(engine).find(|it| !permissions.allow_owned(Action::RunTask, Some(it), Some(role)))
        else {
            return Ok(());
        };
        Err(AuthorizationError::TaskUser {
            principal: framework.info.principal().to_string(),
            task_id: task.task_id.clone(),
            framework_id: framework.id.clone(),
            user: user.to_string(),
        })
    }

    /// Returns the principal that created a persistent volume, from the master's own state. The principal in
    /// a request cannot be trusted, because resource equality ignores it. It is used only if the volume does
    /// not exist.
    fn creator(&self, agent_id: &AgentId, volume: &Entry) -> Option<String> {
        let id = &volume.persistence()?.id;
        let is_same = |it: &&Entry| {
            it.persistence().is_some_and(|it| it.id == *id)
                && it.reservation_role() == volume.reservation_role()
        };
        let recorded = self.agents.get(agent_id).and_then(|agent| agent.total.iter().find(is_same));
        recorded.unwrap_or(volume).persistence()?.principal.clone()
    }

    /// Authorizes a framework's operation on reservations or volumes.
    pub(crate) fn authorize_operation(
        &self,
        info: &FrameworkInfo,
        agent_id: &AgentId,
        operation: &Operation,
    ) -> Result<(), AuthorizationError> {
        if may_convert(&self.permissions_of(info), operation, &|it| self.creator(agent_id, it)) {
            return Ok(());
        }
        let (principal, kind) = (quoted(info.principal()), operation.r#type().as_str_name());
        Err(AuthorizationError::Operation { principal: principal.to_string(), kind })
    }

    /// Returns true if the operator is authorized for `request`.
    pub(crate) fn permits(&self, permissions: &Permissions, request: &OperatorRequest) -> bool {
        let may = |action| permissions.allow(action, None);
        let of = |action, role: &str| permissions.allow(action, Some(role));
        match request {
            OperatorRequest::AcceptRestore => permissions.is_administrator(),
            OperatorRequest::MarkGone(_) => may(Action::MarkGone),
            OperatorRequest::Drain(_, config) => {
                may(Action::Drain) && (!config.mark_gone() || may(Action::MarkGone))
            }
            OperatorRequest::Deactivate(_) => may(Action::Deactivate),
            OperatorRequest::Reactivate(_) | OperatorRequest::CancelDrain(_) => may(Action::Reactivate),
            OperatorRequest::Convert(agent_id, operation) => {
                may_convert(permissions, operation, &|it| self.creator(agent_id, it))
            }
            OperatorRequest::UpdateQuota { configs, .. } => {
                configs.iter().all(|config| of(Action::UpdateQuota, &config.role))
            }
            OperatorRequest::SetQuota { role, .. } | OperatorRequest::RemoveQuota(role) => {
                of(Action::UpdateQuota, role)
            }
            OperatorRequest::UpdatePriorities(priorities) => {
                may(Action::UpdateWeight) && priorities.keys().all(|role| of(Action::UpdateWeight, role))
            }
            OperatorRequest::UpdateWeights(weights) if weights.is_empty() => may(Action::UpdateWeight),
            OperatorRequest::UpdateWeights(weights) => {
                weights.iter().all(|weight| of(Action::UpdateWeight, weight.role()))
            }
            OperatorRequest::UpdateSchedule(_) => may(Action::UpdateSchedule),
            OperatorRequest::StartMaintenance(_) => may(Action::StartMaintenance),
            OperatorRequest::StopMaintenance(_) => may(Action::StopMaintenance),
            OperatorRequest::Teardown(id) => {
                // An unknown framework is rejected later, with a specific error.
                let principal = self.frameworks.get(id).and_then(|it| it.info.principal.as_deref());
                permissions.allow(Action::Teardown, principal)
                    || self.frameworks.get(id).is_some_and(|it| may_tear_down_as_member(permissions, it))
            }
        }
    }
}

/// Returns true if the client is a member of every team that the framework serves. The built-in schedulers serve
/// the whole cluster, even while only one team uses them.
fn may_tear_down_as_member(permissions: &Permissions, framework: &Framework) -> bool {
    let (principal, subscribed) = (framework.info.principal(), framework.roles());
    let mut roles = framework.roles_in_use();
    roles.extend(subscribed.iter().map(String::as_str));
    !SCHEDULERS.contains(&principal)
        && !roles.is_empty()
        && roles.into_iter().all(|role| {
            permissions.allow_owned(Action::Teardown, framework.info.principal.as_deref(), Some(role))
        })
}

/// Checks that an authenticated operator creates reservations and volumes only under its own principal.
pub(crate) fn check_own_principal(
    permissions: &Permissions,
    request: &OperatorRequest,
) -> Result<(), AuthorizationError> {
    let (Some(own), OperatorRequest::Convert(_, operation)) = (permissions.name(), request) else {
        return Ok(());
    };
    let check = |entry: &Entry, principal: Option<&str>| match principal {
        Some(principal) if principal == own => Ok(()),
        Some(other) => Err(AuthorizationError::OtherPrincipal {
            entry: Box::new(entry.clone()),
            named: other.to_string(),
            authenticated: own.to_string(),
        }),
        None => Err(AuthorizationError::MissingPrincipal {
            entry: Box::new(entry.clone()),
            authenticated: own.to_string(),
        }),
    };
    let reserved = operation.reserve.iter().flat_map(|it| &it.resources).filter_map(read);
    let created = operation.create.iter().flat_map(|it| &it.volumes).filter_map(read);
    let reserver = |it: Entry| check(&it, it.reservations().last().and_then(|it| it.principal.as_deref()));
    let creator = |it: Entry| check(&it, it.persistence().and_then(|it| it.principal.as_deref()));
    reserved.map(reserver).chain(created.map(creator)).collect()
}

fn may_convert(
    permissions: &Permissions,
    operation: &Operation,
    creator: &dyn Fn(&Entry) -> Option<String>,
) -> bool {
    let role = |entry: &Entry| entry.reservation_role().map(str::to_owned);
    let reserver = |entry: &Entry| entry.reservations().last().and_then(|it| it.principal.clone());
    let all = |resources: &[Resource], action, object: &dyn Fn(&Entry) -> Option<String>| {
        // Invalid resources are rejected later, with a specific error.
        let mut entries = resources.iter().filter_map(read);
        entries
            .all(|entry| permissions.allow_owned(action, object(&entry).as_deref(), entry.reservation_role()))
    };
    // The resized volume is copied from the request, so it must name the actual creator.
    let may_resize = |volume: &Resource| {
        let is_true = |it: Entry| creator(&it) == it.persistence().and_then(|it| it.principal.clone());
        // Shrinking a service's volume can break the service, so it requires permission to destroy the
        // volume.
        let is_permitted = |it: Entry| {
            creator(&it).as_deref() != Some(SERVICES)
                || permissions.allow_owned(Action::DestroyVolume, Some(SERVICES), it.reservation_role())
        };
        read(volume).is_none_or(is_true)
            && read(volume).is_none_or(is_permitted)
            && all(std::slice::from_ref(volume), Action::ResizeVolume, &role)
    };
    use operation::Type;
    match operation.r#type() {
        Type::Reserve => operation.reserve.as_ref().is_none_or(|it| {
            all(&it.source, Action::Unreserve, &reserver) && all(&it.resources, Action::Reserve, &role)
        }),
        Type::Unreserve => {
            operation.unreserve.as_ref().is_none_or(|it| all(&it.resources, Action::Unreserve, &reserver))
        }
        Type::Create => {
            operation.create.as_ref().is_none_or(|it| all(&it.volumes, Action::CreateVolume, &role))
        }
        Type::Destroy => {
            operation.destroy.as_ref().is_none_or(|it| all(&it.volumes, Action::DestroyVolume, creator))
        }
        Type::GrowVolume => operation.grow_volume.as_ref().is_none_or(|it| may_resize(&it.volume)),
        Type::ShrinkVolume => operation.shrink_volume.as_ref().is_none_or(|it| may_resize(&it.volume)),
        _ => true,
    }
}

fn read(resource: &Resource) -> Option<Entry> {
    let mut resource = resource.clone();
    mesos_api::resources::upgrade(&mut resource).ok()?;
    Entry::try_from(&resource).ok()
}

/// Returns the users that a task and its executor run as. The default executor has no command and runs as the
/// framework's user. An empty name counts as root, because the agent would substitute its own user.
fn users<'a>(
    framework: &'a FrameworkInfo,
    task: &'a TaskInfo,
    executor: Option<&'a ExecutorInfo>,
) -> impl Iterator<Item = &'a str> {
    let of_task = (task.command.is_some() || executor.is_none()).then_some(task.command.as_ref());
    let commands = of_task.into_iter().chain(executor.map(|it| it.command.as_ref()));
    let users = commands.map(|it| it.and_then(|it| it.user.as_deref()).unwrap_or(&framework.user));
    users.map(|user| if user.is_empty() { ROOT } else { user })
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::CommandInfo;

    use super::*;

    #[test]
    fn both_executor_and_task_users_are_checked() {
        let command =
            |user: Option<&str>| Some(CommandInfo { user: user.map(Into::into), ..Default::default() });
        let framework = FrameworkInfo { user: "ci".into(), ..Default::default() };
        for (of_task, of_executor, expected) in [
            (command(Some("nobody")), command(Some("root")), &["nobody", "root"][..]),
            (command(Some("nobody")), command(None), &["nobody", "ci"]),
            (command(Some("nobody")), None, &["nobody", "ci"]),
            (command(Some("")), command(None), &["root", "ci"]),
            (None, command(Some("root")), &["root"]),
            (None, None, &["ci"]),
        ] {
            let task = TaskInfo { command: of_task, ..Default::default() };
            let executor = ExecutorInfo { command: of_executor, ..Default::default() };
            assert_eq!(users(&framework, &task, Some(&executor)).collect::<Vec<_>>(), expected);
        }
    }
}
