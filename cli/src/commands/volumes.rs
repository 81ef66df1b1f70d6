//! `mesos volumes`: disks that keep their data when a task ends.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::{Agent, ChangeFlags, WaitFlags, convert, reservation, reserved, resources_of, role_of};
use crate::client::{Client, ClusterFlags};
use crate::commands::look::lists::{
    AGENTS, FormFlags, List, Object, amount, column, find, float, print_filtered, text,
};
use crate::output::{megabytes, number};
use crate::refusal::Refusal;

static VOLUMES: List = List {
    view: "volumes",
    name: "id",
    key: &["host", "id"],
    called: &["id"],
    columns: &[
        column("HOST", |row| text(row, "host")),
        column("VOLUME", |row| text(row, "id")),
        amount("SIZE", |row| megabytes(float(row, "mb"))),
        column("ROLE", |row| text(row, "role")),
    ],
};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos volumes create a71 data --disk 5000 --role eng
  mesos volumes grow a71 data 1000
  mesos volumes destroy a71 data
  mesos volumes role:eng                     those of a role")]
pub(crate) struct VolumesFlags {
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
    /// Make a volume for the tasks of a role. Reserves the disk for it, as far as the role has none.
    Create {
        #[command(flatten)]
        agent: OnAgent,
        /// The volume's name on this agent.
        #[arg(value_name = "VOLUME", required_unless_present = "id")]
        name: Option<String>,
        /// The same as a flag.
        #[arg(long = "id", value_name = "VOLUME", conflicts_with = "name")]
        id: Option<String>,
        /// Its size, in megabytes.
        #[arg(long = "disk", value_name = "MB")]
        disk: f64,
        /// The role whose tasks can use it.
        #[arg(long = "role")]
        role: String,
        /// Where a task finds it, below its sandbox.
        #[arg(long = "path", value_name = "PATH", default_value = "volume")]
        path: String,
    },
    /// Delete a volume, with its data.
    Destroy(Named),
    /// Add megabytes to a volume.
    Grow {
        #[command(flatten)]
        volume: Named,
        #[arg(value_name = "MB")]
        by: f64,
    },
    /// Take megabytes from a volume.
    Shrink {
        #[command(flatten)]
        volume: Named,
        #[arg(value_name = "MB")]
        by: f64,
    },
}

#[derive(Args, Debug, Clone)]
struct OnAgent {
    /// The host of the agent, its id, or the end of its id.
    #[arg(value_name = "AGENT")]
    agent: String,
    #[command(flatten)]
    flags: ChangeFlags,
    #[command(flatten)]
    wait: WaitFlags,
}

#[derive(Args, Debug, Clone)]
struct Named {
    #[command(flatten)]
    on: OnAgent,
    /// The volume's name on this agent.
    #[arg(value_name = "VOLUME")]
    id: String,
}

