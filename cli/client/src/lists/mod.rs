//! What every list command does: it filters, sorts, watches and prints rows.
//!
//! The master filters its own large lists, such as `tasks` ([`run`]). The others are fetched whole, and get the same
//! [filter](mesos_api::filter) here ([`ListFlags::print`]).

mod columns;
pub(crate) mod find;
mod follow;
mod show;

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
pub(crate) use columns::{
    AGENTS, EVENTS, FRAMEWORKS, OFFERS, Object, ROLES, TASKS, age, amount, fields, float, or_empty, text,
};
pub use columns::{List, MASTERS, column};
pub(crate) use find::{find, find_all};
use mesos_api::filter::{Filter, FilterError, JsonRow, sort_json, sort_order};
use mesos_api::views::Page;
use serde::Serialize;
use serde::de::DeserializeOwned;
pub(crate) use show::show;

use crate::client::{Client, ClusterFlags, PAGE_SIZE, with_query};
use crate::error::CommandError;
use crate::output::{Rows, WatchFrame, now, print, span, watch};
use crate::terminal::escaped_line;
use crate::{flags, poll};

#[derive(Args, Debug, Clone)]
pub struct ListFlags {
    #[command(flatten)]
    pub(crate) rows: RowFlags,
    #[command(flatten)]
    pub cluster: ClusterFlags,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct RowFlags {
    /// Parts of names, and terms on the fields of --json, such as state:failed,lost, cpus:>4, since:1h or not:state:running.
    #[arg(value_name = "FILTER")]
    pub(crate) filter: Vec<String>,
    /// Sort by this field of --json. Prefix with `-` for descending order: --sort=-cpus.
    #[arg(long = "sort", value_name = "FIELD", allow_hyphen_values = true)]
    pub(crate) sort: Option<String>,
    /// Keep running and print changes. With --json, each row is a line.
    #[arg(short = 'w', long = "watch")]
    pub(crate) watch: bool,
    /// Wait until all rows also match this filter, e.g. --until=state:running.
    #[arg(long = "until", value_name = "FILTER", conflicts_with = "watch")]
    pub(crate) until: Option<String>,
    /// Timeout for --until. On timeout the exit code is 7.
    #[arg(long = "timeout", value_name = "DURATION", requires = "until", value_parser = flags::duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    pub(crate) form: OutputFlags,
}

/// Output format flags for lists.
#[derive(Args, Debug, Clone, Default)]
pub(crate) struct OutputFlags {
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

/// The same, for a command that prints one document.
#[derive(Args, Debug, Clone)]
pub(crate) struct JsonFlags {
    /// Print the result as JSON.
    #[arg(long = "json")]
    json: bool,
    /// The same as --json.
    #[arg(short = 'o', long = "output", value_name = "FORMAT", value_parser = ["json", "jsonl"], conflicts_with = "json")]
    output: Option<String>,
}

impl JsonFlags {
    pub(crate) fn is_json(&self) -> bool {
        self.json || self.output.is_some()
    }
}

impl OutputFlags {
    /// The value of `--output`.
    pub(crate) fn output(&self) -> Option<&str> {
        self.output.as_deref().or(self.json.then_some("json"))
    }

    /// An array would never end.
    fn streamed(&self) -> OutputFlags {
        let output = self.output().map(|it| if it == "json" { "jsonl" } else { it }.to_owned());
        OutputFlags { output, json: false, no_header: self.no_header }
    }

    pub(crate) fn is_table(&self) -> bool {
        matches!(self.output(), None | Some("wide"))
    }
}

impl ListFlags {
    /// Returns whether no filter, sort, watch or format flag is given.
    pub fn is_plain(&self) -> bool {
        let RowFlags { sort, watch, until, form, .. } = &self.rows;
        let selects = sort.is_some() || !self.rows.filter().is_empty();
        let follows = *watch || until.is_some();
        let formats = form.no_header || form.output().is_some();
        !selects && !follows && !formats
    }

