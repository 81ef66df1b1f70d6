//! `mesos admin teams`: manages teams, their members and their privileges.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use mesos_auth::directory::teams::{Level, TeamChange, TeamError, TeamRow, check_name};

use crate::change::ChangeFlags;
use crate::client::{Client, ClusterFlags};
use crate::error::CommandError;
use crate::lists::{List, ListFlags, OutputFlags, column, lines_of};
use crate::output::{outln, print};

static TEAMS: List<TeamRow> = List {
    columns: &[
        column("TEAM", |team| team.name.clone()),
        column("DEFAULT", |team| if team.is_default { "*" } else { "" }.to_owned()),
        column("MEMBERS", |team| team.members.len().to_string()),
        column("USERS", |team| joined(&team.users)),
        column("PRIVILEGES", |team| joined(&team.privileges)),
    ],
    ..List::of("teams", &["name"])
};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos admin teams                                your teams; a cluster admin sees all
  mesos admin teams add eng                        it owns the stacks /eng/…, and its members' jobs
  mesos admin teams set-member eng alice
  mesos admin teams use eng                        as alice: my services and jobs go to eng
  mesos admin teams set-member eng bob --level=viewer
  mesos admin teams allow eng host-path=/data      let the team's tasks mount /data
  mesos admin teams allow eng user=postgres        let the team's tasks run as postgres")]
