//! Shows the progress of a framework on stderr.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{HumanCount, ProgressBar, ProgressStyle};
use mesos_driver::run::{ProgressCounters, ProgressObserver};

const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// A progress bar on a terminal, or otherwise a line every few seconds.
pub struct StderrProgress {
    bar: Option<ProgressBar>,
    unit: &'static str,
    started: Instant,
    next_line: Duration,
}

impl StderrProgress {
    /// `unit` is the plural of what is counted, such as `points`.
    #[expect(clippy::disallowed_methods, reason = "not an actor; the time is only shown")]
    pub fn new(unit: &'static str) -> StderrProgress {
        let bar = std::io::stderr().is_terminal().then(|| bar(unit));
        StderrProgress { bar, unit, started: Instant::now(), next_line: LINE_INTERVAL }
    }
}

fn bar(unit: &str) -> ProgressBar {
    let bar = ProgressBar::new(0);
    let template = format!(
        "{{bar:40}} {{percent:>3}} %  {{human_pos}} of {{human_len}} {unit}  {{per_sec}}  {{eta}} left  {{msg}}"
    );
    if let Ok(style) = ProgressStyle::with_template(&template) {
        bar.set_style(style.progress_chars("━╸ "));
    }
    bar
}

impl ProgressObserver for StderrProgress {
    fn changed(&mut self, state: &ProgressCounters) {
        let tasks = format!("{} tasks on {} executors", state.tasks_running, state.executors);
        if let Some(bar) = &self.bar {
            bar.set_length(state.total);
            bar.set_position(state.done);
            bar.set_message(tasks);
            if state.done == state.total {
                bar.finish_and_clear();
            }
            return;
        }
        let elapsed = self.started.elapsed();
        if elapsed < self.next_line || state.done == 0 {
            return;
        }
        self.next_line = elapsed + LINE_INTERVAL;
        let rate = state.done as f64 / elapsed.as_secs_f64();
        let left = (state.total - state.done) as f64 / rate;
        let rate = if rate < 10.0 { format!("{rate:.2}") } else { HumanCount(rate as u64).to_string() };
        eprintln!(
            "{} of {} {}, {rate}/s, {left:.0} s left, {tasks}",
            HumanCount(state.done),
            HumanCount(state.total),
            self.unit,
        );
    }

    fn note(&mut self, text: &str) {
        match &self.bar {
            Some(bar) => bar.println(crate::terminal::escaped(text)),
            None => eprintln!("{text}"),
        }
    }
}

impl Drop for StderrProgress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// Shows a simulation's progress and estimated remaining time.
pub struct RunProgress {
    bar: Option<ProgressBar>,
    n_runs: usize,
    n_begun: usize,
    label: String,
    started: Instant,
    next_line: Duration,
}

/// Progress bar steps per run.
const STEPS: u64 = 1000;

impl RunProgress {
    #[expect(clippy::disallowed_methods, reason = "not an actor; the time is only shown")]
    pub fn new(n_runs: usize) -> RunProgress {
        let bar = std::io::stderr().is_terminal().then(|| {
            let bar = ProgressBar::new(STEPS * n_runs as u64);
            let style = ProgressStyle::with_template("{bar:40} {percent:>3} %  {eta} left  {msg}");
            if let Ok(style) = style {
                bar.set_style(style.progress_chars("━╸ "));
            }
            bar
        });
        let (label, started) = (String::new(), Instant::now());
        RunProgress { bar, n_runs, n_begun: 0, label, started, next_line: LINE_INTERVAL }
    }

    /// Starts the next run.
    pub fn next(&mut self, label: &str) {
        self.n_begun += 1;
        label.clone_into(&mut self.label);
    }

    /// Records that the run has reached virtual time `now` and is `done` (0 to 1) complete.
    pub fn changed(&mut self, now: Duration, done: f64) {
        let done = (self.n_begun.saturating_sub(1) as f64 + done) / self.n_runs.max(1) as f64;
        let hours = now.as_secs_f64() / 3600.0;
        if let Some(bar) = &self.bar {
            bar.set_position((done * (STEPS * self.n_runs as u64) as f64) as u64);
            bar.set_message(format!("{hours:.1} h simulated  {}", self.label));
            return;
        }
        let elapsed = self.started.elapsed();
        if elapsed >= self.next_line && done > 0.0 {
            self.next_line = elapsed + LINE_INTERVAL;
            let left = elapsed.as_secs_f64() * (1.0 - done) / done;
            eprintln!("{:.0} % done, {left:.0} s left, {hours:.1} h simulated  {}", done * 100.0, self.label);
        }
    }
}

impl Drop for RunProgress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
