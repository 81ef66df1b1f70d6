//! Statistics that a framework collects during a run.

use std::collections::BTreeMap;
use std::time::Duration;

use mesos_api::resources::{Name, Quantities, Scalar};

use super::FrameworkOutcome;

/// One framework's statistics. Times are relative to the start of the run.
#[derive(Debug, Default)]
pub(crate) struct FrameworkStats {
    pub(crate) n_jobs: u64,
    pub(crate) n_lost: u64,
    pub(crate) n_offers: u64,
    pub(crate) n_refused: u64,
    pub(crate) waits: Vec<f64>,
    pub(crate) completions: Vec<f64>,
    pub(crate) first_submission: Option<Duration>,
    n_finished: u64,
    n_better: u64,
    worked_s: f64,
    held_s: f64,
    /// When the framework first used each agent.
    reached: BTreeMap<u32, f64>,
    /// The resources in use, unchanged since `since`. `sums` is their integral up to then, in amount-seconds.
    held: Quantities,
    since: Duration,
    sums: BTreeMap<Name, f64>,
}

impl FrameworkStats {
    pub(crate) fn hold(&mut self, amounts: &Quantities, now: Duration) {
        self.add_up(now);
        self.held += amounts;
    }

    pub(crate) fn release(&mut self, amounts: &Quantities, now: Duration) {
        self.add_up(now);
        self.held -= amounts;
    }

    fn add_up(&mut self, now: Duration) {
        let seconds = now.saturating_sub(self.since).as_secs_f64();
        self.since = now;
        if seconds > 0.0 {
            for (name, amount) in self.held.iter() {
                *self.sums.entry(name.clone()).or_default() += amount.to_f64() * seconds;
            }
        }
    }

    /// Records a finished task, which did useful work for `worked` and held its resources for `held`.
    pub(crate) fn finished(&mut self, worked: Duration, held: Duration, is_preferred: bool) {
        self.n_finished += 1;
        self.n_better += u64::from(is_preferred);
        self.worked_s += worked.as_secs_f64();
        self.held_s += held.as_secs_f64();
    }

    /// Records that the framework used this agent.
    pub(crate) fn reach(&mut self, host: u32, now: Duration) {
        self.reached.entry(host).or_insert(now.as_secs_f64());
    }

    pub(crate) fn held(&self) -> &Quantities {
        &self.held
    }

    pub(crate) fn n_finished(&self) -> u64 {
        self.n_finished
    }

    /// The time-averaged amount of each resource in use until `now`.
    pub(crate) fn average(&mut self, now: Duration) -> Vec<(Name, f64)> {
        self.add_up(now);
        let seconds = now.as_secs_f64().max(f64::MIN_POSITIVE);
        self.sums.iter().map(|(name, sum)| (name.clone(), sum / seconds)).collect()
    }

    /// Leaves `waiting` and `incomplete` empty, which only the job queue knows.
    pub(crate) fn outcome(&mut self, name: &str, total: &Quantities, now: Duration) -> FrameworkOutcome {
        let average = self.average(now);
        let last_reached = self.reached.values().copied().reduce(f64::max);
        FrameworkOutcome {
            name: name.to_owned(),
            n_jobs: self.n_jobs,
            n_finished: self.n_finished,
            n_lost: self.n_lost,
            n_better: self.n_better,
            n_offers: self.n_offers,
            n_refused: self.n_refused,
            share: largest(average.iter().map(|(name, amount)| part(*amount, total.get(name)))),
            working: if self.held_s > 0.0 { self.worked_s / self.held_s } else { 0.0 },
            waits: std::mem::take(&mut self.waits),
            completions: std::mem::take(&mut self.completions),
            waiting: Vec::new(),
            incomplete: Vec::new(),
            ramp_up: last_reached.zip(self.first_submission).map(|(last, first)| last - first.as_secs_f64()),
        }
    }
}

/// The dominant share of these amounts.
pub(crate) fn dominant(held: &Quantities, total: &Quantities) -> f64 {
    largest(held.iter().map(|(name, amount)| part(amount.to_f64(), total.get(name))))
}

pub(crate) fn part(amount: f64, total: Scalar) -> f64 {
    if total.is_zero() { 0.0 } else { amount / total.to_f64() }
}

fn largest(parts: impl Iterator<Item = f64>) -> f64 {
    parts.fold(0.0, f64::max)
}
