//! `mesos agents`, `tasks`, `frameworks`, `roles`, `offers` and `events`: lists with a filter.

mod columns;
mod find;
mod follow;
mod show;

pub(crate) use columns::{
    AGENTS, EVENTS, FRAMEWORKS, List, MASTERS, OFFERS, Object, ROLES, TASKS, age, amount, column, float, text,
};
pub(crate) use find::{find, find_all};

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgAction, Args};
use serde::Deserialize;

use crate::args::without_list;
use crate::client::{ClusterFlags, path};
use crate::flags;
use crate::output::{Rows, print};
use crate::refusal::Refusal;
use follow::{wait_until, watch};
use show::show;

/// The rows of one request: as many as a master gives.
const PART: usize = 1000;

#[derive(Args, Debug, Clone)]
pub(crate) struct ListFlags {
    /// What to show: words, and terms such as state:failed, role:eng/, since:1h, rack:r7 or not:healthy. `show NAME` shows
    /// all about one.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    /// The column to sort by, as in `-o json`. With `-` in front descending: --sort=-cpus.
    #[arg(long = "sort", value_name = "COLUMN", allow_hyphen_values = true)]
    sort: Option<String>,
    /// Go on, and show what changes.
    #[arg(short = 'w', long = "watch", default_value_t = false, action = ArgAction::Set)]
    watch: bool,
    /// Wait until all rows match this filter as well: --until=state:running.
    #[arg(long = "until", value_name = "FILTER", conflicts_with = "watch")]
    until: Option<String>,
    /// How long --until waits. Then the exit code is 7.
    #[arg(long = "timeout", value_name = "DURATION", requires = "until", value_parser = flags::duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    form: FormFlags,
    #[command(flatten)]
    pub(crate) cluster: ClusterFlags,
}

/// How lists are printed.
#[derive(Args, Debug, Clone)]
pub(crate) struct FormFlags {
    /// The form of the output: wide has more columns, json is one array, jsonl a line for each row, name only names.
    #[arg(short = 'o', long = "output", value_name = "FORM", value_parser = ["wide", "json", "jsonl", "name"])]
    output: Option<String>,
    /// Print no names of columns.
    #[arg(long = "no_header", default_value_t = false, action = ArgAction::Set)]
    no_header: bool,
}

impl FormFlags {
    /// The value of `--output`.
    pub(crate) fn output(&self) -> Option<&str> {
        self.output.as_deref()
    }
}

impl ListFlags {
    /// No filter, and no other form than the usual one.
    pub(crate) fn is_plain(&self) -> bool {
        let selects = !self.filter.is_empty() || self.sort.is_some() || self.until.is_some();
        !selects && self.form.output.is_none() && !self.watch && !self.form.no_header
    }
}

/// The answer of `/views/…`.
#[derive(Deserialize)]
struct Window {
    matching: usize,
    rows: Vec<Object>,
}

pub(crate) fn run(list: &'static List, flags: ListFlags) -> anyhow::Result<ExitCode> {
    let client = flags.cluster.client()?;
    let words: Vec<&str> = flags.filter.iter().map(String::as_str).collect();
    let words = match &words[..] {
        // `inspect` is the word of Mesos's own command, and so is `list`.
        ["show" | "inspect", name @ ..] if !name.is_empty() => {
            return show(list, &client, &name.join(" "), &flags.form);
        }
        all => without_list(all),
    };
    let filter = joined(words);
    if let Some(until) = &flags.until {
        wait_until(list, &client, &filter, until, flags.timeout)?;
    }
    if flags.watch || list.view == "events" {
        return watch(list, &client, &filter, &flags);
    }
    let sort = flags.sort.as_deref().unwrap_or_default();
    let mut printer = Printer::new(list, &flags.form);
    let (mut from, mut matching) = (0, 1);
    while from < matching {
        let window: Window = client.get_json(&path(
            &format!("/views/{}", list.view),
            &[("filter", &filter), ("sort", sort), ("from", &from.to_string()), ("rows", &PART.to_string())],
        ))?;
        matching = window.matching;
        if matching == 0 {
            refuse_unknown_verb(list, &flags.filter)?;
        }
        from += PART;
        if !printer.print(&window.rows) {
            return Ok(ExitCode::SUCCESS);
        }
    }
    printer.end();
    if matching == 0 && flags.form.output.is_none() {
        let which = if filter.is_empty() { "" } else { " match this filter" };
        eprintln!("no {}{which}", list.view);
    }
    Ok(ExitCode::SUCCESS)
}

