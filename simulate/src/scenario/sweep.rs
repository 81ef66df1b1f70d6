//! Parameter sweeps: overrides values in a scenario's text, so that one file yields several runs.

use std::ops::Range;
use std::str::FromStr;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::error::InvalidLine;

/// The fields of `[[frameworks.jobs]]`. Any other field belongs to the framework itself.
const JOB_FIELDS: [&str; 13] = [
    "count",
    "first",
    "every",
    "tasks",
    "resources",
    "duration",
    "together",
    "per_offer",
    "agents",
    "prefers",
    "replicas",
    "patience",
    "slower",
];

/// A parameter sweep: `weight.ads=1,2,4`, `master.allocation_interval=1secs,5secs`, `seed=1..20`. A range of integers
/// includes both ends.
///
/// `FIELD.NAME` selects a field of the agent class or framework with that name, or of all jobs of that
/// framework.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sweep {
    /// The parameter to override.
    pub key: String,
    /// The values to try, one per run.
    pub values: Vec<String>,
}

/// The most values in a range.
const RANGE_MAX: u64 = 10_000;

/// Why a text is not a sweep.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages document the variants.
pub enum SweepError {
    #[error("expected FIELD.NAME=VALUE,VALUE such as weight.ads=1,2,4, found `{0}`")]
    Syntax(String),
    #[error("expected an ascending range of at most {RANGE_MAX} values, such as 1..20, found `{0}`")]
    Range(String),
}

impl FromStr for Sweep {
    type Err = SweepError;

    fn from_str(text: &str) -> Result<Sweep, SweepError> {
        let (key, values) = text.split_once('=').ok_or_else(|| SweepError::Syntax(text.to_owned()))?;
        let range =
            values.split_once("..").and_then(|(from, to)| Some(from.parse::<u64>().ok()?..=to.parse().ok()?));
        let values: Vec<_> = match range {
            Some(range) if range.is_empty() || range.end() - range.start() >= RANGE_MAX => {
                return Err(SweepError::Range(values.to_owned()));
            }
            Some(range) => range.map(|value| value.to_string()).collect(),
            None => values.split(',').map(|value| value.trim().to_owned()).collect(),
        };
        match key.trim().is_empty() || values.iter().any(String::is_empty) {
            true => Err(SweepError::Syntax(text.to_owned())),
            false => Ok(Sweep { key: key.trim().to_owned(), values }),
        }
    }
}

/// Returns `text` with `key` set to `value`.
pub(super) fn set(text: &str, key: &str, value: &str) -> Result<String, InvalidLine> {
    let at =
        |error: toml::de::Error| InvalidLine::new(text, error.span().unwrap_or_default(), error.message());
    let file = DeTable::parse(text).map_err(at)?;
    let file = file.get_ref();
    let places = match key.split_once('.') {
        // Top-level keys must come before the first table.
        None => vec![match place(file, key) {
            Place::New(_, field) => Place::New(0, field),
            place => place,
        }],
        Some(("master", flag)) => match find(file, "master").and_then(|it| it.get_ref().as_table()) {
            Some(master) => vec![place(master, flag)],
            // A table appended at the end of the file cannot land inside another table.
            None => return Ok(format!("{text}\n[master]\n{flag} = {}\n", literal(value, true))),
        },
        Some((field, name)) => {
            let frameworks = tables(file, "frameworks").find(|it| is_named(it, name));
            match frameworks {
                Some(framework) if JOB_FIELDS.contains(&field) => {
                    tables(framework, "jobs").map(|jobs| place(jobs, field)).collect()
                }
                Some(framework) => vec![place(framework, field)],
                None => tables(file, "agents")
                    .filter(|it| is_named(it, name))
                    .map(|it| place(it, field))
                    .collect(),
            }
        }
    };
    if places.is_empty() {
        let message =
            format!("expected agents or a framework with jobs for `{key}`, and found none of that name");
        return Err(InvalidLine::in_line(text, 1, &message));
    }
    let mut text = text.to_owned();
    // Edit back to front, so that earlier offsets stay valid.
    for place in places.into_iter().rev() {
        match place {
            Place::Value(span, is_text) => text.replace_range(span, &literal(value, is_text)),
            Place::New(at, field) => text.insert_str(at, &format!("{field} = {}\n", literal(value, false))),
        }
    }
    Ok(text)
}

enum Place<'a> {
    /// The byte range of an existing value, and whether it is a string.
    Value(Range<usize>, bool),
    /// The offset at which to insert a line for this field.
    New(usize, &'a str),
}

fn place<'a>(table: &DeTable<'_>, field: &'a str) -> Place<'a> {
    match find(table, field) {
        Some(value) => Place::Value(value.span(), value.get_ref().is_str()),
        None => Place::New(table.keys().map(|key| key.span().start).min().unwrap_or(0), field),
    }
}

fn find<'a, 'i>(table: &'a DeTable<'i>, field: &str) -> Option<&'a Spanned<DeValue<'i>>> {
    table.iter().find(|(key, _)| key.get_ref() == field).map(|(_, value)| value)
}

fn tables<'a, 'i: 'a>(table: &'a DeTable<'i>, field: &str) -> impl Iterator<Item = &'a DeTable<'i>> {
    let all = find(table, field).and_then(|it| it.get_ref().as_array());
    all.into_iter().flat_map(|all| all.iter()).filter_map(|it| it.get_ref().as_table())
}

fn is_named(table: &DeTable<'_>, name: &str) -> bool {
    find(table, "name").and_then(|it| it.get_ref().as_str()) == Some(name)
}

/// Formats a TOML literal: numbers and booleans verbatim, anything else as a string.
fn literal(value: &str, is_text: bool) -> String {
    let is_plain = value.parse::<f64>().is_ok() || matches!(value, "true" | "false");
    match is_plain && !is_text {
        true => value.to_owned(),
        false => toml::Value::String(value.to_owned()).to_string(),
    }
}
