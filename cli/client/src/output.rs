//! Human-readable tables and numbers. Piped output is neither truncated nor colored.

use std::io::{IsTerminal, Write};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use comfy_table::{Cell, CellAlignment, ColumnConstraint, Row, Table, TableStyle, Width};

use crate::error::CommandError;
use crate::terminal::{escaped, escaped_line};

/// A column's title, and whether the column is numeric.
pub(crate) type Head = (&'static str, bool);

/// Formats a table in batches. Later batches reuse the column widths of the first.
pub struct Rows {
    heads: Vec<Head>,
    has_header: bool,
    widths: Vec<u16>,
}

impl Rows {
    pub fn new(heads: Vec<Head>, has_header: bool) -> Rows {
        Rows { heads, has_header, widths: Vec::new() }
    }

    /// Formats the next batch of rows, each terminated by a newline.
    pub fn lines(&mut self, rows: &[Vec<String>]) -> String {
        let mut table = Table::new();
        table.load_style(TableStyle::new()).set_truncation_indicator("…");
        let is_terminal = std::io::stdout().is_terminal();
        if self.has_header && self.widths.is_empty() {
            table.set_header(self.heads.iter().map(|(title, _)| Cell::new(title)));
        }
        for row in rows {
            let cells = row.iter().map(|text| Cell::new(escaped_line(text)));
            let mut row = Row::from(cells.collect::<Vec<_>>());
            row.max_height(1);
            table.add_row(row);
        }
        for (n, (title, is_number)) in self.heads.iter().enumerate() {
            let Some(column) = table.column_mut(n) else { continue };
            column.set_padding((0, 2));
            if *is_number {
                column.set_cell_alignment(CellAlignment::Right);
            }
            // A title must fit on one line.
            let title = if self.has_header { title.len() as u16 } else { 0 };
            let width = self.widths.get(n).copied().unwrap_or(title);
            if width > 0 {
                column.set_constraint(ColumnConstraint::LowerBoundary(Width::Fixed(width + 2)));
            }
        }
        if self.widths.is_empty() {
            self.widths = table.column_max_content_widths();
        }
        if let Some(room @ 1..) = table.width().filter(|_| is_terminal) {
            self.fit(&mut table, room);
        }
        let text = table.trim_fmt();
        if text.is_empty() { text } else { text + "\n" }
    }

    /// Shrinks the widest columns until the table fits. Takes earlier batches into account, so that columns
    /// stay aligned.
    fn fit(&mut self, table: &mut Table, room: u16) {
        for (width, needed) in self.widths.iter_mut().zip(table.column_max_content_widths()) {
            *width = needed.max(*width).clamp(1, room);
        }
        let mut widths = self.widths.clone();
        let all: usize = widths.iter().map(|width| usize::from(*width) + 2).sum();
        // The space after the last column is not printed.
        for _ in usize::from(room) + 2..all {
            let columns = widths.iter_mut().zip(&self.heads);
            let wide = columns.filter(|(width, (title, _))| usize::from(**width) > title.len().max(1));
            let Some(widest) = wide.map(|(width, _)| width).max() else { break };
            *widest -= 1;
        }
        table.set_constraints(
            widths.into_iter().map(|it| ColumnConstraint::Absolute(Width::Fixed(it.saturating_add(2)))),
        );
    }
}

/// Escapes a text for stdout. On a terminal, highlights the cells of tables that name a state which needs attention.
fn styled(text: &str) -> String {
    let text = escaped(text);
    if !std::io::stdout().is_terminal() || std::env::var_os("NO_COLOR").is_some_and(|it| !it.is_empty()) {
        return text.into_owned();
    }
    let cells = text.split_inclusive('\n').flat_map(|line| line.split_inclusive("  "));
    let coloured = cells.map(|cell| match cell.trim() {
        state @ ("failed" | "error" | "lost" | "unreachable" | "disconnected") => {
            cell.replace(state, &format!("\x1b[1;31m{state}\x1b[0m"))
        }
        state @ ("draining" | "unhealthy" | "planned") => {
            cell.replace(state, &format!("\x1b[33m{state}\x1b[0m"))
        }
        _ => cell.to_owned(),
    });
    coloured.collect()
}

/// The first error of [`print`], other than a closed pipe.
static WRITE_ERROR: std::sync::OnceLock<std::io::Error> = std::sync::OnceLock::new();

static IS_STDOUT_RESERVED: AtomicBool = AtomicBool::new(false);
static HAS_PRINTED: AtomicBool = AtomicBool::new(false);

pub(crate) fn has_printed() -> bool {
    HAS_PRINTED.load(Ordering::Relaxed)
}

/// If `file` is stdout, sends everything that is printed from now on to stderr, so that it does not become part of the file.
pub fn reserve_stdout_for(file: Option<&std::path::Path>) {
    IS_STDOUT_RESERVED.fetch_or(file.is_some_and(crate::output_file::is_stdout), Ordering::Relaxed);
}

/// Prints to stdout. Returns false if that fails. A closed pipe (`mesos tasks | head`) is harmless; any other error makes the command
/// fail: see [`check_written`].
pub fn print(text: &str) -> bool {
    write_stdout(&styled(text))
}

/// What a command has printed and [recorded](record), instead of writing to stdout.
#[derive(Default)]
pub(crate) struct Captured {
    pub(crate) text: String,
    pub(crate) fields: serde_json::Map<String, serde_json::Value>,
}

static CAPTURED: Mutex<Option<Captured>> = Mutex::new(None);

pub(crate) fn captured() -> MutexGuard<'static, Option<Captured>> {
    CAPTURED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a command for `--json`. What it prints also goes to stderr.
pub(crate) fn capture<T>(run: impl FnOnce() -> T) -> (T, Captured) {
    *captured() = Some(Captured::default());
    (run(), captured().take().unwrap_or_default())
}

/// Adds a field to what `--json` prints.
pub(crate) fn record(name: &str, value: &impl serde::Serialize) {
    captured().iter_mut().for_each(|it| drop(it.fields.insert(name.to_owned(), serde_json::json!(value))));
}

fn write_stdout(text: &str) -> bool {
    if let Some(captured) = captured().as_mut() {
        captured.text += text;
    }
    if captured().is_some() || IS_STDOUT_RESERVED.load(Ordering::Relaxed) {
        return std::io::stderr().write_all(text.as_bytes()).is_ok();
    }
    HAS_PRINTED.store(true, Ordering::Relaxed);
    let mut out = std::io::stdout().lock();
    let Err(error) = out.write_all(text.as_bytes()).and_then(|()| out.flush()) else { return true };
    if error.kind() != std::io::ErrorKind::BrokenPipe {
        let _ = WRITE_ERROR.set(error);
    }
    false
}

/// Like `println!`, but through [`print()`], so it does not panic if stdout is closed or full.
#[macro_export]
macro_rules! outln {
    ($($argument:tt)*) => {{
        $crate::output::print(&(format!($($argument)*) + "\n"));
    }};
}
pub use outln;

/// Fails if output was lost, for example on a full disk.
pub fn check_written() -> anyhow::Result<()> {
    WRITE_ERROR.get().map_or(Ok(()), |error| Err(anyhow::anyhow!("could not write to stdout: {error}")))
}

/// Word-wraps long lines on a terminal. Commands are not wrapped, so that they can be copied.
pub fn wrapped(text: &str) -> String {
    let size = std::io::stdout().is_terminal().then(crossterm::terminal::size);
    let Some(Ok((width @ 1.., _))) = size else { return text.to_owned() };
    let mut out = String::new();
    for line in text.lines() {
        let is_command = line.trim_start().starts_with("mesos ");
        let mut column = 0;
        for word in line.split_inclusive(' ') {
            if !is_command && column > 0 && column + word.trim_end().chars().count() > usize::from(width) {
                out.truncate(out.trim_end_matches(' ').len());
                out.push_str("\n  ");
                column = 2;
            }
            out.push_str(word);
            column += word.chars().count();
        }
        out.push('\n');
    }
    out
}

/// The polling interval of [`watch`].
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A terminal region that is redrawn in place.
#[derive(Default)]
pub(crate) struct Screen {
    /// The number of terminal rows currently drawn.
    n_rows: usize,
}

impl Screen {
    /// Returns how many rows fit below a header.
    pub(crate) fn height() -> usize {
        crossterm::terminal::size().map_or(24, |(_, height)| usize::from(height)).saturating_sub(2)
    }

    /// Redraws the region, dropping lines that do not fit. Returns false if stdout is closed.
    pub(crate) fn draw(&mut self, text: &str) -> bool {
        let width = crossterm::terminal::size().map_or(80, |(width, _)| usize::from(width)).max(1);
        // Move the cursor up to the first row and clear to the end of the screen.
        let mut out = if self.n_rows > 0 { format!("\x1b[{}A", self.n_rows) } else { String::new() };
        out.push_str("\r\x1b[J");
        self.n_rows = 0;
        for line in text.lines() {
            let n_rows = escaped(line).chars().count().div_ceil(width).max(1);
            if self.n_rows + n_rows > Screen::height() + 1 {
                break;
            }
            self.n_rows += n_rows;
            out.push_str(&styled(line));
            out.push('\n');
        }
        write_stdout(&out)
    }
}

/// The output of one poll in [`watch`].
pub(crate) struct WatchFrame {
    /// The full text, for a terminal.
    pub(crate) whole: String,
    /// The changes since the previous poll, for a pipe.
    pub(crate) delta: String,
}

/// Polls until stdout is closed or a permanent error occurs. Keeps retrying while no master responds.
#[expect(clippy::disallowed_methods, reason = "not an actor; waits for the cluster")]
pub(crate) fn watch(mut look: impl FnMut() -> anyhow::Result<WatchFrame>) -> anyhow::Result<ExitCode> {
    let (is_terminal, mut screen) = (std::io::stdout().is_terminal(), Screen::default());
    let (mut last, mut problem) = (look()?, String::new());
    loop {
        let is_read =
            if is_terminal { screen.draw(&(last.whole.clone() + &problem)) } else { print(&last.delta) };
        if !is_read {
            return Ok(ExitCode::SUCCESS);
        }
        std::thread::sleep(POLL_INTERVAL);
        last.delta.clear();
        match look() {
            Ok(next) => (last, problem) = (next, String::new()),
            Err(error) if matches!(error.downcast_ref(), None | Some(CommandError::NoAnswer(_))) => {
                let text = format!("{error:#}\n");
                if !is_terminal && text != problem {
                    eprint!("{text}");
                }
                problem = text;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Formats a number with thousands separators: `4,310`, `0.5`.
pub(crate) fn number(number: f64) -> String {
    let rounded = (number * 100.0).round() / 100.0;
    if rounded.fract() != 0.0 {
        return format!("{rounded}");
    }
    let digits = format!("{:.0}", rounded.abs());
    let mut out = String::new();
    for (n, digit) in digits.chars().enumerate() {
        if n > 0 && (digits.len() - n).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    if rounded < 0.0 { format!("-{out}") } else { out }
}

/// Quotes a word for the shell if necessary.
pub fn shell_word(word: &str) -> String {
    match word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:=".contains(c)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

/// Formats a count with its noun: `1 task`, `2 tasks`.
pub fn counted(n: f64, what: &str) -> String {
    format!("{} {what}{}", number(n), if n == 1.0 { "" } else { "s" })
}

/// Formats a duration in seconds: `12 s`, `6 min`, `3 h`, `2 d`.
pub fn span(secs: f64) -> String {
    let secs = secs.max(0.0);
    match secs {
        ..90.0 => format!("{secs:.0} s"),
        ..7200.0 => format!("{:.0} min", secs / 60.0),
        ..172_800.0 => format!("{:.0} h", secs / 3600.0),
        _ => format!("{:.0} d", secs / 86_400.0),
    }
}

/// Formats an amount in MB: `512 MB`, `16 GB`.
pub(crate) fn megabytes(amount: f64) -> String {
    match amount {
        ..10_000.0 => format!("{} MB", number(amount.round())),
        ..10_000_000.0 => format!("{} GB", number((amount / 1000.0).round())),
        _ => format!("{} TB", number((amount / 1e6).round())),
    }
}

/// Converts to seconds since the Unix epoch.
pub(crate) fn seconds(time: mesos_api::Timestamp) -> f64 {
    time.0 as f64 / 1000.0
}

/// Returns the current time in seconds since the Unix epoch.
#[expect(clippy::disallowed_methods, reason = "not an actor")]
pub fn now() -> f64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0.0, |since| since.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short() {
        assert_eq!([0.0, 0.5, 4310.0, 1_234_567.0, 2.0].map(number), ["0", "0.5", "4,310", "1,234,567", "2"]);
        assert_eq!([5.0, 360.0, 7200.0, 200_000.0].map(span), ["5 s", "6 min", "2 h", "2 d"]);
        assert_eq!([512.0, 131_072.0].map(megabytes), ["512 MB", "131 GB"]);
    }

    #[test]
    fn later_parts_of_a_table_have_the_columns_of_the_first() {
        let mut rows = Rows::new(vec![("NAME", false), ("CPUS", true), ("ID", false)], true);
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let first = rows.lines(&[row(["a-long-name", "1", "x"]), row(["b", "16", "y"])]);
        assert_eq!(first, "NAME         CPUS  ID\na-long-name     1  x\nb              16  y\n");
        assert_eq!(rows.lines(&[row(["c", "2", "z"])]), "c               2  z\n");
    }
}
