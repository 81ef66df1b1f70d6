//! The lists of `mesos top`: their columns and orders.

use crate::commands::look::lists::{Object, float, text};
use crate::output::{megabytes, number};

const BAR: usize = 10;

pub(super) struct List {
    pub(super) view: &'static str,
    pub(super) heads: &'static [&'static str],
    pub(super) widths: &'static [u16],
    pub(super) orders: &'static [&'static str],
    pub(super) cells: fn(&Object) -> Vec<String>,
}

pub(super) static LISTS: [List; 4] = [
    List {
        view: "agents",
        heads: &["HOST", "STATE", "TASKS", "CPU USED/HELD/ALL", "MEM USED/HELD/ALL"],
        widths: &[20, 11, 5, 24, 28],
        orders: &["host", "-tasks", "-cpus_used", "-mem_used", "state"],
        cells: |row| {
            vec![
                text(row, "host"),
                text(row, "state"),
                amount(row, "tasks"),
                bar(row, "cpus"),
                bar(row, "mem"),
            ]
        },
    },
    List {
        view: "tasks",
        heads: &["STATE", "NAME", "HOST", "CPUS", "MEM", "FRAMEWORK", "REASON"],
        widths: &[11, 28, 16, 5, 8, 18, 24],
        orders: &["-since", "name", "-cpus", "-mem", "framework"],
        cells: |row| {
            vec![
                text(row, "state"),
                text(row, "name"),
                text(row, "agent"),
                amount(row, "cpus"),
                megabytes(float(row, "mem")),
                text(row, "framework"),
                text(row, "reason"),
            ]
        },
    },
    List {
        view: "frameworks",
        heads: &["NAME", "STATE", "TASKS", "CPUS", "MEM", "SHARE"],
        widths: &[28, 13, 6, 7, 10, 7],
        orders: &["name", "-tasks", "-cpus", "-share", "state"],
        cells: |row| {
            vec![
                text(row, "name"),
                text(row, "state"),
                amount(row, "tasks"),
                amount(row, "cpus"),
                megabytes(float(row, "mem")),
                percent(row, "share"),
            ]
        },
    },
    List {
        view: "roles",
        heads: &["ROLE", "WEIGHT", "SHARE", "FRAMEWORKS"],
        widths: &[32, 7, 7, 10],
        orders: &["name", "-share", "-weight"],
        cells: |row| {
            vec![text(row, "name"), amount(row, "weight"), percent(row, "share"), amount(row, "frameworks")]
        },
    },
];

pub(super) fn amount(row: &Object, name: &str) -> String {
    number(float(row, name))
}

fn percent(row: &Object, name: &str) -> String {
    format!("{:.0} %", 100.0 * float(row, name))
}

/// `██████▒▒░░  19/28/32`: used by tasks, with what is offered, and all.
fn bar(row: &Object, name: &str) -> String {
    let [used, offered] = ["used", "offered"].map(|what| float(row, &format!("{name}_{what}")));
    let (held, all) = (used + offered, float(row, name));
    let (unit, by) = match name {
        "mem" if all >= 10_000.0 => (" GB", 1000.0),
        "mem" => (" MB", 1.0),
        _ => ("", 1.0),
    };
    let part = |amount: f64| number(if unit.is_empty() { amount } else { (amount / by).round() });
    format!("{}  {}/{}/{}{unit}", filled(used, held, all), part(used), part(held), part(all))
}

pub(super) fn filled(used: f64, held: f64, all: f64) -> String {
    let cells = |amount: f64| {
        if all > 0.0 { (BAR as f64 * (amount / all).clamp(0.0, 1.0)).round() as usize } else { 0 }
    };
    let (used, held) = (cells(used), cells(held));
    "█".repeat(used) + &"▒".repeat(held.saturating_sub(used)) + &"░".repeat(BAR - held.max(used))
}
