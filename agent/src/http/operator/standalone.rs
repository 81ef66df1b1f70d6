//! Admits the calls of a client that has a grant for a team's standalone containers.

use libprocess::quoted;
use mesos_api::v1::agent::{Call, call};
use mesos_auth::admission::{Needs, Nesting, Refusal, admit_to_team};
use mesos_auth::directory::teams::Team;

use crate::http::permissions::containers_in;

/// Why a call is outside the grant.
#[derive(Debug, thiserror::Error)]
pub(super) enum StandaloneError {
    #[error("This token allows only LAUNCH_CONTAINER, WAIT_CONTAINER, KILL_CONTAINER and REMOVE_CONTAINER")]
    OtherCall,
    #[error("The container ID must start with `{0}_`, and have no parent")]
    OtherContainer(String),
    #[error("This agent cannot run a team's container: that requires root and --switch_user")]
    CannotSwitchUser,
    #[error("A team's standalone container can request only cpus and mem, not `{}`", quoted(.0))]
    Resource(String),
    #[error("A team's standalone container cannot use secrets; launch a task instead")]
    Secret,
    #[error(transparent)]
    NotAdmitted(#[from] Refusal),
}

/// Checks `call` against the users and privileges of the team `name`, and fills in the default user.
pub(super) fn admit(
    call: &mut Call,
    name: &str,
    team: &Team,
    switches_user: bool,
) -> Result<(), StandaloneError> {
    use call::Type::{KillContainer, LaunchContainer, RemoveContainer, WaitContainer};
    if !matches!(call.r#type(), LaunchContainer | WaitContainer | KillContainer | RemoveContainer) {
        return Err(StandaloneError::OtherCall);
    }
    // Neither a team's name nor the ID of an executor's container has an underscore.
    let prefix = format!("{name}_");
    if containers_in(call).any(|id| id.parent.is_some() || !id.value.starts_with(&prefix)) {
        return Err(StandaloneError::OtherContainer(name.to_owned()));
    }
    let Some(launch) = &mut call.launch_container else { return Ok(()) };
    if !switches_user {
        return Err(StandaloneError::CannotSwitchUser);
    }
    // Disks, ports and GPUs may be allocated to the tasks of other teams.
    if let Some(other) =
        launch.resources.iter().find(|it| it.name != "cpus" && it.name != "mem" || it.disk.is_some())
    {
        return Err(StandaloneError::Resource(other.name.to_string()));
    }
    // Only the master can authorize a reference to a secret.
    if has_secret(launch) {
        return Err(StandaloneError::Secret);
    }
    let command = launch.command.get_or_insert_default();
    command.user.get_or_insert_with(|| team.users.first().cloned().unwrap_or_default());
    let mut needs = Needs::default();
    needs.add(launch.command.as_ref(), launch.container.as_ref(), Nesting::TopLevel);
    Ok(admit_to_team(name, team, &needs)?)
}

fn has_secret(launch: &call::LaunchContainer) -> bool {
    let mut variables = launch.command.iter().flat_map(|it| &it.environment).flat_map(|it| &it.variables);
    let volumes = || launch.container.iter().flat_map(|it| &it.volumes);
    let root = launch.container.iter().flat_map(|it| &it.mesos).flat_map(|it| &it.image);
    let images = root.chain(volumes().flat_map(|it| &it.image));
    variables.any(|it| it.secret.is_some())
        || volumes().flat_map(|it| &it.source).any(|it| it.secret.is_some())
        || images.flat_map(|it| &it.docker).any(|it| it.config.is_some())
}
