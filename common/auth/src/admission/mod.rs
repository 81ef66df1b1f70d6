//! The admission check of a managed cluster: which Unix users and host [privileges](Privilege) a workload may have.
//!
//! The master calls [`admit`] for every launch. The built-in schedulers also call it on submission, to fail early. An
//! agent knows no teams, so it limits nested containers to the [`Needs`] that the master admitted for their executor.

mod needs;
#[cfg(test)]
mod tests;

use libprocess::quoted;
use mesos_api::process_options::ProcessOptions;
use mesos_api::v1::{ContainerInfo, FrameworkInfo, TaskInfo, container_info};

pub use self::needs::{Needs, Nesting};
use crate::directory::Directory;
use crate::directory::teams::{SCHEDULERS, Team, is_root};
use crate::privilege::PLAIN_GRACE_PERIOD;
pub use crate::privilege::{InvalidPrivilege, Privilege};
use crate::{Action, Permissions};

/// The label with which the master tells an agent that a task belongs to a team, and thus needs its own user.
pub const TEAM_LABEL: &str = "mesos.team";

/// The default user of tasks outside teams.
pub const NOBODY: &str = "nobody";

/// The `CommandInfo.user` that selects the image's own user, like `docker run --user=""`.
pub const IMAGE_USER: &str = "";

/// Why a workload is not admitted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The workload names a user that its team does not have.
    #[error("team {team} may not run tasks as user `{}`; omit the user, or use one of: {}. {}", quoted(user), allowed.join(", "), user_advice(team, user))]
    User {
        /// The workload's team.
        team: String,
        /// The rejected user.
        user: String,
        /// The team's users.
        allowed: Vec<String>,
    },
    /// The workload needs a privilege that its team does not have.
    #[error("team {team} lacks the privilege `{}`; {}", quoted(&privilege.to_string()), privilege_advice(team, privilege))]
    Privilege {
        /// The workload's team.
        team: String,
        /// The first missing privilege.
        privilege: Privilege,
    },
    /// The workload needs this privilege, and is in no team that could have it.
    #[error("outside a team, the privilege `{}` requires permission to run tasks as root", quoted(&.0.to_string()))]
    NoTeam(Privilege),
}

/// No error recommends a grant that amounts to root.
fn user_advice(team: &str, user: &str) -> String {
    if is_root(authorized_as(user)) {
        return "A service or task with an image can be root in its own user namespace".to_owned();
    }
    format!("A cluster admin can add a user with `mesos admin teams allow {team} user=USER`")
}

fn privilege_advice(team: &str, privilege: &Privilege) -> String {
    if privilege.amounts_to_root() {
        return "a container of the type MESOS runs the same image without it".to_owned();
    }
    if let Privilege::GracePeriod(_) = privilege {
        let plain = mesos_api::duration::format(PLAIN_GRACE_PERIOD);
        return format!(
            "shorten the grace period ({plain} needs no privilege), or ask a cluster admin for `mesos admin teams allow {team} {privilege}`"
        );
    }
    format!("a cluster admin can grant it with `mesos admin teams allow {team} PRIVILEGE`")
}

/// Gives a team's task with an image a user namespace, unless it asks for the host's users. The user that it names is then
/// the image's, so it moves to [`ProcessOptions::image_user`], and all checks of host users see the team's default user.
pub fn map_image_users(task: &mut TaskInfo) {
    if has_image(task.container.as_ref())
        && let Some(command) = &mut task.command
        && let Ok(mut options) = ProcessOptions::of(command)
        && !options.security.host_users
    {
        options.image_user = Some(command.user.take().or(options.image_user).unwrap_or_default());
        options.store_in(command);
    }
}

/// Checks a workload that the principal of `permissions` launches in `role`. Admits everything if the cluster is not
/// managed, or if the principal is a cluster admin. The `run_tasks` ACL applies in addition.
///
/// # Errors
///
/// Returns the first user or privilege that is not allowed.
pub fn admit(permissions: &Permissions, role: &str, needs: &Needs) -> Result<(), Refusal> {
    let Some(directory) = permissions.directory().filter(|_| !permissions.is_administrator()) else {
        return Ok(());
    };
    match (directory.team_of_role(role), needs.privileges.first()) {
        (Some((name, team)), _) => admit_to_team(name, team, needs),
        (None, Some(privilege)) if !permissions.allow_owned(Action::RunTask, Some("root"), Some(role)) => {
            Err(Refusal::NoTeam(privilege.clone()))
        }
        (None, _) => Ok(()),
    }
}

/// Checks a workload against the users and privileges of the team `name`. This applies to a team's services and jobs
/// even if a cluster admin submits them, because members can change them.
///
/// # Errors
///
/// Returns the first user or privilege that the team does not have.
pub fn admit_to_team(name: &str, team: &Team, needs: &Needs) -> Result<(), Refusal> {
    if let Some(user) = needs.users.iter().find(|user| !team.has_user(authorized_as(user))) {
        return Err(Refusal::User { team: name.to_owned(), user: user.clone(), allowed: team.users.clone() });
    }
    // A privilege that only a newer master knows grants nothing.
    let granted = team.privileges.iter().filter_map(|it| it.parse().ok()).collect();
    match needs.missing(&granted) {
        Some(privilege) => Err(Refusal::Privilege { team: name.to_owned(), privilege: privilege.clone() }),
        None => Ok(()),
    }
}

/// Returns the user whose permission a command needs. [`IMAGE_USER`] can be anyone, so it counts as root.
pub fn authorized_as(user: &str) -> &str {
    if user == IMAGE_USER { "root" } else { user }
}

/// Returns whether the Mesos containerizer runs `container` in an image.
pub fn has_image(container: Option<&ContainerInfo>) -> bool {
    let container = container.filter(|it| it.r#type() == container_info::Type::Mesos);
    container.and_then(|it| it.mesos.as_ref()?.image.as_ref()?.docker.as_ref()).is_some()
}

/// Returns whether images may define the host users of a framework's tasks in `role`. That requires the permission to run as
/// root, because an image can map any name to UID 0. In a team, [`map_image_users`] applies instead.
pub fn trusts_image_users(permissions: &Permissions, role: &str, framework: &FrameworkInfo) -> bool {
    let is_allowed = match permissions.directory() {
        Some(directory) => directory.team_of_role(role).is_none(),
        // A built-in scheduler may run as root, but ACLs can limit its clients to certain users.
        None => !(permissions.has_acls() && SCHEDULERS.contains(&framework.principal())),
    };
    is_allowed && permissions.allow_owned(Action::RunTask, Some("root"), Some(role))
}

/// Returns the user of a command in `role` that names none.
///
/// Drivers set `FrameworkInfo.user` to the user that the scheduler happens to run as. That user is therefore ignored
/// if it is root, the user of a built-in scheduler, or not one of the team's users.
pub fn default_user<'a>(directory: &'a Directory, role: &str, framework: &'a FrameworkInfo) -> &'a str {
    let is_ignored =
        matches!(framework.user.as_str(), "" | "root") || SCHEDULERS.contains(&framework.principal());
    let named = (!is_ignored).then_some(&framework.user);
    let user = match directory.team_of_role(role) {
        Some((_, team)) => named.filter(|user| team.users.contains(user)).or(team.users.first()),
        None => named,
    };
    user.map_or(NOBODY, String::as_str)
}
