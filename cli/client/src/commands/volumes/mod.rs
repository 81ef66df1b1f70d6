//! `mesos volumes`: manages persistent volumes.

mod copy;
pub(crate) mod evacuate;

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{bail, ensure};
use clap::{Args, Subcommand};
use mesos_api::names::Kind;
use mesos_api::v1::master::call;
use mesos_api::v1::resource::disk_info::Persistence;
use mesos_api::v1::resource::{DiskInfo, ReservationInfo};
use mesos_api::v1::value::{self, Scalar};
use mesos_api::v1::{Resource, Volume, volume};
use mesos_services_api::spec::{cannot_resize, parse_persistence_id};
use mesos_services_api::stacks::{Change, VolumeState};
use serde_json::json;

use self::copy::CopyFlags;
use super::services::{DeploymentFlags, Services, request};
use crate::change::{
    Agent, ChangeFlags, WaitFlags, convert, has_id, reservation, resources_of, role_of, scalar, volume_id,
};
use crate::client::{Client, with_query};
use crate::error::CommandError;
use crate::lists::{AGENTS, List, ListFlags, Object, amount, column, fields, find, float, text};
use crate::names::resolve;
use crate::output::{counted, megabytes, number, outln};
use crate::volume_names::name_of;

const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

static VOLUMES: List = List {
    columns: &[
        column("HOST", |row| text(row, "host")),
        column("VOLUME", |row| text(row, "name")),
        amount("SIZE", |row| megabytes(float(row, "mb"))),
        column("TEAM", |row| text(row, "role")),
        column("STATE", |row| text(row, "state")),
        column("ID", |row| text(row, "id")),
    ],
    ..List::of("volumes", &["id", "name", "host"])
};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos volumes export shop/data > data.tar
  mesos volumes import shop/data --yes < data.tar
  mesos volumes move shop/data m2
  mesos volumes grow a71 data 1000
  mesos volumes destroy a71 data
  mesos volumes stack:shop                   list a stack's volumes")]
