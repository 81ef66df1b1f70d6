//! The measurements of a run.

pub(crate) mod plot;
mod record;

use std::time::Duration;

pub(crate) use record::{FrameworkStats, dominant, part};

/// The results of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct Outcome {
    /// The title of the scenario.
    pub title: String,
    /// The length of the run, in virtual time.
    pub duration: Duration,
    /// Why the run stopped early, if it did.
    pub note: Option<String>,
    /// The time-averaged fraction of each resource that tasks used, by resource name.
    pub used: Vec<(String, f64)>,
    /// Per-framework results, in scenario order.
    pub frameworks: Vec<FrameworkOutcome>,
    /// Evenly spaced samples, in time order.
    pub samples: Vec<Sample>,
}

/// The results of one framework.
#[derive(Clone, Debug, PartialEq)]
pub struct FrameworkOutcome {
    /// The framework's name.
    pub name: String,
    /// The number of submitted jobs. Each completed job has an entry in `completions`.
    pub n_jobs: u64,
    /// The number of finished tasks.
    pub n_finished: u64,
    /// The number of tasks that terminated early and had to be restarted.
    pub n_lost: u64,
    /// The number of tasks that finished on a preferred agent, or had no preference.
    pub n_better: u64,
    /// The number of offers received.
    pub n_offers: u64,
    /// The number of offers declined entirely.
    pub n_refused: u64,
    /// The time-averaged dominant share.
    pub share: f64,
    /// The fraction of task run time spent working rather than waiting for other tasks.
    pub working: f64,
    /// The time from pending to running for each task that started, in seconds.
    pub waits: Vec<f64>,
    /// How long each task that was still waiting at the end of the run had waited, in seconds.
    pub waiting: Vec<f64>,
    /// The time from submission to completion for each job, in seconds.
    pub completions: Vec<f64>,
    /// The time since submission for each job that was incomplete at the end of the run, in seconds.
    pub incomplete: Vec<f64>,
    /// The time from the first submission until the framework had used each of the agents that it ever used, in seconds.
    /// `None` if it launched nothing.
    pub ramp_up: Option<f64>,
}

impl Outcome {
    /// Returns the frameworks that had a waiting task, and no running task, throughout the second half of the run.
    pub fn starved(&self) -> impl Iterator<Item = &FrameworkOutcome> {
        let half = self.duration.as_secs_f64() / 2.0;
        self.frameworks.iter().enumerate().filter_map(move |(n, framework)| {
            let has_run = self.samples.iter().any(|it| it.at >= half && it.shares[n] > 0.0);
            (!has_run && framework.waiting.iter().any(|wait| *wait >= half)).then_some(framework)
        })
    }
}

/// One sample of the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// Seconds since the start of the run.
    pub at: f64,
    /// The dominant share of each framework.
    pub shares: Vec<f64>,
    /// The used fraction of each resource.
    pub used: Vec<f64>,
}

/// The arithmetic mean, or 0 for an empty slice.
pub fn mean(values: &[f64]) -> f64 {
    if values.is_empty() { 0.0 } else { values.iter().sum::<f64>() / values.len() as f64 }
}

/// The nearest-rank quantile for `part` between 0 and 1, or 0 for an empty slice.
pub fn quantile(values: &[f64], part: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let at = (sorted.len() as f64 * part).ceil() as usize;
    sorted.get(at.max(1) - 1).copied().unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_values_that_occurred() {
        let values = [4.0, 1.0, 3.0, 2.0];
        assert_eq!([0.0, 0.5, 0.51, 1.0].map(|part| quantile(&values, part)), [1.0, 2.0, 3.0, 4.0]);
        assert_eq!((quantile(&[], 0.5), mean(&[]), mean(&values)), (0.0, 0.0, 2.5));
    }
}
