//! Derives the app or job that a task belongs to from the task ID, which outlives the scheduler's records.

use mesos_auth::directory::Directory;
use mesos_auth::directory::teams::SCHEDULERS;

use crate::cluster::tasks::TaskRecord;

/// The length of the timestamp that a run ID starts with.
const TIMESTAMP_DIGITS: usize = 14;

/// Returns the app or pod `/shop/web` for Marathon's task ID `shop_web.instance-<uuid>._app.1`.
pub(super) fn app_of(task_id: &str) -> Option<String> {
    let (path, rest) = task_id.split_once(".instance-")?;
    uuid::Uuid::try_parse(rest.split('.').next()?).ok()?;
    Some(format!("/{}", path.replace('_', "/")))
}

/// Returns the job `mail` for the task ID `mail_20160715130259A34HX.1`. The ID has special characters
/// replaced, so the job's exact name is the task's name.
pub(super) fn job_of<'a>(task_id: &str, task_name: &'a str) -> Option<&'a str> {
    let (job, rest) = task_id.rsplit_once('_')?;
    let (run, attempt) = rest.split_once('.')?;
    let is_run = run.get(..TIMESTAMP_DIGITS)?.parse::<u64>().is_ok() && attempt.parse::<u32>().is_ok();
    let replaced =
        task_name.chars().map(|c| if c.is_ascii_alphanumeric() || "-.".contains(c) { c } else { '_' });
    (is_run && replaced.eq(job.chars())).then_some(task_name)
}

/// Returns whether a team's task has the ID of an app or job outside that team. Any framework can choose such an ID.
/// `principal` is that of the task's framework.
pub(super) fn is_forged(task: &TaskRecord, principal: &str, directory: Option<&Directory>) -> bool {
    let Some(directory) = directory.filter(|_| !SCHEDULERS.contains(&principal)) else { return false };
    let team = task.resources().allocation_role().and_then(|role| directory.team_of_role(role));
    let id = task.task_id.as_str();
    team.is_some_and(|(team, _)| {
        app_of(id).is_some_and(|app| !app.starts_with(&format!("/{team}/")))
            || job_of(id, &task.brief().name).is_some_and(|job| !job.starts_with(&format!("{team}.")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ids_of_the_schedulers_have_an_owner() {
        let instance = "shop_web.v2.instance-1f3c9ab2-77de-4d61-9e0f-000000000000._app.1";
        assert_eq!(app_of(instance).as_deref(), Some("/shop/web.v2"));
        assert_eq!(app_of("web.instance-7"), None);
        assert_eq!(job_of("my_mail_20160715130259A34HX.1", "my mail"), Some("my mail"));
        assert_eq!(job_of("mail_20160715130259A34HX.1", "other"), None);
        assert_eq!(job_of("mail_7.1", "mail"), None);
        assert_eq!(job_of(instance, "web.v2.shop"), None);
    }
}