pub(crate) struct TeamsFlags {
    #[command(subcommand)]
    command: Option<TeamsCommand>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum TeamsCommand {
    /// Show a team's members, Unix users and privileges.
    Show {
        team: String,
        #[command(flatten)]
        form: OutputFlags,
        #[command(flatten)]
        cluster: ClusterFlags,
    },
    /// Choose the team that gets your services, stacks and jobs if a command names none. Nobody else can change it.
    Use {
        #[arg(required_unless_present = "none")]
        team: Option<String>,
        /// Choose no team. A cluster admin then works outside teams.
        #[arg(long = "none", conflicts_with = "team")]
        none: bool,
        #[command(flatten)]
        cluster: ClusterFlags,
    },
    /// Create a team.
    Add {
        team: String,
        /// Unix user or UID for the team's tasks. Repeat it for more users; the first is the default. Without it,
        /// the team gets a UID that needs no account on the agents.
        #[arg(long = "user", value_name = "USER")]
        users: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Remove a team that has no workloads, volumes or secrets.
    Remove {
        team: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Add an account to a team, or change its level.
    SetMember {
        team: String,
        account: String,
        /// What the account may do in the team.
        #[arg(long = "level", value_enum, default_value = "member")]
        level: Level,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Remove an account from a team.
    RemoveMember {
        team: String,
        account: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Grant a privilege, or another Unix user, to a team's tasks.
    Allow {
        team: String,
        /// For example host-path=/data or user=postgres. The error of a refused task names what it needs.
        privilege: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Revoke a privilege or a Unix user. Running tasks keep it.
    Disallow {
        team: String,
        privilege: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
}

/// Selects the agents that may run tasks, but get no orders.
const ABSENT: &str = "state:disconnected,unreachable,recovering";

/// Tells an admin who has taken away an account's access which work ends with it, and which stays.
pub(super) fn mention_workloads(client: &Client, ending: &str) {
    eprintln!(
        "note: {ending} are being stopped, on each machine once the master reaches it. Services belong to the team, and keep running with its current secrets"
    );
    // The change is made, and may have ended the access of this very client.
    let absent = client.rows::<serde_json::Value>("agents", ABSENT).unwrap_or_default();
    if !absent.is_empty() {
        let agents = crate::output::counted(absent.len() as f64, "agent");
        eprintln!(
            "warning: on {agents} that the master cannot reach, they run until it can. To end them now, power off the machines of `mesos agents {ABSENT}`"
        );
    }
}

pub(crate) fn run(flags: TeamsFlags) -> anyhow::Result<ExitCode> {
    let Some(command) = flags.command else {
        return flags.list.print(&TEAMS, teams).map(|()| ExitCode::SUCCESS);
    };
    match command {
        TeamsCommand::Show { team, form, cluster } => show(find(&cluster.client()?, &team)?, &form),
        TeamsCommand::Use { team, cluster, .. } => {
            cluster.client()?.request("POST", "/team", &team)?;
            match team {
                Some(team) => outln!("Your work goes to team {team}."),
                None => outln!("You have no default team."),
            }
        }
        TeamsCommand::Add { team, users, flags } => {
            apply(&team, &TeamChange::Add { users }, &flags, "will be created")?;
            let user = find(&flags.client()?, &team)?.users.into_iter().next().unwrap_or_default();
            outln!("Created team {team}. Its tasks run as user {user}.");
        }
        TeamsCommand::Remove { team, flags } => {
            apply(&team, &TeamChange::Remove, &flags, "will be removed")?;
            outln!("Removed team {team}.");
        }
        TeamsCommand::SetMember { team, account, level, flags } => {
            let change = TeamChange::SetMember { account: account.clone(), level };
            apply(&team, &change, &flags, &format!("will have {account} as {level}"))?;
            outln!("Team {team} has {account} as {level}.");
            if level == Level::Viewer {
                mention_workloads(
                    &flags.client()?,
                    &format!("any jobs, one-off commands and frameworks of {account} in this team"),
                );
            }
        }
        TeamsCommand::RemoveMember { team, account, flags } => {
            let change = TeamChange::RemoveMember { account: account.clone() };
            apply(&team, &change, &flags, &format!("will lose {account}"))?;
            outln!("Removed {account} from team {team}.");
            mention_workloads(
                &flags.client()?,
                &format!("the jobs, one-off commands and frameworks of {account} in this team"),
            );
        }
        TeamsCommand::Allow { team, privilege, flags } => {
            let change = TeamChange::Allow { privilege: privilege.clone() };
            apply(&team, &change, &flags, &format!("will be allowed {privilege}"))?;
            outln!("Team {team} is allowed {privilege}.");
        }
        TeamsCommand::Disallow { team, privilege, flags } => {
            let change = TeamChange::Disallow { privilege: privilege.clone() };
            apply(&team, &change, &flags, &format!("will lose {privilege}"))?;
            outln!(
                "Team {team} is no longer allowed {privilege}. Running tasks keep it until they are restarted."
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Asks for confirmation if necessary, and sends the change. `plan` continues the sentence "Team NAME …".
fn apply(team: &str, change: &TeamChange, flags: &ChangeFlags, plan: &str) -> anyhow::Result<()> {
    check_name(team).map_err(|error| CommandError::Usage(error.to_string()))?;
    let (client, asks) = (flags.client()?, *change == TeamChange::Remove || change.grants_root());
    if flags.dry_run {
        client.request("POST", &format!("/teams/{team}?dry_run"), change)?;
    }
    let consequence = match change.grants_root() {
        true => {
            ". Its members can then become root on every machine, and read the cluster's keys and all teams' data"
        }
        false => "",
    };
    flags.confirm(&format!("Team {team} {plan}{consequence}"), asks)?;
    client.request("POST", &format!("/teams/{team}"), change).map(drop)
}

fn teams(client: &Client) -> anyhow::Result<Vec<TeamRow>> {
    client.get_json("/teams")
}

fn find(client: &Client, name: &str) -> anyhow::Result<TeamRow> {
    let team = teams(client)?.into_iter().find(|team| team.name == name);
    team.ok_or_else(|| CommandError::NotFound(TeamError::Unknown(name.to_owned()).to_string()).into())
}

fn show(team: TeamRow, form: &OutputFlags) {
    if form.output().is_some() {
        print(&lines_of(&TEAMS, &[team], form));
        return;
    }
    let members: Vec<_> =
        team.members.iter().map(|(account, level)| format!("{account} ({level})")).collect();
    outln!("team        {}", team.name);
    outln!("members     {}", joined(&members));
    outln!("users       {}", joined(&team.users));
    if let Some(ids) = &team.image_ids {
        outln!("image IDs   {}-{}", ids.start(), ids.end());
    }
    outln!("privileges  {}", joined(&team.privileges));
}

fn joined(items: &[String]) -> String {
    if items.is_empty() { "–".to_owned() } else { items.join(", ") }
}
