//! Derives the service that a task belongs to from the task ID, which outlives the scheduler's records.

use mesos_auth::directory::Directory;
use mesos_auth::directory::teams::SCHEDULERS;

use crate::TaskRecord;

/// Returns the service `/shop/web` for Marathon's task ID `shop_web.instance-<uuid>._app.1`.
pub(crate) fn service_of(task_id: &str) -> Option<String> {
    let (path, rest) = task_id.split_once(".instance-")?;
    uuid::Uuid::try_parse(rest.split('.').next()?).ok()?;
    Some(format!("/{}", path.replace('_', "/")))
}

/// Returns whether a team's task has the ID of a service outside that team. Any framework can choose such an ID.
/// `principal` is that of the task's framework.
pub(crate) fn is_forged(task: &TaskRecord, principal: &str, directory: Option<&Directory>) -> bool {
    let Some(directory) = directory.filter(|_| !SCHEDULERS.contains(&principal)) else { return false };
    let team = task.resources().allocation_role().and_then(|role| directory.team_of_role(role));
    let id = task.task_id.as_str();
    team.is_some_and(|(team, _)| {
        service_of(id).is_some_and(|service| !service.starts_with(&format!("/{team}/")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ids_of_the_schedulers_have_an_owner() {
        let instance = "shop_web.v2.instance-1f3c9ab2-77de-4d61-9e0f-000000000000._app.1";
        assert_eq!(service_of(instance).as_deref(), Some("/shop/web.v2"));
        assert_eq!(service_of("web.instance-7"), None);
    }
}
