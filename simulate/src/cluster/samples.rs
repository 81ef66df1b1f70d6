//! Samples the cluster at regular intervals, for plots.

use std::time::Duration;

use mesos_api::resources::Quantities;

use super::State;
use crate::results::{Sample, part};

/// Maximum number of samples, which is more than a plot can resolve.
const SAMPLES_MAX: usize = 800;
/// The initial interval if the run's length is unknown. It doubles whenever the samples exceed the maximum.
const INITIAL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Samples {
    samples: Vec<Sample>,
    interval: Duration,
    next: Duration,
}

impl Samples {
    pub(super) fn new(end: Option<Duration>) -> Samples {
        let interval =
            end.map_or(INITIAL_INTERVAL, |end| (end / SAMPLES_MAX as u32).max(Duration::from_millis(10)));
        Samples { samples: Vec::new(), interval, next: Duration::ZERO }
    }

    pub(super) fn next(&self) -> Duration {
        self.next
    }

    pub(super) fn is_due(&self, now: Duration) -> bool {
        now >= self.next
    }

    pub(super) fn add(&mut self, now: Duration, state: &State, total: &Quantities) {
        let used = total.iter().map(|(name, amount)| {
            let held: f64 = state.held.iter().map(|held| held.get(name).to_f64()).sum();
            part(held, amount)
        });
        self.samples.push(Sample {
            at: now.as_secs_f64(),
            shares: state.shares(total),
            used: used.collect(),
        });
        if self.samples.len() > SAMPLES_MAX {
            let mut n = 0;
            self.samples.retain(|_| {
                n += 1;
                n % 2 == 1
            });
            self.interval *= 2;
        }
        self.next += self.interval;
    }

    pub(super) fn into_inner(self) -> Vec<Sample> {
        self.samples
    }
}
