//! `mesos reservations`: lists, adds and removes dynamic reservations.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use mesos_api::v1::Resource;
use mesos_api::v1::master::call;
use serde_json::json;

use crate::change::{
    Agent, ChangeFlags, WaitFlags, convert, hosts, reservation, resources, resources_of, role_of, scalar,
    volume_id,
};
use crate::client::Client;
use crate::error::CommandError;
use crate::lists::{List, ListFlags, Object, amount, column, fields, float, text};
use crate::output::{number, outln};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos reservations role:eng                list a role's reservations
  mesos reservations add a71 'cpus:8;mem:16384' --role eng
  mesos reservations remove a71 'cpus:8' --role eng")]
pub(crate) struct ReservationsFlags {
    #[command(subcommand)]
    change: Option<ReservationsCommand>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum ReservationsCommand {
    /// Reserve agent resources for a role. Conflicting offers are rescinded.
    Add(ReservationArgs),
    /// Unreserve resources, making them available to all roles.
    Remove(ReservationArgs),
}

#[derive(Args, Debug, Clone)]
struct ReservationArgs {
    /// Agent hostname, ID or ID suffix, or a `mesos agents` filter such as rack:r7.
    #[arg(value_name = "AGENT")]
    agent: String,
    /// Resources per agent, e.g. cpus:8;mem:16384.
    #[arg(value_name = "RESOURCES")]
    resources: String,
    /// Role of the reservation.
    #[arg(long = "role")]
    role: String,
    #[command(flatten)]
    flags: ChangeFlags,
    #[command(flatten)]
    wait: WaitFlags,
}

static RESERVATIONS: List = List {
    columns: &[
        column("HOST", |row| text(row, "host")),
        column("ROLE", |row| text(row, "role")),
        column("RESOURCES", |row| text(row, "resources")),
        column("BY", |row| text(row, "by")),
        amount("USED", |row| format!("{:.0} %", 100.0 * float(row, "used"))),
    ],
    ..List::of("reservations", &["host", "role"])
};

pub(crate) fn run(flags: ReservationsFlags) -> anyhow::Result<ExitCode> {
    match flags.change {
        None => flags.list.print(&RESERVATIONS, rows)?,
        Some(ReservationsCommand::Add(it)) => {
            let (client, agents, mut reserved) = it.read()?;
            let (resources, role) = (&it.resources, &it.role);
            it.flags
                .confirm(&format!("{}: reserve {resources} for {role}", hosts(&agents)), agents.len() > 1)?;
            reserved.iter_mut().for_each(|resource| resource.reservations = vec![reservation(role)]);
            for agent in agents {
                convert(&client, &agent, it.wait, |agent_id| call::ReserveResources {
                    agent_id,
                    source: Vec::new(),
                    resources: reserved.clone(),
                })?;
                outln!("{}: reserved {resources} for {role}", agent.host);
            }
        }
        Some(ReservationsCommand::Remove(it)) => {
            let (client, agents, reserved) = it.read()?;
            it.flags.confirm(&format!("{}: unreserve {}", hosts(&agents), it.resources), agents.len() > 1)?;
            for agent in agents {
                let there = resources_of(&client, &agent.id)?;
                let reserved = reserved.iter().map(|resource| it.reserved_as(resource, &there, &agent));
                let reserved = reserved.collect::<Result<Vec<_>, _>>()?;
                convert(&client, &agent, it.wait, |agent_id| call::UnreserveResources {
                    agent_id,
                    resources: reserved,
                })?;
                outln!("{}: unreserved {}", agent.host, it.resources);
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl ReservationArgs {
    fn read(&self) -> anyhow::Result<(Client, Vec<Agent>, Vec<Resource>)> {
        let (client, agents) = self.flags.agents(std::slice::from_ref(&self.agent))?;
        Ok((client, agents, resources(&self.resources)?.to_messages()))
    }

    /// Returns `resource` with the reservation it currently has on the agent.
    fn reserved_as(
        &self,
        resource: &Resource,
        there: &[Resource],
        agent: &Agent,
    ) -> Result<Resource, CommandError> {
        let (host, role) = (&agent.host, &self.role);
        let is_it = |other: &&Resource| {
            other.name == resource.name && role_of(other) == Some(role) && other.disk.is_none()
        };
        let name = &resource.name;
        let Some(old) = there.iter().find(is_it) else {
            let why = format!("{host} has no {name} reserved for {role}; `mesos reservations` lists it");
            return Err(CommandError::NotFound(why));
        };
        if scalar(resource) > scalar(old) {
            return Err(CommandError::Conflict(format!(
                "{host} has only {name}:{} reserved for {role}, without volumes; `mesos volumes` lists those",
                number(scalar(old))
            )));
        }
        Ok(Resource { reservations: old.reservations.clone(), ..resource.clone() })
    }
}

/// Returns one row per agent, role and principal.
fn rows(client: &Client) -> anyhow::Result<Vec<Object>> {
    let mut rows = Vec::new();
    for agent in client.agents()? {
        let mut by_role: BTreeMap<(&str, &str), Vec<&Resource>> = BTreeMap::new();
        for resource in &agent.total_resources {
            let Some(role) = role_of(resource) else { continue };
            let by = resource.reservations.last().map_or("", |it| it.principal());
            by_role.entry((role, by)).or_default().push(resource);
        }
        for ((role, by), resources) in by_role {
            let text = resources.iter().map(|it| {
                let volume = volume_id(it).map(|id| format!(" (volume {id})")).unwrap_or_default();
                let amount = it.scalar.as_ref().map_or("…".to_owned(), |it| number(it.value));
                format!("{}:{amount}{volume}", it.name)
            });
            let text = text.collect::<Vec<_>>().join("; ");
            // Report the highest utilization among the reserved resources.
            let used = resources.iter().map(|it| {
                let same = |other: &&Resource| {
                    other.name == it.name
                        && other.reservations == it.reservations
                        && volume_id(other) == volume_id(it)
                };
                agent.allocated_resources.iter().filter(same).map(scalar).sum::<f64>()
                    / scalar(it).max(f64::MIN_POSITIVE)
            });
            let used = used.fold(0.0, f64::max);
            rows.push(fields(&json!({ "host": agent.agent_info.hostname, "role": role, "resources": text, "by": by, "used": used })));
        }
    }
    Ok(rows)
}
