//! Assigns users to the tasks of a managed cluster, so that an agent never falls back to a user that the master has not
//! authorized.

use mesos_api::v1::{ExecutorInfo, FrameworkId, Label, TaskInfo, executor_info};
use mesos_auth::admission::{
    IMAGE_USER, NOBODY, TEAM_LABEL, default_user, has_image, map_image_users, trusts_image_users,
};

use crate::cluster::Cluster;
use crate::cluster::records::framework::Framework;

/// Replaces `nobody` in a group that also has images with their own users. Root in an image can leave setuid programs in
/// the group's sandbox, which other processes of `nobody` on the host could run. No team is allocated this UID.
const MIXED_GROUP_USER: &str = "1900000000";

impl Cluster {
    /// Sets the user of every command that names none. `executor` is the executor of a task group.
    pub(super) fn assign_users(
        &self,
        framework_id: &FrameworkId,
        role: &str,
        tasks: &mut [TaskInfo],
        executor: Option<&mut ExecutorInfo>,
    ) {
        let Some(framework) = self.frameworks.get(framework_id) else { return };
        if let Some(directory) = self.permissions_of(&framework.info).directory() {
            if directory.team_of_role(role).is_some() {
                tasks.iter_mut().for_each(map_image_users);
            }
            let trusts_images = self.trusts_images(framework, role, tasks);
            assign(default_user(&directory, role, &framework.info), trusts_images, tasks, executor);
        }
    }

    /// Returns whether `tasks` have images, and the images may define their users.
    pub(super) fn trusts_images(&self, framework: &Framework, role: &str, tasks: &[TaskInfo]) -> bool {
        let of_executors = tasks.iter().filter_map(|task| task.executor.as_ref()).map(|it| &it.container);
        tasks.iter().map(|task| &task.container).chain(of_executors).any(|it| has_image(it.as_ref()))
            && self.config.root_submissions
            && trusts_image_users(&self.permissions_of(&framework.info), role, &framework.info)
    }

    /// Returns the number of the team that owns `role`.
    pub(super) fn team_number(&self, role: &str) -> Option<u32> {
        Some(self.directory()?.team_of_role(role)?.1.number)
    }

    /// Sets the [`TEAM_LABEL`] of a task in `role`, replacing any value from its framework.
    pub(super) fn label_team(&self, framework: &Framework, role: &str, task: &mut TaskInfo) {
        let Some(directory) = self.permissions_of(&framework.info).directory() else { return };
        if let Some((team, _)) = directory.team_of_role(role) {
            let labels = &mut task.labels.get_or_insert_default().labels;
            labels.retain(|label| label.key != TEAM_LABEL);
            labels.push(Label { key: TEAM_LABEL.to_owned(), value: Some(team.clone()) });
        }
    }
}

fn assign(user: &str, trusts_images: bool, tasks: &mut [TaskInfo], executor: Option<&mut ExecutorInfo>) {
    // As on an agent, the tasks of a group inherit their executor's user.
    let named = executor.as_ref().and_then(|it| it.command.as_ref()?.user.clone());
    let has_own_users = |task: &TaskInfo| trusts_images && has_image(task.container.as_ref());
    let is_exposed = user == NOBODY && executor.is_some() && tasks.iter().any(has_own_users);
    let user = if is_exposed { MIXED_GROUP_USER } else { user };
    for task in tasks.iter_mut() {
        let default = if has_own_users(task) { IMAGE_USER } else { user };
        if let Some(command) = &mut task.command {
            command.user.get_or_insert_with(|| named.as_deref().unwrap_or(default).to_owned());
        }
    }
    // The tasks' sandboxes are inside the default executor's, which only its own user can enter.
    // A task with an image has its sandbox mounted, and its user need not exist on the host.
    let on_host = tasks.iter().find(|task| !has_own_users(task));
    let of_first_task = on_host.and_then(|task| task.command.as_ref()?.user.clone());
    for executor in tasks.iter_mut().filter_map(|task| task.executor.as_mut()).chain(executor) {
        if executor.r#type() == executor_info::Type::Default {
            let command = executor.command.get_or_insert_default();
            command.user = command.user.take().or_else(|| of_first_task.clone());
        }
        if let Some(command) = &mut executor.command {
            command.user.get_or_insert_with(|| user.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use mesos_api::v1::CommandInfo;

    use super::*;

    #[test]
    fn only_a_trusted_image_keeps_its_own_user() {
        let container = br#"{"type":"MESOS","mesos":{"image":{"type":"DOCKER","docker":{"name":"nginx"}}}}"#;
        for (user, trusts_images, expected) in [
            ("web", true, [IMAGE_USER, "web"]),
            (NOBODY, false, [NOBODY, NOBODY]),
            (NOBODY, true, [IMAGE_USER, MIXED_GROUP_USER]),
        ] {
            let mut tasks = [Some(mesos_api::json::from_slice(container).unwrap()), None].map(|container| {
                TaskInfo { container, command: Some(CommandInfo::default()), ..Default::default() }
            });
            let mut executor =
                ExecutorInfo { r#type: Some(executor_info::Type::Default.into()), ..Default::default() };
            assign(user, trusts_images, &mut tasks, Some(&mut executor));
            assert_eq!(tasks.map(|task| task.command.unwrap().user.unwrap()), expected);
            assert_eq!(executor.command.unwrap().user(), expected[1]);
        }
    }

    #[test]
    fn every_command_of_a_group_gets_a_user() {
        let command =
            |user: Option<&str>| Some(CommandInfo { user: user.map(Into::into), ..Default::default() });
        let mut tasks =
            [Some("db"), None].map(|user| TaskInfo { command: command(user), ..Default::default() });
        let mut executor =
            ExecutorInfo { r#type: Some(executor_info::Type::Default.into()), ..Default::default() };
        assign("web", false, &mut tasks, Some(&mut executor));
        assert_eq!(tasks.map(|task| task.command), [command(Some("db")), command(Some("web"))]);
        assert_eq!(executor.command, command(Some("db")));
    }
}
