//! Writes the log to stderr and optionally to a file, one line per event.
//!
//! Logging never blocks. Lines go through a bounded queue to another thread, which reports how many were
//! dropped.

mod file;
mod queue;
mod rate_limit;

use std::io::{IsTerminal, Write};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::terminal::{escaped, escaped_line};
pub use file::LogFile;
use file::Tee;
use queue::Queue;
use rate_limit::RateLimit;
use tracing::Level;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::fmt::time::SystemTime;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{fmt, reload};

/// How long to wait at exit for the log to be flushed to stderr.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

struct Log {
    queue: Arc<Queue>,
    rate_limit: RateLimit,
    to_stderr: bool,
}

static LOG: OnceLock<Log> = OnceLock::new();

/// Initializes logging. `level` is `INFO`, `WARNING` or `ERROR`. `RUST_LOG` overrides it, and
/// `/logging/toggle` raises the verbosity temporarily.
pub fn start(level: &str, quiet: bool) {
    start_with_file(level, quiet, None);
}

/// Like [`start`], but also writes to `file`, even if `quiet` is set.
pub fn start_with_file(level: &str, quiet: bool, file: Option<LogFile>) {
    if quiet && file.is_none() {
        return;
    }
    let level = match level.to_ascii_uppercase().as_str() {
        // raft_engine warns about a torn write on every start after a crash. That is expected, and the
        // registry detects missing entries itself.
        "WARNING" => "warn,raft_engine=error",
        "ERROR" => "error",
        _ => "info,raft_engine=error",
    };
    let wanted = std::env::var("RUST_LOG").ok().and_then(|text| targets(&text));
    let initial = wanted.or_else(|| targets(level)).unwrap_or_default();
    let (filter, handle) = reload::Layer::new(initial.clone());
    let (queue, rate_limit) = (Arc::new(Queue::default()), RateLimit::default());
    let lines = fmt::layer()
        .with_writer(queue.clone())
        .fmt_fields(EscapedFields)
        .with_ansi(file.is_none() && std::io::stderr().is_terminal())
        .with_timer(SystemTime)
        .with_target(false);
    let subscriber = tracing_subscriber::registry().with(filter).with(rate_limit.clone()).with(lines);
    // Fails if logging is already initialized.
    if subscriber.try_init().is_ok() {
        start_writer(queue, rate_limit, Tee { file, to_stderr: !quiet });
        libprocess::set_log_toggler(move |verbosity| {
            let filter = match verbosity {
                0 => initial.clone(),
                1 => Targets::new().with_default(Level::DEBUG),
                _ => Targets::new().with_default(Level::TRACE),
            };
            // Fails only without a subscriber, and this one is never dropped.
            let _ = handle.reload(filter);
        });
    }
}

/// Keeps each event on one line, and free of control characters.
struct EscapedFields;

impl<'a> FormatFields<'a> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'a>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        out.write_str(&escaped_line(&text))
    }
}

/// Parses `info,master=debug`. Trims whitespace and drops empty parts, which `Targets` would read as target
/// names and as level ERROR.
fn targets(text: &str) -> Option<Targets> {
    let parts: Vec<_> = text.split(',').map(str::trim).filter(|part| !part.is_empty()).collect();
    parts.join(",").parse().ok().filter(|_| !parts.is_empty())
}

fn start_writer(queue: Arc<Queue>, rate_limit: RateLimit, out: Tee) {
    let to_stderr = out.to_stderr;
    let (writer, limit) = (queue.clone(), rate_limit.clone());
    let thread = std::thread::Builder::new().name("log".to_owned());
    let thread = thread.spawn(move || writer.write_to(out, || limit.report_omitted()));
    if let Err(error) = thread {
        eprintln!("could not start the log writer thread, so nothing is logged: {error}");
        return;
    }
    // The default hook would block if nobody reads stderr.
    let panicked = queue.clone();
    std::panic::set_hook(Box::new(move |panic| {
        let thread = std::thread::current();
        let trace = std::backtrace::Backtrace::capture();
        let trace = match trace.status() {
            std::backtrace::BacktraceStatus::Captured => format!("\n{trace}"),
            _ => String::new(),
        };
        let name = thread.name().unwrap_or_default();
        // The queue truncates long lines, so append each backtrace line separately.
        for line in format!("thread `{name}` {panic}{trace}").lines() {
            panicked.append(format!("{line}\n").as_bytes());
        }
        if name == "main" {
            // The process is about to exit.
            panicked.flush(FLUSH_TIMEOUT);
        }
    }));
    let _ = LOG.set(Log { queue, rate_limit, to_stderr });
}

/// Flushes the log, then writes `text`. Call this before the process exits.
pub fn finish(text: &str) {
    let text = escaped(text);
    if let Some(log) = LOG.get() {
        log.rate_limit.report_omitted();
        log.queue.append(text.as_bytes());
        log.queue.flush(FLUSH_TIMEOUT);
    }
    if !LOG.get().is_some_and(|log| log.to_stderr) {
        let _ = std::io::stderr().write_all(text.as_bytes());
    }
}
