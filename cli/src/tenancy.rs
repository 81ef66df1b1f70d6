//! The default role and user of the tasks that a command launches. In a managed cluster, they follow from the account's
//! teams.

use std::time::Duration;

use clap::Args;
use mesos_auth::directory::teams::{Level, TeamRow};
use mesos_detector::Masters;

use crate::client::Client;
use crate::error::CommandError;
use crate::http;

/// How long to wait for a master. The same as a framework's timeout for its first registration.
const MASTER_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Args, Debug, Clone)]
pub(crate) struct TenancyFlags {
    /// Role to allocate the resources to. Defaults to your team if you have one, and otherwise to `*`.
    #[arg(long = "role")]
    role: Option<String>,
    /// Unix user to run as. Defaults to the team's user, outside teams to the image's user or `nobody`, and to your own
    /// user in a cluster that `mesos init` did not create.
    #[arg(long = "user")]
    pub(crate) user: Option<String>,
}

/// The role and user of a command's tasks.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Tenancy {
    pub(crate) role: String,
    /// `None` leaves the choice to the master.
    pub(crate) user: Option<String>,
}

impl TenancyFlags {
    /// Fills in the defaults. `masters` is `None` for a temporary cluster.
    pub(crate) fn resolve(&self, masters: Option<&Masters>) -> anyhow::Result<Tenancy> {
        let teams = match masters {
            Some(masters) if is_signed_in() => wait_for_teams(&Client::of(masters)?)?,
            _ => None,
        };
        Ok(self.choose(teams.as_deref())?)
    }

    /// Returns the role of a batch job. An empty role selects the role of the enclosing job.
    pub(crate) fn role_of_job(&self, client: &Client) -> anyhow::Result<String> {
        if client.queue().has_job_token() {
            return Ok(self.role.clone().unwrap_or_default());
        }
        let teams = if is_signed_in() { wait_for_teams(client)? } else { None };
        Ok(self.choose(teams.as_deref())?.role)
    }

    fn choose(&self, teams: Option<&[TeamRow]>) -> Result<Tenancy, CommandError> {
        let role = match (&self.role, &memberships(teams.unwrap_or_default())[..]) {
            (Some(role), _) => role.clone(),
            (None, []) => "*".to_owned(),
            (None, [team]) => (*team).to_owned(),
            (None, several) => {
                let why = format!("you are in several teams; pass --role={}", several.join(" or --role="));
                return Err(CommandError::Usage(why));
            }
        };
        let owns_role = |team: &TeamRow| role.split('/').next() == Some(team.name.as_str());
        // The master would take the user of this process, who need not exist on the agents.
        let is_outside_teams = teams.is_some_and(|teams| !teams.iter().any(owns_role));
        let user = self.user.clone().or_else(|| is_outside_teams.then(|| "nobody".to_owned()));
        Ok(Tenancy { role, user })
    }
}

/// Returns whether this process uses TLS without a certificate, as after `mesos login`.
pub(crate) fn is_signed_in() -> bool {
    http::tls().is_some_and(|tls| tls.identity.is_none())
}

/// Returns the account's team, if it may run tasks in exactly one.
pub(crate) fn only_team(client: &Client) -> anyhow::Result<Option<String>> {
    let teams = if is_signed_in() { teams(client)?.unwrap_or_default() } else { Vec::new() };
    let own = memberships(&teams);
    Ok((own.len() == 1).then(|| own[0].to_owned()))
}

fn memberships(teams: &[TeamRow]) -> Vec<&str> {
    teams.iter().filter(|team| team.level >= Some(Level::Member)).map(|team| team.name.as_str()).collect()
}

/// Returns the teams that the account sees, or `None` if the cluster is not managed.
pub(crate) fn teams(client: &Client) -> anyhow::Result<Option<Vec<TeamRow>>> {
    client.get_json("/teams").map(Some).or_else(|error| match error.downcast_ref() {
        Some(CommandError::NotFound(_) | CommandError::Conflict(_)) => Ok(None),
        _ => Err(error),
    })
}

#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
fn wait_for_teams(client: &Client) -> anyhow::Result<Option<Vec<TeamRow>>> {
    let (started, mut has_reported) = (std::time::Instant::now(), false);
    loop {
        match teams(client) {
            Err(error)
                if matches!(error.downcast_ref(), Some(CommandError::NoAnswer(_)))
                    && started.elapsed() < MASTER_TIMEOUT =>
            {
                if !std::mem::replace(&mut has_reported, true) {
                    eprintln!("waiting: {error}");
                }
                std::thread::sleep(RETRY_INTERVAL);
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn team(name: &str, level: Option<Level>) -> TeamRow {
        TeamRow {
            name: name.to_owned(),
            level,
            members: [].into(),
            users: Vec::new(),
            privileges: Vec::new(),
        }
    }

    #[test]
    fn the_role_defaults_to_the_only_team_of_a_member() {
        let tenancy =
            |role: &str, user: Option<&str>| Tenancy { role: role.to_owned(), user: user.map(str::to_owned) };
        let flags = TenancyFlags { role: None, user: None };
        let teams = [
            team("bank", None),
            team("ml", Some(Level::Viewer)),
            team("eng", Some(Level::Member)),
            team("ops", Some(Level::Admin)),
        ];
        assert_eq!(flags.choose(None).unwrap(), tenancy("*", None));
        assert_eq!(flags.choose(Some(&teams[..1])).unwrap(), tenancy("*", Some("nobody")));
        assert_eq!(flags.choose(Some(&teams[..3])).unwrap(), tenancy("eng", None));
        assert!(matches!(flags.choose(Some(&teams)), Err(CommandError::Usage(_))));
        let flags = TenancyFlags { role: Some("ops/ci".to_owned()), user: None };
        assert_eq!(flags.choose(Some(&teams)).unwrap(), tenancy("ops/ci", None));
    }
}
