//! Driver logging to stderr.

use std::io::IsTerminal;

use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

/// Initializes logging, unless `MESOS_QUIET` is set. `MESOS_LOGGING_LEVEL` is `INFO`, `WARNING` or `ERROR`;
/// `RUST_LOG` overrides it.
pub(crate) fn start() {
    let variable = |name| std::env::var(name).unwrap_or_default().to_ascii_uppercase();
    if matches!(variable("MESOS_QUIET").as_str(), "1" | "TRUE") {
        return;
    }
    let level = match variable("MESOS_LOGGING_LEVEL").as_str() {
        "WARNING" => Level::WARN,
        "ERROR" => Level::ERROR,
        _ => Level::INFO,
    };
    let wanted = std::env::var("RUST_LOG").unwrap_or_default().replace(' ', "");
    let wanted =
        Some(wanted.trim_matches(',')).filter(|text| !text.is_empty()).and_then(|text| text.parse().ok());
    let filter = wanted.unwrap_or_else(|| Targets::new().with_default(level));
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal())
        .with_target(false);
    // Fails harmlessly if an earlier driver has installed the subscriber.
    let _ = tracing_subscriber::registry().with(filter).with(lines).try_init();
}
