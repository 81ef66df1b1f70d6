//! `results.csv`: the journal of a sweep as a table for spreadsheets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use mesos_batch_shipping::TABLE;

use super::journal::{Journal, Line, named_values};

/// Writes a row for each task that has ended, and for each combination of values that has not run.
pub(super) fn write(directory: &Path) -> anyhow::Result<()> {
    let mut lines = BTreeMap::new();
    let journal = Journal::read(directory, |line| _ = lines.insert(line.step, line))?;
    let Some(header) = journal.headers.last().filter(|header| header.definition.is_array) else {
        return Ok(());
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
    let rows = lines.values().map(|line| row(line, &names));
    let text =
        mesos_table::to_csv(std::iter::once(columns.into_iter().map(str::to_owned).collect()).chain(rows))?;
    crate::output_file::write_durably(&directory.join(TABLE), 0o666, text)
}

fn row(line: &Line, names: &[&str]) -> Vec<String> {
    let has_run = line.has_succeeded() || line.ended_at.is_some();
    let outcome = match (line.has_succeeded(), has_run) {
        (true, _) => "succeeded",
        (false, true) => "failed",
        (false, false) => "not run",
    };
    let signal = line.signal.map(|signal| format!("signal {signal}"));
    let mut cells = vec![line.step.to_string()];
    cells.extend(names.iter().map(|name| line.values.get(*name).cloned().unwrap_or_default()));
    cells.extend([
        outcome.to_owned(),
        line.exit.map(|code| code.to_string()).unwrap_or_default(),
        line.error.clone().or(signal).unwrap_or_default(),
        if has_run { line.secs.to_string() } else { String::new() },
        line.agent.clone(),
    ]);
    cells
}
