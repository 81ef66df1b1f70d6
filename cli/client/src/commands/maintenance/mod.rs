//! `mesos admin maintenance`: schedules, starts and stops machine maintenance.
//!
//! The API only replaces the whole schedule. These commands edit the windows of the named hosts and keep the
//! rest.

mod downtime;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::{Args, Subcommand};
use mesos_api::v1::MachineId;
use mesos_api::v1::allocator::{InverseOfferStatus, inverse_offer_status};
use mesos_api::v1::maintenance::{Schedule, Window};
use mesos_api::v1::master::call;
use mesos_api::views::FrameworkRow;
use serde_json::json;

use crate::change::{Agent, ChangeFlags, has_id, hosts, task_count};
use crate::client::Client;
use crate::commands::maintenance::downtime::{Downtime, start};
use crate::error::CommandError;
use crate::lists::{List, ListFlags, Object, column, fields, text};
use crate::output::outln;
use crate::{flags, vacate};

static WINDOWS: List = List {
    columns: &[
        column("WINDOW", |row| text(row, "window")),
        column("STATE", |row| text(row, "state")),
        column("HOSTS", |row| text(row, "hosts")),
        column("FRAMEWORKS SAY", |row| text(row, "answers")),
    ],
    ..List::of("maintenance", &["hosts"])
};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true, subcommand_precedence_over_arg = true)]
#[command(after_help = "Examples:
  mesos admin maintenance schedule a71 a72 --from 'sat 02:00' --for 4h
  mesos admin maintenance schedule rack:r7 --from '2026-12-24 02:00' --for 4h
  mesos admin maintenance start a71                move its services, then shut down its agent
  mesos admin maintenance stop a71                 bring it back up
  mesos admin maintenance cancel a72")]