    /// Prints the rows of `fetch` as these flags say.
    pub fn print<R: Serialize>(
        &self,
        list: &'static List<R>,
        fetch: impl Fn(&Client) -> anyhow::Result<Vec<R>>,
    ) -> anyhow::Result<()> {
        let client = self.cluster.client()?;
        self.rows.print(list, &[], || fetch(&client), |rows, form| lines_of(list, rows, form))
    }
}

impl RowFlags {
    pub(crate) fn filter(&self) -> String {
        joined(without_list(&self.filter))
    }

    /// Like [`ListFlags::print`]. A filter may name the fields of the rows, and those of the `samples`.
    pub(crate) fn print<R: Serialize>(
        &self,
        list: &List<R>,
        samples: &[R],
        fetch: impl Fn() -> anyhow::Result<Vec<R>>,
        format: impl Fn(&[R], &OutputFlags) -> String,
    ) -> anyhow::Result<()> {
        let look = |filter: &str| -> anyhow::Result<Vec<R>> {
            Ok(self
                .select(list, samples, fetch()?, filter)
                .map_err(|why| CommandError::Usage(why.to_string()))?)
        };
        self.wait(list, |filter| Ok(look(filter)?.len()))?;
        if !self.watch {
            let rows = look(&self.filter())?;
            if rows.is_empty() {
                self.explain_empty(list)?;
            }
            print(&format(&rows, &self.form));
            return Ok(());
        }
        let (mut known, form) = (BTreeSet::new(), self.form.streamed());
        watch(|| {
            let (mut rows, earlier) = (look(&self.filter())?, std::mem::take(&mut known));
            let whole = format(&rows, &form);
            rows.retain(|row| {
                let text = mesos_api::json::to_string(row);
                known.insert(text.clone()) && !earlier.contains(&text)
            });
            Ok(WatchFrame { whole, delta: format(&rows, &form) })
        })
        .map(drop)
    }

    fn select<R: Serialize>(
        &self,
        list: &List<R>,
        samples: &[R],
        rows: Vec<R>,
        filter: &str,
    ) -> Result<Vec<R>, FilterError> {
        let (filter, mut rows) =
            (Filter::parse(filter)?, Vec::from_iter(rows.into_iter().map(|row| (fields(&row), row))));
        let all = samples.iter().map(fields).chain(rows.iter().map(|(it, _)| it.clone()));
        let names = BTreeSet::from_iter(all.flatten().map(|(name, _)| name));
        if let names @ [_, ..] = &Vec::from_iter(names.iter().map(String::as_str))[..] {
            filter.check(names, None)?;
            if let Some(sort) = &self.sort {
                sort_json(&mut rows, sort_order(sort, names)?, |(it, _)| it);
            }
        }
        Ok(rows
            .into_iter()
            .filter(|(it, _)| filter.matches(&JsonRow(it, list.name_fields), now()))
            .map(|(_, row)| row)
            .collect())
    }

    /// Implements `--until`. `count` returns how many rows match a filter.
    fn wait<R>(&self, list: &List<R>, count: impl Fn(&str) -> anyhow::Result<usize>) -> anyhow::Result<()> {
        let Some(until) = &self.until else { return Ok(()) };
        let (filter, timeout) = (self.filter(), self.timeout.unwrap_or(Duration::MAX));
        let counts = || anyhow::Ok((count(&filter)?, count(&format!("{filter} {until}"))?));
        let holds = |(all, done): (usize, usize)| all > 0 && all == done;
        let (all, done) =
            poll::poll(timeout, poll::INTERVAL, counts, |it| it.as_ref().map_or(true, |it| holds(*it)))?;
        let why =
            format!("{done} of {all} {} match `{until}` after {}", list.view, span(timeout.as_secs_f64()));
        if holds((all, done)) { Ok(()) } else { Err(CommandError::TimedOut(why).into()) }
    }

