//! Who may see and run a service or a job. The rules are the master's rules for its tasks: teams match the role, and ACL
//! files match the user.

use std::borrow::Cow;
use std::sync::LazyLock;

use libprocess::quoted;
use mesos_auth::admission::Refusal;
use mesos_auth::directory::secrets::SecretError;
use mesos_auth::directory::teams::Level;
use mesos_auth::{Action, Permissions};

static SCHEDULER_USER: LazyLock<String> = LazyLock::new(mesos_driver::user);

/// Why a client is not authorized.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum Denied {
    #[error("not authorized to view this framework")]
    Framework,
    #[error(
        "not authorized: this needs the level `{0}` in a team; see `mesos admin teams set-member --help`"
    )]
    NoTeam(Level),
    #[error("not authorized outside your teams; the ID must start with `{}`", .prefixes.join("` or `"))]
    OtherTeam { prefixes: Vec<String> },
    #[error("not authorized to run tasks as the user '{}'", quoted(.0))]
    User(String),
    #[error(transparent)]
    Admission(#[from] Refusal),
    #[error(transparent)]
    Secret(#[from] SecretError),
}

impl Denied {
    /// Returns the HTTP status. A misspelled secret makes a spec invalid, not unauthorized.
    pub fn status(&self) -> u16 {
        match self {
            Denied::Secret(SecretError::InvalidName(_) | SecretError::NotFound(_)) => 422,
            _ => 403,
        }
    }

    /// Returns the refusal of a change outside the client's teams, or `None` if the cluster has no directory. It does not
    /// name the workload, which may be hidden. `prefix` maps a team to the start of its IDs.
    pub fn outside_teams(permissions: &Permissions, prefix: fn(&str) -> String) -> Option<Denied> {
        let directory = permissions.directory()?;
        let own = directory.teams.keys().filter(|team| permissions.has_level(team, Level::Member));
        let prefixes: Vec<_> = own.map(|team| prefix(team)).collect();
        Some(if prefixes.is_empty() { Denied::NoTeam(Level::Member) } else { Denied::OtherTeam { prefixes } })
    }
}

/// Returns whether `name` is a team.
pub fn is_team(permissions: &Permissions, name: &str) -> bool {
    permissions.directory().is_some_and(|directory| directory.teams.contains_key(name))
}

/// Returns whether the cluster has teams, and the client is not one of its admins.
pub fn is_tenant(permissions: &Permissions) -> bool {
    permissions.directory().is_some() && !permissions.is_administrator()
}

/// Checks that the client may use a scheduler's API at all.
///
/// # Errors
///
/// `NoTeam` in a cluster with teams, where the framework is shared, and `Framework` elsewhere.
pub fn check_api(permissions: &Permissions) -> Result<(), Denied> {
    if permissions.directory().is_some() {
        let may_read = permissions.allow_some(Action::ViewTask) || may_read_metrics(permissions);
        return may_read.then_some(()).ok_or(Denied::NoTeam(Level::Viewer));
    }
    permissions
        .allow(Action::ViewFramework, Some(SCHEDULER_USER.as_str()))
        .then_some(())
        .ok_or(Denied::Framework)
}

/// Returns whether the client may read counts that include all workloads.
pub fn may_read_metrics(permissions: &Permissions) -> bool {
    permissions.allow(Action::GetEndpoint, Some("/metrics/snapshot"))
}

/// Returns the user that a task runs as.
fn effective_user<'a>(permissions: &Permissions, role: &str, user: Option<&'a str>) -> Cow<'a, str> {
    let default = || match permissions.directory() {
        Some(directory) => {
            let of_team = directory.team_of_role(role).and_then(|(_, team)| team.users.first());
            of_team.map_or(Cow::Borrowed("nobody"), |user| Cow::Owned(user.clone()))
        }
        None => Cow::Borrowed(SCHEDULER_USER.as_str()),
    };
    user.map_or_else(default, Cow::Borrowed)
}

/// Returns whether the client may see a workload whose spec has this role and user.
pub fn may_view(permissions: &Permissions, role: Option<&str>, user: Option<&str>) -> bool {
    let role = role.unwrap_or("*");
    permissions.allow_owned(Action::ViewTask, Some(&*effective_user(permissions, role, user)), Some(role))
}

/// Checks that the client may run a workload whose spec has this role and user.
///
/// # Errors
///
/// `User`, also if only the role is not the client's.
pub fn check_run(permissions: &Permissions, role: Option<&str>, user: Option<&str>) -> Result<(), Denied> {
    let role = role.unwrap_or("*");
    let user = effective_user(permissions, role, user);
    let is_allowed = permissions.allow_owned(Action::RunTask, Some(&*user), Some(role));
    is_allowed.then_some(()).ok_or_else(|| Denied::User(user.into_owned()))
}
