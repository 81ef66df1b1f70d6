//! Columns and sort orders of the lists in `mesos top`.

use mesos_api::views::{AgentRow, FrameworkRow, Page, RoleRow, TaskRow};
use serde::de::DeserializeOwned;

use crate::client::Client;
use crate::lists::{or_empty, percent};
use crate::output::{megabytes, number};

const BAR: usize = 10;

pub(crate) struct List {
    pub view: &'static str,
    pub(crate) heads: &'static [&'static str],
    pub(crate) widths: &'static [u16],
    pub(crate) orders: &'static [&'static str],
    /// Requests a page of the list from the given path.
    pub(crate) fetch: fn(&Client, &str) -> anyhow::Result<Vec<Entry>>,
}

/// A row of one of the lists.
pub(crate) enum Entry {
    Agent(AgentRow<'static>),
    Task(TaskRow<'static>),
    Framework(FrameworkRow<'static>),
    Role(RoleRow<'static>),
}

fn fetch<R: DeserializeOwned>(
    client: &Client,
    path: &str,
    entry: fn(R) -> Entry,
) -> anyhow::Result<Vec<Entry>> {
    Ok(client.get_json::<Page<R>>(path)?.rows.into_iter().map(entry).collect())
}

pub(crate) static LISTS: [List; 4] = [
    List {
        view: "agents",
        heads: &["HOST", "STATE", "TASKS", "CPU USED/HELD/ALL", "MEM USED/HELD/ALL"],
        widths: &[20, 11, 5, 24, 28],
        orders: &["host", "-tasks", "-cpus_used", "-mem_used", "state"],
        fetch: |client, path| fetch(client, path, Entry::Agent),
    },
    List {
        view: "tasks",
        heads: &["STATE", "NAME", "HOST", "CPUS", "MEM", "FRAMEWORK", "REASON"],
        widths: &[11, 28, 16, 5, 8, 18, 24],
        orders: &["-since", "name", "-cpus", "-mem", "framework"],
        fetch: |client, path| fetch(client, path, Entry::Task),
    },
    List {
        view: "frameworks",
        heads: &["NAME", "STATE", "TASKS", "CPUS", "MEM", "SHARE"],
        widths: &[28, 13, 6, 7, 10, 7],
        orders: &["name", "-tasks", "-cpus", "-share", "state"],
        fetch: |client, path| fetch(client, path, Entry::Framework),
    },
    List {
        view: "roles",
        heads: &["ROLE", "WEIGHT", "SHARE", "FRAMEWORKS"],
        widths: &[32, 7, 7, 10],
        orders: &["name", "-share", "-weight"],
        fetch: |client, path| fetch(client, path, Entry::Role),
    },
];

impl Entry {
    /// One cell for each of [`List::heads`].
    pub(crate) fn cells(&self) -> Vec<String> {
        match self {
            Entry::Agent(row) => vec![
                or_empty(&row.host),
                row.state.to_string(),
                number(row.tasks as f64),
                bar("cpus", [row.cpus_used, row.cpus_offered, row.cpus]),
                bar("mem", [row.mem_used, row.mem_offered, row.mem]),
            ],
            Entry::Task(row) => vec![
                row.state.to_string(),
                or_empty(&row.name),
                or_empty(&row.agent),
                number(row.cpus),
                megabytes(row.mem),
                or_empty(&row.framework),
                or_empty(&row.reason),
            ],
            Entry::Framework(row) => vec![
                or_empty(&row.name),
                row.state.to_string(),
                number(row.tasks as f64),
                number(row.cpus),
                megabytes(row.mem),
                percent(row.share),
            ],
            Entry::Role(row) => {
                vec![
                    row.name.to_string(),
                    number(row.weight),
                    percent(row.share),
                    number(row.frameworks as f64),
                ]
            }
        }
    }
}

/// Formats used, used plus offered, and total as `██████▒▒░░  19/28/32`.
fn bar(name: &str, amounts: [Option<f64>; 3]) -> String {
    let [used, offered, all] = amounts.map(Option::unwrap_or_default);
    let held = used + offered;
    let (unit, by) = match name {
        "mem" if all >= 10_000.0 => (" GB", 1000.0),
        "mem" => (" MB", 1.0),
        _ => ("", 1.0),
    };
    let part = |amount: f64| number(if unit.is_empty() { amount } else { (amount / by).round() });
    format!("{}  {}/{}/{}{unit}", filled(used, held, all), part(used), part(held), part(all))
}

pub(crate) fn filled(used: f64, held: f64, all: f64) -> String {
    let cells = |amount: f64| {
        if all > 0.0 { (BAR as f64 * (amount / all).clamp(0.0, 1.0)).round() as usize } else { 0 }
    };
    let (used, held) = (cells(used), cells(held));
    "█".repeat(used) + &"▒".repeat(held.saturating_sub(used)) + &"░".repeat(BAR - held.max(used))
}
