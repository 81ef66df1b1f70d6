//! Follows a list (`--watch`), or waits for it (`--until`).

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::ops::ControlFlow;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use serde::Deserialize;
use serde_json::Value;

use super::columns::{Object, text};
use super::{List, ListFlags, PART, Printer, Window};
use crate::client::{Client, path};
use crate::output::{Screen, span};
use crate::refusal::Refusal;

/// How often `--until` looks.
const UNTIL_INTERVAL: Duration = Duration::from_millis(300);
/// The pause before `--watch` looks for the leader again.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(300);
/// How many ids fit into one filter.
const IDS_MAX: usize = 15;

/// A message about a list that is followed: the changed rows by their place.
#[derive(Deserialize)]
struct Changes {
    matching: Option<usize>,
    #[serde(default)]
    rows: BTreeMap<usize, Object>,
    error: Option<String>,
}

/// The rows of a list that is followed, by their places.
#[derive(Default)]
struct Places(BTreeMap<usize, Object>);

impl Places {
    /// Takes the rows of a message. Returns those that are new or have changed, and those that have left the list. A row that
    /// only moved to another place is neither.
    fn take(
        &mut self,
        rows: BTreeMap<usize, Object>,
        matching: Option<usize>,
        key: &[&str],
    ) -> (Vec<Object>, Keyed) {
        let mut known: Keyed = self.0.values().map(|row| (id(row, key), row.clone())).collect();
        let changed = rows.values().filter(|row| known.get(&id(row, key)) != Some(row)).cloned().collect();
        self.0.extend(rows);
        self.0.retain(|place, _| *place < matching.unwrap_or(usize::MAX));
        for row in self.0.values() {
            known.remove(&id(row, key));
        }
        (changed, known)
    }
}

/// Rows by their ids.
type Keyed = BTreeMap<Vec<String>, Object>;

/// The rows that have left a filter, as they are now. Leaves out those that are unchanged, or that the master has forgotten.
fn changed_outside(list: &List, client: &Client, mut left: Keyed) -> anyhow::Result<Vec<Object>> {
    let column = list.key.last().copied().unwrap_or(list.name);
    let ids: Vec<_> = left.values().map(|row| format!("={}", text(row, column))).collect();
    let mut changed = Vec::new();
    for ids in ids.chunks(IDS_MAX) {
        let filter = format!("{column}:\"{}\"", ids.join(","));
        let asked =
            path(&format!("/views/{}", list.view), &[("filter", &filter), ("rows", &PART.to_string())]);
        let rows = client.get_json::<Window>(&asked)?.rows.into_iter();
        changed.extend(rows.filter(|row| left.remove(&id(row, list.key)).is_some_and(|old| old != *row)));
    }
    Ok(changed)
}

fn id(row: &Object, key: &[&str]) -> Vec<String> {
    key.iter().map(|field| row.get(*field).map(Value::to_string).unwrap_or_default()).collect()
}

/// On a terminal the list is drawn again in its place. In a pipe each changed row is a line. Goes on with a new leader.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(super) fn watch(
    list: &'static List,
    client: &Client,
    filter: &str,
    flags: &ListFlags,
) -> anyhow::Result<ExitCode> {
    let redraws = std::io::stdout().is_terminal()
        && matches!(flags.form.output.as_deref(), None | Some("wide"))
        && list.view != "events";
    let n_rows = if redraws { Screen::height() } else { PART };
    let sort = flags.sort.as_deref().unwrap_or(if list.view == "events" { "n" } else { "" });
    let followed = path(
        &format!("/views/{}", list.view),
        &[("filter", filter), ("sort", sort), ("rows", &n_rows.to_string())],
    );
    let (mut shown, mut screen) = (Places::default(), Screen::default());
    let mut printer = Printer::new(list, &flags.form);
    let table = |shown: &Places| {
        Printer::new(list, &flags.form).table(&shown.0.values().cloned().collect::<Vec<_>>())
    };
    // Events never change. A bare name would look like a row that matches.
    let shows_leaving =
        !filter.is_empty() && list.view != "events" && flags.form.output.as_deref() != Some("name");
    let (mut has_begun, mut is_connected, mut is_cut) = (false, false, false);
    loop {
        let ended = client.follow(&followed, |line| {
            let changes: Changes = serde_json::from_str(line)?;
            if let Some(error) = changes.error {
                return Err(Refusal::Usage(error).into());
            }
            (has_begun, is_connected) = (true, true);
            if !redraws && !is_cut && changes.matching > Some(PART) {
                is_cut = true;
                eprintln!("mesos: following only the first {PART} {}; use a narrower filter", list.view);
            }
            let (changed, left) = shown.take(changes.rows, changes.matching, list.key);
            let is_read = if redraws {
                screen.draw(&table(&shown))
            } else {
                printer.print(&changed)
                    && (!shows_leaving || printer.print(&changed_outside(list, client, left)?))
            };
            Ok(if is_read { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        });
        let Err(error) = ended else { return Ok(ExitCode::SUCCESS) };
        if !has_begun || !matches!(error.downcast_ref(), None | Some(Refusal::NoAnswer(_))) {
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
        std::thread::sleep(RECONNECT_INTERVAL);
    }
}

#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(super) fn wait_until(
    list: &List,
    client: &Client,
    filter: &str,
    until: &str,
    timeout: Option<Duration>,
) -> anyhow::Result<()> {
    let begin = Instant::now();
    let count = |filter: &str| -> anyhow::Result<usize> {
        let view = format!("/views/{}", list.view);
        client
            .get_json::<Window>(&path(&view, &[("filter", filter), ("rows", "0")]))
            .map(|window| window.matching)
    };
    loop {
        let (all, done) = (count(filter)?, count(&format!("{filter} {until}"))?);
        if all > 0 && all == done {
            return Ok(());
        }
        if timeout.is_some_and(|timeout| begin.elapsed() > timeout) {
            let why = format!(
                "{done} of {all} {} match `{until}` after {}",
                list.view,
                span(begin.elapsed().as_secs_f64())
            );
            return Err(Refusal::TimedOut(why).into());
        }
        std::thread::sleep(UNTIL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rows_that_only_move_have_not_changed() {
        let mut places = Places::default();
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
