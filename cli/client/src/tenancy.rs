//! The default role and user of the tasks that a command launches. In a managed cluster, they follow from the account's
//! default team.

use clap::Args;
use mesos_auth::directory::teams::TeamRow;
use mesos_detector::Masters;

use crate::client::Client;
use crate::error::CommandError;
use crate::{http, poll};

#[derive(Args, Debug, Clone)]
pub struct TenancyFlags {
    /// Role to allocate the resources to. Defaults to your team (`mesos admin teams use`), and otherwise to `*`.
    #[arg(long = "role")]
    role: Option<String>,
    /// Unix user to run as. Defaults to the team's user, outside teams to the image's user or `nobody`, and to your own
    /// user in a cluster that `mesos init` did not create.
    #[arg(long = "user")]
    pub user: Option<String>,
}

/// The role and user of a command's tasks.
#[derive(Debug, PartialEq, Eq)]
pub struct Tenancy {
    pub role: String,
    /// `None` leaves the choice to the master.
    pub user: Option<String>,
}

impl TenancyFlags {
    /// Fills in the defaults. `masters` is `None` for a temporary cluster.
    pub fn resolve(&self, masters: Option<&Masters>) -> anyhow::Result<Tenancy> {
        let client = masters.filter(|_| is_signed_in()).map(Client::of).transpose()?;
        let teams = client.as_ref().map(wait_for_teams).transpose()?.flatten();
        let role = match (&self.role, &client) {
            (Some(role), _) => Some(role.clone()),
            (None, Some(client)) => default_team(client)?,
            (None, None) => None,
        };
        let role = role.unwrap_or_else(|| "*".to_owned());
        let owns_role = |team: &TeamRow| role.split('/').next() == Some(team.name.as_str());
        // The master would take the user of this process, who need not exist on the agents.
        let is_outside_teams = teams.is_some_and(|teams| !teams.iter().any(owns_role));
        let user = self.user.clone().or_else(|| is_outside_teams.then(|| "nobody".to_owned()));
        Ok(Tenancy { role, user })
    }

    /// Returns the role of a batch job. An empty role leaves the choice to the queue.
    pub(crate) fn role_of_job(&self) -> String {
        self.role.clone().unwrap_or_default()
    }
}

/// Returns whether this process uses TLS without a certificate, as after `mesos login`.
pub(crate) fn is_signed_in() -> bool {
    http::tls().is_some_and(|tls| tls.identity.is_none())
}

/// Returns the account's default team, or `None` if its work goes outside teams.
pub(crate) fn default_team(client: &Client) -> anyhow::Result<Option<String>> {
    Ok(if is_signed_in() { if_managed(client.get_json("/team"))?.flatten() } else { None })
}

/// Returns the teams that the account sees, or `None` if the cluster is not managed.
pub(crate) fn teams(client: &Client) -> anyhow::Result<Option<Vec<TeamRow>>> {
    if_managed(client.get_json("/teams"))
}

fn if_managed<T>(response: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
    response.map(Some).or_else(|error| match error.downcast_ref() {
        Some(CommandError::NotFound(_) | CommandError::Conflict(_)) => Ok(None),
        _ => Err(error),
    })
}

fn wait_for_teams(client: &Client) -> anyhow::Result<Option<Vec<TeamRow>>> {
    let notice =
        |error: &anyhow::Error| crate::queue::is_unavailable(error).then(|| format!("waiting: {error}"));
    poll::retry(poll::OUTAGE_TIMEOUT, notice, || teams(client))
}
