//! Repeated measurements, and how systems take turns.

use std::fmt;
use std::time::{Duration, Instant};

use crate::{Result, Target, is_full, percentile, row, sized};

/// How long the machine is left alone before a run, so that the previous system has finished cleaning up.
const PAUSE_MS: u64 = 200;
/// A round that takes longer prints its samples, as progress.
const LONG_ROUND: Duration = Duration::from_secs(10);

/// Takes one measurement.
pub type Measure<'a> = Box<dyn FnMut() -> Result<f64> + 'a>;

/// The results of one measurement, in the order of its runs.
#[derive(Clone, Default)]
pub struct Samples(pub Vec<f64>);

impl Samples {
    /// Returns NaN without a sample.
    pub fn median(&self) -> f64 {
        percentile(&mut self.0.clone(), 0.5)
    }

    /// Returns the 10th and the 90th percentile. With up to five samples, those are the lowest and the highest.
    pub fn spread(&self) -> (f64, f64) {
        let mut values = self.0.clone();
        (percentile(&mut values, 0.1), percentile(&mut values, 0.9))
    }

    /// Converts each sample.
    pub fn map(&self, convert: impl Fn(f64) -> f64) -> Samples {
        Samples(self.0.iter().copied().map(convert).collect())
    }

    /// Divides each sample by the one from the same round, which cancels the drift of the machine's speed.
    pub fn divided_by(&self, other: &Samples) -> Samples {
        Samples(self.0.iter().zip(&other.0).map(|(ours, theirs)| ours / theirs).collect())
    }

    /// Prints the median and the spread.
    pub fn print(&self, what: &str, unit: &str) {
        if is_full() {
            println!("{what:<64} {:>14.3} {unit:<12} {self}", self.median());
        }
    }

    /// Prints a ratio next to its bound, and then its spread.
    pub fn print_ratio(&self, what: &str, target: Target) {
        row(what, self.median(), "x", target);
        if is_full() {
            println!("{:<92} {self}", "");
        }
    }
}

/// Shows the spread and the number of samples.
impl fmt::Display for Samples {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (low, high) = self.spread();
        write!(f, "{low:.3} to {high:.3} in {} runs", self.0.len())
    }
}

/// Runs each measurement once per round, and returns the samples of each. A smoke test has one round.
///
/// # Errors
///
/// Returns the first error of a measurement.
pub fn alternate(n_rounds: usize, measures: &mut [Measure<'_>]) -> Result<Vec<Samples>> {
    let mut all = vec![Samples::default(); measures.len()];
    let n_rounds = if is_full() { n_rounds } else { 1 };
    for round in 1..=n_rounds {
        let start = Instant::now();
        for (measure, samples) in measures.iter_mut().zip(&mut all) {
            std::thread::sleep(Duration::from_millis(sized(PAUSE_MS)));
            samples.0.push(measure()?);
        }
        if start.elapsed() > LONG_ROUND {
            let values = Vec::from_iter(all.iter().map(|samples| samples.0[round - 1]));
            println!("  round {round} of {n_rounds}: {values:.2?}");
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_taken_within_each_round() {
        let ratio = Samples(vec![2.0, 30.0, 8.0]).divided_by(&Samples(vec![1.0, 10.0, 2.0]));
        assert_eq!((ratio.median(), ratio.spread()), (3.0, (2.0, 4.0)));
    }
}