pub(crate) fn run(flags: VolumesFlags) -> anyhow::Result<ExitCode> {
    let Some(change) = flags.change else {
        print_filtered(
            &VOLUMES,
            &rows(&flags.cluster.client()?, &flags.filter)?,
            &flags.filter,
            &flags.form,
        )?;
        return Ok(ExitCode::SUCCESS);
    };
    match change {
        Change::Create { agent: on, name, id, disk, role, path } => {
            let (client, agent) = on.find()?;
            let id = name.or(id).unwrap_or_default();
            let text = format!("{}: volume {id} of {} MB for {role}", agent.host, number(disk));
            on.flags.go_on(&text, false)?;
            // Others may have reserved enough for the role.
            let there = resources_of(&client, &agent.id)?;
            let is_enough = |it: &&Value| is_free_disk(it) && role_of(it) == Some(&role) && mb(it) >= disk;
            let reservations = there.iter().find(is_enough).map(|it| it["reservations"].clone());
            let reservations = reservations.unwrap_or_else(|| json!([reservation(&role)]));
            let mut made = free_disk(&client, &agent, &reservations, disk)?;
            let mut persistence = json!({ "id": id });
            if let Some(principal) = crate::http::principal() {
                persistence["principal"] = principal.into();
            }
            let mounted = json!({ "mode": "RW", "container_path": path });
            made["disk"] = json!({ "persistence": persistence, "volume": mounted });
            convert(&client, &agent, "CREATE_VOLUMES", json!({ "volumes": [made] }), on.wait)?;
            println!("{text}");
        }
        Change::Destroy(volume) => {
            let (client, agent, found) = volume.find()?;
            let Named { on, id } = &volume;
            on.flags.go_on(&format!("{}: the data in volume {id} will be deleted", agent.host), true)?;
            convert(&client, &agent, "DESTROY_VOLUMES", json!({ "volumes": [found] }), on.wait)?;
            let role = role_of(&found).unwrap_or_default();
            println!("{}: volume {id} is gone. Its disk stays reserved for {role}", agent.host);
        }
        Change::Grow { volume, by } => {
            let (client, agent, found) = volume.find()?;
            let text = format!("{}: volume {} has {} MB more", agent.host, volume.id, number(by));
            volume.on.flags.go_on(&text, false)?;
            let addition = free_disk(&client, &agent, &found["reservations"], by)?;
            convert(
                &client,
                &agent,
                "GROW_VOLUME",
                json!({ "volume": found, "addition": addition }),
                volume.on.wait,
            )?;
            println!("{text}");
        }
        Change::Shrink { volume, by } => {
            let (client, agent, found) = volume.find()?;
            let text = format!("{}: volume {} has {} MB less", agent.host, volume.id, number(by));
            volume.on.flags.go_on(&text, false)?;
            let part = json!({ "volume": found, "subtract": { "value": by } });
            convert(&client, &agent, "SHRINK_VOLUME", part, volume.on.wait)?;
            println!("{text}");
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn rows(client: &Client, filter: &[String]) -> anyhow::Result<Vec<Object>> {
    let mut rows = Vec::new();
    for (host, resources, _) in reserved(client, filter)? {
        for volume in &resources {
            let Some(id) = volume["disk"]["persistence"]["id"].as_str() else { continue };
            let size = &volume["scalar"]["value"];
            let row = json!({ "host": host, "id": id, "mb": size, "role": role_of(volume) });
            rows.extend(row.as_object().cloned());
        }
    }
    Ok(rows)
}

impl OnAgent {
    fn find(&self) -> anyhow::Result<(Client, Agent)> {
        let client = self.flags.client()?;
        let agent = find(&AGENTS, &client, &self.agent, "")?;
        Ok((client, serde_json::from_value(Value::Object(agent))?))
    }
}

impl Named {
    fn find(&self) -> anyhow::Result<(Client, Agent, Value)> {
        let (client, agent) = self.on.find()?;
        let there = resources_of(&client, &agent.id)?;
        match there.into_iter().find(|it| it["disk"]["persistence"]["id"] == *self.id) {
            Some(volume) => Ok((client, agent, volume)),
            None => {
                let why = format!("{} has no volume `{}`; `mesos volumes` lists them", agent.host, self.id);
                Err(Refusal::NotFound(why).into())
            }
        }
    }
}

fn mb(resource: &Value) -> f64 {
    resource["scalar"]["value"].as_f64().unwrap_or_default()
}

fn is_free_disk(resource: &Value) -> bool {
    resource["name"] == "disk" && resource["disk"].is_null()
}

/// So much disk without a volume, with these reservations. Reserves what is missing.
fn free_disk(client: &Client, agent: &Agent, reservations: &Value, needed: f64) -> anyhow::Result<Value> {
    let find = || -> anyhow::Result<Option<Value>> {
        let is_it = |it: &Value| is_free_disk(it) && it["reservations"] == *reservations;
        Ok(resources_of(client, &agent.id)?.into_iter().find(is_it))
    };
    let mut disk = json!({ "name": "disk", "type": "SCALAR", "reservations": reservations });
    let missing = needed - find()?.as_ref().map_or(0.0, mb);
    if missing > 0.0 {
        disk["scalar"] = json!({ "value": missing });
        // The volume needs it, so this step always waits.
        convert(
            client,
            agent,
            "RESERVE_RESOURCES",
            json!({ "resources": [disk] }),
            WaitFlags { wait: true },
        )?;
    }
    disk["scalar"] = json!({ "value": needed });
    Ok(disk)
}
