//! `results.csv`: the journal of a sweep as a table for spreadsheets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::{Journal, Line, named_values};
use crate::ShipError;

/// Returns the table of the journal in `directory`, or `None` for a single job. It has a row for each task that has ended, and for
/// each task of the latest command that has not run.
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
    for step in header.steps.iter() {
        lines.entry(step).or_insert_with(|| Line {
            step,
            values: named_values(&sweep, step),
            ..Line::default()
        });
    }
    let current = sweep.indices();
    let is_dropped = |step: u32| !sweep.parameters.is_empty() && !current.contains(step);
    let mut names = Vec::from_iter(sweep.parameters.iter().map(|parameter| match parameter.name.as_str() {
        "" => "line",
        name => name,
    }));
    let earlier_names =
        BTreeSet::from_iter(lines.values().flat_map(|line| line.values.keys().map(String::as_str)));
    names.extend(Vec::from_iter(earlier_names.into_iter().filter(|name| !names.contains(name))));

    let own_column =
        |name: &str| if names.contains(&name) { format!("mesos_{name}") } else { name.to_owned() };
    let mut columns = vec![own_column("task")];
    columns.extend(names.iter().map(|name| (*name).to_owned()));
    columns.extend(["outcome", "exit", "error", "seconds", "node"].map(own_column));
    let mut rows = vec![columns];
    for line in lines.values() {
        let outcome = if is_dropped(line.step) { "dropped" } else { outcome(line) };
        rows.push(row(line, outcome, &names));
    }
    Ok(Some(mesos_table::to_csv(rows)?))
}

fn outcome(line: &Line) -> &'static str {
    if line.has_succeeded() {
        "succeeded"
    } else if line.ended_at.is_some() {
        "failed"
    } else {
        "not run"
    }
}

fn row(line: &Line, outcome: &str, names: &[&str]) -> Vec<String> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_row_is_no_success_and_no_column_has_the_name_of_another() {
        let directory = tempfile::tempdir().unwrap();
        let lines = [
            r#"{"step":1,"exit":0,"values":{"node":"old"},"agent":"m1"}"#,
            r#"{"command":[],"is_array":true,"parameters":[{"name":"node","values":["new"]}],"positions":[0,1],"steps":"2"}"#,
        ];
        std::fs::write(directory.path().join(crate::JOURNAL), lines.join("\n") + "\n").unwrap();
        assert_eq!(
            String::from_utf8(table(directory.path()).unwrap().unwrap()).unwrap(),
            "task,node,outcome,exit,error,seconds,mesos_node\n1,old,dropped,0,,,m1\n2,new,not run,,,,\n"
        );
    }
}