pub(crate) struct MaintenanceFlags {
    #[command(subcommand)]
    change: Option<MaintenanceCommand>,
    #[command(flatten)]
    list: ListFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum MaintenanceCommand {
    /// Schedule a maintenance window. Frameworks are asked to vacate the machines.
    Schedule {
        #[command(flatten)]
        hosts: Hosts,
        /// Start time in UTC: now, 'sat 02:00', '2026-12-24 02:00', or a delay such as 2h.
        #[arg(long = "from", value_name = "TIME", default_value = "now", value_parser = start)]
        from: i64,
        /// Length of the window. Open-ended by default.
        #[arg(long = "for", value_name = "DURATION", value_parser = flags::duration)]
        long: Option<Duration>,
    },
    /// Take machines down, whether scheduled or not. Moves services away, then shuts down the agents and their tasks.
    Start {
        #[command(flatten)]
        hosts: Hosts,
        /// How long to wait for the instances of services to move to other agents.
        #[arg(long = "grace", value_name = "DURATION", default_value = "10mins", value_parser = flags::duration)]
        grace: Duration,
    },
    /// Bring machines back up and remove them from the schedule.
    Stop(Hosts),
    /// Remove machines from the schedule.
    Cancel(Hosts),
}

#[derive(Args, Debug, Clone)]
struct Hosts {
    /// Agent hostnames, or a `mesos agents` filter such as rack:r7.
    #[arg(value_name = "HOST", required = true)]
    hosts: Vec<String>,
    #[command(flatten)]
    flags: ChangeFlags,
}

pub(crate) fn run(flags: MaintenanceFlags) -> anyhow::Result<ExitCode> {
    let Some(change) = flags.change else {
        return flags.list.print(&WINDOWS, rows).map(|()| ExitCode::SUCCESS);
    };
    match change {
        MaintenanceCommand::Schedule { hosts: named, from, long } => {
            let (client, agents, machines) = named.find()?;
            let long =
                long.map(|long| i64::try_from(long.as_nanos()).context("--for is too long")).transpose()?;
            let window = Downtime { from, long };
            let tasks = task_count(&agents);
            let plan = format!("{}: {} ({tasks} there now)", window.shown(), hosts(&agents));
            named.flags.confirm(&plan, agents.len() > 1)?;
            let mut windows = without(&client, &machines)?;
            windows.push(Window { machine_ids: machines, unavailability: window.message() });
            update(&client, windows)?;
            outln!("{plan}");
        }
        MaintenanceCommand::Start { hosts: named, grace } => {
            let (client, agents, machines) = named.find()?;
            let shown = hosts(&agents);
            let impact = vacate::Impact::of(&client, &agents)?;
            let plan = format!("{shown}: {} will be killed{}", task_count(&agents), impact.clauses());
            named.flags.confirm(&plan, agents.iter().any(Agent::may_have_tasks))?;
            impact.warn(&agents);
            take_down(&client, &agents, &machines, grace)?;
            let names: Vec<_> = agents.iter().map(|agent| &*agent.host).collect();
            outln!("{shown}: down. To undo: mesos admin maintenance stop {}", names.join(" "));
            eprintln!("tasks may still be stopping; power a machine off only after its agent has exited");
        }
        MaintenanceCommand::Stop(named) => {
            let client = named.flags.client()?;
            let (shown, machines) = named.scheduled(&client)?;
            named.flags.confirm(&format!("{shown}: can be used again"), false)?;
            client.call(call::StopMaintenance { machines })?;
            outln!("{shown}: up; start its agent");
        }
        MaintenanceCommand::Cancel(named) => {
            let client = named.flags.client()?;
            let (shown, machines) = named.scheduled(&client)?;
            named.flags.confirm(&format!("{shown}: no maintenance"), false)?;
            let windows = without(&client, &machines)?;
            update(&client, windows)?;
            outln!("{shown}: no maintenance");
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Takes machines down. The API requires them to be scheduled, so unscheduled machines first get a window
/// that starts now. So do machines with services, which then get up to `grace` to move.
fn take_down(
    client: &Client,
    agents: &[Agent],
    machines: &[MachineId],
    grace: Duration,
) -> anyhow::Result<()> {
    let mut windows = windows(client)?;
    let scheduled = || windows.iter().flat_map(|window| &window.machine_ids);
    let new: Vec<_> = machines.iter().filter(|it| !scheduled().any(|id| is_same(id, it))).cloned().collect();
    if !new.is_empty() {
        let window = Downtime { from: start("now")?, long: None };
        windows.push(Window { machine_ids: new.clone(), unavailability: window.message() });
        update(client, windows)?;
    }
    let down = move_services(client, agents, machines, grace)
        .and_then(|()| client.call(call::StartMaintenance { machines: machines.to_vec() }));
    // Remove the new window again, or frameworks would vacate machines that stay up.
    if down.is_err()
        && !new.is_empty()
        && without(client, &new).and_then(|rest| update(client, rest)).is_err()
    {
        return down
            .context("the machines are in the schedule now; `mesos admin maintenance` shows their states");
    }
    down
}

/// Opens the machines' windows now, and waits for the services to leave.
fn move_services(
    client: &Client,
    agents: &[Agent],
    machines: &[MachineId],
    grace: Duration,
) -> anyhow::Result<()> {
    let n_movable = if grace.is_zero() { 0 } else { vacate::movable_tasks(client, agents)? };
    if n_movable == 0 {
        return Ok(());
    }
    let mut windows = without(client, machines)?;
    let window = Downtime { from: start("now")?, long: None };
    windows.push(Window { machine_ids: machines.to_vec(), unavailability: window.message() });
    update(client, windows)?;
    vacate::announce(agents, n_movable);
    vacate::wait(client, agents, grace)
}

/// Compares two machine IDs. Like the master, ignores the case of hostnames.
fn is_same(one: &MachineId, other: &MachineId) -> bool {
    let host = |id: &MachineId| id.hostname.as_deref().map(str::to_ascii_lowercase);
    one.ip == other.ip && host(one) == host(other)
}

fn update(client: &Client, windows: Vec<Window>) -> anyhow::Result<()> {
    client.call(call::UpdateMaintenanceSchedule { schedule: Schedule { windows } })
}

fn windows(client: &Client) -> anyhow::Result<Vec<Window>> {
    let response = client.ask(call::Type::GetMaintenanceSchedule)?;
    Ok(response.get_maintenance_schedule.unwrap_or_default().schedule.windows)
}

/// Returns the schedule without these machines.
fn without(client: &Client, machines: &[MachineId]) -> anyhow::Result<Vec<Window>> {
    let mut windows = windows(client)?;
    for window in &mut windows {
        window.machine_ids.retain(|id| !machines.iter().any(|it| is_same(id, it)));
    }
    windows.retain(|window| !window.machine_ids.is_empty());
    Ok(windows)
}

/// Returns the machine ID of each agent.
fn machines_of(client: &Client, agents: &[Agent]) -> anyhow::Result<Vec<MachineId>> {
    let all = client.agents()?;
    let machine = |agent: &Agent| {
        let pid = all.iter().find(|it| has_id(it, &agent.id)).map_or("", |it| it.pid());
        let address = pid.rsplit_once('@').map_or("", |(_, address)| address);
        let ip = address.rsplit_once(':').map_or("", |(ip, _)| ip);
        MachineId { hostname: Some(agent.host.clone()), ip: Some(ip.to_owned()) }
    };
    Ok(agents.iter().map(machine).collect())
}

/// Fails if the machine of one of the agents is in the schedule, because the master refuses to drain such an agent.
pub(super) fn check_drainable(client: &Client, agents: &[Agent]) -> anyhow::Result<()> {
    let scheduled: Vec<_> = windows(client)?.into_iter().flat_map(|window| window.machine_ids).collect();
    if scheduled.is_empty() {
        return Ok(());
    }
    let mut machines = agents.iter().zip(machines_of(client, agents)?);
    let Some((Agent { host, .. }, _)) = machines.find(|(_, it)| scheduled.iter().any(|id| is_same(id, it)))
    else {
        return Ok(());
    };
    let why = format!(
        "nothing was changed: {host} cannot be drained while it has a maintenance window. Run `mesos admin maintenance cancel {host}` first, \
         or `mesos admin maintenance start {host}`, which kills its tasks and ends its agent ID"
    );
    Err(CommandError::Conflict(why).into())
}

impl Hosts {
    /// Resolves the hosts to registered agents and their machine IDs.
    fn find(&self) -> anyhow::Result<(Client, Vec<Agent>, Vec<MachineId>)> {
        let (client, agents) = self.flags.agents(&self.hosts)?;
        let machines = machines_of(&client, &agents)?;
        Ok((client, agents, machines))
    }

    /// Resolves the hosts to machine IDs in the schedule. Their agents may be down.
    fn scheduled(&self, client: &Client) -> anyhow::Result<(String, Vec<MachineId>)> {
        let windows = windows(client)?;
        let all = || windows.iter().flat_map(|window| &window.machine_ids);
        let find = |host: &String| {
            let found = all().find(|id| id.hostname.as_ref() == Some(host) || id.ip.as_ref() == Some(host));
            found.cloned().ok_or_else(|| {
                CommandError::NotFound(format!(
                    "`{host}` is not in the schedule; `mesos admin maintenance` shows it"
                ))
            })
        };
        Ok((self.hosts.join(", "), self.hosts.iter().map(find).collect::<Result<_, _>>()?))
    }
}

/// Returns one row per window, machine state and set of inverse offer responses.
fn rows(client: &Client) -> anyhow::Result<Vec<Object>> {
    let status =
        client.ask(call::Type::GetMaintenanceStatus)?.get_maintenance_status.unwrap_or_default().status;
    let frameworks: Vec<FrameworkRow<'_>> = client.rows("frameworks", "not:state:ended")?;
    let is_down = |id: &MachineId| status.down_machines.contains(id);
    let answers = |id: &MachineId| {
        let statuses = status.draining_machines.iter().filter(|it| it.id == *id).flat_map(|it| &it.statuses);
        let say = |it: &InverseOfferStatus| {
            let id = it.framework_id.as_str();
            let answer = match it.status() {
                inverse_offer_status::Status::Accept => "accepts",
                inverse_offer_status::Status::Decline => "declines",
                inverse_offer_status::Status::Unknown => "has not answered",
            };
            format!(
                "{} {answer}",
                frameworks.iter().find(|it| it.id == id).and_then(|it| it.name.as_deref()).unwrap_or(id)
            )
        };
        statuses.map(say).collect::<Vec<_>>().join(", ")
    };
    // (window, state, responses), and the hosts that share them.
    type Row<'a> = ((String, &'a str, String), Vec<&'a str>);
    let mut rows: Vec<Row<'_>> = Vec::new();
    let windows = windows(client)?;
    for window in &windows {
        let shown = Downtime::of(&window.unavailability).shown();
        for id in &window.machine_ids {
            let host = id.hostname.as_deref().or(id.ip.as_deref()).unwrap_or_default();
            let key = (shown.clone(), if is_down(id) { "down" } else { "planned" }, answers(id));
            match rows.iter_mut().find(|(known, _)| *known == key) {
                Some((_, hosts)) => hosts.push(host),
                None => rows.push((key, vec![host])),
            }
        }
    }
    let row = |((window, state, answers), hosts): Row<'_>| {
        fields(&json!({ "window": window, "state": state, "hosts": hosts.join(", "), "answers": answers }))
    };
    Ok(rows.into_iter().map(row).collect())
}
