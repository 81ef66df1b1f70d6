//! The columns of each list.

use std::fmt::Display;

use mesos_api::views::{AgentRow, Amounts, EventRow, FrameworkRow, MasterRow, OfferRow, RoleRow, TaskRow};
use serde::Serialize;
use serde_json::{Map, Value};

use crate::output::{Head, megabytes, now, number, span};

pub(crate) type Object = Map<String, Value>;

pub struct Column<R = Object> {
    pub(crate) head: Head,
    /// Shown only with `-o wide`.
    pub(crate) wide: bool,
    pub(crate) cell: fn(&R) -> String,
}

pub const fn column<R>(title: &'static str, cell: fn(&R) -> String) -> Column<R> {
    Column { head: (title, false), wide: false, cell }
}

pub(crate) const fn amount<R>(title: &'static str, cell: fn(&R) -> String) -> Column<R> {
    Column { head: (title, true), wide: false, cell }
}

const fn wide<R>(column: Column<R>) -> Column<R> {
    Column { wide: true, ..column }
}

/// How rows of type `R` are printed and looked up.
pub struct List<R: 'static = Object> {
    /// The name of the view, and of the command.
    pub view: &'static str,
    pub columns: &'static [Column<R>],
    /// The field that `-o name` prints.
    pub name: &'static str,
    /// The fields that uniquely identify a row.
    pub key: &'static [&'static str],
    /// The fields that a user-supplied name is matched against, in order.
    pub name_fields: &'static [&'static str],
}

impl<R> List<R> {
    /// Returns a list without columns, whose rows are named by the first of `name_fields`.
    pub const fn of(view: &'static str, name_fields: &'static [&'static str]) -> List<R> {
        List { view, columns: &[], name: name_fields[0], key: name_fields, name_fields }
    }
}

pub(crate) static AGENTS: List<AgentRow<'static>> = List {
    view: "agents",
    name: "host",
    key: &["id"],
    name_fields: &["host", "id"],
    columns: &[
        column("HOST", |row| or_empty(&row.host)),
        column("STATE", |row| row.state.to_string()),
        amount("TASKS", |row| number(row.tasks as f64)),
        amount("CPUS", |row| used_count(row.cpus_used, row.cpus)),
        amount("MEM", |row| used_megabytes(row.mem_used, row.mem)),
        wide(amount("DISK", |row| used_megabytes(row.disk_used, row.disk))),
        wide(amount("GPUS", |row| used_count(row.gpus_used, row.gpus))),
        wide(column("ADDRESS", |row| or_empty(&row.address))),
        wide(column("ATTRIBUTES", |row| named(&row.attributes))),
        column("ID", |row| id_suffix(&row.id)),
    ],
};

pub(crate) static TASKS: List<TaskRow<'static>> = List {
    view: "tasks",
    name: "id",
    key: &["framework_id", "id"],
    name_fields: &["name", "id"],
    columns: &[
        column("STATE", |row| row.state.to_string()),
        column("AGE", |row| age(row.since)),
        column("NAME", |row| or_empty(&row.name)),
        column("HOST", |row| or_empty(&row.agent)),
        amount("CPUS", |row| number(row.cpus)),
        amount("MEM", |row| megabytes(row.mem)),
        wide(column("FRAMEWORK", |row| or_empty(&row.framework))),
        wide(column("ROLE", |row| or_empty(&row.role))),
        column("ID", |row| row.id.to_string()),
        column("", |row| or_empty(&row.reason)),
    ],
};

pub(crate) static FRAMEWORKS: List<FrameworkRow<'static>> = List {
    view: "frameworks",
    name: "id",
    key: &["id"],
    name_fields: &["name", "id"],
    columns: &[
        column("NAME", |row| or_empty(&row.name)),
        column("ROLES", |row| row.roles.join(",")),
        column("STATE", |row| row.state.to_string()),
        amount("TASKS", |row| number(row.tasks as f64)),
        amount("CPUS", |row| number(row.cpus)),
        amount("SHARE", |row| percent(row.share)),
        wide(column("USER", |row| or_empty(&row.user))),
        wide(column("SINCE", |row| age(row.since))),
        wide(column("PAGE", |row| or_empty(&row.url))),
        column("ID", |row| id_suffix(&row.id)),
        column("", |row| match row.ends {
            Some(at) => format!("{} left to reconnect", span(at - now())),
            None => String::new(),
        }),
    ],
};

pub(crate) static ROLES: List<RoleRow<'static>> = List {
    columns: &[
        column("ROLE", |row| row.name.to_string()),
        amount("PRIORITY", |row| number(row.priority)),
        amount("WEIGHT", |row| number(row.weight)),
        amount("SHARE", |row| percent(row.share)),
        amount("FRAMEWORKS", |row| number(row.frameworks as f64)),
        column("CPUS HELD/GUARANTEED/LIMIT", |row| quota(row, "cpus")),
        wide(column("MEM", |row| quota(row, "mem"))),
    ],
    ..List::of("roles", &["name"])
};

