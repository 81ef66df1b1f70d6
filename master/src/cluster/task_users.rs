//! Assigns users to the tasks of a managed cluster, so that an agent never falls back to a user that the master has not
//! authorized.

use mesos_api::v1::{ExecutorInfo, FrameworkId, Label, TaskInfo, executor_info};
use mesos_auth::admission::{TEAM_LABEL, default_user};

use crate::cluster::Cluster;
use crate::cluster::frameworks::Framework;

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
            assign(default_user(&directory, role, &framework.info), tasks, executor);
        }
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

fn assign(user: &str, tasks: &mut [TaskInfo], executor: Option<&mut ExecutorInfo>) {
    // As on an agent, the tasks of a group inherit their executor's user.
    let named = executor.as_ref().and_then(|it| it.command.as_ref()?.user.clone());
    for command in tasks.iter_mut().filter_map(|task| task.command.as_mut()) {
        command.user.get_or_insert_with(|| named.as_deref().unwrap_or(user).to_owned());
    }
    // The tasks' sandboxes are inside the default executor's, which only its own user can enter.
    let of_first_task = tasks.first().and_then(|task| task.command.as_ref()?.user.clone());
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
    fn every_command_of_a_group_gets_a_user() {
        let command =
            |user: Option<&str>| Some(CommandInfo { user: user.map(Into::into), ..Default::default() });
        let mut tasks =
            [Some("db"), None].map(|user| TaskInfo { command: command(user), ..Default::default() });
        let mut executor =
            ExecutorInfo { r#type: Some(executor_info::Type::Default.into()), ..Default::default() };
        assign("web", &mut tasks, Some(&mut executor));
        assert_eq!(tasks.map(|task| task.command), [command(Some("db")), command(Some("web"))]);
        assert_eq!(executor.command, command(Some("db")));
    }
}
