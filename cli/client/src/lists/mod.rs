//! `mesos agents`, `tasks`, `frameworks`, `roles`, `offers` and `events`: filtered lists.

mod columns;
mod find;
mod follow;
mod show;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
pub(crate) use columns::{
    AGENTS, EVENTS, FRAMEWORKS, OFFERS, Object, ROLES, TASKS, age, amount, fields, float, or_empty, percent,
    text,
};
pub use columns::{List, MASTERS, column};
pub(crate) use find::{find, find_all};
use follow::{wait_until, watch};
use mesos_api::views::Page;
use serde::Serialize;
use serde::de::DeserializeOwned;
pub(crate) use show::show;

use crate::args::without_list;
use crate::client::{ClusterFlags, with_query};
use crate::error::CommandError;
use crate::flags;
use crate::output::{Rows, print};
use crate::terminal::escaped_line;

/// Rows per request; the master's maximum.
const PAGE_SIZE: usize = 1000;

#[derive(Args, Debug, Clone)]
pub struct ListFlags {
    /// Filter by words and terms such as app:web, state:failed, role:eng/, since:1h, rack:r7 or not:healthy. `show
    /// NAME` prints details of one item.
    #[arg(value_name = "FILTER")]
    pub(crate) filter: Vec<String>,
    /// Sort by this field, as named in `-o json`. Prefix with `-` for descending order: --sort=-cpus.
    #[arg(long = "sort", value_name = "COLUMN", allow_hyphen_values = true)]
    pub(crate) sort: Option<String>,
    /// Keep running and print changes.
    #[arg(short = 'w', long = "watch")]
    pub(crate) watch: bool,
    /// Wait until all rows also match this filter, e.g. --until=state:running.
    #[arg(long = "until", value_name = "FILTER", conflicts_with = "watch")]
    until: Option<String>,
    /// Timeout for --until. On timeout the exit code is 7.
    #[arg(long = "timeout", value_name = "DURATION", requires = "until", value_parser = flags::duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    form: OutputFlags,
    #[command(flatten)]
    pub cluster: ClusterFlags,
}

/// Output format flags for lists.
#[derive(Args, Debug, Clone, Default)]
pub struct OutputFlags {
    /// Output format: wide (more columns), json (one array), jsonl (one object per line) or name (names
    /// only).
    #[arg(short = 'o', long = "output", value_name = "FORMAT", value_parser = ["wide", "json", "jsonl", "name"])]
    output: Option<String>,
    /// The same as --output=json.
    #[arg(long = "json", conflicts_with = "output")]
    json: bool,
    /// Omit the column headers.
    #[arg(long = "no-header")]
    no_header: bool,
}

impl OutputFlags {
    /// The value of `--output`.
    pub(crate) fn output(&self) -> Option<&str> {
        self.output.as_deref().or(self.json.then_some("json"))
    }

    pub(crate) fn is_table(&self) -> bool {
        matches!(self.output(), None | Some("wide"))
    }
}

impl ListFlags {
    /// Returns whether no filter, sort, watch or format flag is given.
    pub fn is_plain(&self) -> bool {
        let selects = !self.filter.is_empty() || self.sort.is_some() || self.until.is_some();
        !selects && self.form.output().is_none() && !self.watch && !self.form.no_header
    }
}

/// A row type of [`mesos_api::views`].
pub trait ViewRow: Serialize + DeserializeOwned + Clone + PartialEq + 'static {}

impl<R: Serialize + DeserializeOwned + Clone + PartialEq + 'static> ViewRow for R {}

pub fn run<R: ViewRow>(list: &'static List<R>, flags: ListFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let words: Vec<&str> = flags.filter.iter().map(String::as_str).collect();
    let words = match &words[..] {
        // `inspect` and `list` are accepted for compatibility with the Apache Mesos CLI.
        ["show" | "inspect", name @ ..] if !name.is_empty() => {
            return show(list, &client, &name.join(" "), &flags.form);
        }
        all => without_list(all),
    };
    let filter = joined(words);
    if let Some(until) = &flags.until {
        wait_until(list, &client, &filter, until, flags.timeout)?;
    }
    if flags.watch {
        return watch(list, &client, &filter, &flags);
    }
    let sort = flags.sort.as_deref().unwrap_or_default();
    let mut printer = Printer::new(list, &flags.form);
    let (mut from, mut matching) = (0, 1);
    while from < matching {
        let window: Page<R> = client.get_json(&with_query(
            &format!("/views/{}", list.view),
            &[
                ("filter", &filter),
                ("sort", sort),
                ("from", &from.to_string()),
                ("rows", &PAGE_SIZE.to_string()),
            ],
        ))?;
        matching = window.matching;
        if matching == 0 {
            refuse_unknown_verb(list, &flags.filter)?;
        }
        from += PAGE_SIZE;
        if !printer.print(&window.rows) {
            return Ok(ExitCode::SUCCESS);
        }
    }
    printer.finish();
    if matching == 0 && flags.form.output().is_none() {
        let which = if filter.is_empty() { "" } else { " match this filter" };
        eprintln!("no {}{which}", list.view);
    }
    Ok(ExitCode::SUCCESS)
}

/// Called when a filter matched nothing. Two plain words are more likely an unknown or misspelled subcommand
/// than two parts of a name: `mesos agents drian a1`.
fn refuse_unknown_verb<R>(list: &List<R>, filter: &[String]) -> Result<(), CommandError> {
    match without_list(filter) {
        [first, second, ..] if *first == filter[0] && !first.contains(':') && !second.contains(':') => {
            let (view, command) = (list.view, crate::cli::path_of(list.view));
            Err(CommandError::Usage(format!(
                "`mesos {command}` has no command `{first}`, and no {view} match these words; see `mesos {command} --help`"
            )))
        }
        _ => Ok(()),
    }
}