/// For a filter that has matched nothing. Two plain words in a row are far more often a command that does not exist, or a typing
/// error, than two parts of one name: `mesos apps sacle web 3`.
fn refuse_unknown_verb(list: &List, filter: &[String]) -> Result<(), Refusal> {
    match without_list(filter) {
        [first, second, ..] if *first == filter[0] && !first.contains(':') && !second.contains(':') => {
            let view = list.view;
            Err(Refusal::Usage(format!(
                "`mesos {view}` has no command `{first}`, and no {view} match these words; see `mesos {view} --help`"
            )))
        }
        _ => Ok(()),
    }
}

/// Like [`print_all`], for the rows that match the words of a filter.
pub(crate) fn print_filtered(
    list: &'static List,
    rows: &[Object],
    filter: &[String],
    form: &FormFlags,
) -> Result<(), Refusal> {
    if rows.is_empty() && !without_list(filter).is_empty() {
        refuse_unknown_verb(list, filter)?;
        if form.output.is_none() {
            eprintln!("no {} match this filter", list.view);
            return Ok(());
        }
    }
    print_all(list, rows, form);
    Ok(())
}

/// A filter of these words. A value with spaces came in quotes, which the shell has removed.
pub(super) fn joined(words: &[&str]) -> String {
    let quoted = |word: &&str| match word.split_once(':') {
        Some((key, value)) if value.contains(' ') => format!("{key}:\"{value}\""),
        _ => (*word).to_owned(),
    };
    words.iter().map(quoted).collect::<Vec<_>>().join(" ")
}

/// Prints a list that is no view of the master.
pub(crate) fn print_all(list: &'static List, rows: &[Object], form: &FormFlags) {
    let mut printer = Printer::new(list, form);
    printer.print(rows);
    printer.end();
    if rows.is_empty() && form.output.is_none() {
        eprintln!("no {}", list.view);
    }
}

/// The same as text.
pub(crate) fn lines_of(list: &'static List, rows: &[Object], form: &FormFlags) -> String {
    let mut printer = Printer::new(list, form);
    printer.text(rows)
}

/// Prints rows in the form that the flags ask for.
struct Printer {
    list: &'static List,
    form: Option<String>,
    rows: Rows,
    n_printed: usize,
}

impl Printer {
    fn new(list: &'static List, flags: &FormFlags) -> Printer {
        let is_wide = flags.output.as_deref() == Some("wide");
        let columns = list.columns.iter().filter(|column| is_wide || !column.wide);
        let rows = Rows::new(columns.map(|column| column.head).collect(), !flags.no_header);
        Printer { list, form: flags.output.clone(), rows, n_printed: 0 }
    }

    fn table(&mut self, rows: &[Object]) -> String {
        let is_wide = self.form.as_deref() == Some("wide");
        let cells = |row: &Object| {
            let columns = self.list.columns.iter().filter(|column| is_wide || !column.wide);
            columns.map(|column| (column.cell)(row)).collect::<Vec<_>>()
        };
        let cells: Vec<_> = rows.iter().map(cells).collect();
        if cells.is_empty() { String::new() } else { self.rows.lines(&cells) }
    }

    /// Returns false when nobody reads the output any more.
    fn print(&mut self, rows: &[Object]) -> bool {
        print(&self.text(rows))
    }

    fn text(&mut self, rows: &[Object]) -> String {
        let mut out = String::new();
        match self.form.as_deref() {
            Some("json") => {
                for row in rows {
                    out.push_str(if self.n_printed == 0 { "[\n" } else { ",\n" });
                    out.push_str(&serde_json::to_string(row).unwrap_or_default());
                    self.n_printed += 1;
                }
            }
            Some("jsonl") => {
                out.extend(rows.iter().map(|row| serde_json::to_string(row).unwrap_or_default() + "\n"));
            }
            Some("name") => out.extend(rows.iter().map(|row| text(row, self.list.name) + "\n")),
            _ => out = self.table(rows),
        }
        out
    }

    fn end(&self) {
        if self.form.as_deref() == Some("json") {
            print(if self.n_printed == 0 { "[]\n" } else { "\n]\n" });
        }
    }
}
