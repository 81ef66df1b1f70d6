//! `mesos maintenance`: machines that will be away at a known time.
//!
//! The API knows only whole schedules. These commands change the windows of the hosts that they name.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::{Value, json};

use super::downtime::{Downtime, start};
use super::{Agent, ChangeFlags, counted, hosts};
use crate::client::{Client, ClusterFlags, path};
use crate::commands::look::lists::{FormFlags, List, Object, column, print_all, text};
use crate::flags;
use crate::refusal::Refusal;

static WINDOWS: List = List {
    view: "maintenance",
    name: "hosts",
    key: &["window", "state"],
    called: &["hosts"],
    columns: &[
        column("WINDOW", |row| text(row, "window")),
        column("STATE", |row| text(row, "state")),
        column("HOSTS", |row| text(row, "hosts")),
        column("FRAMEWORKS SAY", |row| text(row, "answers")),
    ],
};

#[derive(Args, Debug, Clone)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "Examples:
  mesos maintenance schedule a71 a72 --from 'sat 02:00' --for 4h
  mesos maintenance schedule rack:r7 --from '2026-12-24 02:00' --for 4h
  mesos maintenance start a71                its tasks end, and it can be switched off
  mesos maintenance stop a71                 it is back
  mesos maintenance cancel a72")]
pub(crate) struct MaintenanceFlags {
    #[command(subcommand)]
    change: Option<Change>,
    #[command(flatten)]
    form: FormFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Subcommand, Debug, Clone)]
enum Change {
    /// Say when machines will be away. Frameworks are asked to leave them.
    Schedule {
        #[command(flatten)]
        hosts: Hosts,
        /// When it begins, in UTC: now, 'sat 02:00', '2026-12-24 02:00', or 2h from now.
        #[arg(long = "from", value_name = "TIME", default_value = "now", value_parser = start)]
        from: i64,
        /// How long it takes. By default, the end is open.
        #[arg(long = "for", value_name = "DURATION", value_parser = flags::duration)]
        long: Option<Duration>,
    },
    /// Take machines down, scheduled or not: their tasks end, and their agents are shut down.
    Start(Hosts),
    /// Use machines again, and remove them from the schedule.
    Stop(Hosts),
    /// Remove machines from the schedule.
    Cancel(Hosts),
}

#[derive(Args, Debug, Clone)]
struct Hosts {
    /// The hosts of agents. Or a filter, as of `mesos agents`: rack:r7.
    #[arg(value_name = "HOST", required = true)]
    hosts: Vec<String>,
    #[command(flatten)]
    flags: ChangeFlags,
}