pub(crate) struct VolumesFlags {
    #[command(subcommand)]
    change: Option<VolumesCommand>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum VolumesCommand {
    /// Create a persistent volume by hand. Stacks create their own.
    Create {
        #[command(flatten)]
        agent: AgentArgs,
        /// Volume ID on this agent.
        #[arg(value_name = "VOLUME")]
        id: String,
        /// Size in MB.
        #[arg(long = "disk", value_name = "MB")]
        disk: f64,
        /// Role whose tasks can use the volume. Disk space is reserved if it has too little.
        #[arg(long = "role")]
        role: String,
        /// Mount path, relative to the task's sandbox.
        #[arg(long = "path", value_name = "PATH", default_value = "volume")]
        path: String,
    },
    /// Write a stack's named volume to stdout, as a tar archive with owners and modes. Stop a database first.
    Export(CopyFlags),
    /// Replace the contents of a stack's named volume with the tar archive on stdin. Its services must be stopped.
    Import(CopyFlags),
    /// Move a stack's named volume to another machine, through this one, with the other volumes of its services. These must be stopped.
    Move {
        #[command(flatten)]
        volume: CopyFlags,
        /// Agent hostname, ID or ID suffix.
        #[arg(value_name = "AGENT")]
        agent: String,
    },
    /// Make a stack's services mount this volume, instead of another with the same name. They must be stopped.
    Attach(VolumeArgs),
    /// Start a service on empty volumes, after the machine with its volumes was declared gone. The one-off services that depend on them,
    /// such as migrations, run again.
    Abandon {
        /// A service that waits for a lost volume, such as shop/db.
        #[arg(value_name = "SERVICE")]
        service: String,
        #[command(flatten)]
        go: DeploymentFlags,
    },
    /// Destroy a volume and delete its data.
    Destroy(VolumeArgs),
    /// Grow a volume that was created by hand, by the given number of MB.
    Grow {
        #[command(flatten)]
        volume: VolumeArgs,
        #[arg(value_name = "MB")]
        by: f64,
    },
    /// Shrink a volume that was created by hand, by the given number of MB.
    Shrink {
        #[command(flatten)]
        volume: VolumeArgs,
        #[arg(value_name = "MB")]
        by: f64,
    },
}

#[derive(Args, Debug, Clone)]
struct AgentArgs {
    /// Agent hostname, ID or ID suffix.
    #[arg(value_name = "AGENT")]
    agent: String,
    #[command(flatten)]
    flags: ChangeFlags,
    #[command(flatten)]
    wait: WaitFlags,
}

#[derive(Args, Debug, Clone)]
struct VolumeArgs {
    #[command(flatten)]
    on: AgentArgs,
    /// Name or ID of a volume on this agent, such as shop/data.
    #[arg(value_name = "VOLUME")]
    id: String,
    /// The volume's role, if several roles have a volume with this ID on the agent.
    #[arg(long)]
    role: Option<String>,
}

pub(crate) fn run(flags: VolumesFlags) -> anyhow::Result<ExitCode> {
    let Some(change) = flags.change else {
        flags.list.print(&VOLUMES, rows)?;
        // The master does not know the resources of these agents. Apache Mesos has no views.
        let filter = "state:unreachable,recovering,removed";
        let absent = flags.list.cluster.client()?.page::<Agent>("agents", filter, "", 0);
        if let Some(absent) = absent.ok().filter(|it| it.matching > 0) {
            let agents = counted(absent.matching as f64, "absent agent");
            eprintln!("any volumes on {agents} are not listed; see `mesos agents {filter}`");
        }
        return Ok(ExitCode::SUCCESS);
    };
    match change {
        VolumesCommand::Create { agent: on, id, disk, role, path } => {
            let (client, agent) = on.find()?;
            let text = format!("{}: volume {id} of {} MB for {role}", agent.host, number(disk));
            on.flags.confirm(&text, false)?;
            // Reuse an existing reservation for the role, even another principal's, if it is large enough.
            let there = resources_of(&client, &agent.id)?;
            let is_enough =
                |it: &&Resource| is_free_disk(it) && role_of(it) == Some(&role) && scalar(it) >= disk;
            let reservations = there.iter().find(is_enough).map(|it| it.reservations.clone());
            let reservations = reservations.unwrap_or_else(|| vec![reservation(&role)]);
            let mut made = free_disk(&client, &agent, &reservations, disk)?;
            made.disk = Some(Box::new(DiskInfo {
                persistence: Some(Persistence { id, principal: crate::http::principal().map(str::to_owned) }),
                volume: Some(Volume {
                    mode: volume::Mode::Rw.into(),
                    container_path: path,
                    ..Volume::default()
                }),
                source: None,
            }));
            convert(&client, &agent, on.wait, |agent_id| call::CreateVolumes {
                agent_id,
                volumes: vec![made],
            })?;
            outln!("{text}");
        }
        VolumesCommand::Export(flags) => copy::export(&flags)?,
        VolumesCommand::Import(flags) => copy::import(&flags)?,
        VolumesCommand::Move { volume, agent } => _ = copy::move_to(&volume, &agent)?,
        VolumesCommand::Abandon { service, go } => {
            let services = go.services()?;
            let id = resolve(&services.client, &service, &[Kind::Service])?.id;
            return go.apply(&services, request(Change::AbandonVolumes(id)));
        }
        VolumesCommand::Attach(mut volume) => {
            let (client, Agent { host, .. }, found) = volume.find()?;
            let (id, role) = (volume.id.as_str(), role_of(&found).unwrap_or_default());
            volume.on.flags.confirm(&format!("{host}: volume {id} will be attached"), false)?;
            let path = with_query("/v1/volumes", &[("attach", id), ("role", role), ("host", &host)]);
            Services::of(&client).ask::<()>("POST", &path)?;
            outln!("{host}: volume {id} is attached");
        }
        VolumesCommand::Destroy(mut volume) => {
            let (client, agent, found) = volume.find()?;
            let (VolumeArgs { on, id, .. }, role) = (&volume, role_of(&found).unwrap_or_default());
            // A dry run does not reach the master's check. The service scheduler explains a named volume better.
            if (on.flags.dry_run || found.shared.is_none()) && volume.is_in_use(&client, &agent)? {
                let host = &agent.host;
                let why = format!("{host}: a task uses volume {id}; stop the task, or remove its service");
                bail!(CommandError::Conflict(why));
            }
            let path = with_query("/v1/volumes", &[("id", id), ("role", role), ("host", &agent.host)]);
            let is_named = found.shared.is_some() && parse_persistence_id(id).is_some();
            is_named.then(|| release(&client, &format!("{path}&dry_run=true"))).transpose()?;
            on.flags.confirm(
                &format!("{}: the data in volume {id} of {role} will be deleted", agent.host),
                true,
            )?;
            if is_named && release(&client, &path)? {
                if on.wait.wait {
                    await_release(&client, &agent, id, &path)?;
                }
                outln!(
                    "{}: volume {id} {}destroyed",
                    agent.host,
                    if on.wait.wait { "" } else { "is being " }
                );
                return Ok(ExitCode::SUCCESS);
            }
            convert(&client, &agent, on.wait, |agent_id| call::DestroyVolumes {
                agent_id,
                volumes: vec![found.clone()],
            })?;
            outln!("{}: volume {id} destroyed. Its disk stays reserved for {role}", agent.host);
        }
        VolumesCommand::Grow { mut volume, by } => {
            let (client, agent, found) = volume.find_resizable()?;
            let text = format!("{}: volume {} grew by {} MB", agent.host, volume.id, number(by));
            volume.on.flags.confirm(&text, false)?;
            let addition = free_disk(&client, &agent, &found.reservations, by)?;
            convert(&client, &agent, volume.on.wait, |agent_id| call::GrowVolume {
                agent_id: Some(agent_id),
                volume: found,
                addition,
            })?;
            outln!("{text}");
        }
        VolumesCommand::Shrink { mut volume, by } => {
            let (client, agent, found) = volume.find_resizable()?;
            let text = format!("{}: volume {} shrank by {} MB", agent.host, volume.id, number(by));
            volume.on.flags.confirm(&text, false)?;
            convert(&client, &agent, volume.on.wait, |agent_id| call::ShrinkVolume {
                agent_id: Some(agent_id),
                volume: found,
                subtract: Scalar { value: by },
            })?;
            outln!("{text}");
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn rows(client: &Client) -> anyhow::Result<Vec<Object>> {
    // Without the scheduler, the state is unknown.
    let states: BTreeMap<String, VolumeState> =
        Services::of(client).ask("GET", "/v1/volumes").unwrap_or_default();
    let mut rows = Vec::new();
    for agent in client.agents()? {
        for volume in &agent.total_resources {
            let Some(id) = volume_id(volume) else { continue };
            let stack = parse_persistence_id(id).map(|(stack, _)| stack.to_string());
            let row = json!({ "host": agent.agent_info.hostname, "id": id, "name": name_of(id), "stack": stack, "state": states.get(id), "mb": scalar(volume), "role": role_of(volume) });
            rows.push(fields(&row));
        }
    }
    Ok(rows)
}

impl AgentArgs {
    fn find(&self) -> anyhow::Result<(Client, Agent)> {
        let client = self.flags.client()?;
        find(&AGENTS, &client, &self.agent, "").map(|agent| (client, agent))
    }
}

impl VolumeArgs {
    fn is_in_use(&self, client: &Client, agent: &Agent) -> anyhow::Result<bool> {
        let agents = client.agents()?.into_iter().filter(|it| has_id(it, &agent.id));
        Ok(agents.flat_map(|it| it.allocated_resources).any(|it| volume_id(&it) == Some(&self.id)))
    }

    /// Like `find`, but refuses a stack's named volume. The master would too, but only after disk has been reserved for it.
    fn find_resizable(&mut self) -> anyhow::Result<(Client, Agent, Resource)> {
        let (client, agent, found) = self.find()?;
        if found.shared.is_some() && parse_persistence_id(&self.id).is_some() {
            bail!(CommandError::Conflict(cannot_resize(&name_of(&self.id), &agent.host)));
        }
        Ok((client, agent, found))
    }

    fn find(&mut self) -> anyhow::Result<(Client, Agent, Resource)> {
        let (client, agent) = self.on.find()?;
        let there = resources_of(&client, &agent.id)?;
        ensure!(
            !there.is_empty(),
            CommandError::Conflict(format!(
                "{} is {}, so its volumes are not known; see `mesos agents`",
                agent.host, agent.state
            ))
        );
        // An ID is unique only within a role.
        let has_role = |it: &Resource| self.role.is_none() || role_of(it) == self.role.as_deref();
        let mut found = Vec::from_iter(there.into_iter().filter(has_role));
        let is_exact = found.iter().any(|it| volume_id(it) == Some(&self.id));
        let end = format!("/{}", self.id.trim_start_matches('/'));
        found.retain(|it| {
            volume_id(it).is_some_and(|id| if is_exact { id == self.id } else { name_of(id).ends_with(&end) })
        });
        let names = BTreeSet::from_iter(found.iter().map(|it| {
            format!("{} --role={}", volume_id(it).unwrap_or_default(), role_of(it).unwrap_or_default())
        }));
        let (host, name) = (&agent.host, &self.id);
        ensure!(
            names.len() < 2,
            CommandError::Usage(format!(
                "{host} has several volumes `{name}`; choose one: {}",
                Vec::from_iter(names).join(", ")
            ))
        );
        let volume = found.pop().ok_or_else(|| {
            CommandError::NotFound(format!("{host} has no volume `{name}`; `mesos volumes` lists them"))
        })?;
        self.id = volume_id(&volume).unwrap_or_default().to_owned();
        Ok((client, agent, volume))
    }
}

/// Has the service scheduler destroy a named volume. Returns false if the scheduler does not know it, or no longer.
fn release(client: &Client, path: &str) -> anyhow::Result<bool> {
    match Services::of(client).ask::<serde_json::Value>("DELETE", path) {
        Err(error) if crate::error::is_missing(&error) => Ok(false),
        reply => Ok(!reply?.is_null()),
    }
}

fn await_release(client: &Client, agent: &Agent, id: &str, path: &str) -> anyhow::Result<()> {
    let why = format!(
        "{} has not destroyed volume {id} yet; it will once it is connected and no task uses the volume",
        agent.host
    );
    Ok(crate::poll::until(RELEASE_TIMEOUT, || Ok((!release(client, path)?).then_some(())))?
        .ok_or(CommandError::TimedOut(why))?)
}

fn is_free_disk(resource: &Resource) -> bool {
    resource.name == "disk" && resource.disk.is_none()
}

/// Returns a disk resource of `needed` MB with these reservations and no volume. Reserves any shortfall.
fn free_disk(
    client: &Client,
    agent: &Agent,
    reservations: &[ReservationInfo],
    needed: f64,
) -> anyhow::Result<Resource> {
    let disk = |value| Resource {
        name: "disk".to_owned(),
        r#type: value::Type::Scalar.into(),
        scalar: Some(Scalar { value }),
        reservations: reservations.to_vec(),
        ..Resource::default()
    };
    let there = resources_of(client, &agent.id)?;
    let free = there.iter().find(|it| is_free_disk(it) && it.reservations == reservations);
    let missing = needed - free.map_or(0.0, scalar);
    if missing > 0.0 {
        // The volume depends on this reservation, so always wait for it.
        convert(client, agent, WaitFlags { wait: true }, |agent_id| call::ReserveResources {
            agent_id,
            source: Vec::new(),
            resources: vec![disk(missing)],
        })?;
    }
    Ok(disk(needed))
}
