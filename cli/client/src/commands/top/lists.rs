//! Columns and sort orders of the lists in `mesos top`.

use std::collections::BTreeMap;

use mesos_api::views::{AgentRow, TaskRow};

use crate::client::Client;
use crate::lists::{self, FRAMEWORKS, Object, ROLES, TASKS, ViewRow, amount, column, fields, or_empty};
use crate::output::number;

const BAR: usize = 10;
const ROWS_MAX: usize = 500;
/// The usage of each task takes a request.
const GPU_TASKS_MAX: usize = 64;

pub(crate) struct List {
    pub view: &'static str,
    pub(crate) orders: &'static [&'static str],
    /// Takes a filter and a sort order.
    pub(crate) fetch: fn(&Client, &str, &str) -> anyhow::Result<Table>,
}

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) heads: Vec<String>,
    /// The cells and the fields of each row.
    pub(crate) rows: Vec<(Vec<String>, Object)>,
}

impl Table {
    pub(crate) fn of<R: ViewRow>(list: &lists::List<R>, rows: &[R]) -> Table {
        let columns = || list.columns.iter().filter(|it| !it.wide && it.head.0 != "ID");
        let row = |row: &R| (columns().map(|it| (it.cell)(row)).collect(), fields(row));
        Table {
            heads: columns().map(|it| it.head.0.to_owned()).collect(),
            rows: rows.iter().map(row).collect(),
        }
    }
}

fn fetch<R: ViewRow>(
    list: &lists::List<R>,
    client: &Client,
    filter: &str,
    sort: &str,
) -> anyhow::Result<Table> {
    Ok(Table::of(list, &client.page(list.view, filter, sort, ROWS_MAX)?.rows))
}

/// Lists the tasks, with a column for the usage of GPUs if any task has some.
fn tasks(client: &Client, filter: &str, sort: &str) -> anyhow::Result<Table> {
    let rows: Vec<TaskRow<'static>> = client.page(TASKS.view, filter, sort, ROWS_MAX)?.rows;
    let mut table = Table::of(&TASKS, &rows);
    let is_on_gpu = |row: &TaskRow<'_>| row.gpus > Some(0.0) && row.state == "running";
    let with_gpus = rows.iter().enumerate().filter(|(_, row)| is_on_gpu(row)).take(GPU_TASKS_MAX);
    let usage_of = |row: &TaskRow<'_>| {
        crate::gpu_usage::current(client, &[("task", &row.id), ("framework", &row.framework_id)])
    };
    let mut usages = BTreeMap::from_iter(with_gpus.filter_map(|(index, row)| Some((index, usage_of(row)?))));
    if !usages.is_empty() {
        // The last column is a text of any length.
        let column = table.heads.len() - 1;
        table.heads.insert(column, "GPU USAGE".to_owned());
        for (index, (cells, _)) in table.rows.iter_mut().enumerate() {
            cells.insert(column, usages.remove(&index).unwrap_or_default());
        }
    }
    Ok(table)
}

pub(crate) static AGENTS: lists::List<AgentRow<'static>> = lists::List {
    columns: &[
        column("HOST", |row| or_empty(&row.host)),
        column("STATE", |row| row.state.to_string()),
        amount("TASKS", |row| number(row.tasks as f64)),
        column("CPU USED/HELD/ALL", |row| bar("cpus", [row.cpus_used, row.cpus_offered, row.cpus])),
        column("MEM USED/HELD/ALL", |row| bar("mem", [row.mem_used, row.mem_offered, row.mem])),
    ],
    ..lists::List::of("agents", &["host"])
};

#[rustfmt::skip]
pub(crate) static LISTS: [List; 4] = [
    List { view: "agents", orders: &["host", "-tasks", "-cpus_used", "-mem_used", "state"], fetch: |it, filter, sort| fetch(&AGENTS, it, filter, sort) },
    List { view: "tasks", orders: &["-since", "name", "-cpus", "-mem", "framework"], fetch: tasks },
    List { view: "frameworks", orders: &["name", "-tasks", "-cpus", "-share", "state"], fetch: |it, filter, sort| fetch(&FRAMEWORKS, it, filter, sort) },
    List { view: "roles", orders: &["name", "-share", "-weight"], fetch: |it, filter, sort| fetch(&ROLES, it, filter, sort) },
];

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