pub(crate) static OFFERS: List<OfferRow<'static>> = List {
    columns: &[
        column("FRAMEWORK", |row| or_empty(&row.framework)),
        column("ROLE", |row| or_empty(&row.role)),
        column("HOST", |row| or_empty(&row.agent)),
        column("AGE", |row| age(row.since)),
        amount("CPUS", |row| number(row.cpus)),
        amount("MEM", |row| megabytes(row.mem)),
        column("ID", |row| id_suffix(&row.id)),
    ],
    ..List::of("offers", &["id"])
};

pub(crate) static EVENTS: List<EventRow<'static>> = List {
    view: "events",
    name: "id",
    key: &["n"],
    name_fields: &["name", "id"],
    columns: &[
        column("AGE", |row| age(Some(row.at))),
        column("WHAT", |row| row.kind.to_string()),
        column("NAME", |row| row.service.as_ref().unwrap_or(&row.name).to_string()),
        column("STATE", |row| row.state.to_string()),
        column("FRAMEWORK", |row| or_empty(&row.framework)),
        column("HOST", |row| or_empty(&row.agent)),
        wide(column("ROLE", |row| row.role.as_deref().unwrap_or_default().join(","))),
        wide(column("ID", |row| row.id.to_string())),
        column("", |row| or_empty(&row.reason)),
    ],
};

pub static MASTERS: List<MasterRow<'static>> = List {
    columns: &[
        column("MASTER", |row| row.host.to_string()),
        column("STATE", |row| row.state.to_string()),
        amount("BEHIND", |row| row.behind.map_or("–".to_owned(), |n| number(n as f64))),
        column("LAST_SEEN", |row| match row.heard_secs_ago {
            Some(secs) => format!("{secs:.1} s ago"),
            None => "–".to_owned(),
        }),
    ],
    ..List::of("masters", &["host"])
};

pub(crate) fn text(row: &Object, name: &str) -> String {
    row.get(name).and_then(Value::as_str).unwrap_or_default().to_owned()
}

pub(crate) fn float(row: &Object, name: &str) -> f64 {
    row.get(name).and_then(Value::as_f64).unwrap_or_default()
}

/// Converts a row to a JSON object with sorted keys, for `-o json` and for access by column name.
pub(crate) fn fields(row: &impl Serialize) -> Object {
    match mesos_api::json::to_value(row) {
        Value::Object(fields) => fields,
        _ => Object::new(),
    }
}

pub(crate) fn or_empty(text: &Option<impl ToString>) -> String {
    text.as_ref().map(ToString::to_string).unwrap_or_default()
}

/// Formats the time elapsed since `at`, which is in Unix seconds.
pub(crate) fn age(at: Option<f64>) -> String {
    at.map_or("–".to_owned(), |at| span(now() - at))
}

/// Formats 0.25 as `25 %`.
pub(crate) fn percent(fraction: f64) -> String {
    format!("{:.0} %", 100.0 * fraction)
}

/// Returns the last segment of an ID, e.g. `S12`.
fn id_suffix(id: &str) -> String {
    id.rsplit('-').next().unwrap_or_default().to_owned()
}

/// `28/32`
fn used_count(used: Option<f64>, total: Option<f64>) -> String {
    let Some((used, total)) = used.zip(total) else { return "–".to_owned() };
    format!("{}/{}", number(used), number(total))
}

/// `96/128 GB`
fn used_megabytes(used: Option<f64>, total: Option<f64>) -> String {
    let Some((used, total)) = used.zip(total) else { return "–".to_owned() };
    let total_text = megabytes(total);
    let by = match total_text.rsplit(' ').next() {
        Some("TB") => 1e6,
        Some("GB") => 1e3,
        _ => 1.0,
    };
    format!("{}/{total_text}", number((used / by).round()))
}

/// `rack:r1 zone:z2`
pub(super) fn named(values: impl IntoIterator<Item = (impl Display, impl Display)>) -> String {
    values.into_iter().map(|(name, value)| format!("{name}:{value}")).collect::<Vec<_>>().join(" ")
}

/// Formats held/guarantee/limit, e.g. `60/100/200`, with `–` for unset values.
fn quota(row: &RoleRow<'_>, resource: &str) -> String {
    let shown = |amounts: &Option<Amounts<'_>>| {
        amounts.as_ref().and_then(|amounts| amounts.get(resource).copied()).map_or("–".to_owned(), number)
    };
    let held = row.held.get(resource).copied().unwrap_or_default();
    format!("{}/{}/{}", number(held), shown(&row.guaranteed), shown(&row.limits))
}