    /// Two plain words that match nothing are more likely a misspelled subcommand than two parts of a name: `mesos agents drian a1`.
    fn explain_empty<R>(&self, list: &List<R>) -> Result<(), CommandError> {
        let (view, command) = (list.view, crate::command_path::path_of(list.view));
        match without_list(&self.filter) {
            [first, second, ..]
                if *first == self.filter[0] && !first.contains(':') && !second.contains(':') =>
            {
                return Err(CommandError::Usage(format!(
                    "`mesos {command}` has no command `{first}`, and no {view} match these words; see `mesos {command} --help`"
                )));
            }
            _ if self.form.output().is_some() => {}
            [] => eprintln!("no {view}"),
            _ => eprintln!("no {view} match this filter"),
        }
        Ok(())
    }
}

/// A row type of [`mesos_api::views`].
pub trait ViewRow: Serialize + DeserializeOwned + Clone + PartialEq + 'static {}

impl<R: Serialize + DeserializeOwned + Clone + PartialEq + 'static> ViewRow for R {}

/// Prints one of the master's lists, or with `show NAME` one of its rows.
pub fn run<R: ViewRow>(
    list: &'static List<R>,
    ListFlags { rows: flags, cluster }: ListFlags,
) -> anyhow::Result<ExitCode> {
    let (client, filter) = (cluster.client()?, flags.filter());
    // `inspect` is the word of the Apache Mesos CLI.
    if let [verb, name @ ..] = &flags.filter[..]
        && matches!(&**verb, "show" | "inspect")
    {
        return show(list, &client, &name.join(" "), &flags.form);
    }
    flags.wait(list, |filter| Ok(client.page::<R>(list.view, filter, "", 0)?.matching))?;
    if flags.watch {
        return follow::watch(list, &client, &filter, &flags);
    }
    let (sort, mut printer) = (flags.sort.as_deref().unwrap_or_default(), Printer::new(list, &flags.form));
    for from in (0..).step_by(PAGE_SIZE) {
        let query = [
            ("filter", &*filter),
            ("sort", sort),
            ("from", &from.to_string()),
            ("rows", &PAGE_SIZE.to_string()),
        ];
        let page: Page<R> = client.get_json(&with_query(&format!("/views/{}", list.view), &query))?;
        if page.matching == 0 {
            flags.explain_empty(list)?;
        }
        if !printer.print(&page.rows) || from + PAGE_SIZE >= page.matching {
            break;
        }
    }
    print(printer.end());
    Ok(ExitCode::SUCCESS)
}

/// Joins arguments into a filter, restoring the quotes that the shell removed from values with spaces.
pub(crate) fn joined(words: &[String]) -> String {
    let quoted = |word: &String| match word.split_once(':') {
        Some((key, value)) if value.contains(' ') => format!("{key}:\"{value}\""),
        _ => word.clone(),
    };
    words.iter().map(quoted).collect::<Vec<_>>().join(" ")
}

/// Formats all rows of a list.
pub(crate) fn lines_of<R: Serialize>(list: &'static List<R>, rows: &[R], form: &OutputFlags) -> String {
    let mut printer = Printer::new(list, form);
    printer.text(rows) + printer.end()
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

    /// Returns what follows the last row.
    fn end(&self) -> &'static str {
        match (self.form.as_deref(), self.n_printed) {
            (Some("json"), 0) => "[]\n",
            (Some("json"), _) => "\n]\n",
            _ => "",
        }
    }
}

/// Strips a leading `list` or `ls` from a filter.
pub(crate) fn without_list<T: AsRef<str>>(words: &[T]) -> &[T] {
    match words {
        [first, rest @ ..] if matches!(first.as_ref(), "list" | "ls") => rest,
        all => all,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_with_the_same_suffix_are_shown_in_full() {
        static IDS: List = List {
            columns: &[column("ID", |row| text(row, "id").split_off(2))],
            ..List::of("agents", &["id"])
        };
        let rows = ["a-S0", "a-S1", "b-S0"].map(|id| Object::from_iter([("id".to_owned(), id.into())]));
        let shown = lines_of(&IDS, &rows, &OutputFlags { no_header: true, ..OutputFlags::default() });
        assert_eq!(shown.split_whitespace().collect::<Vec<_>>(), ["a-S0", "S1", "b-S0"]);
    }
}