/// Like [`print_all`], but reports an empty result in terms of the filter.
pub(crate) fn print_filtered<R: Serialize>(
    list: &'static List<R>,
    rows: &[R],
    filter: &[String],
    form: &OutputFlags,
) -> Result<(), CommandError> {
    if rows.is_empty() && !without_list(filter).is_empty() {
        refuse_unknown_verb(list, filter)?;
        if form.output().is_none() {
            note(&format!("no {} match this filter", list.view));
            return Ok(());
        }
    }
    print_all(list, rows, form);
    Ok(())
}

/// Joins arguments into a filter, restoring the quotes that the shell removed from values with spaces.
pub(crate) fn joined(words: &[&str]) -> String {
    let quoted = |word: &&str| match word.split_once(':') {
        Some((key, value)) if value.contains(' ') => format!("{key}:\"{value}\""),
        _ => (*word).to_owned(),
    };
    words.iter().map(quoted).collect::<Vec<_>>().join(" ")
}

/// Prints rows that do not come from a view of the master.
pub fn print_all<R: Serialize>(list: &'static List<R>, rows: &[R], form: &OutputFlags) {
    let mut printer = Printer::new(list, form);
    printer.print(rows);
    printer.finish();
    if rows.is_empty() && form.output().is_none() {
        note(&format!("no {}", list.view));
    }
}

/// Prints to stderr, unless the list is being watched.
fn note(text: &str) {
    let is_watched = crate::output::captured().is_some();
    if is_watched { crate::output::outln!("{text}") } else { eprintln!("{text}") }
}

/// Formats rows as text instead of printing them.
pub(crate) fn lines_of<R: Serialize>(list: &'static List<R>, rows: &[R], form: &OutputFlags) -> String {
    let mut printer = Printer::new(list, form);
    printer.text(rows)
}

/// Prints rows in the selected output format.
struct Printer<R: 'static> {
    list: &'static List<R>,
    form: Option<String>,
    rows: Rows,
    n_printed: usize,
}

impl<R: Serialize> Printer<R> {
    fn new(list: &'static List<R>, flags: &OutputFlags) -> Self {
        let is_wide = flags.output() == Some("wide");
        let columns = list.columns.iter().filter(|column| is_wide || !column.wide);
        let rows = Rows::new(columns.map(|column| column.head).collect(), !flags.no_header);
        Printer { list, form: flags.output().map(str::to_owned), rows, n_printed: 0 }
    }

    fn table(&mut self, rows: &[R]) -> String {
        let is_wide = self.form.as_deref() == Some("wide");
        let cells = |row: &R| {
            let columns = self.list.columns.iter().filter(|column| is_wide || !column.wide);
            columns.map(|column| (column.cell)(row)).collect::<Vec<_>>()
        };
        let mut cells: Vec<_> = rows.iter().map(cells).collect();
        // Different leaders can issue IDs with the same suffix.
        let mut shown = self.list.columns.iter().filter(|column| is_wide || !column.wide);
        if let Some(at) = shown.position(|column| column.head.0 == "ID" && self.list.key == ["id"]) {
            let mut counts = BTreeMap::<String, usize>::new();
            cells.iter().for_each(|line| *counts.entry(line[at].clone()).or_default() += 1);
            for (line, row) in cells.iter_mut().zip(rows).filter(|(line, _)| counts[&line[at]] > 1) {
                line[at] = text(&fields(row), "id");
            }
        }
        if cells.is_empty() { String::new() } else { self.rows.lines(&cells) }
    }

    /// Returns false if stdout is closed.
    fn print(&mut self, rows: &[R]) -> bool {
        print(&self.text(rows))
    }

    fn text(&mut self, rows: &[R]) -> String {
        let mut out = String::new();
        match self.form.as_deref() {
            Some("json") => {
                for row in rows {
                    out.push_str(if self.n_printed == 0 { "[\n" } else { ",\n" });
                    out.push_str(&serde_json::to_string(&fields(row)).unwrap_or_default());
                    self.n_printed += 1;
                }
            }
            Some("jsonl") => {
                out.extend(
                    rows.iter().map(|row| serde_json::to_string(&fields(row)).unwrap_or_default() + "\n"),
                );
            }
            Some("name") => out.extend(
                rows.iter().map(|row| escaped_line(&text(&fields(row), self.list.name)).into_owned() + "\n"),
            ),
            _ => out = self.table(rows),
        }
        out
    }

    fn finish(&self) {
        if self.form.as_deref() == Some("json") {
            print(if self.n_printed == 0 { "[]\n" } else { "\n]\n" });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_with_the_same_suffix_are_shown_in_full() {
        static IDS: List = List {
            view: "agents",
            name: "id",
            key: &["id"],
            name_fields: &["id"],
            columns: &[column("ID", |row| text(row, "id").split_off(2))],
        };
        let rows = ["a-S0", "a-S1", "b-S0"].map(|id| Object::from_iter([("id".to_owned(), id.into())]));
        let shown = lines_of(&IDS, &rows, &OutputFlags { no_header: true, ..OutputFlags::default() });
        assert_eq!(shown.split_whitespace().collect::<Vec<_>>(), ["a-S0", "S1", "b-S0"]);
    }
}