pub(crate) fn run(flags: MaintenanceFlags) -> anyhow::Result<ExitCode> {
    let Some(change) = flags.change else {
        print_all(&WINDOWS, &rows(&flags.cluster.client()?)?, &flags.form);
        return Ok(ExitCode::SUCCESS);
    };
    match change {
        Change::Schedule { hosts: named, from, long } => {
            let (client, agents, machines) = named.find()?;
            let long =
                long.map(|long| i64::try_from(long.as_nanos()).context("--for is too long")).transpose()?;
            let window = Downtime { from, long };
            let tasks = counted(agents.iter().map(|agent| agent.tasks).sum(), "task");
            let plan = format!("{}: {} ({tasks} there now)", window.shown(), hosts(&agents));
            named.flags.go_on(&plan, agents.len() > 1)?;
            let mut windows = without(&client, &machines)?;
            windows.push(json!({ "machine_ids": machines, "unavailability": window.message() }));
            update(&client, windows)?;
            println!("{plan}");
        }
        Change::Start(named) => {
            let (client, agents, machines) = named.find()?;
            let (shown, tasks) = (hosts(&agents), agents.iter().map(|agent| agent.tasks).sum());
            named.flags.go_on(&format!("{shown}: {} will be killed", counted(tasks, "task")), tasks > 0.0)?;
            take_down(&client, &machines)?;
            let names: Vec<_> = agents.iter().map(|agent| &*agent.host).collect();
            println!("{shown}: down. Back with: mesos maintenance stop {}", names.join(" "));
        }
        Change::Stop(named) => {
            let client = named.flags.client()?;
            let (shown, machines) = named.scheduled(&client)?;
            named.flags.go_on(&format!("{shown}: can be used again"), false)?;
            let part = json!({ "machines": machines });
            client.call(&json!({ "type": "STOP_MAINTENANCE", "stop_maintenance": part }))?;
            println!("{shown}: up; start its agent");
        }
        Change::Cancel(named) => {
            let client = named.flags.client()?;
            let (shown, machines) = named.scheduled(&client)?;
            named.flags.go_on(&format!("{shown}: no maintenance"), false)?;
            let windows = without(&client, &machines)?;
            update(&client, windows)?;
            println!("{shown}: no maintenance");
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The API takes only scheduled machines down, so the others get a window from now on.
fn take_down(client: &Client, machines: &[Value]) -> anyhow::Result<()> {
    let mut windows = windows(client)?;
    let scheduled = || windows.iter().flat_map(|window| window["machine_ids"].as_array()).flatten();
    let new: Vec<_> = machines.iter().filter(|it| !scheduled().any(|id| is_same(id, it))).cloned().collect();
    if !new.is_empty() {
        let window = Downtime { from: start("now").map_err(anyhow::Error::msg)?, long: None };
        windows.push(json!({ "machine_ids": new, "unavailability": window.message() }));
        update(client, windows)?;
    }
    let down =
        client.call(&json!({ "type": "START_MAINTENANCE", "start_maintenance": { "machines": machines } }));
    // Frameworks would leave machines that stay up.
    if down.is_err()
        && !new.is_empty()
        && without(client, &new).and_then(|rest| update(client, rest)).is_err()
    {
        return down.context("the machines are in the schedule now; `mesos maintenance` shows their states");
    }
    down
}

/// Masters compare host names without their case.
fn is_same(one: &Value, other: &Value) -> bool {
    let host = |id: &Value| id["hostname"].as_str().map(str::to_ascii_lowercase);
    one["ip"] == other["ip"] && host(one) == host(other)
}

fn update(client: &Client, windows: Vec<Value>) -> anyhow::Result<()> {
    let part = json!({ "schedule": { "windows": windows } });
    client.call(&json!({ "type": "UPDATE_MAINTENANCE_SCHEDULE", "update_maintenance_schedule": part }))
}

fn windows(client: &Client) -> anyhow::Result<Vec<Value>> {
    let mut said = client.ask(&json!({ "type": "GET_MAINTENANCE_SCHEDULE" }))?;
    let windows = &mut said["get_maintenance_schedule"]["schedule"]["windows"];
    Ok(windows.as_array_mut().map(std::mem::take).unwrap_or_default())
}

/// The schedule without these machines.
fn without(client: &Client, machines: &[Value]) -> anyhow::Result<Vec<Value>> {
    let mut windows = windows(client)?;
    for window in &mut windows {
        if let Some(ids) = window["machine_ids"].as_array_mut() {
            ids.retain(|id| !machines.iter().any(|it| is_same(id, it)));
        }
    }
    windows.retain(|window| window["machine_ids"].as_array().is_some_and(|ids| !ids.is_empty()));
    Ok(windows)
}

impl Hosts {
    /// Running agents, and their machines.
    fn find(&self) -> anyhow::Result<(Client, Vec<Agent>, Vec<Value>)> {
        let (client, agents) = self.flags.agents(&self.hosts)?;
        let said = client.ask(&json!({ "type": "GET_AGENTS" }))?;
        let all = said["get_agents"]["agents"].as_array().cloned().unwrap_or_default();
        let machine = |agent: &Agent| {
            let pid = all.iter().find(|it| it["agent_info"]["id"]["value"] == *agent.id);
            let pid = pid.and_then(|it| it["pid"].as_str()).unwrap_or_default();
            let address = pid.rsplit_once('@').map_or("", |(_, address)| address);
            let ip = address.rsplit_once(':').map_or("", |(ip, _)| ip);
            json!({ "hostname": agent.host, "ip": ip })
        };
        let machines = agents.iter().map(machine).collect();
        Ok((client, agents, machines))
    }

    /// The machines as the schedule names them. Their agents may be down.
    fn scheduled(&self, client: &Client) -> anyhow::Result<(String, Vec<Value>)> {
        let windows = windows(client)?;
        let all = || windows.iter().flat_map(|window| window["machine_ids"].as_array().into_iter().flatten());
        let find = |host: &String| {
            let found = all().find(|id| id["hostname"] == **host || id["ip"] == **host);
            found.cloned().ok_or_else(|| {
                Refusal::NotFound(format!("`{host}` is not in the schedule; `mesos maintenance` shows it"))
            })
        };
        Ok((self.hosts.join(", "), self.hosts.iter().map(find).collect::<Result<_, _>>()?))
    }
}

/// The names of frameworks by their ids.
fn names(client: &Client) -> anyhow::Result<BTreeMap<String, String>> {
    #[derive(Deserialize)]
    struct Frameworks {
        rows: Vec<Framework>,
    }
    #[derive(Deserialize)]
    struct Framework {
        id: String,
        #[serde(default)]
        name: String,
    }
    let asked = path("/views/frameworks", &[("filter", "not:state:ended"), ("rows", "1000")]);
    let found: Frameworks = client.get_json(&asked)?;
    Ok(found.rows.into_iter().map(|it| (it.id, it.name)).collect())
}

/// A row for the machines of a window that are in the same state and get the same answers.
fn rows(client: &Client) -> anyhow::Result<Vec<Object>> {
    let said = client.ask(&json!({ "type": "GET_MAINTENANCE_STATUS" }))?;
    let status = &said["get_maintenance_status"]["status"];
    let names = names(client)?;
    let is_down = |id: &Value| status["down_machines"].as_array().is_some_and(|all| all.contains(id));
    let answers = |id: &Value| {
        let machines = status["draining_machines"].as_array().into_iter().flatten();
        let statuses =
            machines.filter(|it| it["id"] == *id).flat_map(|it| it["statuses"].as_array()).flatten();
        let say = |it: &Value| {
            let id = it["framework_id"]["value"].as_str().unwrap_or_default();
            let answer = match it["status"].as_str() {
                Some("ACCEPT") => "accepts",
                Some("DECLINE") => "declines",
                _ => "has not answered",
            };
            format!("{} {answer}", names.get(id).map_or(id, String::as_str))
        };
        statuses.map(say).collect::<Vec<_>>().join(", ")
    };
    // Window, state and answers; and the hosts that share them.
    type Row<'a> = ((String, &'a str, String), Vec<&'a str>);
    let mut rows: Vec<Row<'_>> = Vec::new();
    let windows = windows(client)?;
    for window in &windows {
        let shown = Downtime::of(&window["unavailability"]).shown();
        for id in window["machine_ids"].as_array().into_iter().flatten() {
            let host = id["hostname"].as_str().or(id["ip"].as_str()).unwrap_or_default();
            let key = (shown.clone(), if is_down(id) { "down" } else { "planned" }, answers(id));
            match rows.iter_mut().find(|(known, _)| *known == key) {
                Some((_, hosts)) => hosts.push(host),
                None => rows.push((key, vec![host])),
            }
        }
    }
    let mut out = Vec::new();
    for ((window, state, answers), hosts) in rows {
        let hosts = hosts.join(", ");
        let row = json!({ "window": window, "state": state, "hosts": hosts, "answers": answers });
        out.extend(row.as_object().cloned());
    }
    Ok(out)
}
