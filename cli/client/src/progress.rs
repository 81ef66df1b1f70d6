//! Shows the progress of long work on stderr: a bar on a terminal, or otherwise a line every few seconds.

use std::time::Duration;

use indicatif::{HumanCount, ProgressBar, ProgressFinish, ProgressStyle};
use mesos_driver::run::{ProgressCounters, ProgressObserver};

const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Returns a bar with this template of `indicatif`, which is hidden without a terminal, and cleared when it is dropped.
pub fn bar(template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::no_length().with_style(style.progress_chars("━╸ ")).with_finish(ProgressFinish::AndClear)
}

pub struct StderrProgress {
    bar: ProgressBar,
    unit: &'static str,
    next_line: Duration,
}

impl StderrProgress {
    /// `unit` is the plural of what is counted, such as `points`.
    pub fn new(unit: &'static str) -> StderrProgress {
        let template = format!(
            "{{bar:40}} {{percent:>3}} %  {{human_pos}} of {{human_len}} {unit}  {{per_sec}}  {{eta}} left  {{msg}}"
        );
        StderrProgress { bar: bar(&template), unit, next_line: LINE_INTERVAL }
    }

    /// Shows that `done` of `total` units are complete.
    pub fn set(&mut self, done: u64, total: u64, detail: String) {
        let elapsed = self.bar.elapsed();
        if self.bar.is_hidden() && elapsed >= self.next_line && done > 0 {
            self.next_line = elapsed + LINE_INTERVAL;
            let rate = done as f64 / elapsed.as_secs_f64();
            let left = total.saturating_sub(done) as f64 / rate;
            let rate = if rate < 10.0 { format!("{rate:.2}") } else { HumanCount(rate as u64).to_string() };
            eprintln!(
                "{} of {} {}, {rate}/s, {left:.0} s left, {detail}",
                HumanCount(done),
                HumanCount(total),
                self.unit
            );
        }
        self.bar.set_length(total);
        self.bar.set_position(done);
        self.bar.set_message(detail);
        if done == total {
            self.bar.finish_and_clear();
        }
    }
}

impl ProgressObserver for StderrProgress {
    fn changed(&mut self, state: &ProgressCounters) {
        self.set(
            state.done,
            state.total,
            format!("{} tasks on {} executors", state.tasks_running, state.executors),
        );
    }

    fn note(&mut self, text: &str) {
        self.bar.suspend(|| eprintln!("{text}"));
    }
}
