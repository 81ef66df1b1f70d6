//! Shared benchmark helpers: workload sizing, timing, and printing results against their bounds.
//!
//! `cargo bench --workspace --bench NAME` measures, and takes minutes. `cargo test --workspace --bench
//! '*'` runs every benchmark as a smoke test: a hundredth of the size, with all checks but no results.

pub mod agents;
pub mod allocator;
pub mod emulated;
pub mod failover;
pub mod host;
pub mod http;
pub mod hyperqueue;
pub mod images;
pub mod launch;
pub mod link;
pub mod masters;
pub mod member;
pub mod peers;
pub mod pipeline;
pub mod plot;
pub mod samples;
pub mod scheduler;
pub mod shell;
pub mod simulated;
pub mod slurm;

use std::ops::Div;
use std::time::{Duration, Instant};

/// The result of a benchmark or one of its parts.
pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The timeout for every wait in a benchmark.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns whether this is a full run rather than a smoke test. `cargo bench` passes `--bench`; `cargo test`
/// does not.
pub fn is_full() -> bool {
    std::env::args().any(|argument| argument == "--bench")
}

/// Returns `full` in a full run. In a smoke test, returns a hundredth of it, but at least 2.
pub fn sized<N: Ord + Div<Output = N> + From<u8>>(full: N) -> N {
    if is_full() { full } else { (full / N::from(100)).max(N::from(2)) }
}

/// Returns the parts selected on the command line: `cargo bench ... -- PART PART`.
pub fn chosen_parts() -> Vec<String> {
    std::env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect()
}

/// Returns whether `part` is selected. All parts are selected by default.
pub fn runs(part: &str) -> bool {
    let chosen = chosen_parts();
    chosen.is_empty() || chosen.iter().any(|it| it == part)
}

/// The milliseconds since `start`.
pub fn ms(start: Instant) -> f64 {
    start.elapsed().as_secs_f64() * 1e3
}

/// Returns the shortest time of `n_runs` runs, because background load can only slow a run down.
pub fn best_of(n_runs: usize, mut measure: impl FnMut() -> Duration) -> Duration {
    let n_runs = if is_full() { n_runs } else { 1 };
    (0..n_runs).map(|_| measure()).min().unwrap_or_default()
}

/// The time `work` takes.
pub fn timed(work: impl FnOnce()) -> Duration {
    let start = Instant::now();
    work();
    start.elapsed()
}

/// Events per second.
pub fn rate(n_events: u64, took: Duration) -> f64 {
    n_events as f64 / took.as_secs_f64()
}

/// The bound that a measurement should meet.
#[derive(Clone, Copy)]
pub enum Target {
    /// Higher is better.
    AtLeast(f64),
    /// Lower is better.
    AtMost(f64),
}

/// Prints a measurement, its bound, and their ratio. A ratio of 1.00 or more meets the bound.
pub fn row(what: &str, measured: f64, unit: &str, reach: Target) {
    if !is_full() {
        return;
    }
    let (bound, ratio) = match reach {
        Target::AtLeast(bound) => (bound, measured / bound),
        // Avoids 0 / 0.
        Target::AtMost(bound) if measured == bound => (bound, 1.0),
        Target::AtMost(bound) => (bound, bound / measured),
    };
    let verdict = if ratio >= 1.0 { "reached" } else { "not reached" };
    println!("{what:<64} {measured:>14.3} {unit:<12} bound {bound:>12.3}   {ratio:>5.2}x  {verdict}");
}

/// Prints a measurement that has no bound.
pub fn note(what: &str, measured: f64, unit: &str) {
    if is_full() {
        println!("{what:<64} {measured:>14.3} {unit:<12}");
    }
}

/// Sorts `values` and returns the `p`-quantile (0.5 is the median), or NaN if `values` is empty.
pub fn percentile(values: &mut [f64], p: f64) -> f64 {
    values.sort_by(f64::total_cmp);
    let index = (p * values.len().saturating_sub(1) as f64).round() as usize;
    values.get(index).copied().unwrap_or(f64::NAN)
}

/// Prints the load average, because background load skews the results.
pub fn print_load() {
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    println!("load of this machine: {} ({cores} cores)", load.trim());
}

/// Returns this process's resident set size in bytes.
pub fn resident_bytes() -> u64 {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let pages: u64 = statm.split(' ').nth(1).and_then(|pages| pages.parse().ok()).unwrap_or(0);
    pages * 4096
}
