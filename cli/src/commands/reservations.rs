//! `mesos reservations`: what belongs to roles on agents.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::{
    Agent, ChangeFlags, WaitFlags, convert, hosts, reservation, reserved, resources, resources_of, role_of,
};
use crate::client::{Client, ClusterFlags};
use crate::commands::look::lists::{FormFlags, List, Object, amount, column, float, print_filtered, text};
use crate::output::number;
use crate::refusal::Refusal;

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos reservations role:eng                what belongs to a role
  mesos reservations add a71 'cpus:8;mem:16384' --role eng
  mesos reservations remove a71 'cpus:8' --role eng")]
pub(crate) struct ReservationsFlags {
    #[command(subcommand)]
    change: Option<Change>,
    /// What to list: role:eng, role:eng/ for the roles below it, or a part of a host's name.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    form: FormFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum Change {
    /// Reserve resources of agents for a role. Offers that are in the way are taken back.
    Add(Reserved),
    /// Give reserved resources back to all roles.
    Remove(Reserved),
}

#[derive(Args, Debug, Clone)]
struct Reserved {
    /// The host of an agent, its id, or the end of its id. Or a filter, as of `mesos agents`: rack:r7.
    #[arg(value_name = "AGENT")]
    agent: String,
    /// Such as cpus:8;mem:16384, of each agent.
    #[arg(value_name = "RESOURCES")]
    resources: String,
    /// The role that they belong to.
    #[arg(long = "role")]
    role: String,
    #[command(flatten)]
    flags: ChangeFlags,
    #[command(flatten)]
    wait: WaitFlags,
}

static RESERVATIONS: List = List {
    view: "reservations",
    name: "host",
    key: &["host", "role"],
    called: &["host"],
    columns: &[
        column("HOST", |row| text(row, "host")),
        column("ROLE", |row| text(row, "role")),
        column("RESOURCES", |row| text(row, "resources")),
        column("BY", |row| text(row, "by")),
        amount("USED", |row| format!("{:.0} %", 100.0 * float(row, "used"))),
    ],
};

pub(crate) fn run(flags: ReservationsFlags) -> anyhow::Result<ExitCode> {
    match flags.change {
        None => print_filtered(
            &RESERVATIONS,
            &rows(&flags.cluster.client()?, &flags.filter)?,
            &flags.filter,
            &flags.form,
        )?,
        Some(Change::Add(it)) => {
            let (client, agents, mut reserved) = it.read()?;
            let (resources, role) = (&it.resources, &it.role);
            it.flags.go_on(&format!("{}: {resources} only for {role}", hosts(&agents)), agents.len() > 1)?;
            reserved.iter_mut().for_each(|resource| resource["reservations"] = json!([reservation(role)]));
            for agent in agents {
                convert(&client, &agent, "RESERVE_RESOURCES", json!({ "resources": reserved }), it.wait)?;
                println!("{}: reserved {resources} for {role}", agent.host);
            }
        }
        Some(Change::Remove(it)) => {
            let (client, agents, reserved) = it.read()?;
            it.flags
                .go_on(&format!("{}: {} for all roles", hosts(&agents), it.resources), agents.len() > 1)?;
            for agent in agents {
                let there = resources_of(&client, &agent.id)?;
                let reserved = reserved.iter().map(|resource| it.reserved_as(resource, &there, &agent));
                let reserved = reserved.collect::<Result<Vec<_>, _>>()?;
                convert(&client, &agent, "UNRESERVE_RESOURCES", json!({ "resources": reserved }), it.wait)?;
                println!("{}: {} is for all roles again", agent.host, it.resources);
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl Reserved {
    fn read(&self) -> anyhow::Result<(Client, Vec<Agent>, Vec<Value>)> {
        let (client, agents) = self.flags.agents(std::slice::from_ref(&self.agent))?;
        let resources = resources(&self.resources)?.to_messages();
        Ok((client, agents, resources.iter().map(api::json::to_value).collect()))
    }

    /// An amount with the reservation that it has on the agent.
    fn reserved_as(&self, resource: &Value, there: &[Value], agent: &Agent) -> Result<Value, Refusal> {
        let (host, role) = (&agent.host, &self.role);
        let is_it = |other: &&Value| {
            other["name"] == resource["name"] && role_of(other) == Some(role) && other["disk"].is_null()
        };
        let name = resource["name"].as_str().unwrap_or_default();
        let Some(old) = there.iter().find(is_it) else {
            let why = format!("{host} has no {name} reserved for {role}; `mesos reservations` lists it");
            return Err(Refusal::NotFound(why));
        };
        let amount = |of: &Value| of["scalar"]["value"].as_f64().unwrap_or_default();
        if amount(resource) > amount(old) {
            return Err(Refusal::Conflict(format!(
                "{host} has only {name}:{} reserved for {role}, without volumes; `mesos volumes` lists those",
                number(amount(old))
            )));
        }
        let mut reserved = resource.clone();
        reserved["reservations"] = old["reservations"].clone();
        Ok(reserved)
    }
}

/// A row for each agent, role and account.
fn rows(client: &Client, filter: &[String]) -> anyhow::Result<Vec<Object>> {
    let amount = |it: &Value| it["scalar"]["value"].as_f64().unwrap_or_default();
    let mut rows = Vec::new();
    for (host, resources, allocated) in reserved(client, filter)? {
        let mut by_role: BTreeMap<(&str, &str), Vec<&Value>> = BTreeMap::new();
        for resource in &resources {
            let Some(role) = role_of(resource) else { continue };
            let last = resource["reservations"].as_array().and_then(|all| all.last());
            let by = last.and_then(|it| it["principal"].as_str()).unwrap_or_default();
            by_role.entry((role, by)).or_default().push(resource);
        }
        for ((role, by), resources) in by_role {
            let text = resources.iter().map(|it| {
                let volume = it["disk"]["persistence"]["id"].as_str();
                let volume = volume.map(|id| format!(" (volume {id})")).unwrap_or_default();
                let amount = it["scalar"]["value"].as_f64().map_or("…".to_owned(), number);
                format!("{}:{amount}{volume}", it["name"].as_str().unwrap_or_default())
            });
            let text = text.collect::<Vec<_>>().join("; ");
            // The part of the resource that is used most.
            let used = resources.iter().map(|it| {
                let same = |other: &&Value| {
                    other["name"] == it["name"]
                        && other["reservations"] == it["reservations"]
                        && other["disk"]["persistence"]["id"] == it["disk"]["persistence"]["id"]
                };
                allocated.iter().filter(same).map(amount).sum::<f64>() / amount(it).max(f64::MIN_POSITIVE)
            });
            let used = used.fold(0.0, f64::max);
            let row = json!({ "host": host, "role": role, "resources": text, "by": by, "used": used });
            rows.push(row.as_object().cloned().unwrap_or_default());
        }
    }
    Ok(rows)
}
