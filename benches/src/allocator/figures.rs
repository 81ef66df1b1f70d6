//! Results of the allocator workloads, and the table that prints them.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

use super::heap;

/// Runs `work` and returns its thread CPU time, which background load barely affects, and its result.
pub fn timed<T>(work: impl FnOnce() -> T) -> (Duration, T) {
    let start = cpu_time();
    let result = work();
    (cpu_time() - start, result)
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from).unwrap_or_default()
}

/// One row of the table.
#[derive(Debug)]
pub struct Figure {
    what: String,
    took: Duration,
    n_offers: usize,
    n_filtered: usize,
    peak_bytes: usize,
    upstream_ms: Option<f64>,
    reach_ms: Option<f64>,
}

impl Figure {
    /// Sets Apache Mesos's time and the bound, both in milliseconds.
    pub fn with_baseline(&mut self, upstream_ms: f64, reach_ms: f64) {
        self.upstream_ms = Some(upstream_ms);
        self.reach_ms = Some(reach_ms);
    }

    /// Sets the bound in milliseconds, for a workload without an Apache Mesos measurement.
    pub fn within(&mut self, reach_ms: f64) {
        self.reach_ms = Some(reach_ms);
    }
}

/// The results of one workload, in measurement order.
#[derive(Debug, Default)]
pub struct Figures(Vec<Figure>);

impl Figures {
    /// Records a duration, the offers made during it, the number of active offer filters, and the peak heap
    /// usage so far.
    pub fn note(
        &mut self,
        what: impl Into<String>,
        took: Duration,
        n_offers: usize,
        n_filtered: usize,
    ) -> &mut Figure {
        let at = self.0.len();
        self.0.push(Figure {
            what: what.into(),
            took,
            n_offers,
            n_filtered,
            peak_bytes: heap::peak_bytes(),
            upstream_ms: None,
            reach_ms: None,
        });
        &mut self.0[at]
    }

    /// Merges another run of the same workload, keeping the lower time and peak memory of each row.
    pub fn keep_best(&mut self, other: Figures) {
        if self.0.is_empty() {
            *self = other;
            return;
        }
        for (mine, other) in self.0.iter_mut().zip(other.0) {
            mine.took = mine.took.min(other.took);
            mine.peak_bytes = mine.peak_bytes.min(other.peak_bytes);
        }
    }

    /// Prints a row for each figure.
    pub fn print(&self) {
        for figure in &self.0 {
            let ms = figure.took.as_secs_f64() * 1e3;
            let or_dash = |value: Option<f64>| value.map_or("-".to_owned(), |value| format!("{value}"));
            let ratio = figure.reach_ms.map_or(String::new(), |reach| format!("{:.2}x", reach / ms));
            println!(
                "{:<80} {:>11} {:>7} {:>8} {:>7.1} {:>8} {:>6} {:>8}",
                figure.what,
                format_ms(ms),
                figure.n_offers,
                figure.n_filtered,
                figure.peak_bytes as f64 / 1e6,
                or_dash(figure.upstream_ms),
                or_dash(figure.reach_ms),
                ratio,
            );
        }
    }
}

/// Prints the table header.
pub fn print_head() {
    println!(
        "{:<80} {:>11} {:>7} {:>8} {:>7} {:>8} {:>6} {:>8}",
        "workload: agents x frameworks: what is timed",
        "ms",
        "offers",
        "filtered",
        "peak MB",
        "upstream",
        "reach",
        "reach/ms",
    );
}

/// Formats milliseconds with about four significant digits.
fn format_ms(ms: f64) -> String {
    let decimals = if ms >= 100.0 {
        1
    } else if ms >= 1.0 {
        2
    } else {
        5
    };
    format!("{ms:.decimals$}")
}
