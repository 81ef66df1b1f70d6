//! `results.csv`: the journal of a sweep as a table for spreadsheets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::{Journal, Line, named_values};
use crate::ShipError;

/// Returns the table of the journal in `directory`, or `None` for a single job. It has a row for each task that has ended, and for
/// each combination of values that has not run.
///
/// # Errors
/// As [`Journal::read`].
pub fn table(directory: &Path) -> Result<Option<Vec<u8>>, ShipError> {
    let mut lines = BTreeMap::new();
    let journal = Journal::read_lines(directory, |line| _ = lines.insert(line.step, line))?;
    let Some(header) = journal.headers.last().filter(|header| header.definition.is_array) else {
        return Ok(None);
    };
    let sweep = header.sweep();
    if !sweep.parameters.is_empty() {
        for step in header.steps.iter() {
            let values = || named_values(&sweep, step);
            lines.entry(step).or_insert_with(|| Line { step, values: values(), ..Line::default() });
        }
    }
    let mut names = Vec::from_iter(sweep.parameters.iter().map(|parameter| match parameter.name.as_str() {
        "" => "line",
        name => name,
    }));
    let earlier_names =
        BTreeSet::from_iter(lines.values().flat_map(|line| line.values.keys().map(String::as_str)));
    names.extend(Vec::from_iter(earlier_names.into_iter().filter(|name| !names.contains(name))));

    let columns = [&["task"][..], &names, &["outcome", "exit", "error", "seconds", "node"]].concat();
    let mut rows = vec![Vec::from_iter(columns.into_iter().map(str::to_owned))];
    rows.extend(lines.values().map(|line| row(line, &names)));
    Ok(Some(mesos_table::to_csv(rows)?))
}

fn row(line: &Line, names: &[&str]) -> Vec<String> {
    let outcome = if line.has_succeeded() {
        "succeeded"
    } else if line.ended_at.is_some() {
        "failed"
    } else {
        "not run"
    };
    let signal = line.signal.map(|signal| format!("signal {signal}"));
    let mut cells = vec![line.step.to_string()];
    cells.extend(names.iter().map(|name| line.values.get(*name).cloned().unwrap_or_default()));
    cells.extend([
        outcome.to_owned(),
        line.exit.map(|code| code.to_string()).unwrap_or_default(),
        line.error.clone().or(signal).unwrap_or_default(),
        line.secs.map(|secs| secs.to_string()).unwrap_or_default(),
        line.agent.clone(),
    ]);
    cells
}
