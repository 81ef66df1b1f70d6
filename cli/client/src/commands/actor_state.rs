//! `mesos actors state`: lists and deletes the state that actors have saved. See [`mesos_api::actors`].

use std::process::ExitCode;

use anyhow::bail;
use clap::{Args, Subcommand};
use mesos_api::actors::{MOVED, NO_TEAM, STATE_SUFFIX, address_entry, claim_entry};
use mesos_api::store::{self, Transaction};
use serde::Serialize;

use crate::change::ChangeFlags;
use crate::client::{Client, percent_encode};
use crate::commands::services::Services;
use crate::error::CommandError;
use crate::lists::{List, ListFlags, column};
use crate::output::{counted, outln};
use crate::tenancy;

const PREFIX: &str = "actors/";

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos actors state                              the states of your teams, and of your account
  mesos actors state remove /eng/counter/shard-0  delete one actor's state
  mesos actors state remove /eng/counter          delete the states of a stack's actors

A name with a leading slash belongs to a team. Any other name is a program that you have run under your own account.")]
pub(crate) struct StateFlags {
    #[command(subcommand)]
    change: Option<StateCommand>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum StateCommand {
    /// Delete the state of an actor, or of all actors of a program.
    Remove {
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        change: ChangeFlags,
    },
}

#[derive(Serialize)]
struct StateRow {
    name: String,
    bytes: usize,
    /// Where the state is now, if it has moved to a team.
    moved_to: Option<String>,
    /// `None` for the account's own.
    #[serde(skip)]
    team: Option<String>,
    /// The name without its team.
    #[serde(skip)]
    path: String,
}

static STATES: List<StateRow> = List {
    columns: &[
        column("NAME", |row| row.name.clone()),
        column("SIZE", |row| match &row.moved_to {
            Some(place) => format!("moved to {place}"),
            None => counted(row.bytes as f64, "byte"),
        }),
    ],
    ..List::of("actors state", &["name"])
};

pub(crate) fn run(flags: StateFlags) -> anyhow::Result<ExitCode> {
    match flags.change {
        None => flags.list.print(&STATES, rows)?,
        Some(StateCommand::Remove { name, change }) => remove(name.trim_end_matches('/'), &change)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn store_path(team: Option<&str>) -> String {
    team.map_or("/store?".to_owned(), |team| format!("/store?team={}&", percent_encode(team)))
}

fn rows(client: &Client) -> anyhow::Result<Vec<StateRow>> {
    let teams = tenancy::teams(client)?.unwrap_or_default();
    let owners = teams.into_iter().map(|team| Some(team.name)).chain([Some(NO_TEAM.to_owned()), None]);
    let mut rows = Vec::new();
    for team in owners {
        let list: store::List =
            match client.get_json(&format!("{}prefix={PREFIX}", store_path(team.as_deref()))) {
                // Only a team's members see its state.
                Err(error) if matches!(error.downcast_ref(), Some(CommandError::NotAllowed(_))) => continue,
                list => list?,
            };
        for (entry_name, entry) in list.entries {
            let Some(path) = entry_name.strip_prefix(PREFIX).and_then(|name| name.strip_suffix(STATE_SUFFIX))
            else {
                continue;
            };
            let name = match team.as_deref() {
                None => path.to_owned(),
                Some(NO_TEAM) => format!("/{path}"),
                Some(team) => format!("/{team}/{path}"),
            };
            let moved_to = entry.value.strip_prefix(MOVED).map(str::to_owned);
            // The value is in Base64.
            let bytes = entry.value.trim_end_matches('=').len() * 3 / 4;
            rows.push(StateRow { name, bytes, moved_to, team: team.clone(), path: path.to_owned() });
        }
    }
    Ok(rows)
}

fn remove(name: &str, change: &ChangeFlags) -> anyhow::Result<()> {
    let client = change.client()?;
    let is_below = |inner: &str, outer: &str| {
        inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let mut states = rows(&client)?;
    states.retain(|state| !name.is_empty() && is_below(&state.name, name));
    if states.is_empty() {
        bail!(CommandError::NotFound(format!(
            "no state `{name}`; `mesos actors state` lists the full names"
        )));
    }
    if name.starts_with('/') {
        let services = Services::of(&client).rows("")?;
        let has_state = |id: &str| states.iter().any(|state| is_below(&state.name, id));
        if let Some(service) =
            services.iter().find(|service| service.instances + service.running > 0 && has_state(&service.id))
        {
            bail!(CommandError::Conflict(format!(
                "{0} still uses its state; first run `mesos stop {0}`",
                service.id
            )));
        }
    }
    let names = Vec::from_iter(states.iter().map(|state| state.name.as_str()));
    change.confirm(&format!("the state of {} will be deleted", names.join(", ")), true)?;
    for StateRow { name: state, team, path, .. } in &states {
        let mut delete = vec![format!("{PREFIX}{path}{STATE_SUFFIX}"), address_entry(path)];
        // If `name` is a whole program, its claim goes too. Otherwise there is no such entry.
        let below_name = &state[name.len()..];
        if let Some(program) = path.strip_suffix(below_name) {
            delete.push(claim_entry(program));
        }
        let transaction = Transaction { delete: delete.into_iter().collect(), ..Transaction::default() };
        client.request("POST", store_path(team.as_deref()).trim_end_matches(['?', '&']), &transaction)?;
        outln!("{state}: deleted");
    }
    Ok(())
}
