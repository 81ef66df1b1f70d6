//! What frameworks and operators may do, by the access control lists.

use api::resources::Entry;
use api::v1::offer::{Operation, operation};
use api::v1::{AgentId, ExecutorInfo, FrameworkInfo, Resource, TaskInfo, container_info};
use auth::{Action, Rights};
use libprocess::quoted;

use crate::cluster::capabilities::FrameworkCapabilities;
use crate::cluster::frameworks::{Framework, roles_of};
use crate::cluster::{Cluster, OperatorRequest};

const ROOT: &str = "root";
/// The principal of the services scheduler that runs beside a master.
const SERVICES: &str = "services";

impl Cluster {
    fn rights_of(&self, info: &FrameworkInfo) -> Rights {
        Rights::named(self.rules.acls.clone(), info.principal.as_deref())
    }

    /// Whether a framework may have its roles.
    pub(crate) fn authorize_roles(&self, info: &FrameworkInfo) -> Result<(), String> {
        let rights = self.rights_of(info);
        let roles = roles_of(info, FrameworkCapabilities::of(&info.capabilities));
        let allowed = match &*roles {
            [] => rights.allow(Action::RegisterFramework, None),
            roles => roles.iter().all(|role| rights.allow(Action::RegisterFramework, Some(role))),
        };
        if allowed {
            return Ok(());
        }
        let id = info.id.as_ref().map_or("", |id| id.as_str());
        Err(format!(
            "Not authorized to register framework {id} with roles {{ {} }}",
            quoted(&roles.join(", "))
        ))
    }

