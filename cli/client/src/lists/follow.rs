//! Implements `--watch` for the master's lists, which it streams.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::ops::ControlFlow;
use std::process::ExitCode;

use anyhow::bail;
use mesos_api::views::PageUpdate;
use serde_json::Value;

use super::columns::{fields, text};
use super::{List, Printer, RowFlags, ViewRow};
use crate::client::{Client, PAGE_SIZE, with_query};
use crate::error::CommandError;
use crate::output::Screen;

/// Maximum number of IDs in one filter.
const IDS_MAX: usize = 15;

/// The current rows of a watched list, keyed by position.
struct WatchedRows<R>(BTreeMap<usize, R>);

impl<R: ViewRow> WatchedRows<R> {
    /// Applies an update. Returns the new or changed rows, and the rows that left the list. A row that only
    /// moved is in neither.
    fn take(
        &mut self,
        rows: BTreeMap<usize, R>,
        matching: Option<usize>,
        key: &[&str],
    ) -> (Vec<R>, RowsById<R>) {
        let mut known: RowsById<R> = self.0.values().map(|row| (id(row, key), row.clone())).collect();
        let changed = rows.values().filter(|row| known.get(&id(*row, key)) != Some(*row)).cloned().collect();
        self.0.extend(rows);
        self.0.retain(|place, _| *place < matching.unwrap_or(usize::MAX));
        for row in self.0.values() {
            known.remove(&id(row, key));
        }
        (changed, known)
    }
}

/// Rows keyed by ID.
type RowsById<R> = BTreeMap<Vec<String>, R>;

/// Fetches the current state of rows that no longer match the filter. Omits unchanged rows and rows that the
/// master has dropped.
fn changed_outside<R: ViewRow>(
    list: &List<R>,
    client: &Client,
    mut left: RowsById<R>,
) -> anyhow::Result<Vec<R>> {
    let column = list.key.last().copied().unwrap_or(list.name);
    let ids: Vec<_> = left.values().map(|row| format!("={}", text(&fields(row), column))).collect();
    let mut changed = Vec::new();
    for ids in ids.chunks(IDS_MAX) {
        let filter = format!("{column}:\"{}\"", ids.join(","));
        let rows = client.rows::<R>(list.view, &filter)?.into_iter();
        changed.extend(rows.filter(|row| left.remove(&id(row, list.key)).is_some_and(|old| old != *row)));
    }
    Ok(changed)
}

fn id(row: &impl ViewRow, key: &[&str]) -> Vec<String> {
    let row = fields(row);
    key.iter().map(|field| row.get(*field).map(Value::to_string).unwrap_or_default()).collect()
}

/// Watches a list, reconnecting after a failover. Redraws in place on a terminal; in a pipe, prints each
/// changed row.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(crate) fn watch<R: ViewRow>(
    list: &'static List<R>,
    client: &Client,
    filter: &str,
    flags: &RowFlags,
) -> anyhow::Result<ExitCode> {
    let redraws = std::io::stdout().is_terminal()
        && matches!(flags.form.output(), None | Some("wide"))
        && list.view != "events";
    let n_rows = if redraws { Screen::height() } else { PAGE_SIZE };
    let sort = flags.sort.as_deref().unwrap_or_default();
    // The master lists the newest events first, but they are printed in the order in which they happened.
    let is_log = list.view == "events" && matches!(sort, "" | "n");
    let sort = if is_log { "-n" } else { sort };
    let followed = with_query(
        &format!("/views/{}", list.view),
        &[("filter", filter), ("sort", sort), ("rows", &n_rows.to_string())],
    );
    let (mut shown, mut screen) = (WatchedRows(BTreeMap::new()), Screen::default());
    let mut printer = Printer::new(list, &flags.form.streamed());
    let table = |shown: &WatchedRows<R>| {
        Printer::new(list, &flags.form).table(&shown.0.values().cloned().collect::<Vec<_>>())
    };
    // Events never change. A bare name would look like a row that matches.
    let shows_leaving = !filter.is_empty() && list.view != "events" && flags.form.output() != Some("name");
    let (mut has_begun, mut is_connected, mut is_cut) = (false, false, false);
    loop {
        let ended = client.follow(&followed, |line| {
            let changes: PageUpdate<R> = serde_json::from_str(line)?;
            if let Some(error) = changes.error {
                bail!(CommandError::Usage(error));
            }
            (has_begun, is_connected) = (true, true);
            if !redraws && !is_log && !is_cut && changes.matching > Some(PAGE_SIZE) {
                is_cut = true;
                eprintln!("mesos: following only the first {PAGE_SIZE} {}; use a narrower filter", list.view);
            }
            let (mut changed, left) = shown.take(changes.rows, changes.matching, list.key);
            if is_log {
                changed.reverse();
                if changed.len() == PAGE_SIZE {
                    eprintln!(
                        "mesos: skipping to the last {PAGE_SIZE} events; --since without --watch lists more"
                    );
                }
            }
            let is_read = if redraws {
                screen.draw(&table(&shown))
            } else {
                printer.print(&changed)
                    && (!shows_leaving || printer.print(&changed_outside(list, client, left)?))
            };
            Ok(if is_read { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        });
        let Err(error) = ended else { return Ok(ExitCode::SUCCESS) };
        if !has_begun || !matches!(error.downcast_ref(), None | Some(CommandError::NoAnswer(_))) {
            return Err(error);
        }
        if std::mem::take(&mut is_connected) {
            let problem = format!("mesos: {error:#}; reconnecting\n");
            if redraws {
                screen.draw(&(problem + &table(&shown)));
            } else {
                eprint!("{problem}");
            }
        }
        std::thread::sleep(crate::poll::INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::lists::Object;

    #[test]
    fn rows_that_only_move_have_not_changed() {
        let mut places = WatchedRows::<Object>(BTreeMap::new());
        let mut take = |rows: &[(&str, &str)]| {
            let row = |(id, state): &(&str, &str)| {
                serde_json::from_value::<Object>(json!({ "id": id, "state": state })).unwrap()
            };
            let message = rows.iter().map(row).enumerate().collect();
            let (changed, _) = places.take(message, Some(rows.len()), &["id"]);
            changed.iter().map(|row| row["id"].as_str().unwrap_or_default().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(take(&[("a", "running"), ("b", "running")]), ["a", "b"]);
        assert_eq!(take(&[("c", "staging"), ("a", "running"), ("b", "failed")]), ["c", "b"]);
        assert_eq!(take(&[("a", "running")]), Vec::<String>::new());
        assert_eq!(take(&[("b", "failed")]), ["b"], "it was gone");
    }
}