    /// Whether a framework may run a task as the users that it and its executor name, and with these volumes.
    pub(crate) fn authorize_task(
        &self,
        framework: &Framework,
        task: &TaskInfo,
        executor: Option<&ExecutorInfo>,
    ) -> Result<(), String> {
        let users = || users(&framework.info, task, executor);
        if !self.rules.root_submissions && users().any(|user| user == ROOT) {
            return Err(format!(
                "Task {} may not run as user 'root' without --root_submissions",
                task.task_id
            ));
        }
        // The volumes of all tenants' apps share a role, and an agent chowns a volume to the user of the task that gets it.
        let resources = task.resources.iter().chain(executor.into_iter().flat_map(|it| &it.resources));
        let mut volumes = resources.filter(|it| it.disk.is_some()).filter_map(read);
        if framework.info.principal() != SERVICES
            && let Some(volume) =
                volumes.find(|it| self.creator(&task.agent_id, it).as_deref() == Some(SERVICES))
        {
            let id = volume.persistence().map_or("", |it| &it.id);
            return Err(format!(
                "Task {} may not use the volume '{}', which belongs to a service",
                task.task_id,
                quoted(id)
            ));
        }
        // The engine runs as root whatever user is named, and mounts any path of the host.
        let mut containers = task.container.iter().chain(executor.and_then(|it| it.container.as_ref()));
        let engine = containers.any(|it| it.r#type() == container_info::Type::Docker).then_some(ROOT);
        let rights = self.rights_of(&framework.info);
        let Some(user) = users().chain(engine).find(|it| !rights.allow(Action::RunTask, Some(it))) else {
            return Ok(());
        };
        Err(format!(
            "Principal '{}' is not authorized to launch task {} of framework {} under user '{}'",
            quoted(framework.info.principal()),
            task.task_id,
            framework.id,
            quoted(user)
        ))
    }

    /// The principal that created a persistent volume, from the master's own record. The principal in a request proves nothing,
    /// because resources compare equal without it. It counts only for a volume that does not exist.
    fn creator(&self, agent_id: &AgentId, volume: &Entry) -> Option<String> {
        let id = &volume.persistence()?.id;
        let is_same = |it: &&Entry| {
            it.persistence().is_some_and(|it| it.id == *id)
                && it.reservation_role() == volume.reservation_role()
        };
        let recorded = self.agents.get(agent_id).and_then(|agent| agent.total.iter().find(is_same));
        recorded.unwrap_or(volume).persistence()?.principal.clone()
    }

    /// Whether a framework may change reservations and volumes so.
    pub(crate) fn authorize_operation(
        &self,
        info: &FrameworkInfo,
        agent_id: &AgentId,
        operation: &Operation,
    ) -> Result<(), String> {
        if may_convert(&self.rights_of(info), operation, &|it| self.creator(agent_id, it)) {
            return Ok(());
        }
        let (principal, kind) = (quoted(info.principal()), operation.r#type().as_str_name());
        Err(format!("Principal '{principal}' is not authorized to perform this {kind} operation"))
    }

    /// Whether an operator may make this change.
    pub(crate) fn permits(&self, rights: &Rights, request: &OperatorRequest) -> bool {
        let may = |action| rights.allow(action, None);
        let of = |action, role: &str| rights.allow(action, Some(role));
        match request {
            OperatorRequest::MarkGone(_) => may(Action::MarkGone),
            OperatorRequest::Drain(_, config) => {
                may(Action::Drain) && (!config.mark_gone() || may(Action::MarkGone))
            }
            OperatorRequest::Deactivate(_) => may(Action::Deactivate),
            OperatorRequest::Reactivate(_) => may(Action::Reactivate),
            OperatorRequest::Convert(agent_id, operation) => {
                may_convert(rights, operation, &|it| self.creator(agent_id, it))
            }
            OperatorRequest::UpdateQuota { configs, .. } => {
                configs.iter().all(|config| of(Action::UpdateQuota, &config.role))
            }
            OperatorRequest::SetQuota { role, .. } | OperatorRequest::RemoveQuota(role) => {
                of(Action::UpdateQuota, role)
            }
            OperatorRequest::UpdateWeights(weights) if weights.is_empty() => may(Action::UpdateWeight),
            OperatorRequest::UpdateWeights(weights) => {
                weights.iter().all(|weight| of(Action::UpdateWeight, weight.role()))
            }
            OperatorRequest::UpdateSchedule(_) => may(Action::UpdateSchedule),
            OperatorRequest::StartMaintenance(_) => may(Action::StartMaintenance),
            OperatorRequest::StopMaintenance(_) => may(Action::StopMaintenance),
            OperatorRequest::Teardown(id) => {
                // An unknown framework is refused later, with its reason.
                let principal = self.frameworks.get(id).and_then(|it| it.info.principal.as_deref());
                rights.allow(Action::Teardown, principal)
            }
        }
    }
}

/// Who signs in reserves and creates in no other name. The error says what names another.
pub(crate) fn in_own_name(rights: &Rights, request: &OperatorRequest) -> Result<(), String> {
    let (Some(own), OperatorRequest::Convert(_, operation)) = (rights.name(), request) else { return Ok(()) };
    let check = |entry: &Entry, principal: Option<&str>| match principal {
        Some(principal) if principal == own => Ok(()),
        Some(other) => {
            Err(format!("{entry} names the principal '{}', and '{}' asks for it", quoted(other), quoted(own)))
        }
        None => Err(format!("{entry} names no principal; it has to be '{}'", quoted(own))),
    };
    let reserved = operation.reserve.iter().flat_map(|it| &it.resources).filter_map(read);
    let created = operation.create.iter().flat_map(|it| &it.volumes).filter_map(read);
    let reserver = |it: Entry| check(&it, it.reservations().last().and_then(|it| it.principal.as_deref()));
    let creator = |it: Entry| check(&it, it.persistence().and_then(|it| it.principal.as_deref()));
    reserved.map(reserver).chain(created.map(creator)).collect()
}

fn may_convert(rights: &Rights, operation: &Operation, creator: &dyn Fn(&Entry) -> Option<String>) -> bool {
    let role = |entry: &Entry| entry.reservation_role().map(str::to_owned);
    let reserver = |entry: &Entry| entry.reservations().last().and_then(|it| it.principal.clone());
    let all = |resources: &[Resource], action, object: &dyn Fn(&Entry) -> Option<String>| {
        // What is no valid resource is refused later, with its reason.
        let mut entries = resources.iter().filter_map(read);
        entries.all(|entry| rights.allow(action, object(&entry).as_deref()))
    };
    // The resized volume is copied from the request, so it must name the true creator.
    let may_resize = |volume: &Resource| {
        let is_true = |it: Entry| creator(&it) == it.persistence().and_then(|it| it.principal.clone());
        // Shrinking the volume of a service can make it fail, so it needs the right to destroy it.
        let is_permitted = |it: Entry| {
            creator(&it).as_deref() != Some(SERVICES) || rights.allow(Action::DestroyVolume, Some(SERVICES))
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
    api::resources::upgrade(&mut resource).ok()?;
    Entry::try_from(&resource).ok()
}

/// The users that a task and its executor run as. The default executor has no command, and runs as the framework's user.
/// An agent takes an empty name for its own user, so that counts as root.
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
    use api::v1::CommandInfo;

    use super::*;

    #[test]
    fn the_user_of_an_executor_counts_beside_that_of_its_task() {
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
